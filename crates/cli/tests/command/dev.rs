//! `warpline dev`: starts the program, and uses it as development tools do.

use std::{
    io::{self, BufRead, BufReader},
    os::unix::process::CommandExt as _,
    path::Path,
    process::{ChildStdout, Command, Stdio},
    thread,
    time::Duration,
};

use alloy_consensus::crypto::secp256k1::recover_signer;
use alloy_primitives::{Signature, eip191_hash_message, hex};
use serde_json::{Value, json};
use warpline_testkit::harness::{Process, Request, Response};

pub(crate) const ALICE: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
pub(crate) const BOB: &str = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8";
pub(crate) const ETHER: &str = "0xde0b6b3a7640000";
/// Creates a contract that always reverts.
const CREATE_REVERTING: &str = "0x6460006000fd6000526005601bf3";

/// A running node. Dropping it kills the process.
pub(crate) struct Dev {
    child: Process,
    /// Everything up to the address.
    pub(crate) printed: String,
    pub(crate) address: String,
}

impl Dev {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::start_program(crate::program(), &[&["dev"], arguments].concat())
    }

    /// Starts the program by the name `anvil`.
    pub(crate) fn start_as_anvil(arguments: &[&str]) -> Self {
        let mut command = Command::new(crate::program());
        Self::start_command(command.arg0("anvil").args(arguments))
    }

    fn start_program(program: &Path, arguments: &[&str]) -> Self {
        Self::start_command(Command::new(program).args(arguments))
    }

    pub(crate) fn start_command(command: &mut Command) -> Self {
        Self::start_with_output(command).0
    }

    /// Also returns the output after the address.
    pub(crate) fn start_with_output(command: &mut Command) -> (Self, BufReader<ChildStdout>) {
        let command = command.args(["-p", "0"]).stdout(Stdio::piped());
        let child = Process::spawn(command);
        let mut dev = Self { child, printed: String::new(), address: String::new() };
        let mut output = dev.child.take_stdout();
        while dev.address.is_empty() {
            let start = dev.printed.len();
            assert!(output.read_line(&mut dev.printed).unwrap() > 0, "{}", dev.printed);
            if let Some(address) = dev.printed[start..].strip_prefix("Listening on ") {
                dev.address = address.trim().split(',').next().unwrap().to_owned();
            }
        }
        (dev, output)
    }

    fn try_send(&self, request: Request) -> io::Result<Response> {
        request.timeout(Duration::from_mins(1)).try_send(&self.address)
    }

    pub(crate) fn answer(&self, method: &str, params: &Value) -> Value {
        let response = self.try_send(Request::rpc(method, params)).unwrap();
        assert_eq!(response.status, 200, "{method}: {}", response.body);
        response.json()
    }

    pub(crate) fn call(&self, method: &str, params: Value) -> Value {
        let answer = self.answer(method, &params);
        assert!(answer.get("error").is_none(), "{method} {params}: {answer}");
        answer["result"].clone()
    }

    pub(crate) fn error(&self, method: &str, params: Value) -> String {
        let answer = self.answer(method, &params);
        answer["error"]["message"].as_str().unwrap_or_else(|| panic!("{answer}")).to_owned()
    }

    pub(crate) fn number(&self, method: &str, params: Value) -> u64 {
        let answer = self.call(method, params);
        let digits = answer.as_str().unwrap_or_else(|| panic!("{answer}"));
        u64::from_str_radix(digits.strip_prefix("0x").unwrap(), 16).unwrap()
    }

    pub(crate) fn time(&self) -> u64 {
        let head = self.call("eth_getBlockByNumber", json!(["latest", false]));
        u64::from_str_radix(&head["timestamp"].as_str().unwrap()[2..], 16).unwrap()
    }

    /// Sends a transaction and returns its receipt, which must be there at once.
    pub(crate) fn send(&self, transaction: Value) -> Value {
        let hash = self.call("eth_sendTransaction", json!([transaction]));
        let receipt = self.call("eth_getTransactionReceipt", json!([hash]));
        assert!(receipt.is_object(), "no receipt of {hash}");
        receipt
    }

    /// Pays until the node is killed. Returns the receipts.
    fn pay_until_killed(&self, sender: &str) -> Vec<Value> {
        let call = |method, params| {
            let answer = self.try_send(Request::rpc(method, &params)).ok()?.body;
            serde_json::from_str::<Value>(&answer).ok()?.get("result").cloned()
        };
        let pay = || {
            let hash = call("eth_sendTransaction", json!([{"from": sender, "to": BOB}]))?;
            call("eth_getTransactionReceipt", json!([hash])).filter(Value::is_object)
        };
        std::iter::from_fn(pay).collect()
    }

    /// Ends the process as a terminal does, and waits for it.
    pub(crate) fn stop(mut self) {
        assert!(self.child.stop("INT").success());
    }
}

