//! What the shop knows about an [uncertain payment](crate::ledger::uncertain::Uncertain), and what
//! it advises the owner.
//!
//! A relay is the Nostr relay of a remote wallet (NIP-47).

use serde::{Deserialize, Serialize};
use warpline_money::MAX_FLIGHT_S;

use super::{Subject, Uncertain};
use crate::wallet::Claim;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Evidence {
    /// The wallet's answer about an invoice proves nothing.
    Unproven,
    /// The wallet is paying, and an HTLC may be open.
    InFlight,
    /// A signed transaction waits for a block, or a withdrawal for the peg.
    Unmined,
    /// What the wallet says about a payout, without a proof.
    Claimed(Claim),
    /// The wallet lists the attempt as failed. That ends it without the owner.
    ListedAsFailed,
    /// A proof has come after the opposite outcome was recorded.
    Contradicted { has_arrived: bool },
    /// An attempt has arrived, although its transfer has gone on to another one.
    Doubled,
    /// The upstream service is handling a request with side effects. The owner is alerted only if
    /// the gate stops meanwhile.
    Running { is_charged: bool },
    /// The upstream service has received such a request, but the gate has no complete response.
    Interrupted { is_charged: bool },
    /// The service has acted, and the buyer's transfer is not final.
    Uncollected,
}

impl Uncertain {
    /// What the owner should know and check. No advice may lead to a second payment.
    pub(crate) const fn advice(&self) -> &'static str {
        match self.evidence {
            Evidence::Unproven => {
                "Your wallet does not prove whether this invoice is paid. Look for its payment hash in the wallet's history. If the connection cannot list transactions, allow that."
            }
            Evidence::InFlight => {
                "The payment is in flight, and can arrive within eight days after its start. Do not pay again."
            }
            Evidence::Unmined => {
                "The transaction is signed, and the chain decides about it. Do not pay again. Check the chain's node, and `till transfers`."
            }
            Evidence::Claimed(Claim::Failed) | Evidence::ListedAsFailed => {
                "Your wallet or its relay reports a failure, but wallets also do that after a timeout. Cancel the payout only if the wallet's history shows it neither as sent nor as pending."
            }
            Evidence::Claimed(Claim::Paid) => {
                "Your wallet reports a success, but gives no valid preimage. Do not pay again. Confirm the payment in the wallet's history."
            }
            Evidence::Claimed(Claim::Unknown) => {
                "Your wallet does not tell what has become of the payment. Cancel the payout only if the wallet's history shows it neither as sent nor as pending."
            }
            Evidence::Contradicted { has_arrived: true } => {
                "This payment has arrived after it was given up, and the books have it. Cancel any second payout for it, or ask for that money back."
            }
            Evidence::Doubled => {
                "An earlier attempt has arrived after it was given up, and the books have it. Unless the later one fails or you cancel it, the receiver is paid twice: ask for the money back."
            }
            Evidence::Contradicted { has_arrived: false } => {
                "This payout is marked as sent, but its payment has failed. Unless you have paid in another way, you still owe the money."
            }
            Evidence::Running { is_charged: true } | Evidence::Interrupted { is_charged: true } => {
                "The buyer has paid, and has got no whole answer. Look in your service's log. If it has not acted, you owe the buyer the action or the money."
            }
            Evidence::Running { is_charged: false }
            | Evidence::Interrupted { is_charged: false } => {
                "Your service has got this request, and has given no whole answer. The gate has not charged for it. Look in the service's log."
            }
            Evidence::Uncollected => {
                "Your service has acted, but the buyer's transfer has failed or still waits. The gate collects it if it can, and keeps the answer until then."
            }
        }
    }

    /// The names of the outcomes `true` and `false`.
    pub(crate) const fn outcome_labels(&self) -> [&'static str; 2] {
        match (&self.subject, self.evidence) {
            (Subject::Sale { .. }, _) => {
                ["The service has acted", "It has not: allow a repetition"]
            }
            (Subject::Invoice { .. }, _)
            | (_, Evidence::Contradicted { .. } | Evidence::Doubled) => {
                ["It has arrived", "It has not arrived"]
            }
            (Subject::Transfer { .. }, _) => ["It has arrived", "It has not: cancel the payout"],
        }
    }

    /// Why the owner cannot record this outcome at the Unix time `now`.
    pub(crate) const fn rejection(&self, has_happened: bool, now: u64) -> Option<&'static str> {
        let age_s = now.saturating_sub(self.since);
        Some(match (self.evidence, has_happened) {
            _ if self.outcome.is_some() => "its outcome is recorded already",
            (Evidence::Unmined, _) => "the transaction is signed, and could still arrive",
            (Evidence::Running { .. }, _) => "the service is still working on it",
            (Evidence::Uncollected, false) => "the service has answered, so it has acted",
            (Evidence::InFlight, false) if age_s < MAX_FLIGHT_S => {
                "the money is on its way, and could still arrive"
            }
            (Evidence::Claimed(Claim::Unknown), false) if age_s <= Claim::REQUEST_LIFETIME_S => {
                "a relay can still bring the order to your wallet. Wait until it is ten minutes old"
            }
            (Evidence::Contradicted { has_arrived: true } | Evidence::Doubled, false) => {
                "the wallet has proved that it has arrived"
            }
            (Evidence::Contradicted { has_arrived: false }, true) => {
                "the wallet has proved that it has failed"
            }
            _ => return None,
        })
    }
}
