//! Builds the transaction of a [sweep](crate::Sweep).
//!
//! ```text
//! input 0   treasury of sweep n-1           output 0   treasury of sweep n
//! input 1…  peg-ins                         output 1   anchor
//!                                           output 2…  peg-outs, in the order of their acceptance
//! ```
//!
//! Each sweep spends the treasury of the previous one. So bitcoin itself ensures that only one sweep has
//! a given number, and that each peg-out is paid once.

use std::collections::HashSet;

use bitcoin::{
    Amount, FeeRate, OutPoint, ScriptBuf, Sequence, Transaction, TxOut, Weight,
    amount::serde::as_sat, script::PushBytesBuf, transaction::predict_weight,
};
use serde::{Deserialize, Serialize};

pub use crate::custody::PegOut;
use crate::{
    custody::{Peg, Terms},
    signing::{Unsigned, max_weight},
};

const ANCHOR_MAGIC: [u8; 4] = *b"WARP";
/// The size of the anchor's prefix: the magic bytes and the sweep number.
const ANCHOR_PREFIX_BYTES: usize = 8;
/// The size of the anchor's suffix: the block number and the block hash.
const ANCHOR_SUFFIX_BYTES: usize = 40;
/// The size of a handover's payload, between prefix and suffix.
pub(crate) const HANDOVER_BYTES: usize = 21;
/// The size of the other possible payload: the bitmap of paid queue positions.
pub(crate) const BITMAP_BYTES: usize = 24;
const _: () = assert!(HANDOVER_BYTES < BITMAP_BYTES, "the length identifies the payload");
const _: () = assert!(
    ANCHOR_PREFIX_BYTES + BITMAP_BYTES + ANCHOR_SUFFIX_BYTES <= 75,
    "`Anchor::read` expects a one-byte push opcode"
);

/// The operators' multisig UTXO that holds all bitcoin of the chain. Each [`Sweep`] spends it, and
/// creates the next one.
///
/// The *reserve* is the part of the treasury that the chain does not owe. It pays fees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Treasury {
    /// The number of the sweep; 0 for the operators' first payment.
    pub sweep: u32,
    /// The output.
    pub outpoint: OutPoint,
    /// Its value.
    #[serde(with = "as_sat")]
    pub value: Amount,
    /// The number of peg-outs that all sweeps have paid.
    pub paid: u64,
}

impl Treasury {
    /// The first treasury: a payment by the operators to [`Peg::treasury_address`]. It belongs to the
    /// reserve.
    pub const fn first(outpoint: OutPoint, value: Amount) -> Self {
        Self { sweep: 0, outpoint, value, paid: 0 }
    }
}

/// A deposit: an output that pays to the address of some [`Terms`], and waits for a [`Sweep`].
///
/// A *refill* is a peg-in to the reserve of the [`Treasury`]. It mints no coins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PegIn {
    /// The output.
    pub outpoint: OutPoint,
    /// Its value.
    #[serde(with = "as_sat")]
    pub value: Amount,
    /// The terms that its address contains.
    pub terms: Terms,
}

/// The sidechain block to which a [`Sweep`] commits in its second output, an `OP_RETURN`.
///
/// The type also identifies any other sidechain block by its number and hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anchor {
    /// The number of the block.
    pub block: u64,
    /// The hash of the block.
    #[serde(with = "crate::serde_hex")]
    pub hash: [u8; 32],
}

impl Anchor {
    /// The block that a sweep names; `None` if the second output of `transaction` names none.
    pub fn of(transaction: &Transaction) -> Option<Self> {
        Self::read(&transaction.output.get(1)?.script_pubkey).map(|(anchor, ..)| anchor)
    }

    /// `OP_RETURN <magic | sweep number | payload | block number | block hash>`. Numbers are
    /// big-endian.
    pub(crate) fn script(&self, sweep: u32, payload: &[u8]) -> ScriptBuf {
        let (sweep, block) = (sweep.to_be_bytes(), self.block.to_be_bytes());
        let data = [&ANCHOR_MAGIC[..], &sweep, payload, &block, &self.hash].concat();
        ScriptBuf::new_op_return(PushBytesBuf::try_from(data).expect("at most 72 bytes"))
    }

