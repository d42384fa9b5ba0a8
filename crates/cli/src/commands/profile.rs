//! `warpline profile`: finds the variables and source lines that serialise a project's contracts.

mod baseline;
mod load;
mod project;
mod record;
mod summary;

use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use warpline_terminal::{BAD, FAILURE, GOOD, Planned, Printer, SUCCESS, Styled, Target};

use self::{baseline::Baseline, load::Filter, project::Project, summary::Summary};
use crate::shared::remote::{args::NodeArgs, range::BlockRange};

const BASELINE: &str = "warpline-profile.json";

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  warpline profile                          the tests of Hardhat, or the only script of Foundry
  warpline profile script/Load.s.sol        one script, or one test file of Hardhat
  warpline profile -- node load.js          any command; it finds the node in $ETH_RPC_URL
  warpline profile --rpc http://127.0.0.1:8545
                                            the blocks of a running node
  warpline profile --save                   write warpline-profile.json, to commit it
  warpline profile --check                  compare with that file

Exit status: 0 profiled, 1 --check found a difference, 2 the command failed or its transactions are unusable.")]
pub(crate) struct ProfileArgs {
    /// A script of Foundry or Hardhat, or a test file of Hardhat.
    #[arg(value_name = "FILE", conflicts_with = "rpc")]
    file: Option<String>,
    /// A command that sends transactions to the node at `ETH_RPC_URL`. After FILE: further options for forge or Hardhat.
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "rpc")]
    command: Vec<String>,
    #[command(flatten)]
    filter: Filter,
    /// Further artefacts, such as those of a package. Can be repeated.
    #[arg(long, value_name = "PATH")]
    abi: Vec<PathBuf>,
    /// Options of `warpline dev` for the node, such as `--node="--fork-url URL"`.
    #[arg(long, value_name = "OPTIONS", allow_hyphen_values = true, conflicts_with = "rpc")]
    node: Vec<String>,
    /// Write the speed-up and the hot variables to a file [default: warpline-profile.json].
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = BASELINE)]
    save: Option<PathBuf>,
    /// Fail if they differ from the file of `--save`. Name another one as `--check=FILE`.
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = BASELINE, conflicts_with = "save")]
    check: Option<PathBuf>,
    /// By how many percent the speed-up may differ from the file.
    #[arg(long, value_name = "PERCENT", default_value_t = 5, requires = "check")]
    tolerance: u8,
    /// Write the results as JSON to a file, or to standard output instead of the text.
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
    /// Take the transactions from the node with this JSON-RPC URL, and run nothing.
    #[arg(long, value_name = "URL", help_heading = "A running node")]
    rpc: Option<String>,
    /// Its blocks: a number, `latest`, `A..=B`, or `A..B` without B.
    #[arg(
        long,
        value_name = "A..=B",
        default_value = "1..=latest",
        requires = "rpc",
        help_heading = "A running node"
    )]
    blocks: BlockRange,
    /// A header for the requests to the node, such as `X-Api-Key: VALUE`. Can be repeated.
    #[arg(long, value_name = "HEADER", requires = "rpc", help_heading = "A running node")]
    rpc_header: Vec<String>,
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &ProfileArgs) -> anyhow::Result<u8> {
    let project = Project::here();
    let expected = args.check.as_deref().map(Baseline::read).transpose()?;
    let saved = args.save.as_deref().map(Planned::new).transpose()?;
    let is_taken = |it| args.save.iter().chain(&args.check).any(|other| other == it);
    ensure!(
        !args.json.as_ref().is_some_and(is_taken),
        "--json needs another file than --save and --check"
    );
    let target = Target::open(args.json.as_deref())?;
    let recording = match &args.rpc {
        Some(url) => record::of_node(url, &args.blocks, &NodeArgs::uncached(&args.rpc_header)?)?,
        None => record::of_command(&project.run(args.file.as_deref(), &args.command)?, &args.node)?,
    };
    let executed = recording.execute()?;
    ensure!(!executed.is_empty(), "the node got no transaction. {}", project.how_to_send());
    let summary = Summary::new(&executed, &project.artefacts(&args.abi)?, &args.filter, project)?;
    let printer = Printer::new(!matches!(target, Some(Target::Stdout)));
    summary.print(&printer)?;
    target.map(|it| it.write(&summary)).transpose()?;
    if let Some((file, path)) = saved.zip(args.save.as_ref()) {
        file.write(Baseline::of(&summary)?.text()?.as_bytes())?;
        printer.line(format_args!("{} {}", Styled(GOOD, "wrote"), path.display()))?;
    }
    let Some((expected, path)) = expected.zip(args.check.as_ref()) else { return Ok(SUCCESS) };
    let differences = Baseline::of(&summary)?.differences(&expected, args.tolerance);
    if differences.is_empty() {
        printer.line(format_args!("{} with {}", Styled(GOOD, "agrees"), path.display()))?;
        return Ok(SUCCESS);
    }
    let (verdict, list) = (Styled(BAD, "differs"), differences.join("\n  "));
    anstream::eprintln!(
        "{verdict} from {}:\n  {list}\nIf you want this change, run with --save.",
        path.display()
    );
    Ok(FAILURE)
}
