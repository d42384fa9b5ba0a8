//! The private API: the part of BTCPay Server's Greenfield API that shop systems use.
//!
//! Existing client libraries work if their address is changed. `docs/shop-api.md` lists the requests.

mod audit;
mod bank;
mod books;
mod error;
mod format;
mod health;
mod invoices;
mod payouts;
mod quotes;
mod webhooks;

use std::str::FromStr as _;

use axum::{
    Json, Router,
    extract::{DefaultBodyLimit, FromRef, FromRequest, FromRequestParts, Path, Request, State},
    http::{HeaderMap, header::AUTHORIZATION, request::Parts},
    response::Redirect,
    routing::{get, post},
};
use bitcoin::hashes::{Hash as _, sha256};
use rust_decimal::Decimal;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use warpline_limits::JsonLimit;
use warpline_money::{Msat, Price, Unit};

use self::error::ApiError;
pub(crate) use self::{
    books::harmless,
    format::{method, payment, payment_id},
    payouts::state,
};
use crate::{Balance, Cashier, KeyInfo, Once, Permission, SHOP_ID, Shop};

/// The longest request in bytes.
const MAX_REQUEST: usize = 1 << 20;

/// The routes of the private API. Serve them only where the shop's software can reach them.
pub fn routes(cashier: Cashier) -> Router {
    let store = Router::new()
        .route("/", get(store))
        .route("/payment-methods", get(payment_methods))
        .route("/invoices", get(invoices::list).post(invoices::create))
        // Some clients end the path with a slash.
        .route("/invoices/", get(invoices::list).post(invoices::create))
        .route("/invoices/{invoice}", get(invoices::get).put(invoices::update))
        .route("/invoices/{invoice}/payment-methods", get(invoices::payment_methods))
        .route("/invoices/{invoice}/status", post(invoices::mark))
        .route("/invoices/{invoice}/refund", post(payouts::refund))
        .route("/payouts", get(payouts::list).post(payouts::pay))
        .route("/payouts/preview", post(payouts::preview))
        .route("/payouts/bank-order", post(bank::order))
        .route(
            "/payouts/bank-statement",
            post(bank::statement).layer(DefaultBodyLimit::max(warpline_bank::MAX_FILE)),
        )
        .route("/payouts/{payout}", get(payouts::get).delete(payouts::cancel))
        .route("/payouts/{payout}/mark-paid", post(payouts::mark_paid))
        .route("/payouts/{payout}/release", post(payouts::release))
        .route("/quotes", post(quotes::create))
        .route("/quotes/{quote}/invoice", post(quotes::take))
        .route("/lightning/BTC/balance", get(balance))
        .route("/books.csv", get(books::table))
        .route("/books.xml", get(books::statement))
        .route("/audit", get(audit::check))
        .route("/audit.csv", get(audit::table))
        .route("/audit.jsonl", get(audit::lines))
        .route("/webhooks", get(webhooks::list).post(webhooks::create))
        .route(
            "/webhooks/{webhook}",
            get(webhooks::get).put(webhooks::update).delete(webhooks::remove),
        )
        .route("/webhooks/{webhook}/deliveries", get(webhooks::deliveries))
        .route("/webhooks/{webhook}/deliveries/{delivery}/redeliver", post(webhooks::redeliver));
    Router::new()
        .route("/api/v1/health", get(health::health))
        .route("/api/v1/server/info", get(health::server))
        .route("/api/v1/api-keys/current", get(key))
        .route("/api/v1/api-keys", post(create_key))
        .route("/api/v1/stores", get(stores))
        // Some plugins expect the payer's pages beside the API.
        .route("/i/{invoice}", get(page))
        .nest(&format!("/api/v1/stores/{SHOP_ID}"), store)
        .fallback(|| async { ApiError::NotFound("page") })
        .layer(DefaultBodyLimit::max(MAX_REQUEST))
        .with_state(cashier)
}

impl FromRef<Cashier> for Shop {
    fn from_ref(cashier: &Cashier) -> Self {
        cashier.shop().clone()
    }
}

/// The key of a request. A handler that has it must still ask for a permission.
struct Caller {
    key: String,
    info: KeyInfo,
}

impl Caller {
    /// Checks that the key allows something.
    fn can(&self, permission: Permission) -> Result<(), ApiError> {
        match self.info.permissions.contains(&permission) {
            true => Ok(()),
            false => Err(ApiError::Forbidden(permission)),
        }
    }
}

impl FromRequestParts<Cashier> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, cashier: &Cashier) -> Result<Self, ApiError> {
        let header = parts.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let key = header.and_then(|value| {
            let (scheme, key) = value.split_once(' ')?;
            (scheme.eq_ignore_ascii_case("token") || scheme.eq_ignore_ascii_case("bearer"))
                .then(|| key.trim().to_owned())
        });
        let key = key.ok_or(ApiError::NoKey)?;
        let info = cashier.shop().check_key(&key)?.ok_or(ApiError::NoKey)?;
        Ok(Self { key, info })
    }
}

/// A JSON document, whatever type the client claims.
struct Document<T>(T);

impl<T: DeserializeOwned> FromRequest<Cashier> for Document<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, cashier: &Cashier) -> Result<Self, ApiError> {
        let body = String::from_request(request, cashier).await;
        let body = body.map_err(|error| ApiError::invalid("body", error))?;
        parse(&body).map(Self)
    }
}

