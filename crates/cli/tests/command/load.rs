//! `warpline load`.

use std::process::{Command, Stdio};

use alloy_primitives::{B256, LogData, U256, keccak256};
use serde_json::Value;
use warpline_testkit::harness::{Process, wait_until};
use warpline_workloads::{Funder, Key};

use crate::{
    dev::Dev,
    dev_node::{Habits, start},
    json, stderr, stdout, warpline,
};

/// A short measurement with few accounts.
const SHORT: [&str; 8] =
    ["--for", "300ms", "--accounts", "40", "--batch", "10", "--connections", "2"];

/// Measures a node and returns the only run in the JSON report.
fn measured(url: &str, options: &[&str]) -> Value {
    let mut command = warpline();
    command.args(["load", url, "--json", "-"]).args(SHORT).args(options);
    let mut report = json(&command.assert().code(0));
    assert_eq!(report["schema"], "warpline.load.v1");
    report["nodes"][0]["runs"][0].take()
}

fn number(row: &Value, member: &str) -> f64 {
    row[member].as_f64().unwrap_or_else(|| panic!("no {member} in {row}"))
}

#[test]
fn a_flood_counts_the_transactions_in_blocks() {
    let habits = Habits { refused: Some(100), ..Habits::default() };
    let row = measured(&start(habits), &["--call-rate", "100", "--state", "500"]);
    let (txs, seconds) = (number(&row, "txs"), number(&row, "seconds"));
    assert!(txs > 0.0 && seconds > 0.0, "{row}");
    assert!((number(&row, "tx_per_s") - txs / seconds).abs() < 1.0, "{row}");
    // Each transaction of the test's node takes 21,000 gas.
    let gas = number(&row, "mgas_per_s") / number(&row, "tx_per_s");
    assert!((gas - 0.021).abs() < 1e-6, "{row}");
    assert!(number(&row["latency"], "p50_ms") <= number(&row["latency"], "p99_ms"));
    assert!(number(&row["call_latency"], "p50_ms") > 0.0);
}

#[test]
fn waiting_connections_measure_the_time_to_the_receipt() {
    let options = ["--mode", "wait", "--workload", "transfers"];
    // Nodes without batches can be measured in this way.
    let row = measured(&start(Habits { is_single: true, ..Habits::default() }), &options);
    assert!(number(&row, "txs") > 0.0 && number(&row["latency"], "p50_ms") > 0.0, "{row}");
    assert_eq!(row["call_latency"], Value::Null);
}

#[test]
fn a_small_balance_is_enough_with_a_low_max_fee() {
    let load = |options: &[&str]| {
        let node = "./warpline dev --port {port} --base-fee 1000 --balance 1";
        let mut command = warpline();
        command.current_dir(crate::program().parent().unwrap());
        command.args(["load", "--spawn", node, "--mode", "wait"]);
        command.args(SHORT).args(options).assert()
    };
    assert!(stderr(&load(&[]).code(2)).contains("fund it"));
    assert!(stderr(&load(&["--max-fee", "1"]).code(2)).contains("below the base fee"));
    load(&["--max-fee", "1000000"]).code(0);
}

#[test]
fn the_gas_limits_follow_the_fork() {
    for fork in ["cancun", "osaka", "amsterdam"] {
        let dev = Dev::start(&["--hardfork", fork]);
        for workload in ["erc20", "transfers"] {
            let options =
                ["--workload", workload, "--mode", "wait", "--new-holders", "50", "--state", "200"];
            let row = measured(&format!("http://{}", dev.address), &options);
            assert!(number(&row, "txs") > 0.0, "{fork}, {workload}: {row}");
        }
    }
    let dev = Dev::start(&["--hardfork", "london"]);
    let refused =
        warpline().args(["load", &format!("http://{}", dev.address)]).args(SHORT).assert();
    assert!(stderr(&refused.code(2)).contains("needs the fork Cancun"));
}

