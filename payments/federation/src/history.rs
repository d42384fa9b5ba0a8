//! Indexes the transactions of the [treasury](warpline_peg::Treasury) on Bitcoin, and the
//! [credits](warpline_peg::Credit) that follow from them.
//!
//! Each sidechain header names the bitcoin block `up_to` which it has credited deposits.

pub(crate) mod check;
pub(crate) mod credits;
pub(crate) mod file;
pub(crate) mod operators;
mod requests;

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::Arc,
};

use alloy_consensus::Header;
use alloy_eips::eip4895::Withdrawal;
use alloy_primitives::B256;
use bitcoin::{Amount, BlockHash, OutPoint, hashes::Hash as _};
use warpline_chain::{CreditError, Credits};
use warpline_peg::{Anchor, Credit, Peg, PegIn, Settlement, Terms, Treasury};

pub(crate) use crate::history::{credits::GWEI_PER_SAT, file::BlockChanges};
use crate::{
    certificate::Reorg,
    config::FirstTreasury,
    description::{Description, Replacement},
    forced::PublishedRequest,
    history::{
        credits::CreditLedger,
        file::{HistoryFile, TreasurySpend},
        operators::MinedHandover,
    },
    paid::PaidPositions,
};

/// The local index of the bitcoin blocks since the first treasury, with their sweeps, credits and
/// forced withdrawals.
#[derive(Debug)]
pub(crate) struct History {
    first: FirstTreasury,
    confirmations: u32,
    genesis_coins: Amount,
    /// See [`Description::custody_id`].
    custody: B256,
    /// The entries `[[replaced]]` of `peg.toml`: manually assigned heights for reorged bitcoin
    /// blocks.
    replaced: Vec<Replacement>,
    /// From this sidechain block on, the chain must contain every anchored block. Below it, only
    /// the newest anchor counts, because version 1 of the peg allows reorgs of anchored blocks.
    final_from: u64,
    anchors: BTreeMap<u64, B256>,
    /// The hashes from the block of the first treasury on.
    hashes: Vec<BlockHash>,
    heights: HashMap<BlockHash, u32>,
    sweeps: Vec<MinedSweep>,
    /// The reorganisations that the operators have certified, in ascending order of their heights.
    reorgs: Vec<Reorg>,
    ledger: CreditLedger,
    first_peg: Arc<Peg>,
    handovers: Vec<MinedHandover>,
    /// The handovers that reorganisations have removed.
    reorged_handovers: Vec<MinedHandover>,
    /// The forced withdrawals that users have published on Bitcoin, by the bitcoin height of their
    /// deadline.
    requests: BTreeMap<u32, Vec<PublishedRequest>>,
    /// The height at which the treasury was spent against the rules, and how.
    invalid_spend: Option<(u32, String)>,
    peg_ins: BTreeMap<OutPoint, TrackedPegIn>,
    file: HistoryFile,
}

/// A sweep in a block.
#[derive(Debug)]
struct MinedSweep {
    height: u32,
    settlement: Settlement,
    /// The credits as EIP-4895 withdrawals, still without indexes. A handover has one of amount
    /// zero for each new operator.
    withdrawals: Vec<Withdrawal>,
    /// The number of handovers up to this sweep.
    generation: usize,
    /// The peg-outs up to this sweep.
    paid: PaidPositions,
}

/// How far a block of the chain has followed Bitcoin.
#[derive(Clone, Copy)]
struct Position {
    height: u32,
    /// The number of credits so far.
    credits: u64,
}

/// A peg-in to a known address.
#[derive(Debug)]
struct TrackedPegIn {
    height: u32,
    peg_in: PegIn,
    /// The height of the sweep that has spent it.
    swept_at: Option<u32>,
}

impl History {
    /// A history without blocks.
    pub(crate) fn new(description: &Description, first: FirstTreasury, file: HistoryFile) -> Self {
        Self {
            first,
            confirmations: description.confirmations.max(1),
            genesis_coins: description.genesis_coins(),
            custody: description.custody_id(),
            replaced: description.replacements().to_vec(),
            final_from: description.verified_anchors_from().unwrap_or(u64::MAX),
            anchors: BTreeMap::new(),
            hashes: Vec::new(),
            heights: HashMap::new(),
            sweeps: Vec::new(),
            reorgs: Vec::new(),
            ledger: CreditLedger::default(),
            first_peg: Arc::new(description.peg()),
            handovers: Vec::new(),
            reorged_handovers: Vec::new(),
            requests: BTreeMap::new(),
            invalid_spend: None,
            peg_ins: BTreeMap::new(),
            file,
        }
    }

