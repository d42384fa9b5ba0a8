//! The paywall's handling of cache, CORS and hop-by-hop headers.

use axum::http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{
        ACCEPT, ACCEPT_ENCODING, ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS,
        ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, CACHE_CONTROL, CONNECTION,
        CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, LAST_MODIFIED, TRAILER, VARY,
    },
};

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

/// In caching proxies, these headers override `Cache-Control`. So do those that end in
/// `-Cache-Control` (RFC 9213).
const PROXY_CACHE_HEADERS: [&str; 3] = ["x-accel-expires", "surrogate-control", "edge-control"];
/// The request headers that CORS must allow for a payment. `access-control-expose-headers` is a
/// response header, but the x402 client for JavaScript sends it in requests.
const PAYMENT_REQUEST_HEADERS: &str =
    "payment-signature, authorization, accept-payment, access-control-expose-headers";
const PAYMENT_RESPONSE_HEADERS: &str =
    "payment-required, payment-response, payment-receipt, www-authenticate";

/// The media types that services use only for streams.
const STREAM_TYPES: [&str; 6] = [
    EVENTS_TYPE,
    "application/x-ndjson",
    "application/ndjson",
    "application/jsonl",
    "application/json-seq",
    "application/stream+json",
];
const EVENTS_TYPE: &str = "text/event-stream";

/// Splits a list header at the commas outside quotes.
fn items(headers: &HeaderMap, name: &HeaderName) -> Vec<String> {
    if !headers.contains_key(name) {
        return Vec::new();
    }
    let values = headers.get_all(name).iter().map(|it| String::from_utf8_lossy(it.as_bytes()));
    let text = values.collect::<Vec<_>>().join(",");
    let mut is_quoted = false;
    let ends_item = |it| {
        is_quoted ^= it == '"';
        it == ',' && !is_quoted
    };
    text.split(ends_item)
        .map(|it| it.trim().to_ascii_lowercase())
        .filter(|it| !it.is_empty())
        .collect()
}

/// The quality value of an item in a list header (RFC 9110, 12.4.2).
fn weight(item: &str) -> f32 {
    item.split(';').find_map(|it| it.trim().strip_prefix("q=")?.parse().ok()).unwrap_or(1.0)
}

/// Lets the service use no compression but gzip, in which the gate can read reports.
pub(super) fn accept_only_gzip(headers: &mut HeaderMap) {
    if headers.contains_key(ACCEPT_ENCODING) {
        let is_gzip = |it: &String| it.split([';', ' ']).next() == Some("gzip") && weight(it) > 0.0;
        let has_gzip = items(headers, &ACCEPT_ENCODING).iter().any(is_gzip);
        let coding = if has_gzip { "gzip" } else { "identity" };
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(coding));
    }
}

/// Whether a request looks like a browser navigation: it prefers HTML, and no script has sent it
/// (Fetch Metadata).
pub(super) fn is_navigation(headers: &HeaderMap) -> bool {
    // Of equal items, `min_by` takes the first.
    let first = items(headers, &ACCEPT)
        .into_iter()
        .filter(|it| weight(it) > 0.0)
        .min_by(|a, b| weight(b).total_cmp(&weight(a)));
    first.is_some_and(|it| it.starts_with("text/html"))
        && headers.get("sec-fetch-mode").is_none_or(|it| it == "navigate")
}

fn has_type(headers: &HeaderMap, name: &str) -> bool {
    let start = headers.get(CONTENT_TYPE).and_then(|it| it.as_bytes().get(..name.len()));
    start.is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()))
}

pub(super) fn has_events(headers: &HeaderMap) -> bool {
    has_type(headers, EVENTS_TYPE)
}

/// Whether the service marks its response as a stream, by its type or with nginx's header.
pub(super) fn is_live(headers: &HeaderMap) -> bool {
    STREAM_TYPES.iter().any(|it| has_type(headers, it))
        || headers.get("x-accel-buffering").is_some_and(|it| it == "no")
}

pub(super) fn is_no_store(headers: &HeaderMap) -> bool {
    items(headers, &CACHE_CONTROL).iter().any(|it| it == "no-store")
}

/// Whether a response names the version of its body (RFC 9110, 8.8).
pub(super) fn has_validator(headers: &HeaderMap) -> bool {
    headers.contains_key(ETAG) || headers.contains_key(LAST_MODIFIED)
}

