//! The merchant's own Lightning wallet, through Nostr Wallet Connect (NIP-47).

mod awaited;
mod paying;
mod reconciling;
mod relay;
mod setup;
#[cfg(test)]
mod tests;
mod watching;

use std::{
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, Instant},
};

use bitcoin::Network;
use ldk_node::lightning_invoice::{Bolt11Invoice, Bolt11InvoiceDescriptionRef};
use parking_lot::Mutex;
use serde_json::{Value, json};
use warpline_money::Msat;
use warpline_till::{
    Description, Lightning, LightningError, LightningRequest, LightningWish, Requested,
    store::{Store, StoreError},
};

pub use self::relay::WalletAddress;
use self::{
    awaited::PendingInvoice,
    reconciling::Reconciler,
    relay::{CallError, Relays},
};

/// The NIP-47 error codes for a method that the connection does not permit.
const FORBIDDEN_METHOD_CODES: [&str; 2] = ["NOT_IMPLEMENTED", "RESTRICTED"];

/// How long a refused amount is cached. Otherwise, each reload of a checkout page would ask the
/// wallet again.
const REFUSAL_CACHE_TTL: Duration = Duration::from_secs(5);

/// A wallet that receives for a shop, and pays for it if the connection allows that. Cheap to clone.
#[derive(Clone)]
pub struct ConnectedWallet(Arc<Inner>);

struct Inner {
    relays: Arc<Relays>,
    network: Network,
    store: Store,
    reconciler: Mutex<Reconciler>,
    started: Instant,
    status: Mutex<Status>,
}

#[derive(Default)]
struct Status {
    /// The error of the last [`refresh`](ConnectedWallet::refresh).
    connection_error: Option<String>,
    /// The error of the last `lookup_invoice`.
    lookup_error: Option<String>,
    /// The error of the last `make_invoice`.
    invoice_error: Option<String>,
    /// The amounts for which the wallet has just refused an invoice, with the time and the cause.
    refused_amounts: Vec<(Msat, Instant, String)>,
    /// Set if the wallet is on another network. Only a restart with other settings clears it.
    network_mismatch: Option<String>,
    /// `None` until the wallet has answered.
    can_pay: Option<bool>,
    balance: Msat,
}

impl ConnectedWallet {
    /// Needs no network. [`report_to`](Self::report_to) then finds the payments.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn open(
        address: WalletAddress,
        network: Network,
        store: Store,
    ) -> Result<Self, StoreError> {
        let reconciler = Mutex::new(Reconciler::new(watching::load(&store).await?));
        Ok(Self(Arc::new(Inner {
            relays: Arc::new(Relays::new(address)),
            network,
            store,
            reconciler,
            started: Instant::now(),
            status: Mutex::default(),
        })))
    }

    async fn call(&self, method: &'static str, params: Value) -> Result<(Value, u64), CallError> {
        let wallet = self.clone();
        let answer = run_on_detached_thread(move || wallet.0.relays.call(method, &params)).await;
        answer.unwrap_or_else(|| {
            Err(CallError::Unanswered("the request's thread has ended".to_owned()))
        })
    }

    /// Fetches the connection's permissions and the balance.
    pub async fn refresh(&self) {
        let connection_error = match self.fetch_status().await {
            // A wallet that rate-limits is still reachable.
            Err(error) if error.is(&["RATE_LIMITED"]) => return,
            other => other.err().map(|it| it.to_string()),
        };
        let mut status = self.0.status.lock();
        if let (None, Some(cause)) = (&status.connection_error, &connection_error) {
            tracing::error!("cannot use the Lightning wallet: {cause}");
        }
        status.connection_error = connection_error;
    }

    async fn fetch_status(&self) -> Result<(), CallError> {
        let optional = async |method| match self.call(method, json!({})).await {
            Err(error) if error.is(&FORBIDDEN_METHOD_CODES) => Ok(Value::Null),
            answer => answer.map(|(result, _)| result),
        };
        let methods =
            serde_json::from_value::<Vec<String>>(optional("get_info").await?["methods"].clone());
        let methods = methods.unwrap_or_else(|_| self.0.relays.announced.lock().clone());
        let supports = |method: &str| methods.is_empty() || methods.iter().any(|it| it == method);
        if !supports("make_invoice") || !supports("lookup_invoice") {
            return Err(CallError::Unsent(
                "let the connection create invoices and look them up".to_owned(),
            ));
        }
        self.0.reconciler.lock().lacks_list = !supports("list_transactions");
        let balance = if supports("get_balance") {
            optional("get_balance").await?["balance"].as_u64()
        } else {
            None
        };
        let mut status = self.0.status.lock();
        (status.can_pay, status.balance) =
            (Some(supports("pay_invoice") && balance.is_some()), Msat::new(balance.unwrap_or(0)));
        Ok(())
    }

    async fn invoice(&self, invoice_params: LightningWish) -> Result<LightningRequest, String> {
        let mut params =
            json!({"amount": invoice_params.amount.get(), "expiry": invoice_params.valid_for_s});
        match &invoice_params.description {
            // BOLT 11 has room for 639 bytes.
            Description::Text(text) => {
                params["description"] = text[..text.floor_char_boundary(639)].into()
            }
            Description::Hash(hash) => params["description_hash"] = json!(hash),
        }
        let asked_at = crate::chain::now();
        self.0.status.lock().refused_amounts.retain(|(_, at, _)| at.elapsed() < REFUSAL_CACHE_TTL);
        if let Some((.., cause)) =
            self.0.status.lock().refused_amounts.iter().find(|it| it.0 == invoice_params.amount)
        {
            return Err(cause.clone());
        }
        let created = self.call("make_invoice", params).await;
        if let Err(error @ CallError::Refused { .. }) = &created {
            self.0.status.lock().refused_amounts.push((
                invoice_params.amount,
                Instant::now(),
                error.to_string(),
            ));
        }
        let (created, _) = created.map_err(|it| it.to_string())?;
        let invoice: Bolt11Invoice = created["invoice"]
            .as_str()
            .unwrap_or_default()
            .parse()
            .map_err(|it| format!("the wallet's invoice is unreadable ({it})"))?;
        let has_hash = |hash| matches!(invoice.description(), Bolt11InvoiceDescriptionRef::Hash(it) if it.0 == hash);
        if invoice.currency() != self.0.network.into() {
            let cause = format!(
                "the wallet is on the network {}, and the shop on {}",
                invoice.network(),
                self.0.network
            );
            return Err(self.0.status.lock().network_mismatch.insert(cause).clone());
        } else if invoice.amount_milli_satoshis() != Some(invoice_params.amount.get()) {
            return Err(format!("the wallet's invoice is not for {}", invoice_params.amount));
        } else if matches!(invoice_params.description, Description::Hash(hash) if !has_hash(hash)) {
            return Err(
                "the wallet ignores `description_hash`, which a Lightning address needs".to_owned()
            );
        }
        self.watch(&invoice, asked_at + u64::from(invoice_params.valid_for_s))
            .await
            .map_err(|it| it.to_string())?;
        Ok(LightningRequest {
            bolt11: invoice.to_string(),
            payment_hash: *invoice.payment_hash(),
            amount: invoice_params.amount,
        })
    }
}

