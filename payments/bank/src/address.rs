//! Postal addresses in their structured form. SEPA (EPC153-22) and Swift accept no address without a
//! town and a country.

use std::io::Write;

use crate::{
    text::{has_latin_spelling, latin, short},
    xml::{WriteError, Xml},
};

/// The parts before the country: the name for people, the element, and the length in `PostalAddress24`.
const PARTS: [(&str, &str, usize); 4] = [
    ("street", "StrtNm", 70),
    ("building", "BldgNb", 16),
    ("postcode", "PstCd", 16),
    ("town", "TwnNm", 35),
];

/// The postal address of a payer or a receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostalAddress {
    parts: [String; 4],
    country: String,
}

/// Banks do not accept an address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The town or the country is missing.
    #[error("a postal address needs a town and a country")]
    Incomplete,
    /// The country is no code of ISO 3166.
    #[error("the country `{0}` must be its code of two letters, such as CH or GB")]
    Country(String),
    /// A part has letters of another script.
    #[error(
        "`{0}` has no safe spelling in Latin letters: write the address with the letters A to Z"
    )]
    Spelling(String),
    /// A part is too long.
    #[error("the {part} has more than {max} characters")]
    TooLong {
        /// The name of the part, for example `town`.
        part: &'static str,
        /// The largest number of characters.
        max: usize,
    },
}

impl PostalAddress {
    /// Writes an address with Latin letters. `building` is the number in the street, and `country` is a code
    /// such as `CH`. The first three parts may be empty. Returns `None` if all parts are empty.
    ///
    /// # Errors
    /// Fails if the town or the country is missing, or if a part is too long or in another script.
    pub fn from_parts(
        street: &str,
        building: &str,
        postcode: &str,
        town: &str,
        country: &str,
    ) -> Result<Option<Self>, AddressError> {
        let parts = [street, building, postcode, town];
        if let Some(part) = parts.into_iter().find(|part| !has_latin_spelling(part)) {
            return Err(AddressError::Spelling(short(part)));
        }
        let parts = parts.map(latin);
        let code = country.trim().to_uppercase();
        if code.is_empty() && parts.iter().all(String::is_empty) {
            return Ok(None);
        }
        if code.is_empty() || parts.last().is_some_and(String::is_empty) {
            return Err(AddressError::Incomplete);
        }
        // The code of the United Kingdom is GB.
        if code.len() != 2 || !code.bytes().all(|it| it.is_ascii_uppercase()) || code == "UK" {
            return Err(AddressError::Country(short(country)));
        }
        match parts.iter().zip(PARTS).find(|(text, (_, _, max))| text.len() > *max) {
            Some((_, (part, _, max))) => Err(AddressError::TooLong { part, max }),
            None => Ok(Some(Self { parts, country: code })),
        }
    }

    /// All parts, with the country last.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().chain([&self.country]).map(String::as_str)
    }

    pub(crate) fn write<W: Write>(&self, xml: &mut Xml<W>) -> Result<(), WriteError> {
        xml.element("PstlAdr", |xml| {
            let mut parts = self.parts.iter().zip(PARTS).filter(|(text, _)| !text.is_empty());
            parts.try_for_each(|(text, (_, element, _))| xml.text(element, text))?;
            xml.text("Ctry", &self.country)
        })
    }
}
