//! A paywall: a reverse proxy that charges for an HTTP service.
//!
//! ```text
//! program ── GET /forecast ──▶ gate: 402, with a Lightning invoice (L402 and MPP)
//! program ── GET /forecast, with the proof of payment ──▶ gate ──▶ service
//!
//! browser ── GET /article ──▶ gate: the page of an invoice ── paid ──▶ /article, with a cookie
//! ```
//!
//! A payment buys one request, or a pass that opens all paths below a prefix for some time. The proof is a macaroon with the
//! preimage of the Lightning payment, which only the payer gets. Browsers have no preimage, so they show the identifier of
//! their paid invoice.
//!
//! If the gate takes [`AttachedPayments`] too, the same response offers both.
//!
//! The code calls the paywall the *gate*, and its upstream the *service*. An *attached* payment travels
//! in the request's headers (x402): a signed token transfer, or a payment channel's voucher. MPP is the
//! Machine Payments Protocol.

pub(crate) mod attached;
mod headers;
mod l402;
mod macaroon;
mod mpp;
mod pass;
mod paths;
mod price;
mod report;
mod sale;
mod service;
mod sold;
mod spool;
mod ticket;
mod upload;
mod usage;

use std::sync::{Arc, Once};

use axum::{
    Router,
    extract::{Request, State},
    http::{
        HeaderMap, HeaderValue, Method, StatusCode, Uri,
        header::{
            ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, LOCATION, ORIGIN, SET_COOKIE,
            WWW_AUTHENTICATE,
        },
    },
    response::{IntoResponse, Response},
};
use serde_json::Value;
use tokio::sync::OnceCell;
use warpline_money::{FinePrice, Status};

pub use self::paths::{Paths, PrefixError, Tariff};
use self::{
    l402::Proof,
    pass::{PAID, PATH, PREFIX, other_query},
    sale::SalePayment,
    service::{Service, ServiceError, UpstreamInfo},
    ticket::{PaidInvoice, Scheme},
};
use crate::{
    AttachedPayments, Authorisation, CreateError, Held, InvoiceId, NewInvoice, Record, Shop,
    Unpaid,
    options::{InvoiceOptions, Ticket},
    store::StoreError,
    web::limit::RateLimiter,
};

/// The maximum number of invoices in a second. Each request without a payment needs one.
const MAX_INVOICES_PER_S: u32 = 50;
/// The rate limit for Lightning invoices that are offered beside an attached payment. Above it, a
/// 402 offers only the latter. The limit is low, because x402 clients first send each request
/// unpaid.
const MAX_OPTIONAL_INVOICES_PER_S: u32 = 5;

const AMBIGUOUS: &str = "Servers read this path in different ways. Check its capitals, and write it without `..`, `//`, `%2F` or `;`.\n";

/// What a gate sells.
pub struct GateConfig {
    /// The usual price of a request. It can have fractions of a cent.
    pub price: FinePrice,
    /// The paths with another tariff.
    pub paths: Paths,
    /// How long a pass lasts, in seconds.
    pub open_for_s: u64,
    /// The URL of the service, which starts with `http://`.
    pub upstream: Uri,
    /// The URL at which payers reach the gate, without a slash at the end.
    pub public_url: String,
}

struct Gate {
    shop: Shop,
    attached: Option<Arc<dyn AttachedPayments>>,
    config: GateConfig,
    service: Service,
    invoices: RateLimiter,
    optional_invoices: RateLimiter,
    /// Ensures that the task that finishes interrupted sales is spawned only once.
    finisher: Once,
    pass_key: OnceCell<[u8; 32]>,
    bills: price::RecentBills,
}

/// The routes of a gate in front of a service.
pub fn routes(
    shop: Shop,
    config: GateConfig,
    attached: Option<Arc<dyn AttachedPayments>>,
) -> Router {
    for price in config.paths.prices().chain([config.price]) {
        for (name, decimals) in
            shop.issued().tokens_with_too_few_decimals(price).unwrap_or_default()
        {
            tracing::warn!(
                "{name:?} has only {decimals} decimals, so the gate rounds {price} up for it"
            );
        }
    }
    if let Some(attached) = &attached {
        shop.watch_paywall(attached);
    }
    let service = Service::new(&config.upstream.to_string(), &config.public_url);
    let gate = Arc::new(Gate {
        shop,
        attached,
        config,
        service,
        invoices: RateLimiter::new(MAX_INVOICES_PER_S),
        optional_invoices: RateLimiter::new(MAX_OPTIONAL_INVOICES_PER_S),
        finisher: Once::new(),
        pass_key: OnceCell::new(),
        bills: price::RecentBills::default(),
    });
    gate.start_finisher();
    Router::new().fallback(handle).with_state(gate)
}

