//! Takes what a Lightning node or wallet reports about invoices.

use bitcoin::hashes::sha256;
use redb::WriteTransaction;
use warpline_money::{Msat, Payment, PaymentSource, PaymentState};

use super::Shop;
use crate::{
    LightningPayment,
    ledger::{
        expiries, record,
        uncertain::{self, Evidence, Subject, Uncertain},
    },
    store::StoreError,
};

impl Shop {
    /// Records a Lightning payment. When it returns, the payment is durable. Reporting it again
    /// changes nothing. A payment without an invoice, for example to an offer, gets a new one.
    ///
    /// # Errors
    /// Fails if the database fails. Report the payment again then.
    pub async fn receive(&self, payment: LightningPayment) -> Result<(), StoreError> {
        self.receive_at(payment, u64::MAX).await
    }

    /// Lets the invoices expire that have waited for a [remote](crate::Lightning::is_remote) wallet. It has reported all payments
    /// from before `time`, in Unix seconds.
    pub async fn saw_lightning(&self, time: u64) -> Result<(), StoreError> {
        self.ledger().mark_polled_until(expiries::WALLET, time.min(self.now().time)).await
    }

    /// Does [`receive`](Self::receive) for a payment that has arrived by `time`, in Unix seconds.
    pub async fn receive_at(&self, payment: LightningPayment, time: u64) -> Result<(), StoreError> {
        let LightningPayment { payment_hash, amount, fee } = payment;
        let payment = Payment {
            source: PaymentSource::Lightning(payment_hash),
            amount,
            fee,
            received_at: self.now().time.min(time),
            state: PaymentState::Final,
        };
        let record = move |transaction: &WriteTransaction, now| {
            let id = match record::by_payment_hash(transaction, payment_hash)? {
                Some(id) => id,
                None => record::insert_unexpected(transaction, payment_hash, amount, now)?,
            };
            record::update(transaction, id, now, |record| {
                record.invoice.record(payment);
            })?;
            uncertain::remove(transaction, uncertain::incoming(payment_hash))?;
            Ok(id)
        };
        let id = self.ledger().write(record).await?;
        self.ledger().invoices_changed(&[id]);
        Ok(())
    }

    /// Records that the wallet cannot prove whether a Lightning invoice is paid, so that the owner
    /// checks it.
    pub async fn doubt_payment(
        &self,
        payment_hash: sha256::Hash,
        amount: Msat,
    ) -> Result<(), StoreError> {
        // If no record has this hash, no payer has seen the Lightning invoice.
        let Some(record) = record::get_by_payment_hash(&self.store().read()?, payment_hash)? else {
            return Ok(());
        };
        let (now, end) = (self.now().time, record.invoice.terms.last_second());
        let new = Uncertain::new(
            Subject::Invoice { id: record.id, payment_hash, amount },
            Evidence::Unproven,
            now,
        );
        let is_booked = record
            .invoice
            .payments
            .iter()
            .any(|it| it.source == PaymentSource::Lightning(payment_hash));
        // Ask the owner again after the expiry if the decision was made before it, because the
        // payer may have paid in between.
        let is_outdated = |it: Uncertain| it.outcome.is_some_and(|(_, at)| at <= end && end < now);
        if is_booked || !self.ledger().uncertain(new.key())?.is_none_or(is_outdated) {
            return Ok(());
        }
        self.store().write(move |it| new.put(it)).await
    }

    /// Ends a [doubt](Self::doubt_payment), because the wallet has proved the invoice unpaid.
    pub async fn dismiss_doubt(&self, payment_hash: sha256::Hash) -> Result<(), StoreError> {
        let Some(doubt) = self.ledger().uncertain(uncertain::incoming(payment_hash))? else {
            return Ok(());
        };
        self.store().write(move |it| uncertain::remove(it, doubt.key())).await
    }
}
