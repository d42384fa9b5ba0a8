//! The pages for webhooks and their deliveries.

use axum::{extract::Path, http::Uri};
use maud::{Markup, html};
use redb::WriteTransaction;
use serde_json::{Value, json};
use warpline_http::shown;

use super::{
    context::{OfficeContext, OfficeError, PageResult},
    layout::{PER_PAGE, copyable, fact, input, page},
    text,
};
use crate::{
    InvoiceId, Shop, id,
    ledger::{
        audit,
        webhooks::{self, Delivery, Webhook},
    },
    store::StoreError,
};

const PATH: &str = "/office/webhooks";
const MAX_URL: usize = 2_000;

pub(super) async fn list(context: OfficeContext) -> PageResult {
    let read = context.shop().store().read()?;
    let all = webhooks::list(&read)?;
    let content = html! {
        div.columns {
            section.panel {
                h2 { "Servers that get notifications" }
                @if all.is_empty() { p.empty { "The shop has no webhooks. A plugin makes its own when you connect it." } }
                ul.list {
                    @for webhook in &all {
                        li {
                            a href={ (PATH) "/" (webhook.id) } { (address(webhook)) }
                            @if !webhook.is_enabled { span.badge { "Off" } }
                            @else if let Some(last) = webhooks::deliveries(&read, &webhook.id, 1)?.first() { (badge(last)) }
                            @else { span.badge { "Nothing sent yet" } }
                        }
                    }
                }
            }
            section.panel {
                h2 { "Add a webhook" }
                form.stack method="post" {
                    (context.hidden_fields())
                    (input(&context, ("url", "URL"), "", "It gets all events about invoices and payouts."))
                    (input(&context, ("secret", "Secret"), "", "Optional. Without it, the shop makes one."))
                    button.button.primary { "Add the webhook" }
                }
            }
        }
    };
    page(&context, "Webhooks", &content)
}

/// The URL without a login and a query, which can be secrets.
fn address(webhook: &Webhook) -> String {
    let path = webhook.url.parse::<Uri>().map(|url| url.path().to_owned()).unwrap_or_default();
    shown(&webhook.url).trim_end_matches(['/', '…']).to_owned() + path.trim_end_matches('/')
}

fn badge(delivery: &Delivery) -> Markup {
    match &delivery.outcome {
        None => html! { span.badge.waits { "Pending" } },
        Some(outcome) if outcome.is_accepted() => html! { span.badge.good { "Delivered" } },
        Some(_) => html! { span.badge.bad { "Failed" } },
    }
}

/// Runs a change of a webhook in one transaction with its entry in the audit log.
async fn write<T: Send + 'static>(
    context: &OfficeContext,
    (event, webhook): (&'static str, Webhook),
    change: impl FnOnce(&WriteTransaction, &Webhook, u64) -> Result<T, StoreError> + Send + 'static,
) -> Result<T, OfficeError> {
    let details =
        json!({ "key": context.label(), "server": shown(&webhook.url), "webhook": webhook.id });
    let written = context.shop().ledger().write(move |transaction, now| {
        audit::append(transaction, now.time, event, details)?;
        change(transaction, &webhook, now.time)
    });
    let result = written.await?;
    context.shop().ledger().wake_dispatcher();
    Ok(result)
}

pub(super) async fn create(context: OfficeContext) -> PageResult {
    let url = context.text("url", "the URL", MAX_URL)?;
    let is_web =
        |url: Uri| matches!(url.scheme_str(), Some("http" | "https")) && url.host().is_some();
    if !url.parse().is_ok_and(is_web) {
        return Err(OfficeError::invalid("write the URL as https://shop.example/path"));
    }
    if webhooks::list(&context.shop().store().read()?)?.iter().any(|it| it.url == url) {
        return Err(OfficeError::invalid("this URL has a webhook already"));
    }
    let secret = Some(context.field("secret").to_owned()).filter(|it| !it.is_empty());
    let (id, secret) = (id::secret(), secret.unwrap_or_else(webhooks::new_secret));
    let notice = html! { "Your server checks signatures with this secret. The shop shows it only once." (copyable("the secret", &secret)) };
    let path = format!("{PATH}/{id}");
    let webhook = Webhook { id, url, secret, is_enabled: true, is_retried: true, types: None };
    write(&context, ("webhook added", webhook), |it, webhook, _| webhooks::save(it, webhook))
        .await?;
    context.redirect_with_notice(&path, notice)
}

