//! What is known about one payment during a check.

use rust_decimal::Decimal;

use super::findings::{Finding, Note, Ordered, Outcome};
use crate::{
    status::{Status, Verdict},
    tally::{Novelty, Sighting, Tally},
    text::is_same_account,
};

/// A status of a payment, or an entry that is not booked yet.
pub(super) struct Notice<'a> {
    /// When the bank has made the file. One bank writes all times alike, so the texts can be compared.
    pub(super) created_at: &'a str,
    /// The order, if the notice does not name the payment itself.
    pub(super) order: Option<&'a String>,
    /// `None` for an entry.
    pub(super) status: Option<&'a Status>,
}

impl Notice<'_> {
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
    tally: Tally,
    amount: Decimal,
    /// The day of the first debit. An earlier return belongs to another debit.
    day: String,
}

pub(super) struct Progress<'a> {
    payment: &'a Ordered,
    pub(super) tally: Tally,
    /// What the receiver still has to get.
    open: Decimal,
    /// The account from which the money has left.
    payer: Option<&'a str>,
    pub(super) notices: Vec<Notice<'a>>,
    /// A debit and a credit that name the payment or its order, but whose amounts do not fit.
    doubts: [Option<Note>; 2],
    /// A debit without identifiers whose amount fits.
    pub(super) suspicion: Option<Note>,
    misdirected: Option<Misdirected>,
    /// The day and the amount of each return.
    returns: Vec<(String, Decimal)>,
    finding: Finding,
}

impl<'a> Progress<'a> {
    pub(super) fn new(payment: &'a Ordered) -> Self {
        let mut tally = Tally::default();
        let counted = payment.sightings.iter().filter(|it| tally.add(it) == Novelty::New);
        let mut returns: Vec<_> = counted.map(|it| (it.day.clone(), it.amount)).collect();
        let open = payment.amount + returns.iter().map(|(_, amount)| amount).sum::<Decimal>();
        returns.retain(|(_, amount)| *amount > Decimal::ZERO);
        Self {
            payment,
            tally,
            open,
            payer: None,
            notices: Vec::new(),
            doubts: [None, None],
            suspicion: None,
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
        let novelty = self.tally.add(&sighting);
        if novelty == Novelty::New && amount > Decimal::ZERO {
            self.returns.push((sighting.day.clone(), amount));
        }
        if novelty != Novelty::Known {
            self.finding.sightings.push(sighting);
            self.finding.reason = reason.clone().or(self.finding.reason.take());
        }
        if novelty != Novelty::New {
            return Some(Outcome::Repeated);
        }
        self.finding.is_new = true;
        self.finding.change += amount;
        Some(Outcome::of(amount, &mut self.open))
    }

    /// Notes that a debit went to another account than the ordered one.
    pub(super) fn misdirect(&mut self, account: &str, sighting: &Sighting) {
        let first = || Misdirected { day: sighting.day.clone(), ..Misdirected::default() };
        let debits = self.misdirected.get_or_insert_with(first);
        if debits.tally.add(sighting) == Novelty::New {
            debits.amount -= sighting.amount;
            debits.day = sighting.day.as_str().min(&debits.day).to_owned();
            account.clone_into(&mut debits.account);
        }
    }

    pub(super) fn doubt(&mut self, note: Note) {
        let is_credit = matches!(note, Note::Unclear { amount, .. } if amount > Decimal::ZERO);
        self.doubts[usize::from(is_credit)] = Some(note);
    }

    pub(super) fn is_refused(&self) -> bool {
        self.payment.is_refused || self.notices.iter().any(|it| it.verdict() == Verdict::Refused)
    }

    /// Whether the bank has neither booked nor refused the payment.
    pub(super) fn is_untouched(&self) -> bool {
        self.tally.last_day().is_none() && !self.is_refused()
    }

    pub(super) fn finish(mut self) -> Finding {
        let [debit, credit] = std::mem::take(&mut self.doubts);
        let note = match self.open > Decimal::ZERO {
            true => match self.status() {
                Some(note @ (Note::Refused { .. } | Note::Settled)) if debit.is_none() => {
                    Some(note)
                }
                status => debit.or(self.suspicion.take()).or(status),
            },
            false => credit,
        };
        let misdirected = self.misdirected.filter(|debits| {
            let later = self.returns.iter().filter(|(day, _)| day.is_empty() || *day >= debits.day);
            later.map(|(_, amount)| amount).sum::<Decimal>() < debits.amount
        });
        Finding { note, other_account: misdirected.map(|it| it.account), ..self.finding }
    }

    /// The bank's last word about a payment that is not paid completely.
    fn status(&self) -> Option<Note> {
        // Of equal notices, the first one is the most detailed.
        let last = |verdict| {
            let notices = self.notices.iter().rev().filter(|it| it.verdict() == verdict);
            notices.max_by_key(|it| it.created_at)
        };
        let (refusal, booked_on) = (last(Verdict::Refused), self.tally.last_day());
        let is_current = |notice: &&Notice<'_>| {
            // A bank accepts an order also if it refuses some payments in it.
            let overrules = |refusal: &Notice<'_>| {
                notice.created_at > refusal.created_at
                    && notice.order != refusal.status.map(|it| &it.order)
            };
            let day = notice.created_at.get(..10).unwrap_or_default();
            refusal.is_none_or(overrules) && booked_on.is_none_or(|booked_on| day > booked_on)
        };
        let has =
            |verdict| self.notices.iter().filter(is_current).any(|it| it.verdict() == verdict);
        let duplicate = last(Verdict::Duplicate).filter(is_current);
        match (duplicate, refusal) {
            _ if booked_on.is_none() && has(Verdict::Settled) => Some(Note::Settled),
            (Some(notice), _) => Some(Note::Duplicate { reason: notice.reason() }),
            _ if has(Verdict::Accepted) => Some(Note::Pending),
            (None, refusal) => refusal.map(|notice| Note::Refused { reason: notice.reason() }),
        }
    }
}
