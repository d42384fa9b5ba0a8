//! The options of `warpline dev` for a new chain.

use std::path::PathBuf;

use clap::Args;
use warpline_chain::{DevRules, OpFork, new_genesis::MILLISECONDS};
use warpline_node::Clock;

use super::{
    accounts::Wallet,
    genesis::{Genesis, Given},
    hardfork::Hardfork,
    init::Init,
    network::{ForkName, NetworkArgs},
};

const CHAIN_ID: u64 = 31_337;
const GAS_LIMIT: u64 = 30_000_000;
/// Under Amsterdam, the largest contract costs over 100 million gas.
const AMSTERDAM_GAS_LIMIT: u64 = 200_000_000;
/// In wei.
const BASE_FEE: u64 = 1_000_000_000;

/// anvil's limit for the memory of a transaction, in bytes.
const MEMORY_LIMIT: u64 = u32::MAX as u64;
/// Less gas than this cannot pay for [`MEMORY_LIMIT`].
const GAS_FOR_MEMORY_LIMIT: u64 = 1 << 45;

#[derive(Args, Debug)]
#[command(next_help_heading = "New chains (an existing one keeps its values)")]
pub(super) struct ChainArgs {
    /// Chain id, or the name of a public chain such as `sepolia` [default: 31337].
    #[arg(long, alias = "chain", value_name = "ID", value_parser = chain_id)]
    chain_id: Option<u64>,
    /// Rules of the chain [default: osaka, or isthmus for a rollup; in a fork, those of the other chain].
    #[arg(long, value_enum, ignore_case = true)]
    hardfork: Option<ForkName>,
    #[command(flatten)]
    network: NetworkArgs,
    /// Take the accounts, the chain id, the time, the base fee and the coinbase from this genesis file.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["state", "load_state", "dump_state"])]
    init: Option<PathBuf>,
    /// Time of the first block in seconds since 1970, from which the clock continues [default:
    /// now].
    #[arg(long, value_name = "SECONDS")]
    timestamp: Option<u64>,
    /// Base fee of the first block, in wei [default: 1000000000].
    #[arg(long, visible_alias = "block-base-fee-per-gas", value_name = "WEI")]
    base_fee: Option<u64>,
    /// Gas limit of blocks [default: 30000000; under Amsterdam, unless as anvil, 200000000].
    #[arg(long, alias = "block-gas-limit", value_name = "GAS", value_parser = clap::value_parser!(u64).range(5_000..))]
    gas_limit: Option<u64>,
    /// Allow any amount of gas in a block.
    #[arg(long, alias = "disable-gas-limit", conflicts_with = "gas_limit")]
    disable_block_gas_limit: bool,
    /// Allow at most 16,777,216 gas in a transaction, from Osaka on (EIP-7825).
    #[arg(long, visible_alias = "tx-gas-limit")]
    enable_tx_gas_limit: bool,
    /// Maximum size of a contract [default: that of the fork, 24576 in Osaka].
    #[arg(long, value_name = "BYTES")]
    code_size_limit: Option<u64>,
    /// Allow contracts of any size.
    #[arg(long, conflicts_with = "code_size_limit")]
    disable_code_size_limit: bool,
    /// Maximum memory of a transaction or call.
    #[arg(long, value_name = "BYTES")]
    memory_limit: Option<u64>,
    /// Leave out the CREATE2 deployer.
    #[arg(long, visible_alias = "no-create2")]
    disable_default_create2_deployer: bool,
    /// Add the precompile for confidential payments.
    #[arg(long)]
    confidential: bool,
}

