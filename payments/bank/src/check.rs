//! Bank reconciliation: matches statements and status reports with the payments of `pain.001`
//! orders.
//!
//! An [`Allocation`] splits each [booking](crate::read::Booking) among the payments, and its
//! [sightings](crate::Sighting) are kept to detect duplicates.
//!
//! A payment that is wrongly reported as unpaid gets paid twice. So each match gives a booking or a
//! [`Note`], whether it is by the payment's id, by its order's id, or only by the amount.

mod findings;
mod index;
mod progress;
mod receiver;

use std::collections::BTreeMap;

use rust_decimal::Decimal;

pub use self::findings::{Finding, Findings, Note, Ordered, Outcome, Refusal};
use self::{
    index::{Allocation, Index},
    progress::{PaymentState, StatusEvent},
};
use crate::{
    files::BankFiles,
    order::{LIST_ID_PREFIX, split_id},
    read::{Booking, Report},
    status::{Status, Verdict},
    tally::{BookingCounter, DedupResult, Sighting},
    text::is_same_account,
    transfers::{BankTransfers, Checked},
};

impl BankTransfers {
    /// The transfers as the input of [`BankFiles::check`], which then finds all orders that [`write`](Self::write)
    /// makes for them.
    pub fn ordered(&self) -> Vec<Ordered> {
        let order = self.list_id();
        let ordered = |Checked { id, to, amount, .. }: &Checked| Ordered {
            order: Some(order.clone()),
            ..Ordered::new(id.clone(), to.number().to_owned(), *amount, self.currency)
        };
        self.list.iter().map(ordered).collect()
    }
}

impl BankFiles {
    /// Finds the bookings and the status of each payment. The order of the files does not matter.
    pub fn check(&self, payments: &[Ordered]) -> Findings<'_> {
        let (reports, statuses) = (&self.content.reports, &self.content.statuses);
        let checked = check(reports, statuses, payments);
        let movement =
            |(report, booking): BookingIndex| &reports[report].bookings[booking].movement;
        Findings {
            movements: checked.outcomes.into_iter().map(|(at, it)| (movement(at), it)).collect(),
            pending: checked.pending.into_iter().map(movement).collect(),
            payments: checked.payments,
            other_refusals: checked.other_refusals,
        }
    }
}

/// The index of a report, and that of a booking in it.
type BookingIndex = (usize, usize);

/// As [`Findings`], with indices in place of references to movements.
#[derive(Default)]
struct Reconciliation {
    outcomes: Vec<(BookingIndex, Outcome)>,
    pending: Vec<BookingIndex>,
    payments: Vec<Finding>,
    other_refusals: Vec<Refusal>,
}

fn check(reports: &[Report], statuses: &[Status], payments: &[Ordered]) -> Reconciliation {
    let states = payments.iter().map(PaymentState::new).collect();
    let mut checker = Checker { payments, index: Index::new(payments), states };
    let mut checked = Reconciliation::default();
    for status in statuses {
        checked.other_refusals.extend(checker.record_status(status));
    }
    let mut bookings = Vec::new();
    for (number, report) in reports.iter().enumerate() {
        bookings
            .extend(report.bookings.iter().enumerate().map(|(at, it)| ((number, at), report, it)));
    }
    // Process debits before their returns, because some banks list the newest entry first. Process single payments
    // before batch totals, so that a total can be recognised as the sum of payments that are counted already.
    bookings
        .sort_by_key(|(_, _, it)| (it.movement.amount >= Decimal::ZERO, checker.index.is_sum(it)));
    let (mut others, mut unidentified) = (BTreeMap::<_, BookingCounter>::new(), Vec::new());
    for (position, report, booking) in bookings {
        let allocation = checker.index.allocation(report.currency, booking, &checker.states);
        if booking.is_pending {
            checked
                .pending
                .extend(checker.record_pending(report, booking, &allocation).then_some(position));
            continue;
        }
        let outcome = checker.book(report, booking, &allocation).unwrap_or_else(|| {
            let key = (&report.account, report.currency.code(), &booking.movement.payment);
            let sighting = sighting(report, booking, booking.movement.amount, false);
            let is_new = others.entry(key).or_default().add(&sighting) == DedupResult::New;
            if is_new { Outcome::Unknown } else { Outcome::Repeated }
        });
        if allocation.is_empty() && is_unidentified_debit(booking) {
            unidentified.push((report, booking));
        }
        checked.outcomes.push((position, outcome));
    }
    checker.match_by_amount(&unidentified);
    checked.payments = checker.states.into_iter().map(PaymentState::finish).collect();
    checked
}

