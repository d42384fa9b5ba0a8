//! Payments in the format of BTCPay Server. The API, the notifications and the books share it.
//!
//! A `Gone` payment was replaced or double-spent.

use alloy_primitives::{Address, B256};
use serde_json::{Value, json};
use warpline_money::{Msat, Payment, PaymentSource, PaymentState, Status, Summary};

use crate::{Record, options::Method};

/// The payment method of a payment.
pub(crate) fn method(record: &Record, source: &PaymentSource) -> Method {
    match source {
        PaymentSource::Bitcoin(_) => Method::Bitcoin,
        PaymentSource::Lightning(_) => Method::Lightning,
        PaymentSource::Coins { .. } => Method::Coins,
        PaymentSource::Issued { amount, transaction, event } => {
            let mut pools = record.offers.iter().filter_map(|it| it.confidential.as_ref());
            match pools.any(|it| it.payments.contains(&(transaction.into(), *event))) {
                true => Method::Confidential(amount.currency),
                false => Method::Issued(amount.currency),
            }
        }
    }
}

/// Whether an expired invoice has got its whole price in final payments, with those that came too late.
/// BTCPay's plugins deliver the goods then, so neither refunded money nor a replaceable payment may count.
pub(crate) fn is_paid_late(record: &Record, summary: &Summary, tip: u32) -> bool {
    let terms = &record.invoice.terms;
    let present = record.invoice.payments.iter().filter(|it| it.state != PaymentState::Gone);
    let certain = present.filter(|it| terms.missing_confirmations(it, tip) == 0);
    summary.status == Status::Expired
        && summary.paid_late > Msat::ZERO
        && certain
            .map(|it| it.amount)
            .sum::<Msat>()
            .minus(record.assigned.refunded)
            .plus(terms.max_shortfall)
            >= terms.amount
}

/// An amount in bitcoin, without an exponent.
pub(crate) fn in_bitcoin(amount: Msat) -> String {
    amount.in_bitcoin().to_string()
}

/// The identifier of the payment in its network, such as an outpoint or a payment hash.
pub(crate) fn payment_id(source: &PaymentSource) -> String {
    match source {
        PaymentSource::Bitcoin(output) => format!("{}-{}", output.txid, output.vout),
        PaymentSource::Lightning(hash) => hash.to_string(),
        PaymentSource::Coins { account, block } => format!("{}-{block}", Address::from(*account)),
        PaymentSource::Issued { transaction, event, .. } => {
            format!("{}-{event}", B256::from(*transaction))
        }
    }
}

/// A payment to an invoice, when the newest bitcoin block has the height `tip`.
pub(crate) fn payment(payment: &Payment, record: &Record, tip: u32) -> Value {
    let destination = match payment.source {
        PaymentSource::Bitcoin(_) => {
            record.address.as_ref().map(|address| address.assume_checked_ref().to_string())
        }
        PaymentSource::Lightning(hash) => {
            let request = record.requests.iter().find(|request| request.payment_hash == hash);
            // A payment to a BOLT 12 offer has no BOLT 11 invoice, so its hash stands in.
            Some(request.map_or_else(|| hash.to_string(), |request| request.bolt11.clone()))
        }
        PaymentSource::Coins { account, .. } => Some(Address::from(account).to_string()),
        PaymentSource::Issued { .. } => {
            let offer =
                record.offers.iter().find(|it| it.method() == method(record, &payment.source));
            offer.map(|offer| offer.address.to_string())
        }
    };
    let status = match payment.state {
        PaymentState::Gone => "Invalid",
        _ if record.invoice.terms.missing_confirmations(payment, tip) == 0 => "Settled",
        _ => "Processing",
    };
    let value = match payment.source {
        PaymentSource::Issued { amount, .. } => amount.amount.to_string(),
        _ => in_bitcoin(payment.amount),
    };
    json!({
        "id": payment_id(&payment.source),
        "receivedDate": payment.received_at,
        "value": value,
        "fee": in_bitcoin(payment.fee),
        "status": status,
        "destination": destination,
    })
}
