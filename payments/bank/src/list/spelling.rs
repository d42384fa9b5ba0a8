//! Finds cells that the file's format has damaged: amounts cut at a comma, and names in another encoding.

use warpline_money::{Currency, Price, Unit};

/// Names of currencies that people write after an amount, and that [`Price::read`] need not know.
const CURRENCY_WORDS: [&str; 8] = ["euro", "euros", "fr", "ft", "kr", "kč", "lei", "zł"];

/// Whether two cells can be the parts of one amount before and after a comma, as in `1,200.50` or `200,50 €`.
pub(super) fn is_split_amount(integer_part: &str, next: &str, currency: Currency) -> bool {
    let is_digit = |it: char| it.is_ascii_digit();
    let before = integer_part.trim_end_matches(is_digit);
    let last_digits = integer_part.len() - before.len();
    // In `1.200,50` the point groups thousands, and in `Fr.200,50` it ends a word.
    let has_decimals = before.strip_suffix('.').is_some_and(|units| {
        !units.ends_with(char::is_alphabetic) && (last_digits != 3 || matches!(units, "" | "0"))
    });
    let rest = next.trim_start_matches(is_digit);
    let unit = Unit::Currency(currency);
    let rest = match next.len() - rest.len() {
        1 | 2 if unit.decimals() > 0 => rest,
        // In India, `1,20,000` has a group of two digits.
        2 if last_digits <= 2 => rest,
        3 => rest.strip_prefix('.').map_or(rest, |it| it.trim_start_matches(is_digit)),
        _ => return false,
    };
    let rest = rest.trim().trim_end_matches('.');
    let is_currency = !rest.contains(|it: char| it.is_alphanumeric() || it == '%')
        || CURRENCY_WORDS.contains(&rest.to_lowercase().as_str())
        || (!rest.contains(is_digit) && Price::read(&format!("1 {rest}"), Some(unit)).is_ok());
    last_digits > 0 && !has_decimals && is_currency
}

/// Whether a name that was read as Windows-1252 has a symbol or a stray capital in a word. Letters of other
/// encodings look like that: `MŸller` is `Müller` in Mac Roman, and `£ukasz` is `Łukasz` in Windows-1250.
pub(super) fn is_garbled(name: &str) -> bool {
    let characters: Vec<_> = format!(" {name} ").chars().collect();
    characters.windows(3).any(|window| {
        let &[before, it, after] = window else { return false };
        let (follows_letter, precedes_letter) = (before.is_alphabetic(), after.is_alphabetic());
        match it {
            _ if it.is_ascii() || it.is_whitespace() => false,
            // Apostrophes, and the soft hyphen.
            '’' | '‘' | '´' | '\u{ad}' => false,
            '–' | '—' => follows_letter && after.is_lowercase(),
            // A middle dot beside a letter is normal only in the Catalan `l·l`.
            '·' => {
                (follows_letter || precedes_letter)
                    && !matches!((before, after), ('l', 'l') | ('L', 'L'))
            }
            '„' | '“' | '”' | '«' | '»' => follows_letter && precedes_letter,
            '®' | '™' | '©' | '°' | 'ª' | 'º' => precedes_letter,
            _ if it.is_uppercase() => {
                before.is_lowercase() || (follows_letter && after.is_lowercase())
            }
            _ if it.is_lowercase() && !matches!(it, 'ƒ' | 'µ') => false,
            _ => follows_letter || precedes_letter,
        }
    })
}
