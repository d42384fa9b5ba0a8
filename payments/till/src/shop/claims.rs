//! Records the results of outgoing payments, and customers' [claims of refunds](crate::ledger::transfers::pulls).

use bitcoin::{Address, address::NetworkUnchecked, hashes::sha256};
use redb::WriteTransaction;
use serde_json::{Map, Value};
use tokio::task::spawn_blocking;
use warpline_money::{Msat, Rail, TransferState, TransferStep};

use super::MIN_OUTPUT;
use crate::{
    Background, InvoiceId, Outcome, Payee, Problem, RefundKey, Shop, Transfer, TransferId,
    destination::{self, Destination, Payable, UNREADABLE},
    ledger::{
        PullTerms, TransferOptions, record,
        transfers::{self, pulls},
    },
    options::Method,
    receive::coins,
    store::StoreError,
};

/// The maximum number of destinations that a receiver can name for a refund. Each of them adds to
/// the audit log, which keeps everything.
const MAX_ATTEMPTS: u32 = 50;
const DAY_S: u64 = 24 * 3_600;

impl Shop {
    /// Returns a refund or a payment, if it exists.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn transfer(&self, id: TransferId) -> Result<Option<Transfer>, StoreError> {
        self.ledger().transfer(id)
    }

    /// Returns the refund whose page a key opens.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn refund(&self, key: RefundKey) -> Result<Option<Transfer>, StoreError> {
        self.ledger().refund(key)
    }

    /// The terms of a refund. Other transfers have the default.
    pub(crate) fn pull(&self, id: TransferId) -> Result<PullTerms, StoreError> {
        Ok(TransferOptions::read(&self.store().read()?, id)?.pull)
    }

    /// Ends the refunds that were not claimed in their time.
    pub(super) async fn expire_refunds(&self) -> Result<(), StoreError> {
        let now = self.now().time;
        if pulls::is_due(&self.store().read()?, now)? {
            let ended = self.store().write(move |it| pulls::expire(it, now)).await?;
            ended.into_iter().for_each(|id| self.ledger().transfer_changed(id));
        }
        Ok(())
    }

    /// Returns the transfers of an invoice's money.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn transfers_of(&self, invoice: InvoiceId) -> Result<Vec<Transfer>, StoreError> {
        self.ledger().transfers_of(invoice)
    }

    /// Returns what the wallet has to send for refunds, payments and remittances that have not ended.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn promised(&self) -> Result<Msat, StoreError> {
        let waits = |it: &Transfer| {
            let has_ended =
                matches!(it.state, TransferState::Sent { .. } | TransferState::ByHand { .. });
            it.state.is_promised() && !has_ended && !it.kind.is_withdrawal()
        };
        Ok(self
            .ledger()
            .unfinished_transfers()?
            .into_iter()
            .filter(waits)
            .map(|it| it.amount)
            .sum())
    }

    /// Records the result of an outgoing payment durably. It is idempotent.
    ///
    /// # Errors
    /// Fails if the database fails. The caller must then report the result again.
    pub async fn finish(&self, order: sha256::Hash, outcome: Outcome) -> Result<(), StoreError> {
        self.ledger().finish(order, outcome, false).await
    }

    pub(crate) fn pays_by_lightning(&self) -> bool {
        self.lightning().is_some_and(|it| !it.only_receives())
    }

    /// Records where the customer wants a refund, and what else the customer has written. The cashier
    /// pays it, if necessary after an approval. Returns `false` if the refund was taken already, or if it cannot go to `to`.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn take_refund(
        &self,
        key: RefundKey,
        to: &str,
        receiver: Map<String, Value>,
    ) -> Result<bool, StoreError> {
        let Some(Transfer { id, state, .. }) = self.refund(key)? else { return Ok(false) };
        if !matches!(state, TransferState::Open { .. }) {
            return Ok(false);
        }
        // The owner would pay the shop, and the customer would read that the money was sent.
        let is_own = self.owns(destination::destination(to, false)).await?;
        let (text, has_lightning, now) = (to.to_owned(), self.pays_by_lightning(), self.now().time);
        let payable = Payable {
            network: self.config().network,
            // A shop that receives nothing by Lightning can still have a sending wallet. The
            // cashier sets `probe` if it has one.
            has_lightning: has_lightning
                || !self.has_lightning() && self.inner.quotes.probe.get().is_some(),
            has_accounts: self.config().coins.is_some(),
        };
        let named = move |transaction: &WriteTransaction| {
            pulls::close(transaction, id, now)?;
            let Some(transfer) = transfers::get_in(transaction, id)? else { return Ok(false) };
            let options = TransferOptions::of(transaction, id)?;
            let chosen = choose(&text, has_lightning, payable, &options).and_then(|to| {
                let is_to_shop = is_own && destination::rail(&to) != Rail::Lightning;
                if is_to_shop { Err(Problem::OwnAddress) } else { Ok(to) }
            });
            let (to, problem) = match chosen.and_then(|to| check(to, &transfer, &options.pull, now))
            {
                Ok(to) => (to, None),
                Err(problem) => (UNREADABLE.to_owned(), Some(problem)),
            };
            let length = to.len() + Value::from(receiver.clone()).to_string().len();
            let is_open = matches!(transfer.state, TransferState::Open { .. });
            if !is_open || to.is_empty() || length > destination::MAX_LENGTH {
                return Ok(false);
            }
            let attempts = transfer.background.attempts + 1;
            let background = Background { receiver, attempts, ..transfer.background };
            let rail = if problem.is_none() { Some(destination::rail(&to)) } else { transfer.rail };
            let transfer = Transfer { rail, background, ..transfer };
            transfers::put(transaction, &transfer)?;
            if attempts > MAX_ATTEMPTS {
                transfers::step(transaction, id, now, TransferStep::Cancel { at: now })?;
                return Ok(false);
            }
            if options.pull.needs_approval && problem.is_none() {
                return pulls::hold_claim(transaction, transfer, to, now).map(|()| true);
            }
            let is_named =
                transfers::step(transaction, id, now, TransferStep::Name { to })?.is_some();
            let Some(problem) = problem else { return Ok(is_named) };
            // The refund is open again, and its page shows the reason.
            transfers::refuse(transaction, id, now, problem)?;
            Ok(false)
        };
        let is_named = self.store().write(named).await?;
        self.ledger().transfer_changed(id);
        Ok(is_named)
    }

    /// Whether `to` is the address or the account of an invoice, or an account in which the shop keeps money.
    async fn owns(&self, to: String) -> Result<bool, StoreError> {
        if let Ok(address) = to.parse::<Address<NetworkUnchecked>>() {
            let script = address.assume_checked().script_pubkey();
            let scripts = self.store().read()?.open_table(record::SCRIPTS)?;
            return Ok(record::by_script(&scripts, &script)?.is_some());
        }
        let Ok(account) = to.parse::<alloy_primitives::Address>() else { return Ok(false) };
        let config = self.config();
        let is_first = config.coins.as_ref().is_some_and(|it| it.account(0).address == account);
        if is_first || config.issued.iter().any(|it| it.receiver == account) {
            return Ok(true);
        }
        let store = self.store().clone();
        let search = spawn_blocking(move || coins::is_invoice_account(&store, account));
        search.await.expect("reading a table does not panic")
    }
}

