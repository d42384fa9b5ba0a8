//! Refunds that name no invoice: BTCPay Server's pull payments.
//!
//! A customer [claims](crate::ledger::transfers::pulls) one on its page. No invoice limits the
//! amount. So either the API key that creates it must have the right to send money, or the merchant
//! must approve each claim.

use redb::WriteTransaction;
use serde_json::{Value, json};
use warpline_money::{Msat, Price, RefundError, TransferState, TransferStep};

use super::{Cashier, CashierError, RefundOptions, find_repeated_in, insert};
use crate::{
    Background, KeyInfo, Once, RefundKey, Transfer, TransferId, TransferKind,
    ledger::{
        Cause, TransferOptions, audit,
        transfers::{self, pulls},
    },
    options::Method,
    shop::MIN_OUTPUT,
};

/// Why a pull payment cannot be archived. Archiving would hide a payout that needs a decision, or
/// that the merchant may have paid.
const IS_HELD: &str = "its payout is held: release or cancel the payout";
const IS_BY_HAND: &str =
    "you have to pay it from your own wallet: mark its payout as paid, or cancel it";

impl Cashier {
    /// Creates a pull payment of `price`. The amount in satoshis is fixed at creation, because the
    /// customer needs it for a Lightning invoice, and it counts towards the daily limit of the API
    /// key `by`.
    pub(crate) async fn pull_payment(
        &self,
        price: Price,
        RefundOptions { methods, metadata, mut pull, .. }: RefundOptions,
        by: &KeyInfo,
        once: Option<Once>,
    ) -> Result<Transfer, CashierError> {
        // A repeated request gets its answer even if there is no rate now.
        if let Some(first) = once.map(|once| self.find_repeated(once)).transpose()?.flatten() {
            return Ok(first);
        }
        let (amount, market) = self.convert(Some(price)).await?;
        let amount = amount.ok_or(RefundError::NoRate)?;
        (pull.price, pull.rate) = (Some(price), market.map(|market| market.rate));
        let invoice = match metadata.get("orderId") {
            Some(Value::String(order)) => self.shop.paid_invoice_of(order)?,
            Some(Value::Number(order)) => self.shop.paid_invoice_of(&order.to_string())?,
            _ => None,
        };
        pull.order = invoice.or(self.shop.order_in(&pull.name)?).map(|record| {
            let rate = record
                .rate
                .filter(|it| price.unit() == warpline_money::Unit::Currency(it.currency));
            (record.id, rate.and_then(|it| it.to_bitcoin(price.amount())).unwrap_or(amount))
        });
        let options = TransferOptions { methods, pull, ..TransferOptions::default() };
        self.check_claimable(amount, &options)?;
        let (now, by) = (self.shop.now().time, by.clone());
        let refund = Transfer {
            id: TransferId::random(),
            amount,
            max_fee: transfers::fee_limit(amount),
            created_at: now,
            state: TransferState::OPEN,
            kind: TransferKind::PullPayment { key: RefundKey::random() },
            rail: None,
            ordered_by: by.label.clone(),
            background: Background { metadata, ..Background::default() },
        };
        let plan =
            move |transaction: &WriteTransaction| match find_repeated_in(transaction, once, now)? {
                Some(first) => Ok(first),
                None => insert(transaction, refund, &options, &by, once),
            };
        let refund = self.shop.store().write(plan).await??;
        self.shop.ledger().transfer_changed(refund.id);
        Ok(refund)
    }

    /// Checks that an allowed payment method can carry `amount`.
    fn check_claimable(&self, amount: Msat, options: &TransferOptions) -> Result<(), CashierError> {
        let can_pay_small_amounts = (self.wallet.is_some() && options.allows(Method::Lightning))
            || (self.shop.config().coins.is_some() && options.allows(Method::Coins));
        let problem = if amount != Msat::from_sat(amount.sat_ceil()) {
            format!("wallets take only whole satoshis, and not {amount}")
        } else if amount < MIN_OUTPUT && !can_pay_small_amounts {
            format!(
                "{amount} is too little for a bitcoin address, which needs {MIN_OUTPUT}, and the \
                 refund cannot use Lightning"
            )
        } else {
            return Ok(());
        };
        Err(CashierError::Destination(problem))
    }

    /// Rejects a claim that waits for an approval. The customer can name another destination.
    pub(crate) async fn reject(
        &self,
        id: TransferId,
        cause: Cause,
    ) -> Result<Transfer, CashierError> {
        let now = self.shop.now().time;
        let rejected = self.shop.store().write(move |it| pulls::reject(it, id, now, cause)).await?;
        if rejected.is_none() && self.shop.transfer(id)?.is_some() {
            return Err(CashierError::WrongState("no claim of a customer waits for an approval"));
        }
        self.step_result(id, rejected)
    }

    /// Closes the link of a refund, and cancels a claim whose payment has not started.
    pub(crate) async fn archive(&self, id: TransferId, cause: Cause) -> Result<(), CashierError> {
        let now = self.shop.now().time;
        let archive = move |transaction: &WriteTransaction| {
            let mut options = TransferOptions::of(transaction, id)?;
            let Some(Transfer { state, .. }) = transfers::get_in(transaction, id)? else {
                return Ok(Err(CashierError::NotFound("pull payment")));
            };
            match state {
                _ if options.pull.is_archived => return Ok(Ok(())),
                TransferState::ByHand { .. } => {
                    return Ok(Err(CashierError::WrongState(IS_BY_HAND)));
                }
                TransferState::Held { .. } if !options.awaits_approval => {
                    return Ok(Err(CashierError::WrongState(IS_HELD)));
                }
                _ => {}
            }
            options.pull.is_archived = true;
            options.put(transaction, id)?;
            let details = json!({ "by": cause.by, "key": cause.key, "transfer": id });
            audit::append(transaction, now, "refund archived", details)?;
            if let TransferState::Open { failed: Some(_), .. } = state {
                pulls::close(transaction, id, now)?;
            } else if !matches!(state, TransferState::Sending { .. }) {
                transfers::step_by(transaction, id, now, TransferStep::Cancel { at: now }, cause)?;
            }
            Ok(Ok(()))
        };
        self.shop.store().write(archive).await??;
        self.shop.ledger().transfer_changed(id);
        Ok(())
    }
}
