//! Tells a misplaced payment from a title.
//!
//! A title can have a date, an address, or the payer's own IBAN. A payment has an account together with an amount.

use std::str::FromStr as _;

use iban::Iban;
use warpline_money::{AmountError, Currency, Price, Unit};

use super::REQUIRED;

/// An IBAN has at most 34 characters, in groups of four.
const MAX_IBAN_WORDS: usize = 9;
/// The fewest digits of an account that is no IBAN.
const MIN_ACCOUNT_DIGITS: usize = 5;

/// Whether these cells look like a payment. Their order is unknown, and one cell can be a whole row with spaces.
pub(super) fn is_payment(cells: &[&str]) -> bool {
    let words = cells.iter().flat_map(|cell| cell.split([' ', '\u{a0}', ':', '"']));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let amounts = cells.iter().filter(|cell| is_amount(cell)).count();
    let is_account_of_payment = |cell: &&str| {
        // An account of digits can be read as an amount too, so another cell must be the amount.
        let has_amount = amounts > usize::from(is_amount(cell));
        is_iban(cell) || (has_amount && can_be_account(cell))
    };
    let is_whole_row = cells.len() >= REQUIRED.len() && cells.iter().any(is_account_of_payment);
    let has_amount = amounts > 0 || words.iter().any(|word| has_cents(word));
    let is_paid_iban =
        |rest: &[&str]| has_amount || rest.first().is_some_and(|word| is_amount(word));
    let is_paid_number = |pair: &[&str]| {
        can_be_account(pair[0]) && !pair[0].contains(['.', ',']) && has_cents(pair[1])
    };
    is_whole_row
        || (0..words.len()).filter_map(|at| after_iban(&words[at..])).any(is_paid_iban)
        || words.windows(2).any(is_paid_number)
}

fn is_iban(text: &str) -> bool {
    Iban::from_str(&text.replace([' ', '-', '\''], "").to_uppercase()).is_ok()
}

/// The words after the IBAN with which `words` start.
fn after_iban<'a>(words: &'a [&'a str]) -> Option<&'a [&'a str]> {
    let check_digits = words.first()?.trim_start_matches('\'').get(2..4)?;
    if !check_digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let length =
        (1..=words.len().min(MAX_IBAN_WORDS)).find(|length| is_iban(&words[..*length].concat()))?;
    Some(&words[length..])
}

/// Whether a text can be the number of an account, also an IBAN with a typing error.
fn can_be_account(text: &str) -> bool {
    let groups = text.split(|mark: char| !mark.is_numeric()).filter(|group| !group.is_empty());
    let lengths = Vec::from_iter(groups.map(str::len));
    let is_date = matches!(lengths[..], [4, 1 | 2] | [1 | 2, 4] | [4, 1 | 2, 1 | 2, ..])
        || matches!(lengths[..], [1 | 2, 1 | 2, 4, ..]);
    lengths.iter().sum::<usize>() >= MIN_ACCOUNT_DIGITS && !is_date
}

fn is_amount(text: &str) -> bool {
    let read = |text| Price::read(text, Some(Unit::Currency(Currency::USD)));
    let price = match read(text) {
        // A local sign, as in `Fr. 5` or `5 lei`, is no word of a title, as in `May 2027`.
        Err(AmountError::UnknownUnit(sign))
            if sign.matches(char::is_alphabetic).count() <= 2
                || !sign.contains(char::is_uppercase) =>
        {
            read(text.trim_matches(|mark: char| !mark.is_numeric()))
        }
        price => price,
    };
    let has_other_decimals = matches!(
        price,
        Err(AmountError::Ambiguous { .. }
            | AmountError::ThousandsOrDecimals { .. }
            | AmountError::Decimals { .. })
    );
    (price.is_ok() || has_other_decimals) && !is_iban(text)
}

fn has_cents(word: &str) -> bool {
    let decimals = word.rsplit_once(['.', ',']).map(|(_, decimals)| decimals);
    decimals.is_some_and(|decimals| decimals.matches(char::is_numeric).count() == 2)
        && is_amount(word)
}
