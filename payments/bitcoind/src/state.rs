//! Which network a node follows, and which blocks it has.

use std::ops::Range;

use bitcoin::{BlockHash, Network, block::Header, consensus::encode::deserialize_hex};
use serde::Deserialize;
use serde_json::json;

use crate::{BitcoinNode, BitcoinNodeError, MAX_BATCH, NOT_FOUND, OUT_OF_RANGE, parse_response};

/// The network of a node, and the blocks that the node has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct NodeState {
    /// The network.
    #[serde(rename = "chain", with = "bitcoin::network::as_core_arg")]
    pub network: Network,
    /// The height of the newest validated block.
    #[serde(rename = "blocks")]
    pub height: u32,
    /// The hash of that block.
    #[serde(rename = "bestblockhash")]
    pub best: BlockHash,
    /// The height of the newest header. It is above `height` while the node catches up.
    pub headers: u32,
    /// Whether the node is in its initial block download.
    #[serde(rename = "initialblockdownload", default)]
    pub is_initial_download: bool,
    /// The height of the first block that is not pruned.
    #[serde(rename = "pruneheight", default)]
    pub first_block: u32,
    /// The timestamp of the newest validated block in seconds. Bitcoin Core reports it since version 23.
    pub time: Option<u64>,
}

impl NodeState {
    /// The state of a node that has all blocks.
    pub const fn new(network: Network, height: u32, best: BlockHash) -> Self {
        Self {
            network,
            height,
            best,
            headers: height,
            is_initial_download: false,
            first_block: 0,
            time: None,
        }
    }
}

#[derive(Deserialize)]
struct VerboseHeader {
    height: u32,
}

impl BitcoinNode {
    /// The node's network and blocks.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn state(&self) -> Result<NodeState, BitcoinNodeError> {
        self.call("getblockchaininfo", json!([]))
    }

    /// The hashes of the blocks at these heights, up to the newest block.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn block_hashes(
        &self,
        mut heights: Range<u32>,
    ) -> Result<Vec<BlockHash>, BitcoinNodeError> {
        const METHOD: &str = "getblockhash";
        let mut hashes = Vec::new();
        while !heights.is_empty() {
            for response in
                self.batch(METHOD, heights.by_ref().take(MAX_BATCH).map(|it| json!([it])))?
            {
                match parse_response(METHOD, response) {
                    Err(BitcoinNodeError::Refused { code: OUT_OF_RANGE, .. }) => return Ok(hashes),
                    hash => hashes.push(hash?),
                }
            }
        }
        Ok(hashes)
    }

    /// The height and the header of a block, also of a stale or pruned one. `None` if the node has
    /// never seen the block.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn header(&self, hash: BlockHash) -> Result<Option<(u32, Header)>, BitcoinNodeError> {
        const METHOD: &str = "getblockheader";
        let VerboseHeader { height } = match self.call(METHOD, json!([hash, true])) {
            Err(BitcoinNodeError::Refused { code: NOT_FOUND, .. }) => return Ok(None),
            verbose => verbose?,
        };
        let header: String = self.call(METHOD, json!([hash, false]))?;
        let header = deserialize_hex(&header).map_err(|_| BitcoinNodeError::Format(METHOD))?;
        Ok(Some((height, header)))
    }
}
