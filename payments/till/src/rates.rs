//! Prices of bitcoin in currencies, from several public sources.
//!
//! The shop remembers the last answer of each source for each currency, and computes the rate from these answers. Each
//! request runs on its own thread. So a source that hangs delays no other source and no other currency.

mod source;

use std::{collections::HashMap, fmt, sync::Arc, thread, time::Duration};

use parking_lot::Mutex;
use rust_decimal::Decimal;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use warpline_http::{Client, Failure, Reach, Settings};
use warpline_money::{Currency, Rate, RateError, SourcePrice, median};

use self::source::SourceError;
pub use self::source::{RateFeed, RateSource};

/// The age in seconds at which a source is asked again, while its old price is still used.
const FRESH_S: u64 = 20;
/// The age in seconds at which an answer is no longer used.
const MAX_AGE_S: u64 = 60;
/// The pause in seconds after the first failure of a source. It doubles with each further one.
const FIRST_PAUSE_S: u64 = 5;
const MAX_PAUSE_S: u64 = 60;
/// The longest pause in seconds that a source can ask for with `Retry-After`.
const MAX_ASKED_PAUSE_S: u64 = 600;
/// How long a new rate waits for more sources. Otherwise the fastest three would always decide.
const GRACE: Duration = Duration::from_millis(250);
/// The longest answer of a source.
const MAX_ANSWER: u64 = 1 << 20;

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
    feeds: Vec<RateFeed>,
    /// The state of each feed, in the order of `feeds`.
    markets: Mutex<HashMap<Currency, Market>>,
    /// When each feed that limits its clients was asked, and for how many seconds it gets no request in any currency.
    pauses: Arc<Mutex<HashMap<usize, (u64, u64)>>>,
}

type Market = watch::Sender<Vec<FeedState>>;

/// What the shop knows about one source in one currency.
#[derive(Clone, Copy, Default)]
struct FeedState {
    price: Option<SourcePrice>,
    /// When the last request started, in Unix seconds.
    asked_at: u64,
    /// The time from `asked_at` to the next request.
    pause_s: u64,
    is_asking: bool,
    /// The failures since the last price.
    failures: u32,
}

impl fmt::Debug for Rates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.inner {
            Inner::Fixed(rate) => f.debug_tuple("Fixed").field(rate).finish(),
            Inner::Public(public) => f.debug_tuple("Public").field(&public.feeds).finish(),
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
        Self::from_feeds(RateFeed::public().map(|(_, feed)| feed).collect())
    }

    /// The median of `sources`, at least three of which must agree.
    pub fn from_sources(sources: Vec<RateSource>) -> Self {
        Self::from_feeds(sources.into_iter().map(RateFeed::from).collect())
    }

    /// Uses the median of `feeds` if three feeds agree. Otherwise, the first trusted feed with a price decides.
    pub fn from_feeds(feeds: Vec<RateFeed>) -> Self {
        let client = Client::new(Settings {
            retries: 1,
            max_bytes: MAX_ANSWER,
            reach: Reach::Redirected,
            ..Settings::within(Duration::from_secs(5))
        });
        let public = Public { client, feeds, markets: Mutex::default(), pauses: Arc::default() };
        Self { inner: Arc::new(Inner::Public(Box::new(public))) }
    }

    /// The price of one bitcoin at the time `now`. It comes from answers of the last minute, and is usually there
    /// without a request.
    ///
    /// # Errors
    /// Fails if the sources disagree or do not answer.
    pub async fn get(&self, currency: Currency, now: u64) -> Result<MarketRate, RatesError> {
        match &*self.inner {
            Inner::Fixed(per_bitcoin) => {
                let rate = Rate { currency, per_bitcoin: *per_bitcoin };
                Ok(MarketRate { rate, sources: Arc::default() })
            }
            Inner::Public(public) => {
                public.get(currency, now).await.map_err(|source| RatesError { currency, source })
            }
        }
    }
}

