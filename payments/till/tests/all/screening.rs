//! A policy decides about payments before they leave.

use std::{fs, process::Command, sync::atomic::Ordering, time::Duration};

use axum::{Router, routing::post};
use bitcoin::{Network, hashes::Hash as _};
use serde_json::{Map, Value, json};
use tokio::sync::watch;
use warpline_harness::{eventually, serve};
use warpline_money::{Msat, TransferState};
use warpline_till::{Cashier, KeyInfo, Payout, Permission, RefundKey, Shop};

use crate::world::{TPUB, World};

/// Longer than any test.
const TIMEOUT: Duration = Duration::from_secs(600);
const PAYOUTS: &str = "/stores/till/payouts";
const LISTED: &str = "lnlisted\nbcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080\n";

impl World {
    /// The customer takes a refund of 5,000 satoshis to `form`, for example `to=lncustomer`.
    async fn take_refund(&self, form: &'static str) -> RefundKey {
        let refund = self.open_refund(5_000).await;
        self.post(&format!("/refund/{refund}"), form).await;
        refund
    }

    /// Sends 2,000 satoshis, and returns the payment.
    async fn send(&self, to: &str) -> Value {
        let payment = json!({
            "destination": to,
            "approved": true,
            "amount": "0.00002",
            "metadata": { "beneficiary": { "name": "Ana" } },
        });
        let headers = [("idempotency-key", to)];
        let (status, sent) = self.call_with(&self.key, &headers, "POST", PAYOUTS, payment).await;
        assert_eq!(status, 200, "{sent}");
        sent
    }

    async fn state(&self, id: &str) -> String {
        let transfer = self.call("GET", &format!("{PAYOUTS}/{id}"), Value::Null).await.1;
        transfer["state"].as_str().unwrap().to_owned()
    }

    async fn until_state(&self, id: &str, state: &str) {
        eventually!(
            format!("{id} is {}, not {state}", self.state(id).await),
            self.state(id).await == state,
            timeout_s = 300
        );
    }

    /// Waits until the policy holds a payment, and returns its identifier.
    pub(crate) async fn held(&self) -> String {
        eventually!(
            "a held payment",
            {
                let transfers = self.call("GET", PAYOUTS, Value::Null).await.1;
                let mut transfers = transfers.as_array().unwrap().iter();
                let held = transfers.find(|it| it["state"] == "AwaitingApproval");
                held.map(|held| held["id"].as_str().unwrap().to_owned())
            },
            timeout_s = 300
        )
    }

    pub(crate) async fn release(&self, id: &str) -> u16 {
        let decision = json!({ "name": "Ana", "reason": "a known customer" });
        self.call("POST", &format!("{PAYOUTS}/{id}/release"), decision).await.0
    }

