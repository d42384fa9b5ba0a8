//! The tracers that a request names: one, or several with `muxTracer`.
//!
//! revm-inspectors records the frames and steps. This module corrects its output where Geth's differs,
//! as known from Geth's sources and answers.

use std::{collections::BTreeMap, mem};

use alloy_primitives::{Address, Log, U256, map::HashSet};
use alloy_rpc_types_trace::{
    geth::{
        CallConfig, CallFrame, FlatCallConfig, GethDebugBuiltInTracerType as BuiltIn,
        GethDebugTracerConfig, GethDebugTracerType, GethDebugTracingOptions, GethTrace,
        PreStateConfig, StructLog,
    },
    parity::{TraceResults, TraceType},
};
use revm::{
    Inspector,
    context::{BlockEnv, ContextTr, TxEnv, result::ResultAndState},
    handler::FrameResult,
    inspector::JournalExt,
    interpreter::{
        CallInputs, CallOutcome, CreateInputs, CreateOutcome, FrameInput, InstructionResult,
        Interpreter,
    },
};
use revm_inspectors::tracing::{
    DebugInspector, DebugInspectorError, TracingInspector, TracingInspectorConfig, types::CallTrace,
};
use serde::{Deserialize as _, Serialize};
use warpline_engine::{Inspection, ReadFailed};

use super::{
    StateBefore,
    erc7562::{self, Accesses},
    error::BadTracer,
    flat::{FlatPlace, FlatTrace},
    logs, prestate,
    words::Words,
};
use crate::evm::MovablePrecompiles;

/// The name of the tracer with the output of OpenEthereum's `trace_replayTransaction`.
const PARITY_TRACER: &str = "parityTracer";

/// The output of a tracer. It serialises as in Geth.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum TracerOutput {
    /// Of all other tracers.
    Geth(GethTrace),
    /// Of `flatCallTracer`.
    Flat(FlatTrace),
    /// Of `parityTracer`.
    Parity(Box<TraceResults>),
    /// Of `muxTracer`: the output of each tracer by its name.
    Mux(BTreeMap<&'static str, Self>),
}

/// The traced transaction.
#[derive(Debug)]
pub(super) struct Traced<'t> {
    pub(super) place: FlatPlace,
    pub(super) tx: &'t TxEnv,
    pub(super) block: &'t BlockEnv,
    pub(super) result: &'t ResultAndState,
    /// The precompiles of the block at their original addresses.
    pub(super) precompiles: &'t MovablePrecompiles,
}

/// All tracers of a transaction.
#[derive(Debug, Default)]
pub(super) struct Tracers {
    all: Vec<(&'static str, Tracer)>,
    is_mux: bool,
    /// `None` if no tracer lists frames.
    words: Option<Words>,
    /// Only for `erc7562Tracer`.
    accesses: Option<Box<Accesses>>,
    /// The number of the block's logs before this transaction.
    pub(super) earlier_logs: usize,
}

#[derive(Debug)]
struct Tracer {
    inspector: DebugInspector,
    kind: Kind,
}

/// The corrections that a tracer's output needs.
#[derive(Debug)]
enum Kind {
    Calls,
    FlatCalls(FlatCallConfig, OuterGas),
    Erc7562(erc7562::Config),
    PreState {
        config: PreStateConfig,
        includes_empty: bool,
    },
    /// The format of OpenEthereum's `trace_replayTransaction`, with these parts.
    Parity {
        types: HashSet<TraceType>,
        outer: OuterGas,
    },
    Other,
}

/// The gas of the outer frame in a list of frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OuterGas {
    /// That of the transaction, as in Geth's tracers.
    Transaction,
    /// Without the intrinsic gas and the refund, as in the namespace `trace` of reth and anvil.
    Execution,
}

impl OuterGas {
    fn of(config: &GethDebugTracerConfig) -> Self {
        if config.0["executionGas"] == true { Self::Execution } else { Self::Transaction }
    }
}

