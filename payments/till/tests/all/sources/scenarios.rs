//! What payers and networks do to an invoice.

use std::sync::atomic::Ordering;

use bitcoin::{
    Amount, Network, OutPoint, Transaction, TxIn, absolute::LockTime, transaction::Version,
};
use serde_json::json;
use warpline_regtest::Regtest;
use warpline_till::{Clock, NewInvoice, Rates, Shop, ShopConfig, open_store};

use super::{DAY_S, END_S, ROUND_S, SAT, address_of_wallet};
use crate::world::World;

pub(super) async fn a_raised_fee_counts_once(mut world: World) {
    let (url, received) = world.receiver(&[]).await;
    world.call("POST", "/stores/till/webhooks", json!({ "url": url })).await;
    let id = world.sale().await;
    let mut payment = world.pay(id, SAT);
    world.expect(id, ("Processing", SAT, 0)).await;
    for payments in 2..=3 {
        payment = world.raise_fee(id, payment, SAT);
        world.skip(ROUND_S);
        world
            .until("the replacement", || world.record(id).invoice.payments.len() == payments)
            .await;
        assert!(world.has(id, ("Processing", SAT, 0)), "{:?}", world.record(id));
    }
    world.bitcoin.mine(1);
    world.expect(id, ("Settled", SAT, 0)).await;
    let events = || received.lock().iter().map(|(_, body, _)| body.clone()).collect::<String>();
    world.until("the notification", || events().contains("InvoiceSettled")).await;
    assert_eq!(events().matches("InvoiceProcessing").count(), 1);
    assert!(!events().contains("\"overPaid\":true"), "{}", events());
}

pub(super) async fn a_fee_raised_after_the_end_keeps_its_time(world: World) {
    let sale = json!({ "amount": "100", "currency": "EUR", "checkout": { "paymentTolerance": 1 } });
    let invoice = world.call("POST", "/stores/till/invoices", sale).await.1;
    let id = invoice["id"].as_str().unwrap().parse().unwrap();
    let payment = world.pay(id, SAT);
    world.expect(id, ("Processing", SAT, 0)).await;
    world.skip(2_400);
    world.looked().await;
    // The wallet takes the higher fee from the payment.
    world.raise_fee(id, payment, SAT - 500);
    world.expect(id, ("Processing", SAT - 500, 0)).await;
    world.bitcoin.mine(1);
    world.expect(id, ("Settled", SAT - 500, 0)).await;
}

pub(super) async fn a_replacement_straight_into_a_block_counts_once(mut world: World) {
    let id = world.sale().await;
    let payment = world.pay(id, SAT);
    world.expect(id, ("Processing", SAT, 0)).await;
    world.skip(2 * DAY_S);
    let address = world.address(id);
    let replace = |bitcoin: &Regtest| {
        bitcoin.replace(payment, &address, Amount::from_sat(SAT)).unwrap();
        bitcoin.mine(1);
    };
    world.restart(replace).await;
    world.expect(id, ("Settled", SAT, 0)).await;
}

pub(super) async fn a_small_timely_payment_does_not_hold_the_rate(world: World) {
    let id = world.sale().await;
    let payment = world.pay(id, 1_000);
    world.expect(id, ("New", 1_000, 0)).await;
    world.skip(END_S);
    world.expect(id, ("Expired", 1_000, 0)).await;
    world.raise_fee(id, payment, SAT);
    world.expect(id, ("Expired", 0, SAT)).await;
}

pub(super) async fn a_cancelled_payment_does_not_count(world: World) {
    let id = world.sale().await;
    let payment = world.pay(id, SAT);
    world.expect(id, ("Processing", SAT, 0)).await;
    assert!(world.bitcoin.forget(payment));
    world.expect(id, ("New", 0, 0)).await;
    let payment = world.pay(id, SAT + 1);
    world.expect(id, ("Processing", SAT + 1, 0)).await;
    world.skip(END_S);
    assert!(world.bitcoin.forget(payment));
    world.bitcoin.mine(1);
    world.expect(id, ("Invalid", 0, 0)).await;
}

pub(super) async fn a_reorganisation_takes_a_confirmation_back(world: World) {
    let id = world.sale().await;
    let payment = world.pay(id, SAT);
    world.bitcoin.mine(1);
    world.expect(id, ("Settled", SAT, 0)).await;
    world.bitcoin.remove_blocks(1);
    world.bitcoin.mine_empty(2);
    world.expect(id, ("Processing", SAT, 0)).await;
    world.bitcoin.mine(1);
    world.expect(id, ("Settled", SAT, 0)).await;
    world.bitcoin.remove_blocks(1);
    assert!(world.bitcoin.forget(payment));
    world.bitcoin.mine(2);
    world.expect(id, ("New", 0, 0)).await;
}

pub(super) async fn a_late_confirmation_settles_and_a_late_payment_does_not(world: World) {
    let (timely, late) = (world.sale().await, world.sale().await);
    world.pay(timely, SAT);
    world.expect(timely, ("Processing", SAT, 0)).await;
    world.skip(END_S);
    world.expect(late, ("Expired", 0, 0)).await;
    world.pay(late, SAT);
    world.expect(late, ("Expired", 0, SAT)).await;
    world.skip(9 * DAY_S);
    world.bitcoin.mine(1);
    world.expect(timely, ("Settled", SAT, 0)).await;
    assert!(world.has(late, ("Expired", 0, SAT)));
}

