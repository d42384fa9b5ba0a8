//! Invoices: what a payer owes, what has arrived, and the status that follows.

use bitcoin::{OutPoint, hashes::sha256};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use crate::{IssuedAmount, Msat};

/// Payments count as timely until this many seconds after the expiry.
const GRACE_S: u64 = 60;

/// What the merchant and the payer have agreed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// The amount to pay.
    pub amount: Msat,
    /// When the invoice was made, in Unix seconds.
    pub created_at: u64,
    /// Until when the payer can pay this amount, in Unix seconds.
    pub expires_at: u64,
    /// The number of confirmations after which a bitcoin transaction is final, at least 1.
    pub confirmations: u32,
    /// The invoice counts as paid if at most this much is missing.
    pub max_shortfall: Msat,
}

impl Terms {
    /// Terms that expire after `valid_for_s` seconds. Larger amounts need more confirmations: 1 up
    /// to a million satoshis, 3 up to ten million, and 6 above. Nothing may be missing.
    pub const fn new(amount: Msat, created_at: u64, valid_for_s: u64) -> Self {
        Self {
            amount,
            created_at,
            expires_at: created_at.saturating_add(valid_for_s),
            confirmations: required_confirmations(amount),
            max_shortfall: Msat::ZERO,
        }
    }

    /// The part of the amount that can be missing, to the nearest percent.
    pub fn tolerance_percent(&self) -> Decimal {
        let shortfall = Decimal::from(self.max_shortfall.get()) * Decimal::ONE_HUNDRED;
        shortfall.checked_div(self.amount.get().into()).unwrap_or_default().round()
    }

    /// The last second in which a payment counts as timely: a minute after the expiry, because the shop
    /// sees a payment later than the payer sends it.
    pub const fn last_second(&self) -> u64 {
        self.expires_at.saturating_add(GRACE_S)
    }

    /// Whether a payment came after the expiry.
    pub const fn is_late(&self, payment: &Payment) -> bool {
        payment.received_at > self.last_second()
    }

    /// The number of blocks that a payment still needs, if the newest block has the height `tip`.
    pub const fn missing_confirmations(&self, payment: &Payment, tip: u32) -> u32 {
        let confirmations = match payment.state {
            PaymentState::Final => return 0,
            PaymentState::InBlock(height) => tip.saturating_add(1).saturating_sub(height),
            PaymentState::Unconfirmed | PaymentState::Gone => 0,
        };
        self.confirmations.saturating_sub(confirmations)
    }
}

/// The confirmations after which a payment of this size is final.
const fn required_confirmations(amount: Msat) -> u32 {
    match amount.sat_ceil() {
        0..=1_000_000 => 1,
        1_000_001..=10_000_000 => 3,
        _ => 6,
    }
}

/// What identifies a payment. Two reports with the same source are about the same payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PaymentSource {
    /// An output of a bitcoin transaction.
    Bitcoin(OutPoint),
    /// The payment hash of a Lightning payment.
    Lightning(sha256::Hash),
    /// The coins that a block of a Warpline chain has brought to an account.
    Coins {
        /// The address of the account.
        account: [u8; 20],
        /// The number of the block.
        block: u64,
    },
    /// A transfer of a stablecoin (ERC-20).
    Issued {
        /// The hash of the transaction.
        transaction: [u8; 32],
        /// The log index in the block.
        event: u64,
        /// What the payer has paid. For the invoice, only [`Payment::amount`] counts.
        amount: IssuedAmount,
    },
}

/// The confirmation state of a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PaymentState {
    /// The payer cannot take the payment back.
    Final,
    /// Its transaction is in the block at this height.
    InBlock(u32),
    /// Its transaction is in the mempool.
    Unconfirmed,
    /// Its transaction was double-spent, or evicted from the mempool.
    Gone,
}

/// A payment in its last known state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payment {
    /// What identifies the payment.
    pub source: PaymentSource,
    /// What the payer has paid.
    pub amount: Msat,
    /// The part of the amount that a Lightning provider kept for opening a channel.
    pub fee: Msat,
    /// When the payment was first seen, in Unix seconds.
    pub received_at: u64,
    /// The confirmation state.
    pub state: PaymentState,
}

impl Payment {
    /// Whether the payer has paid with a stablecoin, and not with bitcoin.
    pub const fn is_issued(&self) -> bool {
        matches!(self.source, PaymentSource::Issued { .. })
    }

    /// Whether this is one of the [final payments](Invoice::final_payments) of an invoice with these terms.
    pub fn is_final_bitcoin(&self, terms: Terms, tip: u32) -> bool {
        let confirmations = terms.confirmations.max(required_confirmations(self.amount));
        !self.is_issued() && Terms { confirmations, ..terms }.missing_confirmations(self, tip) == 0
    }
}

