//! What has happened to the treasury on the bitcoin network.

use std::{
    collections::{BTreeMap, HashMap},
    fs::{File, OpenOptions},
    io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _},
    path::Path,
};

use alloy_consensus::Header;
use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::B256;
use bitcoin::{Amount, BlockHash, OutPoint, hashes::Hash as _};
use serde::{Deserialize, Serialize};
use warpline_chain::{CreditError, Credits};
use warpline_peg::{Credit, PegIn, Settlement, Treasury};

use crate::config::{FirstTreasury, PegConfig, Replaced};

/// A satoshi in the unit of withdrawals (EIP-4895), 10^9 wei.
const GWEI_PER_SAT: u64 = 10;

/// What a bitcoin block changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockChanges {
    pub(crate) height: u32,
    pub(crate) hash: BlockHash,
    /// The sweeps in this block. After a reorganisation, a block can have several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) sweeps: Vec<Swept>,
    /// New peg-ins to known addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) peg_ins: Vec<PegIn>,
}

/// How the treasury was spent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Swept {
    /// By the operators, in agreement with the rules.
    Sweep {
        settlement: Settlement,
        /// All spent outputs but the treasury.
        spent: Vec<OutPoint>,
    },
    /// Against the rules, for the given reason. The treasury no longer has the bitcoin of the chain.
    Gone(String),
}

/// The bitcoin blocks since the first treasury, and all sweeps in them.
///
/// The file has a line for each block. A line replaces all earlier ones for its height and above, so a
/// reorganisation needs no deletion.
#[derive(Debug)]
pub(crate) struct History {
    first: FirstTreasury,
    confirmations: u32,
    genesis_coins: Amount,
    replaced: Vec<Replaced>,
    /// The hashes from the block of the first treasury on.
    hashes: Vec<BlockHash>,
    heights: HashMap<BlockHash, u32>,
    sweeps: Vec<Numbered>,
    /// The height at which the treasury was spent against the rules, and how.
    gone: Option<(u32, String)>,
    peg_ins: BTreeMap<OutPoint, Waiting>,
    file: File,
}

/// A sweep in a block.
#[derive(Debug)]
struct Numbered {
    height: u32,
    settlement: Settlement,
    /// The number of credits before this sweep.
    first_credit: u64,
    /// The sum of all credits up to this sweep.
    credited: Amount,
}

/// A peg-in to a known address.
#[derive(Debug)]
struct Waiting {
    height: u32,
    peg_in: PegIn,
    /// The height of the sweep that has spent it.
    swept_at: Option<u32>,
}

impl History {
    /// Opens the file at `path`, or creates it.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written, or has a newer format.
    pub(crate) fn open(path: &Path, config: &PegConfig, first: FirstTreasury) -> io::Result<Self> {
        crate::version::check_version(path)?;
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let mut history = Self {
            first,
            confirmations: config.confirmations.max(1),
            genesis_coins: config.genesis_coins(),
            replaced: config.replaced.clone(),
            hashes: Vec::new(),
            heights: HashMap::new(),
            sweeps: Vec::new(),
            gone: None,
            peg_ins: BTreeMap::new(),
            file: file.try_clone()?,
        };
        file.seek(SeekFrom::Start(0))?;
        let (mut reader, mut line, mut length) = (BufReader::new(&file), Vec::new(), 0);
        loop {
            line.clear();
            let read = reader.read_until(b'\n', &mut line)?;
            // A killed process leaves an incomplete line. The bitcoin node still has the block.
            let Ok(changes) = serde_json::from_slice(&line) else { break };
            if line.last() != Some(&b'\n') || !history.apply(changes) {
                break;
            }
            length += read as u64;
        }
        file.set_len(length)?;
        Ok(history)
    }

    /// The height of the next block to read.
    pub(crate) fn next_height(&self) -> u32 {
        let known = u32::try_from(self.hashes.len()).unwrap_or(u32::MAX);
        self.first.height.saturating_add(known)
    }

    /// The newest known block; `None` before the first.
    pub(crate) fn newest(&self) -> Option<(u32, BlockHash)> {
        Some((self.next_height().checked_sub(1)?, *self.hashes.last()?))
    }

    /// Forgets the newest block, which is no longer part of the bitcoin chain.
    pub(crate) fn remove_newest(&mut self) {
        let next = self.next_height();
        self.truncate(next.saturating_sub(1));
    }

    /// Adds the next block.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The block is not added then.
    pub(crate) fn add(&mut self, changes: BlockChanges) -> io::Result<()> {
        // One write for the whole line: other lines stay complete if this process is killed.
        let mut line = serde_json::to_vec(&changes)?;
        line.push(b'\n');
        self.file.write_all(&line)?;
        self.apply(changes);
        Ok(())
    }

    /// Returns false if the block does not follow the others.
    fn apply(&mut self, changes: BlockChanges) -> bool {
        let BlockChanges { height, hash, sweeps, peg_ins } = changes;
        if !(self.first.height..=self.next_height()).contains(&height) {
            return false;
        }
        self.truncate(height);
        self.heights.insert(hash, height);
        self.hashes.push(hash);
        for peg_in in peg_ins {
            let waiting = Waiting { height, peg_in, swept_at: None };
            self.peg_ins.insert(peg_in.outpoint, waiting);
        }
        for sweep in sweeps {
            self.apply_sweep(height, sweep);
        }
        true
    }

