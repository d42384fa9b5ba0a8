//! Prices of bitcoin in currencies, from several public sources.

use std::{collections::HashMap, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rust_decimal::Decimal;
use serde_json::Value;
use tokio::task::JoinSet;
use warpline_http::{Client, Reach, Request, Settings, shown};
use warpline_money::{Currency, Rate, RateError, SourcePrice, median};

/// The age in seconds at which the sources are asked again, while the old rate is still used.
const FRESH_S: u64 = 20;
/// The age in seconds at which a rate is no longer used.
const MAX_AGE_S: u64 = 60;
/// The longest answer of a source.
const MAX_ANSWER: u64 = 1 << 20;

/// Where a rate comes from.
///
/// `{CODE}` and `{code}` in the address and the path stand for the currency, for example `EUR` and
/// `eur`. The path leads to the price in a JSON document. `*` stands for the first field, whatever
/// its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RateSource {
    /// The address.
    pub url: &'static str,
    /// The names of the fields, separated by dots.
    pub path: &'static str,
}

/// Sources that need no account.
const PUBLIC_SOURCES: [RateSource; 8] = [
    RateSource { url: "https://api.coinbase.com/v2/prices/BTC-{CODE}/spot", path: "data.amount" },
    RateSource {
        url: "https://api.kraken.com/0/public/Ticker?pair=XBT{CODE}",
        path: "result.*.c.0",
    },
    RateSource { url: "https://www.bitstamp.net/api/v2/ticker/btc{code}/", path: "last" },
    RateSource { url: "https://mempool.space/api/v1/prices", path: "{CODE}" },
    RateSource {
        url: "https://api.coingecko.com/api/v3/simple/price?ids=bitcoin&vs_currencies={code}",
        path: "bitcoin.{code}",
    },
    RateSource { url: "https://blockchain.info/ticker", path: "{CODE}.last" },
    // These two also know currencies that few exchanges trade.
    RateSource { url: "https://bitpay.com/rates/BTC/{CODE}", path: "data.rate" },
    RateSource { url: "https://api.yadio.io/exrates/BTC", path: "BTC.{CODE}" },
];

impl RateSource {
    /// The name of the server.
    fn host(self) -> &'static str {
        let rest = self.url.split_once("://").map_or(self.url, |(_, rest)| rest);
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        authority.rsplit('@').next().unwrap_or_default()
    }
}

impl fmt::Debug for RateSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateSource")
            .field("url", &shown(self.url))
            .field("path", &self.path)
            .finish()
    }
}

/// A rate with the names of the sources that it comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarketRate {
    /// The rate.
    pub rate: Rate,
    /// The servers that have answered.
    pub sources: Arc<[&'static str]>,
}

/// There is no rate for a currency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no reliable price of bitcoin in {}: {source}. Use `sat` or `BTC`, or try again", currency.code())]
pub struct RatesError {
    /// The currency.
    pub currency: Currency,
    /// The reason.
    pub source: RateError,
}

/// Gives rates. Cheap to clone.
#[derive(Clone)]
pub struct Rates {
    inner: Arc<Inner>,
}

enum Inner {
    Fixed(Decimal),
    Public(Box<Public>),
}

struct Public {
    client: Client,
    sources: Vec<RateSource>,
    /// The last rates, with their times in Unix seconds.
    cache: Mutex<HashMap<Currency, (u64, MarketRate)>>,
    /// Held while the sources are asked.
    turn: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Rates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.inner {
            Inner::Fixed(rate) => f.debug_tuple("Fixed").field(rate).finish(),
            Inner::Public(public) => f.debug_tuple("Public").field(&public.sources).finish(),
        }
    }
}

impl Rates {
    /// The same price of one bitcoin in every currency, for demonstrations and tests.
    pub fn fixed(per_bitcoin: Decimal) -> Self {
        Self { inner: Arc::new(Inner::Fixed(per_bitcoin)) }
    }

    /// The median of public sources.
    pub fn public() -> Self {
        Self::from_sources(PUBLIC_SOURCES.to_vec())
    }

    /// The median of `sources`, at least three of which must answer.
    pub fn from_sources(sources: Vec<RateSource>) -> Self {
        // A customer waits for the slowest source.
        let client = Client::new(Settings {
            retries: 1,
            max_bytes: MAX_ANSWER,
            reach: Reach::Redirected,
            ..Settings::within(Duration::from_secs(5))
        });
        let (cache, turn) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { inner: Arc::new(Inner::Public(Box::new(Public { client, sources, cache, turn }))) }
    }

