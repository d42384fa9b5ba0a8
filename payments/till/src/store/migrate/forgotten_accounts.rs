//! The migration to version 9 for the accounts of invoices on a chain.
//!
//! Earlier versions stop watching an account a week after its invoice's expiry, and delete its row. The step writes
//! these rows again, so that the watcher books each payment that has come since. It moves no money.
//!
//! A row must have the booked coins that are still in the account, or they would be booked twice. A sweep takes all
//! coins, and the books have its gas under the invoice's identifier. So the payments after the last sweep remain.

use std::collections::HashMap;

use alloy_primitives::U256;
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::Deserialize;
use serde_json::{Value, json};
use warpline_coin::WEI_PER_SAT;

use crate::store::{StoreError, decode, put};

const INVOICES: TableDefinition<'_, u128, &[u8]> = TableDefinition::new("invoices");
const LINES: TableDefinition<'_, ([u8; 32], u64), &[u8]> = TableDefinition::new("journal");
const NAME: &str = "accounts";
const ACCOUNTS: TableDefinition<'_, (u64, u128), &[u8]> = TableDefinition::new(NAME);

/// A payment is timely until this many seconds after the expiry. The key of a row has that time.
const GRACE_S: u64 = 60;

#[derive(Deserialize)]
struct Record {
    invoice: Invoice,
    account: Option<Value>,
}

#[derive(Deserialize)]
struct Invoice {
    terms: Terms,
    payments: Vec<Payment>,
}

#[derive(Deserialize)]
struct Terms {
    expires_at: u64,
}

#[derive(Deserialize)]
struct Payment {
    source: Value,
    /// In millisatoshis.
    amount: u64,
    received_at: u64,
}

/// The gas that the books have for one invoice.
#[derive(Clone, Copy, Default)]
struct Gas {
    transactions: usize,
    /// The Unix time of the last booking.
    last_at: u64,
}

pub(super) fn restore(transaction: &WriteTransaction) -> Result<(), StoreError> {
    let gas = gas_by_invoice(transaction)?;
    let mut accounts = transaction.open_table(ACCOUNTS)?;
    for entry in transaction.open_table(INVOICES)?.iter()? {
        let (id, record) = entry?;
        // The ledger reports a damaged record when it reads it.
        let Ok(Record { invoice, account: Some(account) }) = decode(record.value(), "invoices")
        else {
            continue;
        };
        let key = (invoice.terms.expires_at.saturating_add(GRACE_S), id.value());
        if accounts.get(key)?.is_none() {
            let gas = gas.get(&id.value()).copied().unwrap_or_default();
            put(&mut accounts, NAME, key, &row(&account, &invoice, gas))?;
        }
    }
    Ok(())
}

fn row(account: &Value, invoice: &Invoice, gas: Gas) -> Value {
    let mut coins = Vec::new();
    let mut sweeps = gas.transactions;
    for payment in &invoice.payments {
        if let Some(block) = payment.source["coins"]["block"].as_u64() {
            coins.push((block, payment));
        } else if payment.source["issued"].is_object() {
            // The shop may have paid the gas of this payment.
            sweeps = sweeps.saturating_sub(1);
        }
    }
    let is_swept = |received_at: u64| sweeps > 0 && received_at <= gas.last_at;
    let left = coins.iter().filter(|(_, payment)| !is_swept(payment.received_at));
    let left_msat: U256 = left.map(|(_, payment)| U256::from(payment.amount)).sum();
    json!({
        "account": account,
        "recorded": left_msat * U256::from(WEI_PER_SAT / 1_000),
        // No new payment may get the block of a booked one, which identifies it.
        "since": coins.iter().map(|(block, _)| block + 1).max().unwrap_or(0),
        // The watcher ignores the blocks before this nonce, which still have the swept coins.
        "nonce": if coins.is_empty() { 0 } else { sweeps },
        "moved": null,
    })
}

fn gas_by_invoice(transaction: &WriteTransaction) -> Result<HashMap<u128, Gas>, StoreError> {
    let mut found = HashMap::<u128, Gas>::new();
    for entry in transaction.open_table(LINES)?.iter()? {
        let Ok(line) = decode::<Value>(entry?.1.value(), "journal") else { continue };
        let invoice =
            line["document"].as_str().and_then(|text| u128::from_str_radix(text, 16).ok());
        if let Some(id) = invoice.filter(|_| line["kind"] == "gas") {
            let gas = found.entry(id).or_default();
            gas.transactions += 1;
            gas.last_at = gas.last_at.max(line["at"].as_u64().unwrap_or(0));
        }
    }
    Ok(found)
}
