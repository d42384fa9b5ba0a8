//! Tells a payer why a payment is not possible.
//!
//! Wallets and the ledger write their reasons in English, and the database and the API keep them so. The English
//! catalogue repeats these sentences, so that a page finds their keys. An unknown sentence stays English.

use maud::{Markup, html};
use warpline_money::Price;

use super::language::Language;
use crate::{CreateError, QuoteError};

/// The longest list of ways in bytes that is split into its parts.
const MAX_PART_BYTES: usize = 200;

impl Language {
    /// Translates a sentence of a wallet or the ledger.
    pub(super) fn problem(&self, english: &str) -> Markup {
        let mut rest = english.chars();
        let first: String = rest.next().into_iter().flat_map(char::to_uppercase).collect();
        let sentence = format!("{first}{}.", rest.as_str().trim_end_matches('.'));
        match self.translate("problem.", &sentence) {
            Some(text) => html! { (text) },
            None if self.code == Self::english().code => html! { (sentence) },
            None => html! { (self.text("error.other")) " " span lang="en" { (sentence) } },
        }
    }

    /// Translates a name, or a list of names.
    pub(super) fn part(&self, english: &str) -> String {
        let text = (english.len() <= MAX_PART_BYTES).then(|| self.translate("part.", english));
        text.flatten().unwrap_or_else(|| english.to_owned())
    }

    /// Translates a text that fits the English text of a key which starts with `group`.
    fn translate(&self, group: &str, english: &str) -> Option<String> {
        let mut patterns = Self::english().texts.iter().filter(|(key, _)| key.starts_with(group));
        let (key, values) = patterns.find_map(|(key, it)| Some((key, values(it, english)?)))?;
        let local = |name, value: &str| match name {
            "ways" | "what" | "first" | "second" => self.part(value),
            "asked" | "amount" => {
                value.parse::<Price>().map_or_else(|_| value.to_owned(), |it| self.price(it))
            }
            _ => value.to_owned(),
        };
        let values: Vec<_> = values.into_iter().map(|(name, it)| (name, local(name, it))).collect();
        let values: Vec<_> = values.iter().map(|(name, value)| (*name, value.as_str())).collect();
        Some(self.fill(key, &values))
    }

    /// Why there is no invoice.
    pub(super) fn no_invoice(&self, error: &CreateError) -> String {
        let key = match error {
            CreateError::TooSmall(amount) => {
                return self.fill("amount.small", &[("amount", &self.sat(*amount))]);
            }
            CreateError::TooLarge => "amount.large",
            CreateError::Rate(_) => "error.rate",
            CreateError::NoLightning => "error.lightning",
            CreateError::NoNetwork | CreateError::Issued(_) => "error.network",
            _ => "error.shop",
        };
        self.text(key).to_owned()
    }

    /// Why there is no quote, or why it cannot be taken.
    pub(super) fn no_quote(&self, error: &QuoteError) -> Markup {
        let text = |key| self.text(key).to_owned();
        let text = match error {
            QuoteError::Receiver(problem) => return self.problem(problem),
            QuoteError::Create(error) => self.no_invoice(error),
            QuoteError::NoPartner(it) => self.fill("remit.no_partner", &[("code", it.code())]),
            QuoteError::Limit(max) => self.fill("remit.limit", &[("amount", &self.price(*max))]),
            QuoteError::Off => text("error.missing"),
            QuoteError::Rate(_) => text("error.rate"),
            QuoteError::NoAmount => text("problem.no_amount"),
            QuoteError::TooLittle => text("remit.little"),
            QuoteError::TooMuch => text("problem.too_much"),
            QuoteError::Busy => text("error.busy"),
            QuoteError::Late => text("remit.late"),
            QuoteError::Used => text("remit.used"),
        };
        html! { (text) }
    }
}

/// The placeholders of `pattern` with their values in `text`. `None` if the text does not fit.
fn values<'t>(pattern: &'t str, text: &'t str) -> Option<Vec<(&'t str, &'t str)>> {
    let mut pieces = pattern.split(['{', '}']).peekable();
    let (mut rest, mut values) = (text.strip_prefix(pieces.next()?)?, Vec::new());
    while let (Some(name), Some(after)) = (pieces.next(), pieces.next()) {
        let value;
        (value, rest) = match pieces.peek() {
            Some(_) => rest.split_once(after)?,
            None => (rest.strip_suffix(after)?, ""),
        };
        values.push((name, value));
    }
    rest.is_empty().then_some(values)
}
