//! The outbox of an account: it signs the account's transactions, and follows them until they are final (`docs/design/money.md#the-outbox`).
//!
//! ```text
//! call ──▶ signed and stored ──▶ broadcast ──▶ in a block ──▶ final: the sender books it, and forgets it
//!               ▲                    │
//!               └── a higher fee ────┘
//! ```
//!
//! # Invariants
//!
//! 1. Each version of an [`Intent`] is in its sender's store before a node sees it. So a crash hides no transaction.
//! 2. All versions of an intent have one nonce and one call. So the chain executes the call at most once.
//! 3. Two intents never have both the same nonce and the same call. So one receipt never ends two intents.
//! 4. The outbox signs no new version of a transaction that no store of the account has. Its owner would not
//!    recognise that version, and would pay again.
//! 5. An intent ends only with its receipt, or with the other transaction that a final block has under its nonce.
//!
//! Several senders can use one account. Their [`Outbox`]es are one outbox if they come from clones of one
//! [`ChainNode`]: they take turns for nonces, and each of them also raises the fees of the others.

mod calls;
mod concerns;
mod fees;
mod intent;
mod tending;
#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, VecDeque},
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use alloy_consensus::TxEip1559;
use alloy_primitives::{Address, B256, U256};
use parking_lot::{Mutex, ReentrantMutex};
use serde_json::json;
use warpline_http::Lookup;
use warpline_primitives::Key;

pub use self::{
    calls::{Calls, IntentTable},
    concerns::{Concerns, NEAR_DEADLINE_S},
    intent::{Call, Intent},
};
use crate::{
    Block, ChainNode, ChainNodeError, Fate, SignedTransaction,
    node::{evidence::Executed, is_mempool_full},
    safeguards::MAX_GAS_PRICE_ENV,
};

/// The bounds of the backoff between two polls of a sender that waits.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(400);

/// The pause after a search of the blocks that has found nothing. A search takes many requests.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// The error of a sender's store.
pub type StoreFault = Box<dyn std::error::Error + Send + Sync>;

/// Why an outbox cannot go on. Its stored intents stay valid.
#[derive(Debug, thiserror::Error)]
pub enum OutboxError {
    #[error(transparent)]
    Node(#[from] ChainNodeError),
    #[error(transparent)]
    Store(#[from] StoreFault),
}

/// The place where one sender keeps its intents. The sender chooses their identifiers.
pub trait IntentStore: Send + Sync {
    /// The intents that the sender has not ended. It may leave out those with a nonce below `from_nonce`.
    fn pending(&self, from_nonce: u64) -> Result<Vec<(B256, Intent)>, StoreFault>;

    fn get(&self, id: B256) -> Result<Option<Intent>, StoreFault>;

    /// Durably stores an intent that has got one more version. Returns `false`, and changes nothing, unless it
    /// [follows](Intent::follows) the stored one.
    fn replace(&self, id: B256, intent: Intent) -> Result<bool, StoreFault>;

    /// The highest fee that a further version may cost, in wei. The balance and the cap on the price of gas also apply.
    fn budget(&self, id: B256) -> Result<U256, StoreFault>;

    /// Whether the transaction `hash` counts as a version of the intent that has the same nonce and the same call.
    /// A restored backup lacks the later versions, and so does the store if the owner has raised the fee in a wallet.
    /// A sender that would repeat a payment must accept each transaction that none of its other intents has.
    fn may_own(&self, hash: B256) -> Result<bool, StoreFault>;

    /// Tells the owner what to do if the budget is too small.
    fn remedy(&self) -> &'static str {
        "Wait until the fees fall"
    }
}

/// The block at which a sender stops waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The newest block.
    Included,
    /// The newest block with a finality certificate, or the newest block of a chain without them.
    Settled,
}

