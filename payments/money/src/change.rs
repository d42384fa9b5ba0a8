//! Derives events from two states of an invoice. The shop sends them as webhooks.

use crate::{
    PaymentState, Status,
    invoice::{Invoice, Payment, PaymentSource},
};

/// Something that happened to an invoice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A payment has arrived.
    PaymentReceived {
        /// The payment.
        source: PaymentSource,
        /// Whether it came after the invoice expired.
        is_late: bool,
    },
    /// A payment has become final.
    PaymentSettled {
        /// The payment.
        source: PaymentSource,
        /// Whether it came after the invoice expired.
        is_late: bool,
    },
    /// The invoice has a new status.
    Status(Status),
}

/// An invoice at a moment: its payments, the time in Unix seconds, and the height of the newest
/// bitcoin block.
#[derive(Clone, Copy, Debug)]
pub struct Moment<'i> {
    /// The invoice with the payments that are known at this moment.
    pub invoice: &'i Invoice,
    /// The time in Unix seconds.
    pub now: u64,
    /// The height of the newest bitcoin block.
    pub tip: u32,
}

impl Moment<'_> {
    fn status(&self) -> Status {
        self.invoice.summary(self.now, self.tip).status
    }

    fn find(&self, payment: &Payment) -> Option<&Payment> {
        let present = self.invoice.payments.iter().filter(|it| it.state != PaymentState::Gone);
        present.into_iter().find(|it| it.source == payment.source)
    }

    fn is_settled(&self, payment: &Payment) -> bool {
        let found = self.find(payment);
        found.is_some_and(|it| self.invoice.terms.missing_confirmations(it, self.tip) == 0)
    }
}

/// Lists what has happened to an invoice since `before`, in order.
///
/// An invoice that is settled at once first gets an event for [`Processing`](Status::Processing). So a shop that
/// delivers in that status misses no sale.
pub fn changes(before: Moment<'_>, after: Moment<'_>) -> Vec<Change> {
    let mut changes = Vec::new();
    for payment in &after.invoice.payments {
        let (source, is_late) = (payment.source, after.invoice.terms.is_late(payment));
        if before.find(payment).is_none() && after.find(payment).is_some() {
            changes.push(Change::PaymentReceived { source, is_late });
        }
        if !before.is_settled(payment) && after.is_settled(payment) {
            changes.push(Change::PaymentSettled { source, is_late });
        }
    }
    let (old, new) = (before.status(), after.status());
    if old != new {
        let skips_processing = new == Status::Settled && old != Status::Processing;
        changes.extend(skips_processing.then_some(Change::Status(Status::Processing)));
        changes.push(Change::Status(new));
    }
    changes
}

#[cfg(test)]
mod tests {
    use bitcoin::{
        OutPoint, Txid,
        hashes::{Hash as _, sha256},
    };

    use super::*;
    use crate::{Decision, Msat, Terms};

    fn invoice() -> Invoice {
        Invoice::new(Terms::new(Msat::from_sat(2_000_000), 1_000, 900))
    }

    fn at(invoice: &Invoice, now: u64, tip: u32) -> Moment<'_> {
        Moment { invoice, now, tip }
    }

    #[test]
    fn a_lightning_payment_settles_the_invoice() {
        let (before, mut after) = (invoice(), invoice());
        let source = PaymentSource::Lightning(sha256::Hash::hash(b"1"));
        after.record(Payment {
            source,
            amount: Msat::from_sat(2_000_000),
            fee: Msat::ZERO,
            received_at: 1_001,
            state: PaymentState::Final,
        });
        let expected = [
            Change::PaymentReceived { source, is_late: false },
            Change::PaymentSettled { source, is_late: false },
            Change::Status(Status::Processing),
            Change::Status(Status::Settled),
        ];
        assert_eq!(changes(at(&before, 1_000, 5), at(&after, 1_001, 5)), expected);
        assert_eq!(changes(at(&after, 1_001, 5), at(&after, u64::MAX, 9)), []);
    }

    #[test]
    fn a_bitcoin_payment_settles_the_invoice_after_its_confirmations() {
        let source = PaymentSource::Bitcoin(OutPoint::new(Txid::all_zeros(), 0));
        let payment = Payment {
            source,
            amount: Msat::from_sat(2_000_000),
            fee: Msat::ZERO,
            received_at: 1_001,
            state: PaymentState::Unconfirmed,
        };
        let with = |state| {
            let mut invoice = invoice();
            invoice.record(Payment { state, ..payment });
            invoice
        };
        let (empty, waiting, in_block) =
            (invoice(), with(PaymentState::Unconfirmed), with(PaymentState::InBlock(7)));
        let received = Change::PaymentReceived { source, is_late: false };
        let settled = Change::PaymentSettled { source, is_late: false };
        let status = Change::Status;
        assert_eq!(
            changes(at(&empty, 0, 5), at(&waiting, 1_001, 5)),
            [received, status(Status::Processing)]
        );
        assert_eq!(changes(at(&waiting, 1_001, 5), at(&in_block, 1_500, 7)), []);
        assert_eq!(
            changes(at(&in_block, 1_500, 8), at(&in_block, 1_500, 9)),
            [settled, status(Status::Settled)]
        );
        // Another transaction has spent the coins.
        let gone = with(PaymentState::Gone);
        assert_eq!(changes(at(&waiting, 0, 5), at(&gone, 1_900, 5)), [status(Status::New)]);
        assert_eq!(changes(at(&gone, 0, 5), at(&gone, u64::MAX, 5)), [status(Status::Invalid)]);
    }

    #[test]
    fn time_and_the_merchant_change_the_status() {
        let before = invoice();
        let expired = changes(at(&before, 1_900, 5), at(&before, 1_961, 5));
        assert_eq!(expired, [Change::Status(Status::Expired)]);
        let invalid = Invoice { decision: Some(Decision::Invalid), ..invoice() };
        let marked = changes(at(&before, 1_000, 5), at(&invalid, 1_000, 5));
        assert_eq!(marked, [Change::Status(Status::Invalid)]);
    }
}