#[test]
fn each_kind_of_payment_succeeds_on_a_real_node() {
    const OPERATION: &str =
        "UserOperationEvent(bytes32,address,address,uint256,bool,uint256,uint256)";
    const OTHERS: [&str; 2] =
        ["Paid(address,address,uint256,uint256)", "AuthorizationUsed(address,bytes32)"];
    for fork in ["osaka", "amsterdam"] {
        let dev = Dev::start(&["--hardfork", fork]);
        let options = ["--workload", "payments-mix", "--rate", "400", "--new-holders", "50"];
        let row = measured(&format!("http://{}", dev.address), &options);
        assert!(number(&row, "txs") > 0.0, "{fork}: {row}");
        let logs = |event| {
            let filter = serde_json::json!([{"fromBlock": "0x0", "topics": [keccak256(event)]}]);
            let logs: Vec<LogData> =
                serde_json::from_value(dev.call("eth_getLogs", filter)).unwrap();
            assert!(!logs.is_empty(), "{fork}: no {event}");
            logs
        };
        for event in OTHERS {
            logs(event);
        }
        // A bundle succeeds even if its operations fail. The second word says whether one has succeeded.
        assert!(logs(OPERATION).iter().all(|log| log.data[63] == 1), "{fork}");
    }
}

#[test]
fn unusable_nodes_are_explained() {
    let sound = Habits::default();
    let table: [(Habits, &[&str], &str); 4] = [
        (Habits { is_single: true, ..sound }, &[], "(one at a time): use --batch 1"),
        (Habits { is_poor: true, ..sound }, &[], "fund it, choose another --key"),
        (Habits { failed_from: Some(30), ..sound }, &[], "failed in its block"),
        (sound, &["--chain-id", "1"], "the node's chain id is 31337, but --chain-id is 1"),
    ];
    for (habits, options, complaint) in table {
        let assert = warpline().args(["load", &start(habits)]).args(SHORT).args(options).assert();
        let message = stderr(&assert.code(2));
        assert!(message.contains(complaint), "{message}");
    }
    let message = stderr(&warpline().args(["load", "http://127.0.0.1:1"]).assert().code(2));
    assert!(message.contains("cannot reach http://127.0.0.1:1: "), "{message}");
}

/// One coin in wei.
const COIN: u128 = 1_000_000_000_000_000_000;

/// A dev node on which a key of the user has 100 coins.
struct Owner {
    dev: Dev,
    key: Key,
    folder: tempfile::TempDir,
}

impl Owner {
    fn start() -> Self {
        let dev = Dev::start(&[]);
        let key = Key::new(B256::repeat_byte(7));
        dev.call("anvil_setBalance", serde_json::json!([key.address, U256::from(100 * COIN)]));
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("own.key"), format!("{}\n", key.secret())).unwrap();
        Self { dev, key, folder }
    }

    fn load(&self, options: &str) -> Command {
        let mut command = Command::new(crate::program());
        command.current_dir(&self.folder).stdout(Stdio::null());
        command.args(["load", &format!("http://{}", self.dev.address), "--key", "own.key"]);
        command.args(options.split(' '));
        command
    }

    /// Starts a long run, and waits until its accounts send.
    fn start_long_run(&self) -> Process {
        let nonce = self.ask("eth_getTransactionCount", self.key);
        let run = Process::spawn(&mut self.load("--accounts 40 --rate 50 --for 5m"));
        let sender = Funder::new(self.key, nonce.try_into().unwrap()).account(1);
        wait_until("the load", || self.ask("eth_getTransactionCount", sender) > 0);
        run
    }

    fn ask(&self, method: &str, account: Key) -> u128 {
        let answer = self.dev.call(method, serde_json::json!([account.address, "latest"]));
        serde_json::from_value::<U256>(answer).unwrap().to()
    }

    /// The coins that the key lacks, without those that the blocks have taken as fees.
    fn missing(&self) -> u128 {
        let number =
            |value: &Value| serde_json::from_value::<U256>(value.clone()).unwrap().to::<u128>();
        let mut fees = 0;
        for block in 1..=self.dev.number("eth_blockNumber", serde_json::json!([])) {
            let receipts =
                self.dev.call("eth_getBlockReceipts", serde_json::json!([U256::from(block)]));
            for receipt in receipts.as_array().unwrap() {
                fees += number(&receipt["gasUsed"]) * number(&receipt["effectiveGasPrice"]);
            }
        }
        100 * COIN - fees - self.ask("eth_getBalance", self.key)
    }

    /// An account keeps the unused part of its last fee, which is below 21,000 gwei.
    #[track_caller]
    fn assert_repaid(&self, accounts: u128) {
        let missing = self.missing();
        assert!(missing < (accounts + 1) * 21_000_000_000_000, "{missing} wei are missing");
    }
}

