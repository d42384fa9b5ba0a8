//! Time, fees and the pool of the development node. `../differential` compares them with anvil's.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::Path,
    process::Command,
};

use serde_json::{Value, json};

use crate::dev::{ALICE, BOB, Dev, ETHER};

const CONTRACT: &str = "0x00000000000000000000000000000000000000cc";
const GWEI: u64 = 1_000_000_000;

/// `warpline dev`, and the same under the name `anvil`.
fn both(arguments: &[&str]) -> [Dev; 2] {
    [Dev::start(arguments), Dev::start_as_anvil(arguments)]
}

fn quantity(value: &Value) -> u64 {
    u64::from_str_radix(value.as_str().unwrap().trim_start_matches("0x"), 16).unwrap()
}

fn block(dev: &Dev, tag: &str) -> Value {
    dev.call("eth_getBlockByNumber", json!([tag, false]))
}

/// The value that an instruction without arguments gives in a call.
fn opcode(dev: &Dev, opcode: &str, tag: &str) -> u64 {
    dev.number("eth_call", json!([{"data": format!("0x{opcode}60005260206000f3")}, tag]))
}

fn payment(price: u64) -> Value {
    json!({"from": ALICE, "to": BOB, "gas": "0x5208", "gasPrice": format!("{price:#x}")})
}

#[test]
fn an_increase_of_the_time_counts_from_the_head() {
    for dev in both(&[]) {
        dev.call("anvil_mine", json!([200]));
        let before = dev.time();
        dev.call("evm_increaseTime", json!([100]));
        dev.call("evm_mine", json!([]));
        assert!(dev.time() >= before + 100, "{} after {before}", dev.time());
    }
}

#[test]
fn timestamps_rise_except_under_the_name_anvil() {
    let [rising, equal] = both(&["--timestamp", "1000"]);
    for dev in [&rising, &equal] {
        dev.call("anvil_mine", json!([1000]));
    }
    assert!(rising.time() >= 2000 && equal.time() < 2000, "{} {}", rising.time(), equal.time());
}

#[test]
fn calls_see_the_time_of_their_block_and_estimates_that_of_the_next() {
    for dev in both(&["--timestamp", "1000"]) {
        // Reverts before the time 5000.
        dev.call("anvil_setCode", json!([CONTRACT, "0x6113884210600957005b60006000fd"]));
        let request = json!({"from": ALICE, "to": CONTRACT});
        dev.call("evm_setNextBlockTimestamp", json!([5000]));
        assert_eq!((opcode(&dev, "42", "latest"), opcode(&dev, "42", "pending")), (1000, 5000));
        assert_eq!(dev.error("eth_estimateGas", json!([request, "latest"])), "execution reverted");
        assert!(dev.number("eth_estimateGas", json!([request])) > 21_000);
    }
}

#[test]
fn only_hardhat_leaves_out_the_interval_of_the_first_block() {
    let [dev, anvil] = both(&[]);
    let moves_a_day = |dev: &Dev, method| {
        let before = dev.time();
        dev.call(method, json!([1, 86_400]));
        dev.time() - before >= 86_400
    };
    assert!(moves_a_day(&dev, "anvil_mine") && !moves_a_day(&dev, "hardhat_mine"));
    assert!(moves_a_day(&anvil, "anvil_mine") && moves_a_day(&anvil, "hardhat_mine"));
}

#[test]
fn the_clock_can_go_back() {
    for dev in both(&[]) {
        dev.call("evm_setTime", json!([1_600_000_000]));
        dev.call("anvil_mine", json!([2]));
        assert_eq!(dev.time() / 1000, 1_600_000);
    }
}

#[test]
fn an_underpriced_transaction_is_refused_and_blocks_nothing() {
    for dev in both(&[]) {
        let said = dev.error("eth_sendTransaction", json!([payment(1)]));
        assert!(said.starts_with("max fee per gas less than block base fee"), "{said}");
        assert_eq!(dev.send(json!({"from": ALICE, "to": BOB}))["status"], "0x1");
        // A call may offer any price.
        assert_eq!(dev.call("eth_call", json!([payment(1)])), "0x");
    }
}

