//! What bundlers and indexers read from traces, by the rules of Geth's source.

use alloy_primitives::{Address, B256, Bytes, keccak256};
use revm::bytecode::opcode as op;
use serde_json::{Value, json};
use warpline_calls::{
    InspectOptions, TraceError, TraceMemory, trace_block_with, trace_transaction,
};
use warpline_testkit::{Asm, Case, Fork, Key, Tx, account, deployer};

use crate::flat::{engine, options};

const ALICE: Address = account(0xa1);
const OUTER: Address = account(0xcc);
const INNER: Address = account(0xdd);
const EMPTY: Address = account(0xee);

fn case(outer: Asm, inner: Asm) -> Case {
    Case::new(Fork::Prague)
        .fund(ALICE)
        .contract(OUTER, outer)
        .contract(INNER, inner)
        .tx(Tx::call(ALICE, OUTER).gas(5_000_000))
}

/// The traces of all transactions. Each is the same alone and in its block.
fn traces(case: &Case, tracer: &str, config: Value) -> Vec<Value> {
    let tracing = options(json!({ "tracer": tracer, "tracerConfig": config }));
    let engine = engine(case);
    let block = case.block();
    let limits = InspectOptions::default();
    let all = trace_block_with(&engine, &block, case.state(), &tracing, limits, |_, it| json!(it))
        .unwrap();
    for (index, expected) in all.iter().enumerate() {
        assert_eq!(
            json!(
                trace_transaction(&engine, &block, case.state(), index, &tracing, limits).unwrap()
            ),
            *expected
        );
    }
    all
}

fn key(address: Address) -> String {
    format!("{address:#x}")
}

#[test]
fn a_bundler_sees_opcodes_slots_and_preimages() {
    let outer =
        Asm::new().ops(&[op::PUSH0; 4]).push_address(INNER).ops(&[op::GAS, op::DELEGATECALL]);
    let inner = Asm::new()
        .sload(1)
        .sstore(2, 7)
        .sload(2)
        .push(3)
        .ops(&[op::PUSH0, op::KECCAK256, op::GAS, op::POP])
        .push_address(EMPTY)
        .ops(&[op::EXTCODESIZE, op::ISZERO])
        .push_address(OUTER)
        .ops(&[op::EXTCODEHASH, op::STOP]);
    let size = outer.clone().build().len();
    let case = case(outer, inner);
    let root = &traces(&case, "erc7562Tracer", Value::Null)[0];
    let call = &root["calls"][0];
    let slot = |it| B256::with_last_byte(it).to_string();
    assert_eq!(root["usedOpcodes"], json!({ "0x0": 1, "0xf4": 1 }));
    assert_eq!([&root["keccak"], &call["keccak"]], [&json!(["0x000000"]), &Value::Null]);
    assert_eq!(call["type"], "DELEGATECALL");
    assert_eq!(call["usedOpcodes"]["0x5a"], 1);
    assert_eq!(call["accessedSlots"]["reads"], json!({ slot(1): [B256::ZERO] }));
    assert_eq!(call["accessedSlots"]["writes"], json!({ slot(2): 1 }));
    assert_eq!(call["extCodeAccessInfo"], json!([OUTER]));
    assert_eq!(call["contractSize"][key(EMPTY)], json!({ "contractSize": 0, "opcode": 0x3b }));
    assert_eq!(call["contractSize"][key(OUTER)]["contractSize"], size);
    // The tracer warms no account or slot.
    assert_eq!(root["gasUsed"], traces(&case, "callTracer", Value::Null)[0]["gasUsed"]);
    let chosen = traces(&case, "muxTracer", json!({ "erc7562Tracer": { "ignoredOpcodes": [] } }));
    assert_eq!(chosen[0]["erc7562Tracer"]["usedOpcodes"]["0x5f"], 4);
}

#[test]
fn logs_have_the_indices_of_their_receipts() {
    let log = Asm::new().ops(&[op::PUSH0, op::PUSH0, op::LOG0]);
    let case = case(log.clone().call(INNER, 0).then(&log), log.revert())
        .tx(Tx::call(ALICE, INNER).gas(500_000))
        .tx(Tx::call(ALICE, OUTER).gas(500_000));
    for tracer in ["callTracer", "erc7562Tracer"] {
        let indices = |frame: &Value| {
            frame["logs"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|log| log["index"].clone())
                .collect::<Value>()
        };
        let found: Value =
            traces(&case, tracer, json!({ "withLog": true })).iter().map(indices).collect();
        assert_eq!(found, json!([["0x0", "0x1"], [], ["0x2", "0x3"]]));
    }
}

#[test]
fn accounts_have_code_hashes_even_without_their_code() {
    let created = Bytes::from_static(&[op::STOP]);
    let outer = Asm::new().create(&deployer(created.clone()), 0);
    let case = case(outer.clone(), Asm::new());
    let diff =
        &traces(&case, "prestateTracer", json!({ "diffMode": true, "disableCode": true }))[0];
    let before = &diff["pre"][key(OUTER)];
    assert_eq!(
        [&before["codeHash"], &before["code"]],
        [&json!(keccak256(outer.build())), &Value::Null]
    );
    let address = OUTER.create(before["nonce"].as_u64().unwrap_or(0));
    assert_eq!(diff["post"][key(address)], json!({ "nonce": 1, "codeHash": keccak256(created) }));
    assert_eq!(diff["pre"][key(ALICE)]["codeHash"], Value::Null);
}

#[test]
fn a_diff_shows_a_cleared_delegation() {
    let signer = Key::new(1);
    let set = |target, nonce| {
        Tx::call(ALICE, EMPTY).gas(500_000).authorize(signer.authorize(target, nonce))
    };
    let case = Case::new(Fork::Prague).fund(ALICE).tx(set(INNER, 0)).tx(set(Address::ZERO, 1));
    let diff = &traces(&case, "prestateTracer", json!({ "diffMode": true }))[1];
    assert_eq!(
        diff["post"][key(signer.address)],
        json!({ "code": "0x", "codeHash": keccak256([]), "nonce": 2 })
    );
}

#[test]
fn copies_of_memory_count_against_the_limit() {
    let copy = |code: Asm, at: u64| {
        code.push(200_000)
            .ops(&[op::PUSH0, op::PUSH0, op::MCOPY])
            .push(200_000 - at)
            .ops(&[op::PUSH0, op::KECCAK256])
    };
    let case = case((0..50).fold(Asm::new(), copy), Asm::new());
    let steps = json!({ "types": ["vmTrace"] });
    for (tracer, config) in [
        ("erc7562Tracer", json!({})),
        ("muxTracer", json!({ "parityTracer": steps })),
        ("parityTracer", steps),
    ] {
        let tracing = options(json!({ "tracer": tracer, "tracerConfig": config }));
        let trace = |bytes| {
            let memory = TraceMemory::new(bytes);
            let limits = InspectOptions { memory: Some(&memory), ..Default::default() };
            trace_transaction(&engine(&case), &case.block(), case.state(), 0, &tracing, limits)
        };
        assert!(
            matches!(trace(8 << 20), Err(TraceError::TooLarge)) && trace(16 << 20).is_ok(),
            "{tracer}"
        );
    }
}
