//! Pays each [`Order`] through the NWC wallet. The shop sends `pay_invoice` once, and afterwards only polls the status.
//!
//! After a certain failure, the shop lets the receiver name another invoice. A false failure thus pays twice. So a
//! payment ends here in only two ways:
//!
//! - It is paid if the wallet shows the preimage of the payment hash.
//! - It has failed if the request has not left, or if the wallet has refused it before any attempt.
//!
//! Every other answer is unproven. The cashier keeps asking about it, and shows it to the owner as uncertain.

use bitcoin::{
    hashes::{Hash as _, sha256},
    hex::FromHex as _,
};
use ldk_node::lightning_invoice::Bolt11Invoice;
use serde_json::{Value, json};
use warpline_http::Lookup;
use warpline_money::Msat;
use warpline_till::{Attempt, Balance, Claim, Later, Order, Outcome, Payee, Problem, Wallet};

use super::{
    CallError, ConnectedWallet,
    entries::{Settlement, hash_of, settlement_of, state_of},
    methods::{FORBIDDEN_METHOD_CODES, LOOKUP_INVOICE, PAY_INVOICE},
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
    ) -> Later<'a, Result<Order, Problem>> {
        Box::pin(async move {
            if self.0.status.lock().can_pay == Some(false) {
                return Err(Problem::ShopPaysOnly(vec![Payee::Address]));
            }
            let order = wallet::resolve(to, amount, self.0.network, None).await?;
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
            // A repeated `pay_invoice` could pay after the shop has paid the receiver in another way.
            let answer = match is_new {
                true => self.send_payment(order, max_fee).await,
                false => Attempt::Claimed(Claim::Unknown),
            };
            // `Claim::Paid` must stay: a lookup that lags would turn it into a failure.
            if matches!(answer, Attempt::Ended(_) | Attempt::Claimed(Claim::Paid)) {
                return answer;
            }
            let lookup = self.call(LOOKUP_INVOICE, json!({"payment_hash": order.id})).await;
            classify_lookup(order, lookup.map(|(entry, _)| entry), answer)
        })
    }
}

impl ConnectedWallet {
    /// Sends `pay_invoice`. Call it at most once for an order.
    async fn send_payment(&self, order: &Order, max_fee: Msat) -> Attempt {
        // NIP-47 has no fee limit. Wallets usually allow one percent, which could exceed a lower limit.
        if max_fee.get() < order.amount.get() / 100 {
            let sentence = "A connected wallet takes no fee limit below 1 %.";
            return Attempt::failed(Problem::Uncoded(sentence.to_owned()));
        }
        let mut params = json!({"invoice": order.request});
        let invoice = order.request.parse::<Bolt11Invoice>();
        if invoice.is_ok_and(|invoice| invoice.amount_milli_satoshis().is_none()) {
            params["amount"] = order.amount.get().into();
        }
        match self.call(PAY_INVOICE, params).await {
            Ok((result, _)) => {
                proven_payment(order, &result).unwrap_or(Attempt::Claimed(Claim::Paid))
            }
            Err(error) => {
                tracing::warn!(%error, order = %order.id, "a payment has no proof");
                classify_error(&error, self.0.relays.count())
            }
        }
    }
}

/// Interprets a failed `pay_invoice`. The order of the arms matters.
fn classify_error(error: &CallError, relays: usize) -> Attempt {
    let is_forbidden = error.is(&FORBIDDEN_METHOD_CODES) || error.is(&["UNAUTHORIZED"]);
    match error {
        CallError::Unsent(_) => Attempt::failed(Problem::NodeUnavailable),
        // A connection without the right can have paid no copy of the request.
        _ if is_forbidden => Attempt::failed(Problem::NodeUnavailable),
        // With several relays, the wallet can get the request twice. It may refuse only the
        // duplicate while the original is in flight.
        CallError::Refused { .. } if relays > 1 => Attempt::Claimed(Claim::Failed),
        _ if error.is(&["RATE_LIMITED"]) => Attempt::failed(Problem::NodeUnavailable),
        _ if error.is(&["INSUFFICIENT_BALANCE", "QUOTA_EXCEEDED"]) => {
            Attempt::failed(Problem::NoFunds)
        }
        CallError::Unanswered(_) => Attempt::Claimed(Claim::Unknown),
        // `PAYMENT_FAILED` also stands for a timeout, after which the money can still arrive (NIP-47).
        _ => Attempt::Claimed(Claim::Failed),
    }
}

