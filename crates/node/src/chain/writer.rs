//! Writes the newest blocks to the database, many in one transaction.
//!
//! ```text
//! Chain ── publish ──▶ ChainView ──▶ readers
//!                          │
//!                          ▼ after ten seconds, 512 blocks or an eighth of the cache, or when a caller
//!                      database       waits for it. Without a log, also after a second without new blocks
//! ```
//!
//! One transaction for many blocks is faster than one for each, because they change the same values and
//! the same trie nodes.
//!
//! After a failure of the disk, the database accepts no changes until it is opened again. The
//! blocks then stay in memory, where readers see them, and new ones are refused.

use std::{
    io,
    panic::resume_unwind,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard, RwLock};
use warpline_chain::ChainConfig;
use warpline_format::resources::is_out_of_files;
use warpline_storage::{Database, Durability, Space, StorageError, View};

use super::{
    certified::Certified,
    finality::Finality,
    fork::Fork,
    history::Expiry,
    layers::Layers,
    metrics::{Phase, timed},
    recent::RecentBlock,
    reverts::{RevertLog, RevertSummary},
    rules::RuleHistory,
    view::ChainView,
};
use crate::{
    health::{Concern, Health},
    knowledge::Stage,
};

/// Without a log, the writer starts after this time without a new block.
const IDLE_DELAY: Duration = Duration::from_secs(1);
/// Maximum time that a new block waits for the writer to start.
const MAX_DELAY: Duration = Duration::from_secs(10);
/// Number of unwritten blocks at which the writer starts early.
const BATCH_BLOCKS: usize = 512;
/// The writer starts early when unwritten blocks reach the size of the database's cache divided by
/// this number.
const BATCH_CACHE_DIVISOR: usize = 8;
/// Upper bounds on the log that crash recovery replays. The size of the memtable is a third one.
const MAX_LOGGED_BLOCKS: u64 = 8192;
const MAX_LOGGED_GAS: u64 = 4_000_000_000;
/// The node is not ready while a write or a sync of the log takes longer.
const MAX_LOG_TIME: Duration = Duration::from_secs(30);
/// Maximum number of unwritten batches. New blocks wait until the disk has caught up.
const MAX_BATCHES: usize = 2;
/// The node is not ready while the write of a batch takes longer.
const MAX_BATCH_TIME: Duration = Duration::from_secs(120);
/// The delay before a batch is retried after a lack of file descriptors.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Gives readers the newest view of a chain. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ChainReader {
    /// Clones share the lock, so that all of them can move to another chain.
    shared: Arc<RwLock<Arc<Shared>>>,
    health: Health,
}

/// The mode of the write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Logging {
    /// There is no log, so each commit needs an fsync.
    Off,
    /// Blocks are logged without an fsync.
    Unsynced,
    /// Each block is logged and fsynced before readers see it.
    Synced,
}

#[derive(Debug)]
struct Shared {
    reverts: Mutex<RevertLog>,
    database: Database,
    health: Health,
    rules: RuleHistory,
    state: Mutex<State>,
    /// Signals a new due time to the writer, and the end of a transaction to waiting callers.
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    view: Arc<ChainView>,
    /// Approximate size of the unwritten blocks in memory.
    unwritten_bytes: usize,
    batch_bytes: usize,
    logging: Logging,
    expiry: Expiry,
    /// The blocks since the last durable commit, and their gas.
    logged_blocks: u64,
    logged_gas: u64,
    /// When the writer starts. `None` if it has nothing to write, or cannot write.
    due: Option<Instant>,
    /// When the writer starts at the latest, if `due` is set.
    deadline: Instant,
    /// Why the blocks in memory cannot be written.
    failure: Option<Arc<StorageError>>,
    /// Whether the writer is in a transaction.
    is_writing: bool,
    /// Whether the chain was dropped.
    is_stopping: bool,
    /// Whether the writer has ended.
    has_stopped: bool,
}

