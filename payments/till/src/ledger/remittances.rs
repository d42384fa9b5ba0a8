//! Money that customers send to others through the shop.
//!
//! A remittance is an invoice with a receiver:
//!
//! ```text
//!  quote ──▶ invoice ── paid in time ──▶ transfer to the receiver ──▶ arrived
//!               │                                │
//!               └── too late or too little ──▶ refund ◀── it cannot be sent
//! ```
//!
//! [`follow`] decides about the next step, in the transaction that changes the invoice or a transfer.
//! So a crash can neither repeat a step nor lose one.

pub(crate) mod bank;
mod quotes;

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use serde_json::Map;
use warpline_money::{
    Decision, Margin, Msat, Price, RefundWish, Split, Status, TransferState, TransferStep,
    internal::Invoice,
};

pub(crate) use self::quotes::Quotes;
pub use self::{
    bank::{BankPayout, Partner},
    quotes::{BankReceiver, Fee, Quote, QuoteError, Receiver},
};
use super::{Ledger, Now, record, transfers};
use crate::{
    Background, InvoiceId, QuoteId, Rates, Record, RefundKey, Transfer, TransferId, TransferKind,
    store::StoreError,
};

/// The invoices by the key of the customer's page. A quote is taken if it is here.
const TAKEN: TableDefinition<'_, u128, u128> = TableDefinition::new("remittances");

/// The smallest refund.
const MIN_REFUND: Msat = Msat::from_sat(1);

/// How a shop sends money on.
#[derive(Clone, Debug, PartialEq)]
pub struct RemittanceConfig {
    /// What the shop keeps.
    pub margin: Margin,
    /// The partners that pay to bank accounts, one for each currency.
    pub partners: Vec<Partner>,
}

/// What happens to the money of an invoice.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Remittance {
    /// Opens the customer's page.
    pub key: QuoteId,
    /// The receiver, as people read it.
    pub to: String,
    /// The payout to a bank account, if a partner makes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bank: Option<BankPayout>,
    /// The parts of what the customer pays.
    pub split: Split,
}

impl Remittance {
    /// What the receiver gets.
    pub fn arrives(&self) -> Price {
        self.bank.as_ref().map_or_else(|| self.split.sent.into(), |payout| payout.amount)
    }
}

/// Decides what the shop does with the money of an invoice that has changed, and orders it.
pub(crate) fn follow(
    transaction: &WriteTransaction,
    record: &Record,
    now: Now,
) -> Result<(), StoreError> {
    transfers::cover::hold_uncovered(transaction, record, now)?;
    let Some(remittance) = &record.remittance else { return Ok(()) };
    // A merchant can mark an invoice as settled, but that moves no money.
    let decision = record.invoice.decision.filter(|it| *it == Decision::Invalid);
    let invoice = Invoice { decision, ..record.whole_invoice() };
    let status = invoice.summary(record.time_at(now.time), now.tip).status;
    if matches!(status, Status::New | Status::Processing) {
        return Ok(());
    }
    let known = transfers::of(transaction, record.id)?;
    let received: Msat = invoice.final_payments(now.tip).map(|it| it.amount).sum();
    let order = |amount, state, kind: TransferKind, receiver| {
        let transfer = Transfer {
            id: TransferId::random(),
            amount,
            max_fee: transfers::fee_limit(amount),
            created_at: now.time,
            state,
            purpose: kind.stored(),
            ordered_by: "remittances".to_owned(),
            background: Background { receiver, ..Background::default() },
        };
        transfers::insert(transaction, &transfer)?;
        Ok::<_, StoreError>(transfer.id)
    };
    if status == Status::Settled && known.is_empty() {
        let Remittance { to, split, bank, .. } = remittance;
        // No wallet could take back a part of a satoshi.
        let excess = received.minus(split.paid());
        let share = split.paid().plus(if excess < MIN_REFUND { excess } else { Msat::ZERO });
        let is_bank = bank.is_some();
        let kind = TransferKind::Remittance { invoice: record.id, share, is_bank };
        let receiver = bank.as_ref().map(BankPayout::receiver).unwrap_or_default();
        let id = order(split.sent, TransferState::Named { to: to.clone() }, kind, receiver)?;
        if let Some(payout) = bank {
            bank::add(transaction, id, payout)?;
        }
    }
    // A Lightning node can report a failure first, and then the success.
    let has_arrived = known.iter().any(|it| {
        matches!(
            (it.kind(), &it.state),
            (TransferKind::Remittance { .. }, TransferState::Sent { .. })
        )
    });
    let returned = transfers::returned(transaction, record.id)?;
    if has_arrived && returned > received {
        for refund in known.iter().filter(|it| matches!(it.state, TransferState::Open { .. })) {
            // A merchant's `Cancel` would hold for ever, but a bank can still return the money.
            let problem = "The money has arrived after all.".to_owned();
            let withdraw = TransferStep::Withdraw { problem };
            transfers::step(transaction, refund.id, now.time, withdraw)?;
        }
        return Ok(());
    }
    // Everything else comes back, unless the merchant has cancelled that.
    let cancelled = known.iter().filter(|it| it.state == TransferState::Cancelled);
    let cancelled = cancelled.filter_map(|it| match it.kind() {
        TransferKind::Refund { share, .. } => Some(share),
        _ => None,
    });
    let returned = returned.plus(cancelled.sum());
    if let Ok(rest) = invoice.refund(RefundWish::AsPaid, returned, now.tip, None, None) {
        let (key, share) = (RefundKey::random(), rest.share);
        let kind = TransferKind::Refund { invoice: record.id, share, key };
        order(rest.amount, TransferState::OPEN, kind, Map::new())?;
    }
    Ok(())
}

/// Records that a customer has taken a quote. Returns `false` if that has happened before.
pub(crate) fn take(
    transaction: &WriteTransaction,
    key: QuoteId,
    invoice: InvoiceId,
) -> Result<bool, StoreError> {
    let mut taken = transaction.open_table(TAKEN)?;
    let is_new = taken.get(key.0)?.is_none();
    if is_new {
        taken.insert(key.0, invoice.0)?;
    }
    Ok(is_new)
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(TAKEN)?;
    transaction.open_table(bank::PAYOUTS)?;
    Ok(())
}

/// What quotes and payouts to banks need from a shop.
pub(crate) struct Remittances<'a> {
    pub(crate) ledger: &'a Ledger,
    pub(crate) rates: &'a Rates,
    pub(crate) quotes: &'a Quotes,
    pub(crate) config: Option<&'a RemittanceConfig>,
}

impl Remittances<'_> {
    fn partners(&self) -> &[Partner] {
        self.config.map_or(&[], |it| &it.partners)
    }

    pub(crate) fn invoice(&self, key: QuoteId) -> Result<Option<Record>, StoreError> {
        let read = self.ledger.store.read()?;
        let id = read.open_table(TAKEN)?.get(key.0)?.map(|id| InvoiceId(id.value()));
        id.map_or(Ok(None), |id| record::get(&read, id))
    }
}
