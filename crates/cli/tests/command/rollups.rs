//! The commands with the blocks of OP Stack rollups.

use std::path::Path;

use alloy_consensus::{BlockBody, Header, TxLegacy, proofs::calculate_receipt_root};
use alloy_primitives::{Address, U256};
use serde_json::{Value, json};
use warpline_chain::{ChainSpec, OpSchedule};
use warpline_engine::{Engine, EngineConfig};
use warpline_op::{OpStack, OpTxEnvelope, TxDeposit};
use warpline_primitives::{Account, MemoryState};
use warpline_testkit::{Key, shared_data};
use warpline_trie::list_root;

use crate::{inputs::folder, other_chains::outcome};

/// A snapshot of a block of Regolith on the chain `id`: a deposit funds a payment.
fn snapshot(id: u64) -> Value {
    let (key, bob) = (Key::new(1), Address::repeat_byte(0xb0));
    let payment = TxLegacy {
        to: bob.into(),
        value: U256::ONE,
        gas_limit: 21_000,
        gas_price: 9,
        chain_id: Some(id),
        ..TxLegacy::default()
    };
    let payment = key.sign(
        alloy_consensus::Signed::new_unhashed(
            payment,
            alloy_primitives::Signature::test_signature(),
        )
        .into(),
    );
    let mint = TxDeposit {
        from: bob,
        to: payment.signer().into(),
        mint: 900_000,
        value: U256::from(800_000),
        gas_limit: 21_000,
        ..TxDeposit::default()
    };
    let transactions: Vec<OpTxEnvelope> =
        vec![mint.into(), payment.into_inner().try_into().unwrap()];
    let mut header = Header {
        number: 1,
        gas_limit: 1_000_000,
        base_fee_per_gas: Some(7),
        transactions_root: list_root(&transactions),
        ..Header::default()
    };
    let body =
        BlockBody { transactions: transactions.clone(), ommers: Vec::new(), withdrawals: None };
    let block =
        warpline_op::decode_block(&alloy_rlp::encode(body.into_block(header.clone()))).unwrap();
    let vm = OpStack::new(ChainSpec::of_op_stack("test", id, OpSchedule::new([]))).unwrap();
    let mut state = MemoryState::default();
    state.insert_account(OpSchedule::BASE_FEE_VAULT, Account { nonce: 1, ..Account::default() });
    let output =
        Engine::new(vm, EngineConfig::with_threads(1)).unwrap().execute(&block, &state).unwrap();
    (header.gas_used, header.receipts_root) =
        (output.gas_used, calculate_receipt_root(&output.receipts));
    let mut block = json!(header);
    (block["hash"], block["transactions"]) = (json!(header.hash_slow()), json!(transactions));
    let vault = json!({OpSchedule::BASE_FEE_VAULT.to_string(): {"balance": "0x0", "nonce": 1}});
    json!({"block": block, "pre_state": vault, "codes": {}, "block_hashes": {}})
}

fn assert_says(folder: &Path, line: &str, status: i32, expected: &str) {
    let (found, text) = outcome(folder, line);
    assert!(found == status && text.contains(expected), "{line}: {found}: {text}");
}

#[test]
fn the_commands_recognise_a_public_rollup() {
    let folder = folder(&[("1.json", &snapshot(10))]);
    for (line, status, expected) in [
        ("replay --whole --repeat 1 1.json", 0, "Regolith"),
        ("replay --repeat 1 --chain optimism 1.json", 0, "verified by receipts root"),
        ("replay --chain base 1.json", 2, "belongs to chain 10, not to chain 8453"),
        ("report --threads 2 --repeat 1 -o page.html 1.json", 0, "wrote"),
        ("trace --tracer callTracer 1.json", 0, r#""value":"0xc3500""#),
        ("trace --tracer prestateTracer --tx 1 1.json", 0, r#""balance":"0xc3500""#),
        ("convert 1.json -o 1.capture", 0, "1 block"),
        ("replay --repeat 1 1.capture", 0, "Regolith"),
        ("audit 1.json", 2, "a block of an OP Stack rollup, which only"),
    ] {
        assert_says(folder.path(), line, status, expected);
    }
}

#[test]
fn a_file_describes_any_other_rollup() {
    let rollup = json!({"l2_chain_id": 901, "regolith_time": 0});
    let plain = json!({"config": {"chainId": 901}});
    let wrong = json!({"l2_chain_id": 901, "regolith_time": 0, "canyon_time": 0});
    let folder = folder(&[
        ("1.json", &snapshot(901)),
        ("rollup.json", &rollup),
        ("plain.json", &plain),
        ("wrong.json", &wrong),
    ]);
    let mut table = vec![
        ("replay 1.json", 2, "the rules of chain 901 are not built in"),
        ("replay --chain plain.json 1.json", 2, "a block of an OP Stack rollup"),
        ("replay --repeat 1 --chain rollup.json 1.json", 0, "verified by receipts root"),
        ("replay --chain wrong.json 1.json", 1, "The rules come from wrong.json"),
        ("trace --tracer 4byteTracer --chain wrong.json 1.json", 0, "the traces may be wrong"),
        ("convert --chain wrong.json 1.json -o 1.capture", 0, "1 block"),
        ("replay 1.capture", 1, "Canyon"),
        ("replay --repeat 1 --chain rollup.json 1.capture", 0, "verified by receipts root"),
    ];
    if cfg!(feature = "survey") {
        table.extend([
            ("survey --ask parallel --chain rollup.json -o a 1.json", 0, "1 agrees"),
            ("survey --ask gas --gas-schedule osaka --chain rollup.json -o b 1.json", 0, "2  same"),
        ]);
    }
    for (line, status, expected) in table {
        assert_says(folder.path(), line, status, expected);
    }
}

#[test]
#[ignore = "needs shared data"]
fn no_report_names_a_fee_vault_as_a_conflict() {
    let (blocks, folder) = (shared_data("findings/chains/data/op/op-mainnet"), folder(&[]));
    let files =
        ["109279676", "132795025"].map(|number| format!("{}/{number}.json.gz", blocks.display()));
    assert_says(
        folder.path(),
        &format!("report --threads 1 --repeat 1 -o page.html {}", files.join(" ")),
        0,
        "wrote",
    );
    let conflicts =
        std::fs::read_to_string(folder.path().join("page-conflicts.csv")).unwrap().to_lowercase();
    assert!(conflicts.lines().count() > 1, "{conflicts}");
    for vault in ["11", "19", "1a", "1b"] {
        assert!(!conflicts.contains(&format!("0x42{vault:0>38}")), "{conflicts}");
    }
}
