//! The first page: what needs attention, the sales, and the newest invoices.

use axum::response::{IntoResponse as _, Redirect};
use maud::{Markup, html};
use warpline_money::{Msat, TransferState, Unit};

use super::{
    chart, invoices,
    layout::page,
    text::{self, counted},
    visit::{Answer, Visit},
};
use crate::{
    InvoiceId, Shop,
    ledger::webhooks,
    shop::{attention::USUAL_GAP_LIMIT, sales::Day, search::Filter},
    store::StoreError,
};

const DAYS: u16 = 30;
const DAY_S: u64 = 24 * 3_600;
/// A backup counts as old after this many days.
const OLD_BACKUP_DAYS: u64 = 7;
const NEWEST: usize = 6;

/// Something that the merchant should attend to.
struct Concern {
    /// Whether it keeps the shop from selling.
    is_urgent: bool,
    text: String,
    /// The path and the name of the page that helps.
    link: Option<(String, &'static str)>,
}

impl Concern {
    fn new(text: impl Into<String>) -> Self {
        Self { is_urgent: false, text: text.into(), link: None }
    }

    fn at(self, path: impl Into<String>, name: &'static str) -> Self {
        Self { link: Some((path.into(), name)), ..self }
    }
}

pub(super) async fn show(visit: Visit) -> Answer {
    if !visit.is_owner() {
        return Ok(Redirect::to("/office/pos").into_response());
    }
    let read = |shop: &Shop| {
        let (sales, newest) = (shop.sales(DAYS)?, shop.search(&Filter::default(), 0, NEWEST)?);
        let mut concerns = of_sources(shop);
        concerns.extend(of_money(shop, &sales.undecided)?);
        concerns.extend(of_webhooks(shop)?);
        concerns.extend(of_keys(shop)?);
        concerns.extend(gap(shop)?);
        concerns.extend(backup(shop)?);
        Ok((sales.days, newest, concerns))
    };
    let (days, newest, concerns) = visit.read(read).await?;
    let (shop, unit) = (visit.shop(), visit.shop().config().currency);
    let last = |count: usize| &days[days.len().saturating_sub(count)..];
    let whole = |amount: Msat| text::satoshis(Msat::from_sat(amount.get() / 1_000));
    let content = html! {
        (attention(&concerns))
        div.figures {
            (figure("Today", last(1), unit))
            (figure("Last 7 days", last(7), unit))
            (figure("Last 30 days", &days, unit))
            @if shop.has_lightning() {
                section.panel {
                    h2 { "Lightning balance" }
                    p.figure { (whole(visit.cashier().balance().total)) }
                    p.hint { "Can send " (whole(visit.cashier().balance().sendable)) }
                }
            }
        }
        section.panel {
            h2 { "Sales per day" }
            (chart::bars(&days, unit))
        }
        section.panel {
            div.heading { h2 { "Newest invoices" } a href="/office/invoices" { "All invoices" } }
            @if newest.is_empty() {
                p.empty {
                    "No invoices yet. Make one at the " a href="/office/pos" { "point of sale" }
                    ", or " a href="/office/keys" { "connect your web shop" } "."
                }
            } @else { (invoices::table(shop, &newest)) }
        }
    };
    page(&visit, "Overview", &content)
}

fn attention(concerns: &[Concern]) -> Markup {
    html! {
        @if concerns.is_empty() { p.notice.good { "Nothing needs your attention." } }
        @else {
            section.panel {
                h2 { "Needs attention" }
                ul.concerns {
                    @for concern in concerns {
                        li.urgent[concern.is_urgent] {
                            p {
                                // The shop's messages put commands between backticks.
                                @for (index, part) in concern.text.split('`').enumerate() {
                                    @if index % 2 == 1 { code { (part) } } @else { (part) }
                                }
                            }
                            @if let Some((path, name)) = &concern.link { a.button.small href=(path) { (name) } }
                        }
                    }
                }
            }
        }
    }
}

/// The sum of some days. Sales in another unit than the shop's stand apart.
fn figure(name: &str, days: &[Day], unit: Unit) -> Markup {
    let mut sum = Day::default();
    for (&code, &value) in days.iter().flat_map(|day| &day.values) {
        sum.add(code, value);
    }
    let others = sum.values.iter().filter(|(code, _)| **code != unit.code());
    html! {
        section.panel {
            h2 { (name) }
            p.figure { (text::amount(sum.value(unit), unit)) }
            @for (code, value) in others {
                @if let Ok(unit) = code.parse() { p { "and " (text::amount(*value, unit)) } }
            }
            p.hint { (counted(days.iter().map(|day| day.count).sum(), "sale", "sales")) }
        }
    }
}

/// A blind source, little Lightning capacity, and what else the watchers and the node report.
fn of_sources(shop: &Shop) -> Vec<Concern> {
    let health = shop.health();
    let urgent = |problem| Concern { is_urgent: true, ..Concern::new(text::sentence(problem)) };
    health.problems.iter().map(urgent).chain(health.warnings.iter().map(Concern::new)).collect()
}

/// Money that waits for the merchant.
fn of_money(shop: &Shop, undecided: &[InvoiceId]) -> Result<Vec<Concern>, StoreError> {
    let mut concerns = Vec::new();
    if !undecided.is_empty() {
        let invoices = counted(undecided.len(), "invoice was", "invoices were");
        let path = match undecided {
            [id] => format!("/office/invoices/{id}"),
            _ => format!("/office/invoices?status={}", invoices::UNDECIDED),
        };
        let text = format!("{invoices} paid late or short. Accept the money, or refund it.");
        concerns.push(Concern::new(text).at(path, "Decide"));
    }
    let transfers = shop.ledger().unfinished_transfers()?;
    let count =
        |is: fn(&TransferState) -> bool| transfers.iter().filter(|it| is(&it.state)).count();
    for (count, end) in [
        (count(|it| matches!(it, TransferState::Held { .. })), "for your decision."),
        (
            count(|it| matches!(it, TransferState::ByHand { .. })),
            "for a payment from your own wallet or bank.",
        ),
    ] {
        let text = format!("{} {end}", counted(count, "payout waits", "payouts wait"));
        concerns.extend((count > 0).then(|| Concern::new(text).at("/office/payouts", "Review")));
    }
    Ok(concerns)
}

/// Paid orders stay unpaid in a web shop that refuses its notifications.
fn of_webhooks(shop: &Shop) -> Result<Vec<Concern>, StoreError> {
    let (read, mut concerns) = (shop.store().read()?, Vec::new());
    for webhook in webhooks::list(&read)?.into_iter().filter(|it| it.is_enabled) {
        let newest = webhooks::deliveries(&read, &webhook.id, 20)?;
        if newest.iter().find_map(|it| it.outcome.as_ref()).is_some_and(|it| !it.is_accepted()) {
            let text = format!("Webhooks to {} fail.", warpline_http::shown(&webhook.url));
            concerns
                .push(Concern::new(text).at(format!("/office/webhooks/{}", webhook.id), "See why"));
        }
    }
    Ok(concerns)
}

fn of_keys(shop: &Shop) -> Result<Option<Concern>, StoreError> {
    let count = shop.keys_of_unknown_origin()?.len();
    let text = format!(
        "{} from an unknown release. Older software can bill in the wrong currency.",
        counted(count, "API key comes", "API keys come")
    );
    Ok((count > 0).then(|| Concern::new(text).at("/office/keys", "Choose")))
}

fn gap(shop: &Shop) -> Result<Option<Concern>, StoreError> {
    let (gap, limit) =
        (shop.longest_gap()?, shop.preferences().gap_limit.unwrap_or(USUAL_GAP_LIMIT));
    let text = format!(
        "{gap} addresses in a row got no payment. A wallet with a gap limit of {limit} does not show the \
         payments after them. Raise the gap limit in your wallet, and then in the settings."
    );
    Ok((gap >= limit).then(|| Concern::new(text).at("/office/settings", "Settings")))
}

fn backup(shop: &Shop) -> Result<Option<Concern>, StoreError> {
    let age = match shop.last_backup()?.map(|at| shop.now().time.saturating_sub(at) / DAY_S) {
        Some(days) if days < OLD_BACKUP_DAYS => return Ok(None),
        Some(days) => format!("The last backup is {days} days old."),
        None => "The shop has no backup.".to_owned(),
    };
    Ok(Some(Concern::new(format!("{age} Let the server run `till backup FILE` each day."))))
}
