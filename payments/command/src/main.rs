//! The `till` command.

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser};
use warpline_input::arguments;
use warpline_payments::TillCommand;

/// A non-custodial payment server for bitcoin and Lightning.
#[derive(Debug, Parser)]
#[command(name = "till", version = env!("WARPLINE_VERSION"), max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: TillCommand,
}

fn main() -> ExitCode {
    let command = arguments::reading_urls(Cli::command());
    let cli: Cli = arguments::parse_with(command, std::env::args_os());
    match cli.command.run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            anstream::eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}
