//! The one order in which a block is validated: by `replay --whole`, an import, a follower, a cluster and the Engine API.
//!
//! ```text
//! calling thread   decode ─▶ execute ───────────────────▶ state root ──┬─▶ verdict
//! other threads    decode ─▶ senders ─▶ body ─▶ execute ─▶ receipts ───┘
//! ```
//!
//! Dependencies keep the execution from using all threads, so the other workers do the independent work first. Decoding
//! and each root also use the current rayon pool. A block with few transactions wakes no thread for the overlap.

use std::sync::OnceLock;

use alloy_primitives::Address;
use warpline_primitives::SenderSource;

pub use crate::block::{decode_signed, name_senders, recover_unknown, with_hashes};
use crate::{BlockDecodeError, PendingSenders};

/// The steps that differ between kinds of chains and of states.
pub trait Steps: Sync {
    /// The state trie, which the execution may prepare.
    type Trie: Send;
    /// The result of the execution.
    type Output: Sync;
    /// The state after the block.
    type After: Send;
    /// Why the block has no verdict, or is invalid.
    type Error: Send + Sync;

    /// The error for an invalid signature.
    fn unsigned(error: BlockDecodeError) -> Self::Error;
    /// Checks what needs neither senders nor execution.
    fn check_body(&self) -> Result<(), Self::Error>;
    /// Executes the block, while other threads take the parts of `senders`.
    fn execute(
        &self,
        senders: &dyn SenderSource,
        trie: &mut Self::Trie,
    ) -> Result<Self::Output, Self::Error>;
    /// Compares all results but the state with the header.
    fn check_receipts(&self, output: &Self::Output) -> Result<(), Self::Error>;
    /// Computes the state root, and compares it with the header.
    fn check_state(
        &self,
        output: &Self::Output,
        trie: Self::Trie,
    ) -> Result<Self::After, Self::Error>;
}

/// The senders, the output and the state of a valid block.
pub type Valid<S> = (Vec<Address>, <S as Steps>::Output, <S as Steps>::After);

/// Validates a decoded block.
///
/// # Errors
/// The first error in this order, whatever the timing: a signature, the execution, the body, the receipts, the state.
pub fn validate<S: Steps, T: Sync>(
    steps: &S,
    senders: PendingSenders<'_, T>,
    mut trie: S::Trie,
) -> Result<Valid<S>, S::Error> {
    let is_small = senders.open_parts() < 2;
    let beside =
        Beside { senders: &senders, steps, takes_all: OnceLock::new(), body: OnceLock::new() };
    let output = steps.execute(if is_small { &senders } else { &beside }, &mut trie);
    let body = beside.body.into_inner();
    let (senders, output) = (senders.finish().map_err(S::unsigned)?, output?);
    body.unwrap_or_else(|| steps.check_body())?;
    let (state, receipts) = (|| steps.check_state(&output, trie), || steps.check_receipts(&output));
    let (after, receipts) =
        if is_small { (state(), receipts()) } else { rayon::join(state, receipts) };
    Ok((senders, output, receipts.and(after)?))
}

/// The work beside the execution: the parts of the senders, and the body as one more.
struct Beside<'a, S: Steps> {
    senders: &'a dyn SenderSource,
    steps: &'a S,
    /// Set when the body begins: whether it keeps the only other worker from the execution.
    takes_all: OnceLock<bool>,
    body: OnceLock<Result<(), S::Error>>,
}

impl<S: Steps> SenderSource for Beside<'_, S> {
    fn sender(&self, index: usize) -> Address {
        self.senders.sender(index)
    }

    fn recover_part(&self) -> bool {
        self.senders.recover_part()
            || self.takes_all.set(rayon::current_num_threads() == 1).is_ok()
                && self.body.set(self.steps.check_body()).is_ok()
    }

    /// The body counts until its end if it takes the only other worker, or the engine would blame conflicts. One of
    /// several workers can join the execution while it waits for a piece of the body, which then ends after the block.
    fn open_parts(&self) -> usize {
        self.senders.open_parts()
            + usize::from(self.takes_all.get().is_none_or(|all| *all && self.body.get().is_none()))
    }
}
