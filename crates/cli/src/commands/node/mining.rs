//! The options of a node that makes blocks, and of its mempool.

use std::{
    num::{NonZeroU32, NonZeroUsize},
    time::Duration,
};

use alloy_primitives::Address;
use anyhow::Context as _;
use clap::{ArgGroup, Args};
use warpline_input::{CheckedAddress, DurationError, interval};
use warpline_node::{Mining, SequencerConfig, pool::PoolLimits};

#[derive(Args, Debug)]
#[command(next_help_heading = "Sequencer and mempool")]
#[command(group = ArgGroup::new("builder").args(["mine", "authrpc", "authrpc_addr", "authrpc_port", "authrpc_jwtsecret"]).multiple(true))]
pub(super) struct MiningArgs {
    /// Keep a mempool and make a block at this interval, such as `250ms` or `12s`. With
    /// `auto`, make a block as soon as there are transactions. No other node may make blocks of
    /// this chain.
    #[arg(long, value_name = "auto|TIME", value_parser = mining, conflicts_with = "consensus")]
    pub(super) mine: Option<Mining>,
    /// The fee recipient, which earns the priority fees (tips) [default: with a peg the account of the first
    /// --peg.maker-key, otherwise the zero address].
    #[arg(long, value_name = "ADDRESS", requires = "mine", value_parser = CheckedAddress::parse)]
    beneficiary: Option<Address>,
    /// The lowest priority fee that the mempool accepts, in wei per gas. Followers learn it from this node
    /// [default: 0, and 500000 with `--peg.config`].
    #[arg(long = "txpool.minimum-priority-fee", value_name = "WEI")]
    pub(super) min_tip: Option<u128>,
    /// Maximum number of transactions in the mempool [default: 10000].
    #[arg(long = "txpool.max-count", value_name = "N", requires = "builder")]
    max_count: Option<NonZeroUsize>,
    /// Maximum number of transactions of one account [default: 1024].
    #[arg(long = "txpool.max-account-slots", value_name = "N", requires = "builder")]
    max_account_slots: Option<NonZeroUsize>,
    /// Maximum number of transactions of an account that delegates to a contract (EIP-7702). Any transaction can spend
    /// its funds, and so invalidate all of them at no cost [default: 1].
    #[arg(long = "txpool.max-delegated-slots", value_name = "N", requires = "builder")]
    max_delegated_slots: Option<NonZeroUsize>,
    /// Maximum size of all transactions without their blobs, in MiB [default: 64].
    #[arg(long = "txpool.max-size", value_name = "MIB", requires = "builder")]
    max_size: Option<NonZeroU32>,
    /// Maximum size of all blobs, in MiB [default: 64].
    #[arg(long = "txpool.blobpool-max-size", value_name = "MIB", requires = "builder")]
    max_blob_size: Option<NonZeroU32>,
    /// How long a transaction may wait for a missing nonce or for funds [default: 180m].
    #[arg(long = "txpool.lifetime", value_name = "TIME", value_parser = interval, requires = "builder")]
    lifetime: Option<Duration>,
    /// The JSON-RPC of another node of the chain. Before its first block, the sequencer fetches the blocks that it
    /// lacks, and compares its clock. Half of these nodes must answer, and all after a restore. Can be repeated.
    #[arg(long = "peer", value_name = "URL", requires = "mine", conflicts_with_all = ["follow", "consensus"])]
    pub(super) peers: Vec<String>,
    /// The gas limit that new blocks approach [default: that of the newest block].
    #[arg(long = "builder.gaslimit", value_name = "GAS", requires = "builder")]
    gas_limit: Option<u64>,
}

fn mining(text: &str) -> Result<Mining, DurationError> {
    if text == "auto" { Ok(Mining::Automatic) } else { interval(text).map(Mining::Interval) }
}

impl MiningArgs {
    fn pool(&self) -> PoolLimits {
        let usual = PoolLimits::operator();
        let bytes = |mib: NonZeroU32| (mib.get() as usize) << 20;
        PoolLimits {
            transactions: self.max_count.map_or(usual.transactions, NonZeroUsize::get),
            per_sender: self.max_account_slots.map_or(usual.per_sender, NonZeroUsize::get),
            per_delegated_sender: self
                .max_delegated_slots
                .map_or(usual.per_delegated_sender, NonZeroUsize::get),
            bytes: self.max_size.map_or(usual.bytes, bytes),
            blob_bytes: self.max_blob_size.map_or(usual.blob_bytes, bytes),
            queue_time: self.lifetime.unwrap_or(usual.queue_time),
            ..usual
        }
    }

    /// The account that gets the tips. `maker` is the account of the sequencer's key on a chain with a peg.
    pub(super) fn beneficiary(
        &self,
        has_peg: bool,
        maker: Option<Address>,
    ) -> anyhow::Result<Address> {
        if !has_peg || self.mine.is_none() {
            return Ok(self.beneficiary.unwrap_or_default());
        }
        // These tips are bitcoin, and nobody can spend them at the zero address.
        let beneficiary = self.beneficiary.or(maker).context(
            "the tips of a chain with a peg are bitcoin: add --beneficiary with an account whose key you have",
        )?;
        tracing::info!(%beneficiary, "this account gets the tips");
        Ok(beneficiary)
    }

    /// How the node makes blocks. With a consensus client, it makes them only for this client.
    pub(super) fn sequencer(
        &self,
        has_consensus: bool,
        beneficiary: Address,
    ) -> Option<SequencerConfig> {
        let &Self { mine, gas_limit, .. } = self;
        let config = SequencerConfig { pool: self.pool(), ..SequencerConfig::default() };
        let mining = mine.or_else(|| has_consensus.then_some(Mining::Manual));
        mining.map(|mining| SequencerConfig { mining, beneficiary, gas_limit, ..config })
    }
}