    /// Replays a line of the file. Returns false if it is inconsistent with the earlier lines, or
    /// belongs to another peg.
    pub(crate) fn restore(&mut self, line: BlockChanges) -> bool {
        if !(self.first.height..=self.next_height()).contains(&line.height)
            || line.peg.is_some_and(|it| it != self.custody)
        {
            return false;
        }
        self.truncate(line.height);
        let (mut before, mut credited) = (self.treasury(), Some(self.credited()));
        let mut peg = Arc::clone(self.peg());
        for sweep in &line.sweeps {
            let TreasurySpend::Sweep { settlement, spent, handover, .. } = sweep else { continue };
            if let Some(proof) = handover {
                let has_same_txid =
                    proof.transaction.compute_txid() == settlement.treasury.outpoint.txid;
                let Some(next) = peg.after(&proof.transaction).filter(|_| has_same_txid) else {
                    return false;
                };
                peg = Arc::new(next);
            }
            let Settlement { treasury, credits, .. } = settlement;
            credited = credits.iter().fold(credited, |sum, it| sum?.checked_add(it.amount));
            let is_consistent = before.sweep.checked_add(1) == Some(treasury.sweep)
                && before.paid <= treasury.paid
                && credited.is_some_and(|it| it.checked_mul(GWEI_PER_SAT).is_some())
                && credits.iter().all(|it| spent.contains(&it.source));
            if !is_consistent {
                return false;
            }
            before = *treasury;
        }
        self.apply(line);
        true
    }

    pub(crate) const fn file(&self) -> &HistoryFile {
        &self.file
    }

    pub(crate) const fn first(&self) -> FirstTreasury {
        self.first
    }

