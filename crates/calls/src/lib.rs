//! Answers questions about a state by executing transactions that change nothing.
//!
//! - [`call`](fn@call), [`estimate_gas`] and [`create_access_list`] execute single calls.
//! - [`simulate`](fn@simulate) executes calls in new blocks on top of an existing one.
//! - [`trace_block`], [`trace_transaction`] and [`trace_call`] run Geth's tracers.
//! - [`inspect_block`] shows every transaction of a block to an inspector of your own.
//!
//! Blocks and their transactions may belong to any chain that runs Ethereum's EVM, such as an OP Stack rollup. Calls
//! take an [`Engine`](warpline_engine::Engine) for Ethereum. All read a
//! [`StateSource`](warpline_primitives::StateSource). The answers and error messages are those of
//! Geth, because wallets and libraries look for them. [`TransactionRules`] checks a transaction
//! without a state.
//!
//! ```
//! use alloy_consensus::Header;
//! use alloy_primitives::{Address, U256};
//! use alloy_rpc_types_eth::TransactionRequest;
//! use warpline_calls::{CallOptions, call};
//! use warpline_engine::{Engine, EngineConfig, Ethereum};
//! use warpline_primitives::{Account, MemoryState};
//!
//! let (alice, bob) = (Address::repeat_byte(0xa1), Address::repeat_byte(0xb0));
//! let mut state = MemoryState::default();
//! state.insert_account(alice, Account { balance: U256::from(7), ..Account::default() });
//!
//! let engine = Engine::new(Ethereum::mainnet(), EngineConfig::with_threads(1))?;
//! let payment =
//!     TransactionRequest::default().from(alice).to(bob).value(U256::from(7));
//! let called = call(&engine, &Header::default(), &state, &payment, CallOptions::default())?;
//! assert!(called.is_success());
//! assert_eq!(called.gas_used, 21_000);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![warn(missing_docs)]

mod call;
mod evm;
mod inspect;
mod rules;
mod simulate;

pub use call::{
    CallDb, CallEnd, CallError, CallOptions, CallRefusal, CallRule, CallStyle, Called, GasEstimate,
    ListedCall, call, create_access_list, estimate_gas, halt_message, revert_message,
    revert_reason,
};
pub use inspect::{
    BadTracer, FlatTrace, HeldTrace, InspectOptions, Inspected, SlotKeys, StateBefore, TraceError,
    TraceMemory, TracedTransaction, TracerOutput, inspect_block, trace_block, trace_block_with,
    trace_call, trace_call_within, trace_transaction,
};
#[doc(hidden)]
pub use inspect::{HeldTransaction, SlotRecorder, series};
pub use rules::TransactionRules;
pub use simulate::{
    SIMULATED_BLOCK_SECONDS, SimulateError, SimulateOptions, SimulateRefusal, SimulatedBlock,
    SimulatedCall, simulate,
};
