//! Pays the shop's [orders](warpline_till::Order): to Lightning invoices through the [hub](crate::Hub), and directly to
//! accounts on the chain.
//!
//! The shop stores the transaction or the swap before it sends anything. So a restart cannot pay an
//! order twice.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, Bytes, U256};
use bitcoin::hashes::{Hash as _, sha256};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::sleep};
use warpline_coin::{
    ChainNode, ChainNodeError, Fate,
    outbox::{Call, Depth, Intent, Outbox, OutboxError},
};
use warpline_lightning::{ldk_node::lightning_invoice::Bolt11Invoice, resolve};
use warpline_money::Msat;
use warpline_primitives::Key;
use warpline_till::{
    Attempt, Balance, Later, Order, Outcome, Problem, Shop, Wallet,
    intents::cause,
    store::{Store, StoreError},
};

use super::{
    HubClient, HubClientError, Inner,
    plans::{Plan, Plans},
    routes::ORDERS,
};
use crate::{
    api,
    send::LOCK_S,
    swap::{self, Lock, Terms, in_msat, in_wei},
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const BALANCE_REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// The time after which the shop repeats a step of a swap that has had no effect.
const RESEND_INTERVAL: Duration = Duration::from_secs(10);

/// The orders of a shop.
pub(super) struct Orders {
    plans: Arc<Plans>,
    /// Follows the direct payments.
    outbox: Outbox,
    balance: Mutex<Balance>,
}

impl Orders {
    pub(super) fn open(node: ChainNode, key: Key, store: Store) -> Result<Self, StoreError> {
        let plans = Arc::new(Plans::open(store)?);
        let outbox = Outbox::new(node, key, Arc::clone(&plans) as _);
        Ok(Self { plans, outbox, balance: Mutex::default() })
    }
}

impl HubClient {
    /// Reports the outcomes of outgoing payments to `shop`, until the task is cancelled.
    pub(super) async fn follow_orders(&self, shop: &Shop) {
        let (mut sent_at, mut refreshed_at) = (Instant::now(), None::<Instant>);
        loop {
            if refreshed_at.is_none_or(|it| it.elapsed() >= BALANCE_REFRESH_INTERVAL) {
                refreshed_at = Some(Instant::now());
                self.refresh().await;
            }
            let open: Vec<_> = self.inner.orders.plans.open.lock().keys().copied().collect();
            let should_resend = !open.is_empty() && sent_at.elapsed() >= RESEND_INTERVAL;
            if should_resend {
                sent_at = Instant::now();
            }
            for id in open {
                let client = self.clone();
                let attempt = spawn_blocking(move || client.poll_order(id, should_resend)).await;
                match attempt {
                    Ok(Ok(Attempt::Ended(outcome))) => {
                        if let Err(error) = shop.finish(id, outcome).await {
                            tracing::error!(%error, order = %id, "cannot record a payment");
                            continue;
                        }
                        self.inner.orders.plans.open.lock().remove(&id);
                    }
                    Ok(Ok(_)) => {}
                    Ok(Err(error)) => tracing::warn!(%error, order = %id, "a payment waits"),
                    Err(panic) => tracing::error!(%panic, order = %id, "a payment waits"),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Updates the cached balance.
    pub async fn refresh(&self) {
        let client = self.clone();
        let poll = move || {
            let funds = client.inner.node.funds(client.inner.key.address)?;
            let total = in_msat(funds);
            let fee = client.info().map_or(Msat::ZERO, |info| info.fee(total));
            // Some coins stay for gas.
            let gas = in_msat(swap::claim_cost(&client.inner.node)?).plus(Msat::new(1));
            let sendable = total.minus(fee).minus(gas);
            *client.inner.orders.balance.lock() = Balance { total, sendable };
            Ok::<_, ChainNodeError>(())
        };
        if let Ok(Err(error)) = spawn_blocking(poll).await {
            tracing::debug!(%error, "the shop's coins are unknown");
        }
    }

    /// What it costs to send coins to an account now.
    fn gas_fee(&self, to: Address) -> Result<Msat, ChainNodeError> {
        let node = &self.inner.node;
        Ok(in_msat(node.gas_price()? * U256::from(node.payment_gas(to)?)))
    }

    /// Starts to pay an order. The shop has sent nothing for it before.
    fn start(&self, order: &Order, max_fee: Msat) -> Result<Attempt, HubClientError> {
        let Inner { node, key, calls, orders, .. } = &*self.inner;
        let failed = |sentence: String| Ok(Attempt::failed(Problem::Uncoded(sentence)));
        if let Ok(to) = order.request.parse::<Address>() {
            if warpline_coin::issued::tag(to).is_some() {
                return failed(format!("{to} is a sub-address, which takes only issued money."));
            }
            let fee = self.gas_fee(to)?;
            if fee > max_fee {
                return failed(format!("The chain asks for a fee of {fee}."));
            }
            let persist = |intent: Intent| {
                // A node that lags could name a used nonce, and one receipt would end two orders.
                if orders.plans.contains(&intent.signed)? {
                    return Err(HubClientError::Refused("an equal payment goes first".to_owned()));
                }
                Ok(orders.plans.set(order.id, Some(Plan::Payment(intent)))?)
            };
            let sent =
                orders.outbox.send(Call::new(to, in_wei(order.amount), Bytes::new()), persist);
            return match sent {
                Err(HubClientError::Chain(ChainNodeError::Refused {
                    method: "eth_estimateGas",
                    message,
                    ..
                })) => failed(message),
                sent => sent.map(|_| Attempt::Pending),
            };
        }
        let info = self.info()?;
        let fee = info.fee(order.amount);
        if fee > max_fee {
            return failed(format!("The hub asks for a fee of {fee}."));
        }
        let time = node.newest()?.timestamp.to::<u64>();
        let terms = Terms {
            hash: order.id.to_byte_array().into(),
            payer: key.address,
            claimant: info.account,
            amount: in_wei(order.amount.plus(fee)),
            tip: U256::ZERO,
            deadline: U256::from(time.saturating_add(LOCK_S)),
        };
        let swap_request = api::Order { bolt11: order.request.clone(), terms };
        match self.post::<()>(ORDERS, &swap_request) {
            Err(HubClientError::Refused(problem)) => return failed(problem),
            answer => answer?,
        }
        orders.plans.set(order.id, Some(Plan::Hub(swap_request.clone())))?;
        match calls.ensure(swap_request.terms.lock_call(), None) {
            // Nothing was sent.
            Err(OutboxError::Node(ChainNodeError::Refused {
                method: "eth_estimateGas",
                message,
                ..
            })) => {
                orders.plans.set(order.id, None)?;
                failed(message)
            }
            sent => sent.map(|_| Attempt::Pending).map_err(cause),
        }
    }

    /// Checks the status of an order. With `should_resend`, a swap repeats a step that has had no effect.
    fn poll_order(&self, id: sha256::Hash, should_resend: bool) -> Result<Attempt, HubClientError> {
        let Orders { plans, outbox, .. } = &self.inner.orders;
        if let Some(Plan::Hub(swap_request)) = plans.plan(id)? {
            return self.poll_swap(&swap_request, should_resend);
        }
        let failed = |sentence: &str| Attempt::failed(Problem::Uncoded(sentence.to_owned()));
        let fate = outbox.wait(id.to_byte_array().into(), Depth::Settled, Duration::ZERO);
        Ok(match fate.map_err(cause::<HubClientError>)? {
            Fate::Included(receipt) if receipt.has_succeeded() => {
                let fee = in_msat(receipt.fee());
                Attempt::Ended(Outcome::PaidOnChain {
                    fee,
                    transaction: receipt.transaction_hash.0,
                })
            }
            Fate::Included(_) => failed("The account refuses coins."),
            Fate::Replaced => failed("The payment was not sent. Try again."),
            Fate::Pending | Fate::Refused(_) => Attempt::Pending,
        })
    }

    fn poll_swap(
        &self,
        swap_request: &api::Order,
        should_resend: bool,
    ) -> Result<Attempt, HubClientError> {
        let Inner { node, key, calls, .. } = &*self.inner;
        let terms = &swap_request.terms;
        let block = node.newest()?;
        let has_timed_out = block.timestamp.to::<u64>() >= terms.deadline_s();
        let failed = || {
            let sentence = "The payment did not reach the wallet. Try again with a new invoice.";
            Attempt::failed(Problem::Uncoded(sentence.to_owned()))
        };
        let lock = swap::states(node, vec![terms.id()], block.hash)?.pop();
        Ok(match lock.unwrap_or(Lock::Unknown) {
            Lock::Claimed(preimage) => {
                let invoice = swap_request.bolt11.parse::<Bolt11Invoice>().ok();
                let amount = invoice.and_then(|it| it.amount_milli_satoshis()).unwrap_or_default();
                let fee = terms.value().minus(Msat::new(amount));
                Attempt::Ended(Outcome::Paid { fee, preimage })
            }
            Lock::Refunded => failed(),
            Lock::Unknown if has_timed_out => failed(),
            Lock::Locked if has_timed_out && should_resend => {
                calls
                    .ensure(terms.refund_call(node, key)?, None)
                    .map_err(cause::<HubClientError>)?;
                Attempt::Pending
            }
            Lock::Unknown if should_resend => {
                let (lock, answer) = (terms.lock_call(), self.post::<()>(ORDERS, swap_request));
                match answer {
                    Ok(()) => calls.ensure(lock, None).map(drop),
                    // The hub would not pay, and the coins would stay locked until the deadline.
                    Err(HubClientError::Refused(_)) => calls.pending().and_then(|pending| {
                        let mut locks = pending.iter().filter(|(_, it)| *it == lock);
                        locks.try_for_each(|(id, _)| calls.cancel(*id))
                    }),
                    Err(_) => Ok(()),
                }
                .map_err(cause::<HubClientError>)?;
                answer?;
                Attempt::Pending
            }
            _ => Attempt::Pending,
        })
    }
}

impl Wallet for HubClient {
    fn balance(&self) -> Balance {
        *self.inner.orders.balance.lock()
    }

    fn resolve<'a>(
        &'a self,
        to: &'a str,
        amount: Option<Msat>,
    ) -> Later<'a, Result<Order, Problem>> {
        Box::pin(async move {
            if to.trim().parse::<Address>().is_ok() {
                let id = sha256::Hash::from_byte_array(rand::random());
                let amount = amount.ok_or(Problem::NoAmount)?;
                return Ok(Order { id, request: to.trim().to_owned(), amount });
            }
            let order = resolve(to, amount, self.inner.network, None).await?;
            match order.request.parse::<Bolt11Invoice>() {
                Ok(_) => Ok(order),
                Err(_) => {
                    let sentence = "The shop's hub cannot pay offers. Use a Lightning invoice.";
                    Err(Problem::Uncoded(sentence.to_owned()))
                }
            }
        })
    }

    fn fee<'a>(&'a self, order: &'a Order) -> Later<'a, Option<Msat>> {
        Box::pin(async move {
            let to = order.request.parse::<Address>().ok()?;
            let client = self.clone();
            spawn_blocking(move || client.gas_fee(to)).await.ok()?.ok()
        })
    }

    fn pay<'a>(&'a self, order: &'a Order, max_fee: Msat, _is_new: bool) -> Later<'a, Attempt> {
        let (client, order) = (self.clone(), order.clone());
        Box::pin(async move {
            let id = order.id;
            let pay = move || match client.inner.orders.plans.plan(order.id)? {
                Some(_) => client.poll_order(order.id, false),
                // The plan is stored before anything is sent, so nothing was sent.
                None => client.start(&order, max_fee),
            };
            let attempt = spawn_blocking(pay).await;
            match attempt {
                Ok(Ok(ended @ Attempt::Ended(_))) => return ended,
                Ok(Ok(_)) => {}
                Ok(Err(error)) => tracing::warn!(%error, order = %id, "a payment waits"),
                Err(panic) => tracing::error!(%panic, order = %id, "a payment waits"),
            }
            self.inner.orders.plans.open.lock().insert(id, max_fee);
            Attempt::Pending
        })
    }
}
