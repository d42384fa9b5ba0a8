//! The methods that the development node shares with anvil.

use std::{fs, os::unix::process::CommandExt as _, process::Command};

use alloy_consensus::constants::KECCAK_EMPTY;
use alloy_eips::{
    eip4844::{BYTES_PER_BLOB, kzg_to_versioned_hash},
    eip7594::CELLS_PER_EXT_BLOB,
};
use alloy_primitives::{B256, hex, keccak256};
use serde_json::{Value, json};

use crate::dev::{ALICE, BOB, Dev, ETHER};

/// The methods of anvil 1.7.1, without subscriptions.
const METHODS: &str = "\
    anvil_addBalance anvil_autoImpersonateAccount anvil_dealERC20 anvil_dropAllTransactions \
    anvil_dropTransaction anvil_dumpState anvil_getAutomine anvil_getBlobByHash \
    anvil_getBlobsByTransactionHash anvil_getGenesisTime anvil_getIntervalMining \
    anvil_impersonateAccount anvil_impersonateSignature anvil_increaseTime anvil_loadState \
    anvil_metadata anvil_mine anvil_mine_detailed anvil_nodeInfo \
    anvil_removeBlockTimestampInterval anvil_removePoolTransactions anvil_reorg anvil_reset \
    anvil_revert anvil_rollback anvil_setAutomine anvil_setBalance anvil_setBlockGasLimit \
    anvil_setBlockTimestampInterval anvil_setChainId anvil_setCode anvil_setCoinbase \
    anvil_setERC20Allowance anvil_setFeeAmmLiquidity anvil_setFeeToken anvil_setIntervalMining \
    anvil_setLoggingEnabled anvil_setMinGasPrice anvil_setNextBlockBaseFeePerGas \
    anvil_setNextBlockTimestamp anvil_setNonce anvil_setRpcUrl anvil_setStorageAt anvil_setTime \
    anvil_setValidatorFeeToken anvil_snapshot anvil_stopImpersonatingAccount debug_codeByHash \
    debug_dbGet debug_getRawTransaction debug_traceBlockByHash debug_traceBlockByNumber \
    debug_traceCall debug_traceTransaction erigon_getHeaderByNumber eth_accounts eth_blobBaseFee \
    eth_blockNumber eth_call eth_chainId eth_coinbase eth_config eth_createAccessList \
    eth_estimateGas eth_feeHistory eth_fillTransaction eth_gasPrice eth_getAccount \
    eth_getAccountInfo eth_getBalance eth_getBlockByHash eth_getBlockByNumber \
    eth_getBlockReceipts eth_getBlockTransactionCountByHash eth_getBlockTransactionCountByNumber \
    eth_getCode eth_getFilterChanges eth_getFilterLogs eth_getLogs eth_getProof \
    eth_getRawTransactionByBlockHashAndIndex eth_getRawTransactionByBlockNumberAndIndex \
    eth_getRawTransactionByHash eth_getStorageAt eth_getStorageValues \
    eth_getTransactionByBlockHashAndIndex eth_getTransactionByBlockNumberAndIndex \
    eth_getTransactionByHash eth_getTransactionBySenderAndNonce eth_getTransactionCount \
    eth_getTransactionReceipt eth_getUncleByBlockHashAndIndex eth_getUncleByBlockNumberAndIndex \
    eth_getUncleCountByBlockHash eth_getUncleCountByBlockNumber eth_getWork eth_hashrate \
    eth_maxPriorityFeePerGas eth_networkId eth_newBlockFilter eth_newFilter \
    eth_newPendingTransactionFilter eth_protocolVersion eth_sendRawTransaction \
    eth_sendRawTransactionSync eth_sendTransaction eth_sendTransactionSync \
    eth_sendUnsignedTransaction eth_sign eth_signTransaction eth_signTypedData \
    eth_signTypedData_v3 eth_signTypedData_v4 eth_simulateV1 eth_submitHashrate eth_submitWork \
    eth_syncing eth_uninstallFilter evm_mine net_listening ots_getApiLevel ots_getBlockDetails \
    ots_getBlockDetailsByHash ots_getBlockTransactions ots_getContractCreator \
    ots_getInternalOperations ots_getTransactionBySenderAndNonce ots_getTransactionError \
    ots_hasCode ots_searchTransactionsAfter ots_searchTransactionsBefore ots_traceTransaction \
    personal_sign trace_block trace_filter trace_replayBlockTransactions trace_transaction \
    txpool_content txpool_inspect txpool_status web3_clientVersion web3_sha3";
