//! Sends the transactions that payers have signed, and pays their fees within a daily budget (`docs/design/paywall.md#sponsored-fees`).
//!
//! ```text
//! simulated ──▶ stored, with its highest fee taken from the budget ──▶ sent ──▶ final: booked, and the rest returned
//! ```
//!
//! The account's outbox raises a fee that has become too low. [`Sponsor::run`] finishes the stored transactions after a crash.

mod declined;
mod entries;
mod transfer;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, U64, U256, keccak256};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Semaphore;
use warpline_coin::{
    ChainNode, Fate,
    gas::GasBudget,
    outbox::{self, Outbox, OutboxError},
};
use warpline_money::Msat;
use warpline_primitives::Key;

use self::entries::{Entry, Intents};
pub(crate) use self::entries::{has_pending, remove as forget};
pub use self::{
    declined::Declined,
    entries::Purpose,
    transfer::{Reserved, SignedTransfer},
};
use crate::{Clock, intents::cause, ledger::journal::in_msat, store::Store, waiting::blocking};

/// A mempool takes 64 transactions of one sender. The other slots are for the shop's payouts, and
/// for its claims, which redeem what payers owe in payment channels.
const MAX_PENDING: usize = 56;
/// How long a transaction can wait for its block.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Caps the gas of one call, because a contract wallet's signature check could burn any amount.
const MAX_GAS: GasBudget = GasBudget::new(1_000_000, 2_000_000);
/// The account keeps funds for this gas, which covers claims from about 80 channels. Otherwise a
/// payer could drain the account, and withdraw a channel's deposit while the shop cannot claim its
/// part.
const RESERVED_GAS: GasBudget = GasBudget::new(5_000_000, 7_000_000);

/// The shop's account that pays the gas of payers' transactions, within a daily budget. Cheap to clone.
#[derive(Clone)]
pub struct Sponsor(Arc<Inner>);

impl std::fmt::Debug for Sponsor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sponsor").finish_non_exhaustive()
    }
}

struct Inner {
    store: Store,
    clock: Clock,
    node: ChainNode,
    chain_id: u64,
    key: Key,
    budget: Msat,
    queue: Arc<Semaphore>,
    /// The contract calls that HTTP requests have locked. A call that is a validated EIP-3009
    /// transfer has it as its value, so that a payer's concurrent transfers can be summed.
    open: Mutex<BTreeMap<B256, Option<SignedTransfer>>>,
    /// The reason and the gas of the last call that the shop could not afford.
    shortage: Mutex<Option<(String, u64)>>,
    intents: Arc<Intents>,
    outbox: Outbox,
}

/// A guard that gives one request exclusive use of a contract call.
struct Call {
    sponsor: Sponsor,
    id: B256,
    to: Address,
    input: Bytes,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.sponsor.0.open.lock().remove(&self.id);
    }
}

impl Sponsor {
    /// `budget` is for 24 hours.
    pub fn new(
        store: Store,
        clock: Clock,
        (node, chain_id): (ChainNode, u64),
        key: Key,
        budget: Msat,
    ) -> Self {
        let index = Mutex::default();
        let intents = Arc::new(Intents {
            store: store.clone(),
            clock: clock.clone(),
            chain_id,
            budget,
            index,
        });
        let outbox = Outbox::new(node.clone(), key, Arc::clone(&intents) as _);
        store.watch(outbox.concerns());
        Self(Arc::new(Inner {
            store,
            clock,
            node,
            chain_id,
            key,
            budget,
            queue: Arc::new(Semaphore::new(MAX_PENDING)),
            open: Mutex::default(),
            shortage: Mutex::default(),
            intents,
            outbox,
        }))
    }

    /// Whether the budget allows any gas for payers' EIP-3009 transfers.
    pub fn has_budget(&self) -> bool {
        self.0.budget > Msat::ZERO
    }

    pub fn chain_id(&self) -> u64 {
        self.0.chain_id
    }

    pub fn account(&self) -> Address {
        self.0.key.address
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let (cause, _) = self.0.shortage.lock().clone()?;
        Some(format!("The shop cannot pay the fees of its payers: {cause}"))
    }

