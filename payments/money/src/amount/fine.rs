//! Prices with fractions of a cent, for API requests that are paid in stablecoins.

use std::fmt;

use rust_decimal::Decimal;

use super::{AmountError, Price, Unit, typed};

/// Tokens have at most this many decimals.
const MAX_DECIMALS: u32 = 18;

/// A [`Price`] that can have more decimals than its currency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinePrice {
    /// The amount, in `unit`.
    pub amount: Decimal,
    /// The unit.
    pub unit: Unit,
}

impl FinePrice {
    /// Reads a price as a person types it.
    ///
    /// # Errors
    /// Fails like [`Price::read`], but allows 18 decimals in a currency.
    pub fn read(text: &str) -> Result<Self, AmountError> {
        let max_decimals = |unit| match unit {
            Unit::Currency(_) => MAX_DECIMALS,
            other => other.decimals(),
        };
        let (amount, unit) = typed::read(text, None, max_decimals)?;
        match (Price::new(amount, unit), amount.normalize()) {
            (Err(AmountError::Decimals { unit: Unit::Currency(_), .. }), amount)
                if amount.scale() > MAX_DECIMALS =>
            {
                Err(AmountError::Decimals { unit, max: MAX_DECIMALS })
            }
            (Err(AmountError::Decimals { unit: Unit::Currency(_), .. }), amount) => {
                Price::new(amount.ceil(), unit).map(|_| Self { amount, unit })
            }
            (price, _) => price.map(Self::from),
        }
    }

    /// `None` if the price has parts of a cent.
    pub fn whole(self) -> Option<Price> {
        let Self { amount, unit } = self;
        (amount.scale() <= unit.decimals()).then_some(Price { amount, unit })
    }
}

impl From<Price> for FinePrice {
    fn from(Price { amount, unit }: Price) -> Self {
        Self { amount, unit }
    }
}

impl fmt::Display for FinePrice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.amount, self.unit.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_keeps_parts_of_a_cent() {
        let advice = FinePrice::read("12.999 EUR").unwrap_err().to_string();
        assert!(advice.ends_with("write 12999 or 12.9990"), "{advice}");
        assert_eq!(FinePrice::read("12.9990 EUR").unwrap().to_string(), "12.999 EUR");
    }

    #[test]
    fn only_currencies_get_more_decimals() {
        let read =
            |text| FinePrice::read(text).ok().map(|it| (it.to_string(), it.whole().is_some()));
        for (text, shown, is_whole) in [
            ("0.0020 EUR", "0.002 EUR", false),
            ("0,001€", "0.001 EUR", false),
            ("0.5 EUR", "0.50 EUR", true),
        ] {
            assert_eq!(read(text), Some((shown.to_owned(), is_whole)));
        }
        for text in
            ["1.001 EUR", "0.0001 sat", "0.000 EUR", "-0.001 EUR", "0.0000000000000000001 EUR"]
        {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
