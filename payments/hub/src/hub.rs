//! The [`Hub`], with its settings and its answers to the requests of shops.
//!
//! One thread owns all payments. It takes changes from the Lightning node and from shops, writes them to the
//! disk together, and then acts on the chain and on Lightning.

use std::sync::{Arc, mpsc};

use alloy_primitives::{Address, B256};
use bitcoin::hashes::{Hash as _, sha256};
use tokio::{runtime::Handle, sync::watch};
use warpline_coin::{ChainNode, ChainNodeError, outbox::Concerns};
use warpline_contracts::SWAP_ADDRESS;
use warpline_lightning::{
    HeldPayment, LightningNode, News,
    ldk_node::{
        lightning::ln::channelmanager::PaymentId, lightning_invoice::Bolt11Invoice,
        payment::PaymentStatus,
    },
};
use warpline_money::Msat;
use warpline_primitives::Key;
use warpline_till::{
    Attempt, Clock, Description, Lightning as _, LightningError, LightningPayment, LightningWish,
    intents,
    store::{Store, StoreError},
};

use crate::{
    Receive as IncomingSwap, ReceiveState, Send as OutgoingSwap, SendState,
    api::{Info, Order, Promise, Wish},
    book::SwapStore,
    receive::{FINAL_CLTV_DELTA, Held},
    send::{LOCK_S, MIN_LOCK_S},
    swap,
    worker::{Failures, Job, Worker},
};

pub(crate) mod health;

/// The most open invoices of all shops.
const MAX_OPEN_SWAPS: usize = 20_000;
/// The most open invoices of one account.
const MAX_OPEN_SWAPS_PER_ACCOUNT: usize = 1_000;
/// The longest time for which an invoice is valid, in seconds.
const MAX_VALID_S: u32 = 24 * 3_600;

/// How a hub works.
#[derive(Clone, Copy, Debug)]
pub struct HubConfig {
    /// The key of the hub's account on the chain.
    pub key: Key,
    /// The hub's fee for each payment, in millionths of the amount.
    pub fee_ppm: u32,
    /// The limit for a payment, and for all open payments to one account.
    pub max: Msat,
}

