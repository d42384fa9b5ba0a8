//! Compares the output of an execution with the block's header.
//!
//! Gas, bloom, blob gas and requests can always be compared. The state root needs a state trie. The
//! receipts root needs state roots before Byzantium, because receipts contained them. [`Proof`]
//! says which of the commitments were compared.

use std::fmt;

use alloy_consensus::TxReceipt;
use alloy_eip7928::{
    BlockAccessListGasError, ITEM_COST, compute_block_access_list_hash, total_bal_items,
};
use alloy_eips::Encodable2718;
use alloy_primitives::{B256, Bloom};
use warpline_chain::{ChainSpec, EthereumHardforks};
use warpline_primitives::{BlockOutput, RecoveredBlock};
use warpline_trie::{StateTrie, TrieError, list_root};

use crate::{ParentState, TransactionRoots, error::or_none, roots::pre_byzantium_receipts};

/// The commitments of the header that an output was verified against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    /// The strongest commitment that was verified.
    pub level: ProofLevel,
    /// The reason why another commitment could not be verified; `None` if all were.
    pub limit: Option<ProofLimit>,
}

/// The commitments of a header, weakest first. Each level includes the ones before it, except
/// where [`Proof::limit`] says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProofLevel {
    /// Gas used and logs bloom; also blob gas, requests and access list, if the fork has them.
    GasAndBloom,
    /// The receipts root.
    ReceiptsRoot,
    /// The state root.
    StateRoot,
}

/// The reason why a commitment could not be verified.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofLimit {
    /// The parent state is a snapshot.
    #[error("a snapshot has no state trie")]
    NoTrie,
    /// The block is older than Byzantium, and [`TransactionRoots`] did not observe the execution.
    #[error("the receipts contain state roots, which were not collected")]
    NoTransactionRoots,
    /// The witness lacks a node, or a node is malformed.
    #[error("{0}")]
    Trie(TrieError),
}

/// The output of an execution does not match the header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// The number of receipts is not the number of transactions.
    #[error("number of receipts: expected {expected}, found {found}")]
    ReceiptCount {
        /// The number of transactions.
        expected: usize,
        /// The number of receipts.
        found: usize,
    },
    /// The gas used differs.
    #[error("gas used: expected {expected}, found {found}")]
    GasUsed {
        /// The value in the header.
        expected: u64,
        /// The value of the output.
        found: u64,
    },
    /// The blob gas used differs (EIP-4844).
    #[error("blob gas used: expected {}, found {}", or_none(expected), or_none(found))]
    BlobGasUsed {
        /// The value in the header.
        expected: Option<u64>,
        /// The value of the output; `None` before Cancun.
        found: Option<u64>,
    },
    /// The logs bloom differs.
    #[error("logs bloom: expected {expected}, found {found}")]
    LogsBloom {
        /// The value in the header.
        expected: Box<Bloom>,
        /// The union of the blooms of all receipts.
        found: Box<Bloom>,
    },
    /// The execution requests differ (EIP-7685).
    #[error("requests hash: expected {}, found {}", or_none(expected), or_none(found))]
    RequestsHash {
        /// The value in the header.
        expected: Option<B256>,
        /// The hash of the output's requests; `None` before Prague.
        found: Option<B256>,
    },
    /// The access list differs (EIP-7928).
    #[error("block access list hash: expected {}, found {}", or_none(expected), or_none(found))]
    AccessListHash {
        /// The value in the header.
        expected: Option<B256>,
        /// The hash of the output's access list; `None` before Amsterdam, or if none was built.
        found: Option<B256>,
    },
    /// The access list has more entries than the gas limit allows (EIP-7928).
    #[error(transparent)]
    AccessListTooLarge(#[from] BlockAccessListGasError),
    /// The receipts differ.
    #[error("receipts root: expected {expected}, found {found}")]
    ReceiptsRoot {
        /// The value in the header.
        expected: B256,
        /// The root of the output's receipts.
        found: B256,
    },
    /// The state differs.
    #[error("state root: expected {expected}, found {found}")]
    StateRoot {
        /// The value in the header.
        expected: B256,
        /// The root of the parent state with the output's changes.
        found: B256,
    },
}

