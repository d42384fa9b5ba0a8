//! Credits from outside of the chain.

use std::fmt;

use alloy_consensus::Header;
use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::B256;

use crate::peg::PegRules;

/// What a block credits to accounts without a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credits {
    /// The credits (EIP-4895).
    pub withdrawals: Vec<Withdrawal>,
    /// The block of another network up to which the credits are complete. Contracts can read it as the
    /// parent beacon block root (EIP-4788).
    pub up_to: B256,
}

/// Another network whose payments become credits on this chain. It takes the place of a consensus
/// client.
///
/// The credits of a block must be a function of its [`up_to`](Credits::up_to) and that of its parent, so
/// that every node can check them.
pub trait CreditSource: fmt::Debug + Send + Sync {
    /// The credits of the block after `parent`. Must not wait for the network.
    ///
    /// If the source cannot tell, there are no credits, and [`up_to`](Credits::up_to) is that of `parent`.
    fn next(&self, parent: &Header) -> Credits;

    /// Checks the credits of the block after `parent`, which another node has made.
    ///
    /// # Errors
    /// Fails if the credits are wrong, or if the source cannot tell yet.
    fn check(&self, parent: &Header, credits: &Credits) -> Result<(), CreditError>;

    /// The anchors, certificates and sequencers of the peg.
    fn peg_rules(&self) -> &dyn PegRules;
}

/// The credits of a block cannot be accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CreditError {
    /// The other network gives different credits.
    #[error("the block has wrong credits up to {up_to}")]
    Wrong {
        /// The block of the other network that the credits name.
        up_to: B256,
    },
    /// The source does not know this block of the other network. It may know the block later.
    #[error("the block has credits up to {up_to}, which is unknown here or too new")]
    Unknown {
        /// The block of the other network that the credits name.
        up_to: B256,
    },
}
