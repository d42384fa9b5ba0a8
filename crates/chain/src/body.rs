//! The rules for the body of a block that need no state.

use alloy_consensus::{
    Transaction as _,
    proofs::{calculate_ommers_root, calculate_withdrawals_root},
};
use alloy_eips::eip4844::DATA_GAS_PER_BLOB;
use alloy_hardforks::EthereumHardforks;
use alloy_primitives::B256;
use warpline_primitives::RecoveredBlock;
use warpline_trie::list_root;

use crate::{ChainSpec, TransactionError};

/// The limit for the length of an RLP-encoded block since Osaka (EIP-7934): 10 MiB, less 2 MiB for
/// the beacon block that contains it.
pub const MAX_BLOCK_RLP_LEN: usize = (10 << 20) - (2 << 20);

/// A body is invalid, or does not match the header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The transactions do not match the header.
    #[error("transactions root: expected {expected}, found {found}")]
    TransactionsRoot {
        /// The root in the header.
        expected: B256,
        /// The root of the body.
        found: B256,
    },
    /// The ommers do not match the header.
    #[error("ommers hash: expected {expected}, found {found}")]
    OmmersHash {
        /// The hash in the header.
        expected: B256,
        /// The hash of the body.
        found: B256,
    },
    /// The withdrawals do not match the header (EIP-4895).
    #[error("withdrawals root: expected {}, found {}", or_none(expected), or_none(found))]
    WithdrawalsRoot {
        /// The root in the header, if it has one.
        expected: Option<B256>,
        /// The root of the body, if it has withdrawals.
        found: Option<B256>,
    },
    /// The body has withdrawals before Shanghai, or none since then (EIP-4895).
    #[error("withdrawals in the body: expected {expected}, found {found}")]
    Withdrawals {
        /// Whether the fork has withdrawals.
        expected: bool,
        /// Whether the body has withdrawals.
        found: bool,
    },
    /// A transaction is not valid in this block.
    #[error("transaction {index}: {error}")]
    Transaction {
        /// The transaction's index.
        index: usize,
        /// The broken rule.
        error: TransactionError,
    },
    /// The blob gas of the transactions does not match the header (EIP-4844).
    #[error("blob gas used: expected {expected}, found {found}")]
    BlobGasUsed {
        /// The blob gas in the header.
        expected: u64,
        /// The blob gas of all transactions.
        found: u64,
    },
    /// The block has too many blobs (EIP-4844).
    #[error("blob gas used {found} exceeds {max}")]
    BlobGasLimit {
        /// The limit of the block.
        max: u64,
        /// The blob gas of all transactions.
        found: u64,
    },
    /// The encoded block is too long (EIP-7934).
    #[error("the block has {found} bytes, at most {max} are allowed")]
    BlockSize {
        /// The limit.
        max: usize,
        /// The length of the encoded block.
        found: usize,
    },
}

fn or_none(root: &Option<B256>) -> String {
    root.map_or_else(|| "none".to_owned(), |root| root.to_string())
}

impl ChainSpec {
    /// Checks the [transactions](Self::validate_transactions), the [roots](Self::validate_roots)
    /// and the size of a block.
    ///
    /// `encoded_len` is the length of the RLP-encoded block in bytes. If it is `None`, the size
    /// limit (EIP-7934) is not checked.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn validate_body(
        &self,
        block: &RecoveredBlock,
        encoded_len: Option<usize>,
    ) -> Result<(), BodyError> {
        self.validate_transactions(block)?;
        self.validate_roots(block)?;
        self.validate_body_form(block, encoded_len)
    }

    /// The rules of [`validate_body`](Self::validate_body) that concern neither a transaction nor a root.
    #[doc(hidden)]
    pub fn validate_body_form(
        &self,
        block: &RecoveredBlock,
        encoded_len: Option<usize>,
    ) -> Result<(), BodyError> {
        self.validate_has_withdrawals(block)?;
        let limited = self.is_osaka_active_at_timestamp(block.header.timestamp);
        match encoded_len.filter(|found| limited && *found > MAX_BLOCK_RLP_LEN) {
            Some(found) => Err(BodyError::BlockSize { max: MAX_BLOCK_RLP_LEN, found }),
            None => Ok(()),
        }
    }

    fn validate_has_withdrawals(&self, block: &RecoveredBlock) -> Result<(), BodyError> {
        let expected = self.is_shanghai_active_at_timestamp(block.header.timestamp);
        let found = block.withdrawals.is_some();
        if expected == found { Ok(()) } else { Err(BodyError::Withdrawals { expected, found }) }
    }

    /// Checks the types, chain ids and blob gas of the transactions.
    ///
    /// This does not check the transactions root. Many blockchain tests have both an invalid
    /// transaction and a wrong root, and must fail because of the transaction.
    ///
    /// # Errors
    /// The first broken rule, in block order.
    pub fn validate_transactions(&self, block: &RecoveredBlock) -> Result<(), BodyError> {
        let (number, timestamp) = (block.header.number, block.header.timestamp);
        let mut blobs = 0_u64;
        for (index, transaction) in block.transactions.iter().enumerate() {
            self.validate_transaction(transaction, number, timestamp)
                .map_err(|error| BodyError::Transaction { index, error })?;
            blobs = blobs.saturating_add(transaction.blob_count().unwrap_or_default());
        }
        let Some(params) = self.blob_params_at(timestamp) else { return Ok(()) };
        let found = blobs.saturating_mul(DATA_GAS_PER_BLOB);
        let max = params.max_blob_count.saturating_mul(DATA_GAS_PER_BLOB);
        if found > max {
            return Err(BodyError::BlobGasLimit { max, found });
        }
        let expected = block.header.blob_gas_used.unwrap_or_default();
        if found != expected {
            return Err(BodyError::BlobGasUsed { expected, found });
        }
        Ok(())
    }

    /// Checks that transactions, ommers and withdrawals match the header, and that the block has
    /// withdrawals exactly if the fork has them.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn validate_roots(&self, block: &RecoveredBlock) -> Result<(), BodyError> {
        let header = &block.header;
        let transactions = block.transactions.iter().map(|transaction| transaction.inner());
        let (expected, found) = (header.transactions_root, list_root(transactions));
        if expected != found {
            return Err(BodyError::TransactionsRoot { expected, found });
        }
        let (expected, found) = (header.ommers_hash, calculate_ommers_root(&block.ommers));
        if expected != found {
            return Err(BodyError::OmmersHash { expected, found });
        }
        self.validate_has_withdrawals(block)?;
        let found =
            block.withdrawals.as_ref().map(|withdrawals| calculate_withdrawals_root(withdrawals));
        let expected = header.withdrawals_root;
        if expected != found {
            return Err(BodyError::WithdrawalsRoot { expected, found });
        }
        Ok(())
    }
}
