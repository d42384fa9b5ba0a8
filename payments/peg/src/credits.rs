//! Derives the sidechain's [credits](crate::Credit) from a confirmed [sweep](crate::Sweep).

use std::collections::HashSet;

use bitcoin::{Amount, OutPoint, Transaction, TxIn, TxOut, amount::serde::as_sat};
use serde::{Deserialize, Serialize};

use crate::{
    custody::{Peg, Terms},
    sweep::{Anchor, BuildError, FeeSplit, Treasury, sum},
};

/// The coins that the chain mints for a [peg-in](crate::PegIn), once its [sweep](crate::Sweep) has
/// enough confirmations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Credit {
    /// The peg-in.
    pub source: OutPoint,
    /// The account.
    #[serde(with = "crate::serde_hex")]
    pub recipient: [u8; 20],
    /// The value of the peg-in, less its part of the fee.
    #[serde(with = "as_sat")]
    pub amount: Amount,
}

/// The consequences of a sweep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    /// The new treasury. The peg-outs that the sweep has paid are those from the previous
    /// [`Treasury::paid`] to the new one.
    pub treasury: Treasury,
    /// The block of the chain that the sweep names.
    pub anchor: Anchor,
    /// The credits, in the order of the inputs.
    pub credits: Vec<Credit>,
}

/// A transaction is not the next sweep, so it gives no credits.
///
/// If such a transaction spends the treasury and confirms, the operators or the emergency keys have
/// broken the protocol. The chain must mint no further credits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotASweep {
    /// The first input is not the treasury.
    #[error("the transaction does not spend the treasury {expected} first")]
    OtherTreasury {
        /// The current treasury.
        expected: OutPoint,
    },
    /// The number of spent outputs is not the number of inputs.
    #[error("the transaction has {expected} inputs, but {found} spent outputs are given")]
    SpentOutputs {
        /// The number of inputs.
        expected: usize,
        /// The number of spent outputs.
        found: usize,
    },
    /// The first output does not pay to the treasury's address.
    #[error("the first output does not pay to the treasury")]
    NoTreasury,
    /// The second output does not anchor a block under the next number.
    #[error("the second output is not the anchor of sweep {expected}")]
    NoAnchor {
        /// The number of the next sweep.
        expected: u32,
    },
    /// An input occurs twice, or the outputs are worth more than the inputs. Bitcoin has no such
    /// transactions.
    #[error("the transaction breaks the rules of Bitcoin")]
    Invalid,
}

impl Peg {
    /// The credits of the sweep that follows `treasury`, from the transaction and the outputs that it
    /// spends.
    ///
    /// Inputs that are not peg-ins to these or former operators give no credit. Their value belongs to
    /// the reserve. If the sweep is a [handover](Self::after), later sweeps need the new operators.
    ///
    /// The transaction must be in a block, because this function does not check signatures.
    ///
    /// # Errors
    /// Fails if the transaction is not the next sweep.
    pub fn settle(
        &self,
        treasury: &Treasury,
        transaction: &Transaction,
        spent: &[TxOut],
    ) -> Result<Settlement, NotASweep> {
        let (inputs, outputs) = (&transaction.input, &transaction.output);
        let expected = treasury.outpoint;
        if inputs.first().is_none_or(|input| input.previous_output != expected) {
            return Err(NotASweep::OtherTreasury { expected });
        }
        if spent.len() != inputs.len() {
            return Err(NotASweep::SpentOutputs { expected: inputs.len(), found: spent.len() });
        }
        let [new, anchor, peg_outs @ ..] = outputs.as_slice() else {
            return Err(NotASweep::NoTreasury);
        };
        let next = self.after(transaction);
        if new.script_pubkey != next.as_ref().unwrap_or(self).treasury_script() {
            return Err(NotASweep::NoTreasury);
        }
        let sweep = treasury.sweep.saturating_add(1);
        let has_paid_bitmap =
            !peg_outs.is_empty() && Self::named_by(transaction).len() == peg_outs.len();
        let anchor = Anchor::read(&anchor.script_pubkey).filter(|(_, number, extra)| {
            *number == sweep && extra.is_empty() == (next.is_none() && !has_paid_bitmap)
        });
        let (anchor, ..) = anchor.ok_or(NotASweep::NoAnchor { expected: sweep })?;
        // The remaining outputs of a handover publish the new operators' keys, and pay no peg-outs.
        let peg_outs = if next.is_some() { &[] } else { peg_outs };

        let distinct_inputs: HashSet<_> =
            inputs.iter().map(|input| input.previous_output).collect();
        let fee = fee(spent, outputs).filter(|_| distinct_inputs.len() == inputs.len());
        let split = FeeSplit::new(self, fee.ok_or(NotASweep::Invalid)?, inputs.len() - 1, peg_outs);
        let peg_ins = inputs.iter().zip(spent).skip(1);
        let credits = peg_ins.filter_map(|(input, spent)| self.credit(input, spent, split));
        let treasury = Treasury {
            sweep,
            outpoint: OutPoint::new(transaction.compute_txid(), 0),
            value: new.value,
            paid: treasury.paid.checked_add(peg_outs.len() as u64).ok_or(NotASweep::Invalid)?,
        };
        Ok(Settlement { treasury, anchor, credits: credits.collect() })
    }

    /// The credit for one input. The recipient comes from the tapscript in the witness, so a node
    /// needs no list of deposit addresses.
    fn credit(&self, input: &TxIn, spent: &TxOut, split: FeeSplit) -> Option<Credit> {
        let witness = &input.witness;
        let (script, control) = (witness.second_to_last()?, witness.last()?);
        let recipient = self
            .generations()
            .find_map(|it| it.recipient(&spent.script_pubkey, script, control))?;
        let amount = split.credit(spent.value);
        let is_credit = recipient != Terms::RESERVE && amount > Amount::ZERO;
        is_credit.then_some(Credit { source: input.previous_output, recipient, amount })
    }
}

fn fee(spent: &[TxOut], outputs: &[TxOut]) -> Option<Amount> {
    let sum =
        |outputs: &[TxOut]| -> Result<_, BuildError> { sum(outputs.iter().map(|it| it.value)) };
    sum(spent).ok()?.checked_sub(sum(outputs).ok()?)
}
