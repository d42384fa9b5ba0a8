//! Makes the records of a backup safe to use.
//!
//! The shop kept running after the backup. So the restored shop skips the addresses that it may have handed out. It
//! also holds all [transfers](crate::Transfer) of the backup's records for a person's decision, because they may have
//! been paid already. Its keys, users and payments are in [quarantine](super::quarantine).

use redb::{ReadableTable as _, WriteTransaction};
use serde_json::json;
use warpline_money::{Status, TransferState, TransferStep, Verdict};

use super::quarantine::{self, PAYS_NOTHING};
use crate::{
    Shop, Transfer,
    ledger::{
        Cause, Now, Outgoing, TransferOptions, audit, expiries, record, remittances, settings,
        stand_in, transfers, webhooks,
    },
    store::{self, Store, StoreError},
};

/// The Unix time of the newest invoice or transfer that came from a backup.
const RESTORED: &str = "newest restored record";
/// The next index of an address in a backup, until the restored shop opens.
const FIRST_SKIPPED: &str = "first skipped address";
/// The most skipped addresses that the shop watches.
const MAX_WATCHED: u64 = 10_000;
/// The author of a hold in the audit log.
const BY: &str = "till restore";
const REASON: &str =
    "the shop was restored from a backup, and may have paid this since. Ask the receiver first";
/// The minimum number of addresses to skip: half of the gap limit that the manual recommends.
const MIN_SKIPPED: u32 = 500;
const DAY_S: u64 = 24 * 3_600;
/// The period before a backup over which the rate of address use is measured.
const USAGE_WINDOW_S: u64 = 30 * DAY_S;

/// The indexes (BIP 32) that the next invoice gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextNumbers {
    /// The index of its bitcoin address.
    pub address: u32,
    /// The index of its account on a Warpline chain.
    pub account: u32,
}

/// What a restored shop contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The number of invoices.
    pub invoices: usize,
    /// The number of invoices with a bitcoin address.
    pub addresses: u32,
    /// The number of open transfers that need the decision of a person now.
    pub open_transfers: usize,
    /// How many addresses and accounts the shop may have given out after the backup: 500, plus
    /// twice the number expected from the earlier rate of use.
    pub unknown_addresses: u32,
}