    /// Decodes the anchor, the sweep number and the payload, which may be empty. Confirmed sweeps keep their form, so
    /// this function must read each form that a release has written.
    pub(crate) fn read(script: &ScriptBuf) -> Option<(Self, u32, &[u8])> {
        let (head, rest) =
            script.as_bytes().get(2..)?.split_first_chunk::<ANCHOR_PREFIX_BYTES>()?;
        let (payload, tail) = rest.split_last_chunk::<ANCHOR_SUFFIX_BYTES>()?;
        let sweep = u32::from_be_bytes(*head.last_chunk()?);
        let block = u64::from_be_bytes(*tail.first_chunk()?);
        let anchor = Self { block, hash: *tail.last_chunk()? };
        let is_anchor = matches!(payload.len(), 0 | HANDOVER_BYTES | BITMAP_BYTES)
            && anchor.script(sweep, payload) == *script;
        is_anchor.then_some((anchor, sweep, payload))
    }
}

/// A bitcoin transaction that spends the [`Treasury`], takes in [`PegIn`]s, pays [`PegOut`]s and
/// commits to an [`Anchor`].
///
/// This type is its *plan*. Operators exchange it, and each builds the same transaction from it.
///
/// An *empty* sweep has no peg-ins or peg-outs. It only commits to its anchor, and restarts the
/// timelock of the emergency keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sweep {
    /// The treasury to spend.
    pub treasury: Treasury,
    /// The peg-ins to take in.
    pub peg_ins: Vec<PegIn>,
    /// The peg-outs to pay: those after the first [`Treasury::paid`] that the chain has accepted. From version 3
    /// of a peg on, a sweep can pass over some.
    pub peg_outs: Vec<PegOut>,
    /// The newest final block of the chain.
    pub anchor: Anchor,
    /// The fee rate of the transaction.
    pub fee_rate: FeeRate,
}

/// A transaction cannot be built.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    /// The inputs do not suffice for the outputs and the fee.
    #[error("the inputs are worth {available}, but outputs and fee need {needed}")]
    Funds {
        /// The sum of the inputs.
        available: Amount,
        /// The sum of payments, fee and the smallest possible remainder.
        needed: Amount,
    },
    /// An amount is above all bitcoin that can exist.
    #[error("an amount is above 21 million bitcoin")]
    Impossible,
    /// The transaction is too large for bitcoin nodes.
    #[error("the transaction weighs {found}, but nodes forward at most {max}: leave peg-ins out")]
    Weight {
        /// The highest weight.
        max: Weight,
        /// The weight of the transaction.
        found: Weight,
    },
    /// An output occurs twice among the inputs.
    #[error("the peg-in {0} occurs twice")]
    Repeated(OutPoint),
    /// Bitcoin nodes do not forward payments to the script.
    #[error("peg-out {index} pays to a script that is no address")]
    NoAddress {
        /// The position among the peg-outs of the sweep.
        index: usize,
    },
    /// With the highest fee, too little would remain for an output.
    #[error("peg-out {index} must be at least {min} with its fee, found {found}")]
    SmallPegOut {
        /// The position among the peg-outs of the sweep.
        index: usize,
        /// The smallest amount.
        min: Amount,
        /// The amount.
        found: Amount,
    },
}

/// How peg-ins and peg-outs share the fee of a sweep: in proportion to their weights, rounded up.
///
/// **This is a consensus rule.** [`Peg::settle`] applies it to each confirmed sweep, and the chain mints the result. It
/// counts each input after the treasury as a peg-in of one weight. Another formula or rounding would change past credits,
/// so it needs a named rule in a new [`Version`](crate::Version).
#[derive(Clone, Copy, Debug)]
pub(crate) struct FeeSplit {
    pub(crate) fee: Amount,
    peg_in: Weight,
    total_weight: Weight,
}

impl FeeSplit {
    /// Splits `fee` between peg-ins and the outputs of peg-outs.
    pub(crate) fn new(peg: &Peg, fee: Amount, peg_ins: usize, peg_outs: &[TxOut]) -> Self {
        let peg_in = peg.peg_in_input().weight();
        let outputs: Weight = peg_outs.iter().map(TxOut::weight).sum();
        Self { fee, peg_in, total_weight: peg_in * peg_ins as u64 + outputs }
    }

    /// The value of a peg-in less its fee share.
    pub(crate) fn credit(&self, value: Amount) -> Amount {
        saturating_sub(value, self.peg_in_share())
    }

    pub(crate) fn peg_in_share(&self) -> Amount {
        self.share(self.peg_in)
    }

