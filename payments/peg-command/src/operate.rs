//! `warpline peg operate`: opens the files of an [operator](warpline_federation::Operator), and runs its signer and its
//! HTTP server.
//!
//! The operator's [follower](warpline_federation::Follower) caches what it finds on Bitcoin in the history file.

use std::{
    ffi::OsString,
    fs, io,
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, ensure};
use bitcoin::key::{Keypair, XOnlyPublicKey};
use clap::Args;
use warpline_federation::{
    AddressBook, ChainNode, Description, DescriptionError, Follower, Operator, OwnNode, Peers,
    Rounds, WriteOff,
};
use warpline_server::Responses;
use warpline_terminal::{Printer, lock_folder, logs, signals};

use super::{key::read_key, options::BitcoinArgs, page::PageArgs};

/// The bounds of the interval at which the operator polls a peer's deposit addresses.
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(200);
const MAX_SYNC_INTERVAL: Duration = Duration::from_secs(2);

const MAX_CONNECTIONS: usize = 500;

#[derive(Args, Debug)]
pub struct OperateArgs {
    /// The file with the description of the peg.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Your key, from `warpline peg key`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    #[command(flatten)]
    bitcoin: BitcoinArgs,
    /// The JSON-RPC of your own node of the chain, if that is another process.
    #[arg(long, value_name = "URL", required_unless_present = "node", conflicts_with = "node")]
    rpc: Option<String>,
    /// Run your node in this process, with these options of `warpline node`. It gets --http, the description and your bitcoin node.
    #[arg(last = true, value_name = "NODE OPTION")]
    node: Vec<OsString>,
    /// Where users and the other operators reach you. Port 0 chooses a free port.
    #[arg(long, value_name = "ADDR:PORT", default_value = "127.0.0.1:8650")]
    listen: SocketAddr,
    /// The other operators' addresses. Can be repeated.
    #[arg(long = "peer", value_name = "URL")]
    peers: Vec<String>,
    /// Run although the key is not yet that of an operator. `warpline peg replace` makes it one.
    #[arg(long)]
    join: bool,
    /// The directory for the history of the treasury, and the addresses of users.
    #[arg(long, value_name = "DIR", default_value = "peg")]
    datadir: PathBuf,
    /// How long you propose before it is the next operator's turn.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = warpline_input::interval)]
    turn: Duration,
    /// The bitcoin blocks between two sweeps. Users pay less if there are fewer sweeps.
    #[arg(long, value_name = "BLOCKS", default_value_t = Rounds::default().blocks)]
    sweep_every: u32,
    /// Sign although the blocks up to BLOCK have credited this many satoshis without a deposit. The reserve must
    /// cover them.
    #[arg(long, value_name = "BLOCK:SATOSHIS")]
    write_off: Option<WriteOff>,
    #[command(flatten)]
    logs: logs::LogArgs,
    #[command(flatten)]
    page: PageArgs,
}

impl OperateArgs {
    /// Whether the node runs in this process.
    pub const fn has_node(&self) -> bool {
        self.rpc.is_none()
    }

    /// All options of that node.
    pub fn node_options(&self) -> anyhow::Result<Vec<OsString>> {
        for name in ["--peg.config", "--peg.bitcoin", "--peg.cookie"] {
            let is_given =
                self.node.iter().any(|it| it.as_encoded_bytes().starts_with(name.as_bytes()));
            ensure!(
                !is_given,
                "remove {name}: the node gets the operator's description and bitcoin node"
            );
        }
        let has = |name: &str| {
            self.node.iter().any(|it| it.to_string_lossy().split('=').next() == Some(name))
        };
        let flags = [
            "--key",
            "--bitcoin",
            "--bitcoin-cookie",
            "--listen",
            "--join",
            "--turn",
            "--sweep-every",
            "--write-off",
            "--page",
        ];
        // `--peer` is also an option of a sequencer's node, so it is certainly misplaced only with `--follow`.
        for name in flags.into_iter().chain(has("--follow").then_some("--peer")) {
            ensure!(!has(name), "{name} is an option of the operator: give it before `--`");
        }
        self.bitcoin.node(Description::read(&self.file)?.network)?;
        warpline_coin::chosen_gas_cap().map_err(anyhow::Error::msg)?;
        let flags = ["--http".into(), "--peg.config".into(), self.file.clone().into()];
        Ok(flags.into_iter().chain(self.bitcoin.node_options()).chain(self.node.clone()).collect())
    }

