//! Sends refunds and payments. It may import every layer except the web layer.
//!
//! The [policy](crate::Policy) must allow the destination of each [transfer](crate::Transfer)
//! first.
//!
//! Within this crate, only this type has a [`Wallet`]. The pages for payers have a [`Shop`], with
//! which a customer can name the destination of a refund that the merchant has made. So a mistake
//! in a page cannot spend money.

mod approval;
mod attempts;
mod coin_wallet;
mod coins;
mod following;
mod limit;
mod pulls;
mod refunds;
mod screening;

use std::{collections::HashSet, str::FromStr as _, sync::Arc, time::Duration};

use alloy_primitives::Address;
use bitcoin::hashes::sha256;
use parking_lot::Mutex;
use redb::WriteTransaction;
use serde_json::{Map, Value};
use tokio::{task::JoinSet, time::sleep};
use warpline_money::{Msat, Price, RefundError, TransferState, TransferStep, Unit};

pub use self::coin_wallet::{CoinError, CoinWallet};
pub use self::refunds::RefundOptions;
use crate::{
    Background, Balance, CashierError, KeyInfo, MarketRate, Once, Payee, Problem, Shop, Transfer,
    TransferId, TransferKind, Wallet,
    destination::{self, Destination},
    ledger::{Cause, KeyStatus, TransferOptions, balance, idempotency, journal, transfers},
    shop::{MIN_OUTPUT, quarantine},
    store::StoreError,
};

/// The interval between status queries for a pending payment.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The part of a shop that sends its [transfers](crate::Transfer): the [`Shop`] together with its
/// wallets. Cheap to clone.
#[derive(Clone)]
pub struct Cashier {
    shop: Shop,
    wallet: Option<Arc<dyn Wallet>>,
    coins: Option<CoinWallet>,
    /// The orders that this process has stored but not yet passed to the wallet. Any other order
    /// may have been sent before a crash.
    unsent_orders: Arc<Mutex<HashSet<sha256::Hash>>>,
}

/// What a payment would cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// What the receiver gets.
    pub amount: Msat,
    /// The highest fee.
    pub max_fee: Msat,
    /// The rate, if the amount was named in a currency.
    pub rate: Option<MarketRate>,
}

/// The choices for a payment, beside its receiver and its amount.
#[derive(Debug, Default)]
pub struct PaymentOptions {
    /// The highest fee; `None` for the [usual limit](fee_limit).
    pub(crate) max_fee: Option<Msat>,
    /// What the API client tells the policy.
    pub(crate) metadata: Map<String, Value>,
    /// Whether the payment waits for [`Cashier::approve`].
    pub(crate) awaits_approval: bool,
}

impl Cashier {
    /// Creates a cashier that pays with `wallet`. Without a wallet, the merchant pays all refunds
    /// by hand.
    pub fn new(shop: Shop, wallet: Option<Arc<dyn Wallet>>) -> Self {
        if let Some(wallet) = wallet.clone() {
            shop.remittances().quotes.probe.get_or_init(|| {
                Box::new(move |to, amount| {
                    let wallet = Arc::clone(&wallet);
                    Box::pin(async move {
                        let order = wallet.resolve(&to, amount).await?;
                        let fee = wallet.fee(&order).await;
                        let limit = transfers::fee_limit(order.amount);
                        if let Some(fee) = fee.filter(|fee| *fee > limit) {
                            return Err(Problem::Fee(fee));
                        }
                        if order.amount > wallet.balance().sendable {
                            tracing::warn!(amount = %order.amount, "too little money for a remittance");
                            return Err(Problem::NoFunds);
                        }
                        Ok(order)
                    })
                })
            });
        }
        Self { shop, wallet, coins: None, unsent_orders: Arc::default() }
    }

    pub(crate) const fn shop(&self) -> &Shop {
        &self.shop
    }

    /// The money in the wallet.
    pub(crate) fn balance(&self) -> Balance {
        self.wallet.as_ref().map(|wallet| wallet.balance()).unwrap_or_default()
    }

    /// Finds out what a payment would cost.
    ///
    /// # Errors
    /// Fails if the destination cannot be paid, or if there is no price of bitcoin in the currency.
    pub async fn preview(&self, to: &str, price: Option<Price>) -> Result<Preview, CashierError> {
        let (amount, rate) = self.convert(price).await?;
        let (receiver, amount) = receiver(to, amount)?;
        if let Some((amount, fee)) = self.quote_coins(to, amount).await? {
            return Ok(Preview { amount, max_fee: transfers::fee_limit(amount).max(fee), rate });
        }
        let wallet = self.wallet.as_ref().ok_or(CashierError::NoWallet)?;
        let order = wallet
            .resolve(&receiver, amount)
            .await
            .map_err(|problem| CashierError::Destination(problem.to_string()))?;
        Ok(Preview { amount: order.amount, max_fee: transfers::fee_limit(order.amount), rate })
    }

