//! The state of one payment during a bank reconciliation: its [statuses](crate::status::Status), and the
//! [sightings](crate::Sighting) of its bookings.

use rust_decimal::Decimal;

use super::findings::{Finding, Note, Ordered, Outcome};
use crate::{
    status::{Status, Verdict},
    tally::{BookingCounter, DedupResult, Sighting},
    text::is_same_account,
};

/// A status of a payment, or an entry that is not booked yet.
pub(super) struct StatusEvent<'a> {
    /// The creation time of the file. One bank uses one format, so the strings sort by time.
    pub(super) created_at: &'a str,
    /// The order's id, if the status is for the whole order.
    pub(super) order: Option<&'a String>,
    /// `None` for a pending entry of a statement.
    pub(super) status: Option<&'a Status>,
}

impl StatusEvent<'_> {
    fn verdict(&self) -> Verdict {
        self.status.map_or(Verdict::Accepted, |status| status.verdict)
    }

    fn reason(&self) -> String {
        self.status.map(|status| status.reason.clone()).unwrap_or_default()
    }
}

/// The debits of a payment that went to another account than the ordered one.
#[derive(Default)]
struct Misdirected {
    account: String,
    counter: BookingCounter,
    amount: Decimal,
    /// The day of the first debit. An earlier return belongs to another debit.
    day: String,
}

pub(super) struct PaymentState<'a> {
    payment: &'a Ordered,
    pub(super) counter: BookingCounter,
    /// What the receiver still has to get.
    outstanding: Decimal,
    /// The account from which the money has left.
    payer: Option<&'a str>,
    pub(super) events: Vec<StatusEvent<'a>>,
    /// A debit that names the payment or its order, but has another amount.
    mismatched_debit: Option<Note>,
    /// The same for a credit.
    mismatched_credit: Option<Note>,
    /// A debit without identifiers whose amount fits.
    pub(super) amount_match: Option<Note>,
    misdirected: Option<Misdirected>,
    /// The day and the amount of each return.
    returns: Vec<(String, Decimal)>,
    finding: Finding,
}

impl<'a> PaymentState<'a> {
    pub(super) fn new(payment: &'a Ordered) -> Self {
        let mut counter = BookingCounter::default();
        let counted = payment.sightings.iter().filter(|it| counter.add(it) == DedupResult::New);
        let mut returns: Vec<_> = counted.map(|it| (it.day.clone(), it.amount)).collect();
        let outstanding =
            payment.amount + returns.iter().map(|(_, amount)| amount).sum::<Decimal>();
        returns.retain(|(_, amount)| *amount > Decimal::ZERO);
        Self {
            payment,
            counter,
            outstanding,
            payer: None,
            events: Vec::new(),
            mismatched_debit: None,
            mismatched_credit: None,
            amount_match: None,
            misdirected: None,
            returns,
            finding: Finding::default(),
        }
    }

    /// Counts a booking on an account. Returns `None` if it is the arrival on the receiver's account.
    pub(super) fn count(
        &mut self,
        account: &'a str,
        sighting: Sighting,
        reason: &Option<String>,
    ) -> Option<Outcome> {
        let amount = sighting.amount;
        if amount < Decimal::ZERO {
            self.payer = Some(account);
        } else if reason.is_none()
            && self.payer.is_some_and(|payer| payer != account)
            && is_same_account(account, &self.payment.account)
        {
            return None;
        }
        self.finding.is_booked = true;
        let dedup_result = self.counter.add(&sighting);
        if dedup_result == DedupResult::New && amount > Decimal::ZERO {
            self.returns.push((sighting.day.clone(), amount));
        }
        if dedup_result != DedupResult::Known {
            self.finding.sightings.push(sighting);
            self.finding.reason = reason.clone().or(self.finding.reason.take());
        }
        if dedup_result != DedupResult::New {
            return Some(Outcome::Repeated);
        }
        self.finding.is_new = true;
        self.finding.change += amount;
        Some(Outcome::of(amount, &mut self.outstanding))
    }

