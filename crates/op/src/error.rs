//! The rules that a block of a rollup can break.

use alloy_evm::block::BlockValidationError;
use alloy_primitives::Bytes;
use warpline_chain::{BodyError, HeaderError, OpFork};
use warpline_engine::InvalidBlock;
use warpline_replay::VerifyError;

/// A block breaks a rule of the rollup, or its output does not match its header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpError {
    /// The rules are those of another kind of chain.
    #[error("the chain is no OP Stack rollup")]
    NoRollup,
    /// The header is invalid, or does not match the parent header.
    #[error("header: {0}")]
    Header(#[from] HeaderError),
    /// The extra data does not have the form of its fork. It is empty before Holocene, and then has the parameters of
    /// the base fee.
    #[error(
        "header: the extra data {found} does not belong to {fork}: check the chain's fork times"
    )]
    ExtraData {
        /// The fork of the header.
        fork: OpFork,
        /// The extra data.
        found: Bytes,
    },
    /// The body is invalid, or does not match the header.
    #[error("body: {0}")]
    Body(#[from] BodyError),
    /// The block has ommers or withdrawals.
    #[error("body: a rollup has neither ommers nor withdrawals")]
    Extras,
    /// The block does not begin with the deposit that brings the news from L1.
    #[error("body: the first transaction must be a deposit")]
    NoFirstDeposit,
    /// A deposit comes after a signed transaction.
    #[error("transaction {index} is a deposit, but comes after a signed transaction")]
    LateDeposit {
        /// The index of the deposit.
        index: usize,
    },
    /// A transaction has blobs.
    #[error("transaction {index} has blobs, which a rollup does not take")]
    Blobs {
        /// The index of the transaction.
        index: usize,
    },
    /// The header's blob gas is not the [DA footprint](crate::da_footprint) of the transactions.
    #[error("DA footprint: expected {expected}, found {found}")]
    DaFootprint {
        /// The value in the header.
        expected: u64,
        /// The value of the transactions.
        found: u64,
    },
    /// The DA footprint exceeds the gas limit.
    #[error("DA footprint {found} exceeds the gas limit {limit}")]
    DaFootprintLimit {
        /// The gas limit.
        limit: u64,
        /// The value of the transactions.
        found: u64,
    },
    /// The output does not match the header.
    #[error("{error}")]
    Output {
        /// The fork of the block.
        fork: OpFork,
        /// The first difference.
        error: VerifyError,
    },
    /// The transaction with Lagoon's refunds is invalid.
    #[error("the refunds in transaction {index} {rule}")]
    Refunds {
        /// The index of the transaction.
        index: usize,
        /// The broken rule.
        rule: &'static str,
    },
}

impl From<OpError> for InvalidBlock {
    fn from(error: OpError) -> Self {
        Self::System(BlockValidationError::other(error).into())
    }
}
