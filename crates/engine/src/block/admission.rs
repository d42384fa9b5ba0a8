//! Decides which transactions become part of a block.
//!
//! Building a block is executing it, with three differences:
//!
//! - An invalid candidate is skipped, with the reason. It does not make the block invalid.
//! - A budget limits the block in addition to the header.
//! - The block can end at any time. The committed transactions and the final step are a valid
//!   block.
//!
//! Only a deadline or a cancellation makes the number of candidates depend on time. Whether a
//! candidate is included depends on the candidates before it, and on nothing else.

use std::time::Instant;

use alloy_consensus::Transaction;
use alloy_evm::InvalidTxError;
use revm::context::result::InvalidTransaction;
use warpline_primitives::BlockOutput;

use crate::{BlockRules, InvalidBlock, block::fees::BlockGas};

/// The limits of a new block, in addition to its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Budget {
    /// The gas limit, if it is below that of the header.
    pub gas: u64,
    /// The blob gas limit (EIP-4844), if it is below that of the fork.
    pub blob_gas: u64,
    /// The limit for the encoded transactions in bytes, measured by
    /// [`BlockVm::encoded_len`](crate::BlockVm::encoded_len). EIP-7934 limits the whole block, so
    /// the caller must subtract header, ommers and withdrawals.
    pub bytes: usize,
    /// When to end the block. A parallel execution interrupts the transaction that runs then.
    pub deadline: Option<Instant>,
    /// When to end a block that has a transaction. This time interrupts none, so a slow one still gets a block.
    pub soft_deadline: Option<Instant>,
}

impl Default for Budget {
    /// No limits except the gas limit of the header and the blob gas limit of the fork.
    fn default() -> Self {
        Self {
            gas: u64::MAX,
            blob_gas: u64::MAX,
            bytes: usize::MAX,
            deadline: None,
            soft_deadline: None,
        }
    }
}

/// A new block.
#[derive(Debug)]
pub struct BuiltBlock<R> {
    /// The indices of the included candidates, ascending.
    pub included: Vec<usize>,
    /// The skipped candidates, ascending, with the reasons.
    pub skipped: Vec<Skipped>,
    /// Why the block ended. The first [`considered`](Self::considered) candidates were considered.
    pub end: BuildEnd,
    /// The same output as from executing the finished block.
    pub output: BlockOutput<R>,
}

impl<R> BuiltBlock<R> {
    /// The number of candidates that were included or skipped.
    pub const fn considered(&self) -> usize {
        self.included.len() + self.skipped.len()
    }
}

/// Why a new block ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BuildEnd {
    /// There are no more candidates.
    NoMoreCandidates,
    /// The remaining gas is too little for any transaction.
    Full,
    /// A deadline passed.
    Deadline,
    /// The caller cancelled the execution.
    Cancelled,
}

/// A skipped candidate.
#[derive(Debug)]
pub struct Skipped {
    /// Its index.
    pub index: usize,
    /// The reason.
    pub reason: SkipReason,
}

/// Why a candidate was skipped.
#[derive(Debug, thiserror::Error)]
pub enum SkipReason {
    /// The transaction is invalid at this place.
    #[error("{0}")]
    Invalid(Box<dyn InvalidTxError>),
    /// The gas limit of the transaction exceeds the remaining gas.
    #[error("gas limit {gas_limit} exceeds the {available} left")]
    Gas {
        /// The gas limit of the transaction.
        gas_limit: u64,
        /// The remainder.
        available: u64,
    },
    /// The blobs exceed the remaining blob gas.
    #[error("blob gas {blob_gas} exceeds the {available} left")]
    BlobGas {
        /// The blob gas of the transaction.
        blob_gas: u64,
        /// The remainder.
        available: u64,
    },
    /// The transaction is longer than the remaining bytes.
    #[error("{bytes} bytes exceed the {available} left")]
    Bytes {
        /// The length of the transaction.
        bytes: usize,
        /// The remainder.
        available: usize,
    },
}

impl SkipReason {
    /// Whether a later block may contain the candidate. This is so if the candidate, or an earlier
    /// transaction of its sender, did not fit into this block.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Invalid(error) => {
                let error = error.as_invalid_tx_err();
                matches!(error, Some(InvalidTransaction::NonceTooHigh { .. }))
            }
            Self::Gas { .. } | Self::BlobGas { .. } | Self::Bytes { .. } => true,
        }
    }
}

/// Admits transactions to a block. The commit asks it in block order.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) gas: BlockGas,
    pub(crate) building: Option<Building>,
    rules: BlockRules,
}

