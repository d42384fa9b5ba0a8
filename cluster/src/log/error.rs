//! The errors of the Raft log.

/// A member that has forgotten a vote or an entry would void the guarantees of Raft.
pub(super) const ADVICE: &str = "Empty the file cluster.redb, remove this machine with `warpline cluster remove`, and add it again";

/// Why the log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The database cannot be opened. The node may be running.
    #[error("cannot open the cluster's log: {0}")]
    Open(#[from] redb::DatabaseError),
    /// The database cannot be read or written.
    #[error("the cluster's log: {0}")]
    Database(#[from] redb::Error),
    /// A write has failed earlier. The machine must stop, and reads the log again when it starts.
    #[error(
        "an earlier write to the cluster's log has failed: check the disk, and start the node again"
    )]
    Failed,
    /// A value is damaged.
    #[error("the cluster's log is damaged: {0}. {ADVICE}")]
    Damaged(#[from] postcard::Error),
}

/// The cause of a [`LogError`], without the types of other crates (`docs/design/compatibility.md#a-new-revm-or-ldk`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogErrorKind {
    /// Another process has opened the log.
    InUse,
    /// The stored data is damaged.
    Damaged,
    /// A read or a write has failed, now or earlier, without a sign of damage.
    Io,
}

impl LogError {
    /// The cause. Match on it, and not on the variants, whose fields fix the versions of other crates.
    pub const fn kind(&self) -> LogErrorKind {
        match self {
            Self::Open(redb::DatabaseError::DatabaseAlreadyOpen) => LogErrorKind::InUse,
            Self::Damaged(_)
            | Self::Open(redb::DatabaseError::Storage(redb::StorageError::Corrupted(_)))
            | Self::Database(redb::Error::Corrupted(_)) => LogErrorKind::Damaged,
            Self::Open(_) | Self::Database(_) | Self::Failed => LogErrorKind::Io,
        }
    }
}

/// Implements the conversion that `?` needs for each error of `redb`.
macro_rules! database_errors {
    ($($error:ident),*) => {
        $(impl From<redb::$error> for LogError {
            fn from(error: redb::$error) -> Self {
                Self::Database(error.into())
            }
        })*
    };
}
database_errors!(TransactionError, TableError, StorageError, CommitError, SetDurabilityError);