/// Why a request is not answered.
#[derive(Debug, thiserror::Error)]
enum GateError {
    #[error(transparent)]
    Create(#[from] CreateError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error("payments are not possible at the moment")]
    NoOffer,
}

impl IntoResponse for GateError {
    fn into_response(self) -> Response {
        tracing::error!(error = %self, "a request to a priced service failed");
        let (status, text) = match self {
            Self::Service(_) => (
                StatusCode::BAD_GATEWAY,
                "The service has failed. Repeating the request costs no second payment.",
            ),
            _ => (StatusCode::SERVICE_UNAVAILABLE, "Payments are not possible now. Try again."),
        };
        (status, text).into_response()
    }
}

fn refuse(Unpaid { headers, text, can_repeat }: Unpaid) -> Response {
    let status =
        if can_repeat { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::PAYMENT_REQUIRED };
    (status, headers, text + "\n").into_response()
}

async fn handle(State(gate): State<Arc<Gate>>, request: Request) -> Response {
    let origin = request.headers().get(ORIGIN).cloned();
    let mut response = gate.handle(upload::linger(request)).await.into_response();
    match response.extensions().get::<UpstreamInfo>() {
        Some(_) => headers::adjust_upstream(response.headers_mut()),
        None => headers::adjust_own(response.headers_mut(), origin),
    }
    response
}

impl Gate {
    /// Spawns the task that finishes interrupted sales, once. If the routes are built outside a
    /// runtime, the first request spawns it.
    fn start_finisher(self: &Arc<Self>) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            self.finisher
                .call_once(|| drop(runtime.spawn(sold::finish_sales(Arc::downgrade(self)))));
        }
    }

    async fn handle(self: &Arc<Self>, mut request: Request) -> Result<Response, GateError> {
        self.start_finisher();
        if request.method() == Method::OPTIONS
            && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return Ok(self.service.preflight(request).await?);
        }
        let is_open = match self.config.paths.find(request.uri().path()) {
            Err(paths::Ambiguous) => {
                return Ok((StatusCode::BAD_REQUEST, AMBIGUOUS).into_response());
            }
            Ok(Some((Tariff::Free, _))) => true,
            Ok(Some((Tariff::Pass(_), scope))) => self.has_token(request.headers(), scope).await?,
            Ok(_) => false,
        };
        if !is_open {
            return self.take_payment(request).await;
        }
        // The service must not get a payment that it could spend.
        let headers = request.headers_mut();
        headers.remove("payment-signature");
        if mpp::take(headers).is_none() && l402::credential(headers).is_some() {
            headers.remove(AUTHORIZATION);
        }
        Ok(self.service.forward(request).await?)
    }

    async fn take_payment(self: &Arc<Self>, mut request: Request) -> Result<Response, GateError> {
        let uri = request.uri().clone();
        let path = uri.path();
        if let Some(id) = pass::paid_in_query(&uri)
            && self.settled_for(id, path)?.is_some()
        {
            // The browser returns from the checkout. Move the invoice into a cookie, to keep it out
            // of the history. The URL is absolute, because a path such as `//example.org` would be
            // an open redirect.
            let clean = format!("{}{path}{}", self.config.public_url, other_query(&uri));
            let cookie = self.invoice_cookie(&pass::cookie_value(request.headers(), id), path);
            return Ok(
                (StatusCode::SEE_OTHER, [(LOCATION, clean), (SET_COOKIE, cookie)]).into_response()
            );
        }
        if let Some(credential) = mpp::take(request.headers_mut()) {
            return self.handle_mpp(&credential, request).await;
        }
        let proof = l402::credential(request.headers())
            .map(|(token, preimage)| l402::check(&self.shop, token, preimage))
            .transpose()?;
        let paid = match &proof {
            Some(Proof::Paid(record)) => {
                let invoice = PaidInvoice { id: record.id, scheme: Scheme::L402 };
                self.grants_access(record, path).then_some((invoice, record.options.ticket))
            }
            Some(_) => None,
            None => self.paid_by_cookie(request.headers(), path)?,
        };
        if proof.is_some() {
            request.headers_mut().remove(AUTHORIZATION);
        }
        // Clients keep sending a spent ticket, which must not hide their new payment.
        let has_attached = |headers: &HeaderMap| {
            self.attached.as_ref().is_some_and(|attached| attached.identify(headers).is_some())
        };
        match paid {
            Some((invoice, None)) => {
                request.headers_mut().remove("payment-signature");
                let response = self.service.forward(request).await?;
                return self.complete(&invoice, path, response).await;
            }
            Some((invoice, Some(_))) if !has_attached(request.headers()) => {
                return self.sell_for_invoice(invoice, request).await;
            }
            _ => {}
        }
        let mut offers = None;
        if let Some(attached) = &self.attached {
            if let Some(authorisation) = attached.identify(request.headers()) {
                return Ok(self.sell(SalePayment::Attached(authorisation), None, request).await);
            }
            let bill = self.bill(&uri).await?;
            match attached.hold(request.headers_mut(), &bill).await {
                Some(Held::Paid(hold)) => {
                    return Ok(self
                        .sell(SalePayment::Attached(Authorisation::Voucher), Some(hold), request)
                        .await);
                }
                Some(Held::Done(receipt)) => return Ok((receipt, "Done.\n").into_response()),
                Some(Held::Refused(unpaid)) => return Ok(refuse(unpaid)),
                None => offers = attached.offer(&bill),
            }
        }
        match proof {
            Some(Proof::Wrong(reason)) => {
                Ok(self.reject_credential(path, false, StatusCode::UNAUTHORIZED, reason).await)
            }
            _ => self.payment_required(&uri, request.headers(), offers).await,
        }
    }

    /// The invoice `id`, if it is settled and grants access to `path`.
    fn settled_for(&self, id: InvoiceId, path: &str) -> Result<Option<Record>, StoreError> {
        Ok(self.shop.get(id)?.filter(|record| {
            self.shop.summary(record).status == Status::Settled && self.grants_access(record, path)
        }))
    }

    /// The first invoice in the cookies that has paid for `path`, with its ticket.
    fn paid_by_cookie(
        &self,
        headers: &HeaderMap,
        path: &str,
    ) -> Result<Option<(PaidInvoice, Option<Ticket>)>, StoreError> {
        for (id, cookie) in pass::paid_in_cookies(headers) {
            if let Some(record) = self.settled_for(id, path)? {
                let scheme = Scheme::Checkout { cookie: cookie.to_owned() };
                return Ok(Some((PaidInvoice { id, scheme }, record.options.ticket)));
            }
        }
        Ok(None)
    }

    /// Extends an invoice's access to the path to which the service redirects, and returns that
    /// path.
    fn grant_redirect(
        &self,
        id: InvoiceId,
        from: &str,
        response: &Response,
    ) -> impl Future<Output = Result<Option<String>, StoreError>> {
        let target = response
            .extensions()
            .get::<UpstreamInfo>()
            .and_then(|it| it.redirect.as_ref()?.split(['?', '#']).next())
            .filter(|to| self.config.paths.covers_redirect(from, to));
        let step = target.map(|to| (from.to_owned(), to.to_owned()));
        async move {
            let Some((from, to)) = step.clone() else { return Ok(None) };
            let record = self
                .shop
                .ledger()
                .update(id, move |it| pass::grant_redirect(it, &from, &to))
                .await?;
            Ok(step
                .map(|(_, to)| to)
                .filter(|to| record.is_some_and(|it| self.grants_access(&it, to))))
        }
    }

    async fn handle_mpp(
        self: &Arc<Self>,
        credential: &Value,
        request: Request,
    ) -> Result<Response, GateError> {
        let path = request.uri().path().to_owned();
        let Some((record, receipt)) = mpp::check(&self.shop, &self.config.public_url, credential)?
        else {
            return Ok(self.refuse_mpp(&path).await);
        };
        let invoice = PaidInvoice { id: record.id, scheme: Scheme::Mpp { receipt } };
        self.sell_for_invoice(invoice, request).await
    }

    async fn refuse_mpp(&self, path: &str) -> Response {
        let reason = "This credential was used before, or pays no open challenge for this path.";
        self.reject_credential(path, true, StatusCode::PAYMENT_REQUIRED, reason).await
    }

    /// Asks for a payment: with a page for people, and headers for programs.
    async fn payment_required(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        offers: Option<HeaderMap>,
    ) -> Result<Response, GateError> {
        let (path, is_browser) = (uri.path(), headers::is_navigation(headers));
        let wants_mpp = headers
            .get("accept-payment")
            .and_then(|it| it.to_str().ok())
            .is_some_and(|it| it.contains("lightning"));
        let text = format!("This costs {}. The headers say how to pay.\n", self.price(path));
        if let Some(offers) = offers.clone().filter(|_| !is_browser) {
            let limit = if wants_mpp { &self.invoices } else { &self.optional_invoices };
            let challenges = match self.shop.has_lightning() && limit.allows() {
                true => self.challenges(path, wants_mpp).await.ok(),
                false => None,
            };
            return Ok((StatusCode::PAYMENT_REQUIRED, offers, challenges, text).into_response());
        }
        if !self.invoices.allows() {
            return Ok((
                StatusCode::TOO_MANY_REQUESTS,
                "Too many visitors want to pay at once. Try again.",
            )
                .into_response());
        }
        if !is_browser {
            return Ok((
                StatusCode::PAYMENT_REQUIRED,
                self.challenges(path, wants_mpp).await?,
                text,
            )
                .into_response());
        }
        let query = other_query(uri);
        let start = if query.is_empty() { "?".to_owned() } else { query + "&" };
        let back = format!("{}{path}{start}{PAID}={{InvoiceId}}", self.config.public_url);
        let invoice = self.invoice(path, Some(back)).await;
        Ok((
            offers,
            invoice.map(|(id, _)| (StatusCode::SEE_OTHER, [(LOCATION, self.shop.link(id))])),
        )
            .into_response())
    }

    /// Refuses a credential. With a new challenge, the client can start again.
    async fn reject_credential(
        &self,
        path: &str,
        wants_mpp: bool,
        status: StatusCode,
        reason: &str,
    ) -> Response {
        let challenges =
            if self.invoices.allows() { self.challenges(path, wants_mpp).await.ok() } else { None };
        let bare = || HeaderMap::from_iter([(WWW_AUTHENTICATE, HeaderValue::from_static("L402"))]);
        (status, challenges.unwrap_or_else(bare), format!("{reason}\n")).into_response()
    }

    /// The `WWW-Authenticate` challenges of L402 and MPP for one new Lightning invoice. Many
    /// clients read only the first, so `wants_mpp` puts that of MPP first.
    async fn challenges(&self, path: &str, wants_mpp: bool) -> Result<HeaderMap, GateError> {
        if !self.shop.has_lightning() {
            return Err(GateError::NoOffer);
        }
        let (id, root_key) = self.invoice(path, None).await?;
        let record = self.shop.add_request(id).await?.ok_or(GateError::NoOffer)?;
        let request = record.requests.last().ok_or(GateError::NoOffer)?;
        let mpp = mpp::Challenge::of(&self.shop, &self.config.public_url, &record, request);
        let mut all = [Some(l402::challenge(&root_key, request)), mpp.map(mpp::Challenge::header)];
        if wants_mpp {
            all.reverse();
        }
        Ok(all.into_iter().filter_map(|it| Some((WWW_AUTHENTICATE, it?.parse().ok()?))).collect())
    }

    /// Makes an invoice for a path, with the root key of its macaroons.
    async fn invoice(
        &self,
        path: &str,
        redirect_url: Option<String>,
    ) -> Result<(InvoiceId, [u8; 32]), GateError> {
        let mut new = NewInvoice {
            is_public: true,
            redirect_url,
            ..NewInvoice::new(self.invoice_price(path).await?)
        };
        new.metadata.insert(PATH.to_owned(), path.into());
        let scope = self.config.paths.pass_scope(path);
        new.metadata.extend(scope.map(|it| (PREFIX.to_owned(), it.into())));
        new.metadata.insert("orderId".to_owned(), path.into());
        let root_key: [u8; 32] = rand::random();
        let ticket = scope.is_none().then_some(Ticket::Unspent);
        new.options =
            InvoiceOptions { root_key: Some(root_key), ticket, ..InvoiceOptions::default() };
        Ok((self.shop.create(new).await?.id, root_key))
    }
}
