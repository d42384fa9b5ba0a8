//! A finished trace, with its memory and its JSON.

use std::ops::Deref;

use alloy_rpc_types_trace::{common::TraceResult, geth::GethTrace};
use serde::{Serialize, Serializer};
use warpline_limits::Reservation;

use super::{TracerOutput, prestate::CodeHashes};

/// A trace that counts against the [`TraceMemory`](super::TraceMemory) until it is dropped. Keep it until the trace is
/// processed.
///
/// It serialises as its [`TracerOutput`] does, and adds Geth's `codeHash` to the accounts of `prestateTracer`.
#[derive(Debug)]
pub struct HeldTrace {
    pub(super) trace: TracerOutput,
    pub(super) code_hashes: CodeHashes,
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
        WithHashes(&self.trace, &self.code_hashes).serialize(serializer)
    }
}

struct WithHashes<'t>(&'t TracerOutput, &'t CodeHashes);

impl Serialize for WithHashes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(trace, hashes) = *self;
        match trace {
            TracerOutput::Geth(GethTrace::PreStateTracer(frame)) => {
                hashes.serialize(frame, serializer)
            }
            TracerOutput::Mux(all) => {
                serializer.collect_map(all.iter().map(|(name, trace)| (name, Self(trace, hashes))))
            }
            trace => trace.serialize(serializer),
        }
    }
}
