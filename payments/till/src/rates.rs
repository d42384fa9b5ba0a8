//! Prices of bitcoin in currencies, from several public sources.
//!
//! The shop remembers the last response of each source for each currency, and computes the rate
//! from these responses. Each request runs on its own thread. So a source that hangs delays no
//! other source and no other currency.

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

pub use self::source::RateSource;
use self::source::SourceError;

/// The age in seconds at which a source is asked again, while its old price is still used.
const REFRESH_AFTER_S: u64 = 20;
/// The age in seconds at which a response is no longer used.
const MAX_AGE_S: u64 = 60;
/// The backoff after the first failure of a source. It doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The cap on a source's `Retry-After`.
const MAX_RETRY_AFTER_S: u64 = 600;
/// How long a new rate waits for more sources. Otherwise the fastest three would always decide.
const GRACE: Duration = Duration::from_millis(250);
/// The longest response of a source.
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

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

/// A cache of exchange rates. Cheap to clone.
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
    feeds: Vec<RateSource>,
    /// The state of each feed, in the order of `feeds`.
    markets: Mutex<HashMap<Currency, Market>>,
    /// For each rate-limited feed, by index: the time of the rejected request, and the backoff in
    /// seconds. It covers all currencies.
    rate_limits: Arc<Mutex<HashMap<usize, (u64, u64)>>>,
}

/// The states of all feeds for one currency. Subscribers wake on each response.
type Market = watch::Sender<Vec<FeedState>>;

/// What the shop knows about one source in one currency.
#[derive(Clone, Default)]
struct FeedState {
    price: Option<SourcePrice>,
    /// When the last request started, in Unix seconds.
    requested_at: u64,
    /// The time from `requested_at` to the next request.
    delay_s: u64,
    is_in_flight: bool,
    /// The failures since the last price.
    failures: u32,
    /// Why the last request has failed.
    cause: Option<Arc<str>>,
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
        Self::from_sources(RateSource::defaults().collect())
    }

    /// Uses the median of the sources if three agree. Otherwise, the first trusted source with a price decides.
    pub fn from_sources(feeds: Vec<RateSource>) -> Self {
        let client = Client::new(Settings {
            retries: 1,
            max_bytes: MAX_RESPONSE_BYTES,
            reach: Reach::Redirected,
            ..Settings::within(Duration::from_secs(5))
        });
        let public =
            Public { client, feeds, markets: Mutex::default(), rate_limits: Arc::default() };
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

    /// Each source whose last request for `currency` has failed, with the cause.
    pub(crate) fn failures(&self, currency: Currency) -> Vec<String> {
        let Inner::Public(public) = &*self.inner else { return Vec::new() };
        let Some(market) = public.markets.lock().get(&currency).cloned() else { return Vec::new() };
        let failure = |(feed, state): (&RateSource, &FeedState)| {
            Some(format!("{} ({})", feed.host(), state.cause.as_ref()?))
        };
        public.feeds.iter().zip(market.borrow().iter()).filter_map(failure).collect()
    }
}

impl Public {
    async fn get(&self, currency: Currency, now: u64) -> Result<MarketRate, RateError> {
        let new = || Market::new(vec![FeedState::default(); self.feeds.len()]);
        let market = self.markets.lock().entry(currency).or_insert_with(new).clone();
        let mut answers = market.subscribe();
        let known = self.rate(&answers.borrow(), currency, now);
        self.refresh_due(&market, currency, now);
        if known.is_ok() {
            return known;
        }
        let mut deadline = None;
        // The loop ends: each request has a timeout, and a source that was asked at `now` is not
        // due again.
        loop {
            answers.mark_unchanged();
            // Refresh in each round: a response to a request from long before `now` is already
            // stale.
            let states = self.refresh_due(&market, currency, now);
            let rate = self.rate(&states, currency, now);
            let is_awaited =
                |it: &FeedState| it.is_in_flight && (it.failures == 0 || rate.is_err());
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
            Ok(median) => (median, recent.map(|(feed, _)| feed.host()).collect()),
            Err(error) => {
                let (feed, price) =
                    recent.clone().find(|(feed, _)| feed.is_trusted).ok_or(error)?;
                // Three copies meet the quorum of `median`, which also rejects a price that would
                // overflow.
                (median(&[price; 3], now)?, vec![feed.host()])
            }
        };
        sources.sort_unstable();
        Ok(MarketRate { rate: Rate { currency, per_bitcoin }, sources: sources.into() })
    }

