//! What a shop has sold in the last days, for the first page of the back office.

use std::collections::BTreeMap;

use jiff::{ToSpan as _, civil::Date};
use rust_decimal::Decimal;
use warpline_money::{PaymentSource, PaymentState, Unit};

pub(crate) use crate::clock::{date, start, timestamp};
use crate::{Record, Shop, ledger::index::sales, store::StoreError};

/// The settled invoices that were made on one day.
#[derive(Clone, Debug, Default)]
pub(crate) struct Day {
    pub(crate) date: Date,
    pub(crate) count: usize,
    /// Their value, by the code of its unit.
    pub(crate) values: BTreeMap<&'static str, Decimal>,
}

impl Day {
    pub(crate) fn value(&self, unit: Unit) -> Decimal {
        self.values.get(unit.code()).copied().unwrap_or_default()
    }

    pub(crate) fn add(&mut self, code: &'static str, value: Decimal) {
        let sum = self.values.entry(code).or_default();
        *sum = sum.saturating_add(value);
    }
}

impl Shop {
    /// The sales of the last `days` days. The last one is today. Bitcoin is in satoshis, unless the shop's unit is BTC.
    pub(crate) fn sales(&self, days: u16) -> Result<Vec<Day>, StoreError> {
        let (zone, now, own) = (self.preferences().zone(), self.now(), self.config().currency);
        let dates = (0..days)
            .rev()
            .map(|back| date(now.time, &zone).saturating_sub(i32::from(back).days()));
        let mut days: Vec<_> = dates.map(|date| Day { date, ..Day::default() }).collect();
        sales::each(
            &self.store().read()?,
            days.first().map_or(0, |day| start(day.date, &zone)),
            now,
            |time, unit, count, value| {
                let Ok(at) = days.binary_search_by_key(&date(time, &zone), |day| day.date) else {
                    return;
                };
                days[at].count = days[at]
                    .count
                    .saturating_add_signed(isize::try_from(count).unwrap_or_default());
                match (unit, own) {
                    (Unit::Satoshi, Unit::Bitcoin) => {
                        days[at].add(own.code(), value * Decimal::new(1, 8))
                    }
                    _ => days[at].add(unit.code(), value),
                }
            },
        )?;
        days.iter_mut().for_each(|day| day.values.retain(|_, sum| !sum.is_zero()));
        Ok(days)
    }
}

/// Whether a bitcoin transaction has paid to the address of an invoice.
pub(super) fn has_used_address(record: &Record) -> bool {
    let mut payments = record.invoice.payments.iter();
    payments
        .any(|it| matches!(it.source, PaymentSource::Bitcoin(_)) && it.state != PaymentState::Gone)
}
