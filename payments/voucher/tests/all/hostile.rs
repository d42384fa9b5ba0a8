//! Payers who cheat, and accidents.

use std::{
    io::BufRead as _,
    path::Path,
    process::{Command, Stdio},
};

use alloy_primitives::{B256, U256, address, uint};
use alloy_sol_types::{Eip712Domain, SolStruct as _};
use axum::http::HeaderMap;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use tokio::task::JoinSet;
use warpline_harness::{Fault, FaultyProxy, Process, eventually};
use warpline_primitives::Key;
use warpline_till::{Clock, store::Store};
use warpline_voucher::abi::{ChannelConfig, Voucher, domain};

use crate::{
    node::{KEYS, Node},
    payer::{PAYMENT, Payer, read},
    world::{PRICE, RECEIVER, World, offer, open, open_with, pay},
};

/// The order of the curve.
const N: U256 = uint!(0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141_U256);

/// A signature over the second payment, made for another domain.
fn sign_for(payer: &Payer, domain: &Eip712Domain) -> [u8; 65] {
    let voucher = Voucher { channelId: payer.id(), maxClaimableAmount: u128::from(2 * PRICE) };
    payer.key.sign_hash(voucher.eip712_signing_hash(domain)).as_bytes()
}

/// The other valid signature of the same message (EIP-2).
fn with_high_s(mut signature: [u8; 65]) -> [u8; 65] {
    let s = N - U256::from_be_slice(&signature[32..64]);
    signature[32..64].copy_from_slice(&s.to_be_bytes::<32>());
    signature[64] = 27 + 28 - signature[64];
    signature
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_vouchers_are_refused() {
    let world = World::new().await;
    let payer = world.payer(0, 3 * PRICE);
    assert_eq!(world.pay(payer.pay(PRICE, PRICE)).await, Ok(PRICE));

    let signature = payer.sign(2 * PRICE);
    let other_chain = domain(payer.chain_id + 1);
    let verifying_contract = Some(address!("0x1111111111111111111111111111111111111111"));
    let other_contract = Eip712Domain { verifying_contract, ..domain(payer.chain_id) };
    let mut without_27 = signature;
    without_27[64] -= 27;
    let thief = Payer { key: Key::new(KEYS[2]), ..payer.clone() };
    for (case, signature) in [
        ("another chain", sign_for(&payer, &other_chain).to_vec()),
        ("another contract", sign_for(&payer, &other_contract).to_vec()),
        ("a high s", with_high_s(signature).to_vec()),
        ("v = 0 or 1", without_27.to_vec()),
        ("a short signature", signature[..64].to_vec()),
        ("a long signature", [&signature[..], &[27]].concat()),
        ("no signature", vec![]),
        ("another signer", thief.sign(2 * PRICE).to_vec()),
        ("another total", payer.sign(3 * PRICE).to_vec()),
    ] {
        let reason = world.refused(payer.pay_with(2 * PRICE, PRICE, &signature)).await;
        assert_eq!(reason, "voucher_signature", "{case}");
    }

    let config = ChannelConfig { receiver: payer.key.address, ..payer.config.clone() };
    let other_seller = Payer { config, ..payer.clone() };
    for (case, payment, expected) in [
        ("the old voucher", payer.pay(PRICE, PRICE), "cumulative_amount_mismatch"),
        ("a smaller total", payer.pay(PRICE / 2, PRICE), "cumulative_amount_mismatch"),
        ("a larger total", payer.pay(3 * PRICE, PRICE), "cumulative_amount_mismatch"),
        (
            "less than the price",
            payer.pay(2 * PRICE - 1, PRICE - 1),
            "charge_exceeds_signed_cumulative",
        ),
        ("more than the deposit", payer.pay(4 * PRICE, 3 * PRICE), "cumulative_exceeds_balance"),
        ("another seller", other_seller.pay(PRICE, PRICE), "channel_id_mismatch"),
    ] {
        assert_eq!(world.refused(payment).await, expected, "{case}");
    }
    let valid = payer.pay(2 * PRICE, PRICE)[PAYMENT].to_str().unwrap().to_owned();
    for damaged in ["", "?", "e30=", &valid[4..], &valid[..valid.len() - 4]] {
        let payment = HeaderMap::from_iter([(PAYMENT, damaged.parse().unwrap())]);
        assert_eq!(world.refused(payment).await, "voucher_payload", "{damaged}");
    }
    assert_eq!(world.pay(payer.pay(2 * PRICE, PRICE)).await, Ok(2 * PRICE));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_requests_at_once_the_second_learns_the_total() {
    let world = World::new().await;
    let payer = world.payer(0, 100 * PRICE);
    for round in 0..20 {
        let (paid, next) = (2 * round * PRICE, (2 * round + 1) * PRICE);
        let mut racing = JoinSet::new();
        for _ in 0..2 {
            let (vouchers, payment) = (world.vouchers.clone(), payer.pay(next, PRICE));
            racing.spawn(async move { pay(&vouchers, payment).await });
        }
        let answers = racing.join_all().await;
        let refusal = answers.iter().find_map(|answer| answer.as_ref().err()).unwrap();
        assert!(answers.contains(&Ok(next)), "{paid}: {answers:?}");
        let extra = &refusal["accepts"][0]["extra"];
        assert_eq!(extra["channelState"]["chargedCumulativeAmount"], next.to_string());
        assert_eq!(extra["voucherState"]["signedMaxClaimable"], next.to_string());
        assert_eq!(world.pay(payer.pay(next + PRICE, PRICE)).await, Ok(next + PRICE));
    }
}

/// Anonymous clients could use up the coins for fees, and then take back what they owe.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_coins_for_fees_are_kept_for_claims() {
    let node = Node::start();
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(&directory.path().join("till.redb")).unwrap();
    let (poor, claims) = (Key::new(B256::with_last_byte(9)), directory.path().join("claims"));
    let vouchers = open_with(poor, &node.url, store, &claims, Clock::system()).await;
    let payer = Payer::new(Key::new(KEYS[1]), &offer(&vouchers), 0);
    payer.deposit(&node, 10 * PRICE);
    assert_eq!(pay(&vouchers, payer.pay(PRICE, PRICE)).await, Ok(PRICE), "sales need no fee");
    let refusal = pay(&vouchers, payer.leave(PRICE)).await.unwrap_err();
    assert_eq!(refusal["error"], "invalid_batch_settlement_evm_refund_transaction_failed");
    assert_eq!(pay(&vouchers, payer.pay(10 * PRICE, 9 * PRICE)).await, Ok(10 * PRICE));
}

/// Opens a database that its last user has just closed, in the background.
async fn open_when_free(path: &Path) -> Store {
    eventually!(
        "the database's lock",
        match Store::open(path) {
            Err(error) if error.to_string().contains("already open") => None,
            store => Some(store.unwrap()),
        }
    )
}

/// Pays itself until the process is killed, and prints each total after the answer. `arguments` are the address of
/// the node, and the folder of the seller.
#[expect(clippy::print_stdout, reason = "the test reads the totals")]
async fn sell(arguments: &str) {
    let (node, directory) = arguments.split_once(' ').unwrap();
    let directory = Path::new(directory);
    let store = open_when_free(&directory.join("till.redb")).await;
    let vouchers = open(node, store, &directory.join("claims"), Clock::system()).await;
    let payer = Payer::new(Key::new(KEYS[1]), &offer(&vouchers), 0);
    let state = pay(&vouchers, payer.pay(0, PRICE)).await.unwrap_err();
    let state = &state["accepts"][0]["extra"]["channelState"]["chargedCumulativeAmount"];
    let mut total = state.as_str().map_or(0, |total| total.parse().unwrap());
    loop {
        total = pay(&vouchers, payer.pay(total + PRICE, PRICE)).await.unwrap();
        println!("\npaid {total}");
    }
}

const THIS_TEST: &str = "hostile::a_killed_seller_has_every_voucher_that_was_answered";

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_seller_has_every_voucher_that_was_answered() {
    // The test starts itself again as the seller.
    if let Ok(arguments) = std::env::var("KILLED_SELLER") {
        return sell(&arguments).await;
    }
    let node = Node::start();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let store = async || open_when_free(&path.join("till.redb")).await;
    let vouchers = open(&node.url, store().await, &path.join("claims"), Clock::system()).await;
    let payer = Payer::new(Key::new(KEYS[1]), &offer(&vouchers), 0);
    drop(vouchers);
    payer.deposit(&node, 1_000_000 * PRICE);
    let mut answered = 0;
    for kill in 0..5 {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let command = command.args(["--exact", THIS_TEST, "--nocapture"]);
        let command = command.env("KILLED_SELLER", format!("{} {}", node.url, path.display()));
        let mut seller = Process::spawn(command.stdout(Stdio::piped()));
        let lines = seller.take_stdout().lines().map(Result::unwrap);
        let mut totals = lines.filter_map(|line| line.strip_prefix("paid ")?.parse::<u64>().ok());
        let before_kill = totals.nth(20 + 7 * kill).unwrap();
        seller.kill().unwrap();
        let last = totals.last().unwrap_or(before_kill);
        seller.wait().unwrap();
        assert!(last > answered);
        answered = last;
    }
    let vouchers = open(&node.url, store().await, &path.join("claims"), Clock::system()).await;
    let refusal = pay(&vouchers, payer.pay(answered, PRICE)).await.unwrap_err();
    let state = &refusal["accepts"][0]["extra"]["channelState"];
    let charged: u64 = state["chargedCumulativeAmount"].as_str().unwrap().parse().unwrap();
    // The last answer can be missing, but no more.
    assert!((answered..=answered + PRICE).contains(&charged), "{answered} {charged}");
    let claims = vouchers.claims();
    claims.send(&node.chain(2)).unwrap();
    assert_eq!(node.tokens(RECEIVER), charged);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payment_with_too_many_values_is_refused() {
    let world = World::new().await;
    let payment = read(&world.payer(0, PRICE).pay(PRICE, PRICE), PAYMENT);
    let with_values = |count| {
        let mut payment = payment.clone();
        payment["payload"]["more"] = vec![0; count].into();
        HeaderMap::from_iter([(PAYMENT, STANDARD.encode(payment.to_string()).parse().unwrap())])
    };
    assert_eq!(world.refused(with_values(40_000)).await, "voucher_payload");
    assert_eq!(world.pay(with_values(10_000)).await, Ok(PRICE));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lags_brings_back_no_refunded_deposit() {
    let world = World::new().await;
    let proxy = FaultyProxy::http(&world.node.url);
    let folder = tempfile::tempdir().unwrap();
    let store = Store::open(&folder.path().join("till.redb")).unwrap();
    let seller =
        open(&proxy.url(), store, &folder.path().join("claims.json"), Clock::system()).await;
    let payer = world.payer(0, 10 * PRICE);
    let before = world.node.ask("eth_getBlockByNumber", serde_json::json!(["latest", false]));
    for payment in [payer.pay(PRICE, PRICE), payer.leave(PRICE)] {
        pay(&seller, payment).await.unwrap();
    }
    proxy.fail(
        "eth_getBlockByNumber",
        Fault::changed(move |answer| answer["result"] = before.clone()),
    );
    let refusal = pay(&seller, payer.pay(2 * PRICE, PRICE)).await.unwrap_err();
    assert_eq!(refusal["error"], "invalid_batch_settlement_evm_cumulative_exceeds_balance");
}
