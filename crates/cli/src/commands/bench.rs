//! `warpline bench`: measures the speed-up on generated blocks.

mod ablate;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use warpline_engine::{Engine, Ethereum, Strategy};
use warpline_primitives::{BlockOutput, StateSource, WorkCounts};
use warpline_replay_command::{results, serial};
use warpline_terminal::{
    FAILURE, Printer, STRONG, SUCCESS, Styled, Target, Watch, complain, factor, ms,
    print_read_depth, speedup, time,
};
use warpline_workloads::{GeneratedBlock, Size, Workload, generate_on};

use crate::shared::{
    block_chain::ChainArgs,
    measure::{BUSY, Subject, is_busy, one_core_ms},
    options::{ConditionArgs, EngineArgs, Mode, workload_parser},
};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline bench                                  nine workloads, about a gigagas each
  warpline bench swaps-hot nft-mint --threads 2   two workloads on two threads
  warpline bench game-naive game-parallel         the same calls to two versions of a contract
  warpline bench --txs 1000 --json rows.json      smaller blocks, results to a file
  warpline bench swaps-hot --mode sequential      one way of execution, with its peak memory
  warpline bench mixed --serial                   what more cores could give at most
  warpline bench --ablate --blocks mainnet/       real blocks, without each technique in turn

Columns:
  sequential  time to execute one transaction after the other, with the faster of Warpline's own
              code and revm
  parallel    time to execute the block in parallel
  speed-up    sequential divided by parallel; `busy` if other programs disturbed the measurement
  noise       time of Warpline's sequential code divided by a second measurement of the same; the
              further from 1, the less reliable the speed-up
  one worker  time of the parallel code on one worker thread
  re-exec     transactions that were executed again because of a conflict
  handovers   how often one worker continued alone, in all timed executions together

Exit status: 0 all results identical, 1 different results or a failed block, 2 unusable arguments.")]
pub(crate) struct BenchArgs {
    /// Workloads to measure [default: the first nine of the list].
    #[arg(value_name = "WORKLOAD", value_parser = workload_parser())]
    workloads: Vec<Workload>,
    #[command(flatten)]
    engine: EngineArgs,
    #[command(flatten)]
    conditions: ConditionArgs,
    /// Transactions in each block [default: enough to use about a gigagas].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    txs: Option<u32>,
    /// Generate the blocks under the rules of Amsterdam instead of Osaka. They have as many transactions, which use more gas.
    #[arg(long)]
    amsterdam: bool,
    /// Measure each way of execution this often and show medians. With 1, no speed-up is shown: a
    /// single run says too little.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    repeat: u32,
    /// The ways of execution. For a single workload and a single way, the table shows peak memory.
    #[arg(long, value_enum, default_value_t = Mode::Compare)]
    mode: Mode,
    /// Measure how much each technique of parallel execution contributes: run with all techniques,
    /// without each of them, and with none.
    #[arg(long, conflicts_with_all = ["mode", "with_access_list"])]
    ablate: bool,
    /// Also measure the share of each step that stays on one thread, and compute the ceiling of the
    /// speed-up on any number of cores. Needs two threads.
    #[arg(long, conflicts_with_all = ["mode", "with_access_list", "read_latency_us", "ablate"])]
    serial: bool,
    /// Files, directories and archives with blocks to measure. Their times are added up in one row.
    /// Workloads are then measured only if they are named.
    #[arg(long, value_name = "INPUT", requires = "ablate", conflicts_with_all = ["mode", "with_access_list", "serial"])]
    blocks: Vec<PathBuf>,
    #[command(flatten)]
    chain: ChainArgs,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

/// Gas of a generated block without `--txs`.
const GAS: u64 = 1_000_000_000;
/// Fixed, so that every run measures the same blocks.
const SEED: u64 = 1;

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &BenchArgs) -> anyhow::Result<u8> {
    let chain = args.chain.of_files(&args.blocks)?;
    let target = results::json_target(args.json.as_deref(), None)?;
    let printer = Printer::new(!matches!(target, Some(Target::Stdout)));
    let engine = Engine::new(Ethereum::mainnet(), args.engine.config(args.conditions))?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if args.serial && engine.threads().min(cores) < 2 {
        anyhow::bail!(
            "--serial needs at least two threads and two cores, and has {} and {cores}",
            engine.threads()
        );
    }
    let shapes = args.workloads.is_empty() && args.blocks.is_empty();
    let chosen = if shapes { &Workload::SHAPES[..] } else { &args.workloads };
    if args.ablate {
        let (code, report) = ablate::run(args, chain, &engine, &printer, chosen)?;
        if let Some(target) = target {
            target.write(&report)?;
        }
        return Ok(code);
    }
    let titles = format!(
        "{:<22} {:>6} {:>11} {:>11} {:>9} {:>7} {:>11} {:>7} {:>8} {:>9} {:>9}",
        "workload",
        "txs",
        "sequential",
        "parallel",
        "speed-up",
        "noise",
        "one worker",
        "Ggas/s",
        "re-exec",
        "peak MiB",
        "handovers"
    );
    printer.line(Styled(STRONG, titles))?;
    let mut rows = Vec::with_capacity(chosen.len());
    let mut code = SUCCESS;
    for workload in chosen {
        match measure(&engine, *workload, args) {
            Ok(row) => {
                print(&printer, &row)?;
                rows.push(row);
            }
            Err(error) => {
                complain(&error.context(workload.name()));
                code = FAILURE;
            }
        }
    }
    for row in rows.iter().filter(|_| args.serial) {
        let missing =
            |cause| printer.line(format_args!("\n{} has no ceiling: {cause}", row.workload));
        if row.width < 2 {
            missing("the engine has chosen one worker, so raise --txs")?;
        } else if is_busy(row.core_share) {
            missing("the machine is busy")?;
        } else {
            serial::print(&printer, row.workload, &row.serial)?;
        }
    }
    if rows.iter().any(|row| is_busy(row.core_share)) {
        printer.line(BUSY)?;
    }
    let depth = rows.iter().filter_map(|row| row.read_depth).max();
    print_read_depth(&printer, depth)?;
    if let Some(target) = target {
        target.write(&BenchReport { schema: "warpline.bench.v1", rows })?;
    }
    Ok(code)
}

