//! The items of the point of sale: adding, changing and removing them.

use maud::{Markup, html};

use super::{
    layout::{input, page},
    text::{self, own_price, percent},
    visit::{Answer, Refusal, Visit},
};
use crate::shop::preferences::{Item, Preferences};

const PATH: &str = "/office/items";
const MAX_ITEMS: usize = 200;
const MAX_TITLE: usize = 60;

pub(super) async fn list(visit: Visit) -> Answer {
    let (preferences, unit) = (visit.shop().preferences(), visit.shop().config().currency);
    let edited = preferences.items.iter().find(|item| item.id() == visit.field("edit"));
    let content = html! {
        div.columns {
            section.panel {
                h2 { "Buttons of the point of sale" }
                @if preferences.items.is_empty() { p.empty { "There are no items yet. The point of sale shows only its keypad." } }
                ul.list {
                    @for item in &preferences.items {
                        li {
                            div {
                                strong { bdi { (item.title) } }
                                p.hint {
                                    (text::price(item.price)) ", with " (item.tax_percent.unwrap_or(preferences.tax_percent)) "\u{a0}% tax"
                                    @if item.price.unit() != unit { ". It is not for sale, because the shop's currency is " (unit.code()) }
                                }
                            }
                            form.actions method="post" {
                                (visit.hidden())
                                a.button.small href={ (PATH) "?edit=" (item.id()) "#item" } aria-label={ "Edit " (item.title) } { "Edit" }
                                button.button.small.danger name="remove" value=(item.id()) aria-label={ "Remove " (item.title) } { "Remove" }
                            }
                        }
                    }
                }
            }
            (form(&visit, edited))
        }
    };
    page(&visit, "Items", &content)
}

fn form(visit: &Visit, item: Option<&Item>) -> Markup {
    let stored = |read: fn(&Item) -> Option<String>| item.and_then(read).unwrap_or_default();
    let price = format!("Price in {}", visit.shop().config().currency.code());
    html! {
        section.panel #item {
            h2 { @if item.is_some() { "Edit the item" } @else { "Add an item" } }
            form.stack method="post" action=(PATH) {
                (visit.hidden())
                input type="hidden" name="old" value=(stored(|it| Some(it.id())));
                (input(visit, ("title", "Title"), stored(|it| Some(it.title.clone())), ""))
                (input(visit, ("price", &price), stored(|it| Some(it.price.amount().to_string())), "With tax."))
                (input(visit, ("tax", "Tax in %"), stored(|it| Some(it.tax_percent?.to_string())), "Optional. Without it, the rate in the settings counts."))
                button.button.primary { "Save the item" }
            }
        }
    }
}

pub(super) async fn change(visit: Visit) -> Answer {
    let (shop, removed) = (visit.shop(), visit.field("remove").to_owned());
    if !removed.is_empty() {
        shop.prefer(visit.label(), move |it| it.items.retain(|item| item.id() != removed)).await?;
        return visit.done(PATH, "The item is removed.");
    }
    let item = Item {
        title: visit.text("title", "the title", MAX_TITLE)?,
        price: own_price(shop, visit.field("price"), "the price")?,
        tax_percent: percent(visit.field("tax"), "the tax", 100)?,
    };
    let (old, preferences) = (visit.field("old").to_owned(), shop.preferences());
    let others: Vec<_> = preferences.items.iter().filter(|it| it.id() != old).collect();
    if others.iter().any(|it| it.title == item.title) {
        return Err(Refusal::invalid("an item has this title already: edit that one"));
    }
    if others.len() >= MAX_ITEMS {
        return Err(Refusal::invalid(format!("the point of sale has at most {MAX_ITEMS} items")));
    }
    let save = move |preferences: &mut Preferences| {
        // The title finds the item of a second click.
        match preferences.items.iter_mut().find(|it| it.id() == old || it.title == item.title) {
            Some(old) => *old = item,
            None => preferences.items.push(item),
        }
    };
    shop.prefer(visit.label(), save).await?;
    visit.done(PATH, "The item is saved.")
}
