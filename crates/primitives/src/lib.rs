//! The values that Warpline's crates exchange.
//!
//! The engine takes a [`RecoveredBlock`] and a [`StateSource`], the state before the block. It
//! returns a [`BlockOutput`], which contains the state changes as a [`StateDiff`]. A
//! [`CommitObserver`] sees each change as soon as it is final. [`AccessHints`] tell the engine in
//! advance which state the transactions will probably access.
//!
//! ```
//! use alloy_primitives::{Address, U256};
//! use warpline_primitives::{Account, MemoryState, StateSource};
//!
//! let mut state = MemoryState::default();
//! let alice = Address::repeat_byte(0xa1);
//! state.insert_account(alice, Account { balance: U256::from(7), ..Account::default() });
//! assert_eq!(state.account(alice)?.map(|account| account.balance), Some(U256::from(7)));
//! assert_eq!(state.storage(alice, U256::ZERO)?, U256::ZERO);
//! # Ok::<(), warpline_primitives::MissingState>(())
//! ```

#![warn(missing_docs)]

mod account;
mod block;
mod diff;
mod hints;
mod key;
mod memory_state;
mod observer;
mod output;
mod senders;
pub mod signatures;
mod slots;
mod source;

pub use account::Account;
pub use block::{RecoveredBlock, Transaction};
pub use diff::{AccountDiff, DiffMismatch, StateDiff};
pub use hints::{AccessHint, AccessHints, Chance, Location, TransactionHints};
pub use key::Key;
pub use memory_state::{MemoryState, MissingState};
pub use observer::{CommitObserver, CommitStep};
pub use output::{BlockOutput, OutputMismatch, Receipt, WorkCounts};
pub use senders::SenderSource;
pub use slots::Slots;
pub use source::StateSource;
