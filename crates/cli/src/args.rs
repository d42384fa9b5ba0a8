//! The command line.

mod examples;

use std::{path::PathBuf, time::Duration};

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use warpline_engine::EngineConfig;
use warpline_workloads::{MAX_OUTSTANDING, Workload};

#[cfg(feature = "survey")]
use crate::survey::SurveyArgs;
use crate::{
    analyze::AnalyzeCommand,
    audit::{self, AuditArgs},
    block_chain::ChainArgs,
    chain::{db::DbCommand, export::ExportArgs, import::ImportArgs, init::InitArgs},
    dev::DevArgs,
    node::NodeArgs,
    remote::args::{ConvertArgs, FetchArgs, RemoteArgs},
    trace::TraceArgs,
};

/// Execute Ethereum blocks on all cores, with the same results as one transaction after the other.
#[derive(Debug, Parser)]
#[command(name = "warpline", version = VERSION, max_term_width = 100, after_help = examples::EXAMPLES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Execute blocks in parallel and sequentially, compare and verify the results, and show the speed-up.
    #[command(after_help = examples::REPLAY_EXAMPLES)]
    Replay(ReplayArgs),
    /// Verify each block in several processes, and compare them with one process.
    #[command(after_help = examples::AUDIT_EXAMPLES)]
    Audit(AuditArgs),
    /// A process of `audit`.
    #[command(hide = true)]
    AuditWorker {
        /// The work of the process.
        #[command(subcommand)]
        task: audit::worker::Task,
    },
    /// Download blocks from a node, together with the state they need.
    #[command(after_help = examples::FETCH_EXAMPLES)]
    Fetch(FetchArgs),
    /// Convert snapshots and witnesses to captures, which are small, checksummed and fast to read.
    #[command(after_help = examples::CONVERT_EXAMPLES)]
    Convert(ConvertArgs),
    /// Run the blockchain tests of Ethereum, each block in parallel and sequentially.
    #[command(after_help = examples::CONFORMANCE_EXAMPLES)]
    Conformance(ConformanceArgs),
    /// Measure the speed-up of parallel execution on generated blocks.
    #[command(after_help = examples::BENCH_EXAMPLES)]
    Bench(BenchArgs),
    /// Write a page that explains the speed-up of blocks and what limits it.
    #[command(after_help = examples::REPORT_EXAMPLES)]
    Report(ReportArgs),
    /// Trace the transactions of blocks with Geth's tracers.
    #[command(after_help = examples::TRACE_EXAMPLES)]
    Trace(TraceArgs),
    /// Serve the chain in the database over JSON-RPC.
    #[command(after_help = examples::NODE_EXAMPLES, args_override_self = true)]
    Node(Box<NodeArgs>),
    /// Start a node for development, with funded accounts. Its options are those of anvil.
    #[command(after_help = examples::DEV_EXAMPLES, version = VERSION)]
    Dev(Box<DevArgs>),
    /// Create a database from the genesis block of a chain.
    #[command(after_help = examples::INIT_EXAMPLES)]
    Init(InitArgs),
    /// Execute the blocks of chain files in parallel and add them to the database.
    #[command(after_help = examples::IMPORT_EXAMPLES)]
    Import(ImportArgs),
    /// Export the blocks in the database to a chain file.
    #[command(after_help = examples::EXPORT_EXAMPLES)]
    Export(ExportArgs),
    /// Check a database, show its size, or export its contents.
    Db {
        /// The action.
        #[command(subcommand)]
        command: DbCommand,
    },
    /// Search for bugs: execute random blocks in several ways, and compare the results.
    Fuzz(crate::fuzz::FuzzArgs),
    /// Predict the behaviour of transactions before they run.
    #[command(after_help = examples::ANALYZE_EXAMPLES)]
    Analyze {
        /// The analysis.
        #[command(subcommand)]
        command: AnalyzeCommand,
    },
    /// Measure the throughput and latency of a node with signed transactions.
    #[cfg(feature = "rpc")]
    Load(Box<warpline_load::LoadArgs>),
    /// Ask a question about many blocks, and write the answers to parquet files.
    #[cfg(feature = "survey")]
    #[command(after_help = examples::SURVEY_EXAMPLES)]
    Survey(SurveyArgs),
    /// Let several machines produce one chain, which survives the loss of a machine.
    #[cfg(feature = "cluster")]
    Cluster {
        /// The action.
        #[command(subcommand)]
        command: crate::cluster::ClusterCommand,
    },
    /// Use bitcoin as the coin of a chain: deposits, withdrawals, and the work of the operators.
    #[cfg(feature = "peg")]
    Peg {
        /// The action.
        #[command(subcommand)]
        command: warpline_peg_command::PegCommand,
    },
    /// Run a shop that takes bitcoin and Lightning payments.
    #[cfg(feature = "payments")]
    Till {
        /// The action.
        #[command(subcommand)]
        command: warpline_payments::TillCommands,
    },
    /// Print a completion script for a shell.
    #[command(after_help = examples::COMPLETIONS_EXAMPLES)]
    Completions {
        /// The shell.
        shell: Shell,
    },
}