    /// The price of one bitcoin at the time `now`. It is at most a minute old, and usually there
    /// without a request.
    ///
    /// # Errors
    /// Fails if the sources disagree or do not answer.
    pub async fn get(&self, currency: Currency, now: u64) -> Result<MarketRate, RatesError> {
        let public = match &*self.inner {
            Inner::Fixed(per_bitcoin) => {
                let rate = Rate { currency, per_bitcoin: *per_bitcoin };
                return Ok(MarketRate { rate, sources: Arc::default() });
            }
            Inner::Public(public) => public,
        };
        let Some((age, rate)) = public.cached(currency, now) else {
            // One task asks the sources, and the others wait for it.
            let _turn = public.turn.lock().await;
            return match public.cached(currency, now) {
                Some((_, rate)) => Ok(rate),
                None => public.ask_all(currency, now).await,
            };
        };
        if age >= FRESH_S {
            let rates = self.clone();
            tokio::spawn(async move {
                if let Inner::Public(public) = &*rates.inner
                    && let Ok(_turn) = public.turn.try_lock()
                    && public.cached(currency, now).is_none_or(|(age, _)| age >= FRESH_S)
                    && let Err(error) = public.ask_all(currency, now).await
                {
                    tracing::warn!(%error, "the rate gets old");
                }
            });
        }
        Ok(rate)
    }
}

impl Public {
    /// The last rate with its age in seconds, if it can still be used.
    fn cached(&self, currency: Currency, now: u64) -> Option<(u64, MarketRate)> {
        let (at, rate) = self.cache.lock().get(&currency).cloned()?;
        let age = now.saturating_sub(at);
        (age < MAX_AGE_S).then_some((age, rate))
    }

    async fn ask_all(&self, currency: Currency, now: u64) -> Result<MarketRate, RatesError> {
        let mut requests = JoinSet::new();
        for &source in &self.sources {
            let client = self.client.clone();
            requests.spawn_blocking(move || Some((source, ask(&client, source, currency)?)));
        }
        let (mut sources, mut prices) = (Vec::new(), Vec::new());
        while let Some(answer) = requests.join_next().await {
            let Some((source, per_bitcoin)) = answer.ok().flatten() else { continue };
            sources.push(source.host());
            prices.push(SourcePrice { per_bitcoin, quoted_at: now });
        }
        let per_bitcoin = median(&prices, now).map_err(|source| RatesError { currency, source })?;
        sources.sort_unstable();
        let rate = MarketRate { rate: Rate { currency, per_bitcoin }, sources: sources.into() };
        self.cache.lock().insert(currency, (now, rate.clone()));
        Ok(rate)
    }
}

fn ask(client: &Client, source: RateSource, currency: Currency) -> Option<Decimal> {
    let fill = |text: &str| {
        let code = currency.code();
        text.replace("{CODE}", code).replace("{code}", &code.to_lowercase())
    };
    let url = fill(source.url);
    match client.fetch(&Request::get(&url)) {
        Ok(answer) => {
            let price = price(&answer.text(), &fill(source.path));
            if price.is_none() {
                tracing::warn!(url = shown(&url), "the source has no price in this currency");
            }
            price
        }
        Err(error) => {
            tracing::warn!(%error, "a source of rates does not answer");
            None
        }
    }
}

fn price(text: &str, path: &str) -> Option<Decimal> {
    let document: Value = serde_json::from_str(text).ok()?;
    let find = |value: &Value, name: &str| match (value, name) {
        (Value::Object(fields), "*") => fields.values().next().cloned(),
        (Value::Array(items), index) => items.get(index.parse::<usize>().ok()?).cloned(),
        (value, name) => value.get(name).cloned(),
    };
    let found = path.split('.').try_fold(document, |value, name| find(&value, name))?;
    match found {
        Value::String(text) => text.parse().ok(),
        // The digits as the source wrote them, not those of a binary fraction.
        Value::Number(number) => {
            let text = number.to_string();
            text.parse().or_else(|_| Decimal::from_scientific(&text)).ok()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prices_are_found_in_the_answers_of_the_sources() {
        let expected = Some(Decimal::new(7_512_345, 2));
        for (text, path) in [
            (r#"{"data": {"amount": "75123.45", "base": "BTC"}}"#, "data.amount"),
            (
                r#"{"error": [], "result": {"XXBTZEUR": {"c": ["75123.45", "0.1"]}}}"#,
                "result.*.c.0",
            ),
            (r#"{"bitcoin": {"eur": 75123.45}}"#, "bitcoin.eur"),
            (r#"{"time": 1, "EUR": 75123.45}"#, "EUR"),
        ] {
            assert_eq!(price(text, path), expected, "{path}");
        }
        for text in ["", "{}", "[]", r#"{"EUR": null}"#, r#"{"EUR": "much"}"#] {
            assert_eq!(price(text, "EUR"), None, "{text}");
        }
    }

    #[tokio::test]
    async fn a_currency_without_sources_has_no_rate() {
        let rates = Rates::from_sources(Vec::new());
        let error = rates.get(Currency::EUR, 1).await.unwrap_err().to_string();
        assert!(error.contains("EUR: 0 sources gave a price"), "{error}");
    }
}
