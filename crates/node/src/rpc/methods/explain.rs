//! Explains how a block runs on several cores, and what transactions do. The page of a development
//! node shows the answers.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    time::{Duration, Instant},
};

use alloy_dyn_abi::{DynSolType, DynSolValue};
use alloy_eips::BlockId;
use alloy_primitives::{Address, B256, Bytes, keccak256};
use alloy_rpc_types_eth::TransactionRequest;
use serde::{Deserialize, Serialize};
use warpline_calls::{CallEnd, CallError, CallOptions, Called};
use warpline_engine::{ActivityLog, ExecuteOptions, Function, Strategy};
use warpline_primitives::StateSource as _;
use warpline_savings::{
    BalanceRule, Cause, Conflict, Dependencies, Names, Place, Timeline, conflicts,
};

use super::{
    Registry, RpcError,
    args::Json,
    calls,
    context::Call,
    execution::{CallContext, Parent, block_with_parent},
};
use crate::{ChainState, fork::Expected};

/// The number of cores that the speed-ups assume. With two cores, most conflicts would cost nothing.
const CORES: usize = 8;
/// Conflicts in an answer, at most.
const MAX_CONFLICTS: usize = 5;
/// Runs per strategy. The answer has the median time.
const ROUNDS: usize = 3;
/// Gas limit for a call of `name()`.
const GAS_FOR_NAME: u64 = 100_000;
/// Maximum length of a contract's name, in characters.
const MAX_NAME: usize = 40;

pub(super) fn register(methods: &mut Registry) {
    methods.heavy("warpline_explainBlock", explain).heavy("warpline_describe", describe);
}

/// How a block runs in parallel. Times are in milliseconds.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Explanation {
    number: u64,
    threads: usize,
    /// The time of all transactions, one after the other.
    sequential_ms: f64,
    parallel_ms: f64,
    executions: Vec<Execution>,
    /// What each transaction waits for, if it depends on an earlier one.
    waits: Vec<Wait>,
    /// The number of cores that the speed-ups assume.
    cores: usize,
    speedup: f64,
    conflicts: Vec<Reason>,
}

/// One execution of a transaction.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Execution {
    worker: usize,
    transaction: usize,
    start_ms: f64,
    end_ms: f64,
    /// Whether the transaction had to run again.
    is_wasted: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Wait {
    transaction: usize,
    on: usize,
    place: String,
    function: Option<String>,
}

/// A part of the state over which transactions conflict.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Reason {
    place: String,
    address: Address,
    /// The functions that read the place.
    functions: Vec<String>,
    transactions: usize,
    /// The speed-up if the conflict did not exist.
    speedup_without: f64,
}

fn ms(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e6).round() / 1e3
}

/// Executes a block again, and explains what limits its speed.
fn explain(call: &Call, (id,): (BlockId,)) -> Result<Explanation, RpcError> {
    let (block, Parent { state, engine }) = block_with_parent(call, id)?;
    let state = state.expecting(|| Expected::block(&block, engine.vm().spec()));
    let failed = |error| RpcError::of_call(CallError::Execution(error), call.deadline);
    // Also reads the state, so that the next executions find it in memory.
    let (_, traces) = crate::rollup::trace(&engine, &block, &state).map_err(failed)?;
    let (mut one_by_one, mut at_once) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        call.deadline.check()?;
        let start = Instant::now();
        crate::rollup::execute(&engine, &block, &state, Strategy::Sequential).map_err(failed)?;
        one_by_one.push(start.elapsed());
        let log = ActivityLog::default();
        let options = ExecuteOptions::from(Strategy::Parallel(engine.threads())).logged_to(&log);
        let start = Instant::now();
        crate::rollup::execute(&engine, &block, &state, options).map_err(failed)?;
        at_once.push((start.elapsed(), log.into_activities()));
    }
    one_by_one.sort();
    at_once.sort_by_key(|(took, _)| *took);
    let sequential = one_by_one[ROUNDS / 2];
    let (parallel, activities) = at_once.swap_remove(ROUNDS / 2);
    let first = activities.iter().map(|it| it.start).min().unwrap_or_default();
    let executions = activities.iter().map(|it| Execution {
        worker: it.worker,
        transaction: it.transaction,
        start_ms: ms(it.start - first),
        end_ms: ms(it.end - first),
        is_wasted: !it.counts,
    });

    let times: Vec<_> = traces.iter().map(|trace| trace.took).collect();
    let beneficiary = block.header.beneficiary;
    let dependencies = Dependencies::new(&traces, beneficiary, BalanceRule::CreditsCommute);
    let timeline = Timeline::new(&times, &dependencies);
    let total: Duration = times.iter().sum();
    let speedup = |makespan: Duration| match makespan.is_zero() {
        true => 1.0,
        false => (100.0 * total.as_secs_f64() / makespan.as_secs_f64()).round() / 100.0,
    };
    let makespan = timeline.in_order(CORES).makespan;
    let mut found = conflicts(&traces, &timeline, CORES);
    found.retain(|conflict| matches!(conflict.cause, Cause::Place(_)));
    found.sort_by_key(|conflict| (conflict.makespan, Reverse(conflict.time)));
    // Removing any other conflict saves less than 2 %.
    let is_relevant = |it: &Conflict| it.makespan.as_secs_f64() < 0.98 * makespan.as_secs_f64();
    let relevant = found.iter().take_while(|conflict| is_relevant(conflict)).count();
    found.truncate(relevant.clamp(1, MAX_CONFLICTS));

    let mut names = Known::new(call, state.clone());
    let mut waits = Vec::new();
    for transaction in 0..dependencies.len() {
        if let Some(need) = dependencies.needs(transaction).last() {
            let function = need.at.function;
            let place = names.place(need.place)?;
            let function = function.map(|it| names.function(it)).transpose()?;
            waits.push(Wait { transaction, on: need.on, place, function });
        }
    }
    let mut reasons = Vec::new();
    for Conflict { cause, transactions, makespan, .. } in found {
        let Cause::Place(place) = cause else { continue };
        let readers = dependencies.iter().filter(|(_, need)| need.place == place);
        let readers: BTreeSet<_> = readers.filter_map(|(_, need)| need.at.function).collect();
        let functions =
            readers.into_iter().map(|it| names.function(it)).collect::<Result<_, _>>()?;
        reasons.push(Reason {
            place: names.place(place)?,
            address: place.account(),
            functions,
            transactions,
            speedup_without: speedup(makespan),
        });
    }
    Ok(Explanation {
        number: block.header.number,
        threads: engine.threads(),
        sequential_ms: ms(sequential),
        parallel_ms: ms(parallel),
        executions: executions.collect(),
        waits,
        cores: CORES,
        speedup: speedup(makespan),
        conflicts: reasons,
    })
}

