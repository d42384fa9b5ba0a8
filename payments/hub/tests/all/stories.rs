//! What customers and shops see.

use std::time::{Duration, Instant, SystemTime};

use bitcoin::{
    hashes::{Hash as _, sha256},
    secp256k1::{Secp256k1, SecretKey},
};
use warpline_lightning::ldk_node::{
    lightning::types::payment::PaymentSecret,
    lightning_invoice::{Bolt11InvoiceDescription, Currency, Description, InvoiceBuilder},
};
use warpline_money::{Msat, PaymentSource, TransferState};
use warpline_testkit::harness::eventually;
use warpline_till::{Attempt, LightningWish, Outcome, Receiver, Wallet as _};

use crate::world::{HUB, World, key, until};

/// The number of payments whose time is measured.
const PAYMENTS: usize = 30;

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_without_channels_or_coins_pays_and_is_paid_by_lightning() {
    let world = World::new().await;
    let mut expected = Msat::ZERO;
    // The first payment also pays for the first gas.
    for price in ["50 sat", "700000 sat", "2 EUR"] {
        let record = world.invoice(price).await;
        world.network.pay(&record.requests[0].bolt11).await.unwrap();
        world.until_settled(record.id).await;
        let payment = world.shop.get(record.id).unwrap().unwrap().invoice.payments[0];
        assert_eq!(payment.amount, record.invoice.terms.amount);
        let fee = payment.fee.minus(Msat::new(payment.amount.get() / 250));
        assert!(fee < Msat::from_sat(20), "{fee}");
        expected = expected.plus(payment.amount.minus(payment.fee));
    }
    // Each claim costs some satoshis.
    let coins = world.coins(world.account).await;
    let likely = expected.minus(Msat::from_sat(20))..=expected.plus(Msat::from_sat(20));
    assert!(likely.contains(&coins), "{coins}");
    world.client.refresh().await;

    // The shop's coins pay the invoice of a Lightning wallet.
    let text = Description::new("tea".to_owned()).unwrap();
    let text = Bolt11InvoiceDescription::Direct(text);
    let customer = world.network.customer().ldk();
    let invoice = customer.bolt11_payment().receive(10_000_000, &text, 3_600).unwrap();
    let end = pay(&world, &invoice.to_string(), None).await;
    let Outcome::Paid { fee, preimage } = end else { panic!("{end:?}") };
    assert!((Msat::from_sat(40)..Msat::from_sat(50)).contains(&fee), "{fee}");
    assert_eq!(sha256::Hash::hash(&preimage), *invoice.payment_hash());

    // The coins return at once.
    let end = pay(&world, &nowhere(), None).await;
    assert!(end.is_failure(), "{end:?}");
    let left = world.coins(world.account).await;
    let sent = coins.minus(left);
    assert!((Msat::from_sat(10_040)..Msat::from_sat(10_070)).contains(&sent), "{sent}");

    let (median, most) = measure(&world).await;
    println!("from the scan to the green page: median {median} ms, 95% within {most} ms");
}

