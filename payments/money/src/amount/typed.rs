//! Reads amounts as people type them.
//!
//! Countries disagree about the point and the comma, and a wrong guess is wrong by a factor of
//! 1,000. So a spelling with two plausible meanings is refused, and the error shows how to write each.

use iso_currency::Currency;
use rust_decimal::Decimal;

use super::{AmountError, Price, Unit};

/// The longest text in bytes. A longer one is not quoted, because it may be a pasted secret.
const MAX_BYTES: usize = 64;

/// Names and signs that mean the same everywhere, unless the default currency uses the sign.
const NAMES: [(&str, Unit); 22] = [
    ("satoshi", Unit::Satoshi),
    ("satoshis", Unit::Satoshi),
    ("bitcoin", Unit::Bitcoin),
    ("bitcoins", Unit::Bitcoin),
    ("xbt", Unit::Bitcoin),
    ("₿", Unit::Bitcoin),
    ("€", Unit::Currency(Currency::EUR)),
    ("euro", Unit::Currency(Currency::EUR)),
    ("euros", Unit::Currency(Currency::EUR)),
    ("us$", Unit::Currency(Currency::USD)),
    ("r$", Unit::Currency(Currency::BRL)),
    ("£", Unit::Currency(Currency::GBP)),
    ("₹", Unit::Currency(Currency::INR)),
    ("₦", Unit::Currency(Currency::NGN)),
    ("₱", Unit::Currency(Currency::PHP)),
    ("₺", Unit::Currency(Currency::TRY)),
    ("₩", Unit::Currency(Currency::KRW)),
    ("₫", Unit::Currency(Currency::VND)),
    ("₴", Unit::Currency(Currency::UAH)),
    ("₪", Unit::Currency(Currency::ILS)),
    ("zł", Unit::Currency(Currency::PLN)),
    ("kč", Unit::Currency(Currency::CZK)),
];

impl Price {
    /// Reads a price as a person types it, for example `1.234,56 €`, `USD 1,234.56` or `21 000 sats`.
    ///
    /// A text without a unit is in the unit `default`, which also decides the meaning of signs such
    /// as `$`. A text can name another unit, so check [`unit`](Self::unit) if only one is allowed.
    /// Stored prices have one fixed form, which [`str::parse`] reads.
    ///
    /// ```
    /// use warpline_money::{Price, Unit};
    ///
    /// assert_eq!(Price::read("€1.234,5", None)?.to_string(), "1234.50 EUR");
    /// assert_eq!(Price::read("12,345", Some(Unit::Satoshi))?.to_string(), "12345 sat");
    /// assert!(Price::read("1.250 EUR", None).is_err());
    /// # Ok::<_, warpline_money::AmountError>(())
    /// ```
    ///
    /// # Errors
    /// Fails like [`new`](Self::new), if the text is no amount, and if it can mean two amounts.
    pub fn read(text: &str, default: Option<Unit>) -> Result<Self, AmountError> {
        read(text, default, Unit::decimals).and_then(|(amount, unit)| Self::new(amount, unit))
    }
}

/// Parses the amount and the unit, without checking the range or the number of decimals. The advice for an ambiguous
/// amount stays within `max_decimals`.
pub(super) fn read(
    text: &str,
    default: Option<Unit>,
    max_decimals: fn(Unit) -> u32,
) -> Result<(Decimal, Unit), AmountError> {
    let text = text.trim();
    if text.len() > MAX_BYTES {
        return Err(AmountError::Format(format!("{} characters", text.chars().count())));
    }
    let format = || AmountError::Format(text.replace(char::is_control, " "));
    let normalized: String = text.chars().filter_map(normalize_char).collect();
    let (before, number, after) = split(&normalized).ok_or_else(format)?;
    if before.contains('-') || after.contains('-') || (before, after) == ("(", ")") {
        return Err(AmountError::NotPositive);
    }
    let names = match [before.trim_matches(['+', ' ']), after] {
        [name, ""] | ["", name] => name.split_once(' ').unwrap_or((name, "")).into(),
        names => names,
    };
    if names.concat().contains(['(', ')', ',', '+']) || normalized.contains(char::is_control) {
        return Err(format());
    }
    let unit = match names {
        ["", ""] => default.ok_or_else(format)?,
        [name, ""] => parse_unit(name, default)?,
        // `$12 USD`: the code decides, and the sign must agree with it.
        [first, second] => {
            let code = second.parse().or_else(|_| first.parse()).map_err(|_| format())?;
            let agrees = |name| parse_unit(name, Some(code)) == Ok(code);
            (agrees(first) && agrees(second)).then_some(code).ok_or_else(format)?
        }
    };
    let amount = parse_number(number, unit, max_decimals(unit)).ok_or_else(format)??;
    // Some wallets write `₿21,000` for 21,000 satoshis (BIP 177).
    if names.contains(&"₿") && names.contains(&"") && amount >= Decimal::ONE {
        return Err(AmountError::UnknownUnit("₿".to_owned()));
    }
    Ok((amount, unit))
}

