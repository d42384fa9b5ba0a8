//! [Invoices](crate::Record) and payments in the format of BTCPay Server.

use rust_decimal::{Decimal, RoundingStrategy};
use serde_json::{Value, json};
use warpline_money::{IssuedAmount, Msat, PaymentSource, PaymentState, Status, Summary, Unit};

use super::checkout;
use crate::{
    IssuedOffer, Record, SHOP_ID, Shop, Transfer,
    ledger::payments::{in_bitcoin, is_paid_late, method, payment},
    options::Method,
    store::StoreError,
};

pub(super) const SAT_PER_BITCOIN: u32 = 100_000_000;

/// The code of a unit. With `says_sats`, satoshis have BTCPay Server's code `SATS` in place of
/// `sat`.
pub(super) fn unit(unit: Unit, says_sats: bool) -> &'static str {
    if unit == Unit::Satoshi && says_sats { "SATS" } else { unit.code() }
}

/// The customer's page of a refund.
pub(super) fn refund_link(shop: &Shop, transfer: &Transfer) -> Option<String> {
    transfer.kind.claim_key().map(|key| shop.refund_link(key))
}

pub(super) fn invoice(shop: &Shop, record: &Record) -> Result<Value, StoreError> {
    let summary = shop.summary(record);
    let terms = &record.invoice.terms;
    let actions = shop.order_summary(record)?.actions;
    let can_settle = actions.accept || actions.mark_settled;
    let markable =
        [(can_settle, Status::Settled), (summary.status != Status::Invalid, Status::Invalid)];
    let markable =
        Vec::from_iter(markable.into_iter().filter_map(|(can, status)| can.then_some(status)));
    Ok(json!({
        "id": record.id,
        "storeId": SHOP_ID,
        "amount": record.price.amount().to_string(),
        "paidAmount": in_price(record, summary.paid.plus(summary.paid_late)).to_string(),
        "currency": unit(record.price.unit(), record.options.says_sats),
        "type": if record.options.top_up.is_some() { "TopUp" } else { "Standard" },
        "checkoutLink": shop.link(record.id),
        "createdTime": terms.created_at,
        "expirationTime": terms.expires_at,
        "monitoringExpiration": terms.expires_at.saturating_add(checkout::monitoring_s(record)),
        "status": summary.status,
        "additionalStatus": additional(record, &summary, shop.height()),
        "availableStatusesForManualMarking": markable,
        "archived": false,
        "metadata": record.metadata,
        "checkout": checkout::describe(shop, record),
        "receipt": {
            "enabled": record.options.receipt.enabled,
            "showQR": record.options.receipt.show_qr,
            "showPayments": record.options.receipt.show_payments,
        },
    }))
}

/// An invoice, with its [payment methods](methods) if `has_methods`.
pub(super) fn invoice_with(
    shop: &Shop,
    record: &Record,
    has_methods: bool,
) -> Result<Value, StoreError> {
    let mut invoice = invoice(shop, record)?;
    if has_methods {
        invoice["paymentMethods"] = methods(shop, record, false);
    }
    Ok(invoice)
}

/// What `paid` is worth in the currency of an invoice. It is rounded down, so that a payment that
/// is too small never shows the whole price.
fn in_price(record: &Record, paid: Msat) -> Decimal {
    if record.options.top_up.is_some() {
        return record.value_of(paid).amount();
    }
    let (price, paid) = (record.price.amount(), Decimal::from(paid.get()));
    let whole = Decimal::from(record.invoice.terms.amount.get().max(1));
    let exact = price.checked_mul(paid).map(|product| product / whole);
    let value = exact.unwrap_or_else(|| price.saturating_mul(paid / whole));
    let unit = record.price.unit();
    let mut value = value.round_dp_with_strategy(unit.decimals(), RoundingStrategy::ToZero);
    match unit {
        Unit::Currency(_) => value.rescale(unit.decimals()),
        Unit::Satoshi | Unit::Bitcoin => value.normalize_assign(),
    }
    value
}

/// The price of one bitcoin in the currency of an invoice.
fn rate(record: &Record) -> Decimal {
    match record.rate {
        Some(rate) => rate.per_bitcoin,
        None if record.price.unit() == Unit::Satoshi => SAT_PER_BITCOIN.into(),
        None => Decimal::ONE,
    }
}

/// The payments of one method. Replaced ones appear only with `has_invalid`, because clients sum
/// the list.
fn payments(record: &Record, id: Method, tip: u32, has_invalid: bool) -> Vec<Value> {
    let payments = record.invoice.payments.iter().filter(|it| method(record, &it.source) == id);
    let payments = payments.filter(|it| has_invalid || it.state != PaymentState::Gone);
    payments.map(|it| payment(it, record, tip)).collect()
}

