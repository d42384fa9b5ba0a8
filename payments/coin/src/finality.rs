//! The finalized and the latest block. A payment counts only once it is finalized, but the latest block can
//! already reveal the preimage of an HTLC or pass its timeout.
//!
//! The sequencer makes blocks, and the operators' certificates finalize them.

use std::time::UNIX_EPOCH;

use serde_json::json;

use crate::{Block, ChainNode, ChainNodeError};

/// Finality counts as stalled if a block has waited this many seconds for the operators' finality certificate.
const MAX_LAG_S: u64 = 30;

#[derive(Clone, Copy, Debug)]
pub struct Tips {
    pub finalized: Block,
    pub latest: Block,
    /// The earliest time that the next block may have, in Unix seconds: the later of the newest block's and the machine's.
    pub now: u64,
    /// Whether the operators of a sidechain have stopped making blocks final.
    pub is_paused: bool,
}

impl ChainNode {
    /// The newest block, which the sequencer may still replace.
    pub fn latest(&self) -> Result<Block, ChainNodeError> {
        self.ask("eth_getBlockByNumber", json!(["latest", false]))
    }

    pub fn tips(&self) -> Result<Tips, ChainNodeError> {
        let (finalized, latest) = (self.newest()?, self.latest()?);
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().max(latest.timestamp.to());
        let is_old = |it: Block| now.saturating_sub(it.timestamp.to()) > MAX_LAG_S;
        // On an idle chain, the final block is old too. So finality has stalled only if a later block exists, and is
        // old as well.
        let is_paused = is_old(finalized)
            && latest.number > finalized.number
            && self.settled_tag()? == "finalized"
            && self.block(finalized.number.to::<u64>() + 1)?.is_some_and(is_old);
        Ok(Tips { finalized, latest, now, is_paused })
    }
}
