//! Validates the stored [history](crate::history::History) of the
//! [treasury](warpline_peg::Treasury) against the bitcoin node.
//!
//! A history may be a copy from another computer, and a pruned node lacks the old blocks. Headers and the UTXO
//! set then prove the block hashes and the current treasury. They do not prove the credits of pruned blocks.

use std::{io, path::PathBuf, sync::Arc};

use bitcoin::{Network, OutPoint, Transaction, TxOut};
use parking_lot::RwLock;
use warpline_bitcoind::{BitcoinNodeError, NodeState};

use crate::{bitcoin_source::BitcoinSource, config::FirstTreasury, history::History};

/// A reorganisation after `peg start` can move the first treasury by up to this many blocks.
const MAX_REORG_SHIFT_BLOCKS: u32 = 144;

/// Why the bitcoin network cannot be followed.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The bitcoin node does not answer as expected.
    #[error(transparent)]
    Node(#[from] BitcoinNodeError),
    /// The file with the history cannot be read or written.
    #[error("the history of the treasury: {0}")]
    File(io::Error),
    /// The description, the history and the bitcoin node disagree.
    #[error("the history of the treasury: {0}")]
    Mismatch(Mismatch),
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
    pub const fn mismatch(&self) -> Option<&Mismatch> {
        match self {
            Self::Mismatch(mismatch) => Some(mismatch),
            _ => None,
        }
    }
}

impl From<io::Error> for FollowError {
    fn from(error: io::Error) -> Self {
        Self::File(error)
    }
}

impl From<Mismatch> for FollowError {
    fn from(mismatch: Mismatch) -> Self {
        Self::Mismatch(mismatch)
    }
}

/// The description, the history and the bitcoin node do not agree.
#[derive(Debug, thiserror::Error)]
pub enum Mismatch {
    /// The node belongs to another network.
    #[error(
        "the bitcoin node is on the network `{found}`: use a node of `{expected}`, as the peg does"
    )]
    Network {
        /// The network of the description.
        expected: Network,
        /// The network of the node.
        found: Network,
    },
    /// The node has not reached the newest block. This passes by itself.
    #[error("the bitcoin node is behind, at block {height}: wait until it has synced")]
    Behind {
        /// The node's newest block.
        height: u32,
    },
    /// The node has deleted blocks that the history lacks.
    #[error(
        "the bitcoin node has pruned the blocks below {kept}, but those from {needed} on are needed. Use a \
         node with these blocks, or copy a current history from a source that you trust to {}: an \
         operator's history.jsonl, or a node's treasury.jsonl",
        file.display()
    )]
    Pruned {
        /// The first block that the history lacks.
        needed: u32,
        /// The node's oldest block.
        kept: u32,
        /// The file with the history.
        file: PathBuf,
    },
    /// The node's blocks lack this first treasury.
    #[error(
        "bitcoin block {} has no output {} that pays {} satoshis to the treasury's address: compare \
         peg.toml with an operator's copy, and check the bitcoin node",
        .0.height, .0.output, .0.value.to_sat()
    )]
    FirstTreasury(FirstTreasury),
    /// The file is not the history of this peg.
    #[error(
        "{} belongs to another peg or is damaged, at bitcoin block {height}. Check peg.toml. If it is \
         right, move the history aside: the next start reads the blocks again",
        file.display()
    )]
    History {
        /// The block with the difference.
        height: u32,
        /// The file with the history.
        file: PathBuf,
    },
}

/// A history and a node. The caller keeps the history from changing.
pub(crate) struct Comparison<'a> {
    pub(crate) node: &'a dyn BitcoinSource,
    pub(crate) state: NodeState,
    pub(crate) history: &'a RwLock<History>,
}

