//! Recognises the refunds that the merchant pays manually from an external wallet.
//!
//! A third party can pay the same address, so the shop only suggests the transaction, and the
//! merchant confirms it.

use bitcoin::{Address, TxOut, Txid};
use warpline_money::TransferState;

use crate::{
    Transfer,
    ledger::{Ledger, TransferOptions},
    store::StoreError,
};

/// The time of a block can be this many seconds early.
const BLOCK_SKEW_S: u64 = 7_200;

/// A refund to a bitcoin address for which the shop has seen no transaction.
pub(super) struct ManualRefund {
    pub(super) address: Address,
    transfer: Transfer,
}

impl ManualRefund {
    pub(super) fn all(ledger: &Ledger) -> Result<Vec<Self>, StoreError> {
        let (read, mut all) = (ledger.store.read()?, Vec::new());
        for transfer in ledger.unfinished_transfers()? {
            if let TransferState::ByHand { to } = &transfer.state
                && let Ok(address) = to.parse::<Address<_>>()
                && TransferOptions::read(&read, transfer.id)?.seen_in.is_none()
            {
                all.push(Self { address: address.assume_checked(), transfer });
            }
        }
        Ok(all)
    }

    /// Whether one of `outputs` seems to pay this refund. The amount may differ by 10%, because a
    /// wallet can subtract its fee from it.
    pub(super) fn is_paid_by(&self, outputs: &[TxOut], block_time: Option<u64>) -> bool {
        let sat = self.transfer.amount.sat_ceil();
        block_time.is_none_or(|time| time.saturating_add(BLOCK_SKEW_S) >= self.transfer.created_at)
            && outputs.iter().any(|it| {
                it.value.to_sat().abs_diff(sat) <= sat / 10
                    && self.address.matches_script_pubkey(&it.script_pubkey)
            })
    }

    pub(super) async fn record_txid(self, ledger: &Ledger, txid: Txid) -> Result<(), StoreError> {
        let id = self.transfer.id;
        ledger
            .store
            .write(move |it| {
                TransferOptions { seen_in: Some(txid), ..TransferOptions::of(it, id)? }.put(it, id)
            })
            .await?;
        ledger.transfer_changed(id);
        Ok(())
    }
}