#[test]
fn a_base_fee_of_zero_stays_after_a_full_block() {
    for dev in both(&["--base-fee", "0"]) {
        dev.call("anvil_setCode", json!([CONTRACT, "0xfe"]));
        dev.send(json!({"from": ALICE, "to": CONTRACT, "gas": "0x1c9c380", "gasPrice": "0x0"}));
        assert_eq!(dev.send(payment(0))["effectiveGasPrice"], "0x0");
    }
}

/// Waits until the file has this text.
fn wait_for(log: &Path, text: &str) {
    warpline_testkit::wait_for(text, || fs::read_to_string(log).unwrap().find(text));
}

#[test]
fn the_terminal_says_why_a_transaction_waits_or_is_dropped() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new(crate::program());
    command.args(["dev", "--no-mining"]).stderr(File::create(log.path()).unwrap());
    let dev = Dev::start_command(&mut command);
    dev.call("eth_sendTransaction", json!([{"from": BOB, "to": ALICE, "nonce": "0x2"}]));
    wait_for(log.path(), "with nonce 2 waits: the sender has no transaction with nonce 0");

    let hash = dev.call("eth_sendTransaction", json!([payment(GWEI)]));
    dev.call("anvil_setNextBlockBaseFeePerGas", json!([GWEI + 1]));
    wait_for(log.path(), "it offers 1000000000 wei for gas, and the base fee is 1000000001");

    dev.call("anvil_setBalance", json!([ALICE, 0]));
    dev.call("anvil_mine", json!([2]));
    wait_for(log.path(), &format!("{} was dropped: lack of funds", hash.as_str().unwrap()));
}

#[test]
fn a_block_takes_all_transactions_that_fit_by_their_gas_used() {
    for dev in both(&["--no-mining", "--balance", "1"]) {
        // The limits add up to 100 million gas, which would cost the sender more than it has.
        let pay = json!([{"from": ALICE, "to": BOB, "gas": "0x989680", "gasPrice": "0x4a817c800"}]);
        (0..10).for_each(|_| drop(dev.call("eth_sendTransaction", pay.clone())));
        dev.call("evm_mine", json!([]));
        assert_eq!(quantity(&block(&dev, "latest")["gasUsed"]), 210_000);
    }
}

#[test]
fn an_estimate_is_exact_under_the_name_anvil() {
    let dev = Dev::start_as_anvil(&[]);
    // The last instruction is a store of 100 gas, which needs more than 2300 (EIP-2200).
    for code in ["0x6001600055", "0x60016000556002600055"] {
        dev.call("anvil_setCode", json!([CONTRACT, code]));
        let gas = dev.number("eth_estimateGas", json!([{"to": CONTRACT}]));
        let with = |gas: u64| json!([{"to": CONTRACT, "gas": format!("{gas:#x}")}]);
        assert_eq!(dev.call("eth_call", with(gas)), "0x");
        assert!(dev.error("eth_call", with(gas - 1)).starts_with("EVM error"));
    }
}

#[test]
fn calls_and_transactions_may_be_as_large_as_a_block() {
    for dev in both(&[]) {
        let data = format!("0x{}", "00".repeat(200_000));
        assert_eq!(dev.send(json!({"from": ALICE, "to": BOB, "data": data}))["status"], "0x1");
        dev.call("evm_setBlockGasLimit", json!([GWEI]));
        assert!(opcode(&dev, "5a", "latest") > 999_000_000);
    }
}

#[test]
fn arguments_may_have_the_spellings_of_anvil() {
    let value = format!("{:#066x}", 7);
    for (dev, ten) in both(&[]).into_iter().zip(["a", "10"]) {
        dev.call("anvil_setStorageAt", json!([CONTRACT, 10, value]));
        for slot in [json!(10), json!("0xa"), json!(ten)] {
            assert_eq!(dev.call("eth_getStorageAt", json!([CONTRACT, slot, 0])), value);
        }
        dev.call("anvil_setCode", json!([CONTRACT, "16"]));
        assert_eq!(dev.call("eth_getCode", json!([CONTRACT, "0"])), "0x16");
        assert_eq!(dev.call("eth_getBlockByNumber", json!([0, false]))["number"], "0x0");
    }
}

