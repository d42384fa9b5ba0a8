//! `warpline dev`: a node for developing contracts. Its options, its output and its accounts are
//! those of anvil, so that tools for anvil work with it.

mod fork;
mod genesis;
mod mnemonic;
mod state;

use std::{
    ffi::{OsStr, OsString},
    fmt::Write as _,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use alloy_primitives::{U256, utils::format_ether};
use anyhow::{Context as _, ensure};
use bip39::Mnemonic;
use clap::{Args, ValueEnum};
use warpline_chain::DevRules;
use warpline_engine::EngineConfig;
use warpline_node::{
    Chain, ChainOptions, Clock, DevAccounts, DevOptions, Mining, SequencerConfig,
    abi::Abis,
    config::{HttpConfig, Namespace, RpcConfig, RpcLimits, WsConfig},
    fork::Forker,
    journal::Print,
    pool::{Order, PoolLimits},
    service::ServiceConfig,
};
use warpline_primitives::StateSource as _;
use warpline_storage::{Database, DatabaseOptions};
use warpline_workloads::Key;

use self::{
    fork::Forks,
    genesis::{Genesis, Hardfork},
};
use crate::{
    node::{logs, serve},
    table::Printer,
};

/// The phrase from which most development tools derive their accounts.
const MNEMONIC: &str = "test test test test test test test test test test test junk";

/// Origins whose pages may send requests: local ones, and the wallets that a browser has installed.
/// Any other page could spend from the accounts.
const ORIGINS: [&str; 8] = [
    "http://localhost",
    "http://localhost:*",
    "https://localhost",
    "https://localhost:*",
    "http://127.0.0.1",
    "http://127.0.0.1:*",
    "chrome-extension://*",
    "moz-extension://*",
];

/// The arguments of `dev`. They have the names of anvil's options.
#[derive(Args, Debug)]
pub(crate) struct DevArgs {
    /// Port to listen on; 0 for any free port.
    #[arg(long, short, value_name = "PORT", default_value_t = 8545)]
    port: u16,
    /// Address to listen on.
    #[arg(long, value_name = "ADDR", default_value_t = Ipv4Addr::LOCALHOST.into())]
    host: IpAddr,
    /// Another origin whose web pages may send requests. Those on localhost always may.
    #[arg(long, value_name = "ORIGIN")]
    allow_origin: Option<String>,
    /// Keep the chain in this directory, and continue it at the next start [default: in memory].
    #[arg(long, value_name = "DIR")]
    datadir: Option<PathBuf>,
    /// Names for the page at `/`: a folder with artefacts of foundry or Hardhat, such as `out`.
    #[arg(long, value_name = "DIR")]
    abi: Vec<PathBuf>,
    /// Serve no page at `/`.
    #[arg(long)]
    no_ui: bool,
    /// Print nothing.
    #[arg(long, short, visible_alias = "silent")]
    quiet: bool,
    #[command(flatten)]
    mining: MiningArgs,
    #[command(flatten)]
    accounts: AccountArgs,
    #[command(flatten)]
    chain: ChainArgs,
    #[command(flatten)]
    state: state::StateArgs,
    #[command(flatten)]
    fork: fork::ForkArgs,
    #[command(flatten)]
    _ignored: IgnoredArgs,
}

/// Options of anvil that this command accepts and ignores. The node always keeps all history, can
/// trace any transaction, and has the same limits for all clients.
#[derive(Args, Debug)]
struct IgnoredArgs {
    #[arg(long, hide = true)]
    steps_tracing: bool,
    #[arg(long, hide = true)]
    print_traces: bool,
    #[arg(long, hide = true, num_args = 0..=1)]
    prune_history: Option<Option<u64>>,
    #[arg(long, hide = true)]
    transaction_block_keeper: Option<u64>,
    #[arg(long, hide = true)]
    max_persisted_states: Option<u64>,
    #[arg(long, hide = true)]
    no_rate_limit: bool,
    #[arg(long, hide = true)]
    no_request_size_limit: bool,
    #[arg(long, hide = true)]
    compute_units_per_second: Option<u64>,
    #[arg(long, hide = true)]
    disable_min_priority_fee: bool,
    #[arg(short, hide = true, action = clap::ArgAction::Count)]
    verbosity: u8,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Making blocks")]
struct MiningArgs {
    /// Make a block at this interval in seconds [default: as soon as there are transactions].
    #[arg(long, short, visible_alias = "blockTime", value_name = "SECONDS", value_parser = seconds)]
    block_time: Option<Duration>,
    /// Make blocks only when a client asks for it.
    #[arg(long, visible_alias = "no-mine", conflicts_with = "block_time")]
    no_mining: bool,
    /// Which transactions come first: those with the highest tips, or the oldest.
    #[arg(long, value_enum, default_value_t = TransactionOrder::Fees)]
    order: TransactionOrder,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Accounts")]
struct AccountArgs {
    /// Number of accounts.
    #[arg(long, short, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(..=10_000))]
    accounts: u32,
    /// Initial balance of each account, in ether.
    #[arg(long, value_name = "ETHER", default_value_t = 10_000)]
    balance: u64,
    /// Phrase from which the keys are derived (BIP-39).
    #[arg(long, short, value_name = "WORDS", default_value = MNEMONIC, hide_default_value = true, value_parser = phrase)]
    mnemonic: Mnemonic,
    /// Let every address send without a key.
    #[arg(long)]
    auto_impersonate: bool,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "New chains (an existing one keeps its values)")]
struct ChainArgs {
    /// Chain id [default: 31337].
    #[arg(long, value_name = "ID")]
    chain_id: Option<u64>,
    /// Gas limit of blocks.
    #[arg(long, value_name = "GAS", default_value_t = 30_000_000, value_parser = clap::value_parser!(u64).range(5_000..))]
    gas_limit: u64,
    /// Base fee of the first block, in wei.
    #[arg(
        long,
        visible_alias = "block-base-fee-per-gas",
        value_name = "WEI",
        default_value_t = 1_000_000_000
    )]
    base_fee: u64,
    /// Time of the first block in seconds since 1970, from which the clock continues [default:
    /// now].
    #[arg(long, value_name = "SECONDS")]
    timestamp: Option<u64>,
    /// Rules of the chain [default: osaka; in a fork, those of the other chain].
    #[arg(long, value_enum, ignore_case = true)]
    hardfork: Option<Hardfork>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum TransactionOrder {
    Fees,
    Fifo,
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|_| "expected a number of seconds".to_owned())?;
    let time = Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())?;
    if time.is_zero() { Err("expected more than 0 seconds".to_owned()) } else { Ok(time) }
}

