//! Turns files, directories and archives into a sequence of uncompressed documents.
//!
//! The first bytes of a file, not its name, determine its type. Layers of gzip and zstd are removed
//! until a tar archive, captures or other data are left. Archives and captures are read in one pass,
//! with one member or capture in memory at a time.
//!
//! Names matter only in directories and archives: files whose name does not look like JSON, a
//! capture or an archive are skipped there, for example a README. The several files of a block of pevm
//! are also found by their names, and become one document. So do the saved answers of a node about one block,
//! which are found by their content.

mod archive;
mod bincode;
mod names;
mod parts;
mod pevm;

use std::{
    collections::HashSet,
    fs::File,
    io::{self, BufReader, Cursor, Read},
    path::{Path, PathBuf},
    vec,
};

use flate2::read::MultiGzDecoder;
use walkdir::WalkDir;
use warpline_limits::{Encoding, FileLimit, UTF_8, decode};

pub use self::parts::{TRACED_CASE, part_in};
use self::{
    archive::TAR_BLOCK,
    names::{is_candidate, is_for_rlp, natural_order},
    parts::Parts,
    pevm::Pevm,
};
use crate::{
    Capture, InputError, InputProblem, Origin,
    capture::CAPTURE_HEAD,
    format::part::{Outline, starts_with_block},
};

/// Largest number of compression layers around one file or archive member.
const MAX_LAYERS: usize = 4;
/// Largest length of a document.
const MAX_DOCUMENT_BYTES: u64 = FileLimit::DOCUMENT.bytes();
const TOO_LARGE: InputProblem = InputProblem::TooLarge { limit: MAX_DOCUMENT_BYTES };
/// Largest length of a block in binary RLP. A longer file is a chain file.
const MAX_RLP_BYTES: u64 = 32 << 20;
/// The published test fixtures use a window of 2^27 bytes, more than zstd accepts by default.
const ZSTD_WINDOW_LOG: u32 = 27;
/// The first entry of an era1 file.
const ERA1_VERSION: &[u8] = b"e2\0\0\0\0\0\0";

pub(crate) type Stream = Box<dyn Read + Send>;

/// One uncompressed file, archive member or capture, not yet decoded. The files of a block of pevm are
/// one document: a snapshot with the origin of `block.json`.
#[derive(Clone, Debug)]
pub struct Document {
    /// The file, the archive member, and the offset of the capture.
    pub origin: Origin,
    /// The content.
    pub bytes: Vec<u8>,
    /// Whether the caller named this file itself, not a directory or archive that contains it.
    pub named: bool,
}

/// The documents of a list of paths, in the order of the list. Files in directories are in natural
/// order: `9.json` comes before `10.json`. A block with its witness or traces in other files is one document.
/// Such documents come last.
///
/// [`Inputs`](crate::Inputs) also decodes the documents. Use this iterator to decode them on several
/// threads.
pub struct Documents {
    roots: vec::IntoIter<PathBuf>,
    excluded: HashSet<PathBuf>,
    walk: Option<walkdir::IntoIter>,
    archive: Option<Archive>,
    captures: Option<CaptureFile>,
    pevm: Pevm,
    parts: Parts,
}