/// The version, the commit and the features, from `build.rs`.
const VERSION: &str = env!("WARPLINE_VERSION");

#[derive(Args, Debug)]
pub(crate) struct ReplayArgs {
    /// Files, directories and archives with blocks in any supported format [default: ten real blocks
    /// that come with the program].
    #[arg(value_name = "INPUT")]
    pub(crate) inputs: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) remote: RemoteArgs,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
    #[command(flatten)]
    pub(crate) conditions: ConditionArgs,
    /// Measure each way of execution this often and show medians. With 1, no speed-up is shown: a
    /// single run says too little.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) repeat: u32,
    /// The ways of execution.
    #[arg(long, value_enum, default_value_t = Mode::Compare)]
    pub(crate) mode: Mode,
    /// Also measure each block from its bytes to the verdict, beside a client with libsecp256k1, plain revm and
    /// scalar hashing. The ten built-in blocks get the totals of this by default.
    #[arg(long, conflicts_with_all = ["read_latency_us", "with_access_list"])]
    pub(crate) whole: bool,
    #[command(flatten)]
    pub(crate) bounds: BoundsArgs,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    pub(crate) json: Option<PathBuf>,
    /// Write a page about the speed-up as well, as `report` does. It covers verified blocks, but not
    /// blockchain tests, and ignores --read-latency-us and --with-access-list.
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    /// Stop at the first failure.
    #[arg(long)]
    pub(crate) fail_fast: bool,
}

impl ReplayArgs {
    /// Whether the command replays the blocks that come with the program.
    pub(crate) fn is_embedded(&self) -> bool {
        self.inputs.is_empty() && self.remote.rpc.is_none()
    }

    /// Whether the command measures whole blocks.
    pub(crate) fn measures_whole(&self) -> bool {
        let is_plain =
            self.conditions.read_latency().is_none() && !self.conditions.with_access_list;
        self.whole
            || (self.is_embedded() && is_plain && self.mode == Mode::Compare && self.repeat > 1)
    }
}