    /// A price in bitcoin now, with the rate if it is in a currency.
    async fn convert(
        &self,
        price: Option<Price>,
    ) -> Result<(Option<Msat>, Option<MarketRate>), CashierError> {
        let Some((price, Unit::Currency(currency))) = price.map(|it| (it, it.unit())) else {
            return Ok((price.and_then(Price::in_bitcoin), None));
        };
        let market = self.shop.market_rate(currency).await?;
        let amount = market.rate.to_bitcoin(price.amount()).ok_or(RefundError::NoRate)?;
        Ok((Some(amount), Some(market)))
    }

    /// The transfer that an earlier request with the same idempotency key has created.
    fn find_repeated(&self, once: Once) -> Result<Option<Transfer>, CashierError> {
        let known = self
            .shop
            .store()
            .read()?
            .open_table(idempotency::IDEMPOTENCY_KEYS)
            .map_err(StoreError::from)?;
        match idempotency::find(&known, once, self.shop.now().time)? {
            KeyStatus::New => Ok(None),
            KeyStatus::Repeated(id) => {
                self.shop.transfer(TransferId(id))?.ok_or(CashierError::Reused).map(Some)
            }
            KeyStatus::Reused => Err(CashierError::Reused),
        }
    }

    /// Pays `amount` to a Lightning invoice, an offer, an account, or an address such as
    /// `ana@example.org`. The amount can be missing if `to` names one. Returns when the payment is
    /// durable, before it has arrived.
    ///
    /// # Errors
    /// Fails if the destination cannot be paid, or if the wallet or the key `by` can send less.
    pub async fn pay(
        &self,
        to: &str,
        amount: Option<Msat>,
        PaymentOptions { max_fee, metadata, awaits_approval }: PaymentOptions,
        by: &KeyInfo,
        once: Once,
    ) -> Result<Transfer, CashierError> {
        let now = self.shop.now().time;
        // Check idempotency first: the first request may have emptied the wallet, and the
        // receiver's server may be offline.
        if let Some(first) = self.find_repeated(once)? {
            return Ok(first);
        }
        let (receiver, amount) = receiver(to, amount)?;
        let (with_coins, to) = (self.quote_coins(to, amount).await?, receiver);
        let amount = if let Some((amount, _)) = with_coins {
            amount
        } else {
            let wallet = self.wallet.as_ref().ok_or(CashierError::NoWallet)?;
            let order = wallet
                .resolve(&to, amount)
                .await
                .map_err(|problem| CashierError::Destination(problem.to_string()))?;
            let sendable = wallet.balance().sendable;
            if order.amount > sendable {
                return Err(CashierError::TooLittle { sendable });
            }
            order.amount
        };
        let rail = Some(destination::rail(&to));
        let transfer = Transfer {
            id: TransferId::random(),
            amount,
            max_fee: max_fee.unwrap_or_else(|| transfers::fee_limit(amount)),
            created_at: now,
            state: if awaits_approval {
                approval::unapproved(to)
            } else {
                TransferState::Named { to }
            },
            kind: TransferKind::Payment,
            rail,
            ordered_by: by.label.clone(),
            background: Background { metadata, ..Background::default() },
        };
        let (id, by) = (transfer.id, by.clone());
        let plan = move |transaction: &WriteTransaction| {
            if let Some(first) = find_repeated_in(transaction, Some(once), now)? {
                return Ok(first);
            }
            let rate = journal::State::of(transaction)?.recent_rate(now);
            let options = TransferOptions { awaits_approval, rate, ..TransferOptions::default() };
            insert(transaction, transfer, &options, &by, Some(once))
        };
        let planned = self.shop.store().write(plan).await?;
        self.shop.ledger().transfer_changed(id);
        planned
    }

    /// Records that the merchant has paid a refund from an external wallet, or that a payment with
    /// an unproven ("uncertain") outcome has arrived.
    ///
    /// # Errors
    /// Fails unless the refund waits for a payment by the merchant, or is uncertain.
    pub async fn paid_by_hand(
        &self,
        id: TransferId,
        by: &KeyInfo,
    ) -> Result<Transfer, CashierError> {
        let (at, cause) = (self.shop.now().time, Cause::key(&by.label));
        if let Some(paid) = self.end_uncertain(id, true, &cause).await? {
            return Ok(paid);
        }
        let paid = move |transaction: &WriteTransaction| {
            transfers::cover::allow_paid_by_hand(transaction, id)?;
            let paid =
                transfers::step_by(transaction, id, at, TransferStep::PaidByHand { at }, cause)?;
            paid.iter()
                .try_for_each(|refund| transfers::attach_payment(transaction, refund, at))?;
            Ok(paid)
        };
        self.step_result(id, self.shop.store().write(paid).await?)
    }

