//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use std::{borrow::Cow, sync::Arc};

use alloy_primitives::U256;

use crate::{BlobSchedule, ChainConfig, ChainSpec, FieldPath, FieldProblem, UnknownNetwork};

/// Alias of [`FieldPath`].
#[deprecated(note = "use `FieldPath`")]
pub type MemberPath = FieldPath;

/// Alias of [`FieldProblem`].
#[deprecated(note = "use `FieldProblem`")]
pub type MemberProblem = FieldProblem;

impl ChainSpec {
    /// The rules at the genesis of [`ChainConfig::from_fixture_network`].
    ///
    /// # Errors
    /// [`UnknownNetwork`] if `name` is neither a known fork nor a transition between two.
    #[deprecated(note = "use `ChainConfig::from_fixture_network`")]
    pub fn from_fixture_network(
        name: &str,
        blob_schedule: Option<&BlobSchedule>,
    ) -> Result<Self, UnknownNetwork> {
        let config = ChainConfig::from_fixture_network(name, blob_schedule)?;
        Ok(Self::clone(config.rules_at_genesis()))
    }

    /// Calls [`ChainConfig::terminal_difficulty`].
    #[deprecated(note = "use `ChainConfig::terminal_difficulty`")]
    pub fn unresolved_terminal_difficulty(&self) -> Option<U256> {
        ChainConfig::from(self.clone()).terminal_difficulty()
    }

    /// Calls [`ChainConfig::rules_after`]. The result is borrowed if the rules stay the same.
    #[deprecated(note = "use `ChainConfig::rules_after`")]
    pub fn for_child_of(&self, parent_number: u64, parent_total_difficulty: U256) -> Cow<'_, Self> {
        let config = ChainConfig::from(self.clone());
        let rules = config.rules_after(parent_number, parent_total_difficulty);
        if Arc::ptr_eq(&rules, config.rules_at_genesis()) {
            Cow::Borrowed(self)
        } else {
            Cow::Owned(Arc::unwrap_or_clone(rules))
        }
    }
}
