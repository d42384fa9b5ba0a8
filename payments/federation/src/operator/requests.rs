//! A proposer's cache of the open peg-out requests, which it keeps between its
//! [turns](crate::Rounds).
//!
//! A request never changes; it only closes. So a turn reads the new requests and those that it wants to
//! propose, however many others wait. Signers do not use this index.
//!
//! A *page* is a run of `PAGE_SIZE` request ids.

use std::collections::{BTreeMap, BTreeSet};

use bitcoin::{Amount, Txid};
use parking_lot::Mutex;
use warpline_peg::{Anchor, PegOut, Policy, Selection};

use crate::{
    chain::{ChainNodeError, source::ChainSource},
    peers::Peers,
};

/// The number of requests that one call reads.
const PAGE_SIZE: u16 = 200;
/// The most unread pages that an update reads.
const MAX_NEW_PAGES: usize = 50;
/// The most pages that an update and the choice after it read together.
const MAX_PAGES: usize = 200;
/// The most requests that the index covers, counted from the newest.
const MAX_REQUESTS: u64 = 200_000_000;
/// After this many acceptances that no block includes, the sequencer counts as censoring. Fewer can
/// result from a lost transaction, or from a race with another operator.
const MAX_IGNORED: u32 = 3;

/// What a proposer keeps between turns. Its loss costs only time.
#[derive(Debug, Default)]
pub(crate) struct ProposerState {
    pub(crate) requests: Mutex<RequestIndex>,
    pub(crate) sent: Mutex<Option<SentAcceptance>>,
    /// Why its pending acceptances get into no final block.
    pub(crate) stuck: Mutex<Vec<String>>,
    /// The peers with which the operator works.
    pub(crate) peers: Mutex<Option<Peers>>,
    /// The number of consecutive turns in which a proposal has failed, and the last reason.
    pub(crate) failures: Mutex<(u64, Option<String>)>,
    /// For transactions that pay the operators' own address: whether each is a sweep of this or
    /// another peg, rather than a plain payment.
    pub(crate) is_sweep: Mutex<BTreeMap<Txid, bool>>,
}

/// An index of the open requests.
#[derive(Debug, Default)]
pub(crate) struct RequestIndex {
    /// The block of the last update.
    at: Option<Anchor>,
    /// The number of requests at that block, closed ones included.
    count: u64,
    /// The length of the queue at that block.
    pub(crate) position: u64,
    /// The sum of all accepted requests at that block.
    accepted: Amount,
    /// Requests that were open when their page was read.
    open: BTreeMap<u64, PegOut>,
    /// The pages with requests that the index has not read yet.
    unread: BTreeSet<u64>,
    /// The pages that were read since the last update began.
    fresh: BTreeSet<u64>,
    /// Each update reads one old page again, so that cancelled requests leave the index.
    cursor: u64,
    /// The id of the request that waits for room in the daily withdrawal limit, and the value of
    /// `accepted` when it began to wait. The growth of `accepted` since then is the amount that has
    /// overtaken it.
    held: Option<(u64, Amount)>,
}

impl RequestIndex {
    /// Reads new requests, the newest first: after a restart, old ones are mostly closed.
    pub(crate) fn update(
        &mut self,
        chain: &dyn ChainSource,
        at: &Anchor,
    ) -> Result<(), ChainNodeError> {
        if let Some(last) = self.at.filter(|last| last != at)
            && !chain.contains(&last)?
        {
            *self = Self::default();
        }
        let (position, count) = chain.lengths(at)?;
        if position != self.position {
            self.accepted = chain.accepted(position, 0, at)?.before;
        }
        let pages = count.div_ceil(PAGE_SIZE.into());
        if count > self.count {
            self.unread.extend(page_of(self.count.max(count.saturating_sub(MAX_REQUESTS)))..pages);
        }
        self.unread.split_off(&pages);
        self.open.split_off(&count);
        (self.at, self.count, self.position) = (Some(*at), count, position);
        self.fresh.clear();
        self.cursor = (self.cursor + 1) % pages.max(1);
        let mut due: BTreeSet<_> = self.unread.iter().rev().take(MAX_NEW_PAGES).copied().collect();
        due.extend((pages > 0).then_some(self.cursor));
        due.into_iter().try_for_each(|page| self.read(chain, page, at))
    }

