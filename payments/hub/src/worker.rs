//! The thread that owns the payments of a hub.

use std::{
    collections::{HashMap, HashSet},
    sync::mpsc::{Receiver, RecvTimeoutError},
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, U256};
use bitcoin::hashes::{Hash as _, sha256};
use tokio::sync::watch;
use warpline_coin::{Block, ChainNode, ChainNodeError};
use warpline_lightning::{LightningNode, SendLimits};
use warpline_money::Msat;
use warpline_primitives::Key;
use warpline_till::{Lightning as _, Order, store::StoreError};

use crate::{
    Hub, HubError, Receive, ReceiveState, Send, SendState,
    book::Book,
    chain_state::ChainState,
    hub::end,
    receive::{Duty, Offer},
    send::SendDuty,
    swap::{self, Lock},
};

/// Tells a caller whether its change is on the disk.
pub(crate) type Reply = Box<dyn FnOnce(Result<(), StoreError>) + std::marker::Send>;
/// A change of the payments.
pub(crate) type Job = Box<dyn FnOnce(&mut Book) -> Reply + std::marker::Send>;

/// The time between two looks at the chain while payments are under way.
const LOOK: Duration = Duration::from_millis(50);
/// The time between two looks for expired invoices.
const TICK: Duration = Duration::from_secs(60);
/// The hub repeats a duty after this time, in case a transaction was lost.
const REPEAT: Duration = Duration::from_secs(30);
/// The time between a failure and the next attempt.
const RETRY: Duration = Duration::from_secs(1);
/// The most changes that share one write.
const MAX_GROUP: usize = 1_000;
/// Expired invoices are kept for this time in seconds, because a payment can be under way.
const KEEP_S: u64 = 3_600;

/// A duty for a payment in either direction.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Task {
    Receive(Duty),
    Send(SendDuty),
}

pub(crate) struct Worker {
    book: Book,
    lightning: LightningNode,
    node: ChainNode,
    key: Key,
    /// The limit for all open payments to one account.
    max: Msat,
    locked: watch::Sender<()>,
    /// The last duty for each payment, and when to do it again.
    done: HashMap<B256, (Task, Instant)>,
    /// The orders that the Lightning node has not got yet.
    new: HashSet<B256>,
    ticked: Instant,
}

impl Worker {
    pub(crate) fn new(
        book: Book,
        lightning: LightningNode,
        node: ChainNode,
        key: Key,
        max: Msat,
        locked: watch::Sender<()>,
    ) -> Self {
        let (done, new) = Default::default();
        Self { book, lightning, node, key, max, locked, done, new, ticked: Instant::now() }
    }

