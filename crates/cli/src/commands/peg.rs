//! `warpline peg`: the commands of `payments/peg-command`, and the demo, which also needs the shop's crates.

#[cfg(feature = "payments")]
mod demo;

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum PegCommand {
    /// Try a whole sidechain on this machine: a regtest network, three operators, a wallet page, a shop, a Lightning
    /// hub and a lending market. It needs no bitcoin.
    #[command(after_help = "Examples:
  warpline peg demo                       keep nothing
  warpline peg demo --datadir demo        continue after a restart
  warpline peg demo --bitcoind bitcoind   use Bitcoin Core")]
    Demo(DemoArgs),
    /// The process of `demo` that owns all others.
    #[cfg(feature = "payments")]
    #[command(hide = true)]
    DemoWorker(demo::WorkerArgs),
    #[command(flatten)]
    Other(Box<warpline_peg_command::PegCommand>),
}

#[derive(Args, Debug)]
#[cfg_attr(not(feature = "payments"), expect(dead_code, reason = "this build refuses the command"))]
pub(crate) struct DemoArgs {
    /// The port of the wallet page. The other servers take the next nine. 0 chooses free ports.
    #[arg(long, default_value_t = 8650, value_parser = clap::value_parser!(u16).range(..=65_526))]
    port: u16,
    /// Keep all data in this folder, and continue from it [default: a temporary folder].
    #[arg(long, value_name = "DIR")]
    datadir: Option<PathBuf>,
    /// Run this program of Bitcoin Core instead of the simulated bitcoin node.
    #[arg(long, value_name = "PROGRAM")]
    bitcoind: Option<PathBuf>,
    /// Print the addresses and keys of all parts as one line of JSON, instead of the link.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(command: &PegCommand) -> anyhow::Result<u8> {
    match command {
        #[cfg(feature = "payments")]
        PegCommand::Demo(args) => demo::run(args),
        #[cfg(not(feature = "payments"))]
        PegCommand::Demo(_) => anyhow::bail!(
            "`peg demo` needs the feature `payments`, which this build lacks: install Warpline again with \
             `--features payments`, or with `--features full` for all commands"
        ),
        #[cfg(feature = "payments")]
        PegCommand::DemoWorker(args) => demo::work(args),
        PegCommand::Other(command) => warpline_peg_command::run(command),
    }
}
