//! Two risks that no watcher reports: an old backup, and the gap limit of the merchant's wallet.

use super::{sales::has_used_address, search::Filter};
use crate::{
    Clock, Shop,
    ledger::settings,
    store::{Store, StoreError},
};

const BACKUP: &str = "time of the last backup";
/// The gap limit of most wallets (BIP 44).
pub(crate) const USUAL_GAP_LIMIT: u32 = 20;
/// The number of the newest invoices in which the shop looks for a gap.
const GAP_INVOICES: usize = 2_000;

impl Store {
    /// Records that a backup has just been written. The back office warns when it gets old.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn note_backup(&self) -> Result<(), StoreError> {
        self.write(|transaction| settings::set(transaction, BACKUP, &Clock::system().now())).await
    }
}

impl Shop {
    /// The time of the last backup in Unix seconds.
    pub(crate) fn last_backup(&self) -> Result<Option<u64>, StoreError> {
        settings::read(&self.store().read()?, BACKUP)
    }

    /// The longest run of unpaid addresses among the newest invoices.
    pub(crate) fn longest_gap(&self) -> Result<u32, StoreError> {
        let (mut gap, mut longest) = (0, 0);
        for record in self.search(&Filter::default(), 0, GAP_INVOICES)? {
            match (&record.address, has_used_address(&record)) {
                (None, _) => {}
                (Some(_), true) => gap = 0,
                (Some(_), false) => gap += 1,
            }
            longest = longest.max(gap);
        }
        Ok(longest)
    }
}