impl Store {
    /// Lets the next invoice have at least these indexes, and returns the ones that it gets. An index
    /// never goes down, so zeros change nothing.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn skip_to(&self, address: u32, account: u32) -> Result<NextNumbers, StoreError> {
        let skip = move |transaction: &WriteTransaction| {
            let raise = |key, least: u32| {
                let next = settings::get::<u32>(transaction, key)?.unwrap_or_default().max(least);
                settings::set(transaction, key, &next).map(|()| next)
            };
            // The account 0 belongs to the shop itself.
            let account = raise(settings::NEXT_ACCOUNT, account.max(1))?;
            Ok(NextNumbers { address: raise(settings::NEXT_ADDRESS, address)?, account })
        };
        self.write(skip).await
    }

    /// Holds all money that the records of a backup could send a second time, and lets the keys, the users and
    /// new payments wait for the owner's [confirmation](Self::confirm). Call it before the shop
    /// opens, and then [`skip_to`](Self::skip_to). `backup_at` and `now` are in Unix seconds.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn mark_restored(&self, backup_at: u64, now: u64) -> Result<Restored, StoreError> {
        let tables = |transaction: &WriteTransaction| {
            record::create_tables(transaction)?;
            webhooks::create_tables(transaction)?;
            remittances::create_tables(transaction)?;
            transfers::create_tables(transaction)
        };
        self.write(tables).await?;
        let (mut invoices, mut newest, mut ages_s, mut unknown) = (0, None, Vec::new(), Vec::new());
        let mut addresses = 0;
        record::each_since(&self.read()?, 0, |record| {
            addresses += u32::from(record.address.is_some());
            let created_at = record.invoice.terms.created_at;
            (invoices, newest) = (invoices + 1, Some(created_at));
            // An open invoice may have been paid to the shop's own Lightning node after the backup.
            // Only the lost database would show that, so the owner must decide about the invoice.
            if !record.requests.is_empty()
                && record.summary(Now { time: backup_at, tip: 0 }).status == Status::New
                && !record
                    .unseen_by
                    .iter()
                    .any(|it| it == expiries::WALLET || it == expiries::OWNER)
            {
                unknown.push(record.id);
            }
            if record.address.is_some() || record.account.is_some() {
                ages_s.push(backup_at.saturating_sub(created_at));
            }
        })?;
        let mut open = Vec::new();
        for entry in self.read()?.open_table(transfers::TRANSFERS)?.iter()? {
            let transfer: Transfer = store::decode(entry?.1.value(), "transfers")?;
            newest = newest.max(Some(transfer.created_at));
            // A signed transaction needs no hold, because its nonce prevents a second payment.
            if can_leave(&transfer) && Outgoing::of(self, &transfer)?.is_none() {
                open.push(transfer);
            }
        }
        let hold_all = move |transaction: &WriteTransaction| {
            quarantine::impose(transaction)?;
            settings::set(transaction, RESTORED, &newest)?;
            let first: u32 = settings::get(transaction, settings::NEXT_ADDRESS)?.unwrap_or(0);
            settings::set(transaction, FIRST_SKIPPED, &first)?;
            audit::append(transaction, now, "backup restored", json!({ "by": BY }))?;
            let at = Now { time: now, tip: settings::height_in(transaction)? };
            for id in unknown {
                record::update(transaction, id, at, |it| {
                    it.unseen_by.push(expiries::OWNER.to_owned())
                })?;
            }
            let mut held = 0;
            for transfer in open {
                // Skip a payout that is already in a payment file for the bank. The bank's
                // statement resolves it.
                if remittances::bank::rejection(transaction, transfer.id, false)?.is_none() {
                    hold(transaction, transfer, now)?;
                    held += 1;
                }
            }
            Ok(held)
        };
        Ok(Restored {
            invoices,
            addresses,
            open_transfers: self.write(hold_all).await?,
            unknown_addresses: addresses_to_skip(&ages_s, now.saturating_sub(backup_at)),
        })
    }
}

impl Shop {
    /// Lets the watchers find the payments to the addresses that a restore has skipped.
    pub(super) async fn watch_skipped_addresses(&self) -> Result<(), StoreError> {
        let first = settings::read::<Option<u32>>(&self.store().read()?, FIRST_SKIPPED)?.flatten();
        let Some((first, payout)) = first.zip(self.config().payout.clone()) else { return Ok(()) };
        let watch = self.ledger().write(move |transaction, now| {
            let next = settings::get(transaction, settings::NEXT_ADDRESS)?.unwrap_or(0);
            let newest =
                settings::get::<Option<u64>>(transaction, RESTORED)?.flatten().unwrap_or(now.time);
            for (offset, index) in (0..MAX_WATCHED).zip(first..next) {
                // With these times, refunds are held as for the backup's invoices, and the first address is polled first.
                let since = Now { time: newest.saturating_sub(offset), ..now };
                stand_in::expect_lost(transaction, &payout.address(index), since, now.time)?;
            }
            settings::set(transaction, FIRST_SKIPPED, &None::<u32>)
        });
        watch.await
    }

    /// Changes the policy's permission into a hold if the money belongs to a record from a backup, or if the
    /// shop is in quarantine. `by` is the name of the decision's author in the audit log.
    pub(crate) fn hold_if_restored(
        &self,
        transfer: &Transfer,
        verdict: Verdict,
        by: Option<String>,
    ) -> Result<(Verdict, Option<String>), StoreError> {
        let Some(ours) = self.reason_to_hold(transfer)? else { return Ok((verdict, by)) };
        Ok(match verdict {
            Verdict::Allow => (Verdict::Hold { reason: ours.to_owned() }, Some(BY.to_owned())),
            Verdict::Hold { reason } => (Verdict::Hold { reason: format!("{reason}; {ours}") }, by),
            verdict => (verdict, by),
        })
    }

