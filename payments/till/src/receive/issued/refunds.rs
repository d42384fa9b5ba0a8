//! The stablecoins that the merchant must return for an invoice, and the transfers that return them.
//!
//! A customer can also be a supplier. So a transfer is a refund only if the merchant has requested it.

use std::collections::BTreeMap;

use alloy_primitives::Address;
use redb::{ReadableTable as _, WriteTransaction};
use rust_decimal::Decimal;
use warpline_money::{IssuedAmount, RefundWish, Status, Unit};

use super::{Issued, IssuedMoney, Movement, REFUNDS, REQUESTED};
use crate::{
    CashierError, InvoiceId, Returns,
    ledger::journal::{Amount, Entry, Journal, Tag, Writer},
    store::StoreError,
};

/// The invoices for which the receiver of an outgoing `transfer` has paid at least its amount and
/// not got that back, the oldest first.
pub(crate) fn refundable(
    journal: &Writer<'_>,
    money: IssuedMoney,
    transfer: &Movement,
) -> Result<Vec<InvoiceId>, StoreError> {
    if transfer.is_expense {
        return Ok(Vec::new());
    }
    let mut paid: Vec<(Option<InvoiceId>, Decimal)> = Vec::new();
    for entry in journal.live(Tag::Payer(money.account(), transfer.other))? {
        let change = entry.movement.token_change();
        match paid.iter_mut().find(|(invoice, _)| *invoice == entry.movement.invoice) {
            Some((_, left)) => *left += change,
            None => paid.push((entry.movement.invoice, change)),
        }
    }
    paid.retain(|(_, left)| *left >= -transfer.amount);
    Ok(paid.into_iter().filter_map(|(invoice, _)| invoice).collect())
}

/// The invoice with an open request for exactly this outgoing `transfer`. The last request comes first.
pub(super) fn requested(
    journal: &Writer<'_>,
    money: IssuedMoney,
    transfer: &Movement,
) -> Result<Option<InvoiceId>, StoreError> {
    let amount = -transfer.amount;
    let refund = money.refund(transfer.other, amount);
    let last =
        journal.transaction.open_table(REFUNDS)?.get(refund)?.map(|id| InvoiceId(id.value()));
    let requests = journal.transaction.open_table(REQUESTED)?;
    let mut open = Vec::new();
    for invoice in refundable(journal, money, transfer)? {
        let stored = requests.get((refund, invoice.0))?.map(|count| count.value());
        let allowed = stored.unwrap_or(u64::from(last == Some(invoice)));
        let entries = journal.live(Tag::Invoice(invoice))?;
        if count_refunds(&entries, money, transfer.other, amount) < allowed {
            open.push(invoice);
        }
    }
    Ok(open.into_iter().max_by_key(|invoice| Some(*invoice) == last))
}

/// How many of an invoice's `entries` return exactly `amount` to `payer`.
fn count_refunds(entries: &[Entry], money: IssuedMoney, payer: Address, amount: Decimal) -> u64 {
    let is_refund = |entry: &&Entry| {
        let is_with_payer = matches!(
            entry.movement.amount,
            Amount::Token { account, other, .. } if (account, other) == (money.account(), Some(payer))
        );
        is_with_payer && entry.movement.token_change() == -amount
    };
    entries.iter().filter(is_refund).count() as u64
}

