//! Prices of bitcoin from sources that can be wrong.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::http::StatusCode;
use rust_decimal::Decimal;
use warpline_money::Currency;
use warpline_till::{RateSource, Rates};

/// A source whose price the test chooses. Without a price, it fails.
async fn source(price: &Arc<AtomicU64>) -> RateSource {
    let price = Arc::clone(price);
    let answer = axum::routing::get(async move || match price.load(Ordering::Relaxed) {
        0 => Err(StatusCode::SERVICE_UNAVAILABLE),
        price => Ok(format!(r#"{{"EUR": {price}}}"#)),
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/{{CODE}}", listener.local_addr().unwrap());
    let routes = axum::Router::new().route("/EUR", answer);
    tokio::spawn(async move { axum::serve(listener, routes).await });
    RateSource { url: url.leak(), path: "{CODE}" }
}

/// `count` sources with the same price, and the rates from them.
async fn market(count: usize) -> (Vec<Arc<AtomicU64>>, Rates) {
    warpline_testkit::set_deadline();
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
    while price(1_031).await != Decimal::ONE {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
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
        (4, 1, false),
        (5, 1, true),
        (5, 9_000_000, true),
    ] {
        let (prices, rates) = market(count).await;
        let first = rates.get(Currency::EUR, 1_000).await.unwrap();
        assert_eq!(first.sources.len(), count);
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
