//! `warpline survey`: asks a question about many blocks.

use std::{
    collections::HashSet,
    path::{Path, PathBuf},
};

use alloy_primitives::B256;
use anyhow::{Context as _, bail, ensure};
use clap::{Args, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use warpline_engine::{Engine, Ethereum};
use warpline_limits::FileLimit;
use warpline_savings::{estimate::ESTIMATE_NOTE, report::EARLIER_RULE_NOTE};
use warpline_survey::{
    Answers, Estimate, Event, GasSchedule, MIN_SAMPLE, Question, Sample, Speedups, Summary, Survey,
    estimates::{Estimates, holds_estimates},
};
use warpline_terminal::{
    BAD, FAINT, GOOD, Printer, STRONG, Styled, counted, is_broken_pipe, print_unusable, spinner,
    status,
};

use crate::shared::{
    options::{ConditionArgs, EngineArgs, list},
    remote::{
        Request,
        args::RemoteArgs,
        range::BlockRange,
        traces::{TracedBlock, Tracing},
    },
};

/// Counts the releases that have surveys. A release continues the surveys of earlier ones. Within a
/// release, another build may have a patched engine, whose answers must stay apart.
const RELEASE: u32 = 6;
/// The first release whose engine assumes the nonces of senders.
const ASSUMES_NONCES: u32 = 4;

/// The arguments of `survey`.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline survey blocks/ --ask parallel -o answers/    what parallel execution could save
  warpline survey blocks/ --ask parallel -o answers/ --sample 1000
                                                        the same from a sample, with a margin of error
  warpline survey --rpc URL --blocks 1..=latest --sample 1000 --ask parallel -o answers/
                                                        an estimate from the traces of any EVM chain
  warpline survey blocks/ --ask agree -o results/       does this engine agree with the chain?
  warpline survey blocks/ --ask gas --gas-schedule amsterdam -o repriced/
                                                        which transactions break under the next fork?
  duckdb -c \"select sum(gas_used) / sum(cores_8_gas) from 'answers/replay/*.parquet' where status = 'agrees'\"

Start an interrupted survey again to continue it.

Exit status: 0 all blocks agree, 1 a block differs from its header, 2 unusable input or arguments.")]
pub(crate) struct SurveyArgs {
    /// Files, directories and archives with blocks, or `-` for captures from standard input.
    #[arg(value_name = "INPUT", required_unless_present = "rpc")]
    inputs: Vec<PathBuf>,
    #[command(flatten)]
    remote: RemoteArgs,
    /// The question about each block.
    #[arg(long, value_enum)]
    ask: Ask,
    /// Directory for the answers. Blocks that already agree there are skipped.
    #[arg(short, long, value_name = "DIR")]
    out: PathBuf,
    /// For --ask gas: a fork such as `amsterdam`, or a TOML file with a line `NAME = GAS` for each cost
    /// that changes.
    #[arg(long, value_name = "FORK|FILE")]
    gas_schedule: Option<PathBuf>,
    /// Ask only about N blocks, chosen at random. A larger N keeps these blocks and adds others.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    sample: Option<u32>,
    /// Number that determines the sample.
    #[arg(long, value_name = "N", default_value_t = 0, requires = "sample")]
    seed: u64,
    #[command(flatten)]
    engine: EngineArgs,
}

/// A value of `--ask`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Ask {
    /// Does the result of the execution match the header?
    Agree,
    /// How much faster could the block run on several cores, and what prevents it?
    Parallel,
    /// What would each transaction do under another gas schedule?
    Gas,
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &SurveyArgs) -> anyhow::Result<u8> {
    ensure!(
        (args.ask == Ask::Gas) == args.gas_schedule.is_some(),
        "`--ask gas` needs `--gas-schedule FORK|FILE`, and other questions do not accept it"
    );
    let question = match (args.ask, &args.gas_schedule) {
        (_, Some(path)) => Question::Gas { schedule: schedule(path)? },
        (Ask::Parallel, None) => Question::Parallel,
        (_, None) => Question::Agree,
    };
    ensure!(
        cfg!(unix) || args.inputs.iter().all(|input| input.as_os_str() != "-"),
        "a survey cannot read standard input on this system: name files or directories"
    );
    let inputs: Vec<PathBuf> = args.inputs.iter().map(|input| path_of(input)).collect();
    let is_pipe =
        |input: &&PathBuf| input.metadata().is_ok_and(|input| !input.is_file() && !input.is_dir());
    if let Some(pipe) = inputs.iter().find(is_pipe).filter(|_| args.sample.is_some()) {
        bail!(
            "--sample reads the input twice, and {} can be read only once: name files or directories",
            pipe.display()
        );
    }
    let node = args.remote.rpc.as_ref().zip(args.remote.blocks.as_ref());
    ensure!(
        !args.out.is_dir() || holds_estimates(&args.out)? != Some(node.is_none()),
        "{} cannot hold both executed blocks and estimates: choose another folder",
        args.out.display()
    );
    let sample = args.sample.map(|size| Sample { size: size as usize, seed: args.seed });
    if let Some((url, range)) = node {
        return estimate(args, url, range, sample);
    }
    let chain = args.remote.node.chain.of_files(&args.inputs)?;
    let mut answers = open(args, &question)?;
    let engine = Engine::new(Ethereum::mainnet(), args.engine.config(ConditionArgs::default()))?;
    let survey = Survey { inputs, question, sample, vm: Ethereum::new };
    let mut progress = Progress::new()?;
    for program in answers.earlier_programs() {
        let note = format!("continuing the answers of an earlier release ({program})");
        progress.say(Styled(FAINT, note));
    }
    let summary =
        survey.run(chain.as_ref(), &engine, &mut answers, |event| progress.take(&event))?;
    progress.bar.finish_and_clear();
    let Progress { unusable, examined, known, .. } = progress;
    let found = examined.len() + known + unusable;
    ensure!(found > 0, "no blocks in {}", list(&args.inputs));
    let printed = print(&summary, (examined.len(), known, unusable), args);
    // A closed pipe does not change the exit status.
    printed.or_else(|error| if is_broken_pipe(&error) { Ok(()) } else { Err(error) })?;
    Ok(status(summary.differing, summary.unusable + unusable))
}