impl Tracers {
    /// The tracers that `tracing` names.
    pub(super) fn new(tracing: &GethDebugTracingOptions) -> Result<Self, BadTracer> {
        let name = tracing.tracer.as_ref().filter(|name| !name.as_str().is_empty());
        let config = tracing.tracer_config.clone();
        let (all, is_mux) = match name {
            Some(GethDebugTracerType::BuiltInTracer(BuiltIn::MuxTracer)) => {
                (several(config)?, true)
            }
            Some(name) => (vec![one(name, config)?], false),
            None => {
                let inspector = made(tracing.clone(), "")?;
                (vec![("", Tracer { inspector, kind: Kind::Other })], false)
            }
        };
        let has_frames = |(_, tracer): &(_, Tracer)| {
            matches!(tracer.kind, Kind::Calls | Kind::FlatCalls(..) | Kind::Erc7562(_))
        };
        let words = all.iter().any(has_frames).then(Words::default);
        let accesses = all.iter().find_map(|(_, tracer)| match &tracer.kind {
            Kind::Erc7562(config) => Some(Box::new(Accesses::new(config))),
            _ => None,
        });
        Ok(Self { all, is_mux, words, accesses, ..Self::default() })
    }

    /// What the tracers must see. Frames suffice for most of them: [`Words`] needs only the last step of each.
    pub(super) fn inspection(&self) -> Inspection {
        let needs_steps = |(_, tracer): &(_, Tracer)| match &tracer.inspector {
            DebugInspector::CallTracer(calls, _) => calls.config().record_steps,
            DebugInspector::FourByte(_)
            | DebugInspector::Noop(_)
            | DebugInspector::StateGasTracer(_) => false,
            _ => true,
        };
        if self.accesses.is_some() || self.all.iter().any(needs_steps) {
            Inspection::Instructions
        } else {
            Inspection::Effects
        }
    }

    fn has_part(&self, part: TraceType) -> bool {
        self.all
            .iter()
            .any(|(_, it)| matches!(&it.kind, Kind::Parity { types, .. } if types.contains(&part)))
    }

    /// Whether a tracer records each step for OpenEthereum's `vmTrace`.
    pub(super) fn has_vm_trace(&self) -> bool {
        self.has_part(TraceType::VmTrace)
    }

    /// Whether a tracer lists OpenEthereum's frames.
    pub(super) fn has_paths(&self) -> bool {
        self.has_part(TraceType::Trace)
    }

    /// The memory of the accesses, and of the writes to memory in a `vmTrace`.
    pub(super) fn recorded_bytes(&self) -> usize {
        let of_steps = self.all.iter().map(|(_, tracer)| match &tracer.inspector {
            DebugInspector::CallTracer(calls, _) if calls.config().record_steps => {
                calls.recorded_bytes()
            }
            _ => 0,
        });
        of_steps.chain(self.accesses.as_ref().map(|it| it.bytes)).sum()
    }

    /// The number of tracers.
    pub(super) const fn count(&self) -> usize {
        self.all.len()
    }

    /// The output. Call this once, after the transaction.
    pub(super) fn say(
        &mut self,
        traced: &Traced<'_>,
        before: &mut StateBefore<'_, '_>,
    ) -> Result<TracerOutput, ReadFailed> {
        let mut said = BTreeMap::new();
        for (name, tracer) in mem::take(&mut self.all) {
            let output = self.output(tracer, traced, before)?;
            if !self.is_mux {
                return Ok(output);
            }
            said.insert(name, output);
        }
        Ok(TracerOutput::Mux(said))
    }