fn phrase(text: &str) -> Result<Mnemonic, String> {
    Mnemonic::parse_normalized(text).map_err(|error| error.to_string())
}

/// Inserts the command `dev` if the program was started by the name `anvil`.
pub(crate) fn arguments(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if arguments.first().is_some_and(|program| is_anvil(program)) {
        arguments.insert(1, "dev".into());
    }
    arguments
}

fn is_anvil(program: &OsStr) -> bool {
    Path::new(program).file_stem().is_some_and(|name| name == "anvil")
}

/// Whether the program was started by the name `anvil`.
fn follows_anvil() -> bool {
    std::env::args_os().next().is_some_and(|program| is_anvil(&program))
}

impl DevArgs {
    fn rpc(&self) -> RpcConfig {
        let api: Vec<_> = Namespace::ALL.into_iter().chain(Namespace::DEV).collect();
        let mut origins: Vec<_> = ORIGINS.map(str::to_owned).into();
        origins.extend(self.allow_origin.clone());
        // Other machines and containers use names that this one does not know.
        let host = if self.host.is_loopback() { "localhost" } else { "*" };
        RpcConfig {
            http: HttpConfig {
                enabled: true,
                addr: self.host,
                port: self.port,
                api: api.clone(),
                corsdomain: origins.clone(),
                vhosts: vec![host.to_owned()],
                page: !self.no_ui,
            },
            ws: WsConfig { enabled: true, with_http: true, api, origins, ..WsConfig::default() },
            rpc: RpcLimits {
                gascap: RpcLimits::default().gascap.max(self.chain.gas_limit),
                evm_timeout: RpcLimits::default().evm_timeout + self.fork.patience_s(),
                timeout: RpcLimits::default().timeout + self.fork.patience_s(),
                ..RpcLimits::default()
            },
            ..RpcConfig::default()
        }
    }

