//! The fee policy: limits on each payer's share of the fee of a [sweep](crate::Sweep).
//!
//! Each payer has a bound, whatever the proposer or a receiver does:
//!
//! | Payer | Bound |
//! |---|---|
//! | a peg-out | its highest fee |
//! | a peg-in | [`Limits::fee_percent`] of its value |
//! | the reserve, for peg-outs | 1 % for each day since the last paid peg-out; at most half |
//! | the reserve, for an empty sweep | 1 % for each week since the last sweep |
//! | the reserve, after [`URGENT_BLOCKS`] | the fee of an empty sweep |
//! | the reserve, for the child of a replaced sweep, from version 3 on | the child's fee; at most a tenth |
//!
//! The bounds follow from block heights, so operators agree on them without stored state.
//! The [`Rules`](crate::Rules) say where the versions of a peg differ.

#![deny(clippy::arithmetic_side_effects)]

use bitcoin::{Amount, FeeRate, Weight};

use crate::{
    custody::{EMERGENCY_BLOCKS, Peg},
    rules::{
        Facts, Limits, Refusal, add_fraction, check_fee_rate, check_inflow, check_outflow,
        check_peg_in, check_peg_outs, check_solvency, check_treasury_and_anchor,
    },
    signing::Unsigned,
    sweep::{Anchor, PricedSweep, Sweep, fee_at, fraction, rate_of, saturating_sub},
};

/// The number of blocks after which a sweep is useful without any payment: a week. Such a sweep names a
/// block of the chain, and restarts the 90 days of the emergency keys.
pub const ANCHOR_BLOCKS: u32 = 1_008;
/// The number of blocks without a sweep after which the reserve pays for one at any price: 60 days.
pub const URGENT_BLOCKS: u32 = 8_640;
const _: () = assert!(ANCHOR_BLOCKS < URGENT_BLOCKS && URGENT_BLOCKS < EMERGENCY_BLOCKS as u32);
/// The fee subsidy for peg-outs grows by `reserve / divisor` per block: 1 % a day.
const PEG_OUT_SUBSIDY_DIVISOR: u64 = 14_400;
/// The fee subsidy for an empty sweep grows by `reserve / divisor` per block: 1 % a week.
const ANCHOR_SUBSIDY_DIVISOR: u64 = 100_800;
/// If descendants pin a sweep, the fee rate cap for peg-ins and the reserve rises by at most this
/// factor.
const PINNING_FACTOR: u64 = 4;

/// The sweep in the mempool of an operator's own node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unconfirmed {
    /// The number of blocks since the sweep entered the mempool.
    pub blocks: u32,
    /// The sweep's fee.
    pub fee: Amount,
    /// The sweep's weight.
    pub weight: Weight,
    /// The fees of the sweep and all its descendants.
    pub descendant_fee: Amount,
    /// The weight of the sweep and all its descendants.
    pub descendant_weight: Weight,
    /// The node's incremental relay fee.
    pub incremental_fee_rate: FeeRate,
}

impl Unconfirmed {
    /// The lowest fee rate at which a transaction of this weight replaces the sweep.
    ///
    /// Bitcoin Core wants the fees of all replaced transactions, the incremental fee for the new one, and
    /// a higher rate than before (BIP 125, and `doc/policy/mempool-replacements.md`).
    pub fn replacement_rate(&self, weight: Weight) -> FeeRate {
        // Nodes charge for whole virtual bytes.
        let charged = Weight::from_wu(weight.to_vbytes_ceil().saturating_mul(4));
        let before = rate_of(self.fee, self.weight)
            .max(rate_of(self.descendant_fee, self.descendant_weight));
        let replaced = self.descendant_fee.max(self.fee).max(fee_at(before, charged));
        let increment = fee_at(self.incremental_fee_rate, charged).max(Amount::ONE_SAT);
        rate_of(replaced.checked_add(increment).unwrap_or(Amount::MAX), weight)
    }
}

/// Decides which sweeps and acceptances an operator proposes and signs, from what its own nodes say.
#[derive(Clone, Copy, Debug)]
pub struct Policy<'a> {
    pub(crate) peg: &'a Peg,
    pub(crate) facts: &'a Facts,
    pub(crate) limits: &'a Limits,
    /// The number of blocks after that of the last sweep.
    pub blocks_since_sweep: u32,
    /// The number of blocks since a sweep last paid the head of the peg-out queue.
    pub blocks_since_peg_out: u32,
    /// The sweep in the mempool.
    pub unconfirmed: Option<Unconfirmed>,
}

