//! Remembers the first damage and the first failed write of a database. Either one ends all writing.

use std::{
    fmt::Display,
    io,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use crate::StorageError;

#[derive(Debug, Default)]
pub(super) struct Faults {
    damage: OnceLock<Fault>,
    write: OnceLock<Fault>,
}

#[derive(Debug)]
struct Fault {
    path: PathBuf,
    kind: io::ErrorKind,
    message: String,
}

impl Fault {
    fn error(&self) -> StorageError {
        let source = io::Error::new(self.kind, self.message.clone());
        StorageError::Io { path: self.path.clone(), source }
    }
}

/// Whether a failed read shows that stored bytes are gone. Other failures can pass.
pub(super) fn is_loss(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    const EIO: i32 = 5;
    matches!(error.kind(), InvalidData | NotFound | UnexpectedEof)
        || cfg!(unix) && error.raw_os_error() == Some(EIO)
}

impl Faults {
    pub(super) fn damaged(&self, path: &Path, cause: impl Display) -> StorageError {
        let message = format!(
            "the file is damaged ({cause}): check the disk, and start the node with --db.heal or restore a backup"
        );
        let fault = Fault { path: path.to_owned(), kind: io::ErrorKind::InvalidData, message };
        let error = fault.error();
        let _ = self.damage.set(fault);
        error
    }

    pub(super) fn unread(&self, path: &Path, source: io::Error) -> StorageError {
        if is_loss(&source) { self.damaged(path, source) } else { StorageError::io(path)(source) }
    }

    pub(super) fn unwritten(&self, path: &Path, source: &io::Error) -> StorageError {
        let (path, message) = (path.to_owned(), source.to_string());
        self.write.get_or_init(|| Fault { path, kind: source.kind(), message }).error()
    }

    pub(super) fn damage(&self) -> Option<StorageError> {
        self.damage.get().map(Fault::error)
    }

    /// Fails if the database must not change.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        self.damage.get().or_else(|| self.write.get()).map_or(Ok(()), |it| Err(it.error()))
    }
}
