//! Executes EVM blocks on all cores, with results identical to sequential execution.
//!
//! An [`Engine`] takes a decoded block with known senders, and a read-only view of the state before
//! it: a [`StateSource`](warpline_primitives::StateSource), or any revm `DatabaseRef` in a
//! [`RevmSource`]. It returns the same as sequential execution: receipts, state changes, requests
//! and gas. It does not know files, networks or nodes.
//!
//! ```
//! use alloy_consensus::{Signed, TxLegacy, transaction::Recovered};
//! use alloy_primitives::{Address, B256, Signature, TxKind, U256};
//! use warpline_chain::{ChainSpec, EthereumHardfork};
//! use warpline_engine::{Engine, EngineConfig, Ethereum};
//! use warpline_primitives::{Account, MemoryState, RecoveredBlock};
//!
//! let (alice, bob) = (Address::repeat_byte(0xa1), Address::repeat_byte(0xb0));
//! let mut state = MemoryState::default();
//! state.insert_account(alice, Account { balance: U256::from(1_000_000), ..Account::default() });
//!
//! let payment = TxLegacy {
//!     to: TxKind::Call(bob),
//!     value: U256::from(7),
//!     gas_limit: 21_000,
//!     ..TxLegacy::default()
//! };
//! let signed = Signed::new_unchecked(payment, Signature::test_signature(), B256::ZERO);
//! let block = RecoveredBlock {
//!     header: alloy_consensus::Header { gas_limit: 30_000_000, ..Default::default() },
//!     hash: B256::ZERO,
//!     transactions: vec![Recovered::new_unchecked(signed.into(), alice)],
//!     ommers: Vec::new(),
//!     withdrawals: None,
//! };
//!
//! let chain = ChainSpec::at_fork(EthereumHardfork::Paris, 1);
//! let engine = Engine::new(Ethereum::new(chain), EngineConfig::with_threads(2))?;
//! let output = engine.execute(&block, &state)?;
//!
//! assert_eq!(output.gas_used, 21_000);
//! let bob = output.state.account(&bob).and_then(|diff| diff.account);
//! assert_eq!(bob.map(|account| account.balance), Some(U256::from(7)));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Modules
//!
//! | Module | Task |
//! |---|---|
//! | `engine` | chooses one of the three executors below for a block |
//! | `sequential` | executes one transaction after the other |
//! | `parallel` | executes speculatively on several workers |
//! | `listed` | executes from a block access list, as a whole or in parts |
//! | `loops` | the three executors as a table of functions, so that they are compiled once |
//! | `policy` | when a slot is recorded, and when a class waits |
//! | `block` | their common parts: rules, gas, fees, receipts and the overlay of changes |
//! | `vm` | revm and alloy-evm behind the trait `BlockVm`; no other module runs the virtual machine |
//!
//! # Parallel execution
//!
//! The algorithm is optimistic concurrency control on a multi-version memory, as in Block-STM
//! (`docs/design/engine.md#speculation-and-the-commit`):
//!
//! 1. Workers take transactions in block order and execute them speculatively. The memory keeps the
//!    writes of each transaction as a *version*. A transaction reads the newest lower version of a
//!    location, or the parent state.
//! 2. One worker at a time holds the *commit role* and commits transactions in block order. It
//!    compares a transaction's read set with the final values. If they differ, it executes the
//!    transaction again, on final values. It corrects a balance or a nonce in place if the outcome does not
//!    depend on it, and *repairs* a slot if the transaction has only computed with it (`docs/design/engine.md#repairs`).
//! 3. The differences between the last versions and the parent state are the result.
//!
//! # Invariants
//!
//! 1. **Same output.** Receipts, state changes, requests, gas and errors do not depend on threads or
//!    timing. The clock serves only the schedule and time limits.
//! 2. **Values decide.** A result is final only if its reads equal final values, if its guards hold for them, or if it
//!    was computed from final values. Statuses, queues, waiting lists and suspicion are hints. Losing or repeating
//!    one only costs time.
//! 3. **Progress.** A running worker owns the next transaction to commit, or the holder of the commit
//!    role can take it. The holder never waits for another transaction.
//! 4. **Bounded waste.** A transaction is executed speculatively at most 16 times, and once on final
//!    values. Executions that only read ahead come on top. All discarded executions together use at
//!    most the block's gas for each two workers, plus one instruction for each worker (`docs/design/engine.md#bounded-speculation`).
//! 5. **Errors keep their kind.** A failed read of the state never makes a block invalid. Panics and
//!    broken invariants are reported as engine bugs. The engine is usable after any error.
//! 6. **No hidden inputs.** `BlockVm` is a pure function of its arguments. Between blocks, the engine
//!    keeps only threads, allocations, analysed code by hash, which slots are hot, and which classes wait.
//! 7. **No crafted collisions.** Locations are found by a keyed hash and compared in full.
//! 8. **Canonical diffs.** Two diffs are equal if and only if they describe the same changes
//!    (`docs/design/engine.md#state-diffs`).
//!
//! # Changing the scheduler
//!
//! `parallel/scheduler.rs` builds on these concepts. Paths start at `parallel/`.
//!
//! | Concept | File | Meaning |
//! |---|---|---|
//! | status | `scheduler/status.rs` | pending, executing, executed, committing or committed; the executing worker owns the transaction |
//! | version | `../block/position.rs` | the position of a value's writer in the block |
//! | commit role | `scheduler/commit_role.rs` | the right to commit the next transaction |
//! | suspicion | `memory/cell.rs` | when a value changes, workers validate its readers before their commit |
//! | heat | `../policy/heat.rs` | whether a slot is constant, repaired or needed exactly; it outlasts the block |
//! | waiting list | `scheduler/waiting.rs` | the transactions that wait until another one is executed or committed |
//! | batch | `scheduler/claimed_batches.rs` | short transactions that one worker claims together, and commits itself |
//! | takeover | `scheduler/takeover.rs` | an idle worker starts transactions of another worker's batch |
//! | class | `scheduler/conflict.rs` | calls of one function; if they keep conflicting, they run serially |
//! | window | `scheduler.rs` | only the next 4096 transactions may start, apart from a few long ones |
//! | permit | `scheduler/permits.rs` | the right to run, if reads are slow and there are more workers than threads |
//! | checkpoint | `database/checkpoint.rs` | a stop after each slice of gas, which speculation pays from the block's allowance |
//! | decision point | `../hooks.rs` | a place where tests change the scheduler's choice |
//!
//! A *technique* is an optimisation that can be disabled. ARCHITECTURE.md has the recipe for a new
//! one. The tests compare complete outputs, also on perturbed schedules and without each technique.
//! `model.rs` runs small blocks in simulated schedules, which finds lost wake-ups.

