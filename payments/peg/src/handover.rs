//! Builds and verifies [handovers](crate::Handover) (`docs/design/peg.md#handovers`).
//!
//! ```text
//! input 0   treasury of the old operators     output 0    treasury of the new operators
//!                                             output 1    anchor, with generation, threshold and tag
//!                                             output 2…   the key of each new operator
//! ```
//!
//! The transaction names the whole new group and its [generation](crate::Peg::generation), so each
//! node learns them from Bitcoin alone. The *tag* identifies the peg.

#![deny(clippy::arithmetic_side_effects)]

use std::{collections::HashMap, iter, sync::Arc};

use bitcoin::{
    Amount, FeeRate, OutPoint, Script, ScriptBuf, Sequence, Transaction, TxOut, XOnlyPublicKey,
    amount::serde::as_sat,
    consensus::serde::{Hex, With},
    key::TweakedPublicKey,
    secp256k1::schnorr::Signature,
    sighash::{Prevouts, SighashCache},
    taproot::{self, LeafVersion, TapLeafHash},
};
use serde::{Deserialize, Serialize};

use crate::{
    custody::{Group, Peg, SECP},
    policy::Policy,
    rules::{Coin, Refusal, check_fee_rate, check_treasury_and_anchor},
    signing::Unsigned,
    sweep::{
        Anchor, BuildError, HANDOVER_BYTES, PegIn, Sweep, Treasury, change_value, fee_at, fraction,
        saturating_sub, sum,
    },
};

/// The number of blocks after a handover for which sweeps take in peg-ins to the former operators: two
/// weeks for the payment, and a day for its sweep.
pub const FORMER_BLOCKS: u32 = 2_160;

/// A [`Sweep`] that moves the [`Treasury`] to other operators.
///
/// This type is its plan. Operators exchange it, and each builds the same transaction from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Handover {
    /// The treasury to spend.
    pub treasury: Treasury,
    /// The operators after the handover.
    pub operators: Group,
    /// The newest final block of the chain.
    pub anchor: Anchor,
    /// The fee rate of the transaction.
    pub fee_rate: FeeRate,
    /// The signatures of the [newcomers](Self::newcomers) for the transaction. A present operator signs after them.
    pub consents: Vec<(XOnlyPublicKey, Signature)>,
}

/// A signed handover. It shows a user without a bitcoin node that the former operators have agreed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandoverProof {
    /// The transaction.
    #[serde(with = "With::<Hex>")]
    pub transaction: Transaction,
    /// The value of the treasury that it spends.
    #[serde(with = "as_sat")]
    pub spent: Amount,
}

impl HandoverProof {
    /// A proof that is not [verified](Peg::verify_handover) yet.
    pub const fn new(transaction: Transaction, spent: Amount) -> Self {
        Self { transaction, spent }
    }
}

impl Handover {
    /// A plan that is not [validated](Policy::judge_handover) yet.
    pub const fn new(
        treasury: Treasury,
        operators: Group,
        anchor: Anchor,
        fee_rate: FeeRate,
    ) -> Self {
        Self { treasury, operators, anchor, fee_rate, consents: Vec::new() }
    }

    /// The new operators that are not among those of `peg`, as a group in which all must sign. `None` if there are none.
    pub fn newcomers(&self, peg: &Peg) -> Option<Group> {
        let mut keys = self.operators.keys().to_vec();
        keys.retain(|it| !peg.operators().keys().contains(it));
        Group::new(keys.len(), keys).ok()
    }