/// Refuses a destination whose payment would fail later, after the merchant's approval. The
/// customer is still on the page, and can name another one.
fn check(to: String, refund: &Transfer, pull: &PullTerms, now: u64) -> Result<String, Problem> {
    let min_expiry = now.saturating_add(u64::from(pull.min_valid_days) * DAY_S);
    if pull.min_valid_days > 0 && destination::expires_at(&to).is_some_and(|end| end < min_expiry) {
        return Err(Problem::ExpiresSoon);
    }
    if let Some(asked) =
        destination::amount_of(&to).filter(|it| pull.needs_approval && *it != refund.amount)
    {
        return Err(Problem::InvoiceOtherAmount { asked, wanted: refund.amount });
    }
    let is_address = to.parse::<Address<NetworkUnchecked>>().is_ok();
    if pull.needs_approval && is_address && refund.amount < MIN_OUTPUT {
        return Err(Problem::TooLittle);
    }
    Ok(to)
}

/// Parses and validates the customer's destination. It ignores the amount of a BIP 21 URI, because
/// the refund's amount is fixed.
fn choose(
    text: &str,
    has_lightning: bool,
    payable: Payable,
    options: &TransferOptions,
) -> Result<String, Problem> {
    let by_lightning = has_lightning && options.allows(Method::Lightning);
    let destination = Destination::read(text, by_lightning)?;
    if !destination.to.is_empty() {
        payable.check(&destination.to)?;
    }
    if options.allows(destination.method()) {
        return Ok(destination.to);
    }
    let payees = options.methods.iter().map(|method| match method {
        Method::Bitcoin => Payee::Address,
        Method::Lightning => Payee::Wallet,
        Method::Coins | Method::Issued(_) | Method::Confidential(_) => Payee::Account,
    });
    Err(Problem::RefundGoesOnly(payees.collect()))
}
