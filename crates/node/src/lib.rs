//! An Ethereum node without a peer-to-peer network. It imports blocks or makes them from
//! transactions, and serves the chain over JSON-RPC.
//!
//! [`Chain`] checks each block against all rules and executes it in parallel. The database gets
//! blocks later, many at a time. [`service`] runs a whole node.

pub mod backup;
mod chain;
pub mod config;
mod deprecated;
mod dev;
mod dialect;
pub mod event;
pub mod follow;
mod health;
mod import;
mod knowledge;
pub mod metrics;
pub mod peg;
mod rollup;
pub mod rpc;
mod sequencer;
mod server_task;
pub mod service;
pub mod snapshot;
mod upstream;
mod vm;

pub use chain::{
    Adopted, BlockAttributes, BlockOnParent, BuildError, Chain, ChainOptions, ChainReader,
    ChainSource, ChainState, ChainView, Edit, Finality, History, ImportError, Imported,
    IncomingBlock, NewBlock, OpenError, Publish, Snapshot, encode_block, has_log,
};
pub use dev::{accounts::DevAccounts, dump::StateDump, fork, journal, options::DevOptions};
pub use health::{Concern, Condition, Health};
pub use import::{ImportFileError, ImportProgress, header_of, import_file, import_file_durably};
pub use rollup::deposit_from_json;
pub use rpc::methods::DumpError;
pub use sequencer::{
    Accepted, AddError, Builder, ChooseError, Chosen, Clock, ForkChoice, Mining, NextBlock,
    Outcome, Sequencer, SequencerThread, Stopped, Verdict,
};
pub use service::start::SequencerConfig;
pub use warpline_pool as pool;
pub use warpline_profile::abi;
#[doc(hidden)]
pub use {chain::Arrival, knowledge::RESTORED_FILE, sequencer::journal::forget_transactions};
