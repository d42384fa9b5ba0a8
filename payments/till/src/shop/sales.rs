//! What a shop has sold in the last days, for the first page of the back office.

use std::collections::BTreeMap;

use jiff::{Timestamp, ToSpan as _, civil::Date, tz::TimeZone};
use rust_decimal::Decimal;
use warpline_money::{Msat, PaymentState, Status, Summary, Unit, internal::PaymentSource};

use crate::{InvoiceId, Record, Shop, store::StoreError};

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

#[derive(Clone, Debug, Default)]
pub(crate) struct Sales {
    /// The last one is today.
    pub(crate) days: Vec<Day>,
    /// The invoices that [wait for a decision](Shop::is_undecided).
    pub(crate) undecided: Vec<InvoiceId>,
}

impl Shop {
    /// The sales of today and the days before, `days` in all. It reads each of their invoices.
    pub(crate) fn sales(&self, days: u16) -> Result<Sales, StoreError> {
        let zone = self.preferences().zone();
        let today = date(self.now().time, &zone);
        let dates = (0..days).rev().map(|back| today.saturating_sub(i32::from(back).days()));
        let days = dates.map(|date| Day { date, ..Day::default() }).collect();
        let mut sales = Sales { days, undecided: Vec::new() };
        let mut late = Vec::new();
        self.each_since(sales.days.first().map_or(0, |day| start(day.date, &zone)), |record| {
            let (summary, made) = (self.summary(&record), record.invoice.terms.created_at);
            let day = sales.days.binary_search_by_key(&date(made, &zone), |day| day.date);
            // The money of a remittance belongs to its receiver.
            if let (Status::Settled, Ok(day), None) = (summary.status, day, &record.remittance) {
                let (unit, value) = value(&record, &summary, self.config().currency);
                sales.days[day].count += 1;
                sales.days[day].add(unit.code(), value);
            } else if is_late_or_short(&record, &summary) {
                late.push(record.id);
            }
        })?;
        for id in late {
            if !self.is_refunded(id)? {
                sales.undecided.push(id);
            }
        }
        Ok(sales)
    }

    /// Whether an invoice has ended with money that the merchant has neither accepted nor returned.
    pub(crate) fn is_undecided(&self, record: &Record) -> Result<bool, StoreError> {
        Ok(is_late_or_short(record, &self.summary(record)) && !self.is_refunded(record.id)?)
    }

    fn is_refunded(&self, id: InvoiceId) -> Result<bool, StoreError> {
        Ok(self.transfers_of(id)?.iter().any(|it| it.state.is_promised()))
    }
}

fn is_late_or_short(record: &Record, summary: &Summary) -> bool {
    matches!(summary.status, Status::Expired | Status::Invalid)
        && summary.paid.plus(summary.paid_late) > Msat::ZERO
        && record.invoice.decision.is_none()
        && record.remittance.is_none()
}

/// The price of a settled invoice, or the part that has arrived if the merchant has accepted less.
/// Bitcoin is in the shop's unit `own` if that is no currency, and otherwise in satoshis.
fn value(record: &Record, summary: &Summary, own: Unit) -> (Unit, Decimal) {
    let terms = &record.invoice.terms;
    let arrived = summary.paid.plus(summary.paid_late);
    // A late payment gives an invoice without an amount no price.
    let price = if record.awaits_amount() { record.worth(arrived) } else { record.price };
    let part = match arrived.plus(terms.max_shortfall) >= terms.amount {
        true => Decimal::ONE,
        false => Decimal::from(arrived.get()) / Decimal::from(terms.amount.get()),
    };
    let (unit, price) = match (price.in_bitcoin(), own) {
        (None, _) => (price.unit(), price.amount()),
        (Some(amount), Unit::Bitcoin) => (own, amount.in_bitcoin()),
        (Some(amount), _) => (Unit::Satoshi, Decimal::from(amount.get()) / Decimal::ONE_THOUSAND),
    };
    (unit, (price * part).round_dp(unit.decimals()))
}

/// Whether a bitcoin transaction has paid to the address of an invoice.
pub(super) fn has_used_address(record: &Record) -> bool {
    let mut payments = record.payments();
    payments
        .any(|it| matches!(it.source, PaymentSource::Bitcoin(_)) && it.state != PaymentState::Gone)
}

pub(crate) fn timestamp(unix_s: u64) -> Timestamp {
    let time = i64::try_from(unix_s).ok().and_then(|it| Timestamp::from_second(it).ok());
    time.unwrap_or(Timestamp::MAX)
}

pub(crate) fn date(unix_s: u64, zone: &TimeZone) -> Date {
    zone.to_datetime(timestamp(unix_s)).date()
}

/// The first second of a day, in Unix seconds. Days before 1970 start at 0.
pub(crate) fn start(date: Date, zone: &TimeZone) -> u64 {
    let beyond = if date.year() > 1970 { u64::MAX } else { 0 };
    let start = date.to_zoned(zone.clone()).map(|it| it.timestamp().as_second());
    start.map_or(beyond, |it| u64::try_from(it).unwrap_or(0))
}
