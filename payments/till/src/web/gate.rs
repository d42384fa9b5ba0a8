//! Puts a price on an HTTP service.
//!
//! ```text
//! program ── GET /forecast ──▶ gate: 402, with a Lightning invoice (L402)
//! program ── GET /forecast, with the proof of payment ──▶ gate ──▶ service
//!
//! browser ── GET /article ──▶ gate: the page of an invoice ── paid ──▶ /article, with a cookie
//! ```
//!
//! A payment opens one path for some time. The proof is a macaroon with the preimage of the
//! Lightning payment, which only the payer gets. Browsers have no preimage, so they show the identifier of their paid
//! invoice.
//!
//! If the gate takes [`AttachedPayments`] too, the same answer offers both. Such a payment is for a
//! single request.

pub(crate) mod attached;
mod l402;
mod macaroon;

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    http::{
        HeaderMap, HeaderName, HeaderValue, StatusCode, Uri,
        header::{ACCEPT, AUTHORIZATION, COOKIE, HOST, LOCATION, SET_COOKIE, WWW_AUTHENTICATE},
    },
    response::{IntoResponse, Response},
};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use serde_json::Value;
use warpline_money::{Msat, Price, Status};

use self::l402::Proof;
use crate::{
    AttachedPayments, Cost, CreateError, InvoiceId, NewInvoice, Record, Shop, Taken,
    options::InvoiceOptions, store::StoreError, web::limit::Limit,
};

/// The most invoices in a second. Each request without a payment needs one.
const MAX_INVOICES_PER_S: u32 = 50;
/// The most answers in a second that offer an invoice beside an attached payment. Others offer only
/// the latter, because its clients first send each request without a payment.
const MAX_CHOICES_PER_S: u32 = 5;
/// How much a rate can change in a payer's disfavour between the question and the payment, in percent.
const RATE_TOLERANCE: u64 = 2;
/// The name of the cookie and of the query parameter with a paid invoice.
const PAID: &str = "till-invoice";
/// The field of an invoice's metadata that contains the bought path.
const PATH: &str = "gatePath";