/// The keys that alloy's `Anvil` finds in the output.
fn keys(printed: &str) -> Vec<&str> {
    let lines = printed.lines().skip_while(|line| !line.starts_with("Private Keys"));
    lines
        .filter(|line| line.starts_with('('))
        .map(|line| line.split("0x").last().unwrap())
        .collect()
}

#[test]
fn tools_for_anvil_understand_the_output() {
    let folder = tempfile::tempdir().unwrap();
    let anvil = folder.path().join("anvil");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_warpline"), &anvil).unwrap();
    let phrase =
        "abstract vacuum mammal awkward pudding scene penalty purchase dinner depart evoke puzzle";
    let arguments =
        ["-m", phrase, "--chain-id", "7", "-b", "1.5", "-a", "3", "--hardfork", "Prague"];
    let dev = Dev::start_program(&anvil, &arguments);
    assert_eq!(keys(&dev.printed).len(), 3);
    assert!(dev.printed.contains("Chain ID\n==================\n\n7\n"), "{}", dev.printed);
    assert_eq!(dev.call("eth_chainId", json!([])), "0x7");
    assert_eq!(dev.call("eth_accounts", json!([])).as_array().unwrap().len(), 3);
    assert_eq!(dev.call("anvil_nodeInfo", json!([]))["hardFork"], "Prague");
    let version = dev.call("web3_clientVersion", json!([]));
    assert!(version.as_str().unwrap().starts_with("anvil/"), "{version}");

    let usual = Dev::start(&[]);
    let first = "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80";
    assert_eq!(keys(&usual.printed)[0], first);
    assert_eq!(usual.call("eth_accounts", json!([])).as_array().unwrap().len(), 10);
    assert_eq!(usual.call("eth_chainId", json!([])), "0x7a69");
}

#[test]
fn a_chain_in_a_directory_continues() {
    let folder = tempfile::tempdir().unwrap();
    let arguments = ["--datadir", folder.path().to_str().unwrap()];
    let dev = Dev::start(&arguments);
    let receipt = dev.send(json!({"from": ALICE, "to": BOB, "value": ETHER}));
    assert_eq!(receipt["status"], "0x1");
    dev.call("evm_increaseTime", json!([86_400]));
    dev.call("evm_mine", json!([]));
    let (time, instance) =
        (dev.time(), dev.call("anvil_metadata", json!([]))["instanceId"].clone());
    dev.stop();

    let dev = Dev::start(&arguments);
    let again = dev.call("eth_getTransactionReceipt", json!([receipt["transactionHash"]]));
    assert_eq!(again, receipt);
    assert_eq!(dev.number("eth_getTransactionCount", json!([ALICE, "latest"])), 1);
    assert_eq!(dev.call("anvil_metadata", json!([]))["instanceId"], instance);
    dev.call("evm_mine", json!([]));
    assert!(dev.time() >= time, "the clock went back");
    dev.stop();

    let other = [&arguments[..], &["--chain-id", "5"]].concat();
    let program = Command::new(crate::program()).arg("dev").args(other).output().unwrap();
    assert!(!program.status.success());
    let said = String::from_utf8(program.stderr).unwrap();
    assert!(said.contains("has the id 31337"), "{said}");
}

