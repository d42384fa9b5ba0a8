//! What banks accept: characters, lengths, and decimals.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};
use rust_decimal::Decimal;
use warpline_money::{AmountError, Currency, Price, Unit};

/// The longest identifier in characters.
pub(crate) const MAX_ID_CHARS: usize = 35;
/// The longest text for a receiver in characters.
pub(crate) const MAX_TEXT_CHARS: usize = 140;

/// Returns an amount of at least zero with all decimals of its currency.
pub(crate) fn validate_amount(
    mut amount: Decimal,
    currency: Currency,
) -> Result<Decimal, AmountError> {
    if amount.is_zero() {
        amount.rescale(Unit::Currency(currency).decimals());
        return Ok(amount);
    }
    Price::new(amount, Unit::Currency(currency)).map(Price::amount)
}

/// Whether all banks in the Single Euro Payments Area accept a character (EPC217-08).
pub(crate) const fn is_allowed(character: char) -> bool {
    matches!(character, 'a'..='z' | 'A'..='Z' | '0'..='9')
        || matches!(character, '/' | '-' | '?' | ':' | '(' | ')' | '.' | ',' | '\'' | '+' | ' ')
}

/// Writes a text with characters that all banks accept: `Jürgen & Søn` becomes `Jurgen + Son`.
pub fn latin(text: &str) -> String {
    let allowed = |character| match character {
        '&' => '+',
        '_' => '-',
        _ if is_allowed(character) => character,
        _ if character.is_whitespace() => ' ',
        _ => '.',
    };
    deunicode::deunicode(text).trim().chars().map(allowed).collect()
}

/// Truncates a text from a file to 500 characters, the limit of all ISO 20022 fields that are read
/// here. A longer one would fill the memory if many movements copied it.
pub(crate) fn short(text: &str) -> String {
    text.chars().take(500).collect()
}

/// Whether two texts are the number of the same account. Banks write spaces and hyphens as they like.
pub(crate) fn is_same_account(one: &str, other: &str) -> bool {
    fn digits(text: &str) -> impl Iterator<Item = char> {
        text.chars().filter(|it| it.is_alphanumeric()).map(|it| it.to_ascii_uppercase())
    }
    digits(one).eq(digits(other))
}

/// The encoding of a text in UTF-16 without a byte order mark, if it starts with two characters of ASCII.
pub(crate) fn bare_utf16(file: &[u8]) -> Option<&'static Encoding> {
    match file {
        [1..=127, 0, 1..=127, 0, ..] => Some(UTF_16LE),
        [0, 1..=127, 0, 1..=127, ..] => Some(UTF_16BE),
        _ => None,
    }
}

/// Replaces the characters that XML cannot contain.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    let is_forbidden = |it: char| it.is_control() || matches!(it, '\u{fffe}' | '\u{ffff}');
    match text.contains(is_forbidden) {
        true => text.replace(is_forbidden, " ").into(),
        false => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_written_as_banks_accept_them() {
        assert_eq!(latin("Jürgen & Søn_1 "), "Jurgen + Son-1");
        assert_eq!(latin("Łukasz Żółć"), "Lukasz Zolc");
        assert_eq!(latin("O'Neill <b>"), "O'Neill .b.");
        assert!(latin("東京\n株式会社 \u{1f600}").chars().all(is_allowed));
    }

    #[test]
    fn amounts_have_the_decimals_of_their_currency() {
        let text = |amount: &str, currency| {
            validate_amount(amount.parse().unwrap(), currency).map(|it| it.to_string())
        };
        assert_eq!(text("12.5", Currency::EUR), Ok("12.50".to_owned()));
        assert_eq!(text("0", Currency::EUR), Ok("0.00".to_owned()));
        assert_eq!(text("7.000", Currency::JPY), Ok("7".to_owned()));
        assert!(text("7.5", Currency::JPY).is_err());
        assert!(text("0.001", Currency::EUR).is_err());
        assert!(text("-1", Currency::EUR).is_err());
    }
}
