//! Decides which address a server is asked about next, within a budget of requests.
//!
//! Payers of open invoices are waiting, so these come first. Ended invoices only get the requests that
//! an idle shop may send. All times are Unix seconds.

use std::collections::BTreeMap;

use crate::InvoiceId;

/// The requests that the watcher can send at once, after a quiet time. It earns one for each second,
/// so it stays below 200 in a minute, the lower limit in mempool's sample configuration.
const BURST: u64 = 120;
/// The same for an Electrum server, whose requests are rare and cheap.
const PUSHED_BURST: u64 = 600;
const PUSHED_PER_SECOND: u64 = 5;
/// The requests about ended invoices that the watcher can send at once.
const ENDED_BURST: u64 = 5;
/// The shortest time between two looks at an ended invoice.
const MIN_ENDED_S: u64 = 60;
/// The shortest time between two looks at a confirmed payment that a reorganisation could remove.
const CONFIRMED_S: u64 = 20;
/// For this long after its page has closed, an old invoice gets as many looks as a new one.
const AWAITED_S: u64 = 600;
const HOUR_S: u64 = 3_600;

/// Requests that are earned with time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    burst: u64,
    /// The budget earns `earned` requests in `period_s`.
    earned: u64,
    period_s: u64,
    /// When the budget is full again, multiplied by `earned`.
    full_at: u64,
}

impl Budget {
    /// The budget for all requests to one server.
    pub(super) const fn of_server(is_pushed: bool) -> Self {
        let (burst, earned) =
            if is_pushed { (PUSHED_BURST, PUSHED_PER_SECOND) } else { (BURST, 1) };
        Self { burst, earned, period_s: 1, full_at: 0 }
    }

    /// The budget for ended invoices: one request in `period_s`.
    pub(super) const fn of_ended(period_s: u64) -> Self {
        Self { burst: ENDED_BURST, earned: 1, period_s, full_at: 0 }
    }

    /// The requests that are left.
    pub(super) const fn left(&self, now: u64) -> u64 {
        let owed = self.full_at.saturating_sub(now.saturating_mul(self.earned));
        self.burst.saturating_sub(owed.div_ceil(self.period_s))
    }

    /// Spends requests, also more than are left.
    pub(super) fn spend(&mut self, requests: u64, now: u64) {
        let start = self.full_at.max(now.saturating_mul(self.earned));
        self.full_at = start.saturating_add(requests * self.period_s);
    }

    /// Whether a request that can wait leaves enough for payers.
    pub(super) const fn has_spare(&self, now: u64) -> bool {
        self.left(now) > self.burst / 2
    }
}

/// Why an invoice is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interest {
    /// The payer can still pay, or a payment waits for its block.
    Open,
    /// A payment is in one of the newest blocks.
    Confirmed,
    /// Only a late payment can come.
    Ended,
}

/// An invoice with an address.
#[derive(Clone, Debug)]
pub(super) struct Watched {
    pub(super) interest: Interest,
    /// The name of its script on Electrum servers.
    pub(super) key: String,
    pub(super) created_at: u64,
    /// When a page last showed the invoice, or else when the watcher loaded it.
    pub(super) awaited_at: u64,
    /// The last second of the invoice.
    pub(super) end: u64,
    /// Whether the invoice cannot expire before the next look.
    pub(super) is_end_unseen: bool,
    /// Whether a payment waits for its block.
    pub(super) has_unconfirmed: bool,
    /// Whether a payment needs more blocks after its first one.
    pub(super) needs_blocks: bool,
    /// The time and the height of the last look. After a refusal, the time is in the future.
    pub(super) looked: (u64, u32),
    /// Whether the server will report the next change, and has reported none since the last look.
    pub(super) is_subscribed: bool,
}

impl Watched {
    /// The time between two looks; `None` if no look is needed.
    fn interval_s(&self, now: u64, tip: u32, is_pushed: bool) -> Option<u64> {
        let (looked_at, looked_tip) = self.looked;
        if self.is_end_unseen && looked_at <= self.end && self.end < now {
            return Some(1);
        }
        let age = now.saturating_sub(self.created_at);
        if is_pushed {
            // No report comes if another transaction takes the coins of a dropped payment.
            let is_stale = self.has_unconfirmed && looked_tip != tip;
            return (!self.is_subscribed || is_stale).then_some(0);
        }
        match self.interest {
            Interest::Open if self.has_unconfirmed && looked_tip != tip => Some(1),
            Interest::Open if age < HOUR_S => Some((age / 4).clamp(2, 10)),
            Interest::Open if now.saturating_sub(self.awaited_at) < AWAITED_S => Some(10),
            Interest::Open => Some((age / 120).min(300)),
            Interest::Confirmed => (looked_tip != tip).then_some(CONFIRMED_S),
            Interest::Ended => Some((now.saturating_sub(self.end) / 4).max(MIN_ENDED_S)),
        }
    }
}

