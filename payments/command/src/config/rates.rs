//! The settings for the price of bitcoin.

use serde::{Deserialize, Serialize};
use warpline_till::{RateSource, Rates};

use super::Settings;

/// A source for the price of bitcoin. `{CODE}` and `{code}` stand for the currency.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SourceSettings {
    url: String,
    /// The names that lead to the price in the JSON document, separated by dots.
    path: String,
}

impl Settings {
    /// The prices of bitcoin.
    pub(crate) fn rates(&self) -> Rates {
        if self.rates.is_empty() {
            return Rates::public();
        }
        // They are needed as long as the program runs.
        let leak = |text: &String| &*text.clone().leak();
        let source = |it: &SourceSettings| RateSource { url: leak(&it.url), path: leak(&it.path) };
        Rates::from_sources(self.rates.iter().map(source).collect())
    }
}
