//! The settings for the price of bitcoin.

use serde::{Deserialize, Serialize};
use warpline_till::{RateSource, Rates};

use super::Settings;

/// How many sources must agree on a price, unless one is `trusted`.
const MIN_SOURCES: usize = 3;

/// A checked source for the price of bitcoin.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "Written")]
pub(crate) struct SourceSettings(RateSource);

/// A source as the merchant writes it. `{CODE}` and `{code}` stand for the currency.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    /// The name of a built-in source, in place of `url`, `path` and `time`.
    name: Option<String>,
    url: Option<String>,
    /// The names that lead to the price in the JSON document, separated by dots.
    path: Option<String>,
    /// The same for the time of the price.
    time: Option<String>,
    /// Whether this source's price suffices without others that agree.
    #[serde(default)]
    trusted: bool,
}

impl TryFrom<Written> for SourceSettings {
    type Error = String;

    fn try_from(written: Written) -> Result<Self, String> {
        let mut feed = match written {
            Written { name: Some(name), url: None, path: None, time: None, .. } => {
                let found = RateSource::public().find(|(it, _)| it.eq_ignore_ascii_case(&name));
                let names: Vec<_> = RateSource::public().map(|(name, _)| name).collect();
                found
                    .ok_or_else(|| {
                        format!("the `name` of a source is one of {}", names.join(", "))
                    })?
                    .1
            }
            // Leaking is fine, because the strings are needed until the program ends.
            Written { name: None, url: Some(url), path: Some(path), time, .. } => {
                let mut feed = RateSource::new(url.leak(), path.leak());
                feed.time_path = time.map(|it| &*it.leak());
                feed
            }
            _ => {
                return Err(
                    "a source has either a `name`, or `url`, `path` and perhaps `time`".into()
                );
            }
        };
        feed.is_trusted = written.trusted;
        Ok(Self(feed))
    }
}

impl From<SourceSettings> for Written {
    fn from(SourceSettings(feed): SourceSettings) -> Self {
        Self {
            name: None,
            url: Some(feed.url.to_owned()),
            path: Some(feed.path.to_owned()),
            time: feed.time_path.map(str::to_owned),
            trusted: feed.is_trusted,
        }
    }
}

impl Settings {
    /// The prices of bitcoin.
    pub(crate) fn rates(&self) -> Rates {
        if self.rates.is_empty() {
            return Rates::public();
        }
        let feeds: Vec<_> = self.rates.iter().map(|it| it.0).collect();
        if feeds.len() < MIN_SOURCES && !feeds.iter().any(|it| it.is_trusted) {
            tracing::warn!(
                "the shop can convert no currency to bitcoin: list three [[rates]], or give one `trusted = true`"
            );
        }
        Rates::from_sources(feeds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<RateSource, String> {
        warpline_limits::parse_toml(text).map(|SourceSettings(it)| it).map_err(|it| it.to_string())
    }

    #[test]
    fn a_source_has_a_name_or_an_address() {
        let named = read("name = 'Yadio'\ntrusted = true").unwrap();
        assert!(named.url.contains("yadio.io") && named.is_trusted);
        let own = read("url = 'http://127.0.0.1:1/'\npath = 'price'\ntime = 'at'").unwrap();
        assert_eq!((own.path, own.time_path, own.is_trusted), ("price", Some("at"), false));
        assert!(read("name = 'other'").unwrap_err().contains("one of coinbase, kraken"));
        for text in ["name = 'kraken'\npath = 'price'", "url = 'http://127.0.0.1:1/'"] {
            assert!(read(text).unwrap_err().contains("either a `name`"), "{text}");
        }
    }
}
