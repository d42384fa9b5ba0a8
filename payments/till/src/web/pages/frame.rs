//! The frame around each page, and the parts that several pages have.

use axum::{
    http::StatusCode,
    response::{Html, IntoResponse as _, Response},
};
use maud::{DOCTYPE, Markup, html};

use super::{language::Language, languages, visit::Visit};
use crate::InvoiceId;

/// How often a page without scripts loads itself again, in seconds.
const RELOAD_S: u32 = 10;
/// How long a paid invoice is shown before the page leads to the web shop, in seconds.
const REDIRECT_S: u32 = 3;
/// From this time on, a page names the end and does not count down, in seconds.
pub(super) const MAX_COUNTDOWN_S: u64 = 3 * 3_600;
/// The longest text for wallets that a page shows whole. Addresses fit, and Lightning invoices do not.
const MAX_WHOLE: usize = 66;

/// What a page needs beside its content.
#[derive(Default)]
pub(super) struct Page {
    /// Follows the shop's name in the title of the window.
    pub(super) title: String,
    /// The path below which `/changes` has events, while the page expects some.
    pub(super) live: Option<String>,
    /// Whether the page has a form, which a reload would empty.
    pub(super) has_form: bool,
    /// Where the page leads by itself.
    pub(super) redirect: Option<String>,
    /// The identifier and the status of the invoice.
    pub(super) invoice: Option<(String, String)>,
}

impl Page {
    pub(super) fn titled(title: &str) -> Self {
        Self { title: title.to_owned(), ..Self::default() }
    }

    pub(super) fn show(&self, visit: &Visit, content: &Markup) -> Response {
        let (words, base) = (visit.language, visit.shop.base_path());
        let name = &visit.shop.config().name;
        let changes = self.live.as_ref().map(|path| format!("{base}{path}/changes"));
        let refresh = match &self.redirect {
            Some(url) => Some(format!("{REDIRECT_S}; url={url}")),
            None => (self.live.is_some() && !self.has_form).then(|| RELOAD_S.to_string()),
        };
        let (invoice, status) = self.invoice.clone().unzip();
        let page = html! {
            (DOCTYPE)
            html.modal[visit.is_modal] lang=(words.code) {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (name) ": " (self.title) }
                    link rel="icon" href={ (base) "/icon.svg" };
                    link rel="stylesheet" href={ (base) "/style.css" };
                    script type="module" src={ (base) "/script.js" } {}
                    @if let Some(it) = refresh { noscript { meta http-equiv="refresh" content=(it); } }
                }
                body {
                    header {
                        h1 { (name) }
                        @if visit.is_modal {
                            button #close.icon type="button" aria-label=(words.text("page.close")) {
                                (icon("M6 6l12 12M18 6L6 18"))
                            }
                        }
                    }
                    main data-changes=[changes] data-invoice=[invoice] data-status=[status]
                        data-redirect=[&self.redirect] { (content) }
                    (switch(visit))
                    p #news role="status" {}
                }
            }
        };
        Html(page.into_string()).into_response()
    }
}

/// The page of an error, with the text of `key`.
pub(super) fn error(visit: &Visit, status: StatusCode, key: &'static str) -> Response {
    let (title, text) = (visit.language.text("error.title"), visit.language.text(key));
    let content = html! { (outcome(Sign::Stopped, title)) p.note { (text) } };
    (status, Page::titled(title).show(visit, &content)).into_response()
}

/// Links to the same page in each language.
fn switch(visit: &Visit) -> Markup {
    html! {
        nav.languages aria-label=(visit.language.text("language.switch")) {
            @for (code, name) in languages() {
                a href=(visit.query_with(&[("lang", code)])) lang=(code) hreflang=(code)
                    aria-current=[(code == visit.language.code).then_some("true")] { (name) }
            }
        }
    }
}

/// A line drawing on a grid of 24 by 24.
pub(super) fn icon(path: &str) -> Markup {
    html! { svg.line viewBox="0 0 24 24" aria-hidden="true" { path d=(path) {} } }
}

/// The picture above an outcome.
#[derive(Clone, Copy)]
pub(super) enum Sign {
    Done,
    Moving,
    Waiting,
    Expired,
    Back,
    Stopped,
}

/// Says in a picture and a few words what has become of a payment.
pub(super) fn outcome(sign: Sign, headline: &str) -> Markup {
    const CLOCK: &str = "M12 7v5l3 2M21 12a9 9 0 1 1-18 0a9 9 0 0 1 18 0";
    let (tone, path) = match sign {
        Sign::Done => ("good", "M5 12.5l4.5 4.5L19 7.5"),
        Sign::Moving => ("busy", "M5 12h14M13 6l6 6l-6 6"),
        Sign::Waiting => ("busy", CLOCK),
        Sign::Expired => ("over", CLOCK),
        Sign::Back => ("over", "M9 14L4 9l5-5M4 9h10a5.5 5.5 0 0 1 0 11h-3"),
        Sign::Stopped => ("over", "M12 5v9M12 18.5v.5"),
    };
    html! { div class={ "sign " (tone) } { (icon(path)) } h2 { (headline) } }
}

/// A row in a list of facts.
pub(super) fn fact(name: &str, value: &str) -> Markup {
    html! { div { dt { (name) } dd { bdi { (value) } } } }
}

/// The row with the identifier of an invoice.
pub(super) fn identifier(words: &Language, id: InvoiceId) -> Markup {
    html! { div { dt { (words.text("fact.invoice")) } dd { code { (id) } } } }
}

/// A text for wallets on other devices. Without scripts, the payer selects it in its field.
pub(super) fn copy(words: &Language, key: &'static str, text: &str) -> Markup {
    let (id, name) = (key.replace('.', "-"), words.text(key));
    html! {
        div.copy {
            label for=(id) { (name) }
            @if text.len() <= MAX_WHOLE && text.len() > MAX_WHOLE / 2 {
                textarea id=(id) rows="2" readonly translate="no" { (text) }
            } @else {
                input id=(id) value=(text) readonly translate="no";
            }
            button.icon id={ "copy-" (id) } type="button" data-copy=(id) data-done=(words.text("page.copied"))
                aria-label=(words.fill("page.copy", &[("name", name)])) {
                (icon("M9 9h11v11H9zM5 15H4V4h11v1"))
            }
        }
    }
}

/// The text of `key`, in which `{time}` counts down. The script starts from the shop's clock, because a phone's
/// may be wrong.
pub(super) fn countdown(visit: &Visit, key: &'static str, until_s: u64) -> Markup {
    let left_s = until_s.saturating_sub(visit.shop.now().time);
    let (before, after) = visit.language.text(key).split_once("{time}").unwrap_or_default();
    html! {
        p.time { (before) span data-left=(left_s) { (format!("{}:{:02}", left_s / 60, left_s % 60)) } (after) }
    }
}

/// Says what is wrong with a form.
pub(super) fn problem(text: &Markup) -> Markup {
    html! { p #problem.problem role="alert" { (text) } }
}
