//! `warpline bench --ablate`: measures how much each technique of the parallel path contributes.

use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;
use warpline_engine::{Engine, Ethereum, Strategy, Technique, Techniques};
use warpline_primitives::{RecoveredBlock, StateSource};
use warpline_replay::BlockInput;
use warpline_terminal::{FAILURE, FAINT, Printer, STRONG, SUCCESS, Styled, complain, factor, ms};
use warpline_workloads::GeneratedBlock;

use super::{BLOCKS, BenchArgs, generated::Generator, totals::expected};
use crate::shared::measure::{BUSY, Subject, core_share, is_busy, median};

/// Measures the workloads and blocks, and returns the exit status and the report.
pub(super) fn run(
    args: &BenchArgs,
    engine: &Engine<Ethereum>,
    printer: &Printer,
    generator: &Generator,
    blocks: &[BlockInput],
) -> anyhow::Result<(u8, AblationReport)> {
    let variants = variants();
    let mut titles = format!("{:<22} {:>6} {:>7}", "workload", "txs", "noise");
    for (name, _) in &variants {
        titles.push_str(&format!(" {name:>8}"));
    }
    printer.line(Styled(STRONG, titles))?;
    let mut report = AblationReport { schema: "warpline.ablation.v1", rows: Vec::new() };
    let mut code = SUCCESS;
    let rows = generator
        .workloads
        .iter()
        .map(|workload| (workload.name(), of_workload(args, engine, generator.block(*workload))));
    let blocks = (!blocks.is_empty()).then(|| (BLOCKS, of_blocks(args, engine, blocks)));
    for (name, row) in rows.chain(blocks) {
        match row {
            Ok(row) => {
                print(printer, &row)?;
                report.rows.push(row);
            }
            Err(error) => {
                complain(&error.context(name));
                code = FAILURE;
            }
        }
    }
    if report.rows.iter().any(|row| row.busy) {
        printer.line(BUSY)?;
    }
    let explained = "Speed-ups over the sequential path: with all techniques, without the one at the \
                     head of the column, and with none.";
    printer.line(Styled(FAINT, explained))?;
    for technique in Technique::ALL {
        let line = format!("{:>10}  {}", technique.name(), technique.describe());
        printer.line(Styled(FAINT, line))?;
    }
    Ok((code, report))
}

/// All techniques, all but one of them, and none.
fn variants() -> Vec<(&'static str, Techniques)> {
    let all = Techniques::default();
    let without =
        Technique::ALL.iter().map(|technique| (technique.name(), all.without(*technique)));
    [("all", all)].into_iter().chain(without).chain([("none", Techniques::NONE)]).collect()
}

fn of_workload(
    args: &BenchArgs,
    engine: &Engine<Ethereum>,
    generated: GeneratedBlock,
) -> anyhow::Result<AblationRow> {
    let engine = engine.with_vm(Ethereum::new(generated.chain));
    let mut sums = Sums::default();
    sums.add(args, &engine, &generated.block, &generated.state)?;
    Ok(sums.row(generated.workload.name()))
}

/// The sums over `blocks`.
fn of_blocks(
    args: &BenchArgs,
    engine: &Engine<Ethereum>,
    blocks: &[BlockInput],
) -> anyhow::Result<AblationRow> {
    let mut sums = Sums::default();
    for input in blocks {
        let engine = engine.with_vm(Ethereum::new(input.chain.clone()));
        let origin = || input.origin.to_string();
        sums.add(args, &engine, &input.block, &input.parent).with_context(origin)?;
    }
    Ok(sums.row(BLOCKS))
}

/// Medians, added up over blocks.
#[derive(Default)]
struct Sums {
    txs: usize,
    sequential: Duration,
    /// Time and executions of each variant.
    parallel: Vec<(Duration, u64)>,
    /// A second series of the first variant.
    again: Duration,
    /// Whether other programs kept the machine busy.
    was_busy: bool,
}