/// Why a hub does not start, or refuses a request.
#[derive(Debug, thiserror::Error)]
pub enum HubError {
    /// The chain's node does not answer as expected.
    #[error(transparent)]
    Chain(#[from] ChainNodeError),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The Lightning node refuses.
    #[error(transparent)]
    Lightning(#[from] LightningError),
    /// The request does not fit the hub's terms.
    #[error("{0}")]
    Refused(&'static str),
    /// The payment does not cover the hub's fee.
    #[error("the hub's fee is now {fee}, and the payment must be larger")]
    TooSmall {
        /// The fee.
        fee: Msat,
    },
    /// The payment is too large.
    #[error("the hub takes at most {max} now")]
    TooLarge {
        /// The largest possible payment.
        max: Msat,
    },
}

/// A Lightning node with an account on a sidechain. It takes and makes Lightning payments for shops, and exchanges them
/// for coins by submarine swaps. Cheap to clone.
#[derive(Clone)]
pub struct Hub {
    config: HubConfig,
    chain_id: u64,
    lightning: LightningNode,
    node: ChainNode,
    jobs: mpsc::Sender<Job>,
    /// Changes when the hub locks coins.
    locked: watch::Receiver<()>,
    outbox: Concerns,
    failures: Failures,
}

impl Hub {
    /// Opens a hub with its payments in `store`. [`run`](Self::run) then does the work. Call it on a thread
    /// that may block, within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the chain's node does not answer, if its chain has no contract for swaps, or if the
    /// database fails.
    pub fn open(
        config: HubConfig,
        lightning: LightningNode,
        node: ChainNode,
        store: Store,
    ) -> Result<Self, HubError> {
        node.require(SWAP_ADDRESS)?;
        let chain_id = node.chain_id()?;
        let calls = intents::calls(&store, Clock::system(), (node.clone(), config.key), None);
        let outbox = calls.concerns().clone();
        let swaps = SwapStore::open(store)?;
        let (jobs, job_queue) = mpsc::channel();
        let (notify, locked) = watch::channel(());
        let worker = Worker::new(swaps, lightning.clone(), node.clone(), calls, config, notify);
        let failures = Arc::clone(&worker.failures);
        // LDK Node needs a runtime around some of its calls.
        let runtime = Handle::current();
        std::thread::spawn(move || {
            let _context = runtime.enter();
            worker.run(&job_queue);
        });
        Ok(Self { config, chain_id, lightning, node, jobs, locked, outbox, failures })
    }

    /// Sentences about the transactions that are stuck or near their deadline, and about the swaps whose last step has
    /// failed. It asks no node, and does not block.
    pub fn concerns(&self) -> Vec<String> {
        let mut concerns = self.outbox.list();
        let failures = self.failures.lock();
        let failure = |(hash, error)| format!("A step of a swap has failed: {hash}: {error}");
        concerns.extend(failures.iter().min().map(failure));
        concerns
    }

    /// The hub's terms now.
    ///
    /// # Errors
    /// Fails if the chain's node does not answer.
    pub async fn info(&self) -> Result<Info, HubError> {
        let HubConfig { key, fee_ppm, max } = self.config;
        let (node, chain_id, account) = (self.node.clone(), self.chain_id, key.address);
        let node_id = Some(self.lightning.ldk().node_id());
        let info = move || {
            let base_fee = swap::lock_cost(&node)?;
            let first_fee = swap::in_msat(
                swap::claim_cost(&node)? + node.cost(warpline_coin::gas::GasBudget::NEW_ACCOUNT)?,
            );
            Ok(Info { chain_id, account, node_id, fee_ppm, base_fee, first_fee, max })
        };
        run_blocking(info).await
    }

    /// Follows the Lightning node, until the database fails. The hub must be opened again then.
    pub async fn run(&self) {
        let report = async {
            loop {
                let event = self.lightning.next_news().await;
                self.lightning.handled(&self.record(event).await).await;
            }
        };
        let mut locked = self.locked.clone();
        // The worker drops the sender when it stops.
        let ended = async { while locked.changed().await.is_ok() {} };
        tokio::select! {
            () = report => {}
            () = ended => {}
            () = self.watch_routes() => {}
        }
    }

    async fn record(&self, event: News) -> Result<(), StoreError> {
        match event {
            News::Held(HeldPayment { payment_hash, amount, until }) => {
                let held = Held { amount, until };
                let is_known =
                    self.update(move |swaps| record_held(swaps, payment_hash, held)).await?;
                if !is_known && let Err(error) = self.lightning.give_back(payment_hash) {
                    tracing::warn!(%error, payment = %payment_hash, "an unknown payment waits");
                }
                Ok(())
            }
            News::Received(LightningPayment { payment_hash, amount, .. }) => {
                tracing::info!(payment = %payment_hash, %amount, "received");
                // The worker ends the swap when its claim is final.
                Ok(())
            }
            News::Ended { order, outcome } => {
                self.update(move |swaps| {
                    record_outcome(swaps, swap_key(order), &Attempt::Ended(outcome))
                })
                .await
            }
        }
    }

    /// Runs `change` on the worker thread. When this returns, the change is durable.
    async fn update<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut SwapStore) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let (reply, answer) = tokio::sync::oneshot::channel();
        let job: Job = Box::new(move |swaps| {
            let result = change(swaps);
            // Sending fails only if the caller no longer waits.
            Box::new(move |saved| drop(reply.send(saved.map(|()| result))))
        });
        self.jobs.send(job).map_err(|_| StoreError::Stopped)?;
        answer.await.map_err(|_| StoreError::Stopped)?
    }

    /// Makes a Lightning invoice whose payment becomes coins on the chain.
    ///
    /// # Errors
    /// Fails if the request does not fit the hub's terms, or if a node does not answer.
    pub async fn receive(&self, params: Wish) -> Result<Bolt11Invoice, HubError> {
        let Wish { hash, account, amount, share, salt, .. } = params;
        let info = self.info().await?;
        self.check_networks().await?;
        let max = self.lightning.max_receivable().map_or(info.max, |it| it.min(info.max));
        if amount > max {
            return Err(HubError::TooLarge { max });
        }
        let (node, own) = (self.node.clone(), info.account);
        let can_claim = run_blocking(move || Ok(swap::can_claim(&node, account)?)).await?;
        let first_fee = if can_claim { Msat::ZERO } else { info.first_fee };
        let fee = info.fee(amount).plus(first_fee);
        if share == Msat::ZERO || share.plus(fee) > amount {
            return Err(HubError::TooSmall { fee });
        }
        let node = self.node.clone();
        let (time, coins) =
            run_blocking(move || Ok((node.newest()?.timestamp, node.balance(own)?))).await?;
        if Msat::from(coins) < amount {
            return Err(HubError::TooLarge { max: coins.into() });
        }
        let valid_for_s = params.valid_for_s.min(MAX_VALID_S);
        let expires_at = time.to::<u64>().saturating_add(valid_for_s.into());
        let payment_hash = sha256::Hash::from_byte_array(hash.0);
        if self.lightning.ldk().payment(&PaymentId(hash.0)).is_some() {
            return Err(HubError::Refused("this payment hash was used before"));
        }
        let receive = IncomingSwap {
            hash,
            account,
            amount,
            share,
            salt,
            expires_at,
            state: ReceiveState::Asked,
        };
        if !self.update(move |swaps| insert_incoming(swaps, receive)).await? {
            return Err(HubError::Refused("there are too many open invoices: try again later"));
        }
        let description = match params.text_hash {
            Some(hash) => Description::Hash(sha256::Hash::from_byte_array(hash.0)),
            None => Description::Text(params.text),
        };
        let params = LightningWish { amount, description, valid_for_s, is_public: true };
        let lightning = self.lightning.clone();
        run_blocking(move || Ok(lightning.hold(payment_hash, params, FINAL_CLTV_DELTA)?)).await
    }

    /// The coins that the hub has locked for an account, or will lock in the next block. Waits for some
    /// seconds if there are none.
    ///
    /// # Errors
    /// Fails if the database has failed.
    pub async fn promises(&self, account: Address) -> Result<Vec<Promise>, HubError> {
        /// Reverse proxies close a connection if the response takes much longer.
        const LONG_POLL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(8);
        let mut locked = self.locked.clone();
        let find = async {
            loop {
                locked.mark_unchanged();
                let promises = self.update(move |swaps| swaps.promises(account)).await?;
                if !promises.is_empty() {
                    return Ok(promises);
                }
                // The worker has ended.
                locked.changed().await.map_err(|_| StoreError::Stopped)?;
            }
        };
        tokio::time::timeout(LONG_POLL_TIMEOUT, find).await.unwrap_or_else(|_| Ok(Vec::new()))
    }

    /// Pays a Lightning invoice as soon as the promised coins are locked. Idempotent.
    ///
    /// # Errors
    /// Fails if the order does not fit the hub's terms. Nothing needs to be locked then.
    pub async fn send(&self, order: Order) -> Result<(), HubError> {
        let Order { bolt11, terms } = order;
        let info = self.info().await?;
        let invoice: Bolt11Invoice =
            bolt11.parse().map_err(|_| HubError::Refused("this is no Lightning invoice"))?;
        let amount = invoice.amount_milli_satoshis().map(Msat::new);
        let amount = amount.ok_or(HubError::Refused("the invoice names no amount"))?;
        if terms.payment_hash() != *invoice.payment_hash() || terms.claimant != info.account {
            return Err(HubError::Refused("the lock does not belong to this invoice and hub"));
        }
        if invoice.recover_payee_pub_key() == self.lightning.ldk().node_id() {
            let text = "this invoice belongs to a customer of the same hub: pay on the chain";
            return Err(HubError::Refused(text));
        }
        let fee = info.fee(amount);
        // Routing may use only the proportional fee, because the base fee pays for the gas of the hub's claim.
        let max_fee = fee.minus(info.base_fee);
        if terms.value() < amount.plus(fee) {
            return Err(HubError::Refused("the locked coins do not cover the hub's fee"));
        }
        let node = self.node.clone();
        let asked_at = run_blocking(move || Ok(node.newest()?.timestamp.to::<u64>())).await?;
        let after = |lock_s: u64| asked_at.saturating_add(lock_s + 600);
        let deadlines = after(MIN_LOCK_S)..=after(LOCK_S);
        let hash = terms.hash;
        let send =
            OutgoingSwap { terms, bolt11, amount, max_fee, asked_at, state: SendState::Asked };
        let is_known = {
            let send = send.clone();
            self.update(move |swaps| is_same(swaps.sends.get(&hash), &send)).await?
        };
        if is_known {
            return Ok(());
        }
        if !deadlines.contains(&send.terms.deadline_s()) {
            return Err(HubError::Refused("the coins must be locked for 2 to 10 days"));
        }
        self.check_networks().await?;
        // The node has one record for each hash, so the result of a second attempt could be taken for the first one's.
        if let Some(earlier) = self.lightning.ldk().payment(&PaymentId(hash.0)) {
            return Err(HubError::Refused(match earlier.status {
                PaymentStatus::Failed => {
                    "a payment of this invoice has failed: ask for a new invoice"
                }
                PaymentStatus::Pending => "another payment to this invoice is under way",
                PaymentStatus::Succeeded => "this invoice was paid before",
            }));
        }
        match self.update(move |swaps| insert_outgoing(swaps, send)).await? {
            true => Ok(()),
            false => Err(HubError::Refused("another payment to this invoice is under way")),
        }
    }

    /// Fails while the Lightning node may lack blocks, or the chain's finality pauses.
    async fn check_networks(&self) -> Result<(), HubError> {
        let node = self.node.clone();
        if run_blocking(move || Ok(node.tips()?)).await?.is_paused {
            return Err(HubError::Refused(
                "the chain's operators make no blocks final now: try again later",
            ));
        }
        self.lightning.problem().map_or(Ok(()), |problem| Err(LightningError(problem).into()))
    }

    /// Removes an unpaid invoice from LDK's payment store.
    pub(crate) fn remove_unpaid_invoice(lightning: &LightningNode, hash: &B256) {
        let id = PaymentId(hash.0);
        let is_unpaid =
            lightning.ldk().payment(&id).is_some_and(|it| it.status == PaymentStatus::Pending);
        if is_unpaid && let Err(error) = lightning.ldk().remove_payment(&id) {
            tracing::debug!(%error, "an expired invoice remains");
        }
    }
}

/// Runs a blocking call to a node on tokio's blocking pool.
async fn run_blocking<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, HubError> + Send + 'static,
) -> Result<T, HubError> {
    let answer = tokio::task::spawn_blocking(call).await;
    answer.map_err(|_| HubError::Refused("the hub stops"))?
}

