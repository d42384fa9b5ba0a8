//! Translates request bodies from [generation](crate::shop::keys::Generation) 1 of the API to
//! generation 2, and responses back. Generation 1 is the API of the release at commit 420feae.
//!
//! This generation ignores unknown fields. The options of later generations still apply: ignoring
//! `"approved": false` would send a payment that the caller wants held.

use rust_decimal::Decimal;
use serde_json::{Map, Value, json};
use warpline_money::Account;

use super::{Route, Subject};
use crate::{
    CashierError, Permission, QuoteError, SHOP_ID, Shop,
    destination::Destination,
    options::Method,
    shop::rights::Right,
    web::api::{
        checkout::{Checkout, TOLERANCE_PERCENT},
        error::ApiError,
        params::Params,
    },
};

/// Translates a body to generation 2. Routes that generation 1 lacked need no translation.
pub(super) fn body(route: Route<'_>, text: &str, shop: &Shop) -> Result<Params, ApiError> {
    // Drops all fields except those of generation 1 (`exact`) and the options added `later`.
    let only =
        |exact: &[&str], later: &[&str]| Params::of_body(text).map(|it| it.only(exact, later));
    match route {
        ("POST", ["invoices"]) => {
            let later = &["receipt", "additionalSearchTerms"];
            invoice(only(&["amount", "currency", "metadata", "checkout"], later)?, shop)
        }
        ("PUT", ["invoices", _]) => only(&["metadata"], &[]),
        ("POST", ["invoices", _, "status"]) => only(&["status"], &[]),
        ("POST", ["invoices", _, "refund"]) => refund(text),
        ("POST", ["payouts"]) => {
            let later = &[
                "amount",
                "currency",
                "maxFee",
                "approved",
                "payoutMethodId",
                "paymentMethod",
                "pullPaymentId",
            ];
            payout(only(&["destination", "metadata"], later)?, shop)
        }
        ("POST", ["payouts", "preview"]) => {
            payout(only(&["destination"], &["amount", "currency"])?, shop)
        }
        ("DELETE", ["payouts", _]) | ("POST", ["payouts", _, "release"]) => {
            only(&["name", "reason", "bankRefused"], &[])
        }
        ("POST", ["payouts", _, "mark-paid"]) => Ok(Params::default()),
        ("POST", ["quotes"]) => quote(only(&["destination", "amount", "currency"], &[])?),
        ("POST", ["webhooks"]) | ("PUT", ["webhooks", _]) => {
            let known = &["url", "secret", "enabled", "automaticRedelivery", "authorizedEvents"];
            webhook(only(known, &[])?)
        }
        ("POST", ["api-keys"]) => key(Params::of_body(text)?),
        _ => Params::of_body(text),
    }
}

/// An invoice has a price above zero, in bitcoin by default.
fn invoice(mut request: Params, shop: &Shop) -> Result<Params, ApiError> {
    let amount = request.number("amount")?.filter(|amount| *amount > Decimal::ZERO);
    let problem = "expected a number above zero, such as \"12.50\"";
    let amount = amount.ok_or_else(|| ApiError::invalid("amount", problem))?;
    request.add("amount", amount.to_string().into());
    let currency = request.get("currency")?.unwrap_or_else(|| "BTC".to_owned());
    request.add("currency", currency.into());
    let terms = checkout(request.object("checkout")?.unwrap_or_default(), shop);
    request.add("checkout", terms.into());
    let mut receipt = request.object("receipt").ok().flatten().unwrap_or_default();
    receipt.retain(|name, value| {
        value.is_boolean() && ["enabled", "showQR", "showPayments"].contains(&name.as_str())
    });
    request.add("receipt", receipt.into());
    let words = request.list::<String>("additionalSearchTerms").unwrap_or_default();
    request.add("additionalSearchTerms", words.into());
    Ok(request)
}

/// Keeps the two checkout options of generation 1, and each later one that is valid. A
/// `paymentTolerance` above the default is dropped, because it would let the payer pay less.
fn checkout(mut wanted: Map<String, Value>, shop: &Shop) -> Map<String, Value> {
    let own = ["expirationMinutes", "redirectURL"].map(|name| wanted.remove_entry(name));
    let mut kept: Map<_, _> = own.into_iter().flatten().collect();
    for name in [
        "speedPolicy",
        "paymentTolerance",
        "paymentMethods",
        "defaultPaymentMethod",
        "monitoringMinutes",
        "defaultLanguage",
        "redirectAutomatically",
    ] {
        let Some(value) = wanted.remove(name) else { continue };
        kept.insert(name.to_owned(), value);
        let read = Checkout::read(kept.clone().into(), shop);
        if !read.is_ok_and(|it| {
            it.options.tolerance_percent.is_none_or(|percent| percent <= TOLERANCE_PERCENT.into())
        }) {
            kept.remove(name);
        }
    }
    kept
}

