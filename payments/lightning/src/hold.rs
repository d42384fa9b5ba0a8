//! Payments that wait until the node takes them or gives them back.
//!
//! Another program has the preimage of the invoice. The node gets the payer's money only with that preimage.

use bitcoin::hashes::{Hash as _, sha256};
use ldk_node::{
    lightning::types::payment::{PaymentHash, PaymentPreimage},
    lightning_invoice::Bolt11Invoice,
};
use warpline_money::Msat;
use warpline_till::{LightningError, LightningWish};

use crate::{LightningNode, invoices::describe};

/// A payment that waits for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldPayment {
    /// What identifies the payment.
    pub payment_hash: sha256::Hash,
    /// The amount.
    pub amount: Msat,
    /// The height of the bitcoin block with which the payment returns to the payer.
    pub until: u32,
}

impl LightningNode {
    /// Creates an invoice for a payment that waits. The payer's money waits for about `blocks` bitcoin
    /// blocks less 37, the time that LDK needs to close a channel.
    ///
    /// # Errors
    /// Fails if LDK refuses the wish.
    pub fn hold(
        &self,
        hash: sha256::Hash,
        wish: LightningWish,
        blocks: u16,
    ) -> Result<Bolt11Invoice, LightningError> {
        let description = describe(wish.description)?;
        let invoice = self.ldk().bolt11_payment().receive_for_hash(
            wish.amount.get(),
            &description,
            wish.valid_for_s,
            PaymentHash(hash.to_byte_array()),
        );
        let invoice = invoice.map_err(|error| LightningError(error.to_string()))?;
        self.parts.invoices.sign_again(&invoice, description, invoice.expiry_time(), blocks.into())
    }

    /// Takes a held payment. [`News::Received`](crate::News::Received) follows when the node has the money.
    /// Repeating the call changes nothing.
    ///
    /// # Errors
    /// Fails if the preimage belongs to no payment of this amount.
    pub fn take(&self, preimage: [u8; 32], amount: Msat) -> Result<(), LightningError> {
        let hash = PaymentHash(sha256::Hash::hash(&preimage).to_byte_array());
        let payments = self.ldk().bolt11_payment();
        let taken = payments.claim_for_hash(hash, amount.get(), PaymentPreimage(preimage));
        taken.map_err(|error| LightningError(error.to_string()))
    }

    /// Returns a held payment to the payer. Repeating the call changes nothing.
    ///
    /// # Errors
    /// Fails if the node has made no invoice for the hash.
    pub fn give_back(&self, hash: sha256::Hash) -> Result<(), LightningError> {
        let returned = self.ldk().bolt11_payment().fail_for_hash(PaymentHash(hash.to_byte_array()));
        returned.map_err(|error| LightningError(error.to_string()))
    }
}