/// Answers from the traces of a node, and returns the exit status.
fn estimate(
    args: &SurveyArgs,
    url: &str,
    range: &BlockRange,
    sample: Option<Sample>,
) -> anyhow::Result<u8> {
    ensure!(
        args.ask == Ask::Parallel,
        "traces answer only --ask parallel: download the blocks with `warpline fetch`, and name their folder"
    );
    Tracing::check_options(&args.remote.node)?;
    let mut node = Tracing::new(url, Request { sample, ..Request::all(range) }, &args.remote.node)?;
    let (count, span) = (node.numbers().count(), node.range[1] - node.range[0] + 1);
    let answers = open(args, &Question::Parallel)?;
    node.counts_nonces = answers.counts_nonces;
    let mut estimates = Estimates::new(answers, node.chain_id, count, span)?;
    let (known, bar) = (estimates.known.clone(), Progress::new()?.bar);
    // A block's hash covers all earlier blocks.
    if let Some((number, hash)) = known.range(..=node.range[1]).next_back() {
        ensure!(
            node.head(*number)?.hash == *hash,
            "{} has the answer for another block {number} than the node: choose another folder",
            args.out.display()
        );
    }
    let missing = node.each(
        node.numbers().filter(|it| !known.contains_key(it)),
        |TracedBlock { head, estimated: block, .. }| {
            bar.inc(1);
            Ok(estimates.add((head.number.to(), head.hash), head.timestamp.to(), &block)?)
        },
    )?;
    bar.finish_and_clear();
    let (printer, added) = (Printer::new(true), estimates.known.len() - known.len());
    let mut summary = estimates.finish(node.numbers(), usize::try_from(span)?)?;
    printer.line(Styled(
        STRONG,
        format_args!("{} of {span} estimated", counted(count - missing, "block")),
    ))?;
    if let Some(speedups) = &mut summary.speedups {
        if sample.is_none() {
            speedups.limit.margin = 0.0;
        }
        print_speedups(&printer, speedups, None)?;
        printer.line(ESTIMATE_NOTE)?;
    }
    printer.line(Styled(
        FAINT,
        format_args!("{} added to {}", counted(added, "answer"), args.out.display()),
    ))?;
    Ok(status(0, missing))
}