    fn read(
        &mut self,
        chain: &dyn ChainSource,
        page: u64,
        at: &Anchor,
    ) -> Result<(), ChainNodeError> {
        let first = page * u64::from(PAGE_SIZE);
        let mut found = chain.open_requests(first, PAGE_SIZE.into(), at)?.into_iter();
        for id in first..first.saturating_add(PAGE_SIZE.into()).min(self.count) {
            match found.next().flatten() {
                Some(request) => self.open.insert(id, request),
                None => self.open.remove(&id),
            };
        }
        self.unread.remove(&page);
        self.fresh.insert(page);
        Ok(())
    }

    /// The requests in the index, oldest first. Some may have closed since.
    pub(crate) fn open(&self) -> impl ExactSizeIterator<Item = (u64, &PegOut)> {
        self.open.iter().map(|(id, it)| (*id, it))
    }

    /// The requests to accept. All are open at `at`, the block of the last update.
    pub(crate) fn select(
        &mut self,
        chain: &dyn ChainSource,
        at: &Anchor,
        policy: &Policy<'_>,
    ) -> Result<Selection, ChainNodeError> {
        let (held, accepted) = (self.held, self.accepted);
        let since = |id| held.filter(|(held, _)| *held == id).map_or(accepted, |(_, since)| since);
        let overtaken = |id| accepted.checked_sub(since(id)).unwrap_or(Amount::ZERO);
        loop {
            let is_fresh = |id: u64| self.fresh.contains(&page_of(id));
            let budget = MAX_PAGES.saturating_sub(self.fresh.len());
            let selection =
                policy.select(self.open().filter(|(id, _)| budget > 0 || is_fresh(*id)), overtaken);
            let selected = selection.ids.iter().copied().chain(selection.held);
            let stale: BTreeSet<_> = selected.filter(|id| !is_fresh(*id)).map(page_of).collect();
            if stale.is_empty() {
                self.held = selection.held.map(|id| (id, since(id))).or(held);
                return Ok(selection);
            }
            stale.into_iter().take(budget).try_for_each(|page| self.read(chain, page, at))?;
        }
    }
}

fn page_of(id: u64) -> u64 {
    id / u64::from(PAGE_SIZE)
}

/// The last transaction with which this operator has accepted requests.
#[derive(Debug)]
pub(crate) struct SentAcceptance {
    position: u64,
    ids: Vec<u64>,
    /// The newest block at that time.
    block: u64,
    /// The number of earlier attempts for this position.
    attempts: u32,
    /// The turns since it was sent.
    turns: u32,
    /// The number of consecutive earlier acceptances with the same first request that new blocks
    /// have left out.
    ignored: u32,
}

impl SentAcceptance {
    /// Records a new acceptance, and carries the retry counters over from `last`.
    pub(crate) fn after(last: Option<Self>, position: u64, ids: Vec<u64>, block: u64) -> Self {
        let same = last.as_ref().filter(|it| it.ids.first() == ids.first());
        let ignored = same.map_or(0, |it| it.ignored.saturating_add((block > it.block).into()));
        let last = last.filter(|it| it.position == position);
        let attempts = last.map_or(0, |it| it.attempts.saturating_add(1));
        Self { position, ids, block, attempts, turns: 0, ignored }
    }

    /// The request whose acceptances the sequencer keeps leaving out.
    pub(crate) fn censored(&self) -> Option<u64> {
        self.ids.first().copied().filter(|_| self.ignored >= MAX_IGNORED)
    }

    /// Counts a turn, and returns whether the acceptance may still arrive.
    ///
    /// Each retry costs gas once blocks resume, so the backoff is exponential. It expires even
    /// without blocks, because a node that mines on demand may have lost the transaction.
    pub(crate) fn is_pending(&mut self, position: u64, ids: &[u64], block: u64) -> bool {
        self.turns = self.turns.saturating_add(1);
        let is_stalled = block == self.block;
        let backoff_turns =
            if is_stalled { 16 << self.attempts.min(16) } else { 1 << self.attempts.min(3) };
        position == self.position
            && ids.iter().any(|id| self.ids.contains(id))
            && self.turns < backoff_turns
    }
}

#[cfg(test)]
mod tests;
