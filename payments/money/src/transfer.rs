//! Money that the shop sends: refunds and payments.

use bitcoin::hashes::sha256;
use serde::{Deserialize, Serialize};

use crate::{
    Msat, PaymentState, Price, Proof, Rate,
    invoice::{Invoice, Payment},
};

/// The time after which a Lightning payment counts as no longer in flight: eight days. Its HTLCs
/// time out after at most 1,008 blocks.
pub const MAX_FLIGHT_S: u64 = 8 * 24 * 3_600;

/// The state of a transfer.
///
/// ```text
///  Open ── named ─▶ Named ── allowed ─▶ Allowed ── ordered ─▶ Sending ── paid ─▶ Sent
///                     │                  ▲   │                                     ▲
///                   held ─▶ Held ── released └─ a bitcoin address ─▶ ByHand ── paid
///
///  the policy refuses:              Named ──▶ Refused
///  the destination cannot be paid:  Named, Allowed, Sending ──▶ Open for a refund, Failed for others
///  the merchant cancels:            all states before Sending, and ByHand ──▶ Cancelled
/// ```
///
/// If a refund cannot be paid, it is open again, and the customer names another destination. Other transfers are
/// `Failed` then. Payments by hand include those of a partner to bank accounts. They can come back later:
/// `Returned`. A bank can pay after the shop has given the payment up. That leads to `Sent`, too.
///
/// Only `Allowed` leads to `Sending` and `ByHand`, so no money leaves without a decision. Each payment attempt (`order`) has its own id,
/// so a late report about an earlier order changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransferState {
    /// The receiver has not said yet where the money should go.
    Open {
        /// Why the last destination was not paid.
        problem: Option<String>,
        /// The id of the last payment attempt, if it has failed.
        failed: Option<sha256::Hash>,
    },
    /// The receiver has named a destination, and the shop's policy has not decided yet.
    Named {
        /// The receiver.
        to: String,
    },
    /// A person must decide.
    Held {
        /// The receiver.
        to: String,
        /// Why the policy has not decided.
        reason: String,
    },
    /// The transfer is approved, and the wallet has not resolved the destination yet.
    Allowed {
        /// The receiver.
        to: String,
    },
    /// The merchant must pay manually from an external wallet, whose keys the shop does not have.
    ByHand {
        /// The bitcoin address.
        to: String,
    },
    /// The payment is in flight.
    Sending {
        /// The receiver.
        to: String,
        /// The id of the payment attempt.
        order: sha256::Hash,
        /// The Lightning invoice or offer that the wallet pays.
        request: String,
        /// When the wallet got the order, in Unix seconds.
        since: u64,
    },
    /// The receiver has the money.
    Sent {
        /// The receiver; `None` if the payment was reported after the shop had lost its destination.
        to: Option<String>,
        /// When the payment ended, in Unix seconds.
        at: u64,
        /// The fee of the network.
        fee: Msat,
        /// `None` if only a person or a bank says that the money has arrived.
        proof: Option<Proof>,
    },
    /// The AML policy has refused the transfer. Showing the reason to the receiver could tip off a
    /// suspect.
    Refused {
        /// The reason.
        reason: String,
    },
    /// No money was sent.
    Failed {
        /// The reason.
        problem: String,
        /// The id of the failed payment attempt, if there was one.
        failed: Option<sha256::Hash>,
    },
    /// The receiver's bank has sent the money back to the partner that had paid it.
    Returned {
        /// The receiver's account.
        to: String,
        /// When the partner had paid, in Unix seconds.
        at: u64,
        /// When the money came back, in Unix seconds.
        returned_at: u64,
        /// The reason.
        problem: String,
    },
    /// The merchant has decided that no money leaves.
    Cancelled,
}

/// A decision about a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The money can leave.
    Allow,
    /// A person must decide.
    Hold {
        /// The reason.
        reason: String,
    },
    /// The money must not leave.
    Refuse {
        /// The reason.
        reason: String,
    },
}

