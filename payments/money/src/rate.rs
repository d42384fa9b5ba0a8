//! The price of bitcoin in currencies.

use iso_currency::Currency;
use rust_decimal::{Decimal, RoundingStrategy, prelude::ToPrimitive as _};
use serde::{Deserialize, Serialize};

use crate::{Msat, Unit};

const SAT_PER_BITCOIN: u64 = 100_000_000;
/// The age in seconds at which a price no longer counts.
const MAX_AGE_S: u64 = 60;
/// The highest price that counts, 2^64. With it, the value of all bitcoin still fits a `Decimal`.
const MAX_PRICE: Decimal = Decimal::from_parts(0, 0, 1, false, 0);
/// The number of sources that must agree.
const MIN_SOURCES: usize = 3;
/// The largest difference between two sources that agree, as a fraction of their median: 2%.
const MAX_SPREAD: Decimal = Decimal::from_parts(2, 0, 0, false, 2);

/// The price of one bitcoin in a currency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// The currency.
    pub currency: Currency,
    /// The price of one bitcoin.
    #[serde(with = "rust_decimal::serde::str")]
    pub per_bitcoin: Decimal,
}

impl Rate {
    /// Converts an amount of the currency, rounded up to whole satoshis. Bitcoin transactions cannot
    /// pay parts of a satoshi.
    ///
    /// `None` if the rate is not positive, or if the result exceeds 21 million bitcoin.
    pub fn to_bitcoin(self, amount: Decimal) -> Option<Msat> {
        if self.per_bitcoin <= Decimal::ZERO {
            return None;
        }
        let sat = amount.checked_mul(SAT_PER_BITCOIN.into())?.checked_div(self.per_bitcoin)?;
        let sat = sat.round_dp_with_strategy(0, RoundingStrategy::ToPositiveInfinity);
        let amount = Msat::from_sat(sat.to_u64()?);
        (amount <= Msat::MAX_MONEY).then_some(amount)
    }

    /// The value of an amount in the currency, rounded to its decimals.
    pub fn value(self, amount: Msat) -> Decimal {
        let decimals = Unit::Currency(self.currency).decimals();
        amount.in_bitcoin().saturating_mul(self.per_bitcoin).round_dp(decimals)
    }
}

/// The price of one bitcoin from a single source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourcePrice {
    /// The price of one bitcoin.
    pub per_bitcoin: Decimal,
    /// When the source gave it, in Unix seconds.
    pub quoted_at: u64,
}

/// There is no reliable price.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RateError {
    /// Too few sources have given a price recently.
    #[error(
        "{found} sources gave a price in the last {MAX_AGE_S} seconds, {MIN_SOURCES} are required"
    )]
    TooFewSources {
        /// The number of recent prices.
        found: usize,
    },
    /// The sources disagree.
    #[error("the sources differ by more than {}%: {lowest} to {highest}", (MAX_SPREAD * Decimal::ONE_HUNDRED).normalize())]
    Spread {
        /// The lowest price.
        lowest: Decimal,
        /// The highest price.
        highest: Decimal,
    },
}

/// The median of the largest group of prices that agree within 2% at the time `now`. One source that lies can
/// neither move it far nor prevent it.
///
/// # Errors
/// Fails unless three prices agree that are at most a minute old. Fails too if as many others agree on another price.
pub fn median(answers: &[SourcePrice], now: u64) -> Result<Decimal, RateError> {
    let is_recent = |answer: &&SourcePrice| {
        let is_in_range = answer.per_bitcoin > Decimal::ZERO && answer.per_bitcoin <= MAX_PRICE;
        is_in_range && now.abs_diff(answer.quoted_at) <= MAX_AGE_S
    };
    let mut prices: Vec<_> = answers.iter().filter(is_recent).map(|it| it.per_bitcoin).collect();
    prices.sort_unstable();
    if prices.len() < MIN_SOURCES {
        return Err(RateError::TooFewSources { found: prices.len() });
    }
    let spread = RateError::Spread { lowest: prices[0], highest: prices[prices.len() - 1] };
    let width = |group: &[Decimal]| group[group.len() - 1] - group[0];
    for size in (MIN_SOURCES..=prices.len()).rev() {
        let groups =
            || prices.windows(size).filter(|it| width(it) <= median_of_sorted(it) * MAX_SPREAD);
        let Some(group) = groups().min_by_key(|it| width(it)) else { continue };
        // Two disjoint clusters of equal size, such as official and parallel-market rates, give no
        // price.
        if groups().any(|other| other[0] > group[size - 1] || other[size - 1] < group[0]) {
            break;
        }
        // A group of even size has two middle prices. Within them, choose the value nearest to the
        // median of all sources.
        return Ok(median_of_sorted(&prices).clamp(group[(size - 1) / 2], group[size / 2]));
    }
    Err(spread)
}

