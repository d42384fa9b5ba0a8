//! Verifies a node's chain against Bitcoin before each signature (`docs/design/peg.md#signers-verify-the-chain`).
//!
//! | The chain must contain | For how long |
//! |---|---|
//! | the anchor of the last confirmed sweep | always |
//! | the last block that was anchored or contains an acceptance | as long as the record exists |
//! | the anchor of a sweep in the mempool | while the sweep is there |
//! | the block of the last signature | [`PIN_BLOCKS`] bitcoin blocks |
//!
//! The first row alone keeps a withdrawal from being paid twice, and it needs no file: Bitcoin has
//! the [anchor](warpline_peg::Anchor) of each [sweep](warpline_peg::Sweep). The
//! [record](crate::verifier::record::Record) keeps the blocks that the operator has pinned, such as
//! that of an [acceptance](crate::Acceptance).

mod checkpoint;
pub(crate) mod identity;
pub(crate) mod record;
pub(crate) mod walk;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use bitcoin::{Amount, OutPoint};
use parking_lot::Mutex;
use warpline_peg::{Anchor, Peg, Refusal, Treasury};

use crate::{
    chain::{ChainNode, source::ChainSource as _},
    cover::{Cover, WriteOff, sum},
    error::OperatorError,
    fault::ChainFault,
    follower::Follower,
    paid::PaidPositions,
    verifier::{
        checkpoint::{Checkpoint, check_known},
        identity::Identity,
        record::{PinnedBlocks, Record, RecordStore, Signed},
        walk::{BATCH_BLOCKS, Checkpoints, MAX_WALK_BLOCKS, Nodes},
    },
};

/// The oldest block of the chain that a sweep can name, counted from the newest final one.
const MAX_ANCHOR_AGE: u64 = 10_000;
const _: () =
    assert!(MAX_ANCHOR_AGE + BATCH_BLOCKS <= MAX_WALK_BLOCKS, "one walk must verify any proposal");
/// For this many bitcoin blocks, a signature pins its sidechain block. Honest nodes may reorg that
/// block while the signature is unused, so a permanent pin could stop the operator for ever.
pub(crate) const PIN_BLOCKS: u32 = 3;
/// The longest chain of unconfirmed sweeps that is followed. A reorganisation can put several into
/// the mempool.
const MAX_UNCONFIRMED: usize = 64;

/// Verifies a node's chain against Bitcoin, and returns the figures after its newest block. Unless the call
/// `reads_all_blocks`, it starts at an anchor, as an operator does.
///
/// [`Cover::check`] tells whether they are sound. A long walk calls `progress` with the numbers of the last
/// verified block and the newest block.
///
/// # Errors
/// Fails if a node does not answer. Fails with a [fault](OperatorError::fault) if the chain has another peg, lacks
/// the last anchor, or has a broken or unsigned block.
pub fn verify_chain(
    bitcoin: &Follower,
    node: &ChainNode,
    write_off: Option<WriteOff>,
    reads_all_blocks: bool,
    mut progress: impl FnMut(u64, u64),
) -> Result<Cover, OperatorError> {
    let verifier = Verifier { write_off, reads_all_blocks, ..Verifier::default() };
    loop {
        if bitcoin.description().rules().is_countersigned {
            bitcoin
                .certify(&node.certificates(0)?)
                .map_err(|it| OperatorError::Fault(it.into()))?;
        }
        let result = verifier.verify(Nodes { bitcoin, chain: node }, None);
        match result.as_ref().err().and_then(OperatorError::fault) {
            Some(ChainFault::Verifying { verified, head }) => progress(*verified, *head),
            _ => return Ok(result?.cover),
        }
    }
}

/// An operator's own view of the chain.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    pub(crate) write_off: Option<WriteOff>,
    /// Whether the node runs in this process, and checks each block against the same history.
    pub(crate) has_own_node: bool,
    /// Whether to verify from genesis instead of from an anchor. An audit does not trust the
    /// operators.
    reads_all_blocks: bool,
    /// The last block number that was awaited, so that a rolled-back node delays only one request.
    awaited: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    checkpoints: Checkpoints,
    store: RecordStore,
    identity: Option<Identity>,
    /// The number of certified reorganisations when the checkpoints were last extended.
    reorgs: usize,
}