/// The other names of these methods.
const SECOND_NAMES: &str = "\
    anvil_setERC20Balance eth_requestAccounts evm_increaseTime evm_mine_detailed evm_revert \
    evm_setAccountNonce evm_setAutomine evm_setBlockGasLimit evm_setIntervalMining \
    evm_setNextBlockTimestamp evm_setTime evm_snapshot hardhat_addBalance \
    hardhat_autoImpersonateAccount hardhat_dealERC20 hardhat_dropAllTransactions \
    hardhat_dropTransaction hardhat_dumpState hardhat_getAutomine hardhat_impersonateAccount \
    hardhat_loadState hardhat_metadata hardhat_mine hardhat_reset hardhat_setBalance \
    hardhat_setCode hardhat_setCoinbase hardhat_setLoggingEnabled hardhat_setMinGasPrice \
    hardhat_setNextBlockBaseFeePerGas hardhat_setNonce hardhat_setStorageAt \
    hardhat_stopImpersonatingAccount net_version tenderly_addBalance tenderly_setBalance";

const TOKEN: &str = "0x7070707070707070707070707070707070707070";
const OTHER: &str = "0xabababababababababababababababababababab";
/// Returns the slot whose key is the hash of the call data, like a getter of a mapping.
const MAPPING: &str = "0x366000600037366000205460005260206000f3";
/// Returns such a slot, multiplied by the rate in slot 0.
const SHARES: &str = "0x36600060003736600020546000540260005260206000f3";
/// Delegates to the address in slot 0, and returns a word.
const PROXY: &str = "0x366000600037602060003660006000545af45060206000f3";
const ECRECOVER: &str = "0x0000000000000000000000000000000000000001";

fn word(value: impl std::fmt::LowerHex) -> String {
    format!("0x{value:064x}")
}

fn padded(address: &str) -> String {
    format!("{:0>64}", address[2..].to_lowercase())
}

fn balance(dev: &Dev, holder: &str) -> Value {
    dev.call("eth_call", json!([{"to": TOKEN, "data": format!("0x70a08231{}", padded(holder))}]))
}

/// Calls each name without arguments, and returns those that the node does not know.
fn unknown_names(dev: &Dev) -> Vec<&'static str> {
    let names = METHODS.split(' ').chain(SECOND_NAMES.split(' '));
    names.filter(|name| dev.answer(name, &json!([]))["error"]["code"] == -32601).collect()
}

#[test]
fn every_name_of_anvil_is_served() {
    for dev in [Dev::start(&[]), Dev::start_as_anvil(&[])] {
        assert_eq!(unknown_names(&dev), [""; 0]);
        assert_eq!(dev.answer("anvil_unknown", &json!([]))["error"]["code"], -32601);
    }
}

#[test]
fn small_methods_have_the_answers_of_anvil() {
    let dev = Dev::start(&["--timestamp", "1700000000"]);
    dev.call("evm_mine", json!([]));
    let rows = [
        ("anvil_getGenesisTime", json!(1_700_000_000)),
        ("eth_networkId", json!("31337")),
        ("eth_protocolVersion", json!(1)),
        ("eth_hashrate", json!("0x0")),
    ];
    for (method, expected) in rows {
        assert_eq!(dev.call(method, json!([])), expected, "{method}");
    }
    assert!(dev.error("eth_getWork", json!([])).contains("no proof of work"));
    assert!(dev.error("anvil_setFeeToken", json!([ALICE, TOKEN])).contains("Tempo"));

    let types = json!({"EIP712Domain": [], "Note": [{"name": "amount", "type": "uint256"}]});
    let data =
        json!({"types": types, "primaryType": "Note", "domain": {}, "message": {"amount": 1}});
    let sign = |method| dev.call(method, json!([ALICE, data]));
    assert_eq!(sign("eth_signTypedData_v3"), sign("eth_signTypedData_v4"));
}