impl ChainReader {
    /// Reads a database that a [`Chain`](super::Chain) may own.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn new(database: Database) -> Result<Self, StorageError> {
        Self::with_fork(database, None)
    }

    fn with_fork(database: Database, fork: Option<Arc<Fork>>) -> Result<Self, StorageError> {
        let view = Arc::new(ChainView::new(database.view()?, fork));
        let state = State {
            view,
            unwritten_bytes: 0,
            batch_bytes: (database.cache_bytes() / BATCH_CACHE_DIVISOR).max(1),
            logging: Logging::Off,
            expiry: Expiry::default(),
            logged_blocks: 0,
            logged_gas: 0,
            due: None,
            deadline: Instant::now(),
            failure: None,
            is_writing: false,
            is_stopping: false,
            has_stopped: false,
        };
        let (state, changed) = (Mutex::new(state), Condvar::new());
        let health = Health::default();
        let rules = RuleHistory::default();
        let shared = Arc::new(Shared {
            reverts: Mutex::default(),
            database,
            health: health.clone(),
            rules,
            state,
            changed,
        });
        Ok(Self { shared: Arc::new(RwLock::new(shared)), health })
    }

    /// Whether the node of this chain can serve clients.
    pub const fn health(&self) -> &Health {
        &self.health
    }

    fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.shared.read())
    }

    /// Switches this reader and its clones to the chain of `other`.
    pub(crate) fn move_to(&self, other: &Self) {
        let (target, mut current) = (other.shared(), self.shared.write());
        let head = target.state.lock().view.head().header.number;
        let reverts = current.reverts.lock().switched(head);
        *target.reverts.lock() = reverts;
        *current = target;
    }

    /// Records a revert to block `number`, for filters and subscriptions.
    pub(super) fn record_revert(&self, number: u64) {
        self.shared.read().reverts.lock().revert(number);
    }

    /// The newest view, and the reverts that lead to it, without the first `seen` ones.
    pub(crate) fn view_and_reverts(&self, seen: u64) -> (Arc<ChainView>, RevertSummary) {
        let shared = self.shared();
        let reverts = shared.reverts.lock();
        let view = Arc::clone(&shared.state.lock().view);
        (view, reverts.after(seen))
    }

    /// The rules of block `number`, or `first` if no [`Chain`](super::Chain) owns the database.
    pub(crate) fn rules_of_block_or(&self, number: u64, first: &ChainConfig) -> ChainConfig {
        self.shared.read().rules.of_block(number).unwrap_or_else(|| first.clone())
    }

    /// The rules of the next block: see [`rules_of_block_or`](Self::rules_of_block_or).
    pub(crate) fn rules_or(&self, first: &ChainConfig) -> ChainConfig {
        self.rules_of_block_or(u64::MAX, first)
    }

    /// The newest view of the chain.
    pub fn view(&self) -> Arc<ChainView> {
        Arc::clone(&self.shared.read().state.lock().view)
    }

    /// Sets which blocks are final. It takes microseconds and does not touch the disk, so the
    /// node can call it for each block. A restart forgets it.
    pub fn set_finality(&self, finality: Finality) {
        let shared = self.shared();
        let mut state = shared.state.lock();
        if state.view.finality() != finality {
            state.view = Arc::new(state.view.with_finality(finality));
        }
    }

    pub(super) fn set_certified(&self, certified: Certified) {
        let shared = self.shared();
        let view = &mut shared.state.lock().view;
        *view = Arc::new(view.with_certified(certified));
    }

    /// Which blocks are final. By default, all are.
    pub fn finality(&self) -> Finality {
        self.view().finality()
    }

    /// The database, which may lack the newest blocks.
    pub fn database(&self) -> Database {
        self.shared.read().database.clone()
    }

    /// Reads the database again, after a change that the writer did not make. There must be no
    /// unwritten blocks.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn reload(&self) -> Result<(), StorageError> {
        let shared = self.shared();
        let stored = shared.database.view()?;
        let mut state = shared.state.lock();
        debug_assert!(state.view.recent().is_empty(), "unwritten blocks would be lost");
        state.view = Arc::new(state.view.rebased_on(stored));
        Ok(())
    }

    /// Waits until the database has all blocks of the current chain, and returns the view of the
    /// database.
    ///
    /// # Errors
    /// [`StorageError::TimedOut`] at the deadline. Also fails if the blocks cannot be written.
    pub fn written(&self, deadline: Option<Instant>) -> Result<Arc<ChainView>, StorageError> {
        let view = self.committed(deadline)?;
        self.database().flush().map(|()| view)
    }

    /// The space on the disk. The reserve includes the blocks in memory.
    pub(super) fn space(&self) -> Option<Space> {
        let shared = self.shared();
        let (Space { free, reserve }, unwritten) =
            (shared.database.space()?, shared.state.lock().unwritten_bytes);
        Some(Space { free, reserve: reserve + unwritten as u64 })
    }

    /// As [`written`](Self::written), without an fsync. After a crash, the write-ahead log restores
    /// the blocks.
    pub(crate) fn committed(
        &self,
        deadline: Option<Instant>,
    ) -> Result<Arc<ChainView>, StorageError> {
        let shared = self.shared();
        let mut state = shared.state.lock();
        let head = state.view.head().header.number;
        // The chain may become shorter meanwhile.
        while state.view.stored_number() < head && !state.view.recent().is_empty() {
            shared.wait_for_batch(&mut state, deadline)?;
        }
        Ok(Arc::new(state.view.written()))
    }
}

