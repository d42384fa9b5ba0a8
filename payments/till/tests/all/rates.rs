//! Prices of bitcoin from sources that can be wrong.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use axum::{Router, extract::Path, http::StatusCode, routing::get};
use rust_decimal::Decimal;
use tokio::sync::Notify;
use warpline_harness::{eventually, serve};
use warpline_money::Currency;
use warpline_till::{RateSource, Rates};

/// A source whose price the test chooses. Without a price, it fails.
async fn source(price: &Arc<AtomicU64>) -> RateSource {
    let price = Arc::clone(price);
    let answer = get(async move || match price.load(Ordering::Relaxed) {
        0 => Err(StatusCode::SERVICE_UNAVAILABLE),
        price => Ok(format!(r#"{{"EUR": {price}}}"#)),
    });
    serve(Router::new().route("/EUR", answer)).await
}

async fn serve(routes: Router) -> RateSource {
    warpline_harness::set_deadline();
    let url = serve!(routes) + "/{CODE}";
    RateSource::new(url.leak(), "{CODE}")
}

/// `count` sources with the same price, and the rates from them.
async fn market(count: usize) -> (Vec<Arc<AtomicU64>>, Rates) {
    let prices: Vec<_> = (0..count).map(|_| Arc::new(AtomicU64::new(100_000))).collect();
    let mut sources = Vec::new();
    for price in &prices {
        sources.push(source(price).await);
    }
    (prices, Rates::from_sources(sources))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_is_renewed_while_it_is_used() {
    let (prices, rates) = market(3).await;
    let price = async |now| {
        rates.get(Currency::EUR, now).await.unwrap().rate.per_bitcoin - Decimal::from(100_000)
    };
    assert_eq!(price(1_000).await, Decimal::ZERO);
    prices.iter().for_each(|it| it.store(100_001, Ordering::Relaxed));
    assert_eq!(price(1_019).await, Decimal::ZERO);
    // This call gets the old rate, and a new one follows.
    assert_eq!(price(1_030).await, Decimal::ZERO);
    eventually!("the new rate", price(1_031).await == Decimal::ONE);
    // A rate that is too old is not used.
    prices.iter().for_each(|it| it.store(100_002, Ordering::Relaxed));
    assert_eq!(price(1_100).await, Decimal::TWO);
}

/// Each row: the number of sources, what one of them says, and whether there is a rate. The others stay at
/// 100,000.
#[tokio::test(flavor = "multi_thread")]
async fn one_bad_source_never_moves_the_rate() {
    for (count, bad, has_rate) in [
        (3, 0, false),
        (4, 0, true),
        // Small differences are normal, but the sources must agree on the rest.
        (3, 101_900, true),
        (3, 103_000, false),
        (4, 1, true),
        (4, 103_000, true),
        (5, 1, true),
        (5, 9_000_000, true),
    ] {
        let (prices, rates) = market(count).await;
        let first = rates.get(Currency::EUR, 1_000).await.unwrap();
        assert!((3..=count).contains(&first.sources.len()), "{first:?}");
        // It has been right before.
        prices[0].store(bad, Ordering::Relaxed);
        let later = rates.get(Currency::EUR, 1_060).await;
        let price = later.as_ref().ok().map(|market| market.rate.per_bitcoin);
        let expected = has_rate.then_some(Decimal::from(100_000));
        assert_eq!(price, expected, "{count} sources, one says {bad}: {later:?}");
        prices[0].store(100_000, Ordering::Relaxed);
        assert!(rates.get(Currency::EUR, 1_120).await.is_ok());
    }
}

/// A source with the price 100,000 in EUR and USD, which never answers about the currency `silent`. It reports these
/// requests to `asked`.
async fn silent_source(silent: &'static str, asked: &Arc<Notify>) -> RateSource {
    let asked = Arc::clone(asked);
    let answer = get(async move |Path(code): Path<String>| {
        if code == silent {
            asked.notify_one();
            std::future::pending::<()>().await;
        }
        r#"{"EUR": 100000, "USD": 100000}"#
    });
    serve(Router::new().route("/{code}", answer)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_hangs_holds_up_no_other_source_and_no_other_currency() {
    let (mut sources, asked) = (Vec::new(), Arc::default());
    for silent in ["USD", "USD", "USD", "EUR"] {
        sources.push(silent_source(silent, &asked).await);
    }
    let rates = Rates::from_sources(sources);
    let mut dollars = Box::pin(rates.get(Currency::USD, 1_000));
    tokio::select! {
        biased;
        () = asked.notified() => {}
        _ = &mut dollars => {}
    }
    // The question about dollars stands still here. With a common lock, the next one would wait for ever.
    let euros = rates.get(Currency::EUR, 1_000).await.unwrap();
    assert_eq!((euros.rate.per_bitcoin, euros.sources.len()), (Decimal::from(100_000), 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_fails_gets_longer_and_longer_pauses() {
    let requests = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&requests);
    let answer = get(async move || {
        counter.fetch_add(1, Ordering::Relaxed);
        StatusCode::NOT_FOUND
    });
    let rates = Rates::from_sources(vec![serve(Router::new().route("/EUR", answer)).await]);
    let mut asked_at = Vec::new();
    for second in 0..200 {
        assert!(rates.get(Currency::EUR, 1_000 + second).await.is_err());
        if requests.swap(0, Ordering::Relaxed) > 0 {
            asked_at.push(second);
        }
    }
    assert_eq!(asked_at, [0, 5, 15, 35, 75, 135, 195]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trusted_source_is_enough_while_its_own_price_is_recent() {
    let answer = get(async || r#"{"EUR": 90000, "time": 1000}"#);
    let mut trusted = serve(Router::new().route("/EUR", answer)).await;
    (trusted.is_trusted, trusted.time_path) = (true, Some("time"));
    let other = source(&Arc::new(AtomicU64::new(100_000))).await;
    let rates = Rates::from_sources(vec![other, trusted]);
    let rate = rates.get(Currency::EUR, 1_600).await.unwrap();
    assert_eq!((rate.rate.per_bitcoin, rate.sources.len()), (Decimal::from(90_000), 1));
    assert!(rates.get(Currency::EUR, 1_660).await.is_err());
}