#[test]
fn calls_the_pool_and_signing_follow_a_new_chain_id() {
    let dev = Dev::start(&[]);
    // Logs CHAINID, and returns it.
    dev.call("anvil_setCode", json!([TOKEN, "0x4660005260206000a060206000f3"]));
    let before = dev.send(json!({"from": ALICE, "to": TOKEN}));
    let signed = dev.call("eth_signTransaction", json!([{"from": BOB, "to": TOKEN}]));
    dev.call("evm_setAutomine", json!([false]));
    let waiting = dev.call("eth_sendTransaction", json!([{"from": ALICE, "to": TOKEN}]));

    assert_eq!(dev.call("anvil_setChainId", json!([5])), Value::Null);
    dev.call("evm_mine", json!([]));
    dev.call("evm_setAutomine", json!([true]));
    assert_eq!(dev.call("eth_getTransactionByHash", json!([waiting])), Value::Null);
    assert_eq!(dev.call("eth_chainId", json!([])), "0x5");
    assert_eq!(dev.call("eth_call", json!([{"to": TOKEN}])), word(5));
    assert_eq!(dev.send(json!({"from": ALICE, "to": TOKEN}))["logs"][0]["data"], word(5));
    assert!(dev.error("eth_sendRawTransaction", json!([signed])).contains("chain"));
    let tracer = json!({"tracer": "callTracer"});
    let trace = dev.call("debug_traceTransaction", json!([before["transactionHash"], tracer]));
    assert_eq!(trace["output"], word(31_337));
}

#[test]
fn a_stored_chain_keeps_its_id() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(&["--datadir", folder.path().to_str().unwrap()]);
    assert!(dev.error("anvil_setChainId", json!([5])).contains("--datadir"));
    assert_eq!(dev.number("eth_chainId", json!([])), 31_337);
}

#[test]
fn tokens_get_balances_and_allowances_through_a_proxy_and_in_a_fork() {
    let origin = Dev::start(&[]);
    origin.call("anvil_setCode", json!([OTHER, MAPPING]));
    origin.call("anvil_setCode", json!([TOKEN, PROXY]));
    origin.call("anvil_setStorageAt", json!([TOKEN, "0x0", format!("0x{}", padded(OTHER))]));
    origin.call("evm_mine", json!([]));
    let fork = Dev::start(&["--fork-url", &format!("http://{}", origin.address)]);
    for dev in [&fork, &origin] {
        for amount in [0, 100, 100, 0, 7] {
            assert_eq!(dev.call("anvil_dealERC20", json!([BOB, TOKEN, amount])), Value::Null);
            assert_eq!([balance(dev, BOB), balance(dev, ALICE)], [word(amount), word(0)]);
        }
        dev.call("anvil_setERC20Allowance", json!([ALICE, BOB, TOKEN, "0x9"]));
        let data = format!("0xdd62ed3e{}{}", padded(ALICE), padded(BOB));
        assert_eq!(dev.call("eth_call", json!([{"to": TOKEN, "data": data}])), word(9));
    }
}

#[test]
fn dealing_leaves_the_rate_of_a_token_alone() {
    let dev = Dev::start(&[]);
    dev.call("anvil_setCode", json!([TOKEN, SHARES]));
    dev.call("anvil_setStorageAt", json!([TOKEN, "0x0", word(1)]));
    for (holder, amount) in [(ALICE, 5), (BOB, 8), (BOB, 0)] {
        dev.call("anvil_dealERC20", json!([holder, TOKEN, amount]));
    }
    assert_eq!([balance(&dev, ALICE), balance(&dev, BOB)], [word(5), word(0)]);

    dev.call("anvil_setStorageAt", json!([TOKEN, "0x0", word(2)]));
    let message = dev.error("anvil_dealERC20", json!([BOB, TOKEN, 3]));
    assert!(message.starts_with("Unable to set ERC20 balance, no slot found"), "{message}");
    assert!(dev.error("anvil_dealERC20", json!([TOKEN, BOB, 3])).contains("order"));
    assert_eq!(balance(&dev, ALICE), word(10));
}

