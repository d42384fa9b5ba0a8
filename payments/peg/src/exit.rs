//! Transactions that recover bitcoin without the sidechain: timelocked refunds of
//! [peg-ins](crate::PegIn), and payouts of the [treasury](crate::Treasury).

use bitcoin::{
    Amount, FeeRate, OutPoint, ScriptBuf, Sequence, TxOut,
    consensus::serialize,
    hashes::{Hash as _, sha256},
    transaction::{Version, predict_weight},
};

use crate::{
    custody::{EMERGENCY_BLOCKS, Leaf, Peg, RECLAIM_BLOCKS},
    signing::Unsigned,
    sweep::{BuildError, PegIn, Treasury, change_value, sum},
};

/// The payments in each transaction of a split payout. This many stay within the standard weight,
/// even with the longest addresses and the largest multisig.
const PAYMENTS_PER_PART: usize = 1_900;

/// The keys that sign a [payout](Peg::payout).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signers {
    /// The operators, at any time.
    Operators,
    /// The emergency keys, when the treasury has [`EMERGENCY_BLOCKS`] confirmations.
    Emergency,
}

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
        spend(Sequence::from_height(RECLAIM_BLOCKS), input, Vec::new(), to, fee_rate)
    }

    /// Pays out the treasury, which ends the peg. The last output of the first transaction pays the remainder to `rest`.
    ///
    /// If the payments need several transactions, the first one splits the treasury. Each other one spends a part, which
    /// the same signers hold without a timelock. Sign all, send the first, and send the others after its confirmation.
    ///
    /// # Errors
    /// Fails if the treasury does not suffice, or if there are more than four million payments.
    pub fn payout(
        &self,
        signers: Signers,
        treasury: &Treasury,
        payments: &[TxOut],
        rest: ScriptBuf,
        fee_rate: FeeRate,
    ) -> Result<Vec<Unsigned>, BuildError> {
        let (sequence, leaf) = match signers {
            Signers::Operators => (Sequence::ENABLE_RBF_NO_LOCKTIME, self.treasury_leaf()),
            Signers::Emergency => (Sequence::from_height(EMERGENCY_BLOCKS), self.emergency_leaf()),
        };
        let input = self.input(treasury.outpoint, treasury.value, leaf);
        match spend(sequence, input.clone(), payments.to_vec(), rest.clone(), fee_rate) {
            Err(BuildError::Weight { .. }) => {}
            whole => return Ok(vec![whole?]),
        }
        let holder = self.with_operators(leaf.signers.clone());
        let (parts, leaf) = (payments.chunks(PAYMENTS_PER_PART), holder.treasury_leaf());
        let part_outputs = parts.clone().map(|part| {
            // Nodes round the size up to whole virtual bytes, and a part has no change that could add to its fee.
            let size = predict_weight([leaf.input()], part.iter().map(|it| it.script_pubkey.len()))
                .to_vbytes_ceil();
            let fee = fee_rate.fee_vb(size).ok_or(BuildError::Impossible)?;
            Ok(TxOut {
                value: sum(part.iter().map(|it| it.value).chain([fee]))?,
                script_pubkey: holder.treasury_script(),
            })
        });
        let part_outputs = part_outputs.collect::<Result<Vec<_>, _>>()?;
        // The split commits to the payment list. Otherwise, another list with the same sums would
        // give the same txid, and a mix of both lists' parts would pay some users twice.
        let commitment = sha256::Hash::hash(&serialize(&payments.to_vec())).to_byte_array();
        let commitment =
            TxOut { value: Amount::ZERO, script_pubkey: ScriptBuf::new_op_return(commitment) };
        let split = spend(
            sequence,
            input,
            [part_outputs.as_slice(), &[commitment]].concat(),
            rest,
            fee_rate,
        )?;
        let id = split.transaction().compute_txid();
        let parts = (0..).zip(part_outputs).zip(parts).map(|((at, coin), part)| {
            let input = (OutPoint::new(id, at), coin, leaf.clone());
            Unsigned::new(
                Version::TWO,
                Sequence::ENABLE_RBF_NO_LOCKTIME,
                vec![input],
                part.to_vec(),
            )
        });
        [Ok(split)].into_iter().chain(parts).collect()
    }

    fn input(&self, outpoint: OutPoint, value: Amount, leaf: &Leaf) -> (OutPoint, TxOut, Leaf) {
        (outpoint, TxOut { value, script_pubkey: self.treasury_script() }, leaf.clone())
    }
}

/// Spends one UTXO to `outputs`, and sends the change to `rest`.
fn spend(
    sequence: Sequence,
    input: (OutPoint, TxOut, Leaf),
    mut outputs: Vec<TxOut>,
    rest: ScriptBuf,
    fee_rate: FeeRate,
) -> Result<Unsigned, BuildError> {
    let lengths = outputs.iter().map(|it| it.script_pubkey.len()).chain([rest.len()]);
    let weight = predict_weight([input.2.input()], lengths);
    let fee: Amount = fee_rate.fee_wu(weight).ok_or(BuildError::Impossible)?;
    let used = sum(outputs.iter().map(|it| it.value).chain([fee]))?;
    outputs.push(TxOut { value: change_value(input.1.value, used, &rest)?, script_pubkey: rest });
    Unsigned::new(Version::TWO, sequence, vec![input], outputs)
}
