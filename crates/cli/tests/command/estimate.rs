//! Reports from the traces of a node whose rules Warpline lacks.

mod real;
mod saved;

use std::{fs, process::Command};

use alloy_primitives::{Address, B256, U64};
use serde_json::{Value, json};
use warpline_testkit::shared_data;

use crate::{
    dev::{BOB, Dev},
    inputs::folder,
    mock::Mock,
    other_chains::outcome,
    profile::TWO_COUNTERS,
    served::Served,
};

fn estimate(url: &str, blocks: &str) -> Value {
    let folder = folder(&[]);
    let (status, text) = outcome(
        folder.path(),
        &format!("report --estimate --rpc {url} --blocks {blocks} -o page.html"),
    );
    assert!(status == 0 && text.contains("verified nothing"), "{text}");
    assert!(
        fs::read_to_string(folder.path().join("page.html")).unwrap().contains("verified nothing")
    );
    serde_json::from_slice(&fs::read(folder.path().join("page.json")).unwrap()).unwrap()
}

/// Mines a block of eight payments to one account, one of eight calls of a counter, and one of eight payments by one sender.
fn check_blocks(dev: &Dev) -> Value {
    let counter = format!("0x{}", "cc".repeat(20));
    dev.call("anvil_setCode", json!([counter, TWO_COUNTERS]));
    dev.call("evm_mine", json!([]));
    dev.call("evm_setAutomine", json!([false]));
    let accounts = dev.call("eth_accounts", json!([]));
    let (users, relayer) = (&accounts.as_array().unwrap()[2..], vec![accounts[0].clone(); 8]);
    for (users, to) in [(users, BOB), (users, &counter), (&relayer, BOB)] {
        for user in users {
            dev.call(
                "eth_sendTransaction",
                json!([{"from": user, "to": to, "value": "0x1", "gas": "0x20000"}]),
            );
        }
        dev.call("evm_mine", json!([]));
    }
    let found = estimate(&format!("http://{}", dev.address), "2..=4");
    assert_eq!(
        [0, 1, 2].map(|at| found["blocks"][at]["speedup"].clone()),
        [8.0, 1.0, 8.0],
        "{found}"
    );
    assert_eq!(json!([found["timed"], found["weighted"]]), json!([24, 0]));
    found
}

#[test]
fn an_estimate_finds_the_conflicts_and_keeps_its_interface() {
    let (report, mut interface) =
        (check_blocks(&Dev::start(&[])), warpline_testkit::Interface::default());
    interface.add_json(report["schema"].as_str().unwrap(), &report);
    interface.check("reports/estimate");
}

#[test]
fn a_survey_refuses_the_answers_of_another_history() {
    let (dev, folder) = (Dev::start(&[]), folder(&[]));
    let line = format!("survey --rpc http://{} --blocks 1 --ask parallel -o answers", dev.address);
    let before = dev.call("evm_snapshot", json!([]));
    dev.call("evm_mine", json!([]));
    assert_eq!([(); 2].map(|()| outcome(folder.path(), &line).0), [0, 0]);
    dev.call("evm_revert", json!([before]));
    dev.send(json!({"from": crate::dev::ALICE, "to": BOB, "value": "0x1"}));
    let (status, text) = outcome(folder.path(), &line);
    assert!(status == 2 && text.contains("another block 1"), "{text}");
}

#[test]
#[ignore = "needs anvil"]
fn the_traces_of_anvil_give_the_same_estimate() {
    let (dev, _output) = Dev::start_with_output(&mut Command::new(crate::tools::foundry("anvil")));
    check_blocks(&dev);
    let (status, text) =
        outcome(folder(&[]).path(), &format!("profile --rpc http://{} --blocks 3", dev.address));
    assert!(status == 0 && text.contains("1.0x"), "{text}");
}

