//! The paths to which a paid invoice grants access, and the cookie that carries the invoice.

use axum::http::{HeaderMap, Uri, header::COOKIE};
use serde_json::Value;

use super::service::MAX_REDIRECTS;
use crate::{InvoiceId, Record};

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

/// The invoices in the request's cookies, which include those of parent paths.
pub(super) fn paid_in_cookies(headers: &HeaderMap) -> Vec<InvoiceId> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let pairs =
        cookies.flat_map(|value| value.split(';')).filter_map(|it| it.trim().split_once('='));
    pairs.filter(|(name, _)| *name == PAID).filter_map(|(_, id)| id.parse().ok()).take(16).collect()
}

pub(super) fn cookie(id: InvoiceId, public_path: &str) -> String {
    let scope = if public_path.contains(';') { "/" } else { public_path };
    format!("{PAID}={id}; Path={scope}; HttpOnly; SameSite=Lax")
}

fn paths(record: &Record) -> Vec<&str> {
    let later = record.metadata.get(REDIRECTS).and_then(Value::as_array).into_iter().flatten();
    record.metadata.get(PATH).into_iter().chain(later).filter_map(Value::as_str).collect()
}

/// Whether a paid invoice is for `path`, and is not too old. Times are in seconds.
pub(super) fn grants_access(record: &Record, path: &str, open_for_s: u64, now: u64) -> bool {
    let paid_at = record.payments().map(|payment| payment.received_at).max();
    // A payer can show the preimage before the shop has recorded the payment. The access then
    // counts from the invoice's expiry, which is the latest possible time of payment.
    let end = paid_at.unwrap_or(record.invoice.terms.expires_at).saturating_add(open_for_s);
    paths(record).contains(&path) && now <= end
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
