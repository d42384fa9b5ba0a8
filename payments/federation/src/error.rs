//! Why an operator does not sign.

use std::io;

use bitcoin::{BlockHash, OutPoint, XOnlyPublicKey};
use warpline_bitcoind::BitcoinNodeError;
use warpline_coin::{
    ChainNodeError,
    outbox::{OutboxError, StoreFault},
};
use warpline_peg::{BuildError, Group, Refusal, SignatureError};

use crate::{fault::ChainFault, history::check::FollowError, peer_error::PeerErrors};

/// An operator does not sign, or cannot tell.
#[derive(Debug, thiserror::Error)]
pub enum OperatorError {
    /// The plan breaks a rule.
    #[error(transparent)]
    Refusal(#[from] Refusal),
    /// The treasury was spent outside the protocol. No operator signs anything any more.
    #[error("{0}")]
    Gone(String),
    /// The sidechain references a bitcoin block that was reorged, or that the bitcoin node lacks.
    #[error(
        "the chain has credits from the bitcoin block {block}, which no longer exists or has not reached \
         this bitcoin node. If Bitcoin has replaced it, operators of version 3 settle that by themselves. On an older \
         peg, run `warpline peg replaced`, and start all nodes and operators with the changed description"
    )]
    Replaced {
        /// The block that the chain names.
        block: BlockHash,
    },
    /// The withdrawal request with this id cannot join the payment queue.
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
    /// Too few operators have signed.
    #[error("{signed} of {needed} operators have signed; the others say: {refusals}")]
    Signatures {
        /// The number of signatures.
        signed: usize,
        /// The number of signatures that are needed.
        needed: usize,
        /// The answers of the others.
        refusals: PeerErrors,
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
    /// The outbox of the operator's account cannot read or store a transaction.
    #[error(transparent)]
    Outbox(StoreFault),
    /// A user reports a payment that does not exist.
    #[error("{payment} is no unspent output in a block that pays to {address}")]
    NotPaid {
        /// The output.
        payment: OutPoint,
        /// The address with the reported terms.
        address: bitcoin::Address,
    },
    /// The verification of the chain has found a fault.
    #[error(transparent)]
    Fault(#[from] ChainFault),
    /// A vote or a handover is refused.
    #[error(transparent)]
    Handover(#[from] HandoverError),
    /// The list of addresses cannot be read or written.
    #[error("the list of addresses: {0}")]
    AddressBook(#[from] io::Error),
    /// The list of addresses has no room for a new one in this bitcoin block.
    #[error("the list of addresses: it is full: ask again after the next block")]
    AddressBookFull,
}

impl OperatorError {
    /// What the verification of the chain has found; `None` for other errors.
    pub const fn fault(&self) -> Option<&ChainFault> {
        match self {
            Self::Fault(fault) => Some(fault),
            _ => None,
        }
    }

    /// Whether the operator probably signs nothing without manual repair.
    pub(crate) fn is_lasting(&self) -> bool {
        matches!(self, Self::Gone(_) | Self::Replaced { .. })
            || self.fault().is_some_and(ChainFault::is_lasting)
    }
}

/// Why an operator rejects a vote for new operators, or does not sign the handover to them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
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
    /// The key is in neither the current nor the proposed operator set.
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

impl From<OutboxError> for OperatorError {
    fn from(error: OutboxError) -> Self {
        match error {
            OutboxError::Node(error) => Self::Chain(error),
            OutboxError::Store(fault) => Self::Outbox(fault),
        }
    }
}

/// The error of a plan that cannot be built.
impl From<BuildError> for OperatorError {
    fn from(error: BuildError) -> Self {
        Self::Refusal(error.into())
    }
}
