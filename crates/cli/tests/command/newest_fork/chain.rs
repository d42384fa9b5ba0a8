//! A chain of three blocks whose second one starts the newest fork. A node builds them through the Engine API.

use std::{fs, path::Path};

use alloy_consensus::{
    Block, SignableTransaction as _, TxLegacy,
    crypto::secp256k1::{recover_signer, sign_message},
};
use alloy_eips::Encodable2718 as _;
use alloy_primitives::{Address, B256, Bytes, TxKind, U64, U256, hex};
use serde_json::{Value, json};
use tempfile::TempDir;
use warpline_chain::{EthereumHardfork, REQUEST_CONTRACTS};
use warpline_primitives::Transaction;
use warpline_testkit::harness::Request;

use crate::{consensus::Driven, dev::ALICE, mock::Mock, profile::TWO_COUNTERS, served::Served};

/// A fork, and the versions of `forkchoiceUpdated`, `getPayload` and `newPayload` in it.
type Fork = (EthereumHardfork, [u8; 3]);

pub(super) const BEFORE: Fork = (EthereumHardfork::Osaka, [3, 5, 4]);
pub(super) const NEWEST: Fork = (EthereumHardfork::Amsterdam, [4, 6, 5]);
/// The time at which blockchain tests change their fork.
const FORK_TIME: u64 = 15_000;
const COUNTER: Address = Address::repeat_byte(0xcc);
const KEYS: [u8; 3] = [1, 2, 3];

pub(super) struct Chain {
    node: Driven,
    genesis: Value,
    _folder: TempDir,
}

impl Chain {
    pub(super) fn build() -> Self {
        let (folder, genesis) = (TempDir::new().unwrap(), genesis());
        fs::write(folder.path().join("genesis.json"), genesis.to_string()).unwrap();
        fs::write(folder.path().join("secret"), "07".repeat(32)).unwrap();
        let node = Driven::open(folder.path(), "data", &["--http.api", "all"]);
        let chain = Self { node, genesis, _folder: folder };
        let blocks = [(12, BEFORE), (FORK_TIME, NEWEST), (FORK_TIME + 12, NEWEST)];
        for (nonce, (time, (_, versions))) in (0..).zip(blocks) {
            for key in KEYS {
                let raw = Bytes::from(transaction(key, nonce).0.encoded_2718());
                chain.call("eth_sendRawTransaction", json!([raw]));
            }
            chain.extend(time, versions);
        }
        chain
    }

    fn call(&self, method: &str, params: Value) -> Value {
        let mut answer = self.node.node.call(method, &params);
        assert!(answer.get("error").is_none(), "{method}: {answer}");
        answer["result"].take()
    }

    fn extend(&self, time: u64, [update, get, new]: [u8; 3]) {
        let engine = |name: &str, version: u8, params| {
            self.node.call(&format!("engine_{name}V{version}"), &params)
        };
        let choose = |head: &Value, attributes: Value| {
            let state = json!({"headBlockHash": head, "safeBlockHash": B256::ZERO, "finalizedBlockHash": B256::ZERO});
            engine("forkchoiceUpdated", update, json!([state, attributes]))
        };
        let head = self.call("eth_getBlockByNumber", json!(["latest", false]));
        let mut attributes = json!({
            "timestamp": U64::from(time), "prevRandao": B256::ZERO, "withdrawals": [],
            "suggestedFeeRecipient": Address::repeat_byte(0xfe), "parentBeaconBlockRoot": B256::ZERO,
        });
        if update >= 4 {
            attributes["slotNumber"] = json!(U64::from(time / 12));
            attributes["targetGasLimit"] = head["gasLimit"].clone();
        }
        let id = choose(&head["hash"], attributes)["payloadId"].take();
        let payload = engine("getPayload", get, json!([id]))["executionPayload"].take();
        assert_eq!(payload["transactions"].as_array().unwrap().len(), KEYS.len());
        let status = engine("newPayload", new, json!([payload, [], B256::ZERO, []]));
        assert_eq!(status["status"], "VALID");
        choose(&payload["blockHash"], Value::Null);
    }