impl<'a> Policy<'a> {
    /// The policy right after a sweep with peg-outs. Set the public fields for any other time.
    pub const fn new(peg: &'a Peg, facts: &'a Facts, limits: &'a Limits) -> Self {
        Self {
            peg,
            facts,
            limits,
            blocks_since_sweep: 0,
            blocks_since_peg_out: 0,
            unconfirmed: None,
        }
    }

    /// The rate that the operator proposes for a new sweep.
    pub fn fee_rate(&self) -> FeeRate {
        self.facts.usual_fee_rate.max(add_fraction(self.facts.lowest_fee_rate, 4))
    }

    /// The part of the treasury that the chain does not owe; zero if the chain owes all or more.
    pub fn reserve(&self) -> Amount {
        self.facts.reserve()
    }

    /// A quarter above the node's lowest rate, because other operators may see a slightly higher one.
    pub(crate) fn min_proposed_fee_rate(&self) -> FeeRate {
        add_fraction(self.facts.lowest_fee_rate, 4).max(self.min_fee_rate())
    }

    /// The lowest rate that the operator signs. An urgent sweep may have any rate that the node relays.
    pub(crate) fn min_fee_rate(&self) -> FeeRate {
        if self.peg.rules.follows_fee_estimate && !self.is_urgent() {
            self.lowest_plausible_fee_rate()
        } else {
            self.facts.min_fee_rate()
        }
    }

    /// Half of this operator's fee estimate: another operator's estimate may be that low.
    pub(crate) fn lowest_plausible_fee_rate(&self) -> FeeRate {
        let half = FeeRate::from_sat_per_kwu(self.fee_rate().to_sat_per_kwu() / 2);
        half.max(self.facts.min_fee_rate())
    }

    /// Checks all rules for a sweep, and returns the transaction to sign.
    ///
    /// A sweep pays all accepted peg-outs. It may pay none while the queue is unaffordable, so that
    /// the queue does not block deposits, refills of the reserve or the anchor. After
    /// `URGENT_BLOCKS`, it may always pay none. From version 3 on, it may skip each peg-out whose
    /// `max_fee` does not cover a whole sweep.
    ///
    /// # Errors
    /// Fails with the first broken rule.
    pub fn judge(&self, sweep: &Sweep) -> Result<Unsigned, Refusal> {
        let Self { peg, facts, limits, .. } = *self;
        check_treasury_and_anchor(sweep, facts)?;
        // Amounts come first: their weight limit bounds the number of peg-ins, whose checks are
        // slow.
        let priced = self.check_amounts(sweep)?;
        sweep.peg_ins.iter().try_for_each(|it| check_peg_in(it, peg, facts, limits))?;
        Ok(sweep.build_priced(peg, priced)?)
    }

    /// The rules that depend on the fee rate. They need no elliptic-curve operation, so the planner
    /// can repeat them.
    pub(crate) fn check_amounts(&self, sweep: &Sweep) -> Result<PricedSweep, Refusal> {
        if is_empty(sweep) && self.blocks_since_sweep < ANCHOR_BLOCKS {
            return Err(Refusal::Useless);
        }
        if self.peg.rules.skips_peg_outs {
            self.check_peg_out_selection(&sweep.peg_outs)?;
        } else if !sweep.peg_outs.is_empty() || (!self.is_urgent() && self.can_pay_queue()) {
            check_peg_outs(&sweep.peg_outs, self.facts.due_peg_outs())?;
        }
        let priced = sweep.price(self.peg)?;
        check_fee_rate(sweep.fee_rate, self.min_fee_rate(), self.max_fee_rate(sweep, &priced))?;
        check_inflow(sweep, &priced, self.facts, self.limits)?;
        self.check_payment(sweep, &priced)?;
        Ok(priced)
    }

    /// Whether a sweep of the accepted peg-outs alone is possible at the usual rate.
    fn can_pay_queue(&self) -> bool {
        self.can_pay(&Sweep {
            peg_outs: self.facts.due_peg_outs().to_vec(),
            ..self.empty_sweep(self.fee_rate())
        })
    }

    pub(crate) fn can_pay(&self, sweep: &Sweep) -> bool {
        sweep.price(self.peg).is_ok_and(|priced| self.check_payment(sweep, &priced).is_ok())
    }

