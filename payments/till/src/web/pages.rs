//! The pages for payers.
//!
//! They make invoices, show them, and wait for payments. They work without scripts and load nothing
//! from other servers.

mod checkout;
mod context;
mod frame;
mod language;
mod lnurl;
mod methods;
mod numbers;
mod order;
mod problems;
pub(in crate::web) mod qr;
mod receipt;
mod refund;
pub(crate) mod remit;
mod sale;
mod signed;
mod top_up;

use std::{str::FromStr, sync::Arc};

use axum::{
    Extension, Router,
    extract::{DefaultBodyLimit, Path, State},
    http::{HeaderName, StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};

use self::context::PageContext;
pub(crate) use self::language::languages;
use crate::{
    Shop,
    store::StoreError,
    web::{limit::RateLimiter, live::Streams},
};

/// The longest form. It bounds memory, because the refund page turns each submitted field into a
/// JSON value.
const MAX_FORM_BYTES: usize = 64 << 10;

/// The rate limit for new invoices, for all anonymous clients together.
const MAX_SALES_PER_S: u32 = 10;

/// The Content-Security-Policy. [`finish`] appends the value of `frame-ancestors`.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; \
                      img-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors";

#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) shop: Shop,
    streams: Streams,
    /// Limits the invoices of anonymous clients.
    pub(crate) public: Arc<RateLimiter>,
}

/// The routes of the public pages. If the shop's `public_url` has a path, they answer with and without it, because
/// only some reverse proxies remove it.
pub fn routes(shop: Shop) -> Router {
    let icon = ([(header::CONTENT_TYPE, "image/svg+xml")], include_str!("icon.svg"));
    let style = ([(header::CONTENT_TYPE, "text/css")], include_str!("pages/style.css"));
    let script = (
        [(header::CONTENT_TYPE, "text/javascript")],
        concat!(
            include_str!("live.js"),
            include_str!("pages/script.js"),
            include_str!("pages/sign.js")
        ),
    );
    let mut routes = Router::new()
        .route("/pay", get(sale::form).post(sale::sell))
        .route(&lnurl::pay_path("{name}"), get(lnurl::pay))
        .route("/refund/{refund}", get(refund::show).post(refund::take))
        .route("/refund/{refund}/wallet", get(lnurl::withdraw))
        .route("/refund/{refund}/changes", get(refund::changes))
        .route("/remit", get(remit::form).post(remit::quote))
        .route("/remit/{quote}", get(remit::show).post(remit::take))
        .route("/remit/{quote}/changes", get(remit::changes))
        .route("/i/{invoice}", get(checkout::show).post(top_up::choose))
        .route("/i/{invoice}/receipt", get(receipt::show))
        .route(
            "/i/{invoice}/request",
            get(checkout::request).post(signed::take).options(signed::preflight),
        )
        .route("/i/{invoice}/{method}", get(checkout::with_method))
        .route("/link/{link}", get(sale::by_link).post(sale::by_link))
        .route("/invoice", get(checkout::by_query))
        .route("/i/{invoice}/changes", get(changes))
        .route(super::modal::PATH, get(super::modal::script))
        .route("/icon.svg", get(move || async move { icon }))
        .route("/style.css", get(move || async move { style }))
        .route("/script.js", get(move || async move { script }));
    if !shop.base_path().is_empty() {
        routes = routes.clone().nest(shop.base_path(), routes);
    }
    let pages = Pages {
        shop,
        streams: Streams::within(crate::Connections::of_this_process().pages),
        public: Arc::new(RateLimiter::new(MAX_SALES_PER_S)),
    };
    routes
        .fallback(|| async { PageError::NotFound })
        .layer(DefaultBodyLimit::max(MAX_FORM_BYTES))
        .layer(axum::middleware::map_response_with_state(pages.clone(), finish))
        .with_state(pages)
}

/// A response extension with the translation key of an error. The middleware `finish` renders the
/// page, because that needs the shop's address and the visitor's language.
#[derive(Clone, Copy)]
struct Message(&'static str);

/// Marks the only page that other sites may frame: an invoice in the modal checkout. It cannot move money.
#[derive(Clone, Copy)]
struct Frameable;

/// Writes the page of an error, and adds the headers that protect payers.
async fn finish(context: PageContext, mut response: Response) -> Response {
    const HEADERS: [(HeaderName, &str); 4] = [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
        (header::VARY, "Accept-Language"),
    ];
    let status = response.status();
    // axum refuses unreadable and oversized forms with an English sentence.
    let refusal = matches!(status.as_u16(), 400 | 413 | 415).then_some(Message("error.request"));
    if let Some(Message(key)) = response.extensions().get().copied().or(refusal) {
        response = frame::error(&context, status, key);
    }
    let ancestors = if response.extensions().get::<Frameable>().is_some() { "*" } else { "'none'" };
    let policy = [(header::CONTENT_SECURITY_POLICY, format!("{POLICY} {ancestors}"))];
    (policy, HEADERS, response).into_response()
}

/// Why a page cannot be shown.
enum PageError {
    NotFound,
    Store(StoreError),
}

impl From<StoreError> for PageError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        let (status, key) = match self {
            Self::NotFound => (StatusCode::NOT_FOUND, "error.missing"),
            Self::Store(error) => {
                tracing::error!(%error, "cannot show a page");
                (StatusCode::INTERNAL_SERVER_ERROR, "error.shop")
            }
        };
        (status, Extension(Message(key))).into_response()
    }
}

/// The value of a field in a form or a query.
pub(crate) fn field(form: &[u8], name: &str) -> Option<String> {
    form_urlencoded::parse(form).find(|(it, _)| it == name).map(|(_, value)| value.into_owned())
}

fn id<T: FromStr>(text: &str) -> Result<T, PageError> {
    text.parse().map_err(|_| PageError::NotFound)
}

/// Sends an event for each change of an invoice.
async fn changes(
    State(pages): State<Pages>,
    Path(invoice): Path<String>,
) -> Result<Response, PageError> {
    let id = id(&invoice)?;
    pages.shop.get(id)?.ok_or(PageError::NotFound)?;
    Ok(pages.events(id.0))
}

impl Pages {
    fn events(self, subject: u128) -> Response {
        self.streams.open(&self.shop, subject)
    }
}
