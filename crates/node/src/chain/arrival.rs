//! A block on its way into the chain, whose senders the execution may still have to recover.

use warpline_chain::ChainSpec;
use warpline_primitives::RecoveredBlock;
use warpline_replay::{BlockDecodeError, pipeline};

use super::IncomingBlock;

/// A block to import.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Arrival {
    pub(crate) incoming: IncomingBlock,
    /// Whether the zero address stands for an unknown sender. On a development chain, it can be a real one.
    pub(crate) is_pending: bool,
}

impl From<IncomingBlock> for Arrival {
    fn from(incoming: IncomingBlock) -> Self {
        Self { incoming, is_pending: false }
    }
}

impl Arrival {
    pub(crate) fn decode(rlp: &[u8]) -> Result<Self, BlockDecodeError> {
        Ok(Self::pending(pipeline::decode_signed(rlp)?, rlp.len()))
    }

    /// `block` names the zero address as each sender.
    pub(crate) fn pending(block: RecoveredBlock, encoded_len: usize) -> Self {
        let block = pipeline::with_hashes(block);
        Self { incoming: IncomingBlock { block, encoded_len: Some(encoded_len) }, is_pending: true }
    }

    pub(crate) const fn block(&self) -> &RecoveredBlock {
        &self.incoming.block
    }

    /// Recovers the senders now, for a block that is kept without an execution, or executed later.
    pub(crate) fn recovered(
        mut self,
        rules: &ChainSpec,
    ) -> Result<IncomingBlock, BlockDecodeError> {
        if self.is_pending {
            pipeline::recover_unknown(&mut self.incoming.block, rules)?;
        }
        Ok(self.incoming)
    }
}