fn generated(args: &BenchArgs, workload: Workload) -> anyhow::Result<GeneratedBlock> {
    let size = match args.txs {
        Some(txs) => Size::Transactions(usize::try_from(txs)?),
        None => Size::Gas(GAS),
    };
    let chain =
        if args.amsterdam { warpline_workloads::amsterdam() } else { warpline_workloads::chain() };
    Ok(generate_on(chain, workload, size, SEED))
}

/// Executes the block of a workload, compares the outputs if the mode asks for it, and measures.
fn measure(
    engine: &Engine<Ethereum>,
    workload: Workload,
    args: &BenchArgs,
) -> anyhow::Result<BenchRow> {
    let generated = generated(args, workload)?;
    let engine = engine.with_vm(Ethereum::new(generated.chain));
    let (block, state) = (&generated.block, &generated.state);
    let mut subject = Subject::new(&engine, block, state, args.conditions);
    if args.conditions.with_access_list {
        subject.use_list(None)?;
    }

    // Freed memory stays with the process, so other executions before this one would count as well.
    let alone = args.mode != Mode::Compare && args.workloads.len() == 1;
    let watch = if alone { Watch::start() } else { None };
    let (gas, work) = match args.mode {
        Mode::Compare => compared(&subject)?,
        Mode::Parallel => counts(&subject.once(Strategy::Auto)?.output),
        Mode::Sequential => counts(&subject.once(Strategy::Sequential)?.output),
    };
    let medians = subject.repeatedly(args.repeat, args.mode)?;
    let one_worker = match args.mode {
        Mode::Compare => subject.on_one_worker(args.repeat)?,
        Mode::Parallel | Mode::Sequential => None,
    };
    let memory = watch.and_then(Watch::stop);

    #[expect(clippy::cast_precision_loss, reason = "gas is far below 2^52")]
    let gigagas = gas as f64 / 1e9;
    let fastest = medians.parallel.or(medians.sequential).unwrap_or_default();
    Ok(BenchRow {
        workload: workload.name(),
        txs: generated.block.transactions.len(),
        gas,
        threads: engine.threads(),
        sequential_ms: medians.sequential.map(ms),
        parallel_ms: medians.parallel.map(ms),
        again_ms: medians.again.map(ms),
        parallel_1_ms: one_worker.map(ms),
        revm_ms: medians.revm.map(ms),
        cpu_ms: medians.cpu.map(ms),
        core_share: medians.core_share,
        resident_mib: memory.map(|memory| memory.resident_mib),
        peak_mib: memory.map(|memory| memory.peak_mib),
        width: work.width,
        read_depth: medians.read_depth,
        // A single run of each kind says nothing about speed.
        speedup: medians.speedup().filter(|_| args.repeat > 1),
        noise: medians.noise(),
        ggas_per_s: gigagas / fastest.as_secs_f64(),
        executions: work.executions,
        reexecutions: work.reexecutions,
        validations: work.validations,
        handovers: medians.handovers,
        serial: if args.serial {
            serial::measure(&engine, block, state, args.repeat)?
        } else {
            Vec::new()
        },
    })
}

