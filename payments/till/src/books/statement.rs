//! The books as a bank statement. All bitcoin of the shop is one account.

use warpline_bank::{Entry as Line, Kind, Statement};
use warpline_money::{Account, Booking};

use super::{Books, Entry, Valuation};
use crate::ledger::statement::{Period, StatementError, compose, time};

impl Books<'_> {
    /// The movements of a period in a currency. The balances are the sums of all earlier movements at
    /// their own prices, so they differ from the value of the bitcoin today.
    ///
    /// # Errors
    /// Fails if some bookings have no price, or if the database fails.
    pub(crate) fn statement(
        &self,
        account: String,
        period: Period,
        valuation: Valuation,
    ) -> Result<Statement, StatementError> {
        let now = self.ledger.now().time;
        let until = period.until.min(now);
        let mut books = self.entries()?;
        books.retain(|entry| entry.booking.at <= until);
        let first = books.first().map(|entry| entry.booking.at);
        let since = period.since.or(first).unwrap_or(until);
        if since > until {
            return Err(StatementError::Period);
        }
        compose(account, valuation.currency, [since, until, now], lines(&books, valuation)?)
    }
}

/// What money from an account means for the shop's bitcoin; `None` if it was there before.
const fn credit(from: Account) -> Option<Kind> {
    match from {
        Account::Customers => Some(Kind::Income),
        Account::Remittances => Some(Kind::Entrusted),
        _ => None,
    }
}

/// What money to an account means for the shop's bitcoin; `None` if it is still there.
const fn debit(to: Account) -> Option<Kind> {
    match to {
        Account::Customers => Some(Kind::Refund),
        Account::Remittances => Some(Kind::SentOn),
        Account::Others => Some(Kind::Payment),
        Account::Fees => Some(Kind::Fee),
        Account::Wallet | Account::Lightning | Account::Coins | Account::Issued => None,
    }
}

/// The lines for the entries, without those that move money between the accounts of the shop.
fn lines(books: &[Entry], valuation: Valuation) -> Result<Vec<Line>, StatementError> {
    let mut lines: Vec<Line> = Vec::new();
    let mut without_rate = Vec::new();
    for (entry, rate) in valuation.rates(books) {
        let Booking { at, from, to, amount } = entry.booking;
        let kinds = match [from, to] {
            // A partner has paid a customer's receiver, or got the money back.
            [Account::Others, _] | [Account::Remittances, Account::Others] => continue,
            _ => [credit(from), debit(to)],
        };
        if kinds == [None, None] {
            continue;
        }
        let Some(rate) = rate else {
            without_rate.push(at);
            continue;
        };
        let at = time(at)?;
        let line = |kind| Line {
            at,
            kind,
            bitcoin: amount,
            value: entry.value(rate),
            per_bitcoin: rate.per_bitcoin,
            document: entry.document.clone(),
            order: entry.order.clone(),
            payment: entry.payment.clone(),
        };
        // A booking between others has two lines, which add up to zero. For example, a provider keeps a
        // part of what the customer has paid.
        for line in kinds.into_iter().flatten().map(line) {
            let is_same = |it: &&mut Line| {
                (it.kind, &it.document, &it.payment) == (line.kind, &line.document, &line.payment)
            };
            match lines.last_mut().filter(is_same) {
                Some(last) => {
                    last.value += line.value;
                    last.bitcoin = last.bitcoin.plus(amount);
                }
                None => lines.push(line),
            }
        }
    }
    match without_rate.first() {
        Some(&first) => {
            let (count, first) = (without_rate.len(), time(first)?);
            Err(StatementError::NoRate { count, first, currency: valuation.currency })
        }
        None => Ok(lines),
    }
}
