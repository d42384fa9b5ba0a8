//! `warpline conformance`: runs blockchain tests sequentially and in parallel.
//!
//! A case passes if both executions of every block agree on the output or the reason for rejection,
//! each block is accepted or rejected as the case expects, and the chain ends with the expected
//! head and state. Even the smallest blocks run in parallel. All cases share one engine. A second
//! thread reads and decodes files ahead.

mod database;
mod order;
mod report;
mod skips;

use std::{path::PathBuf, sync::mpsc, thread, time::Instant};

use anyhow::Context as _;
use clap::Args;
use indicatif::ProgressBar;
use warpline_engine::{Engine, Ethereum};
use warpline_limits::FileLimit;
use warpline_replay::{ChainTest, Input, InputError, Inputs, Origin, Verdict, run_chain_test};
use warpline_replay_command::results;
use warpline_terminal::{
    BAD, FAINT, Printer, Styled, Target, failed_case, is_broken_pipe, spinner,
};

use self::{
    order::Shuffled,
    report::{CaseRow, Tally},
    skips::Skips,
};
use crate::shared::{
    compare,
    json::{EngineInfo, Unusable},
    options::{ConditionArgs, EngineArgs, Mode, list},
};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline conformance fixtures/                     all cases under a directory
  warpline conformance --threads 4 tests.tar.zst     an archive, on four threads
  warpline conformance --shuffle 7 --json - tests/   in random order, results as JSON

Exit status: 0 no case failed, 1 a case failed or a skip is stale, 2 unusable input or arguments.")]
pub(crate) struct ConformanceArgs {
    /// Files, directories and archives with blockchain tests, such as a clone of ethereum/tests.
    #[arg(value_name = "INPUT")]
    inputs: Vec<PathBuf>,
    #[command(flatten)]
    engine: EngineArgs,
    /// Run the cases in a random order that depends only on this number. Each case is drawn from the
    /// next 1024.
    #[arg(long, value_name = "SEED")]
    shuffle: Option<u64>,
    /// Import the blocks of each case into an in-memory database as well, and expect the same verdicts.
    #[arg(long)]
    database: bool,
    /// Test the repair of transactions: record each slot of each transaction, and give every second one a wrong value.
    #[arg(long)]
    rehearse: bool,
    /// List of cases to skip, instead of the built-in list. Each line is `file | network | case |
    /// reason`. In the first three, `*` stands for any text.
    #[arg(long, value_name = "FILE")]
    skips: Option<PathBuf>,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

/// Maximum number of inputs that are decoded ahead. It limits their memory.
const AHEAD: usize = 64;

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &ConformanceArgs) -> anyhow::Result<u8> {
    if args.inputs.is_empty() {
        anyhow::bail!(
            "no fixtures given: name files, directories or archives with blockchain tests, \
             such as a checkout of ethereum/tests"
        );
    }
    let skips = skips(args)?;
    let target = results::json_target(args.json.as_deref(), args.skips.as_deref())?;
    let mut session = Session::new(args, skips, !matches!(target, Some(Target::Stdout)))?;
    thread::scope(|scope| {
        // When this closure returns, it drops the receiver, which ends the reading thread. If the
        // thread panics, the scope panics too: no fixture is skipped silently.
        let (sender, receiver) = mpsc::sync_channel(AHEAD);
        let mut found = Inputs::open(&args.inputs).map(Found::from);
        scope.spawn(move || found.try_for_each(|found| sender.send(found)));
        let mut found = receiver.into_iter();
        match args.shuffle {
            None => found.try_for_each(|found| session.take(found)),
            Some(seed) => Shuffled::new(found, seed).try_for_each(|found| session.take(found)),
        }
    })?;
    session.finish(target)
}

/// An item in the channel. Of blocks outside of a chain, only the origin is kept, because they may
/// be large.
enum Found {
    Case(Box<ChainTest>),
    NoTest(Origin),
    Unknown(Origin),
    Unusable(InputError),
}

impl From<Result<Input, InputError>> for Found {
    fn from(input: Result<Input, InputError>) -> Self {
        match input {
            Ok(Input::ChainTest(test)) => Self::Case(test),
            Ok(Input::Block(block)) => Self::NoTest(block.origin),
            Ok(Input::Skipped(origin)) => Self::Unknown(origin),
            Err(error) => Self::Unusable(error),
        }
    }
}

/// The list from `--skips`, or the built-in one.
fn skips(args: &ConformanceArgs) -> anyhow::Result<Skips> {
    let Some(path) = &args.skips else {
        return Skips::built_in().context("the built-in list of skips");
    };
    let text = FileLimit::LIST
        .read_text(path)
        .with_context(|| format!("cannot read the skips in {}", path.display()))?;
    Skips::parse(&text).with_context(|| path.display().to_string())
}

