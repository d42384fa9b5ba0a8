//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use std::time::Duration;

use crate::{
    BalanceRule, CONFLICT_CORES, Cause, Dependencies, Market, Measured, Need, worst_case_speedup,
};

/// Alias of [`CONFLICT_CORES`].
#[deprecated(note = "use `CONFLICT_CORES`")]
pub const CORES_OF_CONFLICTS: usize = CONFLICT_CORES;

/// Alias of [`BalanceRule`].
#[deprecated(note = "use `BalanceRule`")]
pub type Notion = BalanceRule;

/// Calls [`worst_case_speedup`].
#[deprecated(note = "use `worst_case_speedup`")]
pub fn speedup_at_worst(block_gas: u64, transaction_gas: u64, cores: usize) -> f64 {
    worst_case_speedup(block_gas, transaction_gas, cores)
}

/// The dependencies that none of the `causes` explains.
#[deprecated(note = "use `Dependencies::without` and `Cause::explains`")]
pub fn without(dependencies: &Dependencies, causes: &[Cause]) -> Dependencies {
    dependencies.without(|_, need| causes.iter().any(|cause| cause.explains(need)))
}

impl Cause {
    /// Calls [`Cause::explains`].
    #[deprecated(note = "use `Cause::explains`")]
    pub fn is_of(&self, need: &Need) -> bool {
        self.explains(need)
    }
}

impl Market {
    /// Calls [`Market::stable_fee`].
    #[deprecated(note = "use `Market::stable_fee`")]
    pub fn fee_at_rest(&self, capacity: f64) -> f64 {
        self.stable_fee(capacity)
    }
}

impl Measured {
    /// The number, gas and time of the wasted executions.
    #[deprecated(note = "use `Measured::wasted`")]
    pub fn in_vain(&self) -> (usize, u64, Duration) {
        let wasted = self.wasted();
        (wasted.executions, wasted.gas, wasted.time)
    }
}