/// The median of sorted prices, of which there is at least one.
fn median_of_sorted(prices: &[Decimal]) -> Decimal {
    match prices.len() % 2 {
        0 => (prices[prices.len() / 2 - 1] + prices[prices.len() / 2]) / Decimal::TWO,
        _ => prices[prices.len() / 2],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(prices: &[u64]) -> Vec<SourcePrice> {
        prices.iter().map(|&it| SourcePrice { per_bitcoin: it.into(), quoted_at: 1_000 }).collect()
    }

    #[test]
    fn the_median_ignores_one_liar() {
        assert_eq!(median(&answers(&[100, 101, 100]), 1_060), Ok(100.into()));
        assert_eq!(median(&answers(&[100, 101, 100, 5, 101]), 1_000), Ok(100.into()));
        assert_eq!(median(&answers(&[100, 101, 101, 9_000, 101]), 1_000), Ok(101.into()));
    }

    #[test]
    fn three_sources_that_agree_are_enough() {
        for (prices, expected) in [
            (&[1_500, 1_501, 1_499, 1_545][..], Some(1_500)),
            (&[5, 100, 101, 102, 200, 300, 400], Some(101)),
            (&[100, 100, 100, 100, 150, 150, 150], Some(100)),
            (&[100, 100, 100, 150, 150, 150], None),
            (&[100, 100, 150, 150], None),
        ] {
            assert_eq!(
                median(&answers(prices), 1_000).ok(),
                expected.map(Decimal::from),
                "{prices:?}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn two_liars_cannot_stop_or_move_three_honest_sources(
            honest in proptest::collection::vec(10_000..=10_100_u64, 3..7),
            liars in proptest::collection::vec(proptest::prop_oneof![9_700..10_400_u64, 0..u64::MAX], 0..3),
        ) {
            let price = median(&answers(&[honest, liars].concat()), 1_000).unwrap();
            assert!((Decimal::from(9_800)..=Decimal::from(10_300)).contains(&price), "{price}");
        }
    }

    #[test]
    fn old_few_or_different_prices_give_no_rate() {
        let too_few = |found| Err(RateError::TooFewSources { found });
        assert_eq!(median(&answers(&[100, 101]), 1_000), too_few(2));
        assert_eq!(median(&answers(&[100, 101, 0]), 1_000), too_few(2));
        assert_eq!(median(&answers(&[100, 101, 100]), 1_061), too_few(0));
        let error = median(&answers(&[100, 100, 103]), 1_000).unwrap_err();
        assert_eq!(error.to_string(), "the sources differ by more than 2%: 100 to 103");
    }

    #[test]
    fn conversions_round_up_to_whole_satoshis() {
        let rate = |price: u64| Rate { currency: Currency::EUR, per_bitcoin: price.into() };
        let cent = Decimal::new(1, 2);
        assert_eq!(rate(100_000).to_bitcoin(Decimal::ONE), Some(Msat::from_sat(1_000)));
        assert_eq!(rate(90_000).to_bitcoin(cent), Some(Msat::from_sat(12)), "11.1 sat");
        assert_eq!(rate(0).to_bitcoin(cent), None);
        assert_eq!(rate(1).to_bitcoin(Decimal::from(21_000_001)), None);
        assert_eq!(rate(1).to_bitcoin(Decimal::MAX), None);
    }

    #[test]
    fn prices_that_would_overflow_do_not_count() {
        let huge = [SourcePrice { per_bitcoin: Decimal::MAX, quoted_at: 1_000 }; 4];
        assert_eq!(median(&huge, 1_000), Err(RateError::TooFewSources { found: 0 }));
        assert_eq!(median(&answers(&[u64::MAX; 4]), 1_000), Ok(u64::MAX.into()));
    }
}
