//! Reads and writes a [description](crate::Description) as `peg.toml`.

use std::{collections::BTreeSet, io, path::Path};

use alloy_primitives::B256;
use bitcoin::Network;
use serde::{Deserialize, Serialize};
use warpline_peg::{Group, Version};

use super::{
    Description, DescriptionError, Replacement, Risk, SequencerEpoch, Upgrade, caps::Caps, require,
};
use crate::config::{FirstTreasury, PegConfig};

impl Description {
    /// Reads a file of any version.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is invalid, or has a newer format. The error names the file.
    pub fn read(path: &Path) -> io::Result<Self> {
        let raw: RawDescription = crate::version::read_toml(path, Version::NEWEST.into())?;
        let with_path = |error| format!("{}: {error}", path.display());
        raw.try_into().map_err(|it| io::Error::new(io::ErrorKind::InvalidData, with_path(it)))
    }

    /// The text of the file.
    ///
    /// # Panics
    /// Never: TOML can express all members.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("tables of numbers and strings")
    }
}

impl Serialize for Description {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        RawDescription::from(self.clone()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Description {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        RawDescription::deserialize(deserializer)?.try_into().map_err(serde::de::Error::custom)
    }
}

/// The keys of the file, before they are checked.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawDescription {
    #[serde(default = "crate::migrate::unnamed_version")]
    version: Version,
    /// Tweaks the taproot key, so that pegs with the same keys share no address.
    #[serde(skip_serializing_if = "Option::is_none")]
    salt: Option<B256>,
    /// The Unix time at which the precompile for confidential payments activates.
    #[serde(skip_serializing_if = "Option::is_none")]
    confidential_time: Option<u64>,
    network: Network,
    #[serde(skip_serializing_if = "Option::is_none")]
    chain_id: Option<u64>,
    #[serde(default = "default_confirmations")]
    confirmations: u32,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    accepted_risks: BTreeSet<Risk>,
    operators: Group,
    /// The multisig that can spend the peg's bitcoin after a timelock.
    emergency: Group,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<Caps>,
    /// The hard fork from version 1 of the peg contract to version 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    upgrade: Option<Upgrade>,
    /// The sequencer keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    makers: Vec<SequencerEpoch>,
    /// Manual overrides for reorged bitcoin blocks that the sidechain references.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<Replacement>,
    /// The peg's first UTXO.
    #[serde(skip_serializing_if = "Option::is_none")]
    treasury: Option<FirstTreasury>,
}

const fn default_confirmations() -> u32 {
    6
}

impl From<Description> for RawDescription {
    fn from(description: Description) -> Self {
        let Description {
            config,
            version,
            salt,
            confidential_time,
            chain_id,
            upgrade,
            sequencers,
            replacements,
            caps,
            accepted_risks,
        } = description;
        Self {
            version,
            salt,
            confidential_time,
            network: config.network,
            chain_id,
            confirmations: config.confirmations,
            accepted_risks,
            operators: config.operators,
            emergency: config.emergency,
            limits: caps,
            upgrade,
            makers: sequencers,
            replaced: replacements,
            treasury: config.treasury,
        }
    }
}

impl TryFrom<RawDescription> for Description {
    type Error = DescriptionError;

    fn try_from(file: RawDescription) -> Result<Self, DescriptionError> {
        let RawDescription {
            network, confirmations, operators, emergency, treasury, chain_id, ..
        } = file;
        let version = file.version;
        let rules = version.rules();
        require(rules.binds_contract || file.upgrade.is_none(), "upgrade", "needs `version = 2`")?;
        require(rules.allows_salt || file.salt.is_none(), "salt", "needs `version = 3`")?;
        file.limits.map_or(Ok(()), Caps::check)?;
        let is_ordered = file.makers.is_sorted_by(|a, b| a.from < b.from);
        require(is_ordered, "makers", "must be in ascending order of `from`")?;
        let mut entries = file.replaced.clone();
        entries.sort_unstable_by_key(|it| it.block);
        let is_unambiguous = entries.is_sorted_by(|a, b| a.block != b.block || a == b);
        require(is_unambiguous, "replaced", "has two different entries for one block: remove one")?;

        let config = PegConfig { network, confirmations, operators, emergency, treasury };
        let description = match file.upgrade {
            Some(Upgrade { block, genesis }) => {
                Self::new(config, Version::V1).with_upgrade(block, genesis)?
            }
            None => Self::new(config, version),
        };
        let description = Self {
            version,
            chain_id,
            salt: file.salt,
            caps: file.limits,
            accepted_risks: file.accepted_risks,
            ..description.with_replaced(&file.replaced)
        };
        let description = match file.confidential_time {
            Some(time) => description.with_confidential_time(time)?,
            None => description,
        };
        let is_confirmed = confirmations > 0 || !description.rules_after(0).requires_confirmations;
        require(is_confirmed, "confirmations", "must be at least 1")?;
        file.makers.into_iter().try_fold(description, |all, it| all.with_makers(it.from, it.keys))
    }
}
