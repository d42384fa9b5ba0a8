//! Reads an existing seed phrase. No error message contains it.

pub(crate) mod proof;

use std::{
    io::{self, IsTerminal as _},
    path::Path,
};

use anyhow::{Context as _, bail};
use bip39::{Error, Mnemonic};
use bitcoin::hashes::{Hash as _, sha256};
use warpline_input::Secret;
use warpline_limits::FileLimit;

use crate::folder::SEED_PHRASE_FILE;

/// Reads the file that `--words` names, or standard input for `-`.
pub(crate) fn read(path: &Path) -> anyhow::Result<Mnemonic> {
    read_argument(path).context("--words")
}

fn read_argument(path: &Path) -> anyhow::Result<Mnemonic> {
    let text = if path != "-" {
        Secret::read_argument(&path.to_string_lossy())?
    } else if io::stdin().is_terminal() {
        proof::without_trace(|| {
            anstream::eprintln!("Type the words of the seed phrase on one line:");
            read_line()
        })?
    } else {
        Secret::new(FileLimit::KEY.read_text_from(io::stdin())?)
    };
    parse(text.expose())
}

fn read_line() -> anyhow::Result<Secret> {
    Ok(Secret::new(io::stdin().lines().next().context("the input has ended")??))
}

/// The seed phrase of the shop in `directory`.
pub(crate) fn of_shop(directory: &Path) -> anyhow::Result<Mnemonic> {
    let path = directory.join(SEED_PHRASE_FILE);
    let text = FileLimit::KEY.read_text(&path);
    let text = text.with_context(|| format!("cannot read {}", path.display()))?;
    text.trim().parse().context("the seed phrase is damaged")
}

/// The SHA-256 of the seed, in hexadecimal. It names a shop, and reveals no key.
pub(crate) fn fingerprint(words: &Mnemonic) -> String {
    sha256::Hash::hash(&words.to_seed("")).to_string()
}

/// Parses a seed phrase, and ignores everything but letters: people number their words, and write
/// them on several lines.
fn parse(text: &str) -> anyhow::Result<Mnemonic> {
    let words: Vec<_> =
        text.split(|it: char| !it.is_alphabetic()).filter(|it| !it.is_empty()).collect();
    match Mnemonic::parse(words.join(" ").to_lowercase()) {
        Ok(words) => Ok(words),
        Err(_) if words.len() != 12 => bail!("expected 12 words, found {}", words.len()),
        Err(Error::UnknownWord(index)) => bail!("word {} is misspelled", index + 1),
        Err(_) => bail!("the checksum is wrong. Check each word, and their order"),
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
        let file = tempfile::NamedTempFile::new().unwrap();
        let refusal = |path: &Path| format!("{:#}", read(path).unwrap_err());
        for (text, expected) in [
            (WORDS.replace(" yellow", ""), "--words: expected 12 words, found 11"),
            (WORDS.replace("wave", "wafe"), "--words: word 5 is misspelled"),
            (WORDS.replace("year wave", "wave year"), "--words: the checksum is wrong"),
        ] {
            std::fs::write(&file, text).unwrap();
            assert!(refusal(file.path()).starts_with(expected), "{expected}");
        }
        assert!(!refusal(Path::new(WORDS)).contains("sausage"));
    }
}
