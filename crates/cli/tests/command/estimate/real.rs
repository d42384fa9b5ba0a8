//! Compares estimates of real blocks with the engine.

use std::{env, fs, process::Command};

use alloy_consensus::{Transaction as _, TxReceipt as _};
use alloy_primitives::{Address, B256, Bytes, U64, U256};
use serde_json::{Value, json};
use warpline_calls::{InspectOptions, trace_block_with};
use warpline_engine::{Engine, EngineConfig};
use warpline_primitives::{Account, StateSource};
use warpline_profile::gas_times;
use warpline_replay_command::family::{self, Family, Input, InputOf, of_any_family};
use warpline_savings::{ConflictRule, Dependencies, Timeline};
use warpline_testkit::shared_data;

use super::{estimate, node};
use crate::{inputs::folder, mock::Mock};

/// A witness lacks the codes that have not run, but the tracer lists them too.
struct AllCodes<'s, S>(&'s S);

impl<S: StateSource> StateSource for AllCodes<'_, S> {
    type Error = S::Error;

    fn account(&self, address: Address) -> Result<Option<Account>, S::Error> {
        self.0.account(address)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, S::Error> {
        self.0.storage(address, slot)
    }

    fn has_storage(&self, address: Address) -> Result<bool, S::Error> {
        self.0.has_storage(address)
    }

    fn code(&self, hash: B256) -> Result<Bytes, S::Error> {
        Ok(self.0.code(hash).unwrap_or(Bytes::from_static(&[0])))
    }

    fn block_hash(&self, number: u64) -> Result<B256, S::Error> {
        self.0.block_hash(number)
    }
}

/// A node with this block, the block's gas, and its speed-up in gas by the engine's dependencies.
fn serve<V: Family>(vm: &V, input: &InputOf<V>, has_inputs: bool) -> (Mock, [f64; 2])
where
    V::Receipt: alloy_consensus::TxReceipt,
{
    let (engine, block) =
        (Engine::new(vm.clone(), EngineConfig::with_threads(1)).unwrap(), &input.block);
    let (output, traces) = engine.trace(block, &input.parent).unwrap();
    let (gas, dependencies) = (
        gas_times(&traces),
        Dependencies::new(&traces, block.header.beneficiary, ConflictRule::CreditsCommute),
    );
    let timeline = Timeline::new(&gas, &dependencies);
    let answers = [false, true].map(|is_diff| {
        let tracing = json!({"tracer": "prestateTracer", "tracerConfig": {"diffMode": is_diff, "disableCode": is_diff || !has_inputs}});
        let (tracing, result) = (serde_json::from_value(tracing).unwrap(), |_, trace| json!({"result": json!(trace)}));
        trace_block_with(&engine, block, &AllCodes(&input.parent), &tracing, InspectOptions::default(), result).unwrap().into()
    });
    let sent = block.transactions.iter().zip(&traces).map(|(tx, trace)| {
        json!({
            "from": tx.signer(), "to": tx.to(), "input": has_inputs.then(|| tx.input()), "value": tx.value(), "gas": U64::from(tx.gas_limit()),
            "accessList": tx.access_list(), "authorizationList": tx.authorization_list(),
            "gasUsed": U64::from(trace.gas_used), "status": U64::from(output.receipts[trace.index].status()),
        })
    });
    let chain_id = block.transactions.iter().find_map(|it| it.chain_id()).unwrap_or(1);
    let node = node(chain_id, json!(block.header), sent.collect(), Some(answers));
    (node, [timeline.total().as_secs_f64(), timeline.speedup(timeline.in_order(8).makespan)])
}

/// The speed-up of all blocks, from the length and the speed-up of each.
fn total(blocks: impl Iterator<Item = [f64; 2]> + Clone) -> f64 {
    blocks.clone().map(|it| it[0]).sum::<f64>() / blocks.map(|it| it[0] / it[1]).sum::<f64>()
}

