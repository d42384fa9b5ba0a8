//! A Lightning node for a shop, on LDK Node.
//!
//! The node keeps its data in the database of the shop. So a copy of that file cannot contain a
//! payment without the channel that received it.

mod capacity;
mod chain;
mod closer;
mod closes;
mod hold;
mod invoices;
mod logs;
mod names;
mod network;
mod node;
mod nwc;
mod options;
mod provider;
mod recover;
mod relay;
mod servers;
mod start;
mod store;
mod upkeep;
mod upstream;
mod wallet;

pub use closer::Closer;
pub use hold::HeldPayment;
pub use ldk_node;
pub use network::{LocalNetwork, LocalNetworkError};
pub use node::{LightningNode, News, StopOnDrop};
pub use options::{
    Backend, ChainSource, LightningConfig, Login, NodeOptions, Provider, ProviderOptions,
    RESERVE_SAT,
};
pub use recover::{Found, Recovery, RecoveryError};
pub use start::{OpenError, StartError};
pub use upstream::SourceError;
pub use wallet::{SendLimits, resolve};
#[doc(hidden)]
pub use {
    nwc::{ConnectedWallet, WalletAddress},
    store::has_disk_failed,
    wallet::resolve_coded,
};
