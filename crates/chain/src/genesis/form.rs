//! The form in which a database keeps a genesis file.
//!
//! Databases of earlier releases have `amsterdamTime` for block access lists alone, and that meaning stays. So the whole
//! fork has another name there. Those releases refuse the name, and do not apply wrong rules.
//!
//! A database without `legacySystemCalls` has those calls, as all databases of those releases do. So only `false` is stored,
//! and only if the chain's system contracts can notice it. The members of a cluster must store the same bytes.

use serde_json::{Map, Value};

use super::{GenesisError, json::Object};

/// In files all of Amsterdam; in databases only its block access lists.
pub(super) const AMSTERDAM: &str = "amsterdamTime";
/// In files, only the block access lists.
pub(super) const ACCESS_LISTS: &str = "blockAccessListsTime";
/// In databases, all of Amsterdam.
pub(super) const WHOLE_AMSTERDAM: &str = "wholeAmsterdamTime";
/// See [`ChainSpec::has_legacy_system_calls`](crate::ChainSpec::has_legacy_system_calls).
pub(super) const LEGACY_SYSTEM_CALLS: &str = "legacySystemCalls";

/// Where a genesis file comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GenesisForm {
    /// From a user.
    File,
    /// From a database. `amsterdamTime` activates only block access lists, and the rules of other kinds of chains are no
    /// error, because the blocks in the database were made without them.
    Stored,
}

impl GenesisForm {
    /// Converts `json` from this form into the [stored](Self::Stored) one, and removes the accounts.
    ///
    /// # Errors
    /// If `json` is not a JSON object, or its total difficulty is not a number.
    pub fn to_stored(self, json: &[u8]) -> Result<Vec<u8>, GenesisError> {
        self.to_stored_with(json, false)
    }

    /// As [`to_stored`](Self::to_stored). `denies_legacy_calls` adds `legacySystemCalls: false`.
    ///
    /// # Errors
    /// As [`to_stored`](Self::to_stored).
    #[doc(hidden)]
    pub fn to_stored_with(
        self,
        json: &[u8],
        denies_legacy_calls: bool,
    ) -> Result<Vec<u8>, GenesisError> {
        let document = Object::document(json)?;
        let mut file = Map::new();
        for (name, text) in document.entries() {
            // The accounts can have gigabytes, so they are not decoded. Their place is kept until all fields are
            // there, because the removal can change the order of the stored fields.
            let text = if name == "alloc" { "null" } else { text };
            let value: Value = serde_json::from_str(text).map_err(GenesisError::Json)?;
            file.insert(name.to_owned(), value);
        }
        file.remove("alloc");
        let exact = document.object("config")?;
        for (_, config) in file.iter_mut().filter(|(name, _)| name.eq_ignore_ascii_case("config")) {
            let Value::Object(config) = config else { continue };
            for (name, mut value) in std::mem::take(config) {
                // serde_json rounds a number of more than 64 bits.
                if let (true, Some(exact)) = (value.is_f64(), &exact)
                    && name.eq_ignore_ascii_case("terminalTotalDifficulty")
                {
                    value = exact.number(&name)?.unwrap_or_default().to_string().into();
                }
                if !name.eq_ignore_ascii_case(LEGACY_SYSTEM_CALLS) {
                    config.insert(self.stored_name(name), value);
                }
            }
            if denies_legacy_calls {
                config.insert(LEGACY_SYSTEM_CALLS.into(), false.into());
            }
        }
        serde_json::to_vec(&file).map_err(GenesisError::Json)
    }

    fn stored_name(self, name: String) -> String {
        match self {
            _ if name.eq_ignore_ascii_case(ACCESS_LISTS) => AMSTERDAM.into(),
            Self::File if name.eq_ignore_ascii_case(AMSTERDAM) => WHOLE_AMSTERDAM.into(),
            _ => name,
        }
    }

    /// Whether the Amsterdam of `config`, if it has one, is the whole fork.
    pub(super) fn has_whole_amsterdam(self, config: &Object<'_>) -> bool {
        config.has(WHOLE_AMSTERDAM) || self == Self::File && config.has(AMSTERDAM)
    }
}