#[test]
#[ignore = "needs shared data"]
fn the_estimate_is_near_the_engine_on_real_blocks() {
    for name in ["blocks/mainnet", "findings/chains/data/op"] {
        let (mut all, mut counts) = (Vec::new(), [0, 0]);
        for input in family::inputs(&[shared_data(name)], None) {
            let Input::Block(block) = input.unwrap() else { continue };
            let served = of_any_family!(&block, |vm, input| (input.block.transactions.len() > 1)
                .then(|| serve(vm, input, true)));
            let Some((node, [gas, engine])) = served else { continue };
            let found = estimate(&node.url, "latest");
            counts
                .iter_mut()
                .zip(["timed", "weighted"])
                .for_each(|(sum, it)| *sum += found[it].as_u64().unwrap());
            all.push([gas, engine, found["speedups"]["8"].as_f64().unwrap()]);
        }
        let far = all
            .iter()
            .filter(|[_, engine, estimate]| (estimate / engine - 1.0).abs() > 0.1)
            .count();
        let [engine, estimate] = [1, 2].map(|at| total(all.iter().map(|it| [it[0], it[at]])));
        println!(
            "{name}: {} blocks, engine {engine:.3}x, estimate {estimate:.3}x, {far} beyond 10 %, timed and weighted {counts:?}",
            all.len()
        );
        assert!(
            all.len() >= 20 && far * 20 <= all.len() && (estimate / engine - 1.0).abs() <= 0.03
        );
        assert!(counts[0] >= 19 * counts[1]);
    }
}

/// Also prints the error against measured time. For that, `WARPLINE` must name a release build.
#[test]
#[ignore = "needs shared data"]
fn the_estimate_times_the_reserved_blocks() {
    let report = |options: &[&str]| {
        let (folder, program) = (
            folder(&[]),
            env::var("WARPLINE").unwrap_or(env!("CARGO_BIN_EXE_warpline").to_owned()),
        );
        assert!(
            Command::new(program)
                .current_dir(folder.path())
                .arg("report")
                .args(options)
                .output()
                .unwrap()
                .status
                .success()
        );
        serde_json::from_slice::<Value>(&fs::read(folder.path().join("report.json")).unwrap())
            .unwrap()
    };
    let mut all = Vec::new();
    for file in ["reserve/prestate", "reserve/witness"]
        .into_iter()
        .flat_map(|it| fs::read_dir(shared_data(it)).unwrap())
    {
        let path = [file.unwrap().path()];
        let Some(Ok(Input::Block(block))) = family::inputs(&path, None).next() else {
            panic!("{path:?}")
        };
        let [timed, weighted] = [true, false].map(|has_inputs| {
            let node = of_any_family!(&block, |vm, input| serve(vm, input, has_inputs)).0;
            report(&["--estimate", "--rpc", &node.url, "--blocks", "latest"])
        });
        assert!(
            timed["timed"].as_u64().unwrap() >= 9 * timed["weighted"].as_u64().unwrap(),
            "{path:?}"
        );
        let measured = report(&["--threads", "1", path[0].to_str().unwrap()]);
        all.extend(
            (measured["busy"] == false)
                .then(|| [measured, timed, weighted].map(|it| it["answer"].clone())),
        );
    }
    let number = |it: &Value| it.as_f64().unwrap();
    for figure in ["speedup", "in_order"] {
        for (at, name) in ["measured", "timed", "weighted"].into_iter().enumerate() {
            let total = total(
                all.iter().map(|it| [&it[at]["before"]["block_ms"], &it[at][figure]].map(number)),
            );
            let near = all
                .iter()
                .filter(|it| (number(&it[at][figure]) / number(&it[0][figure]) - 1.0).abs() <= 0.15)
                .count();
            let held = all
                .iter()
                .filter(|it| {
                    [&it[at]["range"][0], &it[0][figure], &it[at]["range"][1]]
                        .map(number)
                        .is_sorted()
                })
                .count();
            let ms: f64 = all.iter().map(|it| number(&it[at]["before"]["block_ms"])).sum();
            let [low, high] =
                [0, 1].map(|end| {
                    self::total(all.iter().map(|it| {
                        [&it[at]["before"]["block_ms"], &it[at]["range"][end]].map(number)
                    }))
                });
            println!(
                "{figure}, {name}: {ms:.0} ms, {total:.2}x ({low:.2}x to {high:.2}x); of {} blocks, {near} within 15 %, {held} in range",
                all.len()
            );
        }
    }
}
