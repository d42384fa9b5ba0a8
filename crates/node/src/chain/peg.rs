//! Checks each change of a sidechain with the peg's [`Guard`], and persists the guard's [`Record`].
//!
//! Binding connects the guard to `peg.toml` and a bitcoin node.

use std::sync::Arc;

use alloy_consensus::Header;
use alloy_eips::{BlockNumHash, eip4895::Withdrawal};
use alloy_primitives::{B256, U256, keccak256};
use warpline_chain::{
    BlockSignature, CreditSource, Credits, OperatorChange, PEG_ADDRESS, PegError, PeggedChain,
    peg_contract::{OPERATOR_COINS_WEI, OPERATORS},
    split_signature,
};
use warpline_primitives::{Receipt, RecoveredBlock, StateDiff, StateSource};
use warpline_replay::Rejection;
use warpline_storage::{Durability, StorageError};

use super::{
    BlockAttributes, BuildError, Chain, ChainView, ImportError,
    certified::{self, Certified},
    metrics,
};
use crate::peg::{Blocks, Guard, Link, Record, Refusal, has_acceptance};

/// The record is persisted at least once in this many blocks. A start scans the blocks since then.
const STORE_INTERVAL_BLOCKS: u64 = 4096;

/// The peg of a chain.
#[derive(Debug)]
pub(super) struct Peg {
    guard: Guard,
    /// The record in the database; `None` until the chain is bound for the first time.
    stored: Option<Record>,
    /// Whether blocks come from the node's own log. It has checked them against Bitcoin before.
    is_restoring: bool,
    /// Whether a peer has certificates that this node's `peg.toml` is too old to verify.
    has_outdated_config: bool,
}

impl Chain {
    /// The guard of the chain's peg; `None` if the chain has no peg.
    pub fn peg(&self) -> Option<&Guard> {
        self.peg.as_ref().map(|peg| &peg.guard)
    }

    /// Connects a sidechain to its view of Bitcoin. Until then, it imports and builds no blocks.
    ///
    /// The first call for a database reads all its blocks. The old release at commit 420feae cannot open the database
    /// afterwards.
    ///
    /// # Errors
    /// Fails if the chain has no peg or another one, or if the database fails.
    pub fn bind_peg(&mut self, source: Arc<dyn CreditSource>) -> Result<(), Refusal> {
        let mut guard = match self.peg() {
            Some(guard) => guard.clone(),
            None if self.has_peg_contract()? => Guard::new(Record::default()),
            None => return Err(Refusal::NoPeg),
        };
        if guard.source().is_ok_and(|bound| Arc::ptr_eq(bound, &source)) {
            return Ok(());
        }
        let genesis = self.view.hash(0)?.unwrap_or_default();
        guard.bind(source, &ChainToBind { chain: self, genesis })?;
        if let Some(head) = self.view.block(self.head_number())?.filter(|it| it.number() > 0)
            && guard.needs_signature(head.number())
            && split_signature(withdrawals_of(&head)).1.is_none()
        {
            return Err(Refusal::UnsignedHead);
        }
        record_missed_blocks(&mut guard, &self.view)?;
        if let Some(block) = guard.record().repeated_at() {
            tracing::error!(
                block,
                "this block credits deposits a second time, so no bitcoin covers some coins, and \
                 other nodes refuse the block: run `warpline peg audit`"
            );
        }
        let stored = Some(self.write_record(guard.record().clone())?);
        self.peg = Some(Peg { guard, stored, is_restoring: false, has_outdated_config: false });
        Ok(self.publish_finality()?)
    }