/// Replaces a character from another keyboard or a word processor with its form in ASCII.
fn normalize_char(character: char) -> Option<char> {
    let digit = |zero: char| char::from_digit(u32::from(character) - u32::from(zero), 10);
    match character {
        // These marks are invisible, and come along with copied text.
        '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{61c}' | '\u{2060}' | '\u{feff}' => None,
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => None,
        '’' | '‘' | 'ʼ' | '´' | '\u{66c}' => Some('\''),
        '−' | '–' | '—' | '－' => Some('-'),
        '．' | '\u{66b}' => Some('.'),
        '，' => Some(','),
        '￥' => Some('¥'),
        '０'..='９' => digit('０'),
        '\u{660}'..='\u{669}' => digit('\u{660}'),
        '\u{6f0}'..='\u{6f9}' => digit('\u{6f0}'),
        '\u{966}'..='\u{96f}' => digit('\u{966}'),
        _ if character.is_whitespace() => Some(' '),
        _ => Some(character),
    }
}

/// Splits a text into the part before the number, the number, and the part after it.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let mut start = text.find(|it: char| it.is_ascii_digit())?;
    let end = text.rfind(|it: char| it.is_ascii_digit())? + 1;
    if let Some(before) = text[..start].strip_suffix(['.', ',']) {
        // `Fr.50` can be 50 francs or half a franc.
        if before.ends_with(char::is_alphabetic) {
            return None;
        }
        start -= 1;
    }
    // Price tags write `12,-` for a whole amount.
    let after = &text[end..];
    let after = after.strip_prefix(['.', ',']).map_or(after, |it| it.trim_start_matches('-'));
    Some((text[..start].trim(), &text[start..end], after.trim()))
}

fn parse_unit(name: &str, default: Option<Unit>) -> Result<Unit, AmountError> {
    let lower = name.to_lowercase();
    let lower = lower.trim_end_matches('.');
    let is_symbol_of = |unit: &Unit| match unit {
        Unit::Currency(Currency::CHF) => ["fr", "sfr"].contains(&lower),
        Unit::Currency(currency) => {
            let sign = currency.symbol().symbol.to_lowercase();
            // `5 k` can mean 5,000, although it is also the sign of some currencies.
            (sign.trim_end_matches('.') == lower && !["k", "m"].contains(&lower))
                || (lower == "$" && sign.contains('$'))
        }
        _ => false,
    };
    let named = || NAMES.iter().find(|(it, _)| *it == lower).map(|&(_, unit)| unit);
    let unit = lower.parse().ok().or_else(|| default.filter(is_symbol_of)).or_else(named);
    unit.ok_or_else(|| AmountError::UnknownUnit(name.to_owned()))
}