/// `WARPLINE_KILLS` sets the number of kills.
#[test]
fn no_receipt_is_lost_when_the_node_is_killed() {
    let kills = std::env::var("WARPLINE_KILLS").ok().and_then(|kills| kills.parse().ok());
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let mut receipts = Vec::new();
    for kill in 0..kills.unwrap_or(5) {
        let dev = Dev::start(&["--datadir", data]);
        // On a busy machine, the clients may get no receipt before the kill.
        receipts.push(dev.send(json!({ "from": ALICE, "to": BOB })));
        let new = thread::scope(|scope| {
            let clients = [ALICE, BOB].map(|sender| scope.spawn(|| dev.pay_until_killed(sender)));
            // The kill comes before, during or after the first write to the database.
            thread::sleep(Duration::from_millis(kill * 397 % 1500));
            dev.child.signal("KILL");
            clients.map(|client| client.join().unwrap()).concat()
        });
        drop(dev);
        let dev = Dev::start(&["--datadir", data]);
        receipts.extend(new);
        for receipt in &receipts {
            let found = dev.call("eth_getTransactionReceipt", json!([receipt["transactionHash"]]));
            assert_eq!(found, *receipt, "kill {kill}");
        }
        // Later rounds check only the newest receipts again.
        receipts.drain(..receipts.len().saturating_sub(100));
        dev.stop();
    }
    let mut check = Command::new(crate::program());
    let checked = check.args(["db", "check", "--datadir", data]).output().unwrap();
    let checked = String::from_utf8(checked.stdout).unwrap();
    assert!(checked.contains("no damage"), "{checked}");
}

#[test]
fn amsterdam_has_the_blob_counts_of_public_chains() {
    let dev = Dev::start(&["--hardfork", "amsterdam"]);
    let expected = json!({"target": 14, "max": 21, "baseFeeUpdateFraction": 11_684_671});
    assert_eq!(dev.call("eth_config", json!([]))["current"]["blobSchedule"], expected);
}

#[test]
fn the_fee_history_weighs_tips_by_the_gas_of_receipts() {
    let dev = Dev::start(&["--hardfork", "amsterdam", "--no-mining"]);
    // The header counts only the 183,600 gas for the new account, which is less than the first receipt has.
    let new = format!("0x{:040}", 7_777);
    for (from, to, tip) in [(ALICE, &*new, "0x77359400"), (BOB, ALICE, "0xb2d05e00")] {
        let payment = json!({
            "from": from, "to": to, "value": "0x1", "maxPriorityFeePerGas": tip, "maxFeePerGas": "0x2540be400",
        });
        dev.call("eth_sendTransaction", json!([payment]));
    }
    dev.call("evm_mine", json!([]));
    let history = dev.call("eth_feeHistory", json!(["0x1", "latest", [0, 90, 91, 100]]));
    assert_eq!(
        history["reward"],
        json!([["0x77359400", "0x77359400", "0xb2d05e00", "0xb2d05e00"]])
    );
}

