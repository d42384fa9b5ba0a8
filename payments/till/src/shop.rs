//! Makes invoices, and records what happens to them.
//!
//! [`Shop`] owns the ledger and the settings, and lends them to the books and the payment methods.
//! It imports neither the [cashier](crate::Cashier) nor the web layer.

mod alerts;
pub(crate) mod attention;
mod bookkeeping;
mod claims;
pub(crate) mod concerns;
mod config;
mod create;
pub(crate) mod decisions;
mod health;
pub(crate) mod keys;
pub(crate) mod links;
pub(crate) mod order;
pub(crate) mod payment_links;
mod paywall;
pub(crate) mod preferences;
pub(crate) mod quarantine;
mod receiving;
mod refusals;
mod requests;
mod restore;
pub(crate) mod rights;
pub(crate) mod sales;
pub(crate) mod search;
mod top_ups;
pub(crate) mod users;
mod watchers;
mod withdrawals;

use std::{collections::BTreeMap, fmt, path::Path, sync::Arc, time::Duration};

use parking_lot::Mutex;
use redb::WriteTransaction;
use serde_json::{Map, Value};
use warpline_money::{Currency, Msat, Price, Rate, Summary, Unit};

use self::preferences::Preferences;
use crate::{
    AuditError, Clock, CreateError, InvoiceId, Lightning, MarketRate, Rates, RatesError, Record,
    Seal, http,
    ledger::{
        Ledger, Now, audit, idempotency, index, journal, record, remittances, responses,
        settings::height_in, transfers, uncertain, webhooks,
    },
    receive::{bitcoin, coins, issued, watcher_status::WatcherStatus},
    sponsor::Sponsor,
    store::{Store, StoreError},
};

pub use config::{NewInvoice, ShopConfig};
pub use links::Links;
pub use restore::{NextNumbers, Restored};
pub use top_ups::AmountRefusal;
pub use watchers::{follow_issued, watch_coins, watch_node};

/// The interval between checks for expired invoices.
const TICK: Duration = Duration::from_secs(1);
/// The ticks between two calls of [`Store::outdate_copies`], which advances the rollback counter.
const COPY_TICKS: u64 = 60;
/// The ticks between two calls of [`prune_old_records`].
const PRUNE_TICKS: u64 = 3_600;
/// How long ended webhook deliveries, idempotency keys and the owner's decisions about unproven
/// ("uncertain") payments are kept.
const RETENTION_S: u64 = 30 * 24 * 3_600;
// Pruning an idempotency key within its lifetime would let a retry create a second invoice.
const _: () = assert!(RETENTION_S >= idempotency::KEY_TTL_S);
/// The maximum number of invoices that expire in one transaction.
const MAX_WAKEUPS: usize = 1_000;

/// A merchant's payment server: it makes invoices, watches for their payments, and sends transfers. Cheap to clone.
#[derive(Clone)]
pub struct Shop {
    inner: Arc<Inner>,
}

