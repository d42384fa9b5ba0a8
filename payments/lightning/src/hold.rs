//! Hold invoices: the node keeps an incoming HTLC pending until the caller settles or fails it.
//!
//! Another program has the preimage of the invoice. The node gets the payer's money only with that preimage.

use bitcoin::hashes::{Hash as _, sha256};
use ldk_node::{
    lightning::types::payment::{PaymentHash, PaymentPreimage},
    lightning_invoice::Bolt11Invoice,
};
use warpline_money::Msat;
use warpline_till::{LightningError, LightningWish};

use crate::{LightningNode, invoices::ldk_description};

/// An incoming payment to a hold invoice, whose HTLCs are pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldPayment {
    /// What identifies the payment.
    pub payment_hash: sha256::Hash,
    /// The amount.
    pub amount: Msat,
    /// The claim deadline: the block height at which LDK fails the HTLCs back.
    pub until: u32,
}

impl LightningNode {
    /// Creates a hold invoice with `blocks` as its `min_final_cltv_expiry_delta`. LDK fails the payment back about 37
    /// blocks before its expiry, to leave time for a force close.
    ///
    /// # Errors
    /// Fails if LDK refuses the parameters.
    pub fn hold(
        &self,
        hash: sha256::Hash,
        invoice_params: LightningWish,
        blocks: u16,
    ) -> Result<Bolt11Invoice, LightningError> {
        let description = ldk_description(invoice_params.description)?;
        let invoice = self.ldk().bolt11_payment().receive_for_hash(
            invoice_params.amount.get(),
            &description,
            invoice_params.valid_for_s,
            PaymentHash(hash.to_byte_array()),
        );
        let invoice = invoice.map_err(|error| LightningError(error.to_string()))?;
        self.services.invoices.reissue(&invoice, description, invoice.expiry_time(), blocks.into())
    }

    /// Settles a held payment. [`News::Received`](crate::News::Received) follows when the node has
    /// the money. Idempotent.
    ///
    /// # Errors
    /// Fails if the preimage belongs to no payment of this amount.
    pub fn take(&self, preimage: [u8; 32], amount: Msat) -> Result<(), LightningError> {
        let hash = PaymentHash(sha256::Hash::hash(&preimage).to_byte_array());
        let payments = self.ldk().bolt11_payment();
        let taken = payments.claim_for_hash(hash, amount.get(), PaymentPreimage(preimage));
        taken.map_err(|error| LightningError(error.to_string()))
    }

    /// Fails a held payment back to the payer. Idempotent.
    ///
    /// # Errors
    /// Fails if the node has made no invoice for the hash.
    pub fn give_back(&self, hash: sha256::Hash) -> Result<(), LightningError> {
        let returned = self.ldk().bolt11_payment().fail_for_hash(PaymentHash(hash.to_byte_array()));
        returned.map_err(|error| LightningError(error.to_string()))
    }
}
