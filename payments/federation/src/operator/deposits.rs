//! How an operator learns of deposits: from users, from its peers, and from earlier bitcoin blocks.
//!
//! Operators pull [`Page`]s from each other. A peer cannot forge an address, because each operator
//! derives it from its [terms](warpline_peg::Terms). A payment counts only if the operator's own
//! bitcoin node shows it. This module opens no connection, and has no thread or clock.

use std::collections::{BTreeMap, HashSet};

use bitcoin::{Address, OutPoint, TxOut};
use serde::{Deserialize, Serialize};
use warpline_peg::{PegIn, RECLAIM_BLOCKS, Terms};

use crate::{
    HandoverError, Notice, Operator,
    addresses::{Entry, Line, Position},
    error::OperatorError,
};

/// The most addresses in a page, and the most payments.
const PAGE_SIZE: usize = 500;
/// The most bitcoin blocks that one call rescans.
const RESCAN_BATCH_BLOCKS: u32 = 16;

/// How far an operator has read the address book of one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    addresses: Position,
    /// The last payment that was read. The cursor wraps around at the end, to retry payments that
    /// the reader has skipped because its bitcoin node lacked their block.
    payment: Option<OutPoint>,
}

/// A part of an address book.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Page {
    addresses: Vec<Entry>,
    payments: Vec<(OutPoint, Terms)>,
    next: Cursor,
}

impl Operator {
    /// Takes a user's notice, and returns the address with its terms and the reported payment. The next sweeps take in
    /// that payment, and what is paid to the address from now on.
    ///
    /// # Errors
    /// Fails if the treasury is gone, if there is no such payment or its size is outside the limits, if the
    /// bitcoin node does not answer, or if the disk fails.
    pub fn notice(&self, notice: &Notice) -> Result<(Address, Option<PegIn>), OperatorError> {
        if let Some(reason) = self.bitcoin.history().invalid_spend() {
            return Err(OperatorError::Gone(format!("the peg has stopped: {reason}")));
        }
        self.check_is_member()?;
        let Notice { terms, paid } = *notice;
        let (address, mut peg_in) = (self.bitcoin.history().deposit_peg().address(&terms), None);
        if let Some(payment) = paid {
            let found = self.bitcoin.node().unspent(&[payment])?.pop().flatten();
            let found = found.filter(|(it, _)| self.pays(it, &terms));
            let Some((output, _)) = found else {
                return Err(OperatorError::NotPaid { payment, address });
            };
            let found = peg_in.insert(PegIn { outpoint: payment, value: output.value, terms });
            found.check_size(&self.limits)?;
        }
        self.addresses.add(&[Line::Address { entry: self.entry(terms, paid.is_some()), paid }])?;
        if !self.addresses.contains(&terms) {
            return Err(OperatorError::AddressBookFull);
        }
        Ok((address, peg_in))
    }

    /// Checks that the operator has synced, and is a member. Peers would not sync the addresses of
    /// a non-member.
    fn check_is_member(&self) -> Result<(), OperatorError> {
        let has_caught_up = self.bitcoin.progress().has_caught_up;
        if !has_caught_up && self.bitcoin.description().rules().allows_handovers {
            self.bitcoin.update()?;
        }
        let (history, key) = (self.bitcoin.history(), self.public_key());
        let is_member =
            history.sweepable_generations().any(|it| it.operators().keys().contains(&key));
        if is_member { Ok(()) } else { Err(HandoverError::NoOperator.into()) }
    }

    /// The part of this operator's address book after `cursor`.
    pub(crate) fn page(&self, cursor: &Cursor) -> Page {
        let (addresses, position) = self.addresses.changes_after(cursor.addresses, PAGE_SIZE);
        let payments = self.deposits().into_iter().filter(|(it, _)| Some(*it) > cursor.payment);
        let payments: Vec<_> = payments.take(PAGE_SIZE).collect();
        let payment = payments.get(PAGE_SIZE - 1).map(|(outpoint, _)| *outpoint);
        Page { addresses, payments, next: Cursor { addresses: position, payment } }
    }

    /// Adds a page of a peer, and advances `cursor`. Returns whether the peer has more.
    pub(crate) fn import_page(
        &self,
        page: &Page,
        cursor: &mut Cursor,
    ) -> Result<bool, OperatorError> {
        if !page.addresses.is_empty() {
            self.import_addresses(&page.addresses[..page.addresses.len().min(PAGE_SIZE)])?;
        }
        let known = self.deposits();
        let new = page.payments.iter().take(PAGE_SIZE).filter(|(it, _)| !known.contains_key(it));
        self.add_payments(&new.copied().collect::<Vec<_>>())?;
        *cursor = page.next;
        Ok(page.addresses.len() >= PAGE_SIZE || cursor.payment.is_some())
    }

