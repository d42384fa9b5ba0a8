//! The `warpline` command.

mod analyze;
mod args;
mod audit;
mod bench;
mod block_chain;
mod chain;
#[cfg(feature = "cluster")]
mod cluster;
mod compare;
mod conformance;
mod convert;
mod dev;
mod family;
mod features;
mod fetch;
mod file_arg;
mod fuzz;
mod json;
mod measure;
mod node;
#[cfg(all(test, feature = "full"))]
mod reference;
#[cfg_attr(not(feature = "rpc"), expect(dead_code, reason = "only `rpc` connects to nodes"))]
mod remote;
mod replay;
mod report;
#[cfg(feature = "survey")]
mod survey;
mod trace;
mod whole;

use std::{io::Write as _, process::ExitCode};

use anyhow::Context as _;
use clap::{CommandFactory, Parser};
use clap_complete::Shell;
use warpline_crypto::Simd;
use warpline_terminal::{SUCCESS, UNUSABLE, complain, is_broken_pipe};

use self::{
    args::{Cli, Command},
    dev::{
        DevArgs,
        anvil::{self, Anvil, AnvilCommand},
    },
};

/// Each block allocates and frees much memory on several threads. The system's allocator would
/// return it to the kernel and fault it in again for the next block.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    warpline_crypto::install();
    let start = || if anvil::is_the_name() { run_as_anvil() } else { run(command()?) };
    match select_simd().and_then(|()| start()) {
        Ok(code) => code.into(),
        // The reader closed the pipe, as `head` does. This is not an error.
        Err(error) if is_broken_pipe(&error) => SUCCESS.into(),
        Err(error) => {
            complain(&error);
            UNUSABLE.into()
        }
    }
}

/// Runs the command and returns the exit status.
fn run(command: Command) -> anyhow::Result<u8> {
    match command {
        Command::Replay(args) => replay::run(&args),
        Command::Audit(args) => audit::run(&args),
        Command::AuditWorker { task } => audit::worker::run(&task),
        Command::Fetch(args) => fetch::run(&args),
        Command::Convert(args) => convert::run(&args),
        Command::Conformance(args) => conformance::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Report(args) => report::run(&args),
        Command::Trace(args) => trace::run(&args),
        Command::Node(args) => chain::guarded(|| node::run(&args)),
        Command::Dev(args) => chain::guarded(|| dev::run(&args)),
        Command::Init(args) => chain::init::run(&args),
        Command::Import(args) => chain::guarded(|| chain::import::run(&args)),
        Command::Export(args) => chain::guarded(|| chain::export::run(&args)),
        Command::Db { command } => chain::guarded(|| chain::db::run(&command)),
        Command::Fuzz(args) => fuzz::run(&args),
        Command::Analyze { command } => analyze::run(&command),
        #[cfg(feature = "rpc")]
        Command::Load(args) => warpline_load::run(&args),
        #[cfg(feature = "survey")]
        Command::Survey(args) => survey::run(&args),
        #[cfg(feature = "cluster")]
        Command::Cluster { command } => cluster::run(&command),
        #[cfg(feature = "peg")]
        Command::Peg { command } => warpline_peg_command::run(&command),
        #[cfg(feature = "payments")]
        Command::Till { command } => command.run().map(|()| SUCCESS),
        Command::Completions { shell } => print_completions(shell),
    }
}

fn run_as_anvil() -> anyhow::Result<u8> {
    let Anvil::<DevArgs> { node, command } = Anvil::read();
    match command {
        None => chain::guarded(|| dev::run(&node)),
        Some(AnvilCommand::Completions { shell }) => {
            Anvil::<DevArgs>::print_completions(shell)?;
            Ok(SUCCESS)
        }
    }
}

/// Obeys `WARPLINE_SIMD`, which names the vector instructions to use.
fn select_simd() -> anyhow::Result<()> {
    let Some(name) = std::env::var_os("WARPLINE_SIMD").filter(|name| !name.is_empty()) else {
        return Ok(());
    };
    name.to_string_lossy().parse().and_then(Simd::select).context("WARPLINE_SIMD")
}

/// Reads the command line. clap ends the process after help and after most mistakes.
fn command() -> anyhow::Result<Command> {
    match Cli::try_parse_from(node::arguments()?) {
        Ok(cli) => Ok(cli.command),
        Err(error) => Err(features::lacking(&error).unwrap_or_else(|| error.exit())),
    }
}

/// Prints the completion script for `shell`. The buffer is necessary, because clap panics at a
/// closed pipe.
fn print_completions(shell: Shell) -> anyhow::Result<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "warpline", &mut script);
    std::io::stdout().write_all(&script)?;
    Ok(SUCCESS)
}
