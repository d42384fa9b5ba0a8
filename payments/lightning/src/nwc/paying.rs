//! Lets the wallet pay. The shop sends each order once, and afterwards only asks about it.

use bitcoin::{
    hashes::{Hash as _, sha256},
    hex::FromHex as _,
};
use ldk_node::lightning_invoice::Bolt11Invoice;
use serde_json::{Value, json};
use warpline_money::Msat;
use warpline_till::{Attempt, Balance, Later, Order, Outcome, Payee, Problem, Wallet};

use super::{
    CallError, ConnectedWallet, FORBIDDEN,
    reconciling::{Says, says},
};
use crate::wallet;

impl Wallet for ConnectedWallet {
    fn balance(&self) -> Balance {
        let status = self.0.status.lock();
        Balance {
            total: status.balance,
            sendable: if status.can_pay == Some(true) { status.balance } else { Msat::ZERO },
        }
    }

    fn resolve<'a>(
        &'a self,
        to: &'a str,
        amount: Option<Msat>,
    ) -> Later<'a, Result<Order, String>> {
        Box::pin(async move { self.resolve_coded(to, amount).await.map_err(|it| it.to_string()) })
    }

    fn resolve_coded<'a>(
        &'a self,
        to: &'a str,
        amount: Option<Msat>,
    ) -> Later<'a, Result<Order, Problem>> {
        Box::pin(async move {
            if self.0.status.lock().can_pay == Some(false) {
                return Err(Problem::ShopPaysOnly(vec![Payee::Address]));
            }
            let order = wallet::resolve_coded(to, amount, self.0.network, None).await?;
            order.request.parse::<Bolt11Invoice>().map_err(|_| Problem::NoInvoice)?;
            if self.0.reconciler.lock().invoices.contains_key(&order.id) {
                Err(Problem::OwnInvoice)
            } else {
                Ok(order)
            }
        })
    }

    fn pay<'a>(&'a self, order: &'a Order, max_fee: Msat, is_new: bool) -> Later<'a, Attempt> {
        Box::pin(async move {
            self.pay_coded(order, max_fee, is_new)
                .await
                .unwrap_or_else(|it| Attempt::Ended(Outcome::failed(&it)))
        })
    }

    /// NIP-47 has no limit for the fee. Wallets usually keep one percent, so a lower limit is refused.
    fn pay_coded<'a>(
        &'a self,
        order: &'a Order,
        max_fee: Msat,
        is_new: bool,
    ) -> Later<'a, Result<Attempt, Problem>> {
        Box::pin(async move {
            if is_new {
                if max_fee.get() < order.amount.get() / 100 {
                    return Err(Problem::Uncoded(
                        "A connected wallet takes no fee limit below 1 %.".to_owned(),
                    ));
                }
                let mut params = json!({"invoice": order.request});
                if order
                    .request
                    .parse::<Bolt11Invoice>()
                    .is_ok_and(|it| it.amount_milli_satoshis().is_none())
                {
                    params["amount"] = order.amount.get().into();
                }
                match self.call("pay_invoice", params).await.inspect_err(
                    |error| tracing::warn!(%error, order = %order.id, "a payment has no proof"),
                ) {
                    Ok((result, _)) => return Ok(proven(order, &result)),
                    Err(CallError::Unsent(_)) => return Err(Problem::NodeUnavailable),
                    Err(it) if it.is(&FORBIDDEN) || it.is(&["UNAUTHORIZED", "RATE_LIMITED"]) => {
                        return Err(Problem::NodeUnavailable);
                    }
                    Err(it) if it.is(&["INSUFFICIENT_BALANCE", "QUOTA_EXCEEDED"]) => {
                        return Err(Problem::NoFunds);
                    }
                    // `PAYMENT_FAILED` also stands for a timeout, after which the money can still arrive.
                    Err(_) => {}
                }
            }
            match self.call("lookup_invoice", json!({"payment_hash": order.id})).await {
                Ok((found, _)) if says(&found) != Says::Unpaid => Ok(proven(order, &found)),
                Ok((found, _)) if found["state"] == "failed" => Err(Problem::NoRoute),
                _ => Ok(Attempt::Pending),
            }
        })
    }
}

/// A payment has ended only with its preimage.
fn proven(order: &Order, result: &Value) -> Attempt {
    let preimage = result["preimage"].as_str().and_then(|it| <[u8; 32]>::from_hex(it).ok());
    let fee = Msat::new(result["fees_paid"].as_u64().unwrap_or(0));
    preimage
        .filter(|it| sha256::Hash::hash(it) == order.id)
        .map_or(Attempt::Pending, |preimage| Attempt::Ended(Outcome::Paid { fee, preimage }))
}
