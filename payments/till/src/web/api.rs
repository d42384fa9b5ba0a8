//! The private API: the part of BTCPay Server's Greenfield API that shop systems use.
//!
//! Existing client libraries work if their address is changed. `docs/shop/api.md` lists the requests.
//!
//! The router's state is the [cashier](crate::Cashier).

mod audit;
mod bank;
pub(super) mod books;
mod checkout;
mod error;
mod format;
mod health;
mod invoices;
mod keys;
mod links;
mod params;
mod payouts;
mod period;
mod price;
mod pull_payments;
mod quotes;
mod refunds;
mod search;
mod store;
mod uncertain;
mod webhooks;

use axum::{
    Extension, Json, Router,
    extract::{DefaultBodyLimit, FromRef, FromRequest, FromRequestParts, Path, Request, State},
    http::{HeaderMap, Uri, header::AUTHORIZATION, request::Parts},
    middleware::{self, Next},
    response::Response,
    routing::{delete, get, post},
};
use bitcoin::hashes::{Hash as _, sha256};
use serde_json::{Value, json};
use warpline_money::{Price, Unit};

use self::{error::ApiError, params::Params};
use crate::{
    Balance, Cashier, KeyInfo, Once, Permission, SHOP_ID, Shop,
    ledger::audit::Format,
    shop::{
        keys::key_id,
        rights::{Key, Right},
    },
};

/// The longest request in bytes.
const MAX_REQUEST: usize = 1 << 20;

type ApiResult = Result<Json<Value>, ApiError>;

/// The routes of the private API. Serve them only where the API client can reach them.
pub fn routes(cashier: Cashier) -> Router {
    let store = Router::new()
        .route("/", get(store::get))
        .route("/payment-methods", get(store::methods))
        .route("/payment-methods/{method}", get(store::method))
        .route("/rates", get(store::rates))
        .route("/concerns", get(health::concerns))
        .route("/uncertain-payments", get(uncertain::list))
        .route("/uncertain-payments/{payment}", post(uncertain::decide))
        .route("/metrics", get(health::metrics))
        .route("/invoices", get(search::list).post(invoices::create))
        // Some clients end the path with a slash.
        .route("/invoices/", get(search::list).post(invoices::create))
        .route("/payouts", get(payouts::list).post(payouts::pay))
        .route("/payouts/preview", post(payouts::preview))
        .route("/payouts/bank-order", post(bank::order))
        .route(
            "/payouts/bank-statement",
            post(bank::statement).layer(DefaultBodyLimit::max(warpline_bank::MAX_FILE)),
        )
        .route("/pull-payments", get(pull_payments::list).post(pull_payments::create))
        .route("/quotes", post(quotes::create))
        .route("/quotes/{quote}/invoice", post(quotes::take))
        .route("/lightning/BTC/balance", get(balance))
        .route("/books.csv", get(books::get_table))
        .route("/books.xml", get(books::get_statement))
        .route("/audit", get(audit::check))
        .route("/audit.csv", get(audit::export).layer(Extension(Format::Csv)))
        .route("/audit.jsonl", get(audit::export).layer(Extension(Format::JsonLines)))
        .route("/webhooks", get(webhooks::list).post(webhooks::create))
        .merge(by_id());
    Router::new()
        .route("/api/v1/health", get(health::health))
        .route("/api/v1/server/info", get(health::server))
        .route("/api/v1/api-keys", get(keys::list).post(keys::create))
        .route("/api/v1/api-keys/current", get(keys::current).delete(keys::revoke_current))
        .route("/api/v1/api-keys/{key}", delete(keys::revoke))
        .route("/api/v1/stores", get(store::list))
        .merge(links::routes())
        .nest(&format!("/api/v1/stores/{SHOP_ID}"), store)
        .nest("/api/v1", by_id())
        .fallback(unsupported)
        .layer(DefaultBodyLimit::max(MAX_REQUEST))
        .layer(middleware::from_fn_with_state(cashier.clone(), count_refusal))
        .layer(middleware::from_fn_with_state(cashier.clone(), webhooks::note_invoice_read))
        .with_state(cashier)
}

/// Notes a refused request for the owner, unless it comes from a stranger or a `till` command.
async fn count_refusal(State(cashier): State<Cashier>, request: Request, next: Next) -> Response {
    let secret = secret(request.headers());
    let response = next.run(request).await;
    if let (Some(error::Refusal(reason)), Some(secret)) = (response.extensions().get(), secret)
        && let Ok(Some(key)) = cashier.shop().find_key(&secret)
        && !key.is_own
    {
        cashier.shop().note_refusal(crate::shop::keys::key_id(&secret), reason);
    }
    response
}

/// The API key in a request.
fn secret(headers: &HeaderMap) -> Option<String> {
    let (scheme, key) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    (scheme.eq_ignore_ascii_case("token") || scheme.eq_ignore_ascii_case("bearer"))
        .then(|| key.trim().to_owned())
}

