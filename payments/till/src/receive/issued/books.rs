//! The books for stablecoins ("issued money"). A movement is one token transfer.
//!
//! They follow from the movements on the merchant's account. So they contain everything that the account has
//! received and sent, and their sum is the balance on the chain.

use std::collections::BTreeMap;

use alloy_primitives::{Address, hex};
use jiff::Timestamp;
use redb::WriteTransaction;
use rust_decimal::Decimal;
use warpline_bank::{Entry as Line, Kind, Statement};
use warpline_money::{IssuedAmount, Msat, RefundWish, Status, Unit, internal::Account};

use super::{Issued, IssuedMoney, Movement, REFUNDS, movements};
use crate::{
    CashierError, InvoiceId, Record, Returns,
    ledger::statement::{Period, StatementError, compose, time},
    store::StoreError,
};

/// A booking in the stablecoin books.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct IssuedEntry {
    /// The account that the money leaves.
    pub(crate) from: Account,
    /// The account that the money enters.
    pub(crate) to: Account,
    /// The invoice that was paid, or whose payment was returned.
    pub(crate) invoice: Option<InvoiceId>,
    pub(crate) movement: Movement,
}

impl IssuedEntry {
    /// The identifier of the invoice, or else the start of the transaction's hash.
    pub(crate) fn document(&self) -> String {
        match self.invoice {
            Some(invoice) => invoice.to_string(),
            None => hex::encode(&self.movement.transaction[..16]),
        }
    }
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

    /// All bookings of a stablecoin, in order.
    ///
    /// Money that returns to a payer is a refund, if the payer has paid at least as much for an invoice. The books
    /// prefer the invoice whose refund the merchant has asked for, and then the newest one.
    pub(crate) fn books(&self, money: &IssuedMoney) -> Result<Vec<IssuedEntry>, StoreError> {
        let read = self.ledger.store.read()?;
        let mut paid: BTreeMap<Address, Vec<(InvoiceId, Decimal)>> = BTreeMap::new();
        let mut entries = Vec::new();
        for movement in movements(&read, money)? {
            let Movement { amount, other, mut invoice, .. } = movement;
            let payments = paid.entry(other).or_default();
            if movement.is_expense {
                invoice = None;
            } else if amount < Decimal::ZERO {
                let fitting = payments.iter_mut().filter(|(_, left)| *left >= -amount);
                // On a tie, `max_by_key` returns the last element, which is the newest invoice.
                let refunded = fitting.max_by_key(|(paid, _)| Some(*paid) == invoice);
                invoice = refunded.map(|(paid, left)| {
                    *left += amount;
                    *paid
                });
            } else if let Some(invoice) = invoice {
                match payments.iter_mut().find(|(paid, _)| *paid == invoice) {
                    Some((_, left)) => *left += amount,
                    None => payments.push((invoice, amount)),
                }
            }
            let partner = if invoice.is_some() || movement.is_sale {
                Account::Customers
            } else {
                Account::Others
            };
            let (from, to) = match amount < Decimal::ZERO {
                true => (Account::Issued, partner),
                false => (partner, Account::Issued),
            };
            entries.push(IssuedEntry { from, to, invoice, movement });
        }
        Ok(entries)
    }

    pub(crate) fn invoice_of(&self, entry: &IssuedEntry) -> Result<Option<Record>, StoreError> {
        entry.invoice.map_or(Ok(None), |id| self.ledger.get(id))
    }

    /// A statement of the merchant's account with stablecoins. Its balances are those on the chain,
    /// without parts of the currency's smallest unit.
    ///
    /// # Errors
    /// Fails if the period is impossible, or if the database fails.
    pub(crate) fn statement(
        &self,
        account: String,
        period: Period,
        money: &IssuedMoney,
    ) -> Result<Statement, StatementError> {
        let (now, books) = (self.ledger.now().time, self.books(money)?);
        let until = period.until.min(now);
        let first = books.iter().find(|entry| !entry.movement.is_opening_balance());
        let since = period.since.or(first.map(|it| it.movement.at)).unwrap_or(until);
        if since > until {
            return Err(StatementError::Period);
        }
        let decimals = Unit::Currency(money.currency).decimals();
        let (mut balance, mut lines) = (Decimal::ZERO, Vec::new());
        for entry in books.iter().filter(|entry| entry.movement.at <= until) {
            let Movement { at, amount, transaction, .. } = entry.movement;
            let before = balance.trunc_with_scale(decimals);
            balance += amount;
            let value = (balance.trunc_with_scale(decimals) - before).abs();
            if value.is_zero() {
                continue;
            }
            // Earlier lines count only for the opening balance.
            let record = if at >= since { self.invoice_of(entry)? } else { None };
            lines.push(Line {
                // Date the account's initial balance at the epoch, so that it joins the opening
                // balance.
                at: if entry.movement.is_opening_balance() {
                    Timestamp::UNIX_EPOCH
                } else {
                    time(at)?
                },
                kind: match (amount < Decimal::ZERO, entry.to) {
                    (false, _) => Kind::Income,
                    (true, Account::Customers) => Kind::Refund,
                    (true, _) => Kind::Payment,
                },
                bitcoin: Msat::ZERO,
                value,
                per_bitcoin: Decimal::ZERO,
                document: entry.document(),
                order: record.and_then(|record| record.order_id()),
                payment: transaction.to_string(),
            });
        }
        compose(account, money.currency, [since, until, now], lines)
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
        for money in self.accepted {
            let mut payers: BTreeMap<Address, Decimal> = BTreeMap::new();
            for entry in self.books(money)? {
                if entry.invoice == Some(invoice) {
                    *payers.entry(entry.movement.other).or_default() += entry.movement.amount;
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
            for (money, payer, amount) in left {
                refunds.insert(money.refund(payer, amount), invoice.0)?;
            }
            Ok(())
        };
        self.ledger.store.write(remember).await?;
        Ok(Some(returns))
    }
}
