//! The rules by which an operator decides whether to sign a [sweep](crate::Sweep).
//!
//! Each operator collects the facts from its own nodes, and believes nothing that another operator says.
//! So fewer operators than the threshold cannot take bitcoin, whatever they propose.

#![deny(clippy::arithmetic_side_effects)]

use std::collections::HashMap;

use bitcoin::{Amount, FeeRate, OutPoint, ScriptBuf, TxOut};

use crate::{
    custody::{Peg, RECLAIM_BLOCKS, Terms},
    policy::ANCHOR_BLOCKS,
    sweep::{
        Anchor, BuildError, PegIn, PegOut, PricedSweep, Sweep, Treasury, fraction, saturating_sub,
        sum,
    },
};

/// The largest number of peg-outs in a sweep.
pub const MAX_PEG_OUTS: usize = 1_000;
/// A signer always finds 5 sat/vB plausible. Otherwise, low estimates would forbid a fee bump,
/// which must add the incremental relay fee (BIP 125).
const ALWAYS_PLAUSIBLE_FEE_RATE: FeeRate = FeeRate::from_sat_per_kwu(1_250);
/// The least number of blocks before a peg-in's refund timelock expires. A refund would conflict
/// with the sweep, and evict it.
const RECLAIM_MARGIN_BLOCKS: u32 = 144;
const _: () =
    assert!(RECLAIM_MARGIN_BLOCKS < RECLAIM_BLOCKS as u32, "a new peg-in must be sweepable");

/// An unspent output in a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coin {
    /// The output.
    pub output: TxOut,
    /// The height of its block.
    pub height: u32,
}

/// What an operator's own bitcoin node and chain node say about a proposed sweep.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The height of the newest bitcoin block.
    pub height: u32,
    /// The treasury after the last sweep in a block.
    pub treasury: Treasury,
    /// The confirmed UTXOs of the sweep's peg-ins, without immature coinbase outputs.
    pub coins: HashMap<OutPoint, Coin>,
    /// The newest final blocks of the chain.
    pub blocks: Vec<Anchor>,
    /// The peg-outs that the chain has accepted up to the sweep's anchor, in order, without those that
    /// [`treasury`](Self::treasury) has paid.
    pub peg_outs: Vec<PegOut>,
    /// What the chain owes: all credits up to [`treasury`](Self::treasury), less the amounts of the paid
    /// peg-outs.
    pub owed: Amount,
    /// The amounts of the peg-outs in the last 144 bitcoin blocks.
    pub paid_recently: Amount,
    /// The bitcoin node's minimum relay fee rate, or its mempool minimum if that is higher.
    pub lowest_fee_rate: FeeRate,
    /// The bitcoin node's fee estimate.
    pub usual_fee_rate: FeeRate,
}

impl Facts {
    pub(crate) fn reserve(&self) -> Amount {
        saturating_sub(self.treasury.value, self.owed)
    }

    /// The accepted peg-outs that the next sweep pays.
    pub(crate) fn due_peg_outs(&self) -> &[PegOut] {
        &self.peg_outs[..self.peg_outs.len().min(MAX_PEG_OUTS)]
    }

    /// 20 % above the minimum relay fee rate. A sweep that is not relayed blocks all later ones.
    pub(crate) const fn min_fee_rate(&self) -> FeeRate {
        add_fraction(self.lowest_fee_rate, 5)
    }

    /// The highest rate that another operator's estimate can explain.
    pub(crate) fn highest_plausible_fee_rate(&self) -> FeeRate {
        self.usual_fee_rate.checked_mul(3).unwrap_or(FeeRate::MAX).max(ALWAYS_PLAUSIBLE_FEE_RATE)
    }
}

/// `rate + rate / divisor`, rounded up.
pub(crate) const fn add_fraction(rate: FeeRate, divisor: u64) -> FeeRate {
    let rate = rate.to_sat_per_kwu();
    FeeRate::from_sat_per_kwu(rate.saturating_add(rate.div_ceil(divisor)))
}