#[test]
fn the_node_signs_transactions() {
    let dev = Dev::start(&[]);
    // A transaction that fails is mined, so that tools can trace it.
    let created = dev.send(json!({"from": ALICE, "data": CREATE_REVERTING, "value": ETHER}));
    let contract = &created["contractAddress"];
    let failed = dev.send(json!({"from": ALICE, "to": contract}));
    assert_eq!((&failed["status"], &failed["type"]), (&json!("0x0"), &json!("0x2")));
    // All gas of a block, more than EIP-7825 allows.
    dev.send(json!({"from": BOB, "to": ALICE, "gas": "0x1c9c380"}));
    let legacy = dev.send(json!({"from": BOB, "to": ALICE, "gasPrice": "0x77359400"}));
    assert_eq!((&legacy["status"], &legacy["type"]), (&json!("0x1"), &json!("0x0")));

    // Transactions that arrive together get different nonces.
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| dev.send(json!({"from": ALICE, "to": BOB, "value": "0x1"})));
        }
    });
    assert_eq!(dev.number("eth_getTransactionCount", json!([ALICE, "latest"])), 22);

    let filled = dev.call("eth_fillTransaction", json!([{"from": ALICE, "to": BOB}]));
    assert_eq!((&filled["tx"]["gas"], &filled["tx"]["nonce"]), (&json!("0x5208"), &json!("0x16")));
    let raw = dev.call("eth_signTransaction", json!([{"from": ALICE, "to": BOB}]));
    dev.call("eth_sendRawTransaction", json!([raw]));
    let account = dev.call("eth_getAccountInfo", json!([contract, "latest"]));
    assert_eq!(account, json!({"balance": ETHER, "nonce": "0x1", "code": "0x60006000fd"}));
    let unknown_sender = "0x00000000000000000000000000000000000000aa";
    let said = dev.error("eth_sendTransaction", json!([{"from": unknown_sender, "to": BOB}]));
    assert!(said.starts_with("no key for 0x"), "{said}");
}

#[test]
fn the_node_accepts_the_transactions_that_it_fills() {
    let dev = Dev::start(&[]);
    for kind in ["0x0", "0x1", "0x2"] {
        let request = json!({"from": ALICE, "to": BOB, "type": kind, "value": "0x1"});
        let filled = &dev.call("eth_fillTransaction", json!([request]))["tx"];
        assert_eq!(dev.call("eth_estimateGas", json!([filled])), "0x5208");
        assert_eq!(dev.call("eth_call", json!([filled])), "0x");
        assert_eq!(dev.call("eth_createAccessList", json!([filled]))["gasUsed"], "0x5208");
        assert_eq!(dev.call("debug_traceCall", json!([filled, "latest"]))["failed"], false);
        let blocks =
            dev.call("eth_simulateV1", json!([{"blockStateCalls": [{"calls": [filled]}]}]));
        assert_eq!(blocks[0]["calls"][0]["status"], "0x1");
        assert_eq!(dev.send(filled.clone())["status"], "0x1");
    }
}

#[test]
fn the_node_signs_messages() {
    let dev = Dev::start(&[]);
    let message = "0x68656c6c6f";
    let signature = dev.call("personal_sign", json!([message, ALICE]));
    assert_eq!(dev.call("eth_sign", json!([ALICE, message])), signature);
    let signer = |signature: &Value, hash| {
        let bytes = hex::decode(signature.as_str().unwrap()).unwrap();
        recover_signer(&Signature::from_raw(&bytes).unwrap(), hash).unwrap().to_string()
    };
    assert_eq!(signer(&signature, eip191_hash_message("hello")), ALICE);

    let data = json!({
        "types": {
            "EIP712Domain": [{"name": "name", "type": "string"}],
            "Mail": [{"name": "text", "type": "string"}],
        },
        "primaryType": "Mail",
        "domain": {"name": "Test"},
        "message": {"text": "hello"},
    });
    let signature = dev.call("eth_signTypedData_v4", json!([ALICE, data]));
    assert_eq!(signature.as_str().unwrap().len(), 132);
    assert_eq!(dev.call("eth_signTypedData_v4", json!([ALICE, data.to_string()])), signature);
}

