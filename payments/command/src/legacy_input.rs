//! Lenient parsing for *legacy shops*: those that the early release at commit 420feae has set up.
//! They still accept the input that this release accepted.
//!
//! The current, stricter rule is applied first. So these functions only turn a refusal into a
//! warning, and no accepted input changes its meaning.

use std::{
    fmt::Display,
    io::{self, IsTerminal as _},
    path::Path,
    str::FromStr,
};

use warpline_money::Price;

use crate::config::Settings;

/// Reads a price for the shop in `directory`.
pub(crate) fn price(text: &str, directory: &Path) -> anyhow::Result<Price> {
    Price::read(text, None).or_else(|error| amount(text, directory, error.into()))
}

/// Falls back to parsing a rejected amount with a decimal point, for the scripts of a legacy shop.
/// An interactive user gets the error, because `12.345` means thousands in many countries.
pub(crate) fn amount<T: FromStr + Display>(
    text: &str,
    directory: &Path,
    error: anyhow::Error,
) -> anyhow::Result<T> {
    let is_script = !io::stdin().is_terminal();
    match text.parse() {
        Ok(amount)
            if is_script && Settings::read(directory).is_ok_and(|it| it.is_legacy_shop()) =>
        {
            let reason = error.root_cause();
            anstream::eprintln!("warning: {amount} is read with a decimal point, but {reason}");
            Ok(amount)
        }
        _ => Err(error),
    }
}

/// Accepts an invalid public URL of a legacy shop, with a warning. A shop that does not start
/// cannot watch its payments and channels.
pub(crate) fn url(text: &str, settings: &Settings, error: anyhow::Error) -> anyhow::Result<String> {
    if !settings.is_legacy_shop() {
        return Err(error);
    }
    anstream::eprintln!("warning: {error:#}. The links for payers may not work");
    Ok(text.to_owned())
}