/// A block of the verified chain. Its solvency (`cover`) is not checked yet.
#[derive(Debug)]
pub(crate) struct Verified {
    pub(crate) cover: Cover,
    pub(crate) identity: Identity,
    /// The operators that hold the treasury of `cover`.
    pub(crate) peg: Arc<Peg>,
    pub(crate) paid: PaidPositions,
    /// The number of confirmed bitcoin blocks that the chain has not reached at this block.
    pub(crate) lag: u32,
    /// The height of the newest bitcoin block.
    pub(crate) height: u32,
    /// Why the treasury no longer holds the bitcoin of the chain.
    pub(crate) invalid_spend: Option<String>,
}

/// A consistent view of Bitcoin. The treasury and the anchor must come from the same sweep: an
/// older anchor would admit a branch that lacks paid withdrawals.
struct BitcoinView {
    height: u32,
    treasury: Treasury,
    paid: PaidPositions,
    peg: Arc<Peg>,
    credited: Amount,
    invalid_spend: Option<String>,
    confirmed: Option<Anchor>,
    unconfirmed: Vec<Anchor>,
}

impl BitcoinView {
    fn read(bitcoin: &Follower) -> Result<Self, OperatorError> {
        bitcoin.update()?;
        let history = bitcoin.history();
        let mut view = Self {
            height: history.next_height().saturating_sub(1),
            treasury: history.treasury(),
            paid: history.paid_at(u32::MAX),
            peg: Arc::clone(history.peg()),
            credited: history.credited(),
            invalid_spend: history.invalid_spend().map(str::to_owned),
            confirmed: history.last_anchor(),
            unconfirmed: Vec::new(),
        };
        drop(history);
        let mut output = view.treasury.outpoint;
        while view.unconfirmed.len() < MAX_UNCONFIRMED
            && let Some(spender) = bitcoin.node().mempool_spender(output)?
            && let Some(anchor) = Anchor::of(&spender.transaction)
        {
            view.unconfirmed.push(anchor);
            output = OutPoint::new(spender.transaction.compute_txid(), 0);
        }
        Ok(view)
    }

    fn anchors(&self) -> impl Iterator<Item = Anchor> {
        self.confirmed.iter().chain(&self.unconfirmed).copied()
    }

    /// The lowest block number that the next sweep may name.
    fn min_anchor_block(&self) -> u64 {
        self.anchors().map(|it| it.block).max().unwrap_or(0)
    }

    /// The number of the block that the last confirmed sweep names.
    fn anchored(&self) -> u64 {
        self.confirmed.map_or(0, |it| it.block)
    }

    /// Checks that the chain contains all blocks of the table above.
    fn check_required_blocks(
        &self,
        held: &PinnedBlocks,
        contains: impl Fn(&Anchor) -> Result<bool, OperatorError>,
    ) -> Result<(), OperatorError> {
        let anchors = self.anchors().map(|it| (it, ChainFault::MissingAnchor(it)));
        let final_block = held.final_block.map(|it| (it, ChainFault::LeftFinalBlock(it)));
        let signed = held
            .signed
            .map(|Signed { block, until }| (block, ChainFault::LeftSignedBlock { block, until }));
        for (block, fault) in anchors.chain(final_block).chain(signed) {
            if !contains(&block)? {
                return Err(fault.into());
            }
        }
        Ok(())
    }
}

impl Verifier {
    /// Continues from a stored record.
    pub(crate) fn resume(&mut self, store: RecordStore) {
        let checkpoints = Checkpoints::new(&store.record().checkpoints);
        *self.state.get_mut() = State { checkpoints, store, ..State::default() };
    }

    #[cfg(test)]
    pub(crate) fn saved(&self) -> Record {
        self.state.lock().store.record().clone()
    }

