//! `warpline trace`: traces the transactions of blocks, without a node.

use std::{
    io::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use alloy_consensus::transaction::TxHashRef as _;
use alloy_primitives::B256;
use alloy_rpc_types_trace::geth::{
    GethDebugTracerConfig, GethDebugTracerType, GethDebugTracingOptions,
};
use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use warpline_calls::{HeldTransaction, InspectOptions, TraceError};
use warpline_engine::{Engine, Ethereum};
use warpline_replay::{
    BlockInput, CompleteState, InputError, Ommers, Origin, ParentState, ParentStateError,
};
use warpline_replay_command::results;
use warpline_terminal::{BAD, Output, Styled, ensure_other, status};
use warpline_workloads::{SealedCase, default_chain};

use crate::shared::{
    block_chain::{ChainArgs, warn},
    family::{self, Family, Input, InputOf, of_any_family, proven},
    options::{ConditionArgs, EngineArgs},
};

/// The arguments of `trace`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline trace block.json.gz --tracer callTracer    all nested calls, one line of JSON for each block
  warpline trace blocks/ --tracer prestateTracer --tracer-config '{\"diffMode\":true}'
  warpline trace block.json.gz --tx 3                 every opcode of one transaction

Exit status: 0 all blocks traced, 1 a block cannot be executed, 2 unusable input or arguments.")]
pub(crate) struct TraceArgs {
    /// Files, directories and archives with blocks [default: six small generated blocks].
    #[arg(value_name = "INPUT")]
    inputs: Vec<PathBuf>,
    #[command(flatten)]
    chain: ChainArgs,
    #[command(flatten)]
    engine: EngineArgs,
    /// Geth's tracer: `callTracer`, `prestateTracer`, `4byteTracer`, `flatCallTracer`, `muxTracer`
    /// or `noopTracer`. Without: the opcodes, one by one.
    #[arg(long, value_name = "NAME")]
    tracer: Option<String>,
    /// How the tracer is set, as JSON: `{"onlyTopCall": true}`.
    #[arg(long, value_name = "JSON", requires = "tracer")]
    tracer_config: Option<String>,
    /// Only the transaction with this hash, or this index in each block.
    #[arg(long, value_name = "HASH|INDEX")]
    tx: Option<Wanted>,
    /// Where the traces go, a line of JSON for each block. Default: standard output.
    #[arg(short, long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// The value of `--tx`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    Hash(B256),
    Index(usize),
}

impl std::str::FromStr for Wanted {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let hash = || text.parse().map(Self::Hash);
        let index = text.parse().map(Self::Index);
        index.or_else(|_| hash()).map_err(|_| "neither a hash nor an index")
    }
}

/// A line of the output.
#[derive(Serialize)]
struct Line<'a> {
    block: u64,
    hash: B256,
    traces: &'a [HeldTransaction],
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &TraceArgs) -> anyhow::Result<u8> {
    let tracing = options(args)?;
    let chain = args.chain.of_files(&args.inputs)?;
    let config = args.engine.config(ConditionArgs::default());
    let engine = Engine::new(Ethereum::mainnet(), config)?;
    let inputs: Vec<&Path> = args.inputs.iter().map(PathBuf::as_path).collect();
    let output = Output::open(args.out.as_deref(), &inputs)?;
    args.out.as_deref().map(results::ensure_no_blocks).transpose()?;
    let mut session = Session { wanted: args.tx, tracing, engine, output, written: 0, failed: 0 };
    let mut unusable = 0;
    if args.inputs.is_empty() {
        for input in generated(&session.engine)? {
            session.block(&Ethereum::new(input.chain.clone()), &input)?;
        }
    }
    for input in family::inputs(&args.inputs, chain) {
        if let (Some(out), Some(origin)) = (&args.out, origin(&input)) {
            ensure_other(out, &origin.path)?;
        }
        match input {
            Ok(Input::Block(block)) => {
                of_any_family!(&block, |vm, input| session.block(vm, input))?
            }
            Ok(Input::ChainTest(test)) => {
                complain(format_args!("{}: a blockchain test has no block to trace", test.origin));
                unusable += 1;
            }
            Ok(Input::Skipped(origin)) => complain(format_args!("{origin}: holds no blocks")),
            Err(error) => {
                complain(error);
                unusable += 1;
            }
        }
    }
    if let (Some(_), 0, 0) = (args.tx, session.written, session.failed) {
        anyhow::bail!("no block has that transaction");
    }
    // If every input failed, an older file stays.
    if session.written > 0 || (session.failed, unusable) == (0, 0) {
        session.output.finish()?;
    }
    Ok(status(session.failed, unusable))
}

