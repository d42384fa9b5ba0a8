//! Applies the [`Guard`](crate::peg::Guard)'s rule for published requests to the blocks that a chain takes and builds.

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

    /// Checks that the head does not keep a published request waiting.
    pub(crate) fn check_overdue(&self) -> Result<(), Refusal> {
        self.peg().map_or(Ok(()), |guard| self.at_head(|head| guard.check_overdue(self, head)))
    }

    /// What the next block must do, if its credits would reach up to the bitcoin block `up_to`.
    pub(crate) fn duty(&self, up_to: B256) -> Result<Duty, StorageError> {
        self.peg().map_or_else(
            || Ok(Duty::default()),
            |guard| self.at_head(|head| guard.duty(self, head, up_to)),
        )
    }

    /// Puts the published requests before the other candidates of a new block, and returns their number.
    pub(super) fn add_requests(
        &self,
        attributes: &BlockAttributes,
        candidates: &mut Vec<Recovered<Transaction>>,
    ) -> Result<usize, Refusal> {
        let Some(guard) = self.peg() else { return Ok(0) };
        let (credits, _) = guard.next_credits(self, &self.head().header, self.head().hash)?;
        let Duty { mut requests, stays_at, .. } = self.duty(credits.up_to)?;
        requests.retain(|it| it.gas_limit() <= attributes.gas_limit);
        let count = requests.len();
        let replaced = if stays_at.is_some() && count > 0 { candidates.len() } else { 0 };
        candidates.splice(..replaced, requests);
        Ok(count)
    }

    pub(super) fn at_head<T>(&self, look: impl FnOnce(&Parent<'_>) -> T) -> T {
        let (head, state) = (self.head(), self.view.state());
        let base_fee = rollup::next_base_fee(&self.rules_after(head), &head.header);
        let accounts = |address| state.account(address);
        look(&Parent::new((&head.header, head.hash), base_fee.unwrap_or_default(), &accounts))
    }
}