/// The watched invoices.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub(super) invoices: BTreeMap<u128, Watched>,
    is_turn_of_newest: bool,
}

impl Schedule {
    /// The invoice whose turn it is. Ended ones have a turn only `with_ended`, and only if no other has.
    pub(super) fn next(
        &mut self,
        (now, tip): (u64, u32),
        is_pushed: bool,
        with_ended: bool,
    ) -> Option<(InvoiceId, Interest)> {
        // Each second turn belongs to the newest invoice, so that its payer does not wait for a round.
        self.is_turn_of_newest ^= true;
        let due = self.invoices.iter().filter_map(|(&id, it)| {
            let is_urgent = it.interest != Interest::Ended;
            let interval_s =
                it.interval_s(now, tip, is_pushed).filter(|_| is_urgent || with_ended)?;
            let waited_s = now.checked_sub(it.looked.0)?;
            let lateness = waited_s.saturating_mul(16) / interval_s.max(1);
            let rank = if is_urgent && self.is_turn_of_newest { it.created_at } else { lateness };
            (waited_s >= interval_s).then_some(((is_urgent, rank, it.created_at), id, it.interest))
        });
        due.max_by_key(|&(rank, ..)| rank).map(|(_, id, interest)| (InvoiceId(id), interest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000_000;

    fn watched(interest: Interest, created_at: u64) -> Watched {
        Watched {
            interest,
            key: String::new(),
            created_at,
            awaited_at: created_at,
            end: created_at + 960,
            is_end_unseen: interest == Interest::Open,
            has_unconfirmed: false,
            needs_blocks: false,
            looked: (0, 0),
            is_subscribed: false,
        }
    }

    /// The times of the looks at each invoice, while the budgets decide.
    fn run(schedule: &mut Schedule, times: std::ops::Range<u64>) -> Vec<(u64, u128)> {
        let (mut all, mut ended) = (Budget::of_server(false), Budget::of_ended(65));
        let mut looks = Vec::new();
        for now in times {
            while all.left(now) > 0
                && let Some((id, interest)) = schedule.next((now, 1), false, ended.left(now) > 0)
            {
                all.spend(1, now);
                ended.spend((interest == Interest::Ended).into(), now);
                schedule.invoices.get_mut(&id.0).unwrap().looked = (now, 1);
                looks.push((now, id.0));
            }
        }
        looks
    }

    #[test]
    fn a_new_payer_waits_for_no_other_invoice() {
        for others in [Interest::Ended, Interest::Open] {
            let mut schedule = Schedule::default();
            schedule.invoices.extend((1..=1_000).map(|id| (id, watched(others, NOW - 100))));
            schedule.invoices.insert(0, watched(Interest::Open, NOW));
            let looks = run(&mut schedule, NOW..NOW + 600);
            let own: Vec<_> = looks.iter().filter(|it| it.1 == 0).map(|it| it.0).collect();
            assert!(own[0] == NOW && own[own.len() - 1] > NOW + 585, "{others:?}: {own:?}");
            assert!(own.windows(2).all(|it| it[1] - it[0] <= 12), "{others:?}: {own:?}");
            for start in NOW..NOW + 540 {
                let minute = looks.iter().filter(|it| (start..start + 60).contains(&it.0));
                assert!(minute.count() <= 180);
            }
        }
    }

    #[test]
    fn an_old_open_invoice_gets_few_looks_unless_a_payer_is_at_its_page() {
        let mut schedule = Schedule::default();
        let old = Watched { end: NOW + HOUR_S, ..watched(Interest::Open, NOW - 100 * HOUR_S) };
        schedule.invoices.extend([(0, old.clone()), (1, Watched { awaited_at: NOW, ..old })]);
        let looks = run(&mut schedule, NOW..NOW + 600);
        assert_eq!([0, 1].map(|id| looks.iter().filter(|it| it.1 == id).count()), [2, 60]);
    }

    #[test]
    fn each_ended_invoice_gets_a_turn_and_recent_ones_get_more() {
        let mut schedule = Schedule::default();
        let ended = |id: u64| (id.into(), watched(Interest::Ended, NOW - 1_000 - id * HOUR_S));
        schedule.invoices.extend((0..100).map(ended));
        let looks = run(&mut schedule, NOW..NOW + 12 * HOUR_S);
        let count = |id| looks.iter().filter(|it| it.1 == id).count();
        assert!((0..100).all(|id| count(id) > 0));
        assert!(count(0) > 3 * count(99), "{} and {}", count(0), count(99));
        assert!(looks.len() as u64 <= ENDED_BURST + 12 * HOUR_S / 65);
    }
}
