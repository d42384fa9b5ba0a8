//! Puts a price on an HTTP service.
//!
//! ```text
//! program ── GET /forecast ──▶ gate: 402, with a Lightning invoice (L402 and MPP)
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
mod headers;
mod l402;
mod macaroon;
mod mpp;
mod pass;
mod service;

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Request, State},
    http::{
        HeaderMap, HeaderValue, Method, StatusCode, Uri,
        header::{
            ACCEPT, ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, LOCATION, ORIGIN, SET_COOKIE,
            WWW_AUTHENTICATE,
        },
    },
    response::{AppendHeaders, IntoResponse, Response},
};
use serde_json::Value;
use warpline_money::{Msat, Price, Status, Unit};

use self::{
    l402::Proof,
    pass::{PAID, PATH, other_query},
    service::{Served, Service, ServiceError},
};
use crate::{
    AttachedPayments, Bill, Cost, CreateError, Held, Hold, InvoiceId, NewInvoice, Record, Shop,
    Unpaid, options::InvoiceOptions, sponsor::Sponsor, store::StoreError, web::limit::Limit,
};

/// The most invoices in a second. Each request without a payment needs one.
const MAX_INVOICES_PER_S: u32 = 50;
/// The most answers in a second that offer an invoice beside an attached payment. Others offer only
/// the latter, because its clients first send each request without a payment.
const MAX_CHOICES_PER_S: u32 = 5;
/// How much a rate can change in a payer's disfavour between the question and the payment, in percent.
const RATE_TOLERANCE: u64 = 2;
/// The query parameter with the token whose offers come first. Clients ask for a refund by the first offer.
const ASSET: &str = "till-asset";
/// How long a request waits for a rate, if issued money can pay without one.
const PATIENCE: Duration = Duration::from_secs(1);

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
    service: Service,
    invoices: Limit,
    choices: Limit,
}