    /// The files with the history, the users' deposit addresses, the signer's state, and its vote for a handover.
    fn files(&self) -> [PathBuf; 4] {
        ["history.jsonl", "addresses.jsonl", "signer.json", "vote.json"]
            .map(|name| self.datadir.join(name))
    }
}

pub(super) fn run(args: &OperateArgs) -> anyhow::Result<()> {
    let (signer, rpc) = (Signer::new(args)?, args.rpc.as_deref().context("add --rpc")?);
    match signer.peg.check_node(&ChainNode::new(rpc)) {
        // The node may start later. The operator checks the chain again before each signature.
        Err(DescriptionError::Unreadable(error)) => {
            tracing::warn!(%error, "cannot check the chain yet")
        }
        checked => {
            checked.context("--rpc")?;
        }
    }
    let [history, ..] = args.files();
    let bitcoin = Follower::open(&signer.peg, args.bitcoin.node(signer.peg.network)?, &history)?;
    let opened = signer.open(Arc::new(bitcoin), rpc, None)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async { opened.serve(signals::first()?).await })
}

/// An operator that has its key, and the lock of its directory.
#[derive(Debug)]
pub struct Signer<'a> {
    args: &'a OperateArgs,
    peg: Description,
    key: Keypair,
    _lock: fs::File,
}

/// An operator that is ready to work.
#[derive(Debug)]
pub struct Opened {
    operator: Arc<Operator>,
    peers: Peers,
    rounds: Rounds,
    routes: axum::Router,
    listener: TcpListener,
}

impl<'a> Signer<'a> {
    /// Starts the log, and refuses files of a newer program.
    pub fn new(args: &'a OperateArgs) -> anyhow::Result<Self> {
        logs::init(&args.logs)?;
        let (peg, key) = (Description::read(&args.file)?, read_key(&args.key)?);
        args.page.check(peg.network)?;
        if let Some(weakness) = crate::weakness::of_version(&peg) {
            tracing::warn!("{weakness}: docs/upgrading.md has the steps to version 3");
        }
        fs::create_dir_all(&args.datadir).with_context(|| args.datadir.display().to_string())?;
        let _lock = lock(&args.datadir)?;
        let [history, addresses, record, votes] = args.files();
        [history, record, votes]
            .iter()
            .try_for_each(|it| warpline_federation::check_version(it))?;
        // The address book checks its own file, without reading all of it.
        AddressBook::open(&addresses)?;
        Ok(Self { args, peg, key, _lock })
    }

    /// Replaces the node's history by the operator's history, if the operator has run as a separate process.
    /// The node's history lacks the waiting deposits.
    pub fn move_history(&self, to: &Path) -> anyhow::Result<()> {
        let [from, ..] = self.args.files();
        if !from.exists() {
            return Ok(());
        }
        Follower::open(&self.peg, self.args.bitcoin.node(self.peg.network)?, &from)?
            .check_start()?;
        let copy = |new: &mut fs::File| io::copy(&mut fs::File::open(&from)?, new).map(drop);
        let moved = warpline_format::disk::replace(to, copy).and_then(|()| fs::remove_file(&from));
        moved.with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
    }

