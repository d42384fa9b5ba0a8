//! Operators refuse hostile plans and say why, and hostile inputs give no credit.

use bitcoin::{Amount, OutPoint, ScriptBuf, Transaction, TxOut, Txid, Witness, hashes::Hash as _};
use warpline_peg::{
    Coin, Facts, Group, GroupError, Limits, NotASweep, Peg, PegIn, PegOut, SignatureError, Signers,
    Sweep, Terms, Treasury,
};

use crate::members::{
    OWNER, anchor, facts, judge, key, peg, public, sat_per_vb, sign, terms, wallet,
};

const HEIGHT: u32 = 1_000;

fn sat(sat: u64) -> Amount {
    Amount::from_sat(sat)
}

fn output(number: u8) -> OutPoint {
    OutPoint::new(Txid::from_byte_array([number; 32]), 0)
}

fn peg_in(number: u8, value: Amount) -> PegIn {
    PegIn { outpoint: output(number), value, terms: terms(number) }
}

fn peg_out(number: u8, amount: u64) -> PegOut {
    PegOut { script: wallet(number), amount: sat(amount), max_fee: sat(3_000) }
}

/// An honest sweep with two peg-ins and two peg-outs, and the facts about it.
fn honest(peg: &Peg) -> (Sweep, Facts) {
    let treasury = Treasury { sweep: 7, outpoint: output(99), value: sat(5_000_000), paid: 3 };
    let peg_ins = vec![peg_in(1, sat(400_000)), peg_in(2, sat(600_000))];
    let peg_outs = vec![peg_out(50, 100_000), peg_out(51, 200_000)];
    let coin = |it: &PegIn| {
        let script_pubkey = peg.address(&it.terms).script_pubkey();
        (
            it.outpoint,
            Coin { output: TxOut { value: it.value, script_pubkey }, height: HEIGHT - 10 },
        )
    };
    let facts = Facts {
        height: HEIGHT,
        coins: peg_ins.iter().map(coin).collect(),
        peg_outs: peg_outs.clone(),
        owed: sat(4_900_000),
        ..facts(treasury)
    };
    let fee_rate = sat_per_vb(10);
    (Sweep { treasury, peg_ins, peg_outs, anchor: anchor(1), fee_rate }, facts)
}

/// Changes the honest sweep or the facts, and expects a refusal.
#[track_caller]
fn refused(change: impl FnOnce(&mut Sweep, &mut Facts), expected: &str) {
    let peg = peg(2, 3);
    let (mut sweep, mut facts) = honest(&peg);
    change(&mut sweep, &mut facts);
    let refusal = judge(&sweep, &peg, &facts, &Limits::default()).unwrap_err().to_string();
    assert!(refusal.contains(expected), "{refusal}");
}

#[test]
fn an_honest_sweep_is_signed() {
    let peg = peg(2, 3);
    let (sweep, facts) = honest(&peg);
    let unsigned = judge(&sweep, &peg, &facts, &Limits::default()).unwrap();
    assert_eq!(unsigned.transaction(), sweep.build(&peg).unwrap().transaction());
    assert_eq!(sweep.paid_by_reserve(&peg).unwrap(), Amount::ZERO);
}

#[test]
fn changed_peg_outs_are_refused() {
    refused(|sweep, _| drop(sweep.peg_outs.pop()), "peg-out 1 is missing: 0.00200000 BTC");
    refused(|sweep, _| sweep.peg_outs.push(peg_out(52, 9_000)), "has not accepted peg-out 2");
    refused(|sweep, _| sweep.peg_outs[0].amount += sat(1), "peg-out 0 must be 0.00100000 BTC to");
    refused(|sweep, _| sweep.peg_outs[1].script = wallet(66), "peg-out 1 must be");
    refused(|sweep, _| sweep.peg_outs[1].max_fee = sat(9_000), "peg-out 1 must be");
    refused(|sweep, _| sweep.peg_outs.swap(0, 1), "peg-out 0 must be");
}

