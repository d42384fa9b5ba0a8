//! The error enums of the public functions. They are exhaustive, so they cannot gain variants.
//!
//! Callers match all variants, so a cause without its own variant travels inside `File`, as the
//! payload of an `io::Error`. Internally, the crate uses `OperatorFailure` and `FollowFailure`,
//! which have a variant for each cause. A public function converts them when it returns.

use std::io;

use bitcoin::{BlockHash, OutPoint};
use warpline_bitcoind::BitcoinNodeError;
use warpline_coin::ChainNodeError;
use warpline_peg::{ANCHOR_BLOCKS, BuildError, Objection, Refusal, SignatureError};

use crate::{
    error::{HandoverError, OperatorFailure},
    fault::ChainFault,
    history::check::{FollowFailure, Mismatch},
};

/// An operator does not sign, or cannot tell.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    /// The plan breaks a rule.
    #[error(transparent)]
    Refusal(#[from] Refusal),
    /// The treasury was spent against the rules. No operator signs anything any more.
    #[error("{0}")]
    Gone(String),
    /// The bitcoin network has replaced a block with credits.
    #[error(
        "the chain has credits from the bitcoin block {block}, which no longer exists or has not reached \
         this bitcoin node. If Bitcoin has replaced it, run `warpline peg replaced`, and start all nodes and \
         operators with the changed description"
    )]
    Replaced {
        /// The block that the chain names.
        block: BlockHash,
    },
    /// The requests cannot be accepted.
    #[error("request {0} is not open, or cannot be paid now")]
    Request(u64),
    /// Other requests were accepted meanwhile.
    #[error("the next position in the queue is {expected}, not {found}")]
    Position {
        /// The next position according to this operator's node.
        expected: u64,
        /// The position in the proposal.
        found: u64,
    },
    /// The sweep has no payments. Such a sweep is useful only a week after the last one.
    #[error("the sweep does nothing, and the last one is less than {ANCHOR_BLOCKS} blocks old")]
    Useless,
    /// Too few operators have signed.
    #[error("{signed} of {needed} operators have signed; the others say: {refusals}")]
    Signatures {
        /// The number of signatures.
        signed: usize,
        /// The number of signatures that are needed.
        needed: usize,
        /// The answers of the others.
        refusals: String,
    },
    /// A signature of another operator is wrong.
    #[error(transparent)]
    WrongSignature(#[from] SignatureError),
    /// The bitcoin node does not answer as expected.
    #[error(transparent)]
    Bitcoin(#[from] BitcoinNodeError),
    /// The history cannot be updated.
    #[error(transparent)]
    Follow(#[from] FollowError),
    /// The chain's node does not answer as expected.
    #[error(transparent)]
    Chain(#[from] ChainNodeError),
    /// A user reports a payment that does not exist.
    #[error("{payment} is no unspent output in a block that pays to {address}")]
    NotPaid {
        /// The output.
        payment: OutPoint,
        /// The address with the reported terms.
        address: bitcoin::Address,
    },
    /// The list of addresses cannot be written, or the error carries a [`ChainFault`], an [`Objection`] or a
    /// [`HandoverError`].
    #[error("{}{}", message_prefix(.0), .0)]
    File(#[from] std::io::Error),
}

impl OperatorError {
    /// What the verification of the chain has found; `None` for other errors.
    pub fn fault(&self) -> Option<&ChainFault> {
        match self {
            Self::File(error) => error.get_ref()?.downcast_ref(),
            _ => None,
        }
    }

    /// Whether the operator probably signs nothing without manual repair.
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::Gone(_) | Self::Replaced { .. })
            || self.fault().is_some_and(ChainFault::is_lasting)
    }
}

fn message_prefix(error: &io::Error) -> &'static str {
    let is_wrapped = error.get_ref().is_some_and(|it| {
        it.is::<ChainFault>() || it.is::<Objection>() || it.is::<HandoverError>()
    });
    if is_wrapped { "" } else { "the list of addresses: " }
}

impl From<ChainFault> for OperatorError {
    fn from(fault: ChainFault) -> Self {
        Self::File(io::Error::other(fault))
    }
}

impl From<HandoverError> for OperatorError {
    fn from(error: HandoverError) -> Self {
        Self::File(io::Error::other(error))
    }
}

impl From<Objection> for OperatorError {
    fn from(objection: Objection) -> Self {
        OperatorFailure::from(objection).into()
    }
}

/// The error of a plan that cannot be built.
impl From<BuildError> for OperatorError {
    fn from(error: BuildError) -> Self {
        Self::Refusal(error.into())
    }
}

/// Why the bitcoin network cannot be followed.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The bitcoin node does not answer as expected.
    #[error(transparent)]
    Node(#[from] BitcoinNodeError),
    /// The file with the history cannot be read or written, or there is a [`mismatch`](Self::mismatch).
    #[error("the history of the treasury: {0}")]
    File(io::Error),
    /// The description has no first treasury.
    #[error(
        "the description of the peg has no treasury yet: pay the first one, and run `peg start`"
    )]
    NoTreasury,
    /// The bitcoin node has another chain.
    #[error("the block of the first treasury is not part of the bitcoin node's chain")]
    OtherChain,
}

