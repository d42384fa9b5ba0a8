//! Asks a single server for the price of bitcoin.

use std::fmt;

use rust_decimal::{Decimal, prelude::ToPrimitive as _};
use serde_json::Value;
use warpline_http::{Client, Request, shown};
use warpline_money::Currency;

/// The age in seconds at which a price no longer counts, by the source's own time. mempool.space renews its prices
/// every five minutes.
const MAX_OWN_AGE_S: u64 = 600;
/// A larger Unix time is in milliseconds. In seconds, it would be after the year 5000.
const MAX_UNIX_S: u64 = 100_000_000_000;

/// Where a rate comes from.
///
/// `{CODE}` and `{code}` in the URL and the path stand for the currency, for example `EUR` and
/// `eur`. The path leads to the price in a JSON document. `*` stands for the first field, whatever
/// its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RateSource {
    /// The URL.
    pub url: &'static str,
    /// The names of the fields, separated by dots.
    pub path: &'static str,
    /// The path to the time of the price: Unix seconds, Unix milliseconds or RFC 3339. A price that
    /// is older than ten minutes does not count. Without this path, each response counts as new.
    pub time_path: Option<&'static str>,
    /// Whether the price of this source is enough while no three sources agree.
    pub is_trusted: bool,
}

impl RateSource {
    /// An untrusted source whose answers name no time.
    pub const fn new(url: &'static str, path: &'static str) -> Self {
        Self { url, path, time_path: None, is_trusted: false }
    }

    /// The name of the server.
    pub(super) fn host(self) -> &'static str {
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
            .finish_non_exhaustive()
    }
}

/// Sources that need no account. Columns: the name, the URL, and the paths to the price and to its
/// time.
const PUBLIC: [(&str, &str, &str, Option<&str>); 8] = [
    ("coinbase", "https://api.coinbase.com/v2/prices/BTC-{CODE}/spot", "data.amount", None),
    ("kraken", "https://api.kraken.com/0/public/Ticker?pair=XBT{CODE}", "result.*.c.0", None),
    ("bitstamp", "https://www.bitstamp.net/api/v2/ticker/btc{code}/", "last", Some("timestamp")),
    ("mempool", "https://mempool.space/api/v1/prices", "{CODE}", Some("time")),
    (
        "coingecko",
        "https://api.coingecko.com/api/v3/simple/price?ids=bitcoin&vs_currencies={code}&include_last_updated_at=true",
        "bitcoin.{code}",
        Some("bitcoin.last_updated_at"),
    ),
    ("blockchain", "https://blockchain.info/ticker", "{CODE}.last", None),
    // These two also know currencies that few exchanges trade.
    ("bitpay", "https://bitpay.com/rates/BTC/{CODE}", "data.rate", None),
    ("yadio", "https://api.yadio.io/exrates/BTC", "BTC.{CODE}", Some("timestamp")),
];

/// Why a source gives no price.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error(transparent)]
    Http(#[from] warpline_http::Error),
    #[error("the answer has no price in this currency")]
    NoPrice,
    #[error("the answer has no readable time")]
    NoTime,
    #[error("the price is {0} seconds old by the clock of this machine")]
    Old(u64),
}

impl RateSource {
    /// The [public](Self::public) sources that a shop asks by default. CoinGecko is none of them: its documents
    /// ask each request for a key, and promise no rate limit without one.
    pub(super) fn defaults() -> impl Iterator<Item = Self> {
        Self::public().filter(|(name, _)| *name != "coingecko").map(|(_, source)| source)
    }

    /// The sources that need no account, with their names, such as `coinbase`.
    pub fn public() -> impl Iterator<Item = (&'static str, Self)> {
        PUBLIC
            .into_iter()
            .map(|(name, url, path, time_path)| (name, Self { time_path, ..Self::new(url, path) }))
    }

    /// The price of one bitcoin. This blocks until the server answers.
    pub(super) fn fetch_price(
        self,
        client: &Client,
        currency: Currency,
        now: u64,
    ) -> Result<Decimal, SourceError> {
        let answer = client.fetch(&Request::get(&fill(self.url, currency)))?;
        self.read(&answer.text(), currency, now)
    }

