//! Payments that are smaller than their gas.

use alloy_primitives::U256;
use serde_json::json;
use warpline_contracts::SAT_ADDRESS;
use warpline_primitives::Key;

use crate::{
    node::KEYS,
    payer::{Payer, REQUIRED, read},
    sales::gate_for,
    world::{PRICE, World, offer},
};

/// A payer with tokens, and without a deposit.
fn payer(world: &World) -> Payer {
    let payer = Payer::new(Key::new(KEYS[1]), &offer(&world.vouchers), 0);
    assert!(world.node.send(payer.key.address, SAT_ADDRESS, U256::from(10_u64.pow(19)), vec![]));
    payer
}

fn set_base_fee(world: &World, wei: u64) {
    world.node.ask("anvil_setNextBlockBaseFeePerGas", json!([format!("{wei:#x}")]));
    world.node.advance(1);
}

fn min_deposit(offer: &serde_json::Value) -> u64 {
    offer["accepts"][0]["extra"]["minDeposit"].as_str().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seller_refuses_a_deposit_that_its_gas_would_use_up() {
    let world = World::new().await;
    let payer = payer(&world);
    let old = min_deposit(&read(&offer(&world.vouchers), REQUIRED));
    set_base_fee(&world, 100_000_000);
    let funds = || world.vouchers.chain().funds().unwrap();
    let before = funds();
    let refusal = world.pay(payer.pay_and_deposit(PRICE, PRICE, old)).await.unwrap_err();
    assert_eq!(refusal["error"], "invalid_batch_settlement_evm_deposit_below_min_deposit");
    assert_eq!(funds(), before);
    let new = min_deposit(&refusal);
    assert_eq!(world.pay(payer.pay_and_deposit(PRICE, PRICE, new)).await, Ok(PRICE));
    world.vouchers.claim_all().await.unwrap();
    let gas_msat = (before - funds()).to::<u64>() / 10_000_000;
    assert!((new / 20..=new / 8).contains(&gas_msat), "{gas_msat} of {new}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_last_refund_may_be_smaller_than_its_gas_allows() {
    let world = World::new().await;
    let payer = world.payer(0, 1_000_000 + 1);
    assert_eq!(world.refused(payer.take_back(0, 1)).await, "refund_amount_invalid");
    for amount in [1_000_000, 1] {
        assert_eq!(world.pay(payer.take_back(0, amount)).await, Ok(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_buyer_who_deposits_and_leaves_in_turn_costs_at_most_the_default_budget() {
    let world = World::new().await;
    let payer = payer(&world);
    let funds = || world.vouchers.chain().funds().unwrap();
    let before = funds();
    let mut refusals = 0;
    for salt in 1..=12 {
        let payer = Payer::new(payer.key, &offer(&world.vouchers), salt);
        set_base_fee(&world, 100_000_000);
        match world.pay(payer.pay_and_deposit(PRICE, PRICE, 10_u64.pow(9))).await {
            Ok(_) => drop(world.pay(payer.leave(PRICE)).await),
            Err(_) => refusals += 1,
        }
    }
    let spent_sat = (before - funds()).to::<u64>() / 10_000_000_000;
    assert!(refusals > 0 && (1..=10_000).contains(&spent_sat), "{refusals}, {spent_sat} sat");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gate_that_loses_money_warns_for_a_day() {
    let world = World::new().await;
    let (payer, (_, shop)) = (payer(&world), gate_for(&world, "http://127.0.0.1:1").await);
    let warns = || shop.health().warnings.iter().any(|it| it.contains("loses money on gas"));
    set_base_fee(&world, 10_000_000);
    assert_eq!(world.pay(payer.pay_and_deposit(PRICE, PRICE, 10_u64.pow(9))).await, Ok(PRICE));
    assert!(!warns());
    assert_eq!(world.pay(payer.leave(PRICE)).await, Ok(PRICE));
    assert!(warns());
    world.advance(86_400);
    assert!(!warns());
}