pub(super) async fn a_timely_payment_is_found_after_a_stop(mut world: World) {
    let [confirmed, waiting, unpaid] = [world.sale().await, world.sale().await, world.sale().await];
    let (addresses, clock) = ([confirmed, waiting].map(|id| world.address(id)), world.clock());
    let pay = |bitcoin: &Regtest| {
        bitcoin.pay(&addresses[0], Amount::from_sat(SAT));
        bitcoin.mine(5);
        bitcoin.pay(&addresses[1], Amount::from_sat(SAT));
        bitcoin.advance(3_600);
        clock.fetch_add(3_600, Ordering::Relaxed);
    };
    world.restart(pay).await;
    world.expect(confirmed, ("Settled", SAT, 0)).await;
    world.expect(waiting, ("Processing", SAT, 0)).await;
    world.expect(unpaid, ("Expired", 0, 0)).await;
}

pub(super) async fn a_long_invoice_is_watched_to_its_end(mut world: World) {
    let price = "100 EUR".parse().unwrap();
    let new = NewInvoice { valid_for_s: Some((60 * DAY_S).into()), ..NewInvoice::new(price) };
    let id = world.shop.create(new).await.unwrap().id;
    world.skip(50 * DAY_S);
    world.restart(|_| {}).await;
    world.pay(id, SAT);
    world.bitcoin.mine(1);
    world.skip(300);
    world.expect(id, ("Settled", SAT, 0)).await;
}

pub(super) async fn a_payment_is_booked_however_late_it_comes(mut world: World) {
    let id = world.sale().await;
    world.skip(END_S);
    world.expect(id, ("Expired", 0, 0)).await;
    let address = world.address(id);
    let clock = world.clock();
    let pay_and_stay_closed = |bitcoin: &Regtest| {
        bitcoin.advance(DAY_S);
        bitcoin.pay(&address, Amount::from_sat(SAT));
        bitcoin.mine(1);
        bitcoin.advance(59 * DAY_S);
        clock.fetch_add((60 * DAY_S).into(), Ordering::Relaxed);
    };
    world.restart(pay_and_stay_closed).await;
    world.expect(id, ("Expired", 0, SAT)).await;

    // The invoice has retired.
    world.bitcoin.mine(6);
    world.skip(365 * DAY_S);
    world.restart(|_| {}).await;
    world.pay(id, SAT);
    world.bitcoin.mine(1);
    world.until_skipping("the payment", || world.has(id, ("Expired", 0, 2 * SAT))).await;
}

pub(super) async fn an_old_copy_gives_out_no_used_address(mut world: World) {
    // These payers have their addresses from a database that is lost.
    let pay = |bitcoin: &Regtest| {
        bitcoin.pay(&address_of_wallet(3), Amount::from_sat(SAT));
        bitcoin.mine(1);
        bitcoin.pay(&address_of_wallet(22), Amount::from_sat(SAT));
    };
    world.restart(pay).await;
    assert_eq!(world.address(world.sale().await), address_of_wallet(23));
    assert!(world.shop.health().warnings[0].contains("old copy"));
}

pub(super) async fn a_source_of_another_network_is_refused(world: World) {
    let directory = tempfile::tempdir().unwrap();
    let config = ShopConfig { network: Network::Signet, ..world.shop.config().clone() };
    let (store, rates) = (open_store(directory.path()).unwrap(), Rates::fixed(1.into()));
    let shop = Shop::open(config, store, Clock::system(), rates, None).await.unwrap();
    let watcher = tokio::spawn(world.sources().watch(shop.clone()));
    world.until("the refusal", || shop.health().problems[0].contains("regtest")).await;
    let refusal = shop.first_look().await.unwrap_err();
    assert_eq!((refusal.expected, refusal.found), (Network::Signet, Some(Network::Regtest)));
    assert!(shop.create(NewInvoice::new("50000 sat".parse().unwrap())).await.is_err());
    assert_eq!(shop.height(), 0);
    watcher.abort();
}

pub(super) async fn sources_find_coins_and_pass_on_refusals(world: World) {
    let (sources, address) = (world.sources(), address_of_wallet(500));
    let txid = world.bitcoin.pay(&address, Amount::from_sat(SAT));
    world.bitcoin.mine(1);
    let height = world.bitcoin.height();
    let check = move || {
        let scripts: Vec<_> = (490..515).map(|it| address_of_wallet(it).script_pubkey()).collect();
        let found = sources.unspent(&scripts).unwrap();
        let found: Vec<_> =
            found.iter().map(|it| (it.outpoint, it.output.value, it.height)).collect();
        assert_eq!(found, [(OutPoint::new(txid, 0), Amount::from_sat(SAT), Some(height))]);
        assert_eq!(sources.height().unwrap(), height);
        assert!((1..=2).contains(&sources.fee_rate(6).unwrap().to_sat_per_vb_floor()));
        let unknown = TxIn { previous_output: OutPoint::new(txid, 9), ..TxIn::default() };
        let output =
            bitcoin::TxOut { value: Amount::from_sat(SAT), script_pubkey: scripts[0].clone() };
        let (input, output) = (vec![unknown], vec![output]);
        let wrong = Transaction { version: Version::TWO, lock_time: LockTime::ZERO, input, output };
        let refusal = sources.broadcast(&wrong).unwrap_err().to_string();
        assert!(refusal.contains("missingorspent"), "{refusal}");
    };
    tokio::task::spawn_blocking(check).await.unwrap();
}