    /// Calls a contract, and returns the transaction hash when it is final. A retry of an
    /// unanswered request gets the first one's result.
    pub async fn send(
        &self,
        to: Address,
        input: Bytes,
        purpose: Purpose,
    ) -> Result<B256, Declined> {
        let call = self.lock_call(keccak256(&input), to, input)?;
        self.with_permit(move || {
            let sent = call.submit(purpose)?;
            call.forget().map(|()| sent)
        })
        .await
    }

    /// Books the transactions for which no request waits, until the task is cancelled.
    pub async fn run(&self) {
        loop {
            let sponsor = self.clone();
            // The log has the cause of a failure.
            let delay_s =
                if blocking(move || sponsor.process_pending()).await.is_ok() { 2 } else { 30 };
            tokio::time::sleep(Duration::from_secs(delay_s)).await;
        }
    }

    fn process_pending(&self) -> Result<(), Declined> {
        let (now, entries) =
            (self.0.clock.now(), entries::of_chain(&self.0.store, self.0.chain_id)?);
        // Another sponsor on the same database may have left an entry.
        entries
            .iter()
            .filter(|(_, it)| !it.is_done)
            .for_each(|(id, _)| self.0.intents.add_to_index(*id));
        // The other entries go on after a failure, because a block may have them.
        let mut outcome = self.0.outbox.tend().map_err(cause::<Declined>);
        for (id, entry) in entries {
            if self.0.open.lock().contains_key(&id) {
                continue;
            }
            if !entry.is_done {
                match self.finalize(id, &entry) {
                    // The outbox reports a refused transaction, and repeats it.
                    Ok(_) | Err(Declined::Pending) => {}
                    Err(error) => outcome = Err(error),
                }
            } else if entry.is_old(now) {
                self.0.store.write_blocking(move |it| entries::remove(it, id))?;
            }
        }
        let refused = self.0.shortage.lock().as_ref().map(|(_, gas)| *gas);
        outcome.and(refused.map_or(Ok(()), |gas| self.check_affordable(gas)))
    }

    fn lock_call(&self, id: B256, to: Address, input: Bytes) -> Result<Call, Declined> {
        let mut open = self.0.open.lock();
        if open.contains_key(&id) {
            return Err(Declined::Busy);
        }
        open.insert(id, None);
        Ok(Call { sponsor: self.clone(), id, to, input })
    }

    /// The blocking thread holds the permit, because it runs on after a client disconnects.
    async fn with_permit<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let permit = Arc::clone(&self.0.queue).acquire_owned().await;
        blocking(move || {
            let _permit = permit;
            work()
        })
        .await
    }

    /// Checks the account's balance and the budget. Only [`entries::insert`] checks the budget
    /// atomically.
    fn check_affordable(&self, gas: u64) -> Result<(), Declined> {
        let Inner { store, clock, node, key, budget, shortage, .. } = &*self.0;
        let (price, spent) = (node.gas_price()?, entries::spent(store, clock.now(), None)?);
        let cost = |gas: u64| in_msat(price.saturating_mul(U256::from(gas)));
        let reserved = cost(node.gas(RESERVED_GAS)?);
        let cause = if in_msat(node.funds(key.address)?) < reserved {
            Some(format!("send coins to its account {}, which must keep {reserved}", key.address))
        } else {
            // A transaction offers a quarter more gas, at up to twice the price.
            let most = cost(gas * 5 / 2);
            (spent.plus(most) > *budget).then(|| {
                format!("it has used {spent} of {budget} within a day, and a payment can cost {most}. Wait, or raise `daily_fee_budget_sat` in [chain]. Without that setting, give `till gate` a higher `--daily-fee-budget-sat`")
            })
        };
        let mut shortage = shortage.lock();
        if let (None, Some(cause)) = (&*shortage, &cause) {
            tracing::warn!("the shop cannot pay the fees of its payers: {cause}");
        }
        *shortage = cause.map(|it| (it, gas));
        if shortage.is_some() { Err(Declined::Fees) } else { Ok(()) }
    }

    /// Books a stored transaction if it is final. Returns whether it is.
    fn finalize(&self, id: B256, entry: &Entry) -> Result<bool, Declined> {
        let Inner { store, clock, node, outbox, .. } = &*self.0;
        // A block can have this transaction although the node fails a round. The concerns have that failure.
        if let Err(fault @ OutboxError::Store(_)) = outbox.tend_if_due() {
            return Err(cause(fault));
        }
        let fate = outbox.fate(id, &node.newest()?).map_err(cause::<Declined>)?;
        let Some(fate) = fate else { return Ok(true) };
        let receipt = match fate {
            Fate::Included(receipt) => Some(receipt),
            Fate::Replaced => None,
            Fate::Pending => return Ok(false),
            // Another node may still mine the transaction, so its fee stays reserved until its
            // nonce is used.
            Fate::Refused(message) => {
                tracing::debug!(message, "the chain's node refuses the transaction of a payer");
                return Err(Declined::Pending);
            }
        };
        let (hash, now) = (entry.intent.signed.hash, clock.now());
        store.write_blocking(move |it| entries::finalize(it, id, hash, receipt, now))?;
        Ok(true)
    }
}