    fn output(
        &mut self,
        tracer: Tracer,
        traced: &Traced<'_>,
        before: &mut StateBefore<'_, '_>,
    ) -> Result<TracerOutput, ReadFailed> {
        let Tracer { mut inspector, kind } = tracer;
        // The result replaces these figures by those of the transaction.
        let executed = root_of(&inspector).map(|it| [it.gas_limit, it.gas_used]);
        if let Kind::PreState { config, includes_empty } = kind {
            let frame = prestate::frame(config, includes_empty, &traced.result.state, before)?;
            return Ok(TracerOutput::Geth(frame.into()));
        }
        let Traced { place, tx, block, result, precompiles } = *traced;
        // If a transaction runs out of gas before its first frame (EIP-2780), this call also records that frame.
        let said = inspector.get_result(None, tx, block, result, before).map_err(|_| ReadFailed)?;
        Ok(match (kind, said, inspector) {
            (Kind::Parity { types, outer }, _, DebugInspector::CallTracer(mut calls, _)) => {
                if let Some([gas_limit, _]) = executed {
                    calls.set_transaction_gas_limit(gas_limit);
                }
                let mut traces = calls.into_parity_builder();
                if outer == OuterGas::Transaction {
                    traces.set_transaction_gas_used(result.result.tx_gas_used());
                }
                TracerOutput::Parity(
                    traces.into_trace_results_with_state(result, &types, &*before)?.into(),
                )
            }
            (kind, GethTrace::CallTracer(mut root), DebugInspector::CallTracer(calls, _)) => {
                self.correct(&mut root, &calls);
                match (kind, &mut self.accesses) {
                    (Kind::FlatCalls(config, outer), _) => {
                        if let Some(gas) = executed.filter(|_| outer == OuterGas::Execution) {
                            [root.gas, root.gas_used] = gas.map(U256::from);
                        }
                        let is_precompile = |address: &Address| precompiles.at(address).is_some();
                        TracerOutput::Flat(FlatTrace::new(root, config, place, is_precompile))
                    }
                    (Kind::Erc7562(_), Some(accesses)) => {
                        TracerOutput::Geth(accesses.finish(root).into())
                    }
                    _ => TracerOutput::Geth(root.into()),
                }
            }
            (_, GethTrace::Default(mut frame), _) => {
                frame.struct_logs.iter_mut().for_each(leave_out_nothing);
                TracerOutput::Geth(frame.into())
            }
            (_, said, _) => TracerOutput::Geth(said),
        })
    }

    fn correct(&self, root: &mut CallFrame, calls: &TracingInspector) {
        if let Some(words) = &self.words {
            words.correct(root);
        }
        if calls.config().record_logs {
            logs::renumber(root, calls.traces().nodes(), self.earlier_logs);
        }
    }

    fn begin_frame(&mut self) {
        self.words.iter_mut().for_each(Words::begin);
        self.accesses.iter_mut().for_each(|it| it.begin());
    }

    fn end_frame(&mut self, result: InstructionResult) {
        self.words.iter_mut().for_each(|it| it.end(result));
        self.accesses.iter_mut().for_each(|it| it.end());
    }

    fn inspectors(&mut self) -> impl Iterator<Item = &mut DebugInspector> {
        self.all.iter_mut().map(|(_, tracer)| &mut tracer.inspector)
    }
}

/// The tracers of a `muxTracer`.
fn several(config: GethDebugTracerConfig) -> Result<Vec<(&'static str, Tracer)>, BadTracer> {
    let bad = |_| BadTracer::Config { tracer: "muxTracer", takes: "names of tracers with theirs" };
    let config = config.into_mux_config().map_err(bad)?;
    let tracer = |(name, config): (GethDebugTracerType, Option<_>)| {
        one(&name, config.unwrap_or_default()).map_err(|bad| match bad {
            BadTracer::Unknown(name) => BadTracer::UnknownInMux(name),
            bad => bad,
        })
    };
    config.0.into_iter().map(tracer).collect()
}

