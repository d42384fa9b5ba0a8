//! Directories with many captures in few files, and the index of these captures.
//!
//! The index is a CSV file, so that other programs can find a capture without reading all files. Its rows
//! follow the captures on disk. So a killed writer leaves at most captures without a row, and an
//! incomplete capture at the end. The next writer adds the rows and removes the incomplete capture.
//!
//! Directories of an earlier release have a file for each block, and no index. These files stay as
//! they are, and get rows in the same way.

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use serde::{Deserialize, Serialize};

use super::{CAPTURE_HEAD, Capture, CaptureError, decode_any};
use crate::{BlockDecodeError, Document, Documents, InputError, InputProblem, Origin};

/// The name of the index.
const INDEX: &str = "index.csv";
/// The first line of the index: the fields of [`IndexRow`].
const HEADER: &str =
    "chain_id,block_number,block_hash,timestamp,gas_used,transactions,file,offset,bytes\n";
/// The largest number of captures in a file.
const MAX_CAPTURES: usize = 1_000;
/// The largest file with several captures, in bytes.
const MAX_BYTES: u64 = 64 << 20;

/// A row of `index.csv`: a block, and the place of its capture.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IndexRow {
    /// The chain id.
    pub chain_id: u64,
    /// The block number.
    pub block_number: u64,
    /// The block hash.
    pub block_hash: B256,
    /// The block's time in seconds.
    pub timestamp: u64,
    /// The gas used, according to the header.
    pub gas_used: u64,
    /// The number of transactions.
    pub transactions: usize,
    /// The file with the capture, relative to the directory.
    pub file: String,
    /// The position of the capture in the file, in bytes.
    pub offset: u64,
    /// The length of the capture in bytes.
    pub bytes: u64,
}

impl IndexRow {
    /// The row of a capture that is not in a file yet.
    ///
    /// # Errors
    /// If the block cannot be decoded.
    pub fn of(capture: &Capture) -> Result<Self, BlockDecodeError> {
        let (block, block_hash) = decode_any(&capture.block)?;
        Ok(Self {
            chain_id: capture.chain.chain_id(),
            block_number: block.header.number,
            block_hash,
            timestamp: block.header.timestamp,
            gas_used: block.header.gas_used,
            transactions: block.body.transactions.len(),
            file: String::new(),
            offset: 0,
            bytes: 0,
        })
    }

    /// Reads the capture from the directory `folder`.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(&self, folder: &Path) -> Result<Document, InputError> {
        let path = folder.join(&self.file);
        let read = || -> io::Result<Vec<u8>> {
            let mut file = File::open(&path)?;
            file.seek(SeekFrom::Start(self.offset))?;
            let mut bytes = Vec::new();
            file.take(self.bytes).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let bytes = read();
        let origin = Origin::file(path).with_case(self.offset.to_string());
        match bytes {
            Ok(bytes) => Ok(Document { origin, bytes, named: true }),
            Err(error) => Err(InputError::new(origin, InputProblem::Unreadable(error))),
        }
    }
}

/// The rows of the index in the directory `folder`; `None` if there is no index. Ignores an incomplete
/// last line.
///
/// # Errors
/// If the index cannot be read. An item is an error if its line is not a valid row.
pub fn read_index(
    folder: &Path,
) -> Result<Option<impl Iterator<Item = Result<IndexRow, InputError>>>, InputError> {
    let path = folder.join(INDEX);
    let unreadable = |error| InputError::new(Origin::file(&path), InputProblem::Unreadable(error));
    let mut file = match File::open(&path) {
        Err(error) if [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) => {
            return Ok(None);
        }
        file => file.map_err(unreadable)?,
    };
    let length = complete_lines(&mut file).map_err(unreadable)?;
    let origin = Origin::file(&path);
    let rows = csv::Reader::from_reader(file.take(length)).into_deserialize();
    Ok(Some(rows.map(move |row: csv::Result<IndexRow>| {
        row.map_err(|error| InputError::new(origin.clone(), InputProblem::Index(error)))
    })))
}

/// Opens or creates the index for its only writer. Returns `None` if it has another writer.
#[cfg(not(windows))]
fn open_index(path: &Path) -> io::Result<Option<File>> {
    let index = OpenOptions::new().read(true).append(true).create(true).open(path)?;
    match index.try_lock() {
        Ok(()) => Ok(Some(index)),
        Err(fs::TryLockError::WouldBlock) => Ok(None),
        // Some network file systems have no locks.
        Err(fs::TryLockError::Error(error)) if error.kind() == ErrorKind::Unsupported => {
            Ok(Some(index))
        }
        Err(fs::TryLockError::Error(error)) => Err(error),
    }
}