/// Such peg-outs would keep the whole sweep from being confirmed.
#[test]
fn peg_outs_that_bitcoin_nodes_refuse_are_not_accepted() {
    let accept = |peg_out: PegOut| {
        move |sweep: &mut Sweep, facts: &mut Facts| {
            sweep.peg_outs.push(peg_out);
            facts.peg_outs.clone_from(&sweep.peg_outs);
        }
    };
    refused(accept(peg_out(52, 3_329)), "must be at least 0.00003330 BTC with its fee");
    let script = ScriptBuf::new_op_return([0; 4]);
    refused(accept(PegOut { script, ..peg_out(52, 9_000) }), "pays to a script that is no address");
    let max_fee = Amount::MAX;
    refused(accept(PegOut { max_fee, ..peg_out(52, 9_000) }), "above 21 million bitcoin");
}

#[test]
fn wrong_treasuries_and_anchors_are_refused() {
    refused(|sweep, _| sweep.treasury.outpoint = output(98), "but the newest is 7 at 6363");
    refused(|sweep, _| sweep.treasury.paid = 4, "the sweep spends treasury 7");
    refused(|sweep, _| sweep.anchor.block = 2, "block 2 of the anchor is unknown here or too old");
    refused(|sweep, _| sweep.anchor.hash = [0; 32], "block 1 of the anchor is unknown");
}

/// Gives the first peg-in another value, also on Bitcoin.
fn resize(value: Amount) -> impl FnOnce(&mut Sweep, &mut Facts) {
    move |sweep, facts| {
        sweep.peg_ins[0].value = value;
        facts.coins.get_mut(&output(1)).unwrap().output.value = value;
    }
}

#[test]
fn doubtful_peg_ins_are_refused() {
    refused(|sweep, _| sweep.peg_ins.push(sweep.peg_ins[0]), "occurs twice");
    refused(|sweep, _| sweep.peg_ins[0].outpoint = sweep.treasury.outpoint, "occurs twice");
    refused(|_, facts| drop(facts.coins.remove(&output(1))), "is not an unspent output in a block");
    refused(|sweep, _| sweep.peg_ins[0].value += sat(1), "is worth 0.00400000 BTC, not 0.00400001");
    refused(|sweep, _| sweep.peg_ins[0].value = Amount::MAX, "above 21 million bitcoin");
    refused(|sweep, _| sweep.peg_ins[0].terms.recipient = [66; 20], "but its script is");
    refused(|sweep, _| sweep.peg_ins[0].terms.owner = public(66), "but its script is");
    refused(|_, facts| facts.height += 2_016, "can take the peg-in");
    // The peg-in is 1,872 blocks old, so 144 are left until its owner can spend it.
    let (peg, limits) = (peg(2, 3), Limits::default());
    let (sweep, mut facts) = honest(&peg);
    facts.height = HEIGHT - 10 + 2_016 - 144;
    assert!(judge(&sweep, &peg, &facts, &limits).is_ok());
    facts.height += 1;
    assert!(judge(&sweep, &peg, &facts, &limits).is_err());
    refused(resize(sat(19_999)), "must be between 0.00020000 BTC and 1 BTC, found 0.00019999");
    refused(resize(Amount::ONE_BTC + sat(1)), "must be between 0.00020000 BTC and 1 BTC");
}

#[test]
fn sums_and_fees_have_limits() {
    refused(|sweep, _| sweep.fee_rate = sat_per_vb(1), "between 300 and 7500 sat/kwu, found 250");
    refused(|sweep, _| sweep.fee_rate = sat_per_vb(31), "found 7750");
    refused(
        |sweep, facts| {
            facts.usual_fee_rate = sat_per_vb(200);
            sweep.fee_rate = sat_per_vb(301);
        },
        "between 300 and 75000 sat/kwu, found 75250",
    );
    let small = |sweep: &mut Sweep, facts: &mut Facts| {
        resize(sat(20_000))(sweep, facts);
        sweep.fee_rate = sat_per_vb(30);
    };
    refused(small, "at most 0.00004000 BTC: wait for lower fees");
    refused(|_, facts| facts.owed = sat(5_000_010), "add bitcoin to the reserve");
    refused(|_, facts| facts.paid_recently = Amount::ONE_BTC, "look for a theft");
    let full = |sweep: &mut Sweep, facts: &mut Facts| {
        sweep.treasury.value = Amount::from_int_btc(10);
        facts.treasury = sweep.treasury;
    };
    refused(full, "at most 10 BTC: leave peg-ins out");
}

