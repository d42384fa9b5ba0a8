//! Indexes of transfers (outgoing money), so that listings need not scan the finished ones.

use std::collections::BTreeSet;

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use warpline_money::{Rail, TransferState};

use super::{TIMELINE, Transfer, TransferKind, TransferOptions, get, get_in, put_and_book};
use crate::{TransferId, ledger::Ledger, store::StoreError};

/// Transfers by the Unix time of their creation.
type List = TableDefinition<'static, (u64, u128), ()>;

pub(super) const UNFINISHED: List = TableDefinition::new("index: unfinished transfers");
pub(super) const WITHDRAWALS: List = TableDefinition::new("index: withdrawals");

/// Puts a new or changed transfer into the lists.
pub(crate) fn index(transaction: &WriteTransaction, transfer: &Transfer) -> Result<(), StoreError> {
    let key = (transfer.created_at, transfer.id.0);
    let is_sent = matches!(transfer.state, TransferState::Sent { .. });
    let mut unfinished = transaction.open_table(UNFINISHED)?;
    if transfer.state.is_promised() && !is_sent {
        unfinished.insert(key, ())?;
    } else {
        unfinished.remove(key)?;
    }
    if transfer.kind.is_withdrawal() {
        transaction.open_table(WITHDRAWALS)?.insert(key, ())?;
    }
    Ok(())
}

/// Finds the shop's own payment of coins with which the merchant has paid a refund, so that the books have it once.
pub(crate) fn attach_payment(
    transaction: &WriteTransaction,
    refund: &Transfer,
    now: u64,
) -> Result<(), StoreError> {
    let (Some(Rail::Sidechain), TransferState::Sent { to: Some(account), .. }) =
        (refund.rail, &refund.state)
    else {
        return Ok(());
    };
    for row in transaction.open_table(TIMELINE)?.range((refund.created_at, 0)..)? {
        if let Some(payment) = get_in(transaction, TransferId(row?.0.value().1))?
            && (payment.kind, payment.amount) == (TransferKind::Payment, refund.amount)
            && matches!(&payment.state, TransferState::Sent { to: Some(to), .. } if to.eq_ignore_ascii_case(account))
            && let options @ TransferOptions { refund: None, .. } =
                TransferOptions::of(transaction, payment.id)?
        {
            TransferOptions { refund: Some(refund.id), ..options }.put(transaction, payment.id)?;
            return put_and_book(transaction, &payment, now);
        }
    }
    Ok(())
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
