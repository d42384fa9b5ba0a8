//! The result of executing a block.

use alloy_consensus::ReceiptEnvelope;
use alloy_eip7928::BlockAccessList;
use alloy_eips::eip7685::Requests;

use crate::{DiffMismatch, StateDiff};

/// A receipt as the receipts trie contains it: type, status, cumulative gas, logs and bloom.
///
/// Before Byzantium the consensus receipt has a state root instead of a status. The engine computes
/// no roots and always reports the status. Code that computes receipts roots must replace the
/// status by the state root.
pub type Receipt = ReceiptEnvelope;

/// How much work an execution took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkCounts {
    /// Transaction executions, including interrupted ones and those that only read ahead.
    pub executions: u64,
    /// Executions beyond the first of each transaction.
    pub reexecutions: u64,
    /// Executions of the transaction that was executed most often. The parallel path bounds this
    /// number.
    pub most_executions: u64,
    /// Checks of a transaction's reads against the committed state.
    pub validations: u64,
    /// Transactions that had read an outdated slot, and that the commit has repaired without an execution.
    pub repairs: u64,
    /// Number of workers that took part.
    pub width: usize,
}

/// The complete result of a block. Every correct execution of the block gives the same result,
/// except for [`work`](Self::work).
#[derive(Clone, Debug)]
pub struct BlockOutput<R = Receipt> {
    /// One receipt per transaction, in block order.
    pub receipts: Vec<R>,
    /// The state changes of the block.
    pub state: StateDiff,
    /// The execution-layer requests (EIP-7685); empty before Prague.
    pub requests: Requests,
    /// Gas used by all transactions.
    pub gas_used: u64,
    /// Blob gas used by all transactions (EIP-4844).
    pub blob_gas_used: u64,
    /// The block access list (EIP-7928), if one was built.
    pub access_list: Option<BlockAccessList>,
    /// How much work the execution took.
    pub work: WorkCounts,
}

/// The first place where two outputs of one block disagree.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutputMismatch {
    /// Gas used differs.
    #[error("gas used: expected {expected}, found {found}")]
    GasUsed {
        /// The expected value.
        expected: u64,
        /// The value found.
        found: u64,
    },
    /// Blob gas used differs.
    #[error("blob gas used: expected {expected}, found {found}")]
    BlobGasUsed {
        /// The expected value.
        expected: u64,
        /// The value found.
        found: u64,
    },
    /// The number of receipts differs.
    #[error("receipts: expected {expected}, found {found}")]
    ReceiptCount {
        /// The expected value.
        expected: usize,
        /// The value found.
        found: usize,
    },
    /// A receipt differs.
    #[error("the receipt of transaction {index} differs")]
    Receipt {
        /// The transaction's index.
        index: usize,
    },
    /// The requests differ.
    #[error("the execution requests differ")]
    Requests,
    /// The access lists differ.
    #[error("the block access lists differ")]
    AccessList,
    /// The state differs.
    #[error("post-state: {0}")]
    State(#[from] Box<DiffMismatch>),
}

impl BlockOutput {
    /// The gas of each transaction, as the receipts count it.
    pub fn gas_of_each(&self) -> Vec<u64> {
        let mut before = 0;
        let cumulative = self.receipts.iter().map(|receipt| receipt.cumulative_gas_used());
        cumulative.map(|gas| gas.saturating_sub(std::mem::replace(&mut before, gas))).collect()
    }
}

impl<R: PartialEq> BlockOutput<R> {
    /// Compares this output, the expected one, with `found`.
    ///
    /// Work counts are not compared. Access lists are compared only if both outputs have one.
    ///
    /// # Errors
    /// The first difference.
    pub fn compare(&self, found: &Self) -> Result<(), OutputMismatch> {
        if self.receipts.len() != found.receipts.len() {
            let (expected, found) = (self.receipts.len(), found.receipts.len());
            return Err(OutputMismatch::ReceiptCount { expected, found });
        }
        let mut receipts = self.receipts.iter().zip(&found.receipts);
        if let Some(index) = receipts.position(|(expected, found)| expected != found) {
            return Err(OutputMismatch::Receipt { index });
        }
        if self.gas_used != found.gas_used {
            let (expected, found) = (self.gas_used, found.gas_used);
            return Err(OutputMismatch::GasUsed { expected, found });
        }
        if self.blob_gas_used != found.blob_gas_used {
            let (expected, found) = (self.blob_gas_used, found.blob_gas_used);
            return Err(OutputMismatch::BlobGasUsed { expected, found });
        }
        if self.requests != found.requests {
            return Err(OutputMismatch::Requests);
        }
        let lists = self.access_list.as_ref().zip(found.access_list.as_ref());
        if lists.is_some_and(|(expected, found)| expected != found) {
            return Err(OutputMismatch::AccessList);
        }
        Ok(self.state.compare(&found.state)?)
    }
}
