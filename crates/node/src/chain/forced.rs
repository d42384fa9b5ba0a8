//! Enforces forced withdrawals (`docs/design/peg.md#forced-withdrawals`) in the blocks that a chain imports and builds.
//!
//! A block must not name a bitcoin block that reaches the [deadline](warpline_chain::Forced::deadline) of a withdrawal
//! that could still execute.

use alloy_consensus::{Header, Transaction as _, transaction::Recovered};
use alloy_primitives::B256;
use warpline_primitives::{RecoveredBlock, StateSource, Transaction};
use warpline_storage::StorageError;

use super::{BlockAttributes, Chain, metrics};
use crate::{
    peg::{Duty, Parent, Refusal},
    rollup,
};

impl Chain {
    /// Checks a block before its execution. `state` is that of `parent`.
    pub(super) fn check_deadlines(
        &self,
        block: &RecoveredBlock,
        parent: &Header,
        state: &impl StateSource<Error = StorageError>,
    ) -> Result<(), Refusal> {
        let Some(guard) = self.peg() else { return Ok(()) };
        let (header, accounts) = (&block.header, |address| state.account(address));
        let base_fee = header.base_fee_per_gas.unwrap_or_default();
        let parent = Parent::new((parent, header.parent_hash), base_fee, &accounts);
        let up_to = header.parent_beacon_block_root.unwrap_or_default();
        guard.check_deadlines(self, &parent, up_to).inspect_err(metrics::refused)
    }

    /// Checks that no forced withdrawal is overdue at the head.
    pub(crate) fn check_overdue(&self) -> Result<(), Refusal> {
        self.peg().map_or(Ok(()), |guard| {
            self.with_head_as_parent(|head| guard.check_overdue(self, head))
        })
    }

    /// The inclusion list of the next block, if it credits peg-ins up to the bitcoin block `up_to`.
    pub(crate) fn inclusion_list(&self, up_to: B256) -> Result<Duty, StorageError> {
        self.peg().map_or_else(
            || Ok(Duty::default()),
            |guard| self.with_head_as_parent(|head| guard.duty(self, head, up_to)),
        )
    }

    /// Puts the forced withdrawals before the other candidates of a new block, and returns their
    /// number.
    pub(super) fn prepend_forced(
        &self,
        attributes: &BlockAttributes,
        candidates: &mut Vec<Recovered<Transaction>>,
    ) -> Result<usize, Refusal> {
        let Some(guard) = self.peg() else { return Ok(0) };
        let (credits, _) = guard.next_credits(self, &self.head().header, self.head().hash)?;
        let Duty { mut requests, stays_at, .. } = self.inclusion_list(credits.up_to)?;
        requests.retain(|it| it.gas_limit() <= attributes.gas_limit);
        let count = requests.len();
        if stays_at.is_some() && count > 0 {
            // A withdrawal is at its deadline, so the block gets no other transactions. They could fund the sender of
            // another due withdrawal in each block, and the chain would never pass the deadline.
            candidates.clear();
        }
        candidates.splice(..0, requests);
        Ok(count)
    }

    /// Calls `read` with the head, its state, and the base fee of the next block.
    pub(super) fn with_head_as_parent<T>(&self, read: impl FnOnce(&Parent<'_>) -> T) -> T {
        let (head, state) = (self.head(), self.view.state());
        let base_fee = rollup::next_base_fee(&self.rules_after(head), &head.header);
        let accounts = |address| state.account(address);
        read(&Parent::new((&head.header, head.hash), base_fee.unwrap_or_default(), &accounts))
    }
}
