//! Decodes mainnet blocks and checks their hashes and senders.

use std::collections::BTreeSet;

use alloy_primitives::{Address, B256};
use warpline_engine::{Engine, EngineConfig, Ethereum, Strategy};
use warpline_primitives::{Account, StateSource};
use warpline_replay::{BlockInput, Input, Inputs, Ommers, ParentState};

use crate::common;

fn blocks(folder: &str) -> Vec<BlockInput> {
    Inputs::open([common::shared_data(folder)])
        .map(|input| match input.unwrap() {
            Input::Block(input) => *input,
            other => panic!("not a block: {other:?}"),
        })
        .collect()
}

#[test]
#[ignore = "needs shared data"]
fn snapshots_are_valid_blocks() {
    let inputs = blocks("blocks/mainnet/prestate");
    let forks: BTreeSet<_> = inputs.iter().map(BlockInput::fork_name).collect();
    for input in &inputs {
        input.check().unwrap_or_else(|error| panic!("{}: {error}", input.origin));
        assert!(input.parent_header.is_none() && matches!(input.parent, ParentState::Snapshot(_)));
        // The decoder recovers the senders from signatures. Compare them with those in the file.
        let file = common::read_json(&input.origin.path);
        let listed = file["block"]["transactions"].as_array().unwrap();
        let listed = listed.iter().map(|t| t["from"].as_str().unwrap().parse::<Address>().unwrap());
        let recovered = input.block.transactions.iter().map(|transaction| transaction.signer());
        assert!(recovered.eq(listed), "{}", input.origin);
    }
    assert_eq!(inputs.len(), 54);
    for fork in ["Frontier", "Homestead", "Byzantium", "London", "Paris", "Cancun"] {
        assert!(forks.contains(fork), "{fork} is not among {forks:?}");
    }
    let with_ommers = inputs.iter().filter(|input| input.ommers != Ommers::Known);
    assert!(with_ommers.count() > 0);
}

#[test]
#[ignore = "needs shared data"]
fn witnesses_are_valid_blocks_and_prove_the_senders() {
    let inputs = blocks("blocks/mainnet/witness");
    for input in &inputs {
        input.check().unwrap_or_else(|error| panic!("{}: {error}", input.origin));
        let parent = input.parent_header.as_ref().unwrap();
        assert_eq!(input.parent.block_hash(parent.number).unwrap(), input.block.header.parent_hash);
        for transaction in &input.block.transactions {
            // An earlier transaction of the block can create the sender's account. The witness then
            // proves that the account does not exist yet.
            let sender = input.parent.account(transaction.signer()).unwrap();
            if let Some(sender) = sender.filter(Account::has_code) {
                assert!(!input.parent.code(sender.code_hash).unwrap().is_empty());
            }
        }
        assert!(input.parent.code(B256::ZERO).is_err());
    }
    assert_eq!(inputs.len(), 20);
}

#[test]
#[ignore = "needs shared data"]
fn real_transactions_are_repaired_to_the_sequential_result() {
    let engine = Engine::new(Ethereum::mainnet(), EngineConfig::with_threads(1)).unwrap();
    let mut repairs = 0;
    // A wrong value can lead to a key that the witness lacks. The transaction is then repeated.
    for input in blocks("blocks/mainnet/witness").iter().step_by(4) {
        let engine = engine.with_vm(Ethereum::new(input.chain.clone())).rehearsing();
        let execute =
            |strategy| engine.execute_with(&input.block, &input.parent, strategy).unwrap();
        let rehearsed = execute(Strategy::Parallel(1));
        let same = execute(Strategy::Sequential).compare(&rehearsed);
        assert!(same.is_ok(), "{}: {same:?}", input.origin);
        repairs += rehearsed.work.repairs;
    }
    assert!(repairs > 0);
}
