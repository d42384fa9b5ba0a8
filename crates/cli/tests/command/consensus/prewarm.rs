//! A node that loads the state of waiting transactions before their block.

use std::fs;

use alloy_consensus::{Signed, TxLegacy};
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{Address, Bytes, Signature, U256};
use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_testkit::{
    Key,
    harness::{Request, free_port, wait_until},
};

use super::Driven;

#[test]
fn a_block_from_the_mempool_finds_its_trie_paths_in_memory() {
    let (folder, payee) =
        (TempDir::new().unwrap(), |it: u64| Address::right_padding_from(&(it + 1).to_be_bytes()));
    let accounts = (0..5_000).map(payee).chain([Key::new(1).address]);
    let alloc: Value =
        accounts.map(|it| (it.to_string(), json!({ "balance": "0xffffffffffffffff" }))).collect();
    let config = json!({ "chainId": 7, "terminalTotalDifficulty": 0, "cancunTime": 0 });
    fs::write(
        folder.path().join("genesis.json"),
        json!({ "config": config, "alloc": alloc }).to_string(),
    )
    .unwrap();
    fs::write(folder.path().join("secret"), "07".repeat(32)).unwrap();
    let metrics = format!("127.0.0.1:{}", free_port());
    let count = |name: &str| -> u64 {
        let (page, prefix) =
            (Request::get("/metrics").send(&metrics).body, format!("warpline_{name}_total "));
        page.lines().find_map(|it| it.strip_prefix(&prefix)).unwrap().parse().unwrap()
    };
    let node = Driven::open(folder.path(), "node", &["--metrics", &metrics]);
    let proposer = Driven::open(folder.path(), "proposer", &[]);
    for number in 0..2 {
        let before = count("trie_scanned_leaves");
        for nonce in 10 * number..10 * number + 10 {
            let payment = TxLegacy {
                chain_id: Some(7),
                nonce,
                gas_limit: 21_000,
                gas_price: 1 << 32,
                to: payee(nonce).into(),
                value: U256::ONE,
                ..TxLegacy::default()
            };
            let signed =
                Key::new(1).sign(Signed::new_unhashed(payment, Signature::test_signature()).into());
            for it in [&proposer, &node] {
                it.call("eth_sendRawTransaction", &json!([Bytes::from(signed.encoded_2718())]));
            }
            wait_until("the payment is prewarmed", || count("prewarmed_transactions") > nonce);
        }
        let (early, block) =
            (count("trie_scanned_leaves"), proposer.make(&node.hash("latest"), number + 1));
        assert_eq!([node.send(&block), node.choose(&block, None)], ["VALID"; 2]);
        assert!(early > before);
        assert_eq!(count("trie_scanned_leaves"), early);
    }
    assert_eq!(count("transactions"), 20, "only the blocks count as executed");
}