#[derive(Args, Debug)]
pub(crate) struct ConformanceArgs {
    /// Files, directories and archives with blockchain tests, such as a clone of ethereum/tests.
    #[arg(value_name = "INPUT")]
    pub(crate) inputs: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
    /// Run the cases in a random order that depends only on this number. Each case is drawn from the
    /// next 1024.
    #[arg(long, value_name = "SEED")]
    pub(crate) shuffle: Option<u64>,
    /// Import the blocks of each case into an in-memory database as well, and expect the same verdicts.
    #[arg(long)]
    pub(crate) database: bool,
    /// List of cases to skip, instead of the built-in list. Each line is `file | network | case |
    /// reason`. In the first three, `*` stands for any text.
    #[arg(long, value_name = "FILE")]
    pub(crate) skips: Option<PathBuf>,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    pub(crate) json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct BenchArgs {
    /// Workloads to measure [default: the first nine of the list].
    #[arg(value_name = "WORKLOAD", value_parser = workload_parser())]
    pub(crate) workloads: Vec<Workload>,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
    #[command(flatten)]
    pub(crate) conditions: ConditionArgs,
    /// Transactions in each block [default: enough to use about a gigagas].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) txs: Option<u32>,
    /// Measure each way of execution this often and show medians. With 1, no speed-up is shown: a
    /// single run says too little.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) repeat: u32,
    /// The ways of execution. For a single workload and a single way, the table shows peak memory.
    #[arg(long, value_enum, default_value_t = Mode::Compare)]
    pub(crate) mode: Mode,
    /// Measure how much each technique of parallel execution contributes: run with all techniques,
    /// without each of them, and with none.
    #[arg(long, conflicts_with_all = ["mode", "with_access_list"])]
    pub(crate) ablate: bool,
    /// Files, directories and archives with blocks to measure. Their times are added up in one row.
    /// Workloads are then measured only if they are named.
    #[arg(long, value_name = "INPUT", requires = "ablate")]
    pub(crate) blocks: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) chain: ChainArgs,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    pub(crate) json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct ReportArgs {
    /// Files, directories and archives with blocks, or the answers of `warpline survey --ask parallel`
    /// [default: the embedded blocks and generated ones].
    #[arg(value_name = "INPUT")]
    pub(crate) inputs: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) chain: ChainArgs,
    /// File for the page. Figures are written to files beside it.
    #[arg(short, long, value_name = "FILE", default_value = "report.html")]
    pub(crate) out: PathBuf,
    /// Take the names of contracts, functions and variables from the artefacts in this folder, such as
    /// `out` or `artifacts`, or from a file of solc. Can be given several times.
    #[arg(long, value_name = "PATH")]
    pub(crate) abi: Vec<PathBuf>,
    /// Leave out the blocks with these numbers. One long block can dominate all totals.
    #[arg(long, value_name = "NUMBER,...", value_delimiter = ',')]
    pub(crate) without: Vec<u64>,
    /// Numbers of threads to measure [default: powers of two up to the number of cores].
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=MAX_THREADS))]
    pub(crate) threads: Vec<u16>,
    /// Measure each way of execution at least this often and show medians.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) repeat: u32,
    /// Add a generated block. Can be given several times.
    #[arg(long = "workload", value_name = "WORKLOAD", value_parser = workload_parser())]
    pub(crate) workloads: Vec<Workload>,
    /// Transactions in each generated block [default: 1000 for workloads with two versions of a
    /// contract, else enough to use about 60 million gas].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) txs: Option<u32>,
    #[command(flatten)]
    pub(crate) price: PriceArgs,
}

/// Prices for the estimates of a report.
#[derive(Args, Debug)]
pub(crate) struct PriceArgs {
    /// Price of one core for one hour.
    #[arg(long, value_name = "X", default_value_t = Self::default().price_core_hour)]
    pub(crate) price_core_hour: f64,
    /// Currency of the price.
    #[arg(long, value_name = "C", default_value_t = Self::default().currency)]
    pub(crate) currency: String,
    /// Share of execution in the time to import a block, from 0 to 1. It is used to estimate fees.
    #[arg(long, value_name = "SHARE", default_value_t = Self::default().execution_share)]
    pub(crate) execution_share: f64,
    /// Price elasticity: the percentage by which demand for gas falls when its price rises by 1 %.
    #[arg(long, value_name = "E", default_value_t = Self::default().elasticity)]
    pub(crate) elasticity: f64,
    /// Current base fee [default: the base fee of the newest block].
    #[arg(long, value_name = "GWEI")]
    pub(crate) base_fee_gwei: Option<f64>,
}