/// What happens to a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferStep {
    /// The receiver says where the money should go.
    Name {
        /// The receiver.
        to: String,
    },
    /// The shop's AML policy has screened a destination. A verdict after a manual decision is
    /// ignored.
    Judge {
        /// The screened destination.
        to: String,
        /// The answer.
        verdict: Verdict,
    },
    /// A person lets a held transfer leave.
    Release,
    /// The destination cannot be paid.
    Refuse {
        /// The reason.
        problem: String,
    },
    /// The merchant must pay to a bitcoin address.
    LeaveToMerchant {
        /// The address.
        to: String,
    },
    /// The merchant has paid.
    PaidByHand {
        /// The time in Unix seconds.
        at: u64,
    },
    /// A partner has paid to a bank account, perhaps after the shop had given the payment up.
    PaidByBank {
        /// The receiver's account.
        to: String,
        /// The time in Unix seconds.
        at: u64,
    },
    /// A bank has sent the money back.
    Return {
        /// The time in Unix seconds.
        at: u64,
        /// The reason.
        problem: String,
    },
    /// The wallet will pay.
    Send {
        /// The id of the payment attempt. It was never used before.
        order: sha256::Hash,
        /// The Lightning invoice or offer.
        request: String,
        /// The time in Unix seconds.
        at: u64,
    },
    /// The payment has arrived.
    Succeed {
        /// The id of the payment attempt.
        order: sha256::Hash,
        /// The time in Unix seconds.
        at: u64,
        /// The fee of the network.
        fee: Msat,
        /// What shows that it has arrived.
        proof: Proof,
    },
    /// The payment has failed, and no money has left.
    Fail {
        /// The id of the payment attempt.
        order: sha256::Hash,
        /// The reason.
        problem: String,
    },
    /// The customer's money has arrived after all, so an open refund is not owed any more.
    Withdraw {
        /// The reason.
        problem: String,
    },
    /// The merchant decides that no money leaves.
    Cancel {
        /// The time in Unix seconds.
        at: u64,
    },
}

impl TransferState {
    /// A refund whose receiver is not known yet.
    pub const OPEN: Self = Self::Open { problem: None, failed: None };

    /// The state after a step; `None` if the step is impossible in this state.
    #[must_use]
    pub fn after(&self, step: TransferStep, is_refund: bool) -> Option<Self> {
        use TransferStep as Step;
        let failure_state = |problem, failed| match is_refund {
            true => Self::Open { problem: Some(problem), failed },
            false => Self::Failed { problem, failed },
        };
        Some(match (self.clone(), step) {
            (Self::Open { .. }, Step::Name { to }) => Self::Named { to },
            (
                Self::Open { .. }
                | Self::Named { .. }
                | Self::Held { .. }
                | Self::Allowed { .. }
                | Self::ByHand { .. },
                Step::Cancel { .. },
            ) => Self::Cancelled,
            // Before the HTLCs time out, a cancelled payment could still settle.
            (Self::Sending { since, .. }, Step::Cancel { at }) if at >= since + MAX_FLIGHT_S => {
                Self::Cancelled
            }
            (Self::Named { to }, Step::Judge { to: screened, verdict }) if to == screened => {
                match verdict {
                    Verdict::Allow => Self::Allowed { to },
                    Verdict::Hold { reason } => Self::Held { to, reason },
                    Verdict::Refuse { reason } => Self::Refused { reason },
                }
            }
            (Self::Held { to, .. }, Step::Release) => Self::Allowed { to },
            (Self::Named { .. } | Self::Allowed { .. }, Step::Refuse { problem }) => {
                failure_state(problem, None)
            }
            (Self::Allowed { .. }, Step::LeaveToMerchant { to }) => Self::ByHand { to },
            (Self::ByHand { to }, Step::PaidByHand { at }) => {
                Self::Sent { to: Some(to), at, fee: Msat::ZERO, proof: None }
            }
            (
                Self::ByHand { .. } | Self::Failed { .. } | Self::Returned { .. } | Self::Cancelled,
                Step::PaidByBank { to, at },
            ) if !is_refund => Self::Sent { to: Some(to), at, fee: Msat::ZERO, proof: None },
            (Self::Open { failed, .. }, Step::Withdraw { problem }) => {
                Self::Failed { problem, failed }
            }
            (
                Self::Sent { to: Some(to), at, proof: None, .. },
                Step::Return { at: returned_at, problem },
            ) => Self::Returned { to, at, returned_at, problem },
            // The bank has returned the payment before it was recorded as sent. The statement has
            // the debit and the credit.
            (Self::ByHand { .. }, Step::Return { problem, .. }) => {
                Self::Failed { problem, failed: None }
            }
            (Self::Allowed { to }, Step::Send { order, request, at }) => {
                Self::Sending { to, order, request, since: at }
            }
            (Self::Sending { to, order, .. }, Step::Succeed { order: paid, at, fee, proof })
                if order == paid =>
            {
                Self::Sent { to: Some(to), at, fee, proof: Some(proof) }
            }
            // In rare cases, a Lightning node reports a failure and then a success for one payment.
            (
                Self::Open { failed, .. } | Self::Failed { failed, .. },
                Step::Succeed { order, at, fee, proof },
            ) if failed == Some(order) => Self::Sent { to: None, at, fee, proof: Some(proof) },
            (Self::Sending { order, .. }, Step::Fail { order: failed, problem })
                if order == failed =>
            {
                failure_state(problem, Some(order))
            }
            _ => return None,
        })
    }

