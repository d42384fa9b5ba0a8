//! Validates mainnet blocks.

use std::{fs, io::Read, path::PathBuf};

use alloy_consensus::{Block, Header, transaction::SignerRecoverable};
use alloy_hardforks::EthereumHardforks;
use alloy_primitives::{U256, hex};
use alloy_rlp::Decodable;
use flate2::read::GzDecoder;
use serde_json::Value;
use warpline_chain::{BodyError, ChainSpec, Ethash, HeaderError, SealError};
use warpline_primitives::{RecoveredBlock, Transaction};

/// Reads the JSON files of a set of blocks, sorted by number.
fn blocks(set: &str) -> Vec<(u64, Value)> {
    let directory =
        fs::read_dir(warpline_harness::shared_data("blocks/mainnet").join(set)).unwrap();
    let read = |path: PathBuf| {
        let mut json = String::new();
        GzDecoder::new(fs::File::open(&path).unwrap()).read_to_string(&mut json).unwrap();
        let number = path.file_name().unwrap().to_str().unwrap().split('.').next().unwrap();
        (number.parse().unwrap(), serde_json::from_str(&json).unwrap())
    };
    let mut blocks: Vec<_> = directory.map(|entry| read(entry.unwrap().path())).collect();
    blocks.sort_by_key(|(number, _)| *number);
    blocks
}

fn decode<T: Decodable>(json: &Value) -> T {
    T::decode(&mut &hex::decode(json.as_str().unwrap()).unwrap()[..]).unwrap()
}

fn recover(block: Block<Transaction>) -> RecoveredBlock {
    let recover = |transaction: Transaction| transaction.try_into_recovered().unwrap();
    RecoveredBlock {
        hash: block.header.hash_slow(),
        header: block.header,
        transactions: block.body.transactions.into_iter().map(recover).collect(),
        ommers: block.body.ommers,
        withdrawals: block.body.withdrawals,
    }
}

/// Checks headers against their parents, and bodies against their headers, from Paris to BPO2.
#[test]
#[ignore = "needs shared data"]
fn witness_blocks_are_valid() {
    let blocks = blocks("witness");
    let spec = ChainSpec::mainnet();
    for (number, json) in blocks {
        let encoded_len = hex::decode(json["block"].as_str().unwrap()).unwrap().len();
        let block = recover(decode(&json["block"]));
        let ancestors = json["witness"]["headers"].as_array().unwrap();
        let ancestors: Vec<Header> = ancestors.iter().map(decode).collect();
        let mut header = &block.header;
        assert_eq!(header.number, number);
        for parent in &ancestors {
            spec.validate_header(header, parent).unwrap();
            header = parent;
        }
        spec.validate_body(&block, Some(encoded_len)).unwrap();
        break_and_check(&spec, block, &ancestors[0]);
    }
}

/// Changes single fields and expects the matching errors.
fn break_and_check(spec: &ChainSpec, block: RecoveredBlock, parent: &Header) {
    let check = |change: fn(&mut Header)| {
        let mut header = block.header.clone();
        change(&mut header);
        spec.validate_header(&header, parent).unwrap_err()
    };
    let expected = block.header.base_fee_per_gas.unwrap();
    assert_eq!(
        check(|header| *header.base_fee_per_gas.as_mut().unwrap() += 1),
        HeaderError::BaseFee { expected, found: expected + 1 }
    );
    let error = check(|header| header.difficulty = U256::ONE);
    assert_eq!(error, HeaderError::Difficulty { expected: U256::ZERO, found: U256::ONE });
    assert!(matches!(check(|header| header.gas_limit *= 2), HeaderError::GasLimitStep { .. }));
    if let Some(expected) = block.header.excess_blob_gas {
        let error = check(|header| header.excess_blob_gas = Some(1));
        assert_eq!(error, HeaderError::ExcessBlobGas { expected, found: 1 });
    }
    let mut broken = block;
    broken.transactions.pop();
    let error = spec.validate_roots(&broken).unwrap_err();
    assert!(matches!(error, BodyError::TransactionsRoot { .. }), "{error}");
}

/// The set contains the first blocks of Byzantium, Paris and Cancun with their parents.
#[test]
#[ignore = "needs shared data"]
fn first_blocks_of_forks_are_valid() {
    let blocks = blocks("prestate");
    let spec = ChainSpec::mainnet();
    let header = |json: &Value| -> alloy_rpc_types_eth::Header {
        serde_json::from_value(json["block"].clone()).unwrap()
    };
    let mut pairs = Vec::new();
    for pair in blocks.windows(2) {
        let [(_, parent), (_, child)] = pair else { continue };
        let (parent, child) = (header(parent), header(child));
        if child.number != parent.number + 1 {
            continue;
        }
        assert_eq!(child.inner.hash_slow(), child.hash);
        spec.validate_header(&child.inner, &parent.inner).unwrap();
        let names = [&parent, &child].map(|h| spec.fork_name_at(h.number, h.timestamp));
        pairs.push((child.number, names));
    }
    let expected = [
        (4_370_000, ["Spurious Dragon", "Byzantium"]),
        (15_537_394, ["Gray Glacier", "Paris"]),
        (19_426_587, ["Shanghai", "Cancun"]),
    ];
    assert_eq!(pairs, expected);
    for (_, json) in &blocks {
        let header = header(json);
        assert_eq!(spec.is_merged(header.number), header.difficulty.is_zero());
        let shanghai = spec.is_shanghai_active_at_timestamp(header.timestamp);
        assert_eq!(shanghai, header.withdrawals_root.is_some());
    }
}

/// Verifies blocks of several epochs, including the last block before the merge.
#[test]
#[ignore = "needs shared data"]
fn proof_of_work_of_mainnet_blocks_is_valid() {
    let blocks = blocks("prestate");
    let ethash = Ethash::default();
    let mut sealed = Vec::new();
    for (number, json) in &blocks {
        if ![46_147, 4_370_000, 15_537_393].contains(number) {
            continue;
        }
        let header: alloy_rpc_types_eth::Header =
            serde_json::from_value(json["block"].clone()).unwrap();
        ethash.verify(&header.inner).unwrap();
        let mut changed = header.inner;
        changed.nonce.0[7] ^= 1;
        assert!(matches!(ethash.verify(&changed), Err(SealError::MixHash { .. })));
        sealed.push(*number);
    }
    assert_eq!(sealed.len(), 3);
}
