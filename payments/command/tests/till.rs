//! The `till` commands on a simulated bitcoin network.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test may panic")]

#[path = "till/bank.rs"]
mod bank;
#[path = "till/coins/mod.rs"]
mod coins;
#[path = "till/contracts.rs"]
mod contracts;
#[path = "till/hub.rs"]
mod hub;
#[path = "till/issued_money.rs"]
mod issued_money;
#[path = "till/keys.rs"]
mod keys;
#[path = "till/open_pages.rs"]
mod open_pages;
#[path = "till/pegs.rs"]
mod pegs;
#[path = "till/recovery.rs"]
mod recovery;
#[path = "till/remittances.rs"]
mod remittances;
#[path = "till/set_up.rs"]
mod set_up;
#[path = "till/upgrade/mod.rs"]
mod upgrade;
#[path = "till/users.rs"]
mod users;
#[path = "till/webhooks.rs"]
mod webhooks;

use std::{
    collections::BTreeSet,
    fs,
    io::BufRead as _,
    net::SocketAddr,
    path::Path,
    process::{Command, Output, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use bitcoin::{Address, Amount, Network, hashes::Hash as _, secp256k1::PublicKey};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use warpline_harness::{Process, free_port, wait_until};
use warpline_lightning::{
    LocalNetwork,
    ldk_node::{
        lightning::ln::channelmanager::PaymentId,
        lightning_invoice::{Bolt11InvoiceDescription, Description},
        payment::PaymentStatus,
    },
};
use warpline_regtest::Regtest;
use warpline_till::Payout;

const TPUB: &str = "tpubDC5FSnBiZDMmhiuCmWAYsLwgLYrrT9rAqvTySfuCCrgsWz8wxMXUS9Tb9iVMvcRbvFcAHGkMD5Kx8koh4GquNGNTfohfk7pgjhaPCdXpoba";
const TIMEOUT: Duration = Duration::from_secs(60);

fn till(directory: &Path, args: &[&str]) -> Output {
    warpline_harness::set_deadline();
    let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
    command.current_dir(directory).args(args).output().unwrap()
}

/// Checks that a command fails, and that its error has the `expected` words.
#[track_caller]
fn refuses(directory: &Path, line: &str, expected: &str) {
    let output = till(directory, &line.split(' ').collect::<Vec<_>>());
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && error.contains(expected), "{line}: {error}");
}

/// Runs a command that must succeed, and returns what it prints.
fn printed(directory: &Path, args: &[&str]) -> String {
    let output = till(directory, args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "till {}: {error}", args.join(" "));
    String::from_utf8(output.stdout).unwrap()
}

/// Sets up a shop in `directory` that uses free ports.
fn init(directory: &Path, bitcoin: &Regtest, more: &[&str]) {
    let node = bitcoin.address().to_string();
    let node = ["--node", &node, "--node-login", "user:password"];
    let args = [&["init", "--network", "regtest", "--payout", TPUB], &node[..], more].concat();
    let printed = printed(directory, &args);
    assert!(printed.contains("Compare its first address: bcrt1q"), "{printed}");
    let settings = directory.join("till/till.toml");
    let mut text = fs::read_to_string(&settings).unwrap();
    for port in ["9740", "9741"] {
        text = text.replace(&format!(":{port}"), &format!(":{}", free_port()));
    }
    fs::write(settings, text).unwrap();
}

/// Starts a Lightning network, and sets up a shop that receives through its provider.
async fn init_lightning(directory: &Path) -> LocalNetwork {
    let network = LocalNetwork::start(directory).await.unwrap();
    let provider = network.provider();
    let provider = format!("{}@{}", provider.node, provider.address);
    init(directory, &network.bitcoin, &["--lightning-provider", &provider]);
    network
}

/// A running shop. It is killed when it is dropped.
struct Serving {
    child: Process,
    /// The key and the address of the Lightning node, if others can connect to it.
    node: Option<(PublicKey, SocketAddr)>,
}

impl Serving {
    fn start(directory: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
        let command = command.current_dir(directory).arg("serve").stdout(Stdio::piped());
        let mut shop = Self { child: Process::spawn(command), node: None };
        // The shop prints its addresses when it is ready.
        let lines = shop.child.take_stdout().lines();
        for line in lines.map(Result::unwrap) {
            if let Some((key, address)) = line.split_once('@') {
                let key = key.trim_start_matches("node").trim();
                shop.node = Some((key.parse().unwrap(), address.parse().unwrap()));
            }
            if line.starts_with("API") {
                return shop;
            }
        }
        panic!("the shop does not start");
    }
}

impl Serving {
    /// Stops the shop as a service manager does.
    fn stop(mut self) {
        assert!(self.child.stop("TERM").success());
    }
}

/// Calls the private API of the running shop; `None` if it does not answer.
fn call(directory: &Path, path: &str, body: Option<&Value>) -> Option<Value> {
    let access = fs::read_to_string(directory.join("till/api.json")).ok()?;
    let access: Value = serde_json::from_str(&access).ok()?;
    let url = format!("{}/api/v1/stores/till{path}", access["url"].as_str()?);
    let login = format!("token {}", access["key"].as_str()?);
    let answer = match body {
        Some(body) => ureq::post(&url).header("authorization", login).send(body.to_string()),
        None => ureq::get(&url).header("authorization", login).call(),
    };
    serde_json::from_str(&answer.ok()?.body_mut().read_to_string().ok()?).ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merchant_sets_up_a_shop_and_is_paid() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let bitcoin = Regtest::start().await.unwrap();
    let error = till(directory, &["invoice", "50000", "sat"]).stderr;
    assert!(String::from_utf8_lossy(&error).contains("start it with `till serve`"));
    init(directory, &bitcoin, &[]);
    let error = till(directory, &["init", "--network", "regtest", "--payout", TPUB]).stderr;
    assert!(String::from_utf8_lossy(&error).contains("add --node"));
    let _shop = Serving::start(directory);
    let printed = printed(directory, &["invoice", "50000", "sat", "--order", "1042"]);
    assert!(printed.contains("50000 sat  http://localhost:"), "{printed}");
    let invoice = call(directory, "/invoices?orderId=1042", None).unwrap()[0].clone();
    let path = format!("/invoices/{}", invoice["id"].as_str().unwrap());
    let methods = call(directory, &format!("{path}/payment-methods"), None).unwrap();
    let address: Address<_> = methods[0]["destination"].as_str().unwrap().parse().unwrap();
    bitcoin.pay(&address.assume_checked(), Amount::from_sat(50_000));
    bitcoin.mine(1);
    wait_until("paid", || call(directory, &path, None).is_some_and(|it| it["status"] == "Settled"));

    let books =
        self::printed(directory, &["books", "--since", "2020-01-01", "--until", "2120-12-31"]);
    assert!(books.contains(",1042,customers,wallet,50000,"), "{books}");
    assert_eq!(self::printed(directory, &["books", "--until", "2020-01-01"]).lines().count(), 1);
    // This shop has no Lightning node, so the merchant pays the refund.
    let printed = self::printed(directory, &["refund", "1042", "20000", "sat"]);
    let link = printed.rsplit(' ').next().unwrap().trim();
    let customer = "bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080";
    ureq::post(link).send_form([("to", customer)]).unwrap();
    let refunds = || self::printed(directory, &["transfers"]);
    wait_until("the customer's address", || {
        refunds().contains(&format!("your own wallet to {customer}"))
    });
    let id = refunds().split(' ').next().unwrap().to_owned();
    let printed = self::printed(directory, &["transfers", "--paid", &id]);
    assert!(printed.contains(&format!("paid to {customer}")), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_merchant_moves_lightning_money_to_the_own_wallet() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let network = init_lightning(directory).await;
    let shop = Serving::start(directory);
    let body = json!({ "amount": "200000", "currency": "sat" });
    let invoice = call(directory, "/invoices", Some(&body)).unwrap();
    let path = format!("/invoices/{}", invoice["id"].as_str().unwrap());
    let request = || lightning_request(directory, &invoice);
    wait_until("a Lightning invoice", || request().is_some());
    network.pay(&request().unwrap()).await.unwrap();
    wait_until("paid", || call(directory, &path, None).is_some_and(|it| it["status"] == "Settled"));
    // After a kill, LDK may close the channel by force, and its money then waits for 144 blocks.
    shop.stop();

    let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
    let command = command.current_dir(directory).arg("withdraw").stdout(Stdio::piped());
    let mut withdraw = Process::spawn(command);
    wait_until("the channel is closed", || {
        network.bitcoin.mine(1);
        std::thread::sleep(Duration::from_millis(500));
        withdraw.try_wait().unwrap().is_some()
    });
    let printed = String::from_utf8(withdraw.wait_with_output().unwrap().stdout).unwrap();
    assert!(printed.contains("are on their way to bcrt1q"), "{printed}");
    network.bitcoin.mine(1);
    let payout = Payout::parse(TPUB, Network::Regtest).unwrap();
    // The first address belongs to the invoice. The provider and the miners take fees.
    let sat = network.bitcoin.coins_at(&payout.address(1)).to_sat();
    assert!((190_000..200_000).contains(&sat), "{sat}");
    let _shop = Serving::start(directory);
    let balance = call(directory, "/lightning/BTC/balance", None).unwrap();
    assert_eq!((&balance["books"], &balance["total"]), (&json!("0"), &json!("0")));
}

/// The Lightning invoice of an invoice with its payments, when the node has made it.
fn lightning(directory: &Path, invoice: &Value) -> Option<Value> {
    let path = format!("/invoices/{}/payment-methods", invoice["id"].as_str()?);
    let methods = call(directory, &path, None)?;
    methods.as_array()?.iter().find(|method| method["paymentMethodId"] == "BTC-LN").cloned()
}

fn lightning_request(directory: &Path, invoice: &Value) -> Option<String> {
    Some(lightning(directory, invoice)?["destination"].as_str()?.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_shop_receives_over_its_old_channel() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let network = init_lightning(directory).await;
    // The first payment opens a channel with room for the others, which are too small to open one.
    for sat in [1_000_000, 500, 600] {
        let shop = Serving::start(directory);
        let body = json!({ "amount": sat, "currency": "sat" });
        let invoice = call(directory, "/invoices", Some(&body)).unwrap();
        wait_until("a Lightning invoice", || lightning_request(directory, &invoice).is_some());
        network.pay(&lightning_request(directory, &invoice).unwrap()).await.unwrap();
        let path = format!("/invoices/{}", invoice["id"].as_str().unwrap());
        wait_until("paid", || {
            call(directory, &path, None).is_some_and(|it| it["status"] == "Settled")
        });
        let payments = lightning(directory, &invoice).unwrap()["payments"].clone();
        assert_eq!(payments.as_array().unwrap().len(), 1, "{payments}");
        shop.stop();
    }
}

/// Kills of one shop. Each may close a channel, and LDK loses track of its transactions if it must send
/// more than 50 at once.
const KILLS_OF_ONE_SHOP: u64 = 40;

/// Customers pay and take refunds while the shop is killed again and again. Each payment with a
/// proof must be in the books once, each refund must arrive once, and the books must agree with the
/// Lightning node.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_shop_loses_and_repeats_no_lightning_payment() {
    let mut left = kills(3);
    while left > 0 {
        let kills = left.min(KILLS_OF_ONE_SHOP);
        println!("{}", kill_a_shop(kills).await);
        left -= kills;
    }
}

/// Returns what has happened.
async fn kill_a_shop(kills: u64) -> String {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let network = Arc::new(LocalNetwork::start(directory).await.unwrap());
    let port = free_port();
    init(directory, &network.bitcoin, &["--lightning-listen", &format!("127.0.0.1:{port}")]);
    let mut shop = Serving::start(directory);
    let (node, address) = shop.node.unwrap();
    let (mut payments, mut refunds) = (JoinSet::new(), Vec::new());
    let (mut channels, mut refunded, mut unknown) = (0_u32, 0, 0);
    for kill in 0..kills {
        // LDK closes a channel if it was killed between two writes.
        if !reconnected(&network, node, channels > 0).await {
            network.open_channel(node, address, 400_000).await.unwrap();
            channels += 1;
        }
        let end = Instant::now() + Duration::from_millis(300 + 37 * (kill % 29));
        while Instant::now() < end {
            let Some((invoice, bolt11)) = buy(directory) else { continue };
            let payer = Arc::clone(&network);
            payments.spawn(async move { (invoice, payer.pay(&bolt11).await.is_ok()) });
            refunds.extend(refund(directory, &network));
        }
        drop(shop);
        shop = Serving::start(directory);
    }
    if !reconnected(&network, node, true).await {
        network.open_channel(node, address, 400_000).await.unwrap();
        channels += 1;
    }
    // On a slow machine, all payments until now may have failed. Now the shop works again.
    let start = Instant::now();
    let mut is_paid = false;
    while !is_paid {
        assert!(start.elapsed() < TIMEOUT, "the shop takes no payments after the kills");
        let Some((invoice, bolt11)) = buy(directory) else { continue };
        is_paid = network.pay(&bolt11).await.is_ok();
        payments.spawn(async move { (invoice, is_paid) });
    }
    wait_until("a refund after the kills", || {
        let Some(refund) = refund(directory, &network) else { return false };
        let state = refund_state(directory, &refund.0, Instant::now() + TIMEOUT);
        refunds.push(refund);
        state == "Completed"
    });
    let (mut paid, mut failed) = (0, 0);
    while let Some(payment) = payments.join_next().await {
        let (invoice, is_paid) = payment.unwrap();
        if !is_paid {
            failed += 1;
            continue;
        }
        let path = format!("/invoices/{}", invoice["id"].as_str().unwrap());
        wait_until("paid", || {
            call(directory, &path, None).is_some_and(|it| it["status"] == "Settled")
        });
        let method = lightning(directory, &invoice).unwrap();
        assert_eq!(method["payments"].as_array().unwrap().len(), 1, "{method}");
        paid += 1;
    }
    let end = Instant::now() + Duration::from_secs(5);
    for (id, hash) in &refunds {
        let state = refund_state(directory, id, end);
        let payment = network.customer().ldk().payment(hash).unwrap();
        let has_arrived = payment.status == PaymentStatus::Succeeded;
        // After a kill, the shop does not know for certain that a payment has failed.
        if state == "InProgress" {
            unknown += 1;
        } else {
            assert_eq!(state == "Completed", has_arrived, "{id}");
        }
        refunded += u32::from(has_arrived);
    }
    let summary = format!(
        "after {kills} kills: {paid} payments, {failed} refused, {refunded} of {} refunds, {unknown} unknown, {channels} channels",
        refunds.len()
    );
    let difference = || {
        let balance = call(directory, "/lightning/BTC/balance", None)?;
        let sat = |name: &str| balance[name].as_str()?.parse::<i64>().ok();
        // The provider has given the shop a half of each channel.
        Some(sat("books")? / 1_000 + i64::from(channels) * 200_000 - sat("total")? / 1_000)
    };
    // Closing a channel costs a fee, and small payments in it are lost.
    let allowed = 0..=2_000 * i64::from(channels);
    let mut found = None;
    // The money of closed channels comes back after some blocks, which the shop reads slowly.
    for _ in 0..60 {
        network.bitcoin.mine(10);
        std::thread::sleep(Duration::from_millis(200 + 20 * u64::from(channels)));
        found = difference();
        if found.is_some_and(|difference| allowed.contains(&difference)) {
            return summary;
        }
    }
    panic!("the books and the Lightning node differ by {found:?} satoshis, not by {allowed:?}");
}

/// An invoice, and its Lightning invoice; `None` if the shop does not answer.
fn buy(directory: &Path) -> Option<(Value, String)> {
    let body = json!({ "amount": 500, "currency": "sat" });
    let invoice = call(directory, "/invoices", Some(&body))?;
    let request = lightning_request(directory, &invoice)?;
    Some((invoice, request))
}

/// The state of a refund when the shop has ended its work on it, or at `end`.
fn refund_state(directory: &Path, id: &str, end: Instant) -> Value {
    let path = format!("/payouts/{id}");
    loop {
        let state = call(directory, &path, None).map(|it| it["state"].clone());
        match state {
            Some(state) if state != "InProgress" || Instant::now() > end => return state,
            _ => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Makes a refund of 100 satoshis, which the customer takes at once. Returns the refund and the
/// customer's payment.
fn refund(directory: &Path, network: &LocalNetwork) -> Option<(String, PaymentId)> {
    let paid = call(directory, "/invoices?status=Settled&take=1", None)?;
    let path = format!("/invoices/{}/refund", paid[0]["id"].as_str()?);
    let params = json!({ "refundVariant": "Custom", "customAmount": 100, "customCurrency": "sat" });
    let refund = call(directory, &path, Some(&params))?;
    let text = Description::new("refund".to_owned()).unwrap();
    let text = Bolt11InvoiceDescription::Direct(text);
    let invoice = network.customer().ldk().bolt11_payment().receive(100_000, &text, 3_600).unwrap();
    let wallet = format!("{}/wallet?pr={invoice}", refund["viewLink"].as_str()?);
    let answer = ureq::get(&wallet).call().ok()?.body_mut().read_to_string().ok()?;
    let id = PaymentId(invoice.payment_hash().to_byte_array());
    answer.contains("OK").then(|| (refund["id"].as_str().unwrap().to_owned(), id))
}

/// Waits a moment for the old channel of a shop.
async fn reconnected(network: &LocalNetwork, node: PublicKey, had_channel: bool) -> bool {
    for _ in 0..if had_channel { 100 } else { 0 } {
        if network.has_channel(node) {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    false
}

/// The number of kills in a test, or `WARPLINE_KILLS`.
fn kills(usual: u64) -> u64 {
    std::env::var("WARPLINE_KILLS").map_or(usual, |kills| kills.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn people_pay_each_other_without_a_shop() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let network = init_lightning(directory).await;
    let mut command = Command::new(env!("CARGO_BIN_EXE_till"));
    let command = command.current_dir(directory).args(["receive", "50000", "sat"]);
    let mut receive = Process::spawn(command.stdout(Stdio::piped()));
    let lines = receive.take_stdout().lines();
    let mut lines = lines.map(Result::unwrap);
    let link = lines.find(|line| line.contains("lightning")).unwrap();
    network
        .pay(link.split("lightning").last().unwrap().trim_start_matches([':', '=']))
        .await
        .unwrap();
    assert_eq!(lines.last().unwrap(), "Paid.");
    assert!(receive.wait().unwrap().success());

    let text = Bolt11InvoiceDescription::Direct(Description::new("lunch".to_owned()).unwrap());
    let invoice = network.customer().ldk().bolt11_payment();
    let invoice = invoice.receive(7_000_000, &text, 3_600).unwrap().to_string();
    let error = till(directory, &["send", &invoice]).stderr;
    assert!(String::from_utf8_lossy(&error).contains("add --yes"));
    let printed = printed(directory, &["send", &invoice, "--yes"]);
    assert!(printed.contains("7000 sat to lnbcrt") && printed.contains("Sent."), "{printed}");
    let repeat = till(directory, &["send", "7000", "sat", &invoice, "--yes"]).stderr;
    assert!(String::from_utf8_lossy(&repeat).contains("has the same amount and receiver"));
    let again = till(directory, &["send", "7000", "sat", &invoice, "--yes", "--again"]).stderr;
    assert!(String::from_utf8_lossy(&again).contains("used before"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_is_held_released_and_proven() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let network = init_lightning(directory).await;
    let settings = directory.join("till/till.toml");
    let policy = "\n[policy]\nask = \"cat > question; echo hold a new receiver\"\n";
    fs::write(&settings, fs::read_to_string(&settings).unwrap() + policy).unwrap();
    let shop = Serving::start(directory);
    let body = json!({ "amount": "50000", "currency": "sat" });
    let invoice = call(directory, "/invoices", Some(&body)).unwrap();
    wait_until("a Lightning invoice", || lightning_request(directory, &invoice).is_some());
    network.pay(&lightning_request(directory, &invoice).unwrap()).await.unwrap();
    wait_until("money that the node can send", || {
        let balance = call(directory, "/lightning/BTC/balance", None);
        balance.is_some_and(|it| it["offchain"]["local"] != "0")
    });

    let text = Bolt11InvoiceDescription::Direct(Description::new("rent".to_owned()).unwrap());
    let payee = network.customer().ldk();
    let request = payee.bolt11_payment().receive(7_000_000, &text, 3_600).unwrap();
    let to = request.to_string();
    let error = till(directory, &["send", &to, "--yes"]).stderr;
    let error = String::from_utf8(error).unwrap();
    assert!(error.contains("your policy holds the payment: a new receiver"), "{error}");
    let question = fs::read_to_string(directory.join("till/question")).unwrap();
    assert!(question.contains(&to), "{question}");

    // A person can decide while no shop runs.
    shop.stop();
    let held = printed(directory, &["transfers"]);
    assert!(held.contains("Release or cancel it: a new receiver"), "{held}");
    let id = held.split(' ').next().unwrap();
    let release = ["transfers", "--release", id, "--name", "Ana", "--reason", "the landlord"];
    let released = printed(directory, &release);
    assert!(released.contains(&format!("paid to {to}")), "{released}");
    let arrived = PaymentId(request.payment_hash().to_byte_array());
    assert_eq!(payee.payment(&arrived).unwrap().status, PaymentStatus::Succeeded);

    let table = printed(directory, &["audit", "export", "--about", &to]);
    for event in ["payment ordered", "payment held", "payment released", "payment sent"] {
        assert!(table.contains(event), "{event}: {table}");
    }
    assert!(table.contains("Ana") && table.contains("the landlord"), "{table}");
    assert!(!table.contains("customer's payment"), "another customer: {table}");
    let checked = printed(directory, &["audit", "check"]);
    let seal = checked.lines().last().unwrap();
    let file = printed(directory, &["audit", "export", "--format", "jsonl"]);
    fs::write(directory.join("log.jsonl"), &file).unwrap();
    printed(directory, &["audit", "check", seal, "--file", "log.jsonl"]);
    printed(directory, &["audit", "check", seal]);
    fs::write(directory.join("log.jsonl"), file.replace("the landlord", "a friend")).unwrap();
    let error = till(directory, &["audit", "check", "--file", "log.jsonl"]).stderr;
    assert!(String::from_utf8(error).unwrap().contains("was changed, added or removed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_shop_loses_no_invoice_and_no_payment() {
    let kills = kills(5);
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let bitcoin = Regtest::start().await.unwrap();
    init(directory, &bitcoin, &[]);
    let body = json!({ "amount": "50000", "currency": "sat" });
    let mut invoices = BTreeSet::new();
    for kill in 0..kills {
        let shop = Serving::start(directory);
        // On a slow machine, the kill can come before any answer to the clients.
        let first = call(directory, "/invoices", Some(&body)).unwrap();
        invoices.insert(first["id"].as_str().unwrap().to_owned());
        let end = Instant::now() + Duration::from_millis(37 * (kill % 29));
        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..4)
                .map(|_| {
                    scope.spawn(|| {
                        // A client counts only the invoices for which it got an answer.
                        let make = || call(directory, "/invoices", Some(&body));
                        std::iter::from_fn(make).take(50).collect::<Vec<_>>()
                    })
                })
                .collect();
            std::thread::sleep(end.saturating_duration_since(Instant::now()));
            drop(shop);
            let made = clients.into_iter().flat_map(|client| client.join().unwrap());
            invoices.extend(made.map(|it| it["id"].as_str().unwrap().to_owned()));
        });
        // Some payers pay while the shop is down, and some blocks come then, too.
        if kill % 3 == 0 {
            bitcoin.mine(1);
        }
    }
    assert!(!invoices.is_empty());
    let _shop = Serving::start(directory);
    let mut paid = Vec::new();
    for id in &invoices {
        let path = format!("/invoices/{id}/payment-methods");
        let Some(methods) = call(directory, &path, None) else { panic!("invoice {id} is lost") };
        if paid.len() < 50 {
            let address: Address<_> = methods[0]["destination"].as_str().unwrap().parse().unwrap();
            bitcoin.pay(&address.assume_checked(), Amount::from_sat(50_000));
            paid.push(id);
        }
    }
    drop(_shop);
    bitcoin.mine(1);
    for _ in 0..3 {
        // The shop is killed while it reads the block with the payments.
        drop(Serving::start(directory));
    }
    let _shop = Serving::start(directory);
    for id in paid {
        let path = format!("/invoices/{id}");
        wait_until("paid", || {
            call(directory, &path, None).is_some_and(|it| it["status"] == "Settled")
        });
        let methods = call(directory, &format!("{path}/payment-methods"), None).unwrap();
        assert_eq!(methods[0]["payments"].as_array().unwrap().len(), 1);
        assert_eq!(methods[0]["paymentMethodPaid"], "0.0005");
    }
}
