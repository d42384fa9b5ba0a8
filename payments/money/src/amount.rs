//! Amounts of bitcoin, and prices in bitcoin or a currency.

pub(crate) mod fine;
mod typed;

use std::{fmt, iter::Sum, str::FromStr};

use bitcoin::Amount;
use iso_currency::Currency;
use rust_decimal::{Decimal, prelude::ToPrimitive as _};
use serde::{Deserialize, Serialize};

const MSAT_PER_SAT: u64 = 1_000;
const SAT_PER_BITCOIN: u64 = 100_000_000;

/// An amount of bitcoin in thousandths of a satoshi, the smallest unit of Lightning payments.
///
/// All bitcoin that will ever exist is below 2^61 units. So additions saturate only for amounts that
/// cannot exist.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Msat(u64);

impl Msat {
    /// Zero millisatoshis.
    pub const ZERO: Self = Self(0);
    /// The 21 million bitcoin that can exist.
    pub const MAX_MONEY: Self = Self::from_sat(21_000_000 * SAT_PER_BITCOIN);

    /// An amount in thousandths of a satoshi.
    pub const fn new(msat: u64) -> Self {
        Self(msat)
    }

    /// An amount in satoshis.
    pub const fn from_sat(sat: u64) -> Self {
        Self(sat.saturating_mul(MSAT_PER_SAT))
    }

    /// The amount in thousandths of a satoshi.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The amount in satoshis, rounded up.
    pub const fn sat_ceil(self) -> u64 {
        self.0.div_ceil(MSAT_PER_SAT)
    }

    /// The amount in bitcoin.
    pub fn in_bitcoin(self) -> Decimal {
        Decimal::new(i64::try_from(self.0).unwrap_or(i64::MAX), 11).normalize()
    }

    /// The sum, at most `u64::MAX` units.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    /// The difference, or zero if `other` is larger.
    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

impl From<Amount> for Msat {
    fn from(amount: Amount) -> Self {
        Self::from_sat(amount.to_sat())
    }
}

impl Sum for Msat {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::ZERO, Self::plus)
    }
}

/// Writes satoshis, with three decimals if the amount is not a whole number of them.
impl fmt::Display for Msat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sat, rest) = (self.0 / MSAT_PER_SAT, self.0 % MSAT_PER_SAT);
        match rest {
            0 => write!(f, "{sat} sat"),
            _ => write!(f, "{sat}.{rest:03} sat"),
        }
    }
}

/// The unit of a price.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unit {
    /// One hundred-millionth of a bitcoin.
    Satoshi,
    /// A bitcoin.
    Bitcoin,
    /// A currency of ISO 4217.
    Currency(Currency),
}

impl Unit {
    /// The number of decimals that a price can have.
    pub fn decimals(self) -> u32 {
        match self {
            Self::Satoshi => 3,
            Self::Bitcoin => 11,
            Self::Currency(currency) => match currency.exponent() {
                Some(exponent) => exponent as u32,
                None => 0,
            },
        }
    }

    /// The code: `sat`, `BTC`, or that of ISO 4217.
    pub fn code(self) -> &'static str {
        match self {
            Self::Satoshi => "sat",
            Self::Bitcoin => "BTC",
            Self::Currency(currency) => currency.code(),
        }
    }
}

/// Reads `sat`, `BTC` and the codes of ISO 4217, in upper or lower case.
impl FromStr for Unit {
    type Err = AmountError;

    fn from_str(code: &str) -> Result<Self, AmountError> {
        match code.to_ascii_uppercase().as_str() {
            "SAT" | "SATS" => Ok(Self::Satoshi),
            "BTC" => Ok(Self::Bitcoin),
            code => Currency::from_code(code)
                .map(Self::Currency)
                .ok_or_else(|| AmountError::UnknownUnit(code.to_owned())),
        }
    }
}

/// A price as a shop names it, for example `12.50 EUR` or `500 sat`. It is greater than zero, except for
/// [`Price::zero`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Price {
    amount: Decimal,
    unit: Unit,
}

impl From<Msat> for Price {
    fn from(amount: Msat) -> Self {
        let sat = Decimal::new(i64::try_from(amount.0).unwrap_or(i64::MAX), 3);
        Self { amount: sat.normalize(), unit: Unit::Satoshi }
    }
}