/// The result of a finished execution.
#[derive(Debug)]
pub(crate) struct Finished<R> {
    pub(crate) output: BlockOutput<R>,
    pub(crate) end: BuildEnd,
    pub(crate) building: Option<Building>,
}

impl<R> Finished<R> {
    /// The new block.
    pub(crate) fn into_built(self) -> BuiltBlock<R> {
        let Self { output, end, building } = self;
        let (included, skipped) =
            building.map(|building| (building.included, building.skipped)).unwrap_or_default();
        BuiltBlock { included, skipped, end, output }
    }
}

/// A block under construction.
#[derive(Debug)]
pub(crate) struct Building {
    budget: Budget,
    bytes: usize,
    included: Vec<usize>,
    skipped: Vec<Skipped>,
}

impl Admission {
    /// For a new block with `budget`, or for a given block without one.
    pub(crate) fn new(rules: BlockRules, budget: Option<Budget>) -> Self {
        Self { gas: BlockGas::default(), building: budget.map(Building::new), rules }
    }

    /// Why a new block takes no further transaction.
    pub(crate) fn end(&self) -> Option<BuildEnd> {
        let Building { budget, included, .. } = self.building.as_ref()?;
        if self.gas.available(&self.rules) < self.rules.least_gas {
            return Some(BuildEnd::Full);
        }
        let is_late = budget.soft_deadline.is_some_and(|deadline| Instant::now() >= deadline);
        (is_late && !included.is_empty()).then_some(BuildEnd::Deadline)
    }

    /// Gas used by the block, as its header states it.
    pub(crate) fn gas_used(&self) -> u64 {
        self.gas.used(&self.rules)
    }

    /// Whether [`admit`](Self::admit) would accept the transaction.
    pub(crate) fn fits(&self, index: usize, tx: &impl Transaction, bytes: usize) -> bool {
        let is_in_budget = |it: &Building| it.check(tx, bytes, &self.gas, &self.rules).is_ok();
        self.gas.check(index, tx, &self.rules).is_ok()
            && self.building.as_ref().is_none_or(is_in_budget)
    }

    /// Whether the transaction at `index` fits into the block. If not, a new block skips it, and a
    /// given block is invalid.
    pub(crate) fn admit(
        &mut self,
        index: usize,
        tx: &impl Transaction,
        bytes: usize,
    ) -> Result<bool, InvalidBlock> {
        if let Err(error) = self.gas.check(index, tx, &self.rules) {
            self.refuse(index, error)?;
            return Ok(false);
        }
        let Some(building) = &mut self.building else { return Ok(true) };
        if let Err(reason) = building.check(tx, bytes, &self.gas, &self.rules) {
            building.skipped.push(Skipped { index, reason });
            return Ok(false);
        }
        Ok(true)
    }

    /// Skips the invalid transaction at `index` in a new block. Returns `error` for a given block.
    pub(crate) fn refuse(&mut self, index: usize, error: InvalidBlock) -> Result<(), InvalidBlock> {
        let Some(building) = &mut self.building else { return Err(error) };
        let reason = match error {
            InvalidBlock::Transaction { error, .. } => SkipReason::Invalid(error),
            InvalidBlock::GasLimit { gas_limit, available, .. } => {
                SkipReason::Gas { gas_limit, available }
            }
            error @ (InvalidBlock::AccessList(_) | InvalidBlock::System(_)) => return Err(error),
        };
        building.skipped.push(Skipped { index, reason });
        Ok(())
    }

    /// Adds the transaction at `index` to the block.
    pub(crate) fn include(&mut self, index: usize, bytes: usize) {
        if let Some(building) = &mut self.building {
            building.included.push(index);
            building.bytes += bytes;
        }
    }
}

impl Building {
    /// An empty block.
    const fn new(budget: Budget) -> Self {
        Self { budget, bytes: 0, included: Vec::new(), skipped: Vec::new() }
    }

    fn check(
        &self,
        tx: &impl Transaction,
        bytes: usize,
        gas: &BlockGas,
        rules: &BlockRules,
    ) -> Result<(), SkipReason> {
        let blob_gas = tx.blob_gas_used().unwrap_or_default();
        let available = self.budget.blob_gas.min(rules.blob_gas_limit).saturating_sub(gas.blob());
        if blob_gas > available {
            return Err(SkipReason::BlobGas { blob_gas, available });
        }
        let available = self.budget.bytes.saturating_sub(self.bytes);
        if bytes > available {
            return Err(SkipReason::Bytes { bytes, available });
        }
        Ok(())
    }
}
