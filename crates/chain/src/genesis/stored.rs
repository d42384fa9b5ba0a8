//! A genesis file as a database keeps it: without the accounts, and with one spelling for each rule of Warpline.
//!
//! The members of a cluster compare a digest of these bytes. So files that mean the same rules must give the same bytes.

use serde_json::{Map, Value};

use super::{
    Genesis, GenesisError,
    config::{ACCESS_LISTS, AMSTERDAM, LEGACY_SYSTEM_CALLS, WHOLE_AMSTERDAM},
    json::Object,
};

/// The rules that a database keeps, although a genesis file may not name them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptRules {
    /// The value of `legacySystemCalls`. A database has one if the chain has
    /// [system contracts of its own](crate::has_own_system_contracts), because no other chain can notice it.
    pub legacy_system_calls: Option<bool>,
    /// Whether the chain has only the block access lists of Amsterdam. Its genesis file may call them `amsterdamTime`.
    has_only_access_lists: bool,
}

impl KeptRules {
    /// The rules for a new database with the accounts of `file`.
    pub fn of_new(file: &Genesis) -> Self {
        let is_legacy = file.chain.rules_at_genesis().has_legacy_system_calls();
        Self {
            legacy_system_calls: file.has_own_system_contracts().then_some(is_legacy),
            has_only_access_lists: false,
        }
    }

    /// The rules of the database that has stored `genesis`.
    pub fn of_stored(genesis: &Genesis) -> Self {
        let rules = genesis.chain.rules_at_genesis();
        Self {
            legacy_system_calls: rules.chosen_system_calls(),
            has_only_access_lists: rules.has_only_access_lists_at(u64::MAX),
        }
    }

    fn stored_name(self, name: String) -> String {
        let is = |known: &str| name.eq_ignore_ascii_case(known);
        if is(ACCESS_LISTS) || is(AMSTERDAM) && self.has_only_access_lists {
            ACCESS_LISTS.into()
        } else if is(AMSTERDAM) || is(WHOLE_AMSTERDAM) {
            AMSTERDAM.into()
        } else {
            name
        }
    }
}

impl Genesis {
    /// Converts a genesis file into the bytes that a database stores, and that [`from_stored`](Self::from_stored) reads.
    ///
    /// # Errors
    /// If `json` is not a JSON object, or its total difficulty is not a number.
    pub fn to_stored(json: &[u8], kept: KeptRules) -> Result<Vec<u8>, GenesisError> {
        let document = Object::document(json)?;
        let mut file = Map::new();
        // The accounts can have gigabytes, so they are not decoded.
        for (name, text) in document.entries().filter(|(name, _)| *name != "alloc") {
            let value: Value = serde_json::from_str(text).map_err(GenesisError::Json)?;
            file.insert(name.to_owned(), value);
        }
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
                let name = kept.stored_name(name);
                // A `null` under a fork's other name must not remove the fork.
                let hides_fork = value.is_null() && config.contains_key(&name);
                if !hides_fork && !name.eq_ignore_ascii_case(LEGACY_SYSTEM_CALLS) {
                    config.insert(name, value);
                }
            }
            if let Some(is_legacy) = kept.legacy_system_calls {
                config.insert(LEGACY_SYSTEM_CALLS.into(), is_legacy.into());
            }
        }
        serde_json::to_vec(&file).map_err(GenesisError::Json)
    }
}