    /// Builds the transaction. `tag` distinguishes this peg from others with the same keys.
    ///
    /// It is complete when enough old operators, enough new ones and all newcomers have signed. Bitcoin
    /// needs only the old ones. The others show that no key is mistyped or lost.
    ///
    /// # Errors
    /// Fails if the treasury does not suffice for the fee.
    pub fn build(&self, peg: &Peg, tag: [u8; 16]) -> Result<Unsigned, BuildError> {
        let next = peg.handed_to(self.operators.clone());
        let threshold = u8::try_from(self.operators.threshold()).unwrap_or(u8::MAX);
        let payload = [&next.generation.to_be_bytes()[..], &[threshold], &tag].concat();
        let anchor = self.anchor.script(self.treasury.sweep.saturating_add(1), &payload);
        let first_outputs = [next.treasury_script(), anchor];
        let first_outputs =
            first_outputs.map(|script_pubkey| TxOut { value: Amount::ZERO, script_pubkey });
        let mut outputs: Vec<_> =
            first_outputs.into_iter().chain(self.operators.keys().iter().map(key_output)).collect();
        let coin = TxOut { value: self.treasury.value, script_pubkey: peg.treasury_script() };
        let input = vec![(self.treasury.outpoint, coin, peg.treasury_leaf().clone())];
        let spend = |outputs| {
            Unsigned::new(
                peg.transaction_version(),
                Sequence::ENABLE_RBF_NO_LOCKTIME,
                input.clone(),
                outputs,
            )
        };
        let fee = fee_at(self.fee_rate, spend(outputs.clone())?.weight());
        let used = sum(outputs.iter().map(|it| it.value).chain([fee]))?;
        outputs[0].value = change_value(self.treasury.value, used, &outputs[0].script_pubkey)?;

        let mut unsigned = spend(outputs)?;
        self.newcomers(peg).into_iter().for_each(|it| unsigned.require(it));
        unsigned.require(self.operators.clone());
        Ok(unsigned)
    }
}

/// The smallest output that the owner of `key` can spend, as `rawtr(KEY)` (BIP 386).
fn key_output(key: &XOnlyPublicKey) -> TxOut {
    let script = ScriptBuf::new_p2tr_tweaked(TweakedPublicKey::dangerous_assume_tweaked(*key));
    TxOut::minimal_non_dust(script)
}

/// The handover's payload in the anchor's `OP_RETURN`: generation (4 bytes), threshold (1) and tag
/// (16).
fn handover_payload(transaction: &Transaction) -> Option<&[u8; HANDOVER_BYTES]> {
    Anchor::read(&transaction.output.get(1)?.script_pubkey)?.2.try_into().ok()
}

impl Peg {
    /// The same peg after a handover to `operators`.
    #[must_use]
    pub fn handed_to(&self, operators: Group) -> Self {
        let mut next = self.with_operators(operators);
        next.generation = self.generation.saturating_add(1);
        next.former = Some(Arc::new(self.clone()));
        next
    }

    /// The number of handovers before these operators.
    pub const fn generation(&self) -> u32 {
        self.generation
    }

    /// These operators and all former ones, newest first.
    pub fn generations(&self) -> impl Iterator<Item = &Self> {
        iter::successors(Some(self), |it| it.former.as_deref())
    }

    /// Whether `script` is the treasury of these operators or of former ones. The chain credits no account for a
    /// payment to it.
    pub fn is_treasury(&self, script: &Script) -> bool {
        self.generations().any(|it| *it.treasury_script() == *script)
    }

    /// The peg after `transaction`, if that has the form of these operators' handover. This function
    /// checks no signature.
    pub fn after(&self, transaction: &Transaction) -> Option<Self> {
        let payload = handover_payload(transaction).filter(|_| transaction.input.len() == 1)?;
        let key = |output: &TxOut| {
            let script = Some(&output.script_pubkey).filter(|it| it.is_p2tr())?;
            XOnlyPublicKey::from_slice(&script.as_bytes()[2..]).ok()
        };
        let keys = transaction.output[2..].iter().map(key).collect::<Option<_>>()?;
        let next = self.handed_to(Group::new(payload[4].into(), keys).ok()?);
        let is_next = payload[..4] == next.generation.to_be_bytes()
            && transaction.output[0].script_pubkey == next.treasury_script();
        is_next.then_some(next)
    }

