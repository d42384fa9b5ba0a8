//! The files of the page, which are part of the program, and the headers that protect its visitors.

use axum::{Router, http::header, routing::get};

/// Scripts come only from the operator, and can turn no text into markup. They may read the invoices of
/// shops, whose addresses follow.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; connect-src 'self' https:";

/// Pairs of a path and its content.
macro_rules! files {
    ($($name:literal),* $(,)?) => {
        [$((concat!("/wallet/", $name), include_str!(concat!("files/", $name)))),*]
    };
}

/// `shop` is an origin, and `description` is the text of `peg.toml`.
pub(super) fn routes(shop: Option<&str>, description: String) -> Router {
    let files = files!["icon.svg",];
    let files = files.into_iter().chain([("/", include_str!("files/index.html"))]);
    let files = files
        .map(|(path, text)| (path, text.into()))
        .chain([("/wallet/peg.toml", description.into())]);
    let policy = shop.map_or_else(|| POLICY.to_owned(), |shop| format!("{POLICY} {shop}"));
    files.fold(Router::new(), |routes, (path, content): (&str, axum::body::Bytes)| {
        let kind = match path.rsplit('.').next() {
            Some("mjs") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            Some("toml") => "text/plain; charset=utf-8",
            _ => "text/html; charset=utf-8",
        };
        let headers = [
            (header::CONTENT_TYPE, kind),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            // After an upgrade, a browser must not mix old and new scripts.
            (header::CACHE_CONTROL, "no-store"),
        ];
        let answer = (headers, [(header::CONTENT_SECURITY_POLICY, policy.clone())], content);
        routes.route(path, get(move || async move { answer }))
    })
}