/// The result of a case.
enum Ending {
    Passed,
    Failed(String),
    Skipped(String),
}

impl From<Verdict> for Ending {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Passed => Self::Passed,
            Verdict::Failed(failure) => Self::Failed(failure.to_string()),
        }
    }
}

struct Session<'a> {
    args: &'a ConformanceArgs,
    engine: Engine<Ethereum>,
    start: Instant,
    printer: Printer,
    progress: ProgressBar,
    skips: Skips,
    tally: Tally,
}

impl<'a> Session<'a> {
    fn new(args: &'a ConformanceArgs, skips: Skips, print: bool) -> anyhow::Result<Self> {
        let config = args.engine.config(ConditionArgs::default());
        let engine = Engine::new(Ethereum::mainnet(), config)?;
        let engine = if args.rehearse { engine.rehearsing() } else { engine };
        let progress = spinner("{spinner} {pos} cases in {elapsed}, {per_sec}  {wide_msg}")?;
        Ok(Self {
            args,
            engine,
            start: Instant::now(),
            printer: Printer::new(print),
            progress,
            skips,
            tally: Tally::default(),
        })
    }

    fn print(&self, line: impl std::fmt::Display) -> anyhow::Result<()> {
        until_unread(self.progress.suspend(|| self.printer.line(line)).map_err(Into::into))
    }

    fn take(&mut self, found: Found) -> anyhow::Result<()> {
        match found {
            Found::Case(test) => self.case(&test),
            Found::NoTest(origin) => {
                self.unusable(format!("{origin}: not a blockchain test. Use `warpline replay`"))
            }
            Found::Unknown(origin) => {
                self.print(Styled(
                    FAINT,
                    format_args!("{origin}: not in a known format, ignored"),
                ))?;
                self.tally.ignored.push(origin.to_string());
                Ok(())
            }
            Found::Unusable(error) => self.unusable(error.to_string()),
        }
    }

    fn unusable(&mut self, error: String) -> anyhow::Result<()> {
        self.print(format_args!("{} {error}", Styled(BAD, "unusable input")))?;
        self.tally.unusable.push(Unusable { error });
        Ok(())
    }

    fn case(&mut self, test: &ChainTest) -> anyhow::Result<()> {
        self.progress.set_message(test.origin.to_string());
        let mut identical = true;
        let report = run_chain_test(test, |input, observer| {
            // The rules may differ between the blocks of a case.
            let engine = self.engine.with_vm(Ethereum::new(input.chain.clone()));
            let comparison = compare::test_block(&engine, input, Mode::Compare, observer);
            identical &= comparison.identical == Some(true);
            comparison.result
        });
        let stored = if self.args.database {
            database::compare(test, &report, &self.engine)
        } else {
            Ok(())
        };
        self.progress.inc(1);

        let blocks = report.blocks_run();
        let network = report.network;
        let file = Origin { case: None, ..report.origin.clone() }.to_string();
        let case = report.origin.case.as_deref().unwrap_or_default();
        let mut ending = Ending::from(report.verdict);
        if let Some(skip) = self.skips.find(&file, &network, case) {
            let reason = skip.excuse(matches!(ending, Ending::Passed)).to_owned();
            // A difference between the two executions is always a failure.
            if identical {
                ending = Ending::Skipped(reason);
            }
        }
        if let Err(difference) = stored {
            ending = Ending::Failed(difference.to_string());
        }
        if let Ending::Failed(reason) = &ending {
            self.print(failed_case(&report.origin, &network, reason))?;
        }
        let row =
            |reason| CaseRow { file, case: case.to_owned(), network: network.clone(), reason };
        self.tally.count(&network, blocks, ending, row);
        Ok(())
    }

    /// Prints the summary, writes the report and returns the exit status.
    fn finish(mut self, target: Option<Target>) -> anyhow::Result<u8> {
        self.progress.finish_and_clear();
        self.tally.note_stale(&self.skips);
        let elapsed = self.start.elapsed();
        until_unread(self.tally.print(&self.printer, elapsed))?;
        let code = self.tally.code();
        let nothing = self.tally.is_empty();
        if let Some(target) = target.and_then(|target| target.unless_empty(nothing)) {
            let engine =
                EngineInfo { version: env!("CARGO_PKG_VERSION"), threads: self.engine.threads() };
            let report = self.tally.into_report(engine, self.args.shuffle, elapsed);
            until_unread(target.write(&report))?;
        }
        if nothing {
            anyhow::bail!("no blockchain tests in {}", list(&self.args.inputs));
        }
        Ok(code)
    }
}

/// Ignores a closed pipe: the run must continue, because its exit status reports failed cases.
fn until_unread(result: anyhow::Result<()>) -> anyhow::Result<()> {
    match result {
        Err(error) if is_broken_pipe(&error) => Ok(()),
        result => result,
    }
}