    /// Notes that a debit went to another account than the ordered one.
    pub(super) fn record_wrong_account(&mut self, account: &str, sighting: &Sighting) {
        let first = || Misdirected { day: sighting.day.clone(), ..Misdirected::default() };
        let debits = self.misdirected.get_or_insert_with(first);
        if debits.counter.add(sighting) == DedupResult::New {
            debits.amount -= sighting.amount;
            debits.day = sighting.day.as_str().min(&debits.day).to_owned();
            account.clone_into(&mut debits.account);
        }
    }

    pub(super) fn record_mismatch(&mut self, note: Note) {
        let is_credit = matches!(note, Note::Unclear { amount, .. } if amount > Decimal::ZERO);
        if is_credit {
            self.mismatched_credit = Some(note);
        } else {
            self.mismatched_debit = Some(note);
        }
    }

    pub(super) fn is_refused(&self) -> bool {
        self.payment.is_refused || self.events.iter().any(|it| it.verdict() == Verdict::Refused)
    }

    /// Whether the bank has neither booked nor refused the payment.
    pub(super) fn is_untouched(&self) -> bool {
        self.counter.last_day().is_none() && !self.is_refused()
    }

    pub(super) fn finish(mut self) -> Finding {
        let (debit, credit) = (self.mismatched_debit.take(), self.mismatched_credit.take());
        let note = match self.outstanding > Decimal::ZERO {
            true => match self.status() {
                Some(note @ (Note::Refused { .. } | Note::Settled)) if debit.is_none() => {
                    Some(note)
                }
                status => debit.or(self.amount_match.take()).or(status),
            },
            false => credit,
        };
        let misdirected = self.misdirected.filter(|debits| {
            let later = self.returns.iter().filter(|(day, _)| day.is_empty() || *day >= debits.day);
            later.map(|(_, amount)| amount).sum::<Decimal>() < debits.amount
        });
        Finding { note, other_account: misdirected.map(|it| it.account), ..self.finding }
    }

    /// The bank's latest status of a payment that is not fully paid.
    fn status(&self) -> Option<Note> {
        // Of events with the same time, the first one is the most detailed.
        let last = |verdict| {
            let events = self.events.iter().rev().filter(|it| it.verdict() == verdict);
            events.max_by_key(|it| it.created_at)
        };
        let (refusal, booked_on) = (last(Verdict::Refused), self.counter.last_day());
        let is_current = |event: &&StatusEvent<'_>| {
            // A later event overrules a refusal, unless it is a status of that same whole order: a bank accepts an
            // order even if it refuses some payments in it.
            let overrules = |refusal: &StatusEvent<'_>| {
                event.created_at > refusal.created_at
                    && event.order != refusal.status.map(|it| &it.order)
            };
            let day = event.created_at.get(..10).unwrap_or_default();
            refusal.is_none_or(overrules) && booked_on.is_none_or(|booked_on| day > booked_on)
        };
        let has = |verdict| self.events.iter().filter(is_current).any(|it| it.verdict() == verdict);
        let duplicate = last(Verdict::Duplicate).filter(is_current);
        // Only a later match ends the warning. A bank can accept an order that still awaits authorisation.
        let verified_at = last(Verdict::PayeeVerified).map(|it| it.created_at);
        let current = self.events.iter().rev().filter(is_current);
        let unverified = current
            .filter(|it| {
                it.verdict() == Verdict::PayeeUnverified && Some(it.created_at) >= verified_at
            })
            .max_by_key(|it| it.created_at);
        match (duplicate, unverified) {
            _ if booked_on.is_none() && has(Verdict::Settled) => Some(Note::Settled),
            (Some(event), _) => Some(Note::Duplicate { reason: event.reason() }),
            (None, Some(event)) => Some(Note::PayeeUnverified { reason: event.reason() }),
            _ if has(Verdict::Accepted) || has(Verdict::PayeeVerified) => Some(Note::Pending),
            (None, None) => refusal.map(|event| Note::Refused { reason: event.reason() }),
        }
    }
}