    /// The node's newest block, after the node has had time to reach Bitcoin's anchors.
    pub(crate) fn newest(&self, nodes: Nodes<'_>) -> Result<Anchor, OperatorError> {
        self.await_block(nodes, BitcoinView::read(nodes.bitcoin)?.min_anchor_block())?;
        Ok(nodes.chain.newest()?)
    }

    fn await_block(&self, nodes: Nodes<'_>, number: u64) -> Result<(), OperatorError> {
        if self.awaited.load(Ordering::Acquire) != number {
            nodes.chain.await_block(number)?;
            self.awaited.store(number, Ordering::Release);
        }
        Ok(())
    }

    /// Verifies the node's chain up to its newest block. Returns the figures after that block, or after `at`.
    pub(crate) fn verify(
        &self,
        nodes: Nodes<'_>,
        at: Option<&Anchor>,
    ) -> Result<Verified, OperatorError> {
        // A proposal that names a future block must not hold the lock while it waits.
        if let Some(at) = at {
            nodes.chain.await_block(at.block)?;
        }
        let mut state = self.state.lock();
        // Read the sidechain first and Bitcoin second, so that the view includes the bitcoin block
        // that the sidechain's head references.
        let (mut head, mut view) = (nodes.chain.newest()?, BitcoinView::read(nodes.bitcoin)?);
        if head.block < view.min_anchor_block() {
            self.await_block(nodes, view.min_anchor_block())?;
            (head, view) = (nodes.chain.newest()?, BitcoinView::read(nodes.bitcoin)?);
        }
        let identity = Identity::check(nodes, &head, state.identity)?;
        state.identity = Some(identity);
        let at = *at.unwrap_or(&head);
        let allowed =
            view.min_anchor_block().max(head.block.saturating_sub(MAX_ANCHOR_AGE))..=head.block;
        let number = if allowed.contains(&at.block) { at.block } else { head.block };
        let followed = self.follow(&mut state, nodes, &view, &head, number);
        if let Err(OperatorError::Replaced { .. }) = followed
            && !nodes.bitcoin.description().rules().settles_reorgs
        {
            nodes.bitcoin.report_replaced(head.block, |number| {
                Ok::<_, OperatorError>(
                    nodes.chain.block(number)?.ok_or(ChainFault::Broken(number))?.up_to(),
                )
            })?;
        }
        followed?;
        if !state.checkpoints.contains(&identity.genesis) {
            return Err(ChainFault::Broken(0).into());
        }
        let checkpoint = *state.checkpoints.get(number).ok_or(ChainFault::Broken(number))?;
        if checkpoint.block != at {
            return Err(Refusal::Anchor { expected: Some(checkpoint.block), found: at }.into());
        }
        drop(state);
        let cover = self.cover(nodes, &view, &checkpoint)?;
        check_overdue(nodes, &checkpoint, identity)?;
        let lag = nodes.bitcoin.history().lag(checkpoint.up_to);
        Ok(Verified {
            cover,
            identity,
            paid: view.paid,
            lag,
            peg: view.peg,
            height: view.height,
            invalid_spend: view.invalid_spend,
        })
    }

