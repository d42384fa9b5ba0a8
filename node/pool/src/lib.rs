//! The mempool: the transactions that wait for a block.
//!
//! [`Decoder::decode_all`] makes all checks that need no state. These checks take most of the
//! time, and need no lock. [`Pool`] is a plain data structure. Its methods take about a microsecond
//! for each transaction that they add, remove or return. [`Mempool`] shares it between threads, and stores each change.
//!
//! A transaction is *pending* if the next blocks can contain it: no earlier nonce is missing, and
//! the sender can pay for it and all before it. Otherwise it is *queued*. [`Pool::update`] takes a
//! new head, and moves transactions between both states. A pending transaction whose prices are
//! below those of the next block stays pending, but is not a candidate.
//!
//! A pool never evicts a transaction on which another one depends. It evicts the last transaction
//! of a sender, first queued ones and then those that pay least.

mod error;
mod kzg;
mod limits;
mod mempool;
mod pool;
mod rules;
mod sender;
mod store;
mod transaction;

pub use error::{PoolError, Price};
pub use kzg::kzg_setup;
pub use limits::{Order, PoolLimits};
pub use mempool::{Mempool, PoolGuard};
pub use pool::{Contents, Inserted, PAYMENT_GAS, Policy, Pool, WaitsFor};
pub use rules::{MAX_TRANSACTION_LEN, Rules};
pub use sender::{SenderAccount, SenderCode};
pub use store::forget_transactions;
pub use transaction::{Bid, Decoder, HeadFees, PooledTransaction};
