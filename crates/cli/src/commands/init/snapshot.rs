//! `warpline init --snapshot`: creates a database from a snapshot. The data directory gets its files only after
//! all checks.

use std::{
    fs::File,
    io::{self, BufReader, Read},
};

use alloy_eips::BlockNumHash;
use alloy_primitives::B256;
use anyhow::Context as _;
use clap::Args;
use warpline_engine::EngineConfig;
use warpline_node::{
    Chain, ChainOptions, Quarantine, QuarantineCause,
    snapshot::{self, Trust},
};
use warpline_storage::Database;

use crate::shared::{
    datadir::{DatadirArgs, Staging},
    genesis::ChainArg,
    options::FileArg,
};

/// The options of `init` for a snapshot.
#[derive(Args, Debug)]
pub(super) struct SnapshotArgs {
    /// Start at the block of this file from `warpline db snapshot`; `-` for standard input. The command
    /// verifies it with --block-hash, or on a chain with a peg with an anchor on Bitcoin.
    #[arg(long, value_name = "FILE|-")]
    snapshot: Option<FileArg>,
    /// The hash of the snapshot's block, from a node that you trust.
    #[arg(long, value_name = "HASH", requires = "snapshot")]
    block_hash: Option<B256>,
    #[cfg(feature = "peg")]
    #[command(flatten)]
    peg: crate::shared::peg::PegArgs,
}

impl SnapshotArgs {
    /// Creates the database, and returns its head; `None` without `--snapshot`.
    pub(super) fn create(
        &self,
        chain: &ChainArg,
        datadir: &DatadirArgs,
    ) -> anyhow::Result<Option<BlockNumHash>> {
        let Some(file) = &self.snapshot else {
            #[cfg(feature = "peg")]
            anyhow::ensure!(!self.peg.is_given(), "`init` takes --peg.config only with --snapshot");
            return Ok(None);
        };
        anyhow::ensure!(
            !matches!(chain, ChainArg::Mainnet),
            "mainnet has no snapshots: name the genesis file of the snapshot's chain"
        );
        let mut input: Box<dyn Read> = match file.path() {
            Some(path) => Box::new(BufReader::new(File::open(path).context(file.to_string())?)),
            None => Box::new(io::stdin().lock()),
        };
        let staging = Staging::create(&datadir.directory()?)?;
        let (chain, trust) = self.at_genesis(chain, &staging, datadir)?;
        let head = snapshot::load(chain, &mut input, trust)
            .with_context(|| format!("no database was made from {file}"))?;
        Quarantine::begin(staging.path(), QuarantineCause::Copied)?;
        staging.finish(Database::FILE_NAME)?;
        Ok(Some(head))
    }

    /// Creates a chain with its genesis block, and finds out what can prove a later block.
    fn at_genesis(
        &self,
        name: &ChainArg,
        staging: &Staging,
        datadir: &DatadirArgs,
    ) -> anyhow::Result<(Chain, Trust)> {
        let source = name.source()?;
        // No block of a snapshot is executed, so a wrong guess would change the chain's rules unnoticed.
        let is_open = source.leaves_system_calls_open().map_err(warpline_node::OpenError::from);
        anyhow::ensure!(
            !is_open.with_context(|| name.to_string())?,
            "{name}: {}",
            crate::shared::genesis::CHOOSE_SYSTEM_CALLS
        );
        let genesis = source.genesis_block().with_context(|| name.to_string())?;
        name.check_new(&source)?;
        let database = Database::create(staging.path(), &genesis, datadir.options())?;
        let chain =
            Chain::in_database(database, EngineConfig::with_threads(1), ChainOptions::default())?;
        let trust = Trust { hash: self.block_hash, ..Trust::default() };
        #[cfg(feature = "peg")]
        let chain = {
            let mut chain = chain;
            self.peg.bind_once(&mut chain)?;
            chain
        };
        #[cfg(feature = "peg")]
        let trust = Trust { anchors_from: self.peg.anchors_from()?, ..trust };
        Ok((chain, trust))
    }
}
