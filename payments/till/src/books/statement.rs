//! The books as a bank statement. All bitcoin of the shop is one account.

use jiff::Timestamp;
use rust_decimal::Decimal;
use warpline_bank::{Entry as Line, Statement};
use warpline_money::Rate;

use super::{Books, Entry, Valuation};
use crate::{
    ledger::{
        index::books::View,
        statement::{Period, StatementError, compose, time},
    },
    store::StoreError,
};

/// The entries without a rate.
#[derive(Default)]
struct Unpriced {
    count: usize,
    /// The time of the first one in Unix seconds.
    first: Option<u64>,
}

impl Unpriced {
    fn add(&mut self, at: u64) {
        self.count += 1;
        self.first = Some(self.first.map_or(at, |first| first.min(at)));
    }
}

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
        if period.since.is_some_and(|since| since > until) {
            return Err(StatementError::Period);
        }
        let (view, start) = (self.view()?, period.since.unwrap_or(0));
        let (mut unpriced, mut lines, mut first) = (Unpriced::default(), Vec::new(), None);
        let opening = opening(&view, start, valuation, &mut unpriced)?;
        // If the end is a valid timestamp, so are the times of all entries.
        let end = time(until)?;
        self.each_in(&view, start..=until, Some(valuation), |entry, rate, _| {
            let at = entry.booking.at;
            first.get_or_insert(at);
            match rate {
                Some(rate) => add_lines(&mut lines, &entry, time(at).unwrap_or(end), rate),
                None if entry.kinds() == [None, None] => {}
                None => unpriced.add(at),
            }
        })?;
        let currency = valuation.currency;
        if let Unpriced { count, first: Some(first) } = unpriced {
            return Err(StatementError::NoRate { count, first: time(first)?, currency });
        }
        let since = period.since.or(first).unwrap_or(until);
        Ok(Statement { opening, ..compose(account, currency, [since, until, now], lines)? })
    }
}

/// The balance before the time `since`.
///
/// The index has precomputed the sum of the entries with their own rate in the currency. The other
/// entries need a fallback rate, which depends on `valuation`, so they are valued and rounded one
/// by one.
fn opening(
    view: &View,
    since: u64,
    valuation: Valuation,
    unpriced: &mut Unpriced,
) -> Result<Decimal, StoreError> {
    let mut balance = view.sum_before(valuation.currency, since)?;
    view.each_other_before(valuation.currency, since, |position, change| {
        let last = view.last_rate(valuation.currency, position)?;
        match valuation.fallback_rate(position.at, last) {
            Some(rate) => balance = balance.saturating_add(change.at(rate)),
            None => unpriced.add(position.at),
        }
        Ok(())
    })?;
    Ok(balance)
}

/// Appends the statement lines of `entry`. Consecutive lines of one kind and payment are merged.
fn add_lines(lines: &mut Vec<Line>, entry: &Entry, at: Timestamp, rate: Rate) {
    let (bitcoin, value) = (entry.booking.amount, entry.value(rate));
    for kind in entry.kinds().into_iter().flatten() {
        let is_same = |it: &&mut Line| {
            (it.kind, &it.document, &it.payment) == (kind, &entry.document, &entry.payment)
        };
        match lines.last_mut().filter(is_same) {
            Some(last) => {
                last.value += value;
                last.bitcoin = last.bitcoin.plus(bitcoin);
            }
            None => lines.push(Line {
                at,
                kind,
                bitcoin,
                value,
                per_bitcoin: rate.per_bitcoin,
                document: entry.document.clone(),
                order: entry.order.clone(),
                payment: entry.payment.clone(),
            }),
        }
    }
}
