//! `warpline node`: serves a chain over JSON-RPC.

#[cfg(feature = "cluster")]
mod cluster;
mod config;
mod heal;
mod mining;
#[cfg(feature = "peg")]
pub(crate) mod operator;
mod rpc;

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use alloy_primitives::Address;
use anyhow::Context as _;
use clap::Parser;
use warpline_node::{
    Chain,
    follow::Connection,
    service::{Listening, ServiceConfig},
};
use warpline_storage::Database;
use warpline_terminal::{Printer, logs};

use crate::shared::{
    datadir::{DatadirArgs, TakingInArgs, ensure_independent, ensure_no_backup},
    genesis::ChainArg,
    options::{ConditionArgs, EngineArgs},
    remote::{self, args::Link},
    serve::{avoid_huge_pages, bound_threads, serve},
};
pub(crate) use config::with_file;

/// The arguments of `node`. They have the names of Reth's options where Reth has an equivalent.
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
#[command(after_help = "Examples:
  warpline node --chain genesis.json --http --mine 1s   a sequencer; `warpline genesis` writes the file
  warpline node --http                                  at http://127.0.0.1:8545
  warpline node --http --ws --http.api eth,net,web3,debug --metrics 127.0.0.1:9001
  warpline node --config node.toml --import chain.rlp   flags from a file, blocks while serving

SIGINT or SIGTERM writes all data to disk and stops the node. A second signal stops it at once.")]
pub(crate) struct NodeArgs {
    /// Read options from a TOML file. `--http.port 1` is `port = 1` in the table `http`, and
    /// `--http` is `enabled = true` there. The command line overrides the file.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    datadir: DatadirArgs,
    /// Verify the checksums of all files first. After damage, set the database aside, and execute all blocks
    /// again from --follow, --peer or the cluster, if one of these nodes has them.
    #[arg(long = "db.heal", requires = "chain")]
    heal: bool,
    /// Heal although no node has the confirmed blocks after this one. Their receipts become false.
    #[arg(long = "db.give-up-after", value_name = "BLOCK", requires = "heal")]
    give_up_after: Option<u64>,
    /// The chain: `mainnet`, or a genesis file in geth's format [default: the chain of the
    /// database]. If the database does not exist, it is created.
    #[arg(long, value_name = "mainnet|FILE")]
    chain: Option<ChainArg>,
    #[command(flatten)]
    engine: EngineArgs,
    /// Import a chain file while serving; `-` for standard input. Can be repeated.
    #[arg(long, value_name = "FILE")]
    import: Vec<PathBuf>,
    #[command(flatten)]
    taking_in: TakingInArgs,
    /// Import each new block of the node with this JSON-RPC URL, after executing and verifying it. Can be repeated: the
    /// node starts with the last URL, and turns to another one when that fails. With a consensus client, each URL is a
    /// peer: it gets this node's transactions, and supplies the blocks that the client names and does not send.
    /// `@FILE` reads a URL with a key, and its headers, from a file.
    #[arg(long, value_name = "URL", conflicts_with = "mine")]
    follow: Vec<String>,
    /// A header without a secret for the requests to a single --follow, as `Name: value`. Can be repeated.
    #[arg(long = "follow-header", value_name = "HEADER", requires = "follow")]
    follow_header: Vec<String>,
    #[command(flatten)]
    mining: mining::MiningArgs,
    #[cfg(feature = "cluster")]
    #[command(flatten)]
    cluster: cluster::NodeClusterArgs,
    #[cfg(feature = "peg")]
    #[command(flatten)]
    peg: crate::shared::peg::NodePegArgs,
    #[command(flatten)]
    rpc: rpc::RpcArgs,
    /// Serve `/metrics` (for Prometheus), `/health` and `/ready` at this address. Port 0 chooses a
    /// free port.
    #[arg(long, value_name = "ADDR:PORT")]
    metrics: Option<SocketAddr>,
    #[command(flatten)]
    logs: logs::LogArgs,
}

impl NodeArgs {
    const fn adds_blocks(&self) -> bool {
        self.mining.mine.is_some()
            || self.rpc.has_consensus()
            || !self.follow.is_empty()
            || !self.import.is_empty()
    }

    /// The connections to the upstream nodes of a follower, or to the peers of a sequencer.
    fn peers(&self) -> anyhow::Result<Vec<Connection>> {
        const PEER_DEADLINE: Duration = Duration::from_secs(10);
        let peers = self.mining.peers.iter().map(|url| ("--peer", url));
        #[cfg(feature = "peg")]
        let peers = peers.chain(self.peg.peg_peer.iter().map(|url| ("--peg.peer", url)));
        let peers = peers.map(|(url_option, url)| {
            let link =
                Link { url_option, deadline: PEER_DEADLINE, reconnects: 0, ..Link::new(&[], 0) };
            remote::connect(url, &link)
        });
        let mut peers = peers.collect::<anyhow::Result<Vec<_>>>()?;
        peers.extend(remote::follow(&self.follow, &self.follow_header)?);
        Ok(peers)
    }