/// What the senders of an account share.
pub(crate) struct Account {
    /// Held from choosing a nonce or a fee until the broadcast.
    turn: ReentrantMutex<()>,
    /// Weak, because a database closes only when its last user is gone.
    stores: Mutex<Vec<Weak<dyn IntentStore>>>,
    /// All lower nonces are in final blocks. It changes only during a turn, which orders the accesses.
    final_nonce: AtomicU64,
    tended_at: Mutex<Option<Instant>>,
    /// The transactions that the node has refused in the last round, with its messages.
    refusals: Mutex<HashMap<B256, String>>,
    /// The identifiers and the fates of the [`Calls`] that have ended last, for the threads that wait for them.
    ends: Mutex<VecDeque<(B256, Fate)>>,
    concerns: Concerns,
}

impl Account {
    fn record_end(&self, id: B256, fate: Fate) {
        /// Four times what a mempool takes of one account.
        const KEPT: usize = 256;
        let mut ends = self.ends.lock();
        ends.push_front((id, fate));
        ends.truncate(KEPT);
    }

    fn ended(&self, id: B256) -> Option<Fate> {
        self.ends.lock().iter().find(|(it, _)| *it == id).map(|(_, fate)| fate.clone())
    }
}

impl Drop for Account {
    /// Clears the concerns, which no sender updates any more.
    fn drop(&mut self) {
        self.concerns.clear();
    }
}

/// An intent that has not ended, and its store.
struct Open {
    store: Arc<dyn IntentStore>,
    id: B256,
    intent: Intent,
    /// The fields of its newest version.
    newest: TxEip1559,
}

/// One sender's access to the outbox of an account. Cheap to clone. All methods block.
#[derive(Clone)]
pub struct Outbox {
    node: ChainNode,
    key: Key,
    account: Arc<Account>,
    store: Arc<dyn IntentStore>,
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox").field("account", &self.key.address).finish_non_exhaustive()
    }
}

impl Outbox {
    /// Joins the outbox of the account of `key`. It follows the intents in `store` while this value or a clone lives.
    pub fn new(node: ChainNode, key: Key, store: Arc<dyn IntentStore>) -> Self {
        let account = node.account(key.address);
        let mut stores = account.stores.lock();
        stores.retain(|it| it.strong_count() > 0);
        stores.push(Arc::downgrade(&store));
        drop(stores);
        Self { node, key, account, store }
    }

    /// What keeps the account's transactions from becoming final, as of the last [`tend`](Self::tend).
    pub fn concerns(&self) -> &Concerns {
        &self.account.concerns
    }

    /// Signs `call`, lets `persist` put it into the store, and broadcasts it. Returns the transaction's hash.
    ///
    /// # Errors
    /// Fails if the call would fail, or if `persist` or the node does. Once `persist` has succeeded, an error proves
    /// nothing: the outbox repeats the transaction, and only [`fate`](Self::fate) shows the result.
    pub fn send<E: From<ChainNodeError>>(
        &self,
        call: Call,
        persist: impl FnOnce(Intent) -> Result<(), E>,
    ) -> Result<B256, E> {
        Ok(self.start(call, persist)?.1?)
    }

    /// Returns the stored transaction, and the node's answer to its broadcast.
    fn start<E: From<ChainNodeError>>(
        &self,
        call: Call,
        persist: impl FnOnce(Intent) -> Result<(), E>,
    ) -> Result<(SignedTransaction, Result<B256, ChainNodeError>), E> {
        let Self { node, key, account, .. } = self;
        let estimate = node.estimate(&call.request(key.address))?.to::<u64>();
        let (chain_id, market) = (node.chain_id()?, node.market()?);
        let wanted = market.base_fee.saturating_mul(2).saturating_add(market.tip);
        let price = node.cap_gas_price(wanted)?;
        let _turn = account.turn.lock();
        let nonce = self.next_nonce(chain_id, &call)?;
        account.final_nonce.fetch_min(nonce, Relaxed);
        let transaction = TxEip1559 {
            chain_id,
            nonce,
            // The state can change before the transaction runs.
            gas_limit: estimate.saturating_mul(5) / 4,
            max_fee_per_gas: price,
            max_priority_fee_per_gas: market.tip.min(price),
            ..call.into()
        };
        let signed = SignedTransaction::sign(key, transaction);
        persist(signed.clone().into())?;
        let mut sent = node.submit(&signed);
        if let Err(ChainNodeError::Refused { message, .. }) = &mut sent
            && price < wanted
        {
            *message += &format!(
                ". The chain asks {wanted} wei for each unit of gas, and your cap is {price}: wait, or raise {MAX_GAS_PRICE_ENV}"
            );
        }
        Ok((signed, sent))
    }

