//! Access to the fields of a genesis file.
//!
//! Each field is decoded when it is read. So every error can name its field, and large numbers stay
//! exact: a total difficulty is often a JSON number of more than 64 bits.

use std::{borrow::Cow, fmt};

use alloy_primitives::{Address, B256, Bytes, U256, hex};
use serde::{Deserialize, Deserializer, de};
use serde_json::value::RawValue;

use super::{FieldPath, FieldProblem, GenesisError};

/// A JSON object and its path.
pub(super) struct Object<'a> {
    path: FieldPath,
    fields: Fields<'a>,
}

/// The undecoded fields of an object, in the order of the file.
struct Fields<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl<'de> de::Visitor<'de> for Visitor {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }

        deserializer.deserialize_map(Visitor)
    }
}

impl<'a> Object<'a> {
    /// Decodes a file that contains a single object.
    pub(super) fn document(json: &'a [u8]) -> Result<Self, GenesisError> {
        let fields = serde_json::from_slice(json).map_err(GenesisError::Json)?;
        Ok(Self { path: FieldPath::default(), fields })
    }

    /// An error of the field `name`.
    pub(super) fn fail(&self, name: &str, problem: FieldProblem) -> GenesisError {
        GenesisError::Field { path: self.path(name), problem }
    }

    /// The path of the field `name`.
    pub(super) fn path(&self, name: &str) -> FieldPath {
        self.path.join(name)
    }

    /// The names of all fields that are not null.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let given = self.fields.0.iter().filter(|(_, value)| value.get() != "null");
        given.map(|(name, _)| name.as_ref())
    }

    /// Whether the field `name` exists and is not null.
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Whether the field `name` is the string `text`.
    pub(super) fn is_text(&self, name: &str, text: &str) -> bool {
        self.get(name).is_some_and(|found| string(found).is_ok_and(|found| found == text))
    }

    /// The name and the JSON text of each field, in the order of the file.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&str, &'a str)> {
        self.fields.0.iter().map(|(name, value)| (name.as_ref(), value.get()))
    }

    /// The JSON text of the field `name`, ignoring the case of names. If the field occurs more than
    /// once, the last one is used.
    fn get(&self, name: &str) -> Option<&'a str> {
        let named = |(field, _): &&(Cow<'a, str>, &RawValue)| field.eq_ignore_ascii_case(name);
        let text = self.fields.0.iter().rev().find(named)?.1.get();
        (text != "null").then_some(text)
    }

    /// Decodes the field `name`, if it exists and is not null.
    fn decode<T>(
        &self,
        name: &str,
        decode: impl FnOnce(&'a str) -> Result<T, FieldProblem>,
    ) -> Result<Option<T>, GenesisError> {
        let decoded = self.get(name).map(decode).transpose();
        decoded.map_err(|problem| self.fail(name, problem))
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<U256>, GenesisError> {
        self.decode(name, number)
    }

    pub(super) fn u64(&self, name: &str) -> Result<Option<u64>, GenesisError> {
        self.decode(name, |text| {
            u64::try_from(number(text)?).map_err(|_| FieldProblem::TooLarge { bits: 64 })
        })
    }

    pub(super) fn boolean(&self, name: &str) -> Result<Option<bool>, GenesisError> {
        self.decode(name, |text| text.parse().map_err(|_| FieldProblem::NotABoolean))
    }

    pub(super) fn bytes(&self, name: &str) -> Result<Option<Bytes>, GenesisError> {
        self.decode(name, |text| bytes(&string(text)?))
    }

    pub(super) fn hash(&self, name: &str) -> Result<Option<B256>, GenesisError> {
        self.decode(name, |text| fixed(&string(text)?).map(B256::new))
    }

    pub(super) fn address(&self, name: &str) -> Result<Option<Address>, GenesisError> {
        self.decode(name, |text| fixed(&string(text)?).map(Address::new))
    }

    pub(super) fn object(&self, name: &str) -> Result<Option<Self>, GenesisError> {
        let fields = self.decode(name, fields)?;
        Ok(fields.map(|fields| Self { path: self.path(name), fields }))
    }

    /// All fields as accounts, with the field's name for error messages.
    pub(super) fn accounts(
        &self,
    ) -> Result<impl Iterator<Item = (&str, Address, Self)>, GenesisError> {
        let account = |(name, value): &'_ (Cow<'a, str>, &'a RawValue)| {
            let address = fixed(name).map_err(|problem| self.fail(name, problem))?;
            let fields = fields(value.get()).map_err(|problem| self.fail(name, problem))?;
            Ok((Address::new(address), Self { path: self.path(name), fields }))
        };
        let accounts: Vec<_> = self.fields.0.iter().map(account).collect::<Result<_, _>>()?;
        let names = self.fields.0.iter().map(|(name, _)| name.as_ref());
        Ok(names.zip(accounts).map(|(name, (address, account))| (name, address, account)))
    }

    /// All fields as storage slots with their values.
    pub(super) fn words(&self) -> Result<Vec<(U256, U256)>, GenesisError> {
        let word = |(name, value): &(Cow<'a, str>, &RawValue)| {
            let slot = word(name).map_err(|problem| self.fail(name, problem))?;
            let text = value.get();
            let value = if text.starts_with('"') {
                string(text).and_then(|text| word(&text))
            } else {
                number(text)
            };
            Ok((slot, value.map_err(|problem| self.fail(name, problem))?))
        };
        self.fields.0.iter().map(word).collect()
    }
}

fn fields(text: &str) -> Result<Fields<'_>, FieldProblem> {
    serde_json::from_str(text).map_err(|_| FieldProblem::NotAnObject)
}

/// The contents of a JSON string.
fn string(text: &str) -> Result<String, FieldProblem> {
    serde_json::from_str(text).map_err(|_| FieldProblem::NotHexadecimal)
}

/// Decodes a JSON number, or a string with a decimal number or a hexadecimal one with `0x`. The
/// empty string means zero.
fn number(text: &str) -> Result<U256, FieldProblem> {
    let quoted = text.starts_with('"').then(|| string(text)).transpose();
    let quoted = quoted.map_err(|_| FieldProblem::NotANumber)?;
    let digits = quoted.as_deref().unwrap_or(text);
    match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        Some(digits) => parse(digits, 16, FieldProblem::NotANumber),
        None => parse(digits, 10, FieldProblem::NotANumber),
    }
}

/// Decodes a storage word: up to 32 bytes in hexadecimal, with or without `0x`.
fn word(text: &str) -> Result<U256, FieldProblem> {
    let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    parse(digits.unwrap_or(text), 16, FieldProblem::NotHexadecimal)
}

fn parse(digits: &str, radix: u8, problem: FieldProblem) -> Result<U256, FieldProblem> {
    // The parser accepts underscores, genesis files do not.
    if !digits.chars().all(|digit| digit.is_digit(radix.into())) {
        return Err(problem);
    }
    U256::from_str_radix(digits, radix.into()).map_err(|_| FieldProblem::TooLarge { bits: 256 })
}

fn bytes(text: &str) -> Result<Bytes, FieldProblem> {
    hex::decode(text).map(Bytes::from).map_err(|_| FieldProblem::NotHexadecimal)
}

/// Decodes exactly `N` bytes.
fn fixed<const N: usize>(text: &str) -> Result<[u8; N], FieldProblem> {
    let bytes = bytes(text)?;
    let wrong = |_| FieldProblem::Length { expected: N, found: bytes.len() };
    <[u8; N]>::try_from(bytes.as_ref()).map_err(wrong)
}