/// Limits that the operators agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The smallest peg-in.
    pub min_peg_in: Amount,
    /// The largest peg-in. Peg-outs of this amount are possible on every day.
    pub max_peg_in: Amount,
    /// The largest treasury.
    pub max_treasury: Amount,
    /// The part of the treasury that peg-outs can take in 144 blocks, in percent.
    pub outflow_percent: u64,
    /// The part of a peg-in that can become fee, in percent.
    pub fee_percent: u64,
    /// The highest fee rate. A [`Policy`](crate::Policy) exceeds it only if the operator's own node
    /// sees such rates, and peg-ins and peg-outs pay the whole fee.
    pub max_fee_rate: FeeRate,
}

impl Limits {
    /// The most that peg-outs can take from a treasury of this value in 144 blocks.
    pub fn max_outflow(&self, treasury: Amount) -> Amount {
        fraction(treasury, self.outflow_percent, 100).max(self.max_peg_in)
    }

    /// The highest fee share of a peg-in. A refill may exceed the usual percentage, as long as its
    /// value after the fee at least doubles the reserve. So an exhausted reserve can be refilled
    /// while fees are high.
    pub(crate) fn max_fee(&self, peg_in: &PegIn, facts: &Facts) -> Amount {
        let usual = fraction(peg_in.value, self.fee_percent, 100);
        if !peg_in.is_refill() {
            return usual;
        }
        usual.max(saturating_sub(peg_in.value, facts.reserve().max(Amount::ONE_SAT)))
    }
}

impl PegIn {
    /// Whether the peg-in adds to the reserve.
    pub fn is_refill(&self) -> bool {
        self.terms.recipient == Terms::RESERVE
    }

    /// Checks the value against the limits. A refill has no upper limit. A direct payment to the treasury
    /// has no limits, because it cannot be taken back.
    ///
    /// # Errors
    /// Fails with [`Refusal::Size`].
    pub fn check_size(&self, limits: &Limits) -> Result<(), Refusal> {
        let (min, max, found) = (limits.min_peg_in, limits.max_peg_in, self.value);
        let fits = found >= min && (found <= max || self.is_refill());
        if fits || self.terms == Terms::treasury() {
            return Ok(());
        }
        Err(Refusal::Size { peg_in: self.outpoint, min, max, found })
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            min_peg_in: Amount::from_sat(20_000),
            max_peg_in: Amount::ONE_BTC,
            max_treasury: Amount::from_int_btc(10),
            outflow_percent: 20,
            fee_percent: 20,
            max_fee_rate: FeeRate::from_sat_per_vb_u32(300),
        }
    }
}