impl FollowError {
    /// How description, history and bitcoin node disagree, if that is the cause.
    pub fn mismatch(&self) -> Option<&Mismatch> {
        let Self::File(error) = self else { return None };
        error.get_ref()?.downcast_ref()
    }
}

impl From<io::Error> for FollowError {
    fn from(error: io::Error) -> Self {
        Self::File(error)
    }
}

impl From<Mismatch> for FollowError {
    fn from(mismatch: Mismatch) -> Self {
        Self::File(io::Error::other(mismatch))
    }
}

impl From<OperatorFailure> for OperatorError {
    fn from(failure: OperatorFailure) -> Self {
        use OperatorFailure as Failure;
        match failure {
            Failure::Refusal(it) => Self::Refusal(it),
            Failure::Gone(it) => Self::Gone(it),
            Failure::Replaced { block } => Self::Replaced { block },
            Failure::Request(it) => Self::Request(it),
            Failure::Position { expected, found } => Self::Position { expected, found },
            Failure::Useless => Self::Useless,
            Failure::WrongSignature(it) => Self::WrongSignature(it),
            Failure::Bitcoin(it) => Self::Bitcoin(it),
            Failure::Chain(it) => Self::Chain(it),
            Failure::NotPaid { payment, address } => Self::NotPaid { payment, address },
            Failure::File(it) => Self::File(it),
            Failure::Signatures { signed, needed, refusals } => {
                Self::Signatures { signed, needed, refusals: refusals.to_string() }
            }
            Failure::Follow(it) => Self::Follow(it.into()),
            Failure::Fault(it) => it.into(),
            Failure::Handover(it) => it.into(),
            Failure::Objection(it) => Self::File(io::Error::other(it)),
        }
    }
}

impl From<FollowFailure> for FollowError {
    fn from(failure: FollowFailure) -> Self {
        match failure {
            FollowFailure::Node(it) => Self::Node(it),
            FollowFailure::File(it) => Self::File(it),
            FollowFailure::Mismatch(it) => it.into(),
            FollowFailure::NoTreasury => Self::NoTreasury,
            FollowFailure::OtherChain => Self::OtherChain,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_programs_find_each_cause_in_its_old_place() {
        let convert = |failure: OperatorFailure| {
            let (message, is_lasting) = (failure.to_string(), failure.is_lasting());
            let error = OperatorError::from(failure);
            assert_eq!((error.to_string(), error.is_lasting()), (message, is_lasting));
            error
        };
        assert!(matches!(
            convert(ChainFault::Broken(7).into()).fault(),
            Some(ChainFault::Broken(7))
        ));
        assert!(matches!(convert(HandoverError::Stale.into()), OperatorError::File(_)));
        assert!(convert(io::Error::other("full").into()).fault().is_none());
        let behind = convert(FollowFailure::from(Mismatch::Behind { height: 3 }).into());
        assert!(matches!(behind, OperatorError::Follow(it) if it.mismatch().is_some()));
    }
}
