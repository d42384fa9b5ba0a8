//! The development node: a replacement for anvil and Hardhat's node.
//!
//! This folder may import `rpc`, `sequencer` and `chain`, and only `service` imports it. The layers below own the
//! seams: `rpc::Settings` and `rpc::Site`, `sequencer::Settings`, and `chain::fork::Origin`.
//! Code that changes how a block is executed stays below, in `rollup` and `vm`.

pub(crate) mod accounts;
mod beacon;
mod blobs;
mod costs;
pub(crate) mod dump;
pub mod fork;
pub mod journal;
pub(crate) mod methods;
pub(crate) mod options;
mod page;
mod snapshots;
mod terminal;
pub(crate) mod tracker;

use self::options::DevOptions;
use crate::rpc::{RpcContext, Site};

/// What the servers of this node offer besides JSON-RPC.
pub(crate) fn site(context: &RpcContext) -> Site {
    let site = Site { page: Some(page::respond), ..Site::default() };
    let Some(options) = options_of(context) else { return site };
    let (dialect, server) = (options.dialect(), options.server.clone());
    Site { dialect, server, routes: Some(beacon::route), ..site }
}

/// `None` unless this is a development node.
fn options_of(context: &RpcContext) -> Option<&DevOptions> {
    Some(context.sequencer.as_ref()?.dev()?.options())
}