/// The validation rule that a proposed sweep breaks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The sweep does not spend the newest treasury.
    #[error(
        "the sweep spends treasury {}, but the newest is {} at {}",
        found.sweep, expected.sweep, expected.outpoint
    )]
    Treasury {
        /// The treasury that the operator knows.
        expected: Treasury,
        /// The treasury in the sweep.
        found: Treasury,
    },
    /// The sweep anchors a block that is not among the newest final ones.
    #[error("block {} of the anchor is unknown here or too old", found.block)]
    Anchor {
        /// The newest final block that the operator knows.
        expected: Option<Anchor>,
        /// The block in the sweep.
        found: Anchor,
    },
    /// The sweep leaves out an accepted peg-out.
    #[error("peg-out {index} is missing: {} to {}", expected.amount, expected.script)]
    MissingPegOut {
        /// The position in the sweep.
        index: usize,
        /// The accepted peg-out.
        expected: PegOut,
    },
    /// The sweep contains a peg-out that the chain has not accepted.
    #[error("the chain has not accepted peg-out {index}: {} to {}", found.amount, found.script)]
    UnknownPegOut {
        /// The position in the sweep.
        index: usize,
        /// The peg-out in the sweep.
        found: PegOut,
    },
    /// The sweep contains another peg-out than the accepted one.
    #[error(
        "peg-out {index} must be {} to {}, found {} to {}",
        expected.amount, expected.script, found.amount, found.script
    )]
    ChangedPegOut {
        /// The position in the sweep.
        index: usize,
        /// The accepted peg-out.
        expected: PegOut,
        /// The peg-out in the sweep.
        found: PegOut,
    },
    /// A peg-in is spent already, or not yet in a block.
    #[error("the peg-in {0} is not an unspent output in a block")]
    NoSuchPegIn(OutPoint),
    /// An output does not have the terms that the sweep claims. Its owner may be able to spend it at any
    /// time.
    #[error("the terms of peg-in {peg_in} give the script {expected}, but its script is {found}")]
    Terms {
        /// The output.
        peg_in: OutPoint,
        /// The script from the terms.
        expected: ScriptBuf,
        /// The script of the output.
        found: ScriptBuf,
    },
    /// A peg-in has another value.
    #[error("the peg-in {peg_in} is worth {expected}, not {found}")]
    Value {
        /// The output.
        peg_in: OutPoint,
        /// Its value.
        expected: Amount,
        /// The value in the sweep.
        found: Amount,
    },
    /// The owner of a peg-in can soon take it back, which would invalidate the sweep.
    #[error(
        "the owner can take the peg-in {peg_in} back in {found} blocks, at least {min} must be left"
    )]
    Late {
        /// The output.
        peg_in: OutPoint,
        /// The smallest number of blocks.
        min: u32,
        /// The number of blocks.
        found: u32,
    },
    /// A peg-in is too small or too large.
    #[error("the peg-in {peg_in} must be between {min} and {max}, found {found}")]
    Size {
        /// The output.
        peg_in: OutPoint,
        /// The smallest value.
        min: Amount,
        /// The largest value.
        max: Amount,
        /// The value.
        found: Amount,
    },
    /// The fee takes too much of a peg-in.
    #[error("the peg-in {peg_in} would pay a fee of {found}, at most {max}: wait for lower fees")]
    Expensive {
        /// The output.
        peg_in: OutPoint,
        /// The highest fee.
        max: Amount,
        /// Its part of the fee.
        found: Amount,
    },
    /// The fee rate is outside the limits. Rates are in satoshis per 1,000 weight units.
    #[error("the fee rate must be between {min} and {max} sat/kwu, found {found}")]
    FeeRate {
        /// The lowest fee rate.
        min: FeeRate,
        /// The highest fee rate.
        max: FeeRate,
        /// The fee rate of the sweep.
        found: FeeRate,
    },
    /// The treasury would become too large.
    #[error("the treasury would be {found}, at most {max}: leave peg-ins out")]
    Full {
        /// The largest treasury.
        max: Amount,
        /// The new treasury.
        found: Amount,
    },
    /// Too much would leave the treasury in a short time.
    #[error(
        "{found} would leave the treasury in 144 blocks, at most {max}: wait, and look for a theft"
    )]
    Outflow {
        /// The highest sum.
        max: Amount,
        /// The sum with this sweep.
        found: Amount,
    },
    /// The treasury would be worth less than what the chain owes.
    #[error("the chain would owe {owed}, but hold {found}: add bitcoin to the reserve")]
    Reserve {
        /// What the chain would owe.
        owed: Amount,
        /// The new treasury.
        found: Amount,
    },
    /// The sweep has no payments, and no anchor is due.
    #[error("the sweep does nothing, and the last one is less than {ANCHOR_BLOCKS} blocks old")]
    Useless,
    /// The reserve would pay too much of the fee.
    #[error(
        "the reserve would pay {} sat of the fee, at most {} sat now: wait for lower fees, or add \
         bitcoin to the reserve",
        found.to_sat(), max.to_sat()
    )]
    Subsidy {
        /// The most that the reserve pays now.
        max: Amount,
        /// The reserve's part of the fee.
        found: Amount,
    },
    /// A handover names the present operators and threshold.
    #[error("these operators hold the treasury already, with this threshold")]
    SameOperators,
    /// The transaction cannot be built.
    #[error(transparent)]
    Build(#[from] BuildError),
}

pub(crate) fn check_treasury_and_anchor(sweep: &Sweep, facts: &Facts) -> Result<(), Refusal> {
    if sweep.treasury != facts.treasury {
        return Err(Refusal::Treasury { expected: facts.treasury, found: sweep.treasury });
    }
    if !facts.blocks.contains(&sweep.anchor) {
        let expected = facts.blocks.iter().max_by_key(|it| it.block).copied();
        return Err(Refusal::Anchor { expected, found: sweep.anchor });
    }
    Ok(())
}

