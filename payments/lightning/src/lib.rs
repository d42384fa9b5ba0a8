//! A Lightning node for a shop, on LDK Node.
//!
//! The node keeps its data in the database of the shop. So a copy of that file cannot contain a
//! payment without the channel that received it.

mod hold;
mod logs;
mod names;
mod network;
mod node;
mod store;
mod wallet;

pub use hold::HeldPayment;
pub use ldk_node;
pub use network::{LocalNetwork, LocalNetworkError};
pub use node::{Backend, LightningConfig, LightningNode, News, Provider, StartError, StopOnDrop};
pub use wallet::{SendLimits, resolve};
