//! The values of the next block, and how the clients of a development node change them.
//!
//! An estimate runs in the next block. It must not wait for the sequencer's thread, so the builder
//! [announces](Builder::announce) its choices after each change.

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, keccak256};
use warpline_storage::StoredHeader;

use super::{Builder, Sequencer, Shared, clock::Pace};
use crate::{
    Finality,
    dev::accounts::Choices,
    pool::{HeadFees, Policy},
};

/// The values of the next block of a development node, if the node makes it now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Upcoming {
    pub(crate) timestamp: u64,
    pub(crate) beneficiary: Address,
    pub(crate) prev_randao: B256,
    pub(crate) fees: HeadFees,
}

/// The chain has the rules of an earlier release, which keep the clock from going back.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the time {time} is before that of the latest block, {head}, and this chain allows no earlier block: \
     start a new chain"
)]
pub(crate) struct CannotGoBack {
    time: u64,
    head: u64,
}

impl Shared {
    pub(crate) fn follows_anvil(&self) -> bool {
        self.dev.as_ref().is_some_and(|dev| dev.options().follows_anvil)
    }

    pub(super) fn pace(&self) -> Pace {
        if !self.chain.rules_at_genesis().allows_equal_timestamps() {
            Pace::Rising
        } else if self.follows_anvil() {
            Pace::Anvil
        } else if self.dev.is_some() {
            Pace::RisingUnlessChosen
        } else {
            Pace::Steady
        }
    }
}

impl Sequencer {
    /// The values for the child of `head`; `None` unless this is a development node.
    pub(crate) fn upcoming(&self, head: &StoredHeader) -> Option<Upcoming> {
        let Choices { beneficiary, prev_randao, interval } = *self.dev()?.choices.lock();
        Some(Upcoming {
            timestamp: self.clock().time_after(head.header.timestamp, interval, self.shared.pace()),
            beneficiary,
            prev_randao: prev_randao.unwrap_or_else(|| keccak256(head.hash)),
            fees: self.with_pool(|pool| *pool.head_fees()),
        })
    }
}

impl Builder {
    /// Tells the readers of a development node about the next block, and which blocks are final.
    pub(crate) fn announce(&self) {
        let Some(dev) = &self.shared.dev else { return };
        let (beneficiary, interval) = (self.beneficiary, self.timestamp_interval);
        let prev_randao = self.next_block.prev_randao;
        *dev.choices.lock() = Choices { beneficiary, prev_randao, interval };
        if let Some(slots) = dev.options().slots_in_an_epoch {
            let first = self.chain.reader().view().first_block();
            let behind = |blocks| Some(self.head().header.number.saturating_sub(blocks).max(first));
            let (safe, finalized) = (behind(slots), behind(slots.saturating_mul(2)));
            self.chain.reader().set_finality(Finality::Blocks { safe, finalized });
        }
    }

    /// Tells the pool of a development node what it refuses. Hardhat lets an underpriced transaction wait if
    /// the client makes the blocks.
    pub(super) fn set_pool_policy(&self) {
        let Some(options) = self.shared.dev.as_ref().map(|dev| dev.options()) else { return };
        let (follows_anvil, checks_costs) = (options.follows_anvil, options.checks_balances);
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
        let stays_zero = of_head == 0 && self.shared.dev.is_some();
        // anvil gives its first two blocks the same base fee.
        let is_second = parent_hash.is_zero() && self.shared.follows_anvil();
        let is_allowed = self.chain.config().rules_at_genesis().is_for_development();
        let kept = (is_allowed && (stays_zero || is_second)).then_some(of_head);
        self.next_block.base_fee.or(kept)
    }

    /// Moves the time of the next block forward. Returns the difference to the machine's clock in seconds.
    pub(crate) fn increase_time(&self, seconds: u64) -> i64 {
        // Rising timestamps run ahead of the clock. They would use up a part of the increase.
        let last = self.earliest_time();
        if !self.shared.follows_anvil() && self.clock.now() < last {
            self.clock.set(last);
        }
        self.clock.advance(seconds)
    }

    /// The earliest time that a client can choose for the next block.
    pub(crate) fn earliest_time(&self) -> u64 {
        self.clock.earliest(self.head().header.timestamp)
    }

    /// Sets the clock, also to a time before the head. Returns by how many seconds it has moved forward.
    pub(crate) fn set_time(&self, time: u64) -> Result<u64, CannotGoBack> {
        let head = self.head().header.timestamp;
        if time < head && self.chain.config().rules_at_genesis().dev_rules().is_none() {
            return Err(CannotGoBack { time, head });
        }
        let follows_anvil = self.shared.follows_anvil();
        let before = if follows_anvil { self.next_time() } else { self.clock.now() };
        self.clock.restart_at(time, follows_anvil || time < head);
        Ok(time.saturating_sub(before))
    }
}
