//! A call, and the signed transactions that try to get it into a block.

use std::iter::once;

use alloy_consensus::TxEip1559;
use alloy_primitives::{Address, Bytes, TxKind, U256};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::SignedTransaction;

/// What a transaction does, whatever its nonce and its fee are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub to: TxKind,
    /// In wei.
    pub value: U256,
    pub input: Bytes,
}

impl Call {
    pub fn new(to: impl Into<TxKind>, value: U256, input: impl Into<Bytes>) -> Self {
        Self { to: to.into(), value, input: input.into() }
    }

    /// The call that uses up a nonce of `account`, and does nothing else.
    pub(super) fn cancellation(account: Address) -> Self {
        Self::new(account, U256::ZERO, Bytes::new())
    }

    pub(super) fn of(transaction: &TxEip1559) -> Self {
        Self::new(transaction.to, transaction.value, transaction.input.clone())
    }

    /// The parameter of `eth_estimateGas`.
    pub(super) fn request(&self, from: Address) -> Value {
        json!({ "from": from, "to": self.to, "value": self.value, "input": self.input })
    }
}

impl From<Call> for TxEip1559 {
    fn from(Call { to, value, input }: Call) -> Self {
        Self { to, value, input, ..Self::default() }
    }
}

/// A call with a nonce, and all transactions that were signed for it. These *versions* differ only in their fees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The first version.
    pub signed: SignedTransaction,
    /// The later versions, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replacements: Vec<SignedTransaction>,
    /// Money is at risk unless a final block has the call before this time, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<u64>,
}

impl From<SignedTransaction> for Intent {
    fn from(signed: SignedTransaction) -> Self {
        Self { signed, replacements: Vec::new(), deadline: None }
    }
}

impl Intent {
    pub fn newest(&self) -> &SignedTransaction {
        self.replacements.last().unwrap_or(&self.signed)
    }

    /// The oldest comes first.
    pub fn versions(&self) -> impl DoubleEndedIterator<Item = &SignedTransaction> {
        once(&self.signed).chain(&self.replacements)
    }

    /// Whether this is `stored` with one more version.
    pub fn follows(&self, stored: &Self) -> bool {
        self.signed == stored.signed
            && self.replacements.split_last().is_some_and(|(_, it)| it == stored.replacements)
    }

    /// `None` if the transaction is damaged.
    pub fn call(&self) -> Option<Call> {
        self.signed.fields().as_ref().map(Call::of)
    }

    /// `None` if the transaction is damaged.
    pub fn gas_limit(&self) -> Option<u64> {
        self.signed.fields().map(|it| it.gas_limit)
    }
}
