//! The outbox for a sender that has no record of its own for each transaction.

use std::{
    collections::BTreeMap,
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_consensus::TxEip1559;
use alloy_primitives::{B256, U256};
use parking_lot::Mutex;
use warpline_primitives::Key;

use super::{
    Call, Concerns, Depth, Intent, IntentStore, Outbox, OutboxError, StoreFault,
    tending::{Blocker, is_due},
};
use crate::{ChainNode, ChainNodeError, Fate, Receipt, SignedTransaction, node::is_already_known};

/// A store that has nothing but intents. The identifier of each is the hash of its first version.
pub trait IntentTable: IntentStore {
    /// Durably adds or overwrites an intent.
    fn put(&self, intent: Intent) -> Result<(), StoreFault>;

    /// Removes an intent, and books the fee in `receipt` in the same step. Repeating it changes nothing.
    fn end(&self, id: B256, receipt: Option<Receipt>) -> Result<(), StoreFault>;
}

/// Sends calls, and keeps each in a table until it has ended. Cheap to clone. All methods block.
#[derive(Clone)]
pub struct Calls {
    outbox: Outbox,
    table: Arc<dyn IntentTable>,
    polled_at: Arc<Mutex<Option<Instant>>>,
    /// Chooses what to take over from the mempool; `None` once that is done.
    takeover: Arc<Mutex<Option<Filter>>>,
}

type Filter = Box<dyn Fn(&Call) -> bool + Send>;

impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.outbox.fmt(f)
    }
}

impl Calls {
    pub fn new(node: ChainNode, key: Key, table: Arc<dyn IntentTable>) -> Self {
        let outbox = Outbox::new(node, key, Arc::clone(&table) as _);
        Self { outbox, table, polled_at: Arc::default(), takeover: Arc::default() }
    }

    /// For a program without a database. After a restart, it can [take over](Self::taking_over) what the mempool has.
    pub fn in_memory(node: ChainNode, key: Key) -> Self {
        Self::new(node, key, Arc::new(Memory::default()))
    }

    /// Before its first poll or call, the sender adopts the account's transactions in the mempool that no store has.
    /// `is_own` must accept only calls whose sender looks for their effect, and not for the hash of their transaction.
    #[must_use]
    pub fn taking_over(self, is_own: impl Fn(&Call) -> bool + Send + 'static) -> Self {
        *self.takeover.lock() = Some(Box::new(is_own));
        self
    }

    pub const fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub fn concerns(&self) -> &Concerns {
        self.outbox.concerns()
    }

    /// The calls that a block may still take, with their identifiers. A call whose nonce is used is left out while its
    /// result is unknown. Otherwise it would keep its sender from claiming before a deadline.
    ///
    /// # Errors
    /// Fails if the node or the table does, as all later methods do.
    pub fn pending(&self) -> Result<Vec<(B256, Call)>, OutboxError> {
        let mut calls = self.unended()?;
        calls.retain(|(id, _)| self.concerns().searched_at(*id).is_none());
        Ok(calls)
    }

    /// Whether all calls have ended, so that their fees are booked.
    pub fn is_idle(&self) -> Result<bool, OutboxError> {
        Ok(self.unended()?.is_empty())
    }

    /// The calls of the node's chain that the table has.
    fn unended(&self) -> Result<Vec<(B256, Call)>, OutboxError> {
        self.take_over()?;
        let stored = self.table.pending(0)?;
        if stored.is_empty() {
            return Ok(Vec::new());
        }
        let chain_id = self.outbox.node.chain_id()?;
        let call = |(id, intent): (B256, Intent)| {
            Some((id, Call::of(&intent.signed.fields().filter(|it| it.chain_id == chain_id)?)))
        };
        Ok(stored.into_iter().filter_map(call).collect())
    }

    /// The hash of the newest version of a pending call.
    pub fn newest(&self, id: B256) -> Option<B256> {
        self.table.get(id).ok()?.map(|it| it.newest().hash)
    }

    /// Sends a call, and returns its identifier. If the node's answer is lost, the call stays in the table.
    pub fn send(&self, call: Call) -> Result<B256, OutboxError> {
        self.start(call, None, |_| Ok::<_, OutboxError>(()))?.1.map_err(OutboxError::Node)
    }

