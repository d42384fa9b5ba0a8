//! A person's decision about the status of an invoice.

use redb::WriteTransaction;
use warpline_money::{Decision, Msat, Status};

use super::Shop;
use crate::{
    CashierError, InvoiceId, Record,
    ledger::{Now, audit, expiries, record, uncertain},
};

const IS_REFUNDED: &str = "refunds take all the money of this invoice. Cancel a refund that has not left, or make a new invoice";
const IS_PAID: &str = "the sale has ended, or money has arrived for it. Look at its state";

/// The role that makes a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decider {
    /// A program with an API key.
    Client,
    /// If the owner settles an invoice, its payments count as the whole price.
    Owner,
    /// Staff decide only about an open invoice without money.
    Staff,
}

impl Shop {
    /// Marks an invoice as settled or invalid. `by` is the label of the caller's API key. `None` if
    /// there is no such invoice.
    ///
    /// # Errors
    /// Fails if the invoice would become settled although all its money is refunded.
    pub async fn decide(
        &self,
        id: InvoiceId,
        decision: Decision,
        by: String,
    ) -> Result<Option<Record>, CashierError> {
        self.decide_as(id, decision, by, Decider::Client).await
    }

    /// Marks an open invoice as invalid, unless money has arrived for it.
    pub(crate) async fn cancel_unpaid(
        &self,
        id: InvoiceId,
        by: String,
    ) -> Result<(), CashierError> {
        self.decide_as(id, Decision::Invalid, by, Decider::Staff).await.map(drop)
    }

    /// Does [`decide`](Self::decide) with the rights of `decider`.
    pub(crate) async fn decide_as(
        &self,
        id: InvoiceId,
        decision: Decision,
        by: String,
        decider: Decider,
    ) -> Result<Option<Record>, CashierError> {
        let Some(before) = self.get(id)? else { return Ok(None) };
        // Refunds of stablecoins leave no trace in the record.
        let was_refunded = self.order_summary(&before)?.is_refunded;
        let decide = move |transaction: &WriteTransaction, now: Now| {
            // The customer may have paid since the cashier's page was loaded.
            let can_cancel = |it: Record| it.is_open_and_unpaid(now);
            if decider == Decider::Staff
                && !record::get_in(transaction, id)?.is_some_and(can_cancel)
            {
                return Ok(Err(CashierError::WrongState(IS_PAID)));
            }
            let decide = |record: &mut Record| {
                record.invoice.decision = Some(decision);
                record.unseen_by.retain(|it| it != expiries::OWNER);
                match decision {
                    Decision::Settled => record.accept(),
                    Decision::Invalid => record.assigned.accepted = Msat::ZERO,
                }
                let is_acceptance = decider == Decider::Owner && record.kept_amount() > Msat::ZERO;
                // A client that marks an accepted invoice as settled must not take the acceptance back.
                record.assigned.is_whole_price = decision == Decision::Settled
                    && (is_acceptance || record.assigned.is_whole_price);
            };
            uncertain::on_invoice_marked(transaction, id, decision, now, &by)?;
            // The web shop would deliver to a customer who has the money back.
            let is_refunded = |it: Record| {
                let is_still_refunded =
                    was_refunded && it.total_received() == before.total_received();
                (is_still_refunded || it.is_refunded()) && it.summary(now).status != Status::Settled
            };
            let is_refunded_sale = decision == Decision::Settled
                && record::get_in(transaction, id)?.is_some_and(is_refunded);
            if is_refunded_sale {
                return Ok(Err(CashierError::WrongState(IS_REFUNDED)));
            }
            let decided = record::update(transaction, id, now, decide)?;
            if let Some(record) = &decided {
                audit::decided(transaction, now.time, record, decision, &by)?;
            }
            Ok(Ok(decided))
        };
        let decided = self.ledger().write(decide).await??;
        self.ledger().invoices_changed(&[id]);
        Ok(decided)
    }
}