/// A single tracer.
fn one(
    name: &GethDebugTracerType,
    config: GethDebugTracerConfig,
) -> Result<(&'static str, Tracer), BadTracer> {
    let GethDebugTracerType::BuiltInTracer(built_in) = name else {
        return match name.as_str() {
            PARITY_TRACER => Ok((PARITY_TRACER, parity(config)?)),
            name => Err(BadTracer::unknown(name)),
        };
    };
    let tracing = |built_in: BuiltIn, tracer_config| GethDebugTracingOptions {
        tracer: Some(built_in.into()),
        tracer_config,
        ..GethDebugTracingOptions::default()
    };
    let name = match built_in {
        BuiltIn::FourByteTracer => "4byteTracer",
        BuiltIn::CallTracer => "callTracer",
        BuiltIn::FlatCallTracer => "flatCallTracer",
        BuiltIn::PreStateTracer => "prestateTracer",
        BuiltIn::StateGasTracer => "stateGasTracer",
        BuiltIn::NoopTracer => "noopTracer",
        BuiltIn::Erc7562Tracer => "erc7562Tracer",
        BuiltIn::MuxTracer => return Err(BadTracer::MuxInMux),
    };
    let (tracing, kind) = match built_in {
        BuiltIn::FlatCallTracer => {
            let takes = "convertParityErrors and includePrecompiles";
            let bad = |_| BadTracer::Config { tracer: name, takes };
            let outer = OuterGas::of(&config);
            let config = config.into_flat_call_config().map_err(bad)?;
            let calls = tracing(BuiltIn::CallTracer, GethDebugTracerConfig::default());
            (calls, Kind::FlatCalls(config, outer))
        }
        BuiltIn::CallTracer => (tracing(*built_in, config), Kind::Calls),
        BuiltIn::PreStateTracer => {
            let is = |option: &str| config.0.get(option).and_then(|it| it.as_bool());
            let includes_empty = is("includeEmpty").unwrap_or_default();
            if includes_empty && is("diffMode").unwrap_or_default() {
                return Err(BadTracer::EmptyDiff);
            }
            let takes = "diffMode, disableCode, disableStorage and includeEmpty";
            let config = config
                .into_pre_state_config()
                .map_err(|_| BadTracer::Config { tracer: name, takes })?;
            (
                tracing(BuiltIn::NoopTracer, Default::default()),
                Kind::PreState { config, includes_empty },
            )
        }
        BuiltIn::Erc7562Tracer => {
            let bad = |_| BadTracer::Config { tracer: name, takes: "ignoredOpcodes and withLog" };
            let config =
                config.from_value::<Option<erc7562::Config>>().map_err(bad)?.unwrap_or_default();
            let calls = CallConfig { with_log: config.with_log, ..CallConfig::default() };
            (GethDebugTracingOptions::call_tracer(calls), Kind::Erc7562(config))
        }
        _ => (tracing(*built_in, config), Kind::Other),
    };
    Ok((name, Tracer { inspector: made(tracing, name)?, kind }))
}

fn parity(config: GethDebugTracerConfig) -> Result<Tracer, BadTracer> {
    let takes = "types, a list with trace, vmTrace and stateDiff";
    let bad = BadTracer::Config { tracer: PARITY_TRACER, takes };
    let types = HashSet::deserialize(&config.0["types"]).map_err(|_| bad)?;
    // Raw frames are those of anvil, which include calls of precompiles.
    let is_raw = config.0["rawFrames"] == true;
    let outer = if is_raw { OuterGas::Execution } else { OuterGas::of(&config) };
    let config =
        TracingInspectorConfig::from_parity_config(&types).set_exclude_precompile_calls(!is_raw);
    let inspector = DebugInspector::CallTracer(
        TracingInspector::new(config),
        CallConfig::default().only_top_call(),
    );
    Ok(Tracer { inspector, kind: Kind::Parity { types, outer } })
}

fn made(
    tracing: GethDebugTracingOptions,
    tracer: &'static str,
) -> Result<DebugInspector, BadTracer> {
    let takes = match tracer {
        "callTracer" => "onlyTopCall and withLog",
        _ => "an object",
    };
    DebugInspector::new(tracing).map_err(|error| match error {
        DebugInspectorError::InvalidTracerConfig => BadTracer::Config { tracer, takes },
        _ => BadTracer::unknown(tracer),
    })
}

