//! `warpline analyze predict`: measures how well earlier blocks predict later ones, and the
//! speed-up from predictions.
//!
//! Each block is predicted, executed and scored before the model learns it. Execution times exclude
//! the prediction, because a node can predict a block while it executes the one before.

mod report;
mod rows;

use std::{
    fs::File,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Args;
use warpline_analysis::predict::{Config, LoadError, Predictor, Score, Sources};
use warpline_engine::{Engine, Ethereum, Strategy};
use warpline_primitives::{AccessHints, Chance};
use warpline_replay::{BlockInput, Input, Inputs};
use warpline_replay_command::results;
use warpline_terminal::{
    FAILURE, FAINT, Output, Printer, STRONG, SUCCESS, Styled, Target, complain, ms,
};

use self::{
    report::{BlockRow, Report},
    rows::{Calls, Ran, Totals},
};
use crate::shared::{
    block_chain::ChainArgs,
    measure::{Subject, median},
    options::{ConditionArgs, EngineArgs, MAX_LATENCY_US, list},
};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline analyze predict blocks/                  predict each block from earlier ones
  warpline analyze predict --save model blocks/     save the learned model
  warpline analyze predict --load model --read-latency-us 100 later/
                                                    use the model, with a slow database

Exit status: 0 all results identical, 1 different results or a failed block, 2 unusable input or
arguments.")]
pub(crate) struct PredictArgs {
    /// Files, directories and archives with blocks. They are sorted by block number.
    #[arg(value_name = "INPUT", required = true)]
    inputs: Vec<PathBuf>,
    #[command(flatten)]
    chain: ChainArgs,
    #[command(flatten)]
    engine: EngineArgs,
    /// Simulate a slow database: the first read of each key takes N microseconds, and at most 32 reads
    /// run at once.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=MAX_LATENCY_US))]
    read_latency_us: Option<u32>,
    /// Measure each way of execution this often and show medians.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    repeat: u32,
    /// Load a learned model from a file.
    #[arg(long, value_name = "FILE")]
    load: Option<PathBuf>,
    /// Save the learned model to a file.
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

impl PredictArgs {
    const fn conditions(&self) -> ConditionArgs {
        ConditionArgs { read_latency_us: self.read_latency_us, with_access_list: false }
    }
}

/// An access with at least this probability counts as predicted.
const PREDICTED: Chance = Chance::EVEN;

/// The sources of predictions, in the order of the table.
const SOURCES: [(Sources, &str); 3] =
    [(Sources::Templates, "templates"), (Sources::Learned, "learned"), (Sources::Both, "both")];

/// Runs the command and returns the exit status.
pub(super) fn run(args: &PredictArgs) -> anyhow::Result<u8> {
    check_replaced(args)?;
    let target = results::json_target(args.json.as_deref(), args.load.as_deref())?;
    let printer = Printer::new(!matches!(target, Some(Target::Stdout)));
    let blocks = in_order(args)?;
    let engine = Engine::new(Ethereum::mainnet(), args.engine.config(args.conditions()))?;
    let mut predictor = load(args)?;
    printer.line(Styled(STRONG, BlockRow::titles()))?;
    let mut totals = Totals::default();
    let mut report = Report::new(&engine);
    let mut code = SUCCESS;
    for input in &blocks {
        let engine = engine.with_vm(Ethereum::new(input.chain.clone()));
        match block(args, &engine, input, &mut predictor, &mut totals) {
            Ok(row) => {
                printer.line(&row)?;
                report.blocks.push(row);
            }
            Err(error) => {
                complain(&error.context(input.origin.to_string()));
                code = FAILURE;
            }
        }
    }
    report.summary = totals.summary(&predictor);
    report::print(&printer, &report.summary)?;
    if args.conditions().read_latency().is_some() {
        printer
            .line(Styled(FAINT, "the delay does not apply to reads by the prediction itself"))?;
    }
    save(args, &predictor)?;
    if let Some(target) = target {
        target.write(&report)?;
    }
    Ok(code)
}

/// The blocks in the inputs, except for blockchain tests, sorted by number.
fn in_order(args: &PredictArgs) -> anyhow::Result<Vec<BlockInput>> {
    let mut blocks = Vec::new();
    for input in Inputs::of_chain(&args.inputs, args.chain.of_files(&args.inputs)?) {
        if let Input::Block(input) = input? {
            blocks.push(*input);
        }
    }
    anyhow::ensure!(!blocks.is_empty(), "no blocks in {}", list(&args.inputs));
    blocks.sort_by_key(|input| (input.number(), input.hash()));
    // The model would already know the second copy of a block.
    blocks.dedup_by_key(|input| input.hash());
    Ok(blocks)
}

fn load(args: &PredictArgs) -> anyhow::Result<Predictor> {
    let Some(path) = &args.load else { return Ok(Predictor::default()) };
    let cannot = || format!("cannot load {}", path.display());
    let file = File::open(path).with_context(cannot)?;
    Predictor::load(file, Config::default()).with_context(cannot)
}

/// Fails if `--save` would replace blocks, or a model of a newer release.
fn check_replaced(args: &PredictArgs) -> anyhow::Result<()> {
    args.save.as_deref().map(results::ensure_no_blocks).transpose()?;
    if let Some(path) = args.save.as_ref().filter(|path| path.is_file())
        && let Ok(file) = File::open(path)
        && let Err(newer @ LoadError::Version { .. }) = Predictor::load(file, Config::default())
    {
        anyhow::bail!("cannot save to {}: {newer}", path.display());
    }
    Ok(())
}

fn save(args: &PredictArgs, predictor: &Predictor) -> anyhow::Result<()> {
    let Some(path) = &args.save else { return Ok(()) };
    let cannot = || format!("cannot save to {}", path.display());
    let mut output = Output::open(Some(path), &[])?;
    predictor.save(&mut output).with_context(cannot)?;
    output.finish().with_context(cannot)
}

/// Predicts, executes, scores and learns one block.
fn block(
    args: &PredictArgs,
    engine: &Engine<Ethereum>,
    input: &BlockInput,
    predictor: &mut Predictor,
    totals: &mut Totals,
) -> anyhow::Result<BlockRow> {
    let (block, state) = (&input.block, &input.parent);
    let start = Instant::now();
    let hints = predictor.predict(block, state);
    let predicting = start.elapsed();
    // The first execution analyses the code. The traced times must not include that.
    engine.execute_with(block, state, Strategy::Sequential)?;
    let (output, traces) = engine.trace(block, state)?;
    let happened = AccessHints::exact(&traces);
    let mut scores = [Score::default(); 3];
    for ((sources, _), score) in SOURCES.into_iter().zip(&mut scores) {
        let predicted = predictor.predict_from(block, state, sources);
        score.add(block, &predicted, &happened, PREDICTED);
        totals.scores[sources as usize].add(block, &predicted, &happened, PREDICTED);
    }
    let calls = Calls::of(block, predictor, &traces);
    totals.calls.add(calls);
    totals.times.add(block, &hints, &traces);
    let ran = measure(args, engine, input, [None, Some(&hints), Some(&happened)], &output)?;
    totals.ran.add(&ran);
    let start = Instant::now();
    predictor.learn(block, &happened, state);
    totals.predicting += predicting;
    totals.learning += start.elapsed();
    totals.blocks += 1;
    Ok(BlockRow::new(input, &scores[Sources::Both as usize], calls, ran))
}

/// Measures a block without hints, with predicted hints and with perfect hints, in turn. Compares
/// each output with `expected`.
fn measure(
    args: &PredictArgs,
    engine: &Engine<Ethereum>,
    input: &BlockInput,
    hints: [Option<&AccessHints>; 3],
    expected: &warpline_primitives::BlockOutput,
) -> anyhow::Result<Ran> {
    let plain = || Subject::new(engine, &input.block, &input.parent, args.conditions());
    let subjects = hints.map(|hints| hints.into_iter().fold(plain(), Subject::hinted_by));
    // With slow reads, warm processor caches make no difference, so the untimed execution is
    // skipped.
    let is_prompt = args.conditions().read_latency().is_none();
    let mut reexecutions = [0; 3];
    let mut sequential = Vec::new();
    let mut took: [Vec<Duration>; 3] = Default::default();
    for round in 0..args.repeat as usize {
        sequential.push(subjects[0].once(Strategy::Sequential)?.took);
        for step in 0..subjects.len() {
            // Each round starts with another subject, so that none is always first.
            let at = (round + step) % subjects.len();
            if is_prompt {
                subjects[at].once(Strategy::Auto)?;
            }
            let timed = subjects[at].once(Strategy::Auto)?;
            expected.compare(&timed.output).context("with hints differs from sequential")?;
            took[at].push(timed.took);
            reexecutions[at] += timed.output.work.reexecutions;
        }
    }
    let sequential_ms = ms(median(sequential).unwrap_or_default());
    let parallel_ms = took.map(|took| ms(median(took).unwrap_or_default()));
    let reexecutions = reexecutions.map(|sum| sum / u64::from(args.repeat));
    Ok(Ran { sequential_ms, parallel_ms, reexecutions })
}
