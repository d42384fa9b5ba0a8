//! `warpline bench`: measures the speed-up on generated blocks.

mod ablate;
mod generated;
mod save;
mod totals;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use warpline_chain::ChainConfig;
use warpline_engine::{Engine, Ethereum};
use warpline_replay::{BlockInput, Input, Inputs};
use warpline_replay_command::{results, serial};
use warpline_terminal::{
    FAILURE, Printer, STRONG, SUCCESS, Styled, Target, Watch, complain, factor, ms,
    print_read_depth, speedup, time,
};
use warpline_workloads::{GeneratedBlock, Workload};

use self::{generated::Generator, totals::Totals};
use crate::shared::{
    block_chain::ChainArgs,
    measure::{BUSY, is_busy, one_core_ms},
    options::{ConditionArgs, EngineArgs, Mode, list, workload_parser},
};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline bench                                  nine workloads, about a gigagas each
  warpline bench swaps-hot nft-mint --threads 2   two workloads on two threads
  warpline bench game-naive game-parallel         the same calls to two versions of a contract
  warpline bench --txs 1000 --json rows.json      smaller blocks, results to a file
  warpline bench swaps-hot --mode sequential      one way of execution, with its peak memory
  warpline bench mixed --serial                   what more cores could give at most
  warpline bench payments-mix --build             building a block with its access list
  warpline bench --usdc 24647140.json.gz          the seven payment workloads, on USDC's code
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
    /// Workloads to measure [default: the first nine of the list, or with --usdc or --save the payments].
    #[arg(value_name = "WORKLOAD", value_parser = workload_parser())]
    workloads: Vec<Workload>,
    #[command(flatten)]
    engine: EngineArgs,
    #[command(flatten)]
    conditions: ConditionArgs,
    /// Transactions in each block [default: 1,000 payments or 60 bundles, and otherwise enough to use
    /// about a gigagas].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    txs: Option<u32>,
    /// Generate the blocks under the rules of Amsterdam instead of Osaka. They have as many transactions, which use more gas.
    #[arg(long)]
    amsterdam: bool,
    /// Run the payments on USDC's real code instead of Warpline's own stablecoin. The code comes from a
    /// mainnet block in this file, directory or archive.
    #[arg(long, value_name = "INPUT", conflicts_with = "blocks")]
    usdc: Option<PathBuf>,
    /// Build each block from its transactions, together with its access list (EIP-7928), instead of
    /// executing it. Plain revm builds no list, so its time does not count.
    #[arg(long, conflicts_with_all = ["with_access_list", "serial"])]
    build: bool,
    /// Measure nothing, and write each block of payments to DIR/WORKLOAD.json, as a snapshot under
    /// mainnet's rules of Cancun. `replay` and other engines can read it.
    #[arg(long, value_name = "DIR", conflicts_with_all = [
        "threads", "pin", "read_latency_us", "with_access_list", "amsterdam", "build", "repeat", "mode",
        "ablate", "serial", "blocks", "json",
    ])]
    save: Option<PathBuf>,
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
    #[arg(long, value_name = "INPUT", conflicts_with = "serial")]
    blocks: Vec<PathBuf>,
    #[command(flatten)]
    chain: ChainArgs,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