#[test]
fn ecrecover_returns_the_signer_of_an_impersonated_signature() {
    let dev = Dev::start(&[]);
    let hash = keccak256("any message");
    let input = |signature: &str| {
        let (r_and_s, v) = signature[2..].split_at(128);
        format!("{hash}{v:0>64}{r_and_s}")
    };
    let recover = |data: String| dev.call("eth_call", json!([{"to": ECRECOVER, "data": data}]));
    let signatures = [1, 2, 3].map(|byte| format!("0x{}1b", hex::encode([byte; 64])));
    let untouched = recover(input(&signatures[2]));
    dev.call("anvil_impersonateSignature", json!([[signatures[0], BOB]]));
    dev.call("anvil_impersonateSignature", json!([signatures[1], OTHER]));
    assert_eq!(recover(input(&signatures[0])), format!("0x{}", padded(BOB)));
    assert_eq!(recover(input(&signatures[1])), format!("0x{}", padded(OTHER)));
    assert_eq!(recover(input(&signatures[2])), untouched);

    // Passes its call data to ecrecover, and logs the answer.
    dev.call("anvil_setCode", json!([TOKEN, "0x3660006000376020600036600060015afa5060206000a0"]));
    let receipt = dev.send(json!({"from": ALICE, "to": TOKEN, "data": input(&signatures[0])}));
    assert_eq!(receipt["logs"][0]["data"], format!("0x{}", padded(BOB)));
    assert!(dev.error("anvil_impersonateSignature", json!(["0x11", BOB])).contains("65 bytes"));
}

#[test]
fn an_authorization_with_an_impersonated_signature_delegates_its_signer() {
    let dev = Dev::start(&[]);
    let authorization = json!({
        "chainId": "0x0", "address": TOKEN, "nonce": "0x0", "yParity": "0x0", "r": "0x0", "s": "0x0",
    });
    let code_after_sending = || {
        dev.send(json!({"from": ALICE, "to": ALICE, "authorizationList": [authorization]}));
        dev.call("eth_getCode", json!([OTHER, "latest"]))
    };
    assert_eq!(code_after_sending(), "0x");
    dev.call("anvil_impersonateSignature", json!([[format!("0x{}1b", "00".repeat(64)), OTHER]]));
    assert_eq!(code_after_sending(), format!("0xef0100{}", &TOKEN[2..]));
}

#[test]
fn accounts_and_proofs_have_edits_before_a_block_does() {
    let dev = Dev::start_as_anvil(&[]);
    dev.call("anvil_setCode", json!([TOKEN, MAPPING]));
    dev.call("anvil_setStorageAt", json!([TOKEN, "0x0", word(1)]));
    dev.call("evm_mine", json!([]));
    dev.call("anvil_setStorageAt", json!([TOKEN, "0x3", word(9)]));
    dev.call("anvil_setBalance", json!([TOKEN, "0x3e8"]));
    // From anvil.
    let root = "0xdc72f2b118cdf80ecdbf4fd2d9be11ad24ab34769a66f6e850a1355f3ad21a42";
    let hash = keccak256(hex::decode(MAPPING).unwrap());
    let expected =
        json!({"nonce": "0x0", "balance": "0x3e8", "storageRoot": root, "codeHash": hash});
    for block in ["latest", "pending"] {
        assert_eq!(dev.call("eth_getAccount", json!([TOKEN, block])), expected);
    }
    let proof = dev.call("eth_getProof", json!([TOKEN, [word(3)], "latest"]));
    assert_eq!([&proof["storageHash"], &proof["storageProof"][0]["value"]], [root, "0x9"]);
    assert_eq!(dev.call("eth_getAccount", json!([OTHER]))["codeHash"], json!(KECCAK_EMPTY));
}

