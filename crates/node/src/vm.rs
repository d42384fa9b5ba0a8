//! The virtual machine with which the node executes blocks and calls.

use std::sync::Arc;

use warpline_chain::ChainSpec;
use warpline_engine::Ethereum;

/// The virtual machine for `rules`.
pub(crate) fn ethereum(rules: Arc<ChainSpec>) -> Ethereum {
    Ethereum::new(rules)
}
