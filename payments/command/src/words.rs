//! Reads an existing seed phrase. No error message contains it.

use std::{
    io::{self, IsTerminal as _},
    path::Path,
};

use anyhow::{anyhow, bail};
use bip39::{Error, Mnemonic};
use warpline_limits::FileLimit;

/// Reads the file at `path`, or standard input for `-`.
pub(crate) fn read(path: &Path) -> anyhow::Result<Mnemonic> {
    let text = if path != "-" {
        // The path is not shown, because it may be the words themselves.
        FileLimit::KEY.read_text(path).map_err(|error| {
            anyhow!(
                "--words: cannot read the file: {}. Name a file with the seed phrase, or `-` to type it",
                error.kind()
            )
        })?
    } else if io::stdin().is_terminal() {
        anstream::eprintln!("Type the 12 words on one line:");
        io::stdin().lines().next().transpose()?.unwrap_or_default()
    } else {
        String::from_utf8_lossy(&FileLimit::KEY.read_from(io::stdin())?).into_owned()
    };
    parse(&text)
}

/// Parses a seed phrase, and ignores everything but letters: people number their words, and write
/// them on several lines.
fn parse(text: &str) -> anyhow::Result<Mnemonic> {
    let words: Vec<_> =
        text.split(|it: char| !it.is_alphabetic()).filter(|it| !it.is_empty()).collect();
    match Mnemonic::parse(words.join(" ").to_lowercase()) {
        Ok(words) => Ok(words),
        Err(_) if words.len() != 12 => bail!("--words: expected 12 words, found {}", words.len()),
        Err(Error::UnknownWord(index)) => bail!("--words: word {} is misspelled", index + 1),
        Err(_) => bail!("--words: the checksum is wrong. Check each word, and their order"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORDS: &str =
        "legal winner thank year wave sausage worth useful legal winner thank yellow";

    #[test]
    fn ordinary_spellings_give_the_words() {
        let numbered = WORDS.split(' ').zip(1..).map(|(word, at)| format!("{at}. {word}\r\n"));
        for text in [
            numbered.collect(),
            WORDS.to_uppercase(),
            format!("\u{feff}{}", WORDS.replace(' ', ", ")),
        ] {
            assert_eq!(parse(&text).unwrap().to_string(), WORDS);
        }
    }

    #[test]
    fn a_refusal_names_the_cause_but_no_word() {
        for (text, expected) in [
            (WORDS.replace(" yellow", ""), "--words: expected 12 words, found 11"),
            (WORDS.replace("wave", "wafe"), "--words: word 5 is misspelled"),
            (WORDS.replace("year wave", "wave year"), "--words: the checksum is wrong"),
        ] {
            assert!(parse(&text).unwrap_err().to_string().starts_with(expected), "{expected}");
        }
        assert!(!read(Path::new(WORDS)).unwrap_err().to_string().contains("sausage"));
    }
}