#[test]
fn clients_control_blocks_and_time() {
    let dev = Dev::start(&["--timestamp", "1000"]);
    assert_eq!(dev.time(), 1000);
    assert_eq!(dev.call("evm_mine", json!([])), "0x0");
    assert_eq!(dev.call("evm_setNextBlockTimestamp", json!([5000])), Value::Null);
    dev.call("evm_mine", json!([]));
    assert_eq!(dev.time(), 5000);
    dev.call("evm_mine", json!([{"timestamp": "0x1770", "blocks": 3}]));
    assert_eq!((dev.number("eth_blockNumber", json!([])), dev.time() / 10), (5, 600));
    let said = dev.error("evm_setNextBlockTimestamp", json!(["10"]));
    assert!(said.contains("10 is before that of the latest block"), "{said}");
    dev.call("evm_setTime", json!([2_000_000_000_000_u64]));
    dev.call("evm_mine", json!([]));
    let time = dev.time();
    assert!((2_000_000_000..2_000_000_060).contains(&time), "{time}");
    let ahead = dev.call("evm_increaseTime", json!(["0xe10"])).as_i64().unwrap();
    assert_eq!(dev.call("evm_increaseTime", json!([100])), ahead + 100);

    let (number, time) = (dev.number("eth_blockNumber", json!([])), dev.time());
    dev.call("hardhat_mine", json!(["0x3e8", "0x3c"]));
    assert_eq!(dev.number("eth_blockNumber", json!([])), number + 1000);
    assert!(dev.time() >= time + 3_700 + 999 * 60);
    // The interval does not concern the first block.
    dev.call("evm_setNextBlockTimestamp", json!([3_000_000_000_u64]));
    dev.call("hardhat_mine", json!(["0x1", "0x1"]));
    assert_eq!(dev.time(), 3_000_000_000);
    let said = dev.error("hardhat_mine", json!(["0x10000000000000000"]));
    assert!(said.contains("18446744073709551616 is too large, at most 1000000"), "{said}");

    assert_eq!(dev.call("anvil_getAutomine", json!([])), true);
    dev.call("evm_setAutomine", json!([false]));
    let pay = json!([{"from": ALICE, "to": BOB}]);
    let hash = dev.call("eth_sendTransaction", pay.clone());
    let dropped = dev.call("eth_sendTransaction", pay);
    assert_eq!(dev.call("eth_getTransactionReceipt", json!([hash])), Value::Null);
    assert_eq!(dev.call("anvil_dropTransaction", json!([dropped])), dropped);
    assert_eq!(dev.call("anvil_dropTransaction", json!([dropped])), Value::Null);
    dev.call("hardhat_setCoinbase", json!([BOB]));
    dev.call("evm_setAutomine", json!([true]));
    assert!(dev.call("eth_getTransactionReceipt", json!([hash])).is_object());
    assert_eq!(dev.call("eth_getTransactionByHash", json!([dropped])), Value::Null);
    let coinbase = dev.call("eth_coinbase", json!([]));
    assert_eq!(coinbase.as_str().unwrap().to_lowercase(), BOB.to_lowercase());
}

#[test]
fn only_pending_calls_see_a_new_time_before_the_next_block() {
    let dev = Dev::start(&["--timestamp", "1000"]);
    // Returns the timestamp of the block.
    let code = "0x4260005260206000f3";
    let time = |block: &str| {
        let answer = dev.call("eth_call", json!([{"data": code}, block]));
        u64::from_str_radix(&answer.as_str().unwrap()[2..], 16).unwrap()
    };
    dev.call("evm_mine", json!([]));
    dev.call("evm_setNextBlockTimestamp", json!([5000]));
    assert_eq!((time("latest"), time("pending"), time("earliest")), (dev.time(), 5000, 1000));
}

