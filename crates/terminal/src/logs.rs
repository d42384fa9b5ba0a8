//! Logs of a node or an operator, on standard error.

use std::io::{stderr, stdout};

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use tracing_subscriber::{EnvFilter, fmt::writer::BoxMakeWriter};

#[derive(Args, Debug)]
#[command(next_help_heading = "Logs on standard error")]
pub struct LogArgs {
    /// Format of the logs.
    #[arg(long = "log.stdout.format", alias = "log.format", value_enum, default_value_t = Format::Terminal)]
    format: Format,
    /// Level or filter in the syntax of `tracing`, such as `info` or `warn,warpline_node=debug`.
    #[arg(
        long = "log.stdout.filter",
        alias = "log.filter",
        value_name = "FILTER",
        env = "RUST_LOG",
        default_value = "info,openraft=off"
    )]
    filter: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Text for people.
    Terminal,
    /// One JSON object per line, for programs.
    Json,
}

/// Starts logging.
pub fn init(args: &LogArgs) -> anyhow::Result<()> {
    let filter = EnvFilter::try_new(&args.filter)
        .with_context(|| format!("--log.stdout.filter {}", args.filter))?;
    begin(args.format, filter, false)
}

/// Starts logging as text. `filter` applies if the environment has no `variable`.
pub fn init_with(variable: &str, filter: &str, on_stdout: bool) -> anyhow::Result<()> {
    let chosen = EnvFilter::try_from_env(variable);
    begin(Format::Terminal, chosen.unwrap_or_else(|_| EnvFilter::new(filter)), on_stdout)
}

fn begin(format: Format, filter: EnvFilter, on_stdout: bool) -> anyhow::Result<()> {
    // ureq logs whole requests, with their keys.
    let filter = filter.add_directive("ureq=off".parse()?);
    // The database reports the failures of its tree, which calls each start a recovery.
    let filter = filter.add_directive("lsm_tree=off".parse()?);
    let (writer, choice) = match on_stdout {
        true => (BoxMakeWriter::new(stdout), anstream::AutoStream::choice(&stdout())),
        false => (BoxMakeWriter::new(stderr), anstream::AutoStream::choice(&stderr())),
    };
    let colours = choice != anstream::ColorChoice::Never;
    let logs = tracing_subscriber::fmt().log_internal_errors(!on_stdout);
    let logs = logs.with_writer(writer).with_env_filter(filter);
    let begun = match format {
        Format::Terminal => logs.with_ansi(colours).try_init(),
        Format::Json => logs.json().try_init(),
    };
    begun.map_err(|error| anyhow::anyhow!("logging: {error}"))
}