    fn raw_block(&self, number: u64) -> Bytes {
        serde_json::from_value(self.call("debug_getRawBlock", json!([U64::from(number)]))).unwrap()
    }

    /// Serves the chain, and writes `genesis.json`, `chain.rlp` and the blockchain test `test.json` to `folder`. With
    /// `is_forged`, the last header has a false hash of its access list.
    pub(super) fn publish(&self, folder: &Path, is_forged: bool) -> Mock {
        let mut header =
            alloy_rlp::decode_exact::<Block<Transaction>>(self.raw_block(3)).unwrap().header;
        let hashes = |it: &alloy_consensus::Header| {
            [it.block_access_list_hash.unwrap(), it.hash_slow()].map(hex::encode)
        };
        let old = hashes(&header);
        header.block_access_list_hash.as_mut().unwrap().0[0] ^= u8::from(is_forged);
        let new = hashes(&header);
        let replaced = |value: &Value, from: &[String; 2], to: &[String; 2]| -> Value {
            let text = value.to_string().replace(&from[0], &to[0]).replace(&from[1], &to[1]);
            serde_json::from_str(&text).unwrap()
        };
        let blocks = [1, 2, 3].map(|it| replaced(&json!(self.raw_block(it)), &old, &new));
        let bytes = blocks.iter().flat_map(|it| hex::decode(it.as_str().unwrap()).unwrap());
        let test = json!({"crossing": {
            "network": format!("{}To{}AtTime15k", BEFORE.0, NEWEST.0), "pre": self.genesis["alloc"],
            "genesisRLP": self.raw_block(0), "lastblockhash": header.hash_slow(),
            "blocks": blocks.each_ref().map(|it| json!({"rlp": it, "blockHeader": {}})),
        }});
        fs::write(folder.join("chain.rlp"), Vec::from_iter(bytes)).unwrap();
        fs::write(folder.join("test.json"), test.to_string()).unwrap();
        fs::write(folder.join("genesis.json"), self.genesis.to_string()).unwrap();
        // The mock outlives the test. If it shared the process, a waiting request could keep the node running.
        let address = self.node.node.http.clone();
        Mock::start(Served::by(move |method, params| {
            let request = Request::rpc(method, &replaced(params, &new, &old));
            let answer: Value = request.try_send(&address).ok()?.body.parse().ok()?;
            Some(Ok(replaced(answer.get("result")?, &old, &new)))
        }))
    }
}

fn genesis() -> Value {
    let account = |balance: U256, code: Value| json!({"balance": balance, "nonce": "0x0", "code": code, "storage": {}});
    let mut alloc = json!({});
    for contract in REQUEST_CONTRACTS {
        alloc[contract.address.to_string()] = account(U256::ZERO, json!(contract.code));
    }
    alloc[COUNTER.to_string()] = account(U256::ZERO, json!(TWO_COUNTERS));
    let users = KEYS.map(|key| transaction(key, 0).1.to_string());
    for user in users.into_iter().chain([ALICE.to_owned()]) {
        alloc[user] = account(U256::from(u128::MAX), json!("0x"));
    }
    let mut config = json!({"chainId": 7878, "terminalTotalDifficulty": 0});
    for (fork, time) in [(BEFORE.0, 0), (NEWEST.0, FORK_TIME)] {
        config[format!("{}Time", fork.name().to_lowercase())] = json!(time);
    }
    json!({"config": config, "gasLimit": U64::from(200_000_000), "alloc": alloc})
}

/// A call of the counter, or for the last key a payment to a new account. Also returns the sender.
///
/// It names no chain, because a blockchain test always has the id 1.
fn transaction(key: u8, nonce: u8) -> (Transaction, Address) {
    let to = if key == KEYS[2] { Address::repeat_byte(0xa0 + nonce) } else { COUNTER };
    let call = TxLegacy {
        nonce: nonce.into(),
        gas_price: 10_000_000_000,
        gas_limit: 1_000_000,
        to: TxKind::Call(to),
        value: U256::ONE,
        ..TxLegacy::default()
    };
    let hash = call.signature_hash();
    let signature = sign_message(B256::repeat_byte(key), hash).unwrap();
    (call.into_signed(signature).into(), recover_signer(&signature, hash).unwrap())
}
