//! Numbers, amounts and dates in the payer's language.
//!
//! The forms can parse each amount as it is formatted here. Payment URIs never use these formats.

use jiff::{Timestamp, tz::TimeZone};
use rust_decimal::Decimal;
use warpline_money::{AmountError, Currency, IssuedAmount, Msat, Price, Rate, Unit};

use super::language::Language;

/// A narrow space that does not break the line.
const SPACE: &str = "\u{202f}";

/// The decimals with which wallets write bitcoin.
pub(super) const BITCOIN_DECIMALS: u32 = 8;

/// A number with at least `decimals` decimals, and no other zeros at its end.
pub(super) fn padded(number: Decimal, decimals: u32) -> Decimal {
    let mut number = number.normalize();
    number.rescale(number.scale().max(decimals));
    number
}

impl Language {
    fn has_decimal_comma(&self) -> bool {
        self.text("number.decimal") == ","
    }

    /// Writes a number with `group` between its thousands.
    fn grouped(&self, number: Decimal, group: &str) -> String {
        let digits = number.abs().to_string();
        let (whole, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
        let mut text = String::from(if number < Decimal::ZERO { "−" } else { "" });
        for (index, digit) in whole.chars().enumerate() {
            if index > 0 && (whole.len() - index) % 3 == 0 {
                text.push_str(group);
            }
            text.push(digit);
        }
        if !fraction.is_empty() {
            text.extend([self.text("number.decimal"), fraction]);
        }
        text
    }

    pub(super) fn number(&self, number: Decimal) -> String {
        let group = self.text("number.group");
        self.grouped(number, if group == "space" { SPACE } else { group })
    }

    pub(super) fn percent(&self, number: Decimal) -> String {
        self.fill("number.percent", &[("number", &self.number(number.normalize()))])
    }

    /// An amount with its unit. It has at least the usual decimals of that unit.
    pub(super) fn amount(&self, amount: Decimal, unit: Unit) -> String {
        let is_sat = unit == Unit::Satoshi;
        let mut amount = match unit {
            Unit::Satoshi => amount.normalize(),
            Unit::Bitcoin => padded(amount, BITCOIN_DECIMALS),
            Unit::Currency(_) => padded(amount, unit.decimals()),
        };
        // With exactly three decimals, `1,250` could also mean 1250, and the forms would refuse it
        // as ambiguous. A fourth decimal removes the doubt.
        let is_short = (Decimal::ONE..Decimal::ONE_THOUSAND).contains(&amount);
        if amount.scale() == 3 && is_short && (is_sat || self.has_decimal_comma()) {
            amount.rescale(4);
        }
        // Wallets disagree on whether `21.000 sat` is 21 or 21000 satoshis. So satoshis are grouped
        // with spaces in all languages.
        let number = if is_sat { self.grouped(amount, SPACE) } else { self.number(amount) };
        let key = match unit {
            Unit::Currency(Currency::EUR) => "price.eur",
            Unit::Currency(Currency::BRL) => "price.brl",
            _ => "price.other",
        };
        self.fill(key, &[("amount", &number), ("code", unit.code())])
    }

    pub(super) fn price(&self, price: Price) -> String {
        self.amount(price.amount(), price.unit())
    }

    pub(super) fn sat(&self, amount: Msat) -> String {
        self.price(amount.into())
    }

    pub(super) fn bitcoin(&self, amount: Msat) -> String {
        self.amount(amount.in_bitcoin(), Unit::Bitcoin)
    }

    /// An amount of a stablecoin.
    pub(super) fn issued(&self, IssuedAmount { amount, currency }: IssuedAmount) -> String {
        self.amount(amount, Unit::Currency(currency))
    }

    /// The price of one bitcoin.
    pub(super) fn rate(&self, rate: Rate) -> String {
        let unit = Unit::Currency(rate.currency);
        self.amount(rate.per_bitcoin.round_dp(unit.decimals()), unit)
    }

    /// The date and the time of day, with the abbreviation of the zone.
    pub(super) fn date(&self, time_s: u64, zone: TimeZone) -> String {
        let time = i64::try_from(time_s).ok().and_then(|it| Timestamp::from_second(it).ok());
        let time = time.unwrap_or(Timestamp::MAX).to_zoned_datetime(zone);
        let mut months = self.text("date.months").split(", ");
        let month = months.nth(usize::from(time.month().unsigned_abs()) - 1).unwrap_or_default();
        let (day, year) = (time.day().to_string(), time.year().to_string());
        let time = time.strftime("%H:%M %Z").to_string();
        self.fill("date.form", &[("day", &day), ("month", month), ("year", &year), ("time", &time)])
    }

    /// Reads a typed amount, which is in `unit` unless it names another. The error is a sentence for the page.
    pub(super) fn read_price(&self, typed: &str, unit: Unit) -> Result<Price, String> {
        let price = Price::read(typed, Some(unit)).map_err(|error| self.explain(&error))?;
        // `Price::read` takes `1.250 BTC` and `1,250 sat` as wallets write them in English. A payer
        // whose language has a decimal comma may mean an amount that differs by a factor of 1,000.
        // So parse again with points and commas swapped, and refuse the amount if that reading is
        // ambiguous.
        let swap = |mark| match mark {
            '.' | '．' => ',',
            ',' | '，' => '.',
            other => other,
        };
        match Price::read(&typed.chars().map(swap).collect::<String>(), Some(unit)) {
            Err(error @ AmountError::Ambiguous { .. }) if self.has_decimal_comma() => {
                Err(self.explain(&error))
            }
            _ => Ok(price),
        }
    }

    fn explain(&self, error: &AmountError) -> String {
        let plain = |number: Decimal| self.grouped(number, "");
        match error {
            AmountError::Format(text) => {
                let example = plain(Decimal::new(1250, 2));
                self.fill("amount.unreadable", &[("example", &example), ("text", text)])
            }
            AmountError::UnknownUnit(text) => self.fill("amount.currency", &[("text", text)]),
            AmountError::NotPositive => self.text("amount.zero").to_owned(),
            AmountError::Decimals { unit, max } => {
                self.fill("amount.decimals", &[("code", unit.code()), ("count", &max.to_string())])
            }
            AmountError::Ambiguous { thousands, amount } => {
                let (large, small) = (plain(*thousands), plain(*amount));
                self.fill("amount.ambiguous", &[("large", &large), ("small", &small)])
            }
            AmountError::ThousandsOrDecimals { thousands, max } => {
                let large = plain(*thousands);
                self.fill("amount.thousands", &[("large", &large), ("count", &max.to_string())])
            }
            AmountError::TooLarge => self.text("amount.large").to_owned(),
        }
    }
}