/// The routes of a gate in front of a service.
pub fn routes(
    shop: Shop,
    config: GateConfig,
    attached: Option<Arc<dyn AttachedPayments>>,
) -> Router {
    let service = Service::new(&config.upstream.to_string(), &config.public_url);
    Router::new().fallback(answer).with_state(Arc::new(Gate {
        shop,
        attached,
        config,
        service,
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

async fn answer(State(gate): State<Arc<Gate>>, request: Request) -> Response {
    let origin = request.headers().get(ORIGIN).cloned();
    let mut answer = gate.answer(request).await.into_response();
    match answer.extensions().get::<Served>() {
        Some(_) => headers::of_service(answer.headers_mut()),
        None => headers::of_gate(answer.headers_mut(), origin),
    }
    answer
}

impl Gate {
    async fn answer(&self, mut request: Request) -> Result<Response, GateError> {
        let uri = request.uri().clone();
        let path = uri.path();
        if request.method() == Method::OPTIONS
            && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return Ok(self.service.preflight(request).await?);
        }
        if let Some(id) = self.settled_for(pass::paid_in_query(&uri), path)? {
            // The browser comes from the page of its invoice. The address should not stay in its history.
            // It is complete, because a path such as `//example.org` alone would lead to another server.
            let clean = format!("{}{path}{}", self.config.public_url, other_query(&uri));
            let cookie = pass::cookie(id, &self.service.public_path(path));
            return Ok(
                (StatusCode::SEE_OTHER, [(LOCATION, clean), (SET_COOKIE, cookie)]).into_response()
            );
        }
        if let Some(credential) = mpp::take(request.headers_mut()) {
            return self.answer_mpp(&credential, request).await;
        }
        let proof = l402::credential(request.headers())
            .map(|(token, preimage)| l402::check(&self.shop, token, preimage))
            .transpose()?;
        let paid = match &proof {
            Some(Proof::Paid(record)) => self.opens(record, path).then_some(record.id),
            Some(_) => None,
            None => self.settled_for(pass::paid_in_cookies(request.headers()), path)?,
        };
        if proof.is_some() {
            request.headers_mut().remove(AUTHORIZATION);
        }
        if let Some(id) = paid {
            let answer = self.service.forward(request).await?;
            let next = self.follow(id, path, &answer).await?.filter(|_| proof.is_none());
            return Ok((
                AppendHeaders(
                    next.map(|it| (SET_COOKIE, pass::cookie(id, &self.service.public_path(&it)))),
                ),
                answer,
            )
                .into_response());
        }
        let mut offers = None;
        if let Some(attached) = &self.attached {
            let bill = self.bill(&uri, attached.takes_bitcoin()).await?;
            match attached.hold(request.headers_mut(), &bill).await {
                Some(Held::Paid(hold)) => return Ok(self.sell(hold, request).await),
                Some(Held::Done(receipt)) => return Ok((receipt, "Done.\n").into_response()),
                Some(Held::Refused(unpaid)) => return Ok(refuse(unpaid)),
                None => offers = attached.offer(&bill),
            }
        }
        match proof {
            Some(Proof::Wrong(reason)) => {
                Ok(self.ask_again(path, false, StatusCode::UNAUTHORIZED, reason).await)
            }
            _ => self.ask(&uri, request.headers(), offers).await,
        }
    }

    /// The first of these invoices that is settled, and [opens](Self::opens) `path`.
    fn settled_for(
        &self,
        ids: impl IntoIterator<Item = InvoiceId>,
        path: &str,
    ) -> Result<Option<InvoiceId>, StoreError> {
        for id in ids {
            if self.shop.get(id)?.is_some_and(|it| {
                self.shop.summary(&it).status == Status::Settled && self.opens(&it, path)
            }) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    fn opens(&self, record: &Record, path: &str) -> bool {
        pass::opens(record, path, self.config.open_for_s, self.shop.now().time)
    }

    /// Lets an invoice open the path to which the service redirects, and returns that path.
    fn follow(
        &self,
        id: InvoiceId,
        from: &str,
        answer: &Response,
    ) -> impl Future<Output = Result<Option<String>, StoreError>> {
        let target = answer
            .extensions()
            .get::<Served>()
            .and_then(|it| it.redirect.as_ref()?.split(['?', '#']).next());
        let step = target.map(|to| (from.to_owned(), to.to_owned()));
        async move {
            let Some((from, to)) = step.clone() else { return Ok(None) };
            let record =
                self.shop.ledger().update(id, move |it| pass::follow(it, &from, &to)).await?;
            Ok(step.map(|(_, to)| to).filter(|to| record.is_some_and(|it| self.opens(&it, to))))
        }
    }

    /// What a single request costs. A missing rate removes only the prices that need it.
    async fn bill(&self, uri: &Uri, takes_bitcoin: bool) -> Result<Bill, StoreError> {
        let (shop, price) = (self.shop.clone(), self.config.price);
        let url = format!("{}{}", self.config.public_url, uri.path());
        let is_own =
            self.shop.config().issued.iter().any(|it| price.unit() == Unit::Currency(it.currency));
        let convert = async move { shop.in_bitcoin(price).await.ok() };
        let bitcoin = match (is_own, takes_bitcoin) {
            (false, _) => convert.await,
            // In a task of its own, a late failure still reaches the health.
            (true, true) => tokio::time::timeout(PATIENCE, tokio::spawn(convert))
                .await
                .ok()
                .and_then(|it| it.ok()?),
            (true, false) => None,
        };
        let issued = match self.shop.sponsor().is_some_and(Sponsor::has_budget) {
            true => {
                self.shop.issued().costs(price, bitcoin.map(|(it, _)| it), RATE_TOLERANCE).await?
            }
            false => Vec::new(),
        };
        let bitcoin = bitcoin.filter(|_| takes_bitcoin).map(|(price, rate)| {
            let tolerance = if rate.is_some() { price.get() / 100 * RATE_TOLERANCE } else { 0 };
            Cost { url: url.clone(), price, least: price.minus(Msat::new(tolerance)) }
        });
        let first = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes())
            .find(|(name, _)| name == ASSET);
        Ok(Bill { url, bitcoin, issued, first: first.and_then(|(_, it)| it.parse().ok()) })
    }

    /// The answer leaves only after the payment is settled. A free one has a receipt too, which tells of a deposit.
    async fn sell(&self, hold: Hold, request: Request) -> Response {
        let sold = self.service.sell(request, hold.token, hold.ceiling).await;
        let (answer, used) =
            sold.unwrap_or_else(|error| (GateError::from(error).into_response(), 0));
        (hold.settle)(used).await.map_or_else(refuse, |receipt| (receipt, answer).into_response())
    }

    async fn answer_mpp(
        &self,
        credential: &Value,
        request: Request,
    ) -> Result<Response, GateError> {
        let path = request.uri().path().to_owned();
        let again = |reason| self.ask_again(&path, true, StatusCode::PAYMENT_REQUIRED, reason);
        let paid = mpp::check(&self.shop, &self.config.public_url, credential)?;
        let Some((record, receipt)) = paid.filter(|(it, _)| self.opens(it, &path)) else {
            return Ok(again("This credential pays no open challenge for this path.").await);
        };
        if !mpp::set_used(&self.shop, record.id, true).await? {
            return Ok(again("This credential was used before.").await);
        }
        let sold = self.service.sell(request, None, u64::MAX.into()).await;
        if let Ok((answer, 1..)) = sold {
            return Ok((receipt, answer).into_response());
        }
        mpp::set_used(&self.shop, record.id, false).await?;
        let (answer, _) = sold?;
        self.follow(record.id, &path, &answer).await?;
        Ok(answer)
    }

    /// Asks for a payment: with a page for people, and headers for programs.
    async fn ask(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        offers: Option<HeaderMap>,
    ) -> Result<Response, GateError> {
        let names = |header: &str, word| {
            headers.get(header).and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains(word))
        };
        let (path, is_browser, wants_mpp) =
            (uri.path(), names(ACCEPT.as_str(), "text/html"), names("accept-payment", "lightning"));
        let text = format!("This costs {}. The headers say how to pay.\n", self.config.price);
        if let Some(offers) = offers.filter(|_| !is_browser) {
            let limit = if wants_mpp { &self.invoices } else { &self.choices };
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
        let (id, _) = self.invoice(path, Some(back)).await?;
        Ok((StatusCode::SEE_OTHER, [(LOCATION, self.shop.link(id))]).into_response())
    }

    /// Refuses a credential. With a new challenge, the client can start again.
    async fn ask_again(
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

    /// One Lightning invoice in both protocols. Many clients read only the first challenge.
    async fn challenges(&self, path: &str, wants_mpp: bool) -> Result<HeaderMap, GateError> {
        if !self.shop.has_lightning() {
            return Err(GateError::NoOffer);
        }
        let (id, root_key) = self.invoice(path, None).await?;
        let record = self.shop.add_request(id).await?.ok_or(GateError::NoOffer)?;
        let request = record.requests.last().ok_or(GateError::NoOffer)?;
        let mpp = mpp::Challenge::of(&self.shop, &self.config.public_url, &record, request);
        let mut all = [Some(l402::challenge(&root_key, request)), mpp.map(mpp::Challenge::header)];
        all.rotate_left(wants_mpp.into());
        Ok(all.into_iter().filter_map(|it| Some((WWW_AUTHENTICATE, it?.parse().ok()?))).collect())
    }

    /// Makes an invoice for a path, with the root key of its macaroons.
    async fn invoice(
        &self,
        path: &str,
        redirect_url: Option<String>,
    ) -> Result<(InvoiceId, [u8; 32]), GateError> {
        let mut new =
            NewInvoice { is_public: true, redirect_url, ..NewInvoice::new(self.config.price) };
        new.metadata.insert(PATH.to_owned(), path.into());
        new.metadata.insert("orderId".to_owned(), path.into());
        let root_key: [u8; 32] = rand::random();
        let options = InvoiceOptions { root_key: Some(root_key), ..InvoiceOptions::default() };
        Ok((self.shop.create_with(new, options).await?.id, root_key))
    }
}