/// What the merchant has decided about an invoice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    /// The invoice is settled, whatever has arrived.
    Settled,
    /// The invoice is invalid, whatever has arrived.
    Invalid,
}

/// The status of an invoice.
///
/// ```text
///        enough arrived in time            all of it is final
///  New ─────────────────────────▶ Processing ─────────────────▶ Settled
///   │ ▲                               │                           │
///   │ └───────────── a payment disappeared in time ───────────────┤
///   └── time is over ──▶ Expired                  too late ───────┴──▶ Invalid
/// ```
///
/// The merchant can decide otherwise: settle an invoice with too little or late money, or make it
/// invalid. The names are those of BTCPay Server, which shops know already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Status {
    /// The payer can still pay.
    New,
    /// Enough has arrived in time, and some of it needs confirmations.
    Processing,
    /// The merchant can deliver.
    Settled,
    /// The payer has not paid enough in time.
    Expired,
    /// A payment disappeared after the expiry, or the merchant has decided so.
    Invalid,
}

/// An invoice at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The status.
    pub status: Status,
    /// What has arrived in time, also if it needs confirmations.
    pub paid: Msat,
    /// What has arrived too late.
    pub paid_late: Msat,
    /// What is still missing.
    pub due: Msat,
    /// What the payer has paid too much.
    pub overpaid: Msat,
    /// The number of confirmations that the least certain payment still needs.
    pub missing_confirmations: u32,
}

/// An invoice with its payments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invoice {
    /// What was agreed.
    pub terms: Terms,
    /// All payments, also those that came too late or have disappeared.
    pub payments: Vec<Payment>,
    /// The merchant's decision, if there is one.
    pub decision: Option<Decision>,
}

impl Invoice {
    /// An invoice without payments.
    pub const fn new(terms: Terms) -> Self {
        Self { terms, payments: Vec::new(), decision: None }
    }

    /// Inserts or updates a payment. Returns whether the invoice has changed.
    ///
    /// Reports can be repeated. The earliest time counts, because a shop that was offline sees a
    /// payment later than it was made.
    pub fn record(&mut self, report: Payment) -> bool {
        let known = self.payments.iter_mut().find(|it| it.source == report.source);
        let Some(known) = known else {
            self.payments.push(report);
            return true;
        };
        let received_at = known.received_at.min(report.received_at);
        let new = Payment { received_at, ..report };
        std::mem::replace(known, new) != new
    }

    /// Whether each payment that has not disappeared is [final](Self::final_payments).
    pub fn is_final(&self, tip: u32) -> bool {
        let present = self.payments.iter().filter(|it| it.state != PaymentState::Gone);
        present.count() == self.final_payments(tip).count()
    }

    /// The timely payments that have disappeared without a replacement.
    pub fn lost(&self) -> Msat {
        let timely = self.payments.iter().filter(|it| !self.terms.is_late(it));
        let (gone, timely): (Vec<&Payment>, Vec<&Payment>) =
            timely.partition(|it| it.state == PaymentState::Gone);
        // A replacement (RBF) inherits the time of the payment that it replaces. Only one of them
        // can confirm, so they count once.
        let replaces = |new: &Payment, old: &Payment| match (new.source, old.source) {
            (PaymentSource::Bitcoin(a), PaymentSource::Bitcoin(b)) => {
                a.txid != b.txid && new.received_at == old.received_at
            }
            _ => false,
        };
        let is_replaced = |index: usize, old: &Payment| {
            timely.iter().chain(&gone[index + 1..]).any(|new| replaces(new, old))
        };
        let lost = gone.iter().enumerate().filter(|&(index, it)| !is_replaced(index, it));
        lost.map(|(_, it)| it.amount).sum()
    }