fn find(shop: &Shop, id: &str) -> Result<Webhook, OfficeError> {
    webhooks::list(&shop.store().read()?)?
        .into_iter()
        .find(|it| it.id == id)
        .ok_or(OfficeError::NotFound)
}

pub(super) async fn show(context: OfficeContext, Path(id): Path<String>) -> PageResult {
    let webhook = find(context.shop(), &id)?;
    let deliveries = webhooks::deliveries(&context.shop().store().read()?, &id, PER_PAGE)?;
    let (switch, switch_name) =
        if webhook.is_enabled { ("off", "Switch off") } else { ("on", "Switch on") };
    let content = html! {
        section.panel {
            dl {
                (fact("URL", address(&webhook)))
                (fact("State", if webhook.is_enabled { "On" } else { "Off" }))
                (fact("Events", webhook.types.as_ref().map_or_else(|| "All".to_owned(), |types| types.join(", "))))
                (fact("After a failure", if webhook.is_retried { "The shop tries again" } else { "The shop gives up" }))
            }
            div.actions {
                form method="post" { (context.hidden_fields()) button.button name="change" value=(switch) { (switch_name) } }
                form method="post" data-confirm="This server will no longer learn about payments. Remove the webhook?" {
                    (context.hidden_fields()) button.button.danger name="change" value="remove" { "Remove" }
                }
            }
        }
        section.panel {
            h2 { "Newest deliveries" }
            @if deliveries.is_empty() { p.empty { "Nothing was sent in the last 30 days." } }
            @for delivery in &deliveries { (entry(&context, delivery)) }
        }
    };
    page(&context, "Webhook", &content)
}

fn entry(context: &OfficeContext, delivery: &Delivery) -> Markup {
    let body: Value = serde_json::from_str(&delivery.body).unwrap_or_default();
    let invoice = body["invoiceId"].as_str().and_then(|it| it.parse::<InvoiceId>().ok());
    let outcome = delivery.outcome.as_ref();
    let answer = outcome
        .and_then(|it| it.http_status.map(|code| format!("HTTP {code}")).or(it.error.clone()));
    let is_private = answer.as_ref().is_some_and(|it| it.contains("private address"));
    html! {
        details.entry {
            summary {
                span { (body["type"].as_str().unwrap_or_default()) }
                span { (badge(delivery)) }
                span.soft { (text::time(context.shop(), body["timestamp"].as_u64().unwrap_or_default())) }
            }
            dl {
                @if let Some(answer) = answer { (fact("Last answer", answer)) }
                @if is_private { (fact("Remedy", html! { "Set " code { "private_webhooks = true" } " in till.toml." })) }
                (fact("Attempts", delivery.attempts))
                (fact("Body", html! { code { (delivery.body) } }))
            }
            form.actions method="post" {
                (context.hidden_fields())
                input type="hidden" name="delivery" value=(delivery.id);
                button.button.small name="change" value="repeat" { "Send again" }
                @if let Some(id) = invoice { a.button.small href={ "/office/invoices/" (id) } { "Invoice" } }
            }
        }
    }
}

pub(super) async fn change(context: OfficeContext, Path(id): Path<String>) -> PageResult {
    let (webhook, path) = (find(context.shop(), &id)?, format!("{PATH}/{id}"));
    match context.field("change") {
        switch @ ("on" | "off") => {
            let is_enabled = switch == "on";
            let event = if is_enabled { "webhook switched on" } else { "webhook switched off" };
            let webhook = Webhook { is_enabled, ..webhook };
            write(&context, (event, webhook), |it, webhook, _| webhooks::save(it, webhook)).await?;
            context.redirect_with_notice(&path, format!("The webhook is {switch}."))
        }
        "remove" => {
            write(&context, ("webhook removed", webhook), |it, webhook, _| {
                webhooks::remove(it, &webhook.id)
            })
            .await?;
            context.redirect_with_notice(PATH, "The webhook is removed.")
        }
        "repeat" if !webhook.is_enabled => Err(OfficeError::invalid("switch the webhook on first")),
        "repeat" => {
            let delivery = context.field("delivery").to_owned();
            let repeat =
                move |it: &WriteTransaction, _: &Webhook, now| webhooks::repeat(it, &delivery, now);
            write(&context, ("webhook sent again", webhook), repeat)
                .await?
                .ok_or(OfficeError::NotFound)?;
            context.redirect_with_notice(&path, "The shop sends the notification again.")
        }
        _ => Err(OfficeError::invalid("choose one of the buttons")),
    }
}
