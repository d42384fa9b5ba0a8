//! Makes invoices, and records what happens to them.

mod claims;
mod config;
mod create;
mod health;
pub(crate) mod keys;
mod links;
mod requests;
mod restore;
mod withdrawals;

use std::{
    fmt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use redb::WriteTransaction;
use serde_json::{Map, Value};
use tokio::sync::Notify;
use warpline_money::{
    Currency, Decision, Msat, Payment, PaymentSource, PaymentState, Price, Rate, Summary, Unit,
};

use crate::{
    Clock, CreateError, InvoiceId, Lightning, LightningPayment, MarketRate, Rates, RatesError,
    Record, TransferId, http,
    ledger::{
        Now, audit, journal, once, record,
        remittances::{self, Quotes},
        settings::{self, HEIGHT, NEXT_ADDRESS, height_in, set_setting, setting},
        transfers,
        webhooks::{self, Courier},
    },
    receive::{
        bitcoin, coins,
        issued::{self, LastLooks},
        sight::Sight,
    },
    store::{Store, StoreError},
    waiting::Waiting,
};

pub use config::{NewInvoice, ShopConfig};
pub use links::Links;
pub use restore::{NextNumbers, Restored};

/// The time between two looks for expired invoices.
const TICK: Duration = Duration::from_secs(1);
/// The number of ticks after which a copy of the database counts as old.
const COPY_TICKS: u64 = 60;
/// The number of ticks between two looks for old notifications.
const PRUNE_TICKS: u64 = 3_600;
/// How long notifications are kept, in seconds.
const KEEP_S: u64 = 30 * 24 * 3_600;
/// The most invoices that expire in one transaction.
const MAX_WAKEUPS: usize = 1_000;

/// A shop. Cheap to clone.
#[derive(Clone)]
pub struct Shop {
    inner: Arc<Inner>,
}

struct Inner {
    config: ShopConfig,
    store: Store,
    clock: Clock,
    rates: Rates,
    lightning: Option<Arc<dyn Lightning>>,
    tip: AtomicU32,
    waiting: Waiting,
    new_deliveries: Arc<Notify>,
    /// Tells the cashier about changed transfers.
    transfers: Notify,
    quotes: Quotes,
    issued_looks: LastLooks,
    sight: Sight,
}

impl fmt::Debug for Shop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shop").field("config", &self.inner.config).finish_non_exhaustive()
    }
}

/// Opens the database of a shop in `directory`.
///
/// # Errors
/// Fails if the database is damaged, cannot be written, or is in use.
pub fn open_store(directory: &Path) -> Result<Store, StoreError> {
    Store::open(&directory.join(crate::store::FILE))
}