#[tokio::test(flavor = "multi_thread")]
async fn under_amsterdam_the_fees_cover_the_gas_of_new_state() {
    let world = World::with_genesis(|genesis| {
        genesis["config"]["amsterdamTime"] = 0.into();
        // The contracts of EIP-8282 must have code. These return no requests.
        for address in [
            "0x0000BFF46984E3725691FA540A8C7589300D8282",
            "0x000064D678505AD48F8CCB093BC65613800E8282",
        ] {
            genesis["alloc"][address] = serde_json::json!({ "balance": "0x0", "code": "0x00" });
        }
    })
    .await;
    let before = world.coins(key(HUB).address).await;
    let record = world.invoice("100 sat").await;
    world.network.pay(&record.requests[0].bolt11).await.unwrap();
    world.until_settled(record.id).await;
    let spent = before.minus(world.coins(key(HUB).address).await);
    assert!(spent <= Msat::from_sat(102), "the hub has spent {spent} for 100 sat");

    let order = world.client.resolve(&key(83).address.to_string(), Some(Msat::from_sat(20))).await;
    let fee = world.client.fee(&order.unwrap()).await.unwrap();
    assert_eq!(fee.sat_ceil(), 11, "204,600 gas for a new account");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_customer_sends_coins_to_an_account() {
    let world = World::new().await;
    // The shop needs some coins for gas.
    let float = world.invoice("50000 sat").await;
    world.network.pay(&float.requests[0].bolt11).await.unwrap();
    world.until_settled(float.id).await;
    let sendable = || world.client.balance().sendable;
    until("the shop knows its coins", || sendable() > Msat::from_sat(20_000)).await;
    let ana = key(83).address;
    let to = Receiver::Wallet(ana.to_string());
    let quote = world.shop.quote(to, Some("20000 sat".parse().unwrap())).await.unwrap();
    let record = world.shop.take_quote(quote.remittance.key).await.unwrap();
    let record = world.payable(record.id).await;
    world.network.pay(&record.requests[0].bolt11).await.unwrap();
    let state = || world.shop.transfers_of(record.id).unwrap().pop().map(|it| it.state);
    until("the coins", || matches!(state(), Some(TransferState::Sent { .. }))).await;
    assert_eq!(world.coins(ana).await, Msat::from_sat(19_800));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hub_pays_over_a_route_with_long_delays() {
    let world = World::new().await;
    let float = world.invoice("50000 sat").await;
    world.network.pay(&float.requests[0].bolt11).await.unwrap();
    world.until_settled(float.id).await;
    // The receiver asks for as many blocks as eight hops of LND would.
    let (customer, preimage, amount) = (world.network.customer(), [8; 32], Msat::from_sat(10_000));
    let description = warpline_till::Description::Text("tea".to_owned());
    let params = LightningWish { amount, description, valid_for_s: 3_600, is_public: false };
    let invoice = customer.hold(sha256::Hash::hash(&preimage), params, 8 * 80).unwrap().to_string();
    let take = async {
        loop {
            // This fails after the payment is taken.
            let _ = customer.take(preimage, amount);
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    let end = tokio::select! {
        end = pay(&world, &invoice, None) => end,
        end = take => end,
    };
    assert!(matches!(end, Outcome::Paid { preimage: it, .. } if it == preimage), "{end:?}");
}

/// An invoice of a receiver to which no node has a way.
pub(crate) fn nowhere() -> String {
    let secret = SecretKey::from_slice(&[7; 32]).unwrap();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    InvoiceBuilder::new(Currency::Regtest)
        .description("tea".to_owned())
        .payment_hash(sha256::Hash::hash(b"unknown"))
        .payment_secret(PaymentSecret([1; 32]))
        .duration_since_epoch(now)
        .min_final_cltv_expiry_delta(18)
        .amount_milli_satoshis(5_000_000)
        .build_signed(|message| Secp256k1::new().sign_ecdsa_recoverable(message, &secret))
        .unwrap()
        .to_string()
}

/// Pays an invoice with the shop's coins, and waits for the end.
pub(crate) async fn pay(world: &World, to: &str, amount: Option<Msat>) -> Outcome {
    let order = world.client.resolve(to, amount).await.unwrap();
    let max_fee = Msat::from_sat(100);
    let mut attempt = world.client.pay(&order, max_fee, true).await;
    loop {
        if let Attempt::Ended(outcome) = attempt {
            return outcome;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        attempt = world.client.pay(&order, max_fee, false).await;
    }
}

/// Pays some invoices by the hub. Returns the median time in milliseconds, and that of 95%.
async fn measure(world: &World) -> (u128, u128) {
    let mut times = Vec::new();
    for _ in 0..PAYMENTS {
        let record = world.invoice("50 sat").await;
        let start = Instant::now();
        let paid = world.network.pay(&record.requests[0].bolt11);
        let (paid, ()) = tokio::join!(paid, world.until_settled(record.id));
        paid.unwrap();
        times.push(start.elapsed());
    }
    times.sort_unstable();
    let at = |percent: usize| times[PAYMENTS * percent / 100].as_millis();
    (at(50), at(95))
}

#[tokio::test(flavor = "multi_thread")]
async fn coins_of_the_chain_pay_an_invoice() {
    let world = World::new().await;
    let record = world.invoice("5000 sat").await;
    let account = record.account.unwrap().address;
    let link = world.shop.links(&record).coins.unwrap();
    assert_eq!(link, format!("ethereum:{account}@7001?value=50000000000000"));
    world.pay(account, 2_000).await;
    let payments = || world.shop.get(record.id).unwrap().unwrap().invoice.payments;
    until("the first part", || payments().len() == 1).await;
    world.pay(account, 3_000).await;
    world.until_settled(record.id).await;
    let found = payments();
    assert_eq!(found.iter().map(|it| it.amount.sat_ceil()).collect::<Vec<_>>(), [2_000, 3_000]);
    assert!(found.iter().all(|it| matches!(it.source, PaymentSource::Coins { .. })));

    // After the end of the invoice, the coins move to the shop's first account.
    world.advance(1_000);
    let have_moved = async || world.coins(world.account).await >= Msat::from_sat(4_990);
    eventually!("the coins move", have_moved().await, timeout_s = 300, interval_ms = 200);
    // A late payment to the same account is recorded, too.
    world.pay(account, 100).await;
    until("the late payment", || payments().len() == 3).await;
}