    pub(crate) fn hash_at(&self, height: u32) -> Option<BlockHash> {
        self.hashes.get(height.checked_sub(self.first.height)? as usize).copied()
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

    /// Adds the next block.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The block is not added then.
    pub(crate) fn add(&mut self, mut changes: BlockChanges) -> io::Result<()> {
        changes.peg =
            (self.hashes.is_empty() || !changes.sweeps.is_empty()).then_some(self.custody);
        changes.set_version();
        self.file.append(&changes)?;
        self.apply(changes);
        Ok(())
    }

    fn apply(&mut self, changes: BlockChanges) {
        let BlockChanges { height, hash, sweeps, peg_ins, requests, .. } = changes;
        assert_eq!(
            height,
            self.next_height(),
            "no bitcoin block counts twice, and none is left out"
        );
        self.heights.insert(hash, height);
        self.hashes.push(hash);
        if !requests.is_empty() {
            self.requests.insert(requests::deadline(height), requests);
        }
        for peg_in in peg_ins {
            let waiting = TrackedPegIn { height, peg_in, swept_at: None };
            self.peg_ins.insert(peg_in.outpoint, waiting);
        }
        for sweep in sweeps {
            self.apply_sweep(height, sweep);
        }
        self.reorgs
            .iter()
            .filter(|it| it.base == hash.to_byte_array())
            .for_each(|it| self.ledger.add_reorg(it));
    }

    /// Applies a deep Bitcoin reorg from a finality certificate. It replaces the known reorgs at or
    /// above its height, because it lists their stale blocks too.
    pub(crate) fn add_reorg(&mut self, reorg: Reorg) {
        self.reorgs.retain(|it| it.height < reorg.height);
        self.reorgs.push(reorg);
        self.rebuild_ledger();
    }

    fn rebuild_ledger(&mut self) {
        let has_base = |it: &&Reorg| {
            it.base.is_zero() || self.heights.contains_key(&BlockHash::from_byte_array(it.base.0))
        };
        let (mut ledger, mut reorgs) =
            (CreditLedger::default(), self.reorgs.iter().filter(has_base).peekable());
        for sweep in &self.sweeps {
            while let Some(reorg) = reorgs.next_if(|it| it.height <= sweep.height) {
                ledger.add_reorg(reorg);
            }
            ledger.add_sweep(sweep.height, &sweep.withdrawals);
        }
        reorgs.for_each(|it| ledger.add_reorg(it));
        self.ledger = ledger;
    }

    fn apply_sweep(&mut self, height: u32, sweep: TreasurySpend) {
        match sweep {
            TreasurySpend::Gone(reason) => self.invalid_spend = Some((height, reason)),
            TreasurySpend::Sweep { settlement, spent, handover, named } => {
                for outpoint in spent {
                    if let Some(peg_in) = self.peg_ins.get_mut(&outpoint) {
                        peg_in.swept_at = Some(height);
                    }
                }
                self.add_anchor(settlement.anchor);
                let paid = self
                    .paid_at(height)
                    .after(settlement.treasury.paid - self.treasury().paid, &named);
                let mut withdrawals: Vec<_> = settlement.credits.iter().map(withdrawal).collect();
                if let Some(proof) = handover
                    && let Some(peg) = self.peg().after(&proof.transaction)
                {
                    let mined = MinedHandover { height, proof, peg: Arc::new(peg) };
                    withdrawals = mined.change().withdrawals(0).collect();
                    self.handovers.push(mined);
                }
                let generation = self.handovers.len();
                self.ledger.add_sweep(height, &withdrawals);
                self.sweeps.push(MinedSweep { height, settlement, withdrawals, generation, paid });
            }
        }
    }

    fn add_anchor(&mut self, Anchor { block, hash }: Anchor) {
        // A version 1 chain that was rolled back may have stale anchors above its later upgrade
        // block.
        if block < self.final_from {
            self.anchors.clear();
        } else if let Some(old) =
            self.anchors.first_entry().filter(|it| *it.key() < self.final_from)
        {
            old.remove();
        }
        self.anchors.insert(block, hash.into());
    }

    /// Removes the blocks from `height` on. The file keeps them until the next block is added.
    pub(crate) fn truncate(&mut self, height: u32) {
        let keep = height.saturating_sub(self.first.height) as usize;
        if keep >= self.hashes.len() {
            return;
        }
        for hash in self.hashes.drain(keep..) {
            self.heights.remove(&hash);
        }
        self.sweeps.retain(|it| it.height < height);
        self.rebuild_ledger();
        self.reorged_handovers.extend(self.handovers.extract_if(.., |it| it.height >= height));
        self.requests.split_off(&requests::deadline(height));
        self.anchors.clear();
        for at in 0..self.sweeps.len() {
            self.add_anchor(self.sweeps[at].settlement.anchor);
        }
        self.invalid_spend.take_if(|(at, _)| *at >= height);
        self.peg_ins.retain(|_, it| it.height < height);
        for it in self.peg_ins.values_mut() {
            it.swept_at.take_if(|at| *at >= height);
        }
    }

    /// Why the treasury no longer holds the bitcoin of the chain; `None` if it does.
    pub(crate) fn invalid_spend(&self) -> Option<&str> {
        self.invalid_spend.as_ref().map(|(_, reason)| reason.as_str())
    }

    /// All sweeps with the heights of their blocks, oldest first.
    pub(crate) fn settlements(&self) -> impl DoubleEndedIterator<Item = (u32, &Settlement)> {
        self.sweeps.iter().map(|it| (it.height, &it.settlement))
    }

    /// The credits of all sweeps up to a bitcoin height, in the order of their indexes.
    pub(crate) fn withdrawals(&self, height: u32) -> impl Iterator<Item = &Withdrawal> {
        self.ledger.credits.iter().take_while(move |(at, _)| *at <= height).map(|(_, it)| it)
    }

    /// The anchor of the newest sweep, from its first confirmation on.
    pub(crate) fn last_anchor(&self) -> Option<Anchor> {
        self.sweeps.last().map(|it| it.settlement.anchor)
    }

    /// The hash that the chain's block with this number must have, if a sweep anchors it.
    pub(crate) fn anchor_at(&self, number: u64) -> Option<B256> {
        self.anchors.get(&number).copied()
    }

    /// All known peg-ins, including swept ones.
    pub(crate) fn peg_ins(&self) -> impl Iterator<Item = &PegIn> {
        self.peg_ins.values().map(|it| &it.peg_in)
    }

    /// The height of the sweep that has taken in a payment for the recipient of `terms`.
    pub(crate) fn swept_at(&self, payment: OutPoint, terms: &Terms) -> Option<u32> {
        if let Some(known) = self.peg_ins.get(&payment) {
            return known.swept_at.filter(|_| known.peg_in.terms == *terms);
        }
        let is_wanted = |it: &Credit| it.source == payment && it.recipient == terms.recipient;
        Some(self.sweeps.iter().rfind(|it| it.settlement.credits.iter().any(is_wanted))?.height)
    }

    /// The peg-outs of the sweeps in the blocks up to `height`.
    pub(crate) fn paid_at(&self, height: u32) -> PaidPositions {
        self.sweeps
            .iter()
            .rfind(|it| it.height <= height)
            .map(|it| it.paid.clone())
            .unwrap_or_default()
    }

    /// The height and the output of the payment for a position in the queue.
    pub(crate) fn payment(&self, position: u64) -> Option<(u32, OutPoint)> {
        let index = self.sweeps.partition_point(|it| !it.paid.contains(position));
        let (sweep, before) = (
            self.sweeps.get(index)?,
            self.sweeps[..index].last().map(|it| it.paid.clone()).unwrap_or_default(),
        );
        let earlier = before
            .unpaid()
            .take_while(|it| *it < position)
            .filter(|it| sweep.paid.contains(*it))
            .count();
        // The payments follow the treasury and the anchor.
        Some((
            sweep.height,
            OutPoint::new(
                sweep.settlement.treasury.outpoint.txid,
                u32::try_from(earlier + 2).ok()?,
            ),
        ))
    }

    /// The treasury after the last sweep in a block.
    pub(crate) fn treasury(&self) -> Treasury {
        self.sweeps.last().map_or_else(|| self.first.treasury(), |it| it.settlement.treasury)
    }

    /// The height of the block with the last sweep, or with the first treasury.
    pub(crate) fn last_sweep(&self) -> u32 {
        self.sweeps.last().map_or(self.first.height, |it| it.height)
    }

    /// The height of the last sweep that has paid the head of the peg-out queue, or of the first
    /// treasury.
    pub(crate) fn last_peg_out(&self) -> u32 {
        let oldest = |it: &MinedSweep| it.paid.unpaid().next().unwrap_or(0);
        let paid = self.sweeps.last().map_or(0, oldest);
        let index = self.sweeps.partition_point(|it| oldest(it) < paid);
        self.sweeps.get(index).filter(|_| paid > 0).map_or(self.first.height, |it| it.height)
    }

    /// The sum of all credits, and of the coins in the genesis block.
    pub(crate) fn credited(&self) -> Amount {
        self.genesis_coins + self.ledger.total
    }

    /// The part of these deposits that the chain has credited before a reorganisation.
    pub(crate) fn already_credited<'p>(&self, peg_ins: impl Iterator<Item = &'p PegIn>) -> Amount {
        let mut sums = BTreeMap::<_, Amount>::new();
        for it in peg_ins {
            let sum = sums.entry(it.terms.recipient).or_default();
            *sum = sum
                .checked_add(it.value)
                .unwrap_or(Amount::MAX)
                .min(self.ledger.advance(it.terms.recipient.into()));
        }
        sums.into_values().sum()
    }