/// BTCPay Server's `additionalStatus`.
fn additional(record: &Record, summary: &Summary, tip: u32) -> &'static str {
    let is_some = |amount: Msat| amount > Msat::ZERO;
    match summary.status {
        // WooCommerce completes no order that is `Marked`. The owner's acceptance leaves no exception open, like a
        // payment within the tolerance. An API key cannot accept, so a stolen key releases no goods.
        _ if record.invoice.decision.is_some() && !record.is_paid_by_acceptance() => "Marked",
        _ if is_paid_late(record, summary, tip) => "PaidLate",
        Status::Expired | Status::New if is_some(summary.paid.plus(summary.paid_late)) => {
            "PaidPartial"
        }
        Status::Settled | Status::Processing if is_some(summary.overpaid) => "PaidOver",
        Status::Invalid => "Invalid",
        _ => "None",
    }
}

/// The payment methods of an invoice, with their payments. `has_invalid` includes the replaced
/// ones.
pub(super) fn methods(shop: &Shop, record: &Record, has_invalid: bool) -> Value {
    let (summary, tip) = (shop.summary(record), shop.now().tip);
    let links = shop.links(record);
    let asked = |amount| in_bitcoin(if record.awaits_amount() { Msat::ZERO } else { amount });
    let describe = |id: Method, destination: String, link: Option<String>| {
        let present = record.invoice.payments.iter().filter(|it| method(record, &it.source) == id);
        let present = present.filter(|it| it.state != PaymentState::Gone);
        json!({
            "paymentMethodId": id.to_string(),
            "paymentMethod": id.to_string(),
            "currency": "BTC",
            "cryptoCode": "BTC",
            "destination": destination,
            "paymentLink": link,
            "rate": rate(record).to_string(),
            "paymentMethodPaid": in_bitcoin(present.map(|it| it.amount).sum()),
            "totalPaid": in_bitcoin(summary.paid),
            "due": asked(summary.due),
            "amount": asked(record.invoice.terms.amount),
            "paymentMethodFee": "0",
            "networkFee": "0",
            "activated": true,
            "additionalData": {},
            "payments": payments(record, id, tip, has_invalid),
        })
    };
    let address = record.address.as_ref().map(|address| {
        describe(Method::Bitcoin, address.assume_checked_ref().to_string(), links.bitcoin)
    });
    let request = record
        .requests
        .last()
        .map(|it| describe(Method::Lightning, it.bolt11.clone(), links.lightning));
    let coins = record.account.as_ref();
    let coins = coins.map(|it| describe(Method::Coins, it.address.to_string(), links.coins));
    let issued =
        record.offers.iter().map(|offer| issued_method(record, &summary, tip, offer, has_invalid));
    address.into_iter().chain(request).chain(coins).chain(issued).collect()
}

/// A stablecoin's payment method. Its amounts are in the token's currency.
fn issued_method(
    record: &Record,
    summary: &Summary,
    tip: u32,
    offer: &IssuedOffer,
    has_invalid: bool,
) -> Value {
    let (terms, id) = (&record.invoice.terms, offer.method());
    let price = |part| offer.due(terms, part).amount.to_string();
    let paid = record.invoice.payments.iter().filter(|it| method(record, &it.source) == id);
    let paid = paid.filter(|it| it.state != PaymentState::Gone);
    let paid = paid.filter_map(|it| match it.source {
        PaymentSource::Issued { amount: IssuedAmount { amount, .. }, .. } => Some(amount),
        _ => None,
    });
    let due = offer.due(terms, summary.due);
    let rate = record.price.amount().checked_div(offer.price.amount).unwrap_or(Decimal::ONE);
    json!({
        "paymentMethodId": id.to_string(),
        "paymentMethod": id.to_string(),
        "currency": offer.price.currency.code(),
        "cryptoCode": offer.price.currency.code(),
        "destination": offer.address,
        "paymentLink": offer.link(due),
        "rate": rate.normalize().to_string(),
        "paymentMethodPaid": paid.sum::<Decimal>().to_string(),
        "totalPaid": price(summary.paid),
        "due": due.amount.to_string(),
        "amount": offer.price.amount.to_string(),
        "paymentMethodFee": "0",
        "networkFee": "0",
        "activated": true,
        "additionalData": { "token": offer.token, "name": offer.name, "chain": offer.chain_id },
        "payments": payments(record, id, tip, has_invalid),
    })
}
