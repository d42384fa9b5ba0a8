//! Payments with issued money on a real chain: `warpline dev`.

use std::{path::Path, sync::Arc, time::Duration};

use alloy_primitives::{Address, B256, U256, b256};
use alloy_sol_types::SolCall;
use bitcoin::Network;
use serde_json::{Value, json};
use warpline_bank::BankFiles;
use warpline_coin::{ChainNode, issued::IssuedMoney as Contract};
use warpline_contracts::issued_money;
use warpline_harness::eventually;
use warpline_money::{Currency, Status};
use warpline_primitives::Key;
use warpline_regtest::DevNode;
use warpline_till::{
    Clock, InvoiceId, IssuedMoney, NewInvoice, Rates, Shop, ShopConfig, follow_issued, open_store,
};

use crate::{
    gate,
    world::{START, World},
};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The keys of the node's first accounts. The first one is the issuer.
const ISSUER: B256 = b256!("0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80");
const PAYER: B256 = b256!("0x59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d");
/// The merchant. The shop does not have this key.
const MERCHANT: B256 = b256!("0x5de4111afa1a4b94908f83103eb1f1706367c2e68ca870fc3fb9a804cdab365a");

/// A chain with issued euros, of which the payer has 1,000.
pub(crate) struct Chain {
    pub(crate) dev: DevNode,
    pub(crate) node: ChainNode,
    pub(crate) money: IssuedMoney,
}

impl Chain {
    fn start() -> Self {
        Self::start_with(&[])
    }

    pub(crate) fn start_with(options: &[&str]) -> Self {
        let dev = DevNode::spawn(options).unwrap();
        dev.ask("evm_setNextBlockTimestamp", &json!([START]));
        let token =
            dev.deploy(&issued_money("Test Euro", "TEUR", 6, false).to_string()).parse().unwrap();
        let receiver = Key::new(MERCHANT).address;
        let money = IssuedMoney { token, chain_id: 31_337, currency: Currency::EUR, receiver };
        let chain = Self { node: ChainNode::new(dev.url()), dev, money };
        let payer = Key::new(PAYER).address;
        chain.send(ISSUER, &Contract::allowCall { account: payer });
        chain.send(ISSUER, &Contract::issueCall { to: payer, amount: U256::from(1_000_000_000) });
        chain
    }

    pub(crate) fn allow_merchant(&self) {
        self.send(ISSUER, &Contract::allowCall { account: self.money.receiver });
    }

    /// Sends a transaction that must succeed.
    fn send(&self, from: B256, call: &impl SolCall) {
        let (key, input) = (Key::new(from), call.abi_encode().into());
        let sent = self.node.send(&key, self.money.token, U256::ZERO, input).unwrap();
        assert!(self.node.wait(sent, TIMEOUT).unwrap().unwrap().has_succeeded());
    }

    /// Pays a part of what a link asks for, as a wallet does after scanning the code.
    pub(crate) fn pay(&self, link: &str, percent: u64) {
        let expected = format!("ethereum:{}@31337/transfer?address=", self.money.token);
        let (to, amount) = link.strip_prefix(&expected).unwrap().split_once("&uint256=").unwrap();
        let amount = amount.parse::<U256>().unwrap() * U256::from(percent) / U256::from(100);
        self.transfer(PAYER, to.parse().unwrap(), amount.to());
    }

    fn transfer(&self, from: B256, to: Address, amount: u64) {
        self.send(from, &Contract::transferCall { to, amount: U256::from(amount) });
    }

    pub(crate) fn advance(&self, seconds: u64) {
        self.dev.ask("evm_increaseTime", &json!([seconds]));
        self.dev.ask("evm_mine", &json!([]));
    }
}

/// Runs a function that waits for the chain.
async fn run<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(run).await.unwrap()
}

