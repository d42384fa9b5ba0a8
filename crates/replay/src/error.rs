//! Errors of inputs, with their position.

use std::{fmt, io};

use alloy_primitives::B256;
use warpline_chain::UnknownNetwork;
use warpline_trie::TrieError;

use crate::{CaptureError, JsonPath, Origin, block::BlockDecodeError};

/// An input cannot be read or decoded.
#[derive(Debug)]
pub struct InputError {
    /// The file, archive member and case.
    pub origin: Origin,
    /// The position in the JSON document.
    pub place: JsonPath,
    /// The reason. It is boxed to keep results small.
    pub problem: Box<InputProblem>,
}

/// The reason for an [`InputError`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InputProblem {
    /// The file cannot be read, or is a damaged compressed file or archive.
    #[error("cannot be read: {0}")]
    Unreadable(#[source] io::Error),
    /// The input is well-formed, but lacks a part or needs rules that this program does not have.
    #[error("{0}")]
    Unusable(String),
    /// The file has too many layers of compression.
    #[error("more than {limit} compression layers")]
    TooDeep {
        /// The limit.
        limit: usize,
    },
    /// The decompressed document is too large.
    #[error("larger than {limit} bytes when decompressed, the limit for a document")]
    TooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// The document is not valid JSON, or a field is missing or has a wrong value.
    #[error("{0}")]
    Json(JsonFault),
    /// The document has none of the known formats.
    #[error("not a known format (snapshot, execution witness, blockchain test or capture)")]
    UnknownFormat,
    /// The file is a chain file. Its blocks can be imported, but not replayed without a state.
    #[error("a chain file contains no state for executing its blocks: use `warpline import`")]
    ChainFile,
    /// A capture cannot be read.
    #[error(transparent)]
    Capture(#[from] CaptureError),
    /// A line of the index of a [`CaptureFolder`](crate::CaptureFolder) is damaged.
    #[error("{0}")]
    Index(#[source] csv::Error),
    /// A required field is missing.
    #[error("`{0}` is missing")]
    MissingField(&'static str),
    /// A block cannot be decoded, or a sender cannot be recovered.
    #[error("{0}")]
    Block(#[from] BlockDecodeError),
    /// A hash in the file is not the hash of the data that it belongs to.
    #[error("hash mismatch: the file says {stated}, the data has {computed}")]
    Hash {
        /// The hash in the file.
        stated: B256,
        /// The hash of the data.
        computed: B256,
    },
    /// The witness has no header of the parent block.
    #[error("no header of the parent block {parent}")]
    NoParentHeader {
        /// The parent's hash.
        parent: B256,
    },
    /// The ancestor headers do not form a chain without gaps.
    #[error("header chain broken: expected the header of {expected}, found {found}")]
    HeaderChain {
        /// The parent hash in the child's header.
        expected: B256,
        /// The hash of the next header.
        found: B256,
    },
    /// The root node of a witness is malformed.
    #[error("{0}")]
    Witness(#[source] TrieError),
    /// This program does not know the network.
    #[error(transparent)]
    UnknownNetwork(#[from] UnknownNetwork),
    /// The blob schedule has an unknown fork or an update fraction of zero.
    #[error("invalid blob schedule: {fork} is not a known fork, or its update fraction is zero")]
    BlobSchedule {
        /// The fork's name in the file.
        fork: String,
    },
    /// The case has neither an encoded genesis block nor a genesis header.
    #[error("neither `genesisRLP` nor `genesisBlockHeader` is given")]
    NoGenesis,
}

/// A JSON error with its position in the document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} column {column}: {reason}")]
pub struct JsonFault {
    /// Line, counted from 1.
    pub line: usize,
    /// Column, counted from 1.
    pub column: usize,
    /// The decoder's message.
    pub reason: String,
}

impl InputError {
    /// An error of the whole input.
    pub fn new(origin: Origin, problem: impl Into<InputProblem>) -> Self {
        Self::at(origin, JsonPath::root(), problem)
    }

    /// An error at one position in the input.
    pub fn at(
        origin: Origin,
        place: impl Into<JsonPath>,
        problem: impl Into<InputProblem>,
    ) -> Self {
        Self { origin, place: place.into(), problem: Box::new(problem.into()) }
    }
}

impl fmt::Display for InputError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.place.is_root() {
            write!(f, "{}: {}", self.origin, self.problem)
        } else {
            write!(f, "{}: {}: {}", self.origin, self.place, self.problem)
        }
    }
}

impl std::error::Error for InputError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        std::error::Error::source(&*self.problem)
    }
}

/// Formats an optional value for an error message.
pub(crate) fn or_none(value: &Option<impl fmt::Display>) -> String {
    value.as_ref().map_or_else(|| "none".to_owned(), ToString::to_string)
}

/// A problem with its position in a document. The document's origin is added later.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) place: JsonPath,
    pub(crate) kind: InputProblem,
}

impl Problem {
    pub(crate) fn at(place: impl Into<JsonPath>, kind: impl Into<InputProblem>) -> Self {
        Self { place: place.into(), kind: kind.into() }
    }

    /// The input is valid, but this program cannot use it.
    pub(crate) fn unsupported(reason: impl Into<String>) -> Self {
        Self::at("", unusable(reason))
    }

    /// The same problem with a position relative to the parent of `place`.
    pub(crate) fn below(self, place: &JsonPath) -> Self {
        Self { place: place.join(&self.place), kind: self.kind }
    }

    pub(crate) fn in_origin(self, origin: Origin) -> InputError {
        InputError::at(origin, self.place, self.kind)
    }
}

pub(crate) fn unusable(reason: impl Into<String>) -> InputProblem {
    InputProblem::Unusable(reason.into())
}