impl Public {
    async fn get(&self, currency: Currency, now: u64) -> Result<MarketRate, RateError> {
        let new = || Market::new(vec![FeedState::default(); self.feeds.len()]);
        let market = self.markets.lock().entry(currency).or_insert_with(new).clone();
        let mut answers = market.subscribe();
        let known = self.rate(&answers.borrow(), currency, now);
        self.ask_due(&market, currency, now);
        if known.is_ok() {
            return known;
        }
        let mut deadline = None;
        // Each request ends within the client's time limit, and its source is not due again at this `now`.
        loop {
            answers.mark_unchanged();
            // An answer can belong to a request that started long before `now`.
            let states = self.ask_due(&market, currency, now);
            let rate = self.rate(&states, currency, now);
            let is_awaited = |it: &FeedState| it.is_asking && (it.failures == 0 || rate.is_err());
            if !states.iter().any(is_awaited) {
                return rate;
            }
            if rate.is_err() {
                // `market` keeps the channel open.
                let _ = answers.changed().await;
                continue;
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + GRACE);
            if timeout_at(deadline, answers.changed()).await.is_err() {
                return rate;
            }
        }
    }

    fn rate(
        &self,
        states: &[FeedState],
        currency: Currency,
        now: u64,
    ) -> Result<MarketRate, RateError> {
        let recent = self.feeds.iter().zip(states).filter_map(|(feed, state)| {
            Some((feed, state.price.filter(|it| now.abs_diff(it.quoted_at) < MAX_AGE_S)?))
        });
        let prices: Vec<_> = recent.clone().map(|(_, price)| price).collect();
        let (per_bitcoin, mut sources): (_, Vec<_>) = match median(&prices, now) {
            Ok(median) => (median, recent.map(|(feed, _)| feed.source.host()).collect()),
            Err(error) => {
                let (feed, price) =
                    recent.clone().find(|(feed, _)| feed.is_trusted).ok_or(error)?;
                // `median` also refuses a price that is too large to compute with.
                (median(&[price; 3], now)?, vec![feed.source.host()])
            }
        };
        sources.sort_unstable();
        Ok(MarketRate { rate: Rate { currency, per_bitcoin }, sources: sources.into() })
    }

    /// Starts a request to each source whose pause is over, and returns the states of that moment.
    ///
    /// If the caller read the states later, it could find an outdated answer and no new request to that source.
    fn ask_due(&self, market: &Market, currency: Currency, now: u64) -> Vec<FeedState> {
        let mut seen = Vec::new();
        market.send_if_modified(|states| {
            for (index, (state, &feed)) in states.iter_mut().zip(&self.feeds).enumerate() {
                let shared = self.pauses.lock().get(&index).copied().unwrap_or_default();
// The clock can also be set back.
if state.is_asking || [(state.asked_at, state.pause_s), shared].iter().any(|(at, pause_s)| now.abs_diff(*at) < *pause_s) {
                    continue;
                }
                let (client, market, pauses) = (self.client.clone(), market.clone(), Arc::clone(&self.pauses));
                // A task of `spawn_blocking` would keep a finished command alive while its source hangs.
                let request = thread::Builder::new().spawn(move || {
                    let answer = feed.ask(&client, currency, now);
                    if let Err(error) = &answer
                        && market.borrow()[index].failures == 0
                    {
                        let (source, currency) = (feed.source.host(), currency.code());
                        tracing::warn!(source, currency, %error, "a source gives no rate");
                    }
                    let is_limited = matches!(&answer, Err(SourceError::Http(it)) if matches!(it.failure, Failure::Status { status: 418 | 429 | 503, .. }));
market.send_modify(|states| {
states[index].record(answer);
pauses.lock().extend(is_limited.then_some((index, (now, states[index].pause_s))));
});
                });
                (state.asked_at, state.is_asking) = (now, request.is_ok());
            }
            seen.clone_from(states);
            // Only answers wake the callers.
            false
        });
        seen
    }
}

impl FeedState {
    fn record(&mut self, answer: Result<Decimal, SourceError>) {
        self.is_asking = false;
        match answer {
            Ok(per_bitcoin) => {
                self.price = Some(SourcePrice { per_bitcoin, quoted_at: self.asked_at });
                (self.failures, self.pause_s) = (0, FRESH_S);
            }
            Err(error) => {
                self.pause_s = MAX_PAUSE_S.min(FIRST_PAUSE_S << self.failures.min(8));
                self.failures = self.failures.saturating_add(1);
                if let SourceError::Http(error) = error
                    && let Failure::Status { retry_after: Some(asked), .. } = error.failure
                {
                    self.pause_s = asked.as_secs().clamp(self.pause_s, MAX_ASKED_PAUSE_S);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_currency_without_sources_has_no_rate() {
        let rates = Rates::from_sources(Vec::new());
        let error = rates.get(Currency::EUR, 1).await.unwrap_err().to_string();
        assert!(error.contains("EUR: 0 sources gave a price"), "{error}");
    }
}
