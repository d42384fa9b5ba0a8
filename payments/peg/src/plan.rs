//! Chooses the [peg-ins](crate::PegIn) and the fee rate of the next [sweep](crate::Sweep).

#![deny(clippy::arithmetic_side_effects)]

use std::collections::HashSet;

use bitcoin::{Amount, FeeRate, Weight};

use crate::{
    custody::Peg,
    policy::{Policy, is_empty},
    rules::{Refusal, add_fraction, check_inflow, check_peg_in},
    signing::max_weight,
    sweep::{Anchor, PegIn, PegOut, Sweep, fee_at, rate_of, saturating_sub, sum},
};

/// The number of blocks after which an unconfirmed sweep gets a fee bump (BIP 125).
const FEE_BUMP_AFTER_BLOCKS: u32 = 3;
/// 1 sat/vB, the incremental relay fee of older nodes.
const INCREMENTAL_FEE_SAT_PER_KWU: u64 = 250;
/// From 253 inputs on, the `CompactSize` input count takes two more bytes.
const INPUT_COUNT_GROWTH_WU: u64 = 8;

impl Policy<'_> {
    /// The fee rate for the next sweep; `None` while the sweep in the mempool is not yet due for a
    /// fee bump.
    pub fn next_fee_rate(&self) -> Option<FeeRate> {
        let Some(waiting) = self.unconfirmed else { return Some(self.fee_rate()) };
        let higher = add_fraction(rate_of(waiting.fee, waiting.weight), 4).to_sat_per_kwu();
        let higher = FeeRate::from_sat_per_kwu(higher.saturating_add(INCREMENTAL_FEE_SAT_PER_KWU));
        (waiting.blocks >= FEE_BUMP_AFTER_BLOCKS).then(|| higher.max(self.fee_rate()))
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
    ) -> Result<Option<Sweep>, Refusal> {
        let mut seen = HashSet::from([self.facts.treasury.outpoint]);
        let mut waiting = waiting.to_vec();
        waiting.retain(|it| {
            check_peg_in(it, self.peg, self.facts, self.limits).is_ok() && seen.insert(it.outpoint)
        });
        waiting.sort_by_key(|it| !it.is_refill());
        let fee_rate = fee_rate.min(self.fee_rate_cap()).max(self.min_proposed_fee_rate());
        let plan_with = |peg_outs: &[PegOut], peg_ins: &[PegIn]| {
            self.fill_and_price(
                Sweep { anchor, peg_outs: peg_outs.to_vec(), ..self.empty_sweep(fee_rate) },
                peg_ins,
            )
        };
        let sufficient_rate = if self.is_urgent() {
            fee_rate
        } else {
            self.lowest_plausible_fee_rate().min(fee_rate)
        };
        let rate_of_plan = |plan: &Result<Option<Sweep>, _>| {
            plan.as_ref().ok().and_then(|it| Some(it.as_ref()?.fee_rate))
        };
        let mut plans = self
            .candidate_selections(fee_rate)
            .into_iter()
            .map(|peg_outs| plan_with(&peg_outs, &waiting));
        let mut best = plans.next().unwrap_or(Ok(None));
        while rate_of_plan(&best) < Some(fee_rate.min(self.fee_rate()))
            && let Some(next) = plans.next()
        {
            if rate_of_plan(&next) > rate_of_plan(&best) {
                best = next;
            }
        }
        // If the rate is still too low, retry without the peg-outs, and then also without the
        // peg-ins.
        for peg_ins in [waiting.as_slice(), &[]] {
            let best_rate = rate_of_plan(&best);
            if best_rate < Some(sufficient_rate)
                && let Ok(Some(sweep)) = plan_with(&[], peg_ins)
                && Some(sweep.fee_rate) > best_rate
                // An empty sweep displaces low-fee payments only if the emergency timelock is near.
                && (!is_empty(&sweep) || self.is_urgent() || (best_rate.is_none() && self.unconfirmed.is_none()))
            {
                best = Ok(Some(sweep));
            }
        }
        // If the unconfirmed sweep already pays the estimated rate, a failure to replace it is no
        // error.
        let can_wait =
            self.unconfirmed.is_some_and(|it| rate_of(it.fee, it.weight) >= self.fee_rate());
        best.or_else(|objection| if can_wait { Ok(None) } else { Err(objection) })
    }

    /// Adds peg-ins to `sweep`. If the payers cannot afford its fee rate, a binary search finds the
    /// highest valid one.
    fn fill_and_price(
        &self,
        mut sweep: Sweep,
        waiting: &[PegIn],
    ) -> Result<Option<Sweep>, Refusal> {
        let mut waiting = waiting.to_vec();
        // A higher rate drops the peg-ins that cannot afford it. The smaller transaction then needs
        // a still higher rate to exceed the absolute fee of the sweep that it replaces (BIP 125).
        // Repeat until the rate suffices.
        let lowest = loop {
            let weight = self.select_peg_ins(&mut sweep, waiting)?;
            let needed = self.unconfirmed.map_or(FeeRate::ZERO, |it| it.replacement_rate(weight));
            if needed <= sweep.fee_rate {
                break needed.max(self.min_proposed_fee_rate());
            }
            sweep.fee_rate = needed;
            waiting = std::mem::take(&mut sweep.peg_ins);
        };
        if self.check_amounts(&sweep).is_ok() {
            return Ok(Some(sweep));
        }
        let (mut valid_rate, mut invalid_rate) =
            (lowest.to_sat_per_kwu(), sweep.fee_rate.to_sat_per_kwu());
        sweep.fee_rate = lowest;
        if let Err(objection) = self.check_amounts(&sweep) {
            return if is_empty(&sweep) && !self.is_urgent() { Ok(None) } else { Err(objection) };
        }
        while invalid_rate.abs_diff(valid_rate) > 1 {
            let middle = valid_rate.midpoint(invalid_rate);
            sweep.fee_rate = FeeRate::from_sat_per_kwu(middle);
            if self.check_amounts(&sweep).is_ok() {
                valid_rate = middle
            } else {
                invalid_rate = middle
            }
        }
        Ok(Some(Sweep { fee_rate: FeeRate::from_sat_per_kwu(valid_rate), ..sweep }))
    }

    /// Selects the peg-ins that fit the weight and treasury limits, and can afford their fee share.
    /// `sweep` must have no peg-ins yet. Returns its new weight.
    fn select_peg_ins(
        &self,
        sweep: &mut Sweep,
        mut waiting: Vec<PegIn>,
    ) -> Result<Weight, Refusal> {
        let Self { peg, facts, limits, .. } = *self;
        let without_fee = Sweep { fee_rate: FeeRate::ZERO, ..sweep.clone() }.price(peg)?;
        let spare_wu = max_weight(peg.transaction_version())
            .to_wu()
            .saturating_sub(without_fee.weight.to_wu().saturating_add(INPUT_COUNT_GROWTH_WU));
        let heaviest = waiting
            .iter()
            .map(|it| peg.holder(it))
            .max_by_key(|it| it.treasury_leaf().input().weight());
        let count =
            spare_wu.checked_div(input_weight(heaviest.unwrap_or(peg)).to_wu()).unwrap_or(0);
        // The parts of the fee are rounded up, which adds at most a satoshi for each peg-out.
        let treasury_value =
            sum([without_fee.treasury, Amount::from_sat(sweep.peg_outs.len() as u64)])?;
        let is_solvent = facts.treasury.value >= facts.owed;
        // Each round removes at least one peg-in.
        loop {
            let mut room = if is_solvent {
                saturating_sub(limits.max_treasury, treasury_value)
            } else {
                Amount::ZERO
            };
            let has_room = |it: &&PegIn| {
                let has_room = it.is_refill() || it.value <= room;
                if has_room {
                    room = saturating_sub(room, it.value);
                }
                has_room
            };
            sweep.peg_ins =
                waiting.iter().filter(has_room).zip(0..count).map(|(it, _)| *it).collect();
            let (weight, fee_share) = sweep.peg_in_fee(peg);
            let can_afford = |it: &PegIn| fee_share <= limits.max_fee(it, facts);
            if sweep.peg_ins.iter().all(can_afford) {
                return Ok(weight);
            }
            waiting.retain(can_afford);
        }
    }

    /// Checks that a sweep can spend this peg-in now, without other payments to share the fee.
    ///
    /// # Errors
    /// Fails with the rule that keeps the peg-in out.
    pub fn check_peg_in(&self, peg_in: &PegIn) -> Result<(), Refusal> {
        check_peg_in(peg_in, self.peg, self.facts, self.limits)?;
        let sweep = Sweep { peg_ins: vec![*peg_in], ..self.empty_sweep(self.fee_rate()) };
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
