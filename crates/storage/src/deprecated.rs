//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use crate::{MissingBlock, StorageError};

impl StorageError {
    /// The cause, if the database lacks a block because it has started from a snapshot.
    #[deprecated(note = "match `kind()` with `StorageErrorKind::BeforeSnapshot`")]
    pub fn missing_block(&self) -> Option<&MissingBlock> {
        match self {
            Self::Forked(error) => error.downcast_ref(),
            _ => None,
        }
    }

    /// Alias of [`Self::TimedOut`]. Patterns cannot use it.
    #[deprecated(note = "use `StorageError::TimedOut`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Late: Self = Self::TimedOut;

    /// Creates [`Self::Redb`]. Patterns cannot use it.
    #[deprecated(note = "use `StorageError::Redb`")]
    #[expect(non_snake_case, reason = "it stands for a variant")]
    pub const fn Engine(error: Box<redb::Error>) -> Self {
        Self::Redb(error)
    }

    /// Calls [`StorageError::is_timeout`].
    #[deprecated(note = "use `StorageError::is_timeout`")]
    pub fn is_late(&self) -> bool {
        self.is_timeout()
    }
}
