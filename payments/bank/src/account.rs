//! Accounts at banks.

use std::{io::Write, str::FromStr};

use iban::{Iban, IbanLike as _};

use crate::{
    address::PostalAddress,
    text::{is_latin_name, is_same_account, latin},
    xml::{WriteError, Xml},
};

/// The longest name in characters.
const MAX_NAME: usize = 70;
/// The longest number of an account in characters.
const MAX_NUMBER: usize = 34;

/// An account at a bank.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BankAccount {
    pub(crate) name: String,
    pub(crate) number: Number,
    pub(crate) bic: Option<String>,
    pub(crate) address: Option<PostalAddress>,
}

/// The number of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Number {
    Iban(Iban),
    /// Many countries have no IBAN.
    Other(String),
}

/// An account does not exist, or banks do not accept its description.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccountError {
    /// The name is empty or too long.
    #[error("the name `{0}` must have 1 to {MAX_NAME} characters")]
    Name(String),
    /// The name has no safe spelling in the characters that banks accept.
    #[error(
        "the name `{0}` has no safe spelling in Latin letters: write it with the letters A to Z, as the account's bank has it"
    )]
    Spelling(String),
    /// The number is no IBAN. Its check digits protect against typing errors.
    #[error("`{0}` is no IBAN: compare it with the original")]
    Iban(String),
    /// The number says nothing about the bank.
    #[error("the account `{0}` is no IBAN, so it needs the BIC of its bank")]
    NoBank(String),
    /// The text is no BIC.
    #[error("`{0}` is no BIC, which has 8 or 11 letters and digits")]
    Bic(String),
}

impl AccountError {
    /// The most characters of a name.
    pub const MAX_NAME: usize = MAX_NAME;
}

impl BankAccount {
    /// Describes an account. Its name is written with Latin letters. An IBAN names the bank, but other
    /// numbers need a BIC.
    ///
    /// # Errors
    /// Fails if the name is too long or in another script, or if the IBAN or the BIC has a typing error.
    pub fn new(name: &str, number: &str, bic: Option<&str>) -> Result<Self, AccountError> {
        // A bank that compares the name with the account returns the money, or holds it.
        if !is_latin_name(name) {
            return Err(AccountError::Spelling(name.to_owned()));
        }
        let latin = latin(name);
        if latin.is_empty() || latin.len() > MAX_NAME {
            return Err(AccountError::Name(name.to_owned()));
        }
        let bic = bic.map(|bic| bic.trim().to_uppercase()).filter(|bic| !bic.is_empty());
        if let Some(bic) = bic.as_ref().filter(|bic| !is_bic(bic)) {
            return Err(AccountError::Bic(bic.clone()));
        }
        let compact = number.split_whitespace().collect::<String>().to_uppercase();
        let is_number = (1..=MAX_NUMBER).contains(&compact.len())
            && compact.bytes().all(|it| it.is_ascii_digit() || it == b'-');
        let number = match Iban::from_str(&compact.replace('-', "")) {
            Ok(iban) => Number::Iban(iban),
            Err(_) if !is_number => return Err(AccountError::Iban(compact)),
            Err(_) if bic.is_none() => return Err(AccountError::NoBank(compact)),
            Err(_) => Number::Other(compact),
        };
        Ok(Self { name: latin, number, bic, address: None })
    }

    /// Adds the postal address of the account's owner.
    #[must_use]
    pub fn with_address(self, address: PostalAddress) -> Self {
        Self { address: Some(address), ..self }
    }

    /// Whether this is the IBAN or the other number of the account.
    pub fn has_number(&self, number: &str) -> bool {
        is_same_account(self.number(), number)
    }

    pub(crate) fn number(&self) -> &str {
        match &self.number {
            Number::Iban(iban) => iban.electronic_str(),
            Number::Other(number) => number,
        }
    }

    /// The country of the bank (ISO 3166).
    pub(crate) fn country(&self) -> &str {
        match &self.number {
            Number::Iban(iban) => iban.country_code(),
            Number::Other(_) => self.bic.as_ref().and_then(|bic| bic.get(4..6)).unwrap_or_default(),
        }
    }

    /// Writes the owner and the number. The `role` is `Dbtr` or `Cdtr`.
    pub(crate) fn write<W: Write>(&self, xml: &mut Xml<W>, role: &str) -> Result<(), WriteError> {
        xml.element(role, |xml| {
            xml.text("Nm", &self.name)?;
            self.address.iter().try_for_each(|address| address.write(xml))
        })?;
        match &self.number {
            Number::Iban(_) => xml.text(&format!("{role}Acct/Id/IBAN"), self.number()),
            Number::Other(number) => xml.text(&format!("{role}Acct/Id/Othr/Id"), number),
        }
    }
}

/// Checks the form of a BIC (ISO 9362): 4 characters for the bank, 2 for the country, 2 for the location, and
/// optionally 3 for the branch.
fn is_bic(text: &str) -> bool {
    let is_upper = |range| {
        text.get(range).is_some_and(|it: &str| it.bytes().all(|it| it.is_ascii_uppercase()))
    };
    matches!(text.len(), 8 | 11)
        && text.bytes().all(|it| it.is_ascii_alphanumeric())
        && is_upper(4..6)
}
