//! The requests that users have published, by their deadlines.

use std::ops::Bound::{Excluded, Included};

use alloy_primitives::B256;
use warpline_chain::Forced;

use super::History;
use crate::forced::{ForcedRequest, Published};

/// The bitcoin blocks by which a chain may lag before a deadline counts as missed.
const LAG_BLOCKS: u32 = 3;
/// The most requests that a block examines before their deadline.
const SAMPLE: usize = 256;
/// The bitcoin blocks by which a chain may lag when its node is upgraded, and still agree with other nodes.
const UPGRADE_LAG_BLOCKS: u32 = 36;

impl History {
    /// Removes the newest blocks if an older program has read them, because their requests may still bind. It
    /// keeps the blocks below `oldest`, which the bitcoin node lacks. Returns the height of the next block.
    pub(crate) fn drop_unsearched(&mut self, oldest: u32) -> u32 {
        if !std::mem::replace(&mut self.is_searched, true) {
            let blocks = deadline(self.confirmations).saturating_add(UPGRADE_LAG_BLOCKS);
            self.truncate(self.next_height().saturating_sub(blocks).max(oldest));
        }
        self.next_height()
    }

    /// The requests with a deadline after the bitcoin block `before`, up to the height `last`.
    fn published(
        &self,
        before: B256,
        last: u32,
    ) -> impl Iterator<Item = (u32, &Published)> + Clone {
        let first = self.height_of(before).unwrap_or(last).min(last);
        let deadlines = self.requests.range((Excluded(first), Included(last)));
        deadlines.flat_map(|(deadline, all)| all.iter().map(|it| (*deadline, it)))
    }

    /// See [`warpline_chain::PegRules::due_requests`]. A block that Bitcoin has replaced passes no deadline,
    /// because the requests may have had other heights then.
    pub(crate) fn due_requests(&self, before: B256, up_to: B256, chain_id: u64) -> Vec<Forced> {
        signed(self.published(before, self.height_on_bitcoin(up_to).unwrap_or(0)), chain_id)
    }

    /// See [`warpline_chain::PegRules::open_requests`].
    pub(crate) fn open_requests(&self, before: B256, number: u64, chain_id: u64) -> Vec<Forced> {
        let open = self.published(before, u32::MAX);
        let samples = open.clone().count().div_ceil(SAMPLE).max(1);
        let sample = usize::try_from(number).unwrap_or(0) % samples;
        signed(open.skip(sample * SAMPLE).take(SAMPLE), chain_id)
    }

    /// See [`warpline_chain::PegRules::overdue_requests`].
    pub(crate) fn overdue_requests(&self, before: B256, chain_id: u64) -> Vec<Forced> {
        let last = self.final_height().unwrap_or(0).saturating_sub(LAG_BLOCKS);
        signed(self.published(before, last), chain_id)
    }
}

/// The deadline of the requests in the bitcoin block at `height`.
pub(super) const fn deadline(height: u32) -> u32 {
    height.saturating_add(ForcedRequest::DEADLINE_BLOCKS)
}

fn signed<'a>(requests: impl Iterator<Item = (u32, &'a Published)>, chain_id: u64) -> Vec<Forced> {
    requests
        .filter_map(|(deadline, it)| Some(Forced::new(it.transaction(chain_id)?, deadline)))
        .collect()
}
