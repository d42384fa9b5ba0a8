//! A file with one JSON value in each line. A write returns when its lines are on disk.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead, BufReader, BufWriter, Read as _, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use alloy_primitives::{B256, keccak256};
use serde::{Deserialize, Serialize};
use warpline_format::disk::{replace, sync_folder};

use super::entry::Line;
use crate::version::{ADDRESSES_VERSION, check_line, named};

/// The bytes at each end by which a start recognises the file.
const END_BYTES: u64 = 4096;

#[derive(Debug)]
pub(super) enum Journal {
    File {
        path: PathBuf,
        /// Whether the last write has succeeded. Otherwise the file may end within a line.
        is_whole: bool,
    },
    #[cfg(test)]
    Memory(Vec<u8>),
}

/// How far a reader has got.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) lines: u64,
    bytes: u64,
    /// The hash of both ends of these bytes.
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
            .map_err(|it| named(path, &it))?;
        let ends = ends(&mut BufReader::new(&file), file.metadata()?.len())?;
        ends.split(|it| *it == b'\n')
            .try_for_each(|line| check_line(path, line, ADDRESSES_VERSION))?;
        Ok(Self::File { path: fs::canonicalize(path)?, is_whole: false })
    }

    /// Visits the lines after `mark`, and returns the next mark. Fails if the mark is from another file.
    pub(super) fn read<E: From<io::Error>>(
        &self,
        mark: Mark,
        visit: impl FnMut(Line) -> Result<(), E>,
    ) -> Result<Mark, E> {
        match self {
            Self::File { path, .. } => read(
                path,
                BufReader::new(File::open(path).map_err(|it| named(path, &it))?),
                mark,
                visit,
            ),
            #[cfg(test)]
            Self::Memory(bytes) => read(Path::new(""), io::Cursor::new(bytes), mark, visit),
        }
    }

    pub(super) fn append(&mut self, new: &[Line]) -> io::Result<()> {
        match self {
            Self::File { path, is_whole } => {
                let mut file = OpenOptions::new().append(true).open(&path)?;
                if !std::mem::take(is_whole) {
                    file.write_all(b"\n")?;
                    path.parent().map_or(Ok(()), sync_folder)?;
                }
                write(&file, new)?;
                file.sync_data()?;
                *is_whole = true;
            }
            #[cfg(test)]
            Self::Memory(bytes) => write(bytes, new)?,
        }
        Ok(())
    }

    /// Replaces all lines in one step.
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
    mark: Mark,
    mut visit: impl FnMut(Line) -> Result<(), E>,
) -> Result<Mark, E> {
    if mark.bytes > 0 && keccak256(ends(&mut file, mark.bytes)?) != mark.ends {
        return Err(io::Error::other(format!("{} has changed", path.display())).into());
    }
    let mut lines = mark.lines;
    for bytes in (&mut file).split(b'\n') {
        let bytes = bytes?;
        check_line(path, &bytes, ADDRESSES_VERSION)?;
        // A killed process may have left an incomplete line. Its user got no answer.
        if let Ok(line) = serde_json::from_slice(&bytes) {
            visit(line)?;
            lines += 1;
        }
    }
    let bytes = file.stream_position()?;
    Ok(Mark { lines, bytes, ends: keccak256(ends(&mut file, bytes)?) })
}

/// Both ends of the first `length` bytes. The file's position is then after them.
fn ends(file: &mut (impl BufRead + Seek), length: u64) -> io::Result<Vec<u8>> {
    let (count, mut bytes) = (length.min(END_BYTES), Vec::new());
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