/// A missing body or an empty variant is an error. Generation 2 would refund the whole payment for
/// both.
fn refund(text: &str) -> Result<Params, ApiError> {
    if !text.trim_start().starts_with('{') {
        return Err(ApiError::invalid("body", "expected an object"));
    }
    let terms = [
        "refundVariant",
        "customAmount",
        "customCurrency",
        "subtractPercentage",
        "paymentMethod",
        "paymentMethods",
        "payoutMethodId",
        "payoutMethods",
    ];
    let mut request = Params::of_body(text)?.only(&["metadata"], &terms);
    refuse_empty(&request, &["refundVariant", "subtractPercentage"])?;
    let variant = request.get::<String>("refundVariant")?;
    match &variant {
        Some(name) if name.eq_ignore_ascii_case("custom") => {}
        Some(_) => request.skip(&["customAmount", "customCurrency"]),
        // Keep `customAmount`, so that the handler rejects it and does not refund the whole
        // payment.
        None => request.skip(&["customCurrency"]),
    }
    request.add("refundVariant", variant.into());
    Ok(request)
}

/// In generation 1, the permission `pay` covers only the Lightning wallet, and not sidechain coins.
/// The exception is a shop that uses a swap service (hub) for Lightning: its Lightning balance
/// consists of those coins.
fn payout(mut request: Params, shop: &Shop) -> Result<Params, ApiError> {
    refuse_empty(&request, &["amount", "maxFee"])?;
    // Clients show the `message` of this error to a customer who has left a field empty.
    if request.has("destination", &"".into()) {
        return Err(CashierError::Destination("Name the receiver.".to_owned()).into());
    }
    let to = request.required("destination")?;
    let has_hub = shop.lightning().is_some_and(|it| it.account() != Account::Lightning);
    if !has_hub && Destination::read(&to, true).is_ok_and(|it| it.method() == Method::Coins) {
        let problem =
            "a key of API generation 1 cannot spend the coins of a chain: use a newer key";
        return Err(CashierError::Destination(problem.to_owned()).into());
    }
    request.add("destination", to.into());
    Ok(request)
}

fn quote(mut request: Params) -> Result<Params, ApiError> {
    refuse_empty(&request, &["amount"])?;
    let mut to = request.value("destination")?.unwrap_or_default();
    if to["name"] == "" || to["account"] == "" {
        return Err(QuoteError::Receiver("Name the receiver and the account.".to_owned()).into());
    }
    if let Some(bank) = to.as_object_mut() {
        bank.retain(|name, _| ["currency", "name", "account", "bic"].contains(&name.as_str()));
    }
    request.add("destination", to);
    Ok(request)
}

/// In generation 1, an empty `specificEvents` subscribes to no event. Generation 2 would read it as
/// all events.
fn webhook(mut request: Params) -> Result<Params, ApiError> {
    let mut events =
        request.inner("authorizedEvents")?.only(&["everything", "specificEvents"], &[]);
    let names = events.value("authorizedEvents.specificEvents")?;
    let everything = events.flag("authorizedEvents.everything")?.unwrap_or(names.is_none());
    request.add("authorizedEvents", json!({ "everything": everything, "specificEvents": names }));
    Ok(request)
}

/// Widens each of BTCPay Server's fine-grained permission names to the shop's coarse `Permission`
/// that contains it, and drops unknown names.
fn key(mut request: Params) -> Result<Params, ApiError> {
    refuse_empty(&request, &["maxPerDay"])?;
    let whole = |name: String| {
        // This name promises that no money leaves without an approval, so it must not be widened to
        // `pay`.
        if Right::Propose.btcpay_name().as_ref() == Some(&name) {
            return Some(name);
        }
        let has = |it: &Permission| it.to_string() == name || it.btcpay_names().contains(&&*name);
        Permission::ALL.into_iter().find(has).map(|it| it.to_string())
    };
    let names = request.list("permissions")?.into_iter().filter_map(whole).collect();
    request.add("permissions", names);
    if request.has("label", &"".into()) {
        request.skip(&["label"]);
        request.add("label", "unnamed".into());
    }
    Ok(request)
}

/// Rejects an empty string in these fields. Generation 2 would treat it as missing, and use the
/// default.
fn refuse_empty(request: &Params, names: &[&str]) -> Result<(), ApiError> {
    match names.iter().find(|name| request.has(name, &"".into())) {
        Some(name) => Err(ApiError::invalid(name, format!("`{name}` is empty: send a value"))),
        None => Ok(()),
    }
}

/// Translates a document of generation 2. Its additional fields stay.
pub(super) fn response(subject: Subject<'_>, document: &mut Value) {
    match subject {
        Subject::Invoice if document["currency"] == "SATS" => document["currency"] = json!("sat"),
        Subject::PaymentMethods(record) if record.rate.is_none() => document["rate"] = json!("1"),
        Subject::Invoice | Subject::PaymentMethods(_) => {}
        Subject::Payout => {
            document["originalCurrency"] = document["payoutCurrency"].clone();
            document["originalAmount"] = document["payoutAmount"].clone();
        }
        Subject::Key => {
            let store = format!(":{SHOP_ID}");
            for name in document["permissions"].as_array_mut().into_iter().flatten() {
                *name = name.as_str().map(|it| it.trim_end_matches(&store)).into();
            }
        }
        Subject::Server => document["version"] = document["tillVersion"].clone(),
    }
}
