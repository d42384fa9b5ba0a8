//! A file with one JSON value in each line. A write returns when its lines are on disk.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader, BufWriter, Write as _},
    marker::PhantomData,
    path::{Path, PathBuf},
};

use serde::{Serialize, de::DeserializeOwned};
use warpline_format::disk::sync_folder;

#[derive(Debug)]
pub(super) enum Journal<T> {
    File {
        path: PathBuf,
        lines: usize,
        /// Whether the last write has succeeded. Otherwise the file may end within a line.
        is_whole: bool,
        values: PhantomData<T>,
    },
    #[cfg(test)]
    Memory(Vec<T>),
}

impl<T: Clone + Serialize + DeserializeOwned> Journal<T> {
    /// Opens or creates the file, and returns its values.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Vec<T>)> {
        let file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let mut found = Vec::new();
        for line in BufReader::new(file).split(b'\n') {
            // A killed process may have left an incomplete line. Its user got no answer.
            found.extend(serde_json::from_slice::<T>(&line?).ok());
        }
        let (path, lines) = (fs::canonicalize(path)?, found.len());
        Ok((Self::File { path, lines, is_whole: false, values: PhantomData }, found))
    }

    pub(super) const fn lines(&self) -> usize {
        match self {
            Self::File { lines, .. } => *lines,
            #[cfg(test)]
            Self::Memory(values) => values.len(),
        }
    }

    pub(super) fn append(&mut self, new: &[T]) -> io::Result<()> {
        match self {
            Self::File { path, lines, is_whole, .. } => {
                let mut file = OpenOptions::new().append(true).open(&path)?;
                if !std::mem::take(is_whole) {
                    file.write_all(b"\n")?;
                    path.parent().map_or(Ok(()), sync_folder)?;
                }
                write(&file, new)?;
                (*lines, *is_whole) = (*lines + new.len(), true);
            }
            #[cfg(test)]
            Self::Memory(values) => values.extend_from_slice(new),
        }
        Ok(())
    }

    /// Replaces all lines in one step. A crash before the next `append` may bring the old ones back.
    pub(super) fn replace(&mut self, new: &[T]) -> io::Result<()> {
        match self {
            Self::File { path, lines, is_whole, .. } => {
                let temporary = path.with_extension("new");
                write(&File::create(&temporary)?, new)?;
                fs::rename(&temporary, path)?;
                (*lines, *is_whole) = (new.len(), false);
            }
            #[cfg(test)]
            Self::Memory(values) => *values = new.to_vec(),
        }
        Ok(())
    }
}

fn write(file: &File, values: &[impl Serialize]) -> io::Result<()> {
    let mut writer = BufWriter::new(file);
    for value in values {
        serde_json::to_writer(&mut writer, value)?;
        writer.write_all(b"\n")?;
    }
    writer.flush()?;
    file.sync_data()
}