#[test]
fn accounts_without_keys_can_send() {
    let dev = Dev::start(&[]);
    let created = dev.send(json!({"from": ALICE, "data": CREATE_REVERTING, "value": ETHER}));
    let contract = &created["contractAddress"];
    let pay = json!({"from": contract, "to": BOB, "value": "0x1"});
    assert!(dev.error("eth_sendTransaction", json!([pay])).contains("impersonate"));
    dev.call("hardhat_impersonateAccount", json!([contract]));
    let receipt = dev.send(pay.clone());
    assert_eq!((&receipt["from"], &receipt["status"]), (contract, &json!("0x1")));
    assert_eq!(dev.call("eth_accounts", json!([])).as_array().unwrap().len(), 11);
    dev.call("anvil_stopImpersonatingAccount", json!([contract]));
    assert!(dev.error("eth_sendTransaction", json!([pay])).contains("impersonate"));
    dev.call("anvil_autoImpersonateAccount", json!([true]));
    dev.send(pay);
}

#[test]
fn clients_change_accounts_without_transactions() {
    let dev = Dev::start(&[]);
    let owner = "0x00000000000000000000000000000000000000aa";
    let contract = "0x00000000000000000000000000000000000000cc";
    let head = || dev.number("eth_blockNumber", json!([]));
    dev.call("anvil_setBalance", json!([owner, ETHER]));
    dev.call("hardhat_setNonce", json!([owner, "0x7"]));
    // Returns the value of slot 1.
    dev.call("tenderly_setCode", json!([contract, "0x60015460005260206000f3"]));
    let value = format!("{:#066x}", 42);
    assert_eq!(dev.call("hardhat_setStorageAt", json!([contract, "0x1", value])), true);
    let check = |block: &str| {
        assert_eq!(dev.call("eth_getBalance", json!([owner, block])), ETHER);
        assert_eq!(dev.call("eth_getTransactionCount", json!([owner, block])), "0x7");
        assert_eq!(dev.call("eth_call", json!([{"to": contract}, block])), value.as_str());
    };
    check("latest");
    assert_eq!(head(), 0);

    // The next block contains the changes, and its state root is right for them.
    dev.call("anvil_impersonateAccount", json!([owner]));
    let receipt = dev.send(json!({"from": owner, "to": BOB, "value": "0x1"}));
    assert_eq!(receipt["status"], "0x1");
    assert_eq!(dev.number("eth_getTransactionCount", json!([owner, "latest"])), 8);
    check("0x0");
    let proof = dev.call("eth_getProof", json!([contract, ["0x1"], "latest"]));
    assert_eq!(proof["storageProof"][0]["value"], "0x2a");
    let trace = dev.call("debug_traceTransaction", json!([receipt["transactionHash"]]));
    assert_eq!(trace["failed"], false);
    let error = dev.error("debug_executionWitness", json!(["0x1"]));
    assert!(error.contains("account changes without a transaction"), "{error}");

    dev.call("anvil_addBalance", json!([owner, "0x5"]));
    dev.call("anvil_setStorageAt", json!([contract, "0x1", format!("{:#066x}", 0)]));
    dev.call("anvil_setCode", json!([contract, "0x"]));
    dev.call("evm_mine", json!([]));
    assert_eq!(dev.call("eth_getCode", json!([contract, "latest"])), "0x");
}

