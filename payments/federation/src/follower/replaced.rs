//! Finds reorged bitcoin blocks that the sidechain's headers name as `up_to`.
//!
//! The sidechain can continue once the [description](crate::Description) has a
//! [replacement](crate::Replacement) for each such block.

use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::B256;
use bitcoin::{BlockHash, hashes::Hash as _};
use warpline_chain::{Credits, PegError, split_signature};

use crate::{
    chain::{ChainNode, source::ChainSource},
    description::Replacement,
    fault::ChainFault,
    follower::Follower,
    history::GWEI_PER_SAT,
};

/// No entries `[[replaced]]` make the chain agree with Bitcoin.
#[derive(Debug, thiserror::Error)]
pub enum ReplacedError {
    /// The chain cannot be read.
    #[error(transparent)]
    Chain(PegError),
    /// Bitcoin does not confirm a credit of the chain. It may do so later.
    #[error(
        "block {block} of the chain has {}, but Bitcoin has no such credit with enough confirmations. \
         Wait until the same sweep is confirmed again, and repeat this command. If no mempool has the \
         sweep, send it from the replaced block with `bitcoin-cli sendrawtransaction`",
        describe_credit(given)
    )]
    Missing {
        /// The number of the chain's block.
        block: u64,
        /// The credit on the chain.
        given: Withdrawal,
    },
    /// Bitcoin has another credit in the place of the chain's.
    #[error(
        "block {block} of the chain has {}, but Bitcoin has {}. No entry can correct a credit: \
         `warpline peg audit` compares the treasury with the coins",
        describe_credit(given),
        describe_credit(due)
    )]
    Different {
        /// The number of the chain's block.
        block: u64,
        /// The credit on the chain.
        given: Withdrawal,
        /// The credit on Bitcoin.
        due: Withdrawal,
    },
    /// The node has no block from before the reorganisation. This is its oldest one.
    #[error(
        "the node's oldest block, {0}, already names a replaced bitcoin block: use a node with older blocks, or from an older snapshot"
    )]
    BeforeSnapshot(u64),
}

fn describe_credit(credit: &Withdrawal) -> String {
    let Withdrawal { index, address, amount, .. } = credit;
    format!("credit {index} of {} satoshis for {address}", amount / GWEI_PER_SAT)
}

impl Follower {
    /// Compares the credits of the chain up to block `head` with Bitcoin, and returns an entry for each
    /// replaced block that the chain names. Entries in the description do not affect the result.
    ///
    /// The credits before a node's snapshot are assumed to be right. Call [`update`](Self::update) first.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if the chain has a credit that Bitcoin does not confirm.
    pub fn replacements(
        &self,
        node: &ChainNode,
        head: u64,
    ) -> Result<Vec<Replacement>, ReplacedError> {
        let chain: &dyn ChainSource = node;
        let last_missing_block =
            chain.last_missing_block().map_err(|it| ReplacedError::Chain(it.into()))?;
        self.replacements_after(
            last_missing_block + u64::from(last_missing_block > 0),
            head,
            |number| {
                let block = chain.block(number)?.ok_or(ChainFault::Broken(number))?;
                Ok(Credits { up_to: block.up_to(), withdrawals: block.withdrawals })
            },
        )
    }