pub(crate) fn check_peg_outs(found: &[PegOut], accepted: &[PegOut]) -> Result<(), Refusal> {
    for index in 0..found.len().max(accepted.len()) {
        match (accepted.get(index).cloned(), found.get(index).cloned()) {
            (Some(expected), Some(found)) if expected != found => {
                return Err(Refusal::ChangedPegOut { index, expected, found });
            }
            (Some(expected), None) => return Err(Refusal::MissingPegOut { index, expected }),
            (None, Some(found)) => return Err(Refusal::UnknownPegOut { index, found }),
            _ => {}
        }
    }
    Ok(())
}

pub(crate) fn check_fee_rate(found: FeeRate, min: FeeRate, max: FeeRate) -> Result<(), Refusal> {
    if (min..=max).contains(&found) { Ok(()) } else { Err(Refusal::FeeRate { min, max, found }) }
}

pub(crate) fn check_peg_in(
    it: &PegIn,
    peg: &Peg,
    facts: &Facts,
    limits: &Limits,
) -> Result<(), Refusal> {
    let peg_in = it.outpoint;
    let coin = facts.coins.get(&peg_in).ok_or(Refusal::NoSuchPegIn(peg_in))?;
    let (expected, found) = (coin.output.value, it.value);
    if found != expected {
        return Err(Refusal::Value { peg_in, expected, found });
    }
    it.check_size(limits)?;
    let (expected, found) = (peg.holder(it).peg_in_script(&it.terms), &coin.output.script_pubkey);
    if *found != expected {
        return Err(Refusal::Terms { peg_in, expected, found: found.clone() });
    }
    let reclaim_height = coin.height.saturating_add(RECLAIM_BLOCKS.into());
    let (min, found) = (RECLAIM_MARGIN_BLOCKS, reclaim_height.saturating_sub(facts.height));
    if found < min && it.terms != Terms::treasury() {
        return Err(Refusal::Late { peg_in, min, found });
    }
    Ok(())
}

/// Checks that each peg-in can afford its fee share, and that the treasury stays within its cap.
/// Refills of the reserve are exempt from the cap.
pub(crate) fn check_inflow(
    sweep: &Sweep,
    priced: &PricedSweep,
    facts: &Facts,
    limits: &Limits,
) -> Result<(), Refusal> {
    for it in &sweep.peg_ins {
        let (max, found) = (limits.max_fee(it, facts), priced.split.peg_in_share());
        if found > max {
            return Err(Refusal::Expensive { peg_in: it.outpoint, max, found });
        }
    }
    let (max, found) = (limits.max_treasury, priced.treasury);
    if found > max && !sweep.peg_ins.iter().all(PegIn::is_refill) {
        return Err(Refusal::Full { max, found });
    }
    Ok(())
}

pub(crate) fn check_outflow(
    peg_outs: &[PegOut],
    facts: &Facts,
    limits: &Limits,
) -> Result<(), Refusal> {
    let max = limits.max_outflow(sum([facts.treasury.value, facts.paid_recently])?);
    let found = sum(peg_outs.iter().map(|it| it.amount).chain([facts.paid_recently]))?;
    if found > max && !peg_outs.is_empty() {
        return Err(Refusal::Outflow { max, found });
    }
    Ok(())
}

/// The sweep pays only what the chain owes, and the new treasury covers the rest.
pub(crate) fn check_solvency(
    sweep: &Sweep,
    priced: &PricedSweep,
    facts: &Facts,
) -> Result<(), Refusal> {
    // The chain has not minted coins for this sweep's peg-ins yet, so they cannot fund a peg-out.
    let paid = sum(sweep.peg_outs.iter().map(|it| it.amount))?;
    let still_owed =
        facts.owed.checked_sub(paid).ok_or(Refusal::Outflow { max: facts.owed, found: paid })?;
    let deposits = sweep.peg_ins.iter().filter(|it| !it.is_refill());
    let owed = sum(deposits.map(|it| priced.split.credit(it.value)).chain([still_owed]))?;
    let found = priced.treasury;
    let only_refills =
        sweep.peg_outs.is_empty() && owed == still_owed && found > facts.treasury.value;
    if found < owed && !only_refills {
        return Err(Refusal::Reserve { owed, found });
    }
    Ok(())
}
