//! The tax and the tip of a sale, as the API client has named them.

use rust_decimal::Decimal;
use serde_json::Value;
use warpline_money::{
    Msat, PaymentState, Price, Status,
    internal::{Payment, PaymentSource},
};

use crate::{
    Record,
    ledger::{Now, audit::escape_formula},
};

/// The price, tax and tip of a settled invoice. The books attach them to only one of its payments,
/// so that a sum over the rows counts each tax once.
pub(crate) struct Sale {
    /// The payment that has completed the price, or else the last one.
    pub(crate) payment: PaymentSource,
    pub(crate) price: Price,
    /// The tax in the price, in its unit. It is empty if the invoice names none.
    pub(crate) tax: String,
    /// The tip in the price, in its unit. It is empty if the invoice names none.
    pub(crate) tip: String,
}

impl Sale {
    /// `None` if the invoice is not settled, or has no payment.
    pub(crate) fn of(record: &Record, now: Now) -> Option<Self> {
        if record.summary(now).status != Status::Settled {
            return None;
        }
        let terms = record.invoice.terms;
        let mut present = record.payments().filter(|it| it.state != PaymentState::Gone);
        let (last, mut paid) = (present.clone().next_back()?, Msat::ZERO);
        let completes = |payment: &Payment| {
            paid = paid.plus(payment.amount);
            paid.plus(terms.max_shortfall) >= terms.amount
        };
        // Some clients send `posData` as a text with JSON in it.
        let pos_data = match record.metadata.get("posData") {
            Some(Value::String(text)) => serde_json::from_str(text).ok(),
            other => other.cloned(),
        };
        Some(Self {
            payment: present.find(completes).unwrap_or(last).source,
            price: record.price,
            tax: csv_number(record.metadata.get("taxIncluded")),
            tip: csv_number(pos_data.as_ref().and_then(|it| it.get("tip"))),
        })
    }
}

/// Formats a JSON number as a plain decimal. Any other value stays text, so that the accountant
/// sees it.
fn csv_number(value: Option<&Value>) -> String {
    let text = match value {
        None | Some(Value::Null) => return String::new(),
        Some(Value::String(text)) => text.trim().to_owned(),
        Some(other) => other.to_string(),
    };
    let number = Decimal::from_str_exact(&text).or_else(|_| Decimal::from_scientific(&text));
    number.map_or_else(|_| escape_formula(&text), |number| number.to_string())
}
