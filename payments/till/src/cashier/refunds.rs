//! Creates refunds of invoices. The customer later [claims](crate::ledger::transfers::pulls) the
//! money.
//!
//! A refund's `amount` is what the customer gets. It differs from the refund's
//! [share](crate::ledger::balance) if the refund is converted at a newer exchange rate.

use redb::WriteTransaction;
use rust_decimal::{Decimal, prelude::ToPrimitive as _};
use serde_json::{Map, Value};
use warpline_money::{Msat, Rate, Refund, RefundError, RefundWish, Status, TransferState, Unit};

use super::{Background, Cashier, CashierError, find_repeated_in, insert};
use crate::{
    InvoiceId, KeyInfo, Once, Record, RefundKey, Transfer, TransferId, TransferKind,
    ledger::{PullTerms, TransferOptions, record, transfers},
    options::Method,
    shop::MIN_OUTPUT,
};

/// The choices for a refund, beside its amount.
#[derive(Debug, Default)]
pub struct RefundOptions {
    /// The part of the amount that the shop keeps, from 0 to 100 percent.
    pub(crate) kept_percent: Decimal,
    /// The payment methods that the receiver may choose. An empty list allows all.
    pub(crate) methods: Vec<Method>,
    /// Data from the API client for the policy, the merchant's AML screening.
    pub(crate) metadata: Map<String, Value>,
    /// The terms of the claim, such as its expiry. BTCPay Server calls this a pull payment.
    pub(crate) pull: PullTerms,
}

impl Cashier {
    /// Offers the customer of an invoice a refund. On a page, the customer names the wallet that
    /// gets it.
    ///
    /// # Errors
    /// Fails if the invoice has less money to return, or if the key `by` can order less today.
    pub async fn refund(
        &self,
        invoice: InvoiceId,
        wish: RefundWish,
        RefundOptions { kept_percent, methods, metadata, pull }: RefundOptions,
        by: &KeyInfo,
        once: Option<Once>,
    ) -> Result<Transfer, CashierError> {
        let record = self.shop.get(invoice)?.ok_or(CashierError::NotFound("invoice"))?;
        if matches!(self.shop.summary(&record).status, Status::New | Status::Processing) {
            // After a refund, the customer could pay the remainder and settle the invoice for less
            // than its price.
            let open = "the customer's payment is not complete. Wait until the invoice is settled or has expired, or mark \
                        it as `Invalid`";
            return Err(CashierError::WrongState(open));
        }
        if record.invoice.final_payments(self.shop.height()).next().is_none()
            && let Some(returns) = self.shop.issued().returns(invoice, wish).await?
        {
            return Err(CashierError::Issued(returns));
        }
        let current_rate = self.rate_for(wish, &record).await?;
        let (now, shop, by) = (self.shop.now(), self.shop.clone(), by.clone());
        let can_pay_small_amounts =
            self.wallet.is_some() || shop.has_lightning() || shop.config().coins.is_some();
        let plan = move |transaction: &WriteTransaction| {
            if let Some(first) = find_repeated_in(transaction, once, now.time)? {
                return Ok(first);
            }
            // Read again, because another refund may have been made meanwhile.
            let Some(record) = record::get_in(transaction, invoice)? else {
                return Ok(Err(CashierError::NotFound("invoice")));
            };
            let returned =
                transfers::committed_amount(transaction, invoice)?.max(record.assigned.refunded);
            let refund = match record.invoice.refund(
                wish,
                returned,
                shop.height(),
                record.rate,
                current_rate,
            ) {
                Ok(refund) => refund,
                Err(error) => return Ok(Err(error.into())),
            };
            let Some(refund) = deduct_percent(refund, kept_percent) else {
                return Ok(Err(CashierError::WrongState(
                    "the percentage leaves nothing to return",
                )));
            };
            if refund.amount < MIN_OUTPUT && !can_pay_small_amounts {
                return Ok(Err(CashierError::Destination(format!(
                    "{} is too little for a bitcoin address, which needs {MIN_OUTPUT}, and the shop has no Lightning node",
                    refund.amount
                ))));
            }
            let transfer = Transfer {
                id: TransferId::random(),
                amount: refund.amount,
                max_fee: transfers::fee_limit(refund.amount),
                created_at: now.time,
                state: TransferState::OPEN,
                kind: TransferKind::Refund {
                    invoice,
                    share: refund.share,
                    key: RefundKey::random(),
                },
                rail: None,
                ordered_by: by.label.clone(),
                background: Background { metadata, ..Background::default() },
            };
            let options =
                TransferOptions { methods, pull, rate: current_rate, ..TransferOptions::default() };
            insert(transaction, transfer, &options, &by, once)
        };
        let refund = match self.shop.store().write(plan).await? {
            Err(CashierError::Refund(nothing @ RefundError::TooMuch { left: Msat::ZERO })) => {
                let returns = self.shop.issued().returns(invoice, wish).await?;
                return Err(returns.map_or(nothing.into(), CashierError::Issued));
            }
            refund => refund?,
        };
        self.shop.ledger().transfer_changed(refund.id);
        Ok(refund)
    }

    /// The current exchange rate, if the refund needs one.
    async fn rate_for(
        &self,
        wish: RefundWish,
        record: &Record,
    ) -> Result<Option<Rate>, CashierError> {
        let currency = match wish {
            RefundWish::Exactly(price) => match price.unit() {
                Unit::Currency(currency) => Some(currency),
                _ => None,
            },
            RefundWish::AsPriced => record.rate.map(|rate| rate.currency),
            RefundWish::AsPaid | RefundWish::Excess => None,
        };
        match currency {
            Some(currency) => Ok(Some(self.shop.market_rate(currency).await?.rate)),
            None => Ok(None),
        }
    }
}

/// A refund without the part that the shop keeps, in whole satoshis. `None` if nothing is left.
fn deduct_percent(refund: Refund, kept_percent: Decimal) -> Option<Refund> {
    let part = Decimal::ONE - kept_percent / Decimal::ONE_HUNDRED;
    let amount = Msat::from_sat((Decimal::from(refund.amount.sat_ceil()) * part).floor().to_u64()?);
    let share = u128::from(refund.share.get()) * u128::from(amount.get());
    let share = u64::try_from(share.checked_div(refund.amount.get().into())?).ok()?;
    (amount > Msat::ZERO).then_some(Refund { amount, share: Msat::new(share) })
}
