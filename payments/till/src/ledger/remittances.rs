//! Money that customers send to others through the shop.
//!
//! The [share](crate::ledger::balance) of a [transfer](crate::Transfer) includes the shop's fees.
//!
//! A [`Remittance`] takes these steps:
//!
//! ```text
//!  quote ──▶ invoice ── paid in time ──▶ transfer to the receiver ──▶ arrived
//!               │                                │
//!               └── too late or too little ──▶ refund ◀── it cannot be sent
//! ```
//!
//! [`advance`] decides about the next step, in the transaction that changes the invoice or a transfer.
//! So a crash can neither repeat a step nor lose one.

pub(crate) mod bank;
mod quotes;

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use serde_json::Map;
use warpline_money::{
    Decision, Invoice, Margin, Msat, Price, Rail, RefundWish, Split, Status, TransferState,
    TransferStep,
};

pub(crate) use self::quotes::Quotes;
pub use self::{
    bank::{BankPayout, Partner},
    quotes::{BankReceiver, Fee, Quote, QuoteError, Receiver},
};
use super::{Ledger, Now, record, transfers};
use crate::{
    Background, InvoiceId, QuoteId, Rates, Record, RefundKey, Transfer, TransferId, TransferKind,
    destination, store::StoreError,
};

/// Maps each accepted quote to its invoice.
const ACCEPTED_QUOTES: TableDefinition<'_, u128, u128> = TableDefinition::new("remittances");

/// The smallest refund.
const MIN_REFUND: Msat = Msat::from_sat(1);

/// The settings for remittances.
#[derive(Clone, Debug, PartialEq)]
pub struct RemittanceConfig {
    /// What the shop keeps.
    pub margin: Margin,
    /// The partners that pay to bank accounts, one for each currency.
    pub partners: Vec<Partner>,
}

/// A customer's payment of an invoice that the shop forwards to a third party: to a wallet, or
/// through a [partner](crate::Partner) to a bank account.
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

/// Creates the next transfer of a remittance after its invoice has changed: the payout, or a
/// refund. For any invoice, it first puts transfers on hold that exceed the final payments.
pub(crate) fn advance(
    transaction: &WriteTransaction,
    record: &Record,
    now: Now,
) -> Result<(), StoreError> {
    transfers::cover::hold_uncovered(transaction, record, now)?;
    let Some(remittance) = &record.remittance else { return Ok(()) };
    // A merchant can mark an invoice as settled, but that moves no money.
    let decision = record.invoice.decision.filter(|it| *it == Decision::Invalid);
    let invoice = Invoice { decision, ..record.invoice.clone() };
    let status = invoice.summary(record.time_at(now.time), now.tip).status;
    if matches!(status, Status::New | Status::Processing) {
        return Ok(());
    }
    let known = transfers::of_invoice(transaction, record.id)?;
    let received: Msat = invoice.final_payments(now.tip).map(|it| it.amount).sum();
    let order = |amount, state, kind, rail, receiver| {
        let transfer = Transfer {
            id: TransferId::random(),
            amount,
            max_fee: transfers::fee_limit(amount),
            created_at: now.time,
            state,
            kind,
            rail,
            ordered_by: "remittances".to_owned(),
            background: Background { receiver, ..Background::default() },
        };
        transfers::insert(transaction, &transfer)?;
        Ok::<_, StoreError>(transfer.id)
    };
    if status == Status::Settled && known.is_empty() {
        let Remittance { to, split, bank, .. } = remittance;
        // An excess below one satoshi cannot be refunded, so it joins the share.
        let excess = received.minus(split.paid());
        let share = split.paid().plus(if excess < MIN_REFUND { excess } else { Msat::ZERO });
        let rail = if bank.is_some() { Rail::Bank } else { destination::rail(to) };
        let kind = TransferKind::Remittance { invoice: record.id, share };
        let receiver = bank.as_ref().map(BankPayout::receiver).unwrap_or_default();
        let id =
            order(split.sent, TransferState::Named { to: to.clone() }, kind, Some(rail), receiver)?;
        if let Some(payout) = bank {
            bank::add(transaction, id, payout)?;
        }
    }
    // A Lightning node can report a failure first, and then a success. The failure has created a
    // refund, which must be retracted if the customer has not claimed it.
    let has_arrived = known.iter().any(|it| {
        matches!(
            (it.kind, &it.state),
            (TransferKind::Remittance { .. }, TransferState::Sent { .. })
        )
    });
    let returned = transfers::committed_amount(transaction, record.id)?;
    if has_arrived && returned > received {
        for refund in known.iter().filter(|it| matches!(it.state, TransferState::Open { .. })) {
            // Use `Withdraw`, not `Cancel`. A cancelled refund is never offered again, but the
            // customer needs a new one if the bank returns the payout later.
            let problem = "The money has arrived after all.".to_owned();
            let withdraw = TransferStep::Withdraw { problem };
            transfers::step(transaction, refund.id, now.time, withdraw)?;
        }
        return Ok(());
    }
    // Refund the remainder, except for refunds that the merchant has cancelled.
    let cancelled = known.iter().filter(|it| it.state == TransferState::Cancelled);
    let cancelled = cancelled.filter_map(|it| match it.kind {
        TransferKind::Refund { share, .. } => Some(share),
        _ => None,
    });
    let returned = returned.plus(cancelled.sum());
    if let Ok(rest) = invoice.refund(RefundWish::AsPaid, returned, now.tip, None, None) {
        let (key, share) = (RefundKey::random(), rest.share);
        let kind = TransferKind::Refund { invoice: record.id, share, key };
        order(rest.amount, TransferState::OPEN, kind, None, Map::new())?;
    }
    Ok(())
}

/// Records that a customer has taken a quote. Returns `false` if that has happened before.
pub(crate) fn take(
    transaction: &WriteTransaction,
    key: QuoteId,
    invoice: InvoiceId,
) -> Result<bool, StoreError> {
    let mut taken = transaction.open_table(ACCEPTED_QUOTES)?;
    let is_new = taken.get(key.0)?.is_none();
    if is_new {
        taken.insert(key.0, invoice.0)?;
    }
    Ok(is_new)
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(ACCEPTED_QUOTES)?;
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
        let id = read.open_table(ACCEPTED_QUOTES)?.get(key.0)?.map(|id| InvoiceId(id.value()));
        id.map_or(Ok(None), |id| record::get(&read, id))
    }
}
