//! The fee and the exchange spread that a shop keeps from a remittance.

use rust_decimal::{Decimal, RoundingStrategy, prelude::ToPrimitive as _};
use serde::{Deserialize, Serialize};

use crate::{Msat, Rate, Unit};

const MSAT_PER_SAT: u64 = 1_000;

/// The shop's part of each remittance, in percent of what the customer pays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Margin {
    fee: Decimal,
    spread: Decimal,
}

/// A margin leaves nothing for the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the fee and the spread must be at least 0%, and together less than 100%")]
pub struct MarginError;

/// A payment in three parts, which add up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split {
    /// What leaves the shop for the receiver: whole satoshis.
    pub sent: Msat,
    /// The shop's fee.
    pub fee: Msat,
    /// The difference between the market's rate and the customer's.
    pub spread: Msat,
}

impl Split {
    /// What the customer pays.
    pub fn paid(&self) -> Msat {
        self.sent.plus(self.fee).plus(self.spread)
    }

    /// The split of a partial payment. `part` is a fraction of at most 1. The amounts are rounded
    /// down.
    #[must_use]
    pub fn part(&self, part: Decimal) -> Self {
        let reduce = |amount: Msat| {
            let amount = (Decimal::from(amount.get()) * part).floor();
            Msat::new(amount.to_u64().unwrap_or_default())
        };
        Self { sent: reduce(self.sent), fee: reduce(self.fee), spread: reduce(self.spread) }
    }
}

impl Margin {
    /// A margin of `fee` and `spread` percent.
    ///
    /// # Errors
    /// Fails if one of them is negative, or if nothing is left for the receiver.
    pub fn new(fee: Decimal, spread: Decimal) -> Result<Self, MarginError> {
        let is_valid = fee >= Decimal::ZERO
            && spread >= Decimal::ZERO
            && fee.checked_add(spread).is_some_and(|it| it < Decimal::ONE_HUNDRED);
        if is_valid { Ok(Self { fee, spread }) } else { Err(MarginError) }
    }

    /// Splits what the customer pays; `None` if the receiver would get less than a satoshi.
    pub fn split(self, paid: Msat) -> Option<Split> {
        let part = |percent: Decimal| {
            let part = Decimal::from(paid.get()).checked_mul(percent)? / Decimal::ONE_HUNDRED;
            part.ceil().to_u64().map(Msat::new)
        };
        let (fee, spread) = (part(self.fee)?, part(self.spread)?);
        let left = paid.minus(fee).minus(spread);
        let sent = Msat::from_sat(left.get() / MSAT_PER_SAT);
        // The fee absorbs the rounding to whole satoshis.
        let fee = paid.minus(sent).minus(spread);
        (sent > Msat::ZERO).then_some(Split { sent, fee, spread })
    }

    /// Finds the payment from which the receiver gets exactly `sent`. `None` if it is more than all
    /// bitcoin.
    pub fn split_for(self, sent: Msat) -> Option<Split> {
        let left = Decimal::ONE_HUNDRED - self.fee - self.spread;
        let paid =
            Decimal::from(sent.get()).checked_mul(Decimal::ONE_HUNDRED)?.checked_div(left)?;
        let paid = Msat::from_sat(Msat::new(paid.ceil().to_u64()?).sat_ceil());
        let spread = Decimal::from(paid.get()).checked_mul(self.spread)? / Decimal::ONE_HUNDRED;
        let spread = Msat::new(spread.to_u64()?).min(paid.minus(sent));
        let fee = paid.minus(sent).minus(spread);
        (paid <= Msat::MAX_MONEY).then_some(Split { sent, fee, spread })
    }
}

impl Rate {
    /// What an amount buys in the currency, rounded down to its decimals.
    pub fn buys(self, amount: Msat) -> Decimal {
        let decimals = Unit::Currency(self.currency).decimals();
        let value = amount.in_bitcoin().saturating_mul(self.per_bitcoin);
        value.round_dp_with_strategy(decimals, RoundingStrategy::ToZero)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn margin(fee: u32, spread: u32) -> Margin {
        Margin::new(Decimal::new(fee.into(), 2), Decimal::new(spread.into(), 2)).unwrap()
    }

    #[test]
    fn a_payment_is_split_as_announced() {
        let sat = Msat::from_sat;
        let split = Split { sent: sat(98_500), fee: sat(1_000), spread: sat(500) };
        assert_eq!(margin(100, 50).split(sat(100_000)), Some(split));
        assert_eq!(margin(100, 50).split_for(sat(98_500)), Some(split));
        assert_eq!(margin(0, 0).split(Msat::new(999)), None);
        assert_eq!(Margin::new(Decimal::ONE_HUNDRED, Decimal::ZERO), Err(MarginError));
        assert_eq!(Margin::new(Decimal::NEGATIVE_ONE, Decimal::ZERO), Err(MarginError));
    }

    proptest! {
        #[test]
        fn no_unit_is_lost(msat in 1..=Msat::MAX_MONEY.get(), fee in 0..5_000_u32, spread in 0..4_999_u32) {
            let margin = margin(fee, spread);
            if let Some(split) = margin.split(Msat::new(msat)) {
                prop_assert_eq!(split.paid(), Msat::new(msat));
                prop_assert_eq!(split.sent.get() % MSAT_PER_SAT, 0);
            }
            if let Some(split) = margin.split_for(Msat::new(msat)) {
                prop_assert_eq!(split.sent, Msat::new(msat));
                prop_assert!(split.paid().get() % MSAT_PER_SAT == 0);
                // The same payment would also have been enough in the other direction.
                let again = margin.split(split.paid());
                prop_assert!(msat < MSAT_PER_SAT || again.is_some_and(|it| it.sent.get() / MSAT_PER_SAT >= msat / MSAT_PER_SAT - 1));
            }
        }
    }
}