#[test]
fn code_is_found_by_its_hash() {
    let origin = Dev::start(&[]);
    let hash = keccak256(hex::decode(MAPPING).unwrap());
    origin.call("anvil_setCode", json!([TOKEN, MAPPING]));
    assert_eq!(origin.call("debug_codeByHash", json!([hash])), MAPPING);
    origin.call("evm_mine", json!([]));
    let fork = Dev::start(&["--fork-url", &format!("http://{}", origin.address)]);
    for dev in [&origin, &fork] {
        assert_eq!(dev.call("debug_dbGet", json!([format!("0x63{hash:x}")])), MAPPING);
        assert_eq!(dev.call("debug_codeByHash", json!([B256::repeat_byte(7), "latest"])), "0x");
        assert!(dev.error("debug_dbGet", json!([format!("0x64{hash:x}")])).contains("0x63"));
    }
}

/// A transaction with one blob of zeros, and the blob's versioned hash. `proofs` names the member
/// with the proofs, and their number.
pub(crate) fn with_blob(from: &str, (member, count): (&str, usize)) -> (Value, B256) {
    // The point at infinity is the commitment and each proof of this blob.
    let point = format!("0xc0{}", "00".repeat(47));
    let blob = hex::encode_prefixed(vec![0; BYTES_PER_BLOB]);
    let transaction = json!({
        "from": from, "to": BOB, "blobs": [blob], "commitments": [point], member: vec![&point; count],
    });
    (transaction, kzg_to_versioned_hash(&hex::decode(point).unwrap()))
}

#[test]
fn blobs_are_available_while_the_chain_has_their_transaction() {
    let dev = Dev::start(&[]);
    let (transaction, blob_hash) = with_blob(ALICE, ("cellProofs", CELLS_PER_EXT_BLOB));
    let snapshot = dev.call("evm_snapshot", json!([]));
    dev.call("evm_setAutomine", json!([false]));
    let hash = dev.call("eth_sendTransaction", json!([transaction]));
    let found = || {
        let by_hash = dev.call("anvil_getBlobByHash", json!([blob_hash]));
        (by_hash, dev.call("anvil_getBlobsByTransactionHash", json!([hash])))
    };
    assert!(found() == (Value::Null, Value::Null));
    dev.call("evm_mine", json!([]));
    assert!(found() == (transaction["blobs"][0].clone(), transaction["blobs"].clone()));
    dev.call("evm_revert", json!([snapshot]));
    assert!(found() == (Value::Null, Value::Null));
}

#[test]
fn an_impersonated_sender_may_leave_out_its_blobs() {
    let dev = Dev::start_as_anvil(&[]);
    dev.call("anvil_setBalance", json!([OTHER, ETHER]));
    dev.call("anvil_impersonateAccount", json!([OTHER]));
    let blobs_of = |transaction| {
        let receipt = dev.send(transaction);
        assert_eq!(receipt["type"], "0x3");
        dev.call("anvil_getBlobsByTransactionHash", json!([receipt["transactionHash"]]))
    };
    let (transaction, hash) = with_blob(OTHER, ("proofs", 1));
    let bare = |from| json!({"from": from, "to": BOB, "blobVersionedHashes": [hash]});
    assert_eq!(blobs_of(bare(OTHER)), Value::Null);
    assert!(blobs_of(transaction.clone()) == transaction["blobs"]);
    dev.error("eth_sendTransaction", json!([bare(ALICE)]));
}

#[test]
fn under_the_name_anvil_no_log_reaches_standard_error() {
    for (name, arguments) in [("anvil", &[][..]), ("warpline", &["dev"])] {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut command = Command::new(crate::program());
        command.arg0(name).args(arguments).env("RUST_LOG", "info").stderr(log.reopen().unwrap());
        Dev::start_command(&mut command).stop();
        let logged = fs::read_to_string(log.path()).unwrap();
        assert_eq!(logged.is_empty(), name == "anvil", "{logged}");
    }
}
