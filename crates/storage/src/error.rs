//! Errors of the database.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use alloy_primitives::{B256, hex};
use warpline_trie::TrieError;

use crate::{
    gap::{ExpiredBlock, MissingBlock},
    tables::{FILE_NAME, SCHEMA_VERSION},
};

/// Why a database operation failed. [`kind`](Self::kind) tells all causes apart.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The folder contains no database.
    #[error("no database at {}: check the folder. For a new chain, write its file with `warpline genesis`, and give that to `warpline node --chain FILE` or `warpline init FILE`. `warpline dev` needs no set-up", .path.display())]
    Absent {
        /// Expected path of the file.
        path: PathBuf,
    },
    /// The folder already contains a database.
    #[error("there is a database at {} already", .path.display())]
    Exists {
        /// Path of the file.
        path: PathBuf,
    },
    /// Another process has opened the database.
    #[error("the database at {} is in use by another process", .path.display())]
    InUse {
        /// Path of the file.
        path: PathBuf,
    },
    /// The file is not a database, is damaged, or cannot be read. See
    /// [`is_damage`](StorageError::is_damage).
    #[error("cannot open the database at {}: {source}", .path.display())]
    Open {
        /// Path of the file.
        path: PathBuf,
        /// The error of redb.
        source: Box<redb::Error>,
    },
    /// The database has a schema that this program does not know.
    #[error(
        "the database {FILE_NAME} has schema version {found}, and this program reads versions 1 to \
         {SCHEMA_VERSION}: {}. The file is unchanged",
        if *.found > SCHEMA_VERSION { "use a newer warpline" } else { "restore it from a backup" }
    )]
    Schema {
        /// Schema version of the database.
        found: u32,
    },
    /// redb failed.
    #[error("database: {0}")]
    Redb(#[source] Box<redb::Error>),
    /// An entry cannot be decoded.
    #[error("damaged entry in table {table}, key 0x{}: {source}", hex::encode(.key))]
    Damaged {
        /// Name of the table.
        table: &'static str,
        /// Key of the entry.
        key: Box<[u8]>,
        /// The decoding error.
        source: alloy_rlp::Error,
    },
    /// An entry is missing that another entry refers to.
    #[error("missing entry in table {table}, key 0x{}", hex::encode(.key))]
    Missing {
        /// Name of the table.
        table: &'static str,
        /// Key of the entry.
        key: Box<[u8]>,
    },
    /// The block is after the head.
    #[error("block {number} is not known, the head is block {head}")]
    Ahead {
        /// Number of the requested block.
        number: u64,
        /// Number of the head.
        head: u64,
    },
    /// The state after the block was pruned.
    #[error(
        "the state of block {number} is pruned, the earliest available is that of block {earliest}"
    )]
    Pruned {
        /// Number of the requested block.
        number: u64,
        /// First block with an available state.
        earliest: u64,
    },
    /// A search exceeded the deadline of [`StateView::until`](crate::StateView::until).
    #[error("the search took too long")]
    TimedOut,
    /// A block could not be written.
    #[error("block {number} ({hash}) cannot be written: {source}")]
    Unwritten {
        /// Number of the block.
        number: u64,
        /// Hash of the block.
        hash: B256,
        /// The reason.
        source: Arc<StorageError>,
    },
    /// The data is on another node. The [`kind`](Self::kind) says whether that is the upstream node of a fork, or
    /// a node with older blocks.
    #[error(transparent)]
    Forked(Box<dyn std::error::Error + Send + Sync>),
    /// The block is not a child of the head.
    #[error("block {number} with parent {parent} does not follow the head {head} {head_hash}")]
    Disconnected {
        /// Number of the block.
        number: u64,
        /// Parent hash of the block.
        parent: B256,
        /// Number of the head.
        head: u64,
        /// Hash of the head.
        head_hash: B256,
    },
    /// A trie cannot be read or changed.
    #[error(transparent)]
    Trie(#[from] TrieError),
    /// The file system failed. The source has the kind `InvalidData` if the file is damaged.
    #[error("{}: {source}", .path.display())]
    Io {
        /// Path of the file or folder.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// The cause of a [`StorageError`]. A new variant there would break the public API, so some of its variants cover
/// several causes. This enum tells them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StorageErrorKind {
    /// The folder contains no database.
    Absent,
    /// The folder already contains a database.
    Exists,
    /// Another process has opened the database.
    InUse,
    /// The database has a schema that this program does not know.
    Schema,
    /// The stored data is damaged.
    Damaged,
    /// The block is after the head.
    Ahead,
    /// The state after the block was pruned.
    Pruned,
    /// The block is before the snapshot from which the database has started.
    BeforeSnapshot(MissingBlock),
    /// The database has removed the block, because it keeps only a window of history.
    Expired(ExpiredBlock),
    /// The upstream node of a forked chain has not supplied a value.
    Upstream,
    /// A search exceeded its deadline.
    TimedOut,
    /// The block is not a child of the head.
    Disconnected,
    /// The file system or redb has failed, without a sign of damage.
    Io,
}

impl StorageError {
    /// The cause. For a block that could not be written, it is the cause of that failure.
    pub fn kind(&self) -> StorageErrorKind {
        use StorageErrorKind as Kind;
        match self {
            Self::Absent { .. } => Kind::Absent,
            Self::Exists { .. } => Kind::Exists,
            Self::InUse { .. } => Kind::InUse,
            Self::Schema { .. } => Kind::Schema,
            Self::Open { source, .. } | Self::Redb(source) if is_damage(source) => Kind::Damaged,
            Self::Io { source, .. } if source.kind() == io::ErrorKind::InvalidData => Kind::Damaged,
            Self::Open { .. } | Self::Redb(_) | Self::Io { .. } => Kind::Io,
            Self::TimedOut => Kind::TimedOut,
            Self::Trie(_) if self.is_timeout() => Kind::TimedOut,
            Self::Trie(_) | Self::Damaged { .. } | Self::Missing { .. } => Kind::Damaged,
            Self::Ahead { .. } => Kind::Ahead,
            Self::Pruned { .. } => Kind::Pruned,
            Self::Unwritten { source, .. } => source.kind(),
            Self::Forked(error) => (error.downcast_ref().copied().map(Kind::BeforeSnapshot))
                .or_else(|| error.downcast_ref().copied().map(Kind::Expired))
                .unwrap_or(Kind::Upstream),
            Self::Disconnected { .. } => Kind::Disconnected,
        }
    }

    /// The error for a block from before the snapshot. It uses the variant `Forked`, because a new variant would break
    /// the public API, and existing callers look for this cause there.
    pub(crate) fn before_snapshot(block: MissingBlock) -> Self {
        Self::Forked(Box::new(block))
    }

    /// Whether the cause is [`StorageError::TimedOut`], possibly inside an error of a trie.
    pub fn is_timeout(&self) -> bool {
        match self {
            Self::TimedOut => true,
            Self::Trie(TrieError::Source { error, .. }) => {
                error.inner().downcast_ref::<Self>().is_some_and(Self::is_timeout)
            }
            _ => false,
        }
    }

    /// Whether the stored data is damaged. Other failures, such as missing permissions, may
    /// disappear without a new import.
    pub fn is_damage(&self) -> bool {
        self.kind() == StorageErrorKind::Damaged
    }

    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }

    pub(crate) fn damaged(table: &'static str, key: &[u8], source: alloy_rlp::Error) -> Self {
        Self::Damaged { table, key: key.into(), source }
    }

    pub(crate) fn missing(table: &'static str, key: &[u8]) -> Self {
        Self::Missing { table, key: key.into() }
    }
}

fn is_damage(error: &redb::Error) -> bool {
    use redb::Error as E;
    match error {
        // The file is truncated, or was not created by redb.
        E::Io(error) => {
            matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
        }
        E::Corrupted(_)
        | E::TableTypeMismatch { .. }
        | E::TypeDefinitionChanged { .. }
        | E::TableIsMultimap(_)
        | E::TableIsNotMultimap(_)
        | E::TableDoesNotExist(_) => true,
        _ => false,
    }
}

macro_rules! from_redb {
    ($($error:ty),+) => {$(
        impl From<$error> for StorageError {
            fn from(error: $error) -> Self {
                Self::Redb(Box::new(error.into()))
            }
        }
    )+};
}

from_redb!(
    redb::StorageError,
    redb::TableError,
    redb::TransactionError,
    redb::CommitError,
    redb::SetDurabilityError
);