/// A text is not a price.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AmountError {
    /// The text does not consist of a number and a unit.
    #[error("expected a price such as `12.50 EUR` or `500 sat`, found `{0}`")]
    Format(String),
    /// The unit is unknown, or it is a sign that several currencies use.
    #[error("{}: use `sat`, `BTC` or a code of ISO 4217 such as `EUR`", match .0.as_str() {
        sign @ ("$" | "¥" | "kr" | "₿") => format!("`{sign}` can mean several currencies"),
        name => format!("unknown currency `{name}`"),
    })]
    UnknownUnit(String),
    /// The amount is zero or negative.
    #[error("the amount must be greater than zero")]
    NotPositive,
    /// The amount has more decimals than its unit.
    #[error("{} has at most {max} decimals", unit.code())]
    Decimals {
        /// The unit.
        unit: Unit,
        /// The highest number of decimals.
        max: u32,
    },
    /// A point or a comma before three digits separates thousands in some countries, and decimals in others.
    #[error(
        "this can mean two amounts, because countries use points and commas differently: write \
         {thousands} or {amount}"
    )]
    Ambiguous {
        /// The amount if the mark separates thousands.
        thousands: Decimal,
        /// The amount if it separates decimals.
        amount: Decimal,
    },
    /// As [`Ambiguous`](Self::Ambiguous), but the unit lacks the decimals of the smaller amount. To propose a rounded
    /// one would change the payment.
    #[error(
        "this can mean two amounts, because countries use points and commas differently: write \
         {thousands}, or an amount with at most {max} decimals"
    )]
    ThousandsOrDecimals {
        /// The amount if the mark separates thousands.
        thousands: Decimal,
        /// The highest number of decimals.
        max: u32,
    },
    /// The amount is above 21 million bitcoin, or above 10^15 in another currency.
    #[error("the amount is too large")]
    TooLarge,
}

impl AmountError {
    /// The error for an ambiguous amount. It spells both meanings exactly, and without ambiguity.
    fn ambiguous(thousands: Decimal, amount: Decimal) -> Self {
        let mut amount = amount.normalize();
        if amount.scale() == 3 {
            amount.rescale(4);
        }
        Self::Ambiguous { thousands, amount }
    }
}

impl Price {
    /// The highest amount in a fiat currency: 10^15.
    const MAX: Decimal = Decimal::from_parts(0xa4c6_8000, 0x0003_8d7e, 0, false, 0);

    /// Creates a price.
    ///
    /// # Errors
    /// Fails if the amount is not greater than zero, too large, or has too many decimals.
    pub fn new(amount: Decimal, unit: Unit) -> Result<Self, AmountError> {
        if amount <= Decimal::ZERO {
            return Err(AmountError::NotPositive);
        }
        let (mut amount, max) = (amount.normalize(), unit.decimals());
        if amount.scale() > max {
            return Err(AmountError::Decimals { unit, max });
        }
        // People write 12.50 EUR, but 0.1 BTC.
        if let Unit::Currency(_) = unit {
            amount.rescale(max);
        }
        let price = Self { amount, unit };
        let is_in_range = match unit {
            Unit::Currency(_) => amount <= Self::MAX,
            _ => price.in_bitcoin().is_some_and(|amount| amount <= Msat::MAX_MONEY),
        };
        if is_in_range { Ok(price) } else { Err(AmountError::TooLarge) }
    }

    /// The price of a free invoice, or of one whose payer has not chosen the amount yet. Parsing
    /// never returns it.
    pub fn zero(unit: Unit) -> Self {
        let decimals = if matches!(unit, Unit::Currency(_)) { unit.decimals() } else { 0 };
        Self { amount: Decimal::new(0, decimals), unit }
    }

    /// The amount, in [`unit`](Self::unit). In a currency, it has all its decimals.
    pub const fn amount(self) -> Decimal {
        self.amount
    }

    /// The unit of the amount.
    pub const fn unit(self) -> Unit {
        self.unit
    }

