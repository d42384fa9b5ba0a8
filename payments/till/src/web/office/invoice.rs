//! One invoice: its payments, the decision about late or short ones, and refunds.

use axum::extract::Path;
use maud::{Markup, html};
use serde_json::{Map, Value};
use warpline_money::{
    Decision, Msat, PaymentSource, PaymentState, Price, RefundWish, Status, Summary, Unit,
};

use super::{
    context::{OfficeContext, OfficeError, PageResult, identifier},
    invoices,
    layout::{copyable, fact, input, page},
    text, transfers, webhooks,
};
use crate::{
    Record, RefundOptions, Shop, ledger::payments::payment_id, ledger::uncertain::incoming,
};

/// The advice for an invoice that the API shows as `Marked`.
const COMPLETE_BY_HAND: &str = "WooCommerce completes no order whose invoice is only marked as settled. Set the order to Processing there.";

fn find(context: &OfficeContext, id: &str) -> Result<Record, OfficeError> {
    context.shop().get(identifier(id)?)?.ok_or(OfficeError::NotFound)
}

pub(super) async fn show(context: OfficeContext, Path(id): Path<String>) -> PageResult {
    let (shop, record) = (context.shop(), find(&context, &id)?);
    let (summary, refunds) = (shop.summary(&record), shop.transfers_of(record.id)?);
    let has_money = summary.paid.plus(summary.paid_late) > Msat::ZERO;
    let has_refunds = record.assigned.refunded > Msat::ZERO;
    let has_ended = !matches!(summary.status, Status::New | Status::Processing);
    let uncertain_payments = record
        .requests
        .iter()
        .filter_map(|it| shop.ledger().uncertain(incoming(it.payment_hash)).transpose());
    let uncertain_payments = uncertain_payments.collect::<Result<Vec<_>, _>>()?;
    let content = html! {
        p.lead { span.figure { (invoices::price(&record)) } " " (invoices::status(shop, &record)) }
        (webhooks::undelivered_of(&context, record.id)?)
        div.columns {
            div {
                section.panel { h2 { "Details" } (details(shop, &record, &summary)) }
                @if record.has_payments() {
                    section.panel { h2 { "Payments" } (payments(shop, &record)) }
                }
                @if !refunds.is_empty() {
                    section.panel { h2 { "Refunds and payouts" } (transfers::table(&context, &refunds)?) }
                }
                @if !record.metadata.is_empty() {
                    details.panel { summary { "Metadata" } (metadata(&record.metadata)) }
                }
            }
            div {
                @for payment in uncertain_payments.iter().filter(|it| it.outcome.is_none()) { (super::uncertain::panel(&context, payment)) }
                (decision(&context, &record, &summary, has_refunds))
                @if has_money && has_ended { (refund_form(&context, &record, &summary, has_refunds)) }
            }
        }
    };
    page(&context, &invoices::title(&record), &content)
}

fn details(shop: &Shop, record: &Record, summary: &Summary) -> Markup {
    let terms = &record.invoice.terms;
    let member = |name| record.metadata.get(name).and_then(Value::as_str);
    let is_priced = record.has_bitcoin_price() && !record.awaits_amount();
    html! {
        dl {
            @if let Some(order) = record.order_id() { (fact("Order", order)) }
            @if let Some(text) = member("itemDesc") { (fact("Description", text)) }
            @if let Some(address) = member("buyerEmail") { (fact("Buyer", address)) }
            (fact("Made", text::time(shop, terms.created_at)))
            (fact("Time to pay ends", text::time(shop, terms.expires_at)))
            @if is_priced { (fact("In bitcoin", text::satoshis(terms.amount))) }
            @if let Some(rate) = record.rate {
                (fact("Rate", text::amount(rate.per_bitcoin, Unit::Currency(rate.currency)) + " per BTC"))
            }
            @for (name, amount) in [
                ("Paid in time", summary.paid), ("Paid late", summary.paid_late), ("Paid too much", summary.overpaid),
                ("Refunded", record.assigned.refunded),
                ("Needs a decision", record.unassigned_amount(shop.now()).unwrap_or_default()),
            ] {
                @if amount > Msat::ZERO && record.has_bitcoin_price() { (fact(name, text::satoshis(amount))) }
            }
            @if let Some(address) = &record.address {
                (fact("Address", copyable("the address", &address.assume_checked_ref().to_string())))
            }
            (fact("Identifier", copyable("the identifier", &record.id.to_string())))
        }
        p.actions {
            a.button href=(shop.link(record.id)) { "Checkout page" }
            @if summary.status == Status::Settled { a.button href={ (shop.link(record.id)) "/receipt" } { "Receipt" } }
        }
    }
}