/// The outer frame, if the inspector records frames and the transaction has started one.
fn root_of(inspector: &DebugInspector) -> Option<&CallTrace> {
    let DebugInspector::CallTracer(calls, _) = inspector else { return None };
    calls.traces().nodes().first().map(|it| &it.trace).filter(|it| it.status.is_some())
}

/// Removes empty fields that Geth omits.
fn leave_out_nothing(step: &mut StructLog) {
    step.memory.take_if(|memory| memory.is_empty());
    step.return_data.take_if(|data| data.is_empty());
    step.refund_counter.take_if(|refund| *refund == 0);
}

impl<CTX: ContextTr<Journal: JournalExt>> Inspector<CTX> for Tracers {
    fn initialize_interp(&mut self, interpreter: &mut Interpreter, context: &mut CTX) {
        for inspector in self.inspectors() {
            inspector.initialize_interp(interpreter, context);
        }
    }

    fn step(&mut self, interpreter: &mut Interpreter, context: &mut CTX) {
        if let Some(words) = &mut self.words {
            words.step(interpreter);
        }
        if let Some(accesses) = &mut self.accesses {
            accesses.step(interpreter, context);
        }
        for inspector in self.inspectors() {
            inspector.step(interpreter, context);
        }
    }

    fn step_end(&mut self, interpreter: &mut Interpreter, context: &mut CTX) {
        if let Some(words) = &mut self.words {
            words.step_end(interpreter);
        }
        if let Some(accesses) = &mut self.accesses {
            accesses.step_end(interpreter);
        }
        for inspector in self.inspectors() {
            inspector.step_end(interpreter, context);
        }
    }

    fn log(&mut self, context: &mut CTX, log: Log) {
        for inspector in self.inspectors() {
            inspector.log(context, log.clone());
        }
    }

    fn log_full(&mut self, interpreter: &mut Interpreter, context: &mut CTX, log: Log) {
        for inspector in self.inspectors() {
            inspector.log_full(interpreter, context, log.clone());
        }
    }

    // No tracer replaces the result of a frame.
    fn frame_start(&mut self, context: &mut CTX, input: &mut FrameInput) -> Option<FrameResult> {
        for inspector in self.inspectors() {
            let _ = inspector.frame_start(context, input);
        }
        None
    }

    fn frame_end(&mut self, context: &mut CTX, input: &FrameInput, result: &mut FrameResult) {
        for inspector in self.inspectors() {
            inspector.frame_end(context, input, result);
        }
    }

    fn call(&mut self, context: &mut CTX, inputs: &mut CallInputs) -> Option<CallOutcome> {
        self.begin_frame();
        for inspector in self.inspectors() {
            let _ = inspector.call(context, inputs);
        }
        None
    }

    fn call_end(&mut self, context: &mut CTX, inputs: &CallInputs, outcome: &mut CallOutcome) {
        self.end_frame(outcome.result.result);
        for inspector in self.inspectors() {
            inspector.call_end(context, inputs, outcome);
        }
    }

    fn create(&mut self, context: &mut CTX, inputs: &mut CreateInputs) -> Option<CreateOutcome> {
        self.begin_frame();
        for inspector in self.inspectors() {
            let _ = inspector.create(context, inputs);
        }
        None
    }

    fn create_end(
        &mut self,
        context: &mut CTX,
        inputs: &CreateInputs,
        outcome: &mut CreateOutcome,
    ) {
        self.end_frame(outcome.result.result);
        for inspector in self.inspectors() {
            inspector.create_end(context, inputs, outcome);
        }
    }

    fn selfdestruct(&mut self, contract: Address, target: Address, value: U256) {
        for inspector in self.inspectors() {
            // The method has no context to infer the implementation from.
            <DebugInspector as Inspector<CTX>>::selfdestruct(inspector, contract, target, value);
        }
    }
}
