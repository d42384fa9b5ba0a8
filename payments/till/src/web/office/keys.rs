//! The keys of the API: making one, choosing its [generation](crate::shop::keys::Generation), and
//! revoking one.

use axum::extract::Path;
use maud::{Markup, html};
use warpline_money::{Msat, Price, Unit};

use super::{
    context::{OfficeContext, OfficeError, PageResult},
    layout::{copyable, current_password_field, fact, input, page, select},
    text,
};
use crate::{
    KeyInfo, Permission, SHOP_ID,
    shop::{keys::Generation, rights::Key},
};

pub(super) const PATH: &str = "/office/keys";
const MAX_LABEL: usize = 100;
/// The permission to offer refunds that wait for an approval.
const OFFER: &str = "cancreatenonapprovedpullpayments";
/// The boxes of the form: a permission, its meaning, and whether a web shop needs it.
const CHOICES: [(&str, &str, bool); 6] = [
    ("sell", "Make invoices", true),
    ("view", "See invoices and books", true),
    ("manage", "Mark invoices, and manage webhooks and keys", true),
    (OFFER, "Offer refunds that you approve", true),
    ("pay", "Send money without asking you", false),
    ("release", "Release held payouts", false),
];

pub(super) async fn list(context: OfficeContext) -> PageResult {
    let mut keys = context.shop().keys_with_ids()?;
    keys.sort_by(|(_, a), (_, b)| a.info.label.cmp(&b.info.label));
    let content = html! {
        div.columns {
            div {
                section.panel {
                    h2 { "Connect a web shop" }
                    p.hint { "Install its plugin for BTCPay Server. Enter this server there, and press the plugin's set-up button. It makes the key for you." }
                    dl { (fact("Server", copyable("the server", &context.origin))) (fact("Store", copyable("the store", SHOP_ID))) }
                }
                section.panel {
                    h2 { "Keys" }
                    @if keys.is_empty() { p.empty { "The shop has no keys." } }
                    ul.list {
                        @for (id, key) in &keys {
                            li {
                                div {
                                    strong { bdi { (key.info.label) } } " " code.soft { (id) }
                                    p.hint {
                                        (key.rights().iter().map(|it| it.meaning()).collect::<Vec<_>>().join("; "))
                                        @if let Some(max) = key.info.max_per_day { ". At most " (text::satoshis(max)) " a day" }
                                    }
                                    @if !key.is_own { (generation_form(&context, id, key)) }
                                }
                                form method="post" action={ (PATH) "/" (id) "/revoke" } data-confirm="Programs with this key will stop working. Revoke it?" {
                                    (context.hidden_fields())
                                    button.button.small.danger aria-label={ "Revoke " (key.info.label) } { "Revoke" }
                                }
                            }
                        }
                    }
                }
            }
            section.panel {
                h2 { "Make a key by hand" }
                form.stack method="post" {
                    (context.hidden_fields())
                    (input(&context, ("label", "Name of the key"), "", ""))
                    fieldset {
                        legend { "The key can" }
                        @for (name, meaning, is_usual) in CHOICES {
                            label.choice { input type="checkbox" name=(name) checked[context.ticked(name, is_usual)]; (meaning) }
                        }
                    }
                    (input(&context, ("limit", "Daily limit in sat"), "", "Optional, for a key that sends money."))
                    (generations(context.field("generation"), Some("Newest, or that of a key with this name")))
                    (current_password_field("Your password", true))
                    button.button.primary { "Make the key" }
                }
            }
        }
    };
    page(&context, "API keys", &content)
}

/// The field `generation`. `default` names the empty choice.
fn generations(chosen: &str, default: Option<&str>) -> Markup {
    let all = Generation::ALL.map(|it| (it.to_string(), it.meaning()));
    let all = all.iter().map(|(number, meaning)| (number.as_str(), *meaning));
    let options = default.map(|text| ("", text)).into_iter().chain(all);
    select(("generation", "API generation"), chosen, options)
}

fn generation_form(context: &OfficeContext, id: &str, key: &Key) -> Markup {
    html! {
        details open[key.generation.is_none()] {
            summary { "Generation " (key.effective_generation()) }
            form.stack method="post" action={ (PATH) "/" (id) "/generation" } data-confirm="The generation decides the currency of an amount without one. Save it?" {
                (context.hidden_fields())
                @if key.generation.is_none() {
                    p.hint { "The shop cannot tell which release made this key. Choose the release that its software was written for." }
                }
                (generations(&key.effective_generation().to_string(), None))
                button.button.small { "Save the generation" }
            }
        }
    }
}

pub(super) async fn set_generation(context: OfficeContext, Path(id): Path<String>) -> PageResult {
    let generation = context.field("generation").parse().map_err(OfficeError::invalid)?;
    context
        .shop()
        .set_generation(id, generation, context.label())
        .await?
        .ok_or(OfficeError::NotFound)?;
    context.redirect_with_notice(PATH, "The generation is saved.")
}

pub(super) async fn create(context: OfficeContext) -> PageResult {
    let label = context.text("label", "the name of the key", MAX_LABEL)?;
    let is_ticked = |name: &str| !context.field(name).is_empty();
    if !CHOICES.iter().any(|(name, ..)| is_ticked(name)) {
        return Err(OfficeError::invalid("tick what the key can do"));
    }
    let permissions: Vec<_> =
        Permission::ALL.into_iter().filter(|it| is_ticked(&it.to_string())).collect();
    let max_per_day = daily_limit(&context, is_ticked("pay"))?;
    context.confirm_password().await?;
    let mut key = Key::from(KeyInfo { label, permissions, max_per_day });
    let generation = Some(context.field("generation")).filter(|it| !it.is_empty());
    key.generation = generation.map(str::parse).transpose().map_err(OfficeError::invalid)?;
    if is_ticked(OFFER) {
        key.allow(OFFER).map_err(OfficeError::failure)?;
    }
    let secret = context.shop().create_key_by(key, Some(context.label())).await?;
    context.redirect_with_notice(
        PATH,
        html! { "Copy the key now. The shop shows it only once." (copyable("the key", &secret)) },
    )
}

/// Reads the field `limit` for a new key.
pub(super) fn daily_limit(
    context: &OfficeContext,
    can_pay: bool,
) -> Result<Option<Msat>, OfficeError> {
    match context.field("limit") {
        "" => Ok(None),
        _ if !can_pay => Err(OfficeError::invalid("a limit is only for a key that sends money")),
        typed => {
            let limit = Price::read(typed, Some(Unit::Satoshi)).map_err(OfficeError::invalid)?;
            let problem = || OfficeError::invalid("write the limit in sat or BTC");
            limit.in_bitcoin().map(Some).ok_or_else(problem)
        }
    }
}

pub(super) async fn revoke(context: OfficeContext, Path(id): Path<String>) -> PageResult {
    context.shop().revoke_key(id, context.label()).await?;
    context.redirect_with_notice(PATH, "The key is revoked.")
}
