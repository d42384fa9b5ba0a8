//! The options with which a node joins a cluster.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use alloy_primitives::keccak256;
use clap::Args;
use warpline_cluster::{ClusterConfig, Keys, NoFirstBlock};
use warpline_node::{Chain, service::Agreement};

use super::heal::{Lack, Offer};
use crate::shared::datadir::CLUSTER_LOG;

/// The options of a node in a cluster.
#[derive(Args, Debug)]
#[command(next_help_heading = "Raft cluster, for failover")]
pub(super) struct NodeClusterArgs {
    /// Wait for the other machines of the cluster at this address. Start the cluster with `warpline cluster init`.
    #[arg(long = "cluster.listen", value_name = "ADDR:PORT", requires = "mine", conflicts_with_all = ["follow", "import"])]
    listen: Option<SocketAddr>,
    /// Where the other machines reach this one [default: the address of `--cluster.listen`].
    #[arg(long = "cluster.address", value_name = "HOST:PORT", requires = "listen")]
    address: Option<String>,
    /// The keys for mutual TLS, from `warpline cluster keys`. Without them, all machines must be on one host.
    #[arg(long = "cluster.keys", value_name = "FILE", requires = "listen")]
    keys: Option<PathBuf>,
    /// Pretend that the clock of the machine is ahead, for tests.
    #[arg(
        long = "cluster.clock-ahead-ms",
        hide = true,
        default_value_t = 0,
        allow_hyphen_values = true
    )]
    clock_ahead_ms: i64,
}

impl NodeClusterArgs {
    pub(super) const fn is_given(&self) -> bool {
        self.listen.is_some()
    }

    /// Lets the other machines agree on new blocks of `chain`.
    pub(super) fn agreement(&self, chain: &Chain) -> anyhow::Result<Option<Agreement>> {
        let Some(listen) = self.listen else { return Ok(None) };
        let directory = chain.database().path().parent().map(Path::to_owned).unwrap_or_default();
        let view = chain.database().view()?;
        let genesis = view.hash(0)?.unwrap_or_default();
        // A machine that misses the peg's hard fork would compute another state.
        let upgrade = chain.peg().and_then(|guard| guard.record().upgrade_block());
        let upgrade: Vec<_> = upgrade.into_iter().flat_map(u64::to_be_bytes).collect();
        let config = warpline_storage::chain_config_of_schema_7(&view.chain_config()?);
        let rules = keccak256([genesis.as_slice(), &config, &upgrade].concat());
        Ok(Some(warpline_cluster::agreement(ClusterConfig {
            listen,
            address: self.address.clone().unwrap_or_else(|| listen.to_string()),
            keys: self.keys.as_deref().map(Keys::read).transpose()?,
            log: directory.join(CLUSTER_LOG),
            rules,
            clock_ahead_ms: self.clock_ahead_ms,
        })))
    }

    /// Says for each other machine whether it can supply all blocks.
    pub(super) fn check_sources(&self, directory: &Path) -> anyhow::Result<Vec<Offer>> {
        let (log, keys) =
            (directory.join(CLUSTER_LOG), self.keys.as_deref().map(Keys::read).transpose()?);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let answers = runtime
            .block_on(warpline_cluster::ask_for_first_block(&log, keys))
            .map_err(anyhow::Error::from_boxed)?;
        let lack = |error| match error {
            NoFirstBlock::Lacking(reason) => Lack::Blocks(reason),
            NoFirstBlock::Unreachable(reason) => Lack::NoAnswer(reason),
        };
        Ok(answers.into_iter().map(|it| it.map(|()| u64::MAX).map_err(lack)).collect())
    }
}