    /// The destination, if the state has one.
    pub fn receiver(&self) -> Option<&str> {
        match self {
            Self::Named { to }
            | Self::Held { to, .. }
            | Self::Allowed { to }
            | Self::ByHand { to }
            | Self::Sending { to, .. }
            | Self::Returned { to, .. } => Some(to),
            Self::Sent { to, .. } => to.as_deref(),
            Self::Open { .. } | Self::Refused { .. } | Self::Failed { .. } | Self::Cancelled => {
                None
            }
        }
    }

    /// The reason of a hold, a refusal or a failure.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Open { problem, .. } => problem.as_deref(),
            Self::Held { reason, .. } | Self::Refused { reason } => Some(reason),
            Self::Failed { problem, .. } | Self::Returned { problem, .. } => Some(problem),
            Self::Named { .. }
            | Self::Allowed { .. }
            | Self::ByHand { .. }
            | Self::Sending { .. }
            | Self::Sent { .. }
            | Self::Cancelled => None,
        }
    }

    /// What shows that the money has arrived.
    pub const fn proof(&self) -> Option<Proof> {
        match self {
            Self::Sent { proof, .. } => *proof,
            _ => None,
        }
    }

    /// Whether the money has left, even if it has come back since.
    pub const fn has_left(&self) -> bool {
        matches!(self, Self::Sent { .. } | Self::Returned { .. })
    }

    /// Whether the shop advances the transfer without a person.
    pub const fn is_under_way(&self) -> bool {
        matches!(self, Self::Named { .. } | Self::Allowed { .. } | Self::Sending { .. })
    }

    /// Whether money has left, or can still leave.
    pub const fn is_promised(&self) -> bool {
        !matches!(
            self,
            Self::Refused { .. } | Self::Failed { .. } | Self::Returned { .. } | Self::Cancelled
        )
    }
}

/// The requested amount of a refund.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefundWish {
    /// The satoshis that have arrived.
    AsPaid,
    /// What the payer has paid too much or too late.
    Excess,
    /// What the received satoshis were worth in the currency of the invoice, at the rate of today.
    AsPriced,
    /// An amount, at the rate of today.
    Exactly(Price),
}

/// A refund that the payments of an invoice cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refund {
    /// What the customer gets.
    pub amount: Msat,
    /// The part of the received satoshis that this returns. After a change of the rate, it differs
    /// from `amount`.
    pub share: Msat,
}

/// There is nothing to return, or not that much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefundError {
    /// The refund exceeds the final payments.
    #[error("at most {left} of this invoice can be returned")]
    TooMuch {
        /// What was not returned yet.
        left: Msat,
    },
    /// There is no rate for the currency.
    #[error("the refund needs the price of bitcoin in its currency")]
    NoRate,
}

impl Invoice {
    /// The bitcoin that the payer cannot take back any more, also if it came too late. A payment
    /// that is larger than the invoice needs as many confirmations as an invoice of its size.
    pub fn final_payments(&self, tip: u32) -> impl Iterator<Item = &Payment> {
        self.payments.iter().filter(move |it| it.is_final_bitcoin(self.terms, tip))
    }

