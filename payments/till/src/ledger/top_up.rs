//! Invoices without an amount. BTCPay Server calls them top-ups.
//!
//! Such an invoice asks for the smallest amount, so any payment pays it. The first timely payment
//! becomes its price, in the transaction that records the payment. The price never changes again,
//! because an API client may read it at `Processing` and credit it at `Settled`. So a payer who
//! replaces the bitcoin transaction with a smaller one has underpaid.

use rust_decimal::{Decimal, RoundingStrategy};
use serde::{Deserialize, Deserializer, de::Error as _};
use warpline_money::{AmountError, Msat, PaymentState, Price, Terms, Unit};

use crate::{Record, options::TopUp};

/// What an invoice asks for until its payer has chosen the amount.
pub(crate) const ANY_AMOUNT: Msat = Msat::new(1);

impl Record {
    /// Whether the payer chooses the amount, and has paid nothing in time yet. The price is zero then.
    pub fn awaits_amount(&self) -> bool {
        self.options.top_up == Some(TopUp::Open)
    }

    /// What bitcoin is worth in the unit of the price, at the invoice's rate. It is rounded down, so that a
    /// shop credits no more than has arrived.
    pub(crate) fn value_of(&self, amount: Msat) -> Price {
        let unit = self.price.unit();
        let value = match (unit, self.rate) {
            (Unit::Satoshi, _) => Price::from(amount).amount(),
            (Unit::Bitcoin, _) => amount.in_bitcoin(),
            (Unit::Currency(_), Some(rate)) => amount.in_bitcoin().saturating_mul(rate.per_bitcoin),
            (Unit::Currency(_), None) => Decimal::ZERO,
        };
        let value = value.round_dp_with_strategy(unit.decimals(), RoundingStrategy::ToZero);
        match Price::new(value, unit) {
            Ok(price) => price,
            Err(AmountError::NotPositive) => Price::zero(unit),
            Err(_) => Price::from(amount),
        }
    }
}

/// Sets the price and terms of a top-up invoice from its payments so far.
pub(super) fn set_price_from_payments(record: &mut Record) {
    if !record.awaits_amount() {
        return;
    }
    let old = record.invoice.terms;
    let present = || record.invoice.payments.iter().filter(|it| it.state != PaymentState::Gone);
    let timely: Msat = present().filter(|it| !old.is_late(it)).map(|it| it.amount).sum();
    // Larger amounts need more confirmations. Late payments count for that, although they set no
    // price.
    let confirmations = Terms::new(present().map(|it| it.amount).sum(), 0, 0).confirmations;
    let default_terms = Terms::new(timely.max(ANY_AMOUNT), old.created_at, 0);
    record.invoice.terms =
        record.options.choose(Terms { expires_at: old.expires_at, confirmations, ..default_terms });
    if timely > Msat::ZERO {
        record.price = record.value_of(timely);
        record.options.top_up = Some(TopUp::Priced);
    }
}

/// Reads the stored price of an invoice. Unlike other prices, it can be zero.
pub(super) fn stored_price<'de, D: Deserializer<'de>>(stored: D) -> Result<Price, D::Error> {
    let text = String::deserialize(stored)?;
    let price = match (text.parse(), text.split_once(' ')) {
        (Err(AmountError::NotPositive), Some((_, unit))) => unit.parse().map(Price::zero),
        (price, _) => price,
    };
    price.map_err(D::Error::custom)
}
