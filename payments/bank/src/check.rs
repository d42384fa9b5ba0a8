//! What the files of a bank say about payments.
//!
//! A payment that is wrongly called open gets paid twice. So each trace of a payment leads to a booking or to
//! a [`Note`]: its own identifier, that of its order, or just an equal amount.

mod findings;
mod index;
mod progress;
mod receiver;

use std::collections::BTreeMap;

use rust_decimal::Decimal;

pub use self::findings::{Finding, Findings, Note, Ordered, Outcome, Refusal};
use self::{
    index::{Index, Shares},
    progress::{Notice, Progress},
};
use crate::{
    files::BankFiles,
    order::{LIST, split_id},
    read::{Booking, Report},
    status::{Status, Verdict},
    tally::{Novelty, Sighting, Tally},
    text::is_same_account,
};

impl BankFiles {
    /// Finds the bookings and the status of each payment. The order of the files does not matter.
    pub fn check(&self, payments: &[Ordered]) -> Findings<'_> {
        let (reports, statuses) = (&self.content.reports, &self.content.statuses);
        let checked = check(reports, statuses, payments);
        let movement = |(report, booking): Place| &reports[report].bookings[booking].movement;
        Findings {
            movements: checked.outcomes.into_iter().map(|(at, it)| (movement(at), it)).collect(),
            pending: checked.pending.into_iter().map(movement).collect(),
            payments: checked.payments,
            other_refusals: checked.other_refusals,
        }
    }
}

/// The index of a report, and that of a booking in it.
type Place = (usize, usize);

/// The same as [`Findings`], with places for movements.
#[derive(Default)]
pub(crate) struct Checked {
    pub(crate) outcomes: Vec<(Place, Outcome)>,
    pending: Vec<Place>,
    pub(crate) payments: Vec<Finding>,
    other_refusals: Vec<Refusal>,
}

pub(crate) fn check(reports: &[Report], statuses: &[Status], payments: &[Ordered]) -> Checked {
    let progress = payments.iter().map(Progress::new).collect();
    let mut checker = Checker { payments, index: Index::new(payments), progress };
    let mut checked = Checked::default();
    for status in statuses {
        checked.other_refusals.extend(checker.note_status(status));
    }
    let mut bookings = Vec::new();
    for (number, report) in reports.iter().enumerate() {
        bookings
            .extend(report.bookings.iter().enumerate().map(|(at, it)| ((number, at), report, it)));
    }
    // Some banks begin with the newest entry, but a payment cannot come back before it has left. Single
    // payments can explain a sum.
    bookings
        .sort_by_key(|(_, _, it)| (it.movement.amount >= Decimal::ZERO, checker.index.is_sum(it)));
    let (mut others, mut nameless) = (BTreeMap::<_, Tally>::new(), Vec::new());
    for (place, report, booking) in bookings {
        let shares = checker.index.shares(report.currency, booking, &checker.progress);
        if booking.is_pending {
            checked.pending.extend(checker.note_pending(report, booking, &shares).then_some(place));
            continue;
        }
        let outcome = checker.book(report, booking, &shares).unwrap_or_else(|| {
            let key = (&report.account, report.currency.code(), &booking.movement.payment);
            let sighting = sighting(report, booking, booking.movement.amount, false);
            let is_new = others.entry(key).or_default().add(&sighting) == Novelty::New;
            if is_new { Outcome::Unknown } else { Outcome::Repeated }
        });
        if shares.is_empty() && is_nameless_debit(booking) {
            nameless.push((report, booking));
        }
        checked.outcomes.push((place, outcome));
    }
    checker.suspect(&nameless);
    checked.payments = checker.progress.into_iter().map(Progress::finish).collect();
    checked
}

/// Whether money has left, and nothing shows that it belongs to other payments.
fn is_nameless_debit(booking: &Booking) -> bool {
    booking.movement.amount < Decimal::ZERO
        && booking.movement.payment.is_none()
        && booking.unpriced.is_empty()
        && !booking.orders.iter().any(|id| split_id(id).0.starts_with(LIST))
}

fn sighting(report: &Report, booking: &Booking, amount: Decimal, is_sum: bool) -> Sighting {
    let movement = &booking.movement;
    Sighting {
        source: report.source,
        is_sum,
        reference: format!("{} {}", report.account, movement.reference),
        has_reference: booking.has_reference,
        day: movement.booked_on.map(|day| day.to_string()).unwrap_or_default(),
        booked: movement.amount,
        amount,
    }
}

