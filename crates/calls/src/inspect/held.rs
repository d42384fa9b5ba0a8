//! A finished trace, with its memory and its JSON.

use std::ops::Deref;

use alloy_rpc_types_trace::common::TraceResult;
use serde::{Serialize, Serializer};
use warpline_limits::Reservation;

use super::TracerOutput;

/// A trace that counts against the [`TraceMemory`](super::TraceMemory) until it is dropped. Keep it until the trace is
/// processed.
#[derive(Debug)]
pub struct HeldTrace {
    pub(super) trace: TracerOutput,
    pub(super) memory: Option<Reservation>,
}

/// As [`TracedTransaction`](super::TracedTransaction), with a [`HeldTrace`].
#[doc(hidden)]
pub type HeldTransaction = TraceResult<HeldTrace, String>;

impl HeldTrace {
    /// The trace, which no longer counts.
    pub fn into_trace(self) -> TracerOutput {
        self.trace
    }

    /// The trace, and the reservation to keep as long as it.
    #[doc(hidden)]
    pub fn into_parts(self) -> (TracerOutput, Option<Reservation>) {
        (self.trace, self.memory)
    }
}

impl Deref for HeldTrace {
    type Target = TracerOutput;

    fn deref(&self) -> &TracerOutput {
        &self.trace
    }
}

impl Serialize for HeldTrace {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.trace.serialize(serializer)
    }
}