/// Whether this is a debit without an id of a payment or of an order that this crate has written for a payment list.
fn is_unidentified_debit(booking: &Booking) -> bool {
    booking.movement.amount < Decimal::ZERO
        && booking.movement.payment.is_none()
        && booking.without_amount.is_empty()
        && !booking.orders.iter().any(|id| split_id(id).0.starts_with(LIST_ID_PREFIX))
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
    states: Vec<PaymentState<'a>>,
}

impl<'a> Checker<'a> {
    /// Records a `pain.002` status. Returns it if it is a rejection that matches no payment.
    fn record_status(&mut self, status: &'a Status) -> Option<Refusal> {
        let affected_payments = self.index.affected_payments(status);
        for payment in &affected_payments {
            self.states[*payment].events.push(StatusEvent {
                created_at: &status.created_at,
                order: status.payment.is_none().then_some(&status.order),
                status: Some(status),
            });
        }
        let is_refusal = matches!(status.verdict, Verdict::Refused | Verdict::Duplicate);
        let id = status.payment.as_ref().or(status.block.as_ref()).unwrap_or(&status.order);
        (is_refusal && affected_payments.is_empty())
            .then(|| Refusal { id: id.clone(), reason: status.reason.clone() })
    }

    /// Notes an entry that is not booked yet. Returns whether it belongs to a payment.
    fn record_pending(
        &mut self,
        report: &'a Report,
        booking: &Booking,
        allocation: &Allocation,
    ) -> bool {
        let payments =
            allocation.known.iter().map(|(payment, _)| payment).chain(&allocation.unclear);
        for payment in payments.filter(|_| booking.movement.amount < Decimal::ZERO) {
            let event = StatusEvent { created_at: &report.created_at, order: None, status: None };
            self.states[*payment].events.push(event);
        }
        !allocation.is_empty()
    }

    /// Counts a booking for its payments. Returns `None` if it counts for none.
    fn book(
        &mut self,
        report: &'a Report,
        booking: &Booking,
        allocation: &Allocation,
    ) -> Option<Outcome> {
        for payment in &allocation.unclear {
            self.states[*payment].record_mismatch(unclear(
                report,
                booking,
                allocation.order.clone(),
            ));
        }
        let is_sum = self.index.is_sum(booking);
        let mut others = receiver::other_accounts(booking, allocation, self.payments);
        // `others` has the payments that went to an unexpected account. Only debits count, because the creditor of a
        // return is the payer. The payer's own account is ignored, because some banks name it in a debit too.
        others.retain(|_, account| {
            booking.movement.amount < Decimal::ZERO && !is_same_account(account, &report.account)
        });
        let count = |(payment, amount): &(usize, Decimal)| {
            let sighting = sighting(report, booking, *amount, is_sum);
            if let Some(account) = others.get(payment) {
                self.states[*payment].record_wrong_account(account, &sighting);
            }
            self.states[*payment].count(&report.account, sighting, &booking.movement.reason)
        };
        let severity = |outcome: &Outcome| match outcome {
            Outcome::Unknown | Outcome::Repeated => 0,
            Outcome::Paid => 1,
            Outcome::PartlyPaid | Outcome::Returned => 2,
            Outcome::PaidTooMuch => 3,
        };
        allocation.known.iter().filter_map(count).max_by_key(severity)
    }

    /// Flags unpaid payments, or whole orders, whose amount equals a debit without ids. That is no
    /// proof: last month's salaries had the same amounts.
    fn match_by_amount(&mut self, debits: &[(&Report, &Booking)]) {
        let mut by_amount = BTreeMap::<_, Vec<_>>::new();
        for (report, booking) in debits {
            let booked = (-booking.movement.amount, report.currency);
            for (amount, currency) in [booked].into_iter().chain(booking.instructed) {
                by_amount.entry((amount, currency.code())).or_default().push((*report, *booking));
            }
        }
        let singles = (0..self.payments.len()).map(|payment| vec![payment]);
        for mut group in self.index.orders().map(<[_]>::to_vec).chain(singles) {
            group
                .retain(|it| self.states[*it].is_untouched() && self.payments[*it].order.is_some());
            let Some(first) = group.first().map(|it| &self.payments[*it]) else { continue };
            let sum: Decimal = group.iter().map(|it| self.payments[*it].amount).sum();
            let fits = |(_, booking): &&(_, &Booking)| match &booking.receiver {
                Some(receiver) => group.len() == 1 && is_same_account(receiver, &first.account),
                None => true,
            };
            let debits = by_amount.get(&(sum, first.currency.code()));
            if let Some((report, booking)) = debits.into_iter().flatten().find(fits) {
                for payment in &group {
                    self.states[*payment].amount_match = Some(unclear(report, booking, None));
                }
            }
        }
    }
}
