//! The cache files of ethrex-replay.

use alloy_consensus::Block;
use alloy_primitives::{Address, B256, Bytes};
use serde_json::{Value, json};
use warpline_chain::{ChainSpec, EthereumHardfork};
use warpline_primitives::Transaction;
use warpline_replay::{Capture, Captured, Document, Origin};

use crate::common::documents;

const HOODI: u64 = 560_048;

/// A transaction of each type and two creations, with the members that ethrex writes.
fn transactions() -> Vec<Value> {
    let (to, key) = (Address::repeat_byte(7), B256::repeat_byte(1));
    let list = json!([{"address": to, "storageKeys": [key]}]);
    let authorization = json!({
        "chainId": "0x0", "address": to, "nonce": "0x1", "yParity": "0x0", "r": "0x1", "s": "0x2",
    });
    let dynamic = json!({
        "type": "0x2", "maxPriorityFeePerGas": "0x1", "maxFeePerGas": "0x9", "accessList": list,
        "yParity": "0x1",
    });
    let rows = [
        vec![json!({"type": "0x0", "chainId": "0x0", "v": "0x1b", "to": ""})],
        vec![json!({"type": "0x0", "v": format!("{:#x}", 35 + 2 * HOODI)})],
        vec![json!({"type": "0x1", "accessList": list, "yParity": "0x1"})],
        vec![dynamic.clone(), json!({"to": null})],
        vec![
            dynamic.clone(),
            json!({"type": "0x3", "maxFeePerBlobGas": "0x3", "blobVersionedHashes": [key]}),
        ],
        vec![dynamic, json!({"type": "0x4", "authorizationList": [authorization]})],
    ];
    let transaction = |parts: Vec<Value>| {
        let mut transaction = json!({
            "nonce": "0x5", "to": to, "gas": "0x5208", "value": "0x0", "input": "0x", "gasPrice": "0x9",
            "chainId": format!("{HOODI:#x}"), "v": "0x1", "r": "0x3", "s": "0x4",
        });
        for (name, value) in parts.iter().flat_map(|part| part.as_object().unwrap()) {
            transaction[name] = value.clone();
        }
        transaction
    };
    rows.into_iter().map(transaction).collect()
}

fn block_of(rlp: &[u8]) -> Block<Transaction> {
    alloy_rlp::decode_exact(rlp).unwrap()
}

/// The block and the witness of [`documents::witness`], as a file of Hoodi.
fn cache() -> Value {
    let witness = documents::witness();
    let rlp: Bytes = serde_json::from_value(witness["block"].clone()).unwrap();
    let body = json!({"transactions": [], "uncles": [], "withdrawals": []});
    json!({
        "blocks": [{"header": block_of(&rlp).header, "body": body}],
        "witness": witness["witness"],
        "network": {"PublicNetwork": "Hoodi"},
    })
}

fn decode(file: &Value, chain: Option<ChainSpec>) -> Result<Capture, String> {
    let bytes = file.to_string().into_bytes();
    let document = Document { origin: Origin::file("cache.json"), bytes, named: true };
    match document.decode(chain.map(Into::into)).remove(0) {
        Ok(Captured::Block(_, capture)) => Ok(*capture),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
fn a_cache_file_equals_the_witness_of_its_block() {
    let mut witness = documents::witness();
    witness["chain_id"] = json!(HOODI);
    assert_eq!(decode(&cache(), None).unwrap(), decode(&witness, None).unwrap());
}

#[test]
fn the_whole_body_is_read() {
    let mut file = cache();
    let ommer = file["blocks"][0]["header"].clone();
    let withdrawal =
        json!({"index": "0x1", "validatorIndex": "0x2", "address": Address::ZERO, "amount": "0x3"});
    file["blocks"][0]["body"] =
        json!({"transactions": transactions(), "uncles": [ommer], "withdrawals": [withdrawal]});
    let Block { header, body } = block_of(&decode(&file, None).unwrap().block);
    assert_eq!(body.ommers, [header]);
    assert_eq!(json!(body.withdrawals), json!([withdrawal]));
    assert_eq!(body.transactions.len(), transactions().len());
    for (found, written) in body.transactions.iter().zip(transactions()) {
        let found = json!(found);
        for (name, value) in written.as_object().unwrap() {
            match (name.as_str(), value.as_str()) {
                ("to", Some("")) | ("chainId", Some("0x0")) => assert!(found[name].is_null()),
                ("gasPrice", _) if written.get("maxFeePerGas").is_some() => {}
                _ => assert_eq!(found[name], *value, "{name} of {written}"),
            }
        }
    }
}

#[test]
fn the_network_names_the_chain() {
    let own = |id| Some(ChainSpec::at_fork(EthereumHardfork::Prague, id));
    let public = |name| json!({"PublicNetwork": name});
    let rows = [
        (public("Mainnet"), None, Ok(1)),
        (public("Sepolia"), None, Ok(11_155_111)),
        (public("Hoodi"), Some(ChainSpec::hoodi()), Ok(HOODI)),
        (public("Hoodi"), Some(ChainSpec::sepolia()), Err("560048, not to chain 11155111")),
        (public("Holesky"), None, Err("chain 17000 are not built in")),
        (public("Holesky"), own(17_000), Ok(17_000)),
        (public("Goerli"), None, Err("is not a known network")),
        (json!("LocalDevnet"), None, Err("name its genesis file with --chain")),
        (json!("LocalDevnet"), Some(ChainSpec::hoodi()), Err("a development network")),
        (json!("LocalDevnet"), own(9), Ok(9)),
        (json!("LocalDevnetL2"), own(9), Err("ethrex L2")),
        (json!({"L2Chain": 9}), own(9), Err("ethrex L2")),
        (Value::Null, own(9), Ok(9)),
    ];
    for (network, chain, expected) in rows {
        let mut file = cache();
        file["network"] = network.clone();
        match (decode(&file, chain).map(|it| it.chain.chain_id()), expected) {
            (Err(error), Err(expected)) => assert!(error.contains(expected), "{network}: {error}"),
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned), "{network}"),
        }
    }
}

#[test]
fn members_that_cannot_be_obeyed_are_refused() {
    let block = &cache()["blocks"][0];
    let with_transaction = |transaction: Value| json!([{"header": block["header"], "body": {"transactions": [transaction]}}]);
    let rows = [
        ("blocks", json!([]), "the file has no block"),
        ("blocks", json!([block, block]), "the file has 2 blocks"),
        ("blocks", json!([{"header": block["header"]}]), "missing field `body`"),
        ("blocks", with_transaction(json!({"type": "0x7e"})), "\"0x7e\" is not a transaction type"),
        ("blocks", with_transaction(json!({"type": "0x2"})), "blocks[0].body.transactions[0]: "),
        ("blob_commitment", json!([0, 0]), "ethrex L2"),
        ("pragueTime", json!(0), "pragueTime: Warpline takes no chain config"),
        ("chain_config", json!({"chainId": 9}), "takes no chain configuration"),
    ];
    for (name, value, expected) in rows {
        let mut file = cache();
        file[name] = value;
        let error = decode(&file, None).unwrap_err();
        assert!(error.contains(expected), "expected {expected:?} in {error:?}");
    }
}
