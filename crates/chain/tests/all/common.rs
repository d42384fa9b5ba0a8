//! Access to the chain of the published JSON-RPC conformance tests.

use std::fs;

use alloy_consensus::Block;
use alloy_primitives::B256;
use alloy_rlp::Decodable;
use warpline_chain::Genesis;
use warpline_primitives::Transaction;
use warpline_trie::StateTrie;

/// Reads the file `name` of the conformance tests.
pub(crate) fn rpc_compat(name: &str) -> Vec<u8> {
    fs::read(warpline_harness::shared_data("rpc-compat").join(name)).unwrap()
}

/// The genesis and all later blocks.
pub(crate) fn rpc_chain() -> (Genesis, Vec<Block<Transaction>>) {
    let genesis = Genesis::from_json(&rpc_compat("genesis.json")).unwrap();
    let file = rpc_compat("chain.rlp");
    let mut rest = file.as_slice();
    let mut blocks = Vec::new();
    while !rest.is_empty() {
        blocks.push(Block::decode(&mut rest).unwrap());
    }
    assert_eq!(blocks.len(), 54);
    (genesis, blocks)
}

pub(crate) fn state_root(genesis: &Genesis) -> B256 {
    let accounts = genesis.alloc().iter().map(|(address, account)| {
        let slots = account.storage.iter().map(|(slot, value)| (*slot, *value));
        (*address, account.account(), slots)
    });
    StateTrie::from_accounts(accounts).root()
}