/// Reads digits with separators. `None` if they are no number.
fn parse_number(number: &str, unit: Unit, max: u32) -> Option<Result<Decimal, AmountError>> {
    // A point or a comma that appears twice separates groups.
    let decimal_mark = number.chars().rfind(|it| ['.', ','].contains(it));
    let decimal_mark =
        decimal_mark.filter(|&decimal_mark| number.matches(decimal_mark).count() == 1);
    let (whole, fraction) =
        decimal_mark.and_then(|it| number.split_once(it)).unwrap_or((number, ""));
    let digits = strip_group_separators(whole).filter(|_| is_digits(fraction))?;
    let exact = |text: String| Decimal::from_str_exact(&text).ok();
    let Some(amount) = exact(format!("0{digits}.{fraction}0")) else {
        let decimals = AmountError::Decimals { unit, max: unit.decimals() };
        return Some(Err(if digits.len() > 16 { AmountError::TooLarge } else { decimals }));
    };
    if fraction.len() != 3 || !is_digits(whole) || amount < Decimal::ONE {
        return Some(Ok(amount));
    }
    // The ambiguous case: one separator before three digits, as in `1.250`.
    let thousands = exact(format!("{digits}{fraction}"))?;
    let has_groups = strip_group_separators(number).is_some();
    Some(match (unit, decimal_mark) {
        // Wallets write `21,000 sats`. A point stays ambiguous, because the shop's pages use it for
        // millisatoshis.
        (Unit::Satoshi, Some(',')) if has_groups => Ok(thousands),
        (Unit::Currency(_), _) if has_groups && unit.decimals() == 0 => Ok(thousands),
        (Unit::Bitcoin | Unit::Currency(_), Some('.')) if unit.decimals() >= 3 => Ok(amount),
        _ if amount.normalize().scale() > max => {
            Err(AmountError::ThousandsOrDecimals { thousands, max })
        }
        _ => Err(AmountError::ambiguous(thousands, amount)),
    })
}