impl Proof {
    /// Whether all commitments of the header were verified.
    pub const fn is_complete(&self) -> bool {
        matches!(self.level, ProofLevel::StateRoot) && self.limit.is_none()
    }
}

impl fmt::Display for ProofLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::GasAndBloom => "gas-and-bloom",
            Self::ReceiptsRoot => "receipts-root",
            Self::StateRoot => "state-root",
        })
    }
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.level)?;
        self.limit.as_ref().map_or(Ok(()), |limit| write!(f, " ({limit})"))
    }
}

/// Compares `output` with the header of `block`, as far as the `parent` state allows.
///
/// Before Byzantium, the receipts root can only be verified if `roots` has observed the execution.
/// Later blocks ignore `roots`.
///
/// # Errors
/// The first difference.
pub fn verify(
    block: &RecoveredBlock,
    parent: &ParentState,
    chain: &ChainSpec,
    output: &BlockOutput,
    roots: Option<&TransactionRoots>,
) -> Result<Proof, VerifyError> {
    verify_and_advance(block, parent, chain, output, roots).map(|(proof, _)| proof)
}

/// As [`verify`]. Also returns the state trie after the block, if its root was verified.
pub(crate) fn verify_and_advance(
    block: &RecoveredBlock,
    parent: &ParentState,
    chain: &ChainSpec,
    output: &BlockOutput,
    roots: Option<&TransactionRoots>,
) -> Result<(Proof, Option<StateTrie>), VerifyError> {
    check_totals(block, chain, output)?;
    let receipts_limit = check_receipts(block, parent, chain, output, roots)?;
    let state = check_state(block, parent, output)?;
    Ok(match (state, receipts_limit) {
        (Ok(trie), limit) => (Proof { level: ProofLevel::StateRoot, limit }, Some(trie)),
        (Err(limit), None) => (Proof { level: ProofLevel::ReceiptsRoot, limit: Some(limit) }, None),
        (Err(_), Some(limit)) => {
            (Proof { level: ProofLevel::GasAndBloom, limit: Some(limit) }, None)
        }
    })
}

/// Compares `output` with the header of `block`, except for the state root.
///
/// Use this if the state is not a [`ParentState`]. `roots` are the state roots after each
/// transaction, which receipts contain before Byzantium. Later blocks ignore them.
///
/// # Errors
/// The first difference.
pub fn verify_output(
    block: &RecoveredBlock,
    chain: &ChainSpec,
    output: &BlockOutput,
    roots: &[B256],
) -> Result<(), VerifyError> {
    check_totals(block, chain, output)?;
    check_receipts_root(block, chain, output, roots)
}

/// As [`verify`], for a chain with other transactions and receipts, and with the rules of Byzantium or later. Also
/// returns the state trie after the block, if its root was verified.
///
/// On an OP Stack rollup, the header's blob gas has another meaning, and is not compared.
///
/// # Errors
/// The first difference.
pub fn verify_results<T, R: TxReceipt + Encodable2718>(
    block: &RecoveredBlock<T>,
    parent: &ParentState,
    chain: &ChainSpec,
    output: &BlockOutput<R>,
) -> Result<(Proof, Option<StateTrie>), VerifyError> {
    check_totals(block, chain, output)?;
    let (expected, found) = (block.header.receipts_root, list_root(&output.receipts));
    if expected != found {
        return Err(VerifyError::ReceiptsRoot { expected, found });
    }
    Ok(match check_state(block, parent, output)? {
        Ok(trie) => (Proof { level: ProofLevel::StateRoot, limit: None }, Some(trie)),
        Err(limit) => (Proof { level: ProofLevel::ReceiptsRoot, limit: Some(limit) }, None),
    })
}