    fn abis(&self) -> anyhow::Result<Arc<Abis>> {
        let mut abis = Abis::default();
        for folder in &self.abi {
            let cannot = || format!("--abi: cannot read {}", folder.display());
            abis.read(folder).with_context(cannot)?;
        }
        ensure!(
            self.abi.is_empty() || abis.contracts() > 0,
            "--abi: no artefacts there. Compile the project first, or name another folder"
        );
        Ok(Arc::new(abis))
    }

    /// Opens the chain, or creates it with accounts for `keys`. Also returns how clients can continue
    /// other chains.
    fn open(&self, keys: &[Key]) -> anyhow::Result<(Chain, Forker)> {
        let mut forks = Forks {
            genesis: self.genesis(keys),
            chain_id: self.chain.chain_id,
            hardfork: self.chain.hardfork,
            verify: self.fork.fork_verify,
            uses_cache: !self.fork.no_storage_caching,
            link: self.fork.link(),
            first_url: self.fork.target()?.map(|(url, _)| url.to_owned()),
        };
        let chain = match self.fork.target()? {
            Some((url, block)) => forks.start(url, block)?,
            None => {
                let (engine, options) = (EngineConfig::default(), ChainOptions::default());
                Chain::in_database(self.database(keys)?, engine, options)?
            }
        };
        forks.chain_id = Some(chain.config().chain_id());
        forks.hardfork.get_or_insert(Hardfork::Osaka);
        let start = move |url: &str, block| Ok(forks.clone().start(url, block)?);
        Ok((chain, Forker(Arc::new(start))))
    }

    fn database(&self, keys: &[Key]) -> anyhow::Result<Database> {
        let options = DatabaseOptions::default();
        if let Some(directory) = self.datadir.as_ref().filter(|path| Database::exists(path)) {
            return Ok(Database::open(directory, options)?);
        }
        let genesis = self.genesis(keys).source().genesis_block()?;
        Ok(match &self.datadir {
            Some(directory) => Database::create(directory, &genesis, options)?,
            None => Database::in_memory(&genesis)?,
        })
    }

    /// The first block of a new chain.
    fn genesis(&self, keys: &[Key]) -> Genesis {
        let ChainArgs { chain_id, gas_limit, base_fee, timestamp, hardfork } = self.chain;
        Genesis {
            chain_id: chain_id.unwrap_or(31_337),
            hardfork: hardfork.unwrap_or(Hardfork::Osaka),
            timestamp: timestamp.unwrap_or_else(|| Clock::default().now()),
            gas_limit,
            base_fee,
            rules: DevRules::default(),
            accounts: keys.iter().map(|key| key.address).collect(),
            balance: ether(self.accounts.balance),
        }
    }

    /// The clock of the chain. It starts at the time of the newest block if that is in the future,
    /// with `--timestamp`, and in a fork. So transactions of the other chain do not miss their deadlines.
    fn clock(&self, chain: &Chain) -> Clock {
        let (head, clock) = (chain.head().header.timestamp, Clock::default());
        let continues = self.chain.timestamp.is_some() || self.fork.is_used() || head > clock.now();
        if continues { Clock::at(head) } else { clock }
    }

