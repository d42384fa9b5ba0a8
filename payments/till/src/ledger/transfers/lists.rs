//! Indexes of transfers (outgoing money), so that listings need not scan the finished ones.

use std::collections::BTreeSet;

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use warpline_money::TransferState;

use super::{TIMELINE, Transfer, TransferKind, get, get_in};
use crate::{
    TransferId,
    ledger::{Ledger, index::books},
    store::StoreError,
};

/// Transfers by the Unix time of their creation.
type List = TableDefinition<'static, (u64, u128), ()>;

pub(super) const UNFINISHED: List = TableDefinition::new("index: unfinished transfers");
pub(super) const WITHDRAWALS: List = TableDefinition::new("index: withdrawals");

/// Puts a new or changed transfer into the lists and the books.
pub(crate) fn index(transaction: &WriteTransaction, transfer: &Transfer) -> Result<(), StoreError> {
    let key = (transfer.created_at, transfer.id.0);
    let is_sent = matches!(transfer.state, TransferState::Sent { .. });
    let mut unfinished = transaction.open_table(UNFINISHED)?;
    if transfer.state.is_promised() && !is_sent {
        unfinished.insert(key, ())?;
    } else {
        unfinished.remove(key)?;
    }
    if transfer.kind() == TransferKind::Withdrawal {
        transaction.open_table(WITHDRAWALS)?.insert(key, ())?;
    }
    books::transfer(transaction, transfer)
}

/// The newest unsent withdrawal to the merchant's wallet. `label` is its `ordered_by`, which tells
/// Lightning withdrawals from peg-outs.
pub(crate) fn planned_withdrawal(
    transaction: &WriteTransaction,
    label: &str,
) -> Result<Option<Transfer>, StoreError> {
    let is_planned = |it: &Transfer| {
        let has_left = matches!(it.state, TransferState::Sending { .. });
        it.kind() == TransferKind::Withdrawal && it.ordered_by == label && !has_left
    };
    for entry in transaction.open_table(UNFINISHED)?.iter()?.rev() {
        let transfer = get_in(transaction, TransferId(entry?.0.value().1))?;
        if transfer.as_ref().is_some_and(is_planned) {
            return Ok(transfer);
        }
    }
    Ok(None)
}

impl Ledger {
    /// All transfers, the newest first.
    pub(crate) fn transfers(&self) -> Result<Vec<Transfer>, StoreError> {
        self.listed(&[(TIMELINE, 0)])
    }

    /// The transfers that were made since a time in Unix seconds, and the older unfinished ones. The
    /// newest is first.
    pub(crate) fn transfers_since(&self, since_s: u64) -> Result<Vec<Transfer>, StoreError> {
        self.listed(&[(TIMELINE, since_s), (UNFINISHED, 0)])
    }

    /// The transfers that wait for a person or are under way, the newest first.
    pub(crate) fn unfinished_transfers(&self) -> Result<Vec<Transfer>, StoreError> {
        self.listed(&[(UNFINISHED, 0)])
    }

    /// All withdrawals, the newest first.
    pub(crate) fn withdrawals(&self) -> Result<Vec<Transfer>, StoreError> {
        self.listed(&[(WITHDRAWALS, 0)])
    }

    /// The transfers of some lists, each since a time.
    fn listed(&self, lists: &[(List, u64)]) -> Result<Vec<Transfer>, StoreError> {
        let (read, mut keys) = (self.store.read()?, BTreeSet::new());
        for &(list, since_s) in lists {
            for entry in read.open_table(list)?.range((since_s, 0)..)? {
                keys.insert(entry?.0.value());
            }
        }
        keys.iter().rev().filter_map(|&(_, id)| get(&read, TransferId(id)).transpose()).collect()
    }
}
