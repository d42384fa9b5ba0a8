//! Stores the transactions that the shop relays for payers, and how much of its daily gas budget is
//! spent. Both change in one database transaction.

use alloy_primitives::{B256, U256};
use redb::{ReadableTable as _, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_coin::{Receipt, SignedTransaction};
use warpline_money::Msat;

use crate::{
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
    pub(super) signed: SignedTransaction,
    /// Later versions of it with higher fees, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) replacements: Vec<SignedTransaction>,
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
        signed: SignedTransaction,
        input: B256,
        purpose: Purpose,
        at: u64,
    ) -> Self {
        Self {
            chain_id,
            signed,
            replacements: Vec::new(),
            input,
            purpose,
            at,
            day: 0,
            is_done: false,
        }
    }

    pub(super) const fn is_old(&self, now: u64) -> bool {
        now.abs_diff(self.at) > DAY_S
    }

    /// Whether it has been pending long enough to consider a fee bump.
    pub(super) const fn is_late(&self, now: u64) -> bool {
        now.abs_diff(self.at) >= 2
    }

    pub(super) fn newest(&self) -> &SignedTransaction {
        self.replacements.last().unwrap_or(&self.signed)
    }

    /// What the entry has taken from the budget of `day`, in millisatoshis.
    fn reserved(&self, day: u64) -> u64 {
        if self.day == day { self.max_fee() } else { 0 }
    }

    fn max_fee(&self) -> u64 {
        rounded_up(self.newest().max_fee().unwrap_or(U256::MAX))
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
    found.sort_by_key(|(_, it)| it.signed.nonce);
    Ok(found)
}

/// Stores an entry, and reserves its maximum fee. `None` if that exceeds the remaining budget.
pub(super) fn insert(
    transaction: &WriteTransaction,
    id: B256,
    entry: Entry,
    budget: Option<Msat>,
) -> Result<Option<Entry>, StoreError> {
    let mut table = transaction.open_table(SPENT)?;
    let (day, spent) = today(table.get(())?.map(|it| it.value()), entry.at);
    let old: Option<Entry> = store::get(&transaction.open_table(ENTRIES)?, NAME, id.0)?;
    let spent = spent.saturating_sub(old.map_or(0, |it| it.reserved(day)));
    let (spent, entry) = (spent.saturating_add(entry.max_fee()), Entry { day, ..entry });
    if budget.is_some_and(|it| spent > it.get()) {
        return Ok(None);
    }
    table.insert((), (day, spent))?;
    store::put(&mut transaction.open_table(ENTRIES)?, NAME, id.0, &entry)?;
    Ok(Some(entry))
}

/// Adds a version to the entry whose newest transaction is `hash`, if the budget allows that.
pub(super) fn replace(
    transaction: &WriteTransaction,
    id: B256,
    hash: B256,
    new: SignedTransaction,
    budget: Option<Msat>,
    now: u64,
) -> Result<Option<Entry>, StoreError> {
    let entry: Option<Entry> = store::get(&transaction.open_table(ENTRIES)?, NAME, id.0)?;
    let Some(mut entry) = entry.filter(|it| !it.is_done && it.newest().hash == hash) else {
        return Ok(None);
    };
    entry.replacements.push(new);
    insert(transaction, id, Entry { at: now, ..entry }, budget)
}

/// Books the entry whose newest transaction is `hash`. It is idempotent. `receipt` is `None` if
/// another transaction has used the nonce.
pub(super) fn finalize(
    transaction: &WriteTransaction,
    id: B256,
    hash: B256,
    receipt: Option<Receipt>,
    now: u64,
) -> Result<(), StoreError> {
    let entry: Option<Entry> = store::get(&transaction.open_table(ENTRIES)?, NAME, id.0)?;
    let Some(entry) = entry.filter(|it| !it.is_done && it.newest().hash == hash) else {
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
    let included = entry
        .replacements
        .into_iter()
        .find(|it| receipt.is_some_and(|receipt| receipt.transaction_hash == it.hash));
    let done = Entry {
        signed: included.unwrap_or(entry.signed),
        replacements: Vec::new(),
        is_done: true,
        ..entry
    };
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
