//! Delays the expiry of an invoice until each of its [watchers](crate::receive) has polled after the expiry time.
//! Otherwise an outage would expire an invoice that was paid in time (`docs/design/shop.md#finding-payments`).
//!
//! Bitcoin addresses have their own list in [`record`], because Esplora and Electrum servers are polled one address at
//! a time.

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};

use super::{Ledger, Now, record};
use crate::{InvoiceId, Record, store::StoreError};

/// Keys: the watcher's name, the invoice's last payable second, and the invoice. A stablecoin
/// watcher is named after its token's address.
pub(super) const EXPIRIES: TableDefinition<'_, (&str, u64, u128), ()> =
    TableDefinition::new("unseen ends by watcher");

/// The watcher of the sidechain's native coin.
pub(crate) const COINS: &str = "coins";
/// The watcher of a remote Lightning wallet.
pub(crate) const WALLET: &str = "wallet";
/// Stands for the owner after a restore, when only a person can tell whether a Lightning payment
/// has arrived.
pub(crate) const OWNER: &str = "owner";

/// Replaces the invoice's rows for the watchers `before` with rows for those that it still awaits.
pub(super) fn index(
    transaction: &WriteTransaction,
    before: &[String],
    record: &Record,
) -> Result<(), StoreError> {
    let (mut table, end) = (transaction.open_table(EXPIRIES)?, record.invoice.terms.last_second());
    for watcher in before {
        table.remove((&**watcher, end, record.id.0))?;
    }
    for watcher in &record.unseen_by {
        table.insert((&**watcher, end, record.id.0), ())?;
    }
    Ok(())
}

impl Ledger {
    /// The invoices that still await a poll by `watcher` and whose last second is before `time`.
    /// Returns that second too, the earliest first.
    pub(crate) fn awaiting_poll_by(
        &self,
        watcher: &str,
        time: u64,
    ) -> Result<Vec<(u64, InvoiceId)>, StoreError> {
        let entries = self
            .store
            .read()?
            .open_table(EXPIRIES)?
            .range_owned((watcher, 0, 0)..(watcher, time, 0))?;
        entries
            .map(|entry| Ok(entry.map(|(key, _)| (key.value().1, InvoiceId(key.value().2)))?))
            .collect()
    }

    /// Records that `watcher` has reported all payments from before `time`, in Unix seconds.
    pub(crate) async fn mark_polled_until(
        &self,
        watcher: &str,
        time: u64,
    ) -> Result<(), StoreError> {
        self.mark_polled(watcher, self.awaiting_poll_by(watcher, time)?).await
    }

    /// Records that `watcher` has reported all timely payments of these [awaiting](Self::awaiting_poll_by) invoices.
    pub(crate) async fn mark_polled(
        &self,
        watcher: &str,
        ended: Vec<(u64, InvoiceId)>,
    ) -> Result<(), StoreError> {
        let watcher = watcher.to_owned();
        if ended.is_empty() {
            return Ok(());
        }
        let mark = move |transaction: &WriteTransaction, now: Now| {
            for &(end, id) in &ended {
                record::update(transaction, id, now, |it| {
                    it.unseen_by.retain(|it| *it != watcher)
                })?;
                // `update` normally removes this row, but it skips an invoice that cannot be
                // decoded.
                transaction.open_table(EXPIRIES)?.remove((&*watcher, end, id.0))?;
            }
            Ok(ended.into_iter().map(|(_, id)| id).collect())
        };
        self.write_and_notify(mark).await
    }

    /// Stops waiting for the watchers that the shop no longer has.
    pub(crate) async fn retain_watchers(&self, present: &[String]) -> Result<(), StoreError> {
        let table = self.store.read()?.open_table(EXPIRIES)?;
        let mut all = table
            .iter()?
            .map(|entry| Ok(entry?.0.value().0.to_owned()))
            .collect::<Result<Vec<_>, StoreError>>()?;
        all.dedup();
        for watcher in all.iter().filter(|it| *it != OWNER && !present.contains(it)) {
            self.mark_polled_until(watcher, u64::MAX).await?;
        }
        Ok(())
    }
}
