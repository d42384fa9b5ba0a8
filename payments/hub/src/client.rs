//! The shop's side of the swaps: Lightning payments that arrive as coins of the chain.
//!
//! The [hub](crate::Hub) announces each [lock](crate::Lock) in a [`Promise`].
//!
//! The shop reveals a preimage only for an HTLC that its own node of the chain has seen. It stores
//! the claim first, so it completes the payment after a crash.

mod claims;
mod orders;
mod plans;
mod routes;

use std::{sync::Arc, time::Duration};

use alloy_primitives::B256;
use bitcoin::{
    Network,
    hashes::{Hash as _, HashEngine as _, Hmac, HmacEngine, sha256},
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{task::spawn_blocking, time::sleep};
use warpline_coin::{ChainNode, ChainNodeError, outbox::Calls};
use warpline_http::{Client, Failure, Request, Route, RouteFailures, Settings, shown};
use warpline_lightning::ldk_node::lightning_invoice::Bolt11Invoice;
use warpline_money::{Account, Msat};
use warpline_primitives::Key;
use warpline_till::{
    Clock, Description, Lightning, LightningError, LightningRequest, LightningWish, Requested,
    Shop, http, intents,
    store::{Store, StoreError},
};

pub use self::claims::{Claim, ClaimStep};
use self::{
    claims::Claims,
    orders::Orders,
    routes::{INFO, INVOICES, LOCKS, ORDERS},
};
use crate::{
    api::{Bolt11, Info, Promise, Wish},
    swap,
};

/// The highest accepted proportional fee is the amount divided by this.
const MAX_FEE_DIVISOR: u64 = 50;
/// The highest accepted fee for gas.
const MAX_BASE_FEE: Msat = Msat::from_sat(100);
/// The delay before the next long poll, if the hub has returned only known locks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const OUTBOX_INTERVAL: Duration = Duration::from_millis(500);

/// Why a hub cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HubClientError {
    /// The hub does not answer as expected.
    #[error("the hub at {url} does not answer: {failure}")]
    Connection {
        /// The URL of the hub, without its secrets.
        url: String,
        /// The reason.
        failure: Failure,
    },
    /// The answer has an unexpected form.
    #[error("there is no hub at {0}, or it has another version")]
    Format(String),
    /// The hub refuses.
    #[error("the hub refuses: {0}")]
    Refused(String),
    /// The hub is on another chain.
    #[error("the hub is on the chain {hub}, and the shop on {shop}")]
    OtherChain {
        /// The id of the hub's chain.
        hub: u64,
        /// The id of the chain according to the shop's node.
        shop: u64,
    },
    /// The hub wants too much for its service.
    #[error("the hub asks for a fee of {fee}")]
    Fee {
        /// The fee.
        fee: Msat,
    },
    /// The hub's invoice is for something else.
    #[error("the hub has sent a wrong Lightning invoice")]
    WrongInvoice,
    /// The chain's node does not answer as expected.
    #[error(transparent)]
    Chain(#[from] ChainNodeError),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A connection to a hub, with the shop's account on the chain. Cheap to clone.
#[derive(Clone)]
pub struct HubClient {
    inner: Arc<Inner>,
}

struct Inner {
    url: String,
    client: Client,
    network: Network,
    node: ChainNode,
    key: Key,
    /// The HMAC key from which all preimages are derived.
    secret: [u8; 32],
    info: Mutex<Option<Info>>,
    /// The error of the last poll.
    failure: Mutex<Option<String>>,
    failures: RouteFailures,
    /// The locks, claims and refunds that are not final.
    calls: Calls,
    claims: Claims,
    orders: Orders,
}

impl HubClient {
    /// A client of the hub at `url` for the account of `key`. It keeps open payments in `store`, which is the
    /// shop's.
    ///
    /// `node` should not belong to the hub. Otherwise the hub could show it coins that do not exist.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn new(
        url: &str,
        network: Network,
        node: ChainNode,
        key: Key,
        store: Store,
    ) -> Result<Self, HubClientError> {
        let mut engine = HmacEngine::<sha256::Hash>::new(key.secret().as_slice());
        engine.input(b"preimages");
        let secret = Hmac::from_engine(engine).to_byte_array();
        let calls = intents::calls(&store, Clock::system(), (node.clone(), key), Some("swaps"))
            .taking_over(swap::is_swap);
        let inner = Inner {
            url: url.trim_end_matches('/').to_owned(),
            client: Client::new(Settings { retries: 3, ..http::settings(true) }),
            network,
            claims: Claims::open(node.clone(), key, calls.clone(), store.clone())?,
            orders: Orders::open(node.clone(), key, store)?,
            calls,
            node,
            key,
            secret,
            info: Mutex::default(),
            failure: Mutex::default(),
            failures: RouteFailures::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Takes the payments that arrive, and reports them to `shop`, until the task is cancelled.
    pub async fn report_to(&self, shop: Shop) {
        let poll_locks = async {
            let mut was_failing = false;
            loop {
                let client = self.clone();
                let polled = spawn_blocking(move || client.poll_locks()).await;
                let failure = polled.as_ref().ok().and_then(|it| it.as_ref().err());
                *self.inner.failure.lock() = failure.map(ToString::to_string);
                let is_failing = failure.is_some();
                let delay = match polled {
                    Ok(Ok(true)) => Duration::ZERO,
                    Ok(Ok(false)) => POLL_INTERVAL,
                    Ok(Err(error)) => {
                        if !was_failing {
                            tracing::error!(%error, "Lightning payments wait");
                        }
                        RETRY_INTERVAL
                    }
                    Err(_) => return,
                };
                was_failing = is_failing;
                sleep(delay).await;
            }
        };
        tokio::select! {
            () = poll_locks => {}
            () = self.inner.claims.run(&shop) => {}
            () = self.follow_orders(&shop) => {}
            () = self.tend_outbox() => {}
            () = self.keep_trying(INFO) => {}
            () = self.keep_trying(INVOICES) => {}
            () = self.keep_trying(ORDERS) => {}
        }
    }

    async fn tend_outbox(&self) {
        loop {
            let calls = self.inner.calls.clone();
            // The outbox reports a failure that lasts as a concern.
            if let Ok(Err(error)) = spawn_blocking(move || calls.poll()).await {
                tracing::debug!(%error, "transactions wait");
            }
            sleep(OUTBOX_INTERVAL).await;
        }
    }

    /// Long-polls the hub for locks. Returns whether to poll again at once: after a new lock, or
    /// after a timeout.
    fn poll_locks(&self) -> Result<bool, HubClientError> {
        let Inner { key, claims, .. } = &*self.inner;
        let promises: Vec<Promise> = self.get(LOCKS, &format!("/v1/receive/{}", key.address))?;
        let mut polls_again = promises.is_empty();
        for promise in promises {
            let preimage = self.preimage(promise.share, promise.salt);
            let Promise { terms, amount, share, .. } = promise;
            // The preimage commits to the net amount, so the hub cannot pay less than was agreed.
            let is_ours = terms.hash == hash(preimage) && terms.claimant == key.address;
            if is_ours && terms.value() >= share {
                polls_again |= claims.add(Claim { terms, preimage, fee: amount.minus(share) });
            }
        }
        Ok(polls_again)
    }

    /// Derives the preimage of a payment. The seed phrase and the salt, which the hub stores,
    /// suffice to recover it.
    fn preimage(&self, share: Msat, salt: B256) -> B256 {
        let mut engine = HmacEngine::<sha256::Hash>::new(&self.inner.secret);
        engine.input(&share.get().to_be_bytes());
        engine.input(salt.as_slice());
        Hmac::from_engine(engine).to_byte_array().into()
    }

    /// The hub's terms.
    pub(crate) fn info(&self) -> Result<Info, HubClientError> {
        let known = *self.inner.info.lock();
        if let Some(info) = known {
            return Ok(info);
        }
        let info: Info = self.get(INFO, INFO.name)?;
        let shop = self.inner.node.chain_id()?;
        if info.chain_id != shop {
            return Err(HubClientError::OtherChain { hub: info.chain_id, shop });
        }
        *self.inner.info.lock() = Some(info);
        Ok(info)
    }

    fn invoice(&self, params: LightningWish) -> Result<LightningRequest, HubClientError> {
        let LightningWish { amount, description, valid_for_s, .. } = params;
        let info = self.info()?;
        let can_claim = swap::can_claim(&self.inner.node, self.inner.key.address)?;
        let first_fee = if can_claim { Msat::ZERO } else { info.first_fee };
        let fee = info.fee(amount).plus(first_fee);
        let max_fee = MAX_BASE_FEE.plus(Msat::new(amount.get() / MAX_FEE_DIVISOR));
        if fee > max_fee || fee >= amount {
            // The cached fees may be those of a spike that is over.
            *self.inner.info.lock() = None;
            return Err(HubClientError::Fee { fee });
        }
        let (share, salt) = (amount.minus(fee), B256::new(rand::random()));
        let hash = hash(self.preimage(share, salt));
        let (text, text_hash) = match description {
            Description::Text(text) => (text, None),
            Description::Hash(hash) => (String::new(), Some(B256::new(hash.to_byte_array()))),
        };
        let account = self.inner.key.address;
        let params = Wish { hash, account, amount, share, salt, text, text_hash, valid_for_s };
        let Bolt11 { bolt11 } = self.post(INVOICES, &params)?;
        let invoice: Bolt11Invoice = bolt11.parse().map_err(|_| HubClientError::WrongInvoice)?;
        let payment_hash = *invoice.payment_hash();
        let matches_request = payment_hash.to_byte_array() == hash.0
            && invoice.amount_milli_satoshis() == Some(amount.get())
            && invoice.network() == self.inner.network;
        match matches_request {
            true => Ok(LightningRequest { bolt11, payment_hash, amount }),
            false => Err(HubClientError::WrongInvoice),
        }
    }

    fn get<T: DeserializeOwned>(&self, route: Route, path: &str) -> Result<T, HubClientError> {
        self.send_request(route, &Request::get(&self.inner.url).path(path))
    }

    fn post<T: DeserializeOwned>(
        &self,
        route: Route,
        body: &impl Serialize,
    ) -> Result<T, HubClientError> {
        let format = |_| HubClientError::Format(shown(&self.inner.url));
        let body = serde_json::to_vec(body).map_err(format)?;
        let answer =
            self.send_request(route, &Request::post(&self.inner.url, body).path(route.name));
        if answer.is_err() {
            // The hub's fees may have changed, so drop the cached ones.
            *self.inner.info.lock() = None;
        }
        answer
    }
}

fn hash(preimage: B256) -> B256 {
    sha256::Hash::hash(preimage.as_slice()).to_byte_array().into()
}

impl Lightning for HubClient {
    fn request(&self, params: LightningWish) -> Requested {
        let client = self.clone();
        Box::pin(async move {
            let invoice = spawn_blocking(move || client.invoice(params)).await;
            let invoice = invoice.map_err(|panic| LightningError(panic.to_string()))?;
            invoice.map_err(|error| LightningError(error.to_string()))
        })
    }

    fn account(&self) -> Account {
        Account::Coins
    }

    fn offer(&self) -> Option<String> {
        // A reusable BOLT 12 offer is impossible, because the hub needs a new payment hash from the shop before each
        // payment.
        None
    }

    fn problem(&self) -> Option<String> {
        let failure = self.inner.failure.lock().clone()?;
        Some(format!("The shop takes no Lightning payments, because {failure}."))
    }

    fn warnings(&self) -> Vec<String> {
        self.inner.claims.warning().into_iter().chain(self.route_warnings()).collect()
    }

    fn expires_at(&self, request: &LightningRequest) -> Option<u64> {
        Some(request.bolt11.parse::<Bolt11Invoice>().ok()?.expires_at()?.as_secs())
    }
}