    fn reason_to_hold(&self, transfer: &Transfer) -> Result<Option<&'static str>, StoreError> {
        // A withdrawal needs a command on the server, and goes to the merchant's own wallet.
        if transfer.kind.is_withdrawal() {
            return Ok(None);
        }
        let read = self.store().read()?;
        let newest = settings::read::<Option<u64>>(&read, RESTORED)?.flatten();
        if let Some(newest) = newest.filter(|_| transfer.background.released_by.is_none()) {
            let invoice = transfer.invoice().map(|id| self.get(id)).transpose()?.flatten();
            let since = invoice.map(|record| record.invoice.terms.created_at);
            if since.unwrap_or(transfer.created_at) <= newest {
                return Ok(Some(REASON));
            }
        }
        // No key orders a remittance, so only this hold stops it.
        Ok(quarantine::read_pays_nothing(&read)?.then_some(PAYS_NOTHING))
    }
}

/// Whether the money can still go to another person.
fn can_leave(transfer: &Transfer) -> bool {
    let is_sent = matches!(transfer.state, TransferState::Sent { .. });
    transfer.state.is_promised() && !is_sent && !transfer.kind.is_withdrawal()
}

fn hold(
    transaction: &WriteTransaction,
    mut transfer: Transfer,
    now: u64,
) -> Result<(), StoreError> {
    transfer.background.released_by = None;
    let (to, reason) = match transfer.state.clone() {
        TransferState::Held { to, reason } if reason.contains(REASON) => (to, reason),
        TransferState::Held { to, reason } => (to, format!("{reason}; {REASON}")),
        TransferState::Allowed { to }
        | TransferState::ByHand { to }
        | TransferState::Sending { to, .. } => {
            // The shop may have paid it after the backup, so the owner must be able to mark it as
            // paid.
            TransferOptions { was_by_hand: true, ..TransferOptions::of(transaction, transfer.id)? }
                .put(transaction, transfer.id)?;
            (to, REASON.to_owned())
        }
        // The policy has not decided yet, so `hold_if_restored` holds the transfer.
        _ => return transfers::put(transaction, &transfer),
    };
    transfer.state = TransferState::Held { to: to.clone(), reason: reason.clone() };
    transfers::put(transaction, &transfer)?;
    let step = TransferStep::Judge { to, verdict: Verdict::Hold { reason } };
    let cause = Cause { by: Some(BY.to_owned()), ..Cause::default() };
    audit::transfer(transaction, now, &transfer, Some(&step), cause)?;
    webhooks::enqueue_transfer(transaction, &transfer, now)
}

/// `ages_s` are the ages of the invoices at the time of the backup.
fn addresses_to_skip(ages_s: &[u64], since_s: u64) -> u32 {
    let period_s = ages_s.iter().max().map_or(DAY_S, |&oldest| oldest.clamp(DAY_S, USAGE_WINDOW_S));
    let recent = ages_s.iter().filter(|&&age| age <= period_s).count() as u64;
    let expected = recent.saturating_mul(since_s) / period_s;
    u32::try_from(expected.saturating_mul(2)).unwrap_or(u32::MAX).saturating_add(MIN_SKIPPED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_shop_and_an_old_backup_skip_more_addresses() {
        let each_hour = |days: u64| (1..=24 * days).map(|hour| hour * 3_600).collect::<Vec<_>>();
        assert_eq!(addresses_to_skip(&[], 365 * DAY_S), 500);
        assert_eq!(addresses_to_skip(&each_hour(90), 0), 500);
        assert_eq!(addresses_to_skip(&each_hour(90), 10 * DAY_S), 500 + 2 * 240);
        assert_eq!(addresses_to_skip(&each_hour(2), DAY_S), 500 + 2 * 24);
        // A burst in a new shop's first minute is averaged over a whole day.
        assert_eq!(addresses_to_skip(&[60; 10], DAY_S), 500 + 2 * 10);
    }
}