    /// Opens the operator's files, and starts to follow Bitcoin. `rpc` is the URL of its node.
    pub fn open(
        &self,
        bitcoin: Arc<Follower>,
        rpc: &str,
        own_node: Option<&Arc<dyn OwnNode>>,
    ) -> anyhow::Result<Opened> {
        let (args, [_, addresses, record, votes]) = (self.args, self.args.files());
        let addresses = AddressBook::open(&addresses)?;
        let operator = Operator::new(
            self.key,
            Arc::clone(&bitcoin),
            ChainNode::new(rpc),
            addresses,
            self.peg.limits(),
        );
        let mut operator =
            operator.with_record(&record)?.with_votes(&votes)?.with_own_node(own_node);
        if let Some(write_off) = args.write_off {
            operator = operator.with_write_off(write_off);
        }
        // The follower must know the addresses first, or it misses deposits made during a restart.
        bitcoin.check_start()?;
        if !args.join {
            check_member(args, &bitcoin, operator.public_key())?;
        }
        let threshold = bitcoin.present_peg().operators().threshold();
        if args.peers.len() + 1 < threshold {
            tracing::warn!("a sweep needs {threshold} operators: name each other one with --peer");
        }
        bitcoin.follow()?;
        let (operator, peers) = (Arc::new(operator), Peers::new(args.peers.clone()));
        let routes = args.page.routes(&self.peg, rpc, Arc::clone(&operator))?;
        let listener = TcpListener::bind(args.listen).with_context(|| {
            format!(
                "the operator's server cannot listen at {}: choose a free address with --listen",
                args.listen
            )
        })?;
        listener.set_nonblocking(true)?;
        operator.share_addresses(&peers, args.turn.clamp(MIN_SYNC_INTERVAL, MAX_SYNC_INTERVAL))?;
        Ok(Opened {
            operator,
            peers,
            rounds: Rounds { turn: args.turn, blocks: args.sweep_every },
            routes,
            listener,
        })
    }
}

impl Opened {
    /// Works until `signal` is ready.
    pub async fn serve(self, signal: impl Future) -> anyhow::Result<()> {
        let Self { operator, peers, rounds, routes, listener } = self;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        Printer::new(true).line(format_args!("operator: http://{}", listener.local_addr()?))?;
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&is_stopped);
        let mut work = tokio::task::spawn_blocking(move || {
            operator.work(&peers, rounds, || stopped.load(Ordering::Relaxed))
        });
        tokio::select! {
            never = warpline_server::serve(listener, routes, MAX_CONNECTIONS, Responses::Free) => match never {},
            panicked = &mut work => return panicked.context("the operator has stopped"),
            _ = signal => {}
        }
        is_stopped.store(true, Ordering::Relaxed);
        Ok(work.await?)
    }
}

/// Refuses a key that has never held the treasury. Only Bitcoin knows the operators after a handover.
fn check_member(args: &OperateArgs, bitcoin: &Follower, key: XOnlyPublicKey) -> anyhow::Result<()> {
    let is_member =
        || bitcoin.present_peg().generations().any(|it| it.operators().keys().contains(&key));
    let not_member = || {
        format!("{} is not the key of an operator. To become one, add --join", args.key.display())
    };
    if !is_member() {
        bitcoin.update().with_context(not_member)?;
    }
    ensure!(is_member(), not_member());
    Ok(())
}

/// Keeps a second operator out of the directory, because both would append to the same files.
fn lock(directory: &Path) -> anyhow::Result<fs::File> {
    let name = directory.display();
    lock_folder(directory, &directory.join("operator.lock"))
        .with_context(|| name.to_string())?
        .with_context(|| {
            format!("another operator uses {name}: stop it, or choose another --datadir")
        })
}

#[cfg(test)]
mod tests {
    #[test]
    fn two_operators_cannot_share_a_directory() {
        let directory = tempfile::tempdir().unwrap();
        let _first = super::lock(directory.path()).unwrap();
        let error = super::lock(directory.path()).unwrap_err().to_string();
        assert!(error.starts_with("another operator uses"), "{error}");
    }
}
