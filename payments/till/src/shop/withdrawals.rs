//! Books the on-chain transactions that sweep a Lightning node's funds to the merchant.
//!
//! Mempools can drop such a transaction. The node then spends the same UTXOs again, and the books
//! must count the money once.

use alloy_primitives::B256;
use bitcoin::{Txid, hashes::Hash as _};
use redb::WriteTransaction;
use warpline_money::{Msat, Proof, TransferState, TransferStep};

use crate::{
    Shop, Transfer, TransferKind,
    ledger::{
        Cause, audit, journal,
        transfers::{self, withdrawals},
    },
    store::StoreError,
};

impl Shop {
    /// Whether the books contain a withdrawal with this bitcoin transaction.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn has_withdrawal(&self, sent: Txid) -> Result<bool, StoreError> {
        Ok(self.withdrawal(&[sent])?.is_some())
    }

    /// Records a bitcoin transaction with which the Lightning node has sent money to the merchant's own wallet.
    /// Recording it again changes nothing.
    ///
    /// The transaction pays `fee`, and takes the place of the `lost` ones. The node still has `remaining`. The rest of
    /// the expected money was spent on fees. Money that the books do not explain, such as a reserve, is booked as
    /// `difference`.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn book_withdrawal(
        &self,
        sent: Txid,
        amount: Msat,
        fee: Msat,
        remaining: Msat,
        lost: &[Txid],
    ) -> Result<(), StoreError> {
        if self.has_withdrawal(sent)? {
            return Ok(());
        }
        let (old, at) = (self.withdrawal(lost)?, self.now().time);
        let returned = match old.as_ref().map(|it| (it.amount, &it.state)) {
            Some((amount, TransferState::Sent { fee, .. })) => amount.plus(*fee),
            _ => Msat::ZERO,
        };
        let expected = self.expected_in_lightning()? + i128::from(returned.get())
            - i128::from(remaining.get());
        let missing = i128::from(amount.plus(fee).get()) - expected;
        if let Ok(surplus @ 1..) = u64::try_from(missing) {
            let (amount, document) = (Msat::new(surplus), "difference".to_owned());
            let line =
                journal::Line { kind: journal::Kind::LightningSurplus, amount, at, document };
            self.store().write(move |it| line.record(it, B256::new(sent.to_byte_array()))).await?;
        }
        let fee = Msat::new(u64::try_from(expected).unwrap_or_default()).minus(amount).max(fee);
        let Some(old) = old else {
            return self.ledger().record_sweep(sent, amount, fee).await;
        };
        let replace = move |transaction: &WriteTransaction| {
            // The retry has stored a second, unsent withdrawal for AML screening. Cancel it,
            // because the record of the first one is reused.
            let plan = withdrawals::planned(transaction, TransferKind::Sweep)?;
            if let Some(plan) = &plan {
                transfers::step(transaction, plan.id, at, TransferStep::Cancel { at })?;
            }
            let state = withdrawals::swept(plan.as_ref().or(Some(&old)), sent, at, fee);
            let new = Transfer { amount, max_fee: fee, state, ..old };
            transfers::put_and_book(transaction, &new, at)?;
            let reason = Some("the network has lost the first transaction".to_owned());
            let (end, cause) =
                (TransferStep::PaidByHand { at }, Cause { reason, ..Cause::default() });
            audit::transfer(transaction, at, &new, Some(&end), cause)
        };
        self.store().write(replace).await
    }

    /// The withdrawal with one of these transactions.
    fn withdrawal(&self, transactions: &[Txid]) -> Result<Option<Transfer>, StoreError> {
        let is_wanted = |transfer: &Transfer| match (transfer.kind, transfer.state.proof()) {
            (TransferKind::Sweep, Some(Proof::Bitcoin(sent))) => transactions.contains(&sent),
            _ => false,
        };
        Ok(self.ledger().withdrawals()?.into_iter().find(is_wanted))
    }
}
