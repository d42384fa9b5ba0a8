//! Chooses the peg-ins and the fee rate of the next sweep.

#![deny(clippy::arithmetic_side_effects)]

use std::collections::HashSet;

use bitcoin::{Amount, FeeRate, Weight};

use crate::{
    custody::Peg,
    policy::{Objection, Policy, is_empty},
    rules::{Refusal, check_inflow, check_peg_in, raised},
    signing::max_weight,
    sweep::{Anchor, PegIn, PegOut, Sweep, excess, fee_at, rate_of, sum},
};

/// The number of blocks after which a waiting sweep gets a higher fee.
const PATIENCE: u32 = 3;
/// 1 sat/vB, the incremental relay fee of older nodes.
const STEP_SAT_PER_KWU: u64 = 250;
/// From 253 inputs on, their number takes two more bytes.
const LONG_COUNT_WU: u64 = 8;

impl Policy<'_> {
    /// The rate that the next sweep should have; `None` while the sweep in the mempool still has time.
    pub fn next_fee_rate(&self) -> Option<FeeRate> {
        let Some(waiting) = self.unconfirmed else { return Some(self.fee_rate()) };
        let higher = raised(rate_of(waiting.fee, waiting.weight), 4).to_sat_per_kwu();
        let higher = FeeRate::from_sat_per_kwu(higher.saturating_add(STEP_SAT_PER_KWU));
        (waiting.blocks >= PATIENCE).then(|| higher.max(self.fee_rate()))
    }

    /// The next sweep, with a rate as close to `fee_rate` as the payers and the mempool allow. `None` if
    /// there is nothing to do. Earlier entries of `waiting` get room first.
    ///
    /// # Errors
    /// Fails if payments or an urgent anchor are due, but no sweep is possible.
    pub fn plan(
        &self,
        anchor: Anchor,
        waiting: &[PegIn],
        fee_rate: FeeRate,
    ) -> Result<Option<Sweep>, Objection> {
        let mut seen = HashSet::from([self.facts.treasury.outpoint]);
        let mut waiting = waiting.to_vec();
        waiting.retain(|it| {
            check_peg_in(it, self.peg, self.facts, self.limits).is_ok() && seen.insert(it.outpoint)
        });
        waiting.sort_by_key(|it| !it.is_refill());
        let fee_rate = fee_rate.min(self.ceiling()).max(self.floor());
        let with = |peg_outs: &[PegOut], peg_ins: &[PegIn]| {
            self.complete(
                Sweep { anchor, peg_outs: peg_outs.to_vec(), ..self.empty(fee_rate) },
                peg_ins,
            )
        };
        let enough = if self.is_urgent() { fee_rate } else { self.modest_fee_rate().min(fee_rate) };
        let rate_of_plan = |plan: &Result<Option<Sweep>, _>| {
            plan.as_ref().ok().and_then(|it| Some(it.as_ref()?.fee_rate))
        };
        let mut plans =
            self.choices(fee_rate).into_iter().map(|peg_outs| with(&peg_outs, &waiting));
        let mut best = plans.next().unwrap_or(Ok(None));
        while rate_of_plan(&best) < Some(fee_rate.min(self.fee_rate()))
            && let Some(next) = plans.next()
        {
            if rate_of_plan(&next) > rate_of_plan(&best) {
                best = next;
            }
        }
        // Peg-outs that cannot afford the rate stay behind, and then the peg-ins too.
        for peg_ins in [waiting.as_slice(), &[]] {
            let reached = rate_of_plan(&best);
            if reached < Some(enough)
                && let Ok(Some(sweep)) = with(&[], peg_ins)
                && Some(sweep.fee_rate) > reached
                // Only an urgent anchor takes the place of slow payments.
                && (!is_empty(&sweep) || self.is_urgent() || (reached.is_none() && self.unconfirmed.is_none()))
            {
                best = Ok(Some(sweep));
            }
        }
        // A sweep that pays the usual rate needs no replacement.
        let can_wait =
            self.unconfirmed.is_some_and(|it| rate_of(it.fee, it.weight) >= self.fee_rate());
        best.or_else(|objection| if can_wait { Ok(None) } else { Err(objection) })
    }

    /// Adds peg-ins to `sweep`, and adjusts its rate.
    fn complete(&self, mut sweep: Sweep, waiting: &[PegIn]) -> Result<Option<Sweep>, Objection> {
        let mut waiting = waiting.to_vec();
        // A higher rate can push peg-ins out, and a smaller replacement needs a still higher rate.
        // `waiting` shrinks until the weight stays the same.
        let lowest = loop {
            let weight = self.take_in(&mut sweep, waiting)?;
            let needed = self.unconfirmed.map_or(FeeRate::ZERO, |it| it.replacement_rate(weight));
            if needed <= sweep.fee_rate {
                break needed.max(self.floor());
            }
            sweep.fee_rate = needed;
            waiting = std::mem::take(&mut sweep.peg_ins);
        };
        if self.check_amounts(&sweep).is_ok() {
            return Ok(Some(sweep));
        }
        let (mut good, mut bad) = (lowest.to_sat_per_kwu(), sweep.fee_rate.to_sat_per_kwu());
        sweep.fee_rate = lowest;
        if let Err(objection) = self.check_amounts(&sweep) {
            return if is_empty(&sweep) && !self.is_urgent() { Ok(None) } else { Err(objection) };
        }
        while bad.abs_diff(good) > 1 {
            let middle = good.midpoint(bad);
            sweep.fee_rate = FeeRate::from_sat_per_kwu(middle);
            if self.check_amounts(&sweep).is_ok() { good = middle } else { bad = middle }
        }
        Ok(Some(Sweep { fee_rate: FeeRate::from_sat_per_kwu(good), ..sweep }))
    }

    /// Gives a sweep without peg-ins those that have room and can bear their fee. Returns its weight.
    fn take_in(&self, sweep: &mut Sweep, mut waiting: Vec<PegIn>) -> Result<Weight, Objection> {
        let Self { peg, facts, limits, .. } = *self;
        let free = Sweep { fee_rate: FeeRate::ZERO, ..sweep.clone() }.price(peg)?;
        let spare = max_weight(peg.transaction_version())
            .to_wu()
            .saturating_sub(free.weight.to_wu().saturating_add(LONG_COUNT_WU));
        let heaviest = waiting
            .iter()
            .map(|it| peg.holder(it))
            .max_by_key(|it| it.treasury_leaf().input().weight());
        let count = spare.checked_div(input_weight(heaviest.unwrap_or(peg)).to_wu()).unwrap_or(0);
        // The parts of the fee are rounded up, which adds at most a satoshi for each peg-out.
        let held = sum([free.treasury, Amount::from_sat(sweep.peg_outs.len() as u64)])?;
        let is_covered = facts.treasury.value >= facts.owed;
        // Each round removes at least one peg-in.
        loop {
            let mut room =
                if is_covered { excess(limits.max_treasury, held) } else { Amount::ZERO };
            let has_room = |it: &&PegIn| {
                let has_room = it.is_refill() || it.value <= room;
                if has_room {
                    room = excess(room, it.value);
                }
                has_room
            };
            sweep.peg_ins =
                waiting.iter().filter(has_room).zip(0..count).map(|(it, _)| *it).collect();
            let (weight, part) = sweep.peg_in_fee(peg);
            let can_bear = |it: &PegIn| part <= limits.max_fee(it, facts);
            if sweep.peg_ins.iter().all(can_bear) {
                return Ok(weight);
            }
            waiting.retain(can_bear);
        }
    }

    /// Checks that a sweep can take this peg-in in now, without other payments to share the fee.
    ///
    /// # Errors
    /// Fails with the rule that keeps the peg-in out.
    pub fn check_peg_in(&self, peg_in: &PegIn) -> Result<(), Refusal> {
        check_peg_in(peg_in, self.peg, self.facts, self.limits)?;
        let sweep = Sweep { peg_ins: vec![*peg_in], ..self.empty(self.fee_rate()) };
        check_inflow(&sweep, &sweep.price(self.peg)?, self.facts, self.limits)
    }

    /// The fee of a peg-in that pays for a sweep of its own now.
    pub fn lone_peg_in_fee(&self) -> Amount {
        let weight = self.empty_weight().to_wu().saturating_add(input_weight(self.peg).to_wu());
        fee_at(self.fee_rate(), Weight::from_wu(weight))
    }

    /// The smallest peg-in that can pay for a sweep of its own now.
    pub fn min_peg_in(&self) -> Amount {
        let fee = self.lone_peg_in_fee().to_sat();
        let value = fee.saturating_mul(100).div_ceil(self.limits.fee_percent.clamp(1, 100));
        Amount::from_sat(value).max(self.limits.min_peg_in)
    }
}

/// The weight of a peg-in with its outpoint and sequence number.
fn input_weight(peg: &Peg) -> Weight {
    Weight::from_wu(peg.peg_in_input().weight().to_wu().saturating_add(160))
}