/// Headers that belong to one connection and are not forwarded (RFC 9110).
const HOP_BY_HOP: [&str; 7] = [
    "connection",
    "keep-alive",
    "proxy-authorization",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// What a gate sells.
#[derive(Clone, Debug)]
pub struct GateConfig {
    /// The price of a path.
    pub price: Price,
    /// How long a payment opens its path, in seconds.
    pub open_for_s: u64,
    /// The address of the service, which starts with `http://`.
    pub upstream: Uri,
    /// The address at which payers reach the gate, without a slash at the end.
    pub public_url: String,
}

struct Gate {
    shop: Shop,
    attached: Option<Arc<dyn AttachedPayments>>,
    config: GateConfig,
    client: Client<HttpConnector, Body>,
    invoices: Limit,
    choices: Limit,
}

/// The routes of a gate in front of a service.
pub fn routes(
    shop: Shop,
    config: GateConfig,
    attached: Option<Arc<dyn AttachedPayments>>,
) -> Router {
    let client = Client::builder(TokioExecutor::new()).build_http();
    Router::new().fallback(answer).with_state(Arc::new(Gate {
        shop,
        attached,
        config,
        client,
        invoices: Limit::new(MAX_INVOICES_PER_S),
        choices: Limit::new(MAX_CHOICES_PER_S),
    }))
}

/// Why a request is not answered.
#[derive(Debug, thiserror::Error)]
enum GateError {
    #[error(transparent)]
    Create(#[from] CreateError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the service does not answer: {0}")]
    Upstream(#[from] hyper_util::client::legacy::Error),
    #[error("the address of the service is invalid: {0}")]
    Address(#[from] axum::http::Error),
    #[error("payments are not possible at the moment")]
    NoLightning,
}

impl IntoResponse for GateError {
    fn into_response(self) -> Response {
        tracing::error!(error = %self, "a request to a priced service failed");
        let (status, text) = match self {
            Self::Upstream(_) | Self::Address(_) => {
                (StatusCode::BAD_GATEWAY, "The service does not answer. Your payment stays valid.")
            }
            _ => (StatusCode::SERVICE_UNAVAILABLE, "Payments are not possible now. Try again."),
        };
        (status, text).into_response()
    }
}

async fn answer(
    State(gate): State<Arc<Gate>>,
    mut request: Request,
) -> Result<Response, GateError> {
    let path = request.uri().path().to_owned();
    if let Some(id) = paid_in_query(request.uri())
        && gate.is_settled_for(id, &path)?
    {
        // The browser comes from the page of its invoice. The address should not stay in its history.
        let public = gate.config.public_url.parse::<Uri>().unwrap_or_default();
        let scope = format!("{}{path}", public.path().trim_end_matches('/'));
        let scope = if scope.contains(';') { "/" } else { &scope };
        let cookie = format!("{PAID}={id}; Path={scope}; HttpOnly; SameSite=Lax");
        // Complete, because a path such as `//example.org` alone would lead to another server.
        let clean = format!("{}{path}{}", gate.config.public_url, other_query(request.uri()));
        return Ok(
            (StatusCode::SEE_OTHER, [(LOCATION, clean), (SET_COOKIE, cookie)]).into_response()
        );
    }
    let credential = l402::credential(request.headers());
    let proof = credential.map(|(token, preimage)| l402::check(&gate.shop, token, preimage));
    let proof = proof.transpose()?;
    let is_open = match (&proof, paid_in_cookie(request.headers())) {
        (Some(Proof::Paid(record)), _) => gate.opens(record, &path),
        (None, Some(id)) => gate.is_settled_for(id, &path)?,
        _ => false,
    };
    if is_open {
        return gate.forward(request).await;
    }
    if let Some(attached) = &gate.attached {
        let cost = gate.cost(&path).await?;
        if let Some(taken) = attached.take(request.headers_mut(), &cost).await {
            return gate.answer_attached(taken, request).await;
        }
    }
    let Some(Proof::Wrong(reason)) = proof else {
        return gate.ask(request.uri(), request.headers()).await;
    };
    // With a new challenge, a client can start again.
    let asked = gate.ask(request.uri(), &HeaderMap::new()).await.ok();
    let challenge = asked.and_then(|mut asked| asked.headers_mut().remove(WWW_AUTHENTICATE));
    let challenge = challenge.unwrap_or(HeaderValue::from_static("L402"));
    Ok((StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, challenge)], format!("{reason}\n"))
        .into_response())
}

/// The paid invoice in the address, with which the page of the invoice sends the browser back.
fn paid_in_query(uri: &Uri) -> Option<InvoiceId> {
    let query = uri.query()?.as_bytes();
    form_urlencoded::parse(query).find(|(name, _)| name == PAID)?.1.parse().ok()
}

/// The query of an address without the paid invoice, with its question mark.
fn other_query(uri: &Uri) -> String {
    let is_other = |pair: &&str| !pair.starts_with(PAID);
    let pairs: Vec<_> = uri.query().unwrap_or_default().split('&').filter(is_other).collect();
    let query = pairs.join("&");
    if query.is_empty() { query } else { format!("?{query}") }
}

/// The paid invoice in the cookie of a browser.
fn paid_in_cookie(headers: &HeaderMap) -> Option<InvoiceId> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs =
        cookies.flat_map(|value| value.split(';')).filter_map(|it| it.trim().split_once('='));
    pairs.find(|(name, _)| *name == PAID)?.1.parse().ok()
}

impl Gate {
    /// Whether the invoice `id` is settled, and [opens](Self::opens) `path`.
    fn is_settled_for(&self, id: InvoiceId, path: &str) -> Result<bool, StoreError> {
        let is_settled = |record: &Record| self.shop.summary(record).status == Status::Settled;
        Ok(self.shop.get(id)?.is_some_and(|it| is_settled(&it) && self.opens(&it, path)))
    }

    /// Whether a paid invoice is for `path`, and is not too old.
    fn opens(&self, record: &Record, path: &str) -> bool {
        let is_for_path = record.metadata.get(PATH).and_then(Value::as_str) == Some(path);
        let paid_at = record.payments().map(|payment| payment.received_at).max();
        let now = self.shop.now().time;
        // A Lightning invoice cannot be paid after its end.
        let latest = record.invoice.terms.expires_at;
        let end = paid_at.unwrap_or(latest).saturating_add(self.config.open_for_s);
        is_for_path && now <= end
    }

    /// What a single request for `path` costs.
    async fn cost(&self, path: &str) -> Result<Cost, GateError> {
        let (price, rate) = self.shop.in_bitcoin(self.config.price).await?;
        let tolerance = if rate.is_some() { price.get() / 100 * RATE_TOLERANCE } else { 0 };
        let url = format!("{}{path}", self.config.public_url);
        Ok(Cost { url, price, least: price.minus(Msat::new(tolerance)) })
    }

    /// Answers a request that contains a payment.
    async fn answer_attached(&self, taken: Taken, request: Request) -> Result<Response, GateError> {
        let (receipt, undo) = match taken {
            Taken::Paid { receipt, undo } => (receipt, undo),
            Taken::Done(receipt) => return Ok((receipt, "Done.\n").into_response()),
            Taken::Refused(headers) => {
                let text = "This payment is not valid. The headers say how to pay.\n";
                return Ok((StatusCode::PAYMENT_REQUIRED, headers, text).into_response());
            }
        };
        let answer = self.forward(request).await;
        match answer {
            Ok(mut answer) if answer.status().as_u16() < 400 => {
                answer.headers_mut().extend(receipt);
                Ok(answer)
            }
            // The payer pays for no error of the service.
            failed => {
                undo();
                failed
            }
        }
    }

    /// Asks for a payment: with a page for people, and headers for programs.
    async fn ask(&self, uri: &Uri, headers: &HeaderMap) -> Result<Response, GateError> {
        let path = uri.path();
        let accept = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
        let is_browser = accept.is_some_and(|accept| accept.contains("text/html"));
        let mut offers = HeaderMap::new();
        if let Some(attached) = self.attached.as_ref().filter(|_| !is_browser) {
            offers = attached.ask(&self.cost(path).await?);
            if !self.shop.has_lightning() || !self.choices.allows() {
                let text = format!("This costs {}. Pay with a voucher.\n", self.config.price);
                return Ok((StatusCode::PAYMENT_REQUIRED, offers, text).into_response());
            }
        } else if !self.invoices.allows() {
            let text = "Too many visitors want to pay at once. Try again.";
            return Ok((StatusCode::TOO_MANY_REQUESTS, text).into_response());
        }
        let mut new = NewInvoice { is_public: true, ..NewInvoice::new(self.config.price) };
        new.metadata.insert(PATH.to_owned(), path.into());
        new.metadata.insert("orderId".to_owned(), path.into());
        if is_browser {
            let query = other_query(uri);
            let start = if query.is_empty() { "?".to_owned() } else { query + "&" };
            let back = format!("{}{path}{start}{PAID}={{InvoiceId}}", self.config.public_url);
            new.redirect_url = Some(back);
        }
        let root_key: [u8; 32] = rand::random();
        let options = InvoiceOptions { root_key: Some(root_key), ..InvoiceOptions::default() };
        let record = self.shop.create_with(new, options).await?;
        if is_browser {
            let page = self.shop.link(record.id);
            return Ok((StatusCode::SEE_OTHER, [(LOCATION, page)]).into_response());
        }
        // A program needs the Lightning invoice in this answer, also if there is a bitcoin address.
        let record = self.shop.add_request(record.id).await?.ok_or(GateError::NoLightning)?;
        let request = record.requests.last().ok_or(GateError::NoLightning)?;
        let challenge = l402::challenge(&root_key, request);
        let text = format!("This costs {}. Pay the Lightning invoice.\n", self.config.price);
        Ok((StatusCode::PAYMENT_REQUIRED, offers, [(WWW_AUTHENTICATE, challenge)], text)
            .into_response())
    }

    /// Sends a paid request to the service, without the proof of payment.
    async fn forward(&self, mut request: Request) -> Result<Response, GateError> {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let base = self.config.upstream.to_string();
        let uri = format!("{}{path}", base.trim_end_matches('/'));
        *request.uri_mut() = uri.parse().map_err(axum::http::Error::from)?;
        let headers = request.headers_mut();
        HOP_BY_HOP.iter().for_each(|name| drop(headers.remove(HeaderName::from_static(name))));
        if l402::credential(headers).is_some() {
            headers.remove(AUTHORIZATION);
        }
        let host = self.config.upstream.authority().map(|authority| authority.as_str());
        if let Some(host) = host.and_then(|host| HeaderValue::from_str(host).ok()) {
            headers.insert(HOST, host);
        }
        Ok(self.client.request(request).await?.map(Body::new))
    }
}
