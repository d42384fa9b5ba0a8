//! Reads the bitcoin blocks into the [history](crate::history::History) of the
//! [treasury](warpline_peg::Treasury).

mod peg_rules;
pub(crate) mod replaced;
#[cfg(test)]
mod tests;
pub(crate) mod treasury_record;

use std::{
    collections::BTreeMap,
    io,
    mem::discriminant,
    ops::Range,
    path::Path,
    sync::{Arc, OnceLock, Weak},
    thread,
    time::Duration,
};

use alloy_primitives::{Address, B256};
use bitcoin::{Block, OutPoint, Transaction, TxOut, key::Keypair};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard};
use warpline_bitcoind::BitcoinNode;
use warpline_chain::ContractUpgrade;
use warpline_peg::{Anchor, HandoverProof, Peg, PegIn, Terms, Treasury};

use crate::{
    addresses::AddressBook,
    bitcoin_source::BitcoinSource,
    certificate::{Certificate, Certificates, Uncertified},
    description::{Description, DescriptionError},
    forced::PublishedRequest,
    history::{
        History,
        check::{Comparison, FollowError, Mismatch},
        file::{BlockChanges, HistoryFile, TreasurySpend},
    },
    migrate::{self, Rescan, StoredBlock},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How often an update starts again because the node's chain changes meanwhile.
const MAX_PASSES: usize = 16;

/// Indexes the treasury's transactions from a trusted bitcoin node.
#[derive(Debug)]
pub struct Follower {
    node: Arc<dyn BitcoinSource>,
    description: Description,
    peg: Peg,
    pub(crate) upgrade: Option<ContractUpgrade>,
    pub(crate) sequencer_keys: Vec<Keypair>,
    /// See [`Description::custody_id`].
    custody: B256,
    /// The id of the chain that a node has bound to this follower.
    chain_id: OnceLock<u64>,
    history: RwLock<History>,
    pub(crate) certificates: RwLock<Certificates>,
    /// The addresses that users may pay.
    addresses: RwLock<Vec<Arc<AddressBook>>>,
    /// Held while blocks are read. The first reader takes the rescan that an old history needs.
    sync_lock: Mutex<Option<Rescan>>,
    progress: Mutex<Progress>,
}

/// The sync state since the start of the process.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Whether the stored blocks agree with the node; `None` before the comparison.
    is_history_valid: Option<bool>,
    pub(crate) has_caught_up: bool,
    /// The timestamp of the node's newest block.
    pub(crate) time: Option<u64>,
    /// Why the last update has failed.
    pub(crate) failure: Option<String>,
    /// The newest reorged bitcoin block that was logged.
    pub(crate) reported: Option<B256>,
}

impl Follower {
    /// Reads the history of the treasury from the file at `path`, which is created if necessary.
    ///
    /// # Errors
    /// Fails if the file cannot be read or belongs to another peg, or if the peg has no treasury yet.
    pub fn open(
        description: &Description,
        node: BitcoinNode,
        path: &Path,
    ) -> Result<Self, FollowError> {
        Self::new(description, Arc::new(node), || HistoryFile::open(path))
    }

    #[cfg(test)]
    pub(crate) fn in_memory(
        description: &Description,
        node: Arc<dyn BitcoinSource>,
        saved: Vec<BlockChanges>,
    ) -> Result<Self, FollowError> {
        let lines = saved.iter().cloned().map(StoredBlock::from).collect();
        Self::new(description, node, || Ok((HistoryFile::Memory(saved), lines)))
    }

    /// The lines from which a restart would continue.
    #[cfg(test)]
    pub(crate) fn saved(&self) -> Vec<BlockChanges> {
        match self.history().file() {
            HistoryFile::Memory(lines) => lines.clone(),
            HistoryFile::Disk { path, .. } => {
                HistoryFile::open(path).unwrap().1.into_iter().map(|line| line.changes).collect()
            }
        }
    }

    fn new(
        description: &Description,
        node: Arc<dyn BitcoinSource>,
        open: impl FnOnce() -> io::Result<(HistoryFile, Vec<StoredBlock>)>,
    ) -> Result<Self, FollowError> {
        let first = description.treasury.ok_or(FollowError::NoTreasury)?;
        let (file, lines) = open()?;
        let mut history = History::new(description, first, file);
        let rescan = migrate::restore(&mut history, lines, description.confirmations)?;
        Ok(Self {
            node,
            description: description.clone(),
            peg: description.peg(),
            upgrade: description.contract_upgrade(),
            sequencer_keys: Vec::new(),
            custody: description.custody_id(),
            chain_id: OnceLock::new(),
            history: RwLock::new(history),
            certificates: RwLock::new(Certificates::new(description)),
            addresses: RwLock::default(),
            sync_lock: Mutex::new(rescan),
            progress: Mutex::default(),
        })
    }

