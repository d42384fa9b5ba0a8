//! The options with which `node`, `import`, `init` and `cluster recover` check the blocks of a chain with a peg.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use alloy_primitives::{B256, U256};
use anyhow::{Context as _, ensure};
use clap::Args;
use warpline_chain::{PEG_ADDRESS, PegError, PeggedChain};
use warpline_engine::EngineConfig;
use warpline_federation::{Description, Follower};
use warpline_node::{Chain, ChainOptions, peg::Refusal};
use warpline_peg_command::{bitcoin_node, read_key};
use warpline_primitives::StateSource as _;
use warpline_storage::{Database, GenesisBlock};

use super::{datadir::TREASURY_HISTORY, genesis::ChainArg};

const BITCOIN_OPTIONS: [&str; 2] = ["--peg.bitcoin", "--peg.cookie"];

#[derive(Args, Debug)]
#[command(next_help_heading = "Federated Bitcoin sidechain")]
pub(crate) struct PegArgs {
    /// The description of the peg, from `warpline peg init`. A chain with a peg takes and makes no block
    /// without it.
    #[arg(long = "peg.config", value_name = "FILE", requires = "peg_bitcoin")]
    peg_config: Option<PathBuf>,
    /// The JSON-RPC of your bitcoin node, such as `http://127.0.0.1:8332`.
    #[arg(long = "peg.bitcoin", value_name = "URL", requires = "peg_config")]
    peg_bitcoin: Option<String>,
    /// The bitcoin node's file `.cookie`, or another file with its `USER:PASSWORD`.
    #[arg(long = "peg.cookie", value_name = "FILE", requires = "peg_config")]
    peg_cookie: Option<PathBuf>,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "Federated Bitcoin sidechain")]
pub(crate) struct NodePegArgs {
    #[command(flatten)]
    pub(crate) source: PegArgs,
    /// The sequencer's signing key, from `warpline peg key`, if the description names sequencers. Repeat
    /// it to change the key without a pause.
    #[arg(long = "peg.maker-key", value_name = "FILE", requires_all = ["peg_config", "builder"], conflicts_with = "follow")]
    peg_maker_key: Vec<PathBuf>,
    /// The JSON-RPC of another node of the chain. A sequencer catches up with these nodes before it makes
    /// a block. Can be repeated.
    #[arg(long = "peg.peer", value_name = "URL", requires_all = ["peg_config", "mine"], conflicts_with_all = ["follow", "consensus"])]
    pub(crate) peg_peer: Vec<String>,
    /// Make blocks without asking other nodes. After a start from an old disk, they may refuse these blocks.
    #[arg(long = "peg.alone", requires_all = ["peg_config", "mine"], conflicts_with_all = ["peg_peer", "peers", "follow", "consensus"])]
    peg_alone: bool,
}

impl PegArgs {
    pub(crate) const fn is_given(&self) -> bool {
        self.peg_config.is_some()
    }

    /// Refuses files from a newer program, and a password among the arguments. It writes nothing.
    pub(crate) fn check_versions(&self, directory: &Path) -> anyhow::Result<()> {
        let Some(config) = &self.peg_config else { return Ok(()) };
        let network = Description::read(config)?.network;
        if let Some(url) = &self.peg_bitcoin {
            bitcoin_node(BITCOIN_OPTIONS, url, self.peg_cookie.as_deref(), network)?;
        }
        Ok(warpline_federation::check_version(&directory.join(TREASURY_HISTORY))?)
    }

    /// Refuses the genesis block of another chain, before a database keeps it.
    pub(crate) fn check_genesis(
        &self,
        name: &ChainArg,
        genesis: &GenesisBlock,
    ) -> anyhow::Result<()> {
        let Some(config) = &self.peg_config else { return Ok(()) };
        let (database, engine) = (Database::in_memory(genesis)?, EngineConfig::with_threads(1));
        let chain = Chain::in_database(database, engine, ChainOptions::default())?;
        let named = || {
            format!(
                "--chain {name} is not the file that `warpline peg genesis {}` prints",
                config.display()
            )
        };
        ensure!(chain.has_peg_contract()?, "--chain {name}: {}", Refusal::NoPeg);
        Description::read(config)?.check_chain(&NewChain(chain)).map(drop).with_context(named)
    }