/// Reads the JSON body of a request.
fn parse<T: DeserializeOwned>(body: &str) -> Result<T, ApiError> {
    JsonLimit::PAYMENT.check(body.as_bytes()).map_err(|error| ApiError::invalid("body", error))?;
    serde_json::from_str(body).map_err(|error| ApiError::invalid("body", error))
}

/// Reads an amount, which clients send as a number or as a text.
fn price(amount: &Value, currency: Option<&str>) -> Result<Price, ApiError> {
    let amount = match amount {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => return Err(ApiError::invalid("amount", "expected a number such as \"12.50\"")),
    };
    let amount = Decimal::from_str(amount.trim()).map_err(|it| ApiError::invalid("amount", it))?;
    let unit = currency.filter(|it| !it.is_empty()).unwrap_or("BTC");
    let unit = Unit::from_str(unit).map_err(|error| ApiError::invalid("currency", error))?;
    Price::new(amount, unit).map_err(|error| ApiError::invalid("amount", error))
}

/// Identifies a request whose client has sent an `Idempotency-Key`.
fn once(headers: &HeaderMap, body: &str) -> Option<Once> {
    headers.get("idempotency-key").map(|key| Once {
        key: sha256::Hash::hash(key.as_bytes()),
        request: sha256::Hash::hash(body.as_bytes()),
    })
}

/// Other fields are refused, because a misspelt limit would be none.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct NewKey {
    label: String,
    permissions: Vec<String>,
    /// In satoshis. This field is ours.
    max_per_day: Option<u64>,
}

/// Makes a key that allows no more than the caller's.
async fn create_key(
    caller: Caller,
    State(shop): State<Shop>,
    Document(NewKey { label, permissions, max_per_day }): Document<NewKey>,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::Manage)?;
    let wants = |permission: &Permission| {
        let names = permission.btcpay_names();
        permissions.iter().any(|name| *name == permission.to_string() || names.contains(&&**name))
    };
    let permissions: Vec<_> = Permission::ALL.into_iter().filter(wants).collect();
    permissions.iter().try_for_each(|permission| caller.can(*permission))?;
    if permissions.is_empty() {
        return Err(ApiError::invalid(
            "permissions",
            "expected `sell`, `view`, `manage`, `pay` or `release`",
        ));
    }
    // Several keys could send several times the limit.
    if caller.info.max_per_day.is_some() && permissions.contains(&Permission::Pay) {
        return Err(ApiError::Forbidden(Permission::Pay));
    }
    let max_per_day = max_per_day.map(Msat::from_sat);
    let info = KeyInfo { label, permissions, max_per_day };
    let key = shop.create_key_by(info.clone(), Some(caller.info.label)).await?;
    Ok(key_document(&key, &info))
}

fn key_document(key: &str, info: &KeyInfo) -> Json<Value> {
    let names = info.permissions.iter().flat_map(|it| it.btcpay_names());
    Json(json!({
        "apiKey": key,
        "label": info.label,
        "permissions": names.collect::<Vec<_>>(),
        "maxPerDay": info.max_per_day.map(Msat::sat_ceil),
    }))
}

async fn key(caller: Caller) -> Json<Value> {
    key_document(&caller.key, &caller.info)
}

async fn page(State(shop): State<Shop>, path: Path<String>) -> Result<Redirect, ApiError> {
    Ok(Redirect::to(&shop.link(id(path, "invoice")?)))
}

async fn balance(caller: Caller, cashier: State<Cashier>) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::View)?;
    let Balance { total, sendable } = cashier.balance();
    // BTCPay Server gives these amounts in thousandths of a satoshi. The last two fields are ours.
    Ok(Json(json!({
        "offchain": { "local": sendable.get().to_string() },
        "total": total.get().to_string(),
        "books": cashier.shop().expected_in_lightning()?.to_string(),
    })))
}

async fn stores(caller: Caller, State(shop): State<Shop>) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::View)?;
    Ok(Json(json!([about(&shop)])))
}

async fn store(caller: Caller, State(shop): State<Shop>) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::View)?;
    Ok(Json(about(&shop)))
}

fn about(shop: &Shop) -> Value {
    let config = shop.config();
    json!({
        "id": SHOP_ID,
        "name": config.name,
        "website": config.public_url,
        "invoiceExpiration": config.valid_for_s,
        "archived": false,
    })
}

async fn payment_methods(
    caller: Caller,
    State(shop): State<Shop>,
) -> Result<Json<Value>, ApiError> {
    caller.can(Permission::View)?;
    let methods = methods(&shop).into_iter();
    let methods = methods.map(|id| json!({ "paymentMethodId": id, "enabled": true }));
    Ok(Json(methods.collect()))
}

/// The ways to pay in this shop.
fn methods(shop: &Shop) -> Vec<String> {
    let bitcoin = shop.config().payout.is_some().then_some(format::BITCOIN);
    let lightning = shop.has_lightning().then_some(format::LIGHTNING);
    let coins = shop.config().coins.is_some().then_some(format::COINS);
    let issued = shop.config().issued.iter().map(|money| format::issued(money.currency));
    let bitcoin = bitcoin.into_iter().chain(lightning).chain(coins).map(str::to_owned);
    bitcoin.chain(issued).collect()
}

/// Reads an identifier from the path. An unreadable one belongs to nothing.
fn id<T: std::str::FromStr>(Path(text): Path<String>, what: &'static str) -> Result<T, ApiError> {
    text.parse().map_err(|_| ApiError::NotFound(what))
}
