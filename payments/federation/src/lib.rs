//! Operators that hold bitcoin for a Warpline chain.
//!
//! ```text
//! bitcoin network ──▶ Follower ── credits ──▶ node of the chain
//!        ▲                │                         │
//!        └── sweeps ── Operator ◀── requests, blocks ┘
//!                         ▲
//!                         └── plans and signatures ──▶ other operators
//! ```
//!
//! - A [`Follower`] reads the bitcoin blocks, and knows every sweep of the treasury. For the chain's node it is
//!   the [source of credits](warpline_chain::CreditSource).
//! - An [`Operator`] checks the plans of the others with its own two nodes. [`warpline_peg::judge`] has the rules.
//! - [`verify_chain`] compares the coins of a chain with the treasury, as an operator does before each signature.
//! - A [`Description`] with its [`PegConfig`] describes the peg. All nodes and operators need the same description.

mod addresses;
mod binding;
mod bitcoin_source;
mod chain;
mod chain_source;
mod checkpoint;
mod config;
mod contract;
mod cover;
mod deposits;
mod description;
#[cfg(test)]
mod description_tests;
mod error;
mod fault;
mod follower;
#[cfg(test)]
mod follower_tests;
mod history;
mod history_check;
mod history_file;
mod identity;
mod metrics;
mod operator;
mod peers;
mod peg_rules;
mod pricing;
mod proposal;
mod questions;
mod record;
mod replaced;
mod requests;
mod rounds;
mod server;
mod sharing;
#[cfg(test)]
mod simulation;
mod status;
mod trail;
mod treasury_record;
mod verifier;
mod version;
mod waits;

pub use addresses::{AddressBook, Notice};
pub use chain::{ChainNode, ChainNodeError};
pub use config::{FirstTreasury, PEG_ADDRESS, PegConfig, Replaced, account};
pub use cover::{Cover, ParseWriteOffError, WriteOff};
pub use description::{Description, DescriptionError, Replacement};
pub use error::OperatorError;
pub use fault::ChainFault;
pub use follower::{FollowError, Follower};
pub use history_check::Mismatch;
pub use operator::{Acceptance, Operator, account_key};
pub use peers::{PeerResult, Peers};
pub use questions::{DepositAddress, Explanation};
pub use replaced::ReplacedError;
pub use rounds::Rounds;
pub use server::routes;
pub use treasury_record::TreasuryRecord;
pub use verifier::verify_chain;
pub use version::check_version;
pub use waits::{Quote, Wait};
