//! cast, ethers and viem with a Warpline node. `dev/install-tools` installs them.

#[cfg(feature = "rpc")]
mod fees;

use std::{
    fs::{self, File},
    io::{BufRead, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use alloy_primitives::{hex, keccak256};
use serde_json::Value;
use tempfile::TempDir;
use warpline_testkit::harness::Process;

use crate::{
    chain::{initialised, rpc_compat, run},
    node::{Node, page},
};

/// All namespaces.
const APIS: &str = "eth,net,web3,debug,txpool";

/// A contract that returns the properties of its call and block. Created in block 1.
const ENV: &str = "0x9344b07175800259691961298ca11c824e65032d";
/// A contract that counts and logs its calls.
const COUNTER: &str = "0x7dcd17433742f4c0ca53122ab541d0ba67fc27df";
/// The first topic of the counter's logs.
const EMIT: &str = "0x00000000000000000000000000000000000000000000000000000000656d6974";
/// A contract that reverts.
const REVERTS: &str = "0x0ee3ab1371c93e7c0c281cc0c2107cdebc8b1930";
const RICH: &str = "0x0c2c51a0990aee1d73c1228de158688341557508";
const SENDER: &str = "0x7435ed30a8b4aeb0877cef0c6e8cffe834eb865f";
/// The first transaction of block 27, which calls the counter, and the slot that it logs.
const COUNTED: &str = "0x205405746564cbcf1dd53fb5ac92c7622d3792d82f03c59d9baddf2443d91864";
const COUNTED_SLOT: &str = "0x13bd2394f758553be374ffa4a9455cdf5e6ef3d905acd02746df2d12361e1ace";
/// The transaction of block 1 that created [`ENV`].
const CREATES: &str = "0xc1d605c6612a5fe84dc95810030bfe5b1d327652b381bc695e28f50d13b2b09e";
/// The second transaction of block 45, which has type 4.
const DELEGATES: &str = "0x99f7e58af4dd2735931a3262705fbe57ea2fcc79497668f74309cdeaf37cc223";
/// A signed transaction that is not on the chain.
const UNSENT: &str = "0xf86c808401a213988261a894aa000000000000000000000000000000000000000a82554487\
    18e5bb3abd109fa073fbe7ff7e74339e7cc61fb3cb3f7630cd3f1d5fef653d7297654b2d22894daea042a188d30f35\
    f19408c73c803bc1e9e17ce129c457e31fd2a368b54507af2f4c";

/// The directory with the tools, where `package` must be installed.
fn installed(package: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../dev/tools");
    let is_there = folder.join("node_modules").join(package).exists();
    assert!(is_there, "{package} is missing: run dev/install-tools");
    folder
}

/// The path of one of foundry's programs. The script that npm puts before it always exits with 0.
pub(crate) fn foundry(program: &str) -> PathBuf {
    let os = std::env::consts::OS.replace("macos", "darwin");
    let arch = std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64");
    let package = format!("@foundry-rs/{program}-{os}-{arch}");
    installed(&package).join("node_modules").join(package).join("bin").join(program)
}

/// The chain's first 27 blocks and the remaining ones.
fn halves(folder: &Path) -> (Vec<u8>, Vec<u8>) {
    let chain = fs::read(folder.join("chain.rlp")).unwrap();
    let mut rest = &chain[..];
    for _ in 0..27 {
        let header = alloy_rlp::Header::decode(&mut rest).unwrap();
        rest = &rest[header.payload_length..];
    }
    (chain[..chain.len() - rest.len()].to_vec(), rest.to_vec())
}

/// Starts a node with half of the chain and runs `script` against it. When the script has
/// subscribed to new blocks, the node imports the other half.
fn run_script(script: &str, package: &str) {
    let (tools, folder) = (installed(package), rpc_compat());
    let (first, rest) = halves(&folder);
    let data = initialised(&folder);
    let half = data.path().join("first.rlp");
    fs::write(&half, first).unwrap();
    run(data.path(), &["import", half.to_str().unwrap()]);
    let arguments = ["--import", "-", "--ws", "--ws.port", "0", "--metrics", "127.0.0.1:0"];
    let apis = ["--http.api", APIS, "--ws.api", APIS];
    let mut node = Node::start(data.path(), &[&arguments[..], &apis[..]].concat());
    let (ws, metrics) = (node.announced("ws: "), node.announced("metrics: http://"));

    let errors = data.path().join("errors");
    let mut child = Process::spawn(
        Command::new("node")
            .arg(tools.join(script))
            .args([format!("http://{}", node.http), ws])
            .stdout(Stdio::piped())
            .stderr(File::create(&errors).unwrap()),
    );
    let mut said = Vec::new();
    for line in child.take_stdout().lines() {
        let line = line.unwrap();
        if line == "subscribed" {
            node.child.stdin.take().unwrap().write_all(&rest).unwrap();
        }
        said.push(line);
    }
    let status = child.wait().unwrap();
    let errors = fs::read_to_string(errors).unwrap();
    assert!(status.success(), "{}\n{errors}", said.join("\n"));
    assert_eq!(said.last().unwrap(), "all passed", "{errors}");

    // The library used batches and subscriptions.
    let metrics = page(&metrics, "/metrics");
    let count = |name: &str| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.and_then(|count| count.parse::<u64>().ok()).unwrap_or_else(|| panic!("{name}"))
    };
    assert!(count("warpline_rpc_batches_total") > 2);
    assert!(count("warpline_rpc_batch_calls_sum") > 200);
    let batches = count("warpline_rpc_batch_calls_count");
    assert_eq!(count(r#"warpline_rpc_batch_calls_bucket{le="1000"}"#), batches);
    let subscribed = r#"warpline_rpc_calls_total{method="eth_subscribe",outcome="ok"}"#;
    assert!(count(subscribed) > 1, "{metrics}");
    assert_eq!(count("warpline_head_block"), 54);
}

#[test]
#[ignore = "needs ethers and shared data"]
fn ethers_works() {
    run_script("ethers.mjs", "ethers");
}

#[test]
#[ignore = "needs viem and shared data"]
fn viem_works() {
    run_script("viem.mjs", "viem");
}

#[test]
fn the_documentation_names_the_tested_versions() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |path| fs::read_to_string(repository.join(path)).unwrap();
    let package: Value = serde_json::from_str(&read("dev/tools/package.json")).unwrap();
    let tools = package["dependencies"].as_object().unwrap();
    assert_eq!(tools.len(), 20);
    let pages = [
        "docs/node/load.md",
        "docs/node/running.md",
        "docs/shop/api.md",
        "docs/shop/vouchers.md",
        "docs/shop/paywall.md",
    ];
    let documentation = pages.map(read).concat();
    for (name, version) in tools {
        let tool = name.rsplit('/').next().unwrap();
        let named = format!("{tool} {}", version.as_str().unwrap());
        assert!(documentation.contains(&named), "{named} is in no page");
    }
}

/// cast with a node that has the whole chain.
struct Cast {
    program: PathBuf,
    home: TempDir,
    node: Node,
    ws: String,
}

impl Cast {
    fn start() -> Self {
        let (program, folder) = (foundry("cast"), rpc_compat());
        let data = initialised(&folder);
        run(data.path(), &["import", folder.join("chain.rlp").to_str().unwrap()]);
        let arguments = ["--ws", "--ws.port", "0", "--http.api", APIS, "--ws.api", APIS];
        let mut node = Node::start(data.path(), &arguments);
        let ws = node.announced("ws: ");
        Self { program, home: data, node, ws }
    }

    /// Its standard output, or its standard error if it fails.
    fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(&self.program);
        // Ignore the user's configuration, cache and proxy.
        command
            .env_clear()
            .env("HOME", self.home.path())
            .env("ETH_RPC_URL", format!("http://{}", self.node.http));
        let output = command.args(arguments).output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap().trim().to_owned();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    fn prints(&self, arguments: &[&str]) -> String {
        self.run(arguments).unwrap_or_else(|error| panic!("{arguments:?}: {error}"))
    }

    /// Checks the exact output of each command.
    fn expect(&self, cases: &[(&[&str], &str)]) {
        for (arguments, expected) in cases {
            assert_eq!(self.prints(arguments), *expected, "{arguments:?}");
        }
    }

    /// Checks that the output of each command contains these parts.
    fn expect_among(&self, cases: &[(&[&str], &[&str])]) {
        for (arguments, parts) in cases {
            let printed = self.prints(arguments);
            for part in *parts {
                assert!(printed.contains(part), "{arguments:?}: {printed}");
            }
        }
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let printed = self.prints(arguments);
        serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{error}: {printed}"))
    }
}

#[test]
#[ignore = "needs cast and shared data"]
fn cast_reads_blocks_and_state() {
    let cast = Cast::start();
    let head = "0xd226371d0b1551adb03fb52b71f08e3e11247fe9b1af994768af8cdaa8e7dcd7";
    let slot = |value: &str| format!("0x{value:0>64}");
    cast.expect(&[
        (&["chain-id"], "3503995874084926"),
        (&["block-number"], "54"),
        (&["block-number", "finalized"], "54"),
        (&["block-number", "--rpc-url", &cast.ws], "54"),
        (&["block", "latest", "-f", "hash"], head),
        (&["block", head, "-f", "number"], "54"),
        (&["block", "earliest", "-f", "number"], "0"),
        (&["find-block", "100"], "10"),
        (&["base-fee", "30"], "670476525"),
        (&["gas-price"], "27399063"),
        (&["balance", RICH], "1000000000000000000000000100000000003"),
        (&["balance", SENDER, "--block", "3"], "999999999999999999999999999908066432"),
        (&["nonce", SENDER, "--block", "10"], "89"),
        (
            &["code", COUNTER],
            "0x3680600080376000206000548082558060010160005560005263656d697460206000a2",
        ),
        (&["code", ENV, "--block", "0"], "0x"),
        (&["codesize", COUNTER], "35"),
        (&["storage", COUNTER, "0"], &slot("38")),
        (&["storage", COUNTER, COUNTED_SLOT, "--block", "26"], &slot("0")),
        (&["storage", COUNTER, COUNTED_SLOT, "--block", "27"], &slot("13")),
        (&["receipt", COUNTED, "gasUsed"], "51868"),
        (&["tx", COUNTED, "nonce"], "144"),
        (&["implementation", COUNTER], "0x0000000000000000000000000000000000000000"),
    ]);
    cast.expect_among(&[
        (&["client"], &["warpline/v"]),
        (&["receipt", COUNTED], &["1 (success)", "blockNumber          27"]),
        (&["tx-pool", "status"], &[r#""pending": "0x0""#]),
        (&["rpc", "eth_feeHistory", "0x5", "latest", "[10,50]"], &[r#""oldestBlock":"0x32""#]),
    ]);
    let logs = cast.json(&[
        "logs",
        "--json",
        "--from-block",
        "1",
        "--address",
        COUNTER,
        EMIT,
        COUNTED_SLOT,
    ]);
    assert_eq!(logs.as_array().unwrap().len(), 1, "{logs}");
    assert_eq!(logs[0]["transactionHash"], COUNTED);

    // cast encodes the transaction from its JSON. The hash shows that no field is missing.
    for transaction in [COUNTED, CREATES, DELEGATES] {
        let raw = hex::decode(cast.prints(&["tx", transaction, "--raw"])).unwrap();
        assert_eq!(keccak256(raw).to_string(), transaction);
    }
    for number in ["0", "9", "27", "36", "40", "42", "45", "54"] {
        let raw = hex::decode(cast.prints(&["block", number, "--raw"])).unwrap();
        assert_eq!(keccak256(raw).to_string(), cast.prints(&["block", number, "-f", "hash"]));
    }
    let proof = cast.json(&["proof", COUNTER, "0x0"]);
    assert_eq!(proof["storageProof"][0]["value"], "0x38");
    assert_eq!(proof["storageHash"], cast.prints(&["storage-root", COUNTER]));
}

#[test]
#[ignore = "needs cast and shared data"]
fn cast_calls_and_traces() {
    let cast = Cast::start();
    let env = "env()(uint256,uint256,address,uint256,uint256,address,uint256)";
    for (block, fee) in [("54", "27399063 [2.739e7]"), ("30", "670476525 [6.704e8]")] {
        // A call without a gas price would see a base fee of zero.
        let to = ["call", ENV, env, "--block", block, "--from", RICH];
        let printed = cast.prints(&[&to[..], &["--value", "23", "--gas-price", "1gwei"]].concat());
        let lines: Vec<_> = printed.lines().collect();
        assert_eq!(lines[..2], [block, "3503995874084926 [3.503e15]"], "{printed}");
        assert_eq!((lines[3], lines[6]), (fee, "23"), "{printed}");
        assert_eq!(lines[5].to_lowercase(), RICH, "{printed}");
    }
    // This code returns slot 0.
    let code = format!("{COUNTER}:0x60005460005260206000f3");
    let state = format!("{COUNTER}:0:0x2a");
    let overridden =
        ["call", COUNTER, "0x", "--override-code", &code, "--override-state-diff", &state];
    assert_eq!(cast.prints(&overridden), format!("0x{:0>64}", "2a"));

    cast.expect(&[(&["estimate", COUNTER, "0x010203"], "50013")]);
    cast.expect_among(&[
        (
            &["access-list", COUNTER, "0x010203", "--from", RICH],
            &["gas used: 51724", "access list:"],
        ),
        // cast executes these transactions itself, with state from the node.
        (&["run", COUNTED], &["Gas used: 51868", COUNTED_SLOT, "successfully"]),
        (&["run", CREATES], &["Gas used: 63351", "new <unknown>@0x9344b071"]),
        (&["run", DELEGATES, "--evm-version", "prague"], &["Gas used: 36800", "successfully"]),
        (&["call", ENV, "--trace"], &["[Return]", "successfully"]),
    ]);
    let trace =
        cast.json(&["rpc", "debug_traceTransaction", COUNTED, r#"{"tracer":"callTracer"}"#]);
    assert_eq!((&trace["type"], &trace["to"]), (&"CALL".into(), &COUNTER.into()), "{trace}");
    assert_eq!(trace["gasUsed"], "0xca9c", "{trace}");
}

#[test]
#[ignore = "needs cast and shared data"]
fn cast_receives_errors() {
    let cast = Cast::start();
    let unknown = "0x00000000000000000000000000000000000000000000000000000000deadbeef";
    let cases: [(&[&str], &str); 8] = [
        (&["call", REVERTS, "0x01"], "error code 3: execution reverted: user error"),
        (&["estimate", REVERTS, "0x01"], "error code 3: execution reverted: user error"),
        (&["call", REVERTS, "0x00"], "error code 3: execution reverted: assert(false)"),
        (&["call", ENV, "0x", "--block", "10"], "invalid opcode"),
        (&["publish", UNSENT], "this node makes no blocks"),
        (&["rpc", "eth_nonsense"], "error code -32601"),
        (&["block", "60"], "not found"),
        (&["tx", unknown], "tx not found"),
    ];
    for (arguments, reason) in cases {
        let said = cast.run(arguments).unwrap_err();
        assert!(said.contains(reason), "{arguments:?}: {said}");
    }
}