#![warn(missing_docs)]

mod activity;
mod balance_use;
mod block;
mod change;
mod config;
mod engine;
mod error;
mod hooks;
mod listed;
mod loops;
#[cfg(all(test, feature = "model"))]
mod model;
mod parallel;
#[doc(hidden)]
pub mod policy;
mod pool;
mod sequential;
mod serial;
mod states;
mod sync;
#[cfg(feature = "testing")]
pub mod testing;
mod trace;
mod vm;

pub use activity::{Activity, ActivityLog};
pub use balance_use::BalanceUse;
pub use block::access_list::{AccessListError, AccessListMode, ListedChange, ListedField};
pub use block::admission::{Budget, BuildEnd, BuiltBlock, SkipReason, Skipped};
pub use block::cancel::{Cancellation, EarlyEnd};
pub use block::meter::Function;
pub use block::overlay::{Overlay, ReadFailed};
#[doc(hidden)]
pub use change::Change;
pub use config::{EngineConfig, ExecuteOptions, Strategy};
pub use engine::Engine;
pub use error::{EngineBug, ExecutionError, InvalidBlock};
pub use listed::parts::{Part, PartError, ranges_by_gas};
pub use loops::Loops;
pub use parallel::techniques::{Technique, Techniques};
pub use pool::PoolError;
#[doc(hidden)]
pub use serial::serial_time;
pub use states::States;
#[doc(hidden)]
pub use trace::try_repairs;
pub use trace::{AccountTrace, Progress, SlotTrace, TracedBlock, TransactionTrace};
pub use vm::{
    BalanceUses, BlockDb, BlockRules, BlockVm, ChargedVm, Charges, DeferringEvm,
    DeferringEvmFactory, DynSource, EnvOf, ErrorOf, Ethereum, EvmOf, ExecutorSpec, HaltOf, Noted,
    PlainEvm, PrecompilesOf, Receipts, RevmSource, SourceError, Supervisor, SystemContractMissing,
    Transacted, analysed, bloom_of, erased, ethereum, refusal, transact_plainly,
};
#[doc(hidden)]
pub use vm::{Inspection, account_and_code, relist_withdrawals, system_call, transact_call};
