//! Reports from the traces of a node whose rules Warpline lacks.

use std::{fs, process::Command};

use alloy_primitives::{Address, B256, U64};
use serde_json::{Value, json};
use warpline_calls::{InspectOptions, trace_block_of};
use warpline_engine::{Engine, EngineConfig};
use warpline_profile::gas_times;
use warpline_replay_command::family::{self, Family, Input, InputOf, of_any_family};
use warpline_savings::{BalanceRule, Dependencies, Timeline};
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

/// A node of Polygon with one block, whose transactions have this gas and these senders. It has `traces` without and with `diffMode`.
fn node(miner: Value, gas: Vec<(u64, Address)>, traces: Option<[Value; 2]>) -> Mock {
    let hashes: Vec<_> =
        (0..gas.len()).map(|it| B256::left_padding_from(&it.to_be_bytes())).collect();
    Mock::start(Served::by(move |method, params| {
        let receipt = |(hash, (gas, from)): (&B256, &(u64, Address))| json!({"transactionHash": hash, "from": from, "blockHash": B256::ZERO, "gasUsed": U64::from(*gas)});
        Some(Ok(match method {
            "eth_chainId" => json!("0x89"),
            "eth_blockNumber" => json!("0x1"),
            "eth_getBlockByNumber" => {
                json!({"number": "0x1", "hash": B256::ZERO, "timestamp": "0x1", "miner": miner, "transactions": hashes})
            }
            "eth_getBlockReceipts" => hashes.iter().zip(&gas).map(receipt).collect(),
            "debug_traceBlockByNumber" => {
                traces.as_ref()?[usize::from(params[1]["tracerConfig"]["diffMode"] == true)].clone()
            }
            _ => return None,
        }))
    }))
}

#[test]
fn a_node_without_the_tracer_gets_advice() {
    let url = node(json!(BOB), vec![(21_000, Address::ZERO)], None).url;
    let (status, text) = outcome(folder(&[]).path(), &format!("report --rpc {url} --blocks 1"));
    assert!(status == 2 && text.contains("--http.api eth,debug"), "{text}");
}

/// The gas of a block, and its speed-ups by the engine and by the estimate.
fn compare<V: Family>(vm: &V, input: &InputOf<V>) -> [f64; 3] {
    let (engine, miner) = (
        Engine::new(vm.clone(), EngineConfig::with_threads(1)).unwrap(),
        input.block.header.beneficiary,
    );
    let (_, traces) = engine.trace(&input.block, &input.parent).unwrap();
    let (gas, dependencies) =
        (gas_times(&traces), Dependencies::new(&traces, miner, BalanceRule::CreditsCommute));
    let timeline = Timeline::new(&gas, &dependencies);
    let answers = [false, true].map(|is_diff| {
        let tracing = serde_json::from_value(json!({"tracer": "prestateTracer", "tracerConfig": {"diffMode": is_diff, "disableCode": true}})).unwrap();
        let result = |_, trace| json!({"result": json!(trace)["result"]});
        trace_block_of(&engine, &input.block, &input.parent, &tracing, InspectOptions::default(), result).unwrap().into()
    });
    let found = estimate(
        &node(
            json!(miner),
            traces
                .iter()
                .map(|it| (it.gas_used, input.block.transactions[it.index].signer()))
                .collect(),
            Some(answers),
        )
        .url,
        "1",
    );
    [
        timeline.total().as_secs_f64(),
        timeline.speedup(timeline.in_order(8).makespan),
        found["speedups"]["8"].as_f64().unwrap(),
    ]
}

#[test]
#[ignore = "needs shared data"]
fn the_estimate_is_near_the_engine_on_real_blocks() {
    for name in ["blocks/mainnet", "findings/chains/data/op"] {
        let mut all = Vec::new();
        for input in family::inputs(&[shared_data(name)], None) {
            let Input::Block(block) = input.unwrap() else { continue };
            all.extend(of_any_family!(&block, |vm, input| (input.block.transactions.len() > 1)
                .then(|| compare(vm, input))));
        }
        let far: Vec<_> = all
            .iter()
            .filter(|[_, engine, estimate]| (estimate / engine - 1.0).abs() > 0.1)
            .collect();
        let total = |at: usize| {
            all.iter().map(|it| it[0]).sum::<f64>()
                / all.iter().map(|it| it[0] / it[at]).sum::<f64>()
        };
        println!(
            "{name}: {} blocks, engine {:.3}x, estimate {:.3}x, beyond 10 %: {far:.2?}",
            all.len(),
            total(1),
            total(2)
        );
        assert!(
            all.len() >= 20
                && far.len() * 20 <= all.len()
                && (total(2) / total(1) - 1.0).abs() <= 0.03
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
