//! The part of the checkout page on which a payer chooses the amount. A Lightning invoice needs one.

use axum::{
    extract::{Path, RawForm},
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use maud::{Markup, html};
use warpline_money::Summary;

use super::{
    PageError, checkout, field, id,
    sale::{amount_field, public_price},
    visit::Visit,
};
use crate::{AmountRefusal, Record, options::Method};

/// A typed amount, and why it is not possible.
pub(super) struct Refused {
    typed: String,
    problem: String,
}

/// The form for the amount. `None` if the invoice has an amount, has ended, or takes no Lightning payment.
pub(super) fn form(
    visit: &Visit,
    record: &Record,
    summary: &Summary,
    refused: Option<&Refused>,
) -> Option<Markup> {
    let words = visit.language;
    let label = words.fill("sale.amount", &[("code", record.price.unit().code())]);
    let request = record.request_for(summary).filter(|_| refused.is_none());
    let (typed, problem) = refused.map_or(("", None), |it| (&it.typed, Some(it.problem.as_str())));
    let has_form = record.awaits_amount() && visit.shop.has_lightning() && record.takes_lightning();
    let is_open = visit.shop.now().time < record.invoice.terms.expires_at;
    (has_form && is_open).then(|| {
        html! {
            form method="post" {
                (amount_field(&label, typed, problem, false))
                button #choose.button.primary[request.is_none()] { (words.text("sale.show")) }
            }
            @if let Some(request) = request {
                @let amount = words.sat(request.amount);
                p.notice { (words.fill("pay.chosen", &[("amount", &amount)])) }
            }
        }
    })
}

/// Gets a Lightning invoice over the typed amount, and shows it.
pub(super) async fn choose(
    visit: Visit,
    Path(invoice): Path<String>,
    RawForm(form): RawForm,
) -> Result<Response, PageError> {
    let record = visit.shop.get(id(&invoice)?)?.ok_or(PageError::NotFound)?;
    let visit = visit.about(&record);
    let (words, typed) = (visit.language, field(&form, "amount").unwrap_or_default());
    let problem = match public_price(words, &typed, record.price.unit()) {
        Err(problem) => problem,
        Ok(price) => match visit.shop.request_amount(record.id, price).await {
            // The page says why an invoice is closed.
            Ok(()) | Err(AmountRefusal::Closed) => {
                let method = Method::Lightning.to_string();
                let page = checkout::redirect(&visit, record.id, &[("method", &method)]);
                return Ok(page.into_response());
            }
            Err(AmountRefusal::Store(error)) => return Err(error.into()),
            Err(AmountRefusal::OutOfRange { min, max }) => {
                words.fill("amount.range", &[("min", &words.sat(min)), ("max", &words.sat(max))])
            }
            Err(AmountRefusal::TooOften) => words.text("amount.often").to_owned(),
            Err(AmountRefusal::OtherCurrency) => words.text("error.rate").to_owned(),
            Err(AmountRefusal::NoLightning) => words.text("amount.no_lightning").to_owned(),
        },
    };
    let page = checkout::page(visit, &record, Some(&Refused { typed, problem }));
    Ok((StatusCode::UNPROCESSABLE_ENTITY, page).into_response())
}
