//! Selects the open [peg-out](crate::PegOut) requests that the operators accept for payment.
//!
//! Users request peg-outs in a sidechain contract, and cannot cancel a request once it is accepted.
//!
//! The requests of one acceptance must cover the whole fee of a [sweep](crate::Sweep), because an
//! earlier sweep may already have paid the rest of the queue.

#![deny(clippy::arithmetic_side_effects)]

use std::cmp::Reverse;

use bitcoin::{Amount, FeeRate, Script, Weight};

use crate::{
    policy::Policy,
    rules::MAX_PEG_OUTS,
    sweep::{PegOut, Sweep, fee_at, rate_of, saturating_sub, sum},
};

/// The most requests that operators accept at once.
pub const MAX_ACCEPTED: usize = 100;
/// A request must offer this many times the fee of its own output. Otherwise, many requests with
/// the minimum fee would block the queue after a small rise in fee rates.
const FEE_HEADROOM_FACTOR: u64 = 3;

/// The result of [`Policy::select`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The requests to accept, in the order of their payment.
    pub ids: Vec<u64>,
    /// The oldest request that waits only for the daily limit. Later requests leave room for it.
    pub held: Option<u64>,
}

impl Policy<'_> {
    /// The current fee of a sweep whose only payment goes to `script`.
    pub fn lone_fee(&self, script: &Script) -> Amount {
        lone_fee(self.fee_rate(), self.empty_weight_with_bitmap(), script)
    }

    /// The largest request that fits into the daily limit after a day without peg-outs.
    pub fn max_peg_out(&self) -> Amount {
        self.limits.max_outflow(self.facts.treasury.value)
    }

    /// The part of the daily limit that paid and accepted peg-outs have left.
    pub fn available(&self) -> Amount {
        let facts = self.facts;
        let before = sum([facts.treasury.value, facts.paid_recently]);
        let used = sum(facts.peg_outs.iter().map(|it| it.amount).chain([facts.paid_recently]));
        match (before, used) {
            (Ok(before), Ok(used)) => saturating_sub(self.limits.max_outflow(before), used),
            _ => Amount::ZERO,
        }
    }

    /// Whether a request pays to a treasury. Operators leave it open, so that its sender can cancel it.
    pub fn pays_treasury(&self, request: &PegOut) -> bool {
        self.peg.is_treasury(&request.script)
    }

    /// Whether the operator signs the acceptance of these requests. Half of its own fee estimate
    /// suffices, because the proposer's estimate can differ.
    pub fn accepts(&self, requests: &[PegOut]) -> bool {
        requests.len() <= self.free_queue_slots()
            && !requests.iter().any(|it| self.pays_treasury(it))
            && self.cover_fee_together(requests, self.lowest_plausible_fee_rate())
            && self.is_payable_after_queue(requests)
    }

    /// Chooses among open requests, which come with their numbers in ascending order.
    ///
    /// Requests whose `max_fee` covers a whole sweep go first, oldest first. The others follow by
    /// fee rate, as long as each can pay its share. `overtaken` gives the amount that was accepted
    /// while a request was [held](Selection::held).
    pub fn select<'r>(
        &self,
        open: impl IntoIterator<Item = (u64, &'r PegOut)>,
        overtaken: impl Fn(u64) -> Amount,
    ) -> Selection {
        let (rate, empty, max) =
            (self.fee_rate(), self.empty_weight_with_bitmap(), self.max_peg_out());
        let open = open.into_iter().filter(|(_, it)| {
            has_headroom(it, rate) && it.check(0).is_ok() && !self.pays_treasury(it)
        });
        let covers_whole_fee = |it: &PegOut| it.max_fee >= lone_fee(rate, empty, &it.script);
        let (self_funding, mut fee_sharing): (Vec<_>, Vec<_>) =
            open.partition(|(_, it)| covers_whole_fee(it));
        fee_sharing.sort_by_key(|(_, it)| Reverse(rate_of(it.max_fee, output_weight(&it.script))));

        let (mut selection, mut chosen, mut remaining_limit) =
            (Selection::default(), Vec::new(), self.available());
        for (id, request) in self_funding.into_iter().chain(fee_sharing) {
            if chosen.len() == self.free_queue_slots() {
                break;
            }
            if let Some(rest) = remaining_limit.checked_sub(request.amount) {
                remaining_limit = rest;
                selection.ids.push(id);
                chosen.push(request.clone());
            } else if selection.held.is_none() && request.amount <= max && covers_whole_fee(request)
            {
                // Hold back part of the daily limit, so that small requests cannot starve this one.
                // After a day, earlier payments have left the limit's window. This request then
                // fits, if those accepted ahead of it since sum to at most `max - request.amount`.
                selection.held = Some(id);
                remaining_limit = remaining_limit
                    .min(saturating_sub(saturating_sub(max, request.amount), overtaken(id)));
            }
        }
        while !chosen.is_empty() && !self.cover_fee_together(&chosen, rate) {
            chosen.pop();
        }
        selection.ids.truncate(if self.is_payable_after_queue(&chosen) { chosen.len() } else { 0 });
        selection
    }

    fn free_queue_slots(&self) -> usize {
        MAX_PEG_OUTS.saturating_sub(self.facts.peg_outs.len()).min(MAX_ACCEPTED)
    }

    /// Whether the requests pay the whole fee of a sweep at `rate`, without a subsidy from the
    /// treasury.
    fn cover_fee_together(&self, requests: &[PegOut], rate: FeeRate) -> bool {
        let sweep = Sweep { peg_outs: requests.to_vec(), ..self.empty_sweep(rate) };
        requests.iter().all(|it| has_headroom(it, rate))
            && sweep.paid_by_reserve(self.peg) == Ok(Amount::ZERO)
    }

    /// Whether a sweep can pay both the queue and `requests`. If not, the requests stay open, so
    /// that their senders can cancel them. From version 3 of the peg on, a sweep can skip peg-outs,
    /// so only the daily limit counts.
    fn is_payable_after_queue(&self, requests: &[PegOut]) -> bool {
        if self.peg.rules.skips_peg_outs {
            return sum(requests.iter().map(|it| it.amount)).is_ok_and(|it| it <= self.available());
        }
        let peg_outs = [&self.facts.peg_outs, requests].concat();
        self.can_pay(&Sweep { peg_outs, ..self.empty_sweep(self.facts.min_fee_rate()) })
    }
}

/// An output has eight bytes for its value, and one for the length of an address's script.
pub(crate) fn output_weight(script: &Script) -> Weight {
    Weight::from_wu((script.len() as u64).saturating_add(9).saturating_mul(4))
}

/// The fee of a sweep whose only payment goes to `script`. `empty` is the weight without that
/// output.
pub(crate) fn lone_fee(rate: FeeRate, empty: Weight, script: &Script) -> Amount {
    fee_at(rate, empty.checked_add(output_weight(script)).unwrap_or(Weight::MAX))
}

fn has_headroom(request: &PegOut, rate: FeeRate) -> bool {
    let needed = fee_at(rate, output_weight(&request.script)).checked_mul(FEE_HEADROOM_FACTOR);
    needed.is_some_and(|needed| request.max_fee >= needed)
}
