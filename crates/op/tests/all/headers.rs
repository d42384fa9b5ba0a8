//! The rules for headers and bodies.

use std::sync::Arc;

use alloy_consensus::{EMPTY_ROOT_HASH, Header};
use alloy_eips::eip7685::EMPTY_REQUESTS_HASH;
use alloy_primitives::{B256, bytes};
use warpline_chain::{ChainSpec, OpFork};
use warpline_op::{OpInput, TxDeposit, check, verify};
use warpline_replay::{CompleteState, Ommers, Origin, ParentState};
use warpline_trie::list_root;

use crate::rollup::{ALICE, BOB, Rollup, call};

/// A valid block of Jovian. Its parent has the denominator 10, the elasticity 2 and the least base fee 5.
fn input(parent: impl FnOnce(&mut Header), base_fee: u64) -> (Rollup, OpInput) {
    let attributes = [[0; 177].as_slice(), &[200]].concat().into();
    let first = TxDeposit { input: attributes, gas_limit: 50_000, ..TxDeposit::default() };
    let mut rollup = Rollup::at(OpFork::Jovian)
        .deposit(first)
        .fund(ALICE, u64::MAX)
        .send(ALICE, call(BOB, 21_000));
    let block = &mut rollup.block;
    block.withdrawals = Some(Default::default());
    block.header = Header {
        extra_data: bytes!("01 0000000a 00000002 0000000000000005"),
        transactions_root: list_root(block.transactions.iter().map(|tx| tx.inner())),
        withdrawals_root: Some(EMPTY_ROOT_HASH),
        requests_hash: Some(EMPTY_REQUESTS_HASH),
        blob_gas_used: Some(100 * 200),
        base_fee_per_gas: Some(base_fee),
        ..block.header.clone()
    };
    let mut parent_header = Header {
        number: 0,
        timestamp: 0,
        gas_limit: 2_000,
        gas_used: 1_000,
        blob_gas_used: Some(0),
        base_fee_per_gas: Some(1_000),
        ..block.header.clone()
    };
    parent(&mut parent_header);
    block.header.parent_hash = parent_header.hash_slow();
    let input = OpInput {
        origin: Origin::file("test"),
        chain: Arc::new(ChainSpec::of_op_stack("test", 1, rollup.schedule.clone())),
        block: block.clone(),
        encoded_len: None,
        access_list: None,
        ommers: Ommers::Known,
        parent_header: Some(parent_header),
        parent: ParentState::Complete(CompleteState::new(rollup.state.clone())),
    };
    (rollup, input)
}

#[test]
fn the_base_fee_follows_gas_and_footprint_down_to_its_minimum() {
    type Change = fn(&mut Header);
    let table: [(Change, u64); 4] = [
        (|_| {}, 1_000),
        (|parent| parent.gas_used = 0, 900),
        (|parent| parent.blob_gas_used = Some(2_000), 1_100),
        (|parent| parent.base_fee_per_gas = Some(1), 5),
    ];
    for (change, expected) in table {
        assert_eq!(check(&input(change, expected).1), Ok(()));
        let error = check(&input(change, expected + 1).1).unwrap_err().to_string();
        assert!(error.contains(&format!("base fee: expected {expected},")), "{error}");
    }
}

#[test]
fn each_broken_rule_is_named() {
    type Change = fn(&mut OpInput);
    let table: [(Change, &str); 8] = [
        (
            |it| {
                let schedule = Rollup::at(OpFork::Granite).schedule;
                it.chain = Arc::new(ChainSpec::of_op_stack("test", 1, schedule));
            },
            "does not belong to Granite",
        ),
        (|it| _ = it.block.transactions.remove(0), "must be a deposit"),
        (
            |it| it.block.header.extra_data = bytes!("00 0000000a 00000002"),
            "does not belong to Jovian",
        ),
        (|it| it.block.header.blob_gas_used = Some(1), "DA footprint: expected 1, found 20000"),
        (|it| it.block.header.gas_limit = 19_999, "exceeds the gas limit"),
        (|it| it.block.header.excess_blob_gas = Some(1), "excess blob gas"),
        (|it| it.block.header.transactions_root = B256::ZERO, "transactions root"),
        (|it| it.block.withdrawals = None, "withdrawals in the body"),
    ];
    for (change, expected) in table {
        let (_, mut input) = input(|_| {}, 1_000);
        change(&mut input);
        let error = check(&input).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_withdrawals_root_is_the_storage_root_of_the_message_passer() {
    let (rollup, mut input) = input(|_| {}, 7);
    let (output, after) = rollup.execute().unwrap();
    let header = &mut input.block.header;
    (header.gas_used, header.receipts_root) = (output.gas_used, list_root(&output.receipts));
    header.state_root = CompleteState::new(after.0).root();
    assert!(verify(&input, &output).unwrap().is_complete());
    input.block.header.withdrawals_root = Some(B256::ZERO);
    assert!(verify(&input, &output).unwrap_err().to_string().contains("withdrawals root"));
}
