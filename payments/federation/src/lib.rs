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
//! - [`PegConfig`] describes the peg. All nodes and operators need the same description.

mod addresses;
mod chain;
mod config;
mod follower;
mod history;
mod operator;
mod peers;
mod proposal;
mod rounds;
mod server;
mod version;

pub use addresses::{AddressBook, Notice};
pub use chain::{ChainNode, ChainNodeError};
pub use config::{FirstTreasury, PEG_ADDRESS, PegConfig, Replaced, account};
pub use follower::{FollowError, Follower};
pub use operator::{Acceptance, Operator, OperatorError, account_key};
pub use peers::Peers;
pub use rounds::Rounds;
pub use server::routes;
pub use version::check_version;