    /// Adds a key that signs blocks. With its old and its new key, a node passes a change of sequencers without a
    /// restart.
    ///
    /// # Errors
    /// Fails if the description names the key for no block.
    pub fn with_maker_key(mut self, key: Keypair) -> Result<Self, DescriptionError> {
        let public = key.x_only_public_key().0;
        if !self.description.sequencer_epochs().iter().any(|it| it.keys.contains(&public)) {
            return Err(DescriptionError::NoMaker(public));
        }
        self.sequencer_keys.push(key);
        Ok(self)
    }

    /// The account of the first [key that signs blocks](Self::with_maker_key), as a wallet with that key has it.
    pub fn maker_account(&self) -> Option<Address> {
        let key = self.sequencer_keys.first()?.public_key();
        Some(Address::from_raw_public_key(&key.serialize_uncompressed()[1..]))
    }

    /// Checks that this bitcoin node can continue the history, without adding a block. A node that is
    /// unreachable or behind passes, and [`update`](Self::update) checks it later.
    ///
    /// # Errors
    /// Fails with a [`Mismatch`] that waiting does not end.
    pub fn check_start(&self) -> Result<(), FollowError> {
        let _guard = self.sync_lock.lock();
        let is_lasting = |it: &Mismatch| !matches!(it, Mismatch::Behind { .. });
        match self.compare() {
            Err(error) if error.mismatch().is_some_and(is_lasting) => Err(error),
            _ => Ok(()),
        }
    }

