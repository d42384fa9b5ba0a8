//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use alloy_primitives::B256;
use warpline_chain::ChainSpec;
use warpline_primitives::Receipt;

use crate::{Capture, FetchError, InputProblem, pre_byzantium_receipts};

/// Calls [`pre_byzantium_receipts`].
#[deprecated(note = "use `pre_byzantium_receipts`")]
pub fn receipts_with(receipts: &[Receipt], roots: &[B256]) -> Vec<Receipt> {
    pre_byzantium_receipts(receipts, roots)
}

impl Capture {
    /// Calls [`Capture::has_rules_of`].
    #[deprecated(note = "use `Capture::has_rules_of`")]
    pub fn is_under(&self, chain: &ChainSpec) -> bool {
        self.has_rules_of(chain)
    }
}

impl FetchError {
    /// Calls [`FetchError::is_transient`].
    #[deprecated(note = "use `FetchError::is_transient`")]
    pub fn is_passing(&self) -> bool {
        self.is_transient()
    }
}

impl InputProblem {
    /// Creates [`Self::MissingField`]. Patterns cannot use it.
    #[deprecated(note = "use `InputProblem::MissingField`")]
    #[expect(non_snake_case, reason = "it stands for a variant")]
    pub const fn MissingMember(name: &'static str) -> Self {
        Self::MissingField(name)
    }
}