#[test]
fn snapshots_and_rollbacks_keep_earlier_choices() {
    for dev in both(&[]) {
        dev.call("anvil_setNextBlockBaseFeePerGas", json!([5]));
        dev.call("anvil_setBalance", json!([CONTRACT, ETHER]));
        let snapshot = dev.call("evm_snapshot", json!([]));
        dev.call("evm_setBlockGasLimit", json!([GWEI]));
        dev.call("evm_mine", json!([]));
        dev.call("evm_revert", json!([snapshot]));
        dev.call("evm_mine", json!([]));
        let head = block(&dev, "latest");
        assert_eq!([&head["baseFeePerGas"], &head["gasLimit"]].map(quantity), [5, 30_000_000]);
        dev.call("anvil_rollback", json!([1]));
        assert_eq!(dev.call("eth_getBalance", json!([CONTRACT, "latest"])), ETHER);
    }
}

#[test]
fn clients_get_receipts_and_outputs_with_one_request() {
    let dev = Dev::start(&[]);
    let receipt = dev.call("eth_sendTransactionSync", json!([{"from": ALICE, "to": BOB}]));
    assert_eq!(receipt["blockNumber"], "0x1");
    dev.call("evm_setAutomine", json!([false]));
    // Reverts with its input.
    dev.call("anvil_setCode", json!([CONTRACT, "0x366000600037366000fd"]));
    dev.call("eth_sendTransaction", json!([{"from": ALICE, "to": CONTRACT, "data": "0x6e6f"}]));
    let blocks = dev.call("anvil_mine_detailed", json!([{"blocks": 2}]));
    let failed = &blocks[0]["transactions"][0];
    assert_eq!([&failed["output"], &failed["revertReason"]], ["0x6e6f", "no"]);
    assert_eq!(blocks[1]["number"], "0x3");
}

#[test]
fn mixed_mining_makes_a_block_for_each_transaction() {
    let dev = Dev::start(&["--block-time", "86400", "--mixed-mining"]);
    let receipt = dev.call("eth_sendTransactionSync", json!([payment(GWEI)]));
    assert_eq!(receipt["blockNumber"], "0x1");
    assert_eq!(dev.call("anvil_getAutomine", json!([])), false);
}

#[test]
fn automatic_blocks_have_a_maximum_of_transactions() {
    let dev = Dev::start(&["--no-mining", "--max-transactions", "2"]);
    (0..4).for_each(|_| drop(dev.call("eth_sendTransaction", json!([payment(GWEI)]))));
    dev.call("evm_setAutomine", json!([true]));
    let receipt = dev.call("eth_sendTransactionSync", json!([payment(GWEI)]));
    assert_eq!([&receipt["blockNumber"], &receipt["transactionIndex"]].map(quantity), [3, 0]);
}

#[test]
fn without_balance_checks_an_earlier_transaction_brings_the_funds() {
    let arguments = ["--no-mining", "--auto-impersonate", "--disable-pool-balance-checks"];
    let spend = json!([{"from": CONTRACT, "to": BOB, "gas": "0x5208", "gasPrice": "0x3b9aca00"}]);
    let said = Dev::start(&arguments[..2]).error("eth_sendTransaction", spend.clone());
    assert!(said.starts_with("insufficient funds"), "{said}");
    let dev = Dev::start(&arguments);
    dev.call("eth_sendTransaction", json!([{"from": ALICE, "to": CONTRACT, "value": ETHER}]));
    dev.call("eth_sendTransaction", spend);
    dev.call("evm_mine", json!([]));
    assert_eq!(quantity(&block(&dev, "latest")["gasUsed"]), 42_000);
}

