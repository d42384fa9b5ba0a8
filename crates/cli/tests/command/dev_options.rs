//! The options that the development node shares with anvil.

mod server;
mod terminal;

use std::{
    fs,
    os::unix::process::CommandExt as _,
    process::{Command, Output},
};

use alloy_primitives::Address;
use serde_json::{Value, json};

use crate::dev::{ALICE, BOB, Dev};

const DEPLOYER: &str = "0x4e59b44847b379578588920cA78FbF26c0B4956C";
const CONTRACT: &str = "0x00000000000000000000000000000000000000cc";

/// The program under the name `anvil`.
fn anvil() -> Command {
    let mut command = Command::new(crate::program());
    command.arg0("anvil").env_remove("ANVIL_IP_ADDR");
    command
}

fn printed(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

/// The message with which the program refuses to start.
fn refusal(arguments: &[&str]) -> String {
    let output = anvil().args(["-p", "0"]).args(arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{arguments:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn block(dev: &Dev, tag: &str) -> Value {
    dev.call("eth_getBlockByNumber", json!([tag, false]))
}

/// Code that creates a contract of `size` zeros.
fn creation(size: u32) -> String {
    format!("0x62{size:06x}6000f3")
}

/// The names of the options in a help text, with their visible aliases.
fn options(help: &str) -> Vec<&str> {
    let declared =
        help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    let aliases = help.split("[aliases:").skip(1).map(|rest| rest.split(']').next().unwrap());
    let words = declared.chain(aliases).flat_map(str::split_whitespace);
    words
        .filter(|word| word.starts_with('-'))
        .map(|word| word.trim_end_matches([',', '.']))
        .collect()
}

#[test]
#[ignore = "needs anvil"]
fn each_option_of_anvil_is_known() {
    let help = printed(Command::new(crate::tools::foundry("anvil")).arg("--help"));
    let hidden = [
        "--block-gas-limit",
        "--chain",
        "--cups",
        "--disable-gas-limit",
        "--format-json",
        "--markdown",
        "--optimism",
        "--silent",
        "--tempo",
    ];
    let names = options(&help);
    assert!(names.len() > 90, "{names:?}");
    // clap stops at the first argument that it does not know, so the node never starts.
    let is_unknown = |name: &&str| {
        let output = anvil().args([name, "--no-such-option"]).output().unwrap();
        String::from_utf8_lossy(&output.stderr).contains(&format!("unexpected argument '{name}'"))
    };
    assert!(is_unknown(&"--no-such-name"));
    assert_eq!(names.into_iter().chain(hidden).filter(is_unknown).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn tools_can_read_the_version_and_get_completions() {
    let (short, long) = (printed(anvil().arg("-V")), printed(anvil().arg("--version")));
    assert!(short.starts_with("anvil 1.7.1 ("), "{short}");
    assert!(long.starts_with("anvil Version: 1.7.1\n"), "{long}");
    for text in [short, long] {
        // supersim does not start without such a time.
        assert!(
            text.contains("2026-05-08T07:50:55.527285345Z") && text.contains("warpline"),
            "{text}"
        );
    }
    for shell in ["bash", "zsh", "fish", "powershell", "elvish", "nushell"] {
        let script = printed(anvil().args(["completions", shell]));
        assert!(script.contains("anvil") && script.contains("mnemonic-random"), "{shell}");
    }
}

#[test]
fn options_that_contradict_each_other_are_refused() {
    for (arguments, expected) in [
        (&["--mnemonic-random", "--mnemonic-seed-unsafe", "1"][..], "cannot be used with"),
        (&["--gas-limit", "9000", "--disable-block-gas-limit"], "cannot be used with"),
        (&["--code-size-limit", "9", "--disable-code-size-limit"], "cannot be used with"),
        (&["--no-cors", "--allow-origin", "*"], "cannot be used with"),
        (&["--init", "a", "--load-state", "b"], "cannot be used with"),
        (&["--mixed-mining"], "--block-time"),
        (&["--mnemonic-random", "13"], "12, 15, 18, 21, 24"),
        (&["--derivation-path", "m/44'/x"], "`x` is no step"),
        (&["--chain-id", "nowhere"], "such as `sepolia`"),
        (&["--config-out", "/no/such/folder/a.json"], "existing folder"),
    ] {
        let said = refusal(arguments);
        assert!(said.contains(expected), "{arguments:?}: {said}");
    }
}

#[test]
fn accounts_are_those_of_anvil() {
    for (arguments, first) in [
        (["--mnemonic-seed-unsafe", "1"], "0x95132632579b073d12a6673e18ab05777a6b86f8"),
        (
            ["--mnemonic-seed-unsafe", "18446744073709551615"],
            "0x4639b058b8fd252e4dc2166f81a0b138c5e41cdd",
        ),
        (["--derivation-path", "m/44'/60'/0'"], "0x1e59ce931b4cfea3fe4b875411e280e173cb7a9c"),
        (["--derivation-path", "m/44h/60'/1/"], "0xcb73ce5f27065457358541dd5473fd80cd800c8c"),
    ] {
        let dev = Dev::start_as_anvil(&arguments);
        assert_eq!(dev.call("eth_accounts", json!([]))[0], first, "{arguments:?}");
    }
}

#[test]
fn the_file_of_config_out_describes_a_random_wallet() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.json");
    let start = || {
        let options =
            ["--mnemonic-random", "24", "--timestamp", "7", "--gas-price", "5", "-a", "2"];
        let dev = Dev::start(&[&options[..], &["--config-out", path.to_str().unwrap()]].concat());
        let file: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!(file["available_accounts"], dev.call("eth_accounts", json!([])));
        assert!(dev.printed.contains(file["private_keys"][1].as_str().unwrap()));
        file
    };
    let (file, other) = (start(), start());
    assert_eq!(file["wallet"]["mnemonic"].as_str().unwrap().split(' ').count(), 24);
    assert_ne!(file["wallet"], other["wallet"]);
    let values =
        ["base_fee", "gas_price", "gas_limit", "genesis_timestamp"].map(|name| &file[name]);
    assert_eq!(json!(values), json!(["1000000000", "5", null, "7"]));
}

#[test]
fn each_fork_has_its_own_opcodes() {
    // The first fork in which the code runs: DELEGATECALL, RETURNDATASIZE, SHL, CHAINID, BASEFEE, PUSH0, TLOAD, CLZ.
    let opcodes = [
        ("homestead", "0x600080808080600af4"),
        ("byzantium", "0x3d"),
        ("constantinople", "0x6000801b"),
        ("istanbul", "0x46"),
        ("london", "0x48"),
        ("shanghai", "0x5f"),
        ("cancun", "0x60005c"),
        ("osaka", "0x60001e"),
    ];
    let forks = "frontier homestead dao tangerine SpuriousDragon byzantium constantinople petersburg istanbul \
                 muirglacier berlin london arrowglacier grayglacier paris shanghai cancun prague osaka bpo1 bpo2 bpo5";
    let mut known = 0;
    for fork in forks.split(' ') {
        known += opcodes.iter().filter(|(first, _)| *first == fork).count();
        let dev = Dev::start_as_anvil(&["--hardfork", fork, "-a", "1"]);
        for (index, (_, code)) in opcodes.iter().enumerate() {
            let answer = dev.answer("eth_call", &json!([{"data": code}]));
            assert_eq!(answer.get("error").is_none(), index < known, "{fork} {code}: {answer}");
        }
    }
}

#[test]
fn old_forks_have_legacy_transactions_at_the_given_price() {
    for fork in ["frontier", "spuriousdragon", "berlin"] {
        let dev = Dev::start_as_anvil(&["--hardfork", fork, "--gas-price", "7"]);
        let receipt = dev.send(json!({"from": ALICE, "to": BOB}));
        assert_eq!([&receipt["type"], &receipt["effectiveGasPrice"]], ["0x0", "0x7"], "{fork}");
        assert_eq!(dev.number("eth_getBalance", json!([Address::ZERO, "latest"])), 7 * 21_000);
    }
}

#[test]
fn options_move_the_limits_of_the_evm() {
    let creates = |dev: &Dev, size| {
        dev.answer("eth_call", &json!([{"data": creation(size)}])).get("error").is_none()
    };
    let dev =
        Dev::start(&["--code-size-limit", "30000", "--memory-limit", "100000", "--tx-gas-limit"]);
    assert!(creates(&dev, 30_000) && !creates(&dev, 30_001));
    assert_eq!(dev.send(json!({"from": ALICE, "data": creation(30_000)}))["status"], "0x1");
    let reads = |at: u32| dev.answer("eth_call", &json!([{"data": format!("0x62{at:06x}51")}]));
    assert!(reads(90_000).get("error").is_none() && reads(110_000).get("error").is_some());
    let said =
        dev.error("eth_sendTransaction", json!([{"from": ALICE, "to": BOB, "gas": "0x1000001"}]));
    assert!(said.contains("16777216"), "{said}");

    let dev =
        Dev::start_as_anvil(&["--disable-code-size-limit", "--disable-gas-limit", "--no-create2"]);
    assert_eq!(block(&dev, "latest")["gasLimit"], "0xffffffffffffffff");
    assert_eq!(dev.send(json!({"from": ALICE, "data": creation(500_000)}))["status"], "0x1");
    assert_eq!(dev.call("eth_getCode", json!([DEPLOYER, "latest"])), "0x");
    // Gas would pay for a terabyte of memory.
    assert!(dev.answer("eth_call", &json!([{"data": "0x64ffffffffff51"}])).get("error").is_some());
}

#[test]
fn a_genesis_file_gives_accounts_and_values_but_no_rules() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("genesis.json");
    let genesis = json!({
        "config": {"chainId": 901, "bedrockBlock": 0, "clique": {"period": 5}, "optimism": {}},
        "timestamp": "0x64", "gasLimit": "0x1000000", "baseFeePerGas": "7", "difficulty": "1",
        "coinbase": CONTRACT, "number": "0x0", "excessBlobGas": null,
        "alloc": {
            &CONTRACT[2..]: {"balance": "1000", "nonce": 3, "code": "0x5f545f5260205ff3", "storage": {"0x00": "0x2a"}},
            BOB: {"balance": "0x5"},
        },
    });
    fs::write(&path, genesis.to_string()).unwrap();
    let init = ["--init", path.to_str().unwrap()];
    let dev = Dev::start_as_anvil(&init);
    assert!(dev.printed.contains("Add --gas-limit 16777216"), "{}", dev.printed);
    let first = block(&dev, "0x0");
    let values =
        ["timestamp", "baseFeePerGas", "miner", "gasLimit", "difficulty"].map(|name| &first[name]);
    assert_eq!(json!(values), json!(["0x64", "0x7", CONTRACT, "0x1c9c380", "0x0"]));
    assert_eq!(dev.number("eth_chainId", json!([])), 901);
    assert_eq!(dev.number("eth_call", json!([{"to": CONTRACT}])), 42);
    assert_eq!(dev.number("eth_getBalance", json!([CONTRACT, "latest"])), 1000);
    assert_eq!(dev.number("eth_getBalance", json!([BOB, "latest"])), 5);
    dev.send(json!({"from": ALICE, "to": BOB}));
    assert_eq!(block(&dev, "latest")["miner"], CONTRACT);
    assert!(dev.time() < 1_000);

    let dev = Dev::start(&[&init[..], &["--chain", "sepolia", "--timestamp", "9"]].concat());
    assert_eq!((dev.number("eth_chainId", json!([])), dev.time()), (11_155_111, 9));

    fs::write(&path, json!({"alloc": {BOB: {"balance": "much"}}}).to_string()).unwrap();
    let said = refusal(&init);
    assert!(said.contains("genesis.json") && said.contains("balance"), "{said}");
}

#[test]
fn the_first_block_is_that_of_anvil() {
    let dev = Dev::start_as_anvil(&[]);
    assert_eq!(block(&dev, "0x0")["mixHash"], format!("{:#066x}", 0));
    assert_eq!(dev.number("eth_getTransactionCount", json!([DEPLOYER, "latest"])), 0);
    let beacon_roots = alloy_eips::eip4788::BEACON_ROOTS_ADDRESS;
    assert_eq!(dev.call("eth_getCode", json!([beacon_roots, "latest"])), "0x");
    assert_eq!(dev.call("eth_config", json!([]))["current"]["blobSchedule"]["max"], 9);
}

#[test]
fn prune_history_hides_old_states_but_keeps_snapshots() {
    let dev = Dev::start_as_anvil(&["--prune-history", "2"]);
    let snapshot = dev.call("evm_snapshot", json!([]));
    dev.call("anvil_mine", json!([5]));
    dev.call("eth_getBalance", json!([ALICE, "0x3"]));
    let expected = "BlockOutOfRangeError: block height is 5 but requested was 2";
    assert_eq!(dev.error("eth_getBalance", json!([ALICE, "0x2"])), expected);
    assert_eq!(dev.error("eth_call", json!([{"to": BOB}, "0x2"])), expected);
    assert_eq!(dev.call("evm_revert", json!([snapshot])), true);
    dev.call("eth_getBalance", json!([ALICE, "0x0"]));

    let dev = Dev::start(&["--prune-history"]);
    dev.call("evm_mine", json!([]));
    assert!(dev.error("eth_getBalance", json!([ALICE, "0x0"])).contains("pruned"));
    assert!(dev.error("eth_getProof", json!([ALICE, [], "0x0"])).contains("pruned"));
    assert!(dev.error("ots_hasCode", json!([ALICE, "0x0"])).contains("pruned"));
}

#[test]
fn a_block_before_the_merge_has_no_reward() {
    let dev = Dev::start(&["--hardfork", "london"]);
    dev.call("evm_mine", json!([]));
    assert_eq!(dev.number("eth_getBalance", json!([Address::ZERO, "latest"])), 0);
    assert_eq!(dev.call("trace_block", json!(["0x1"])), json!([]));
}

#[test]
fn a_chain_that_starts_after_block_0_has_a_configuration() {
    let dev = Dev::start(&["--number", "100"]);
    assert_eq!(dev.call("eth_config", json!([]))["current"]["chainId"], "0x7a69");
}
