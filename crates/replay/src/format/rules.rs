//! Decides which rules apply to a snapshot or a witness, because these files contain none.

use std::sync::Arc;

use alloy_consensus::Transaction as _;
use warpline_chain::{ChainConfig, ChainSpec};

use crate::{
    Capture,
    any_block::decode_any,
    capture::MAINNET,
    error::Problem,
    json::{Fields, Json, Quantity},
};

/// Where the rules of a block come from.
#[derive(Clone, Debug)]
pub(crate) enum Rules {
    /// These rules, whatever the file says.
    Fixed(Arc<ChainSpec>),
    /// This chain. A file of another one is an error.
    Named(ChainConfig),
    /// The built-in chain with the file's chain id; mainnet if the file has none.
    Recognised,
}

impl Rules {
    pub(crate) fn of(named: Option<ChainConfig>) -> Self {
        named.map_or(Self::Recognised, Self::Named)
    }

    /// Calls `decode`, and gives its block the right rules.
    pub(super) fn apply<'a>(
        &self,
        json: Json<'a>,
        fields: &Fields<'a>,
        decode: impl FnOnce(&Arc<ChainSpec>) -> Result<Capture, Problem>,
    ) -> Result<Capture, Problem> {
        if let Self::Fixed(rules) = self {
            return decode(rules);
        }
        let stated = ["chain_id", "chainId"].into_iter().find_map(|name| {
            Some(json.decode::<Quantity>(fields.get(name)?, &name.into()).map(|id| id.0))
        });
        // The block of a chain with other rules may not be readable at all.
        let stated = stated.transpose()?.map(|id| self.chain(Some(id))).transpose()?;
        let mut capture = decode(&MAINNET)?;
        let (block, _) = decode_any(&capture.block).map_err(|it| Problem::at("block", it))?;
        let signed_for = || block.body.transactions.iter().find_map(|tx| tx.chain_id());
        let chain = stated.map_or_else(|| self.chain(signed_for()), Ok)?;
        capture.chain = chain.rules_for(&block.header);
        capture.check_kind()?;
        Ok(capture)
    }

    /// Replaces the own rules of a capture by those of a named chain.
    pub(crate) fn impose(&self, mut capture: Capture) -> Result<Capture, Problem> {
        if let Self::Named(_) = self {
            let chain = self.chain(Some(capture.chain.chain_id()))?;
            let (block, _) = decode_any(&capture.block).map_err(|it| Problem::at("block", it))?;
            capture.chain = chain.rules_for(&block.header);
            capture.check_kind()?;
        }
        Ok(capture)
    }

    /// The chain of a block with the chain id `id`.
    fn chain(&self, id: Option<u64>) -> Result<ChainConfig, Problem> {
        match (self, id) {
            (Self::Fixed(rules), _) => Ok(Arc::clone(rules).into()),
            (Self::Named(chain), Some(id)) if id != chain.chain_id() => {
                Err(Problem::unsupported(format!(
                    "the block belongs to chain {id}, not to chain {}: name the right chain, or none",
                    chain.chain_id()
                )))
            }
            (Self::Named(chain), _) => Ok(chain.clone()),
            (Self::Recognised, None | Some(1)) => Ok(Arc::clone(&MAINNET).into()),
            (Self::Recognised, Some(id)) => ChainSpec::by_id(id)
                .map(Into::into)
                .map_err(|error| Problem::unsupported(error.to_string())),
        }
    }
}