/// The routes of single objects. BTCPay Server has them with and without the prefix `/stores/ID`.
fn by_id() -> Router<Cashier> {
    Router::new()
        .route("/invoices/{invoice}", get(invoices::get).put(invoices::update))
        .route("/invoices/{invoice}/payment-methods", get(invoices::payment_methods))
        .route("/invoices/{invoice}/payment-methods/{method}/activate", post(invoices::activate))
        .route("/invoices/{invoice}/status", post(invoices::mark))
        .route("/invoices/{invoice}/refund", post(refunds::create))
        .route(
            "/payouts/{payout}",
            get(payouts::get).post(payouts::approve).delete(payouts::cancel),
        )
        .route("/payouts/{payout}/mark-paid", post(payouts::mark_paid))
        .route("/pull-payments/{pull}", get(pull_payments::get).delete(pull_payments::archive))
        .route(
            "/pull-payments/{pull}/payouts",
            get(pull_payments::claims).post(pull_payments::claim),
        )
        .route("/pull-payments/{pull}/payouts/{payout}", get(pull_payments::get_claim))
        .route("/payouts/{payout}/reject", post(payouts::reject))
        .route("/payouts/{payout}/release", post(payouts::release))
        .route(
            "/webhooks/{webhook}",
            get(webhooks::get).put(webhooks::update).delete(webhooks::remove),
        )
        .route("/webhooks/{webhook}/deliveries", get(webhooks::deliveries))
        .route(
            "/webhooks/{webhook}/deliveries/{delivery}",
            get(webhooks::delivery).delete(webhooks::dismiss),
        )
        .route("/webhooks/{webhook}/deliveries/{delivery}/request", get(webhooks::request))
        .route("/webhooks/{webhook}/deliveries/{delivery}/redeliver", post(webhooks::redeliver))
}

/// Tells a client of BTCPay Server what to do instead of a request that the shop lacks.
async fn unsupported(uri: Uri) -> ApiError {
    let path = uri.path();
    let store = path.strip_prefix("/api/v1/stores/").and_then(|rest| rest.split('/').next());
    ApiError::NotFound(if store.is_some_and(|store| store != SHOP_ID) {
        "store: this one is called `till`"
    } else if path.contains("/pull-payments") {
        "request: pull payments have no LNURL or Bolt Card here. Send their `viewLink`"
    } else {
        "page"
    })
}

impl FromRef<Cashier> for Shop {
    fn from_ref(cashier: &Cashier) -> Self {
        cashier.shop().clone()
    }
}

/// The authenticated API key of a request. The handler must still check its permission.
struct Caller {
    /// The secret, as the client has sent it.
    key: String,
    info: KeyInfo,
    /// The stored record of the key, with its permissions.
    rights: Key,
}

impl Caller {
    /// Checks that the key allows something.
    fn require(&self, right: impl Into<Right>) -> Result<(), ApiError> {
        let right = right.into();
        if !self.rights.can(right) {
            return Err(ApiError::Forbidden(right));
        }
        let is_about_money = right.permission() == Permission::Pay;
        if is_about_money { self.require_confirmation() } else { Ok(()) }
    }

    /// Fails if the key waits for the owner.
    fn require_confirmation(&self) -> Result<(), ApiError> {
        let unconfirmed =
            |doubt: &_| ApiError::Unconfirmed { id: key_id(&self.key), doubt: *doubt };
        self.rights.doubts().first().map(unconfirmed).map_or(Ok(()), Err)
    }
}

impl FromRequestParts<Cashier> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, cashier: &Cashier) -> Result<Self, ApiError> {
        let key = secret(&parts.headers).ok_or(ApiError::NoKey)?;
        let rights = cashier.shop().find_key(&key)?.ok_or(ApiError::NoKey)?;
        let caller = Self { key, info: rights.info.clone(), rights };
        if caller.rights.doubts().iter().any(|doubt| doubt.disables_key()) {
            caller.require_confirmation()?;
        }
        Ok(caller)
    }
}

/// Reads a JSON object, regardless of `Content-Type`.
impl FromRequest<Cashier> for Params {
    type Rejection = ApiError;

    async fn from_request(request: Request, cashier: &Cashier) -> Result<Self, ApiError> {
        let (mut parts, body) = request.into_parts();
        // The key comes first, so that the shop reads no body of a stranger.
        Caller::from_request_parts(&mut parts, cashier).await?;
        let body = String::from_request(Request::from_parts(parts, body), cashier).await;
        Self::of_body(&body.map_err(|error| ApiError::invalid("body", error))?)
    }
}

/// Reads the fields with an amount and its currency, which is `BTC` if it is missing.
fn price(
    request: &mut Params,
    amount: &'static str,
    currency: &'static str,
) -> Result<Option<Price>, ApiError> {
    let (number, unit) = (request.number(amount)?, request.get(currency)?);
    let price = number.map(|number| Price::new(number, unit.unwrap_or(Unit::Bitcoin)));
    price.transpose().map_err(|error| ApiError::invalid(amount, error))
}

/// Identifies a request whose client has sent an `Idempotency-Key`.
fn idempotency_key(headers: &HeaderMap, body: &str) -> Option<Once> {
    headers.get("idempotency-key").map(|key| Once {
        key: sha256::Hash::hash(key.as_bytes()),
        request: sha256::Hash::hash(body.as_bytes()),
    })
}

async fn balance(caller: Caller, cashier: State<Cashier>) -> ApiResult {
    caller.require(Permission::View)?;
    let Balance { total, sendable } = cashier.balance();
    // BTCPay Server gives these amounts in millisatoshis. The last two fields are extensions.
    Ok(Json(json!({
        "offchain": { "local": sendable.get().to_string() },
        "total": total.get().to_string(),
        "books": cashier.shop().expected_in_lightning()?.to_string(),
    })))
}

/// Parses an identifier from the path. A malformed one gives 404.
fn id<T: std::str::FromStr>(Path(text): Path<String>, what: &'static str) -> Result<T, ApiError> {
    text.parse().map_err(|_| ApiError::NotFound(what))
}
