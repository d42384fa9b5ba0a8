//! The hub: a Lightning node with an account on the chain.
//!
//! One thread owns all payments. It takes changes from the Lightning node and from shops, writes them to the
//! disk together, and then does its duties on the chain and on Lightning.

use std::sync::mpsc;

use alloy_primitives::{Address, B256};
use bitcoin::hashes::{Hash as _, sha256};
use tokio::{runtime::Handle, sync::watch};
use warpline_coin::{ChainNode, ChainNodeError};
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
    Attempt, Description, Lightning as _, LightningError, LightningPayment, LightningWish,
    store::{Store, StoreError},
};

use crate::{
    Receive, ReceiveState, Send, SendState,
    api::{Info, Order, Promise, Wish},
    book::Book,
    receive::{HOLD_BLOCKS, Held},
    send::{LOCK_S, MIN_LOCK_S},
    swap,
    worker::{Job, Worker},
};

/// The most open invoices of all shops.
const MAX_OPEN: usize = 20_000;
/// The most open invoices of one account.
const MAX_OPEN_OF_ACCOUNT: usize = 1_000;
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

/// Why a hub does not start, or refuses a wish.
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
    /// The wish does not fit the hub's terms.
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

/// A running hub. Cheap to clone.
#[derive(Clone)]
pub struct Hub {
    config: HubConfig,
    chain_id: u64,
    lightning: LightningNode,
    node: ChainNode,
    jobs: mpsc::Sender<Job>,
    /// Changes when the hub locks coins.
    locked: watch::Receiver<()>,
}