    fn sequencer(&self, chain: &Chain, keys: &[Key]) -> anyhow::Result<SequencerConfig> {
        let mut options = DevOptions::default();
        options.follows_anvil = follows_anvil();
        let accounts = DevAccounts::new(keys.to_vec()).with_options(options);
        accounts.impersonate_all(self.accounts.auto_impersonate);
        let order = match self.mining.order {
            TransactionOrder::Fees => Order::Fees,
            TransactionOrder::Fifo => Order::Fifo,
        };
        Ok(SequencerConfig {
            dump_to: self.state.target()?,
            load: self.state.loaded()?,
            mining: match self.mining.block_time {
                Some(interval) => Mining::Interval(interval),
                None if self.mining.no_mining => Mining::Manual,
                None => Mining::Automatic,
            },
            pool: PoolLimits { order, ..PoolLimits::dev() },
            clock: self.clock(chain),
            dev: Some(Arc::new(accounts)),
            ..SequencerConfig::default()
        })
    }
}

fn ether(amount: u64) -> U256 {
    U256::from(amount) * U256::from(10_u64.pow(18))
}

/// Runs the command and returns the exit status.
pub(crate) fn run(args: &DevArgs) -> anyhow::Result<u8> {
    // Clients see errors themselves. Only a transaction that waits for others needs an explanation.
    let filter = "warn,warpline_node::rpc::methods::sending=info";
    logs::init_with(if args.quiet { "error" } else { filter })?;
    let keys = mnemonic::keys(&args.accounts.mnemonic, args.accounts.accounts)
        .context("the mnemonic gives no valid keys")?;
    let (chain, forker) = args.open(&keys)?;
    ensure!(chain.peg().is_none(), warpline_node::peg::Refusal::Development);
    let (expected, found) = (args.chain.chain_id, chain.config().chain_id());
    ensure!(
        expected.is_none_or(|id| id == found),
        "the chain in --datadir has the id {found}: remove --chain-id, or choose another directory"
    );
    let config = ServiceConfig {
        min_tip: 0,
        credits: None,
        rpc: args.rpc(),
        sequencer: Some(args.sequencer(&chain, &keys)?),
        abis: args.abis()?,
        // A chain on disk must not disappear.
        forker: args.datadir.is_none().then_some(forker),
        // Tools accept the node only if the part before the slash is a name that they know.
        client_version: format!("anvil/compatible/warpline-v{}", env!("CARGO_PKG_VERSION")),
        ..ServiceConfig::default()
    };
    // A closed pipe must not stop the node.
    let print: Print = Arc::new(|text| drop(Printer::new(true).line(text)));
    let config = ServiceConfig { journal: (!args.quiet).then_some(print), ..config };
    let summary = summary(&chain, &keys, &args.accounts.mnemonic)?;
    let printer = Printer::new(!args.quiet);
    serve(chain, config, Vec::new(), |listening| {
        if let Some(address) = listening.http {
            // A closed pipe must not stop the node.
            let _ = printer.line(format_args!("{summary}\nListening on {address}"));
        }
    })
}

/// Describes the accounts and the chain. Programs search it for `Private Keys`, for the keys after
/// it, and for `Chain ID:`.
fn summary(chain: &Chain, keys: &[Key], mnemonic: &Mnemonic) -> anyhow::Result<String> {
    let state = chain.reader().view().state();
    let mut text = "Available Accounts\n".to_owned();
    for (index, key) in keys.iter().enumerate() {
        let balance = state.account(key.address)?.unwrap_or_default().balance;
        writeln!(text, "({index}) {} ({} ETH)", key.address, format_ether(balance))?;
    }
    writeln!(text, "\nPrivate Keys")?;
    for (index, key) in keys.iter().enumerate() {
        writeln!(text, "({index}) {}", key.secret())?;
    }
    let head = &chain.head().header;
    let rules = chain.config().rules_for(head);
    writeln!(text, "\nMnemonic:   {mnemonic}")?;
    writeln!(text, "Chain ID:   {}", chain.config().chain_id())?;
    writeln!(text, "Hardfork:   {}", rules.fork_name_at(head.number, head.timestamp))?;
    writeln!(text, "Gas limit:  {}", head.gas_limit)?;
    writeln!(text, "Base fee:   {} wei", head.base_fee_per_gas.unwrap_or_default())?;
    writeln!(text, "Block:      {}", head.number)?;
    Ok(text)
}
