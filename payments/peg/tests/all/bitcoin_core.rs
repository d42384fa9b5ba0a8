//! Bitcoin Core accepts the transactions, and refuses what must be impossible.

use std::{env, path::PathBuf};

use bitcoin::{Address, Amount, OutPoint, ScriptBuf, TxOut};
use warpline_peg::{
    Coin, EMERGENCY_BLOCKS, Facts, Limits, Peg, PegIn, PegOut, RECLAIM_BLOCKS, Settlement, Signers,
    Sweep, Terms, Treasury,
};
use warpline_regtest::Regtest;

use crate::members::{
    OWNER, anchor, emergency_signers, facts, judge, peg, sat_per_vb, sign, terms, wallet,
};

const BITCOIN: Amount = Amount::ONE_BTC;

pub(crate) fn start() -> Regtest {
    warpline_harness::set_deadline();
    let program = env::var_os("BITCOIND_EXE").expect("set BITCOIND_EXE=$(dev/install-bitcoind)");
    Regtest::start_core(&PathBuf::from(program)).unwrap()
}

/// Pays to an address. The payment is the first output.
pub(crate) fn pay(node: &Regtest, to: &Address, value: Amount) -> OutPoint {
    OutPoint::new(node.pay(to, value), 0)
}

pub(crate) fn peg_in(node: &Regtest, peg: &Peg, terms: Terms, value: Amount) -> PegIn {
    PegIn { outpoint: pay(node, &peg.address(&terms), value), value, terms }
}

/// The facts of an operator whose node has `peg_ins` in its newest block.
fn seen(node: &Regtest, peg: &Peg, treasury: Treasury, peg_ins: &[PegIn]) -> Facts {
    let height = node.height();
    let coins = peg_ins.iter().map(|it| {
        let script_pubkey = peg.address(&it.terms).script_pubkey();
        (it.outpoint, Coin { output: TxOut { value: it.value, script_pubkey }, height })
    });
    Facts { height, coins: coins.collect(), ..facts(treasury) }
}