    /// Plans a refund of bitcoin. `returned` is the sum of `Refund::share` of the earlier refunds, `invoice_rate` the
    /// rate at which the invoice was made, and `today` the present one. The result is in whole satoshis, because
    /// wallets make no other Lightning invoices.
    ///
    /// # Errors
    /// Fails if less has arrived, or if a rate is missing.
    pub fn refund(
        &self,
        request: RefundWish,
        returned: Msat,
        tip: u32,
        invoice_rate: Option<Rate>,
        today: Option<Rate>,
    ) -> Result<Refund, RefundError> {
        let (late, timely): (Vec<_>, Vec<_>) =
            self.final_payments(tip).partition(|it| self.terms.is_late(it));
        let sum = |payments: Vec<&Payment>| payments.iter().map(|it| it.amount).sum::<Msat>();
        let (late, timely) = (sum(late), sum(timely));
        let received = timely.plus(late);
        let left = received.minus(returned);
        // The satoshis that today have the fiat value of the received ones. Only the timely payments up to the
        // invoice's amount are converted. The rest counts one to one.
        let worth = match (invoice_rate, today) {
            (Some(invoice_rate), Some(today)) if invoice_rate.currency == today.currency => {
                let priced = timely.min(self.terms.amount);
                let today =
                    today.to_bitcoin(invoice_rate.value(priced)).ok_or(RefundError::NoRate)?;
                today.plus(received.minus(priced))
            }
            _ => received,
        };
        let refund = match request {
            RefundWish::AsPaid => Refund { amount: left, share: left },
            RefundWish::Excess => {
                let issued = self.payments.iter().filter(|it| it.is_issued());
                let is_timely = |it: &&Payment| !self.terms.is_late(it);
                let issued = issued.filter(|it| it.state == PaymentState::Final);
                let issued = issued.filter(is_timely).collect();
                let price = self.terms.amount.minus(sum(issued));
                let excess = timely.minus(price).plus(late).minus(returned);
                Refund { amount: excess, share: excess }
            }
            RefundWish::AsPriced => {
                Refund { amount: mul_div_ceil(worth, left, received), share: left }
            }
            RefundWish::Exactly(price) => match price.in_bitcoin() {
                Some(amount) => Refund { amount, share: amount },
                None => {
                    let amount = today.and_then(|today| today.to_bitcoin(price.amount()));
                    let amount = amount.ok_or(RefundError::NoRate)?;
                    Refund { amount, share: mul_div_ceil(received, amount, worth) }
                }
            },
        };
        let amount = Msat::from_sat(refund.amount.get() / 1_000);
        // Without a final payment, each amount in a currency has the share 0, which no limit would stop.
        if amount == Msat::ZERO || refund.share == Msat::ZERO || refund.share > left {
            return Err(RefundError::TooMuch { left });
        }
        Ok(Refund { amount, ..refund })
    }
}

