//! An append-only journal in JSON Lines. Each write ends with an fsync.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead, BufReader, BufWriter, Read as _, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use alloy_primitives::{B256, keccak256};
use serde::{Deserialize, Serialize};
use warpline_format::disk::{replace, sync_folder};

use super::entry::Line;
use crate::version::{ADDRESSES_VERSION, check_line, with_path};

/// The number of bytes at each end of the file that form its fingerprint.
const FINGERPRINT_BYTES: u64 = 4096;

#[derive(Debug)]
pub(super) enum Journal {
    File {
        path: PathBuf,
        /// Whether the last write has succeeded. Otherwise the file may end within a line.
        ends_with_newline: bool,
    },
    #[cfg(test)]
    Memory(Vec<u8>),
}

/// A reader's position in the journal.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JournalOffset {
    pub(super) lines: u64,
    bytes: u64,
    /// The hash of the head and the tail of the bytes read. It detects a replaced file.
    ends: B256,
}

impl Journal {
    /// Opens or creates the file, and checks the version at both of its ends. [`read`](Self::read) checks each line.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(path)
            .map_err(|it| with_path(path, &it))?;
        let ends = head_and_tail(&mut BufReader::new(&file), file.metadata()?.len())?;
        ends.split(|it| *it == b'\n')
            .try_for_each(|line| check_line(path, line, ADDRESSES_VERSION))?;
        Ok(Self::File { path: fs::canonicalize(path)?, ends_with_newline: false })
    }

    /// Visits the lines after `mark`, and returns the next mark. Fails if the mark is from another file.
    pub(super) fn read<E: From<io::Error>>(
        &self,
        mark: JournalOffset,
        visit: impl FnMut(Line) -> Result<(), E>,
    ) -> Result<JournalOffset, E> {
        match self {
            Self::File { path, .. } => read(
                path,
                BufReader::new(File::open(path).map_err(|it| with_path(path, &it))?),
                mark,
                visit,
            ),
            #[cfg(test)]
            Self::Memory(bytes) => read(Path::new(""), io::Cursor::new(bytes), mark, visit),
        }
    }

    pub(super) fn append(&mut self, new: &[Line]) -> io::Result<()> {
        match self {
            Self::File { path, ends_with_newline } => {
                let mut file = OpenOptions::new().append(true).open(&path)?;
                let may_be_torn = !*ends_with_newline;
                *ends_with_newline = false;
                if may_be_torn {
                    // A torn line must not swallow the next one. A new file also needs its
                    // directory entry on disk.
                    file.write_all(b"\n")?;
                    path.parent().map_or(Ok(()), sync_folder)?;
                }
                write(&file, new)?;
                file.sync_data()?;
                *ends_with_newline = true;
            }
            #[cfg(test)]
            Self::Memory(bytes) => write(bytes, new)?,
        }
        Ok(())
    }

    /// Replaces the file atomically.
    pub(super) fn replace(&mut self, new: &[Line]) -> io::Result<()> {
        match self {
            Self::File { path, .. } => replace(path, |file| write(file, new))?,
            #[cfg(test)]
            Self::Memory(bytes) => {
                bytes.clear();
                write(bytes, new)?;
            }
        }
        Ok(())
    }
}

fn read<E: From<io::Error>>(
    path: &Path,
    mut file: impl BufRead + Seek,
    mark: JournalOffset,
    mut visit: impl FnMut(Line) -> Result<(), E>,
) -> Result<JournalOffset, E> {
    if mark.bytes > 0 && keccak256(head_and_tail(&mut file, mark.bytes)?) != mark.ends {
        return Err(io::Error::other(format!("{} has changed", path.display())).into());
    }
    let mut lines = mark.lines;
    for bytes in (&mut file).split(b'\n') {
        let bytes = bytes?;
        check_line(path, &bytes, ADDRESSES_VERSION)?;
        // Skip a torn line. Its write was never acknowledged.
        if let Some(line) = crate::migrate::address_line(&bytes) {
            visit(line)?;
            lines += 1;
        }
    }
    let bytes = file.stream_position()?;
    Ok(JournalOffset { lines, bytes, ends: keccak256(head_and_tail(&mut file, bytes)?) })
}

/// Both ends of the first `length` bytes. The file's position is then after them.
fn head_and_tail(file: &mut (impl BufRead + Seek), length: u64) -> io::Result<Vec<u8>> {
    let (count, mut bytes) = (length.min(FINGERPRINT_BYTES), Vec::new());
    for start in [0, length - count] {
        file.seek(SeekFrom::Start(start))?;
        file.by_ref().take(count).read_to_end(&mut bytes)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}

fn write(file: impl Write, values: &[Line]) -> io::Result<()> {
    let mut writer = BufWriter::new(file);
    for value in values {
        serde_json::to_writer(&mut writer, value)?;
        writer.write_all(b"\n")?;
    }
    writer.flush()
}
