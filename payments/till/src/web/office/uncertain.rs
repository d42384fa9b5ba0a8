//! Lists uncertain payments, and takes their outcomes.

use maud::{Markup, html};

use super::{
    layout::{PER_PAGE, copyable, page, pager, skipped},
    text,
    visit::{Answer, Refusal, Visit},
};
use crate::ledger::{
    Cause,
    uncertain::{Subject, Uncertain},
};

const PATH: &str = "/office/uncertain";

pub(super) async fn list(visit: Visit) -> Answer {
    let (skip, all) =
        (skipped(&visit)?, visit.read(|shop| shop.ledger().undecided_payments()).await?);
    let content = html! {
        @if all.is_empty() { p.panel.empty { "The shop knows the outcome of each payment." } }
        @for payment in all.iter().skip(skip).take(PER_PAGE) { (panel(&visit, payment)) }
        (pager(&visit, skip, all.len() > skip.saturating_add(PER_PAGE)))
    };
    page(&visit, "Uncertain payments", &content)
}

/// What the owner has seen when deciding. The wallet can say something else while the page is open.
fn seen(payment: &Uncertain) -> String {
    format!("{} {:?}", payment.key(), payment.evidence)
}

pub(super) fn panel(visit: &Visit, payment: &Uncertain) -> Markup {
    let outcomes = [true, false].into_iter().zip(payment.outcomes());
    let (possible, refused): (Vec<_>, Vec<_>) = outcomes
        .map(|(it, name)| (it, name, payment.objection(it, visit.shop().now().time)))
        .partition(|it| it.2.is_none());
    html! {
        section.panel {
            @match &payment.subject {
                Subject::Invoice { id, payment_hash, amount } => {
                    h2 { a href={ "/office/invoices/" (id) } { "Invoice over " (text::satoshis(*amount)) } }
                    (copyable("the payment hash", &payment_hash.to_string()))
                }
                Subject::Transfer { id, order, amount, .. } => {
                    h2 { a href={ "/office/payouts/" (id) } { "Payout of " (text::satoshis(*amount)) } }
                    (copyable("the payment hash", &order.to_string()))
                }
                Subject::Sale { request, .. } => { h2 { "Sale at the paywall" } (copyable("the request", request)) }
            }
            form.stack method="post" action=(PATH) {
                (visit.hidden())
                input type="hidden" name="seen" value=(seen(payment));
                p.hint { (text::time(visit.shop(), payment.since)) }
                p { (payment.advice()) }
                p.actions { @for (value, name, _) in possible { button.button name="happened" value=(value) { (name) } } }
                @if let [(.., Some(objection))] = refused[..] { p.hint { (text::sentence(objection)) } }
            }
        }
    }
}

pub(super) async fn decide(visit: Visit) -> Answer {
    let has_happened = visit
        .field("happened")
        .parse()
        .map_err(|_| Refusal::invalid("choose one of the buttons"))?;
    let all = visit.read(|shop| shop.ledger().undecided_payments()).await?;
    let payment = all.into_iter().find(|it| seen(it) == visit.field("seen"));
    let payment = payment
        .ok_or_else(|| Refusal::invalid("the payment has changed meanwhile: look at it again"))?;
    let cause = Cause { by: Some(visit.session.user.name.clone()), ..Cause::key(&visit.label()) };
    visit.shop().ledger().record_outcome(payment, has_happened, cause).await?;
    visit.done(PATH, "The outcome is recorded.")
}
