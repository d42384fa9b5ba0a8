//! The address at which payers reach the shop's pages.

use anyhow::ensure;
use axum::http::Uri;

/// Checks the address at which payers reach the pages, and returns it without a slash at the end.
pub(crate) fn public_url(text: &str) -> anyhow::Result<String> {
    const EXAMPLE: &str = "such as https://pay.example.org or https://example.org/bitcoin";
    let (scheme, rest) = text.trim_end_matches('/').split_once("://").unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    ensure!(
        ["http", "https"].contains(&scheme.as_str()),
        "expected an address that starts with https:// or http://, {EXAMPLE}"
    );
    ensure!(
        !rest.contains(['?', '#', '@']),
        "expected an address without a query, a fragment or a login, {EXAMPLE}"
    );
    let (server, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    // Browsers also accept names of hosts that are not ASCII.
    let uri =
        format!("http://{}", server.replace(|it: char| !it.is_ascii() && it.is_alphabetic(), "x"));
    let is_server = |uri: Uri| {
        let (host, all) = (uri.host().unwrap_or_default(), uri.authority().map(|it| it.as_str()));
        !host.is_empty() && (uri.port().is_some() || all == Some(host))
    };
    ensure!(
        uri.parse().is_ok_and(is_server),
        "the host or the port is not valid: expected an address {EXAMPLE}"
    );
    let is_segment =
        |segment: &str| !segment.trim_matches('.').is_empty() && segment.chars().all(is_plain);
    ensure!(
        path.split('/').skip(1).all(is_segment),
        "the path can have only the letters a to z, digits and `-._~%` between single slashes"
    );
    Ok(format!("{scheme}://{rest}"))
}

/// Whether the path can have this character.
pub(super) fn is_plain(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-._~%".contains(character)
}