/// The version and checksum of this program. A patched engine has the same version.
fn program() -> anyhow::Result<String> {
    let read = std::env::current_exe().and_then(std::fs::read);
    let checksum =
        crc32fast::hash(&read.context("cannot read this program to compute its checksum")?);
    Ok(format!("{} {checksum:08x} release {RELEASE}", env!("CARGO_PKG_VERSION")))
}

/// Opens the answers. A survey keeps the rule with which it began, so that its totals do not mix two rules.
fn open(args: &SurveyArgs, question: &Question) -> anyhow::Result<Answers> {
    let mut answers = Answers::open(&args.out, question, &program()?, |it| is_before(it, RELEASE))?;
    answers.counts_nonces =
        answers.earlier_programs().iter().any(|it| is_before(it, ASSUMES_NONCES));
    Ok(answers)
}

/// Whether this result of [`program`] is from before `release`. The first release wrote no number.
fn is_before(program: &str, release: u32) -> bool {
    match program.split(' ').collect::<Vec<_>>()[..] {
        ["0.1.0", _] => true,
        [_, _, "release", number] => number.parse().is_ok_and(|number: u32| number < release),
        _ => false,
    }
}

/// The gas schedule of a fork or in a file.
fn schedule(path: &Path) -> anyhow::Result<GasSchedule> {
    if let Some(schedule) = path.to_str().and_then(GasSchedule::of_fork) {
        return Ok(schedule);
    }
    let text = FileLimit::CONFIG.read_text(path);
    let text = text.with_context(|| {
        format!("{} is neither a fork nor a file that can be read", path.display())
    })?;
    // The error of the schedule would quote the file, which may be a key.
    warpline_limits::parse_toml::<toml::Table>(&text)
        .with_context(|| path.display().to_string())?;
    text.parse().with_context(|| format!("cannot use the gas schedule {}", path.display()))
}

/// The file for an argument.
fn path_of(input: &Path) -> PathBuf {
    if input.as_os_str() == "-" { "/dev/stdin".into() } else { input.to_owned() }
}

/// Shows what happens, on standard error.
struct Progress {
    bar: ProgressBar,
    /// The hashes of the blocks, which can occur several times.
    examined: HashSet<B256>,
    known: usize,
    /// The number of inputs that cannot be read.
    unusable: usize,
}

impl Progress {
    fn new() -> anyhow::Result<Self> {
        let bar = spinner("{spinner} {pos} blocks in {elapsed}, {per_sec}")?;
        Ok(Self { bar, examined: HashSet::new(), known: 0, unusable: 0 })
    }

    fn take(&mut self, event: &Event<'_>) {
        match event {
            Event::Found => self.bar.inc(1),
            Event::Sampled { size, .. } => {
                self.bar.reset();
                self.bar.set_length(*size as u64);
                let style = "{bar:30} {pos} of {len} blocks, {per_sec}, done in {eta}";
                if let Ok(style) = ProgressStyle::with_template(style) {
                    self.bar.set_style(style);
                }
            }
            Event::Known => {
                self.known += 1;
                self.bar.inc(1);
            }
            Event::Answer(answer) => {
                self.examined.insert(answer.hash);
                self.bar.inc(1);
                if let Some(error) = &answer.error {
                    let status = Styled(BAD, answer.status.name());
                    self.say(format_args!("{status} {}: {error}", answer.number));
                }
            }
            Event::Unusable(error) => {
                self.unusable += 1;
                self.say(format_args!("{} {error}", Styled(BAD, "unusable input")));
            }
            Event::Skipped(origin) => {
                self.say(Styled(
                    FAINT,
                    format_args!("{origin}: a blockchain test or an unknown format, skipped"),
                ));
            }
        }
    }