/// A node with one block. Each of `transactions` also has the members of its receipt. It has `traces` without and with `diffMode`.
fn node(
    chain_id: u64,
    mut header: Value,
    mut transactions: Vec<Value>,
    traces: Option<[Value; 2]>,
) -> Mock {
    header["hash"] = json!(B256::ZERO);
    for (index, it) in transactions.iter_mut().enumerate() {
        let hash = json!(B256::left_padding_from(&index.to_be_bytes()));
        (it["hash"], it["transactionHash"], it["blockHash"]) =
            (hash.clone(), hash, json!(B256::ZERO));
    }
    Mock::start(Served::by(move |method, params| {
        Some(Ok(match method {
            "eth_chainId" => json!(U64::from(chain_id)),
            "eth_blockNumber" => header["number"].clone(),
            "eth_getBlockByNumber" => {
                let mut block = header.clone();
                block["transactions"] = transactions
                    .iter()
                    .map(|it| if params[1] == true { it } else { &it["hash"] })
                    .cloned()
                    .collect();
                block
            }
            "eth_getBlockReceipts" => json!(transactions),
            "debug_traceBlockByNumber" => {
                traces.as_ref()?[usize::from(params[1]["tracerConfig"]["diffMode"] == true)].clone()
            }
            _ => return None,
        }))
    }))
}

fn polygon(transactions: Vec<Value>, traces: Option<[Value; 2]>) -> Mock {
    node(137, json!({"number": "0x1", "timestamp": "0x1", "mixHash": "0x"}), transactions, traces)
}

#[test]
fn a_node_without_the_tracer_gets_advice() {
    let url = polygon(vec![json!({"gasUsed": "0x5208"})], None).url;
    let (status, text) = outcome(folder(&[]).path(), &format!("report --rpc {url} --blocks 1"));
    assert!(status == 2 && text.contains("--http.api eth,debug"), "{text}");
}

#[test]
fn a_transaction_that_does_other_work_in_ethereum_gets_weights() {
    let slot = json!({BOB: {"storage": {"0x1": "0x1"}}});
    for (code, gas, status, post, timed) in [
        ("0x00", 21_000, "0x1", json!({}), 1),
        ("0x00", 21_000, "0x0", json!({}), 0),
        ("0x00", 90_000, "0x1", json!({}), 0),
        ("0x00", 21_000, "0x1", slot, 0),
        ("0xef", 21_000, "0x1", json!({}), 0),
    ] {
        let sent = json!({"from": Address::ZERO, "to": BOB, "input": "0x", "gas": "0x20000", "gasUsed": U64::from(gas), "status": status});
        let traces =
            [json!({BOB: {"code": code, "balance": "0x-1"}}), json!({"pre": {}, "post": post})]
                .map(|it| json!([{"result": it}]));
        let found = estimate(&polygon(vec![sent], Some(traces)).url, "1");
        assert_eq!(
            json!([found["timed"], found["weighted"]]),
            json!([timed, 1 - timed]),
            "{code} {gas} {status}"
        );
    }
}

#[test]
#[ignore = "needs shared data"]
fn the_recorded_answers_of_avalanche_give_a_report() {
    let file = fs::File::open(shared_data("review/chains/data/avalanche/genesis-and-rpc.json.gz"))
        .unwrap();
    let recorded: Value =
        serde_json::from_reader(std::io::BufReader::new(flate2::read::GzDecoder::new(file)))
            .unwrap();
    let node = Mock::start(Served::by(move |method, params| {
        let key = |it: &Value| {
            (it[0].clone(), it[1]["tracer"].clone(), it[1]["tracerConfig"]["diffMode"] == true)
        };
        let find = |method: &str| {
            recorded["rpcCalls"]
                .as_array()?
                .iter()
                .find(|it| it["method"] == method && key(&it["params"]) == key(params))?
                .get("result")
        };
        Some(Ok(match method {
            "eth_chainId" => json!("0xa86a"),
            "eth_blockNumber" => json!("0x15"),
            // The recording has no blocks.
            "eth_getBlockByNumber" => {
                let receipts = find("eth_getBlockReceipts")?.as_array()?;
                let hash = receipts.first().map_or(json!(B256::ZERO), |it| it["blockHash"].clone());
                json!({"number": params[0], "hash": hash, "timestamp": "0x1", "transactions": Vec::from_iter(receipts.iter().map(|it| &it["transactionHash"]))})
            }
            _ => find(method)?.clone(),
        }))
    }));
    let found = estimate(&node.url, "1..=21");
    assert_eq!(
        found["blocks"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["transactions"].as_u64().unwrap())
            .sum::<u64>(),
        27
    );
}
