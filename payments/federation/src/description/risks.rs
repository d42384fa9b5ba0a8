//! The weak settings that a peg's founders have accepted by name. `peg.toml` lists them, so that each holder and
//! depositor sees them. No id and no address depends on the list.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::Description;

/// A setting with which few keys can take or freeze the bitcoin, or undo a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Risk {
    SingleOperator,
    OperatorMinority,
    NoSpareOperator,
    SingleEmergencyKey,
    EmergencyMinority,
    NoSpareEmergencyKey,
    SharedEmergencyKey,
    FewConfirmations,
    KnownChainId,
    NoFinality,
    UnsignedBlocks,
}

impl Risk {
    pub const ALL: [Self; 11] = [
        Self::SingleOperator,
        Self::OperatorMinority,
        Self::NoSpareOperator,
        Self::SingleEmergencyKey,
        Self::EmergencyMinority,
        Self::NoSpareEmergencyKey,
        Self::SharedEmergencyKey,
        Self::FewConfirmations,
        Self::KnownChainId,
        Self::NoFinality,
        Self::UnsignedBlocks,
    ];
}

/// Writes the name that the file has.
impl fmt::Display for Risk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl Description {
    pub const fn accepted_risks(&self) -> &BTreeSet<Risk> {
        &self.accepted_risks
    }

    /// Adds to the accepted risks.
    #[must_use]
    pub fn with_accepted_risks(mut self, risks: &[Risk]) -> Self {
        self.accepted_risks.extend(risks);
        self
    }
}

#[cfg(test)]
mod tests {
    use warpline_peg::Version;

    use super::*;
    use crate::description::tests::config;

    #[test]
    fn accepted_risks_are_stored_and_change_no_id_or_address() {
        let plain = Description::new(config(), Version::NEWEST);
        let text = plain.clone().with_accepted_risks(&Risk::ALL).to_toml();
        let weak: Description = toml::from_str(&text).unwrap();
        assert!(weak.accepted_risks().iter().eq(&Risk::ALL));
        assert!(Risk::ALL.iter().all(|risk| text.contains(&format!("\"{risk}\""))), "{text}");
        assert_eq!((weak.id(), weak.custody_id()), (plain.id(), plain.custody_id()));
        assert_eq!(weak.peg().treasury_address(), plain.peg().treasury_address());
        assert_eq!(weak.genesis(7_001), plain.genesis(7_001));
        assert!(!plain.to_toml().contains("accepted_risks"));
        assert!(toml::from_str::<Description>(&text.replace("no-finality", "all")).is_err());
    }
}
