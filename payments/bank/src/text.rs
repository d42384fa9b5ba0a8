//! What banks accept: characters, lengths, and decimals.

use std::borrow::Cow;

use encoding_rs::{WINDOWS_1250, WINDOWS_1252};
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

/// Whether [`latin`] keeps a letter recognisable. Other scripts have no single spelling: Japanese
/// `山田` is Yamada, but Shan Tian in Chinese, and `Г` is G in Russian, but H in Ukrainian.
fn is_latin_letter(letter: char) -> bool {
    // Latin-1, Latin Extended-A, B and Additional, ligatures, and the full-width forms.
    let is_latin = matches!(letter, 'A'..='\u{24f}' | '\u{1e00}'..='\u{1eff}' | '\u{fb00}'..='\u{fb06}' | '\u{ff21}'..='\u{ff5a}');
    let is_spelt = |spelling: &str| {
        !spelling.is_empty() && spelling.bytes().all(|byte| byte.is_ascii_alphabetic())
    };
    is_latin && letter != 'µ' && deunicode::deunicode_char(letter).is_some_and(is_spelt)
}

/// Whether [`latin`] keeps the words of a text.
pub(crate) fn has_latin_spelling(text: &str) -> bool {
    text.chars().all(|character| match character {
        char::REPLACEMENT_CHARACTER => false,
        // Unicode counts these apostrophes and accents as letters.
        'ʻ' | 'ʼ' | '\u{300}'..='\u{362}' => true,
        _ => !character.is_alphabetic() || is_latin_letter(character),
    })
}

/// Whether [`latin`] keeps a name recognisable. A symbol would become a word, and `?` is what a
/// spreadsheet leaves of a letter that its encoding lacks.
pub(crate) fn is_latin_name(name: &str) -> bool {
    let is_name_part = |character: char| match character {
        '?' | '\u{ff1f}' => false,
        // Combining accents, invisible marks, dashes, quotation marks, and full-width ASCII.
        '\u{300}'..='\u{362}' | '\u{200b}'..='\u{201f}' | '\u{ff01}'..='\u{ff5e}' => true,
        '\u{ad}' | '\u{feff}' | '´' | '·' | '«' | '»' | '°' | '®' | '©' | '™' => true,
        _ => character.is_ascii_graphic() || character.is_whitespace() || character.is_alphabetic(),
    };
    has_latin_spelling(name) && name.chars().all(is_name_part)
}

/// A word that is UTF-8 in the letters of a code page, such as `JosÃ©`, and the word that it was. [`latin`] would
/// spell it `JosA(c)`.
pub(crate) fn garbled_word(text: &str) -> Option<(String, String)> {
    // Two capitals can form such a pair by chance, as in the Romanian `RĂŞCANU`.
    let mut words =
        text.split(' ').filter(|word| !word.is_ascii() && word.contains(char::is_lowercase));
    words.find_map(|word| {
        [WINDOWS_1252, WINDOWS_1250].into_iter().find_map(|code_page| {
            let (bytes, _, lacks_letters) = code_page.encode(word);
            let meant = str::from_utf8(&bytes).ok().filter(|_| !lacks_letters)?;
            let is_plausible =
                |letter: char| letter <= '\u{21b}' || matches!(letter, '\u{1e00}'..='\u{20ac}');
            meant.chars().all(is_plausible).then(|| (word.to_owned(), meant.to_owned()))
        })
    })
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
    fn only_latin_letters_have_a_safe_spelling() {
        for (name, expected) in [
            ("Nguyễn Thị Đào", "Nguyen Thi Dao"),
            ("Jose\u{301} Ștefan İnönü", "Jose Stefan Inonu"),
            ("Þór O’Neill–Groß", "Thor O'Neill-Gross"),
            ("Ｙａｍａｄａ\u{3000}Ｔａｒｏ", "Yamada Taro"),
        ] {
            assert!(is_latin_name(name), "{name}");
            assert_eq!(latin(name), expected);
        }
        for name in
            "山田 やまだ ﾔﾏﾀﾞ 김민준 Ганна Γιώργος محمد כהן सीता สมชาย Anа M\u{fffd}ller".split(' ')
        {
            assert!(!is_latin_name(name) && !has_latin_spelling(name), "{name}");
        }
        for name in ["??", "?ukasz", "Ana \u{1f600}", "\u{1b}[32mAna", "£ukasz"] {
            assert!(!is_latin_name(name) && has_latin_spelling(name), "{name}");
        }
    }

    #[test]
    fn a_wrong_encoding_is_told_from_real_names() {
        for (text, meant) in
            [("Ana JosÃ©", "José"), ("JiĹ™Ă\u{ad}", "Jiří"), ("Oâ€™Neill", "O’Neill")]
        {
            assert_eq!(garbled_word(text).unwrap().1, meant);
        }
        for name in
            ["RĂŞCANU Ion", "Jiří Dvořák", "Åsa Ängström", "„Groß“", "João Ação", "Těšín zvlášť"]
        {
            assert_eq!(garbled_word(name), None, "{name}");
        }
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
