//! The development node: a replacement for anvil and Hardhat's node.

pub(crate) mod accounts;
pub(crate) mod beacon;
pub(crate) mod blobs;
mod costs;
pub(crate) mod dump;
pub mod fork;
pub mod journal;
pub(crate) mod methods;
pub(crate) mod options;
pub(crate) mod page;
pub(crate) mod snapshots;
pub(crate) mod terminal;
pub(crate) mod tracker;