    fn say(&self, line: impl std::fmt::Display) {
        // Without standard output, the exit status still shows the error.
        let _ = self.bar.suspend(|| Printer::new(true).line(line));
    }
}

/// Prints the totals. `new` and `known` are the numbers of blocks from this run and from earlier ones.
fn print(
    summary: &Summary,
    (new, known, unusable): (usize, usize, usize),
    args: &SurveyArgs,
) -> anyhow::Result<()> {
    let printer = Printer::new(true);
    print_unusable(&printer, unusable)?;
    if summary.blocks() == 0 {
        return Ok(());
    }
    let of = summary.population.map(|population| format!(" of {population}")).unwrap_or_default();
    let part = |count: usize, [one, many]: [&str; 2], style| {
        let verb = if count == 1 { one } else { many };
        (count > 0).then(|| Styled(style, format_args!("{count} {verb}")).to_string())
    };
    let parts = [
        part(summary.agreeing, ["agrees", "agree"], GOOD),
        part(summary.differing, ["differs", "differ"], BAD),
        part(summary.unusable, ["is unusable", "are unusable"], BAD),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    let blocks = Styled(STRONG, format_args!("{}{of}", counted(summary.blocks(), "block")));
    printer.line(format_args!("{blocks}: {}", parts.join(", ")))?;
    if let Some(speedups) = &summary.speedups {
        print_speedups(&printer, speedups, summary.without_repairs.as_ref())?;
        if summary.without_repairs.is_none() {
            printer.line(EARLIER_RULE_NOTE)?;
        }
    }
    if !summary.verdicts.is_empty() {
        printer.line(Styled(STRONG, "transactions  under the other gas schedule"))?;
    }
    for (verdict, count) in &summary.verdicts {
        let (name, meaning) = (verdict.name(), Styled(FAINT, verdict.describe()));
        printer.line(format_args!("{count:>12}  {name:<12}  {meaning}"))?;
    }
    for (contract, share) in &summary.contracts {
        let share = share * 100.0;
        printer.line(format_args!("{share:5.1} % of the gas waits for changes in {contract}"))?;
    }
    let earlier = if known > 0 { format!(", {known} were there already") } else { String::new() };
    let out = args.out.display();
    printer
        .line(Styled(FAINT, format_args!("{} added to {out}{earlier}", counted(new, "answer"))))?;
    Ok(())
}

/// Prints a column for each number of cores.
fn print_speedups(
    printer: &Printer,
    speedups: &Speedups,
    without_repairs: Option<&Speedups>,
) -> anyhow::Result<()> {
    let columns = speedups.on_cores.iter().map(|(cores, estimate)| (cores.to_string(), *estimate));
    let columns: Vec<_> = columns.chain([("any".to_owned(), speedups.limit)]).collect();
    let line = |title: &str, cell: &dyn Fn(&(String, Estimate)) -> String| {
        let cells: String = columns.iter().map(|column| format!("{:>8}", cell(column))).collect();
        format!("{title:<10}{cells}")
    };
    printer.line(Styled(STRONG, line("cores", &|(cores, _)| cores.clone())))?;
    printer.line(line("speed-up", &|(_, estimate)| format!("{:.2}x", estimate.value)))?;
    if speedups.limit.margin.is_infinite() {
        let note = format!("A margin of error needs a sample of at least {MIN_SAMPLE} blocks.");
        printer.line(Styled(FAINT, note))?;
    } else if speedups.limit.margin > 0.0 {
        printer.line(line("margin", &|(_, estimate)| format!("±{:.2}", estimate.margin)))?;
    }
    if let Some(Speedups { on_cores, limit }) = without_repairs {
        let estimates = on_cores.iter().map(|(_, estimate)| estimate).chain([limit]);
        let cells: String = estimates.map(|estimate| format!("{:>7.2}x", estimate.value)).collect();
        printer.line(format_args!("no repairs{cells}"))?;
    }
    Ok(())
}