    fn read(self, text: &str, currency: Currency, now: u64) -> Result<Decimal, SourceError> {
        let document = serde_json::from_str(text).unwrap_or_default();
        let find = |path| find(&document, &fill(path, currency));
        // mempool.space writes -1 for a currency that it does not know.
        let price = find(self.path).and_then(number).filter(|it| *it > Decimal::ZERO);
        let price = price.ok_or(SourceError::NoPrice)?;
        let Some(path) = self.time_path else { return Ok(price) };
        let age = now.saturating_sub(find(path).and_then(unix_s).ok_or(SourceError::NoTime)?);
        if age > MAX_OWN_AGE_S { Err(SourceError::Old(age)) } else { Ok(price) }
    }
}

fn fill(text: &str, currency: Currency) -> String {
    let code = currency.code();
    text.replace("{CODE}", code).replace("{code}", &code.to_lowercase())
}

fn find<'d>(document: &'d Value, path: &str) -> Option<&'d Value> {
    path.split('.').try_fold(document, |value, name| match (value, name) {
        (Value::Object(fields), "*") => fields.values().next(),
        (Value::Array(items), index) => items.get(index.parse::<usize>().ok()?),
        (value, name) => value.get(name),
    })
}

fn number(value: &Value) -> Option<Decimal> {
    match value {
        Value::String(text) => text.parse().ok(),
        // The digits as the source wrote them, not those of a binary fraction.
        Value::Number(number) => {
            let text = number.to_string();
            text.parse().or_else(|_| Decimal::from_scientific(&text)).ok()
        }
        _ => None,
    }
}

fn unix_s(value: &Value) -> Option<u64> {
    let Some(number) = number(value) else {
        return value.as_str()?.parse::<jiff::Timestamp>().ok()?.as_second().try_into().ok();
    };
    let number = number.to_u64()?;
    Some(if number > MAX_UNIX_S { number / 1_000 } else { number }).filter(|it| *it <= MAX_UNIX_S)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    #[test]
    fn prices_are_found_in_the_answers_of_the_public_sources() {
        let answers = [
            r#"{"data": {"amount": "75123.45", "base": "BTC"}}"#,
            r#"{"error": [], "result": {"XXBTZEUR": {"c": ["75123.45", "0.1"]}}}"#,
            r#"{"timestamp": "1799999999", "last": "75123.45"}"#,
            r#"{"time": 1799999700, "EUR": 75123.45}"#,
            r#"{"bitcoin": {"eur": 75123.45, "last_updated_at": 1799999940}}"#,
            r#"{"EUR": {"last": 75123.45}}"#,
            r#"{"data": {"code": "EUR", "rate": 75123.45}}"#,
            r#"{"BTC": {"EUR": 75123.45}, "base": "BTC", "timestamp": 1799999999123}"#,
        ];
        assert_eq!(answers.len(), PUBLIC.len());
        for ((name, source), text) in RateSource::public().zip(answers) {
            let price = |now| source.read(text, Currency::EUR, now).ok();
            assert_eq!(price(NOW), Some(Decimal::new(7_512_345, 2)), "{name}");
            assert_eq!(price(NOW + 601).is_none(), source.time_path.is_some(), "{name}");
        }
    }

    #[test]
    fn an_answer_without_a_recent_price_names_its_fault() {
        let source = RateSource { time_path: Some("at"), ..RateSource::new("", "EUR") };
        for (text, expected) in [
            ("", "no price"),
            ("[]", "no price"),
            (r#"{"EUR": null}"#, "no price"),
            (r#"{"EUR": "much"}"#, "no price"),
            (r#"{"EUR": -1}"#, "no price"),
            (r#"{"EUR": 1}"#, "no readable time"),
            (r#"{"EUR": 1, "at": "2027-01-15T07:00:00Z"}"#, "3600 seconds old"),
        ] {
            let error = source.read(text, Currency::EUR, NOW).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
