//! Stores the signed sidechain transactions of outgoing payments and withdrawals (peg-outs).

use alloy_primitives::{B256, U256};
use bitcoin::hashes::{Hash as _, sha256};
use redb::{ReadableTable as _, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_coin::outbox::{Intent, IntentStore, StoreFault};
use warpline_money::{TransferState, TransferStep};

use crate::{
    Transfer,
    ledger::{journal, transfers},
    store::{self, Store, StoreError},
};

const NAME: &str = "outgoing coins";
/// Keyed by the transaction hash, which is also the `order` of the transfer's `Sending` state.
const OUTGOING: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);

/// A request for bitcoin in the peg's contract.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PegRequest {
    /// Its number in the contract.
    pub number: u64,
    /// Whether the peg's operators have committed to paying it. Until then, the shop can cancel it.
    pub is_accepted: bool,
}

/// The transaction of a transfer. The last two fields belong to withdrawals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outgoing {
    #[serde(flatten)]
    pub(crate) intent: Intent,
    pub(crate) request: Option<PegRequest>,
    /// The bitcoin height up to which the shop has searched for the peg-out's payment.
    pub(crate) searched: u32,
}

impl Outgoing {
    pub(crate) const fn new(intent: Intent, searched: u32) -> Self {
        Self { intent, request: None, searched }
    }

    /// The hash of the first version, which identifies the intent.
    pub(crate) const fn id(&self) -> B256 {
        self.intent.signed.hash
    }

    fn read(store: &Store, id: [u8; 32]) -> Result<Option<Self>, StoreError> {
        match store.read()?.open_table(OUTGOING) {
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            table => store::get(&table?, NAME, id),
        }
    }

    /// The transaction of a transfer whose coins are on their way.
    pub(crate) fn of(store: &Store, transfer: &Transfer) -> Result<Option<Self>, StoreError> {
        let TransferState::Sending { order, request, .. } = &transfer.state else {
            return Ok(None);
        };
        let found = Self::read(store, order.to_byte_array())?;
        // Compare the request too: a customer could use a transaction's hash as the payment hash of
        // a Lightning invoice.
        Ok(found.filter(|it| it.name() == *request))
    }

    /// The transaction hash as text: the `request` of the transfer's `Sending` state.
    fn name(&self) -> String {
        self.id().to_string()
    }

    pub(crate) fn order(&self) -> sha256::Hash {
        sha256::Hash::from_byte_array(self.id().0)
    }

    /// Makes this the transaction of an allowed transfer. Returns `false` if the transaction must not leave.
    pub(crate) fn start(
        &self,
        transaction: &WriteTransaction,
        transfer: &Transfer,
        at: u64,
    ) -> Result<bool, StoreError> {
        // A node that lags could name a used nonce. One transaction must not settle two equal payments.
        let is_used = transaction.open_table(OUTGOING)?.get(self.id().0)?.is_some();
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

    /// Keeps the stored versions, because the outbox may have added one since this value was read.
    pub(crate) fn put(&self, transaction: &WriteTransaction) -> Result<(), StoreError> {
        let mut table = transaction.open_table(OUTGOING)?;
        let stored: Option<Self> = store::get(&table, NAME, self.id().0)?;
        let intent = stored.map_or_else(|| self.intent.clone(), |it| it.intent);
        store::put(&mut table, NAME, self.id().0, &Self { intent, ..self.clone() })
    }
}

/// The transfers' transactions, as the outbox sees them.
pub(crate) struct OutgoingIntents(pub(crate) Store);

impl OutgoingIntents {
    /// Whether any transfer, also an ended one, has this transaction.
    fn has_version(&self, hash: B256) -> Result<bool, StoreError> {
        for entry in self.0.read()?.open_table(OUTGOING)?.iter()? {
            let outgoing: Outgoing = store::decode(entry?.1.value(), NAME)?;
            if outgoing.intent.versions().any(|version| version.hash == hash) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn active(&self) -> Result<Vec<(Transfer, Outgoing)>, StoreError> {
        let mut found = Vec::new();
        for transfer in transfers::active(&self.0.read()?)? {
            found.extend(Outgoing::of(&self.0, &transfer)?.map(|it| (transfer, it)));
        }
        Ok(found)
    }
}

impl IntentStore for OutgoingIntents {
    fn pending(&self, _: u64) -> Result<Vec<(B256, Intent)>, StoreFault> {
        Ok(self.active()?.into_iter().map(|(_, it)| (it.id(), it.intent)).collect())
    }

    fn get(&self, id: B256) -> Result<Option<Intent>, StoreFault> {
        Ok(Outgoing::read(&self.0, id.0)?.map(|it| it.intent))
    }

    fn replace(&self, id: B256, intent: Intent) -> Result<bool, StoreFault> {
        Ok(self.0.write_blocking(move |transaction| {
            let mut table = transaction.open_table(OUTGOING)?;
            let stored: Option<Outgoing> = store::get(&table, NAME, id.0)?;
            let Some(stored) = stored.filter(|it| intent.follows(&it.intent)) else {
                return Ok(false);
            };
            store::put(&mut table, NAME, id.0, &Outgoing { intent, ..stored }).map(|()| true)
        })?)
    }

    fn may_own(&self, hash: B256) -> Result<bool, StoreFault> {
        Ok(!self.has_version(hash)?)
    }

    fn budget(&self, id: B256) -> Result<U256, StoreFault> {
        Ok(match self.active()?.into_iter().find(|(_, it)| it.id() == id) {
            // The highest fee of a withdrawal is that of the operators.
            Some((transfer, _)) if transfer.is_peg_out() => U256::MAX,
            Some((transfer, _)) => journal::in_wei(transfer.max_fee),
            None => U256::ZERO,
        })
    }
}