    /// The state of the invoice at the time `now`, in Unix seconds, when the newest bitcoin block has
    /// the height `tip`.
    pub fn summary(&self, now: u64, tip: u32) -> Summary {
        let Self { terms, payments, decision } = self;
        let (late, timely): (Vec<&Payment>, Vec<_>) =
            payments.iter().partition(|it| terms.is_late(it));
        let is_gone = |payment: &&Payment| payment.state == PaymentState::Gone;
        let timely: Vec<_> = timely.into_iter().filter(|it| !is_gone(it)).collect();
        let late: Vec<_> = late.into_iter().filter(|it| !is_gone(it)).collect();
        let sum = |payments: &[&Payment]| payments.iter().map(|it| it.amount).sum::<Msat>();
        let (paid, paid_late) = (sum(&timely), sum(&late));
        let missing = |payment: &&Payment| terms.missing_confirmations(payment, tip);
        let is_enough = |amount: Msat| amount.plus(terms.max_shortfall) >= terms.amount;
        let finalized: Vec<_> = timely.iter().copied().filter(|it| missing(it) == 0).collect();
        let status = match decision {
            Some(Decision::Invalid) => Status::Invalid,
            Some(Decision::Settled) => Status::Settled,
            None if is_enough(sum(&finalized)) => Status::Settled,
            None if is_enough(paid) => Status::Processing,
            None if now <= terms.last_second() => Status::New,
            None if is_enough(paid.plus(self.lost())) => Status::Invalid,
            None => Status::Expired,
        };
        let due = if is_enough(paid) { Msat::ZERO } else { terms.amount.minus(paid) };
        Summary {
            status,
            paid,
            paid_late,
            due,
            overpaid: paid.minus(terms.amount),
            missing_confirmations: timely.iter().map(missing).max().unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use bitcoin::{Txid, hashes::Hash as _};
    use proptest::prelude::*;

    use super::*;

    const CREATED: u64 = 1_000;
    const EXPIRY: u64 = CREATED + 900;
    const TIP: u32 = 100;

    fn invoice(sat: u64) -> Invoice {
        Invoice::new(Terms::new(Msat::from_sat(sat), CREATED, 900))
    }

    fn payment(id: u8, sat: u64, received_at: u64, state: PaymentState) -> Payment {
        let source = match state {
            PaymentState::Final => PaymentSource::Lightning(sha256::Hash::hash(&[id])),
            _ => PaymentSource::Bitcoin(OutPoint::new(Txid::hash(&[id]), 0)),
        };
        Payment { source, amount: Msat::from_sat(sat), fee: Msat::ZERO, received_at, state }
    }

    /// The status, and the due, late and overpaid satoshis, of an invoice of 10,000 sat.
    fn summary_after(payments: &[Payment], now: u64) -> (Status, u64, u64, u64) {
        let mut invoice = invoice(10_000);
        payments.iter().for_each(|&payment| _ = invoice.record(payment));
        let Summary { status, due, paid_late, overpaid, .. } = invoice.summary(now, TIP);
        (status, due.sat_ceil(), paid_late.sat_ceil(), overpaid.sat_ceil())
    }

    #[test]
    fn the_status_follows_from_payments_and_time() {
        use PaymentState::{Final, Gone, InBlock, Unconfirmed};
        use Status::{Expired, Invalid, New, Processing, Settled};
        assert_eq!(summary_after(&[], CREATED), (New, 10_000, 0, 0));
        assert_eq!(summary_after(&[], EXPIRY + GRACE_S + 1), (Expired, 10_000, 0, 0));
        let lightning = |sat, at| payment(1, sat, at, Final);
        assert_eq!(summary_after(&[lightning(10_000, EXPIRY)], EXPIRY), (Settled, 0, 0, 0));
        assert_eq!(
            summary_after(&[lightning(10_000, EXPIRY + GRACE_S)], u64::MAX),
            (Settled, 0, 0, 0)
        );
        let late = lightning(10_000, EXPIRY + GRACE_S + 1);
        assert_eq!(summary_after(&[late], u64::MAX), (Expired, 10_000, 10_000, 0));
        let bitcoin = |sat, state| payment(2, sat, EXPIRY, state);
        assert_eq!(summary_after(&[bitcoin(10_000, Unconfirmed)], EXPIRY), (Processing, 0, 0, 0));
        assert_eq!(summary_after(&[bitcoin(10_000, Unconfirmed)], u64::MAX), (Processing, 0, 0, 0));
        assert_eq!(summary_after(&[bitcoin(12_000, InBlock(TIP))], EXPIRY), (Settled, 0, 0, 2_000));
        assert_eq!(summary_after(&[bitcoin(10_000, Gone)], EXPIRY), (New, 10_000, 0, 0));
        assert_eq!(summary_after(&[bitcoin(10_000, Gone)], u64::MAX), (Invalid, 10_000, 0, 0));
        assert_eq!(summary_after(&[bitcoin(1_000, Gone)], u64::MAX), (Expired, 10_000, 0, 0));
    }

    #[test]
    fn a_payer_can_pay_in_parts_but_not_less() {
        let part = payment(1, 4_000, EXPIRY, PaymentState::Final);
        assert_eq!(summary_after(&[part], EXPIRY), (Status::New, 6_000, 0, 0));
        let rest = payment(2, 6_000, EXPIRY, PaymentState::Unconfirmed);
        assert_eq!(summary_after(&[part, rest], EXPIRY), (Status::Processing, 0, 0, 0));
        let less = payment(2, 5_999, EXPIRY, PaymentState::Unconfirmed);
        assert_eq!(summary_after(&[part, less], EXPIRY), (Status::New, 1, 0, 0));
    }

    #[test]
    fn an_invoice_keeps_the_tolerance_in_its_terms() {
        let terms = Terms { max_shortfall: Msat::from_sat(100), ..invoice(10_001).terms };
        assert_eq!(terms.tolerance_percent(), Decimal::ONE);
        for (sat, status) in [(9_901, Status::Settled), (9_900, Status::New)] {
            let mut invoice = Invoice::new(terms);
            invoice.record(payment(1, sat, EXPIRY, PaymentState::Final));
            assert_eq!(invoice.summary(EXPIRY, TIP).status, status);
        }
    }

    #[test]
    fn a_replaced_part_is_not_a_lost_payment() {
        let half = |id, state| payment(id, 5_000, EXPIRY, state);
        let (old, new) = (half(1, PaymentState::Gone), half(2, PaymentState::InBlock(TIP)));
        assert_eq!(summary_after(&[old, new], u64::MAX), (Status::Expired, 5_000, 0, 0));
        assert_eq!(summary_after(&[old, half(2, PaymentState::Gone)], u64::MAX).0, Status::Expired);
        let other = Payment { received_at: CREATED, ..old };
        assert_eq!(summary_after(&[other, new], u64::MAX).0, Status::Invalid);
    }

    #[test]
    fn larger_amounts_need_more_confirmations() {
        for (sat, confirmations) in [(1_000_000, 1), (1_000_001, 3), (10_000_001, 6)] {
            let mut invoice = invoice(sat);
            invoice.record(payment(1, sat, EXPIRY, PaymentState::InBlock(TIP)));
            let missing = |tip| invoice.summary(EXPIRY, tip).missing_confirmations;
            assert_eq!(missing(TIP), confirmations - 1);
            assert_eq!(missing(TIP - 1), confirmations, "the block is not part of the chain");
            let status = |tip| invoice.summary(EXPIRY, tip).status;
            assert_eq!(status(TIP + confirmations - 1), Status::Settled);
            if confirmations > 1 {
                assert_eq!(status(TIP + confirmations - 2), Status::Processing);
            }
        }
    }

    #[test]
    fn the_merchant_decides() {
        let mut invoice = invoice(10_000);
        invoice.decision = Some(Decision::Settled);
        assert_eq!(invoice.summary(u64::MAX, TIP).status, Status::Settled);
        invoice.decision = Some(Decision::Invalid);
        assert_eq!(invoice.summary(CREATED, TIP).status, Status::Invalid);
    }

    #[test]
    fn the_earliest_report_decides_whether_a_payment_is_timely() {
        let late = payment(1, 10_000, u64::MAX, PaymentState::Unconfirmed);
        let timely = Payment { received_at: EXPIRY, state: PaymentState::InBlock(TIP), ..late };
        assert_eq!(summary_after(&[late, timely], u64::MAX).0, Status::Settled);
        assert_eq!(summary_after(&[timely, late], u64::MAX).0, Status::Processing);
    }

    fn reports() -> impl Strategy<Value = Vec<Payment>> {
        let state = prop_oneof![
            Just(PaymentState::Final),
            (TIP - 7..=TIP).prop_map(PaymentState::InBlock),
            Just(PaymentState::Unconfirmed),
            Just(PaymentState::Gone),
        ];
        let report = (0..4_u8, 1..15_000_u64, CREATED..EXPIRY + 200, state);
        proptest::collection::vec(
            report.prop_map(|(id, sat, at, state)| payment(id, sat, at, state)),
            0..8,
        )
    }

    proptest! {
        #[test]
        fn repeated_reports_change_nothing(reports in reports()) {
            let mut invoice = invoice(10_000);
            for report in &reports {
                invoice.record(*report);
                prop_assert!(!invoice.record(*report));
            }
            let sources: std::collections::BTreeSet<_> = reports.iter().map(|it| it.source).collect();
            prop_assert_eq!(invoice.payments.len(), sources.len());
        }

        #[test]
        fn no_satoshi_is_lost(reports in reports(), now in CREATED..EXPIRY + 200) {
            let mut invoice = invoice(10_000);
            reports.iter().for_each(|&report| _ = invoice.record(report));
            let summary = invoice.summary(now, TIP);
            let present = invoice.payments.iter().filter(|it| it.state != PaymentState::Gone);
            prop_assert_eq!(summary.paid.plus(summary.paid_late), present.map(|it| it.amount).sum());
            if summary.due > Msat::ZERO {
                prop_assert_eq!(summary.paid.plus(summary.due), invoice.terms.amount);
                prop_assert!(matches!(summary.status, Status::New | Status::Expired | Status::Invalid));
            } else {
                prop_assert!(matches!(summary.status, Status::Processing | Status::Settled));
            }
        }
    }
}