/// Runs blocking `work`. A task of `spawn_blocking` would keep a stopped shop alive while its relay hangs.
async fn run_on_detached_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || sender.send(work()).is_ok()).ok()?;
    result.await.ok()
}

impl Lightning for ConnectedWallet {
    fn request(&self, invoice_params: LightningWish) -> Requested {
        let wallet = self.clone();
        Box::pin(async move {
            if let Some(problem) = wallet.problem() {
                return Err(LightningError(problem));
            } else if invoice_params.is_public
                && wallet.0.reconciler.lock().invoices.values().filter(|it| it.is_open()).count()
                    >= watching::MAX_ANONYMOUS_INVOICES
            {
                return Err(LightningError("too many invoices are open".to_owned()));
            }
            let (is_public, created) =
                (invoice_params.is_public, wallet.invoice(invoice_params).await);
            // An anonymous client can request an impossible amount, which must not raise a warning.
            if !is_public || created.is_ok() {
                wallet.0.status.lock().invoice_error = created.as_ref().err().cloned();
            }
            created.map_err(LightningError)
        })
    }

    fn offer(&self) -> Option<String> {
        None
    }

    fn receivable(&self) -> RangeInclusive<Msat> {
        Msat::from_sat(1)..=if self.problem().is_some() { Msat::ZERO } else { Msat::MAX_MONEY }
    }

    fn problem(&self) -> Option<String> {
        let status = self.0.status.lock();
        status
            .connection_error
            .as_ref()
            .or(status.network_mismatch.as_ref())
            .map(|it| format!("The shop cannot use your Lightning wallet: {it}"))
    }

    fn warnings(&self) -> Vec<String> {
        let probe_warning = self.0.reconciler.lock().has_failed_probe().then(|| {
            "you must check each invoice that its list of payments lacks. Use another wallet"
                .to_owned()
        });
        let status = self.0.status.lock();
        let all = [
            ("has made no invoice for the last sale", &status.invoice_error),
            ("does not tell whether an invoice is paid", &status.lookup_error),
            ("calls unpaid invoices paid", &probe_warning),
        ];
        all.into_iter()
            .filter(|_| status.connection_error.is_none() && status.network_mismatch.is_none())
            .filter_map(|(what, cause)| {
                Some(format!("Your Lightning wallet {what}: {}", cause.as_ref()?))
            })
            .collect()
    }

    fn only_receives(&self) -> bool {
        self.0.status.lock().can_pay == Some(false)
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn expires_at(&self, request: &LightningRequest) -> Option<u64> {
        // Use the shop's clock. If the wallet's is behind, the checkout would take each new invoice
        // for expired, and request another.
        self.0
            .reconciler
            .lock()
            .invoices
            .get(&request.payment_hash)
            .map(PendingInvoice::local_expiry)
    }
}
