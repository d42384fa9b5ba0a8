//! The values of the next block, and the pool that goes with them.
//!
//! An estimate runs in the next block. It must not wait for the sequencer's thread, so the builder
//! [announces](Builder::announce) its choices after each change.

use std::sync::Arc;

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, keccak256};
use warpline_storage::{StorageError, StoredHeader};

use super::{Builder, Outcome, Sequencer, Shared, clock::Pace, sender_account};
use crate::{
    Finality,
    dialect::Dialect,
    pool::{HeadFees, Policy, PooledTransaction},
};

/// The values of the next block of a development node, if the node makes it now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Upcoming {
    pub(crate) timestamp: u64,
    pub(crate) beneficiary: Address,
    pub(crate) prev_randao: B256,
    pub(crate) fees: HeadFees,
}

/// What the builder has announced for the next block.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Choices {
    beneficiary: Address,
    prev_randao: Option<B256>,
    /// The seconds between two timestamps.
    interval: Option<u64>,
}

impl Shared {
    pub(crate) fn follows_anvil(&self) -> bool {
        self.conduct.dialect == Dialect::Anvil
    }

    pub(super) fn follows_geth(&self) -> bool {
        self.conduct.dialect == Dialect::Geth
    }

    pub(super) fn pace(&self) -> Pace {
        if !self.chain.rules_at_genesis().allows_equal_timestamps() {
            Pace::Rising
        } else if self.follows_anvil() {
            Pace::Anvil
        } else if !self.follows_geth() {
            Pace::RisingUnlessChosen
        } else {
            Pace::Steady
        }
    }
}

impl Sequencer {
    /// The values for the child of `head`. Not for the dialect of Geth, in which the builder announces nothing.
    pub(crate) fn upcoming(&self, head: &StoredHeader) -> Upcoming {
        let Choices { beneficiary, prev_randao, interval } = *self.shared.choices.lock();
        Upcoming {
            timestamp: self.clock().time_after(head.header.timestamp, interval, self.shared.pace()),
            beneficiary,
            prev_randao: prev_randao.unwrap_or_else(|| keccak256(head.hash)),
            fees: self.with_pool(|pool| *pool.head_fees()),
        }
    }
}

impl Builder {
    /// Tells the readers of a development node about the next block, and which blocks are final.
    pub(crate) fn announce(&self) {
        if self.shared.follows_geth() {
            return;
        }
        let (beneficiary, interval) = (self.beneficiary, self.timestamp_interval);
        let prev_randao = self.next_block.prev_randao;
        *self.shared.choices.lock() = Choices { beneficiary, prev_randao, interval };
        if let Some(slots) = self.shared.conduct.slots_in_an_epoch {
            let first = self.chain.reader().view().first_block();
            let behind = |blocks| Some(self.head().header.number.saturating_sub(blocks).max(first));
            let (safe, finalized) = (behind(slots), behind(slots.saturating_mul(2)));
            self.chain.reader().set_finality(Finality::Blocks { safe, finalized });
        }
    }

    /// Tells the pool of a development node what it refuses. Hardhat lets an underpriced transaction wait if
    /// the client makes the blocks.
    pub(super) fn set_pool_policy(&self) {
        if self.shared.follows_geth() {
            return;
        }
        let (follows_anvil, checks_costs) =
            (self.shared.follows_anvil(), !self.shared.conduct.ignores_balances);
        let checks_fees = checks_costs && (follows_anvil || self.mines_at_once());
        self.shared.pool.lock().set_policy(Policy { follows_anvil, checks_costs, checks_fees });
    }

    /// The base fee of the next block in wei, if it does not follow from EIP-1559.
    pub(crate) fn chosen_base_fee(&self) -> Option<u64> {
        let head = &self.head().header;
        // A block from anvil's state file can have a base fee before London.
        self.chain.config().rules_for(head).next_base_fee(head)?;
        let Header { base_fee_per_gas, parent_hash, .. } = *head;
        let of_head = base_fee_per_gas?;
        // Free transactions must stay free after a full block.
        let stays_zero = of_head == 0 && !self.shared.follows_geth();
        // anvil gives its first two blocks the same base fee.
        let is_second = parent_hash.is_zero() && self.shared.follows_anvil();
        let is_allowed = self.chain.config().rules_at_genesis().is_for_development();
        let kept = (is_allowed && (stays_zero || is_second)).then_some(of_head);
        self.next_block.base_fee.or(kept)
    }

    /// Makes `transactions` the content of the pool, after the chain has returned to an earlier state.
    pub(crate) fn replace_pool(
        &mut self,
        transactions: Vec<Arc<PooledTransaction>>,
    ) -> Result<(), StorageError> {
        self.announce();
        let state = self.chain.reader().view().state();
        let mut pool = self.shared.pool.lock();
        let before = pool.transactions();
        pool.clear();
        pool.update(&self.head_fees(), []);
        for transaction in transactions {
            let account = sender_account(&state, transaction.sender())?;
            // The pool had room for these transactions before.
            let _ = pool.put_back(transaction, account);
        }
        let is_removed = |it: &&Arc<PooledTransaction>| pool.get(it.hash()).is_none();
        let removed: Vec<_> = before.iter().filter(is_removed).map(|it| *it.hash()).collect();
        drop(pool);
        let reason = || Outcome::Dropped("the chain has returned to an earlier state".to_owned());
        self.shared.tell(removed.into_iter().map(|hash| (hash, reason())));
        Ok(())
    }
}
