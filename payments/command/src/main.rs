//! The `till` command.

use std::process::ExitCode;

use clap::Parser;
use warpline_payments::TillCommands;

/// A non-custodial payment server for bitcoin and Lightning.
#[derive(Debug, Parser)]
#[command(name = "till", version = env!("WARPLINE_VERSION"), max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: TillCommands,
}

fn main() -> ExitCode {
    match Cli::parse().command.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            anstream::eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}