    /// Loads the guard, if the chain has a peg.
    pub(super) fn load_peg(&mut self) -> Result<(), StorageError> {
        let stored = self.view.stored().peg_record()?.map(|bytes| serde_json::from_slice(&bytes));
        let stored: Option<Record> = stored.transpose().map_err(StorageError::PegRecord)?;
        if stored.is_none() && (!self.has_peg_contract()? || self.is_for_tests()?) {
            return Ok(());
        }
        let mut guard = Guard::new(stored.clone().unwrap_or_default());
        if stored.is_some() {
            guard.restore_certificates(certified::read(&self.database())?);
            record_missed_blocks(&mut guard, &self.view)?;
            guard.note_anchor(&*self.view)?;
        }
        self.peg = Some(Peg { guard, stored, is_restoring: false, has_outdated_config: false });
        self.publish_finality()
    }

    /// Whether the chain needs no guard until it is bound: it has development rules, or it is in
    /// memory and has unbacked coins in its genesis block.
    fn is_for_tests(&self) -> Result<bool, StorageError> {
        let is_in_memory = self.database().path().parent().is_none();
        Ok(self.config.rules_at_genesis().is_for_development()
            || (is_in_memory && !self.unbacked_genesis_coins()?.is_zero()))
    }

    /// The coins in the genesis block beyond those of the peg's operators, in wei. Zero once the chain has
    /// another block.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn unbacked_genesis_coins(&self) -> Result<U256, StorageError> {
        if self.head_number() > 0 {
            return Ok(U256::ZERO);
        }
        let operators = self.view.state().storage(PEG_ADDRESS, OPERATORS)?;
        let backed = operators.saturating_mul(U256::from(OPERATOR_COINS_WEI));
        Ok(self.view.stored().total_balance()?.saturating_sub(backed))
    }

    /// Whether the genesis block has the contract of a peg. A fork of another chain never has.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn has_peg_contract(&self) -> Result<bool, StorageError> {
        if self.view.fork().is_some() {
            return Ok(false);
        }
        // No transaction can put code at this address, so a later state stands in for a pruned genesis.
        let state = self.view.state_at(self.view.earliest_state())?;
        Ok(state.account(PEG_ADDRESS)?.is_some_and(|account| account.has_code()))
    }

    pub(super) const fn set_restoring(&mut self, is_restoring: bool) {
        self.replays_log = is_restoring;
        if let Some(peg) = &mut self.peg {
            peg.is_restoring = is_restoring;
        }
    }

    /// See [`Guard::set_awaits_peers`].
    pub(crate) const fn set_awaits_peers(&mut self, awaits_peers: bool) {
        if let Some(peg) = &mut self.peg {
            peg.guard.set_awaits_peers(awaits_peers);
        }
    }

    /// Checks a block before its execution.
    pub(super) fn check_peg(&self, block: &RecoveredBlock, parent: &Header) -> Result<(), Refusal> {
        let Some(Peg { guard, stored, is_restoring, .. }) = &self.peg else { return Ok(()) };
        let (header, withdrawals) = (&block.header, withdrawals_of(block));
        match (is_restoring, stored) {
            (false, _) => guard.check_take(self, parent, header, block.hash, withdrawals),
            (true, Some(_)) => {
                guard.check_indexes(self, header.parent_hash, split_signature(withdrawals).0)
            }
            // The log is from an old release (commit 420feae) that stores no record, so there is nothing to check
            // against. `bind_peg` later scans all blocks, including these.
            (true, None) => Ok(()),
        }
        .inspect_err(metrics::refused)
    }

    /// Checks a verified block again before it becomes part of the chain.
    pub(super) fn check_anchor(&self, block: &RecoveredBlock) -> Result<(), Refusal> {
        let checked = self.peg().map(|guard| guard.check_anchor(self, &block.header, block.hash));
        checked.unwrap_or(Ok(())).inspect_err(metrics::refused)
    }

    /// Checks that the chain may revert to block `ancestor`.
    pub(super) fn check_revert_to(&self, ancestor: u64) -> Result<(), Refusal> {
        let checked = self.peg().map(|guard| guard.check_leave(self, ancestor));
        checked.unwrap_or(Ok(())).inspect_err(metrics::refused)
    }

    /// Checks that the node may make and sign a child of the head.
    pub(crate) fn check_can_build(&self) -> Result<(), Refusal> {
        let Some(guard) = self.peg() else { return Ok(()) };
        guard.check_make(self)?;
        guard.check_key(self.head().header.number + 1)
    }

    /// Checks that the node may make a child of the head with the credits in `attributes`.
    pub(crate) fn check_attributes(&self, attributes: &BlockAttributes) -> Result<(), Refusal> {
        let Some(guard) = self.peg() else { return Ok(()) };
        self.check_can_build()?;
        let withdrawals = attributes.withdrawals.clone();
        let credits = Credits { withdrawals, up_to: attributes.parent_beacon_block_root };
        guard.check_credits(self, &self.head().header, self.head().hash, &credits)?;
        self.with_head_as_parent(|head| guard.check_deadlines(self, head, credits.up_to))
    }

    /// Whether a child of the head needs the signature of a sequencer.
    pub(crate) fn signs_next(&self) -> bool {
        self.peg().is_some_and(|guard| guard.needs_signature(self.head().header.number + 1))
    }

    /// Checks the attributes of a new block, and adds a placeholder for its signature.
    pub(super) fn prepare_attributes(
        &self,
        attributes: &mut BlockAttributes,
    ) -> Result<(), Refusal> {
        self.check_attributes(attributes)?;
        if self.signs_next() {
            attributes.withdrawals.extend(BlockSignature::PLACEHOLDER.withdrawals());
        }
        Ok(())
    }

    /// Signs a new block, which changes its hash.
    pub(super) fn sign(&self, block: &mut RecoveredBlock) -> Result<(), Refusal> {
        if let (Some(guard), Some(withdrawals)) = (self.peg(), &mut block.withdrawals) {
            guard.sign(&mut block.header, withdrawals)?;
            block.hash = block.header.hash_slow();
        }
        Ok(())
    }

    /// Adds the irregular state changes of the peg's contract to `changes`: its hard fork, and new
    /// operators. `state` is that of the parent.
    pub(super) fn apply_peg_changes(
        &self,
        block: &RecoveredBlock,
        state: &impl StateSource<Error = StorageError>,
        changes: &mut StateDiff,
    ) -> Result<(), StorageError> {
        self.upgrade_contract(block.number(), state, changes)?;
        let operators = self.peg().and_then(|_| OperatorChange::of(withdrawals_of(block)));
        let Some(operators) = operators else { return Ok(()) };
        let (before, change) = (state.account(PEG_ADDRESS)?, changes.account_mut(PEG_ADDRESS));
        change.account.get_or_insert_with(|| before.unwrap_or_default());
        for (slot, value) in operators.storage() {
            if state.storage(PEG_ADDRESS, slot)? != value {
                change.storage.insert(slot, value);
            }
        }
        Ok(())
    }

    fn upgrade_contract(
        &self,
        number: u64,
        state: &impl StateSource<Error = StorageError>,
        changes: &mut StateDiff,
    ) -> Result<(), StorageError> {
        let upgrade = self.peg().and_then(|guard| guard.record().upgrade_at(number));
        let Some(upgrade) = upgrade else { return Ok(()) };
        let (before, code_hash) = (state.account(PEG_ADDRESS)?, keccak256(&upgrade.code));
        changes.insert_code(code_hash, upgrade.code);
        let change = changes.account_mut(PEG_ADDRESS);
        change.account.get_or_insert_with(|| before.unwrap_or_default()).code_hash = code_hash;
        for (slot, value) in upgrade.storage {
            change.storage.insert(slot, value);
        }
        Ok(())
    }

    /// Tells the guard about new canonical blocks. A new final block is durable before this
    /// returns, so that a restart cannot revert it.
    pub(super) fn update_peg_record<'b>(
        &mut self,
        blocks: impl IntoIterator<Item = (&'b RecoveredBlock, &'b [Receipt])>,
    ) -> Result<(), StorageError> {
        let Some(Peg { guard, stored: Some(stored), .. }) = &mut self.peg else { return Ok(()) };
        let mut is_due = false;
        for (block, receipts) in blocks {
            record_block(guard, &self.view, block, receipts)?;
            is_due |= block.number().is_multiple_of(STORE_INTERVAL_BLOCKS);
        }
        guard.note_anchor(&*self.view)?;
        if is_due || guard.record().prune_limit() != stored.prune_limit() {
            let record = guard.record().clone();
            let stored = self.write_record(record)?;
            if let Some(peg) = &mut self.peg {
                peg.stored = Some(stored);
            }
            self.publish_finality()?;
        }
        self.store_certificates()
    }

    /// Persists new certificates before readers see their block as final. Otherwise a crash could
    /// take back `finalized`.
    fn store_certificates(&mut self) -> Result<(), StorageError> {
        let database = self.database();
        let Some(Peg { guard, stored: Some(stored), is_restoring, .. }) = &mut self.peg else {
            return Ok(());
        };
        let (Some(new), Some(old)) = (&guard.record().countersigned, &mut stored.countersigned)
        else {
            return Ok(());
        };
        if (new.height, new.block) == (old.height, old.block) {
            return Ok(());
        }
        // During a replay, the file may be ahead of the chain, and must not be overwritten.
        if !*is_restoring {
            certified::write(&database, new)?;
        }
        old.clone_from(new);
        self.publish_finality()
    }

    fn publish_finality(&self) -> Result<(), StorageError> {
        let Some(guard) = self
            .peg()
            .filter(|it| it.record().countersigned.is_some() || self.has_outdated_config())
        else {
            return Ok(());
        };
        // Under an outdated `peg.toml`, a block is final once the operators approve a peg-out in it, but the current
        // rules require a certificate. Only an anchor on Bitcoin is final under both.
        let final_block = match (self.has_outdated_config(), guard.last_bitcoin_anchor()) {
            (true, Some(anchor)) => self.contains(anchor)?.then_some(anchor),
            (true, None) => None,
            (false, _) => guard.record().final_block(),
        };
        let block = match final_block {
            Some(block) => block,
            None => BlockNumHash::new(0, self.view.hash(0)?.unwrap_or_default()),
        };
        let new_certificate = self
            .reader()
            .view()
            .certified()
            .map(|it| Arc::clone(&it.new_certificate))
            .unwrap_or_default();
        self.reader().set_certified(Certified {
            block,
            source: guard.source().ok().filter(|_| !self.has_outdated_config()).cloned(),
            has_outdated_config: self.has_outdated_config(),
            new_certificate,
        });
        Ok(())
    }

    /// Makes readers see only anchored blocks as final, because the node cannot verify its peg's
    /// certificates.
    pub(crate) fn mark_config_outdated(&mut self) -> Result<(), StorageError> {
        self.peg.iter_mut().for_each(|it| it.has_outdated_config = true);
        self.publish_finality()
    }

    pub(crate) fn has_outdated_config(&self) -> bool {
        self.peg.as_ref().is_some_and(|it| it.has_outdated_config)
    }

    /// Makes the last anchor final, also while no blocks arrive.
    pub(crate) fn note_anchor(&mut self) -> Result<(), StorageError> {
        self.update_peg_record([])
    }

    fn write_record(&mut self, record: Record) -> Result<Record, StorageError> {
        // After a crash, the record must not name a block that the database lacks.
        self.commit()?;
        let mut writer = self.database().writer()?;
        writer.put_peg_record(&serde_json::to_vec(&record).map_err(StorageError::PegRecord)?)?;
        writer.commit(Durability::Durable)?;
        self.view = self.writer.reload()?;
        self.keep_from(record.prune_limit());
        Ok(record)
    }
}