impl Comparison<'_> {
    /// Whether the node knows that it lacks more than `tolerated` blocks.
    pub(crate) fn is_syncing(&self, tolerated: u32) -> bool {
        let state = &self.state;
        // On regtest, a day without a block counts as an initial download.
        (state.is_initial_download && state.network != Network::Regtest)
            || state.headers > state.height.saturating_add(tolerated)
    }

    pub(crate) fn behind(&self) -> FollowError {
        Mismatch::Behind { height: self.state.height }.into()
    }

    fn damaged(&self, height: u32) -> FollowError {
        Mismatch::History { height, file: self.history.read().file().name() }.into()
    }

    /// The height from which the node's blocks must be read. The history agrees with the node below it.
    pub(crate) fn first_to_read(&self) -> Result<u32, FollowError> {
        let (first, newest) = {
            let history = self.history.read();
            (history.first().height, history.newest())
        };
        let tip = self.state.height;
        if newest == Some((tip, self.state.best)) {
            return Ok(tip + 1);
        }
        // A node with a lower tip is only behind, unless it knows the history's newest block and
        // has disconnected it.
        if let Some((height, hash)) = newest
            && tip < height
            && (self.is_syncing(0) || self.node.header(hash)?.is_none())
        {
            return Err(self.behind());
        }
        if tip < first {
            return Err(if self.is_syncing(0) { self.behind() } else { FollowError::OtherChain });
        }
        let mut next = newest.map_or(first, |(height, _)| height.min(tip) + 1);
        while next > first {
            let found = self.node.block_hash(next - 1)?.ok_or_else(|| self.behind())?;
            if self.history.read().hash_at(next - 1) == Some(found) {
                break;
            }
            next -= 1;
        }
        let kept = self.state.first_block;
        if next < kept {
            let file = self.history.read().file().name();
            return Err(Mismatch::Pruned { needed: next, kept, file }.into());
        }
        Ok(next)
    }

    /// Checks the value and the script of the first treasury, unless its block is pruned.
    pub(crate) fn check_first_treasury(&self) -> Result<(), FollowError> {
        let first = self.history.read().first();
        if first.height < self.state.first_block {
            return Ok(());
        }
        let script_pubkey = self.history.read().peg_after(0).treasury_address().script_pubkey();
        let expected = TxOut { value: first.value, script_pubkey };
        let OutPoint { txid, vout } = first.output;
        let pays = |it: &Transaction| {
            it.output.get(vout as usize) == Some(&expected) && it.compute_txid() == txid
        };
        for height in first.height
            ..=self.state.height.min(first.height.saturating_add(MAX_REORG_SHIFT_BLOCKS))
        {
            if self.node.block_at(height)?.txdata.iter().any(pays) {
                return Ok(());
            }
        }
        Err(if self.is_syncing(0) { self.behind() } else { Mismatch::FirstTreasury(first).into() })
    }

    /// Checks the stored blocks below `end`: all hashes, and the oldest and newest sweep that the node has.
    pub(crate) fn check_stored(&self, end: u32) -> Result<(), FollowError> {
        let first = self.history.read().first();
        let hashes = self.node.block_hashes(first.height..end)?;
        // The node's chain has shrunk meanwhile, so the missing blocks would stay unchecked.
        if hashes.len() < (first.height..end).len() {
            return Err(self.behind());
        }
        for (height, hash) in (first.height..).zip(hashes) {
            if self.history.read().hash_at(height) != Some(hash) {
                return Err(self.damaged(height));
            }
        }
        let samples = {
            let history = self.history.read();
            let treasuries = history.settlements().map(|(_, it)| it.treasury);
            let sweeps =
                std::iter::once(first.treasury()).chain(treasuries).zip(history.settlements());
            let mut kept = sweeps.filter(|(_, (at, _))| (self.state.first_block..end).contains(at));
            [kept.next(), kept.last()]
                .map(|it| it.map(|(before, (at, it))| (before, at, it.clone())))
        };
        for (before, height, stored) in samples.into_iter().flatten() {
            let (block, id) = (self.node.block_at(height)?, stored.treasury.outpoint.txid);
            let sweep = block.txdata.iter().find(|it| it.compute_txid() == id);
            let sweep = sweep.ok_or_else(|| self.damaged(height))?;
            let peg = Arc::clone(self.history.read().peg_after(before.sweep));
            if peg.settle(&before, sweep, &self.node.spent_outputs(height, id)?) != Ok(stored) {
                return Err(self.damaged(height));
            }
        }
        Ok(())
    }

    /// Checks the current treasury against the UTXO set. The history must end with the node's newest block.
    pub(crate) fn check_treasury(&self) -> Result<(), FollowError> {
        let (treasury, height, is_gone) = {
            let history = self.history.read();
            (history.treasury(), history.last_sweep(), history.invalid_spend().is_some())
        };
        let script_pubkey = self.history.read().peg().treasury_address().script_pubkey();
        let expected = (!is_gone).then_some(TxOut { value: treasury.value, script_pubkey });
        let found = self.node.unspent(&[treasury.outpoint])?.pop().flatten();
        if found.map(|(output, _)| output) == expected {
            return Ok(());
        }
        // A new block may have spent the treasury meanwhile.
        let has_moved = self.node.state()?.best != self.state.best;
        Err(if has_moved { self.behind() } else { self.damaged(height) })
    }
}
