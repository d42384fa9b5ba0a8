//! An invoice of the connected wallet that is not known to be paid.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use warpline_money::Msat;

/// A payment can take this many seconds. The shop's invoices have the same grace.
pub(super) const GRACE_S: u64 = 60;
/// For this many seconds after an invoice's end, the shop still books a payment that the wallet reports late.
pub(super) const KEPT_S: u64 = 7 * DAY_S;
const DAY_S: u64 = 86_400;

/// Times are Unix seconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Awaited {
    pub(super) amount: Msat,
    /// These two are by the shop's clock.
    pub(super) made_at: u64,
    pub(super) wanted_until: u64,
    /// What the wallet has chosen.
    pub(super) valid_for_s: u64,
    pub(super) expires_at: u64,
    /// Whether the invoice was unpaid after its end.
    #[serde(default)]
    pub(super) is_closed: bool,
    #[serde(skip)]
    pub(super) watch: Watch,
}

/// What the wallet has said since the shop's start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Watch {
    /// The steady time of the next lookup, in seconds.
    pub(super) due: u64,
    /// Whether a notification has come since the last lookup.
    pub(super) is_announced: bool,
    /// The Unix time of the last answered lookup.
    pub(super) asked_at: u64,
    /// Whether that lookup proves nothing, so that the list decides.
    pub(super) needs_list: bool,
    /// The Unix time of the last whole list without this invoice.
    pub(super) unlisted_at: u64,
}

impl Awaited {
    /// The invoice's end by the shop's clock.
    pub(super) const fn own_expiry(&self) -> u64 {
        self.made_at.saturating_add(self.valid_for_s)
    }

    /// The creation by the wallet's clock.
    const fn created_at(&self) -> u64 {
        self.expires_at.saturating_sub(self.valid_for_s)
    }

    /// A list from this time on would have the payment. A wallet's node and its database may have different clocks.
    pub(super) fn listed_from(&self) -> u64 {
        self.created_at().min(self.made_at).saturating_sub(5 * GRACE_S)
    }

    /// Whether the shop's invoice must still wait for the wallet.
    pub(super) fn is_open(&self) -> bool {
        let Watch { asked_at, needs_list, unlisted_at, .. } = self.watch;
        let seen_at = if needs_list { asked_at.min(unlisted_at) } else { asked_at };
        !self.is_closed && seen_at <= self.wanted_until + GRACE_S
    }

    /// The lowest number gets the next lookup.
    pub(super) fn urgency(&self, now: u64) -> u8 {
        let deadline = self.wanted_until + GRACE_S;
        match self.is_open() {
            _ if self.watch.is_announced => 0,
            true if now > deadline && self.watch.asked_at <= deadline => 1,
            true => 2,
            false => 3,
        }
    }

    /// The seconds until the next lookup.
    pub(super) fn pause_s(&self, now: u64, has_list: bool) -> u64 {
        match self.is_open() {
            true if has_list => 20,
            true => (now.abs_diff(self.made_at) / 20).clamp(2, 20),
            false => now
                .abs_diff(self.wanted_until)
                .clamp(GRACE_S, if self.is_closed { DAY_S } else { 600 }),
        }
    }

    /// Whether `settled_at` can be the time of a payment. LNbits repeats the creation there, also for a cancelled invoice.
    pub(super) fn is_timely(&self, found: &Value) -> bool {
        let [created_at, settled_at] = ["created_at", "settled_at"].map(|it| found[it].as_u64());
        created_at.zip(settled_at).is_some_and(|it| it.0 < it.1 && it.1 < self.expires_at)
    }

    /// The time of a payment by the shop's clock, which may differ from the wallet's.
    pub(super) fn paid_at(&self, found: &Value) -> u64 {
        let age_s = found["settled_at"]
            .as_u64()
            .map_or(u64::MAX, |it| it.saturating_sub(self.created_at()));
        self.made_at.saturating_add(age_s.min(self.valid_for_s))
    }
}
