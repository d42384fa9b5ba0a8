//! Ways out without the operators, after a time lock.

use bitcoin::{Amount, FeeRate, OutPoint, ScriptBuf, Sequence, TxOut, transaction::predict_weight};

use crate::{
    custody::{EMERGENCY_BLOCKS, Leaf, Peg, RECLAIM_BLOCKS},
    signing::Unsigned,
    sweep::{BuildError, PegIn, Treasury, remainder, sum},
};

impl Peg {
    /// Returns a peg-in to its owner, if no sweep has taken it in. [`Terms::owner`](crate::Terms::owner)
    /// signs.
    ///
    /// Bitcoin nodes accept the transaction when the peg-in has [`RECLAIM_BLOCKS`] confirmations.
    ///
    /// # Errors
    /// Fails if the peg-in is worth less than the fee.
    pub fn reclaim(
        &self,
        peg_in: &PegIn,
        to: ScriptBuf,
        fee_rate: FeeRate,
    ) -> Result<Unsigned, BuildError> {
        let script_pubkey = self.peg_in_script(&peg_in.terms);
        let coin = TxOut { value: peg_in.value, script_pubkey };
        let input = (peg_in.outpoint, coin, self.reclaim_leaf(&peg_in.terms));
        spend(RECLAIM_BLOCKS, input, Vec::new(), to, fee_rate)
    }

    /// Pays out the treasury with the emergency keys. What `payments` leave goes to `rest`.
    ///
    /// Bitcoin nodes accept the transaction when the treasury has [`EMERGENCY_BLOCKS`] confirmations.
    /// The balances at the last anchored block show what each account owns.
    ///
    /// # Errors
    /// Fails if the treasury does not suffice, or if there are too many payments for one transaction.
    pub fn emergency(
        &self,
        treasury: &Treasury,
        payments: Vec<TxOut>,
        rest: ScriptBuf,
        fee_rate: FeeRate,
    ) -> Result<Unsigned, BuildError> {
        let coin = TxOut { value: treasury.value, script_pubkey: self.treasury_script() };
        let input = (treasury.outpoint, coin, self.emergency_leaf().clone());
        spend(EMERGENCY_BLOCKS, input, payments, rest, fee_rate)
    }
}

/// Spends one output after `blocks` confirmations.
fn spend(
    blocks: u16,
    input: (OutPoint, TxOut, Leaf),
    mut outputs: Vec<TxOut>,
    rest: ScriptBuf,
    fee_rate: FeeRate,
) -> Result<Unsigned, BuildError> {
    let lengths = outputs.iter().map(|it| it.script_pubkey.len()).chain([rest.len()]);
    let weight = predict_weight([input.2.input()], lengths);
    let fee: Amount = fee_rate.fee_wu(weight).ok_or(BuildError::Impossible)?;
    let used = sum(outputs.iter().map(|it| it.value).chain([fee]))?;
    outputs.push(TxOut { value: remainder(input.1.value, used, &rest)?, script_pubkey: rest });
    Unsigned::new(Sequence::from_height(blocks), vec![input], outputs)
}
