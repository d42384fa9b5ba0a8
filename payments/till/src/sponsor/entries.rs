//! Stores the transactions that the shop relays for payers, and how much of its daily gas budget is
//! spent. Both change in one database transaction.

use std::collections::BTreeSet;

use alloy_primitives::{B256, U256};
use parking_lot::Mutex;
use redb::{ReadableTable as _, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_coin::{
    Receipt,
    outbox::{Intent, IntentStore, StoreFault},
};
use warpline_money::Msat;

use crate::{
    Clock,
    ledger::journal,
    store::{self, Store, StoreError},
};

const NAME: &str = "transactions of payers";
const ENTRIES: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);
/// The Unix time at which the budget's day has started, and the millisatoshis spent since then.
const SPENT: TableDefinition<'_, (), (u64, u64)> = TableDefinition::new("fees of payers");
const DAY_S: u64 = 24 * 3_600;

/// What the books say about a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Purpose {
    /// The identifier of the invoice or transfer, or a label such as `vouchers`.
    pub document: String,
    /// The bitcoin that the transaction earns, and whether the shop has the receiver's key.
    /// Stablecoin income is not listed here, because it is booked from the token's logs.
    pub income: Option<(Msat, bool)>,
}

impl Purpose {
    /// Booking the same `id` again changes nothing.
    pub(super) fn book(
        &self,
        transaction: &WriteTransaction,
        id: B256,
        now: u64,
    ) -> Result<(), StoreError> {
        self.income.map_or(Ok(()), |(amount, is_for_shop)| {
            journal::record_vouchers(transaction, id, amount, is_for_shop, now)
        })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    chain_id: u64,
    #[serde(flatten)]
    pub(super) intent: Intent,
    /// The hash of the calldata.
    pub(super) input: B256,
    purpose: Purpose,
    /// When the newest version was signed, in Unix seconds. `day` is the start of the budget day
    /// that pays for it.
    at: u64,
    day: u64,
    /// Whether it has succeeded. The entry then stays until the payer has an answer.
    pub(super) is_done: bool,
}

impl Entry {
    pub(super) const fn new(
        chain_id: u64,
        intent: Intent,
        input: B256,
        purpose: Purpose,
        at: u64,
    ) -> Self {
        Self { chain_id, intent, input, purpose, at, day: 0, is_done: false }
    }

    pub(super) const fn is_old(&self, now: u64) -> bool {
        now.abs_diff(self.at) > DAY_S
    }

    /// What the entry has taken from the budget of `day`, in millisatoshis.
    fn reserved(&self, day: u64) -> u64 {
        if self.day == day { self.max_fee() } else { 0 }
    }

    fn max_fee(&self) -> u64 {
        rounded_up(self.intent.newest().max_fee().unwrap_or(U256::MAX))
    }
}

fn rounded_up(wei: U256) -> u64 {
    wei.div_ceil(journal::in_wei(Msat::new(1))).saturating_to()
}

/// Returns the start and the spent amount of the current budget day. A new day starts at `now` if
/// the stored start is 24 hours or more away, in either direction, because the clock can be set
/// back.
fn today(stored: Option<(u64, u64)>, now: u64) -> (u64, u64) {
    stored.filter(|(day, _)| now.abs_diff(*day) < DAY_S).unwrap_or((now, 0))
}

/// `None` for a missing table. The first sponsored transaction creates the tables.
fn optional<T>(table: Result<T, TableError>) -> Result<Option<T>, StoreError> {
    match table {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(Some(table?)),
    }
}

/// The spent part of the budget, without the part of one entry.
pub(super) fn spent(store: &Store, now: u64, except: Option<&Entry>) -> Result<Msat, StoreError> {
    let Some(table) = optional(store.read()?.open_table(SPENT))? else { return Ok(Msat::ZERO) };
    let (day, spent) = today(table.get(())?.map(|it| it.value()), now);
    Ok(Msat::new(spent.saturating_sub(except.map_or(0, |it| it.reserved(day)))))
}

pub(super) fn get(store: &Store, id: B256) -> Result<Option<Entry>, StoreError> {
    optional(store.read()?.open_table(ENTRIES))?.map_or(Ok(None), |it| store::get(&it, NAME, id.0))
}

/// The entries of a chain, in nonce order.
pub(super) fn of_chain(store: &Store, chain_id: u64) -> Result<Vec<(B256, Entry)>, StoreError> {
    let Some(table) = optional(store.read()?.open_table(ENTRIES))? else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for row in table.iter()? {
        let (id, entry) = row?;
        found.push((id.value().into(), store::decode::<Entry>(entry.value(), NAME)?));
    }
    found.retain(|(_, it)| it.chain_id == chain_id);
    found.sort_by_key(|(_, it)| it.intent.signed.nonce);
    Ok(found)
}

/// Stores an entry, and reserves its maximum fee. `None` if that exceeds the remaining budget.
pub(super) fn insert(
    transaction: &WriteTransaction,
    id: B256,
    entry: Entry,
    budget: Msat,
) -> Result<Option<Entry>, StoreError> {
    let mut table = transaction.open_table(SPENT)?;
    let (day, spent) = today(table.get(())?.map(|it| it.value()), entry.at);
    let old: Option<Entry> = store::get(&transaction.open_table(ENTRIES)?, NAME, id.0)?;
    let spent = spent.saturating_sub(old.map_or(0, |it| it.reserved(day)));
    let (spent, entry) = (spent.saturating_add(entry.max_fee()), Entry { day, ..entry });
    if spent > budget.get() {
        return Ok(None);
    }
    table.insert((), (day, spent))?;
    store::put(&mut transaction.open_table(ENTRIES)?, NAME, id.0, &entry)?;
    Ok(Some(entry))
}

/// Whether the books lack the fee of a transaction on this chain.
pub(crate) fn has_pending(store: &Store, chain_id: u64) -> Result<bool, StoreError> {
    Ok(of_chain(store, chain_id)?.iter().any(|(_, it)| !it.is_done))
}

/// The entries of a chain, as the outbox sees them.
pub(super) struct Intents {
    pub(super) store: Store,
    pub(super) clock: Clock,
    pub(super) chain_id: u64,
    pub(super) budget: Msat,
    /// Contains all entries that are not done; `None` until the first read. The table also has a day of done ones.
    pub(super) index: Mutex<Option<BTreeSet<B256>>>,
}

impl Intents {
    pub(super) fn add_to_index(&self, id: B256) {
        if let Some(index) = &mut *self.index.lock() {
            index.insert(id);
        }
    }
}

impl IntentStore for Intents {
    fn pending(&self, _: u64) -> Result<Vec<(B256, Intent)>, StoreFault> {
        let (mut index, mut pending) = (self.index.lock(), Vec::new());
        if let Some(ids) = &*index {
            for &id in ids {
                pending.extend(get(&self.store, id)?.map(|it| (id, it)));
            }
        } else {
            pending = of_chain(&self.store, self.chain_id)?;
        }
        pending.retain(|(_, it)| !it.is_done);
        *index = Some(pending.iter().map(|(id, _)| *id).collect());
        Ok(pending.into_iter().map(|(id, it)| (id, it.intent)).collect())
    }