    /// Reads new blocks on a thread of its own, until the last owner drops this value.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub fn follow(self: &Arc<Self>) -> io::Result<()> {
        let follower: Weak<Self> = Arc::downgrade(self);
        let thread = thread::Builder::new().name("bitcoin".into());
        thread.spawn(move || {
            let mut reported = None;
            while let Some(updated) = follower.upgrade().map(|it| it.update()) {
                // The log has each kind of failure once, because a failure may last for hours.
                let failure = updated.err();
                let kind =
                    failure.as_ref().map(|it| (discriminant(it), it.mismatch().map(discriminant)));
                match &failure {
                    _ if kind == reported => {}
                    Some(error) => tracing::error!(%error, "cannot follow the bitcoin network"),
                    None => tracing::info!("following the bitcoin network again"),
                }
                reported = kind;
                let is_behind =
                    |it: FollowError| matches!(it.mismatch(), Some(Mismatch::Behind { .. }));
                thread::sleep(if failure.is_none_or(is_behind) {
                    POLL_INTERVAL
                } else {
                    RETRY_INTERVAL
                });
            }
        })?;
        Ok(())
    }

    /// Reads all blocks that the bitcoin node has and the history lacks.
    ///
    /// # Errors
    /// Fails if the node does not answer, if the history cannot be written, or with a [`Mismatch`]. Blocks
    /// read so far stay.
    pub fn update(&self) -> Result<(), FollowError> {
        let mut rescan = self.sync_lock.lock();
        let result = self.read_all(&mut rescan);
        let mut progress = self.progress();
        progress.has_caught_up |= result.is_ok();
        progress.failure = result.as_ref().err().map(ToString::to_string);
        if let Err(Some(Mismatch::History { .. })) = result.as_ref().map_err(FollowError::mismatch)
        {
            progress.is_history_valid = Some(false);
        } else if result.is_ok() {
            progress.is_history_valid = Some(true);
        }
        result
    }

    fn read_all(&self, rescan: &mut Option<Rescan>) -> Result<(), FollowError> {
        let has_caught_up = self.progress().has_caught_up;
        for _ in 0..MAX_PASSES {
            let (comparison, next) = self.compare()?;
            if let Some(rescan) = rescan.take() {
                rescan.start(&mut self.history.write(), comparison.state.first_block);
            }
            let known = self.history().next_height();
            let (tip, next) = (comparison.state.height, next.min(known));
            if next < known {
                tracing::warn!(
                    from = next,
                    count = known - next,
                    "the bitcoin network has replaced blocks"
                );
                self.history.write().truncate(next);
            }
            let is_complete = self.read(next..tip + 1)?;
            // After the initial sync, tolerate one missing block: a header arrives shortly before
            // its block.
            if comparison.is_syncing(u32::from(has_caught_up)) {
                return Err(comparison.behind());
            }
            // The first update may take hours. It ends with a pass that finds nothing new.
            if is_complete && (has_caught_up || (next == known && next > tip)) {
                return Ok(());
            }
        }
        Err(Mismatch::Behind { height: self.height() }.into())
    }

    /// Compares the history with the node, and returns the height of the first block to read.
    fn compare(&self) -> Result<(Comparison<'_>, u32), FollowError> {
        let state = self.node.state()?;
        let (expected, found) = (self.description.network, state.network);
        if expected != found {
            return Err(Mismatch::Network { expected, found }.into());
        }
        self.progress().time = state.time;
        let is_current = self.history().newest() == Some((state.height, state.best));
        let comparison = Comparison { node: self.node(), state, history: &self.history };
        let next = comparison.first_to_read()?;
        let Progress { is_history_valid, has_caught_up, .. } = *self.progress();
        if is_history_valid != Some(true) || next == self.history().first().height {
            comparison.check_first_treasury()?;
            comparison.check_stored(next)?;
            self.progress().is_history_valid.get_or_insert(true);
        }
        if is_current && !has_caught_up {
            comparison.check_treasury()?;
        }
        Ok((comparison, next))
    }

    /// Adds blocks. Returns false if the node's chain changes meanwhile.
    fn read(&self, heights: Range<u32>) -> Result<bool, FollowError> {
        for height in heights {
            let block = match self.node.block_at(height) {
                Err(_) if self.node.block_hash(height)?.is_none() => return Ok(false),
                block => block?,
            };
            if self.history().newest().is_some_and(|(_, it)| it != block.header.prev_blockhash) {
                return Ok(false);
            }
            let changes = self.changes(height, &block)?;
            self.history.write().add(changes)?;
        }
        Ok(true)
    }

    fn changes(&self, height: u32, block: &Block) -> Result<BlockChanges, FollowError> {
        let (mut treasury, mut peg, mut is_treasury_lost) = {
            let history = self.history.read();
            (history.treasury(), Arc::clone(history.peg()), history.invalid_spend().is_some())
        };
        let (mut sweeps, mut treasuries, mut payout) = (Vec::new(), vec![treasury.outpoint], None);
        // A transaction can only spend the outputs of earlier ones in its block.
        for transaction in &block.txdata {
            let mut spent = transaction.input.iter().map(|input| input.previous_output);
            if is_treasury_lost || !spent.any(|it| it == treasury.outpoint) {
                continue;
            }
            let sweep = self.classify_spend(height, &peg, &treasury, transaction)?;
            peg = peg.after(transaction).map_or(peg, Arc::new);
            match &sweep {
                TreasurySpend::Sweep { settlement, .. } => treasury = settlement.treasury,
                // A split emergency payout can pay the treasury's address. Those outputs are no
                // peg-ins.
                TreasurySpend::Gone(_) => {
                    (is_treasury_lost, payout) = (true, Some(transaction.compute_txid()))
                }
            }
            treasuries.push(treasury.outpoint);
            sweeps.push(sweep);
        }
        let mut peg_ins = self.payments_in(block)?;
        peg_ins.retain(|it| !treasuries.contains(&it.outpoint) && Some(it.outpoint.txid) != payout);
        let requests =
            block.txdata.iter().filter_map(|it| PublishedRequest::of(it, self.custody)).collect();
        Ok(BlockChanges {
            sweeps,
            peg_ins,
            requests,
            ..BlockChanges::new(height, block.block_hash())
        })
    }

    /// The outputs of a block that pay watched addresses, including the treasury's. The treasury
    /// output of a sweep is excluded, because it can belong to another peg with the same keys.
    pub(crate) fn payments_in(&self, block: &Block) -> io::Result<Vec<PegIn>> {
        let outputs = block.txdata.iter().flat_map(|it| &it.output);
        let scripts: Vec<_> =
            outputs.map(|it| it.script_pubkey.as_script()).filter(|it| it.is_p2tr()).collect();
        if scripts.is_empty() {
            return Ok(Vec::new());
        }
        let pegs: Vec<_> = self.history().watched_generations().cloned().collect();
        let treasuries: Vec<_> =
            pegs.iter().map(|it| it.treasury_address().script_pubkey()).collect();
        let mut addresses: BTreeMap<_, _> =
            treasuries.iter().map(|it| (it.as_script(), Terms::treasury())).collect();
        for book in self.addresses.read().iter() {
            addresses.extend(book.find(&pegs, &scripts)?);
        }
        let addresses = &addresses;
        let outputs = block.txdata.iter().flat_map(|transaction| {
            let id = std::cell::LazyCell::new(|| transaction.compute_txid());
            (0..).zip(&transaction.output).filter_map(move |(index, output)| {
                let terms = *addresses.get(output.script_pubkey.as_script())?;
                let is_treasury =
                    index == 0 && terms == Terms::treasury() && Anchor::of(transaction).is_some();
                (!is_treasury).then(|| PegIn {
                    outpoint: OutPoint::new(*id, index),
                    value: output.value,
                    terms,
                })
            })
        });
        Ok(outputs.collect())
    }

    fn classify_spend(
        &self,
        height: u32,
        peg: &Peg,
        treasury: &Treasury,
        transaction: &Transaction,
    ) -> Result<TreasurySpend, FollowError> {
        let id = transaction.compute_txid();
        let outputs: Vec<TxOut> = self.node.spent_outputs(height, id)?;
        Ok(match peg.settle(treasury, transaction, &outputs) {
            Ok(settlement) => {
                let spent = transaction.input.iter().skip(1).map(|it| it.previous_output).collect();
                let proof = |_| HandoverProof::new(transaction.clone(), treasury.value);
                TreasurySpend::Sweep {
                    settlement,
                    spent,
                    handover: peg.after(transaction).map(proof),
                    named: Peg::named_by(transaction),
                }
            }
            Err(error) => {
                tracing::error!(%id, %error, "the treasury was spent against the rules");
                TreasurySpend::Gone(format!("{id} spends the treasury: {error}"))
            }
        })
    }

    /// Verifies and adds the sidechain's finality certificates. A certificate can record a deep
    /// Bitcoin reorg, which is then applied to the history.
    pub(crate) fn certify(&self, new: &[Certificate]) -> Result<(), Uncertified> {
        let mut known = self.certificates.write();
        let (count, added) = (known.reorgs().count(), known.add(new));
        for reorg in known.reorgs().skip(count).cloned() {
            tracing::info!(
                height = reorg.height,
                "the chain continues after a deep reorganisation of Bitcoin"
            );
            self.history.write().add_reorg(reorg);
        }
        added
    }

    /// Watches the addresses of a book. Only later blocks are searched for payments.
    pub(crate) fn watch(&self, book: &Arc<AddressBook>) {
        self.addresses.write().push(Arc::clone(book));
    }

    /// The treasury after the last sweep in a known block.
    pub fn treasury(&self) -> Treasury {
        self.history.read().treasury()
    }

    pub(crate) fn history(&self) -> RwLockReadGuard<'_, History> {
        self.history.read()
    }

    /// The history, unless the bitcoin node has shown that its file is wrong.
    pub(crate) fn history_unless_corrupt(&self) -> Option<RwLockReadGuard<'_, History>> {
        let is_history_valid = self.progress().is_history_valid;
        (is_history_valid != Some(false)).then(|| self.history())
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    pub(crate) fn node(&self) -> &dyn BitcoinSource {
        &*self.node
    }

    /// Unswept direct payments to the treasury's address, oldest first.
    pub fn strays(&self) -> Vec<PegIn> {
        let treasury = Terms::treasury();
        self.history().waiting(0).into_iter().filter(|it| it.terms == treasury).collect()
    }

    /// The height of the newest bitcoin block that was read.
    pub fn height(&self) -> u32 {
        self.history().next_height().saturating_sub(1)
    }

    /// The description of the peg.
    pub const fn description(&self) -> &Description {
        &self.description
    }

    /// The rules for the outputs of the first operators. After a handover, use
    /// [`present_peg`](Self::present_peg).
    pub const fn peg(&self) -> &Peg {
        &self.peg
    }

    /// The rules for the outputs of the operators that hold the [`treasury`](Self::treasury).
    pub fn present_peg(&self) -> Arc<Peg> {
        Arc::clone(self.history().peg())
    }
}