    fn apply_sweep(&mut self, height: u32, sweep: Swept) {
        match sweep {
            Swept::Gone(reason) => self.gone = Some((height, reason)),
            Swept::Sweep { settlement, spent } => {
                for outpoint in spent {
                    if let Some(peg_in) = self.peg_ins.get_mut(&outpoint) {
                        peg_in.swept_at = Some(height);
                    }
                }
                let before = self.sweeps.last();
                let first_credit =
                    before.map_or(0, |it| it.first_credit + it.settlement.credits.len() as u64);
                let new: Amount = settlement.credits.iter().map(|credit| credit.amount).sum();
                let credited = self.credited() + new;
                self.sweeps.push(Numbered { height, settlement, first_credit, credited });
            }
        }
    }

    /// Removes the blocks from `height` on.
    fn truncate(&mut self, height: u32) {
        let keep = height.saturating_sub(self.first.height) as usize;
        if keep >= self.hashes.len() {
            return;
        }
        for hash in self.hashes.drain(keep..) {
            self.heights.remove(&hash);
        }
        self.sweeps.retain(|it| it.height < height);
        self.gone.take_if(|(at, _)| *at >= height);
        self.peg_ins.retain(|_, it| it.height < height);
        for it in self.peg_ins.values_mut() {
            it.swept_at.take_if(|at| *at >= height);
        }
    }

    /// Why the treasury no longer holds the bitcoin of the chain; `None` if it does.
    pub(crate) fn gone(&self) -> Option<&str> {
        self.gone.as_ref().map(|(_, reason)| reason.as_str())
    }

    /// The treasury after the last sweep in a block up to `height`.
    pub(crate) fn treasury_at(&self, height: u32) -> Treasury {
        let last = self.sweeps.iter().rfind(|it| it.height <= height);
        last.map_or_else(|| self.first.treasury(), |it| it.settlement.treasury)
    }

    /// The treasury after the last sweep in a block.
    pub(crate) fn treasury(&self) -> Treasury {
        self.treasury_at(u32::MAX)
    }

    /// The height of the block with the last sweep, or with the first treasury.
    pub(crate) fn last_sweep(&self) -> u32 {
        self.sweeps.last().map_or(self.first.height, |it| it.height)
    }

    /// The sum of all credits, and of the coins in the genesis block.
    pub(crate) fn credited(&self) -> Amount {
        self.sweeps.last().map_or(self.genesis_coins, |it| it.credited)
    }

    /// The known peg-ins above `height` that no sweep has spent, oldest first.
    pub(crate) fn waiting(&self, height: u32) -> Vec<PegIn> {
        let is_waiting = |it: &&Waiting| it.swept_at.is_none() && it.height > height;
        let mut waiting: Vec<_> = self.peg_ins.values().filter(is_waiting).collect();
        waiting.sort_unstable_by_key(|it| (it.height, it.peg_in.outpoint));
        waiting.into_iter().map(|it| it.peg_in).collect()
    }

    /// The height of the bitcoin block that a block of the chain names.
    pub(crate) fn height_of(&self, up_to: B256) -> Option<u32> {
        if up_to.is_zero() {
            return Some(self.first.height);
        }
        let hash = BlockHash::from_byte_array(up_to.0);
        let decided = || Some(self.replaced.iter().find(|it| it.block == hash)?.height);
        self.heights.get(&hash).copied().or_else(decided)
    }

    /// The newest block with enough confirmations.
    fn final_height(&self) -> Option<u32> {
        let height = self.next_height().checked_sub(self.confirmations)?;
        (height >= self.first.height).then_some(height)
    }

    /// The credits of the bitcoin blocks above `from`, up to `to`.
    fn between(&self, from: u32, to: u32) -> Vec<Withdrawal> {
        let start = self.sweeps.partition_point(|it| it.height <= from);
        let end = self.sweeps.partition_point(|it| it.height <= to);
        let sweeps = self.sweeps[start..end.max(start)].iter();
        let credits = sweeps.flat_map(|it| (it.first_credit..).zip(&it.settlement.credits));
        let withdrawal = |(index, credit): (u64, &Credit)| Withdrawal {
            index,
            validator_index: 0,
            address: credit.recipient.into(),
            amount: credit.amount.to_sat() * GWEI_PER_SAT,
        };
        credits.map(withdrawal).collect()
    }

    /// The credits of the block after `parent`.
    pub(crate) fn next_credits(&self, parent: &Header) -> Credits {
        let before = parent.parent_beacon_block_root.unwrap_or_default();
        let unchanged = Credits { withdrawals: Vec::new(), up_to: before };
        let (Some(from), Some(to)) = (self.height_of(before), self.final_height()) else {
            return unchanged;
        };
        if to <= from {
            return unchanged;
        }
        let hash = self.hashes[(to - self.first.height) as usize];
        Credits { withdrawals: self.between(from, to), up_to: B256::new(hash.to_byte_array()) }
    }

    /// Checks the credits of the block after `parent`.
    ///
    /// # Errors
    /// Fails if they are wrong, or if the bitcoin block is unknown or has too few confirmations.
    pub(crate) fn check(&self, parent: &Header, credits: &Credits) -> Result<(), CreditError> {
        let up_to = credits.up_to;
        let before = parent.parent_beacon_block_root.unwrap_or_default();
        if up_to == before {
            let is_right = credits.withdrawals.is_empty();
            return is_right.then_some(()).ok_or(CreditError::Wrong { up_to });
        }
        let from = self.height_of(before).ok_or(CreditError::Unknown { up_to: before })?;
        let to = self.height_of(up_to).filter(|to| self.final_height().is_some_and(|it| *to <= it));
        let to = to.ok_or(CreditError::Unknown { up_to })?;
        let is_right = to > from && credits.withdrawals == self.between(from, to);
        is_right.then_some(()).ok_or(CreditError::Wrong { up_to })
    }
}
