//! The tax and the tip of a sale, as the API client has named them.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use warpline_money::{Msat, Payment, PaymentSource, PaymentState, Price, Status};

use crate::{
    Record,
    ledger::{Now, top_up},
};

/// The price, tax and tip of a settled invoice. The books attach them to only one of its payments,
/// so that a sum over the rows counts each tax once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sale {
    #[serde(deserialize_with = "top_up::stored_price")]
    pub(crate) price: Price,
    /// The tax in the price, in its unit. It is empty if the invoice names none.
    pub(crate) tax: String,
    /// The tip in the price, in its unit. It is empty if the invoice names none.
    pub(crate) tip: String,
}

impl Sale {
    /// The sale, with the payment that has completed its price, or else the last one.
    /// `None` if the invoice is not settled, has no payment, or is a remittance, which the shop only forwards.
    pub(crate) fn of(record: &Record, now: Now) -> Option<(PaymentSource, Self)> {
        if record.summary(now).status != Status::Settled || record.remittance.is_some() {
            return None;
        }
        let terms = record.invoice.terms;
        let mut present =
            record.invoice.payments.iter().filter(|it| it.state != PaymentState::Gone);
        let (last, mut paid) = (present.clone().next_back()?, Msat::ZERO);
        let completes = |payment: &&Payment| {
            paid = paid.plus(payment.amount);
            paid.plus(terms.max_shortfall) >= terms.amount
        };
        // Some clients send `posData` as a text with JSON in it.
        let pos_data = match record.metadata.get("posData") {
            Some(Value::String(text)) => serde_json::from_str(text).ok(),
            other => other.cloned(),
        };
        let sale = Self {
            price: record.price,
            tax: text(record.metadata.get("taxIncluded")),
            tip: text(pos_data.as_ref().and_then(|it| it.get("tip"))),
        };
        Some((present.find(completes).unwrap_or(last).source, sale))
    }
}

fn text(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.trim().to_owned(),
        Some(other) => other.to_string(),
    }
}
