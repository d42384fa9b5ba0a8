//! Why an operator does not sign.

use std::io;

use bitcoin::{BlockHash, OutPoint, XOnlyPublicKey};
use warpline_bitcoind::BitcoinNodeError;
use warpline_coin::ChainNodeError;
use warpline_peg::{ANCHOR_BLOCKS, BuildError, Group, Objection, Refusal, SignatureError};

use crate::{fault::ChainFault, follower::FollowError};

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
    #[error("{}{}", subject(.0), .0)]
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

    /// Whether the operator probably signs nothing until people act.
    pub fn is_lasting(&self) -> bool {
        matches!(self, Self::Gone(_) | Self::Replaced { .. })
            || self.fault().is_some_and(ChainFault::is_lasting)
    }
}

/// Why an operator takes no vote, or signs no handover.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandoverError {
    /// The chain has the first contract.
    #[error(
        "a chain of version 1 cannot replace its operators: run `warpline peg upgrade`, and wait for its block"
    )]
    OldChain,
    /// The operator has no vote for these successors.
    #[error(
        "this operator has not voted for these operators and this threshold: run `warpline peg replace` there"
    )]
    NotWanted,
    /// A present operator signs after all newcomers.
    #[error("this operator has voted, and waits for the newcomers")]
    NoConsent,
    /// The operator is in neither group.
    #[error("{0} is neither a present nor a wanted operator, so its vote would not count")]
    Stranger(XOnlyPublicKey),
    /// The operator has not joined yet, or has retired. The others would not learn of its deposit addresses.
    #[error("this server is no operator of the peg at present: ask another one")]
    NoOperator,
    /// A handover or a later vote has come first, or the vote is for another peg.
    #[error("the vote is out of date: check the clock, and repeat the command")]
    Stale,
    /// The vote is not on the disk.
    #[error("the vote cannot be stored: {0}")]
    File(String),
    /// The operator has voted for these other successors.
    #[error(
        "this operator has voted for another handover, to {} of {}: compare the votes",
        .0.threshold(),
        .0.keys().iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    )]
    OtherVote(Group),
    /// A proposer lacks the signatures of newcomers.
    #[error(
        "{signed} of {needed} newcomers have signed, and the present operators wait for them: {refusals}"
    )]
    Newcomers {
        /// The number of newcomers that have signed.
        signed: usize,
        /// The number of all newcomers.
        needed: usize,
        /// What the peers have answered.
        refusals: String,
    },
}

fn subject(error: &io::Error) -> &'static str {
    let is_carried = error.get_ref().is_some_and(|it| {
        it.is::<ChainFault>() || it.is::<Objection>() || it.is::<HandoverError>()
    });
    if is_carried { "" } else { "the list of addresses: " }
}

// Programs match all variants of `OperatorError`, so a fault travels in an existing one.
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
        match objection {
            Objection::Rule(refusal) => Self::Refusal(refusal),
            Objection::Useless => Self::Useless,
            other => Self::File(io::Error::other(other)),
        }
    }
}

/// The error of a plan that cannot be built.
impl From<BuildError> for OperatorError {
    fn from(error: BuildError) -> Self {
        Self::Refusal(error.into())
    }
}