/// Executes with plain revm, sequentially and in parallel, and compares the outputs. Returns the gas
/// used and the work of the parallel execution.
fn compared<S: StateSource>(subject: &Subject<'_, S>) -> anyhow::Result<(u64, WorkCounts)>
where
    S::Error: 'static,
{
    let reference = subject.engine.execute_reference(subject.block, subject.state)?;
    let sequential = subject.once(Strategy::Sequential)?.output;
    reference.compare(&sequential).context("sequential differs from plain revm")?;
    let parallel = subject.once(Strategy::Auto)?.output;
    reference.compare(&parallel).context("parallel differs from plain revm")?;
    Ok(counts(&parallel))
}

const fn counts(output: &BlockOutput) -> (u64, WorkCounts) {
    (output.gas_used, output.work)
}

fn print(printer: &Printer, row: &BenchRow) -> std::io::Result<()> {
    let peak = row.peak_mib.map_or_else(|| "-".to_owned(), |peak| format!("{peak:.0}"));
    printer.line(format_args!(
        "{:<22} {:>6} {:>11} {:>11} {:>9} {:>7} {:>11} {:>7.2} {:>8} {:>9} {:>9}",
        row.workload,
        row.txs,
        time(one_core_ms(row.sequential_ms, row.revm_ms)),
        time(row.parallel_ms),
        Styled(STRONG, speedup(row.speedup, is_busy(row.core_share))),
        factor(row.noise),
        time(row.parallel_1_ms),
        row.ggas_per_s,
        row.reexecutions,
        peak,
        row.handovers,
    ))
}

/// The report of `bench`.
#[derive(Debug, Serialize)]
struct BenchReport {
    schema: &'static str,
    rows: Vec<BenchRow>,
}

/// One workload. Times are medians; a time is `None` if the block was not executed in this way.
#[derive(Debug, Serialize)]
struct BenchRow {
    workload: &'static str,
    txs: usize,
    gas: u64,
    threads: usize,
    sequential_ms: Option<f64>,
    parallel_ms: Option<f64>,
    again_ms: Option<f64>,
    parallel_1_ms: Option<f64>,
    revm_ms: Option<f64>,
    cpu_ms: Option<f64>,
    /// Share of the processor time that was free for this process, 1 on an idle machine.
    core_share: f64,
    /// Memory before the first execution, and its later peak; only for one workload and one way.
    resident_mib: Option<f64>,
    peak_mib: Option<f64>,
    width: usize,
    /// Largest number of concurrent reads, if reads are slow.
    #[serde(skip_serializing_if = "Option::is_none")]
    read_depth: Option<usize>,
    speedup: Option<f64>,
    noise: Option<f64>,
    ggas_per_s: f64,
    executions: u64,
    reexecutions: u64,
    validations: u64,
    /// The sum over the timed parallel executions.
    handovers: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    serial: Vec<serial::Share>,
}