/// Interprets the response to `lookup_invoice`. If it is inconclusive, the result is `known`, which `pay_invoice` has
/// given.
fn classify_lookup(order: &Order, lookup: Result<Value, CallError>, known: Attempt) -> Attempt {
    let entry = match lookup {
        // The entry of another payment says nothing about this one.
        Ok(entry) if hash_of(&entry).is_none_or(|hash| hash == order.id) => entry,
        _ => return known,
    };
    match (settlement_of(&entry), state_of(&entry).as_deref()) {
        (Lookup::Found(Settlement::Stated), _) => {
            proven_payment(order, &entry).unwrap_or(Attempt::Claimed(Claim::Paid))
        }
        // This is the receiver's record at the same wallet service. It can show the preimage of an unpaid invoice, so
        // it proves nothing.
        _ if entry["type"] == "incoming" => known,
        // LNbits gives a failed payment a time of settlement too, so only the preimage counts.
        (Lookup::Found(Settlement::Implied), _) => proven_payment(order, &entry).unwrap_or(known),
        (_, Some("failed")) => Attempt::ListedAsFailed,
        (_, Some("expired")) => Attempt::Claimed(Claim::Failed),
        (Lookup::Absent(()), _) | (_, Some("accepted")) => Attempt::Pending,
        (Lookup::Unknown, _) => known,
    }
}

/// Returns a success only if `result` has the preimage of the payment hash.
fn proven_payment(order: &Order, result: &Value) -> Option<Attempt> {
    let preimage = <[u8; 32]>::from_hex(result["preimage"].as_str()?).ok()?;
    let fee = Msat::new(result["fees_paid"].as_u64().unwrap_or(0));
    (sha256::Hash::hash(&preimage) == order.id)
        .then_some(Attempt::Ended(Outcome::Paid { fee, preimage }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_preimage_or_a_certain_failure_ends_a_payment() {
        let order =
            Order { id: sha256::Hash::hash(&[1; 32]), request: String::new(), amount: Msat::ZERO };
        let refused =
            |code: &str| CallError::Refused { code: code.to_owned(), message: String::new() };
        let [right, zeros] = ["01", "00"].map(|it| it.repeat(32));
        for (wallet, code, found, expected) in [
            ("Alby Hub", "INTERNAL", Ok(json!({"state": "failed"})), "ListedAsFailed"),
            ("Coinos", "PAYMENT_FAILED", Err(refused("NOT_FOUND")), "Claimed(Failed"),
            (
                "Coinos to its user",
                "INTERNAL",
                Ok(json!({"state": "settled", "preimage": "an id"})),
                "Claimed(Paid",
            ),
            (
                "LNbits, failed",
                "PAYMENT_FAILED",
                Ok(json!({"settled_at": 1, "preimage": zeros})),
                "Claimed(Failed",
            ),
            ("LNbits, slow", "PAYMENT_FAILED", Ok(json!({"settled_at": null})), "Pending"),
            (
                "LNbits, paid",
                "PAYMENT_FAILED",
                Ok(json!({"settled_at": 1, "preimage": right})),
                "Ended(Paid",
            ),
            (
                "LNbits to itself",
                "INTERNAL",
                Ok(json!({"type": "incoming", "settled_at": 1, "preimage": right})),
                "Claimed(Failed",
            ),
            ("a refused copy", "QUOTA_EXCEEDED", Ok(json!({"state": "pending"})), "Pending"),
            ("a limited copy", "RATE_LIMITED", Err(refused("RATE_LIMITED")), "Claimed(Failed"),
            ("an unlisted original", "QUOTA_EXCEEDED", Err(refused("NOT_FOUND")), "Claimed(Failed"),
            ("a garbled lookup", "INTERNAL", Ok(json!({})), "Claimed(Failed"),
            ("no right", "RESTRICTED", Err(refused("NOT_FOUND")), "Ended(Failed"),
            (
                "another word",
                "INTERNAL",
                Ok(json!({"state": "PAID", "preimage": right})),
                "Ended(Paid",
            ),
        ] {
            let result =
                format!("{:?}", classify_lookup(&order, found, classify_error(&refused(code), 2)));
            assert!(result.starts_with(expected), "{wallet}: {result}");
        }
    }
}
