//! The errors of traces.

use warpline_engine::ExecutionError;

use crate::CallError;

/// Why there is no trace.
#[derive(Debug, thiserror::Error)]
pub enum TraceError<E> {
    /// There is no such tracer.
    #[error("unknown tracer; {TRACERS}")]
    UnknownTracer,
    /// The tracer is a JavaScript program.
    #[error("tracers in JavaScript are not supported; {TRACERS}")]
    JavaScript,
    /// The configuration of the tracer is invalid.
    #[error(transparent)]
    Tracer(BadTracer),
    /// The trace does not fit into the [`TraceMemory`](crate::TraceMemory).
    #[error("the trace needs more memory than there is for traces")]
    TooLarge,
    /// The block has fewer transactions.
    #[error("transaction index {index} out of range, the block has {transactions}")]
    NoSuchTransaction {
        /// The requested index.
        index: usize,
        /// The number of transactions in the block.
        transactions: usize,
    },
    /// The execution failed.
    #[error(transparent)]
    Call(#[from] CallError<E>),
}

/// The list of tracers for error messages.
const TRACERS: &str = "there are callTracer, prestateTracer, 4byteTracer, flatCallTracer, erc7562Tracer, muxTracer and noopTracer";

/// The error in the name or the configuration of a tracer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTracer {
    /// No tracer has this name.
    #[error("unknown tracer {0:?}; {TRACERS}")]
    Unknown(String),
    /// No tracer that `muxTracer` accepts has this name.
    #[error("unknown tracer {0:?} in muxTracer; {TRACERS}")]
    UnknownInMux(String),
    /// The tracer is a JavaScript program.
    #[error("tracers in JavaScript are not supported; {TRACERS}")]
    JavaScript,
    /// The configuration has an unknown form.
    #[error("invalid tracerConfig of {tracer}, which takes {takes}")]
    Config {
        /// The tracer.
        tracer: &'static str,
        /// The options that the tracer accepts.
        takes: &'static str,
    },
    /// `muxTracer` contains `muxTracer`.
    #[error("muxTracer cannot be one of the tracers of muxTracer")]
    MuxInMux,
    /// `prestateTracer` has two options that exclude each other.
    #[error("cannot use diffMode with includeEmpty")]
    EmptyDiff,
}

impl BadTracer {
    /// The error for `name`, which is not a known tracer. A text that is no name is a program.
    pub(super) fn unknown(name: &str) -> Self {
        let is_name = name.len() <= 64 && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        if is_name { Self::Unknown(name.to_owned()) } else { Self::JavaScript }
    }
}

impl<E> From<BadTracer> for TraceError<E> {
    fn from(bad: BadTracer) -> Self {
        match bad {
            BadTracer::Unknown(_) => Self::UnknownTracer,
            BadTracer::JavaScript => Self::JavaScript,
            bad => Self::Tracer(bad),
        }
    }
}

impl<E> From<ExecutionError<E>> for TraceError<E> {
    fn from(error: ExecutionError<E>) -> Self {
        Self::Call(error.into())
    }
}
