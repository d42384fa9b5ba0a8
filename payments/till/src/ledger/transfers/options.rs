//! What the API client has chosen for one refund or payment.

use redb::{ReadTransaction, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};

use super::pulls::PullTerms;
use crate::{
    Problem, Record, TransferId,
    options::Method,
    store::{self, StoreError},
};

const NAME: &str = "transfer options";
/// Has no entry for a transfer without options.
pub(super) const OPTIONS: TableDefinition<'_, u128, &[u8]> = TableDefinition::new(NAME);

/// The options of a transfer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TransferOptions {
    /// The payment methods that the receiver may choose. An empty list allows all.
    pub(crate) methods: Vec<Method>,
    /// Whether the transfer waits for the merchant's approval, which comes before AML screening.
    pub(crate) awaits_approval: bool,
    /// The terms on which a customer claims a refund (a pull payment in BTCPay Server).
    pub(crate) pull: PullTerms,
    /// The price of bitcoin when a payment was ordered, or at which a refund was converted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rate: Option<warpline_money::Rate>,
    /// The refund that the merchant has paid with this payment. The refund books the amount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refund: Option<TransferId>,
    /// The failure message of the transfer's state, as a translatable code. Each state transition
    /// replaces it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<Problem>,
    /// Whether a held transfer may already be paid: manually by the merchant, or by the shop in the
    /// time that a restore from backup has lost. Each state transition clears this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_by_hand: bool,
    /// A transaction that seems to be the merchant's payment by hand.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) seen_in: Option<bitcoin::Txid>,
}

impl TransferOptions {
    pub(crate) fn of(transaction: &WriteTransaction, id: TransferId) -> Result<Self, StoreError> {
        Ok(store::get(&transaction.open_table(OPTIONS)?, NAME, id.0)?.unwrap_or_default())
    }

    pub(crate) fn read(read: &ReadTransaction, id: TransferId) -> Result<Self, StoreError> {
        Ok(store::get(&read.open_table(OPTIONS)?, NAME, id.0)?.unwrap_or_default())
    }

    /// The price of bitcoin in the currency of the transfer's `invoice`, or else of its pull payment. The rate of a
    /// refund's own conversion takes precedence.
    pub(crate) fn document_rate(&self, invoice: Option<&Record>) -> Option<warpline_money::Rate> {
        let first = invoice.map_or(self.pull.rate, |it| it.rate)?;
        Some(self.rate.filter(|it| it.currency == first.currency).unwrap_or(first))
    }

    pub(crate) fn put(
        &self,
        transaction: &WriteTransaction,
        id: TransferId,
    ) -> Result<(), StoreError> {
        let mut table = transaction.open_table(OPTIONS)?;
        if *self == Self::default() {
            table.remove(id.0)?;
            return Ok(());
        }
        store::put(&mut table, NAME, id.0, self)
    }

    pub(crate) fn allows(&self, method: Method) -> bool {
        self.methods.is_empty() || self.methods.contains(&method)
    }
}