#[test]
fn pegged_coins_are_not_spent_at_the_prices_of_other_chains() {
    let owner = Owner::start();
    owner.dev.call("anvil_setCode", serde_json::json!([warpline_chain::PEG_ADDRESS, "0x00"]));
    let refused = owner.load("--mode wait").args(SHORT).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("add --max-fee"));
    assert_eq!(owner.ask("eth_getTransactionCount", owner.key), 0);
    assert!(owner.load("--max-fee 4000000000").args(SHORT).status().unwrap().success());
}

#[test]
fn a_run_costs_only_its_fees() {
    for options in ["--mode wait", "--workload transfers --outstanding 500"] {
        let owner = Owner::start();
        assert!(owner.load(options).args(SHORT).status().unwrap().success(), "{options}");
        owner.assert_repaid(40);
    }
}

#[test]
fn the_returned_coins_are_named_below_the_table() {
    let owner = Owner::start();
    let path = owner.folder.path().join("terminal");
    let terminal = std::fs::File::create(&path).unwrap();
    let mut load = owner.load("--mode wait --repeat 2");
    load.args(SHORT).stdout(terminal.try_clone().unwrap()).stderr(terminal);
    assert!(load.status().unwrap().success());
    let printed = std::fs::read_to_string(path).unwrap();
    let notes = printed.lines().skip_while(|line| !line.starts_with("returned"));
    let are_returns = Vec::from_iter(notes.map(|line| line.starts_with("returned")));
    assert_eq!(are_returns, [true, true], "{printed}");
}

#[test]
fn the_coins_of_operators_come_back() {
    for workload in ["payments-payouts", "payments-bundles"] {
        let owner = Owner::start();
        let options = format!("--workload {workload} --rate 40 --outstanding 100");
        assert!(owner.load(&options).args(SHORT).status().unwrap().success(), "{workload}");
        owner.assert_repaid(44);
    }
}

#[test]
fn the_coins_come_back_after_a_signal() {
    for (signal, status) in [("INT", 130), ("TERM", 143)] {
        let owner = Owner::start();
        assert_eq!(owner.start_long_run().stop(signal).code(), Some(status));
        owner.assert_repaid(40);
    }
}

#[test]
fn the_coins_come_back_after_an_error() {
    let owner = Owner::start();
    // The key can pay for the warm-up, but not for a day.
    let output = owner.load("--accounts 40 --for 24h --outstanding 500").output().unwrap();
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("fund it") && message.contains("returned"), "{message}");
    assert_eq!(output.status.code(), Some(2));
    owner.assert_repaid(40);
}

#[test]
fn a_later_run_finds_the_coins_of_a_killed_one() {
    for later in ["--reclaim", "--accounts 3 --mode wait --for 300ms"] {
        let owner = Owner::start();
        owner.start_long_run().stop("KILL");
        // The run needs about 25,000 transactions of 50,000 gas at 6 gwei.
        assert!((COIN..10 * COIN).contains(&owner.missing()), "{}", owner.missing());
        assert!(owner.load(later).status().unwrap().success(), "{later}");
        owner.assert_repaid(44);
    }
}

#[test]
fn the_key_is_no_argument_and_reaches_no_message() {
    let secret = "7".repeat(64);
    let poor = start(Habits { is_poor: true, ..Habits::default() });
    let refusal = |option: &[&str], variable: &str| {
        let mut command = warpline();
        command.args(["load", &poor]).args(SHORT).args(option).env("WARPLINE_LOAD_KEY", variable);
        let message = stderr(&command.assert().code(2));
        assert!(!message.contains(&secret[..20]), "{message}");
        message
    };
    assert!(refusal(&["--key", &secret], &secret).contains("put the secret into a file"));
    for variable in [&secret[1..], ""] {
        assert!(
            refusal(&[], variable).contains("WARPLINE_LOAD_KEY: expected 64 hexadecimal digits")
        );
    }
    let address = Key::new(secret.parse().unwrap()).address;
    assert!(refusal(&[], &secret).contains(&format!("{address} has 16 wei")));
}

#[test]
#[ignore = "needs anvil"]
fn anvil_can_be_compared_with_itself() {
    let anvil = crate::tools::foundry("anvil");
    let node = "./anvil --port {port} --gas-limit 4000000000";
    let mut command = warpline();
    command.current_dir(anvil.parent().unwrap());
    command.args(["load", "--spawn", node, "--spawn", node]).args(SHORT);
    let text = stdout(&command.assert().code(0));
    assert!(text.contains("anvil (2) includes"), "{text}");
}
