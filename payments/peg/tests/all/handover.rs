//! The treasury moves to other operators.

use bitcoin::{
    Amount, OutPoint, Transaction, TxOut,
    hashes::Hash as _,
    key::Secp256k1,
    sighash::{Prevouts, SighashCache, TapSighashType},
    taproot::{self, LeafVersion, TapLeafHash},
};
use warpline_peg::{
    Anchor, Coin, Facts, Group, Handover, HandoverProof, Limits, NotASweep, Peg, PegIn, Policy,
    RECLAIM_BLOCKS, Refusal, SignatureError, Sweep, Treasury, Unsigned,
};

use crate::{
    bitcoin_core::{pay, peg_in, start},
    members::{OWNER, anchor, facts, judge, key, peg, public, sat_per_vb, sign, terms, wallet},
};

const TAG: [u8; 16] = [9; 16];
const VALUE: Amount = Amount::from_sat(100_000);

fn group(threshold: usize, keys: &[u8]) -> Group {
    Group::new(threshold, keys.iter().copied().map(public).collect()).unwrap()
}

fn treasury() -> Treasury {
    Treasury::first(OutPoint::new(bitcoin::Txid::all_zeros(), 0), VALUE)
}

fn judged(peg: &Peg, facts: &Facts, operators: Group) -> Result<Unsigned, Refusal> {
    let handover = Handover::new(facts.treasury, operators, anchor(1), sat_per_vb(2));
    Policy::new(peg, facts, &Limits::default()).judge_handover(&handover, TAG)
}

/// Hands two of the keys 1 to 3 over to two of the keys 3 to 5.
fn signed() -> (Transaction, Vec<TxOut>) {
    let unsigned = judged(&peg(2, 3), &facts(treasury()), group(2, &[3, 4, 5])).unwrap();
    (sign(unsigned.clone(), [1, 2, 4, 5]), unsigned.spent().to_vec())
}

#[test]
fn a_handover_pays_no_peg_out_and_names_its_operators() {
    let (old, (transaction, spent)) = (peg(2, 3), signed());
    let settled = old.settle(&treasury(), &transaction, &spent).unwrap();
    assert_eq!((settled.treasury.sweep, settled.treasury.paid, settled.credits.len()), (1, 0, 0));
    assert_eq!((settled.anchor, Anchor::of(&transaction)), (anchor(1), Some(anchor(1))));
    let fee = sat_per_vb(2).fee_wu(transaction.weight()).unwrap();
    assert_eq!(settled.treasury.value, VALUE - fee - Amount::from_sat(3 * 330));
    let new = old.after(&transaction).unwrap();
    assert_eq!((new.generation(), new.operators()), (1, &group(2, &[3, 4, 5])));
    assert!(new.after(&transaction).is_none(), "a handover counts once");

    let mut diverted = transaction;
    diverted.output[0].script_pubkey = wallet(1);
    assert_eq!(old.settle(&treasury(), &diverted, &spent), Err(NotASweep::NoTreasury));
}

#[test]
fn old_operators_new_operators_and_each_newcomer_must_sign() {
    for (signers, expected, found) in
        [(&[1, 4, 5][..], 2, 1), (&[1, 3, 4], 2, 1), (&[1, 2, 4, 5], 3, 2)]
    {
        let mut unsigned = judged(&peg(2, 3), &facts(treasury()), group(3, &[3, 4, 5])).unwrap();
        signers.iter().for_each(|it| unsigned.add(public(*it), unsigned.sign(&key(*it))).unwrap());
        assert_eq!(
            unsigned.complete(),
            Err(SignatureError::Missing { expected, found }),
            "{signers:?}"
        );
    }
}

#[test]
fn only_the_reserve_pays_for_a_handover() {
    let poor = Facts { owed: VALUE - Amount::from_sat(2_000), ..facts(treasury()) };
    let refused = judged(&peg(2, 3), &poor, group(2, &[3, 4, 5])).unwrap_err();
    assert!(matches!(refused, Refusal::Subsidy { max, .. } if max.to_sat() == 1_000), "{refused}");
    let same = judged(&peg(2, 3), &facts(treasury()), group(2, &[1, 2, 3]));
    assert_eq!(same.unwrap_err(), Refusal::SameOperators);
}