fn payments(shop: &Shop, record: &Record) -> Markup {
    let terms = &record.invoice.terms;
    html! {
        table.rows {
            thead { tr { th { "Way" } th { "Date" } th { "State" } th.number { "Amount" } } }
            tbody {
                @for payment in record.invoice.payments.iter() {
                    @let (method, amount) = match payment.source {
                        PaymentSource::Bitcoin(_) => ("On-chain", text::satoshis(payment.amount)),
                        PaymentSource::Lightning(_) => ("Lightning", text::satoshis(payment.amount)),
                        PaymentSource::Coins { .. } => ("Sidechain", text::satoshis(payment.amount)),
                        PaymentSource::Issued { amount, .. } => ("Stablecoin", amount.to_string()),
                    };
                    tr {
                        td { (method) code.below { (payment_id(&payment.source)) } }
                        td.soft { (text::time(shop, payment.received_at)) }
                        td {
                            @match terms.missing_confirmations(payment, shop.height()) {
                                _ if payment.state == PaymentState::Gone => span.badge.bad { "Replaced or lost" },
                                0 => span.badge.good { "Final" },
                                blocks => span.badge.waits { "Needs " (text::counted(blocks as usize, "block", "blocks")) },
                            }
                            @if terms.is_late(payment) { " " span.badge.waits { "late" } }
                        }
                        td.number { (amount) }
                    }
                }
            }
        }
    }
}