fn unclear(report: &Report, booking: &Booking, order: Option<String>) -> Note {
    let (amount, day) = (booking.movement.amount, booking.movement.booked_on);
    Note::Unclear { amount, currency: report.currency, day, order }
}

struct Checker<'a> {
    payments: &'a [Ordered],
    index: Index<'a>,
    progress: Vec<Progress<'a>>,
}

impl<'a> Checker<'a> {
    /// Notes a decision of the bank. Returns it if it is a refusal that belongs to no payment.
    fn note_status(&mut self, status: &'a Status) -> Option<Refusal> {
        let concerned = self.index.concerned(status);
        for payment in &concerned {
            self.progress[*payment].notices.push(Notice {
                created_at: &status.created_at,
                order: status.payment.is_none().then_some(&status.order),
                status: Some(status),
            });
        }
        let is_refusal = matches!(status.verdict, Verdict::Refused | Verdict::Duplicate);
        let id = status.payment.as_ref().or(status.block.as_ref()).unwrap_or(&status.order);
        (is_refusal && concerned.is_empty())
            .then(|| Refusal { id: id.clone(), reason: status.reason.clone() })
    }

    /// Notes an entry that is not booked yet. Returns whether it belongs to a payment.
    fn note_pending(&mut self, report: &'a Report, booking: &Booking, shares: &Shares) -> bool {
        let payments = shares.known.iter().map(|(payment, _)| payment).chain(&shares.unclear);
        for payment in payments.filter(|_| booking.movement.amount < Decimal::ZERO) {
            let notice = Notice { created_at: &report.created_at, order: None, status: None };
            self.progress[*payment].notices.push(notice);
        }
        !shares.is_empty()
    }

    /// Counts a booking for its payments. Returns `None` if it counts for none.
    fn book(&mut self, report: &'a Report, booking: &Booking, shares: &Shares) -> Option<Outcome> {
        for payment in &shares.unclear {
            self.progress[*payment].doubt(unclear(report, booking, shares.order.clone()));
        }
        let is_sum = self.index.is_sum(booking);
        let mut others = receiver::other_accounts(booking, shares, self.payments);
        // In a return, the receiver is the payer. Some banks name the payer's account in a debit too.
        others.retain(|_, account| {
            booking.movement.amount < Decimal::ZERO && !is_same_account(account, &report.account)
        });
        let count = |(payment, amount): &(usize, Decimal)| {
            let sighting = sighting(report, booking, *amount, is_sum);
            if let Some(account) = others.get(payment) {
                self.progress[*payment].misdirect(account, &sighting);
            }
            self.progress[*payment].count(&report.account, sighting, &booking.movement.reason)
        };
        let urgency = |outcome: &Outcome| match outcome {
            Outcome::Unknown | Outcome::Repeated => 0,
            Outcome::Paid => 1,
            Outcome::PartlyPaid | Outcome::Returned => 2,
            Outcome::PaidTooMuch => 3,
        };
        shares.known.iter().filter_map(count).max_by_key(urgency)
    }

    /// Finds debits without identifiers that have the amount of an open payment, or of all open payments of an
    /// order. They prove nothing, because the salaries of the last month had the same amounts.
    fn suspect(&mut self, debits: &[(&Report, &Booking)]) {
        let mut by_amount = BTreeMap::<_, Vec<_>>::new();
        for (report, booking) in debits {
            let booked = (-booking.movement.amount, report.currency);
            for (amount, currency) in [booked].into_iter().chain(booking.instructed) {
                by_amount.entry((amount, currency.code())).or_default().push((*report, *booking));
            }
        }
        let singles = (0..self.payments.len()).map(|payment| vec![payment]);
        for mut group in self.index.orders().map(<[_]>::to_vec).chain(singles) {
            group.retain(|it| {
                self.progress[*it].is_untouched() && self.payments[*it].order.is_some()
            });
            let Some(first) = group.first().map(|it| &self.payments[*it]) else { continue };
            let sum: Decimal = group.iter().map(|it| self.payments[*it].amount).sum();
            let fits = |(_, booking): &&(_, &Booking)| match &booking.receiver {
                Some(receiver) => group.len() == 1 && is_same_account(receiver, &first.account),
                None => true,
            };
            let debits = by_amount.get(&(sum, first.currency.code()));
            if let Some((report, booking)) = debits.into_iter().flatten().find(fits) {
                for payment in &group {
                    self.progress[*payment].suspicion = Some(unclear(report, booking, None));
                }
            }
        }
    }
}