    /// Works until all senders of `jobs` are gone, or until the database fails.
    pub(crate) fn run(mut self, jobs: &Receiver<Job>) {
        let mut was_failing = false;
        loop {
            let wait = match self.is_busy() {
                true if was_failing => RETRY,
                true => LOOK,
                false => TICK,
            };
            let first = match jobs.recv_timeout(wait) {
                Ok(job) => Some(job),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let group = first.into_iter().chain(jobs.try_iter()).take(MAX_GROUP);
            let replies: Vec<Reply> = group.map(|job| job(&mut self.book)).collect();
            let saved = self.book.save();
            replies.into_iter().for_each(|reply| reply(saved.clone()));
            let looked = saved.map_err(HubError::from).and_then(|()| self.look());
            match looked {
                Ok(()) => was_failing = false,
                // What is in memory is no longer what is on the disk.
                Err(HubError::Store(error)) => {
                    tracing::error!(%error, "the hub stops");
                    return;
                }
                Err(error) => {
                    if !was_failing {
                        tracing::error!(%error, "payments wait");
                    }
                    was_failing = true;
                }
            }
        }
    }

    fn is_busy(&self) -> bool {
        let mut receives = self.book.receives.values();
        self.book.sends.len() > 0 || receives.any(|it| it.state != ReceiveState::Asked)
    }

    /// Looks at the chain, decides, writes the decisions, and acts.
    fn look(&mut self) -> Result<(), HubError> {
        if self.ticked.elapsed() >= TICK {
            self.ticked = Instant::now();
            self.forget_expired()?;
        }
        if !self.is_busy() {
            return Ok(());
        }
        let tips = self.node.tips()?;
        let active = self.book.receives.values().filter(|it| it.state != ReceiveState::Asked);
        let receives: Vec<Receive> = active.cloned().collect();
        let sends: Vec<Send> = self.book.sends.values().cloned().collect();
        let locks = self.locks(&tips.finalized, &receives, &sends)?;
        let latest = if tips.latest == tips.finalized {
            locks.clone()
        } else {
            self.locks(&tips.latest, &receives, &sends)?
        };
        let height = self.lightning.ldk().status().current_best_block.height;
        let chain = ChainState { tips, locks, latest, height };
        self.decide_receives(&receives, &chain)?;
        self.decide_sends(&sends, &chain);
        self.book.save()?;

        for Receive { hash, .. } in receives {
            if let Some(receive) = self.book.receives.get(&hash).cloned()
                && let Some(duty) = chain.duty_to_receive(&receive)
            {
                let task = Task::Receive(duty.clone());
                self.act(hash, task, |worker| worker.do_receive(&receive, duty));
            }
        }
        for Send { terms, .. } in sends {
            if let Some(send) = self.book.sends.get(&terms.hash).cloned()
                && let Some(duty) = chain.duty_to_send(&send)
            {
                let task = Task::Send(duty.clone());
                self.act(terms.hash, task, |worker| worker.do_send(&send, duty, tips.now));
            }
        }
        Ok(self.book.save()?)
    }

    /// The states of all locks after a block.
    fn locks(
        &self,
        block: &Block,
        receives: &[Receive],
        sends: &[Send],
    ) -> Result<HashMap<B256, Lock>, ChainNodeError> {
        let of_receives = receives.iter().filter_map(Receive::lock);
        let ids: Vec<B256> = of_receives.chain(sends.iter().map(|it| it.terms.id())).collect();
        let found = swap::states(&self.node, ids.clone(), block.hash)?;
        Ok(ids.into_iter().zip(found).collect())
    }

    fn decide_receives(
        &mut self,
        receives: &[Receive],
        chain: &ChainState,
    ) -> Result<(), HubError> {
        let has_new = receives.iter().any(|it| matches!(it.state, ReceiveState::Held(_)));
        let mut free = U256::ZERO;
        // With an old block, the hub cannot know how long Lightning holds a payment. It locks nothing then, nor while finality pauses.
        if has_new && !chain.tips.is_paused && self.lightning.problem().is_none() {
            let reserved = receives.iter().map(|it| it.reserved(chain.finalized(it.lock()).lock));
            let reserved = reserved.fold(U256::ZERO, U256::saturating_add);
            // Some coins stay for the gas of locks and refunds.
            let kept = reserved + swap::claim_cost(&self.node)? * U256::from(4);
            free = self
                .node
                .funds_at(self.key.address, chain.tips.finalized.hash)?
                .saturating_sub(kept);
        }
        for receive in receives {
            let facts = chain.for_receive(receive);
            if receive.is_over(facts.height) {
                self.book.receives.remove(&receive.hash);
                continue;
            }
            let left = self.max.minus(self.in_flight(receive.account));
            let offer = Offer { hub: self.key.address, max: left.min(swap::in_msat(free)) };
            let Some(state) = receive.next(&facts, &offer) else { continue };
            if let ReceiveState::Locked(_, terms) = &state {
                free = free.saturating_sub(terms.amount);
            }
            tracing::debug!(payment = %receive.hash, ?state, "receiving");
            self.book.receives.insert(receive.hash, Receive { state, ..receive.clone() });
        }
        Ok(())
    }

    /// The coins that are locked for an account.
    fn in_flight(&self, account: Address) -> Msat {
        let of_account = self.book.receives.values().filter(|it| it.account == account);
        let locked = of_account.map(|it| match &it.state {
            ReceiveState::Locked(_, terms) => terms.value(),
            _ => Msat::ZERO,
        });
        locked.sum()
    }

    fn decide_sends(&mut self, sends: &[Send], chain: &ChainState) {
        for send in sends {
            let (hash, facts) = (send.terms.hash, chain.finalized(Some(send.terms.id())));
            if send.is_over(&facts) {
                if facts.lock == Lock::Refunded && matches!(send.state, SendState::Claiming(_)) {
                    tracing::error!(payment = %hash, "paid too late: the payer has the coins back");
                }
                self.book.sends.remove(&hash);
            } else if let Some(state) = chain.next_of_send(send) {
                if state == SendState::Paying {
                    self.new.insert(hash);
                }
                self.book.sends.insert(hash, Send { state, ..send.clone() });
            }
        }
    }

    /// Does a duty, unless that happened a moment ago.
    fn act(
        &mut self,
        hash: B256,
        task: Task,
        duty: impl FnOnce(&mut Self) -> Result<(), HubError>,
    ) {
        let now = Instant::now();
        if self.done.get(&hash).is_some_and(|(last, again)| *last == task && *again > now) {
            return;
        }
        let pause = match duty(self) {
            Ok(()) => REPEAT,
            Err(error) => {
                tracing::warn!(%error, payment = %hash, "the hub tries again");
                RETRY
            }
        };
        self.done.insert(hash, (task, now + pause));
    }

    fn do_receive(&self, receive: &Receive, duty: Duty) -> Result<(), HubError> {
        match duty {
            Duty::Lock(terms) => {
                // A new shop has no coins to pay for its first claim.
                if !swap::can_claim(&self.node, receive.account)? {
                    let coins = swap::claim_cost(&self.node)?;
                    self.node.send(&self.key, receive.account, coins, Bytes::new())?;
                }
                swap::send_lock(&self.node, &self.key, &terms)?;
                self.locked.send_replace(());
            }
            Duty::Refund(terms) => swap::send_refund(&self.node, &self.key, &terms)?,
            Duty::Take(preimage, amount) => self.lightning.take(preimage.0, amount)?,
            Duty::GiveBack => {
                self.lightning.give_back(sha256::Hash::from_byte_array(receive.hash.0))?;
            }
        }
        Ok(())
    }

    fn do_send(&mut self, send: &Send, duty: SendDuty, time: u64) -> Result<(), HubError> {
        let Send { terms, bolt11, amount, max_fee, .. } = send;
        match duty {
            SendDuty::Pay => {
                let id = terms.payment_hash();
                let order = Order { id, request: bolt11.clone(), amount: *amount };
                let limits =
                    SendLimits { max_fee: *max_fee, max_blocks: Some(send.max_blocks(time)) };
                let is_new = self.new.remove(&terms.hash);
                let attempt = self.lightning.pay_within(&order, limits, is_new);
                end(&mut self.book, terms.hash, &attempt);
            }
            SendDuty::Claim(preimage) => {
                swap::send_claim(&self.node, &self.key, terms, preimage.0)?;
            }
            SendDuty::Refund => swap::send_refund(&self.node, &self.key, terms)?,
        }
        Ok(())
    }

    fn forget_expired(&mut self) -> Result<(), HubError> {
        self.done.retain(|_, (_, again)| *again > Instant::now());
        let now: u64 = self.node.newest()?.timestamp.to();
        let is_expired = |it: &&Receive| {
            it.state == ReceiveState::Asked && it.expires_at.saturating_add(KEEP_S) < now
        };
        let expired = self.book.receives.values().filter(is_expired).map(|it| it.hash);
        for hash in expired.collect::<Vec<_>>() {
            Hub::forget_unpaid(&self.lightning, &hash);
            self.book.receives.remove(&hash);
        }
        Ok(self.book.save()?)
    }
}
