//! The command line: the list of all subcommands. Each has its arguments in its own module.

#[cfg(all(test, feature = "full"))]
mod reference;

use std::io::Write as _;

use clap::{CommandFactory as _, Parser, Subcommand};
use clap_complete::Shell;
use warpline_terminal::SUCCESS;

use crate::{commands::*, shared::features};

/// Execute Ethereum blocks on all cores, with the same results as one transaction after the other.
#[derive(Debug, Parser)]
#[command(name = "warpline", version = VERSION, max_term_width = 100)]
#[command(after_help = "Examples:
  warpline replay              run ten real blocks that come with the program
  warpline replay blocks/      run the blocks in a directory
  warpline conformance tests/  run the blockchain tests in a directory
  warpline bench swaps-hot     measure one kind of generated block")]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Execute blocks in parallel and sequentially, compare and verify the results, and show the speed-up.
    Replay(replay::ReplayArgs),
    /// Verify each block in several processes, and compare them with one process.
    Audit(audit::AuditArgs),
    /// A process of `audit`.
    #[command(subcommand, hide = true)]
    AuditWorker(audit::worker::Task),
    /// Download blocks from a node, together with the state they need.
    Fetch(fetch::FetchArgs),
    /// Convert snapshots and witnesses to captures, which are small, checksummed and fast to read.
    Convert(convert::ConvertArgs),
    /// Run the blockchain tests of Ethereum, each block in parallel and sequentially.
    Conformance(conformance::ConformanceArgs),
    /// Measure the speed-up of parallel execution on generated blocks.
    Bench(bench::BenchArgs),
    /// Write a page that explains the speed-up of blocks and what limits it.
    Report(report::ReportArgs),
    /// Trace the transactions of blocks with Geth's tracers.
    Trace(trace::TraceArgs),
    /// Serve the chain in the database over JSON-RPC.
    Node(Box<node::NodeArgs>),
    /// Start a node for development, with funded accounts. Its options are those of anvil.
    #[command(after_help = dev::EXAMPLES, version = VERSION)]
    Dev(Box<dev::DevArgs>),
    /// Create a database from the genesis block of a chain.
    Init(init::InitArgs),
    /// Execute the blocks of chain files in parallel and add them to the database.
    Import(import::ImportArgs),
    /// Export the blocks in the database to a chain file.
    Export(export::ExportArgs),
    /// Check a database, show its size, or export its contents.
    #[command(subcommand)]
    Db(db::DbCommand),
    /// Search for bugs: execute random blocks in several ways, and compare the results.
    Fuzz(fuzz::FuzzArgs),
    /// Predict the behaviour of transactions before they run.
    #[command(subcommand)]
    Analyze(analyze::AnalyzeCommand),
    /// Measure the throughput and latency of a node with signed transactions.
    #[cfg(feature = "rpc")]
    Load(Box<warpline_load::LoadArgs>),
    /// Ask a question about many blocks, and write the answers to parquet files.
    #[cfg(feature = "survey")]
    Survey(survey::SurveyArgs),
    /// Let several machines produce one chain, which survives the loss of a machine.
    #[cfg(feature = "cluster")]
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Use bitcoin as the coin of a chain: deposits, withdrawals, and the work of the operators.
    #[cfg(feature = "peg")]
    #[command(subcommand)]
    Peg(warpline_peg_command::PegCommand),
    /// Run a shop that takes bitcoin and Lightning payments.
    #[cfg(feature = "payments")]
    #[command(subcommand)]
    Till(warpline_payments::TillCommands),
    /// Print a completion script for a shell.
    #[command(after_help = "Example:
  warpline completions bash > /etc/bash_completion.d/warpline")]
    Completions {
        /// The shell.
        shell: Shell,
    },
}

/// The version, the commit and the features, from `build.rs`.
const VERSION: &str = env!("WARPLINE_VERSION");

/// Reads the command line. clap ends the process after help and after most mistakes.
pub(crate) fn command() -> anyhow::Result<Command> {
    match Cli::try_parse_from(node::with_file(std::env::args_os().collect())?) {
        Ok(cli) => Ok(cli.command),
        Err(error) => Err(features::lacking(&error).unwrap_or_else(|| error.exit())),
    }
}

/// Prints the completion script for `shell`. The buffer is necessary, because clap panics at a
/// closed pipe.
pub(crate) fn print_completions(shell: Shell) -> anyhow::Result<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "warpline", &mut script);
    std::io::stdout().write_all(&script)?;
    Ok(SUCCESS)
}