/// The thread that writes. Dropping it writes all blocks first.
#[derive(Debug)]
pub(super) struct Writer {
    reader: ChainReader,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Starts the thread. It removes the states of blocks that are more than `keep_states` before
    /// the head.
    pub(super) fn start(
        database: Database,
        keep_states: Option<u64>,
        fork: Option<Arc<Fork>>,
    ) -> Result<Self, StorageError> {
        let reader = ChainReader::with_fork(database, fork)?;
        let shared = reader.shared();
        shared.state.lock().expiry.keep_states = keep_states;
        let writing = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name("write".into())
            .spawn(move || writing.write_until_stopped());
        let thread = thread.map_err(|source| {
            let path = reader.database().path().to_owned();
            StorageError::Io { path, source }
        })?;
        Ok(Self { reader, shared, thread: Some(thread) })
    }

    pub(super) const fn reader(&self) -> &ChainReader {
        &self.reader
    }

    /// Tells readers the rules of the blocks from `first` on.
    pub(super) fn set_rules(&self, first: u64, rules: ChainConfig) {
        self.shared.rules.set(first, rules);
    }

    pub(super) fn set_logging(&self, logging: Logging) {
        self.shared.state.lock().logging = logging;
    }

    pub(super) fn change_expiry<T>(&self, change: impl FnOnce(&mut Expiry) -> T) -> T {
        change(&mut self.shared.state.lock().expiry)
    }

    /// Starts a group commit: readers see the next blocks before their fsync, until
    /// [`sync`](Self::sync).
    pub(super) fn defer_sync(&self) {
        let view = &mut self.shared.state.lock().view;
        *view = Arc::new(view.with_synced(view.synced().or(Some(view.head().header.number))));
    }

    /// Ends a group commit with an fsync of the log.
    pub(super) fn sync(&self) -> Result<(), StorageError> {
        self.shared.sync_log()?;
        let view = &mut self.shared.state.lock().view;
        *view = Arc::new(view.with_synced(None));
        Ok(())
    }

    /// Makes `block`, a child of the head, the new head. Waits if too many blocks are unwritten.
    ///
    /// # Errors
    /// [`StorageError::Unwritten`] if an earlier block cannot be written. This block is then not
    /// part of the chain.
    pub(super) fn publish(
        &self,
        block: Arc<RecentBlock>,
        is_logged: bool,
    ) -> Result<Arc<ChainView>, StorageError> {
        let shared = &self.shared;
        let mut state = shared.state.lock();
        state.check()?;
        while state.has_batches(MAX_BATCHES) {
            shared.wait_for_batch(&mut state, None)?;
        }
        let (logging, is_deferred) = (state.logging, state.view.synced().is_some());
        drop(state);
        // The log comes before the view. Otherwise a crash could lose a block whose receipts
        // clients have seen (ADR 0031).
        if is_logged && logging != Logging::Off {
            let append = || shared.database.log_record(&block.record()?);
            shared.health.watch_write(Concern::BlockLog, MAX_LOG_TIME, append)?;
            if logging == Logging::Synced && !is_deferred {
                shared.sync_log()?;
            }
        }
        // Any new block ends a failure to build. A former Raft leader makes no attempt that could
        // clear it.
        shared.health.clear(Concern::Mining);
        let mut state = shared.state.lock();
        state.unwritten_bytes += block.bytes;
        state.view = Arc::new(state.view.with_block(block));
        if state.schedule() {
            shared.changed.notify_all();
        }
        Ok(Arc::clone(&state.view))
    }