    /// Compares the credits after the sidechain block `base`. `credits_of` reads those of one block.
    pub(crate) fn replacements_after(
        &self,
        base: u64,
        head: u64,
        mut credits_of: impl FnMut(u64) -> Result<Credits, PegError>,
    ) -> Result<Vec<Replacement>, ReplacedError> {
        let referenced =
            referenced_blocks(head, |it| credits_of(it.max(base)).map(|it| it.up_to), |_| true);
        let confirmed = self.history().credits_after(B256::ZERO).unwrap_or_default();
        let mut due = confirmed.withdrawals.into_iter();
        let (mut entries, mut count) = (Vec::<Replacement>::new(), 0);
        let mut height = self.history().first().height;
        for (block, up_to) in referenced.map_err(ReplacedError::Chain)? {
            if block <= base {
                height = self
                    .history()
                    .height_on_bitcoin(up_to)
                    .filter(|_| !up_to.is_zero())
                    .ok_or(ReplacedError::BeforeSnapshot(base))?;
                count = self.history().credits_at(height);
                due.by_ref().take(count.try_into().unwrap_or(usize::MAX)).for_each(drop);
                continue;
            }
            let credits = credits_of(block).map_err(ReplacedError::Chain)?;
            for &given in split_signature(&credits.withdrawals).0 {
                match due.next() {
                    Some(due) if due == given => count += 1,
                    Some(due) => return Err(ReplacedError::Different { block, given, due }),
                    None => return Err(ReplacedError::Missing { block, given }),
                }
            }
            let (history, block) = (self.history(), BlockHash::from_byte_array(up_to.0));
            if let Some(known) = history.height_on_bitcoin(up_to) {
                height = height.max(known);
            } else if entries.iter().all(|it| it.block != block) {
                // Take the lowest height that has all credits so far. Referenced heights must not
                // decrease, so a higher one could invalidate later sidechain blocks.
                let mut heights = height..history.next_height();
                height = heights.find(|it| history.credits_at(*it) >= count).unwrap_or(height);
                let credits = (history.credits_at(height) != count).then_some(count);
                entries.push(Replacement { block, height, credits });
            }
        }
        Ok(entries)
    }

    /// Logs the unknown bitcoin blocks that the chain's newest blocks name, unless the last call
    /// has logged them. The list comes from the chain, so it needs no stored state.
    pub(crate) fn report_replaced<E>(
        &self,
        head: u64,
        mut up_to_of: impl FnMut(u64) -> Result<B256, E>,
    ) -> Result<(), E> {
        let newest = Some(up_to_of(head)?);
        if self.progress().reported == newest {
            return Ok(());
        }
        let referenced =
            referenced_blocks(head, up_to_of, |it| self.history().height_on_bitcoin(it).is_none())?;
        let unknown =
            referenced.into_iter().filter(|(_, it)| self.history().height_of(*it).is_none());
        let blocks: Vec<_> =
            unknown.map(|(_, it)| BlockHash::from_byte_array(it.0).to_string()).collect();
        if !blocks.is_empty() {
            tracing::error!(
                "the chain names bitcoin blocks that are not in the bitcoin node's chain: {}. If that \
                 node has synced, `warpline peg replaced` adds them to `replaced` in peg.toml",
                blocks.join(", ")
            );
        }
        self.progress().reported = newest;
        Ok(())
    }
}

/// The bitcoin blocks that the chain names, oldest first, each with the first block number that
/// names it. The search goes back from `head` while `is_wanted` holds. It is exponential, because
/// hundreds of consecutive blocks name the same one.
pub(crate) fn referenced_blocks<E>(
    head: u64,
    mut up_to_of: impl FnMut(u64) -> Result<B256, E>,
    is_wanted: impl Fn(B256) -> bool,
) -> Result<Vec<(u64, B256)>, E> {
    let (mut referenced, mut last) = (Vec::new(), head);
    while last > 0 {
        let up_to = up_to_of(last)?;
        if !is_wanted(up_to) {
            break;
        }
        // Block `first` names `up_to`. Block `before` names another one, or is the genesis block.
        let (mut before, mut first, mut step) = (0, last, 1_u64);
        while first - before > 1 {
            // The zero hash can recur, so its runs need a linear search. A node of version 1 writes
            // it when it runs without the peg's options.
            let probe = first - if up_to.is_zero() { 1 } else { step.min((first - before) / 2) };
            if up_to_of(probe)? == up_to {
                (first, step) = (probe, step.saturating_mul(2));
            } else {
                before = probe;
            }
        }
        referenced.push((first, up_to));
        last = before;
    }
    referenced.reverse();
    Ok(referenced)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_each_change_with_few_lookups() {
        let (starts, mut lookups) = ([1, 2, 3, 700, 701, 90_000, 100_000], 0);
        let name = |number: u64| B256::left_padding_from(&number.to_be_bytes());
        let up_to_of = |number| {
            lookups += 1;
            starts.into_iter().rfind(|it| *it <= number).map(name).ok_or(())
        };
        let referenced = referenced_blocks(100_000, up_to_of, |_| true).unwrap();
        assert_eq!(referenced, starts.map(|it| (it, name(it))));
        assert!(lookups < 120, "{lookups}");
    }
}
