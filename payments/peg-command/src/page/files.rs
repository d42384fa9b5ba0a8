//! The files of the wallet page, which are part of the program, and the headers that protect its visitors.

use axum::{Router, http::header, routing::get};

/// The content security policy: same-origin scripts only, and Trusted Types against DOM injection.
/// `connect-src` comes last, so that [`routes`] can append origins.
const BASE_CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; connect-src 'self' https:";

/// Pairs of a path and its content.
macro_rules! files {
    ($($name:literal),* $(,)?) => {
        [$((concat!("/wallet/", $name), include_str!(concat!("files/", $name)))),*]
    };
}

const FILES: [(&str, &str); 31] = files![
    "activity.mjs",
    "amounts.mjs",
    "borrow.mjs",
    "connect.mjs",
    "deposit.mjs",
    "dom.mjs",
    "entry.mjs",
    "events.mjs",
    "fields.mjs",
    "home.mjs",
    "main.mjs",
    "market.mjs",
    "money.mjs",
    "movements.mjs",
    "pay.mjs",
    "private.mjs",
    "prover.mjs",
    "receivers.mjs",
    "request.mjs",
    "reserves.mjs",
    "review.mjs",
    "server.mjs",
    "sponsor.mjs",
    "state.mjs",
    "storage.mjs",
    "tokens.mjs",
    "viewkey.mjs",
    "wallets.mjs",
    "withdraw.mjs",
    "icon.svg",
    "style.css"
];

/// `origins` are the servers without HTTPS that the scripts may ask, and `description` is the text of `peg.toml`.
/// `has_prover` adds the WebAssembly module that makes the proofs of confidential payments.
pub(super) fn routes(origins: &[Option<&str>], description: String, has_prover: bool) -> Router {
    let files = FILES.into_iter().chain([("/", include_str!("files/index.html"))]);
    let files = files
        .map(|(path, text)| (path, text.into()))
        .chain([("/wallet/peg.toml", description.into())])
        .chain(has_prover.then(|| {
            ("/wallet/prover.wasm", include_bytes!("files/prover.wasm").as_slice().into())
        }));
    let policy = origins.iter().flatten().fold(BASE_CSP.to_owned(), |policy, it| policy + " " + it);
    let policy = if has_prover {
        policy.replace("script-src 'self'", "script-src 'self' 'wasm-unsafe-eval'")
    } else {
        policy
    };
    files.fold(Router::new(), |routes, (path, content): (&str, axum::body::Bytes)| {
        let content_type = match path.rsplit('.').next() {
            Some("mjs") => "text/javascript; charset=utf-8",
            Some("wasm") => "application/wasm",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            Some("toml") => "text/plain; charset=utf-8",
            _ => "text/html; charset=utf-8",
        };
        let headers = [
            (header::CONTENT_TYPE, content_type),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
            // After an upgrade, a browser must not mix old and new scripts.
            (header::CACHE_CONTROL, "no-store"),
        ];
        let response = (headers, [(header::CONTENT_SECURITY_POLICY, policy.clone())], content);
        routes.route(path, get(move || async move { response }))
    })
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{hex, keccak256};

    #[test]
    fn the_selectors_of_the_scripts_are_the_hashes_of_their_signatures() {
        let table = include_str!("files/server.mjs").split_once("SELECTORS = {\n").unwrap().1;
        for line in table.split_once("};").unwrap().0.lines() {
            let parts: Vec<_> = line.split('"').collect();
            assert_eq!(parts[3], hex::encode_prefixed(&keccak256(parts[1])[..4]), "{line}");
        }
    }
}
