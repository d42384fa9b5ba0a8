//! Simulated blocks: calls in new blocks on top of an existing one, for `eth_simulateV1`.
//!
//! The blocks follow one another, each on the state that the previous one left. They are complete:
//! they have system calls, receipts, roots, and a hash that the next block finds as its parent's
//! and through `BLOCKHASH`. Only the signatures are missing. The caller computes the state roots,
//! because it has the trie.
//!
//! The gas of all calls together is bounded, and so is the number of blocks.

mod block;
mod error;
mod headers;
mod transaction;
mod transfers;

use std::{error::Error, time::Instant};

use alloy_consensus::Header;
use alloy_primitives::{B256, Log};
use alloy_rpc_types_eth::simulate::{MAX_SIMULATE_BLOCKS, SimulatePayload};
use warpline_engine::{BlockVm, Cancellation, EarlyEnd, Engine, ethereum::env_of_header};
use warpline_primitives::{Receipt, RecoveredBlock, StateDiff, StateSource};

pub use error::{SimulateError, SimulateRefusal};
pub use headers::SIMULATED_BLOCK_SECONDS;
pub(crate) use transaction::unsigned_hash;

use crate::{
    CallDb, CallOptions, Called,
    call::{on_source, overrides},
};
use block::Simulation;

/// The limits of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct SimulateOptions<'c> {
    /// The most gas that all calls together may use.
    pub gas_cap: u64,
    /// When to give up.
    pub deadline: Option<Instant>,
    /// Ends the simulation once it is switched.
    pub cancellation: Option<&'c Cancellation>,
}

impl Default for SimulateOptions<'_> {
    /// The gas of a single call, and no deadline.
    fn default() -> Self {
        let CallOptions { gas_cap, deadline, .. } = CallOptions::default();
        Self { gas_cap, deadline, cancellation: None }
    }
}

/// A simulated block.
#[derive(Clone, Debug)]
pub struct SimulatedBlock {
    /// The block. Its signatures are zero.
    pub block: RecoveredBlock,
    /// The results of its calls.
    pub calls: Vec<SimulatedCall>,
    /// The receipts of its calls.
    pub receipts: Vec<Receipt>,
}

/// The result of a call in a simulated block.
#[derive(Clone, Debug)]
pub struct SimulatedCall {
    /// The result, with the logs of the receipt.
    pub called: Called,
    /// The logs with their positions in the block. Positions also count logs that were reverted. If
    /// the payload asks for it, each payment has a log, too: a `Transfer` of the token at address
    /// `0xee…ee`. Under Amsterdam, payments have only their regular logs (EIP-7708).
    pub logs: Vec<(u64, Log)>,
}

/// Simulates the blocks of `payload` on top of the block of `base`, whose state `source` reads.
///
/// `root` computes the state root from all changes since `base`, overrides included. It is called
/// once for each block, in order. If the payload leaves a gap between block numbers, empty blocks
/// fill it; they are part of the result.
///
/// # Errors
/// - [`SimulateError::Refused`] if the blocks are invalid or too many.
/// - [`SimulateError::Call`] as for [`call`](fn@crate::call), with the first call that cannot be
///   executed as a transaction. One such call fails the whole simulation.
/// - [`SimulateError::Root`] if `root` failed.
pub fn simulate<S: StateSource>(
    engine: &Engine,
    base: &Header,
    source: &S,
    payload: &SimulatePayload,
    options: SimulateOptions<'_>,
    mut root: impl FnMut(&StateDiff) -> Result<B256, Box<dyn Error + Send + Sync>>,
) -> Result<Vec<SimulatedBlock>, SimulateError<S::Error>> {
    for block in &payload.block_state_calls {
        block.block_overrides.as_ref().map_or(Ok(()), overrides::check)?;
    }
    let plans = headers::plan(engine.vm().spec(), base, &payload.block_state_calls)?;
    // The hash of a forked block need not follow from its stored header.
    let stored = engine.vm().spec().dev_rules().and_then(|_| source.block_hash(base.number).ok());
    let base_hash = stored.filter(|hash| !hash.is_zero()).unwrap_or_else(|| base.hash_slow());
    let simulated = on_source(source, |source| {
        let rules = engine.vm().rules(&env_of_header(engine.vm().spec(), base));
        let SimulateOptions { deadline, cancellation, gas_cap } = options;
        let early_end = EarlyEnd { cancellation, deadline };
        let mut db = CallDb::new(engine, source, &rules, early_end);
        db.override_hashes([(base.number, base_hash)]);
        let mut simulation = Simulation::new(engine, db, payload, gas_cap);
        let mut parent = base.clone();
        let mut blocks = Vec::with_capacity(plans.len());
        for mut plan in plans {
            let before = blocks.last().map(|it: &SimulatedBlock| it.block.hash);
            plan.header.parent_hash = before.unwrap_or(base_hash);
            let block = match simulation.run(&parent, plan, &mut root) {
                Ok(block) => block,
                Err(error) => return Ok(Err(error)),
            };
            parent.clone_from(&block.block.header);
            blocks.push(block);
        }
        Ok(Ok(blocks))
    });
    simulated?.map_err(SimulateError::typed)
}