    /// The peg after a handover; `None` unless enough of these operators have signed it for the peg with
    /// this `tag`. A proof does not show that Bitcoin has confirmed the transaction.
    pub fn verify_handover(&self, proof: &HandoverProof, tag: [u8; 16]) -> Option<Self> {
        let HandoverProof { transaction, spent } = proof;
        let next = self
            .after(transaction)
            .filter(|_| handover_payload(transaction).is_some_and(|it| it.ends_with(&tag)))?;
        let coins = [TxOut { value: *spent, script_pubkey: self.treasury_script() }];
        let leaf = TapLeafHash::from_script(&self.treasury_leaf().script, LeafVersion::TapScript);
        // Each signer can choose its own sighash type (BIP 341).
        let is_valid = |(key, element): &(&XOnlyPublicKey, &[u8])| {
            taproot::Signature::from_slice(element).is_ok_and(|it| {
                let mut cache = SighashCache::new(transaction);
                let hash = cache.taproot_script_spend_signature_hash(
                    0,
                    &Prevouts::All(&coins),
                    leaf,
                    it.sighash_type,
                );
                hash.is_ok_and(|hash| SECP.verify_schnorr(&it.signature, &hash.into(), key).is_ok())
            })
        };
        let signed = self
            .operators()
            .keys()
            .iter()
            .rev()
            .zip(&transaction.input[0].witness)
            .filter(is_valid);
        self.operators().is_met_by(signed.map(|(key, _)| key)).then_some(next)
    }

    /// Returns a peg that can also sweep those of `peg_ins` that pay to former operators, from the
    /// generation `oldest` on. `coins` has their outputs.
    #[must_use]
    pub fn with_former_peg_ins(
        &self,
        oldest: u32,
        peg_ins: &[PegIn],
        coins: &HashMap<OutPoint, Coin>,
    ) -> Self {
        let find = |peg_in: &PegIn| {
            let script = &coins.get(&peg_in.outpoint)?.output.script_pubkey;
            let mut open = self.generations().take_while(|it| it.generation >= oldest);
            let holder = open.find(|it| it.peg_in_script(&peg_in.terms) == *script)?;
            Some((peg_in.outpoint, holder.generation))
        };
        let peg_ins = if oldest < self.generation { peg_ins } else { &[] };
        let mut peg = self.clone();
        peg.peg_in_generations = peg_ins.iter().filter_map(find).collect();
        peg
    }

    /// The operators that sign for a peg-in: [former ones](Self::with_former_peg_ins), or else these.
    pub fn holder(&self, peg_in: &PegIn) -> &Self {
        let generation = self.peg_in_generations.get(&peg_in.outpoint);
        let holder =
            generation.and_then(|wanted| self.generations().find(|it| it.generation == *wanted));
        holder.unwrap_or(self)
    }
}

impl Policy<'_> {
    /// Checks a handover, and returns the transaction to sign.
    ///
    /// The reserve pays the cost, with at most half of its value. The caller must check that this
    /// operator has voted for the new operator set.
    ///
    /// # Errors
    /// Fails with the first broken rule.
    pub fn judge_handover(&self, handover: &Handover, tag: [u8; 16]) -> Result<Unsigned, Refusal> {
        let Handover { treasury, anchor, fee_rate, .. } = *handover;
        if handover.operators == *self.peg.operators() {
            return Err(Refusal::SameOperators);
        }
        check_treasury_and_anchor(
            &Sweep { treasury, anchor, ..self.empty_sweep(fee_rate) },
            self.facts,
        )?;
        check_fee_rate(fee_rate, self.min_fee_rate(), self.fee_rate_cap())?;
        let unsigned = handover.build(self.peg, tag)?;
        let found = saturating_sub(treasury.value, unsigned.transaction().output[0].value);
        let max = fraction(self.reserve(), 1, 2);
        if found > max { Err(Refusal::Subsidy { max, found }) } else { Ok(unsigned) }
    }

    /// The handover to `operators`; `None` while a sweep in the mempool is not yet due for a fee
    /// bump.
    ///
    /// # Errors
    /// Fails if the treasury does not suffice for the fee.
    pub fn plan_handover(
        &self,
        anchor: Anchor,
        operators: Group,
    ) -> Result<Option<Handover>, Refusal> {
        let Some(rate) = self.next_fee_rate() else { return Ok(None) };
        let rate = rate.min(self.fee_rate_cap()).max(self.min_proposed_fee_rate());
        let mut handover = Handover::new(self.facts.treasury, operators, anchor, rate);
        if let Some(unconfirmed_sweep) = self.unconfirmed {
            let weight = handover.build(self.peg, [0; 16])?.weight();
            handover.fee_rate = rate.max(unconfirmed_sweep.replacement_rate(weight));
        }
        Ok(Some(handover))
    }
}
