//! Finds the wallets behind addresses such as `ana@example.org` (LUD-16).
//!
//! Strangers name these servers, so the shop connects only to public ones.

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
use warpline_http::{Client, Request, Settings};
use warpline_till::http;

/// The longest answer of a server in bytes.
const MAX_ANSWER: u64 = 64 << 10;

pub(crate) struct Names(Client);

impl Names {
    /// On a local test network, the servers can have private addresses.
    pub(crate) fn new(network: Network) -> Self {
        let settings = http::settings(network == Network::Regtest);
        Self(Client::new(Settings { max_bytes: MAX_ANSWER, retries: 2, ..settings }))
    }

    async fn load(&self, url: String) -> Result<Value, &'static str> {
        let client = self.0.clone();
        let load = move || {
            // A stranger sees the result, so only the log gets the cause.
            let answer = client.send(&Request::get(&url));
            let answer =
                answer.inspect_err(|error| tracing::info!(%error, "cannot resolve an address"));
            serde_json::from_slice::<Value>(&answer.ok()?.body).ok()
        };
        let answer = tokio::task::spawn_blocking(load).await.ok().flatten();
        let answer = answer.ok_or("The server of this address does not answer.")?;
        match answer["status"] == "ERROR" {
            true => Err("The server of this address refuses the payment."),
            false => Ok(answer),
        }
    }
}

impl HrnResolver for Names {
    fn resolve_hrn<'a>(&'a self, name: &'a HumanReadableName) -> HrnResolutionFuture<'a> {
        Box::pin(async move {
            let (user, domain) = (name.user(), name.domain());
            self.resolve_lnurl(&format!("https://{domain}/.well-known/lnurlp/{user}")).await
        })
    }

    fn resolve_lnurl<'a>(&'a self, url: &'a str) -> HrnResolutionFuture<'a> {
        Box::pin(async move {
            const ERROR: &str = "The server of this address has sent an unusable answer.";
            let answer = self.load(url.to_owned()).await?;
            let amount = |name: &str| {
                Amount::from_milli_sats(answer[name].as_u64().ok_or(ERROR)?).map_err(|()| ERROR)
            };
            let text = |name: &str| answer[name].as_str().ok_or(ERROR);
            if text("tag")? != "payRequest" {
                return Err("This code does not take payments.");
            }
            Ok(HrnResolution::LNURLPay {
                min_value: amount("minSendable")?,
                max_value: amount("maxSendable").unwrap_or(Amount::MAX),
                // LUD-06 no longer asks for a hash in the invoice, and many servers send none.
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
            let answer = self.load(url).await?;
            let invoice = answer["pr"].as_str().and_then(|it| Bolt11Invoice::from_str(it).ok());
            invoice.ok_or("The server of this address has sent no invoice.")
        })
    }
}
