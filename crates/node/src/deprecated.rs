//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use std::sync::Arc;

use warpline_chain::ChainSpec;
use warpline_storage::StorageError;

use crate::{Chain, ImportError, Imported, IncomingBlock, rpc::RpcError};

impl Chain {
    /// The rules of the genesis block.
    #[deprecated(note = "use `Chain::config`")]
    pub const fn spec(&self) -> &Arc<ChainSpec> {
        self.config().rules_at_genesis()
    }

    /// Calls [`Chain::finish`], and returns its errors.
    #[deprecated(note = "use `Chain::finish`")]
    pub fn flush(&mut self) -> Result<(), StorageError> {
        self.finish()
    }

    /// Calls [`Chain::import`], and returns its errors.
    #[deprecated(note = "use `Chain::import`")]
    pub fn import_ahead(&mut self, incoming: IncomingBlock) -> Result<Imported, ImportError> {
        self.import(incoming)
    }
}

impl Imported {
    /// Alias of [`Self::SideBranch`].
    #[deprecated(note = "use `Imported::SideBranch`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Beside: Self = Self::SideBranch;
}

impl RpcError {
    /// Alias of [`Self::SearchTimedOut`]. Patterns cannot use it.
    #[deprecated(note = "use `RpcError::SearchTimedOut`")]
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Late: Self = Self::SearchTimedOut;
}