/// Judges, signs, sends and confirms a sweep.
fn run(node: &Regtest, peg: &Peg, sweep: &Sweep, facts: &Facts, signers: &[u8]) -> Settlement {
    let unsigned = judge(sweep, peg, facts, &Limits::default()).unwrap();
    let transaction = sign(unsigned.clone(), signers.iter().copied());
    assert_eq!(transaction.weight(), unsigned.weight());
    node.send(&transaction).unwrap();
    node.mine(1);
    assert!(node.is_pool_empty());
    peg.settle(&sweep.treasury, &transaction, unsigned.spent()).unwrap()
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn bitcoin_goes_in_and_out() {
    let node = start();
    let peg = peg(3, 5);
    let value = BITCOIN / 1_000;
    let treasury = Treasury::first(pay(&node, &peg.treasury_address(), value), value);
    let peg_ins = [1, 2].map(|user| peg_in(&node, &peg, terms(user), BITCOIN / 10 * user.into()));
    node.mine(1);

    let mut sweep = Sweep {
        treasury,
        peg_ins: peg_ins.to_vec(),
        peg_outs: vec![],
        anchor: anchor(1),
        fee_rate: sat_per_vb(2),
    };
    let first = run(&node, &peg, &sweep, &seen(&node, &peg, treasury, &peg_ins), &[1, 3, 5]);
    let credited: Amount = first.credits.iter().map(|it| it.amount).sum();
    assert_eq!(first.credits.iter().map(|it| it.recipient).collect::<Vec<_>>(), [[1; 20], [2; 20]]);
    assert!(credited > BITCOIN / 10 * 3 - Amount::from_sat(2_000));
    assert!(first.treasury.value > credited);

    let peg_out =
        PegOut { script: wallet(50), amount: BITCOIN / 20, max_fee: Amount::from_sat(5_000) };
    (sweep.treasury, sweep.peg_ins, sweep.peg_outs) = (first.treasury, vec![], vec![peg_out]);
    let mut facts = seen(&node, &peg, first.treasury, &[]);
    (facts.peg_outs, facts.owed) = (sweep.peg_outs.clone(), credited);

    // A sweep with a higher fee replaces a waiting one.
    let cheap = sign(judge(&sweep, &peg, &facts, &Limits::default()).unwrap(), [1, 2, 3]);
    node.send(&cheap).unwrap();
    sweep.fee_rate = sat_per_vb(4);
    let second = run(&node, &peg, &sweep, &facts, &[2, 3, 4]);
    assert!(node.send(&cheap).is_err(), "both sweeps have the same number");
    assert_eq!((second.treasury.sweep, second.treasury.paid), (2, 1));
    let address = Address::from_script(&wallet(50), bitcoin::Network::Regtest).unwrap();
    let received = node.coins_at(&address);
    assert!(received < BITCOIN / 20 && received > BITCOIN / 20 - Amount::from_sat(2_000));
    assert_eq!(node.coins_at(&peg.treasury_address()), second.treasury.value);
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn groups_of_all_sizes_can_sign() {
    let node = start();
    for (k, n) in [(1, 1), (2, 3), (8, 11), (32, 32)] {
        let peg = peg(k, n);
        let treasury = Treasury::first(pay(&node, &peg.treasury_address(), BITCOIN), BITCOIN);
        let peg_ins = [peg_in(&node, &peg, terms(1), BITCOIN)];
        node.mine(1);
        let sweep = Sweep {
            treasury,
            peg_ins: peg_ins.to_vec(),
            peg_outs: vec![],
            anchor: anchor(1),
            fee_rate: sat_per_vb(2),
        };
        let signers: Vec<u8> = (1..=n).rev().take(k).collect();
        let unsigned = sweep.build(&peg).unwrap();
        let mut incomplete = sign(unsigned, signers.iter().copied());
        let mut witness = incomplete.input[1].witness.to_vec();
        let signature = witness.iter_mut().find(|it| it.len() == 64).unwrap();
        signature.clear();
        incomplete.input[1].witness = witness.into();
        let refusal = node.send(&incomplete).unwrap_err();
        assert!(refusal.contains("script-verify-flag"), "{refusal}");
        run(&node, &peg, &sweep, &seen(&node, &peg, treasury, &peg_ins), &signers);
    }
}

#[test]
#[ignore = "needs Bitcoin Core"]
fn owners_and_emergency_keys_must_wait() {
    let node = start();
    let peg = peg(2, 3);
    let treasury = Treasury::first(pay(&node, &peg.treasury_address(), BITCOIN), BITCOIN);
    let peg_in = peg_in(&node, &peg, terms(1), BITCOIN);
    node.mine(1);

    let reclaim = peg.reclaim(&peg_in, wallet(60), sat_per_vb(2)).unwrap();
    let payment = |script: ScriptBuf| TxOut { value: BITCOIN / 4, script_pubkey: script };
    let payments = vec![payment(wallet(70)), payment(wallet(71))];
    let emergency = peg.payout(Signers::Emergency, &treasury, &payments, wallet(72), sat_per_vb(2));
    let emergency = emergency.unwrap().remove(0);
    let exits = [
        (sign(reclaim, [OWNER]), u32::from(RECLAIM_BLOCKS)),
        (sign(emergency, emergency_signers()), u32::from(EMERGENCY_BLOCKS)),
    ];
    let mut confirmations = 1;
    for (transaction, blocks) in exits {
        while confirmations < blocks - 1 {
            let more = (blocks - 1 - confirmations).min(500);
            node.mine(more);
            confirmations += more;
        }
        assert_eq!(node.send(&transaction).unwrap_err(), "non-BIP68-final");
        node.mine(1);
        confirmations += 1;
        node.send(&transaction).unwrap();
    }
    node.mine(1);
    assert!(node.is_pool_empty());
}
