//! The sums of settled invoices, in buckets of 15 minutes by creation time. Midnight is a bucket
//! boundary in every time zone.
//!
//! The sums are stored, and [`replace`] subtracts what it has once added. So [`value`] may depend
//! only on the record. A change of its result or of the buckets needs a new version of the
//! database, whose migration is `forget_indexes`.

use redb::{ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};
use rust_decimal::Decimal;
use warpline_money::{Status, Unit};

use super::search;
use crate::{
    Record,
    ledger::{Now, record},
    store::StoreError,
};

const QUARTER_S: u64 = 900;
/// The number and the value of the sales, by their time and the code of their unit.
const SALES: TableDefinition<'_, (u64, &str), (i64, [u8; 16])> =
    TableDefinition::new("index: sales");

/// The sales value of an invoice that is settled or lacks only confirmations: its price, pro rata
/// if it is underpaid. Bitcoin is in satoshis. A remittance, which the shop only forwards, is no
/// sale.
fn value(record: &Record) -> Option<(Unit, Decimal)> {
    if record.invoice.summary(u64::MAX, u32::MAX).status != Status::Settled
        || record.remittance.is_some()
    {
        return None;
    }
    let (terms, arrived) = (&record.invoice.terms, record.total_received());
    // If the payer chooses the amount and pays late, the price stays zero. Use what has arrived.
    let price = if record.awaits_amount() { record.value_of(arrived) } else { record.price };
    let part = match arrived.plus(terms.max_shortfall) >= terms.amount {
        true => Decimal::ONE,
        false => Decimal::from(arrived.get()) / Decimal::from(terms.amount.get()),
    };
    let (unit, price) = match price.in_bitcoin() {
        None => (price.unit(), price.amount()),
        Some(amount) => (Unit::Satoshi, Decimal::from(amount.get()) / Decimal::ONE_THOUSAND),
    };
    Some((unit, (price * part).round_dp(unit.decimals())))
}

/// Call it once for each change, with the indexed record as `before`. A second call would count the change twice.
pub(super) fn replace(
    transaction: &WriteTransaction,
    before: Option<&Record>,
    record: &Record,
) -> Result<(), StoreError> {
    let (old, new) = (before.and_then(value), value(record));
    for (sign, sale) in [(-1, old), (1, new)] {
        let Some((unit, value)) = sale.filter(|_| old != new) else { continue };
        let (mut table, key) = (
            transaction.open_table(SALES)?,
            (record.invoice.terms.created_at / QUARTER_S * QUARTER_S, unit.code()),
        );
        let (count, sum) = table.get(key)?.map(|it| it.value()).unwrap_or_default();
        match count + sign {
            0 => table.remove(key)?,
            count => table.insert(
                key,
                (
                    count,
                    Decimal::deserialize(sum)
                        .saturating_add(value * Decimal::from(sign))
                        .normalize()
                        .serialize(),
                ),
            )?,
        };
    }
    Ok(())
}

pub(super) fn clear(transaction: &WriteTransaction) -> Result<(), StoreError> {
    Ok(transaction.open_table(SALES)?.retain(|_, _| false)?)
}

/// Calls `visit` with the time, unit, count and value of each bucket since `since_s`. Sales that
/// lack confirmations follow as negative corrections.
pub(crate) fn each(
    read: &ReadTransaction,
    since_s: u64,
    now: Now,
    mut visit: impl FnMut(u64, Unit, i64, Decimal),
) -> Result<(), StoreError> {
    for entry in read.open_table(SALES)?.range((since_s, "")..)? {
        let (key, sums) = entry?;
        let ((time, code), (count, sum)) = (key.value(), sums.value());
        if let Ok(unit) = code.parse() {
            visit(time, unit, count, Decimal::deserialize(sum));
        }
    }
    for id in search::confirming(read, now.tip)? {
        if let Some(record) = record::skip_damaged(record::get(read, id))?
            && let Some((unit, value)) =
                value(&record).filter(|_| record.summary(now).status != Status::Settled)
        {
            visit(record.invoice.terms.created_at, unit, -1, -value);
        }
    }
    Ok(())
}
