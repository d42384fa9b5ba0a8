//! `warpline peg`: the commands of `payments/peg-command`, and the demo, which also needs the shop's crates.

#[cfg(feature = "payments")]
mod demo;

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum PegCommand {
    /// Try a whole sidechain on this machine: a regtest network, three operators, a wallet page, a shop, a Lightning
    /// hub and a lending market. It needs no bitcoin.
    #[cfg(feature = "payments")]
    #[command(after_help = "Examples:
  warpline peg demo                       keep nothing
  warpline peg demo --datadir demo        continue after a restart
  warpline peg demo --bitcoind bitcoind   use Bitcoin Core")]
    Demo(demo::DemoArgs),
    /// The process of `demo` that owns all others.
    #[cfg(feature = "payments")]
    #[command(hide = true)]
    DemoWorker(demo::WorkerArgs),
    #[command(flatten)]
    Other(Box<warpline_peg_command::PegCommand>),
}

pub(crate) fn run(command: &PegCommand) -> anyhow::Result<u8> {
    match command {
        #[cfg(feature = "payments")]
        PegCommand::Demo(args) => demo::run(args),
        #[cfg(feature = "payments")]
        PegCommand::DemoWorker(args) => demo::work(args),
        PegCommand::Other(command) => match &**command {
            warpline_peg_command::PegCommand::Operate(args) if args.has_node() => {
                crate::shared::datadir::guarded(|| super::node::operator::run(args))
            }
            command => warpline_peg_command::run(command),
        },
    }
}
