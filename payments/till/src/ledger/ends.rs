//! Keeps an invoice from expiring until each of its watchers has looked after its end (ADR 0058).
//!
//! Bitcoin addresses have their own list in [`record`], because servers answer for one address at a time.

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};

use super::{Ledger, Now, record};
use crate::{InvoiceId, Record, store::StoreError};

/// The watcher, the invoice's last second, and the invoice. The watcher of issued money has the address of its token.
pub(super) const ENDS: TableDefinition<'_, (&str, u64, u128), ()> =
    TableDefinition::new("unseen ends by watcher");

pub(crate) const COINS: &str = "coins";
pub(crate) const WALLET: &str = "wallet";
/// After a restore, only a person can find out about a Lightning payment.
pub(crate) const OWNER: &str = "owner";

/// Lists a new invoice, or one that had the watchers `before`.
pub(super) fn index(
    transaction: &WriteTransaction,
    before: &[String],
    record: &Record,
) -> Result<(), StoreError> {
    let (mut table, end) = (transaction.open_table(ENDS)?, record.invoice.terms.last_second());
    for watcher in before {
        table.remove((&**watcher, end, record.id.0))?;
    }
    for watcher in &record.unseen_by {
        table.insert((&**watcher, end, record.id.0), ())?;
    }
    Ok(())
}

impl Ledger {
    /// The invoices with a last second before `time` that wait for `watcher`, with that second. The earliest is first.
    pub(crate) fn unseen_by(
        &self,
        watcher: &str,
        time: u64,
    ) -> Result<Vec<(u64, InvoiceId)>, StoreError> {
        let entries =
            self.store.read()?.open_table(ENDS)?.range((watcher, 0, 0)..(watcher, time, 0))?;
        entries
            .map(|entry| Ok(entry.map(|(key, _)| (key.value().1, InvoiceId(key.value().2)))?))
            .collect()
    }

    /// Notes that `watcher` has reported all payments from before `time`, in Unix seconds.
    pub(crate) async fn see_ends(&self, watcher: &str, time: u64) -> Result<(), StoreError> {
        let (ended, watcher) = (self.unseen_by(watcher, time)?, watcher.to_owned());
        if ended.is_empty() {
            return Ok(());
        }
        let see = move |transaction: &WriteTransaction, now: Now| {
            for &(end, id) in &ended {
                record::update(transaction, id, now, |it| {
                    it.unseen_by.retain(|it| *it != watcher)
                })?;
                // `update` skips a damaged invoice.
                transaction.open_table(ENDS)?.remove((&*watcher, end, id.0))?;
            }
            Ok(ended.into_iter().map(|(_, id)| id).collect())
        };
        self.follow_coins(see).await
    }

    /// Stops waiting for the watchers that the shop no longer has.
    pub(crate) async fn keep_watchers(&self, present: &[String]) -> Result<(), StoreError> {
        let table = self.store.read()?.open_table(ENDS)?;
        let mut all = table
            .iter()?
            .map(|entry| Ok(entry?.0.value().0.to_owned()))
            .collect::<Result<Vec<_>, StoreError>>()?;
        all.dedup();
        for watcher in all.iter().filter(|it| *it != OWNER && !present.contains(it)) {
            self.see_ends(watcher, u64::MAX).await?;
        }
        Ok(())
    }
}