    /// Starts a request to each source that is due, and returns a snapshot of the states.
    ///
    /// The snapshot is taken under the same lock. A later read could find a stale response with no
    /// new request in flight, and the caller would give up on that source.
    fn refresh_due(&self, market: &Market, currency: Currency, now: u64) -> Vec<FeedState> {
        let mut seen = Vec::new();
        market.send_if_modified(|states| {
            for (index, (state, &feed)) in states.iter_mut().zip(&self.feeds).enumerate() {
                let shared = self.rate_limits.lock().get(&index).copied().unwrap_or_default();
                // `abs_diff` keeps a clock that was set far back from blocking requests.
                if state.is_in_flight
                    || [(state.requested_at, state.delay_s), shared]
                        .iter()
                        .any(|(at, delay_s)| now.abs_diff(*at) < *delay_s)
                {
                    continue;
                }
                let (client, market, rate_limits) =
                    (self.client.clone(), market.clone(), Arc::clone(&self.rate_limits));
                // Use a plain thread. Tokio waits for `spawn_blocking` tasks at shutdown, so a
                // hanging source would delay the exit.
                let request = thread::Builder::new().spawn(move || {
                    let answer = feed.fetch_price(&client, currency, now);
                    if let Err(error) = &answer
                        && market.borrow()[index].failures == 0
                    {
                        let (source, currency) = (feed.host(), currency.code());
                        tracing::warn!(source, currency, %error, "a source gives no rate");
                    }
                    let is_limited = answer.as_ref().is_err_and(is_rate_limit);
                    market.send_modify(|states| {
                        states[index].record(answer);
                        if is_limited {
                            rate_limits.lock().insert(index, (now, states[index].delay_s));
                        }
                    });
                });
                (state.requested_at, state.is_in_flight) = (now, request.is_ok());
            }
            seen.clone_from(states);
            // Only responses wake the callers.
            false
        });
        seen
    }
}

const fn is_rate_limit(error: &SourceError) -> bool {
    let SourceError::Http(error) = error else { return false };
    matches!(error.failure, Failure::Status { status: 418 | 429 | 503, .. })
}

impl FeedState {
    fn record(&mut self, answer: Result<Decimal, SourceError>) {
        self.is_in_flight = false;
        self.cause = answer.as_ref().err().map(|error| error.to_string().into());
        match answer {
            Ok(per_bitcoin) => {
                self.price = Some(SourcePrice { per_bitcoin, quoted_at: self.requested_at });
                (self.failures, self.delay_s) = (0, REFRESH_AFTER_S);
            }
            Err(error) => {
                self.delay_s =
                    warpline_http::backoff(INITIAL_BACKOFF, self.failures, MAX_BACKOFF).as_secs();
                self.failures = self.failures.saturating_add(1);
                if let SourceError::Http(error) = error
                    && let Failure::Status { retry_after: Some(asked), .. } = error.failure
                {
                    self.delay_s = asked.as_secs().clamp(self.delay_s, MAX_RETRY_AFTER_S);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failing_source_is_named_with_its_cause() {
        let page = warpline_harness::serve!(axum::Router::new().fallback(async || "<html>"));
        let source = RateSource::new(page.leak(), "price");
        let rates = Rates::from_sources(vec![source]);
        rates.get(Currency::EUR, 1).await.unwrap_err();
        let expected = format!("{} (the answer has no price in this currency)", source.host());
        assert_eq!(rates.failures(Currency::EUR), [expected]);
        assert!(rates.failures(Currency::USD).is_empty());
    }

    #[tokio::test]
    async fn a_currency_without_sources_has_no_rate() {
        let rates = Rates::from_sources(Vec::new());
        let error = rates.get(Currency::EUR, 1).await.unwrap_err().to_string();
        assert!(error.contains("EUR: 0 sources gave a price"), "{error}");
    }
}