    /// Copies the edits of `other` up to block `last`.
    pub(super) fn copy_edits(&self, other: &ChainView, last: u64) {
        let mut state = self.shared.state.lock();
        state.view = Arc::new(state.view.with_edits_of(other, last));
    }

    /// Lets `reader`, and the writer's own reader, read this chain. The latter may have moved to another one.
    pub(super) fn redirect_readers(&self, reader: &ChainReader) {
        let own = Arc::new(RwLock::new(Arc::clone(&self.shared)));
        reader.move_to(&ChainReader { shared: own, health: self.reader.health.clone() });
        *self.reader.shared.write() = Arc::clone(&self.shared);
    }

    /// Removes the blocks after block `number`, if only the memory has them. Otherwise returns `false`, and changes
    /// nothing.
    pub(super) fn discard_unwritten_after(&self, number: u64) -> bool {
        if self.has_log() {
            return false;
        }
        let mut state = self.shared.state.lock();
        if state.is_writing || state.failure.is_some() || state.view.stored_number() > number {
            return false;
        }
        state.view = Arc::new(state.view.until(number));
        state.unwritten_bytes = state.view.recent().iter().map(|block| block.bytes).sum();
        true
    }

    /// Replaces the edits after the head.
    pub(super) fn set_edits(&self, edits: Layers) -> Arc<ChainView> {
        let mut state = self.shared.state.lock();
        state.view = Arc::new(state.view.with_edits(edits));
        Arc::clone(&state.view)
    }

    /// Whether new blocks are logged.
    pub(super) fn has_log(&self) -> bool {
        self.shared.state.lock().logging != Logging::Off
    }

    /// Replaces the chain by that in the database. There must be no unwritten blocks.
    pub(super) fn reload(&self) -> Result<Arc<ChainView>, StorageError> {
        self.reader.reload()?;
        Ok(self.reader.view())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let Shared { state, changed, .. } = &*self.shared;
        state.lock().is_stopping = true;
        changed.notify_all();
        if let Some(Err(panic)) = self.thread.take().map(JoinHandle::join)
            && !thread::panicking()
        {
            resume_unwind(panic);
        }
    }
}

impl State {
    /// Fails if the blocks in memory cannot be written.
    fn check(&self) -> Result<(), StorageError> {
        match (&self.failure, self.view.recent().first()) {
            (Some(source), Some(first)) => Err(StorageError::Unwritten {
                number: first.number(),
                hash: first.header.hash,
                source: Arc::clone(source),
            }),
            _ => Ok(()),
        }
    }

    /// Sets when the writer starts, after a new block. Returns whether it would otherwise wake up too
    /// late.
    fn schedule(&mut self) -> bool {
        let now = Instant::now();
        if self.due.is_none() {
            self.deadline = now + MAX_DELAY;
        }
        // With a log, the blocks are safe, so the writer waits for a larger batch. Each commit
        // stores the old trie nodes.
        let delay = if self.logging == Logging::Off { IDLE_DELAY } else { MAX_DELAY };
        let due = if self.has_batches(1) { now } else { self.deadline.min(now + delay) };
        match self.due {
            // A caller waits for the writer.
            Some(before) if before <= now => false,
            before => {
                self.due = Some(due);
                before.is_none_or(|before| due < before)
            }
        }
    }

    /// Decides whether the next commit needs an fsync.
    fn next_durability(&mut self) -> Durability {
        for block in self.view.recent() {
            self.logged_blocks += 1;
            self.logged_gas = self.logged_gas.saturating_add(block.header.header.gas_used);
        }
        let is_log_short =
            self.logged_blocks < MAX_LOGGED_BLOCKS && self.logged_gas < MAX_LOGGED_GAS;
        if self.logging != Logging::Off && is_log_short {
            return Durability::Deferred;
        }
        (self.logged_blocks, self.logged_gas) = (0, 0);
        Durability::Durable
    }

    /// Whether the unwritten blocks fill `count` batches.
    fn has_batches(&self, count: usize) -> bool {
        self.view.recent().len() >= count * BATCH_BLOCKS
            || self.unwritten_bytes >= count * self.batch_bytes
    }
}

