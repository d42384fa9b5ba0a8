//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use alloy_evm::block::StateDB;
use revm::database::{BundleState, states::bundle_state::BundleRetention};
use warpline_engine::{BlockVm, Engine, ExecutionError, SourceError};
use warpline_primitives::{StateDiff, StateSource};

/// The functions of this crate as methods of [`Engine`].
pub trait EngineAdapters {
    /// Calls [`bundle_state`](crate::bundle_state()), and returns its errors.
    #[deprecated(note = "use `warpline_adapters::bundle_state`")]
    fn bundle_state<S: StateSource>(
        &self,
        diff: &StateDiff,
        parent: &S,
        retention: BundleRetention,
    ) -> Result<BundleState, ExecutionError<S::Error>>;

    /// Calls [`commit_to`](crate::commit_to()), and returns its errors.
    #[deprecated(note = "use `warpline_adapters::commit_to`")]
    fn commit_to(
        &self,
        diff: &StateDiff,
        parent: &impl StateSource,
        db: &mut impl StateDB,
    ) -> Result<(), ExecutionError<SourceError>>;
}

impl<V: BlockVm> EngineAdapters for Engine<V> {
    fn bundle_state<S: StateSource>(
        &self,
        diff: &StateDiff,
        parent: &S,
        retention: BundleRetention,
    ) -> Result<BundleState, ExecutionError<S::Error>> {
        crate::bundle_state(self, diff, parent, retention)
    }

    fn commit_to(
        &self,
        diff: &StateDiff,
        parent: &impl StateSource,
        db: &mut impl StateDB,
    ) -> Result<(), ExecutionError<SourceError>> {
        crate::commit_to(self, diff, parent, db)
    }
}
