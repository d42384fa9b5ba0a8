//! `warpline peg demo`: a whole sidechain on loopback, made of the real commands.
//!
//! ```text
//!  peg demo ── pipe ──▶ worker ──▶ node, three operators, hub, shop, perhaps Bitcoin Core
//!                       has the simulated bitcoin node, the miner, the faucet and a Lightning node
//! ```
//!
//! A killed process cannot clean up, so two processes watch each other. The worker stops all parts when the pipe
//! closes, which also happens after SIGKILL. If the worker dies, this process ends the worker's process group.

mod chain;
mod euros;
mod faucet;
mod folder;
mod lightning;
mod market;
mod network;
mod parts;
mod ports;
mod tills;
mod worker;

use std::{
    env,
    path::{self, Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, bail};
use clap::Args;
use tokio::process::Command;
use warpline_terminal::{SUCCESS, UNUSABLE, signals};

pub(crate) use self::worker::{WorkerArgs, work};

/// With these variables, the parts would send their requests for loopback to another server.
const PROXIES: [&str; 3] = ["ALL_PROXY", "HTTP_PROXY", "HTTPS_PROXY"];

#[derive(Args, Debug)]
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

pub(super) fn run(args: &DemoArgs) -> anyhow::Result<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let signal = signals::first()?;
        let temporary;
        let folder = match &args.datadir {
            Some(folder) => folder,
            None => {
                let made = tempfile::Builder::new().prefix("warpline-demo-").tempdir();
                temporary = made.context("cannot create a temporary folder: use --datadir")?;
                temporary.path()
            }
        };
        let _lock = folder::claim(folder)?;
        let mut worker = command(args, folder)?.spawn().context("cannot start the demo")?;
        let (id, pipe) = (worker.id(), worker.stdin.take());
        tokio::select! {
            _ = worker.wait() => {}
            _ = signal => drop(pipe),
        }
        let status = worker.wait().await?;
        match status.code().and_then(|code| u8::try_from(code).ok()) {
            // The worker has stopped its parts, and printed its error.
            Some(code @ (SUCCESS | UNUSABLE)) => Ok(code),
            _ => {
                id.into_iter().for_each(parts::end_group);
                bail!("the demo has stopped, because its worker process has ended ({status})")
            }
        }
    })
}

fn command(args: &DemoArgs, folder: &Path) -> anyhow::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.args(["peg", "demo-worker", "--port", &args.port.to_string()]).stdin(Stdio::piped());
    command.arg("--datadir").arg(path::absolute(folder)?);
    if let Some(program) = &args.bitcoind {
        // The parts run in the demo's folder. The system looks for a bare name in `PATH`.
        let is_bare = program.components().count() == 1;
        command.arg("--bitcoind").arg(if is_bare {
            program.clone()
        } else {
            path::absolute(program)?
        });
    }
    command.args(args.datadir.is_none().then_some("--temporary"));
    command.args(args.json.then_some("--json"));
    for name in PROXIES {
        command.env_remove(name).env_remove(name.to_lowercase());
    }
    // Ctrl-C must reach only this process, so that the worker can stop the parts in order.
    #[cfg(unix)]
    command.process_group(0);
    #[cfg(windows)]
    command.creation_flags(0x200); // CREATE_NEW_PROCESS_GROUP
    Ok(command)
}