impl Hub {
    /// Opens a hub with its payments in `store`. [`run`](Self::run) then does the work. Call it on a thread
    /// that can wait, within a tokio runtime.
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
        let HubConfig { key, max, .. } = config;
        let chain_id = node.chain_id()?;
        let book = Book::open(store)?;
        let (jobs, waiting) = mpsc::channel();
        let (notify, locked) = watch::channel(());
        let worker = Worker::new(book, lightning.clone(), node.clone(), key, max, notify);
        // LDK Node needs a runtime around some of its calls.
        let runtime = Handle::current();
        std::thread::spawn(move || {
            let _context = runtime.enter();
            worker.run(&waiting);
        });
        Ok(Self { config, chain_id, lightning, node, jobs, locked })
    }

    /// The hub's terms now.
    ///
    /// # Errors
    /// Fails if the chain's node does not answer.
    pub async fn info(&self) -> Result<Info, HubError> {
        let HubConfig { key, fee_ppm, max } = self.config;
        let (node, chain_id, account) = (self.node.clone(), self.chain_id, key.address);
        let info = move || {
            let base_fee = swap::lock_cost(&node)?;
            let first_fee = swap::in_msat(
                swap::claim_cost(&node)? + node.cost(warpline_coin::gas::GasBudget::NEW_ACCOUNT)?,
            );
            Ok(Info { chain_id, account, fee_ppm, base_fee, first_fee, max })
        };
        blocking(info).await
    }

    /// Follows the Lightning node, until the database fails. The hub must be opened again then.
    pub async fn run(&self) {
        let report = async {
            loop {
                let news = self.lightning.next_news().await;
                self.lightning.handled(&self.record(news).await).await;
            }
        };
        let mut locked = self.locked.clone();
        // The sender disappears with the worker.
        let ended = async { while locked.changed().await.is_ok() {} };
        tokio::select! {
            () = report => {}
            () = ended => {}
        }
    }

    async fn record(&self, news: News) -> Result<(), StoreError> {
        match news {
            News::Held(HeldPayment { payment_hash, amount, until }) => {
                let held = Held { amount, until };
                let is_known = self.change(move |book| hold(book, payment_hash, held)).await?;
                if !is_known && let Err(error) = self.lightning.give_back(payment_hash) {
                    tracing::warn!(%error, payment = %payment_hash, "an unknown payment waits");
                }
                Ok(())
            }
            News::Received(LightningPayment { payment_hash, amount, .. }) => {
                tracing::info!(payment = %payment_hash, %amount, "received");
                self.change(move |book| book.receives.remove(&id(payment_hash))).await
            }
            News::Ended { order, outcome } => {
                self.change(move |book| end(book, id(order), &Attempt::Ended(outcome))).await
            }
        }
    }

    /// Runs `change` on the thread that owns the payments. When this returns, the change is on the disk.
    async fn change<T: std::marker::Send + 'static>(
        &self,
        change: impl FnOnce(&mut Book) -> T + std::marker::Send + 'static,
    ) -> Result<T, StoreError> {
        let (reply, answer) = tokio::sync::oneshot::channel();
        let job: Job = Box::new(move |book| {
            let result = change(book);
            // Sending fails only if the caller no longer waits.
            Box::new(move |saved| drop(reply.send(saved.map(|()| result))))
        });
        self.jobs.send(job).map_err(|_| StoreError::Stopped)?;
        answer.await.map_err(|_| StoreError::Stopped)?
    }

    /// Makes a Lightning invoice whose payment becomes coins on the chain.
    ///
    /// # Errors
    /// Fails if the wish does not fit the hub's terms, or if a node does not answer.
    pub async fn receive(&self, wish: Wish) -> Result<Bolt11Invoice, HubError> {
        let Wish { hash, account, amount, share, salt, .. } = wish;
        let info = self.info().await?;
        self.check_networks().await?;
        let max = self.lightning.max_receivable().map_or(info.max, |it| it.min(info.max));
        if amount > max {
            return Err(HubError::TooLarge { max });
        }
        let (node, own) = (self.node.clone(), info.account);
        let can_claim = blocking(move || Ok(swap::can_claim(&node, account)?)).await?;
        let first_fee = if can_claim { Msat::ZERO } else { info.first_fee };
        let fee = info.fee(amount).plus(first_fee);
        if share == Msat::ZERO || share.plus(fee) > amount {
            return Err(HubError::TooSmall { fee });
        }
        let node = self.node.clone();
        let (time, coins) =
            blocking(move || Ok((node.newest()?.timestamp, node.balance(own)?))).await?;
        if Msat::from(coins) < amount {
            return Err(HubError::TooLarge { max: coins.into() });
        }
        let valid_for_s = wish.valid_for_s.min(MAX_VALID_S);
        let expires_at = time.to::<u64>().saturating_add(valid_for_s.into());
        let payment_hash = sha256::Hash::from_byte_array(hash.0);
        if self.lightning.ldk().payment(&PaymentId(hash.0)).is_some() {
            return Err(HubError::Refused("this payment hash was used before"));
        }
        let receive =
            Receive { hash, account, amount, share, salt, expires_at, state: ReceiveState::Asked };
        if !self.change(move |book| ask(book, receive)).await? {
            return Err(HubError::Refused("there are too many open invoices: try again later"));
        }
        let description = match wish.text_hash {
            Some(hash) => Description::Hash(sha256::Hash::from_byte_array(hash.0)),
            None => Description::Text(wish.text),
        };
        let wish = LightningWish { amount, description, valid_for_s, is_public: true };
        let lightning = self.lightning.clone();
        blocking(move || Ok(lightning.hold(payment_hash, wish, HOLD_BLOCKS)?)).await
    }

    /// The coins that the hub has locked for an account, or will lock in the next block. Waits for some
    /// seconds if there are none.
    ///
    /// # Errors
    /// Fails if the database has failed.
    pub async fn promises(&self, account: Address) -> Result<Vec<Promise>, HubError> {
        /// Web servers end a connection if the answer takes much longer.
        const PATIENCE: std::time::Duration = std::time::Duration::from_secs(8);
        let mut locked = self.locked.clone();
        let find = async {
            loop {
                locked.mark_unchanged();
                let promises = self.change(move |book| book.promises(account)).await?;
                if !promises.is_empty() {
                    return Ok(promises);
                }
                // The worker has ended.
                locked.changed().await.map_err(|_| StoreError::Stopped)?;
            }
        };
        tokio::time::timeout(PATIENCE, find).await.unwrap_or_else(|_| Ok(Vec::new()))
    }

    /// Pays a Lightning invoice as soon as the promised coins are locked. Repeating the call changes nothing.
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
        // The rest pays for the gas of the hub's claim.
        let max_fee = fee.minus(info.base_fee);
        if terms.value() < amount.plus(fee) {
            return Err(HubError::Refused("the locked coins do not cover the hub's fee"));
        }
        let node = self.node.clone();
        let asked_at = blocking(move || Ok(node.newest()?.timestamp.to::<u64>())).await?;
        let after = |lock_s: u64| asked_at.saturating_add(lock_s + 600);
        let deadlines = after(MIN_LOCK_S)..=after(LOCK_S);
        let hash = terms.hash;
        let send = Send { terms, bolt11, amount, max_fee, asked_at, state: SendState::Asked };
        let is_known = {
            let send = send.clone();
            self.change(move |book| is_same(book.sends.get(&hash), &send)).await?
        };
        if is_known {
            return Ok(());
        }
        if !deadlines.contains(&send.terms.deadline_s()) {
            return Err(HubError::Refused("the coins must be locked for 2 to 10 days"));
        }
        self.check_networks().await?;
        if self.lightning.ldk().payment(&PaymentId(hash.0)).is_some() {
            return Err(HubError::Refused("this invoice was paid before, or is being paid"));
        }
        match self.change(move |book| promise(book, send)).await? {
            true => Ok(()),
            false => Err(HubError::Refused("another payment to this invoice is under way")),
        }
    }

    /// Fails while the Lightning node may lack blocks, or the chain's finality pauses.
    async fn check_networks(&self) -> Result<(), HubError> {
        let node = self.node.clone();
        if blocking(move || Ok(node.tips()?)).await?.is_paused {
            return Err(HubError::Refused(
                "the chain's operators make no blocks final now: try again later",
            ));
        }
        self.lightning.problem().map_or(Ok(()), |problem| Err(LightningError(problem).into()))
    }

    /// Forgets what the Lightning node knows about an unpaid invoice.
    pub(crate) fn forget_unpaid(lightning: &LightningNode, hash: &B256) {
        let id = PaymentId(hash.0);
        let is_unpaid =
            lightning.ldk().payment(&id).is_some_and(|it| it.status == PaymentStatus::Pending);
        if is_unpaid && let Err(error) = lightning.ldk().remove_payment(&id) {
            tracing::debug!(%error, "an expired invoice remains");
        }
    }
}

