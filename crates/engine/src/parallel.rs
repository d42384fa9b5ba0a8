//! The parallel execution of a block.
//!
//! Workers execute transactions speculatively ([`worker`]) on a memory with a version of each value
//! per transaction ([`memory`]). The scheduler gives them transactions ([`scheduler`]). One worker at a
//! time commits transactions in block order: it compares the values that a transaction has read with
//! the final ones, and executes the transaction again if they differ.
//!
//! The rest serves speed only, and can be wrong without changing the result: the [`plan`] made before
//! the execution, conflicts that the scheduler learns from, the allowance for discarded gas, and the [`handover`]
//! to one worker.

pub(crate) mod database;
pub(crate) mod execute;
mod handover;
pub(crate) mod key;
pub(crate) mod memory;
pub(crate) mod mode;
pub(crate) mod parent;
pub(crate) mod plan;
mod prefetch;
mod publish;
pub(crate) mod read_ahead;
mod record;
mod run;
pub(crate) mod scheduler;
mod speed_check;
pub(crate) mod state_before;
pub(crate) mod techniques;
mod worker;