async fn start() -> (World, Arc<Chain>) {
    let chain = run(Chain::start).await;
    let world = World::with_issued(chain.node.clone(), chain.money).await;
    let chain = Arc::new(chain);
    let allow = Arc::clone(&chain);
    run(move || allow.allow_merchant()).await;
    (world, chain)
}

/// Makes an invoice that issued money can pay.
async fn invoice(world: &World, amount: &str, currency: &str) -> InvoiceId {
    loop {
        let id = world.invoice(amount, currency).await;
        // The shop notices after some seconds that the issuer has allowed the merchant's account.
        if !world.record(id).offers.is_empty() {
            return id;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn pay(world: &World, chain: &Arc<Chain>, id: InvoiceId, percent: u64) {
    let link = world.shop.links(&world.record(id)).issued[0].clone();
    let chain = Arc::clone(chain);
    run(move || chain.pay(&link, percent)).await;
}

async fn method(world: &World, id: InvoiceId) -> Value {
    let path = format!("/stores/till/invoices/{id}/payment-methods");
    let (_, methods) = world.call("GET", &path, Value::Null).await;
    let methods = methods.as_array().unwrap();
    methods.iter().find(|method| method["paymentMethodId"] == "EUR-WARPLINE").unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn issued_money_needs_a_price() {
    let (world, _chain) = start().await;
    invoice(&world, "1", "EUR").await;
    let make = async |body| world.call("POST", "/stores/till/invoices", body).await;
    let methods = &make(json!({})).await.1["checkout"]["paymentMethods"];
    assert_eq!(*methods, json!(["BTC-CHAIN", "BTC-LN"]));
    let (status, error) = make(json!({ "checkout": { "paymentMethods": ["EUR-WARPLINE"] } })).await;
    assert_eq!((status, &error[0]["path"]), (422, &json!("amount")), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payer_pays_the_exact_price_with_issued_money() {
    let (world, chain) = start().await;
    let id = invoice(&world, "12.50", "EUR").await;
    let (_, page) = world.page(&format!("/i/{id}?method=EUR-WARPLINE")).await;
    let address = world.record(id).offers[0].address.to_string();
    for expected in ["Test Euro", "12.50 EUR", &address, &chain.money.token.to_string()] {
        assert!(page.contains(expected), "{expected} is missing in {page}");
    }
    assert!(world.shop.links(&world.record(id)).issued[0].ends_with("&uint256=12500000"));
    pay(&world, &chain, id, 100).await;
    world.until_status(id, "Settled").await;
    let (_, page) = world.page(&format!("/i/{id}")).await;
    assert!(page.contains("12.50 EUR on the Warpline chain"), "{page}");
    let method = method(&world, id).await;
    assert_eq!((&method["due"], &method["totalPaid"]), (&json!("0"), &json!("12.50")));
    assert_eq!(method["payments"][0]["value"], "12.500000");
    assert_eq!(method["payments"][0]["status"], "Settled");
}

#[tokio::test(flavor = "multi_thread")]
async fn payers_can_pay_in_parts_too_much_and_too_late() {
    let (world, chain) = start().await;
    let id = invoice(&world, "12.50", "EUR").await;
    pay(&world, &chain, id, 40).await;
    world.until("a part", || world.record(id).invoice.payments.len() == 1).await;
    let (_, page) = world.page(&format!("/i/{id}")).await;
    assert!(page.contains("5.00 EUR arrived") && page.contains("7.50 EUR"), "{page}");
    pay(&world, &chain, id, 200).await;
    world.until_status(id, "Settled").await;
    let (_, page) = world.page(&format!("/i/{id}")).await;
    assert!(page.contains("You paid 7.50 EUR too much"), "{page}");
    let excess = json!({ "refundVariant": "OverpaidAmount" });
    let refusal = world.refund(id, excess.clone()).await.1.to_string();
    assert!(refusal.contains("send 7.50 EUR to"), "{refusal}");
    give_back(&world, &chain, 7_500_000).await;
    let refusal = world.refund(id, excess).await.1.to_string();
    assert!(refusal.contains("has not paid too much"), "{refusal}");

    let id = invoice(&world, "12.50", "EUR").await;
    let link = world.shop.links(&world.record(id)).issued[0].clone();
    world.advance(1_000);
    let payer = Arc::clone(&chain);
    run(move || {
        payer.advance(1_000);
        payer.pay(&link, 100);
    })
    .await;
    world.until("a late payment", || !world.record(id).invoice.payments.is_empty()).await;
    world.until_status(id, "Expired").await;
    let (_, page) = world.page(&format!("/i/{id}")).await;
    assert!(page.contains("12.50 EUR arrived, but too late"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn issued_money_pays_prices_in_other_units_at_the_rate() {
    let (world, chain) = start().await;
    // A bitcoin costs 50,000 EUR in the tests.
    let id = invoice(&world, "10001", "sat").await;
    assert_eq!(world.record(id).offers[0].price.to_string(), "5.01 EUR");
    let (_, remittance) = world.remittance("lnana").await;
    assert_eq!(remittance.offers, [], "the shop could not send it on");
    pay(&world, &chain, id, 100).await;
    world.until_status(id, "Settled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_buys_an_article_with_issued_money() {
    let (mut world, chain) = start().await;
    let gate = gate::start(&mut world, None).await;
    let html = vec![("accept", "text/html".to_owned())];
    let id = loop {
        let answer = gate::request(format!("{gate}/forecast"), html.clone()).await;
        let page = answer.headers()["location"].to_str().unwrap().to_owned();
        let id = page.strip_prefix("https://shop.example/i/").unwrap().parse().unwrap();
        if !world.record(id).offers.is_empty() {
            break id;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    pay(&world, &chain, id, 100).await;
    world.until_status(id, "Settled").await;
    let back = format!("{gate}/forecast?till-invoice={id}");
    let answer = gate::request(back, html).await;
    assert!(answer.headers().contains_key("set-cookie"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_shop_finds_each_payment_once() {
    let (mut world, chain) = start().await;
    let first = invoice(&world, "1.00", "EUR").await;
    let second = invoice(&world, "2.00", "EUR").await;
    pay(&world, &chain, first, 100).await;
    world.until_status(first, "Settled").await;
    let link = world.shop.links(&world.record(second)).issued[0].clone();
    world.restart(|_| chain.pay(&link, 100)).await;
    world.until_status(second, "Settled").await;
    for id in [first, second] {
        assert_eq!(world.record(id).invoice.payments.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_in_a_replaced_block_is_gone() {
    let (world, chain) = start().await;
    let first = invoice(&world, "1.00", "EUR").await;
    pay(&world, &chain, first, 100).await;
    world.until_status(first, "Settled").await;
    let snapshot = chain.dev.ask("evm_snapshot", &json!([]));
    let id = invoice(&world, "2.00", "EUR").await;
    pay(&world, &chain, id, 100).await;
    world.until_status(id, "Settled").await;
    chain.dev.ask("evm_revert", &json!([snapshot]));
    // The new blocks are others than before.
    (0..3).for_each(|_| chain.advance(10));
    world.until_status(id, "New").await;
    assert_eq!(world.status(first), "Settled");
    pay(&world, &chain, id, 100).await;
    world.until_status(id, "Settled").await;
    let mut moved = world.journal("type,tokens").await;
    moved.retain(|it| !it.starts_with("sale"));
    assert_eq!(
        moved,
        ["movement,1.000000", "movement,2.000000", "reversal,-2.000000", "movement,2.000000"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_books_agree_with_the_chain() {
    let (world, chain) = start().await;
    let merchant = chain.money.receiver;
    let id = invoice(&world, "12.50", "EUR").await;
    pay(&world, &chain, id, 100).await;
    world.until_status(id, "Settled").await;
    let refund = || async { world.refund(id, json!({ "refundVariant": "Fiat" })).await.1 };
    let payer = Key::new(PAYER).address;
    let refusal = refund().await.to_string();
    assert!(refusal.contains(&format!("send 12.50 EUR to {payer}")), "{refusal}");

    assert!(self::refund(&world, id, Some("2.50"), "EUR").await.contains("send 2.50 EUR"));

    // The merchant returns a part, pays for something, and gets money without an invoice.
    let moves = Arc::clone(&chain);
    run(move || {
        moves.transfer(MERCHANT, payer, 2_500_000);
        moves.transfer(MERCHANT, Key::new(ISSUER).address, 1_000_001);
        moves.transfer(PAYER, merchant, 3);
    })
    .await;
    let rows = async || {
        let table = world.call("GET", "/stores/till/books.csv", Value::Null).await.1;
        let table = table.as_str().unwrap().to_owned();
        let row = |row: &str| row.split(',').skip(2).collect::<Vec<_>>().join(",");
        table.lines().skip(1).map(row).collect::<Vec<_>>()
    };
    eventually!("four rows", rows().await.len() >= 4, interval_ms = 50);
    let expected = [
        "17,customers,issued money,,12.500000,EUR",
        "17,issued money,customers,,2.500000,EUR",
        ",issued money,others,,1.000001,EUR",
        ",others,issued money,,0.000003,EUR",
    ];
    assert_eq!(rows().await, expected);
    assert!(refund().await.to_string().contains("send 10.00 EUR"));

    // The chain has 9.000002 tokens. A bank statement has no parts of a cent.
    let path = format!("/stores/till/books.xml?token={}&endDate={}", chain.money.token, u64::MAX);
    world.advance(60);
    let statement = world.call("GET", &path, Value::Null).await.1;
    let statement = statement.as_str().unwrap();
    let [all] = &BankFiles::read(statement.as_bytes()).unwrap().statements().unwrap()[..] else {
        panic!("{statement}")
    };
    let amounts: Vec<_> = all.movements.iter().map(|it| it.amount.to_string()).collect();
    assert_eq!(amounts, ["12.50", "-2.50", "-1.01", "0.01"], "{statement}");
    let closing = statement.split("<Cd>CLBD</Cd>").nth(1).unwrap();
    assert!(closing.split("</Amt>").next().unwrap().ends_with(">9.00"), "{statement}");
}

/// Asks how to refund an invoice, and returns the answer.
async fn refund(world: &World, id: InvoiceId, amount: Option<&str>, currency: &str) -> String {
    let body = match amount {
        None => json!({ "refundVariant": "RateThen" }),
        Some(amount) => {
            json!({ "refundVariant": "Custom", "customAmount": amount, "customCurrency": currency })
        }
    };
    world.refund(id, body).await.1.to_string()
}

/// Returns money from the merchant's account, and waits until the books contain it.
async fn give_back(world: &World, chain: &Arc<Chain>, units: u64) {
    let rows = async || {
        let table = world.call("GET", "/stores/till/books.csv", Value::Null).await.1;
        table.as_str().unwrap().lines().count()
    };
    let (before, merchant) = (rows().await, Arc::clone(chain));
    run(move || merchant.transfer(MERCHANT, Key::new(PAYER).address, units)).await;
    eventually!("a new row", rows().await != before, interval_ms = 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bill_of_a_former_customer_is_no_refund() {
    let (world, chain) = start().await;
    let id = invoice(&world, "20.00", "EUR").await;
    pay(&world, &chain, id, 100).await;
    world.until_status(id, "Settled").await;
    for (requests, euros, account) in [
        (0, 3, "others"),
        (2, 4, "others"),
        (0, 3, "customers"),
        (0, 3, "others"),
        (1, 3, "customers"),
    ] {
        for _ in 0..requests {
            assert!(refund(&world, id, Some("3"), "EUR").await.contains("send 3.00 EUR"));
        }
        give_back(&world, &chain, euros * 1_000_000).await;
        let table = world.call("GET", "/stores/till/books.csv", Value::Null).await.1;
        let row = table.as_str().unwrap().lines().last().unwrap();
        assert!(row.contains(&format!("issued money,{account},")), "{table}");
    }
    assert!(refund(&world, id, None, "").await.contains("send 14.00 EUR"));
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_refunds_of_two_invoices_are_both_recognised() {
    let (world, chain) = start().await;
    let mut invoices = Vec::new();
    for _ in 0..2 {
        let id = invoice(&world, "6.00", "EUR").await;
        pay(&world, &chain, id, 100).await;
        world.until_status(id, "Settled").await;
        assert!(refund(&world, id, None, "").await.contains("send 6.00 EUR"));
        invoices.push(id);
    }
    for id in invoices.into_iter().rev() {
        give_back(&world, &chain, 6_000_000).await;
        assert!(refund(&world, id, None, "").await.contains("already refunded"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_issued_refund_of_several_parts_is_recognised() {
    let (world, chain) = start().await;
    let id = invoice(&world, "4.00", "EUR").await;
    for (count, percent) in [(1, 25), (2, 100)] {
        pay(&world, &chain, id, percent).await;
        world.until("a part", || world.record(id).invoice.payments.len() == count).await;
    }
    assert!(refund(&world, id, None, "").await.contains("send 4.00 EUR to"));
    give_back(&world, &chain, 4_000_000).await;
    let answer = refund(&world, id, None, "").await;
    assert!(answer.contains("this invoice is already refunded"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_of_a_mixed_payment_names_both_parts() {
    let (world, chain) = start().await;
    let id = invoice(&world, "10.00", "EUR").await;
    pay(&world, &chain, id, 40).await;
    world.until("a part", || world.record(id).invoice.payments.len() == 1).await;
    // 6 EUR by Lightning.
    world.pay_part(&world.record(id), 12_000_000).await;
    world.until_status(id, "Settled").await;
    let (_, refund) = world.refund(id, json!({ "refundVariant": "RateThen" })).await;
    let issued = format!("send 4.00 EUR to {}", Key::new(PAYER).address);
    assert_eq!((&refund["amount"], &refund["issuedMoney"]), (&json!("0.00012"), &json!(issued)));
    assert!(self::refund(&world, id, None, "").await.contains(&issued));
    give_back(&world, &chain, 4_000_000).await;
    assert!(self::refund(&world, id, None, "").await.contains("already refunded"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_issued_refund_belongs_to_the_invoice_that_the_merchant_named() {
    let (world, chain) = start().await;
    let mut invoices = Vec::new();
    for _ in 0..2 {
        let id = invoice(&world, "6.00", "EUR").await;
        pay(&world, &chain, id, 100).await;
        world.until_status(id, "Settled").await;
        invoices.push(id);
    }
    let [first, second] = invoices[..] else { panic!() };
    for (amount, currency) in [("6.01", "EUR"), ("5", "USD"), ("1000", "SATS")] {
        let answer = refund(&world, first, Some(amount), currency).await;
        assert!(answer.contains("at most 6.00 EUR to"), "{answer}");
    }
    let answer = refund(&world, first, Some("5"), "EUR").await;
    assert!(answer.contains("send 5.00 EUR to"), "{answer}");
    give_back(&world, &chain, 5_000_000).await;
    assert!(refund(&world, second, None, "").await.contains("send 6.00 EUR to"));
    assert!(refund(&world, first, None, "").await.contains("send 1.00 EUR to"));
    give_back(&world, &chain, 1_000_000).await;
    assert!(refund(&world, first, None, "").await.contains("already refunded"));
    assert!(refund(&world, second, None, "").await.contains("send 6.00 EUR to"));
}

/// A shop that takes only `money`, and has no rates.
async fn shop_with(money: IssuedMoney, directory: &Path) -> Shop {
    let config = ShopConfig {
        issued: vec![money],
        ..ShopConfig::new(Network::Regtest, "https://shop.example")
    };
    let (clock, rates) = (Clock::new(|| START), Rates::from_sources(Vec::new()));
    Shop::open(config, open_store(directory).unwrap(), clock, rates, None).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_with_issued_money_alone_needs_no_price_of_bitcoin_but_its_chain() {
    warpline_harness::set_deadline();
    let chain = run(Chain::start).await;
    let directory = tempfile::tempdir().unwrap();
    let shop = shop_with(chain.money, directory.path()).await;
    let create = || shop.create(NewInvoice::new("12.50 EUR".parse().unwrap()));
    let error = create().await.unwrap_err().to_string();
    assert!(error.contains("cannot see its network now"), "{error}");
    chain.allow_merchant();
    // The first invoice arrives before the follower has run.
    let follower = follow_issued(shop.clone(), chain.node.clone(), chain.money);
    let starting = shop.health().problems.join(" ");
    let (record, following) =
        tokio::join!(biased; create(), async { Some(tokio::spawn(follower)) });
    let (record, following) = (record.unwrap(), following.unwrap());
    assert!(starting.contains("the first look is under way"), "{starting}");
    assert_eq!(shop.health().problems, [""; 0]);
    assert_eq!((record.rate, &record.address, &record.account), (None, &None, &None));
    let chain = run(move || {
        chain.pay(&shop.links(&record).any().unwrap(), 50);
        (chain, shop, record.id)
    });
    let (chain, shop, id) = chain.await;
    let record = || shop.get(id).unwrap().unwrap();
    eventually!("the payment", !record().invoice.payments.is_empty(), interval_ms = 50);
    let link = shop.links(&record()).any().unwrap();
    assert!(link.ends_with("&uint256=6250000"), "{link}");
    let chain = run(move || {
        chain.pay(&link, 100);
        chain
    });
    let chain = chain.await;
    eventually!("settlement", shop.summary(&record()).status == Status::Settled, interval_ms = 50);
    following.abort();

    // Another chain, which is shorter at first, and other money at the same address.
    let new = run(Chain::start).await;
    assert_eq!(new.money.token, chain.money.token);
    let following = tokio::spawn(follow_issued(shop.clone(), new.node.clone(), new.money));
    let refused = async |expected: &str| loop {
        match shop.create(NewInvoice::new("12.50 EUR".parse().unwrap())).await {
            Err(error) if error.to_string().contains(expected) => break,
            _ => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    };
    refused("the node has another chain than before").await;
    following.abort();
    let money = IssuedMoney { chain_id: 1, ..chain.money };
    let following = tokio::spawn(follow_issued(shop.clone(), chain.node.clone(), money));
    refused("Correct `id` in [chain]").await;
    following.abort();
}

#[tokio::test]
async fn a_long_first_look_at_the_chain_delays_only_the_first_invoices() {
    let (token, receiver) = (Address::repeat_byte(1), Address::repeat_byte(2));
    let money = IssuedMoney { token, chain_id: 31_337, currency: Currency::EUR, receiver };
    let directory = tempfile::tempdir().unwrap();
    let shop = shop_with(money, directory.path()).await;
    tokio::time::pause();
    let _never_run = follow_issued(shop.clone(), ChainNode::new("127.0.0.1:1"), money);
    for expected_s in [15, 0] {
        let start = tokio::time::Instant::now();
        let error = shop.create(NewInvoice::new("12.50 EUR".parse().unwrap())).await.unwrap_err();
        assert!(error.to_string().contains("still waits for the chain"), "{error}");
        assert_eq!(start.elapsed().as_secs(), expected_s);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_payment_method_keeps_its_interface() {
    let (world, _chain) = start().await;
    let id = invoice(&world, "12.50", "EUR").await;
    let mut interface = warpline_harness::Interface::default();
    interface.add_json("payment method", &method(&world, id).await);
    interface.check("issued-money");
}
