//! The time to judge, sign and settle a sweep of 200 peg-ins and 500 peg-outs with five operators.
//!
//! `cargo bench -p warpline-peg` takes two seconds.

#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark may panic and print")]

use std::time::Instant;

use bitcoin::{
    Amount, FeeRate, Network, OutPoint, TxOut, Txid,
    hashes::Hash as _,
    key::{Keypair, Secp256k1},
};
use warpline_peg::{
    Anchor, Coin, Facts, Group, Limits, Peg, PegIn, PegOut, Policy, Sweep, Terms, Treasury, Version,
};

const PEG_INS: u8 = 200;
const PEG_OUTS: usize = 500;
const OPERATORS: u8 = 5;

/// Runs `work` several times, and prints the median duration.
fn time<T>(name: &str, mut work: impl FnMut() -> T) -> T {
    let mut times: Vec<_> = (0..9)
        .map(|_| {
            let start = Instant::now();
            let result = work();
            (start.elapsed(), result)
        })
        .collect();
    times.sort_unstable_by_key(|(time, _)| *time);
    let (median, result) = times.swap_remove(times.len() / 2);
    println!("{name:<40} {:7.1} ms", median.as_secs_f64() * 1_000.0);
    result
}

fn main() {
    let secp = Secp256k1::new();
    let key = |byte: u8| Keypair::from_seckey_slice(&secp, &[byte; 32]).unwrap();
    let public = |byte: u8| key(byte).x_only_public_key().0;
    let operators = Group::new(3, (1..=OPERATORS).map(public).collect()).unwrap();
    let peg = Peg::new(
        operators,
        Group::new(1, vec![public(9)]).unwrap(),
        Network::Regtest,
        Version::V2.rules(),
    );

    let coin = |byte: u8| OutPoint::new(Txid::from_byte_array([byte; 32]), 0);
    let treasury = Treasury::first(coin(255), Amount::ONE_BTC);
    let peg_in = |byte| PegIn {
        outpoint: coin(byte),
        value: Amount::from_sat(100_000),
        terms: Terms { recipient: [byte; 20], owner: public(10) },
    };
    let peg_ins: Vec<_> = (1..=PEG_INS).map(peg_in).collect();
    let peg_out = PegOut {
        script: peg.treasury_address().script_pubkey(),
        amount: Amount::from_sat(50_000),
        max_fee: Amount::from_sat(2_000),
    };
    let peg_outs = vec![peg_out; PEG_OUTS];
    let anchor = Anchor { block: 1, hash: [0; 32] };
    let coins = peg_ins.iter().map(|it| {
        let script_pubkey = peg.address(&it.terms).script_pubkey();
        (it.outpoint, Coin { output: TxOut { value: it.value, script_pubkey }, height: 1 })
    });
    let fee_rate = FeeRate::from_sat_per_vb_u32(5);
    let facts = Facts {
        height: 1,
        treasury,
        coins: coins.collect(),
        blocks: vec![anchor],
        peg_outs: peg_outs.clone(),
        owed: Amount::from_sat(50_000_000),
        paid_recently: Amount::ZERO,
        lowest_fee_rate: FeeRate::BROADCAST_MIN,
        usual_fee_rate: fee_rate,
    };
    let sweep = Sweep { treasury, peg_ins, peg_outs, anchor, fee_rate };

    let limits = Limits::default();
    let judge = || Policy::new(&peg, &facts, &limits).judge(&sweep).unwrap();
    let unsigned = time("one operator judges", judge);
    time("one operator signs", || unsigned.sign(&key(1)));
    let sign = || {
        let mut collected = unsigned.clone();
        for byte in 1..=OPERATORS {
            collected.add(public(byte), judge().sign(&key(byte))).unwrap();
        }
        collected.complete().unwrap()
    };
    let transaction = time("five judge and sign, all are checked", sign);
    time("the chain computes the credits", || {
        peg.settle(&treasury, &transaction, unsigned.spent()).unwrap()
    });
    println!("{PEG_INS} peg-ins, {PEG_OUTS} peg-outs: {} vB", transaction.vsize());
}