    /// Sends a call unless an equal one is pending, and returns its identifier. So the contract must make a repetition
    /// harmless. A lost answer is no error, because [`poll`](Self::poll) repeats the transaction. With a `deadline`
    /// in Unix seconds, it repeats a refused one too.
    pub fn ensure(&self, call: Call, deadline: Option<u64>) -> Result<B256, OutboxError> {
        self.ensure_if(call, deadline, |_| Ok(()))
    }

    /// Does [`ensure`](Self::ensure), but stores and sends nothing if `check` refuses the signed transaction.
    pub fn ensure_if<E: From<ChainNodeError> + From<OutboxError>>(
        &self,
        call: Call,
        deadline: Option<u64>,
        check: impl FnOnce(&Intent) -> Result<(), E>,
    ) -> Result<B256, E> {
        let _turn = self.outbox.account.turn.lock();
        let Some((id, _)) = self.pending()?.into_iter().find(|(_, it)| *it == call) else {
            let (stored, sent) = self.start(call, deadline, check)?;
            return Ok(stored.map_or(sent, Ok)?);
        };
        let stored = self.table.get(id).map_err(OutboxError::from)?;
        if let Some(stored) = stored.filter(|it| deadline.is_some() && it.deadline != deadline) {
            self.table.put(Intent { deadline, ..stored }).map_err(OutboxError::from)?;
        }
        Ok(id)
    }

    /// Returns the identifier if the call is in the table, and the node's answer.
    fn start<E: From<ChainNodeError> + From<OutboxError>>(
        &self,
        call: Call,
        deadline: Option<u64>,
        check: impl FnOnce(&Intent) -> Result<(), E>,
    ) -> Result<(Option<B256>, Result<B256, ChainNodeError>), E> {
        let Outbox { node, key, account, .. } = &self.outbox;
        let _turn = account.turn.lock();
        let (signed, sent) = self.outbox.start(call, |intent| {
            check(&intent)?;
            let stored = self.table.put(Intent { deadline, ..intent });
            Ok::<_, E>(stored.map_err(OutboxError::from)?)
        })?;
        // Behind a load balancer, one node can have the transaction while another one reports the nonce as free.
        if sent.as_ref().is_err_and(is_already_known) {
            return Ok((Some(signed.hash), Ok(signed.hash)));
        }
        let is_refused = matches!(sent, Err(ChainNodeError::Refused { .. }));
        // A node can use other words for a transaction that it has already.
        let is_lacking =
            || node.transactions_of(key.address, "pending").is_ok_and(|it| it <= signed.nonce);
        if is_refused && deadline.is_none() && is_lacking() {
            self.table.end(signed.hash, None).map_err(OutboxError::from)?;
            return Ok((None, sent));
        }
        Ok((Some(signed.hash), sent))
    }

    /// Follows a transaction of the account that was signed outside of the outbox.
    pub fn adopt(&self, signed: SignedTransaction) -> Result<(), OutboxError> {
        let _turn = self.outbox.account.turn.lock();
        if self.table.get(signed.hash)?.is_none() {
            self.table.put(signed.into())?;
        }
        Ok(())
    }

    fn take_over(&self) -> Result<(), OutboxError> {
        let Outbox { node, key, account, .. } = &self.outbox;
        let _turn = account.turn.lock();
        let mut takeover = self.takeover.lock();
        let Some(is_own) = &*takeover else { return Ok(()) };
        let (open, read) = self.outbox.open_intents();
        read?;
        let count = |tag| node.transactions_of(key.address, tag);
        for nonce in count("latest")?..count("pending")? {
            if open.iter().all(|it| it.newest.nonce != nonce)
                && let Some(signed) = self.outbox.in_mempool(nonce)?
                && signed.is_eip1559()
                && signed.fields().is_some_and(|it| is_own(&Call::of(&it)))
            {
                self.adopt(signed)?;
            }
        }
        *takeover = None;
        Ok(())
    }

    /// Stops repeating a call, and lets an empty transaction compete for its nonce. The call may still win.
    pub fn cancel(&self, id: B256) -> Result<(), OutboxError> {
        let Outbox { node, key, account, .. } = &self.outbox;
        let _turn = account.turn.lock();
        match self.table.get(id)?.and_then(|it| it.newest().fields()) {
            Some(it) if it.nonce >= node.transactions_of(key.address, "latest")? => {
                self.displace(Blocker { nonce: it.nonce, rival: Some(it) })
            }
            _ => Ok(()),
        }
    }