/// `whole * numerator / denominator`, rounded up.
fn mul_div_ceil(whole: Msat, numerator: Msat, denominator: Msat) -> Msat {
    let [whole, numerator, denominator] =
        [whole, numerator, denominator].map(|it| u128::from(it.get()));
    let mul_div_ceil = (whole * numerator).div_ceil(denominator.max(1));
    Msat::new(u64::try_from(mul_div_ceil).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use bitcoin::hashes::{Hash as _, sha256};
    use iso_currency::Currency;
    use proptest::prelude::*;

    use super::*;
    use crate::{Terms, invoice::PaymentSource};

    fn steps() -> impl Strategy<Value = Vec<TransferStep>> {
        use TransferStep::{
            Cancel, Fail, Judge, LeaveToMerchant, Name, PaidByBank, PaidByHand, Refuse, Release,
            Return, Send, Succeed, Withdraw,
        };
        let order = || (0..4_u8).prop_map(|order| sha256::Hash::hash(&[order]));
        let (fee, text) = (Msat::ZERO, String::new);
        let to = || (0..2_u8).prop_map(|to| to.to_string());
        let verdict = prop_oneof![
            4 => Just(Verdict::Allow),
            2 => Just(Verdict::Hold { reason: text() }),
            1 => Just(Verdict::Refuse { reason: text() }),
        ];
        let step = prop_oneof![
            to().prop_map(|to| Name { to }),
            (to(), verdict).prop_map(|(to, verdict)| Judge { to, verdict }),
            Just(Release),
            Just(Refuse { problem: text() }),
            Just(LeaveToMerchant { to: text() }),
            Just(PaidByHand { at: 1 }),
            to().prop_map(|to| PaidByBank { to, at: 1 }),
            Just(Withdraw { problem: text() }),
            Just(Return { at: 1, problem: text() }),
            order().prop_map(move |order| Send { order, request: text(), at: 1 }),
            order().prop_map(move |order| Succeed {
                order,
                at: 1,
                fee,
                proof: Proof::Preimage([0; 32])
            }),
            order().prop_map(move |order| Fail { order, problem: text() }),
            Just(Cancel { at: 2 }),
        ];
        proptest::collection::vec(step, 0..40)
    }

    proptest! {
        /// Reports come in any order, and again. Money leaves with an order, until that order has
        /// failed. Each destination needs its own decision, and only a person releases what is held.
        #[test]
        fn money_leaves_at_most_once(steps in steps(), is_refund: bool) {
            let mut state = TransferState::OPEN;
            let mut in_flight = None;
            let mut used = Vec::new();
            let (mut allowed, mut held) = (false, false);
            for step in steps {
                if matches!(&step, TransferStep::Send { order, .. } if used.contains(order)) {
                    continue;
                }
                let Some(next) = state.after(step.clone(), is_refund) else { continue };
                match step {
                    TransferStep::Name { .. } => (allowed, held) = (false, false),
                    TransferStep::Judge { to, verdict } => {
                        prop_assert!(!allowed && !held);
                        prop_assert_eq!(&state, &TransferState::Named { to });
                        allowed = verdict == Verdict::Allow;
                        held = matches!(verdict, Verdict::Hold { .. });
                    }
                    TransferStep::Release => {
                        prop_assert!(held);
                        (allowed, held) = (true, false);
                    }
                    TransferStep::LeaveToMerchant { .. } => prop_assert!(allowed && !held),
                    TransferStep::Send { order, .. } => {
                        prop_assert!(allowed && !held);
                        prop_assert_eq!(in_flight, None);
                        in_flight = Some(order);
                        used.push(order);
                    }
                    TransferStep::Fail { order, .. } => {
                        prop_assert_eq!(in_flight, Some(order));
                        in_flight = None;
                    }
                    TransferStep::PaidByHand { .. } | TransferStep::Cancel { .. } => {
                        prop_assert_eq!(in_flight, None);
                    }
                    _ => {}
                }
                let is_late = matches!(next, TransferState::Sent { .. });
                prop_assert!(state.is_promised() || !next.is_promised() || is_late);
                state = next;
            }
        }
    }

    fn paid(payments: &[(u64, u64, PaymentState)]) -> Invoice {
        let mut invoice = Invoice::new(Terms::new(Msat::from_sat(10_000), 1_000, 900));
        for (id, &(sat, received_at, state)) in (0_u8..).zip(payments) {
            let source = PaymentSource::Lightning(sha256::Hash::hash(&[id]));
            let amount = Msat::from_sat(sat);
            invoice.record(Payment { source, amount, fee: Msat::ZERO, received_at, state });
        }
        invoice
    }

    fn euro(per_bitcoin: u32) -> Option<Rate> {
        Some(Rate { currency: Currency::EUR, per_bitcoin: per_bitcoin.into() })
    }

    #[test]
    fn a_refund_returns_no_more_than_has_arrived_for_good() {
        use PaymentState::{Final, Unconfirmed};
        let invoice =
            paid(&[(12_000, 1_500, Final), (500, 9_999, Final), (7_000, 1_500, Unconfirmed)]);
        let refund = |request, returned| {
            let refund =
                invoice.refund(request, Msat::from_sat(returned), 1, euro(50_000), euro(100_000));
            refund.map(|it| (it.amount.sat_ceil(), it.share.sat_ceil()))
        };
        let exactly = |price: &str| RefundWish::Exactly(price.parse().unwrap());
        let left = |sat| Err(RefundError::TooMuch { left: Msat::from_sat(sat) });
        assert_eq!(refund(RefundWish::AsPaid, 0), Ok((12_500, 12_500)));
        assert_eq!(refund(RefundWish::AsPaid, 4_500), Ok((8_000, 8_000)));
        assert_eq!(refund(RefundWish::AsPaid, 12_500), left(0));
        // Bitcoin costs twice as much now.
        assert_eq!(refund(RefundWish::AsPriced, 0), Ok((5_000 + 2_500, 12_500)));
        assert_eq!(refund(RefundWish::AsPriced, 7_500), Ok((3_000, 5_000)));
        assert_eq!(refund(exactly("1 EUR"), 0), Ok((1_000, 1_667)));
        assert_eq!(refund(exactly("1 EUR"), 11_000), left(1_500));
        assert_eq!(refund(exactly("12500 sat"), 0), Ok((12_500, 12_500)));
        assert_eq!(refund(exactly("12501 sat"), 0), left(12_500));
        // A payment needs the confirmations of its own size.
        let large = paid(&[(20_000_000, 1_500, PaymentState::InBlock(1))]);
        let refund = |tip| large.refund(RefundWish::AsPaid, Msat::ZERO, tip, None, None).is_ok();
        assert!(!refund(5) && refund(6));
        let nothing = paid(&[]).refund(RefundWish::AsPaid, Msat::ZERO, 1, None, None);
        assert_eq!(nothing, Err(RefundError::TooMuch { left: Msat::ZERO }));
    }

    #[test]
    fn excess_is_what_came_too_much_or_too_late() {
        use PaymentState::{Final, Unconfirmed};
        let invoice =
            paid(&[(12_000, 1_500, Final), (500, 9_999, Final), (9_000, 1_500, Unconfirmed)]);
        let excess =
            |returned| invoice.refund(RefundWish::Excess, Msat::from_sat(returned), 1, None, None);
        assert_eq!(excess(0).unwrap().amount, Msat::from_sat(2_500));
        assert_eq!(excess(2_000).unwrap().amount, Msat::from_sat(500));
        assert!(excess(2_500).is_err());
    }
}