    fn get(&self, id: B256) -> Result<Option<Intent>, StoreFault> {
        Ok(get(&self.store, id)?.map(|it| it.intent))
    }

    fn replace(&self, id: B256, intent: Intent) -> Result<bool, StoreFault> {
        let (budget, at) = (self.budget, self.clock.now());
        Ok(self.store.write_blocking(move |transaction| {
            let entry: Option<Entry> = store::get(&transaction.open_table(ENTRIES)?, NAME, id.0)?;
            let Some(entry) = entry.filter(|it| !it.is_done && intent.follows(&it.intent)) else {
                return Ok(false);
            };
            Ok(insert(transaction, id, Entry { intent, at, ..entry }, budget)?.is_some())
        })?)
    }

    fn budget(&self, id: B256) -> Result<U256, StoreFault> {
        let spent = spent(&self.store, self.clock.now(), get(&self.store, id)?.as_ref())?;
        Ok(journal::in_wei(self.budget.minus(spent)))
    }

    fn remedy(&self) -> &'static str {
        "Raise `daily_fee_budget_sat`, or `--daily-fee-budget-sat` of `till gate`"
    }

    fn may_own(&self, _: B256) -> Result<bool, StoreFault> {
        Ok(false)
    }
}

/// Books the entry whose first transaction is `hash`. It is idempotent. `receipt` is `None` if
/// another transaction has used the nonce.
pub(super) fn finalize(
    transaction: &WriteTransaction,
    id: B256,
    hash: B256,
    receipt: Option<Receipt>,
    now: u64,
) -> Result<(), StoreError> {
    let entry: Option<Entry> = store::get(&transaction.open_table(ENTRIES)?, NAME, id.0)?;
    let Some(entry) = entry.filter(|it| !it.is_done && it.intent.signed.hash == hash) else {
        return Ok(());
    };
    let mut table = transaction.open_table(SPENT)?;
    let stored = table.get(())?.map(|it| it.value());
    if let Some((day, spent)) = stored.filter(|(day, _)| *day == entry.day) {
        let fee = receipt.map_or(0, |it| rounded_up(it.fee()));
        table.insert((), (day, spent.saturating_add(fee).saturating_sub(entry.max_fee())))?;
    }
    if let Some(receipt) = &receipt {
        journal::record_gas(transaction, receipt, &entry.purpose.document, now)?;
    }
    if !receipt.is_some_and(|it| it.has_succeeded()) {
        return remove(transaction, id);
    }
    entry.purpose.book(transaction, id, now)?;
    let included = receipt.map(|it| it.transaction_hash);
    let included = entry.intent.versions().find(|it| Some(it.hash) == included);
    let intent = included.unwrap_or(&entry.intent.signed).clone().into();
    let done = Entry { intent, is_done: true, ..entry };
    store::put(&mut transaction.open_table(ENTRIES)?, NAME, id.0, &done)
}

pub(crate) fn remove(transaction: &WriteTransaction, id: B256) -> Result<(), StoreError> {
    Ok(transaction.open_table(ENTRIES)?.remove(id.0).map(drop)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_day_renews_the_budget() {
        let start = 10 * DAY_S;
        for (now, spent) in
            [(start + DAY_S - 1, 7), (start - 3_600, 7), (start + DAY_S, 0), (start - 5 * DAY_S, 0)]
        {
            assert_eq!(today(Some((start, 7)), now).1, spent, "{now}");
        }
    }
}
