//! Two risks that no watcher reports: an old or unusable backup, and the gap limit of the merchant's wallet.

use redb::ReadableTableMetadata as _;

use super::{sales::has_used_address, search::Filter};
use crate::{
    Clock, Shop,
    ledger::{record, settings},
    store::{Store, StoreError},
};

const BACKUP: &str = "time of the last backup";
const BACKUP_IDS: &str = "backups of this database";
const UNCONFIRMED_WORDS: &str = "the seed phrase is unconfirmed";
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

    /// Changes the ids of the backups that this database has written, and returns them.
    pub async fn update_backup_ids(
        &self,
        change: impl FnOnce(&mut Vec<String>) + Send + 'static,
    ) -> Result<Vec<String>, StoreError> {
        self.write(move |transaction| {
            let mut ids = settings::get(transaction, BACKUP_IDS)?.unwrap_or_default();
            change(&mut ids);
            settings::set(transaction, BACKUP_IDS, &ids)?;
            Ok(ids)
        })
        .await
    }

    /// The number of invoices, also if no shop has opened the database yet.
    pub async fn count_invoices(&self) -> Result<u64, StoreError> {
        self.write(|transaction| Ok(transaction.open_table(record::INVOICES)?.len()?)).await
    }

    /// Raises or ends the concern that the owner may lack the seed phrase, which opens the backups.
    pub async fn set_words_unconfirmed(&self, is_unconfirmed: bool) -> Result<(), StoreError> {
        self.write(move |transaction| {
            settings::set(transaction, UNCONFIRMED_WORDS, &is_unconfirmed)
        })
        .await
    }
}

impl Shop {
    /// The time of the last backup in Unix seconds.
    pub(crate) fn last_backup(&self) -> Result<Option<u64>, StoreError> {
        settings::read(&self.store().read()?, BACKUP)
    }

    /// What the owner must do before a backup is of any use.
    pub(crate) fn unconfirmed_words(&self) -> Result<Option<&'static str>, StoreError> {
        let text = "You have not confirmed that you have the seed phrase, and no backup opens without it. Run \
                    `till words` on the server.";
        let is_unconfirmed = settings::read(&self.store().read()?, UNCONFIRMED_WORDS)?;
        Ok(is_unconfirmed.unwrap_or(false).then_some(text))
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
