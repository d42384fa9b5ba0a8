//! Stores the signed sidechain transactions of outgoing payments and withdrawals (peg-outs).

use bitcoin::hashes::{Hash as _, sha256};
use redb::{ReadableTable as _, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_coin::SignedTransaction;
use warpline_money::{TransferState, TransferStep};

use crate::{
    Transfer,
    ledger::transfers,
    store::{self, Store, StoreError},
};

const NAME: &str = "outgoing coins";
/// Keyed by the transaction hash, which is also the `order` of the transfer's `Sending` state.
const OUTGOING: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);

/// A request for bitcoin in the peg's contract.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PegRequest {
    /// Its number in the contract.
    pub number: u64,
    /// Whether the peg's operators have committed to paying it. Until then, the shop can cancel it.
    pub is_accepted: bool,
}

/// The transaction of a transfer. The last three fields belong to withdrawals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outgoing {
    pub(crate) signed: SignedTransaction,
    /// Later versions of a payment with higher fees, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) replacements: Vec<SignedTransaction>,
    pub(crate) request: Option<PegRequest>,
    /// The pending transaction that cancels the peg-out request.
    pub(crate) cancel: Option<SignedTransaction>,
    /// The bitcoin height up to which the shop has searched for the peg-out's payment.
    pub(crate) searched: u32,
}

impl Outgoing {
    pub(crate) fn new(signed: &SignedTransaction, searched: u32) -> Self {
        Self {
            signed: signed.clone(),
            replacements: Vec::new(),
            request: None,
            cancel: None,
            searched,
        }
    }

    /// The transaction of a transfer whose coins are on their way.
    pub(crate) fn of(store: &Store, transfer: &Transfer) -> Result<Option<Self>, StoreError> {
        let TransferState::Sending { order, request, .. } = &transfer.state else {
            return Ok(None);
        };
        let found: Option<Self> = match store.read()?.open_table(OUTGOING) {
            Err(TableError::TableDoesNotExist(_)) => None,
            table => store::get(&table?, NAME, order.to_byte_array())?,
        };
        // Compare the request too: a customer could use a transaction's hash as the payment hash of
        // a Lightning invoice.
        Ok(found.filter(|it| it.name() == *request))
    }

    /// The transaction hash as text: the `request` of the transfer's `Sending` state.
    fn name(&self) -> String {
        self.signed.hash.to_string()
    }

    pub(crate) fn order(&self) -> sha256::Hash {
        sha256::Hash::from_byte_array(self.signed.hash.0)
    }

    /// Makes this the transaction of an allowed transfer. Returns `false` if the transaction must not leave.
    pub(crate) fn start(
        &self,
        transaction: &WriteTransaction,
        transfer: &Transfer,
        at: u64,
    ) -> Result<bool, StoreError> {
        // Two equal payments get the same nonce, and so the same transaction, if the first has not
        // reached the node. One transaction must not settle both.
        let is_used = transaction.open_table(OUTGOING)?.get(self.signed.hash.0)?.is_some();
        let stored = transfers::get_in(transaction, transfer.id)?;
        if is_used || stored.is_none_or(|it| it.state != transfer.state) {
            return Ok(false);
        }
        // From any other state, the step below would fail after these writes.
        debug_assert!(matches!(transfer.state, TransferState::Allowed { .. }));
        transfers::put(transaction, transfer)?;
        self.put(transaction)?;
        let send = TransferStep::Send { order: self.order(), request: self.name(), at };
        Ok(transfers::step(transaction, transfer.id, at, send)?.is_some())
    }

    pub(crate) fn put(&self, transaction: &WriteTransaction) -> Result<(), StoreError> {
        store::put(&mut transaction.open_table(OUTGOING)?, NAME, self.signed.hash.0, self)
    }
}
