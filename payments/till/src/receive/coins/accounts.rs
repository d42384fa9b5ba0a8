//! The table of all accounts of invoices. No row is ever removed, because a payer can use an address at any time.

use alloy_primitives::{Address, B256, U256};
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_coin::{Block, SignedTransaction};

use crate::{
    Record,
    ledger::offers::Account,
    store::{self, Store, StoreError},
};

const NAME: &str = "accounts";
pub(crate) const WATCHED: TableDefinition<'_, Key, &[u8]> = TableDefinition::new(NAME);

/// The last payable second of an invoice, and its identifier.
pub(crate) type Key = (u64, u128);

/// What the shop knows about the account of an invoice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Watched {
    pub(super) account: Account,
    /// The recorded coins that are still there, in wei.
    pub(super) recorded: U256,
    /// The block up to which all payments are recorded.
    pub(super) since: u64,
    /// The account's transactions that `recorded` takes into account. Only a further one can lower the balance.
    pub(super) nonce: u64,
    /// The hash of the pending sweep to the shop's first account, and its value in wei.
    pub(super) moved: Option<(B256, U256)>,
    /// The signed sweep, stored before its broadcast. Format version 1 has only the hash.
    pub(super) sweep: Option<SignedTransaction>,
    /// Later versions of the sweep under the same nonce, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) replacements: Vec<SignedTransaction>,
}

impl Watched {
    /// An account without payments or sweeps.
    pub(super) const fn new(account: Account) -> Self {
        Self {
            account,
            recorded: U256::ZERO,
            since: 0,
            nonce: 0,
            moved: None,
            sweep: None,
            replacements: Vec::new(),
        }
    }

    /// Whether the shop has seen a later block. The balance at `block` may then be the one before a sweep, which would
    /// count as a new payment.
    pub(super) fn is_ahead_of(&self, block: &Block) -> bool {
        block.number.to::<u64>() < self.since
    }

    pub(super) fn put(&self, transaction: &WriteTransaction, key: Key) -> Result<(), StoreError> {
        store::put(&mut transaction.open_table(WATCHED)?, NAME, key, self)
    }

    pub(super) async fn save(&self, store: &Store, key: Key) -> Result<(), StoreError> {
        let watched = self.clone();
        store.write(move |transaction| watched.put(transaction, key)).await
    }
}

/// Starts to watch the account of a new invoice.
pub(crate) fn watch_account(
    transaction: &WriteTransaction,
    record: &Record,
) -> Result<(), StoreError> {
    let key = (record.invoice.terms.last_second(), record.id.0);
    record.account.map_or(Ok(()), |account| Watched::new(account).put(transaction, key))
}

/// Whether an invoice with an account ends at the Unix time `now` or later.
pub(super) fn has_open(store: &Store, now: u64) -> Result<bool, StoreError> {
    Ok(store.read()?.open_table(WATCHED)?.range((now, 0)..)?.next().is_some())
}

/// Whether an invoice has this account. It reads the whole table.
pub(crate) fn is_invoice_account(store: &Store, address: Address) -> Result<bool, StoreError> {
    for row in store.read()?.open_table(WATCHED)?.iter()?.rev() {
        let (key, row) = row?;
        if decode(key.value(), row.value()).is_some_and(|(_, it)| it.account.address == address) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The rows with these keys.
pub(super) fn of(
    store: &Store,
    keys: impl IntoIterator<Item = Key>,
) -> Result<Vec<(Key, Watched)>, StoreError> {
    let table = store.read()?.open_table(WATCHED)?;
    let mut rows = Vec::new();
    for key in keys {
        rows.extend(table.get(key)?.and_then(|row| decode(key, row.value())));
    }
    Ok(rows)
}

/// One damaged row must not hide the payments of all others.
fn decode(key: Key, row: &[u8]) -> Option<(Key, Watched)> {
    let watched = store::decode(row, NAME);
    Some((
        key,
        watched.inspect_err(|error| tracing::error!(%error, "an account is left out")).ok()?,
    ))
}

/// Reads a range of rows in pieces, each in a transaction of its own.
pub(super) struct Pages<'a> {
    store: &'a Store,
    /// The first key of the next page; `None` after the last page.
    pub(super) next: Option<Key>,
    end: Key,
    size: usize,
}

impl<'a> Pages<'a> {
    /// The rows from `first` on whose invoices end before the Unix time `until`.
    pub(super) fn new(store: &'a Store, first: Key, until: u64, size: usize) -> Self {
        let end = (until, 0);
        Self { store, next: (first < end).then_some(first), end, size }
    }

    fn read(&mut self, first: Key) -> Result<Vec<(Key, Watched)>, StoreError> {
        let mut entries = self.store.read()?.open_table(WATCHED)?.range_owned(first..self.end)?;
        let mut rows = Vec::new();
        for entry in entries.by_ref().take(self.size) {
            let (key, row) = entry?;
            rows.extend(decode(key.value(), row.value()));
        }
        self.next = entries.next().transpose()?.map(|(key, _)| key.value());
        Ok(rows)
    }
}

impl Iterator for Pages<'_> {
    type Item = Result<Vec<(Key, Watched)>, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.next.take()?;
        Some(self.read(first))
    }
}