impl Sums {
    /// Measures a block with each variant, after comparing the outputs.
    fn add<S: StateSource>(
        &mut self,
        args: &BenchArgs,
        engine: &Engine<Ethereum>,
        block: &RecoveredBlock,
        state: &S,
    ) -> anyhow::Result<()>
    where
        S::Error: 'static,
    {
        let variants = variants();
        let engines: Vec<_> = variants
            .iter()
            .chain(&variants[..1])
            .map(|(_, techniques)| engine.with_techniques(*techniques))
            .collect();
        let subjects: Vec<_> = engines
            .iter()
            .map(|engine| Subject::new(engine, block, state, args.conditions).building(args.build))
            .collect();
        let reference = expected(&subjects[0])?;
        self.parallel.resize(variants.len(), Default::default());
        for (at, ((name, _), subject)) in variants.iter().zip(&subjects).enumerate() {
            let output = subject.once(Strategy::Auto)?.output;
            reference
                .compare(&output)
                .with_context(|| format!("{name} differs from sequential"))?;
            self.parallel[at].1 += output.work.executions;
        }
        let (mut sequential, mut parallel) = (Vec::new(), vec![Vec::new(); subjects.len()]);
        for run in 0..args.repeat as usize {
            self.was_busy |= is_busy(core_share(engine.threads()));
            // After so many parallel executions, a single warm-up is not enough.
            for _ in 0..2 {
                subjects[0].once(Strategy::Sequential)?;
            }
            sequential.push(subjects[0].once(Strategy::Sequential)?.took);
            subjects[0].once(Strategy::Auto)?;
            // Each run starts with another variant, so that none has a fixed position.
            for step in 0..subjects.len() {
                let at = (step + run) % subjects.len();
                subjects[at].once(Strategy::Auto)?;
                parallel[at].push(subjects[at].once(Strategy::Auto)?.took);
            }
        }
        self.txs += block.transactions.len();
        self.sequential += median(sequential).unwrap_or_default();
        self.again += parallel.pop().and_then(median).unwrap_or_default();
        for (sum, samples) in self.parallel.iter_mut().zip(parallel) {
            sum.0 += median(samples).unwrap_or_default();
        }
        Ok(())
    }

    fn row(self, workload: &'static str) -> AblationRow {
        let variant = |((variant, _), (took, executions)): ((_, _), (Duration, _))| {
            let speedup = self.sequential.as_secs_f64() / took.as_secs_f64();
            AblationVariant { variant, parallel_ms: ms(took), speedup, executions }
        };
        let first = self.parallel.first().map_or(self.again, |(took, _)| *took);
        AblationRow {
            workload,
            txs: self.txs,
            sequential_ms: ms(self.sequential),
            noise: first.as_secs_f64() / self.again.as_secs_f64(),
            busy: self.was_busy,
            variants: variants().into_iter().zip(self.parallel).map(variant).collect(),
        }
    }
}

fn print(printer: &Printer, row: &AblationRow) -> std::io::Result<()> {
    let noise = factor(Some(row.noise));
    let mut line = format!("{:<22} {:>6} {noise:>7}", row.workload, row.txs);
    for variant in &row.variants {
        line.push_str(&format!(" {:>8}", factor(Some(variant.speedup))));
    }
    printer.line(line)
}

/// The report of `bench --ablate`.
#[derive(Debug, Serialize)]
pub(super) struct AblationReport {
    schema: &'static str,
    rows: Vec<AblationRow>,
}

/// One workload, or the sum over all blocks of `--blocks`. Times are medians.
#[derive(Debug, Serialize)]
struct AblationRow {
    workload: &'static str,
    txs: usize,
    sequential_ms: f64,
    noise: f64,
    /// Whether other programs disturbed the measurement.
    busy: bool,
    variants: Vec<AblationVariant>,
}

/// The parallel path with `all` techniques, without the named one, or with `none`.
#[derive(Debug, Serialize)]
struct AblationVariant {
    variant: &'static str,
    parallel_ms: f64,
    speedup: f64,
    executions: u64,
}