    /// The number of confirmed bitcoin blocks after the bitcoin block `up_to`; 0 if that block is unknown.
    pub(crate) fn lag(&self, up_to: B256) -> u32 {
        self.final_height()
            .zip(self.height_of(up_to))
            .map_or(0, |(confirmed, named)| confirmed.saturating_sub(named))
    }

    /// The known peg-ins above `height` that no sweep has spent, oldest first.
    pub(crate) fn waiting(&self, height: u32) -> Vec<PegIn> {
        let is_waiting = |it: &&TrackedPegIn| it.swept_at.is_none() && it.height > height;
        let mut waiting: Vec<_> = self.peg_ins.values().filter(is_waiting).collect();
        waiting.sort_unstable_by_key(|it| (it.height, it.peg_in.outpoint));
        waiting.into_iter().map(|it| it.peg_in).collect()
    }

    /// The height of the bitcoin block that a block of the chain names.
    pub(crate) fn height_of(&self, up_to: B256) -> Option<u32> {
        self.position(up_to).map(|it| it.height)
    }

    /// Like [`height_of`](Self::height_of), but ignores the entries `[[replaced]]`. A certified
    /// stale block stays stale, even if Bitcoin returns to it.
    pub(crate) fn height_on_bitcoin(&self, up_to: B256) -> Option<u32> {
        if up_to.is_zero() {
            return Some(self.first.height);
        }
        self.heights
            .get(&BlockHash::from_byte_array(up_to.0))
            .copied()
            .filter(|_| !self.ledger.stale.contains_key(&up_to))
    }

