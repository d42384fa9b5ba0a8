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
mod bitcoin_source;
mod certificate;
mod chain;
mod config;
mod cover;
mod description;
mod error;
mod fault;
mod follower;
mod forced;
mod history;
#[cfg(test)]
mod model;
mod operator;
mod paid;
mod peer_refusal;
mod peers;
mod proposal;
mod questions;
mod released;
mod rounds;
mod server;
#[cfg(test)]
mod simulation;
mod verifier;
mod version;
mod voter;

pub use addresses::{AddressBook, Notice};
pub use chain::{ChainNode, ChainNodeError};
pub use config::{FirstTreasury, PEG_ADDRESS, PegConfig, Replaced, account};
pub use cover::{Cover, ParseWriteOffError, WriteOff};
pub use description::{Description, DescriptionError, Replacement};
pub use error::HandoverError;
pub use fault::ChainFault;
pub use follower::{Follower, replaced::ReplacedError, treasury_record::TreasuryRecord};
pub use forced::ForcedRequest;
pub use history::{check::Mismatch, file::stored_anchor};
pub use operator::countersigning::OwnNode;
pub use operator::{
    Operator, account_key,
    accounts::Deposit,
    replacement::Vote,
    waits::{Quote, Wait},
};
pub use peers::{Acceptance, PeerResult, Peers};
pub use questions::{DepositAddress, Explanation};
pub use released::{FollowError, OperatorError};
pub use rounds::Rounds;
pub use server::routes;
pub use verifier::{verify_blocks, verify_chain};
pub use version::check_version;