/// Whether two responses with a validator have the same bytes of the same version.
pub(super) fn is_same_version(first: &HeaderMap, second: &HeaderMap) -> bool {
    let validator = if first.contains_key(ETAG) { ETAG } else { LAST_MODIFIED };
    [validator, CONTENT_RANGE, CONTENT_LENGTH].iter().all(|it| first.get(it) == second.get(it))
}

pub(super) fn announces_trailer(headers: &HeaderMap, name: &str) -> bool {
    items(headers, &TRAILER).iter().any(|it| it == name)
}

/// Rewrites a list header as `first`, followed by the existing items that pass `keep`.
fn prepend(
    headers: &mut HeaderMap,
    name: HeaderName,
    first: &'static str,
    keep: impl Fn(&String) -> bool,
) {
    let list = items(headers, &name)
        .into_iter()
        .filter(keep)
        .fold(first.to_owned(), |list, it| format!("{list}, {it}"));
    headers.insert(name, list.try_into().unwrap_or(HeaderValue::from_static(first)));
}

fn retain(headers: &mut HeaderMap, keep: impl Fn(&str) -> bool) {
    for name in Vec::from_iter(headers.keys().filter(|it| !keep(it.as_str())).cloned()) {
        headers.remove(name);
    }
}

pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let named = items(headers, &CONNECTION);
    retain(headers, |name| !HOP_BY_HOP.contains(&name) && !named.iter().any(|it| it == name));
}

/// Marks an upstream response as private, so that no shared cache serves it unpaid. The service's
/// CORS policy stays.
pub(super) fn adjust_upstream(headers: &mut HeaderMap) {
    retain(headers, |name| {
        !PROXY_CACHE_HEADERS.contains(&name) && !name.ends_with("-cache-control")
    });
    prepend(headers, CACHE_CONTROL, "private", |it| {
        !["public", "private", "s-maxage"].iter().any(|start| it.starts_with(start))
    });
    if headers.contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
        prepend(headers, ACCESS_CONTROL_EXPOSE_HEADERS, PAYMENT_RESPONSE_HEADERS, |_| true);
    }
}

/// Marks a response that the paywall itself has made as `no-store`, and allows any origin.
pub(super) fn adjust_own(headers: &mut HeaderMap, origin: Option<HeaderValue>) {
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Some(origin) = origin {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        headers.insert(
            ACCESS_CONTROL_EXPOSE_HEADERS,
            HeaderValue::from_static(PAYMENT_RESPONSE_HEADERS),
        );
    }
}

/// Keeps only the CORS headers of the upstream's response to a preflight. Nobody pays for a
/// preflight, so it must reveal nothing else.
pub(super) fn adjust_preflight(headers: &mut HeaderMap) {
    retain(headers, |name| name.starts_with("access-control-") || name == VARY);
    prepend(headers, ACCESS_CONTROL_ALLOW_HEADERS, PAYMENT_REQUEST_HEADERS, |_| true);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_choice_of_html_is_a_visit() {
        for (accept, mode, expected) in [
            ("text/html,application/xml;q=0.9,*/*;q=0.8", "navigate", true),
            ("*/*;q=0.1, Text/HTML", "", true),
            ("text/html", "cors", false),
            ("text/markdown, text/html;q=0.9", "", false),
            ("application/json, text/html", "", false),
            ("text/html; q=0", "", false),
            ("*/*", "", false),
        ] {
            let sent = [("accept", accept), ("sec-fetch-mode", mode)]
                .into_iter()
                .filter(|it| !it.1.is_empty());
            let headers = sent
                .map(|(name, it)| (HeaderName::from_static(name), HeaderValue::from_static(it)));
            assert_eq!(is_navigation(&headers.collect()), expected, "{accept}");
        }
    }

    #[test]
    fn no_shared_cache_may_keep_a_paid_answer() {
        for (sent, expected) in [
            ("", "private"),
            ("Public, max-age=600, S-MAXAGE=9", "private, max-age=600"),
            ("private=\"a, b\", no-store", "private, no-store"),
        ] {
            let all =
                ["cache-control", "cdn-cache-control", "x-accel-expires", "surrogate-control"];
            let mut headers = HeaderMap::from_iter(
                all.map(|it| (HeaderName::from_static(it), HeaderValue::from_static(sent))),
            );
            adjust_upstream(&mut headers);
            assert_eq!(Vec::from_iter(headers.values()), [expected]);
        }
    }
}