    /// Stores a cancellation, which the next round broadcasts.
    fn displace(&self, Blocker { nonce, rival }: Blocker) -> Result<(), OutboxError> {
        let Outbox { node, key, .. } = &self.outbox;
        let (open, read) = self.outbox.open_intents();
        read?;
        if open.iter().any(|it| it.newest.nonce == nonce && self.outbox.cancels(it)) {
            return Ok(());
        }
        let call = Call::cancellation(key.address);
        let gas_limit = node.estimate(&call.request(key.address))?.to();
        let empty = TxEip1559 { chain_id: node.chain_id()?, nonce, gas_limit, ..call.into() };
        let empty = node.prices()?.offer(empty, rival.as_ref(), node.funds(key.address)?);
        Ok(self.table.put(SignedTransaction::sign(key, empty).into())?)
    }

    /// Ends the calls that are final, and [tends](Outbox::tend) the account. If a transaction without a deadline is
    /// stuck before one with a deadline, this cancels it. Its sender then sees [`Fate::Replaced`].
    pub fn poll(&self) -> Result<(), OutboxError> {
        // The round runs after a failure too, because it updates the concerns.
        let ended = self.end_final();
        let _turn = self.outbox.account.turn.lock();
        if let Some(blocker) = self.outbox.round()? {
            self.displace(blocker)?;
            self.outbox.tend()?;
        }
        ended
    }

    /// Does [`poll`](Self::poll), unless this sender has just done so.
    pub fn poll_if_due(&self) -> Result<(), OutboxError> {
        if is_due(&mut self.polled_at.lock()) { self.poll() } else { Ok(()) }
    }

    fn end_final(&self) -> Result<(), OutboxError> {
        let Outbox { node, key, .. } = &self.outbox;
        let pending = self.unended()?;
        if pending.is_empty() {
            return Ok(());
        }
        let block = node.newest()?;
        let used = node.nonce_at(key.address, &block)?;
        for (id, _) in pending {
            if let Some(intent) = self.table.get(id)? {
                self.end(id, &self.outbox.fate_of(&intent, used, || Ok(block))?)?;
            }
        }
        Ok(())
    }

    fn end(&self, id: B256, fate: &Fate) -> Result<(), StoreFault> {
        let receipt = match fate {
            Fate::Included(receipt) => Some(*receipt),
            Fate::Replaced => None,
            Fate::Pending | Fate::Refused(_) => return Ok(()),
        };
        self.outbox.account.record_end(id, fate.clone());
        self.table.end(id, receipt)
    }

    /// Does [`Outbox::wait`] with the polls of this sender. A settled call leaves the table.
    pub fn wait(&self, id: B256, depth: Depth, timeout: Duration) -> Result<Fate, OutboxError> {
        let Some(fate) = self.outbox.wait_with(id, depth, timeout, || self.poll_if_due())? else {
            // A poll has ended the call. If that poll had another connection, only a receipt tells how.
            let receipt =
                || Ok(self.outbox.node.receipt(id)?.map_or(Fate::Pending, Fate::Included));
            return self.outbox.account.ended(id).map_or_else(receipt, Ok);
        };
        if depth == Depth::Settled {
            self.end(id, &fate)?;
        }
        Ok(fate)
    }
}

/// A table that ends with its program.
#[derive(Default)]
pub(super) struct Memory(Mutex<BTreeMap<B256, Intent>>);

impl IntentStore for Memory {
    fn pending(&self, _: u64) -> Result<Vec<(B256, Intent)>, StoreFault> {
        Ok(self.0.lock().clone().into_iter().collect())
    }

    fn get(&self, id: B256) -> Result<Option<Intent>, StoreFault> {
        Ok(self.0.lock().get(&id).cloned())
    }

    fn replace(&self, id: B256, intent: Intent) -> Result<bool, StoreFault> {
        let mut all = self.0.lock();
        Ok(all.get_mut(&id).filter(|it| intent.follows(it)).map(|it| *it = intent).is_some())
    }

    fn budget(&self, _: B256) -> Result<U256, StoreFault> {
        Ok(U256::MAX)
    }

    fn may_own(&self, _: B256) -> Result<bool, StoreFault> {
        Ok(false)
    }
}

impl IntentTable for Memory {
    fn put(&self, intent: Intent) -> Result<(), StoreFault> {
        self.0.lock().insert(intent.signed.hash, intent);
        Ok(())
    }

    fn end(&self, id: B256, _: Option<Receipt>) -> Result<(), StoreFault> {
        self.0.lock().remove(&id);
        Ok(())
    }
}
