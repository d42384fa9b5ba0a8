//! Checks that a node's chain belongs to the [description](crate::Description) of the peg.

use alloy_primitives::{B256, U256};
use warpline_chain::{ChainSpec, PegError, PeggedChain};
use warpline_contracts::PEG;
use warpline_peg::Anchor;

use crate::{
    chain::source::ChainSource, error::OperatorError, fault::ChainFault, verifier::walk::Nodes,
};

/// A chain that has passed the check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) genesis: Anchor,
    pub(crate) chain_id: u64,
    /// The hash of the description that the peg contract stores; `None` in version 1 of the
    /// contract.
    pub(crate) peg_id: Option<B256>,
    /// Whether the chain has reached the hard fork that installs version 2 of the contract.
    is_upgraded: bool,
}

impl Identity {
    /// Checks the chain after the block `at`. Another node can take over the URL at any time, so
    /// each call reads the ids. The full check is skipped if they equal `known`.
    pub(crate) fn check(
        nodes: Nodes<'_>,
        at: &Anchor,
        known: Option<Self>,
    ) -> Result<Self, OperatorError> {
        let (chain, description) = (nodes.chain, nodes.bitcoin.description());
        let peg_id = B256::from(chain.slot(PEG.slot("pegId"), at)?);
        let identity = Self {
            genesis: chain.block(0)?.ok_or(ChainFault::Broken(0))?.anchor(),
            chain_id: chain.chain_id()?,
            peg_id: (!peg_id.is_zero()).then_some(peg_id),
            is_upgraded: description.upgrade_block().is_some_and(|block| block <= at.block),
        };
        if known == Some(identity) {
            return Ok(identity);
        }
        let peg_id = description.check_chain(&UnverifiedChain { identity, chain, at });
        Ok(Self { peg_id: peg_id.map_err(ChainFault::from)?, ..identity })
    }
}

struct UnverifiedChain<'a> {
    identity: Identity,
    chain: &'a dyn ChainSource,
    at: &'a Anchor,
}

impl PeggedChain for UnverifiedChain<'_> {
    fn chain_id(&self) -> u64 {
        self.identity.chain_id
    }

    fn genesis_hash(&self) -> B256 {
        self.identity.genesis.hash.into()
    }

    fn head(&self) -> u64 {
        self.at.block
    }

    fn slot(&self, slot: U256) -> Result<U256, PegError> {
        Ok(self.chain.slot(slot, self.at)?)
    }

    fn record(&self) -> Option<&str> {
        None
    }

    fn rules(&self) -> Option<&ChainSpec> {
        None
    }
}