    /// Lets `chain` check blocks against the bitcoin blocks that exist now.
    pub(crate) fn bind_once(&self, chain: &mut Chain) -> anyhow::Result<()> {
        let Some(follower) = self.bind(chain, &[], false)? else { return Ok(()) };
        follower.update().context("--peg.bitcoin")
    }

    /// The first block whose anchor proves that the operators have verified it (`docs/design/peg.md#signers-verify-the-chain`).
    pub(crate) fn anchors_from(&self) -> anyhow::Result<Option<u64>> {
        let description = self.peg_config.as_deref().map(Description::read).transpose()?;
        Ok(description.and_then(|description| description.verified_anchors_from()))
    }

    /// `begins` says whether this node would make the first block of a chain that has none.
    fn bind(
        &self,
        chain: &mut Chain,
        keys: &[PathBuf],
        begins: bool,
    ) -> anyhow::Result<Option<Arc<Follower>>> {
        let (Some(config), Some(bitcoin)) = (&self.peg_config, &self.peg_bitcoin) else {
            return Ok(None);
        };
        ensure!(chain.has_peg_contract()?, Refusal::NoPeg);
        let description = Description::read(config)?;
        check_genesis_coins(chain, &description, begins)?;
        let node = bitcoin_node(
            BITCOIN_OPTIONS,
            bitcoin,
            self.peg_cookie.as_deref(),
            description.network,
        )?;
        let history = chain.database().path().with_file_name(TREASURY_HISTORY);
        let mut follower = Follower::open(&description, node, &history)?;
        for path in keys {
            let named = || format!("--peg.maker-key {}", path.display());
            follower = follower.with_maker_key(read_key(path)?).with_context(named)?;
        }
        follower.check_start()?;
        let follower = Arc::new(follower);
        chain.bind_peg(Arc::clone(&follower) as _).with_context(|| config.display().to_string())?;
        Ok(Some(follower))
    }
}

impl NodePegArgs {
    /// Lets `chain` check blocks, as soon as the result follows Bitcoin.
    pub(crate) fn bind(
        &self,
        chain: &mut Chain,
        mines: bool,
        has_others: bool,
    ) -> anyhow::Result<Option<Arc<Follower>>> {
        let is_alone = mines && !has_others;
        let follower = self.source.bind(chain, &self.peg_maker_key, is_alone)?;
        let Some(follower) = follower else { return Ok(None) };
        let has_makers = follower.description().has_makers();
        ensure!(
            !(mines && has_makers && self.peg_maker_key.is_empty()),
            "the description names sequencers: add --peg.maker-key with the key of one"
        );
        if is_alone && !self.peg_alone {
            let advice = "a sequencer with an old disk would fork the chain: add --peg.peer for each \
                          other node, or --peg.alone if there is none";
            ensure!(!has_makers, advice);
            tracing::warn!("{advice}");
        }
        Ok(Some(follower))
    }
}

/// Refuses a new chain with coins that no bitcoin covers. A node may still join a chain that has started with version 1.
fn check_genesis_coins(
    chain: &Chain,
    description: &Description,
    begins: bool,
) -> anyhow::Result<()> {
    let wei = chain.unbacked_genesis_coins()?;
    if wei.is_zero() {
        return Ok(());
    }
    let problem = format!("the genesis file gives away {wei} wei that no bitcoin covers");
    let may_be_old = !description.rules_after(0).backs_genesis_coins;
    ensure!(
        may_be_old && !begins,
        "{problem}: start a new --datadir with the accounts that `warpline peg genesis` prints"
    );
    tracing::warn!("{problem}");
    Ok(())
}

/// A chain that has only its genesis block.
struct NewChain(Chain);

impl PeggedChain for NewChain {
    fn rules(&self) -> Option<&warpline_chain::ChainSpec> {
        Some(self.0.config().rules_at_genesis())
    }

    fn chain_id(&self) -> u64 {
        self.0.config().chain_id()
    }

    fn genesis_hash(&self) -> B256 {
        self.0.head().hash
    }

    fn head(&self) -> u64 {
        0
    }

    fn slot(&self, slot: U256) -> Result<U256, PegError> {
        Ok(self.0.reader().view().state().storage(PEG_ADDRESS, slot)?)
    }

    fn record(&self) -> Option<&str> {
        None
    }
}
