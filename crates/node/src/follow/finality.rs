//! Which blocks a follower calls final, and therefore never leaves: those that an upstream node has called so.
//!
//! A chain with a peg has its own rule, and a development node may remove any block.

use alloy_eips::BlockNumHash;
use warpline_storage::StorageError;

use super::Followed;
use crate::Finality;

/// What an upstream node says about its chain.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) head: u64,
    pub(super) finalized: Option<u64>,
}

impl Position {
    /// Whether each block of the node is final at once, as that of a sole sequencer.
    fn is_all_final(self) -> bool {
        self.finalized >= Some(self.head)
    }
}

impl Followed {
    /// Notes a position before its blocks are imported. A restart forgets the final block. But if the blocks of the
    /// upstream node are final at once, so were all that this node has.
    pub(super) fn expect(&self, position: Position) {
        let (mut last, view) = (self.last_final.lock(), self.reader.view());
        if view.finality() != Finality::Head {
            return;
        }
        if position.is_all_final() {
            *last = Some(view.head().header.number);
        } else {
            self.reader.set_finality(Finality::Blocks { safe: Some(u64::MAX), finalized: *last });
        }
    }

    /// Notes that the node at `position` has the chain of this node up to block `shared`.
    pub(super) fn confirm(&self, position: Position, shared: u64) {
        let mut last = self.last_final.lock();
        *last = position.finalized.map(|number| number.min(shared)).max(*last);
        if self.reader.finality() != Finality::Head {
            self.reader.set_finality(Finality::Blocks { safe: Some(u64::MAX), finalized: *last });
        }
    }

    /// Lets no import remove a block up to `number`.
    pub(crate) fn keep_up_to(&self, number: u64) {
        *self.last_final.lock() = Some(number);
    }

    /// The last block that an upstream node or a consensus client has made final.
    pub(super) fn final_block(&self) -> Result<Option<BlockNumHash>, StorageError> {
        let view = self.reader.view();
        let number = match view.finality() {
            Finality::Blocks { finalized, .. } => finalized,
            Finality::Head => self.last_final.lock().filter(|number| *number > 0),
        };
        let Some(number) = number else { return Ok(None) };
        Ok(view.hash(number)?.map(|hash| BlockNumHash { number, hash }))
    }
}