impl ChainArgs {
    /// The first block of a new chain. An option takes precedence over the file of `--init`.
    pub(super) fn genesis(&self, wallet: &Wallet, follows_anvil: bool) -> anyhow::Result<Genesis> {
        let init = self.init.as_deref().map(Init::read).transpose()?;
        let init = init.as_ref();
        let forks = self.network.forks(self.hardfork)?;
        anyhow::ensure!(
            !self.confidential || forks.rollup.is_none(),
            "--confidential does not work on a rollup"
        );
        let given = Given {
            chain_id: self.chain_id.or(init.map(|it| it.chain_id)),
            hardfork: forks.given,
            timestamp: self.timestamp.or(init.map(|it| it.timestamp)),
            gas_limit: self.gas_limit.or(self.disable_block_gas_limit.then_some(u64::MAX)),
            base_fee: self.base_fee.or(init.and_then(|it| it.base_fee)),
            number: init.and_then(|it| it.number),
        };
        let pays_for_state = forks.given >= Some(Hardfork::Amsterdam) && !follows_anvil;
        let usual_limit = if pays_for_state { AMSTERDAM_GAS_LIMIT } else { GAS_LIMIT };
        let gas_limit = given.gas_limit.unwrap_or(usual_limit);
        let unused_limit = init.and_then(|it| it.gas_limit).filter(|it| *it != usual_limit);
        let note = unused_limit.filter(|_| given.gas_limit.is_none()).map(|limit| {
            format!("The gas limit in the file of --init does not apply. Add --gas-limit {limit} for it.")
        });
        let empty = init.filter(|it| it.alloc.is_empty()).map(|_| {
            "The file of --init has no accounts in `alloc`. For a state file, use --load-state."
                .to_owned()
        });
        // Under the name anvil, the two have the same rules.
        let newest = if follows_anvil { Hardfork::Bpo1 } else { Hardfork::Osaka };
        let late = given.timestamp.filter(|time| MILLISECONDS.contains(time));
        let late = late.map(|time| {
            format!("The timestamp {time} seems to be in milliseconds. Write it in seconds.")
        });
        let mut mistakes: Vec<_> = init
            .iter()
            .flat_map(|init| &init.mistakes)
            .map(|mistake| format!("--init: {mistake}"))
            .collect();
        // anvil takes any --timestamp.
        mistakes.extend(late.clone().filter(|_| !follows_anvil && self.timestamp.is_some()));
        Ok(Genesis {
            chain_id: given.chain_id.unwrap_or(CHAIN_ID),
            hardfork: forks.rollup.map(|(_, evm)| evm).or(given.hardfork).unwrap_or(newest),
            timestamp: given.timestamp.unwrap_or_else(|| Clock::default().now()),
            gas_limit,
            base_fee: given.base_fee.unwrap_or(BASE_FEE),
            gas_price: None,
            given,
            coinbase: init.map(|it| it.coinbase).unwrap_or_default(),
            excess_blob_gas: init.map_or(0, |it| it.excess_blob_gas),
            rules: self.rules(gas_limit, forks.rollup.map(|(fork, _)| fork)),
            accounts: wallet.keys.iter().map(|key| key.address).collect(),
            balance: wallet.balance,
            funded: wallet.funded.clone(),
            alloc: init.map(|it| it.alloc.clone()).unwrap_or_default(),
            confidential_time: self
                .confidential
                .then_some(0)
                .or(init.and_then(|it| it.confidential_time)),
            has_deployer: !self.disable_default_create2_deployer,
            follows_anvil,
            fork_url: None,
            notes: note.into_iter().chain(empty).chain(late).collect(),
            mistakes,
        })
    }

    fn rules(&self, gas_limit: u64, op_fork: Option<OpFork>) -> DevRules {
        let mut rules = DevRules::default();
        rules.op_fork = op_fork;
        rules.code_size_limit =
            self.code_size_limit.or(self.disable_code_size_limit.then_some(u64::MAX));
        // Otherwise one instruction could ask for terabytes.
        let needs_limit = gas_limit >= GAS_FOR_MEMORY_LIMIT;
        rules.memory_limit = self.memory_limit.or(needs_limit.then_some(MEMORY_LIMIT));
        rules.caps_transaction_gas = self.enable_tx_gas_limit;
        rules
    }
}

/// Reads a chain id, or the name of a public chain.
pub(super) fn chain_id(text: &str) -> Result<u64, &'static str> {
    let chain = text.parse::<alloy_chains::Chain>();
    chain.map(|it| it.id()).map_err(|_| "expected a decimal number, or a name such as `sepolia`")
}
