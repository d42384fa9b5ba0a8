//! Starts a node, and reports its payments to the [shop](warpline_till::Shop).

use std::{
    collections::{HashMap, HashSet},
    ops::RangeInclusive,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use bitcoin::hashes::{Hash as _, sha256};
use ldk_node::{Event, Node, payment::PaymentKind};
use parking_lot::Mutex;
use warpline_money::Msat;
use warpline_till::{
    Lightning, LightningError, LightningPayment, LightningRequest, LightningWish, Outcome,
    Requested, Shop,
    store::{Store, StoreError},
};

use crate::{
    capacity, closes,
    hold::HeldPayment,
    invoices::{self, MIN_JIT_PAYMENT},
    options::NodeOptions,
    reserve::UNRESERVED_LIMIT,
    start::{self, StartError},
    upkeep::NodeServices,
    wallet,
};

/// The time between two attempts to record a payment.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// For this time after a start, an invoice waits for the peers of the channels.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(8);

/// A running Lightning node. Cheap to clone.
#[derive(Clone)]
pub struct LightningNode {
    node: Arc<Node>,
    pub(crate) services: Arc<NodeServices>,
    /// The outgoing payments that this process has started.
    pub(crate) started: Arc<Mutex<HashSet<sha256::Hash>>>,
    /// The outgoing payments whose result is unknown, with the time of their first lookup.
    pub(crate) unresolved_since: Arc<Mutex<HashMap<sha256::Hash, Instant>>>,
}

/// A payment event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// The node has received a payment.
    Received(LightningPayment),
    /// A payment to an invoice of [`hold`](LightningNode::hold) waits for a decision.
    Held(HeldPayment),
    /// An outgoing payment has succeeded or failed.
    Ended {
        /// The id of the outgoing payment.
        order: sha256::Hash,
        /// How it has ended.
        outcome: Outcome,
    },
}

impl LightningNode {
    /// Starts a node that keeps its data in `store`, and waits some seconds for the newest block. Call it on a thread
    /// that may block, within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the options are wrong, or if no source of blocks works. After a
    /// [temporary](StartError::is_temporary) failure, the caller can try again.
    pub fn start(options: &NodeOptions, store: &Store) -> Result<Self, StartError> {
        start::start(options, store, None).map(Self::new)
    }

    pub(crate) fn new((node, services): (Arc<Node>, Arc<NodeServices>)) -> Self {
        Self { node, services, started: Arc::default(), unresolved_since: Arc::default() }
    }

    /// The largest payment that the channels can receive, in parts and with all peers online. `None` if
    /// the node has no open channel.
    pub fn max_receivable(&self) -> Option<Msat> {
        capacity::max_receivable(&self.node.list_channels())
    }

    /// How other nodes find this one: `KEY@ADDRESS:PORT`. `None` if they cannot connect.
    pub fn address(&self) -> Option<String> {
        let listen = self.node.listening_addresses()?.into_iter().next()?;
        Some(format!("{}@{listen}", self.node.node_id()))
    }