/// On Windows, a lock would keep readers out too, and a handle for appending cannot shorten its file.
#[cfg(windows)]
fn open_index(path: &Path) -> io::Result<Option<File>> {
    use std::os::windows::fs::OpenOptionsExt as _;
    const FILE_SHARE_READ: u32 = 1;
    const ERROR_SHARING_VIOLATION: i32 = 32;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).share_mode(FILE_SHARE_READ);
    match options.open(path) {
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => Ok(None),
        index => index.map(Some),
    }
}

/// The length of all complete lines. Leaves the file at its start.
fn complete_lines(file: &mut File) -> io::Result<u64> {
    /// More than a row has.
    const TAIL: u64 = 64 << 10;
    let start = file.seek(SeekFrom::End(0))?.saturating_sub(TAIL);
    file.seek(SeekFrom::Start(start))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;
    file.rewind()?;
    let length = tail.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    Ok(start + length as u64)
}

/// The directory cannot take captures.
#[derive(Debug, thiserror::Error)]
pub enum CaptureFolderError {
    /// Another process is writing to the directory.
    #[error("another command is writing to {}: wait for its end, or choose another directory", .0.display())]
    InUse(PathBuf),
    /// The index cannot be read.
    #[error("{0}; delete the index, and the next command makes it again")]
    Index(#[from] InputError),
    /// The index contains captures that were lost, for example in a power failure.
    #[error("{} lacks captures of {INDEX}: delete {INDEX}, and the next command makes it again", .0.display())]
    Lost(PathBuf),
    /// The system refuses to read or write a file.
    #[error("cannot write to {}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// A directory to which captures are added. Only one process at a time can open it.
///
/// Each file has up to 1,000 captures and 64 MiB, or a single larger capture.
#[derive(Debug)]
pub struct CaptureFolder {
    path: PathBuf,
    /// Locked until it is closed.
    index: File,
    known: Known,
    last: LastFile,
}

/// The places of the indexed captures.
#[derive(Debug, Default)]
struct Known {
    files: Vec<String>,
    /// The block hash, the position in `files`, the offset and the length of each capture.
    captures: BTreeSet<(B256, usize, u64, u64)>,
}

impl Known {
    fn insert(&mut self, row: &IndexRow) {
        if self.files.last() != Some(&row.file) {
            self.files.push(row.file.clone());
        }
        self.captures.insert((row.block_hash, self.files.len() - 1, row.offset, row.bytes));
    }

    /// The file, the offset and the length of each capture of a block.
    fn places(&self, hash: B256) -> impl Iterator<Item = (&str, u64, u64)> {
        let captures = self.captures.range((hash, 0, 0, 0)..(hash, usize::MAX, 0, 0));
        captures.map(|&(_, file, offset, bytes)| (&*self.files[file], offset, bytes))
    }
}

/// The file to which captures are added.
#[derive(Debug)]
struct LastFile {
    /// The number in its name.
    number: u32,
    /// The length in bytes.
    length: u64,
    /// The number of captures.
    captures: usize,
    /// `None` until this process adds a capture.
    file: Option<File>,
}

impl CaptureFolder {
    /// Opens the directory `path`, which is created if necessary. Completes the index if it lacks
    /// captures that this type has written.
    ///
    /// # Errors
    /// If the directory cannot be read or written, is in use by another process, or has a damaged
    /// index. A directory of a newer version is refused, and stays as it is.
    pub fn open(path: &Path) -> Result<Self, CaptureFolderError> {
        fs::create_dir_all(path).map_err(cannot_write(path))?;
        refuse_newer(path)?;
        let name = path.join(INDEX);
        let cannot = cannot_write(&name);
        let index = open_index(&name).map_err(&cannot)?;
        let mut index = index.ok_or_else(|| CaptureFolderError::InUse(path.to_owned()))?;
        let length = complete_lines(&mut index).map_err(&cannot)?;
        index.set_len(length).and_then(|()| index.seek(SeekFrom::End(0))).map_err(&cannot)?;
        if length == 0 {
            index.write_all(HEADER.as_bytes()).map_err(&cannot)?;
        }
        let mut known = Known::default();
        let mut last = LastFile::new(1);
        for row in read_index(path)?.into_iter().flatten() {
            let row = row?;
            known.insert(&row);
            // New captures go only into numbered files.
            let Some(number) = number_of(&row.file) else { continue };
            if number != last.number {
                last = LastFile::new(number);
            }
            last.length = row.offset + row.bytes;
            last.captures += 1;
        }
        let mut folder = Self { path: path.to_owned(), index, known, last };
        folder.index_single_blocks()?;
        folder.index_the_rest()?;
        Ok(folder)
    }

    /// Adds the files with one block that the index lacks.
    fn index_single_blocks(&mut self) -> Result<(), CaptureFolderError> {
        let mut files = names_in(&self.path)?;
        for indexed in &self.known.files {
            files.remove(indexed);
        }
        for file in files.into_iter().filter(|file| is_single_block(file)) {
            // A damaged file gets no row. Readers report it, and its block can be added again.
            let path = self.path.join(&file);
            if let Some(Ok(document)) = Documents::open([&path]).next()
                && let Ok((capture, length)) = Capture::decode(&document.bytes)
                && fs::metadata(&path).is_ok_and(|found| found.len() == length as u64)
                && let Ok(row) = IndexRow::of(&capture)
            {
                self.write_row(&IndexRow { file, bytes: length as u64, ..row })?;
            }
        }
        Ok(())
    }

    /// Adds the captures that the index lacks, and removes an incomplete one at the end of a file.
    fn index_the_rest(&mut self) -> Result<(), CaptureFolderError> {
        let numbers = names_in(&self.path)?.into_iter().filter_map(|name| number_of(&name));
        // Also the last indexed file, which may be missing.
        let numbers: BTreeSet<u32> = numbers.chain([self.last.number]).collect();
        for number in numbers.range(self.last.number..).copied() {
            if number != self.last.number {
                self.last = LastFile::new(number);
            }
            let path = self.path.join(file_name(number));
            let length = fs::metadata(&path).map_or(0, |found| found.len());
            if length < self.last.length {
                return Err(CaptureFolderError::Lost(path));
            }
            if length > self.last.length {
                self.index_file(&path)?;
            }
        }
        Ok(())
    }

    /// Adds the captures in the last file that the index lacks.
    fn index_file(&mut self, path: &Path) -> Result<(), CaptureFolderError> {
        let mut offset = 0;
        for document in Documents::open([path]) {
            let bytes = document?.bytes;
            let end = offset + bytes.len() as u64;
            if offset >= self.last.length {
                match Capture::decode(&bytes) {
                    Ok((capture, _)) => {
                        // A damaged block is no reason to lose the others.
                        if let Ok(row) = IndexRow::of(&capture) {
                            self.add_row(row, end - offset)?;
                        }
                    }
                    Err(CaptureError::Truncated { .. } | CaptureError::NotACapture) => break,
                    // The end of this capture is unknown, so the rest of the file would be cut off.
                    Err(error @ (CaptureError::Newer { .. } | CaptureError::TooLarge { .. })) => {
                        return Err(cannot_write(path)(io::Error::other(error)));
                    }
                    Err(_) => {}
                }
                self.last.length = end;
            }
            offset = end;
        }
        let file = OpenOptions::new().write(true).open(path);
        file.and_then(|file| file.set_len(self.last.length)).map_err(cannot_write(path))
    }

    /// Whether the directory has a capture of the block with this hash.
    pub fn has(&self, hash: B256) -> bool {
        self.known.places(hash).next().is_some()
    }

    /// Adds the encoded capture `bytes`. Returns false if the directory has it already.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn add(&mut self, row: IndexRow, bytes: &[u8]) -> Result<bool, CaptureFolderError> {
        let length = bytes.len() as u64;
        for (file, offset, length) in self.known.places(row.block_hash) {
            let known = IndexRow { file: file.to_owned(), offset, bytes: length, ..row };
            // The other capture may be damaged, or have other chain rules.
            if known.read(&self.path).is_ok_and(|document| are_equal(&document.bytes, bytes)) {
                return Ok(false);
            }
        }
        let last = &self.last;
        let is_full = last.captures >= MAX_CAPTURES || last.length + length > MAX_BYTES;
        if is_full && last.length > 0 {
            let next = LastFile::new(last.number + 1);
            self.sync()?;
            self.last = next;
        }
        let path = self.path.join(file_name(self.last.number));
        let mut file = match self.last.file.take() {
            Some(file) => file,
            None => {
                let mut options = OpenOptions::new();
                options.append(true).create(true).open(&path).map_err(cannot_write(&path))?
            }
        };
        file.write_all(bytes).map_err(cannot_write(&path))?;
        self.last.file = Some(file);
        self.add_row(row, length)?;
        self.last.length += length;
        Ok(true)
    }

    /// Adds the row of the capture at the end of the last file.
    fn add_row(&mut self, row: IndexRow, bytes: u64) -> Result<(), CaptureFolderError> {
        let file = file_name(self.last.number);
        self.write_row(&IndexRow { file, offset: self.last.length, bytes, ..row })?;
        self.last.captures += 1;
        Ok(())
    }

    fn write_row(&mut self, row: &IndexRow) -> Result<(), CaptureFolderError> {
        let cannot = cannot_write(&self.path);
        // One write for the whole line: a killed process leaves no part of it.
        let mut line = csv::WriterBuilder::new().has_headers(false).from_writer(Vec::new());
        line.serialize(row).map_err(|error| cannot(error.into()))?;
        let line = line.into_inner().map_err(|error| cannot(error.into_error()))?;
        self.index.write_all(&line).map_err(cannot)?;
        self.known.insert(row);
        Ok(())
    }

    /// Waits until all captures are on disk.
    ///
    /// # Errors
    /// If the system reports that a file could not be written.
    pub fn sync(&self) -> Result<(), CaptureFolderError> {
        let mut files = self.last.file.iter().chain([&self.index]);
        files.try_for_each(File::sync_data).map_err(cannot_write(&self.path))
    }
}

impl LastFile {
    const fn new(number: u32) -> Self {
        Self { number, length: 0, captures: 0, file: None }
    }
}

/// Whether two captures have the same content. Another version of zstd gives other bytes.
fn are_equal(one: &[u8], other: &[u8]) -> bool {
    let decode = |bytes| Capture::decode(bytes).ok().map(|(capture, _)| capture);
    one == other || decode(one).is_some_and(|one| Some(one) == decode(other))
}

/// Fails if a newer version has written to `folder`. Changes nothing.
fn refuse_newer(folder: &Path) -> Result<(), CaptureFolderError> {
    let names = names_in(folder)?;
    let last = names.iter().filter_map(|name| number_of(name)).max();
    for name in names {
        let path = folder.join(&name);
        let checked = match number_of(&name) {
            // Writers append only to the last file, so only this file is searched to its end.
            Some(number) if Some(number) == last => check_versions(&path, MAX_CAPTURES),
            Some(_) => check_versions(&path, 1),
            None if is_single_block(&name) => check_versions(&path, 1),
            None if name == INDEX => check_columns(&path),
            None => Ok(()),
        };
        checked.map_err(cannot_write(&path))?;
    }
    Ok(())
}

/// Fails if one of the first `count` captures in a file has a newer version.
fn check_versions(path: &Path, count: usize) -> io::Result<()> {
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    for _ in 0..count {
        let mut head = Vec::new();
        (&file).take(CAPTURE_HEAD as u64).read_to_end(&mut head)?;
        if let Err(error @ CaptureError::Newer { .. }) = Capture::decode(&head) {
            return Err(io::Error::other(error));
        }
        let Some(length) = Capture::length_after_head(&head) else { break };
        file.seek_relative(length.min(size).cast_signed())?;
    }
    Ok(())
}

/// Fails if new rows would not fit the first line of the index. That line may be incomplete.
fn check_columns(index: &Path) -> io::Result<()> {
    let mut start = Vec::new();
    File::open(index)?.take(HEADER.len() as u64).read_to_end(&mut start)?;
    if HEADER.as_bytes().starts_with(start.trim_ascii_end()) {
        return Ok(());
    }
    Err(io::Error::other(
        "the index has unknown columns: use a newer warpline, or delete the index if it is damaged",
    ))
}

fn names_in(folder: &Path) -> Result<BTreeSet<String>, CaptureFolderError> {
    let entries = fs::read_dir(folder).map_err(cannot_write(folder))?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

/// Whether `name` is `NUMBER-HASH.capture` or `NUMBER-HASH-COUNT.capture`, with 8 digits of the hash.
fn is_single_block(name: &str) -> bool {
    let mut parts = name.strip_suffix(".capture").unwrap_or_default().split('-');
    let is_number = |part: &str| part.parse::<u64>().is_ok();
    parts.next().is_some_and(is_number)
        && parts.next().is_some_and(|hash| hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok())
        && parts.all(is_number)
}

fn cannot_write(path: &Path) -> impl Fn(io::Error) -> CaptureFolderError {
    let path = path.to_owned();
    move |source| CaptureFolderError::Io { path: path.clone(), source }
}

fn file_name(number: u32) -> String {
    format!("blocks-{number:04}.capture")
}

/// The number in a name from [`file_name`].
fn number_of(name: &str) -> Option<u32> {
    let number = name.strip_prefix("blocks-")?.strip_suffix(".capture")?.parse().ok()?;
    (file_name(number) == name).then_some(number)
}
