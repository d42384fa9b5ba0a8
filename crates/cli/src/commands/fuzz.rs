//! `warpline fuzz`: compares all ways of execution on random blocks.

use std::{io, path::PathBuf};

use warpline_fuzz::search;
use warpline_terminal::{FAILURE, SUCCESS, Target};

/// The arguments of `fuzz`.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  warpline fuzz                                 a minute of blocks of all forks
  warpline fuzz --seconds 3600 --out findings   an hour, with the findings in a directory
  warpline fuzz --seed 7 --only 1234            one block, again and again
  warpline replay findings/                     replays the findings

Exit status: 0 no bug found, 1 two ways of execution differ, 2 unusable arguments.")]
pub(crate) struct FuzzArgs {
    #[command(flatten)]
    search: search::Args,
    /// Write the results as JSON to a file, or to standard output instead of the text.
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &FuzzArgs) -> anyhow::Result<u8> {
    let target = Target::open(args.json.as_deref())?;
    let report = match target {
        Some(Target::Stdout) => search::run(&args.search, &mut io::sink())?,
        _ => search::run(&args.search, &mut io::stdout())?,
    };
    if let Some(target) = target {
        target.write(&report)?;
    }
    Ok(if report.findings.is_empty() { SUCCESS } else { FAILURE })
}
