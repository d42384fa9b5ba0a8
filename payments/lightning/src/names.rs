//! Resolves Lightning addresses such as `ana@example.org`: in DNS (BIP 353), or else with LNURL
//! (LUD-16).
//!
//! Anonymous clients choose these hosts. Against SSRF, the shop connects only to public addresses,
//! also after a redirect.

mod dns;

use std::str::FromStr as _;

use bitcoin::Network;
use bitcoin_payment_instructions::{
    amount::Amount,
    hrn_resolution::{
        HrnResolution, HrnResolutionFuture, HrnResolver, HumanReadableName, LNURLResolutionFuture,
    },
};
use ldk_node::lightning_invoice::Bolt11Invoice;
use serde_json::Value;
use url::Url;
use warpline_http::{Client, Request, Settings};
use warpline_till::{Problem, http};

const MAX_RESPONSE_BYTES: u64 = 64 << 10;

/// An address on a personal domain often redirects to a wallet service.
const MAX_REDIRECTS: usize = 4;

// `HrnResolver` errors are `&str`, so each of these codes stands for a `Problem`.
const NO_ANSWER: &str = "no_answer";
const SERVER_ERROR: &str = "refuses";
const NO_HTTPS: &str = "no_https";
const TOO_MANY_REDIRECTS: &str = "loops";
const MALFORMED_RESPONSE: &str = "unusable";
const NO_INVOICE: &str = "no_invoice";
const NOT_FOR_PAYMENTS: &str = "not_for_payments";

/// Converts one of the codes above, or an error message of `bitcoin_payment_instructions`.
pub(crate) fn problem(code: &str) -> Problem {
    match code {
        NO_ANSWER => Problem::ServerSilent,
        SERVER_ERROR => Problem::ServerRefuses,
        NO_HTTPS => Problem::ServerPlain,
        TOO_MANY_REDIRECTS => Problem::ServerLoops,
        MALFORMED_RESPONSE => Problem::ServerAnswer,
        NO_INVOICE => Problem::ServerInvoice,
        NOT_FOR_PAYMENTS => Problem::NotForPayments,
        sentence => Problem::Uncoded(sentence.to_owned()),
    }
}

pub(crate) struct NameResolver {
    client: Client,
    network: Network,
    pays_offers: bool,
}

impl NameResolver {
    /// On a local test network, the servers can have private addresses. `pays_offers` says whether
    /// the payer can use an offer (BOLT 12).
    pub(crate) fn new(network: Network, pays_offers: bool) -> Self {
        let settings = http::settings(network == Network::Regtest);
        let client =
            Client::new(Settings { max_bytes: MAX_RESPONSE_BYTES, retries: 2, ..settings });
        Self { client, network, pays_offers }
    }

    async fn get_json(&self, url: String) -> Result<Value, &'static str> {
        let client = self.client.clone();
        let answer =
            tokio::task::spawn_blocking(move || get_following_redirects(&client, url)).await;
        let answer = answer.unwrap_or(Err(NO_ANSWER))?;
        match answer["status"] == "ERROR" {
            true => Err(SERVER_ERROR),
            false => Ok(answer),
        }
    }
}

/// Loads a JSON document, after some redirects.
fn get_following_redirects(client: &Client, mut url: String) -> Result<Value, &'static str> {
    for _ in 0..=MAX_REDIRECTS {
        // An anonymous client sees the result, so only the log gets the cause.
        let answer = client.send(&Request::get(&url));
        let answer =
            answer.inspect_err(|error| tracing::info!(%error, "cannot resolve an address"));
        let answer = answer.map_err(|_| NO_ANSWER)?;
        let is_redirect = matches!(answer.status, 301..=303 | 307 | 308);
        let Some(location) = answer.location.filter(|_| is_redirect) else {
            return serde_json::from_slice(&answer.body).map_err(|_| NO_ANSWER);
        };
        url = redirect_target(&url, &location).ok_or(NO_HTTPS)?;
    }
    Err(TOO_MANY_REDIRECTS)
}

/// The target of a redirect, if it uses HTTPS (LUD-01) or keeps the scheme and the host.
fn redirect_target(url: &str, location: &str) -> Option<String> {
    let url = Url::parse(url).ok()?;
    let redirect_target = url.join(location).ok()?;
    let is_same_host =
        (redirect_target.scheme(), redirect_target.host()) == (url.scheme(), url.host());
    (redirect_target.scheme() == "https" || is_same_host).then(|| redirect_target.into())
}

/// Whether a BIP 321 URI has a Lightning payment method that the payer supports.
fn has_lightning(link: &str, pays_offers: bool) -> bool {
    let link = link.to_ascii_lowercase();
    let mut parameters = link.split(['?', '&']).map(|it| it.strip_prefix("req-").unwrap_or(it));
    parameters.any(|it| it.starts_with("lightning=") || (pays_offers && it.starts_with("lno=")))
}