#[test]
fn signatures_are_checked_one_by_one() {
    let peg = peg(2, 3);
    let (mut sweep, _) = honest(&peg);
    let mut unsigned = sweep.build(&peg).unwrap();
    sweep.fee_rate = sat_per_vb(11);
    let other = sweep.build(&peg).unwrap();
    let signer = public(1);
    let wrong = SignatureError::Wrong { signer, input: 0 };
    assert_eq!(unsigned.add(signer, other.sign(&key(1))), Err(wrong));
    assert_eq!(unsigned.add(signer, unsigned.sign(&key(2))), Err(wrong));
    let missing = SignatureError::Count { signer, expected: 3, found: 0 };
    assert_eq!(unsigned.add(signer, vec![]), Err(missing));
    let outsider = public(OWNER);
    let refusal = unsigned.add(outsider, unsigned.sign(&key(OWNER)));
    assert_eq!(refusal, Err(SignatureError::NotASigner(outsider)));
    for _ in 0..2 {
        unsigned.add(signer, unsigned.sign(&key(1))).unwrap();
        let missing = SignatureError::Missing { expected: 2, found: 1 };
        assert_eq!(unsigned.complete(), Err(missing));
    }
    unsigned.add(public(2), unsigned.sign(&key(2))).unwrap();
    unsigned.add(public(3), unsigned.sign(&key(3))).unwrap();
    assert_eq!(unsigned.complete().unwrap().weight(), unsigned.weight());
}

#[test]
fn the_predicted_weight_is_exact_for_every_size_of_group() {
    // From 253 inputs or outputs on, their number takes three bytes.
    for (keys, payments) in (1..=32).map(|keys| (keys, 1)).chain([(1, 251), (1, 252)]) {
        let (value, terms) = (Amount::from_sat(50_000), terms(1));
        let output = |vout| OutPoint { vout, ..OutPoint::null() };
        let peg_in = |vout| PegIn { outpoint: output(vout), value, terms };
        let peg_out = PegOut { script: wallet(1), amount: value, max_fee: Amount::ZERO };
        let sweep = Sweep {
            treasury: Treasury::first(output(0), Amount::ONE_BTC),
            peg_ins: (1..=payments).map(peg_in).collect(),
            peg_outs: (1..=payments).map(|_| peg_out.clone()).collect(),
            anchor: anchor(1),
            fee_rate: sat_per_vb(1),
        };
        let threshold: u8 = keys / 2 + 1;
        let unsigned = sweep.build(&peg(threshold.into(), keys)).unwrap();
        let predicted = unsigned.weight();
        assert_eq!(sign(unsigned, 1..=threshold).weight(), predicted);
    }
}

#[test]
fn impossible_groups_are_refused() {
    let keys = vec![public(1), public(2)];
    let refusal = GroupError::Threshold { threshold: 3, keys: 2 };
    assert_eq!(Group::new(3, keys.clone()), Err(refusal));
    assert!(Group::new(0, keys.clone()).is_err());
    assert_eq!(Group::new(2, [&keys[..], &keys[..1]].concat()), Err(GroupError::Repeated(keys[0])));
    assert_eq!(
        Group::new(1, (1..=33).map(public).collect()),
        Err(GroupError::TooMany { found: 33 })
    );
    let reversed = keys.iter().rev().copied().collect();
    assert_eq!(Group::new(2, keys), Group::new(2, reversed));
}

/// A signed sweep with what it spends.
fn signed(peg: &Peg) -> (Treasury, Transaction, Vec<TxOut>) {
    let (sweep, _) = honest(peg);
    let unsigned = sweep.build(peg).unwrap();
    (sweep.treasury, sign(unsigned.clone(), [1, 2]), unsigned.spent().to_vec())
}

/// The recipients of the credits after a change of the first peg-in.
fn recipients(change: impl FnOnce(&mut Witness, &mut ScriptBuf)) -> Vec<[u8; 20]> {
    let peg = peg(2, 3);
    let (treasury, mut transaction, mut spent) = signed(&peg);
    change(&mut transaction.input[1].witness, &mut spent[1].script_pubkey);
    let settled = peg.settle(&treasury, &transaction, &spent).unwrap();
    assert_eq!(settled.treasury.value, transaction.output[0].value);
    settled.credits.iter().map(|it| it.recipient).collect()
}

