//! What users and operators do.

use std::{path::Path, sync::Arc};

use alloy_consensus::Header;
use bitcoin::{Amount, OutPoint};
use tokio::process::Command;
use warpline_federation::{Notice, OperatorError};
use warpline_peg::{Anchor, PegIn, Refusal, Sweep, Terms, Treasury};
use warpline_testkit::harness::serve;

use crate::world::{CONFIRMATIONS, World, account, key, public, sat};

#[tokio::test(flavor = "multi_thread")]
async fn bitcoin_comes_in_is_paid_and_goes_out() {
    let world = World::new(3, 5).await;
    let (ana, ben) = (account(61).address, account(62).address);

    assert!(!world.sweep(0).await, "there is nothing to do");
    world.peg_in(ana, sat(500_000)).await;
    world.bitcoin.mine(1);
    assert!(world.sweep(0).await);
    world.bitcoin.mine(1);
    assert!(!world.sweep(1).await, "nothing is left");
    world.bitcoin.mine(CONFIRMATIONS - 2);
    assert_eq!(world.credits().await.1, Amount::ZERO);
    world.has(ana, Amount::ZERO).await;
    world.bitcoin.mine(1);
    let node = world.nodes[0].clone();
    world.until("a credit", move || node.balance(ana).unwrap() > sat(490_000)).await;

    // On the chain, a payment takes a moment.
    let node = world.nodes[0].clone();
    let paid = world.run(move || node.pay(&account(61), ben, sat(200_000)).unwrap()).await;
    world.succeeds(paid).await;
    world.has(ben, sat(200_000)).await;

    // Ben takes most of it to his own wallet.
    let wallet = world.peg.address(&Terms { recipient: [9; 20], owner: public(9) });
    world.withdraw(62, &wallet, sat(150_000), sat(20_000)).await;
    assert!(world.accept(0).await);
    assert!(!world.accept(1).await, "no request is open");
    assert!(world.sweep(1).await);
    assert!(!world.sweep(2).await, "the sweep waits for a block");
    world.bitcoin.mine(1);
    let received = world.bitcoin.coins_at(&wallet);
    assert!((sat(130_000)..sat(150_000)).contains(&received), "{received}");
    assert!(!world.sweep(2).await, "the peg-out is paid");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_that_have_failed_are_not_missed() {
    let mut world = World::new(2, 3).await;
    world.stop_operator(1);
    world.peg_in(account(61).address, sat(500_000)).await;
    world.bitcoin.mine(1);
    assert!(world.sweep(0).await);
    world.bitcoin.mine(1);

    // The last one starts again from its files, and finds nobody who signs with it.
    world.stop_operator(0);
    world.operators[2] = world.operator(3);
    world.bitcoin.pay(&world.peg.address(&world.terms(account(61).address)), sat(300_000));
    world.bitcoin.mine(1);
    let error = world.try_sweep(2).await.unwrap_err().to_string();
    assert!(error.starts_with("1 of 2 operators have signed"), "{error}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_signatures_of_an_operator_do_not_stop_the_others() {
    let mut world = World::new(2, 3).await;
    world.peg_in(account(61).address, sat(500_000)).await;
    world.bitcoin.mine(1);
    world.add_liar().await;
    assert!(world.sweep(0).await);
    world.bitcoin.mine(CONFIRMATIONS);
    world.has(account(61).address, world.credits().await.1).await;
    let wallet = world.peg.address(&Terms { recipient: [9; 20], owner: public(9) });
    world.withdraw(61, &wallet, sat(150_000), sat(20_000)).await;
    assert!(world.accept(0).await);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sweep_that_waits_gets_a_higher_fee() {
    let world = World::new(2, 3).await;
    world.peg_in(account(61).address, sat(500_000)).await;
    world.bitcoin.mine(1);
    let first = world.try_sweep(0).await.unwrap();
    assert!(!world.sweep(1).await, "the first one has time");
    world.bitcoin.mine_empty(2);
    assert!(!world.sweep(1).await, "the first one has time");
    world.bitcoin.mine_empty(1);
    let second = world.try_sweep(1).await.unwrap();
    assert!(second.is_some() && second != first);
    world.bitcoin.mine(CONFIRMATIONS);
    let credits = world.next_credits(&Header::default()).await.withdrawals;
    assert_eq!(credits.len(), 1, "{credits:?}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_to_an_unknown_address_can_be_reported() {
    let world = World::new(1, 1).await;
    let terms = world.terms(account(61).address);
    let transaction = world.bitcoin.pay(&world.peg.address(&terms), sat(500_000));
    let notice = Notice { terms, paid: Some(OutPoint::new(transaction, 0)) };
    let operator = Arc::clone(&world.operators[0]);
    let result = world.run(move || operator.notice(&notice)).await;
    assert!(matches!(result, Err(OperatorError::NotPaid { .. })), "it is in no block: {result:?}");
    world.bitcoin.mine(1);
    assert!(!world.sweep(0).await);
    let operator = Arc::clone(&world.operators[0]);
    world.run(move || operator.notice(&notice).unwrap()).await;
    assert!(world.sweep(0).await);
    world.bitcoin.mine(1);
    assert!(!world.sweep(0).await);
    world.stop().await;
}

/// The usual tip of wallets, 1 gwei for each unit of gas, would be 2,100 satoshis for a payment.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ethers and viem"]
async fn payments_by_wallets_cost_about_a_satoshi() {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/tools");
    assert!(tools.join("node_modules").exists(), "the clients are missing: run dev/install-tools");
    let world = World::new(1, 1).await;
    world.peg_in(account(61).address, sat(500_000)).await;
    world.bitcoin.mine(1);
    assert!(world.sweep(0).await);
    world.bitcoin.mine(CONFIRMATIONS);
    world.has(account(61).address, world.credits().await.1).await;
    for node in &world.nodes {
        let secret = account(61).secret().to_string();
        let arguments = ["fees.mjs", node.url(), &secret];
        let output = Command::new("node").args(arguments).current_dir(&tools).output();
        let output = output.await.unwrap();
        let (printed, errors) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        let satoshis: f64 = printed.trim().parse().unwrap_or_else(|_| panic!("{printed}{errors}"));
        assert!((1.0..2.0).contains(&satoshis), "{satoshis}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_too_many_values_is_refused() {
    let world = World::new(2, 2).await;
    let routes = warpline_federation::routes(world.operators[0].clone());
    let url = serve!(routes) + "/addresses";
    let request = warpline_http::Request::post(&url, format!("[{}0]", "0,".repeat(40_000)));
    let settings = warpline_http::Settings::within(std::time::Duration::from_secs(120));
    let send = move || warpline_http::Client::new(settings).send(&request);
    let answer = tokio::task::spawn_blocking(send).await.unwrap().unwrap();
    assert!(answer.text().contains("too many JSON values: the limit is"), "{}", answer.text());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sweep_takes_the_treasury_of_another_peg_with_the_same_keys() {
    let world = World::new(1, 1).await;
    let (node, operator) = (world.nodes[1].clone(), Arc::clone(&world.operators[0]));
    let block = world.run(move || node.newest().unwrap()).await;
    let first = OutPoint::new(world.bitcoin.pay(&world.peg.treasury_address(), sat(900_000)), 0);
    let other = Sweep {
        treasury: Treasury::first(first, sat(900_000)),
        peg_ins: Vec::new(),
        peg_outs: Vec::new(),
        anchor: Anchor { block: block.number.to(), hash: block.hash.0 },
        fee_rate: bitcoin::FeeRate::from_sat_per_vb_u32(2),
    };
    let mut unsigned = other.build(&world.peg).unwrap();
    unsigned.add(public(1), unsigned.sign(&key(1))).unwrap();
    let outpoint = OutPoint::new(world.bitcoin.send(&unsigned.complete().unwrap()).unwrap(), 0);
    world.bitcoin.mine(1);

    let (own, terms) = (world.description.treasury.unwrap(), Terms::treasury());
    let peg_ins = vec![PegIn { outpoint, value: unsigned.transaction().output[0].value, terms }];
    let theft = Sweep { treasury: Treasury::first(own.output, own.value), peg_ins, ..other };
    let refusal = world.run(move || {
        operator.notice(&Notice { terms, paid: Some(outpoint) }).unwrap();
        operator.sign(&theft).unwrap_err()
    });
    assert_eq!(refusal.await.to_string(), Refusal::NoSuchPegIn(outpoint).to_string());
    assert!(!world.sweep(0).await);

    world.bitcoin.pay(&world.peg.treasury_address(), sat(50_000));
    world.bitcoin.mine(1);
    assert!(world.sweep(0).await, "a direct payment goes into the reserve");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reported_refill_may_exceed_the_largest_deposit() {
    let world = World::new(1, 1).await;
    for (recipient, is_taken) in [(Terms::RESERVE, true), ([9; 20], false)] {
        let terms = Terms { recipient, owner: public(50) };
        let paid =
            OutPoint::new(world.bitcoin.pay(&world.peg.address(&terms), sat(120_000_000)), 0);
        world.bitcoin.mine(1);
        let operator = Arc::clone(&world.operators[0]);
        let answer = world.run(move || operator.notice(&Notice { terms, paid: Some(paid) })).await;
        assert_eq!(answer.is_ok(), is_taken, "{answer:?}");
        assert_eq!(world.sweep(0).await, is_taken);
        world.bitcoin.mine(1);
    }
    world.stop().await;
}