/// Tells the guard about the stored blocks after the last one that its record covers.
fn record_missed_blocks(guard: &mut Guard, view: &ChainView) -> Result<(), StorageError> {
    let record = guard.record();
    // A reorganisation can remove the record's last block, but not the final one.
    let last = view.number(record.noted())?.or_else(|| Some(record.prune_limit()?.number));
    for number in last.map_or(0, |last| last + 1)..=view.head().header.number {
        if let Some(block) = view.block(number)? {
            record_block(guard, view, &block, &view.receipts(number)?.unwrap_or_default())?;
        }
    }
    Ok(())
}

fn record_block(
    guard: &mut Guard,
    view: &ChainView,
    block: &RecoveredBlock,
    receipts: &[Receipt],
) -> Result<(), StorageError> {
    let accepts = has_acceptance(receipts.iter().flat_map(|receipt| receipt.logs()));
    guard.note_block(view, BlockNumHash::new(block.number(), block.hash), link(block), accepts)
}

fn withdrawals_of(block: &RecoveredBlock) -> &[Withdrawal] {
    block.withdrawals.as_ref().map_or(&[], |withdrawals| withdrawals.as_slice())
}

/// The parent hash and the credits of a block, as the guard needs them.
fn link(block: &RecoveredBlock) -> Link {
    Link::new(&block.header, withdrawals_of(block))
}

