//! A shop with coins and a stablecoin, whose chain's node loses routes, lags and forgets.

mod late;
mod rig;

use std::time::Duration;

use alloy_primitives::{Address, B256, U256};
use serde_json::{Map, Value, json};
use warpline_coin::NodeUse;
use warpline_harness::{Fault, eventually};
use warpline_money::{Proof, Rail, Status, TransferState};

use self::rig::{PAYOUT_SAT, Rig};

/// The routes without which a feature waits. It must work without each other one.
const COINS_NEED: &[&str] = &["eth_getBlockByNumber", "eth_getBalance"];
const TOKENS_NEED: &[&str] = &["eth_chainId", "eth_getBlockByNumber", "eth_getLogs", "eth_call"];
const PAYOUTS_NEED: &[&str] = &[
    "eth_chainId",
    "eth_getBlockByNumber",
    "eth_getBalance",
    "eth_getTransactionCount",
    "eth_estimateGas",
    "eth_sendRawTransaction",
];

/// Gives each route the fault in turn, during a payment with coins, one with the stablecoin, and a payout.
async fn each_route_fails_alone(fault: Fault) {
    let mut rig = Rig::funded().await;
    let routes = rig.node.routes(&[NodeUse::Coins, NodeUse::Tokens, NodeUse::Transactions]);
    for (number, route) in (1..).zip(routes) {
        let name = route.name;
        let in_coins = rig.invoice().await;
        let in_tokens = rig.invoice().await;
        rig.stop().await;
        rig.proxy.fail(name, fault.clone());
        rig.pay_coins(in_coins, 5_000);
        rig.pay_tokens(in_tokens);
        rig.start();
        let receiver = Address::repeat_byte(0x70 + number);
        let payout = rig.pay_out(receiver).await;

        let is_named = match fault {
            Fault::Missing | Fault::Garbled => true,
            // `null` is a valid answer about a receipt.
            Fault::Forgotten => !name.contains("Receipt"),
            _ => false,
        };
        let names_route = || rig.warnings().contains(&format!("fails at `{name}`"));
        eventually!(format!("a warning about {name}"), !is_named || names_route());
        let works = |needs: &[&str]| matches!(fault, Fault::Delayed(_)) || !needs.contains(&name);
        for (id, needs) in [(in_coins, COINS_NEED), (in_tokens, TOKENS_NEED)] {
            let is_settled = || rig.status(id) == Status::Settled;
            eventually!(format!("a payment without {name}"), !works(needs) || is_settled());
        }
        let is_sent = |rig: &Rig| matches!(rig.state(payout), Some(TransferState::Sent { .. }));
        let is_unsigned = |rig: &Rig| {
            matches!(
                rig.state(payout),
                Some(TransferState::Named { .. } | TransferState::Allowed { .. })
            )
        };
        // A payout can wait for a minute before it is signed.
        let repeated = rig.proxy.count(name) + 5;
        eventually!(
            format!("an attempt without {name}"),
            !is_unsigned(&rig) || rig.proxy.count(name) > repeated
        );
        eventually!(format!("a payout without {name}"), !works(PAYOUTS_NEED) || is_sent(&rig));

        // A restart saves the pauses that follow a failure.
        rig.stop().await;
        rig.proxy.heal();
        rig.start();
        for id in [in_coins, in_tokens] {
            eventually!(format!("a payment after {name}"), rig.status(id) == Status::Settled);
            assert_eq!(rig.record(id).invoice.payments.len(), 1, "{name}");
        }
        let has_ended = || {
            matches!(
                rig.state(payout),
                None | Some(TransferState::Sent { .. } | TransferState::Failed { .. })
            )
        };
        eventually!(format!("the payout's end after {name}"), has_ended());
        let expected = if is_sent(&rig) { PAYOUT_SAT } else { 0 };
        assert_eq!(rig.sat(receiver), expected.into(), "{name}: {:?}", rig.state(payout));
        eventually!(format!("the end of {name}'s warning"), rig.node.route_failures().is_empty());
    }
    rig.assert_books_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_route_stops_only_its_own_feature() {
    each_route_fails_alone(Fault::Missing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_garbled_route_stops_only_its_own_feature() {
    each_route_fails_alone(Fault::Garbled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_that_forgets_stops_only_its_own_feature() {
    each_route_fails_alone(Fault::Forgotten).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_that_lags_stops_only_its_own_feature() {
    each_route_fails_alone(Fault::Stale).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_route_stops_nothing() {
    each_route_fails_alone(Fault::Delayed(Duration::from_millis(30))).await;
}

/// Gives the database's transfers the form of version 8.
fn store_as_version_8(transaction: &redb::WriteTransaction) {
    let table = redb::TableDefinition::<u128, &[u8]>::new("transfers");
    let mut table = transaction.open_table(table).unwrap();
    let (id, row) =
        table.pop_first().unwrap().map(|(id, row)| (id.value(), row.value().to_vec())).unwrap();
    let mut transfer: Map<String, Value> = serde_json::from_slice(&row).unwrap();
    transfer.retain(|name, _| name != "kind" && name != "rail");
    transfer.insert("purpose".to_owned(), json!("payment"));
    warpline_till::store::put(&mut table, "transfers", id, &transfer).unwrap();
    let version = redb::TableDefinition::<(), u32>::new("version");
    transaction.open_table(version).unwrap().insert((), 8).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payout_that_is_in_flight_during_an_upgrade_is_paid_once() {
    let mut rig = Rig::funded().await;
    rig.proxy.fail("eth_getTransactionReceipt", Fault::Forgotten);
    rig.proxy.fail("eth_getBlockReceipts", Fault::Forgotten);
    let receiver = Address::repeat_byte(0x71);
    let payout = rig.pay_out(receiver).await;
    eventually!("the coins", rig.sat(receiver) == PAYOUT_SAT.into(), interval_ms = 50);
    rig.stop().await;
    rig.reopen(store_as_version_8).await;
    let Some(TransferState::Sending { request, .. }) = rig.state(payout) else {
        panic!("{:?}", rig.state(payout))
    };
    rig.proxy.heal();
    rig.start();
    let proof = eventually!("its end", rig.state(payout).unwrap().proof());
    assert_eq!(proof, Proof::Sidechain(request.parse::<B256>().unwrap().0));
    assert_eq!(rig.shop.transfer(payout.unwrap()).unwrap().unwrap().rail, Some(Rail::Sidechain));
    assert_eq!(rig.sat(receiver), PAYOUT_SAT.into());
    rig.assert_books_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payout_without_any_receipt_waits_and_holds_up_no_other() {
    let rig = Rig::funded().await;
    rig.proxy.fail("eth_getTransactionReceipt", Fault::Forgotten);
    rig.proxy.fail("eth_getBlockReceipts", Fault::Forgotten);
    let receiver = Address::repeat_byte(0x71);
    let payout = rig.pay_out(receiver).await;
    // One of the requests tries the route.
    eventually!("repeated searches", rig.proxy.count("eth_getBlockReceipts") > 3);
    assert_eq!(rig.sat(receiver), PAYOUT_SAT.into());
    assert!(matches!(rig.state(payout), Some(TransferState::Sending { .. })));
    let other = Address::repeat_byte(0x72);
    let second = rig.pay_out(other).await;
    eventually!("the second payout", rig.sat(other) == PAYOUT_SAT.into(), interval_ms = 50);
    rig.proxy.heal();
    for id in [payout, second] {
        eventually!("its end", matches!(rig.state(id), Some(TransferState::Sent { .. })));
    }
    rig.assert_books_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_equal_earlier_payout_does_not_pass_for_one_with_a_used_nonce() {
    let rig = Rig::funded().await;
    let receiver = Address::repeat_byte(0x71);
    let first = rig.pay_out(receiver).await;
    eventually!("the first payout", matches!(rig.state(first), Some(TransferState::Sent { .. })));
    // With another tip, the second transaction has another hash.
    rig.proxy
        .fail("eth_maxPriorityFeePerGas", Fault::changed(|answer| answer["result"] = json!("0x9")));
    let no_transaction = Fault::changed(|answer| answer["result"] = json!("0x0"));
    rig.proxy.inject(move |call| (call.params[1] == "pending").then(|| no_transaction.clone()));
    let second = rig.pay_out(receiver).await;
    let problem = eventually!(
        "its end",
        match rig.state(second).unwrap() {
            TransferState::Named { .. }
            | TransferState::Allowed { .. }
            | TransferState::Sending { .. } => None,
            TransferState::Failed { problem, .. } => Some(problem),
            state => panic!("{state:?}"),
        }
    );
    assert!(problem.contains("took its nonce"), "{problem}");
    assert_eq!(rig.sat(receiver), PAYOUT_SAT.into());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_invoice_expires_on_a_block_that_lags() {
    let rig = Rig::funded().await;
    let in_coins = rig.invoice().await;
    let in_tokens = rig.invoice().await;
    let unpaid = rig.invoice().await;
    rig.proxy.fail("eth_getBlockByNumber", Fault::Stale);
    rig.pay_coins(in_coins, 5_000);
    rig.pay_tokens(in_tokens);
    rig.skip(3_600);
    rig.after_more("eth_blockNumber", 8).await;
    assert_eq!([in_coins, in_tokens, unpaid].map(|id| rig.status(id)), [Status::New; 3]);
    rig.proxy.heal();
    let expected = [Status::Settled, Status::Settled, Status::Expired];
    eventually!("the ends", [in_coins, in_tokens, unpaid].map(|id| rig.status(id)) == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_that_the_node_cannot_read_holds_up_only_its_own_invoice() {
    let rig = Rig::funded().await;
    let unread = rig.invoice().await;
    let paid = rig.invoice().await;
    let unpaid = rig.invoice().await;
    let address = json!(rig.account(unread));
    rig.proxy.inject(move |call| (call.params[0] == address).then_some(Fault::Garbled));
    rig.pay_coins(unread, 5_000);
    rig.pay_coins(paid, 5_000);
    eventually!("the other payment", rig.status(paid) == Status::Settled);
    rig.skip(3_600);
    eventually!("the other expiry", rig.status(unpaid) == Status::Expired);
    assert_eq!(rig.status(unread), Status::New);
    eventually!("a warning", rig.warnings().contains(&rig.account(unread).to_string()));
    rig.proxy.heal();
    eventually!("its payment", rig.status(unread) == Status::Settled);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_balance_that_falls_without_a_transaction_is_not_booked_again() {
    let rig = Rig::funded().await;
    let id = rig.invoice().await;
    rig.pay_coins(id, 5_000);
    eventually!("the payment", rig.status(id) == Status::Settled);
    rig.proxy.fail("eth_getBalance", Fault::changed(|answer| answer["result"] = json!(U256::ZERO)));
    rig.mine(1);
    eventually!("a warning", rig.warnings().contains("shows a lower balance"));
    rig.proxy.heal();
    eventually!("its end", !rig.warnings().contains("shows a lower balance"));
    assert_eq!(rig.record(id).invoice.payments.len(), 1);
    rig.assert_books_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_that_the_node_lacks_reverts_no_stablecoin_payment() {
    let rig = Rig::funded().await;
    let id = rig.invoice().await;
    rig.pay_tokens(id);
    eventually!("the payment", rig.status(id) == Status::Settled);
    let block = rig.chain.dev.ask("eth_blockNumber", &json!([]));
    rig.proxy.inject(move |call| (call.params[0] == block).then_some(Fault::Forgotten));
    rig.mine(1);
    eventually!("an outage", rig.shop.health().problems.concat().contains("lacks the block"));
    assert_eq!(rig.status(id), Status::Settled);
}