    /// The audit log: the event and the person or the policy of each entry about a transfer.
    async fn events(&self, transfer: &str) -> Vec<String> {
        let path = format!("/stores/till/audit.jsonl?about={transfer}");
        let log = self.call("GET", &path, Value::Null).await.1;
        let entries = log.as_str().unwrap().lines().map(|it| serde_json::from_str(it).unwrap());
        let entries = entries.filter(|it: &Value| it["transfer"] == transfer);
        let by = |it: &Value| it["by"].as_str().map(|by| format!(" by {by}")).unwrap_or_default();
        entries.map(|it| format!("{}{}", it["event"].as_str().unwrap(), by(&it))).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_refund_waits_for_a_person() {
    let mut world = World::with_policy("echo hold looks like fraud", TIMEOUT).await;
    let refund = world.take_refund("to=lncustomer").await;
    let id = world.held().await;
    world.restart(|_| {}).await;
    let page = world.page(&format!("/refund/{refund}")).await.1;
    assert!(page.contains("has to confirm the payment") && !page.contains("fraud"), "{page}");
    let held = world.call("GET", &format!("{PAYOUTS}/{id}"), Value::Null).await.1;
    assert_eq!(
        (&held["state"], &held["problem"]),
        (&json!("AwaitingApproval"), &json!("looks like fraud"))
    );

    // The key that orders payments must not release them.
    let seller = KeyInfo::new("seller", &[Permission::Pay, Permission::View]);
    let seller = world.shop.create_key(seller).await.unwrap();
    let path = format!("{PAYOUTS}/{id}/release");
    let decision = json!({ "name": "Ana", "reason": "a known customer" });
    assert_eq!(world.call_with(&seller, &[], "POST", &path, decision).await.0, 403);
    let nameless = json!({ "name": " ", "reason": "no" });
    assert_eq!(world.call("POST", &path, nameless).await.0, 422);
    assert_eq!(world.payments(), []);

    assert_eq!(world.release(&id).await, 200);
    world.until_page(refund, "The money was sent.").await;
    assert_eq!(world.payments().len(), 1);
    let expected = [
        "refund ordered",
        "refund claimed",
        "refund held by policy",
        "refund released by Ana",
        "refund started",
        "refund sent",
    ];
    assert_eq!(world.events(&id).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_learns_what_a_payment_is_for() {
    let world = World::with_policy("cat > question; echo allow", TIMEOUT).await;
    let question = || -> Value {
        let question = fs::read_to_string(world.directory.path().join("question")).unwrap();
        serde_json::from_str(&question).unwrap()
    };
    let refund = world.take_refund("to=lncustomer&name=Ana+M%C3%BCller").await;
    world.until_page(refund, "The money was sent.").await;
    let asked = question();
    for (field, expected) in [
        ("type", json!("refund")),
        ("satoshis", json!("5000")),
        ("value", json!("2.50")),
        ("currency", json!("EUR")),
        ("address", json!("lncustomer")),
        ("order", json!("17")),
        ("orderedBy", json!("test")),
        ("receiver", json!({ "name": "Ana Müller" })),
    ] {
        assert_eq!(asked[field], expected, "{asked}");
    }
    assert_eq!(asked["invoice"]["metadata"], json!({ "orderId": "17" }));
    let sent = world.send("lnfriend").await;
    world.until_state(sent["id"].as_str().unwrap(), "Completed").await;
    let asked = question();
    assert_eq!(asked["metadata"], json!({ "beneficiary": { "name": "Ana" } }));
    assert_eq!((&asked["type"], &asked["invoice"]), (&json!("payment"), &Value::Null));
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_payments_never_leave() {
    let world = World::with_policy("echo refuse on the list", TIMEOUT).await;
    let refund = world.take_refund("to=lncustomer").await;
    world.until_page(refund, "This refund is no longer valid.").await;
    let sent = world.send("lnfriend").await;
    let id = sent["id"].as_str().unwrap();
    world.until_state(id, "Cancelled").await;
    assert_eq!(world.release(id).await, 409);
    world.post(&format!("/refund/{refund}"), "to=lnother").await;
    assert_eq!(world.payments(), []);
}

/// Lightning invoices can expire while a person decides.
#[tokio::test(flavor = "multi_thread")]
async fn the_policy_learns_who_has_released_an_earlier_attempt() {
    let policy = "if grep -q '\"releasedBy\":\"Ana\"'; then echo allow; else echo hold; fi";
    let world = World::with_policy(policy, TIMEOUT).await;
    let refund = world.take_refund("to=lnfail").await;
    assert_eq!(world.release(&world.held().await).await, 200);
    world.until_page(refund, "There is no way to this node.").await;
    world.post(&format!("/refund/{refund}"), "to=lncustomer").await;
    world.until_page(refund, "The money was sent.").await;
}

/// Otherwise a customer could fill the disk with the audit log.
#[tokio::test(flavor = "multi_thread")]
async fn a_customer_cannot_name_destinations_without_end() {
    let world = World::with_lightning().await;
    let refund = world.open_refund(5_000).await;
    let mut attempts = 0;
    while world.shop.take_refund(refund, "lnfail", Map::new()).await.unwrap() {
        attempts += 1;
        let state = || world.shop.refund(refund).unwrap().unwrap().state;
        world.until("the end", || matches!(state(), TransferState::Open { .. })).await;
    }
    assert_eq!(attempts, 50);
    world.until_page(refund, "Ask the shop for a new one.").await;
}

/// The policy hangs for one receiver.
#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_hangs_delays_only_its_own_payment() {
    let policy = "if grep -q lnslow; then sleep 1000; fi; echo allow";
    let world = World::with_policy(policy, TIMEOUT).await;
    let slow = world.send("lnslow").await;
    let other = world.send("lnfriend").await;
    world.until_state(other["id"].as_str().unwrap(), "Completed").await;
    let invoice = world.paid_invoice(1_000).await;
    assert_eq!(world.status(invoice), "Settled");
    assert_eq!(world.state(slow["id"].as_str().unwrap()).await, "InProgress");
    assert_eq!(world.payments().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_after_the_decision_of_a_person_changes_nothing() {
    // The server answers when the test says so.
    let (decided, wait) = watch::channel(false);
    let answer = post(async move || {
        let _ = wait.clone().wait_for(|is_decided| *is_decided).await;
        "allow"
    });
    let url = serve!(Router::new().route("/", answer)) + "/";

    let world = World::with_policy(&url, Duration::from_millis(300)).await;
    let sent = world.send("lnfriend").await;
    let id = sent["id"].as_str().unwrap();
    assert_eq!(world.held().await, id);
    let decision = json!({ "name": "Ana", "reason": "unknown receiver" });
    let path = format!("{PAYOUTS}/{id}");
    assert_eq!(world.call("DELETE", &path, Value::Null).await.0, 422, "without a name");
    assert_eq!(world.call("DELETE", &path, decision).await.1["state"], "Cancelled");
    decided.send(true).unwrap();
    // The same question would get this answer now.
    let asked = move || ureq::post(&url).send("").unwrap().body_mut().read_to_string().unwrap();
    assert_eq!(tokio::task::spawn_blocking(asked).await.unwrap(), "allow");
    assert_eq!(world.state(id).await, "Cancelled");
    assert_eq!(world.payments(), []);
    let events = ["payment ordered", "payment held by policy", "payment cancelled by Ana"];
    assert_eq!(world.events(id).await, events);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_killed_between_decision_and_payment_pays_once() {
    let mut world = World::with_policy("echo asked >> asked; echo allow", TIMEOUT).await;
    let refund = world.open_refund(5_000).await;
    let node = world.node.clone().unwrap();
    node.hangs.store(true, Ordering::Relaxed);
    world.post(&format!("/refund/{refund}"), "to=lncustomer").await;
    let is_allowed = || {
        let state = world.shop.refund(refund).unwrap().unwrap().state;
        matches!(state, TransferState::Allowed { .. })
    };
    world.until("the decision", is_allowed).await;
    world.restart(|_| node.hangs.store(false, Ordering::Relaxed)).await;
    world.until_page(refund, "The money was sent.").await;
    assert_eq!(world.payments().len(), 1);
    let asked = fs::read_to_string(world.directory.path().join("asked")).unwrap();
    assert_eq!(asked, "asked\n", "the decision was on the disk");
}

#[tokio::test(flavor = "multi_thread")]
async fn two_people_release_a_payment_once() {
    let world = World::with_policy("echo hold", TIMEOUT).await;
    let sent = world.send("lnfriend").await;
    let id = sent["id"].as_str().unwrap();
    world.held().await;
    let (first, second) = tokio::join!(world.release(id), world.release(id));
    assert_eq!(first.min(second), 200);
    assert_eq!(first.max(second), 409);
    world.until_state(id, "Completed").await;
    assert_eq!(world.payments().len(), 1);
    let releases = world.events(id).await.into_iter().filter(|it| it.contains("released"));
    assert_eq!(releases.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_policy_decides_before_a_merchant_pays_by_hand() {
    let world = World::with_policy("grep -q bcrt1 && echo hold", TIMEOUT).await;
    let refund = world.take_refund("to=bcrt1qw508d6qejxtdg4y5r3zarvary0c5xw7kygt080").await;
    let id = world.held().await;
    assert_eq!(world.release(&id).await, 200);
    world.until_page(refund, "The shop will send the money to this address.").await;
    let paid = world.call("POST", &format!("{PAYOUTS}/{id}/mark-paid"), Value::Null).await.1;
    assert_eq!(paid["state"], "Completed");
    assert!(world.events(&id).await.contains(&"refund left to the merchant".to_owned()));
}

/// `till withdraw` asks again after a restart, and when there is more money.
#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_needs_a_decision() {
    let mut world = World::with_policy("echo hold", TIMEOUT).await;
    world.paid_invoice(50_000).await;
    let plan = async |shop: &Shop, sat, index| {
        let to = shop.config().payout.as_ref().unwrap().address(index);
        let cashier = Cashier::new(shop.clone(), None);
        (cashier.plan_withdrawal(Msat::from_sat(sat), &to).await.unwrap(), to.to_string())
    };
    let (held, to) = plan(&world.shop, 50_000, 1).await;
    assert!(matches!(held.state, TransferState::Held { .. }), "{held:?}");
    world.restart(|_| {}).await;
    assert_eq!(world.release(&held.id.to_string()).await, 200);
    let (allowed, _) = plan(&world.shop, 49_000, 2).await;
    assert_eq!((allowed.id, allowed.state), (held.id, TransferState::Allowed { to }));
    // Otherwise the money would still go to the old wallet.
    let other = Payout::parse(&format!("wpkh({TPUB}/1/*)"), Network::Regtest).unwrap();
    world.reopen(|_| {}, |config| config.payout = Some(other)).await;
    assert_eq!(world.state(&held.id.to_string()).await, "Cancelled");
    let (held, _) = plan(&world.shop, 49_000, 2).await;
    let (larger, to) = plan(&world.shop, 50_001, 3).await;
    assert_ne!(larger.id, held.id);
    assert_eq!(world.state(&held.id.to_string()).await, "Cancelled");
    assert_eq!(world.release(&larger.id.to_string()).await, 200);

    for _ in 0..2 {
        let sent = bitcoin::Txid::all_zeros();
        world
            .shop
            .book_withdrawal(sent, Msat::from_sat(49_500), Msat::ZERO, Msat::ZERO, &[])
            .await
            .unwrap();
    }
    let transfers = world.call("GET", PAYOUTS, Value::Null).await.1;
    let withdrawals = transfers.as_array().unwrap().iter().filter(|it| it["state"] == "Completed");
    assert_eq!(withdrawals.count(), 1, "{transfers}");
    let sweep = world.call("GET", &format!("{PAYOUTS}/{}", larger.id), Value::Null).await.1;
    let shown = [&sweep["state"], &sweep["destination"], &sweep["payoutMethodId"]];
    assert_eq!(shown, ["Completed", to.as_str(), "BTC-CHAIN"]);
    let proof = json!({ "proofType": "PayoutTransactionOnChainBlob", "id": "0".repeat(64) });
    assert_eq!(sweep["paymentProof"], proof);
    assert_eq!(world.events(&larger.id.to_string()).await.last().unwrap(), "withdrawal sent");
}

/// The program with this number on the page of the documentation.
fn program(number: usize) -> String {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/shop/screening.md");
    let page = fs::read_to_string(page).unwrap();
    let program = page.split("```python\n").nth(number).unwrap();
    program.split("```").next().unwrap().to_owned()
}

#[test]
#[ignore = "needs Python"]
fn the_policy_in_the_documentation_reads_lists_as_people_save_them() {
    const ADDRESS: &str = "bc1qw508d6qejxtdg4y5r3zarvary0c5xw7kv8f3t4";
    const NAME: &str = "ana@example.org";
    let directory = tempfile::tempdir().unwrap();
    let save =
        |name: &str, content: &[u8]| fs::write(directory.path().join(name), content).unwrap();
    let verdict = |address: &str| {
        save("question", json!({ "address": address, "satoshis": "5000" }).to_string().as_bytes());
        let question = fs::File::open(directory.path().join("question")).unwrap();
        let mut python = Command::new("python3");
        let output =
            python.arg("policy.py").current_dir(&directory).stdin(question).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    save("policy.py", program(1).as_bytes());
    assert!(verdict(ADDRESS).starts_with("hold sanctions.txt is missing"));
    let utf16: Vec<_> =
        format!("\u{feff}{ADDRESS}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let url = b"https://example.org/.well-known/lnurlp/ana";
    let code = bech32::encode_upper::<bech32::Bech32>(bech32::Hrp::parse("lnurl").unwrap(), url);
    for (list, address, expected) in [
        (format!("\u{feff}{ADDRESS}").as_bytes(), ADDRESS, "refuse"),
        (&utf16, ADDRESS, "refuse"),
        (format!("address,name\r\n{ADDRESS},Someone\r\n").as_bytes(), ADDRESS, "refuse"),
        (format!("BITCOIN:{}?amount=1", ADDRESS.to_uppercase()).as_bytes(), ADDRESS, "refuse"),
        (b"\"Caf\xe9\";\"Ana@Example.org.\"", NAME, "refuse"),
        ("₿ana@example.org".as_bytes(), NAME, "refuse"),
        (b"lightning:ana%40example.org", NAME, "refuse"),
        (url, NAME, "refuse"),
        (code.unwrap().as_bytes(), NAME, "refuse"),
        (b"DE89 3704 0044 0532 0130 00\tSomeone", "DE89370400440532013000", "refuse"),
        (b"DE89 3704 0044 0532 0130 00", ADDRESS, "allow"),
        (b"diana@example.org ana@example.org.uk", NAME, "allow"),
        (b"", ADDRESS, "hold"),
        (b"\xef\xbb\xbf\r\n", ADDRESS, "hold"),
        (b"# from office@example.org\nSanctions 2026\naddress,name\n", ADDRESS, "hold"),
        (b"PK\x03\x04 other@example.org", ADDRESS, "hold"),
        (&utf16[2..], ADDRESS, "hold"),
    ] {
        save("sanctions.txt", list);
        let verdict = verdict(address);
        assert!(verdict.starts_with(expected), "{}: {verdict}", String::from_utf8_lossy(list));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn the_policy_in_the_documentation_decides() {
    let policy = program(1);
    let world = World::with_policy("python3 policy.py", TIMEOUT).await;
    fs::write(world.directory.path().join("policy.py"), policy).unwrap();
    fs::write(world.directory.path().join("sanctions.txt"), LISTED).unwrap();
    for (to, state) in [
        ("lnlisted", "Cancelled"),
        ("LNLISTED", "Cancelled"),
        ("lightning:lnlisted", "Cancelled"),
        (
            "bitcoin:bcrt1qrp33g0q5c5txsp9arysrx4k6zdkfs4nce4xj0gdcccefvpysxf3qzf4jry?lno=lnlisted",
            "Cancelled",
        ),
        ("lnfriend", "Completed"),
    ] {
        let sent = world.send(to).await;
        world.until_state(sent["id"].as_str().unwrap(), state).await;
    }
    let small = world.open_refund(999).await;
    world
        .post(
            &format!("/refund/{small}"),
            "to=bcrt1qrp33g0q5c5txsp9arysrx4k6zdkfs4nce4xj0gdcccefvpysxf3qzf4jry",
        )
        .await;
    world.until_page(small, "This is too little for a bitcoin address.").await;
    let address = "to=BITCOIN:BCRT1QW508D6QEJXTDG4Y5R3ZARVARY0C5XW7KYGT080?amount=1";
    let refund = world.take_refund(address).await;
    world.until_page(refund, "This refund is no longer valid.").await;
    let large = world.open_refund(2_000_000).await;
    world.post(&format!("/refund/{large}"), "to=lncustomer").await;
    let held = world.call("GET", &format!("{PAYOUTS}/{}", world.held().await), Value::Null).await.1;
    assert_eq!(held["problem"], "large payments need a second person");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn the_program_in_the_documentation_checks_an_export() {
    let program = program(2);
    let world = World::with_lightning().await;
    let (refund, _) = (world.take_refund("to=lncustomer").await, world.paid_invoice(1_000).await);
    world.until_page(refund, "The money was sent.").await;
    let sent = world.send("lnfriend").await;
    world.until_state(sent["id"].as_str().unwrap(), "Completed").await;
    let invoice = world.shop.refund(refund).unwrap().unwrap().invoice().unwrap();
    let check = |export: &str| {
        let file = world.directory.path().join("export.jsonl");
        fs::write(&file, export).unwrap();
        let file = fs::File::open(file).unwrap();
        let output = Command::new("python3").args(["-c", &program]).stdin(file).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    for query in [String::new(), format!("?about={invoice}"), "?about=nothing".to_owned()] {
        let seal = world.shop.seal().unwrap();
        let path = format!("/stores/till/audit.jsonl{query}");
        let export = world.call("GET", &path, Value::Null).await.1;
        // A file with one line is a JSON document.
        let export = export.as_str().map_or_else(|| export.to_string(), str::to_owned);
        assert_eq!(check(&export), seal.to_string(), "{export}");
        assert_eq!(warpline_till::check_audit_log(export.lines(), &[seal]), Ok(seal));
        let is_about = |text: &str| export.contains(text);
        assert_eq!(is_about("lncustomer"), query != "?about=nothing");
        assert_eq!(is_about("lnfriend"), query.is_empty(), "another customer");
        if is_about("lncustomer") {
            assert_eq!(check(&export.replace("lncustomer", "lnother")), "");
        }
    }
}