    /// Extends the checkpoints to `head`, with one for the block `number`, and stores the newest
    /// final block.
    fn follow(
        &self,
        state: &mut State,
        nodes: Nodes<'_>,
        view: &BitcoinView,
        head: &Anchor,
        number: u64,
    ) -> Result<(), OperatorError> {
        let (mut held, anchored) = (state.store.record().held, view.anchored());
        held.signed.take_if(|it| it.until <= view.height || it.block.block <= anchored);
        // Ask the node for the required blocks first. Otherwise, a node with an empty database
        // would rewind all checkpoints.
        let last_missing_block = nodes.chain.last_missing_block()?;
        view.check_required_blocks(&held, |it| {
            let is_before_snapshot = it.block <= last_missing_block && it.block < anchored;
            Ok(is_before_snapshot || (it.block <= head.block && nodes.chain.contains(it)?))
        })?;
        let newest = nodes.chain.block(head.block)?.ok_or(ChainFault::Broken(head.block))?;
        check_known(&nodes.bitcoin.history(), newest.up_to())?;

        let blocks = view.anchors().chain(held.final_block).chain(held.signed.map(|it| it.block));
        let numbers = blocks.map(|it| it.block).chain([number]);
        let wanted: Vec<_> = numbers.filter(|it| *it >= anchored).collect();
        let reorgs = nodes.bitcoin.certificates.read().reorgs().count();
        // The credits of stale bitcoin blocks look wrong until the certificate of their reorganisation has arrived.
        if state.reorgs < reorgs {
            state.checkpoints.drop_invalid();
        }
        state.reorgs = reorgs;
        let proven_from = self.proven_from(nodes);
        if self.has_own_node
            && proven_from == Some(0)
            && nodes.bitcoin.description().rules().is_countersigned
        {
            state.checkpoints.adopt(nodes, head, &wanted, last_missing_block)?;
        }
        let walked = state.checkpoints.walk(nodes, head, &wanted, proven_from, last_missing_block);
        if let Ok(last) = &walked {
            view.check_required_blocks(&held, |it| {
                Ok(it.block < anchored || state.checkpoints.contains(it))
            })?;
            // Honest nodes refuse a branch with wrong credits, so nothing in it is final.
            let acceptance = last.acceptance.filter(|_| self.are_credits_accepted(last, anchored));
            let blocks = [held.final_block, view.confirmed, acceptance];
            held.final_block = blocks.into_iter().flatten().max_by_key(|it| it.block);
        }
        let stored = state.store.record();
        let batch = |last: Option<&Checkpoint>| last.map(|it| it.block.block / BATCH_BLOCKS);
        if held != stored.held
            || batch(state.checkpoints.last()) != batch(stored.checkpoints.first())
        {
            self.save(state, nodes, held)?;
        }
        check_known(&nodes.bitcoin.history(), walked?.up_to)
    }

    /// The block number from which an anchor proves that the operators have verified the credits
    /// before it, so that a walk may skip ahead. `None` in an audit, and if anchors prove nothing.
    fn proven_from(&self, nodes: Nodes<'_>) -> Option<u64> {
        let first = nodes.bitcoin.description().verified_anchors_from()?;
        let written_off = self.write_off.map_or(0, |it| it.block);
        (!self.reads_all_blocks).then_some(first.max(written_off))
    }

    /// Whether each block with wrong credits up to the checkpoint is anchored or written off, and
    /// so stays in the chain.
    fn are_credits_accepted(&self, checkpoint: &Checkpoint, anchored: u64) -> bool {
        let decided = anchored.max(self.write_off.map_or(0, |it| it.block));
        checkpoint.wrong_block.is_none_or(|block| block <= decided)
    }

    /// The proof of reserves at a checkpoint: what the sidechain owes, and what the treasury holds.
    fn cover(
        &self,
        nodes: Nodes<'_>,
        view: &BitcoinView,
        checkpoint: &Checkpoint,
    ) -> Result<Cover, OperatorError> {
        let (block, treasury) = (checkpoint.block, view.treasury);
        let (backed, unbacked) = checkpoint.credited(&nodes.bitcoin.history())?;
        let backed = sum([nodes.bitcoin.description().genesis_coins(), backed])?;
        let written_off = self.write_off.map_or(Amount::ZERO, |it| it.amount);
        // A write-off can also cover extra coins in the genesis state, which headers do not show.
        // So its whole amount counts as unbacked, even if the walk has found less.
        let unbacked = unbacked.max(written_off);
        let minted = sum([backed, unbacked])?;
        let due = view.credited.checked_sub(backed).ok_or(ChainFault::Unconfirmed(block.block))?;
        let (accepted_requests, requests) = nodes.chain.lengths(&block)?;
        if accepted_requests < view.paid.end {
            return Err(
                ChainFault::Overpaid { paid: treasury.paid, accepted: accepted_requests }.into()
            );
        }
        let accepted = nodes.chain.accepted(accepted_requests, 0, &block)?.before;
        let paid = nodes.chain.paid_sum(&view.paid, &block)?;
        if paid > accepted {
            return Err(ChainFault::Inconsistent.into());
        }
        let owed = sum([minted, due])?.checked_sub(paid);
        let is_sound =
            self.are_credits_accepted(checkpoint, view.anchored()) && unbacked == written_off;
        Ok(Cover {
            block,
            last_anchor: view.confirmed,
            treasury,
            minted,
            unbacked,
            due,
            accepted,
            paid,
            owed: owed.ok_or(ChainFault::Overdrawn { accepted, minted })?,
            accepted_requests,
            requests,
            wrong_block: (!is_sound).then(|| checkpoint.wrong_block.unwrap_or(block.block)),
        })
    }