    /// Wakes the subscribers after a state transition. If `changed` is `None`, returns the reason
    /// why the transition was invalid.
    fn step_result(
        &self,
        id: TransferId,
        changed: Option<Transfer>,
    ) -> Result<Transfer, CashierError> {
        if let Some(transfer) = changed {
            self.shop.ledger().transfer_changed(id);
            return Ok(transfer);
        }
        let transfer =
            self.shop.transfer(id)?.ok_or(CashierError::NotFound("refund or payment"))?;
        Err(CashierError::WrongState(describe_state(&transfer.state)))
    }

    /// Pays the transfers whose destination is known, until the task is cancelled. After a restart,
    /// it finds out what has become of the payments that were under way.
    pub async fn run(&self) {
        let ((), (), ()) =
            tokio::join!(self.pay_active(), self.watch_attempts(), self.tend_coins());
    }

    /// Runs one task at a time for each transfer that is under way.
    async fn pay_active(&self) {
        let mut busy = HashSet::new();
        let mut tasks = JoinSet::new();
        loop {
            match self.shop.store().read().and_then(|read| transfers::active(&read)) {
                Ok(active) => {
                    for transfer in active.into_iter().filter(|it| busy.insert(it.id)) {
                        let cashier = self.clone();
                        tasks.spawn(async move {
                            let id = transfer.id;
                            if let Err(error) = cashier.handle(transfer).await {
                                tracing::error!(%error, transfer = %id, "a payment waits");
                                sleep(POLL_INTERVAL).await;
                            }
                            id
                        });
                    }
                }
                Err(error) => tracing::error!(%error, "cannot read the payments"),
            }
            tokio::select! {
                () = self.shop.ledger().transfers_changed() => {}
                () = sleep(POLL_INTERVAL) => {}
                Some(done) = tasks.join_next() => match done {
                    Ok(id) => _ = busy.remove(&id),
                    Err(error) => tracing::error!(%error, "a payment waits for the next start"),
                },
            }
        }
    }

    /// Removes an order from `unsent_orders` unless `transfer` is `Sending` with it. The ledger
    /// refuses a payment hash that was used before. If that hash stayed in the set, the transfer
    /// that owns it would be sent again.
    fn forget_refused(&self, new: sha256::Hash, transfer: Option<&Transfer>) {
        let is_sent = |transfer: &Transfer| match transfer.state {
            TransferState::Sending { order, .. } => order == new,
            _ => false,
        };
        if !transfer.is_some_and(is_sent) {
            self.unsent_orders.lock().remove(&new);
        }
    }

    async fn change(&self, id: TransferId, step: TransferStep) -> Result<(), StoreError> {
        let now = self.shop.now().time;
        self.shop.store().write(move |it| transfers::step(it, id, now, step)).await?;
        self.shop.ledger().transfer_changed(id);
        Ok(())
    }

    async fn refuse(&self, id: TransferId, problem: Problem) -> Result<(), StoreError> {
        let now = self.shop.now().time;
        self.shop.store().write(move |it| transfers::refuse(it, id, now, problem)).await?;
        self.shop.ledger().transfer_changed(id);
        Ok(())
    }

    /// Whether `to` is an address of the shop's bitcoin network.
    fn is_bitcoin(&self, to: &str) -> bool {
        let network = self.shop.config().network;
        bitcoin::Address::from_str(to).is_ok_and(|address| address.is_valid_for_network(network))
    }

    /// Whether `to` is a sidechain address, and the shop is configured for coins.
    fn is_account(&self, to: &str) -> bool {
        self.shop.config().coins.is_some() && to.parse::<Address>().is_ok()
    }