/// Runs a question that waits for a node.
async fn blocking<T: std::marker::Send + 'static>(
    question: impl FnOnce() -> Result<T, HubError> + std::marker::Send + 'static,
) -> Result<T, HubError> {
    let answer = tokio::task::spawn_blocking(question).await;
    answer.map_err(|_| HubError::Refused("the hub stops"))?
}

fn id(hash: sha256::Hash) -> B256 {
    hash.to_byte_array().into()
}

/// Records a payment that Lightning holds. Returns whether the hub wants it.
fn hold(book: &mut Book, hash: sha256::Hash, held: Held) -> bool {
    let hash = id(hash);
    let Some(receive) = book.receives.get(&hash) else { return false };
    let mut receive = receive.clone();
    match receive.state {
        ReceiveState::Asked => {
            receive.state = ReceiveState::Held(held);
            book.receives.insert(hash, receive);
            true
        }
        // The worker returns the first payment, and this one with it.
        ReceiveState::Returning(_) => false,
        _ => true,
    }
}

/// Records how the Lightning payment of an order has ended.
pub(crate) fn end(book: &mut Book, hash: B256, attempt: &Attempt) {
    let Some(send) = book.sends.get(&hash) else { return };
    if let Some(state) = send.ended(attempt) {
        book.sends.insert(hash, Send { state, ..send.clone() });
    }
}

/// Records a new invoice, if there are not too many.
fn ask(book: &mut Book, receive: Receive) -> bool {
    let of_account = book.receives.values().filter(|it| it.account == receive.account).count();
    let is_new = book.receives.get(&receive.hash).is_none();
    let is_allowed = is_new && book.receives.len() < MAX_OPEN && of_account < MAX_OPEN_OF_ACCOUNT;
    if is_allowed {
        book.receives.insert(receive.hash, receive);
    }
    is_allowed
}

fn is_same(known: Option<&Send>, new: &Send) -> bool {
    known.is_some_and(|known| known.terms == new.terms && known.bolt11 == new.bolt11)
}

/// Records a new order, unless there is one for the same invoice.
fn promise(book: &mut Book, send: Send) -> bool {
    let hash = send.terms.hash;
    if let Some(known) = book.sends.get(&hash) {
        return is_same(Some(known), &send);
    }
    let is_allowed = book.sends.len() < MAX_OPEN && book.receives.get(&hash).is_none();
    if is_allowed {
        book.sends.insert(hash, send);
    }
    is_allowed
}