#[test]
fn foreign_inputs_give_no_credit() {
    assert_eq!(recipients(|_, _| {}), [[1; 20], [2; 20]]);

    // Operators 1 and 2 take part in another peg too.
    let (_, transaction, spent) = signed(&self::peg(2, 4));
    let to_others = |witness: &mut Witness, script: &mut ScriptBuf| {
        *witness = transaction.input[1].witness.clone();
        script.clone_from(&spent[1].script_pubkey);
    };
    assert_eq!(recipients(to_others), [[2; 20]], "the leaf of other operators");
    let elsewhere = |_: &mut Witness, script: &mut ScriptBuf| *script = wallet(66);
    assert_eq!(recipients(elsewhere), [[2; 20]], "an output that does not contain the leaf");
    let older = |_: &mut Witness, script: &mut ScriptBuf| *script = script.to_p2wsh();
    assert_eq!(recipients(older), [[2; 20]], "an output that is not taproot");
    let by_key =
        |witness: &mut Witness, _: &mut ScriptBuf| *witness = Witness::from_slice(&[[0; 64]]);
    assert_eq!(recipients(by_key), [[2; 20]], "a single signature");
    let renamed = |witness: &mut Witness, _: &mut ScriptBuf| {
        let mut elements = witness.to_vec();
        let script = elements.len() - 2;
        elements[script][1..21].fill(66);
        *witness = elements.into();
    };
    assert_eq!(recipients(renamed), [[2; 20]], "another recipient than that in the output");
}

#[test]
fn only_the_next_sweep_counts() {
    let peg = peg(2, 3);
    let (treasury, transaction, spent) = signed(&peg);
    let settle = |treasury: &Treasury, transaction: &Transaction, spent: &[TxOut]| {
        peg.settle(treasury, transaction, spent).unwrap_err()
    };
    let next = peg.settle(&treasury, &transaction, &spent).unwrap().treasury;
    assert_eq!((next.sweep, next.paid), (8, 5));
    let expected = next.outpoint;
    assert_eq!(settle(&next, &transaction, &spent), NotASweep::OtherTreasury { expected });
    let refusal = NotASweep::SpentOutputs { expected: 3, found: 2 };
    assert_eq!(settle(&treasury, &transaction, &spent[..2]), refusal);
    let later = Treasury { sweep: 8, ..treasury };
    assert_eq!(settle(&later, &transaction, &spent), NotASweep::NoAnchor { expected: 9 });

    let changed = |change: fn(&mut Transaction)| {
        let mut transaction = transaction.clone();
        change(&mut transaction);
        settle(&treasury, &transaction, &spent)
    };
    assert_eq!(changed(|it| it.output.truncate(1)), NotASweep::NoTreasury);
    assert_eq!(changed(|it| it.output.swap(0, 2)), NotASweep::NoTreasury);
    assert_eq!(changed(|it| it.input[2] = it.input[1].clone()), NotASweep::Invalid);
    assert_eq!(changed(|it| it.output[0].value += Amount::ONE_BTC), NotASweep::Invalid);
    let emergency = peg.payout(Signers::Emergency, &treasury, &[], wallet(60), sat_per_vb(2));
    let emergency = emergency.unwrap().remove(0);
    let refusal = settle(&treasury, emergency.transaction(), emergency.spent());
    assert_eq!(refusal, NotASweep::NoTreasury);
}

#[test]
fn a_peg_in_for_the_reserve_gives_no_credit() {
    let peg = peg(2, 3);
    let (mut sweep, _) = honest(&peg);
    sweep.peg_ins[0].terms.recipient = Terms::RESERVE;
    let unsigned = sweep.build(&peg).unwrap();
    let transaction = sign(unsigned.clone(), [1, 2]);
    let settled = peg.settle(&sweep.treasury, &transaction, unsigned.spent()).unwrap();
    assert_eq!(settled.credits.len(), 1);
}