    /// The first nonce that the node lacks, after it has got the stored transactions again. If the node refuses one
    /// of them, `call` competes for its nonce. Otherwise that transaction would hold up the account.
    fn next_nonce(&self, chain_id: u64, call: &Call) -> Result<u64, ChainNodeError> {
        let pending = || self.node.transactions_of(self.key.address, "pending");
        // A sender whose store has failed cannot persist anything, so it cannot break invariant 3.
        let mut open = self.open_intents().0;
        open.retain(|it| it.newest.chain_id == chain_id);
        let mut nonce = pending()?;
        while let Some(first) = open.iter().find(|it| it.newest.nonce == nonce) {
            let refusal = match self.node.submit(first.intent.newest()) {
                Ok(_) => None,
                Err(refusal @ ChainNodeError::Refused { .. }) => Some(refusal),
                Err(error) => return Err(error),
            };
            let next = pending()?;
            if let Some(refusal) = refusal.filter(|_| next <= nonce) {
                let is_equal =
                    |it: &Open| it.newest.nonce == nonce && Call::of(&it.newest) == *call;
                if is_mempool_full(&refusal) || open.iter().any(is_equal) {
                    return Err(refusal);
                }
                break;
            }
            nonce = next.max(nonce + 1);
        }
        Ok(nonce)
    }

    /// The intents of all senders by nonce, and the error of a store that cannot be read. A cancellation comes first
    /// among the intents of its nonce.
    fn open_intents(&self) -> (Vec<Open>, Result<(), StoreFault>) {
        let stores: Vec<_> = self.account.stores.lock().iter().filter_map(Weak::upgrade).collect();
        let (from, mut open, mut read) = (self.account.final_nonce.load(Relaxed), vec![], Ok(()));
        for store in stores {
            let pending = store.pending(from).unwrap_or_else(|fault| {
                read = Err(fault);
                Vec::new()
            });
            open.extend(pending.into_iter().filter_map(|(id, intent)| {
                let newest = intent.newest().fields().filter(|it| it.nonce >= from)?;
                Some(Open { store: Arc::clone(&store), id, intent, newest })
            }));
        }
        open.sort_by_key(|it| (it.newest.nonce, !self.cancels(it), it.intent.signed.hash));
        // Several senders can share a store.
        open.dedup_by_key(|it| it.intent.signed.hash);
        (open, read)
    }

    fn cancels(&self, open: &Open) -> bool {
        Call::of(&open.newest) == Call::cancellation(self.key.address)
    }

    /// What has become of the intent `id` as of the block `at`; `None` if the store lacks it. The receipt names the
    /// included version. [`Fate::Replaced`] means that no version will ever be executed.
    ///
    /// # Errors
    /// Fails if the node or the store does.
    pub fn fate(&self, id: B256, at: &Block) -> Result<Option<Fate>, OutboxError> {
        // Read the nonce first. Then the store has each version that can have used it.
        let used = self.node.nonce_at(self.key.address, at)?;
        let Some(intent) = self.store.get(id)? else { return Ok(None) };
        Ok(Some(self.fate_of(&intent, used, || Ok(*at))?))
    }

