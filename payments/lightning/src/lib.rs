//! A Lightning node for a [shop](warpline_till::Shop), on LDK Node.
//!
//! The node keeps its data in the database of the shop. So a copy of that file cannot contain a
//! payment without the channel that received it.
//!
//! | Modules | Task |
//! |---|---|
//! | `start`, `options`, `node`, `upkeep` | the start, LDK's events, and background tasks |
//! | `invoices`, `capacity`, `provider`, `hold` | receiving, JIT channels (LSPS2), and hold invoices |
//! | `wallet`, `names` | sending, LNURL and BIP 353 |
//! | `chain`, `relay`, `servers`, `upstream` | the chain source |
//! | `fees` | fee estimates, which never delay a block |
//! | `recover`, `closer` | the recovery of funds from the seed phrase |
//! | `nwc` | an external wallet, through Nostr Wallet Connect |
//! | `network` | a regtest network for demonstrations and tests |
//!
//! # Rules
//!
//! - LDK reaches its chain source through a proxy on loopback (`relay`). LDK fixes its server and
//!   password at the start, so only the proxy can renew a cookie, retry, or fail over.
//! - LDK hears that a transaction or a block is absent only if a server has shown that.
//! - No backup contains a channel, because broadcasting a revoked state loses its funds (`docs/design/shop.md#backups`).
//! - An event is acknowledged to LDK only after the shop has stored it.

mod capacity;
mod chain;
mod clock;
mod closer;
mod closes;
mod fees;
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
mod reserve;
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
pub use options::{ChainSource, Login, NodeOptions, Provider};
pub use recover::{Found, Recovery, RecoveryError};
pub use reserve::RESERVE_SAT;
pub use start::StartError;
pub use upstream::SourceError;
pub use wallet::{SendLimits, resolve};
pub use {
    nwc::{ConnectedWallet, WalletAddress},
    store::has_disk_failed,
};
