//! The chain that `init` and `node` take, with the checks and warnings for its genesis file.

pub(crate) mod mistakes;

use std::{cell::OnceCell, fmt, path::PathBuf};

use anyhow::Context as _;
use clap::builder::{TypedValueParser as _, ValueParser, ValueParserFactory};
use warpline_chain::{EthereumHardfork, Genesis, GenesisError, KeptRules, RequestContract};
use warpline_limits::FileLimit;
use warpline_node::{Adopted, ChainSource, OpenError};
use warpline_primitives::StateSource as _;
use warpline_storage::{Database, GenesisBlock};

use super::block_chain::{warn, warn_of_unknown_fields};

/// A chain on the command line: `mainnet`, or the path of a genesis file.
#[derive(Clone, Debug)]
pub(crate) enum ChainArg {
    Mainnet,
    Genesis(PathBuf),
}

/// The definition of the chain that a [`ChainArg`] names.
pub(crate) struct Definition<'a> {
    name: &'a ChainArg,
    source: ChainSource,
    /// A file can have millions of accounts, so all steps for a new database share this value.
    genesis: OnceCell<Genesis>,
}

impl ChainArg {
    /// Reads the genesis file, if there is one.
    pub(crate) fn source(&self) -> anyhow::Result<Definition<'_>> {
        let source = match self {
            Self::Mainnet => ChainSource::Mainnet,
            Self::Genesis(path) => {
                let json = FileLimit::GENESIS
                    .read_text(path)
                    .with_context(|| format!("{self}: neither `mainnet` nor a genesis file (`warpline genesis` writes one)"))?;
                anyhow::ensure!(
                    !json.trim().is_empty(),
                    "{self}: the file is empty: write it with `warpline genesis`"
                );
                ChainSource::Json(json.into_bytes())
            }
        };
        Ok(Definition { name: self, source, genesis: OnceCell::new() })
    }

    /// Checks the chain of a new database, and prints its warnings.
    ///
    /// # Errors
    /// If the file is invalid or has a [mistake](mistakes), or no block can follow its first one.
    pub(crate) fn check_new(&self, definition: &Definition<'_>) -> anyhow::Result<()> {
        let ChainSource::Json(json) = &definition.source else { return Ok(()) };
        let genesis = definition.genesis().with_context(|| self.to_string())?;
        mistakes::refuse(&mistakes::find(json, genesis.warnings()))
            .with_context(|| self.to_string())?;
        if let Some(RequestContract { fork, eip, address, .. }) = genesis.missing_contract() {
            let flag = if *fork == EthereumHardfork::Amsterdam { " --amsterdam" } else { "" };
            anyhow::bail!(
                "{self}: no block can follow this genesis, because {fork} needs the system contract of EIP-{eip}: \
                 add its code to `alloc` at {address}, or write a new file with `warpline genesis{flag}`"
            );
        }
        warn_of_unknown_fields(self, genesis.warnings());
        for contract in RequestContract::scheduled_in(genesis.chain().rules_at_genesis()) {
            if genesis.alloc().get(&contract.address).is_none_or(|it| it.code.is_empty()) {
                warn_of_missing(self, contract);
            }
        }
        Ok(())
    }
}

pub(crate) const CHOOSE_SYSTEM_CALLS: &str = "the chain has its own system contracts: set `legacySystemCalls` in \
    `config` to false for a new chain, or to true if the chain's nodes log that it keeps the system calls of release 0.3.0";

impl Definition<'_> {
    /// Whether the chain's results can depend on `legacySystemCalls`, and the file lacks that field.
    pub(crate) fn leaves_system_calls_open(&self) -> Result<bool, GenesisError> {
        let genesis = self.genesis()?;
        let rules = genesis.chain().rules_at_genesis();
        Ok(genesis.has_own_system_contracts() && rules.chosen_system_calls().is_none())
    }

    fn genesis(&self) -> Result<&Genesis, GenesisError> {
        if let Some(genesis) = self.genesis.get() {
            return Ok(genesis);
        }
        let genesis = self.source.genesis()?;
        Ok(self.genesis.get_or_init(|| genesis))
    }

    /// As [`ChainSource::genesis_block`].
    pub(crate) fn genesis_block(&self) -> Result<GenesisBlock, OpenError> {
        if self.leaves_system_calls_open()? {
            warn(self.name, &CHOOSE_SYSTEM_CALLS);
        }
        Ok(self.source.block_of(self.genesis()?)?)
    }

    /// As [`ChainSource::adopt`], and prints the warnings for the rules that the database has then.
    ///
    /// # Errors
    /// Also if a changed file asks for rules that are not supported, or adds a mistake.
    pub(crate) fn adopt(&self, database: &Database) -> anyhow::Result<Adopted> {
        let ChainSource::Json(json) = &self.source else { return Ok(self.source.adopt(database)?) };
        refuse_added_mistakes(json, &database.view()?.chain_config()?)?;
        let adopted = self.source.adopt(database)?;
        let view = database.view()?;
        let stored = Genesis::from_stored(&view.chain_config()?)?;
        warn_of_unknown_fields(self.name, stored.warnings());
        let state = view.state();
        for contract in RequestContract::scheduled_in(stored.chain().rules_at_genesis()) {
            if state.account(contract.address)?.is_none_or(|account| !account.has_code()) {
                warn_of_missing(self.name, contract);
            }
        }
        Ok(adopted)
    }
}

/// Fails if the genesis file `json` has a mistake that the `stored` one lacks. A misspelt fork would not begin at its
/// time, and this node would leave the chain.
fn refuse_added_mistakes(json: &[u8], stored: &[u8]) -> anyhow::Result<()> {
    // Mainnet's database has no file.
    let old = Genesis::from_stored(stored).unwrap_or_else(|_| Genesis::mainnet());
    let changed = Genesis::to_stored(json, KeptRules::of_stored(&old)).map_err(OpenError::from)?;
    let new = Genesis::from_stored(&changed).map_err(OpenError::from)?;
    let tolerated = mistakes::find(stored, old.warnings());
    let mut added = mistakes::find(&changed, new.warnings());
    added.retain(|mistake| !tolerated.contains(mistake));
    mistakes::refuse(&added)
}

fn warn_of_missing(file: &ChainArg, RequestContract { fork, eip, address, .. }: &RequestContract) {
    warn(
        file,
        &format_args!(
            "the system contract of EIP-{eip} has no code yet: deploy it at {address} before {fork} begins, or the \
             chain stops there"
        ),
    );
}

impl ValueParserFactory for ChainArg {
    type Parser = ValueParser;

    fn value_parser() -> ValueParser {
        let chain = |path: PathBuf| match path.as_os_str() == "mainnet" {
            true => Self::Mainnet,
            false => Self::Genesis(path),
        };
        warpline_input::arguments::path_parser().map(chain).into()
    }
}

impl fmt::Display for ChainArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mainnet => f.write_str("mainnet"),
            Self::Genesis(path) => path.display().fmt(f),
        }
    }
}