impl Call {
    /// The transaction of an earlier request with this call, if that request got no answer.
    fn stored(&self) -> Result<Option<Entry>, Declined> {
        match entries::get(&self.sponsor.0.store, self.id)? {
            Some(entry) if entry.input != keccak256(&self.input) => Err(Declined::Used),
            entry => Ok(entry),
        }
    }

    fn forget(&self) -> Result<(), Declined> {
        let id = self.id;
        Ok(self.sponsor.0.store.write_blocking(move |it| entries::remove(it, id))?)
    }

    fn simulate(&self) -> Result<(), Declined> {
        let gas_limit = U64::from(self.sponsor.0.node.gas(MAX_GAS)?);
        let call = json!({ "from": self.sponsor.account(), "to": self.to, "input": self.input, "gas": gas_limit });
        self.sponsor.check_affordable(self.sponsor.0.node.estimate(&call)?.to())
    }

    /// Sends the transaction unless it is stored, and waits until it is final.
    fn submit(&self, purpose: Purpose) -> Result<B256, Declined> {
        let mut entry = self.stored()?.map_or_else(|| self.start(purpose), Ok)?;
        let (start, mut backoff) = (Instant::now(), Duration::from_millis(5));
        while !entry.is_done && start.elapsed() < CONFIRMATION_TIMEOUT {
            if !self.sponsor.finalize(self.id, &entry).map_err(|_| Declined::Pending)? {
                std::thread::sleep(backoff);
                backoff = (backoff * 3 / 2).min(Duration::from_millis(400));
            }
            // The entry may have a replacement now. A failed transaction has no entry.
            let stored = self.stored().map_err(|_| Declined::Pending)?;
            entry = stored.ok_or_else(|| self.simulate().err().unwrap_or(Declined::Unavailable))?;
        }
        if entry.is_done { Ok(entry.intent.signed.hash) } else { Err(Declined::Pending) }
    }

    fn start(&self, purpose: Purpose) -> Result<Entry, Declined> {
        let Inner { store, clock, chain_id, budget, intents, outbox, .. } = &*self.sponsor.0;
        self.simulate()?;
        let mut persisted = None;
        let persist = |intent| {
            let entry = Entry::new(*chain_id, intent, keccak256(&self.input), purpose, clock.now());
            let (id, budget) = (self.id, *budget);
            persisted = Some(
                store
                    .write_blocking(move |it| entries::insert(it, id, entry, budget))?
                    .ok_or(Declined::Fees)?,
            );
            intents.add_to_index(id);
            Ok(())
        };
        let call = outbox::Call::new(self.to, U256::ZERO, self.input.clone());
        let failure = outbox.send(call, persist).err();
        // Once the entry is stored, a failed broadcast proves nothing: only the chain shows whether
        // the transaction has left.
        persisted.ok_or_else(|| failure.unwrap_or(Declined::Unavailable))
    }
}