    /// Advances a transfer by one state. `Named` means that it has a destination, but no verdict
    /// yet.
    async fn handle(&self, transfer: Transfer) -> Result<(), StoreError> {
        if self.waits_for_earlier_attempt(&transfer).await? || self.handle_coins(&transfer).await? {
            return Ok(());
        }
        let Transfer { id, amount, .. } = transfer;
        let is_to_bank = transfer.is_to_bank();
        let now = self.shop.now().time;
        match transfer.state {
            TransferState::Named { to } if amount < MIN_OUTPUT && self.is_bitcoin(&to) => {
                self.refuse(id, Problem::TooLittle).await?;
            }
            TransferState::Named { .. } => _ = self.screen(&transfer).await?,
            TransferState::Allowed { to } if is_to_bank => {
                self.change(id, TransferStep::LeaveToMerchant { to }).await?;
            }
            TransferState::Allowed { to } => {
                let order = match &self.wallet {
                    Some(wallet) => wallet.resolve(&to, Some(amount)).await,
                    None => Err(Problem::ShopPaysOnly(vec![Payee::Address])),
                };
                let step = match order {
                    Ok(order) => {
                        // `Sending` is committed before the wallet gets the order. After a crash, the
                        // cashier then queries this order and does not resolve a second invoice.
                        let new = order.id;
                        self.unsent_orders.lock().insert(new);
                        let send = move |it: &WriteTransaction| {
                            transfers::start_sending(it, id, now, &order)
                        };
                        self.forget_refused(new, self.shop.store().write(send).await?.as_ref());
                        self.shop.ledger().transfer_changed(id);
                        return Ok(());
                    }
                    Err(_) if self.is_bitcoin(&to) || self.is_account(&to) => {
                        TransferStep::LeaveToMerchant { to }
                    }
                    Err(problem) => return self.refuse(id, problem).await,
                };
                self.change(id, step).await?;
            }
            TransferState::Sending { .. } => self.send_or_poll(transfer).await?,
            _ => {}
        }
        Ok(())
    }
}

/// Parses a destination. The amount is `wanted`, or else that of a BIP 21 URI.
fn receiver(text: &str, wanted: Option<Msat>) -> Result<(String, Option<Msat>), CashierError> {
    let refuse = |error: Problem| CashierError::Destination(error.to_string());
    let destination = Destination::read(text, true).map_err(refuse)?;
    let amount = destination.amount(wanted).map_err(refuse)?;
    Ok((destination.to, amount))
}

/// The result of an earlier request with the same idempotency key; `None` if the key is new.
fn find_repeated_in(
    transaction: &WriteTransaction,
    once: Option<Once>,
    now: u64,
) -> Result<Option<Result<Transfer, CashierError>>, StoreError> {
    let Some(once) = once else { return Ok(None) };
    Ok(
        match idempotency::find(&transaction.open_table(idempotency::IDEMPOTENCY_KEYS)?, once, now)?
        {
            KeyStatus::New => None,
            KeyStatus::Repeated(first) => {
                let first = transfers::get_in(transaction, TransferId(first))?;
                Some(first.ok_or(CashierError::Reused))
            }
            KeyStatus::Reused => Some(Err(CashierError::Reused)),
        },
    )
}

/// Stores a new transfer, if the shop may pay, and if it fits the daily limit of the API key `by`. A rejected request does
/// not use up its idempotency key.
fn insert(
    transaction: &WriteTransaction,
    transfer: Transfer,
    options: &TransferOptions,
    by: &KeyInfo,
    once: Option<Once>,
) -> Result<Result<Transfer, CashierError>, StoreError> {
    if quarantine::pays_nothing(transaction)? {
        return Ok(Err(CashierError::WrongState(quarantine::PAYS_NOTHING)));
    }
    let most = transfer.amount.plus(transfer.max_fee);
    if let Err(error) = limit::check(transaction, by, most, transfer.created_at)? {
        return Ok(Err(error));
    }
    if let Some(once) = once {
        idempotency::remember(transaction, once, transfer.id.0, idempotency::FOREVER)?;
    }
    options.put(transaction, transfer.id)?;
    options.pull.schedule_expiry(transaction, transfer.id)?;
    transfers::insert(transaction, &transfer)?;
    balance::on_transfer_changed(transaction, &transfer, transfer.created_at)?;
    Ok(Ok(transfer))
}

/// Explains a state to the merchant.
const fn describe_state(state: &TransferState) -> &'static str {
    match state {
        TransferState::Open { .. } => "the customer has not chosen a destination",
        TransferState::Held { .. } => "the payment waits for a decision",
        TransferState::Named { .. }
        | TransferState::Allowed { .. }
        | TransferState::Sending { .. } => "the money is on its way, and could still arrive",
        TransferState::ByHand { .. } => "you have to pay it from your own wallet",
        TransferState::Sent { .. } => "the money was sent",
        TransferState::Refused { .. } => "the policy has refused it",
        TransferState::Failed { .. } => "the payment has failed",
        TransferState::Returned { .. } => "the bank has returned the money",
        TransferState::Cancelled => "it was cancelled",
    }
}