#[test]
fn final_blocks_lag_only_under_the_name_anvil() {
    for (dev, expected) in both(&[]).into_iter().zip([[70, 70], [38, 6]]) {
        dev.call("anvil_mine", json!([70]));
        assert_eq!(
            ["safe", "finalized"].map(|tag| quantity(&block(&dev, tag)["number"])),
            expected
        );
    }
}

#[test]
fn without_a_lowest_tip_transactions_can_be_free() {
    for dev in both(&["--base-fee", "0", "--disable-min-priority-fee"]) {
        assert_eq!(dev.call("eth_gasPrice", json!([])), "0x0");
        assert_eq!(dev.send(json!({"from": ALICE, "to": BOB}))["effectiveGasPrice"], "0x0");
    }
}

#[test]
fn the_price_of_a_waiting_transaction_does_not_exceed_its_fee_cap() {
    for dev in both(&["--no-mining"]) {
        let request = json!({"from": ALICE, "to": BOB, "maxFeePerGas": format!("{:#x}", 3 * GWEI)});
        let hash = dev.call("eth_sendTransaction", json!([request]));
        dev.call("anvil_setNextBlockBaseFeePerGas", json!([100 * GWEI]));
        let waiting = dev.call("eth_getTransactionByHash", json!([hash]));
        assert_eq!(quantity(&waiting["gasPrice"]), 3 * GWEI);
    }
}

#[test]
fn calls_with_fields_of_a_later_fork_fail_under_the_name_anvil() {
    let [lenient, strict] = both(&["--hardfork", "istanbul"]);
    let fees = json!({"from": ALICE, "to": BOB, "data": "0x01", "maxFeePerGas": "0x1"});
    let list = json!({"to": BOB, "accessList": []});
    for method in ["eth_call", "eth_estimateGas"] {
        for (request, name) in [(&fees, "Eip1559"), (&list, "Eip2930")] {
            lenient.call(method, json!([request]));
            let expected = json!({"code": -32003, "message": format!("{name} is not supported")});
            assert_eq!(strict.answer(method, &json!([request]))["error"], expected);
        }
    }
    let payment = json!({"from": ALICE, "to": BOB, "maxFeePerGas": "0x1"});
    assert_eq!(strict.number("eth_estimateGas", json!([payment])), 21_000);
    let berlin = Dev::start_as_anvil(&["--hardfork", "berlin"]);
    assert_eq!(berlin.call("eth_call", json!([list])), "0x");
}

#[test]
fn the_manual_lists_the_differences_that_the_differential_test_allows() {
    let manual = include_str!("../../../../docs/contracts/anvil.md");
    let (_, section) = manual.split_once("## Differences from anvil").unwrap();
    let rows = section.lines().skip_while(|line| !line.starts_with("|---")).skip(1);
    let listed: BTreeSet<_> = rows.map_while(|row| Some(row.split('|').nth(1)?.trim())).collect();
    let (_, class) =
        include_str!("../differential/differences.py").split_once("(Enum):\n").unwrap();
    let allowed: BTreeSet<_> = class.lines().map_while(|line| line.split('"').nth(1)).collect();
    assert!(!allowed.is_empty());
    assert_eq!(listed, allowed);
}

#[test]
#[ignore = "needs anvil, Python and libfaketime"]
fn random_sequences_get_the_answers_of_anvil() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/differential/run.py");
    let mut command = Command::new("python3");
    command.arg("-B").arg(script).arg(crate::tools::foundry("anvil")).arg(crate::program());
    let output = command.args(["--seeds", "0..100"]).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
}

#[test]
fn a_base_fee_of_zero_stays_after_a_load() {
    let first = Dev::start(&[]);
    first.send(json!({"from": ALICE, "to": BOB}));
    let free = Dev::start(&["--base-fee", "0"]);
    free.call("anvil_loadState", json!([first.call("anvil_dumpState", json!([]))]));
    let receipt = free.send(json!({"from": ALICE, "to": BOB, "gasPrice": "0x0"}));
    assert_eq!([&receipt["blockNumber"], &receipt["effectiveGasPrice"]], ["0x2", "0x0"]);
}