    pub(crate) fn share(&self, weight: Weight) -> Amount {
        let parts = u128::from(self.fee.to_sat()) * u128::from(weight.to_wu());
        let part = parts.div_ceil(u128::from(self.total_weight.to_wu().max(1)));
        Amount::from_sat(u64::try_from(part).unwrap_or(u64::MAX))
    }
}

/// A sweep with all amounts computed.
#[derive(Debug)]
pub(crate) struct PricedSweep {
    pub(crate) split: FeeSplit,
    /// The value of the new treasury.
    pub(crate) treasury: Amount,
    pub(crate) weight: Weight,
    /// The part of the fee that no peg-in or peg-out pays.
    pub(crate) reserve_fee: Amount,
    payments: Vec<TxOut>,
}

impl Sweep {
    /// Builds the transaction.
    ///
    /// # Errors
    /// Fails if the treasury does not suffice, if the transaction is too large, or if a peg-out cannot be paid.
    pub fn build(&self, peg: &Peg) -> Result<Unsigned, BuildError> {
        self.price(peg).and_then(|priced| self.build_priced(peg, priced))
    }

    pub(crate) fn build_priced(
        &self,
        peg: &Peg,
        priced: PricedSweep,
    ) -> Result<Unsigned, BuildError> {
        let script_pubkey = peg.treasury_script();
        let treasury = TxOut { value: self.treasury.value, script_pubkey: script_pubkey.clone() };
        let mut inputs = vec![(self.treasury.outpoint, treasury, peg.treasury_leaf().clone())];
        inputs.extend(self.peg_ins.iter().map(|peg_in| {
            let (script_pubkey, leaf) = peg.holder(peg_in).sweep_leaf(&peg_in.terms);
            (peg_in.outpoint, TxOut { value: peg_in.value, script_pubkey }, leaf)
        }));
        let mut outputs = vec![TxOut { value: priced.treasury, script_pubkey }, self.anchor(peg)];
        outputs.extend(priced.payments);
        Unsigned::new(peg.transaction_version(), Sequence::ENABLE_RBF_NO_LOCKTIME, inputs, outputs)
    }

    /// The reserve's part of the fee. It is above zero if peg-outs limit their fees, or if the sweep
    /// only anchors a block.
    ///
    /// [`Policy`](crate::Policy) limits this amount.
    ///
    /// # Errors
    /// Fails as [`build`](Self::build).
    pub fn paid_by_reserve(&self, peg: &Peg) -> Result<Amount, BuildError> {
        Ok(self.price(peg)?.reserve_fee)
    }

    fn anchor(&self, peg: &Peg) -> TxOut {
        let script_pubkey = self
            .anchor
            .script(self.treasury.sweep.saturating_add(1), &peg.paid_bitmap(&self.peg_outs));
        TxOut { value: Amount::ZERO, script_pubkey }
    }

    /// The weight of the signed transaction.
    pub(crate) fn weight(&self, peg: &Peg, payments: &[TxOut]) -> Weight {
        let (treasury, direct, peg_in_weight) =
            (peg.treasury_leaf().input(), Terms::treasury(), peg.peg_in_input());
        let input = |it: &PegIn| match peg.holder(it) {
            holder if it.terms == direct => holder.treasury_leaf().input(),
            holder if holder.generation() < peg.generation() => holder.peg_in_input(),
            _ => peg_in_weight,
        };
        let inputs = [treasury].into_iter().chain(self.peg_ins.iter().map(input));
        let first_output_lens = [peg.treasury_script().len(), self.anchor(peg).script_pubkey.len()];
        let payments = payments.iter().map(|it| it.script_pubkey.len());
        predict_weight(inputs, first_output_lens.into_iter().chain(payments))
    }

    /// The sweep's weight, and the fee share of one peg-in. Unlike `price`, it does not check the
    /// funds.
    pub(crate) fn peg_in_fee(&self, peg: &Peg) -> (Weight, Amount) {
        let payments = self.payments();
        let weight = self.weight(peg, &payments);
        let fee = fee_at(self.fee_rate, weight);
        (weight, FeeSplit::new(peg, fee, self.peg_ins.len(), &payments).peg_in_share())
    }

    /// The outputs of the peg-outs before fees.
    pub(crate) fn payments(&self) -> Vec<TxOut> {
        let output = |it: &PegOut| TxOut { value: it.amount, script_pubkey: it.script.clone() };
        self.peg_outs.iter().map(output).collect()
    }