impl Issued<'_> {
    /// Converts (token, payer, amount) rows to the list of refunds that the merchant must send
    /// manually.
    fn listed(&self, left: &[(IssuedMoney, Address, Decimal)]) -> Returns {
        let row = |&(money, payer, amount): &(IssuedMoney, _, _)| {
            (
                IssuedAmount { amount, currency: money.currency },
                payer,
                self.view_key(&money).map(|_| money.token),
            )
        };
        Returns(left.iter().map(row).collect())
    }

    /// Returns the amount above the price that the payers of a settled invoice have paid. For other invoices, it returns
    /// `None`, because their payers get everything back.
    fn excess(
        &self,
        invoice: InvoiceId,
        left: &[(IssuedMoney, Address, Decimal)],
    ) -> Result<Option<(Decimal, Unit)>, CashierError> {
        let record = self.ledger.get(invoice)?.ok_or(CashierError::NotFound("invoice"))?;
        let Some((money, ..)) = left.first() else { return Ok(None) };
        let offer = record.offers.iter().find(|offer| offer.token == money.token);
        let (Status::Settled, Some(offer)) = (record.summary(self.ledger.now()).status, offer)
        else {
            return Ok(None);
        };
        let paid = left.iter().filter(|(it, ..)| it.token == money.token);
        let excess = paid.map(|(_, _, amount)| *amount).sum::<Decimal>() - offer.price.amount;
        match excess > Decimal::ZERO {
            true => Ok(Some((excess, Unit::Currency(money.currency)))),
            false => Err(CashierError::WrongState("the customer has not paid too much")),
        }
    }

    /// The refunds that the merchant must send manually to the payers of an invoice; `None` if it
    /// has no payment with stablecoins. They are stored, so that the books can match the outgoing
    /// transfers later.
    ///
    /// # Errors
    /// Fails if the requested amount exceeds what the payers have paid, or if the database fails.
    pub(crate) async fn returns(
        &self,
        invoice: InvoiceId,
        wish: RefundWish,
    ) -> Result<Option<Returns>, CashierError> {
        let unseen = "the shop cannot see the chain of the issued money, so it does not know what was returned";
        let unknown = "the issuer has created this money for the invoice. Ask the issuer who should get it back";
        let (mut left, mut is_paid) = (Vec::new(), false);
        let booked = Journal::read(&self.ledger.store)?.live(Tag::Invoice(invoice))?;
        for money in self.accepted {
            let mut payers: BTreeMap<Address, Decimal> = BTreeMap::new();
            for entry in &booked {
                if let Amount::Token { account, other: Some(payer), .. } = entry.movement.amount
                    && account == money.account()
                {
                    *payers.entry(payer).or_default() += entry.movement.token_change();
                }
            }
            if payers.is_empty() {
                continue;
            }
            if !self.polls.is_healthy(money) {
                return Err(CashierError::WrongState(unseen));
            }
            is_paid = true;
            payers.retain(|_, amount| *amount > Decimal::ZERO);
            if payers.contains_key(&Address::ZERO) {
                return Err(CashierError::WrongState(unknown));
            }
            left.extend(payers.into_iter().map(|(payer, amount)| (*money, payer, amount)));
        }
        if left.is_empty() {
            return if is_paid { Err(CashierError::Refunded) } else { Ok(None) };
        }
        let all = self.listed(&left);
        let exact = match wish {
            RefundWish::Exactly(price) => Some((price.amount(), price.unit())),
            RefundWish::Excess => self.excess(invoice, &left)?,
            RefundWish::AsPaid | RefundWish::AsPriced => None,
        };
        if let Some((mut missing, unit)) = exact {
            left.retain(|(money, ..)| unit == Unit::Currency(money.currency));
            for (_, _, amount) in &mut left {
                *amount = missing.min(*amount);
                missing -= *amount;
            }
            left.retain(|(_, _, amount)| *amount > Decimal::ZERO);
            if missing > Decimal::ZERO || left.is_empty() {
                return Err(CashierError::IssuedLimit(all));
            }
        }
        let returns = self.listed(&left);
        let remember = move |transaction: &WriteTransaction| {
            let mut refunds = transaction.open_table(REFUNDS)?;
            let mut requests = transaction.open_table(REQUESTED)?;
            for (money, payer, amount) in left {
                let refund = money.refund(payer, amount);
                refunds.insert(refund, invoice.0)?;
                // A repeated command allows no second transfer, unless the books have the first.
                let allowed = count_refunds(&booked, money, payer, amount) + 1;
                requests.insert((refund, invoice.0), allowed)?;
            }
            Ok(())
        };
        self.ledger.store.write(remember).await?;
        Ok(Some(returns))
    }
}