    fn min_tip(&self) -> u128 {
        /// About a satoshi for a payment, if the coin is bitcoin.
        #[cfg(feature = "peg")]
        const PEG_TIP: u128 = 500_000;
        #[cfg(feature = "peg")]
        let usual = if self.peg.source.is_given() { PEG_TIP } else { 0 };
        #[cfg(not(feature = "peg"))]
        let usual = 0;
        self.mining.min_tip.unwrap_or(usual)
    }

    /// Opens the database, or creates it if `--chain` is set.
    fn database(&self, others: &[Connection]) -> anyhow::Result<Database> {
        let directory = self.datadir.directory()?;
        let Some(chain) = &self.chain else {
            return Ok(Database::open(&directory, self.datadir.options())?);
        };
        let source = chain.source()?;
        if !Database::exists(&directory) {
            let genesis = source.genesis_block().with_context(|| chain.to_string())?;
            #[cfg(feature = "peg")]
            self.peg.source.check_genesis(chain, &genesis)?;
            chain.check_new(&source)?;
            return Ok(Database::create(&directory, &genesis, self.datadir.options())?);
        }
        let database = match self.heal {
            true => self.open_or_heal(&directory, || Ok(source.genesis_block()?), others)?,
            false => Database::open(&directory, self.datadir.options())?,
        };
        source.adopt(&database).with_context(|| format!("{} with {chain}", directory.display()))?;
        Ok(database)
    }

    const fn is_in_cluster(&self) -> bool {
        cfg_select! {
            feature = "cluster" => self.cluster.is_given(),
            _ => false,
        }
    }

    /// The chain, its upstream node, and the other nodes.
    fn open(&self) -> anyhow::Result<(Chain, Option<Connection>, Vec<Connection>)> {
        warpline_format::resources::raise_file_limit();
        ensure_no_backup(&self.datadir.directory()?)?;
        let is_in_cluster = self.is_in_cluster();
        if !is_in_cluster && self.adds_blocks() {
            ensure_independent(&self.datadir.directory()?)?;
        }
        #[cfg(feature = "peg")]
        self.peg.source.check_versions(&self.datadir.directory()?)?;
        let mut peers = self.peers()?;
        anyhow::ensure!(
            !self.heal || is_in_cluster || !peers.is_empty(),
            "--db.heal needs another node with the blocks: add --peer URL to a sequencer, or --follow URL"
        );
        anyhow::ensure!(
            self.give_up_after.is_none() || !is_in_cluster,
            "a cluster member cannot give up blocks: remove --db.give-up-after"
        );
        let engine = self.engine.config(ConditionArgs::default());
        bound_threads(&engine)?;
        let mut chain = Chain::in_database(
            self.database(&peers)?,
            engine,
            self.taking_in.options(&self.datadir),
        )?;
        chain.set_history(self.taking_in.history);
        let follow = if self.follow.is_empty() { None } else { peers.pop() };
        Ok((chain, follow, peers))
    }

    #[cfg(feature = "peg")]
    fn bind_peg(
        &self,
        chain: &mut Chain,
        peers: &[Connection],
    ) -> anyhow::Result<Option<std::sync::Arc<warpline_federation::Follower>>> {
        self.peg.bind(chain, self.mining.mine.is_some(), self.is_in_cluster() || !peers.is_empty())
    }

    /// `maker` is the account of the key that signs this node's blocks.
    fn service(
        &self,
        chain: &Chain,
        follow: Option<Connection>,
        peers: Vec<Connection>,
        maker: Option<Address>,
    ) -> anyhow::Result<ServiceConfig> {
        if let Some(guard) = chain.peg().filter(|_| self.adds_blocks()) {
            guard.source()?;
        }
        let beneficiary = self.mining.beneficiary(chain.peg().is_some(), maker)?;
        Ok(ServiceConfig {
            rpc: self.rpc.config(&self.datadir.directory()?),
            metrics: self.metrics,
            sequencer: self.mining.sequencer(self.rpc.has_consensus(), beneficiary),
            min_tip: self.min_tip(),
            follow,
            peers,
            imports: self.import.clone(),
            development: None,
            forker: None,
            #[cfg(feature = "cluster")]
            agreement: self.cluster.agreement(chain)?,
            #[cfg(not(feature = "cluster"))]
            agreement: None,
            client_version: format!(
                "warpline/v{}/{}-{}",
                env!("CARGO_PKG_VERSION"),
                std::env::consts::OS,
                std::env::consts::ARCH
            ),
        })
    }
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &NodeArgs) -> anyhow::Result<u8> {
    avoid_huge_pages();
    logs::init(&args.logs)?;
    #[cfg_attr(not(feature = "peg"), expect(unused_mut))]
    let (mut chain, follow, peers) = args.open()?;
    #[cfg(feature = "peg")]
    let maker = match args.bind_peg(&mut chain, &peers)? {
        Some(bitcoin) => bitcoin.follow().map(|()| bitcoin.maker_account())?,
        None => None,
    };
    #[cfg(not(feature = "peg"))]
    let maker = None;
    let config = args.service(&chain, follow, peers, maker)?;
    if args.rpc.has_consensus()
        && chain.config().rules_at_genesis().blob_params_at(u64::MAX).is_some()
    {
        preload_kzg_setup();
    }
    let served = serve(chain, config, announce);
    #[cfg(unix)]
    if let Err(error) = &served
        && let Some(warpline_node::service::ServiceError::RoomAgain) = error.downcast_ref()
    {
        tracing::info!("the disk has room again, so the node starts again");
        return Err(start_again()).context(error.to_string());
    }
    served
}

