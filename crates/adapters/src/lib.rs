//! The engine for chains that already stand on revm or alloy-evm.
//!
//! - [`ListExecutor`] replaces a loop over revm: it takes an environment and transactions, and returns each result.
//! - [`ParallelBlockExecutorFactory`] replaces alloy-evm's `EthBlockExecutorFactory`. Its executors
//!   execute whole blocks on the engine.
//! - [`bundle_state`] turns the changes of a block into revm's `BundleState`.
//! - [`commit_to`] commits them to a revm database.
//! - [`SourceDb`] lets revm read any state source.
//!
//! revm's types hold the values from before the block, which a
//! [`StateDiff`](warpline_primitives::StateDiff) does not repeat. The functions read them from the
//! parent state, once each.
//!
//! The program `examples/block_executor.rs` executes a block with both executors.

#![warn(missing_docs)]

mod block;
mod bundle;
mod executor;
mod factory;
mod list;
mod parent;

pub use bundle::{bundle_state, commit_to};
pub use executor::ParallelBlockExecutor;
pub use factory::{ParallelBlockCtx, ParallelBlockExecutorFactory};
pub use list::{ListExecutor, ListOutput};
pub use parent::{GivenParent, ParentSource, SourceDb, StateParent};