/// The digits of a whole number without the separators of its groups. `None` if a group has a wrong length.
fn strip_group_separators(whole: &str) -> Option<String> {
    let Some(separator) = whole.chars().find(|it| !it.is_ascii_digit()) else {
        return Some(whole.to_owned());
    };
    let groups: Vec<_> = whole.split(separator).collect();
    let [first, middle @ .., last] = &groups[..] else { return None };
    let has_groups_of =
        |size| (1..=size).contains(&first.len()) && middle.iter().all(|it| it.len() == size);
    let is_grouped = ['.', ',', ' ', '\'', '_'].contains(&separator)
        && groups.iter().all(|it| is_digits(it))
        && !first.starts_with('0')
        && last.len() == 3
        // India writes `12,34,567`.
        && (has_groups_of(3) || (separator == ',' && has_groups_of(2)));
    is_grouped.then(|| groups.concat())
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|it| it.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The price or the error. An empty `default` is none.
    fn read(text: &str, default: &str) -> String {
        Price::read(text, default.parse().ok()).map_or_else(|it| it.to_string(), String::from)
    }

    #[test]
    fn ordinary_spellings_give_the_price() {
        for (default, expected, texts) in [
            (
                "EUR",
                "1234.56 EUR",
                &["1.234,56", "1,234.56", "1 234,56", "1'234.56", "1234,56"][..],
            ),
            ("", "12.50 EUR", &["€12.50", "12,50 EUR", "12,5€", "EUR 12.50", "+12.5 Euro"]),
            (
                "",
                "12.50 EUR",
                &["\u{200e}12,50\u{a0}€", "１２．５０ eur", "١٢٫٥ EUR", "€12.50 EUR"],
            ),
            ("EUR", "0.50 EUR", &[".5", ",50", "€.50", "0,500"]),
            ("CHF", "1200.00 CHF", &["Fr. 1’200.–", "1200.-", "1200.", "1 200"]),
            ("EUR", "1234567.00 EUR", &["1.234.567", "1,234,567", "12,34,567"]),
            ("EUR", "21000 sat", &["21000 sats", "21,000 sats", "21\u{202f}000 sat", "21_000sat"]),
            ("sat", "12345 sat", &["12,345", "12 345 satoshis", "0012345"]),
            ("sat", "1000.001 sat", &["1\u{202f}000.001 sat", "1,000.001", "1000,0010"]),
            ("JPY", "1250 JPY", &["¥1,250", "1.250", "1250.00"]),
            ("CAD", "5.00 CAD", &["$5", "5 $", "$5 CAD"]),
            ("", "5.00 USD", &["US$5", "$5 USD", "USD $5"]),
            ("EGP", "5.00 EGP", &["£5"]),
            ("EUR", "5.00 GBP", &["£5"]),
            ("", "1.250 KWD", &["1.250 KWD", "1,25 KWD"]),
            ("", "0.001 BTC", &["0,001 BTC", "₿0.001", "0.00100000 btc"]),
        ] {
            for text in texts {
                assert_eq!(read(text, default), expected, "{text}");
            }
        }
    }

    #[test]
    fn other_spellings_are_refused_with_their_cause() {
        for (text, default, expected) in [
            ("12.345", "sat", "write 12345 or 12.3450"),
            ("1000,000", "sat", "write 1000000 or 1000"),
            ("1,250", "EUR", "write 1250 or 1.25"),
            ("12.504", "EUR", "write 12504, or an amount with at most 2 decimals"),
            ("12.999", "EUR", "write 12999, or an amount with at most 2 decimals"),
            ("1234.500", "JPY", "write 1234500, or an amount with at most 0 decimals"),
            ("1,250", "BTC", "write 1250 or 1.25"),
            ("$5", "EUR", "`$` can mean several currencies"),
            ("₿21", "sat", "`₿` can mean several currencies"),
            ("5k", "ZMW", "unknown currency `k`"),
            ("12.5051", "EUR", "EUR has at most 2 decimals"),
            ("-5", "EUR", "greater than zero"),
            ("€ −5", "EUR", "greater than zero"),
            ("5,00-", "EUR", "greater than zero"),
            ("(5.00)", "EUR", "greater than zero"),
            ("0,00", "EUR", "greater than zero"),
            (&"9".repeat(40), "EUR", "too large"),
            (&"word ".repeat(20), "EUR", "found `99 characters`"),
        ] {
            assert!(read(text, default).contains(expected), "{text}: {}", read(text, default));
        }
        for text in
            ["", "12 50", "1,23,4", "1.234.56", "1,234 567", "1e9", "2+3", "Fr.50", "€5 USD", "5,,"]
        {
            assert!(read(text, "EUR").ends_with(&format!("found `{text}`")), "{text}");
        }
        assert!(read("12,50", "").ends_with("found `12,50`"));
    }

    fn units() -> impl Strategy<Value = Unit> {
        prop::sample::select(vec!["sat", "BTC", "EUR", "JPY", "KWD"])
            .prop_map(|it| it.parse().unwrap())
    }

    proptest! {
        #[test]
        fn each_country_s_spelling_gives_the_same_price(
            cents in (1..15_u32).prop_flat_map(|digits| 1..10_i64.pow(digits)),
            marks in prop::sample::select(vec![("", '.'), (",", '.'), (".", ','), ("\u{a0}", ','), ("’", '.')]),
            form in prop::sample::select(vec!["#", "€#", "# €", "EUR #", " #eur "]),
        ) {
            let mut number = (cents / 100).to_string();
            for index in (1..number.len()).rev().skip(2).step_by(3) {
                number.insert_str(index, marks.0);
            }
            let text = form.replace('#', &format!("{number}{}{:02}", marks.1, cents % 100));
            let euro = Unit::Currency(Currency::EUR);
            prop_assert_eq!(Price::read(&text, Some(euro)), Price::new(Decimal::new(cents, 2), euro));
        }

        #[test]
        fn both_spellings_in_the_advice_are_read(text in "[1-9][0-9]{0,3}[.,][0-9]{3}", unit in units()) {
            if let Err(AmountError::Ambiguous { thousands, amount }) = Price::read(&text, Some(unit)) {
                prop_assert_eq!(thousands, amount * Decimal::ONE_THOUSAND);
                for advice in [thousands, amount] {
                    let price = Price::read(&advice.to_string(), Some(unit));
                    prop_assert_eq!(price.map(Price::amount), Ok(advice));
                }
            }
        }

        #[test]
        fn no_digit_is_lost_or_invented(text in "[0-9]{0,4}[-0-9.,' €$₿k٣é]{0,8}", unit in units()) {
            if let Ok(price) = Price::read(&text, Some(unit)) {
                let digits = |text: &str| {
                    let digits: String = text.chars().filter_map(normalize_char).filter(char::is_ascii_digit).collect();
                    digits.trim_matches('0').to_owned()
                };
                prop_assert_eq!(digits(&text), digits(&price.to_string()));
            }
        }
    }
}