pub(super) async fn a_dropped_payment_can_still_be_confirmed(world: World) {
    let (mined, forgotten) = (world.sale().await, world.sale().await);
    let first = world.pay(mined, SAT);
    world.expect(mined, ("Processing", SAT, 0)).await;
    let dropped = world.bitcoin.evict(first).unwrap();
    world.skip(END_S);
    world.looked().await;
    world.expect(forgotten, ("Expired", 0, 0)).await;
    assert!(world.has(mined, ("Processing", SAT, 0)), "{:?}", world.record(mined));
    world.bitcoin.send(&dropped).unwrap();
    world.bitcoin.mine(1);
    world.expect(mined, ("Settled", SAT, 0)).await;

    let id = world.sale().await;
    let payment = world.pay(id, SAT);
    world.expect(id, ("Processing", SAT, 0)).await;
    world.bitcoin.evict(payment).unwrap();
    world.skip(15 * DAY_S);
    world.bitcoin.mine(1);
    world.expect(id, ("Invalid", 0, 0)).await;
}

pub(super) async fn a_blind_shop_says_so_and_lets_no_invoice_expire(world: World) {
    let (paid, unpaid) = (world.sale().await, world.sale().await);
    world.go_blind().await;
    world.pay(paid, SAT);
    world.skip(3_600);
    assert_eq!(world.call("GET", "/health", json!({})).await.1, json!({ "synchronized": false }));
    let (_, info) = world.call("GET", "/server/info", json!({})).await;
    assert!(info["problems"][0].as_str().unwrap().starts_with("The shop cannot see bitcoin"));
    assert!(info["secondsSinceLastLook"].as_u64().unwrap() >= 3_600);
    assert!(world.has(paid, ("New", 0, 0)) && world.has(unpaid, ("New", 0, 0)));
    assert!(world.shop.create(NewInvoice::new("100 EUR".parse().unwrap())).await.is_err());

    world.faults().heal();
    world.until_skipping("sight", || world.shop.health().problems.is_empty()).await;
    world.expect(paid, ("Processing", SAT, 0)).await;
    world.expect(unpaid, ("Expired", 0, 0)).await;
}

pub(super) async fn a_long_history_is_read_whole(mut world: World) {
    let id = world.sale().await;
    let address = world.address(id);
    let pay = |bitcoin: &Regtest| {
        (0..80).for_each(|_| _ = bitcoin.pay(&address, Amount::from_sat(SAT / 80)));
        bitcoin.mine(1);
    };
    world.restart(pay).await;
    world.expect(id, ("Settled", SAT, 0)).await;
}

pub(super) async fn single_refusals_lose_nothing(world: World) {
    world.faults().refuse_each(10);
    for _ in 0..3 {
        let price = "100 EUR".parse().unwrap();
        let new = NewInvoice { valid_for_s: Some(DAY_S.into()), ..NewInvoice::new(price) };
        world.until_skipping("sight", || world.shop.health().problems.is_empty()).await;
        let id = world.shop.create(new).await.unwrap().id;
        world.pay(id, SAT);
        world.bitcoin.mine(1);
        world.until_skipping("the payment", || world.has(id, ("Settled", SAT, 0))).await;
    }
}

pub(super) async fn a_refund_by_hand_is_recognised(world: World) {
    let (id, customer) = (world.sale().await, address_of_wallet(50_000));
    world.pay(id, SAT);
    world.bitcoin.mine(1);
    world.expect(id, ("Settled", SAT, 0)).await;
    let refund = world.refund(id, json!({})).await.1;
    let key = crate::refunds::key(&refund);
    world.post(&format!("/refund/{key}"), &format!("to={customer}")).await;
    let await_concern = async |words| {
        while !world
            .call("GET", "/stores/till/concerns", json!(null))
            .await
            .1
            .to_string()
            .contains(words)
        {
            world.skip(5);
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    await_concern("from your own wallet").await;
    world.bitcoin.pay(&customer, Amount::from_sat(SAT));
    world.bitcoin.mine(1);
    await_concern("matching transaction").await;
    let payout = format!("/stores/till/payouts/{}", refund["id"].as_str().unwrap());
    let (status, refusal) = world.call("DELETE", &payout, json!(null)).await;
    assert!(status == 409 && refusal.to_string().contains("matching transaction"), "{refusal}");
    assert_eq!(world.call("POST", &format!("{payout}/mark-paid"), json!({})).await.0, 200);
}