fn swap_key(hash: sha256::Hash) -> B256 {
    hash.to_byte_array().into()
}

/// Records the HTLC of a hold invoice. Returns `false` if the caller must fail it back.
fn record_held(swaps: &mut SwapStore, hash: sha256::Hash, held: Held) -> bool {
    let hash = swap_key(hash);
    let Some(receive) = swaps.receives.get(&hash) else { return false };
    let mut receive = receive.clone();
    match receive.state {
        ReceiveState::Asked => {
            receive.state = ReceiveState::Held(held);
            swaps.receives.insert(hash, receive);
            true
        }
        // An earlier HTLC with this hash is being failed back, so this one must fail too.
        ReceiveState::Returning(_) => false,
        _ => true,
    }
}

/// Records how the Lightning payment of an order has ended.
pub(crate) fn record_outcome(swaps: &mut SwapStore, hash: B256, attempt: &Attempt) {
    let Some(send) = swaps.sends.get(&hash) else { return };
    if let Some(state) = send.ended(attempt) {
        swaps.sends.insert(hash, OutgoingSwap { state, ..send.clone() });
    }
}

/// Records a new invoice, if there are not too many.
fn insert_incoming(swaps: &mut SwapStore, receive: IncomingSwap) -> bool {
    let of_account = swaps.receives.values().filter(|it| it.account == receive.account).count();
    let is_new = swaps.receives.get(&receive.hash).is_none();
    let is_allowed =
        is_new && swaps.receives.len() < MAX_OPEN_SWAPS && of_account < MAX_OPEN_SWAPS_PER_ACCOUNT;
    if is_allowed {
        swaps.receives.insert(receive.hash, receive);
    }
    is_allowed
}

fn is_same(known: Option<&OutgoingSwap>, new: &OutgoingSwap) -> bool {
    known.is_some_and(|known| known.terms == new.terms && known.bolt11 == new.bolt11)
}

/// Records a new order, unless there is one for the same invoice.
fn insert_outgoing(swaps: &mut SwapStore, send: OutgoingSwap) -> bool {
    let hash = send.terms.hash;
    if let Some(known) = swaps.sends.get(&hash) {
        return is_same(Some(known), &send);
    }
    let is_allowed = swaps.sends.len() < MAX_OPEN_SWAPS && swaps.receives.get(&hash).is_none();
    if is_allowed {
        swaps.sends.insert(hash, send);
    }
    is_allowed
}