impl HrnResolver for NameResolver {
    fn resolve_hrn<'a>(&'a self, name: &'a HumanReadableName) -> HrnResolutionFuture<'a> {
        Box::pin(async move {
            let is_usable = |found: &HrnResolution| match found {
                HrnResolution::DNSSEC { result, .. } => has_lightning(result, self.pays_offers),
                HrnResolution::LNURLPay { .. } => false,
            };
            let in_dns = match dns::look_up(name, self.network).await {
                Some(found) if is_usable(&found) => return Ok(found),
                other => other,
            };
            let (user, domain) = (name.user(), name.domain());
            let url = format!("https://{domain}/.well-known/lnurlp/{user}");
            // If LNURL fails too, return the unusable DNS record, so that the caller can explain why it cannot be paid.
            self.resolve_lnurl(&url).await.or_else(|problem| in_dns.ok_or(problem))
        })
    }

    fn resolve_lnurl<'a>(&'a self, url: &'a str) -> HrnResolutionFuture<'a> {
        Box::pin(async move {
            let answer = self.get_json(url.to_owned()).await?;
            let amount = |name: &str| {
                Amount::from_milli_sats(answer[name].as_u64().ok_or(MALFORMED_RESPONSE)?)
                    .map_err(|()| MALFORMED_RESPONSE)
            };
            let text = |name: &str| answer[name].as_str().ok_or(MALFORMED_RESPONSE);
            if text("tag")? != "payRequest" {
                return Err(NOT_FOR_PAYMENTS);
            }
            Ok(HrnResolution::LNURLPay {
                min_value: amount("minSendable")?,
                max_value: amount("maxSendable").unwrap_or(Amount::MAX),
                // LUD-06 requires no description hash in the invoice, and many servers send none.
                expected_description_hash: [0; 32],
                recipient_description: None,
                callback: text("callback")?.to_owned(),
            })
        })
    }

    fn resolve_lnurl_to_invoice<'a>(
        &'a self,
        callback: String,
        amount: Amount,
        _: [u8; 32],
    ) -> LNURLResolutionFuture<'a> {
        Box::pin(async move {
            let separator = if callback.contains('?') { '&' } else { '?' };
            let url = format!("{callback}{separator}amount={}", amount.milli_sats());
            let answer = self.get_json(url).await?;
            let invoice = answer["pr"].as_str().and_then(|it| Bolt11Invoice::from_str(it).ok());
            invoice.ok_or(NO_INVOICE)
        })
    }
}

#[cfg(test)]
mod tests {
    use axum::{Json, Router, extract::Path, response::Redirect, routing::get};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_few_redirects_are_followed() {
        warpline_harness::set_deadline();
        let hop = async |Path(left): Path<usize>| Redirect::temporary(&format!("{}", left - 1));
        let routes = Router::new()
            .route("/hops/0", get(async || Json(json!({ "tag": "payRequest" }))))
            .route("/hops/{left}", get(hop));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/hops", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, routes).await });

        let local = NameResolver::new(Network::Regtest, true);
        assert_eq!(local.get_json(format!("{url}/4")).await.unwrap()["tag"], "payRequest");
        assert_eq!(
            local.get_json(format!("{url}/5")).await.map_err(problem),
            Err(Problem::ServerLoops)
        );
        let public = NameResolver::new(Network::Bitcoin, true);
        assert_eq!(public.get_json(format!("{url}/0")).await, Err(NO_ANSWER));
    }

    #[test]
    fn a_redirect_keeps_https() {
        for (url, location, expected) in [
            ("https://a.example/x/ana", "bo?c=1", Some("https://a.example/x/bo?c=1")),
            ("https://a.example/x/ana", "//b.example/ana", Some("https://b.example/ana")),
            ("http://a.onion/ana", "/bo", Some("http://a.onion/bo")),
            ("http://a.onion/ana", "https://b.example", Some("https://b.example/")),
            ("http://a.onion/ana", "http://b.example/ana", None),
            ("https://a.example/ana", "http://a.example/ana", None),
            ("https://a.example/ana", "ftp://a.example/ana", None),
        ] {
            assert_eq!(redirect_target(url, location).as_deref(), expected, "{location}");
        }
    }

    #[test]
    fn instructions_in_dns_count_only_if_the_payer_can_use_them() {
        assert!(has_lightning("BITCOIN:?SP=SP1Q&LNO=LNO1PQ", true));
        assert!(!has_lightning("bitcoin:?lno=lno1pq", false));
        assert!(!has_lightning("bitcoin:?bc=bc1q&label=lno=", true));
    }
}
