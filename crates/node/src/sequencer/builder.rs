//! Makes blocks on the thread that owns the chain.
//!
//! On a Bitcoin sidechain, blocks also carry [credits](warpline_chain::Credits) and
//! [forced withdrawals](warpline_chain::Forced).

use std::{
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{Receiver, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, keccak256};
use tokio::sync::oneshot;
use warpline_chain::{ChainSpec, Credits, HeaderError};
use warpline_engine::{Budget, BuildEnd, Cancellation, Skipped};
use warpline_primitives::RecoveredBlock;
use warpline_storage::{StorageError, StoredHeader};

use super::{
    Clock, Message, Mining, Observer, Outcome, Shared, sender_account, stuck::StuckReporter,
};
use crate::{
    BlockAttributes, BuildError, Chain, ChainState, ChainView, Concern, Edit, ImportError,
    NewBlock,
    chain::{BlockOrder, Destiny, SealedBlock, metrics},
    pool::{HeadFees, PooledTransaction},
    rollup,
};

/// The delay after an attempt that made no block. Without it, automatic mining would retry at once
/// and fill the log with errors.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// Without an interval, a block has the time budget of this one.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);
/// A block gets candidates for this much gas, however short its time is.
const MIN_TIMELY_GAS: u64 = 20_000_000;
/// A node is not ready after it has failed to make a block for this time.
const FAILURE_GRACE: Duration = Duration::from_secs(3);
/// How long the pending block is cached, except on development nodes.
const PREVIEW_TTL: Duration = Duration::from_secs(1);
/// The gas limit may change by less than the parent's limit divided by this number.
const GAS_LIMIT_BOUND_DIVISOR: u64 = 1024;
/// The highest gas limit of a block on public chains.
const MAX_GAS_LIMIT: u64 = i64::MAX.unsigned_abs();

/// Makes blocks. Lives on the sequencer's thread.
#[derive(Debug)]
pub struct Builder {
    pub(crate) chain: Chain,
    pub(crate) shared: Arc<Shared>,
    pub(super) mining: Mining,
    /// The account that gets the tips of new blocks.
    pub beneficiary: Address,
    pub(crate) extra_data: Bytes,
    pub(crate) gas_limit: Option<u64>,
    /// Whether a cluster must commit each block first: see
    /// [`SequencerConfig`](crate::SequencerConfig::awaits_agreement).
    pub(super) awaits_agreement: bool,
    /// Receives the next block, if this node leads a cluster and waits for a proposal.
    pub(super) proposal: Option<oneshot::Sender<Arc<RecoveredBlock>>>,
    /// The time of new blocks.
    pub clock: Clock,
    /// Seconds between the timestamps of two blocks; `None` if the clock determines them.
    pub timestamp_interval: Option<u64>,
    /// Values that clients of a development node have chosen.
    pub next_block: NextBlock,
    /// How often a task has returned the chain to its first block.
    pub(crate) resets: u64,
    /// Whether the node must first get the blocks of its peers.
    pub(super) awaits_peers: bool,
    /// When the thread last tried to make a block without a request.
    pub(super) last_attempt: Instant,
    /// The cached [pending](super::Sequencer::pending) block, and when it was built.
    pub(crate) preview: Option<(Instant, Arc<ChainView>)>,
    /// The most gas for which a block gets candidates, after blocks have run out of time. Preparing a whole backlog
    /// could otherwise take the time of each block, and leave none to work it off.
    pub(super) timely_gas: u64,
    pub(crate) observer: Box<dyn Observer>,
    pub(super) client: super::payloads::Client,
}

/// Values for the next block only.
#[derive(Clone, Copy, Debug, Default)]
pub struct NextBlock {
    /// The base fee in wei.
    pub base_fee: Option<u64>,
    /// The random value.
    pub prev_randao: Option<B256>,
}

impl Builder {
    pub(crate) const fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Lets `change` import blocks, and then tells the mempool about the new head.
    pub fn change_chain<T>(&mut self, change: impl FnOnce(&mut Chain) -> T) -> T {
        self.preview = None;
        self.change_chain_keeping_preview(change)
    }

    /// As [`change_chain`](Self::change_chain), but keeps the pending block if the head stays.
    pub(crate) fn change_chain_keeping_preview<T>(
        &mut self,
        change: impl FnOnce(&mut Chain) -> T,
    ) -> T {
        let head = self.chain.head().hash;
        let result = change(&mut self.chain);
        self.preview.take_if(|_| self.chain.head().hash != head);
        if self.chain.head().hash != head
            && let Err(error) = self.update_pool(None, Vec::new())
        {
            tracing::error!(%error, "the transaction pool does not know the new head");
        }
        result
    }

    /// When the node makes blocks.
    pub const fn mining(&self) -> Mining {
        self.mining
    }

    /// Changes when the node makes blocks.
    pub fn set_mining(&mut self, mining: Mining) {
        self.set_mixed_mining(mining, mining == Mining::Automatic);
    }

    /// As [`set_mining`](Self::set_mining). With `at_once`, new transactions lead to a block in any case.
    pub(crate) fn set_mixed_mining(&mut self, mining: Mining, at_once: bool) {
        // The first interval begins now.
        self.last_attempt = Instant::now();
        self.mining = mining;
        self.shared.mines_at_once.store(at_once, Ordering::Relaxed);
        self.set_pool_policy();
    }

    /// Whether new transactions lead to a block.
    pub(crate) fn mines_at_once(&self) -> bool {
        self.shared.mines_at_once.load(Ordering::Relaxed)
    }

    /// Prepares the mempool, before it gets a transaction.
    pub(super) fn init_pool(&mut self) {
        let mixes = self.shared.behavior.mixes_mining;
        let is_mixed = mixes && matches!(self.mining, Mining::Interval(_));
        self.set_mixed_mining(self.mining, is_mixed || self.mining == Mining::Automatic);
        self.update_fees();
    }

    pub(super) fn run(mut self, messages: &Receiver<Message>) -> Chain {
        let mut stuck = StuckReporter::default();
        loop {
            let time = self.time_to_next_block();
            // A due block comes before any message. Otherwise a stream of messages could starve
            // mining.
            if time.is_some_and(|time| time.is_zero()) {
                let _busy = self.shared.activity.begin();
                self.mine_or_report();
                stuck.schedule(&self.shared);
            }
            let message = match time.into_iter().chain(stuck.report_if_due(&self.shared)).min() {
                None => messages.recv().map_err(|_| RecvTimeoutError::Disconnected),
                Some(time) => messages.recv_timeout(time),
            };
            match message {
                Ok(Message::Transactions) => {
                    // The flag is cleared before the mempool is read, so that no wake-up is lost.
                    self.shared.is_notified.store(false, Ordering::Release);
                }
                Ok(Message::Task(task)) => task(&mut self),
                Ok(Message::Stop) | Err(RecvTimeoutError::Disconnected) => {
                    self.observer.before_stop(&self);
                    return self.chain;
                }
                Err(RecvTimeoutError::Timeout) => continue,
            }
            stuck.schedule(&self.shared);
        }
    }

    /// Reports a failed build to the node's health, and backs off. The disk may have room again
    /// later.
    pub(super) fn report_and_back_off(&self, error: &BuildError) {
        let reason = format_args!("no block was made: {error}");
        self.chain.reader().health().raise_after(Concern::Mining, FAILURE_GRACE, reason);
        thread::sleep(RETRY_BACKOFF);
    }

    fn mine_or_report(&mut self) {
        if self.awaits_agreement {
            return self.propose_or_report();
        }
        let is_due = match self.mining {
            Mining::Automatic => self.peg_needs_block(),
            Mining::Interval(interval) => {
                !self.mines_at_once() || self.last_attempt.elapsed() >= interval
            }
            Mining::Manual => true,
        };
        let mined = if is_due {
            self.last_attempt = Instant::now();
            self.mine()
        } else {
            self.mine_pending()
        };
        match mined {
            // The mempool would offer the same transactions again at once.
            Ok(new) if new.has_only_temporary_skips() => thread::sleep(RETRY_BACKOFF),
            Ok(_) => {}
            Err(error) => self.report_and_back_off(&error),
        }
    }

    /// The last block of the chain.
    pub fn head(&self) -> &StoredHeader {
        self.chain.head()
    }

    /// The gas limit of the next block. It approaches the configured one as fast as the rules
    /// allow.
    pub fn next_gas_limit(&self) -> u64 {
        let parent = self.head().header.gas_limit;
        if self.chain.config().rules_at_genesis().is_for_development() {
            return self.gas_limit.unwrap_or(parent);
        }
        let step = (parent / GAS_LIMIT_BOUND_DIVISOR).saturating_sub(1);
        let wanted = self.gas_limit.unwrap_or(parent);
        wanted.clamp(parent.saturating_sub(step), parent.saturating_add(step))
    }

    /// Sets the gas limit that new blocks approach.
    ///
    /// # Errors
    /// Fails if no block can have this limit.
    pub fn set_gas_limit(&mut self, gas_limit: u64) -> Result<(), HeaderError> {
        let has_maximum = self.chain.config().rules_at_genesis().dev_rules().is_none();
        let checked = if has_maximum { gas_limit } else { gas_limit.min(MAX_GAS_LIMIT) };
        ChainSpec::validate_gas_limit(checked)?;
        self.gas_limit = Some(gas_limit);
        self.update_fees();
        Ok(())
    }

    /// Sets the base fee of the next block in wei. Only development chains allow this.
    pub fn set_next_base_fee(&mut self, base_fee: u64) {
        self.next_block.base_fee = Some(base_fee);
        self.update_fees();
    }

    /// The state after the head.
    pub fn state(&self) -> ChainState {
        self.chain.reader().view().state()
    }

    /// Changes an account after the head. The next block contains the change.
    ///
    /// # Errors
    /// Fails if the account cannot be read.
    pub fn edit(&mut self, address: Address, edit: Edit) -> Result<(), ImportError> {
        self.observer.before_edit(&self.chain, address, &edit);
        self.chain.edit(address, edit)?;
        let account = sender_account(&self.state(), address)?;
        self.shared.pool.lock().update(&self.head_fees(), [(address, account)]);
        Ok(())
    }

    /// Transactions for the next block, the best first. They are more than a block takes, because only the
    /// execution shows how much gas they use.
    pub fn candidates(&self) -> Vec<Arc<PooledTransaction>> {
        let (pool, head) = (self.shared.pool.lock(), &self.head().header);
        let gas = self.next_gas_limit().saturating_mul(2);
        // A skipped candidate costs its sender nothing, so transactions with huge gas limits could fill a bounded list
        // for free and crowd out others. A production node therefore bounds the list only after a nearly full block,
        // which senders have paid for.
        let was_full = head.gas_used >= head.gas_limit - head.gas_limit / 8;
        let is_bounded = was_full || !self.shared.follows_geth();
        pool.candidates(self.timely_gas.min(if is_bounded { gas } else { u64::MAX }))
    }

    /// The time for the transactions of a block that starts now: half of the interval. The other half is for the state
    /// root and the disk, and it lets replicas keep up. The blocks of a development node do not depend on time.
    pub(super) fn budget(&self) -> Budget {
        let interval = match self.mining {
            Mining::Interval(interval) => interval,
            Mining::Automatic | Mining::Manual => DEFAULT_INTERVAL,
        };
        let mut budget = Budget::default();
        budget.soft_deadline =
            Instant::now().checked_add(interval / 2).filter(|_| self.shared.follows_geth());
        budget
    }

    /// The credits that the source offers for the next block.
    fn offered_credits(&self) -> Credits {
        let Some(guard) = self.chain.peg() else { return Credits::default() };
        let next = guard.next_credits(&self.chain, &self.head().header, self.head().hash);
        // After a failure, the chain refuses to build the block, and says why.
        next.map(|(credits, _)| credits).unwrap_or_default()
    }

    /// The credits of the next block. There are none while a forced withdrawal is at its deadline
    /// (`docs/design/peg.md#forced-withdrawals`).
    fn next_credits(&self) -> Credits {
        let offered = self.offered_credits();
        match self.chain.inclusion_list(offered.up_to).map(|list| list.stays_at) {
            Ok(Some(up_to)) => Credits { withdrawals: Vec::new(), up_to },
            _ => offered,
        }
    }

    /// Whether the peg needs a block even with an empty mempool: for peg-ins, a forced withdrawal,
    /// or the operators' votes.
    pub(super) fn peg_needs_block(&self) -> bool {
        let Credits { withdrawals, up_to } = self.offered_credits();
        // Each new bitcoin block gets a heartbeat block, so that operators can tell an idle chain
        // from a halted one.
        let is_heartbeat = self.chain.peg().is_some_and(|it| it.record().countersigned.is_some())
            && self.head().header.parent_beacon_block_root != Some(up_to);
        is_heartbeat
            || self.is_head_stale()
            || !withdrawals.is_empty()
            || self
                .chain
                .inclusion_list(up_to)
                .is_ok_and(|it| it.has_deadline || !it.requests.is_empty())
    }

    /// Whether the head is not final, and needs a fresh child. Operators vote for no block that is
    /// older than five minutes (`docs/design/finality.md`).
    fn is_head_stale(&self) -> bool {
        const REFRESH_S: u64 = 120;
        let (head, record) = (&self.head().header, self.chain.peg().map(crate::peg::Guard::record));
        record.is_some_and(|it| {
            it.countersigned.is_some() && it.final_block().map_or(0, |it| it.number) < head.number
        }) && self.next_time() > head.timestamp + REFRESH_S
    }

    /// The time of the next block in seconds.
    pub(crate) fn next_time(&self) -> u64 {
        let parent = self.head().header.timestamp;
        self.clock.time_after(parent, self.timestamp_interval, self.shared.timestamp_rule())
    }

    /// The values of the next block from the mempool.
    pub(super) fn attributes(&self) -> BlockAttributes {
        let (parent, next) = (self.head(), self.next_block);
        let Credits { withdrawals, up_to } = self.next_credits();
        BlockAttributes {
            timestamp: self.next_time(),
            beneficiary: self.beneficiary,
            gas_limit: self.next_gas_limit(),
            // Anybody can predict this value, as on every chain with a single builder.
            prev_randao: next.prev_randao.unwrap_or_else(|| keccak256(parent.hash)),
            base_fee: self.chosen_base_fee(),
            extra_data: self.extra_data.clone(),
            parent_beacon_block_root: up_to,
            withdrawals,
            slot: None,
        }
    }

    /// Returns the chain as it would be if the next block were made now.
    pub(super) fn pending(&mut self) -> Result<Arc<ChainView>, BuildError> {
        // The pending block is cached, so that many requests cannot delay mining. A development node does not cache it,
        // because its clients expect to see every transaction at once.
        if let Some((time, view)) = &self.preview
            && time.elapsed() < PREVIEW_TTL
        {
            return Ok(Arc::clone(view));
        }
        let sealed = self.seal_next(&self.candidates(), Destiny::Preview)?;
        let view = self.chain.view_after(sealed)?;
        self.preview = self.shared.follows_geth().then(|| (Instant::now(), Arc::clone(&view)));
        Ok(view)
    }

    /// Makes a block from the mempool.
    ///
    /// # Errors
    /// The chain and the mempool do not change if the block cannot be built.
    pub fn mine(&mut self) -> Result<NewBlock, BuildError> {
        self.mine_with(&self.candidates())
    }

    /// Makes a block because there are transactions.
    pub(crate) fn mine_pending(&mut self) -> Result<NewBlock, BuildError> {
        let mut candidates = self.candidates();
        let max = self.shared.behavior.max_transactions;
        candidates.truncate(max.unwrap_or(usize::MAX).max(1));
        // anvil also publishes a block that has dropped all its candidates.
        let is_wanted = self.shared.follows_anvil() && !candidates.is_empty();
        self.mine_from(
            &candidates,
            if is_wanted { Destiny::Head } else { Destiny::HeadUnlessEmpty },
        )
    }

    /// Makes a block with these transactions of the mempool in this order, and no others.
    ///
    /// # Errors
    /// The chain and the mempool do not change if the block cannot be built.
    pub fn mine_only(&mut self, hashes: &[B256]) -> Result<NewBlock, BuildError> {
        let pool = self.shared.pool.lock();
        let candidates: Vec<_> = hashes.iter().filter_map(|hash| pool.get(hash).cloned()).collect();
        drop(pool);
        self.mine_with(&candidates)
    }

    /// Makes a block from `candidates`, in this order.
    ///
    /// # Errors
    /// The chain and the mempool do not change if the block cannot be built.
    pub fn mine_with(
        &mut self,
        candidates: &[Arc<PooledTransaction>],
    ) -> Result<NewBlock, BuildError> {
        self.mine_from(candidates, Destiny::Head)
    }

    /// Seals a block and adopts it, as a node does that needs no agreement.
    fn mine_from(
        &mut self,
        candidates: &[Arc<PooledTransaction>],
        destiny: Destiny,
    ) -> Result<NewBlock, BuildError> {
        let before = self.observer.before_build(&self.chain);
        let sealed = self.seal_next(candidates, destiny)?;
        let dropped = invalid(&sealed.new, candidates);
        self.preview = None;
        if !destiny.is_head(sealed.new.block.transactions.len()) {
            self.update_pool(None, dropped)?;
            return Ok(sealed.new);
        }
        let new = self.chain.adopt(sealed)?;
        self.next_block = NextBlock::default();
        before.into_iter().for_each(|before| self.observer.after_build(&self.chain, before));
        self.update_pool(Some(&new.block), dropped)?;
        self.clock.on_new_block(new.block.header.timestamp);
        Ok(new)
    }

    /// Seals a block with the node's own attributes and time budget.
    pub(super) fn seal_next(
        &mut self,
        candidates: &[Arc<PooledTransaction>],
        destiny: Destiny,
    ) -> Result<SealedBlock, BuildError> {
        let sealed = self.seal(self.attributes(), candidates, self.budget(), None, destiny)?;
        let known_gas = match sealed.end {
            BuildEnd::Deadline => sealed.new.block.header.gas_used,
            _ => self.timely_gas,
        };
        self.timely_gas = known_gas.saturating_mul(2).max(MIN_TIMELY_GAS);
        Ok(sealed)
    }

    /// Seals a child of the head from `candidates`, in this order. Neither the chain nor the mempool changes.
    pub(crate) fn seal(
        &mut self,
        attributes: BlockAttributes,
        candidates: &[Arc<PooledTransaction>],
        budget: Budget,
        cancellation: Option<&Cancellation>,
        destiny: Destiny,
    ) -> Result<SealedBlock, BuildError> {
        let candidates = candidates.iter().map(|pooled| pooled.transaction().clone()).collect();
        self.chain.seal(BlockOrder { attributes, candidates, budget, cancellation, destiny })
    }

    /// Removes the skipped candidates that can never be included from the mempool.
    pub(crate) fn drop_invalid(&self, new: &NewBlock, candidates: &[Arc<PooledTransaction>]) {
        let dropped = invalid(new, candidates);
        let mut pool = self.shared.pool.lock();
        dropped.iter().for_each(|(hash, _)| _ = pool.remove(hash));
        drop(pool);
        self.shared.report_dropped(dropped);
    }

    /// Updates the mempool after a change of the chain, and sends outcomes to waiting clients.
    ///
    /// `new` is the new head if only this block was added. With `None`, any accounts may have
    /// changed. The `dropped` transactions leave the mempool, each with a reason.
    pub(crate) fn update_pool(
        &self,
        new: Option<&RecoveredBlock>,
        mut dropped: Vec<(B256, String)>,
    ) -> Result<(), StorageError> {
        self.publish_next_params();
        let state = self.chain.reader().view().state();
        let mut pool = self.shared.pool.lock();
        let senders: Vec<_> = match new.and(self.chain.head_changes()) {
            Some(changes) => {
                let changed = changes.accounts().map(|(address, _)| *address);
                changed.filter(|address| pool.is_known(address)).collect()
            }
            None => pool.senders().collect(),
        };
        let read = |sender| Ok((sender, sender_account(&state, sender)?));
        let accounts: Result<Vec<_>, StorageError> = senders.into_iter().map(read).collect();
        for index in 0..dropped.len() {
            let hash = dropped[index].0;
            for later in pool.leaving_with(&hash) {
                pool.remove(&later);
                dropped.push((later, format!("it needs the nonce of transaction {hash}")));
            }
            pool.remove(&hash);
        }
        // A rollup deposit has no nonce, so `update` would not remove it.
        let mined = new.into_iter().flat_map(|block| &block.transactions);
        mined.filter(|it| rollup::is_deposit(it)).for_each(|it| _ = pool.remove(it.tx_hash()));
        let used = pool.update(&self.head_fees(), accounts?);
        drop(pool);
        metrics::included(&used);
        let included = new.into_iter().flat_map(|block| &block.transactions);
        self.shared.send_outcomes(included.map(|tx| (*tx.tx_hash(), Outcome::Included)));
        self.shared.report_dropped(dropped);
        Ok(())
    }

    pub(super) fn head_fees(&self) -> HeadFees {
        let head = &self.chain.head().header;
        let fees = super::upcoming::fees_after(&self.chain.config().rules_for(head), head);
        HeadFees {
            base_fee: self.chosen_base_fee().unwrap_or(fees.base_fee),
            gas_limit: self.next_gas_limit(),
            ..fees
        }
    }

    pub(super) fn update_fees(&mut self) {
        let fees = self.head_fees();
        self.shared.pool.lock().update(&fees, []);
        self.publish_next_params();
    }
}

/// The candidates that no later block can contain either, with the reasons.
fn invalid(new: &NewBlock, candidates: &[Arc<PooledTransaction>]) -> Vec<(B256, String)> {
    let invalid = new.skipped.iter().filter(|skipped| !skipped.reason.is_temporary());
    let reason =
        |skipped: &Skipped| (*candidates[skipped.index].hash(), skipped.reason.to_string());
    invalid.map(reason).collect()
}
