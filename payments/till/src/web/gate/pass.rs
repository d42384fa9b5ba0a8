//! The paths to which a payment grants access, and the cookies that prove it.
//!
//! A paid invoice is a [ticket](super::ticket) for its path, or opens the prefix of a [pass](super::Tariff::Pass). A payment in a
//! request's headers has no invoice. For a pass, its buyer gets a *token*: a macaroon whose
//! identifier has the end of the pass and its prefix.

use axum::http::{HeaderMap, HeaderValue, Uri, header::SET_COOKIE};
use redb::{ReadableTable as _, TableDefinition};
use serde_json::Value;

use super::{Gate, GateError, macaroon::Macaroon, service::MAX_REDIRECTS};
use crate::{InvoiceId, Record, store::StoreError};

/// The root key of all tokens.
const KEY: TableDefinition<'_, (), [u8; 32]> = TableDefinition::new("key of passes");
/// The name of the cookie with a token.
const TOKEN: &str = "till-pass";
/// The field of an invoice's metadata that contains the prefix of its pass.
pub(super) const PREFIX: &str = "gatePrefix";
/// The name of the cookie and of the query parameter with a paid invoice.
pub(super) const PAID: &str = "till-invoice";
/// The field of an invoice's metadata that contains the bought path.
pub(super) const PATH: &str = "gatePath";
/// The metadata field with the chain of paths to which the upstream service has redirected from the
/// bought path.
const REDIRECTS: &str = "gateRedirects";

/// The paid invoice in the URL, with which the page of the invoice sends the browser back.
pub(super) fn paid_in_query(uri: &Uri) -> Option<InvoiceId> {
    let query = uri.query()?.as_bytes();
    form_urlencoded::parse(query).find(|(name, _)| name == PAID)?.1.parse().ok()
}

/// The query of a URL without the paid invoice, including the `?`.
pub(super) fn other_query(uri: &Uri) -> String {
    let is_other =
        |pair: &&str| form_urlencoded::parse(pair.as_bytes()).all(|(name, _)| name != PAID);
    let pairs: Vec<_> = uri.query().unwrap_or_default().split('&').filter(is_other).collect();
    let query = pairs.join("&");
    if query.is_empty() { query } else { format!("?{query}") }
}

/// The values of the cookies `name`, which include those of parent paths.
fn cookies<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    crate::web::cookies(headers, name).take(16)
}

/// The invoices in the cookies, each with the whole value of its cookie.
pub(super) fn paid_in_cookies(headers: &HeaderMap) -> impl Iterator<Item = (InvoiceId, &str)> {
    cookies(headers, PAID).filter_map(|value| Some((value.split('.').next()?.parse().ok()?, value)))
}

/// The value of the cookie for a browser that returns from the checkout. The shop's staff know the
/// invoice too, so a random part keeps the stored answer from them. A browser that returns twice
/// keeps its value, and with it that answer.
pub(super) fn cookie_value(headers: &HeaderMap, id: InvoiceId) -> String {
    match paid_in_cookies(headers).find(|(paid, _)| *paid == id) {
        Some((_, value)) => value.to_owned(),
        None => format!("{id}.{:032x}", rand::random::<u128>()),
    }
}

/// Copies the header that sets the token, if `from` has one.
pub(super) fn copy_token(from: &HeaderMap, to: &mut HeaderMap) {
    let is_token = |it: &&HeaderValue| it.as_bytes().starts_with(TOKEN.as_bytes());
    for cookie in from.get_all(SET_COOKIE).iter().filter(is_token) {
        to.append(SET_COOKIE, cookie.clone());
    }
}

impl Gate {
    fn cookie(&self, name: &str, value: &str, path: &str) -> String {
        let path = self.service.public_path(self.config.paths.pass_scope(path).unwrap_or(path));
        let scope = if path.contains(';') { "/" } else { &path };
        format!("{name}={value}; Path={scope}; HttpOnly; SameSite=Lax")
    }

    /// The value of `Set-Cookie` for the [`cookie_value`] of an invoice that has paid for `path`.
    pub(super) fn invoice_cookie(&self, value: &str, path: &str) -> String {
        self.cookie(PAID, value, path)
    }

    /// The value of `Set-Cookie` for a pass that starts now.
    pub(super) async fn token_for(&self, scope: &str) -> Result<HeaderValue, GateError> {
        let seconds = self.config.open_for_s;
        let end = self.shop.now().time.saturating_add(seconds);
        let identifier = [&end.to_be_bytes(), scope.as_bytes()].concat();
        let token = Macaroon::new(self.pass_key().await?, identifier, Vec::new()).encode();
        let cookie = format!("{}; Max-Age={seconds}", self.cookie(TOKEN, &token, scope));
        cookie.try_into().map_err(|_| GateError::NoOffer)
    }

    /// Whether the request has a valid token for the prefix `scope`.
    pub(super) async fn has_token(
        &self,
        headers: &HeaderMap,
        scope: &str,
    ) -> Result<bool, StoreError> {
        let (key, now) = (self.pass_key().await?, self.shop.now().time);
        Ok(cookies(headers, TOKEN).filter_map(Macaroon::decode).any(|token| {
            let terms = token.identifier.split_first_chunk();
            terms.is_some_and(|(end, it)| it == scope.as_bytes() && now <= u64::from_be_bytes(*end))
                && token.caveats.is_empty()
                && token.is_signed_by(key)
        }))
    }

    async fn pass_key(&self) -> Result<&[u8; 32], StoreError> {
        let load = || {
            self.shop.store().write(|transaction| {
                let mut table = transaction.open_table(KEY)?;
                let key = table.get(())?.map_or_else(rand::random, |it| it.value());
                table.insert((), key)?;
                Ok(key)
            })
        };
        self.pass_key.get_or_try_init(load).await
    }

    /// Whether a paid invoice is for `path`, and is not too old. Only the sale checks whether a
    /// ticket is spent, because it holds the lock.
    pub(super) fn grants_access(&self, record: &Record, path: &str) -> bool {
        if record.options.ticket.is_some() {
            return paths(record).contains(&path);
        }
        let paid_at = record.invoice.payments.iter().map(|payment| payment.received_at).max();
        // A payer can show the preimage before the shop has recorded the payment. The access then
        // counts from the invoice's expiry, which is the latest possible time of payment.
        let start = paid_at.unwrap_or(record.invoice.terms.expires_at);
        let has_prefix = |scope: &str| record.metadata.get(PREFIX).is_some_and(|it| it == scope);
        (paths(record).contains(&path)
            || self.config.paths.pass_scope(path).is_some_and(has_prefix))
            && self.shop.now().time <= start.saturating_add(self.config.open_for_s)
    }
}

fn paths(record: &Record) -> Vec<&str> {
    let later = record.metadata.get(REDIRECTS).and_then(Value::as_array).into_iter().flatten();
    record.metadata.get(PATH).into_iter().chain(later).filter_map(Value::as_str).collect()
}

/// Whether the service has redirected the buyer of an invoice away from `path`.
pub(super) fn has_redirected(record: &Record, path: &str) -> bool {
    paths(record).split_last().is_some_and(|(_, earlier)| earlier.contains(&path))
}

/// Grants access to `to` as well. Each path gets one redirect target, or an open redirect would
/// unlock all paths.
pub(super) fn grant_redirect(record: &mut Record, from: &str, to: &str) {
    let paths = paths(record);
    if paths.last() == Some(&from) && paths.len() <= MAX_REDIRECTS && !paths.contains(&to) {
        let later = [&paths[1..], &[to]].concat().into();
        record.metadata.insert(REDIRECTS.to_owned(), later);
    }
}