#[test]
fn clients_return_to_snapshots() {
    let dev = Dev::start(&["--timestamp", "1000"]);
    let balance = || dev.call("eth_getBalance", json!([BOB, "latest"]));
    dev.send(json!({"from": ALICE, "to": BOB, "value": ETHER}));
    dev.call("anvil_setBalance", json!([BOB, "0x7"]));
    let first = dev.call("evm_snapshot", json!([]));
    dev.call("evm_increaseTime", json!([1_000_000]));
    let second = dev.call("evm_snapshot", json!([]));
    assert_ne!(first, second);
    let hash =
        dev.send(json!({"from": ALICE, "to": BOB, "value": ETHER}))["transactionHash"].clone();
    dev.call("anvil_mine", json!([100]));
    dev.call("anvil_setBalance", json!([BOB, "0x9"]));
    assert_eq!(balance(), "0x9");

    assert_eq!(dev.call("evm_revert", json!([first])), true);
    assert_eq!((balance(), dev.number("eth_blockNumber", json!([]))), (json!("0x7"), 1));
    assert_eq!(dev.call("eth_getTransactionReceipt", json!([hash])), Value::Null);
    // Each snapshot works once, and returning to it removes the later ones.
    assert_eq!(dev.call("evm_revert", json!([first])), false);
    assert_eq!(dev.call("evm_revert", json!([second])), false);
    let third = dev.call("evm_snapshot", json!([]));
    assert!(third != first && third != second);
    dev.call("evm_mine", json!([]));
    assert!(dev.time() < 2000, "the clock is still ahead");
    // The account continues with the nonce of the snapshot.
    dev.send(json!({"from": ALICE, "to": BOB, "value": "0x1"}));
    assert_eq!(balance(), "0x8");

    let instance = dev.call("anvil_metadata", json!([]))["instanceId"].clone();
    dev.call("hardhat_reset", json!([]));
    assert_eq!(dev.number("eth_blockNumber", json!([])), 0);
    assert_ne!(dev.call("anvil_metadata", json!([]))["instanceId"], instance);
    let forking = json!([{"forking": {"jsonRpcUrl": "http://localhost:1"}}]);
    assert!(dev.error("anvil_reset", forking).contains("cannot continue the other chain"));
}

#[test]
fn clients_choose_values_of_the_next_block() {
    let dev = Dev::start(&[]);
    let latest = || dev.call("eth_getBlockByNumber", json!(["latest", false]));
    dev.call("hardhat_setNextBlockBaseFeePerGas", json!(["0x0"]));
    dev.call("hardhat_setPrevRandao", json!([format!("{:#066x}", 5)]));
    assert_eq!(dev.call("evm_setBlockGasLimit", json!(["0x1000000"])), true);
    dev.send(json!({"from": ALICE, "to": BOB, "gasPrice": "0x0"}));
    let block = latest();
    assert_eq!((&block["baseFeePerGas"], &block["gasLimit"]), (&json!("0x0"), &json!("0x1000000")));
    assert_eq!(block["mixHash"], format!("{:#066x}", 5));
    assert!(dev.error("evm_setBlockGasLimit", json!([1])).contains("gas limit"));
    dev.call("anvil_setBlockTimestampInterval", json!([60]));
    let time = dev.time();
    dev.call("anvil_mine", json!([2]));
    assert_eq!(dev.time(), time + 120);
    assert_eq!(dev.call("anvil_removeBlockTimestampInterval", json!([])), true);
}

#[test]
fn transactions_are_found_by_sender_and_nonce() {
    let dev = Dev::start(&[]);
    let hashes: Vec<_> = (0..5)
        .map(|_| dev.send(json!({"from": ALICE, "to": BOB}))["transactionHash"].clone())
        .collect();
    let find = |sender, nonce| {
        dev.call("eth_getTransactionBySenderAndNonce", json!([sender, nonce]))["hash"].clone()
    };
    for (nonce, hash) in hashes.iter().enumerate() {
        assert_eq!(find(ALICE, format!("{nonce:#x}")), *hash);
    }
    assert_eq!(find(ALICE, "0x5".to_owned()), Value::Null);
    assert_eq!(find(BOB, "0x0".to_owned()), Value::Null);
}

#[test]
fn only_local_pages_have_access() {
    let dev = Dev::start(&["--allow-origin", "https://app.example"]);
    for (origin, status) in [
        ("http://localhost:3000", 200),
        ("http://127.0.0.1:5173", 200),
        ("https://app.example", 200),
        ("https://evil.example", 403),
        ("http://localhost.evil.example", 403),
        ("null", 403),
    ] {
        let request = Request::rpc("eth_accounts", &json!([])).header("Origin", origin);
        let response = dev.try_send(request).unwrap();
        assert_eq!(response.status, status, "{origin}: {}", response.body);
    }
}