    /// The price in bitcoin; `None` if its unit is a currency.
    pub fn in_bitcoin(self) -> Option<Msat> {
        let msat_per_unit = match self.unit {
            Unit::Satoshi => MSAT_PER_SAT,
            Unit::Bitcoin => SAT_PER_BITCOIN * MSAT_PER_SAT,
            Unit::Currency(_) => return None,
        };
        self.amount.checked_mul(msat_per_unit.into())?.to_u64().map(Msat)
    }
}

impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.amount, self.unit.code())
    }
}

/// Reads the form in which prices are stored. [`Price::read`] reads what people type.
impl FromStr for Price {
    type Err = AmountError;

    fn from_str(text: &str) -> Result<Self, AmountError> {
        let format = || AmountError::Format(text.to_owned());
        let start = text.find(|it: char| it.is_ascii_alphabetic()).ok_or_else(format)?;
        let (amount, unit) = text.split_at(start);
        let amount = Decimal::from_str_exact(amount.trim()).map_err(|_| format())?;
        let unit = unit.trim_end();
        if !unit.bytes().all(|it| it.is_ascii_alphabetic()) {
            return Err(format());
        }
        let unit: Unit = unit.parse()?;
        let (written_decimals, significant_decimals) = (amount.scale(), amount.normalize().scale());
        let allows_three_decimals = unit != Unit::Satoshi && unit.decimals() >= 3;
        if written_decimals == 3
            && significant_decimals < 3
            && amount >= Decimal::ONE
            && !allows_three_decimals
        {
            let amount = amount.normalize();
            return Err(AmountError::Ambiguous {
                thousands: (amount * Decimal::ONE_THOUSAND).normalize(),
                amount,
            });
        }
        Self::new(amount, unit)
    }
}

impl From<Price> for String {
    fn from(price: Price) -> Self {
        price.to_string()
    }
}

impl TryFrom<String> for Price {
    type Error = AmountError;

    fn try_from(text: String) -> Result<Self, AmountError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_error(text: &str) -> String {
        text.parse::<Price>().unwrap_err().to_string()
    }

    #[test]
    fn prices_are_read_and_written() {
        for (text, expected) in [
            ("12.5 eur", "12.50 EUR"),
            (" 1000 JPY ", "1000 JPY"),
            ("0.001 KWD", "0.001 KWD"),
            ("1.250 KWD", "1.250 KWD"),
            ("0.500 EUR", "0.50 EUR"),
            ("500sats", "500 sat"),
            ("0.5 sat", "0.5 sat"),
            ("0.00100 BTC", "0.001 BTC"),
        ] {
            let price: Price = text.parse().unwrap();
            assert_eq!(price.to_string(), expected);
            assert_eq!(expected.parse(), Ok(price));
        }
        assert_eq!(
            "0.001 BTC".parse::<Price>().unwrap().in_bitcoin(),
            Some(Msat::from_sat(100_000))
        );
        assert_eq!("1.5 sat".parse::<Price>().unwrap().in_bitcoin(), Some(Msat::new(1_500)));
        assert_eq!("1 EUR".parse::<Price>().unwrap().in_bitcoin(), None);
    }

    #[test]
    fn impossible_prices_are_refused() {
        assert!(parse_error("12.50").contains("such as `12.50 EUR`"));
        assert!(parse_error("1e9 EUR").contains("such as"));
        assert!(parse_error("12,50 EUR").contains("such as"));
        assert!(parse_error("5 EURO").contains("unknown currency `EURO`"));
        assert_eq!(parse_error("12.505 EUR"), "EUR has at most 2 decimals");
        for (text, expected) in [
            ("1.250 EUR", "write 1250 or 1.25"),
            ("5.000 sat", "write 5000 or 5"),
            ("1.250 JPY", "write 1250 or 1.25"),
        ] {
            assert!(parse_error(text).ends_with(expected), "{}", parse_error(text));
        }
        assert_eq!(parse_error("0.5 JPY"), "JPY has at most 0 decimals");
        assert_eq!(parse_error("0 EUR"), "the amount must be greater than zero");
        assert_eq!(parse_error("-1 sat"), "the amount must be greater than zero");
        assert_eq!(parse_error("21000001 BTC"), "the amount is too large");
        assert_eq!(parse_error("1000000000000001 EUR"), "the amount is too large");
        assert_eq!(Price::MAX, Decimal::from(1_000_000_000_000_000_u64));
    }
}