/// The name of the row for `--blocks`.
const BLOCKS: &str = "blocks";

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
    let generator = Generator::new(args)?;
    if let Some(folder) = &args.save {
        save::run(&generator, &engine, &printer, folder)?;
        return Ok(SUCCESS);
    }
    let blocks = blocks_with_state(args, chain)?;
    if args.ablate {
        let (code, report) = ablate::run(args, &engine, &printer, &generator, &blocks)?;
        if let Some(target) = target {
            target.write(&report)?;
        }
        return Ok(code);
    }
    print_titles(&printer)?;
    let mut rows = Vec::new();
    let mut code = SUCCESS;
    let workloads = generator.workloads.iter();
    let workloads = workloads
        .map(|workload| (workload.name(), of_workload(args, &engine, generator.block(*workload))));
    let real = (!blocks.is_empty()).then_some(&blocks).into_iter();
    let real = real.map(|blocks| (BLOCKS, of_blocks(args, &engine, blocks)));
    for (name, row) in workloads.chain(real) {
        match row {
            Ok(row) => {
                print(&printer, &row)?;
                rows.push(row);
            }
            Err(error) => {
                complain(&error.context(name));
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

/// The blocks that come with their parent state. Blocks of blockchain tests do not.
fn blocks_with_state(
    args: &BenchArgs,
    chain: Option<ChainConfig>,
) -> anyhow::Result<Vec<BlockInput>> {
    let mut blocks = Vec::new();
    for input in Inputs::of_chain(&args.blocks, chain) {
        if let Input::Block(input) = input? {
            blocks.push(*input);
        }
    }
    let found = args.blocks.is_empty() || !blocks.is_empty();
    anyhow::ensure!(found, "no block with its state in {}", list(&args.blocks));
    Ok(blocks)
}

fn of_workload(
    args: &BenchArgs,
    engine: &Engine<Ethereum>,
    generated: GeneratedBlock,
) -> anyhow::Result<BenchRow> {
    let engine = engine.with_vm(Ethereum::new(generated.chain));
    // Freed memory stays with the process, so other executions before this one would count as well.
    let alone = args.mode != Mode::Compare && args.workloads.len() == 1 && args.blocks.is_empty();
    let watch = if alone { Watch::start() } else { None };
    let mut totals = Totals::new();
    totals.add(args, &engine, &generated.block, &generated.state)?;
    let memory = watch.and_then(Watch::stop);
    Ok(BenchRow {
        resident_mib: memory.map(|memory| memory.resident_mib),
        peak_mib: memory.map(|memory| memory.peak_mib),
        serial: if args.serial {
            serial::measure(&engine, &generated.block, &generated.state, args.repeat)?
        } else {
            Vec::new()
        },
        ..row(args, generated.workload.name(), engine.threads(), &totals)
    })
}

/// The sums over `blocks`.
fn of_blocks(
    args: &BenchArgs,
    engine: &Engine<Ethereum>,
    blocks: &[BlockInput],
) -> anyhow::Result<BenchRow> {
    let mut totals = Totals::new();
    for input in blocks {
        let engine = engine.with_vm(Ethereum::new(input.chain.clone()));
        let origin = || input.origin.to_string();
        totals.add(args, &engine, &input.block, &input.parent).with_context(origin)?;
    }
    Ok(row(args, BLOCKS, engine.threads(), &totals))
}

/// A row without memory and serial shares.
fn row(args: &BenchArgs, workload: &'static str, threads: usize, totals: &Totals) -> BenchRow {
    let Totals { txs, gas, work, medians, one_worker } = *totals;
    #[expect(clippy::cast_precision_loss, reason = "gas is far below 2^52")]
    let gigagas = gas as f64 / 1e9;
    let fastest = medians.parallel.or(medians.sequential).unwrap_or_default();
    BenchRow {
        workload,
        txs,
        gas,
        threads,
        sequential_ms: medians.sequential.map(ms),
        parallel_ms: medians.parallel.map(ms),
        again_ms: medians.again.map(ms),
        parallel_1_ms: one_worker.map(ms),
        revm_ms: medians.revm.map(ms),
        cpu_ms: medians.cpu.map(ms),
        core_share: medians.core_share,
        resident_mib: None,
        peak_mib: None,
        width: work.width,
        read_depth: medians.read_depth,
        // A single run of each kind says nothing about speed.
        speedup: medians.speedup().filter(|_| args.repeat > 1),
        noise: medians.noise(),
        ggas_per_s: gigagas / fastest.as_secs_f64(),
        executions: work.executions,
        reexecutions: work.reexecutions,
        validations: work.validations,
        repairs: work.repairs,
        handovers: medians.handovers,
        serial: Vec::new(),
    }
}

fn print_titles(printer: &Printer) -> std::io::Result<()> {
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
    printer.line(Styled(STRONG, titles))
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

/// One workload, or the sum over all blocks of `--blocks`. Times are medians; a time is `None` if the block was not executed in this way.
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
    repairs: u64,
    /// The sum over the timed parallel executions.
    handovers: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    serial: Vec<serial::Share>,
}