    /// Checks the daily outflow limit, the treasury's solvency, and the reserve's share of the fee.
    fn check_payment(&self, sweep: &Sweep, priced: &PricedSweep) -> Result<(), Refusal> {
        // If sweeps skip peg-outs, the outflow limit is enforced when a peg-out is accepted. The limit
        // is a share of the treasury, so it can shrink before the payment. Twice the limit keeps
        // accepted peg-outs payable, and still bounds the loss if the sidechain node invents
        // peg-outs.
        let factor = if self.peg.rules.skips_peg_outs { 2 } else { 1 };
        let limits = Limits {
            outflow_percent: self.limits.outflow_percent.saturating_mul(factor),
            ..*self.limits
        };
        check_outflow(&sweep.peg_outs, self.facts, &limits)?;
        check_solvency(sweep, priced, self.facts)?;
        let (max, found) = (self.max_subsidy(sweep), priced.reserve_fee);
        if found > max { Err(Refusal::Subsidy { max, found }) } else { Ok(()) }
    }

    /// The most that the reserve pays for this sweep.
    fn max_subsidy(&self, sweep: &Sweep) -> Amount {
        let reserve = self.reserve();
        let accrued = if sweep.fee_rate > self.limits.max_fee_rate {
            Amount::ZERO
        } else if sweep.peg_outs.is_empty() {
            fraction(reserve, self.blocks_since_sweep.into(), ANCHOR_SUBSIDY_DIVISOR)
        } else if self
            .facts
            .peg_outs
            .first()
            .is_none_or(|oldest| sweep.peg_outs.first() == Some(oldest))
        {
            fraction(reserve, self.blocks_since_peg_out.into(), PEG_OUT_SUBSIDY_DIVISOR)
        } else {
            Amount::ZERO
        };
        let child_fee = self
            .unconfirmed
            .filter(|_| self.peg.rules.bounds_pinning)
            .map(|it| saturating_sub(it.descendant_fee, it.fee));
        let child_fee = child_fee.unwrap_or_default().min(fraction(reserve, 1, 10));
        let accrued =
            accrued.checked_add(child_fee).unwrap_or(accrued).min(fraction(reserve, 1, 2));
        if self.is_urgent() {
            accrued.max(fee_at(sweep.fee_rate, self.empty_weight()))
        } else {
            accrued
        }
    }

    /// Whether a sweep must confirm soon, before the emergency keys' timelock expires.
    pub(crate) const fn is_urgent(&self) -> bool {
        self.blocks_since_sweep >= URGENT_BLOCKS
    }

    /// The highest fee rate, unless descendants pin the unconfirmed sweep.
    pub(crate) fn fee_rate_cap(&self) -> FeeRate {
        self.facts.highest_plausible_fee_rate().min(self.hard_fee_rate_cap())
    }

    /// The configured maximum, or 1.5 times the operator's own rate if that is higher.
    fn hard_fee_rate_cap(&self) -> FeeRate {
        self.limits.max_fee_rate.max(add_fraction(self.fee_rate(), 2))
    }

    /// The highest rate that the operator signs for this sweep. It exceeds the cap only to replace
    /// a pinned sweep.
    fn max_fee_rate(&self, sweep: &Sweep, priced: &PricedSweep) -> FeeRate {
        let cap = self.fee_rate_cap();
        // Only descendants' fees raise the cap. If the old sweep's own fee did, each replacement
        // would justify a more expensive one.
        let Some(pinned) = self.unconfirmed.filter(|it| it.descendant_fee > it.fee) else {
            return cap;
        };
        // The proposer's node may have a higher incremental fee.
        let needed = add_fraction(pinned.replacement_rate(priced.weight), 4);
        let is_paid_by_peg_outs = sweep.peg_ins.is_empty() && priced.reserve_fee == Amount::ZERO;
        if is_paid_by_peg_outs || (self.is_urgent() && sweep.peg_ins.is_empty()) {
            return needed.max(cap);
        }
        let bound = cap.checked_mul(PINNING_FACTOR).unwrap_or(FeeRate::MAX);
        needed.min(bound).min(self.hard_fee_rate_cap()).max(cap)
    }

    /// A sweep without payments, to compute fees. All anchors have the same weight.
    pub(crate) const fn empty_sweep(&self, fee_rate: FeeRate) -> Sweep {
        let (treasury, anchor) = (self.facts.treasury, Anchor { block: 0, hash: [0; 32] });
        Sweep { treasury, peg_ins: Vec::new(), peg_outs: Vec::new(), anchor, fee_rate }
    }

    pub(crate) fn empty_weight(&self) -> Weight {
        self.empty_sweep(FeeRate::ZERO).weight(self.peg, &[])
    }
}

pub(crate) const fn is_empty(sweep: &Sweep) -> bool {
    sweep.peg_ins.is_empty() && sweep.peg_outs.is_empty()
}