#[test]
fn a_proof_needs_the_signatures_of_the_former_operators() {
    let (old, (transaction, spent)) = (peg(2, 3), signed());
    let verify = |transaction: &Transaction, spent, tag| {
        old.verify_handover(&HandoverProof::new(transaction.clone(), spent), tag)
            .map(|it| it.operators().clone())
    };
    assert_eq!(verify(&transaction, VALUE, TAG), Some(group(2, &[3, 4, 5])));
    assert_eq!(verify(&transaction, VALUE, [0; 16]), None, "another peg with the same keys");
    assert_eq!(verify(&transaction, VALUE * 2, TAG), None);

    // A signer can change the type of its own signature, and Bitcoin confirms that form.
    let leaf = TapLeafHash::from_script(
        transaction.input[0].witness.taproot_leaf_script().unwrap().script,
        LeafVersion::TapScript,
    );
    let (mut cache, kind) = (SighashCache::new(&transaction), TapSighashType::All);
    let hash =
        cache.taproot_script_spend_signature_hash(0, &Prevouts::All(&spent), leaf, kind).unwrap();
    let signature = Secp256k1::new().sign_schnorr_no_aux_rand(&hash.into(), &key(1));
    let (mut elements, mut changed) = (transaction.input[0].witness.to_vec(), transaction.clone());
    let own = old.operators().keys().iter().rev().position(|it| *it == public(1)).unwrap();
    elements[own] = taproot::Signature { signature, sighash_type: kind }.to_vec();
    changed.input[0].witness = elements.into();
    assert_eq!(verify(&changed, VALUE, TAG), Some(group(2, &[3, 4, 5])));

    let mut forged =
        judged(&old, &facts(treasury()), group(1, &[6])).unwrap().transaction().clone();
    assert_eq!(verify(&forged, VALUE, TAG), None, "no signatures");
    forged.input[0].witness = transaction.input[0].witness.clone();
    assert_eq!(verify(&forged, VALUE, TAG), None, "the signatures of another handover");
    let mut elements = transaction.input[0].witness.to_vec();
    elements.iter_mut().find(|it| it.len() == 64).unwrap().clear();
    let mut weak = transaction;
    weak.input[0].witness = elements.into();
    assert_eq!(verify(&weak, VALUE, TAG), None, "one signature");
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn old_addresses_work_after_a_handover_and_stay_reclaimable() {
    let (node, old) = (start(), peg(2, 3));
    let first = Treasury::first(pay(&node, &old.treasury_address(), VALUE), VALUE);
    node.mine(1);
    let unsigned = judged(&old, &facts(first), group(3, &[3, 4, 5, 6])).unwrap();
    let handover = sign(unsigned.clone(), [1, 2, 4, 5, 6]);
    node.send(&handover).unwrap();
    let treasury = old.settle(&first, &handover, unsigned.spent()).unwrap().treasury;
    let new = old.after(&handover).unwrap();

    let pegs = [&old, &new, &old];
    let peg_ins: Vec<PegIn> =
        (1..).zip(pegs).map(|(user, peg)| peg_in(&node, peg, terms(user), VALUE)).collect();
    node.mine(1);
    let coin = |(it, peg): (&PegIn, &Peg)| {
        let output =
            TxOut { value: it.value, script_pubkey: peg.address(&it.terms).script_pubkey() };
        (it.outpoint, Coin { output, height: node.height() })
    };
    let seen = Facts {
        height: node.height(),
        coins: peg_ins.iter().zip(pegs).map(coin).collect(),
        ..facts(treasury)
    };
    let sweep = Sweep {
        treasury,
        peg_ins: peg_ins[..2].to_vec(),
        peg_outs: vec![],
        anchor: anchor(1),
        fee_rate: sat_per_vb(2),
    };
    let from = |oldest| {
        judge(
            &sweep,
            &new.with_former_peg_ins(oldest, &peg_ins, &seen.coins),
            &seen,
            &Limits::default(),
        )
    };
    assert!(matches!(from(1), Err(Refusal::Terms { .. })), "the old address has expired");
    let unsigned = from(0).unwrap();
    let transaction = sign(unsigned.clone(), [1, 3, 4, 6]);
    node.send(&transaction).unwrap();
    let credits = new.settle(&treasury, &transaction, unsigned.spent()).unwrap().credits;
    assert_eq!(credits.iter().map(|it| it.recipient[0]).collect::<Vec<_>>(), [1, 2]);

    (0..4).for_each(|_| node.mine(u32::from(RECLAIM_BLOCKS) / 4));
    node.send(&sign(old.reclaim(&peg_ins[2], wallet(1), sat_per_vb(2)).unwrap(), [OWNER])).unwrap();
}