impl Documents {
    /// Reads the documents in `paths`.
    pub fn open(paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Self {
        let paths: Vec<_> = paths.into_iter().map(Into::into).collect();
        let (roots, excluded) = (paths.into_iter(), HashSet::new());
        Self {
            roots,
            excluded,
            walk: None,
            archive: None,
            captures: None,
            pevm: Pevm::default(),
            parts: Parts::default(),
        }
    }

    /// Skips these files in directories. Their paths start with the path of the directory as it was given
    /// to [`open`](Self::open).
    #[must_use]
    pub fn except(mut self, files: HashSet<PathBuf>) -> Self {
        self.excluded = files;
        self
    }

    fn open_file(&mut self, path: &Path, named: bool) -> Option<Result<Document, InputError>> {
        if pevm::is_shared(path) {
            return None;
        }
        let origin = Origin::file(path);
        match Content::open(path) {
            Ok(Content::Tar(reader)) => {
                self.archive = Some(Archive { origin, reader, has_pevm: false });
                None
            }
            Ok(Content::Plain(_))
                if path.metadata().is_ok_and(|it| it.len() > MAX_DOCUMENT_BYTES) =>
            {
                Some(Err(InputError::new(origin, TOO_LARGE)))
            }
            content => match self.open_content(content, origin, named)? {
                Ok(document) => self.pevm.join(document),
                error => Some(error),
            },
        }
    }

    /// The document in a file or archive member. `None` for captures, which come next.
    fn open_content(
        &mut self,
        content: Result<Content, InputProblem>,
        origin: Origin,
        named: bool,
    ) -> Option<Result<Document, InputError>> {
        let name = origin.member.as_deref().map_or(origin.path.as_path(), Path::new);
        if !named && is_for_rlp(name) {
            let Ok(Content::Plain(reader)) = content else { return None };
            let document = read_document(reader, origin, named).ok()?;
            return Outline::of(&document.bytes).ok()?.map(|_| Ok(document));
        }
        Some(match content {
            Ok(Content::Captures(reader)) => {
                self.captures = Some(CaptureFile::new(reader, origin, named));
                return None;
            }
            Ok(Content::Plain(reader)) => read_document(reader, origin, named),
            // Archives inside archives are not supported.
            Ok(Content::Tar(_)) => Err(InputError::new(origin, InputProblem::UnknownFormat)),
            Err(problem) => Err(InputError::new(origin, problem)),
        })
    }

    /// As [`open_content`](Self::open_content), but reports the first block of pevm in the archive.
    fn open_member(
        &mut self,
        content: Result<Content, InputProblem>,
        origin: Origin,
    ) -> Option<Result<Document, InputError>> {
        let found = self.open_content(content, origin, false)?;
        if let Ok(Document { origin: Origin { member: Some(name), .. }, bytes, .. }) = &found
            && let Some(archive) = self.archive.as_mut().filter(|archive| !archive.has_pevm)
            && pevm::is_state(Path::new(&**name), bytes)
        {
            archive.has_pevm = true;
            return Some(Err(pevm::packed(archive.origin.clone())));
        }
        Some(found)
    }

    fn next_in_walk(&mut self) -> Option<Result<Document, InputError>> {
        while let Some(entry) = self.walk.as_mut()?.next() {
            let found = match entry {
                Ok(entry) if !entry.file_type().is_file() || !is_candidate(entry.path()) => None,
                Ok(entry) if self.excluded.contains(entry.path()) => None,
                Ok(entry) => self.open_file(entry.path(), false),
                Err(error) => {
                    let origin = Origin::file(error.path().unwrap_or_else(|| Path::new("")));
                    Some(Err(InputError::new(origin, InputProblem::Unreadable(error.into()))))
                }
            };
            if found.is_some() || self.archive.is_some() || self.captures.is_some() {
                return found;
            }
        }
        self.walk = None;
        None
    }

    fn next_unjoined(&mut self) -> Option<Result<Document, InputError>> {
        loop {
            if let Some(file) = &mut self.captures {
                match file.next() {
                    None => self.captures = None,
                    capture => return capture,
                }
            }
            if let Some(archive) = &mut self.archive {
                let found = match archive.next_member() {
                    Some(Ok((origin, content))) => self.open_member(content, origin),
                    // The reader's position is unknown.
                    Some(Err(error)) => {
                        self.archive = None;
                        Some(Err(error))
                    }
                    None => {
                        self.archive = None;
                        None
                    }
                };
                if found.is_some() {
                    return found;
                }
                continue;
            }
            let found = if self.walk.is_some() {
                self.next_in_walk()
            } else {
                let root = self.roots.next()?;
                if root.is_dir() {
                    let walk = WalkDir::new(root).follow_links(true);
                    let walk = walk
                        .sort_by(|one, other| natural_order(one.file_name(), other.file_name()));
                    self.walk = Some(walk.into_iter());
                    None
                } else {
                    self.open_file(&root, true)
                }
            };
            if found.is_some() {
                return found;
            }
        }
    }
}

impl Iterator for Documents {
    type Item = Result<Document, InputError>;

    fn next(&mut self) -> Option<Self::Item> {
        while let Some(found) = self.next_unjoined() {
            if let Some(whole) = found.and_then(|it| self.parts.keep(it)).transpose() {
                return Some(whole);
            }
        }
        self.parts.next_joined()
    }
}

/// The type of a file after decompression.
enum Content {
    Plain(Stream),
    Tar(Stream),
    /// One or more captures.
    Captures(Stream),
}

impl Content {
    fn open(path: &Path) -> Result<Self, InputProblem> {
        Self::of(Box::new(BufReader::new(File::open(path).map_err(InputProblem::Unreadable)?)))
    }