    /// Pins the verified block on disk. The caller must not release a signature before this has
    /// succeeded.
    pub(crate) fn commit(
        &self,
        nodes: Nodes<'_>,
        verified: &Verified,
    ) -> Result<(), OperatorError> {
        let state = &mut *self.state.lock();
        let (held, block) = (state.store.record().held, verified.cover.block);
        let earlier = held.signed.map_or(block, |it| it.block);
        // Another thread may have followed the node to another branch meanwhile.
        if !state.checkpoints.contains(&block) || !state.checkpoints.contains(&earlier) {
            return Err(ChainFault::Broken(block.block).into());
        }
        let block = if earlier.block > block.block { earlier } else { block };
        let signed = Signed { block, until: verified.height.saturating_add(PIN_BLOCKS) };
        Ok(self.save(state, nodes, PinnedBlocks { signed: Some(signed), ..held })?)
    }

    fn save(
        &self,
        state: &mut State,
        nodes: Nodes<'_>,
        held: PinnedBlocks,
    ) -> Result<(), ChainFault> {
        let blocks = held.final_block.into_iter().chain(held.signed.map(|it| it.block));
        let wanted: Vec<_> = blocks.map(|it| it.block).collect();
        let history = nodes.bitcoin.history();
        let anchored = history.last_anchor().map_or(0, |it| it.block);
        let mut checkpoints = state.checkpoints.retained(&history, &wanted, 1);
        drop(history);
        // Do not store checkpoints with unaccepted wrong credits. The cause may be a mistake in
        // `peg.toml`, so a restart must verify those blocks again.
        checkpoints.retain(|it| self.are_credits_accepted(it, anchored));
        state.store.save(Record { held, checkpoints })
    }
}

/// Checks that the chain has not missed the deadline of a forced withdrawal, which a user has
/// published on Bitcoin (`docs/design/peg.md#forced-withdrawals`).
fn check_overdue(
    nodes: Nodes<'_>,
    at: &Checkpoint,
    identity: Identity,
) -> Result<(), OperatorError> {
    let overdue = nodes.bitcoin.history().overdue_requests(at.up_to, identity.chain_id);
    if overdue.is_empty() || identity.peg_id.is_none() {
        return Ok(());
    }
    let block = nodes.chain.block(at.block.block)?.ok_or(ChainFault::Broken(at.block.block))?;
    let base_fee = block.header.base_fee_per_gas.unwrap_or_default();
    let senders: Vec<_> = overdue.iter().map(|it| it.transaction.signer()).collect();
    let mut found = overdue.iter().zip(nodes.chain.accounts(&senders, &at.block)?);
    let Some((request, (nonce, _))) =
        found.find(|(it, (nonce, balance))| it.is_executable(*nonce, *balance, base_fee))
    else {
        return Ok(());
    };
    // While finality stalls, an honest sequencer may have included the request in a block that is
    // not final. The sender's nonce at the newest block tells the two cases apart.
    let is_included = nodes.bitcoin.description().rules().is_countersigned
        && nodes
            .chain
            .accounts(&[request.transaction.signer()], &nodes.chain.candidate(None)?.candidate)?
            .iter()
            .any(|(later, _)| *later > nonce);
    let hash = *request.transaction.tx_hash();
    Err(if is_included { ChainFault::NotFinal(hash) } else { ChainFault::Ignored(hash) }.into())
}