/// The blocks for a run without inputs. The opcodes of real blocks would flood a terminal.
fn generated(engine: &Engine<Ethereum>) -> anyhow::Result<Vec<BlockInput>> {
    let chain = default_chain();
    let spec = Arc::new(chain.chain.clone());
    let engine = engine.with_vm(Ethereum::new(spec.clone()));
    let mut trie = CompleteState::new(chain.state.clone()).trie().clone();
    let sealed = chain.seal_with(|block, state| {
        let output = engine.execute_reference(block, state)?;
        trie.apply(&output.state)?;
        anyhow::Ok((output, trie.root()))
    })?;
    let input = |case: SealedCase| BlockInput {
        origin: Origin::file("generated").with_member(case.block.number().to_string()),
        chain: spec.clone(),
        encoded_len: None,
        access_list: None,
        ommers: Ommers::Known,
        parent_header: Some(case.parent),
        parent: ParentState::Snapshot(case.state),
        block: case.block,
    };
    Ok(sealed.into_iter().map(input).collect())
}

/// The options in the form of a JSON-RPC request.
fn options(args: &TraceArgs) -> anyhow::Result<GethDebugTracingOptions> {
    let mut options = GethDebugTracingOptions::default();
    if let Some(name) = &args.tracer {
        let tracer: GethDebugTracerType = serde_json::from_value(name.as_str().into())
            .with_context(|| format!("--tracer {name}"))?;
        options = options.with_tracer(tracer);
    }
    if let Some(config) = &args.tracer_config {
        let config = serde_json::from_str(config).context("--tracer-config")?;
        options.tracer_config = GethDebugTracerConfig(config);
    }
    Ok(options)
}

/// The file of an input. For an input directory, it is only known while reading.
fn origin(input: &Result<Input, InputError>) -> Option<&Origin> {
    match input {
        Ok(Input::Block(block)) => Some(of_any_family!(block, |_, input| &input.origin)),
        Ok(Input::ChainTest(test)) => Some(&test.origin),
        Ok(Input::Skipped(_)) => None,
        Err(error) => Some(&error.origin),
    }
}

/// Prints an error and continues.
fn complain(what: impl std::fmt::Display) {
    // Without standard error, the exit status still shows the error.
    let _ = writeln!(anstream::stderr(), "{}: {what}", Styled(BAD, "error"));
}

struct Session {
    wanted: Option<Wanted>,
    tracing: GethDebugTracingOptions,
    engine: Engine<Ethereum>,
    output: Output,
    written: usize,
    failed: usize,
}

impl Session {
    /// Traces a block and writes its line, unless `--tx` names a transaction that is not in the
    /// block.
    fn block<V: Family>(&mut self, vm: &V, input: &InputOf<V>) -> anyhow::Result<()> {
        match self.trace(vm, input) {
            Ok(None) => Ok(()),
            Ok(Some(traces)) => {
                let line = Line { block: input.number(), hash: input.hash(), traces: &traces };
                serde_json::to_writer(&mut self.output, &line).map_err(std::io::Error::from)?;
                self.output.write_all(b"\n")?;
                self.written += 1;
                // A trace helps to find out why a block fails, so the failure is no error here.
                if let Err(error) = proven(&self.engine.with_vm(vm.clone()), input) {
                    let doubt = format_args!(
                        "the traces may be wrong, because the block fails its verification: {error}"
                    );
                    warn(&input.origin, &doubt);
                }
                Ok(())
            }
            // Every other block would fail as well.
            Err(error @ (TraceError::UnknownTracer | TraceError::JavaScript)) => Err(error.into()),
            Err(error) => {
                complain(format_args!("block {} of {}: {error}", input.number(), input.origin));
                self.failed += 1;
                Ok(())
            }
        }
    }

    fn trace<V: Family>(
        &self,
        vm: &V,
        input: &InputOf<V>,
    ) -> Result<Option<Vec<HeldTransaction>>, TraceError<ParentStateError>> {
        let engine = self.engine.with_vm(vm.clone());
        let (block, source, options) = (&input.block, &input.parent, InspectOptions::default());
        let hashes = || block.transactions.iter().map(|tx| *tx.inner().tx_hash());
        let named = |index: usize, result| HeldTransaction::Success {
            result,
            tx_hash: Some(*block.transactions[index].inner().tx_hash()),
        };
        let index = match self.wanted {
            None => {
                return warpline_calls::trace_block_with(
                    &engine,
                    block,
                    source,
                    &self.tracing,
                    options,
                    named,
                )
                .map(Some);
            }
            Some(Wanted::Index(index)) => Some(index).filter(|at| *at < block.transactions.len()),
            Some(Wanted::Hash(wanted)) => hashes().position(|hash| hash == wanted),
        };
        let Some(index) = index else { return Ok(None) };
        let result = warpline_calls::trace_transaction(
            &engine,
            block,
            source,
            index,
            &self.tracing,
            options,
        )?;
        Ok(Some(vec![named(index, result)]))
    }
}
