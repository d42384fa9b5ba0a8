//! Forced withdrawals that users have published on Bitcoin, by the height at which the sidechain
//! must include them.
//!
//! Deadlines are bitcoin heights. Each sidechain block references a bitcoin block: `before` is the
//! parent's reference, and `up_to` the new block's.

use std::ops::Bound::{Excluded, Included};

use alloy_primitives::B256;
use warpline_chain::Forced;

use super::History;
use crate::forced::{ForcedRequest, PublishedRequest};

/// The bitcoin blocks by which a chain may lag before a deadline counts as missed.
const LAG_BLOCKS: u32 = 3;
/// The most requests that one sidechain block considers ahead of their deadline. Successive blocks
/// rotate through the pages.
const PAGE_SIZE: usize = 256;

impl History {
    /// The requests with a deadline after the bitcoin block `before`, up to the height `last`.
    fn published(
        &self,
        before: B256,
        last: u32,
    ) -> impl Iterator<Item = (u32, &PublishedRequest)> + Clone {
        let first = self.height_of(before).unwrap_or(last).min(last);
        let deadlines = self.requests.range((Excluded(first), Included(last)));
        deadlines.flat_map(|(deadline, all)| all.iter().map(|it| (*deadline, it)))
    }

    /// See [`warpline_chain::PegRules::due_requests`]. No request is due if `up_to` was reorged,
    /// because the requests may have had other heights on that branch.
    pub(crate) fn due_requests(&self, before: B256, up_to: B256, chain_id: u64) -> Vec<Forced> {
        recover_transactions(
            self.published(before, self.height_on_bitcoin(up_to).unwrap_or(0)),
            chain_id,
        )
    }

    /// See [`warpline_chain::PegRules::open_requests`].
    pub(crate) fn open_requests(&self, before: B256, number: u64, chain_id: u64) -> Vec<Forced> {
        let open = self.published(before, u32::MAX);
        let pages = open.clone().count().div_ceil(PAGE_SIZE).max(1);
        let page = usize::try_from(number).unwrap_or(0) % pages;
        recover_transactions(open.skip(page * PAGE_SIZE).take(PAGE_SIZE), chain_id)
    }

    /// See [`warpline_chain::PegRules::overdue_requests`].
    pub(crate) fn overdue_requests(&self, before: B256, chain_id: u64) -> Vec<Forced> {
        let last = self.final_height().unwrap_or(0).saturating_sub(LAG_BLOCKS);
        recover_transactions(self.published(before, last), chain_id)
    }
}

/// The deadline of the requests in the bitcoin block at `height`.
pub(super) const fn deadline(height: u32) -> u32 {
    height.saturating_add(ForcedRequest::DEADLINE_BLOCKS)
}

fn recover_transactions<'a>(
    requests: impl Iterator<Item = (u32, &'a PublishedRequest)>,
    chain_id: u64,
) -> Vec<Forced> {
    requests
        .filter_map(|(deadline, it)| Some(Forced::new(it.transaction(chain_id)?, deadline)))
        .collect()
}