/// Replaces the process by a new run of its command. It keeps its id, so a supervisor sees no exit. Returns only after
/// a failure.
#[cfg(unix)]
fn start_again() -> std::io::Error {
    use std::{env, os::unix::process::CommandExt as _, process::Command};
    match env::current_exe() {
        Ok(program) => Command::new(program).args(env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

/// Spares the first blob a wait of seconds. On Linux, blocks come first. But the priority is not the lowest,
/// because a blob that arrives meanwhile waits for this thread.
fn preload_kzg_setup() {
    // After a failure, the first blob loads the setup.
    let _ = std::thread::Builder::new().name("kzg".into()).spawn(|| {
        #[cfg(target_os = "linux")]
        let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), 5);
        warpline_node::pool::kzg_setup();
    });
}

/// Prints the addresses of the servers. With port 0, this is the only way to find them.
fn announce(listening: Listening) {
    let Listening { http, ws, authrpc, metrics } = listening;
    let printer = Printer::new(true);
    for (name, scheme, address) in [
        ("http", "http", http),
        ("ws", "ws", ws),
        ("authrpc", "http", authrpc),
        ("metrics", "http", metrics),
    ] {
        if let Some(address) = address {
            // A closed pipe must not stop the node.
            let _ = printer.line(format_args!("{name}: {scheme}://{address}"));
        }
    }
    if http.or(ws).or(authrpc).is_none() {
        tracing::warn!("no JSON-RPC server: start one with --http or --ws");
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use warpline_node::{Mining, config::Namespace};

    use super::*;

    #[test]
    fn a_consensus_client_replaces_mining() {
        let parse = |options: &[&str]| {
            NodeArgs::try_parse_from([&["node"], options].concat()).map(|args| {
                let mining = args.mining.sequencer(args.rpc.has_consensus(), Address::ZERO);
                (args.rpc.config(Path::new("data")).authrpc, mining.map(|config| config.mining))
            })
        };
        let (config, mining) = parse(&["--authrpc.port", "1"]).unwrap();
        assert_eq!((config.enabled, config.port, mining), (true, 1, Some(Mining::Manual)));
        assert_eq!(config.jwtsecret, Path::new("data/jwt.hex"));
        assert!(parse(&["--authrpc", "--builder.gaslimit", "30000000"]).is_ok());
        assert!(!parse(&[]).unwrap().0.enabled);
        for conflict in [
            &["--authrpc", "--mine", "auto"][..],
            &["--mine", "auto", "--follow", "http://127.0.0.1:1"],
            &["--builder.gaslimit", "30000000"],
        ] {
            assert!(parse(conflict).is_err(), "{conflict:?}");
        }
    }

    #[test]
    fn the_sequencer_of_a_peg_burns_no_tips() {
        let beneficiary = |options: &[&str], has_peg, maker| {
            let args = NodeArgs::parse_from([&["node"], options].concat());
            args.mining.beneficiary(has_peg, maker).ok()
        };
        let maker = Some(Address::repeat_byte(1));
        let chosen = Address::repeat_byte(2);
        let mine = ["--mine", "1s"];
        assert_eq!(beneficiary(&mine, true, maker), maker);
        assert_eq!(beneficiary(&mine, true, None), None);
        let named = ["--mine", "1s", "--beneficiary", &chosen.to_string()];
        assert_eq!(beneficiary(&named, true, maker), Some(chosen));
        assert_eq!(beneficiary(&mine, false, None), Some(Address::ZERO));
        assert_eq!(beneficiary(&[], true, None), Some(Address::ZERO));
    }

    #[test]
    fn every_namespace_is_selected_by_its_name_and_by_all() {
        for names in ["all", "eth,net,web3,txpool,debug,trace,ots,erigon,testing"] {
            let args = NodeArgs::parse_from(["node", "--http.api", names, "--ws.api", names]);
            let rpc = args.rpc.config(Path::new(""));
            assert_eq!([rpc.http.api, rpc.ws.api], [Namespace::ALL; 2]);
        }
    }
}
