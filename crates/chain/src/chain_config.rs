//! A chain whose merge may depend on a total difficulty (EIP-3675).

use std::sync::Arc;

use alloy_consensus::Header;
use alloy_hardforks::{EthereumHardfork, EthereumHardforks, ForkCondition};
use alloy_primitives::U256;

use crate::{AmsterdamRules, BlobSchedule, ChainSpec, UnknownNetwork, network};

/// The activation block of a merge whose total difficulty has not been reached.
pub(crate) const NOT_REACHED: u64 = u64::MAX;

/// A chain as its genesis file describes it.
///
/// Most chains have one [`ChainSpec`] for all blocks. On other chains, proof of work ends when the
/// chain reaches a total difficulty. Two branches may reach it at different heights, so the rules
/// of a block depend on its parent. An engine executes with a [`ChainSpec`]: choose the method that
/// fits the block.
///
/// | Known of the block | Method |
/// |---|---|
/// | its parent's total difficulty; the header is not checked yet | [`rules_after`](Self::rules_after) |
/// | a valid header | [`rules_for`](Self::rules_for) |
#[derive(Clone, Debug)]
pub struct ChainConfig {
    /// The rules that hold until the total difficulty is reached.
    at_genesis: Arc<ChainSpec>,
}

impl ChainConfig {
    /// The chain that a test fixture names in its `network` field: a fork (`Cancun`), or a
    /// transition at a block (`BerlinToLondonAt5`), a time (`CancunToPragueAtTime15k`) or a total
    /// difficulty (`ArrowGlacierToParisAtDiffC0000`).
    ///
    /// `blob_schedule` is the fixture's `config.blobSchedule`. The chain id is 1.
    ///
    /// `Amsterdam` has only block access lists, as in the fixtures of May 2026: see
    /// [`with_amsterdam`](Self::with_amsterdam). `AllOfAmsterdam`, a name of our own, has
    /// [the fork with optional slot numbers](AmsterdamRules::OptionalSlots).
    ///
    /// # Errors
    /// [`UnknownNetwork`] if `name` is neither a known fork nor a transition between two.
    pub fn from_fixture_network(
        name: &str,
        blob_schedule: Option<&BlobSchedule>,
    ) -> Result<Self, UnknownNetwork> {
        let amsterdam = name.strip_prefix("AllOf").filter(|rest| *rest == "Amsterdam");
        let forks = network::forks_of(amsterdam.unwrap_or(name));
        let forks = forks.ok_or_else(|| UnknownNetwork(name.into()))?;
        let none = BlobSchedule::new();
        let schedule = blob_schedule.unwrap_or(&none);
        let spec = ChainSpec::with_blob_schedule(name.to_owned(), 1, forks, schedule);
        let rules = match amsterdam {
            Some(_) => AmsterdamRules::OptionalSlots,
            None => AmsterdamRules::AccessListsOnly,
        };
        Ok(spec.with_amsterdam(rules).into())
    }

    /// This chain with these `rules` of Amsterdam.
    #[must_use]
    pub fn with_amsterdam(self, rules: AmsterdamRules) -> Self {
        Arc::unwrap_or_clone(self.at_genesis).with_amsterdam(rules).into()
    }

    /// The chain id (EIP-155).
    pub fn chain_id(&self) -> u64 {
        self.at_genesis.chain_id()
    }

    /// The rules of the genesis block. They hold for all blocks, unless the chain has a
    /// [terminal difficulty](Self::terminal_difficulty): then they never reach the merge.
    pub const fn rules_at_genesis(&self) -> &Arc<ChainSpec> {
        &self.at_genesis
    }

    /// The total difficulty that ends proof of work. `None` if the merge has a known block, or
    /// never comes.
    pub fn terminal_difficulty(&self) -> Option<U256> {
        match self.at_genesis.ethereum_fork_activation(EthereumHardfork::Paris) {
            ForkCondition::TTD {
                activation_block_number: NOT_REACHED, total_difficulty, ..
            } => Some(total_difficulty),
            _ => None,
        }
    }

    /// The rules for children of the block `parent_number`. `parent_total_difficulty` includes that
    /// block's own difficulty.
    pub fn rules_after(&self, parent_number: u64, parent_total_difficulty: U256) -> Arc<ChainSpec> {
        match self.terminal_difficulty() {
            Some(terminal) if parent_total_difficulty >= terminal => {
                Arc::new(self.at_genesis.merged_at(parent_number.saturating_add(1)))
            }
            _ => Arc::clone(&self.at_genesis),
        }
    }

    /// The rules for the block with this valid `header`. A header of proof of work always has a
    /// difficulty, and a header after the merge never has one.
    ///
    /// To validate a header, use [`rules_after`](Self::rules_after): this method believes its
    /// difficulty.
    pub fn rules_for(&self, header: &Header) -> Arc<ChainSpec> {
        let is_merged = header.number > 0 && header.difficulty.is_zero();
        if is_merged && self.terminal_difficulty().is_some() {
            return Arc::new(self.at_genesis.merged_at(header.number));
        }
        Arc::clone(&self.at_genesis)
    }
}

impl From<ChainSpec> for ChainConfig {
    fn from(spec: ChainSpec) -> Self {
        Arc::new(spec).into()
    }
}

impl From<Arc<ChainSpec>> for ChainConfig {
    fn from(at_genesis: Arc<ChainSpec>) -> Self {
        Self { at_genesis }
    }
}
