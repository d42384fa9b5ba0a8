//! Payments go on with high fees, other estimates and descendants.

use axum::{Json, Router, http::StatusCode, routing::post};
use bitcoin::{
    Address, FeeRate, Network, OutPoint, Script, Transaction, TxIn, TxOut, Witness,
    absolute::LockTime, transaction::Version,
};
use serde_json::json;
use warpline_bitcoind::MempoolEntry;
use warpline_federation::{Peers, Wait};
use warpline_peg::{PegIn, Refusal, Sweep};
use warpline_regtest::Regtest;
use warpline_testkit::harness::serve;

use crate::world::{CONFIRMATIONS, World, account, key, public, sat};

/// The script `OP_2`, which needs no signature. The miner has `OP_1`.
const ANYONE: [u8; 1] = [0x52];

pub(crate) fn wallet() -> Address {
    Address::p2wsh(Script::from_bytes(&ANYONE), Network::Regtest)
}

const fn rate(sat_per_vb: u32) -> FeeRate {
    FeeRate::from_sat_per_vb_u32(sat_per_vb)
}

pub(crate) async fn fund(world: &World) {
    world.peg_in(account(61).address, sat(2_000_000)).await;
    world.bitcoin.mine(1);
    assert!(world.sweep(0).await);
    world.bitcoin.mine(CONFIRMATIONS);
    world.has(account(61).address, world.credits().await.1).await;
}

/// Lets the first operator send a sweep.
async fn sweep(world: &World) -> MempoolEntry {
    let (id, node) = (world.try_sweep(0).await.unwrap().unwrap(), world.bitcoind());
    let treasury = node.transactions(&[id]).unwrap()[0].input[0].previous_output;
    node.mempool_spender(treasury).unwrap().unwrap()
}

/// Spends the first peg-out of a waiting sweep, and lets three blocks leave both out.
fn pin(world: &World, sweep: &Transaction, fee: u64) {
    let input = vec![TxIn {
        previous_output: OutPoint::new(sweep.compute_txid(), 2),
        witness: Witness::from_slice(&[ANYONE]),
        ..TxIn::default()
    }];
    let output = vec![TxOut { value: sweep.output[2].value - sat(fee), ..sweep.output[2].clone() }];
    let child = Transaction { version: Version::TWO, lock_time: LockTime::ZERO, input, output };
    world.bitcoin.send(&child).unwrap();
    world.bitcoin.mine_empty(3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_pays_for_a_child_up_to_the_highest_fee() {
    let world = World::new(2, 2).await;
    fund(&world).await;
    world.withdraw(61, &wallet(), sat(200_000), sat(10_000)).await;
    assert!(world.accept(0).await);
    let first = sweep(&world).await;
    pin(&world, &first.transaction, 8_000);
    let second = sweep(&world).await;
    assert!((sat(8_001)..sat(8_300)).contains(&(second.fee - first.fee)), "{}", second.fee);
    assert_eq!(
        second.transaction.output[0], first.transaction.output[0],
        "the reserve pays nothing"
    );
    pin(&world, &second.transaction, 100_000);
    assert!(!world.sweep(0).await);
    world.bitcoin.mine(1);
    assert_eq!(world.bitcoin.coins_at(&wallet()), sat(100_000) - second.fee);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_payment_to_the_treasury_joins_the_reserve() {
    let world = World::new(2, 2).await;
    let before = world.operators[0].quote().unwrap().reserve_sat;
    world.bitcoin.pay(&world.peg.treasury_address(), sat(700_000));
    world.bitcoin.mine(1);
    let fee = sweep(&world).await.fee.to_sat();
    world.bitcoin.mine(1);
    assert_eq!(world.operators[1].quote().unwrap().reserve_sat, before + 700_000 - fee);
    assert!(!world.sweep(1).await);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn at_high_fees_the_quoted_fee_suffices_and_the_reserve_pays_nothing() {
    let world = World::on(Regtest::simulate().await.unwrap(), 2, 2).await;
    fund(&world).await;
    world.bitcoin.report_fee_rates(rate(400), None).unwrap();
    let operator = &world.operators[0];
    let quote = operator.quote().unwrap();
    let needed_sat = quote.withdrawal_fee_sat;
    world.withdraw(61, &wallet(), sat(500_000), sat(5_000)).await;
    assert!(!world.accept(0).await);
    assert_eq!(operator.why_request_waits(0).unwrap(), Some(Wait::Fee { needed_sat }));

    world.withdraw(61, &wallet(), sat(500_000), sat(needed_sat)).await;
    assert_eq!(operator.why_request_waits(1).unwrap(), Some(Wait::Turn));
    assert!(world.accept(0).await);
    assert!(world.sweep(1).await);
    world.bitcoin.mine(1);
    assert_eq!(world.bitcoin.coins_at(&wallet()), sat(500_000 - needed_sat));
    assert_eq!(operator.quote().unwrap().reserve_sat, quote.reserve_sat);

    let terms = world.terms(account(61).address);
    let deposit = |value| {
        let outpoint = OutPoint::new(world.bitcoin.pay(&world.peg.address(&terms), value), 0);
        world.bitcoin.mine(1);
        operator.why_deposit_waits(&PegIn { outpoint, value, terms }).unwrap()
    };
    assert!(matches!(deposit(sat(quote.min_deposit_sat - 1)), Wait::Expensive { .. }));
    assert_eq!(deposit(sat(quote.min_deposit_sat)), Wait::Turn);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposer_meets_an_operator_with_another_estimate() {
    let mut world = World::on(Regtest::simulate().await.unwrap(), 2, 2).await;
    world.bitcoin.report_fee_rates(rate(4), Some(rate(50))).unwrap();
    let peg = world.peg.clone();
    let sign = async move |body: String| {
        let sweep: Sweep = serde_json::from_str(&body).unwrap();
        if sweep.fee_rate > rate(6) {
            let refusal = Refusal::FeeRate { min: rate(1), max: rate(6), found: sweep.fee_rate };
            let body = json!({
                "error": refusal.to_string(),
                "code": "fee_rate",
                "min_sat_per_kwu": rate(1).to_sat_per_kwu(),
                "max_sat_per_kwu": rate(6).to_sat_per_kwu(),
            });
            return Err((StatusCode::CONFLICT, Json(body)));
        }
        let signatures = sweep.build(&peg).unwrap().sign(&key(2));
        Ok(Json(json!({ "operator": public(2), "signatures": signatures })))
    };
    world.peers[0] = Peers::new(vec![serve!(Router::new().route("/sweeps", post(sign)))]);
    world.peg_in(account(61).address, sat(500_000)).await;
    world.bitcoin.mine(1);
    let sent = sweep(&world).await;
    assert_eq!(sent.fee, rate(6) * sent.transaction.weight());
    world.stop().await;
}