/// Tells waiting callers that the writer has ended, even after a panic.
struct StopGuard<'s>(&'s Shared);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let reason = "the thread that writes blocks has panicked: run `warpline db check`";
            self.0.health.raise(Concern::Database, reason);
        }
        self.0.state.lock().has_stopped = true;
        self.0.changed.notify_all();
    }
}

impl Shared {
    fn sync_log(&self) -> Result<(), StorageError> {
        self.health.watch_write(Concern::BlockLogSync, MAX_LOG_TIME, || self.database.sync_log())
    }

    /// Lets the writer start, and waits until it has ended a batch.
    fn wait_for_batch(
        &self,
        state: &mut MutexGuard<'_, State>,
        deadline: Option<Instant>,
    ) -> Result<(), StorageError> {
        state.check()?;
        if state.has_stopped {
            let source = io::Error::other("the thread that writes blocks has ended");
            return Err(StorageError::Io { path: self.database.path().to_owned(), source });
        }
        state.due = Some(Instant::now());
        self.changed.notify_all();
        match deadline {
            None => self.changed.wait(state),
            Some(deadline) if self.changed.wait_until(state, deadline).timed_out() => {
                return Err(StorageError::TimedOut);
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn write_until_stopped(&self) {
        let _guard = StopGuard(self);
        let mut state = self.state.lock();
        loop {
            match state.due {
                Some(due) if !state.is_stopping && due > Instant::now() => {
                    self.changed.wait_until(&mut state, due);
                }
                Some(_) => self.write_batch(&mut state),
                None if state.is_stopping => break,
                None => self.changed.wait(&mut state),
            }
        }
        drop(state);
        // After a failure, the log still has the blocks.
        let _ = self.database.flush();
    }

    /// Writes the blocks that are in memory. The chain may publish more meanwhile.
    fn write_batch(&self, state: &mut MutexGuard<'_, State>) {
        state.due = None;
        // A caller may have requested a batch while the last one was being written.
        if state.view.recent().is_empty() {
            // The blocks for which a caller waits may have been removed.
            self.changed.notify_all();
            return;
        }
        state.is_writing = true;
        let (view, expiry, durability) =
            (Arc::clone(&state.view), state.expiry, state.next_durability());
        let written = MutexGuard::unlocked(state, || {
            // A node that has lost contact prunes nothing, because its peer may need the blocks to
            // recover.
            let expiry = if view.knowledge(&self.health).stage == Stage::Suspect {
                Expiry::default()
            } else {
                expiry
            };
            let commit =
                || timed(Phase::Commit, || write(&self.database, &view, expiry, durability));
            self.health.watch_write(Concern::Database, MAX_BATCH_TIME, commit)
        });
        state.is_writing = false;
        match written {
            Ok(stored) => {
                state.view = Arc::new(state.view.rebased_on(stored));
                state.unwritten_bytes = state.view.recent().iter().map(|block| block.bytes).sum();
                if !state.view.recent().is_empty() && state.due.is_none() {
                    state.schedule();
                }
            }
            // A read has run out of file descriptors before the commit. The database is unchanged,
            // so a retry is safe.
            Err(failure)
                if is_out_of_files(&failure)
                    && self.database.fault().is_none()
                    && !state.is_stopping =>
            {
                MutexGuard::unlocked(state, || thread::sleep(RETRY_BACKOFF));
                state.due = Some(Instant::now());
            }
            Err(failure) => {
                tracing::error!(error = %failure, "blocks cannot be written, restart the node");
                state.failure = Some(Arc::new(failure));
                state.due = None;
            }
        }
        self.changed.notify_all();
        // This frees the blocks and can delete files, for which no reader should wait.
        MutexGuard::unlocked(state, || drop(view));
    }
}

/// Writes the blocks that `view` has in memory, and returns a view of the database that contains them.
fn write(
    database: &Database,
    view: &ChainView,
    expiry: Expiry,
    durability: Durability,
) -> Result<Arc<View>, StorageError> {
    let mut writer = database.writer()?;
    writer.append(&view.recent().iter().map(|block| block.stored()).collect::<Vec<_>>())?;
    expiry.apply(&mut writer, view)?;
    writer.commit(durability)?;
    database.view()
}
