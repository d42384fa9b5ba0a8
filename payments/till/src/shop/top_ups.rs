//! Lightning payments to an invoice without an amount: its payer types one.
//!
//! The shop uses no amountless BOLT 11 invoices. A hub (a submarine swap provider) cannot create
//! one, and a node needs the amount to check its inbound liquidity or to order a channel.

use warpline_money::{Msat, Price, Status, Unit};

use super::Shop;
use crate::{InvoiceId, Record, store::StoreError};

/// The maximum number of Lightning invoices for one invoice. Each of them can order a channel from
/// an LSP.
pub(super) const MAX_REQUESTS: usize = 10;
const MIN: Msat = Msat::from_sat(1);

/// Why a payer gets no Lightning invoice for a typed amount.
#[derive(Debug, thiserror::Error)]
pub enum AmountRefusal {
    /// The invoice does not exist, has an amount, or has ended.
    #[error("the amount of this invoice cannot be chosen")]
    Closed,
    /// The invoice has no rate for the typed currency.
    #[error("type the amount in the currency of the invoice, or in satoshis")]
    OtherCurrency,
    /// The Lightning node cannot receive the amount.
    #[error("the shop takes {min} to {max} by Lightning")]
    OutOfRange {
        /// The smallest amount.
        min: Msat,
        /// The largest amount.
        max: Msat,
    },
    /// The payer has chosen too many amounts.
    #[error("the amount was changed too often: ask the shop for a new invoice")]
    TooOften,
    /// The invoice excludes Lightning, or the node makes no invoice.
    #[error("the shop cannot take this payment by Lightning now")]
    NoLightning,
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Shop {
    /// Gets a Lightning invoice over the amount that the payer has typed for an invoice that
    /// [awaits one](Record::awaits_amount). Only a payment sets the price, so the payer can choose again.
    ///
    /// # Errors
    /// Fails if the amount cannot be chosen or received.
    pub async fn request_amount(&self, id: InvoiceId, typed: Price) -> Result<(), AmountRefusal> {
        let guard = self.ledger().waiting.lock_id(id.0).await;
        let is_open = |it: &Record| {
            let is_new = self.summary(it).status == Status::New;
            it.awaits_amount() && is_new && self.now().time < it.invoice.terms.expires_at
        };
        let record = self.get(id)?.filter(is_open).ok_or(AmountRefusal::Closed)?;
        let node = self.lightning().filter(|_| record.takes_lightning());
        let possible = node.map(|node| node.receivable()).filter(|it| !it.is_empty());
        let possible = possible.ok_or(AmountRefusal::NoLightning)?;
        let (min, max) = (MIN.max(*possible.start()), *possible.end());
        let amount = match (typed.unit(), record.rate) {
            (Unit::Currency(currency), Some(rate)) if rate.currency == currency => {
                rate.to_bitcoin(typed.amount())
            }
            (Unit::Currency(_), _) => return Err(AmountRefusal::OtherCurrency),
            _ => typed.in_bitcoin(),
        };
        let amount = amount.filter(|it| (min..=max).contains(it));
        let amount = amount.ok_or(AmountRefusal::OutOfRange { min, max })?;
        let has_amount = |it: &Record| it.requests.last().is_some_and(|it| it.amount == amount);
        if has_amount(&record) {
            return Ok(());
        }
        if record.requests.len() >= MAX_REQUESTS {
            return Err(AmountRefusal::TooOften);
        }
        let asked = self.request_and_store(&record, amount, guard).await?;
        asked.filter(has_amount).map(drop).ok_or(AmountRefusal::NoLightning)
    }
}