    /// Waits until all channels can be used. After a start, this takes a moment.
    pub async fn reconnected(&self) {
        while self.node.list_channels().iter().any(|channel| !channel.is_usable) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// LDK's node, for everything that a shop does not need.
    pub fn ldk(&self) -> &Arc<Node> {
        &self.node
    }

    /// Reports payments to `shop`, until the task is cancelled.
    pub async fn report_to(&self, shop: Shop) {
        loop {
            let recorded = match self.next_news().await {
                News::Received(payment) => shop.receive(payment).await,
                News::Ended { order, outcome } => shop.finish(order, outcome).await,
                // A shop makes no hold invoices.
                News::Held(_) => Ok(()),
            };
            self.handled(&recorded).await;
        }
    }

    /// Waits for the next payment event. It is redelivered, also after a restart, until
    /// [`handled`](Self::handled) is called with a success.
    pub async fn next_news(&self) -> News {
        loop {
            let event = self.node.next_event_async().await;
            match self.payment_event(&event) {
                Some(payment_event) => return payment_event,
                None => self.handled(&Ok(())).await,
            }
        }
    }

    /// Acknowledges the last event if the caller has stored it. Otherwise, this sleeps briefly, and
    /// [`next_news`](Self::next_news) redelivers the event.
    pub async fn handled(&self, recorded: &Result<(), StoreError>) {
        if let Err(error) = recorded {
            tracing::error!(%error, "cannot record a Lightning payment: trying again");
            tokio::time::sleep(RETRY_INTERVAL).await;
        } else if let Err(error) = self.node.event_handled() {
            tracing::error!(%error, "Lightning events will be repeated");
        }
    }

    fn payment_event(&self, event: &Event) -> Option<News> {
        let (id, hash, outcome) = match event {
            Event::PaymentReceived { payment_id, payment_hash, amount_msat, .. } => {
                let details = payment_id.and_then(|id| self.node.payment(&id));
                let fee = match details.map(|details| details.kind) {
                    Some(PaymentKind::Bolt11Jit { counterparty_skimmed_fee_msat, .. }) => {
                        Msat::new(counterparty_skimmed_fee_msat.unwrap_or_default())
                    }
                    _ => Msat::ZERO,
                };
                let payment_hash = sha256::Hash::from_byte_array(payment_hash.0);
                self.services.invoices.paid(payment_hash);
                let amount = Msat::new(*amount_msat).plus(fee);
                return Some(News::Received(LightningPayment { payment_hash, amount, fee }));
            }
            Event::PaymentClaimable {
                payment_hash, claimable_amount_msat, claim_deadline, ..
            } => {
                return Some(News::Held(HeldPayment {
                    payment_hash: sha256::Hash::from_byte_array(payment_hash.0),
                    amount: Msat::new(*claimable_amount_msat),
                    until: claim_deadline.unwrap_or_default(),
                }));
            }
            Event::PaymentSuccessful {
                payment_id,
                payment_hash,
                payment_preimage,
                fee_paid_msat,
            } => {
                let preimage = payment_preimage.map(|preimage| preimage.0).unwrap_or_default();
                let fee = Msat::new(fee_paid_msat.unwrap_or_default());
                (payment_id, Some(*payment_hash), Outcome::Paid { fee, preimage })
            }
            Event::PaymentFailed { payment_id, payment_hash, reason } => {
                (payment_id, *payment_hash, Outcome::Failed { problem: wallet::problem(*reason) })
            }
            event => {
                if matches!(event, Event::ChannelClosed { .. }) {
                    closes::record_close(&self.services.ldk_store, &self.node);
                }
                log_event(event);
                return None;
            }
        };
        let order = id.and_then(|id| self.order(id, hash))?;
        if outcome.is_failure()
            && !self.has_started(order)
            && closes::htlc_may_resolve_on_chain(&self.services.ldk_store, &self.node, hash)
        {
            tracing::warn!(%order, "a payment from before the last start may have failed");
            return None;
        }
        Some(News::Ended { order, outcome })
    }

    fn invoice(&self, invoice_params: LightningWish) -> Result<LightningRequest, LightningError> {
        let NodeServices { chain, invoices, started_at, .. } = &*self.services;
        // Without this wait, the node would buy a JIT channel although a reconnecting channel has
        // enough liquidity.
        let reconnects =
            || self.node.list_channels().iter().any(|it| it.is_channel_ready && !it.is_usable);
        while started_at.elapsed() < RECONNECT_TIMEOUT
            && reconnects()
            && !invoices.has_inbound_capacity(&self.node, invoice_params.amount)
        {
            thread::sleep(Duration::from_millis(20));
        }
        match chain.problem() {
            Some(problem) => Err(LightningError(problem)),
            None => invoices.make(&self.node, invoice_params),
        }
    }
}

/// Tells the operator about channels, because they contain money.
fn log_event(event: &Event) {
    match event {
        Event::ChannelPending { channel_id, counterparty_node_id: peer, .. } => {
            tracing::info!(channel = %channel_id, %peer, "a Lightning channel waits for the network");
        }
        Event::ChannelReady { channel_id, .. } => {
            tracing::info!(channel = %channel_id, "a Lightning channel is ready");
        }
        Event::ChannelClosed { channel_id, reason, .. } => {
            let reason = reason.as_ref().map(ToString::to_string);
            tracing::warn!(channel = %channel_id, ?reason, "a Lightning channel is closed");
        }
        event => tracing::debug!(?event, "Lightning"),
    }
}

/// Stops a node when it is dropped. Without a stop, LDK closes channels at the next start, because
/// it has not written their newest state.
pub struct StopOnDrop(pub LightningNode);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.services.chain.stop();
        if let Err(error) = self.0.node.stop() {
            tracing::warn!(%error, "the Lightning node was not stopped");
        }
    }
}

