//! `warpline peg operate`.

use std::{
    fs,
    net::SocketAddr,
    path::PathBuf,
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
    AddressBook, ChainNode, Description, DescriptionError, Follower, Operator, Peers, Rounds,
    WriteOff,
};
use warpline_peg::Limits;
use warpline_terminal::{Printer, duration, lock_folder, logs, signals};

use super::{key::read_key, options::BitcoinArgs, page::PageArgs};

/// The shortest and the longest time between two looks at a peer's deposit addresses.
const SHARE_EVERY: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];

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
    /// The JSON-RPC of your own node of the chain.
    #[arg(long, value_name = "URL")]
    rpc: String,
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
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration)]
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

pub(super) fn run(args: &OperateArgs) -> anyhow::Result<()> {
    logs::init(&args.logs)?;
    let (config, key) = (Description::read(&args.file)?, read_key(&args.key)?);
    args.page.check(config.network)?;
    fs::create_dir_all(&args.datadir).with_context(|| args.datadir.display().to_string())?;
    let _lock = lock(&args.datadir)?;
    let operator = Arc::new(open(args, &config, key)?);
    let routes = args.page.routes(&config, &args.rpc, Arc::clone(&operator))?;
    let peers = Peers::new(args.peers.clone());
    operator.share_addresses(&peers, args.turn.clamp(SHARE_EVERY[0], SHARE_EVERY[1]))?;
    let rounds = Rounds { turn: args.turn, blocks: args.sweep_every };

    let is_stopped = Arc::new(AtomicBool::new(false));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let signal = signals::first()?;
        let listener = tokio::net::TcpListener::bind(args.listen).await;
        let listener = listener.with_context(|| format!("cannot listen at {}", args.listen))?;
        Printer::new(true).line(format_args!("operator: http://{}", listener.local_addr()?))?;
        let (worker, stopped) = (Arc::clone(&operator), Arc::clone(&is_stopped));
        let work = tokio::task::spawn_blocking(move || {
            worker.work(&peers, rounds, || stopped.load(Ordering::Relaxed));
        });
        let served = tokio::select! {
            served = axum::serve(listener, routes) => served.context("the server has stopped"),
            _ = signal => Ok(()),
        };
        is_stopped.store(true, Ordering::Relaxed);
        work.await?;
        served
    })
}

/// Opens the operator's files, checks its two nodes, and starts to follow Bitcoin.
fn open(args: &OperateArgs, peg: &Description, key: Keypair) -> anyhow::Result<Operator> {
    let [history, addresses, record, votes] =
        ["history.jsonl", "addresses.jsonl", "signer.json", "vote.json"]
            .map(|name| args.datadir.join(name));
    // Opening the history writes to it.
    for file in [&history, &addresses, &record, &votes] {
        warpline_federation::check_version(file)?;
    }
    let node = ChainNode::new(&args.rpc);
    match peg.check_node(&node) {
        // The node may start later. The operator checks the chain again before each signature.
        Err(DescriptionError::Unreadable(error)) => {
            tracing::warn!(%error, "cannot check the chain yet")
        }
        checked => drop(checked.context("--rpc")?),
    }
    let bitcoin = Arc::new(Follower::open_described(peg, args.bitcoin.node()?, &history)?);
    let addresses = AddressBook::open(&addresses)?;
    let operator = Operator::new(key, Arc::clone(&bitcoin), node, addresses, Limits::default());
    let mut operator = operator.with_record(&record)?.with_votes(&votes)?;
    if let Some(write_off) = args.write_off {
        operator = operator.with_write_off(write_off);
    }
    // The follower must know the addresses first, or it misses deposits made during a restart.
    bitcoin.check_start()?;
    if !args.join {
        check_member(args, &bitcoin, operator.public_key())?;
    }
    bitcoin.follow()?;
    Ok(operator)
}

/// Refuses a key that has never held the treasury. Only Bitcoin knows the operators after a handover.
fn check_member(args: &OperateArgs, bitcoin: &Follower, key: XOnlyPublicKey) -> anyhow::Result<()> {
    let is_member =
        || bitcoin.present_peg().generations().any(|it| it.operators().keys().contains(&key));
    let refusal = || {
        format!("{} is not the key of an operator. To become one, add --join", args.key.display())
    };
    if !is_member() {
        bitcoin.update().with_context(refusal)?;
    }
    ensure!(is_member(), refusal());
    Ok(())
}

/// Keeps a second operator out of the directory, because both would append to the same files.
fn lock(directory: &std::path::Path) -> anyhow::Result<fs::File> {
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