    /// A single block in RLP, which may have a witness. A chain file is not read to its end.
    fn of_one_block(reader: Peeked) -> Result<Self, InputProblem> {
        let bytes = read_up_to(&mut reader.into_stream(), MAX_RLP_BYTES + 1).unwrap_or_default();
        let mut rest = &*bytes;
        match alloy_rlp::Header::decode_bytes(&mut rest, true).is_ok() && rest.is_empty() {
            true => Ok(Self::Plain(Box::new(Cursor::new(bytes)))),
            false => Err(InputProblem::ChainFile),
        }
    }

    fn of(reader: Stream) -> Result<Self, InputProblem> {
        let reader = Peeked::uncompressed(reader, TAR_BLOCK)?;
        if starts_with_block(&reader.head) {
            return Self::of_one_block(reader);
        }
        let make = if reader.head.get(257..262) == Some(b"ustar") {
            Self::Tar
        } else if Capture::is_capture(&reader.head) {
            Self::Captures
        } else if reader.head.starts_with(ERA1_VERSION) {
            return Err(InputProblem::ChainFile);
        } else {
            Self::Plain
        };
        Ok(make(reader.into_stream()))
    }
}

/// A stream whose first bytes are known.
pub(crate) struct Peeked {
    /// The first bytes of the stream.
    pub(crate) head: Vec<u8>,
    rest: Stream,
}

impl Peeked {
    fn new(mut reader: Stream, length: usize) -> Result<Self, InputProblem> {
        let mut head = Vec::with_capacity(length);
        let first = reader.by_ref().take(length as u64).read_to_end(&mut head);
        first.map_err(InputProblem::Unreadable)?;
        Ok(Self { head, rest: reader })
    }

    /// Removes all layers of gzip and zstd.
    ///
    /// Reads at most the first `length` bytes, because a pipe may not have more data yet.
    pub(crate) fn uncompressed(reader: Stream, length: usize) -> Result<Self, InputProblem> {
        let mut peeked = Self::new(reader, length)?;
        for _ in 0..=MAX_LAYERS {
            let decoder: Stream = match compression(&peeked.head) {
                None => return Ok(peeked),
                Some(Compression::Gzip) => Box::new(MultiGzDecoder::new(peeked.into_stream())),
                Some(Compression::Zstd) => {
                    let decoder = zstd_decoder(peeked.into_stream());
                    Box::new(decoder.map_err(InputProblem::Unreadable)?)
                }
            };
            peeked = Self::new(Box::new(BufReader::new(decoder)), length)?;
        }
        Err(InputProblem::TooDeep { limit: MAX_LAYERS })
    }

    /// The whole stream, including its first bytes.
    pub(crate) fn into_stream(self) -> Stream {
        Box::new(Cursor::new(self.head).chain(self.rest))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    Gzip,
    Zstd,
}

/// Detects the compression of data that starts with `head`.
fn compression(head: &[u8]) -> Option<Compression> {
    if head.starts_with(&[0x1f, 0x8b]) {
        Some(Compression::Gzip)
    } else if head.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) {
        Some(Compression::Zstd)
    } else {
        None
    }
}

fn zstd_decoder(reader: Stream) -> io::Result<ZstdDecoder> {
    let mut decoder = zstd::Decoder::new(reader)?;
    decoder.window_log_max(ZSTD_WINDOW_LOG)?;
    Ok(ZstdDecoder(decoder))
}

/// Names the limit of the window in errors. The zstd crate reports its errors only as text.
struct ZstdDecoder(zstd::Decoder<'static, BufReader<Stream>>);

impl Read for ZstdDecoder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.to_string().contains("too much memory") {
            true => io::Error::other(format!(
                "the limit for a zstd window is {} MiB: compress with `--long={ZSTD_WINDOW_LOG}`",
                1 << (ZSTD_WINDOW_LOG - 20)
            )),
            false => error,
        })
    }
}

/// A tar archive read in one pass.
struct Archive {
    origin: Origin,
    reader: Stream,
    /// Whether blocks of pevm have been reported.
    has_pevm: bool,
}