    /// Searches earlier blocks for payments to addresses from peers. After each new bitcoin block, it also
    /// checks the reported payments again. Returns whether more blocks must be searched.
    pub(crate) fn rescan_deposits(&self) -> Result<bool, OperatorError> {
        let mut rescanned_at = self.addresses.rescanned_at.lock();
        let newest = self.bitcoin.history().newest().map(|(_, hash)| hash);
        if *rescanned_at != newest {
            let reported = self.addresses.reported();
            let waiting = self.add_payments(&reported)?;
            let spent = reported.iter().filter(|(it, _)| !waiting.contains(it));
            spent.for_each(|(it, _)| self.addresses.mark_unsweepable(it));
            let seen: Vec<_> = self.bitcoin.history().peg_ins().copied().collect();
            // Used addresses are never evicted, so dust must not mark an address as used.
            let used = seen.iter().filter(|it| it.value >= self.limits.min_peg_in);
            let line = |it: &PegIn| Line::Address { entry: self.entry(it.terms, true), paid: None };
            self.addresses.add(&used.map(line).collect::<Vec<_>>())?;
            *rescanned_at = newest;
        }
        self.addresses.search_from().map_or(Ok(false), |from| self.rescan_blocks(from))
    }

    /// The deposits that a sweep may still take in, whether seen in a block or reported.
    pub(crate) fn deposits(&self) -> BTreeMap<OutPoint, Terms> {
        let seen = {
            let history = self.bitcoin.history();
            history.waiting(history.next_height().saturating_sub(RECLAIM_BLOCKS.into()))
        };
        let seen = seen.iter().filter(|it| it.check_size(&self.limits).is_ok());
        seen.map(|it| (it.outpoint, it.terms)).chain(self.addresses.paid()).collect()
    }

    fn import_addresses(&self, entries: &[Entry]) -> Result<(), OperatorError> {
        // Cap the peer's request heights. A future height would protect its addresses from
        // eviction.
        let next = self.bitcoin.node().state()?.height.saturating_add(1);
        let _rescan_guard = self.addresses.rescanned_at.lock();
        let new = entries.iter().filter(|it| !self.addresses.contains(&it.terms));
        let search_from = new.map(|it| it.since).chain(self.addresses.search_from()).min();
        // Write the rescan height first. A crash that kept only the addresses would miss their
        // earlier deposits.
        let mut lines = vec![Line::Search { search_from }];
        let entries = entries.iter().map(|it| Entry { asked: it.asked.min(next), ..*it });
        lines.extend(entries.map(|entry| Line::Address { entry, paid: None }));
        Ok(self.addresses.add(&lines)?)
    }

    /// Rescans a batch of blocks, and returns whether more remain. The rescan includes the node's
    /// tip, because the indexing thread may be scanning that block without the new addresses.
    fn rescan_blocks(&self, from: u32) -> Result<bool, OperatorError> {
        let node = self.bitcoin.node();
        let state = node.state()?;
        let oldest = state.height.saturating_sub(RECLAIM_BLOCKS.into()).max(state.first_block);
        let from = from.max(oldest);
        let end = from.saturating_add(RESCAN_BATCH_BLOCKS).min(state.height.saturating_add(1));
        let known = self.deposits();
        for height in from..end {
            let found = self.bitcoin.payments_in(&node.block_at(height)?)?.into_iter();
            let is_new =
                |it: &PegIn| it.terms != Terms::treasury() && !known.contains_key(&it.outpoint);
            let new: Vec<_> = found.filter(is_new).map(|it| (it.outpoint, it.terms)).collect();
            self.add_payments(&new)?;
        }
        let search_from = (end <= state.height).then_some(end);
        self.addresses.add(&[Line::Search { search_from }])?;
        Ok(search_from.is_some())
    }

    /// Adds the payments that a sweep may take in according to the bitcoin node, and returns them.
    fn add_payments(
        &self,
        payments: &[(OutPoint, Terms)],
    ) -> Result<HashSet<OutPoint>, OperatorError> {
        let outpoints: Vec<_> = payments.iter().map(|(outpoint, _)| *outpoint).collect();
        let found = self.bitcoin.node().unspent(&outpoints)?;
        let (mut lines, mut added) = (Vec::new(), HashSet::new());
        for (&(outpoint, terms), found) in payments.iter().zip(found) {
            let Some((output, confirmations)) = found else { continue };
            if (confirmations < RECLAIM_BLOCKS.into() || terms == Terms::treasury())
                && (PegIn { outpoint, value: output.value, terms }).check_size(&self.limits).is_ok()
                && self.pays(&output, &terms)
            {
                lines.push(Line::Address { entry: self.entry(terms, true), paid: Some(outpoint) });
                added.insert(outpoint);
            }
        }
        self.addresses.add(&lines)?;
        Ok(added)
    }

    /// Whether an output pays to the address with these terms, in any generation of operators.
    fn pays(&self, output: &TxOut, terms: &Terms) -> bool {
        let peg = self.bitcoin.present_peg();
        peg.generations().any(|it| it.address(terms).script_pubkey() == output.script_pubkey)
    }

    fn entry(&self, terms: Terms, is_used: bool) -> Entry {
        let next = self.bitcoin.history().next_height();
        Entry { terms, since: next, asked: next, is_used }
    }
}
