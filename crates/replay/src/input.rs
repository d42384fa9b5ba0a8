//! A block that is ready for execution.

use std::sync::Arc;

use alloy_consensus::Header;
use alloy_eip7928::BlockAccessList;
use alloy_primitives::B256;
use warpline_chain::{BodyError, ChainSpec, EthereumHardforks, HeaderError};
use warpline_primitives::{BlockOutput, RecoveredBlock, Transaction};

use crate::{Origin, ParentState, Proof, TransactionRoots, VerifyError, verify};

/// A block with everything that is needed to execute it and to verify the result.
#[derive(Clone, Debug)]
pub struct BlockInput<T = Transaction> {
    /// The file, archive member and case that contained the block.
    pub origin: Origin,
    /// The chain rules.
    pub chain: Arc<ChainSpec>,
    /// The block.
    pub block: RecoveredBlock<T>,
    /// The length of the encoded block in bytes, if known.
    pub encoded_len: Option<usize>,
    /// The access list that came with the block (EIP-7928). Its hash has not been compared with the
    /// header.
    pub access_list: Option<BlockAccessList>,
    /// Whether the block contains its ommers.
    pub ommers: Ommers,
    /// The header of the parent block, if known.
    pub parent_header: Option<Header>,
    /// The state before the block.
    pub parent: ParentState,
}

/// Whether a block contains its ommers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ommers {
    /// The block contains all ommers.
    Known,
    /// Only the hashes are known, and the block's list of ommers is empty. The ommers hash cannot
    /// be checked, and the state after the block lacks the rewards of the ommers.
    HashesOnly(Vec<B256>),
}

/// A block breaks a rule that can be checked before execution.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PreconditionError {
    /// The header is invalid, or does not match the parent header.
    #[error("header: {0}")]
    Header(#[from] HeaderError),
    /// The body is invalid, or does not match the header.
    #[error("body: {0}")]
    Body(#[from] BodyError),
}

impl<T> BlockInput<T> {
    /// The block number.
    pub const fn number(&self) -> u64 {
        self.block.header.number
    }

    /// The block hash.
    pub const fn hash(&self) -> B256 {
        self.block.hash
    }

    /// The name of the active fork.
    pub fn fork_name(&self) -> &'static str {
        self.chain.fork_name_at(self.block.header.number, self.block.header.timestamp)
    }

    /// The number of transactions.
    pub const fn transaction_count(&self) -> usize {
        self.block.transactions.len()
    }

    /// The gas used according to the header.
    pub const fn gas_used(&self) -> u64 {
        self.block.header.gas_used
    }
}

impl BlockInput {
    /// Checks all rules that do not need the execution: the header against the parent header, if
    /// that is known, and the body against the header.
    ///
    /// # Errors
    /// The first broken rule.
    pub fn check(&self) -> Result<(), PreconditionError> {
        if let Some(parent) = &self.parent_header {
            self.chain.validate_header(&self.block.header, parent)?;
        }
        let body = self.chain.validate_body(&self.block, self.encoded_len);
        match body {
            Err(BodyError::OmmersHash { .. }) if self.lacks_ommers() => Ok(()),
            body => Ok(body?),
        }
    }

    /// Whether a wrong ommers hash can be ignored, because the ommers are not known.
    ///
    /// The error also prevents the check of the withdrawals, which comes later. So it is only
    /// ignored for blocks without withdrawals. Valid blocks never have both.
    fn lacks_ommers(&self) -> bool {
        matches!(self.ommers, Ommers::HashesOnly(_))
            && self.block.withdrawals.is_none()
            && self.block.header.withdrawals_root.is_none()
    }

    /// An observer that collects the state root after each transaction, which receipts contain
    /// before Byzantium. Pass it to the execution of this block and then to
    /// [`verify`](Self::verify).
    ///
    /// `None` if the block does not need it, or the parent state has no trie.
    pub fn transaction_roots(&self) -> Option<TransactionRoots> {
        if self.chain.is_byzantium_active_at_block(self.number()) {
            return None;
        }
        self.parent.trie().map(|trie| TransactionRoots::new(trie.clone()))
    }

    /// Compares `output` with the header: see [`verify`]. `roots` is the observer from
    /// [`transaction_roots`](Self::transaction_roots), after the execution.
    ///
    /// # Errors
    /// The first difference.
    pub fn verify(
        &self,
        output: &BlockOutput,
        roots: Option<&TransactionRoots>,
    ) -> Result<Proof, VerifyError> {
        verify(&self.block, &self.parent, &self.chain, output, roots)
    }
}
