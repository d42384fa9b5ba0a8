//! The faults that the verification of a chain can find. Each message says how to recover.

use std::{io, path::PathBuf};

use alloy_primitives::B256;
use bitcoin::Amount;
use warpline_peg::Anchor;

use crate::{certificate::Uncertified, description::DescriptionError};

/// Why an operator does not sign on the chain that its node shows.
#[derive(Debug, thiserror::Error)]
pub enum ChainFault {
    /// The operator has not reached the newest block yet. Each attempt makes progress.
    #[error("the operator has verified the chain up to block {verified} of {head}: wait")]
    Verifying {
        /// The number of the newest verified block.
        verified: u64,
        /// The number of the node's newest block.
        head: u64,
    },
    /// The chain does not belong to the description, or a block lacks the signature of a sequencer.
    #[error(transparent)]
    Description(#[from] DescriptionError),
    /// The description names sequencers, but the block with this number has no signature.
    #[error(
        "no sequencer has signed block {0}. Start all nodes with this release and the same description"
    )]
    Unsigned(u64),
    /// The block with this number is missing, or does not match its parent or its header.
    #[error(
        "the node's block {0} does not fit its other answers. The chain may just have changed; if the error \
         stays, run `warpline db check` or use another node"
    )]
    Broken(u64),
    /// The block with this number has credits from a bitcoin block with too few confirmations.
    #[error("block {0} has credits that this bitcoin node has not confirmed yet: wait")]
    Unconfirmed(u64),
    /// The chain lacks the block that a sweep names, in a bitcoin block or in the mempool.
    #[error(
        "the node's chain lacks {}, which Bitcoin anchors. Unless the node is only behind, start the block \
         maker with `--peg.peer` of a node that has this block, or from a backup that has it. If no copy is \
         left, only a payout can return the money",
        describe_block(.0)
    )]
    MissingAnchor(Anchor),
    /// The chain lacks a block that contains an acceptance, or that Bitcoin has anchored before.
    #[error(
        "the node's chain lacks {}, which is final. Unless the node is only behind, start the sequencer \
         with `--peg.peer` of a node that has this block. If no copy is left or Bitcoin anchors another \
         branch, stop the operator, move its `signer.json` aside, and start it again: that pays nothing twice",
        describe_block(.0)
    )]
    LeftFinalBlock(Anchor),
    /// The chain lacks the block of the operator's last signature, which a proposer may still use.
    #[error(
        "the node's chain lacks {}, on which this operator has signed. If the signature stays unused, the \
         operator continues at bitcoin height {until}",
        describe_block(.block)
    )]
    LeftSignedBlock {
        /// The block.
        block: Anchor,
        /// The bitcoin height from which the operator signs on another branch.
        until: u32,
    },
    /// The chain has other credits than Bitcoin shows.
    #[error(
        "the chain has wrong credits up to block {block}, and {sat} satoshis without a deposit. Continue the \
         chain from a node that has refused these blocks. If none has, or Bitcoin anchors them, the operators \
         can bear the loss: add it to the reserve, and start each with `--write-off {block}:{sat}`",
        sat = .unbacked.to_sat()
    )]
    WrongCredits {
        /// The number of the last block with wrong credits.
        block: u64,
        /// All coins that no deposit backs.
        unbacked: Amount,
    },
    /// The withdrawals exceed all coins that the chain ever had.
    #[error(
        "withdrawals would take {} satoshis, but the chain has only received {}. Compare the node with \
         those of other operators. If the genesis file has extra coins, add their sum to the reserve, and start \
         each operator with `--write-off 0:SATOSHIS`",
        .accepted.to_sat(), .minted.to_sat()
    )]
    Overdrawn {
        /// The sum of the withdrawals.
        accepted: Amount,
        /// The coins of the genesis block and of all credits.
        minted: Amount,
    },
    /// Bitcoin has paid withdrawals that the chain does not know.
    #[error(
        "Bitcoin has paid {paid} withdrawals, but the chain has accepted only {accepted}. Compare the node \
         with those of other operators"
    )]
    Overpaid {
        /// The number of paid withdrawals.
        paid: u64,
        /// The number of accepted withdrawals.
        accepted: u64,
    },
    /// The treasury holds less than the chain owes.
    #[error(
        "the chain owes {} satoshis, but the treasury holds {}. Pay more than the difference to the address \
         of `warpline peg address --reserve`",
        .owed.to_sat(), .held.to_sat()
    )]
    Uncovered {
        /// What the chain owes.
        owed: Amount,
        /// The value of the treasury.
        held: Amount,
    },
    /// The chain lacks a request that is on Bitcoin, after its deadline. The request has this hash as a transaction.
    #[error(
        "the chain ignores the withdrawal {0}, which a user has published on Bitcoin. Unless the node is only \
         behind, repair the sequencer, or appoint another one with `warpline peg makers`"
    )]
    Ignored(B256),
    /// The node's amounts contradict each other, or their sum overflows.
    #[error("the node's amounts do not add up: run `warpline db check`, or use another node")]
    Inconsistent,
    /// A proposed acceptance is empty, or repeats a request.
    #[error("an acceptance must name at least one request, and none twice")]
    RequestList,
    /// The file with the operator's checkpoints or votes cannot be written.
    #[error("the operator signs nothing until it can write {}: {error}", .path.display())]
    Record {
        /// The file.
        path: PathBuf,
        /// The reason.
        error: io::Error,
    },
    /// The node has not reached this final block.
    #[error("the node lacks the final {}: let it follow a node that has this block", describe_block(.0))]
    Behind(Anchor),
    /// The time of a block is ahead of the operator's clock.
    #[error("block {block} is {ahead_s} s ahead of this operator's clock: correct the wrong clock")]
    Future {
        /// The number of the block.
        block: u64,
        /// The difference in seconds.
        ahead_s: u64,
    },
    /// The certificate with this height is wrong.
    #[error("{}", Uncertified(*.0))]
    Certificate(u64),
    /// The node's newest block is too old for a vote.
    #[error(
        "block {block} is {age_s} s behind this operator's clock: start the sequencer, or correct the wrong clock"
    )]
    Past {
        /// The number of the block.
        block: u64,
        /// The difference in seconds.
        age_s: u64,
    },
    /// The sequencer has taken the published request with this hash, but no final block has it.
    #[error(
        "a block has the withdrawal {0}, which a user has published on Bitcoin, but that block is not final yet"
    )]
    NotFinal(B256),
    /// The block with this number has transactions, and has reached the node hours after its time.
    #[error(
        "block {0} has appeared hours late, and the operators refuse it. The sequencer removes it by itself, \
         unless it is a cluster or an older release: see docs/sidechain/repair.md"
    )]
    Late(u64),
}

impl From<Uncertified> for ChainFault {
    fn from(Uncertified(height): Uncertified) -> Self {
        Self::Certificate(height)
    }
}

impl ChainFault {
    /// Whether the fault probably stays without manual repair. A node that is far behind counts as such.
    pub const fn is_lasting(&self) -> bool {
        !matches!(
            self,
            Self::Verifying { .. }
                | Self::Description(DescriptionError::Unreadable(_))
                | Self::Broken(_)
                | Self::Unconfirmed(_)
                | Self::LeftSignedBlock { .. }
                | Self::RequestList
                | Self::NotFinal(_)
        )
    }
}

fn describe_block(block: &Anchor) -> String {
    format!("block {} ({})", block.block, B256::new(block.hash))
}
