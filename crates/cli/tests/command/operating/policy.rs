//! The operator's rules for fees and for the pace of blocks.

use alloy_primitives::{Address, TxKind, U256, hex};
use serde_json::{Value, json};
use warpline_workloads::{Call, Terms};

use super::{World, payer};
use crate::{ready::Watched, upgrade_node::result};

const TERMS: Terms = Terms { chain_id: 7, max_fee: 10_000_000_000 };

fn number(value: &Value) -> U256 {
    serde_json::from_value(value.clone()).unwrap()
}

fn create(node: &Watched, nonce: u64, code: &[u8], gas_limit: u64) -> Value {
    let call =
        Call { to: TxKind::Create, value: U256::ZERO, input: code.to_vec().into(), gas_limit };
    result(&node.node, "eth_sendRawTransaction", &json!([TERMS.sign(&payer(), nonce, call).raw]))
}

#[test]
fn the_recipient_gets_each_base_fee_which_stays_above_the_floor() {
    const FLOOR: u64 = 900_000_000;
    let treasury = Address::repeat_byte(3);
    let world = World::new();
    world.set_config("baseFeeSchedule", json!({"0": {"floor": FLOOR, "recipient": treasury}}));
    let sequencer = world.start("primary", "--mine auto");
    let follower = world.start("follower", &format!("--follow {}", sequencer.url()));
    for nonce in 0..3 {
        follower.pay(nonce);
    }
    for node in [&sequencer, &follower] {
        let head = result(&node.node, "eth_getBlockByNumber", &json!(["0x3", false]));
        assert_eq!(number(&head["baseFeePerGas"]), FLOOR);
        let balance = result(&node.node, "eth_getBalance", &json!([treasury, "0x3"]));
        assert_eq!(number(&balance), 3 * 21_000 * FLOOR);
    }
    let call =
        Call { to: TxKind::Call(treasury), value: U256::ZERO, input: [].into(), gas_limit: 21_000 };
    let cheap = Terms { max_fee: u128::from(FLOOR) - 1, ..TERMS }.sign(&payer(), 3, call);
    let refusal = sequencer.node.call("eth_sendRawTransaction", &json!([cheap.raw])).to_string();
    assert!(refusal.contains(&format!("never below {FLOOR}")), "{refusal}");
    sequencer.await_metric(&format!("warpline_base_fee_wei {FLOOR}\n"));
    sequencer.await_metric("warpline_txpool_inclusion_seconds_count 3\n");
    follower.await_metric("warpline_sync_lag_blocks 0\n");
}

#[test]
fn a_mistyped_recipient_gets_no_chain() {
    let world = World::new();
    let mistyped = "0x70997970C51812dc3A010C7d01b50e0d17dc79C9";
    world.set_config("baseFeeSchedule", json!({"0": {"recipient": mistyped}}));
    world.refuses("init genesis.json --datadir primary", "config.baseFeeSchedule.0.recipient");
}

#[test]
fn slow_transactions_do_not_share_one_long_block() {
    /// Takes the BLAKE2 precompile through 2.6 million rounds, which no machine does within the budget.
    const SLOW: &[u8] = &hex!("6028600153 5f5f60d55f60095afa");
    let world = World::new();
    let waiting = world.start("primary", "--mine 60m");
    let hashes: Vec<_> = (0..8).map(|nonce| create(&waiting, nonce, SLOW, 3_000_000)).collect();
    drop(waiting);
    let sequencer = world.start("primary", "--mine 10ms --threads 1");
    let receipts: Vec<_> = hashes
        .iter()
        .map(|hash| result(&sequencer.node, "eth_getTransactionReceipt", &json!([hash])))
        .collect();
    for receipt in receipts {
        assert!(number(&receipt["gasUsed"]) > 2_600_000, "{receipt}");
        assert_eq!(receipt["transactionIndex"], "0x0");
    }
}

#[test]
fn a_filter_delivers_a_block_that_exceeds_one_response() {
    /// Logs 4,000 different words.
    const LOGGER: &[u8] = &hex!("610fa0 5b 805f52 60205fa0 60019003 80600357");
    let world = World::new();
    let node = world.start("primary", "--mine auto --rpc.max-response-size 1");
    let filter = result(&node.node, "eth_newFilter", &json!([{}]));
    create(&node, 0, LOGGER, 5_000_000);
    node.await_block(1);
    let mut parts = Vec::new();
    while let Value::Array(part) = result(&node.node, "eth_getFilterChanges", &json!([filter]))
        && !part.is_empty()
    {
        parts.push(part);
    }
    assert!(parts.len() > 1);
    let indices: Vec<_> = parts.concat().iter().map(|log| number(&log["logIndex"])).collect();
    assert_eq!(indices, (0..4000).map(U256::from).collect::<Vec<_>>());
}