/// Checks the commitments that need neither receipts root nor state.
fn check_totals<T, R: TxReceipt>(
    block: &RecoveredBlock<T>,
    chain: &ChainSpec,
    output: &BlockOutput<R>,
) -> Result<(), VerifyError> {
    let header = &block.header;
    let (expected, found) = (block.transactions.len(), output.receipts.len());
    if expected != found {
        return Err(VerifyError::ReceiptCount { expected, found });
    }
    let (expected, found) = (header.gas_used, output.gas_used);
    if expected != found {
        return Err(VerifyError::GasUsed { expected, found });
    }
    let cancun = chain.is_cancun_active_at_timestamp(header.timestamp);
    let (expected, found) = (header.blob_gas_used, cancun.then_some(output.blob_gas_used));
    if expected != found && chain.op_stack().is_none() {
        return Err(VerifyError::BlobGasUsed { expected, found });
    }
    let found = output.receipts.iter().fold(Bloom::ZERO, |bloom, receipt| bloom | receipt.bloom());
    if header.logs_bloom != found {
        let (expected, found) = (Box::new(header.logs_bloom), Box::new(found));
        return Err(VerifyError::LogsBloom { expected, found });
    }
    let prague = chain.is_prague_active_at_timestamp(header.timestamp);
    let found = prague.then(|| output.requests.requests_hash());
    let expected = header.requests_hash;
    if expected != found {
        return Err(VerifyError::RequestsHash { expected, found });
    }
    check_access_list(block, chain, output)
}

/// Checks the block access list. A list that was built for a block before Amsterdam is ignored.
fn check_access_list<T, R>(
    block: &RecoveredBlock<T>,
    chain: &ChainSpec,
    output: &BlockOutput<R>,
) -> Result<(), VerifyError> {
    let header = &block.header;
    let list = output.access_list.as_deref();
    let list = list.filter(|_| chain.block_access_lists_at(header.timestamp));
    let (expected, found) =
        (header.block_access_list_hash, list.map(compute_block_access_list_hash));
    if expected != found {
        return Err(VerifyError::AccessListHash { expected, found });
    }
    let items = list.map_or(0, total_bal_items);
    if items > header.gas_limit / ITEM_COST as u64 {
        return Err(BlockAccessListGasError::new(items, header.gas_limit).into());
    }
    Ok(())
}

/// Checks the receipts root, or returns the reason why it cannot be computed.
fn check_receipts(
    block: &RecoveredBlock,
    parent: &ParentState,
    chain: &ChainSpec,
    output: &BlockOutput,
    roots: Option<&TransactionRoots>,
) -> Result<Option<ProofLimit>, VerifyError> {
    let roots = match roots.map(TransactionRoots::roots) {
        _ if chain.is_byzantium_active_at_block(block.header.number) => &[],
        Some(Ok(roots)) => roots,
        Some(Err(error)) => return Ok(Some(ProofLimit::Trie(error.clone()))),
        None if output.receipts.is_empty() => &[],
        None if parent.trie().is_none() => return Ok(Some(ProofLimit::NoTrie)),
        None => return Ok(Some(ProofLimit::NoTransactionRoots)),
    };
    check_receipts_root(block, chain, output, roots)?;
    Ok(None)
}

/// `roots` are the state roots that receipts contain before Byzantium.
fn check_receipts_root(
    block: &RecoveredBlock,
    chain: &ChainSpec,
    output: &BlockOutput,
    roots: &[B256],
) -> Result<(), VerifyError> {
    let found = if chain.is_byzantium_active_at_block(block.header.number) {
        list_root(&output.receipts)
    } else {
        let (expected, found) = (output.receipts.len(), roots.len());
        if expected != found {
            return Err(VerifyError::ReceiptCount { expected, found });
        }
        list_root(&pre_byzantium_receipts(&output.receipts, roots))
    };
    let expected = block.header.receipts_root;
    if expected == found { Ok(()) } else { Err(VerifyError::ReceiptsRoot { expected, found }) }
}

/// Checks the state root and returns the state trie after the block, or the reason why the root
/// cannot be computed.
fn check_state<T, R>(
    block: &RecoveredBlock<T>,
    parent: &ParentState,
    output: &BlockOutput<R>,
) -> Result<Result<StateTrie, ProofLimit>, VerifyError> {
    let Some(trie) = parent.trie() else { return Ok(Err(ProofLimit::NoTrie)) };
    let mut trie = match trie.clone().applied(&output.state) {
        Ok(trie) => trie,
        Err(error) => return Ok(Err(ProofLimit::Trie(error))),
    };
    let (expected, found) = (block.header.state_root, trie.root());
    if expected != found {
        return Err(VerifyError::StateRoot { expected, found });
    }
    Ok(Ok(trie))
}