    fn position(&self, up_to: B256) -> Option<Position> {
        if let Some(&(height, credits)) = self.ledger.stale.get(&up_to) {
            return Some(Position { height, credits });
        }
        let (height, credits) = match self.height_on_bitcoin(up_to) {
            // The zero hash means "no credits yet". Its height alone would not imply that: a reorg
            // can put a sweep into the block of the first treasury.
            Some(height) => (height, up_to.is_zero().then_some(0)),
            None => {
                let entry = self.replaced.iter().find(|it| it.block.to_byte_array() == up_to.0)?;
                (entry.height, entry.credits)
            }
        };
        Some(Position { height, credits: credits.unwrap_or_else(|| self.credits_at(height)) })
    }

    /// All credits of a chain that names the bitcoin block `up_to`; `None` if that block is unknown.
    pub(crate) fn credits_up_to(&self, up_to: B256) -> Option<Vec<Withdrawal>> {
        self.credits_between(self.position(B256::ZERO)?, self.position(up_to)?)
    }

    /// The number of credits in the blocks up to `height`.
    pub(crate) fn credits_at(&self, height: u32) -> u64 {
        self.ledger.credits.partition_point(|(at, _)| *at <= height) as u64
    }

    /// The newest block with enough confirmations.
    fn final_height(&self) -> Option<u32> {
        let height = self.next_height().checked_sub(self.confirmations)?;
        (height >= self.first.height).then_some(height)
    }

    /// The credits between two positions; `None` if these go back, or count credits that do not exist.
    fn credits_between(&self, from: Position, to: Position) -> Option<Vec<Withdrawal>> {
        if to.height < from.height
            || !(from.credits..=self.credits_at(to.height)).contains(&to.credits)
        {
            return None;
        }
        let range = usize::try_from(from.credits).ok()?..usize::try_from(to.credits).ok()?;
        Some(self.ledger.credits[range].iter().map(|(_, it)| *it).collect())
    }

    /// The credits of a block whose parent names `before`; `None` if it cannot name a later bitcoin block.
    pub(crate) fn credits_after(&self, before: B256) -> Option<Credits> {
        let from = self.position(before)?;
        let height = self.final_height().filter(|it| *it > from.height)?;
        let withdrawals =
            self.credits_between(from, Position { height, credits: self.credits_at(height) })?;
        let up_to = B256::new(self.hash_at(height)?.to_byte_array());
        self.height_on_bitcoin(up_to).map(|_| Credits { withdrawals, up_to })
    }

    /// Checks the credits of the block after `parent`.
    ///
    /// # Errors
    /// Fails if they are wrong, or if the bitcoin block is unknown or has too few confirmations.
    pub(crate) fn check(&self, parent: &Header, credits: &Credits) -> Result<(), CreditError> {
        self.check_after(parent.parent_beacon_block_root.unwrap_or_default(), credits)
    }

    /// The same for a parent that names the bitcoin block `before`.
    pub(crate) fn check_after(&self, before: B256, credits: &Credits) -> Result<(), CreditError> {
        let up_to = credits.up_to;
        if up_to == before {
            let is_right = credits.withdrawals.is_empty();
            return is_right.then_some(()).ok_or(CreditError::Wrong { up_to });
        }
        let from = self.position(before).ok_or(CreditError::Unknown { up_to: before })?;
        let to = self.position(up_to).filter(|to| Some(to.height) <= self.final_height());
        let to = to.ok_or(CreditError::Unknown { up_to })?;
        // The height must increase, unless `up_to` was reorged: several reorged blocks can map to
        // one height.
        let advances = to.height > from.height || self.height_on_bitcoin(up_to).is_none();
        let is_right =
            advances && self.credits_between(from, to).as_ref() == Some(&credits.withdrawals);
        is_right.then_some(()).ok_or(CreditError::Wrong { up_to })
    }
}

fn withdrawal(credit: &Credit) -> Withdrawal {
    let amount = credit.amount.to_sat() * GWEI_PER_SAT;
    Withdrawal { index: 0, validator_index: 0, address: credit.recipient.into(), amount }
}
