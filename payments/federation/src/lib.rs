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
//! - A [`Follower`] reads the bitcoin blocks, and knows every [sweep](warpline_peg::Sweep) of the
//!   [treasury](warpline_peg::Treasury). For the chain's node it is the
//!   [source of credits](warpline_chain::CreditSource).
//! - An [`Operator`] checks the plans of the others with its own two nodes. [`warpline_peg::Policy`] has the rules.
//! - [`verify_chain`] compares the coins of a chain with the treasury, as an operator does before each signature.
//! - A [`Description`] with its [`PegConfig`] describes the peg. All nodes and operators need the same description.
//!
//! # Rules
//!
//! - **The node enforces the peg, but has no Bitcoin client.** [`Follower`] implements
//!   [`warpline_chain::CreditSource`] and [`warpline_chain::PegRules`] for it (`docs/design/peg.md#the-peg-is-a-consensus-rule`). This
//!   crate knows neither the node's internals nor the command line.
//! - **No code compares versions of a peg.** It asks [`Description::rules`] for a named rule.
//! - **Signers verify the chain again** before each signature (`docs/design/peg.md#signers-verify-the-chain`).
//! - **The operators finalize blocks** with Tendermint, from version 3 of a peg on (`docs/design/finality.md#the-protocol`).
//! - **Bitcoin alone says who the operators are.** A [handover](warpline_peg::Handover) reaches the
//!   contract as [credits](warpline_peg::Credit) of zero (`docs/design/peg.md#handovers`). Use
//!   [`Follower::present_peg`], because the description has only the first operators.
//! - **A forced withdrawal has a deadline** in bitcoin blocks (`docs/design/peg.md#forced-withdrawals`).
//! - **A peer's refusal has a code**, so that a proposer can adapt its plan.
//! - **The contract is declared elsewhere:** its ABI in `warpline_coin::peg`, and its slots in
//!   `warpline_chain::peg_contract`.
//!
//! # Modules
//!
//! | Modules | Content |
//! |---|---|
//! | `description`, `config` | `peg.toml` and the genesis file |
//! | `follower`, `history`, `addresses`, `forced` | the index of Bitcoin: sweeps, deposits and forced withdrawals |
//! | `version`, `migrate` | the versions of the peg's files, and their old forms |
//! | `chain`, `verifier`, `cover` | the sidechain's client, its verification, and the proof of reserves |
//! | `operator`, `proposal`, `rounds` | signing and proposing |
//! | `voter`, `certificate` | finality |
//! | `server`, `peers`, `client`, `peer_error` | the HTTP API |
//! | `simulation`, `model` | tests: a seeded simulation with the node's guard, and model checking |

mod addresses;
mod bitcoin_source;
mod certificate;
mod chain;
mod client;
mod config;
mod cover;
mod description;
mod error;
mod fault;
mod follower;
mod forced;
mod history;
mod migrate;
#[cfg(test)]
mod model;
mod operator;
mod paid;
mod peer_error;
mod peers;
mod proposal;
mod rounds;
mod server;
#[cfg(test)]
mod simulation;
mod verifier;
mod version;
mod voter;

pub use addresses::{AddressBook, Notice};
pub use chain::{ChainNode, ChainNodeError};
pub use client::{DepositAddress, Explanation};
pub use config::{FirstTreasury, PegConfig, account};
pub use cover::{Cover, ParseWriteOffError, WriteOff};
pub use description::{Description, DescriptionError, Replacement, Risk};
pub use error::{HandoverError, OperatorError};
pub use fault::ChainFault;
pub use follower::{Follower, replaced::ReplacedError, treasury_record::TreasuryRecord};
pub use forced::ForcedRequest;
pub use history::{
    check::{FollowError, Mismatch},
    file::stored_anchor,
};
pub use operator::countersigning::OwnNode;
pub use operator::{
    Operator, account_key,
    accounts::Deposit,
    replacement::Vote,
    waits::{Quote, Wait},
};
pub use peer_error::PeerErrors;
pub use peers::{Acceptance, PeerResult, Peers, Signers};
pub use rounds::Rounds;
pub use server::routes;
pub use verifier::verify_chain;
pub use version::check_version;
pub use warpline_chain::PEG_ADDRESS;