struct Inner {
    config: ShopConfig,
    ledger: Ledger,
    rates: Rates,
    lightning: Option<Arc<dyn Lightning>>,
    quotes: remittances::Quotes,
    issued_polls: issued::LastPolls,
    watcher_status: WatcherStatus,
    /// The currencies in which the shop sells, with the failure of the last request for their rate.
    markets: Mutex<BTreeMap<&'static str, Option<RatesError>>>,
    /// The journal's newest rate, with its Unix time.
    noted_rate: Mutex<Option<(u64, Rate)>>,
    refusals: refusals::Refusals,
    invoice_ids: Mutex<crate::id::RisingIds>,
    paywalls: Mutex<Vec<std::sync::Weak<dyn crate::AttachedPayments>>>,
    preferences: Mutex<Arc<Preferences>>,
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
        let opened = store.write(|transaction| {
            record::create_tables(transaction)?;
            webhooks::create_tables(transaction)?;
            transaction.open_table(keys::KEYS)?;
            bitcoin::create_tables(transaction)?;
            transaction.open_table(coins::WATCHED)?;
            transaction.open_table(journal::LINES)?;
            issued::create_tables(transaction)?;
            transfers::create_tables(transaction)?;
            audit::create_table(transaction)?;
            remittances::create_tables(transaction)?;
            transaction.open_table(idempotency::IDEMPOTENCY_KEYS)?;
            transaction.open_table(uncertain::UNCERTAIN)?;
            responses::create_tables(transaction)?;
            transaction.open_table(payment_links::LINKS)?;
            Ok((height_in(transaction)?, Preferences::stored(transaction)?))
        });
        let (tip, preferences) = opened.await?;
        index::complete(&store).await?;
        let preferences = Mutex::new(Arc::new(preferences));
        let inner = Inner {
            config,
            ledger: Ledger::new(store, clock, tip),
            rates,
            lightning,
            quotes: remittances::Quotes::default(),
            issued_polls: issued::LastPolls::default(),
            watcher_status: WatcherStatus::default(),
            markets: Mutex::default(),
            noted_rate: Mutex::default(),
            refusals: Mutex::default(),
            invoice_ids: Mutex::default(),
            paywalls: Mutex::default(),
            preferences,
        };
        let shop = Self { inner: Arc::new(inner) };
        shop.open_journal().await?;
        shop.watch_skipped_addresses().await?;
        shop.audit_settings_change().await?;
        Ok(shop)
    }

    /// Lets invoices expire, and sends notifications. Returns if the disk has failed or is full.
    /// The shop must be opened again then.
    ///
    /// A web shop reads an invoice when it gets a notification, so serve the [API](crate::api) for as long.
    pub async fn run(&self) {
        tokio::select! {
            () = self.run_without_webhooks() => {}
            () = self.send_webhooks(std::future::pending()) => {}
        }
    }

    /// Sends notifications until `stop` completes, and then waits briefly for the open requests.
    pub async fn send_webhooks(&self, stop: impl Future<Output = ()>) {
        let client = http::untrusted_url_client(self.config().has_private_webhooks);
        webhooks::Dispatcher::new(self.ledger(), client).run(stop).await;
    }

    /// Does [`run`](Self::run), but the notifications stay in the outbox.
    pub async fn run_without_webhooks(&self) {
        let Inner { config, ledger, quotes, .. } = &*self.inner;
        let store = &ledger.store;
        let expire = async {
            let has_wallet = self.lightning().is_some_and(Lightning::is_remote);
            let watchers = create::watchers(
                config.coins.is_some(),
                has_wallet,
                config.issued.iter().map(|it| it.token),
            );
            if let Err(error) = ledger.retain_watchers(&watchers).await {
                tracing::error!(%error, "invoices wait for a removed payment method");
            }
            let mut ticks = 0_u64;
            loop {
                match ledger.write(|it, now| record::expire_due(it, now, MAX_WAKEUPS)).await {
                    Ok(changed) if changed.len() == MAX_WAKEUPS => {
                        ledger.invoices_changed(&changed);
                        continue;
                    }
                    Ok(changed) => ledger.invoices_changed(&changed),
                    Err(error) => tracing::error!(%error, "cannot let invoices expire"),
                }
                if let Err(error) = self.expire_refunds().await {
                    tracing::error!(%error, "cannot let refunds expire");
                }
                ledger.waiting.prune_unused();
                quotes.prune_expired(self.now().time);
                ticks += 1;
                if ticks.is_multiple_of(COPY_TICKS)
                    && let Err(error) = store.outdate_copies().await
                {
                    tracing::error!(%error, "old copies of the database will not be noticed");
                }
                if ticks.is_multiple_of(COPY_TICKS)
                    && let Err(error) = ledger.write(|it, now| responses::prune(it, now.time)).await
                {
                    tracing::error!(%error, "cannot forget old answers of the paywall");
                }
                if ticks.is_multiple_of(PRUNE_TICKS) {
                    let old = self.now().time.saturating_sub(RETENTION_S);
                    if let Err(error) = store.write(move |it| prune_old_records(it, old)).await {
                        tracing::error!(%error, "cannot forget old notifications");
                    }
                }
                tokio::time::sleep(TICK).await;
            }
        };
        tokio::select! {
            () = expire => {}
            () = self.retry_rates() => {}
            () = self.keep_valuing() => {}
            () = store.failed() => {}
        }
    }

    /// The settings of a shop.
    pub fn config(&self) -> &ShopConfig {
        &self.inner.config
    }

    /// The bitcoin tip height that the shop has seen.
    pub fn height(&self) -> u32 {
        self.ledger().height()
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.inner.ledger
    }

    pub(crate) fn now(&self) -> Now {
        self.ledger().now()
    }

    pub(crate) fn store(&self) -> &Store {
        &self.ledger().store
    }

    /// The account that pays the fees of payers, if the shop has a budget for them.
    pub fn sponsor(&self) -> Option<&Sponsor> {
        self.config().sponsor.as_ref()
    }

    pub(crate) fn lightning(&self) -> Option<&dyn Lightning> {
        self.inner.lightning.as_deref()
    }

    /// The price of bitcoin in a currency now, with its sources.
    pub(crate) async fn market_rate(&self, currency: Currency) -> Result<MarketRate, RatesError> {
        let rate = self.inner.rates.get(currency, self.now().time).await;
        let mut markets = self.inner.markets.lock();
        // Track only currencies that the shop uses, so that a request for an unsupported one is no
        // outage.
        if rate.is_ok()
            || self.config().currency == Unit::Currency(currency)
            || markets.contains_key(currency.code())
        {
            markets.insert(currency.code(), rate.as_ref().err().copied());
        }
        drop(markets);
        rate.inspect(|it| self.note_rate(it.rate))
    }

    pub(crate) fn issued(&self) -> issued::Issued<'_> {
        let Inner { config, ledger, rates, issued_polls: polls, .. } = &*self.inner;
        issued::Issued {
            ledger,
            rates,
            accepted: &config.issued,
            polls,
            view_keys: &config.view_keys,
        }
    }

    pub(crate) fn remittances(&self) -> remittances::Remittances<'_> {
        let Inner { config, ledger, rates, quotes, .. } = &*self.inner;
        remittances::Remittances { ledger, rates, quotes, config: config.remittances.as_ref() }
    }

    /// A price in bitcoin now, with the rate if it is in a currency.
    pub(crate) async fn in_bitcoin(
        &self,
        price: Price,
    ) -> Result<(Msat, Option<Rate>), CreateError> {
        let (amount, rate) = match price.unit() {
            Unit::Currency(currency) => {
                let rate = self.market_rate(currency).await?.rate;
                (rate.to_bitcoin(price.amount()), Some(rate))
            }
            _ => (price.in_bitcoin(), None),
        };
        Ok((amount.ok_or(CreateError::TooLarge)?, rate))
    }

    /// Whether payers can pay by Lightning.
    pub fn has_lightning(&self) -> bool {
        self.inner.lightning.is_some()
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
        record::list(&self.store().read()?, skip, take, is_wanted)
    }

    /// Returns an invoice, if it exists.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn get(&self, id: InvoiceId) -> Result<Option<Record>, StoreError> {
        self.ledger().get(id)
    }

    /// The state of an invoice now.
    pub fn summary(&self, record: &Record) -> Summary {
        record.summary(self.now())
    }

    /// Replaces what the API client has added to an invoice. `None` if there is no such invoice.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn set_metadata(
        &self,
        id: InvoiceId,
        metadata: Map<String, Value>,
    ) -> Result<Option<Record>, StoreError> {
        self.ledger().update(id, move |record| record.metadata = metadata).await
    }

    /// Sends notifications of these types to `url`; of all types if the list is empty. Returns the
    /// key that signs them.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn notify(&self, url: &str, types: &[&str]) -> Result<String, StoreError> {
        let types: Vec<_> = types.iter().map(|&it| it.to_owned()).collect();
        let webhook = webhooks::Webhook {
            types: (!types.is_empty()).then_some(types),
            ..webhooks::Webhook::new(url.to_owned())
        };
        let secret = webhook.secret.clone();
        self.store().write(move |it| webhooks::save(it, &webhook)).await?;
        Ok(secret)
    }

    /// The seal of the audit log: its length, and the head of its hash chain.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn seal(&self) -> Result<Seal, StoreError> {
        audit::seal(&self.store().read()?)
    }

    /// Checks the whole audit log, and compares it with seals that were `noted` earlier. Returns its
    /// seal now.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn check_audit_log(&self, noted: &[Seal]) -> Result<Result<Seal, AuditError>, StoreError> {
        self.ledger().check_audit_log(noted)
    }
}

/// Removes webhook deliveries, idempotency keys and decided uncertain payments from before a Unix
/// time.
fn prune_old_records(transaction: &WriteTransaction, time: u64) -> Result<(), StoreError> {
    idempotency::prune(transaction, time)?;
    uncertain::prune(transaction, time)?;
    webhooks::prune(transaction, time)
}

/// The smallest on-chain amount. It is above the dust limit, so that every wallet can send it.
pub(crate) const MIN_OUTPUT: Msat = Msat::from_sat(1_000);