impl Archive {
    /// The next member that may contain an input.
    fn next_member(&mut self) -> Option<Result<Member, InputError>> {
        let unreadable =
            |error| InputError::new(self.origin.clone(), InputProblem::Unreadable(error));
        let member = archive::Member::find(&mut self.reader, is_candidate).transpose()?;
        Some(member.map_err(unreadable).and_then(|member| {
            let origin = self.origin.with_member(member.path.display().to_string());
            if member.bytes > MAX_DOCUMENT_BYTES {
                return Err(InputError::new(origin, TOO_LARGE));
            }
            let content = member.read(&mut self.reader).map_err(unreadable)?;
            Ok((origin, Content::of(Box::new(Cursor::new(content)))))
        }))
    }
}

/// A member of an archive.
type Member = (Origin, Result<Content, InputProblem>);

/// A file with one or more captures. Each capture becomes a document.
struct CaptureFile {
    reader: Stream,
    origin: Origin,
    named: bool,
    /// The position of the next capture.
    offset: usize,
    /// The head of the next capture. Empty at the end of the file.
    head: Result<Vec<u8>, InputProblem>,
}

impl CaptureFile {
    fn new(mut reader: Stream, origin: Origin, named: bool) -> Self {
        let head = read_up_to(&mut reader, CAPTURE_HEAD as u64);
        Self { reader, origin, named, offset: 0, head }
    }

    /// Reads the rest of the capture with this head, and the head of the next one.
    ///
    /// If this is not a whole capture, the file ends here, because the position of the next capture is
    /// unknown. The decoder reports the problem.
    fn read(&mut self, mut capture: Vec<u8>) -> Result<Vec<u8>, InputProblem> {
        if let Some(length) = Capture::length_after_head(&capture) {
            if length > MAX_DOCUMENT_BYTES {
                return Err(TOO_LARGE);
            }
            capture.extend(read_up_to(&mut self.reader, length)?);
            self.head = read_up_to(&mut self.reader, CAPTURE_HEAD as u64);
        }
        Ok(capture)
    }
}

impl Iterator for CaptureFile {
    type Item = Result<Document, InputError>;

    fn next(&mut self) -> Option<Self::Item> {
        let head = std::mem::replace(&mut self.head, Ok(Vec::new()));
        if head.as_ref().is_ok_and(Vec::is_empty) {
            return None;
        }
        let capture = head.and_then(|head| self.read(head));
        let is_alone = self.offset == 0 && self.head.as_ref().is_ok_and(Vec::is_empty);
        let origin = if is_alone {
            self.origin.clone()
        } else {
            self.origin.with_case(self.offset.to_string())
        };
        Some(match capture {
            Ok(bytes) => {
                self.offset += bytes.len();
                Ok(Document { origin, bytes, named: self.named })
            }
            Err(problem) => Err(InputError::new(origin, problem)),
        })
    }
}

fn read_up_to(reader: &mut Stream, length: u64) -> Result<Vec<u8>, InputProblem> {
    FileLimit::DOCUMENT.read_from(reader.take(length)).map_err(InputProblem::Unreadable)
}

/// The content of a file that is neither an archive nor a capture.
fn read_plain(path: &Path) -> Result<Vec<u8>, InputError> {
    let origin = Origin::file(path);
    match Content::open(path) {
        Ok(Content::Plain(reader)) => Ok(read_document(reader, origin, false)?.bytes),
        Ok(_) => Err(InputError::new(origin, InputProblem::UnknownFormat)),
        Err(problem) => Err(InputError::new(origin, problem)),
    }
}

fn read_document(reader: Stream, origin: Origin, named: bool) -> Result<Document, InputError> {
    // A document can be binary, so only a byte order mark shows that it is text.
    let read =
        FileLimit::DOCUMENT.read_from(reader).and_then(|bytes| match Encoding::for_bom(&bytes) {
            Some(_) => Ok(decode(&bytes, UTF_8)?.into_owned().into_bytes()),
            None => Ok(bytes),
        });
    match read {
        Ok(bytes) => Ok(Document { origin, bytes, named }),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(InputError::new(origin, TOO_LARGE))
        }
        Err(error) => Err(InputError::new(origin, InputProblem::Unreadable(error))),
    }
}