pub(super) fn metadata(members: &Map<String, Value>) -> Markup {
    html! {
        dl {
            @for (name, value) in members {
                (fact(name, value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
            }
        }
    }
}

/// Detects a stale form: a payment can disappear while the page is open.
fn state_fingerprint(record: &Record, summary: &Summary) -> String {
    let arrived = summary.paid.plus(summary.paid_late).get();
    format!(
        "{:?} {arrived} {:?} {}",
        summary.status, record.invoice.decision, record.assigned.refunded
    )
}

/// The form that marks an invoice as settled or invalid, or keeps its *open* money: what has
/// arrived, but is neither a sale nor refunded, such as an overpayment.
fn decision(
    context: &OfficeContext,
    record: &Record,
    summary: &Summary,
    has_refunds: bool,
) -> Markup {
    let (arrived, amount) = (summary.paid.plus(summary.paid_late), record.invoice.terms.amount);
    let (is_settled, is_open) = (
        summary.status == Status::Settled,
        record.unassigned_amount(context.shop().now()).is_some(),
    );
    let can_accept = arrived > record.assigned.refunded;
    let can_settle = !is_settled && !record.is_refunded();
    let is_only_marked =
        record.invoice.decision == Some(Decision::Settled) && !record.assigned.is_whole_price;
    let button = |value: &str, class: &str, name: &str| {
        html! { button class={ "button " (class) } name="decision" value=(value) { (name) } }
    };
    let form = html! {
        form.stack method="post" action={ "/office/invoices/" (record.id) "/decision" } {
            (context.hidden_fields())
            input type="hidden" name="seen" value=(state_fingerprint(record, summary));
            p.hint { "Your web shop gets the new status by its webhook. No money moves." }
            @if can_settle && can_accept { p.hint { "If you accept the payment, WooCommerce completes the order." } }
            @else if can_settle { p.hint { (COMPLETE_BY_HAND) } }
            p.actions {
                @if can_settle && can_accept { (button("settled", "primary", "Accept the payment")) }
                @else if can_settle { (button("settled", "", "Mark as settled")) }
                @if is_open { (button("keep", "", "Keep the money and the status")) }
                @if record.invoice.decision != Some(Decision::Invalid) { (button("invalid", "danger", "Mark as invalid")) }
            }
        }
    };
    html! {
        @if is_only_marked { p.panel.hint { (COMPLETE_BY_HAND) } }
        @if !is_settled && record.is_refunded() {
            p.panel { "Refunds take all the money that has arrived, so this invoice is no sale." }
            @if record.invoice.decision != Some(Decision::Invalid) {
                details.panel { summary { "Change the status" } (form) }
            }
        } @else if !is_open && (is_settled || arrived == Msat::ZERO || record.invoice.decision.is_some()) {
            details.panel { summary { "Change the status" } (form) }
        } @else {
            section.panel {
                h2 { "Your decision" }
                @if record.awaits_amount() { p { (text::satoshis(arrived)) " arrived after the time to pay." } }
                @else {
                    p {
                        @if record.has_bitcoin_price() { (text::satoshis(arrived)) " of " (text::satoshis(amount)) " arrived: " }
                        strong { (u128::from(arrived.get()) * 100 / u128::from(amount.get().max(1))) "\u{a0}%" }
                        " of the price."
                    }
                }
                @if !record.invoice.is_final(context.shop().height()) {
                    p.notice.bad { "A payment still needs confirmations, so the payer could take it back." }
                }
                @if has_refunds { p.notice.bad { "This invoice has a refund." } }
                (form)
            }
        }
    }
}

pub(super) async fn decide(context: OfficeContext, Path(id): Path<String>) -> PageResult {
    let (shop, record) = (context.shop(), find(&context, &id)?);
    let (decision, outcome) = match context.field("decision") {
        "keep" => (None, "The money needs no further decision."),
        "settled" => (Some(Decision::Settled), "The invoice is settled."),
        "invalid" => (Some(Decision::Invalid), "The invoice is invalid."),
        _ => return Err(OfficeError::invalid("choose one of the buttons")),
    };
    // A double submit is a no-op.
    if decision.is_none() || record.invoice.decision != decision {
        if context.field("seen") != state_fingerprint(&record, &shop.summary(&record)) {
            return Err(OfficeError::invalid(
                "the invoice has changed meanwhile: look at it again",
            ));
        }
        if let Some(decision) = decision {
            shop.decide_as(record.id, decision, context.label(), true).await?;
        } else if let Some(open) = record.unassigned_amount(shop.now()) {
            context
                .record(
                    "money kept",
                    serde_json::json!({ "invoice": record.id, "amount": open.to_string() }),
                )
                .await?;
            shop.ledger().update(record.id, Record::accept).await?;
        }
    }
    context.redirect_with_notice(&format!("/office/invoices/{id}"), outcome)
}

fn refund_form(
    context: &OfficeContext,
    record: &Record,
    summary: &Summary,
    has_refunds: bool,
) -> Markup {
    let has_excess = summary.overpaid.plus(summary.paid_late) > Msat::ZERO && !has_refunds;
    let choices = [
        Some(("paid", "The satoshis that arrived")),
        record.rate.map(|_| ("priced", "The price, at today's rate")),
        (has_excess && summary.status == Status::Settled)
            .then_some(("excess", "Only what was too much or late")),
        Some(("other", "Another amount")),
    ];
    let (chosen, label) =
        (context.typed("wish", "paid"), format!("Other amount in {}", record.price.unit().code()));
    html! {
        section.panel {
            h2 { "Refund" }
            form.stack method="post" action={ "/office/invoices/" (record.id) "/refund" } {
                (context.hidden_fields())
                fieldset {
                    legend.hint { "You get a link for the customer, who chooses the wallet." }
                    @for (value, name) in choices.into_iter().flatten() {
                        label.choice { input type="radio" name="wish" value=(value) checked[value == chosen]; (name) }
                    }
                }
                div.other { (input(context, ("amount", &label), "", "")) }
                button.button { "Make the refund" }
            }
        }
    }
}

pub(super) async fn refund(context: OfficeContext, Path(id): Path<String>) -> PageResult {
    let record = find(&context, &id)?;
    let refund_amount = match (context.field("wish"), context.field("amount")) {
        ("other", typed) => {
            let price =
                Price::read(typed, Some(record.price.unit())).map_err(OfficeError::invalid)?;
            RefundWish::Exactly(price)
        }
        ("paid", "") => RefundWish::AsPaid,
        ("priced", "") => RefundWish::AsPriced,
        ("excess", "") => RefundWish::Excess,
        // Ignoring the amount would refund the whole payment.
        _ => {
            return Err(OfficeError::invalid(
                "choose \"Another amount\", or leave the amount empty",
            ));
        }
    };
    let (key, once) = (context.key(), Some(context.idempotency_key()));
    let refund = context
        .cashier()
        .refund(record.id, refund_amount, RefundOptions::default(), &key, once)
        .await?;
    // The stablecoins (issued money) that the merchant must refund from an external wallet.
    let by_hand = match refund_amount {
        RefundWish::AsPaid => {
            context.shop().issued().returns(record.id, refund_amount).await.ok().flatten()
        }
        _ => None,
    };
    let notice = html! {
        "The refund is made. Send its link to the customer."
        @if let Some(returns) = by_hand { " Also send " (returns) " from your own account." }
    };
    context.redirect_with_notice(&format!("/office/payouts/{}", refund.id), notice)
}