/// Finds the names of contracts.
struct Known<'c> {
    call: &'c Call,
    names: Names,
    state: ChainState,
    asked: BTreeSet<Address>,
}

impl<'c> Known<'c> {
    fn new(call: &'c Call, state: ChainState) -> Self {
        let abis = &call.context().abis;
        let mut names = Names::default();
        abis.functions().for_each(|signature| names.name_function(&signature));
        Self { call, names, state, asked: BTreeSet::new() }
    }

    fn learn(&mut self, address: Address) -> Result<(), RpcError> {
        if !self.asked.insert(address) {
            return Ok(());
        }
        if let Some(name) = name_of(self.call, &self.state, address)? {
            self.names.name_contract(address, name);
        }
        Ok(())
    }

    fn place(&mut self, place: Place) -> Result<String, RpcError> {
        self.learn(place.account())?;
        Ok(self.names.place(place))
    }

    fn function(&mut self, function: Function) -> Result<String, RpcError> {
        self.learn(function.contract)?;
        Ok(self.names.function(function))
    }
}

/// Returns the name of a contract: that of its artefact, or what its function `name()` returns.
fn name_of(call: &Call, state: &ChainState, address: Address) -> Result<Option<String>, RpcError> {
    let account = state.account(address)?.filter(|account| account.has_code());
    let Some(account) = account else { return Ok(None) };
    let code = state.code(account.code_hash)?;
    if let Some(name) = call.context().abis.contract(&code) {
        return Ok(Some(name.to_owned()));
    }
    let selector = &keccak256("name()")[..4];
    if !code.windows(4).any(|bytes| bytes == selector) {
        return Ok(None);
    }
    let context = CallContext::after(call, None)?;
    let request = TransactionRequest::default().to(address).input(selector.to_vec().into());
    let options = calls::options(call, call.deadline, None, None);
    let options = CallOptions { gas_cap: GAS_FOR_NAME, ..options };
    let state = context.state.expecting(|| Expected::call(&request, None));
    let called = warpline_calls::call(&context.engine, &context.header, &state, &request, options);
    let Ok(Called { end: CallEnd::Success { output, .. }, .. }) = called else { return Ok(None) };
    let name = DynSolType::String.abi_decode(&output).ok();
    let name = name.as_ref().and_then(DynSolValue::as_str).unwrap_or_default();
    let name: String = name.chars().filter(|it| !it.is_control()).take(MAX_NAME).collect();
    Ok((!name.trim().is_empty()).then_some(name))
}

/// An item that `warpline_describe` puts into words.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", untagged)]
enum Item {
    Event { topics: Vec<B256>, data: Bytes },
    Error { error: Bytes },
    Call { input: Bytes, output: Option<Bytes> },
    Contract { address: Address },
}

/// Describes calls, events, errors and contracts. `null` stands for those that no ABI describes.
fn describe(
    call: &Call,
    (Json(items),): (Json<Vec<Item>>,),
) -> Result<Vec<Option<String>>, RpcError> {
    let abis = &call.context().abis;
    let view = call.view();
    let contract = |item: &Item| match item {
        Item::Contract { address } => Some(*address),
        _ => None,
    };
    view.read_accounts(items.iter().filter_map(contract));
    let state = view.state();
    let describe = |item| {
        call.deadline.check()?;
        Ok(match item {
            Item::Event { topics, data } => abis.event(&topics, &data),
            Item::Error { error } => abis.error(&error),
            Item::Call { input, output: None } => abis.call(&input),
            Item::Call { input, output: Some(output) } => abis.output(&input, &output),
            Item::Contract { address } => name_of(call, &state, address)?,
        })
    };
    items.into_iter().map(describe).collect()
}