impl Shop {
    /// Opens a shop. [`run`](Self::run) then lets its invoices expire and sends its notifications.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn open(
        config: ShopConfig,
        store: Store,
        clock: Clock,
        rates: Rates,
        lightning: Option<Arc<dyn Lightning>>,
    ) -> Result<Self, StoreError> {
        let tip = store.write(|transaction| {
            record::create_tables(transaction)?;
            webhooks::create_tables(transaction)?;
            keys::create_table(transaction)?;
            bitcoin::create_tables(transaction)?;
            coins::create_table(transaction)?;
            journal::create_table(transaction)?;
            issued::create_tables(transaction)?;
            transfers::create_tables(transaction)?;
            audit::create_table(transaction)?;
            remittances::create_tables(transaction)?;
            once::create_table(transaction)?;
            height_in(transaction)
        });
        let tip = AtomicU32::new(tip.await?);
        let (waiting, new_deliveries) = (Waiting::default(), Arc::default());
        let inner = Inner {
            config,
            store,
            clock,
            rates,
            lightning,
            tip,
            waiting,
            new_deliveries,
            transfers: Notify::new(),
            quotes: Quotes::default(),
            issued_looks: LastLooks::default(),
            sight: Sight::default(),
        };
        let shop = Self { inner: Arc::new(inner) };
        shop.note_settings().await?;
        Ok(shop)
    }

    /// Lets invoices expire, and sends notifications. Returns if the disk has failed or is full.
    /// The shop must be opened again then.
    pub async fn run(&self) {
        let Inner { store, clock, config, new_deliveries, .. } = &*self.inner;
        let courier = Courier {
            store: store.clone(),
            clock: clock.clone(),
            client: http::for_strangers(config.has_private_webhooks),
            new: Arc::clone(new_deliveries),
        };
        let expire = async {
            let mut ticks = 0_u64;
            loop {
                let shop = self.clone();
                let changed = store.write(move |transaction| {
                    record::wake_up(transaction, shop.now_in(transaction)?, MAX_WAKEUPS)
                });
                match changed.await {
                    Ok(changed) if changed.len() == MAX_WAKEUPS => {
                        self.announce(&changed);
                        continue;
                    }
                    Ok(changed) => self.announce(&changed),
                    Err(error) => tracing::error!(%error, "cannot let invoices expire"),
                }
                self.inner.waiting.forget_closed();
                self.inner.quotes.forget_old(self.now().time);
                ticks += 1;
                if ticks.is_multiple_of(COPY_TICKS)
                    && let Err(error) = store.outdate_copies().await
                {
                    tracing::error!(%error, "old copies of the database will not be noticed");
                }
                if ticks.is_multiple_of(PRUNE_TICKS) {
                    let old = self.now().time.saturating_sub(KEEP_S);
                    if let Err(error) = store.write(move |it| forget(it, old)).await {
                        tracing::error!(%error, "cannot forget old notifications");
                    }
                }
                tokio::time::sleep(TICK).await;
            }
        };
        tokio::select! {
            () = expire => {}
            () = courier.run() => {}
            () = store.failed() => {}
        }
    }

    /// How the shop sells.
    pub fn config(&self) -> &ShopConfig {
        &self.inner.config
    }

    /// The height of the newest bitcoin block that the shop has seen.
    pub fn height(&self) -> u32 {
        self.inner.tip.load(Ordering::Relaxed)
    }

    /// The time in Unix seconds, and the height of the newest bitcoin block.
    pub(crate) fn now(&self) -> Now {
        Now { time: self.inner.clock.now(), tip: self.height() }
    }

    pub(crate) fn store(&self) -> &Store {
        &self.inner.store
    }

    pub(crate) fn lightning(&self) -> Option<&dyn Lightning> {
        self.inner.lightning.as_deref()
    }

    pub(crate) fn waiting(&self) -> &Waiting {
        &self.inner.waiting
    }

    /// The moment of a change. The height comes from the transaction, because another change in it
    /// may have brought a block.
    fn now_in(&self, transaction: &WriteTransaction) -> Result<Now, StoreError> {
        Ok(Now { time: self.inner.clock.now(), tip: height_in(transaction)? })
    }

    /// The price of bitcoin in a currency now.
    pub(crate) async fn rate(&self, currency: Currency) -> Result<Rate, RatesError> {
        Ok(self.market_rate(currency).await?.rate)
    }

    /// The price of bitcoin in a currency now, with its sources.
    pub(crate) async fn market_rate(&self, currency: Currency) -> Result<MarketRate, RatesError> {
        self.inner.rates.get(currency, self.now().time).await
    }

    pub(crate) fn quotes(&self) -> &Quotes {
        &self.inner.quotes
    }

    pub(crate) fn issued_looks(&self) -> &LastLooks {
        &self.inner.issued_looks
    }

    pub(crate) fn sight(&self) -> &Sight {
        &self.inner.sight
    }

    /// The number of the address that the next invoice gets.
    pub(crate) fn next_address_index(&self) -> Result<u32, StoreError> {
        Ok(settings::read(&self.store().read()?, NEXT_ADDRESS)?.unwrap_or_default())
    }

    /// Skips all addresses up to the number `index`, because the network has seen a payment to it.
    pub(crate) async fn skip_used_address(&self, index: u32) -> Result<(), StoreError> {
        let skip = self.store().write(move |transaction| {
            let next: u32 = setting(transaction, NEXT_ADDRESS)?.unwrap_or_default();
            set_setting(transaction, NEXT_ADDRESS, &next.max(index.saturating_add(1)))?;
            Ok(next <= index)
        });
        if skip.await? {
            self.sight().warn(
                "The wallet has payments to addresses that this database has not given out. The shop skips \
                 them. If this folder is an old copy, read docs/backup.md. Two shops must not share one account."
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Tells the cashier and the pages about a changed transfer.
    pub(crate) fn transfer_changed(&self, id: TransferId) {
        self.inner.waiting.notify(id.0);
        // The page of a remittance shows its transfers.
        if let Some(invoice) = self.transfer(id).ok().flatten().and_then(|it| it.invoice()) {
            self.inner.waiting.notify(invoice.0);
        }
        self.inner.transfers.notify_one();
        self.deliver_soon();
    }

    /// Waits until a transfer changes.
    pub(crate) async fn transfers_changed(&self) {
        self.inner.transfers.notified().await;
    }

    /// Tells pages and the courier about changed invoices.
    fn announce(&self, changed: &[InvoiceId]) {
        changed.iter().for_each(|&id| self.inner.waiting.notify(id.0));
        if !changed.is_empty() {
            // A paid remittance is sent on.
            self.inner.transfers.notify_one();
            self.deliver_soon();
        }
    }

    /// A price in bitcoin now, with the rate if it is in a currency.
    pub(crate) async fn in_bitcoin(
        &self,
        price: Price,
    ) -> Result<(Msat, Option<Rate>), CreateError> {
        let (amount, rate) = match price.unit() {
            Unit::Currency(currency) => {
                let rate = self.rate(currency).await?;
                (rate.to_bitcoin(price.amount()), Some(rate))
            }
            _ => (price.in_bitcoin(), None),
        };
        Ok((amount.ok_or(CreateError::TooLarge)?, rate))
    }

    /// Lets the courier look for new notifications.
    pub(crate) fn deliver_soon(&self) {
        self.inner.new_deliveries.notify_one();
    }

    /// Whether payers can pay by Lightning.
    pub fn has_lightning(&self) -> bool {
        self.inner.lightning.is_some()
    }

    /// An offer that payers can use often (BOLT 12).
    pub(crate) fn offer(&self) -> Option<String> {
        self.inner.lightning.as_ref()?.offer()
    }

    /// Returns up to `take` invoices for which `is_wanted` is true, the newest first, after the first
    /// `skip` of them.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn list(
        &self,
        skip: usize,
        take: usize,
        is_wanted: impl Fn(&Record) -> bool,
    ) -> Result<Vec<Record>, StoreError> {
        record::list(&self.inner.store.read()?, skip, take, is_wanted)
    }

    /// Returns an invoice, if it exists.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn get(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        record::get(&self.inner.store.read()?, id)
    }

    /// The state of an invoice now.
    pub fn summary(&self, record: &Record) -> Summary {
        record.summary(self.now())
    }

    /// Records a decision about an invoice. `by` is the label of the key of the request. `None` if
    /// there is no such invoice.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn decide(
        &self,
        id: InvoiceId,
        decision: Decision,
        by: String,
    ) -> Result<Option<Record>, StoreError> {
        let shop = self.clone();
        let decide = move |transaction: &WriteTransaction| {
            let now = shop.now_in(transaction)?;
            let decide = |record: &mut Record| record.invoice.decision = Some(decision);
            let decided = record::update(transaction, id, now, decide)?;
            if let Some(record) = &decided {
                audit::decided(transaction, now.time, record, decision, &by)?;
            }
            Ok(decided)
        };
        let decided = self.inner.store.write(decide).await?;
        self.announce(&[id]);
        Ok(decided)
    }

    /// Replaces what the shop's software has added to an invoice. `None` if there is no such invoice.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn set_metadata(
        &self,
        id: InvoiceId,
        metadata: Map<String, Value>,
    ) -> Result<Option<Record>, StoreError> {
        self.update(id, move |record| record.metadata = metadata).await
    }

    async fn update(
        &self,
        id: InvoiceId,
        change: impl FnOnce(&mut Record) + Send + 'static,
    ) -> Result<Option<Record>, StoreError> {
        let shop = self.clone();
        let updated = self.inner.store.write(move |transaction| {
            record::update(transaction, id, shop.now_in(transaction)?, change)
        });
        let updated = updated.await?;
        self.announce(&[id]);
        Ok(updated)
    }

    /// Records a Lightning payment. When it returns, the payment is on the disk. Reporting it again
    /// changes nothing. A payment without an invoice, for example to an offer, gets a new one.
    ///
    /// # Errors
    /// Fails if the database fails. Report the payment again then.
    pub async fn receive(&self, payment: LightningPayment) -> Result<(), StoreError> {
        let LightningPayment { payment_hash, amount, fee } = payment;
        let payment = Payment {
            source: PaymentSource::Lightning(payment_hash),
            amount,
            fee,
            received_at: self.now().time,
            state: PaymentState::Final,
        };
        let shop = self.clone();
        let record = move |transaction: &WriteTransaction| {
            let now = shop.now_in(transaction)?;
            let id = match record::by_payment_hash(transaction, payment_hash)? {
                Some(id) => id,
                None => record::insert_unexpected(transaction, payment_hash, amount, now)?,
            };
            record::update(transaction, id, now, |record| {
                record.invoice.record(payment);
            })?;
            Ok(id)
        };
        let id = self.inner.store.write(record).await?;
        self.announce(&[id]);
        Ok(())
    }

    /// Runs `change` in a transaction. `change` returns the invoices that it has changed.
    pub(crate) async fn follow_coins(
        &self,
        change: impl FnOnce(&WriteTransaction, Now) -> Result<Vec<InvoiceId>, StoreError>
        + Send
        + 'static,
    ) -> Result<(), StoreError> {
        let shop = self.clone();
        let changed = move |it: &WriteTransaction| change(it, shop.now_in(it)?);
        let changed = self.inner.store.write(changed).await?;
        self.announce(&changed);
        Ok(())
    }

    /// Runs `change` in a transaction with the bitcoin block at the height `tip`, which becomes the
    /// newest one. `change` returns the invoices that it has changed.
    pub(crate) async fn follow_bitcoin(
        &self,
        tip: u32,
        change: impl FnOnce(&WriteTransaction, Now) -> Result<Vec<InvoiceId>, StoreError>
        + Send
        + 'static,
    ) -> Result<(), StoreError> {
        let old = self.now().tip;
        let now = Now { tip, ..self.now() };
        let changed = self.inner.store.write(move |transaction| {
            let mut changed = change(transaction, now)?;
            if tip != old {
                set_setting(transaction, HEIGHT, &tip)?;
                changed.extend(record::confirm(transaction, now)?);
            }
            Ok(changed)
        });
        let changed = changed.await?;
        self.inner.tip.store(tip, Ordering::Relaxed);
        self.announce(&changed);
        Ok(())
    }
}

/// Removes notifications and request keys from before a time in Unix seconds.
fn forget(transaction: &WriteTransaction, time: u64) -> Result<(), StoreError> {
    once::prune(transaction, time)?;
    webhooks::prune(transaction, time)
}

/// The smallest amount that every wallet can send.
pub(crate) const MIN_OUTPUT: Msat = Msat::from_sat(1_000);
