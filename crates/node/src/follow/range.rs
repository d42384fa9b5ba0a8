//! The answer of `eth_getRawBlockRange`, with which a follower needs one round trip for many blocks.

use alloy_primitives::{B256, Bytes, U64};
use serde::{Deserialize, Serialize};
use serde_json::json;
use warpline_replay::{FetchError, JsonRpc, ask};

pub(crate) const METHOD: &str = "eth_getRawBlockRange";
/// Upper bound on the blocks of one answer.
pub(crate) const MAX_BLOCKS: u64 = 1024;

/// Consecutive blocks, and the status of the node that has sent them.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BlockRange {
    /// The RLP of each block.
    pub(crate) blocks: Vec<Bytes>,
    pub(crate) head: U64,
    pub(crate) head_hash: B256,
    pub(crate) finalized: Option<U64>,
    /// The clock of the node, in seconds since 1970.
    pub(crate) time: U64,
}

impl BlockRange {
    /// Asks for at most `count` blocks from `first` on.
    pub(super) fn fetch(node: &impl JsonRpc, first: u64, count: u64) -> Result<Self, FetchError> {
        ask(node, METHOD, json!([U64::from(first), U64::from(count)]))
    }
}

/// The only member of a block's JSON that the follower needs.
#[derive(Deserialize)]
pub(super) struct BlockNumberJson {
    pub(super) number: U64,
}