    /// Computes the fee and the amounts. The plan is untrusted, so each sum is checked.
    pub(crate) fn price(&self, peg: &Peg) -> Result<PricedSweep, BuildError> {
        let mut seen = HashSet::from([self.treasury.outpoint]);
        if let Some(duplicate) = self.peg_ins.iter().find(|it| !seen.insert(it.outpoint)) {
            return Err(BuildError::Repeated(duplicate.outpoint));
        }
        self.peg_outs.iter().enumerate().try_for_each(|(index, it)| it.check(index))?;
        let mut payments = self.payments();
        let found = self.weight(peg, &payments);
        let max = max_weight(peg.transaction_version());
        if found > max {
            return Err(BuildError::Weight { max, found });
        }
        let fee = sum([fee_at(self.fee_rate, found)])?;
        let split = FeeSplit::new(peg, fee, self.peg_ins.len(), &payments);
        let mut user_fees = sum(self.peg_ins.iter().map(|_| split.peg_in_share()))?;
        for (payment, peg_out) in payments.iter_mut().zip(&self.peg_outs) {
            let part = split.share(payment.weight()).min(peg_out.max_fee);
            payment.value = payment.value.checked_sub(part).ok_or(BuildError::Impossible)?;
            user_fees = sum([user_fees, part])?;
        }
        let values = self.peg_ins.iter().map(|it| it.value);
        let available = sum([self.treasury.value].into_iter().chain(values))?;
        let used = sum(payments.iter().map(|it| it.value).chain([fee]))?;
        let treasury = change_value(available, used, &peg.treasury_script())?;
        // Shares are rounded up, so users can pay a little more than the fee.
        let reserve_fee = saturating_sub(fee, user_fees);
        assert_eq!(
            sum(payments.iter().map(|it| it.value).chain([fee, treasury])),
            Ok(available),
            "a sweep loses no satoshi"
        );
        Ok(PricedSweep { split, treasury, weight: found, reserve_fee, payments })
    }
}

impl PegOut {
    pub(crate) fn check(&self, index: usize) -> Result<(), BuildError> {
        let script = &self.script;
        let is_address = script.is_p2tr()
            || script.is_p2wpkh()
            || script.is_p2wsh()
            || script.is_p2pkh()
            || script.is_p2sh();
        if !is_address {
            return Err(BuildError::NoAddress { index });
        }
        let min = sum([script.minimal_non_dust(), self.max_fee])?;
        let found = self.amount;
        if found < min { Err(BuildError::SmallPegOut { index, min, found }) } else { Ok(()) }
    }
}

/// Adds untrusted amounts. Fails above 21 million bitcoin.
pub(crate) fn sum(amounts: impl IntoIterator<Item = Amount>) -> Result<Amount, BuildError> {
    let sum = amounts.into_iter().try_fold(Amount::ZERO, Amount::checked_add);
    sum.filter(|sum| *sum <= Amount::MAX_MONEY).ok_or(BuildError::Impossible)
}

pub(crate) fn saturating_sub(amount: Amount, other: Amount) -> Amount {
    amount.checked_sub(other).unwrap_or(Amount::ZERO)
}

/// `amount` times a fraction, rounded down; at most `amount`.
pub(crate) fn fraction(amount: Amount, numerator: u64, denominator: u64) -> Amount {
    let product = u128::from(amount.to_sat()).saturating_mul(numerator.into());
    let part = product.checked_div(denominator.into()).and_then(|it| u64::try_from(it).ok());
    part.map_or(amount, Amount::from_sat).min(amount)
}

/// The value of the change output to `script`. Fails below the dust limit.
pub(crate) fn change_value(
    available: Amount,
    used: Amount,
    script: &ScriptBuf,
) -> Result<Amount, BuildError> {
    let needed = sum([used, script.minimal_non_dust()])?;
    if available < needed {
        return Err(BuildError::Funds { available, needed });
    }
    Ok(available - used)
}

/// The fee for a weight, rounded up. An overflow gives a fee that no payer can afford.
pub(crate) fn fee_at(rate: FeeRate, weight: Weight) -> Amount {
    Amount::from_sat(rate.to_sat_per_kwu().saturating_mul(weight.to_wu()).div_ceil(1_000))
}

/// The rate of a fee, rounded up.
pub(crate) fn rate_of(fee: Amount, weight: Weight) -> FeeRate {
    FeeRate::from_sat_per_kwu(fee.to_sat().saturating_mul(1_000).div_ceil(weight.to_wu().max(1)))
}