/// The usual price of a virtual core in a public cloud, and common assumptions for the rest.
impl Default for PriceArgs {
    fn default() -> Self {
        Self {
            price_core_hour: 0.04,
            currency: "USD".to_owned(),
            execution_share: 0.6,
            elasticity: 1.0,
            base_fee_gwei: None,
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct PredictArgs {
    /// Files, directories and archives with blocks. They are sorted by block number.
    #[arg(value_name = "INPUT", required = true)]
    pub(crate) inputs: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) chain: ChainArgs,
    #[command(flatten)]
    pub(crate) engine: EngineArgs,
    /// Simulate a slow database: the first read of each key takes N microseconds, and at most 32 reads
    /// run at once.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=MAX_LATENCY_US))]
    read_latency_us: Option<u32>,
    /// Measure each way of execution this often and show medians.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) repeat: u32,
    /// Load a learned model from a file.
    #[arg(long, value_name = "FILE")]
    pub(crate) load: Option<PathBuf>,
    /// Save the learned model to a file.
    #[arg(long, value_name = "FILE")]
    pub(crate) save: Option<PathBuf>,
    /// Write the results as JSON to a file, or to standard output instead of the table.
    #[arg(long, value_name = "FILE|-")]
    pub(crate) json: Option<PathBuf>,
}

impl PredictArgs {
    pub(crate) const fn conditions(&self) -> ConditionArgs {
        ConditionArgs { read_latency_us: self.read_latency_us, with_access_list: false }
    }
}

#[derive(Args, Debug)]
pub(crate) struct EngineArgs {
    /// Number of worker threads; 0 for one for each core.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=MAX_THREADS))]
    threads: u16,
    /// Pin each worker thread except the first to one logical processor. This has no effect if the
    /// system does not support it, if there are more threads than processors, or with
    /// --read-latency-us.
    #[arg(long, value_enum, value_name = "on|off", hide_possible_values = true, default_value_t = Switch::Off)]
    pin: Switch,
}

/// The value of an option that is on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Switch {
    On,
    Off,
}

/// Upper bounds that `replay` compares speed-ups with.
#[derive(Args, Debug)]
pub(crate) struct BoundsArgs {
    /// Compare the speed-ups with the upper bounds in this file, which follow from the dependencies
    /// between transactions.
    #[arg(long, value_name = "FILE")]
    pub(crate) bounds: Option<PathBuf>,
    /// Show the comparison a second time, without the blocks with these numbers.
    #[arg(long, value_name = "NUMBER,...", value_delimiter = ',', requires = "bounds")]
    pub(crate) without: Vec<u64>,
}

/// Special conditions for the execution of blocks.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct ConditionArgs {
    /// Simulate a slow database: the first read of each key takes N microseconds, and at most 32 reads
    /// run at once.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=MAX_LATENCY_US))]
    read_latency_us: Option<u32>,
    /// Use the access list of each block (EIP-7928) for parallel execution, and verify the list. If a
    /// block has no list, one is built first, unless it would exceed the size that the gas limit allows.
    #[arg(long)]
    pub(crate) with_access_list: bool,
}

/// One second.
const MAX_LATENCY_US: i64 = 1_000_000;

impl ConditionArgs {
    /// Delay of the first read of each key.
    pub(crate) fn read_latency(self) -> Option<Duration> {
        self.read_latency_us.map(|us| Duration::from_micros(us.into()))
    }
}

/// A larger number is a typing error: no machine has that many cores.
const MAX_THREADS: i64 = 1024;

impl EngineArgs {
    pub(crate) fn config(&self, conditions: ConditionArgs) -> EngineConfig {
        let reads = if conditions.read_latency().is_some() { MAX_OUTSTANDING } else { 0 };
        let config = EngineConfig::with_threads(self.threads.into()).read_depth(reads);
        config.pin(self.pin == Switch::On)
    }
}

/// The ways in which `replay` and `bench` execute a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// In parallel and sequentially, comparing the results.
    Compare,
    /// In parallel only.
    Parallel,
    /// Sequentially only.
    Sequential,
}

/// The paths in a form for messages.
pub(crate) fn list(paths: &[PathBuf]) -> String {
    let names: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
    names.join(", ")
}

fn workload_parser() -> impl clap::builder::TypedValueParser<Value = Workload> {
    use clap::builder::TypedValueParser as _;
    let names = Workload::ALL.map(|workload| {
        clap::builder::PossibleValue::new(workload.name()).help(workload.describe())
    });
    clap::builder::PossibleValuesParser::new(names).try_map(|name| name.parse::<Workload>())
}