    /// `used` is the account's nonce at the block that `at` returns, as read before `intent` was.
    fn fate_of(
        &self,
        intent: &Intent,
        used: u64,
        at: impl FnOnce() -> Result<Block, ChainNodeError>,
    ) -> Result<Fate, StoreFault> {
        let Account { refusals, concerns, .. } = &*self.account;
        let SignedTransaction { hash, nonce, .. } = intent.signed;
        if used <= nonce {
            let refusal = refusals.lock().get(&intent.newest().hash).cloned();
            return Ok(refusal.map_or(Fate::Pending, Fate::Refused));
        }
        if concerns.searched_at(hash).is_some_and(|last| last.elapsed() < SEARCH_INTERVAL) {
            return Ok(Fate::Pending);
        }
        let versions: Vec<_> = intent.versions().map(|version| version.hash).collect();
        let is_own = |executed: &Executed| {
            let is_same_call = intent.call() == Some(executed.call());
            Ok::<_, OutboxError>(is_same_call && self.store.may_own(executed.hash)?)
        };
        let execution = at().map_err(OutboxError::from).and_then(|at| {
            self.node.execution_with(self.key.address, nonce, &versions, &at, is_own)
        });
        let failure = match execution {
            Ok(Lookup::Unknown) => None,
            Ok(evidence) => {
                concerns.forget(hash, nonce);
                return Ok(Fate::of(evidence));
            }
            // The error belongs to this intent, and must not stop its sender's others.
            Err(OutboxError::Node(error)) => Some(error.to_string()),
            Err(OutboxError::Store(fault)) => return Err(fault),
        };
        concerns.record_unexplained(hash, failure);
        Ok(Fate::Pending)
    }

    /// Tends the account until the intent `id` has ended at `depth`, or until the node refuses it. Returns
    /// [`Fate::Pending`] after `timeout`, or if the store lacks the intent.
    ///
    /// # Errors
    /// Fails if the node or the store does.
    pub fn wait(&self, id: B256, depth: Depth, timeout: Duration) -> Result<Fate, OutboxError> {
        Ok(self.wait_with(id, depth, timeout, || self.tend_if_due())?.unwrap_or(Fate::Pending))
    }

    /// `None` if the store lacks the intent.
    fn wait_with(
        &self,
        id: B256,
        depth: Depth,
        timeout: Duration,
        tend: impl Fn() -> Result<(), OutboxError>,
    ) -> Result<Option<Fate>, OutboxError> {
        let tag = if depth == Depth::Settled { self.node.settled_tag()? } else { "latest" };
        let (start, mut interval) = (Instant::now(), MIN_POLL_INTERVAL);
        loop {
            // A block can take the intent although the node fails a round. The concerns have that failure.
            if let Err(fault @ OutboxError::Store(_)) = tend() {
                return Err(fault);
            }
            let used = self.node.transactions_of(self.key.address, tag)?;
            let Some(intent) = self.store.get(id)? else { return Ok(None) };
            let block = || self.node.ask("eth_getBlockByNumber", json!([tag, false]));
            let fate = self.fate_of(&intent, used, block)?;
            if fate != Fate::Pending || start.elapsed() >= timeout {
                return Ok(Some(fate));
            }
            sleep(interval);
            interval = MAX_POLL_INTERVAL.min(interval * 3 / 2);
        }
    }
}

impl ChainNode {
    fn account(&self, address: Address) -> Arc<Account> {
        let mut accounts = self.accounts.lock();
        accounts.retain(|_, it| it.strong_count() > 0);
        accounts.get(&address).and_then(Weak::upgrade).unwrap_or_else(|| {
            let account = Arc::new(Account {
                turn: ReentrantMutex::default(),
                stores: Mutex::default(),
                final_nonce: AtomicU64::new(0),
                tended_at: Mutex::default(),
                refusals: Mutex::default(),
                ends: Mutex::default(),
                concerns: Concerns::of(address),
            });
            accounts.insert(address, Arc::downgrade(&account));
            account
        })
    }
}
