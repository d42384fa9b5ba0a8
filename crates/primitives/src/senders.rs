//! The trait through which the engine gets senders that are still being recovered.

use alloy_primitives::Address;

/// The senders of a block's transactions, which any number of threads recover in parts.
pub trait SenderSource: Sync {
    /// The sender of the transaction at `index`. If it is not known yet, the calling thread helps to recover
    /// senders, or waits.
    ///
    /// An invalid signature gives any address, the same for each call. The owner of the source must then reject the
    /// block, whatever its execution returns.
    fn sender(&self, index: usize) -> Address;

    /// Recovers the first part that no thread has started. Returns `false` if there is none.
    fn recover_part(&self) -> bool;

    /// The number of parts that no thread has started.
    fn open_parts(&self) -> usize;
}