impl Blocks for ChainView {
    fn head_number(&self) -> u64 {
        self.head().header.number
    }

    fn link(&self, hash: B256) -> Result<Option<Link>, StorageError> {
        let Some(number) = self.number(hash)? else { return Ok(None) };
        Ok(self.block(number)?.as_deref().map(link))
    }

    /// A block before the stored history counts as contained. If a bitcoin reorg drops the anchor of the snapshot from
    /// which this node has started, the last anchor is such a block. It is an ancestor of the snapshot, because each
    /// anchored block descends from the previous one.
    fn contains(&self, block: BlockNumHash) -> Result<bool, StorageError> {
        Ok(self.stored().lacks(block.number) || self.hash(block.number)? == Some(block.hash))
    }
}

impl Blocks for Chain {
    fn head_number(&self) -> u64 {
        self.view.head_number()
    }

    fn link(&self, hash: B256) -> Result<Option<Link>, StorageError> {
        Ok(self.block_of(hash)?.as_deref().map(link))
    }

    fn contains(&self, block: BlockNumHash) -> Result<bool, StorageError> {
        self.view.contains(block)
    }
}

/// The values of a chain that the guard compares with `peg.toml`.
struct ChainToBind<'c> {
    chain: &'c Chain,
    genesis: B256,
}

