//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use std::collections::BTreeMap;

use alloy_evm::block::{BlockExecutionError, BlockExecutionResult};
use alloy_primitives::{Address, U256};
use revm::database::BundleState;
use warpline_adapters::ParallelBlockExecutorFactory;
use warpline_engine::{ExecutorSpec, Receipts};
use warpline_primitives::{Account, MemoryState, Receipt};

/// Alias of [`warpline_workloads::MAX_OUTSTANDING`].
#[deprecated(note = "use `warpline_workloads::MAX_OUTSTANDING`")]
pub const MAX_OUTSTANDING: usize = warpline_workloads::MAX_OUTSTANDING;

/// Alias of [`warpline_workloads::LatentSource`].
#[deprecated(note = "use `warpline_workloads::LatentSource`")]
pub type LatentSource<S> = warpline_workloads::LatentSource<S>;

/// Alias of [`ParallelBlockExecutorFactory`].
#[deprecated(note = "use `ParallelBlockExecutorFactory`")]
pub type OurFactory = ParallelBlockExecutorFactory<Receipts, ExecutorSpec>;

/// The result of an executor, with the changes in its database.
#[deprecated(note = "write the type out")]
pub type Ran = Result<(BlockExecutionResult<Receipt>, BundleState), BlockExecutionError>;

/// All accounts with all slots, in order.
///
/// # Panics
/// If the code of an account is missing.
#[deprecated(note = "use `MemoryState::accounts`")]
pub fn full_state(state: &MemoryState) -> BTreeMap<Address, (Account, BTreeMap<U256, U256>)> {
    crate::outcome::full_state(state)
}
