//! The period and balances of a bank statement. The bitcoin books and the stablecoin books supply
//! the lines.

use jiff::Timestamp;
use rust_decimal::Decimal;
use warpline_bank::{Entry as Line, Statement};
use warpline_money::Currency;

use crate::store::StoreError;

/// The time of a statement in Unix seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Period {
    /// The first second; `None` for the first booking.
    pub(crate) since: Option<u64>,
    /// The last second. A statement ends now at the latest.
    pub(crate) until: u64,
}

/// There is no statement.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatementError {
    /// The shop does not know the value of some bookings.
    #[error(
        "{count} bookings have no price in {}, the first at {first}: choose the price of one bitcoin for them (`rate`)",
        currency.code()
    )]
    NoRate {
        /// The number of these bookings.
        count: usize,
        /// The time of the first one.
        first: Timestamp,
        /// The currency of the statement.
        currency: Currency,
    },
    /// The period starts after its end, or in the future.
    #[error("the period starts after its end, or in the future")]
    Period,
    /// A time is outside of the calendar.
    #[error(transparent)]
    Time(#[from] jiff::Error),
    /// The database has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Builds the statement for `since..=until`, created at `now`. Lines before `since` form the
/// opening balance.
pub(crate) fn compose(
    account: String,
    currency: Currency,
    [since, until, now]: [u64; 3],
    lines: Vec<Line>,
) -> Result<Statement, StatementError> {
    let (since, until, created_at) = (time(since)?, time(until)?, time(now)?);
    let (earlier, entries) = lines.into_iter().partition(|line| line.at < since);
    let mut statement = Statement {
        account,
        currency,
        since,
        until,
        created_at,
        opening: Decimal::ZERO,
        entries: earlier,
    };
    statement.opening = statement.closing();
    statement.entries = entries;
    Ok(statement)
}

pub(crate) fn time(seconds: u64) -> Result<Timestamp, jiff::Error> {
    Timestamp::from_second(i64::try_from(seconds).unwrap_or(i64::MAX))
}
