//! Input that release 420feae accepted, and that a shop of that release therefore still accepts.
//!
//! Each function applies today's rule first. So it only turns a refusal into a warning, and no accepted input
//! changes its meaning.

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
    Price::read(text, None).or_else(|refusal| amount(text, directory, refusal.into()))
}

/// Reads a refused amount with a decimal point, as the scripts of an old shop write it. A person at a terminal gets
/// the refusal, because `12.345` means thousands in many countries.
pub(crate) fn amount<T: FromStr + Display>(
    text: &str,
    directory: &Path,
    refusal: anyhow::Error,
) -> anyhow::Result<T> {
    let is_script = !io::stdin().is_terminal();
    match text.parse() {
        Ok(amount) if is_script && Settings::read(directory).is_ok_and(|it| it.is_of_420feae()) => {
            let reason = refusal.root_cause();
            anstream::eprintln!("warning: {amount} is read with a decimal point, but {reason}");
            Ok(amount)
        }
        _ => Err(refusal),
    }
}

/// Keeps a refused public URL of an old shop. A shop that does not start cannot watch its payments and channels.
pub(crate) fn url(
    text: &str,
    settings: &Settings,
    refusal: anyhow::Error,
) -> anyhow::Result<String> {
    if !settings.is_of_420feae() {
        return Err(refusal);
    }
    anstream::eprintln!("warning: {refusal:#}. The links for payers may not work");
    Ok(text.to_owned())
}
