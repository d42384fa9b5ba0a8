//! The journal as bank statements. All bitcoin of the shop is one account, and so is each stablecoin.

use jiff::civil::Date;
use rust_decimal::Decimal;
use warpline_bank::{BookingDays, Entry as Line, Kind, Statement};
use warpline_money::{Account, Currency, Msat, Unit};

use super::{Priced, Pricing};
use crate::{
    IssuedMoney,
    ledger::{
        journal::{Amount, Book, Entry, Journal, Role},
        statement::{Period, StatementError, time},
    },
};

/// The lines of a period. Times are in Unix seconds.
pub(crate) struct Draft {
    currency: Currency,
    /// `None` until the first entry, if the request names no start.
    since: Option<u64>,
    until: u64,
    opening: Decimal,
    lines: Vec<Line>,
    days: Vec<Date>,
}

impl Draft {
    fn new(
        journal: &Journal,
        period: Period,
        book: Book,
        currency: Currency,
    ) -> Result<Self, StatementError> {
        let Period { since, until } = period;
        if since > Some(until) {
            return Err(StatementError::Period);
        }
        let opening = journal.sum_before(book, since.unwrap_or(0))?;
        Ok(Self { currency, since, until, opening, lines: Vec::new(), days: Vec::new() })
    }

    /// Adds a line. The parts of a bitcoin payment with one kind make one line.
    fn add(
        &mut self,
        entry: &Entry,
        kind: Kind,
        value: Decimal,
        per_bitcoin: Decimal,
    ) -> Result<(), StatementError> {
        let movement = &entry.movement;
        let line = Line {
            at: time(movement.at)?,
            kind,
            bitcoin: movement.amount.bitcoin().unwrap_or_default(),
            value: if entry.is_reversal { -value } else { value },
            per_bitcoin,
            document: movement.document.clone(),
            order: movement.title.clone().or_else(|| movement.order.clone()),
            payment: entry.reference(),
        };
        match self.lines.last_mut().filter(|_| line.bitcoin > Msat::ZERO) {
            Some(last)
                if (last.kind, &last.document, &last.payment)
                    == (kind, &line.document, &line.payment) =>
            {
                last.value += line.value;
                last.bitcoin = last.bitcoin.plus(line.bitcoin);
            }
            _ => {
                self.lines.push(line);
                self.days.push(entry.day);
            }
        }
        Ok(())
    }

    pub(crate) fn finish(
        self,
        journal: &Journal,
        account: String,
        now: u64,
    ) -> Result<(Statement, BookingDays), StatementError> {
        let Self { currency, since, until, opening, lines: entries, days } = self;
        let since = since.unwrap_or(until);
        let [first, last] = [since, until].map(|it| journal.state.calendar.day(it));
        let statement = Statement {
            account,
            currency,
            since: time(since)?,
            until: time(until)?,
            created_at: time(now)?,
            opening,
            entries,
        };
        Ok((statement, BookingDays { first, last, entries: days }))
    }
}

/// The balances are the sums of all earlier movements at their own prices, and not the value of the bitcoin today.
pub(crate) fn bitcoin_statement(
    journal: &Journal,
    period: Period,
    pricing: Pricing,
) -> Result<Draft, StatementError> {
    let currency = pricing.currency;
    let mut draft = Draft::new(journal, period, Book::Bitcoin(currency), currency)?;
    let mut unpriced = Vec::new();
    let mut price = |entry: &Entry| {
        pricing.of(journal, entry).map(|priced| match priced {
            Priced::At(price) => Some(price),
            Priced::Unknown if entry.movement.kinds() != [None, None] => {
                unpriced.push(entry.key);
                None
            }
            Priced::Unknown | Priced::Elsewhere => None,
        })
    };
    journal.each_without_rate(currency, period.since.unwrap_or(0), |entry| {
        let change = price(&entry)?.map(|price| entry.change(currency, price));
        draft.opening = draft.opening.saturating_add(change.unwrap_or_default());
        Ok(())
    })?;
    for entry in journal.entries(period.times())? {
        let entry = entry?;
        if entry.movement.amount.bitcoin().is_none() {
            continue;
        }
        draft.since.get_or_insert(entry.key.0);
        let Some(price) = price(&entry)? else { continue };
        for kind in entry.movement.kinds().into_iter().flatten() {
            draft.add(&entry, kind, entry.movement.amount.value(currency, price), price)?;
        }
    }
    match unpriced.iter().min() {
        Some(first)
            if journal.state.currency == Some(currency) && journal.is_unvalued(*first)? =>
        {
            Err(StatementError::NoRateYet)
        }
        Some((first, _)) => {
            Err(StatementError::NoRate { count: unpriced.len(), first: time(*first)?, currency })
        }
        None => Ok(draft),
    }
}

/// The balances are those on the chain, without parts of the currency's smallest unit.
pub(crate) fn token_statement(
    journal: &Journal,
    period: Period,
    money: &IssuedMoney,
) -> Result<Draft, StatementError> {
    let mut draft = Draft::new(journal, period, Book::Token(money.account()), money.currency)?;
    let whole =
        |balance: Decimal| balance.trunc_with_scale(Unit::Currency(money.currency).decimals());
    let mut balance = draft.opening;
    draft.opening = whole(balance);
    for entry in journal.entries(period.times())? {
        let entry = entry?;
        let Amount::Token { account, other, .. } = entry.movement.amount else { continue };
        if account != money.account() || entry.role != Role::Movement {
            continue;
        }
        let before = whole(balance);
        balance += entry.signed(entry.movement.token_change());
        let value = (whole(balance) - before).abs();
        if other.is_none() {
            draft.opening += value;
            continue;
        }
        draft.since.get_or_insert(entry.key.0);
        let kind = match entry.movement.to {
            Account::Issued => Kind::Income,
            Account::Customers => Kind::Refund,
            _ => Kind::Payment,
        };
        if !value.is_zero() {
            draft.add(&entry, kind, value, Decimal::ZERO)?;
        }
    }
    Ok(draft)
}
