//! `warpline convert`: converts inputs of other formats to captures.

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use warpline_replay::{Capture, Captured, CapturedState, Captures, IndexRow, Origin};
use warpline_replay_command::results;
use warpline_terminal::{BAD, FAINT, Printer, STRONG, Styled, counted, print_unusable, status};

use crate::shared::{block_chain::ChainArgs, options::list, remote::sink::Sink};

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline convert blocks/ -o captures/           to a directory with an index
  warpline convert blocks/ -o blocks.capture      to a single file
  warpline replay captures/                       run the captures

Exit status: 0 all inputs converted, 2 unusable input or arguments.")]
pub(crate) struct ConvertArgs {
    /// Files, directories and archives with snapshots, witnesses or captures.
    #[arg(value_name = "INPUT", required = true)]
    inputs: Vec<PathBuf>,
    #[command(flatten)]
    chain: ChainArgs,
    /// Output directory, or output file. A new name without an extension becomes a directory. A
    /// directory keeps its blocks, and `index.csv` lists them.
    #[arg(short, long, value_name = "FILE|DIR")]
    out: PathBuf,
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &ConvertArgs) -> anyhow::Result<u8> {
    let chain = args.chain.of_files(&args.inputs)?;
    // A conversion in place loses no block.
    if !args.inputs.contains(&args.out) {
        results::ensure_only_captures(&args.out)?;
    }
    let mut session = Session {
        sink: Sink::open(&args.out)?,
        printer: Printer::new(true),
        blocks: 0,
        bytes: 0,
        tests: BTreeSet::new(),
        unusable: 0,
    };
    let titles = format!("{:>9}  {:<8}  {:>10}  from", "block", "state", "bytes");
    session.printer.line(Styled(STRONG, titles))?;
    for captured in Captures::of_chain(&args.inputs, chain) {
        match captured {
            Ok(Captured::Block(origin, capture)) => session.block(&origin, &capture)?,
            Ok(Captured::ChainTest(test)) => session.chain_test(test.origin)?,
            Ok(Captured::Skipped(origin)) => {
                let note = warpline_replay_command::family::skipped(&origin);
                session.printer.line(Styled(FAINT, note))?;
            }
            Err(error) => session.unusable(&error)?,
        }
    }
    let Session { sink, printer, blocks, bytes, unusable, .. } = session;
    if blocks > 0 {
        sink.finish()?;
        printer.line(format_args!("\n{}, {}", counted(blocks, "block"), counted(bytes, "byte")))?;
    }
    print_unusable(&printer, unusable)?;
    anyhow::ensure!(blocks + unusable > 0, "no blocks in {}", list(&args.inputs));
    Ok(status(0, unusable))
}

struct Session {
    sink: Sink,
    printer: Printer,
    blocks: usize,
    bytes: usize,
    /// Files of blockchain tests that were already reported.
    tests: BTreeSet<Origin>,
    unusable: usize,
}

impl Session {
    fn block(&mut self, origin: &Origin, capture: &Capture) -> anyhow::Result<()> {
        let (row, bytes) = match (IndexRow::of(capture), capture.encode()) {
            (Ok(row), Ok(bytes)) => (row, bytes),
            (Err(error), _) => return self.unusable(&format_args!("{origin}: {error}")),
            (_, Err(error)) => return self.unusable(&format_args!("{origin}: {error}")),
        };
        let number = row.block_number;
        self.sink.write(row, &bytes)?;
        self.blocks += 1;
        self.bytes += bytes.len();
        let state = match &capture.state {
            CapturedState::Snapshot(_) => "snapshot",
            CapturedState::Witness(_) => "witness",
        };
        Ok(self
            .printer
            .line(format_args!("{number:>9}  {state:<8}  {:>10}  {origin}", bytes.len()))?)
    }

    /// Reports a file of blockchain tests, once.
    fn chain_test(&mut self, origin: Origin) -> anyhow::Result<()> {
        let file = Origin { case: None, ..origin };
        if !self.tests.insert(file.clone()) {
            return Ok(());
        }
        self.unusable(&format_args!(
            "{file}: a blockchain test is a whole chain and cannot become a capture of one block: replay the file \
             itself"
        ))
    }

    fn unusable(&mut self, reason: &dyn std::fmt::Display) -> anyhow::Result<()> {
        self.unusable += 1;
        Ok(self.printer.line(format_args!("{} {reason}", Styled(BAD, "unusable input")))?)
    }
}