impl PeggedChain for ChainToBind<'_> {
    fn rules(&self) -> Option<&warpline_chain::ChainSpec> {
        Some(self.chain.config.rules_at_genesis())
    }

    fn chain_id(&self) -> u64 {
        self.chain.config.chain_id()
    }

    fn genesis_hash(&self) -> B256 {
        self.genesis
    }

    fn head(&self) -> u64 {
        self.chain.head_number()
    }

    fn slot(&self, slot: U256) -> Result<U256, PegError> {
        Ok(self.chain.view.state().storage(PEG_ADDRESS, slot)?)
    }

    fn record(&self) -> Option<&str> {
        self.chain.peg()?.record().description()
    }
}

impl From<Refusal> for ImportError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Storage(error) => Self::Storage(error),
            refusal if refusal.is_invalid() => Rejection::Execution(Box::new(refusal)).into(),
            refusal => Self::Failed(Box::new(refusal)),
        }
    }
}

impl From<Refusal> for BuildError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Storage(error) => Self::Storage(error),
            refusal => Self::Failed(Box::new(refusal)),
        }
    }
}

impl ImportError {
    /// The reason, if the chain's peg has refused the block.
    pub fn peg_refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Rejected(Rejection::Execution(error)) | Self::Failed(error) => {
                error.downcast_ref()
            }
            _ => None,
        }
    }
}