impl Lightning for LightningNode {
    fn request(&self, invoice_params: LightningWish) -> Requested {
        let node = self.clone();
        Box::pin(async move {
            // LDK blocks on the disk, and on the LSP.
            let invoice = move || node.invoice(invoice_params);
            let invoice = tokio::task::spawn_blocking(invoice).await;
            invoice.map_err(|panic| LightningError(panic.to_string()))?
        })
    }

    fn offer(&self) -> Option<String> {
        let channels = self.node.list_channels();
        let can_receive = channels.iter().any(|it| it.is_usable && it.inbound_capacity_msat > 0);
        let is_offered = can_receive && self.problem().is_none();
        let payments = is_offered.then(|| self.node.bolt12_payment())?;
        let alias = self.node.node_alias().map(|alias| alias.to_string()).unwrap_or_default();
        payments.receive_variable_amount(&alias, None).ok().map(|offer| offer.to_string())
    }

    fn problem(&self) -> Option<String> {
        self.services.chain.problem().or_else(|| self.services.isolation_problem())
    }

    fn warnings(&self) -> Vec<String> {
        self.services.warnings(&self.node)
    }

    fn receivable(&self) -> RangeInclusive<Msat> {
        let (invoices, minimum) = (&self.services.invoices, Msat::new(1));
        let range = match invoices.lsp {
            _ if self.problem().is_some() => minimum..=Msat::ZERO,
            Some(_)
                if invoices.has_inbound_capacity(&self.node, MIN_JIT_PAYMENT.minus(minimum)) =>
            {
                minimum..=Msat::MAX_MONEY
            }
            Some(_) => MIN_JIT_PAYMENT..=Msat::MAX_MONEY,
            None => minimum..=self.max_receivable().unwrap_or_default(),
        };
        let is_cut = *range.end() > UNRESERVED_LIMIT && invoices.is_limited(&self.node);
        if is_cut { *range.start()..=UNRESERVED_LIMIT } else { range }
    }

    fn expires_at(&self, request: &LightningRequest) -> Option<u64> {
        request.bolt11.parse().ok().map(|invoice| invoices::expires_at(&invoice))
    }
}

#[cfg(test)]
mod tests {
    use bitcoin::Network;
    use warpline_regtest::Regtest;
    use warpline_till::{Description, open_store};

    use super::*;
    use crate::{ChainSource, Login, clock::now};

    #[tokio::test(flavor = "multi_thread")]
    async fn unpaid_invoices_leave_the_list_when_nobody_can_pay_them() {
        const DAY_S: u32 = 24 * 3_600;
        warpline_harness::set_deadline();
        let (bitcoin, directory) =
            (Regtest::simulate().await.unwrap(), tempfile::tempdir().unwrap());
        let (host, port) = ("127.0.0.1".to_owned(), bitcoin.address().port());
        let login = Login::Password(String::new(), String::new());
        let sources = vec![ChainSource::BitcoinCore { host, port, login }];
        let options = NodeOptions::new(Network::Regtest, directory.path().into(), [9; 64], sources);
        let node = StopOnDrop(
            LightningNode::start(&options, &open_store(directory.path()).unwrap()).unwrap(),
        );
        let LightningNode { node: ldk, services, .. } = &node.0;
        let description = || Description::Text("tea".to_owned());
        let invoice_params = |valid_for_s| LightningWish {
            amount: Msat::from_sat(5),
            description: description(),
            valid_for_s,
            is_public: false,
        };
        for valid_for_s in [900, 2 * DAY_S] {
            services.invoices.make(ldk, invoice_params(valid_for_s)).unwrap();
        }
        // An invoice from before the last start, and one for a held payment.
        ldk.bolt11_payment()
            .receive(5_000, &invoices::ldk_description(description()).unwrap(), 900)
            .unwrap();
        node.0.hold(sha256::Hash::hash(b"held"), invoice_params(900), 144).unwrap();
        for (days, left) in [(0, 4), (1, 3), (3, 2), (32, 1)] {
            services.remove_expired_invoices(ldk, now() + u64::from(days * DAY_S));
            assert_eq!(ldk.list_payments().len(), left, "after {days} days");
        }
    }
}
