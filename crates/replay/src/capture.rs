//! Captures: blocks with everything that their execution needs, in unprocessed form.
//!
//! Snapshots, witnesses and blocks from a node are all decoded to a [`Capture`] first.
//! [`Capture::encode`] writes it to a file. [`Capture::into_input`] checks that its parts belong
//! together, recovers the senders, and makes a [`BlockInput`].

mod chain;
mod file;
mod folder;
mod narrow;
mod wire;

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, LazyLock},
};

use alloy_consensus::{Block, Header};
use alloy_eip7928::BlockAccessList;
use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_rlp::Encodable;
use warpline_chain::ChainSpec;
use warpline_primitives::{Account, MemoryState, RecoveredBlock};

pub use chain::ChainProblem;
pub(crate) use file::HEAD as CAPTURE_HEAD;
pub use file::{CAPTURE_VERSION, CaptureError, CapturePart};
pub use folder::{CaptureFolder, CaptureFolderError, IndexRow, read_index};
pub use narrow::RecordedState;

use crate::{
    BlockInput, InputError, InputProblem, Origin, ParentState, WitnessState,
    any_block::{decode_any, is_of_rollup},
    block::{BlockDecodeError, decode_with_senders},
    error::Problem,
    input::Ommers,
};

pub(crate) static MAINNET: LazyLock<Arc<ChainSpec>> =
    LazyLock::new(|| Arc::new(ChainSpec::mainnet()));

/// A block with everything that its execution needs.
///
/// ```
/// use warpline_replay::{Capture, Captured, Captures, Origin};
///
/// # let file = std::env::temp_dir().join(format!("warpline-doc-capture-{}.json", std::process::id()));
/// # std::fs::write(&file, r#"{"block": "0xc0", "witness": {"state": [], "codes": []}}"#)?;
/// for captured in Captures::open([&file]) {
///     if let Ok(Captured::Block(origin, capture)) = captured {
///         let bytes = capture.encode()?;
///         let (again, length) = Capture::decode(&bytes)?;
///         assert_eq!((&again, length), (&*capture, bytes.len()));
///         println!("{origin}: {} bytes", bytes.len());
///     }
/// }
/// # std::fs::remove_file(&file)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Capture {
    /// The rules of the block's chain.
    pub chain: Arc<ChainSpec>,
    /// The RLP of the block.
    pub block: Bytes,
    /// The hashes of the ommers, if only the hashes are known. The list of ommers in `block` is
    /// then empty.
    pub ommer_hashes: Vec<B256>,
    /// The header of the parent block. Optional for snapshots, required for witnesses.
    pub parent_header: Option<Header>,
    /// The state before the block.
    pub state: CapturedState,
    /// The codes of accounts in the state.
    pub codes: Vec<Bytes>,
    /// Hashes of ancestors, by number.
    pub block_hashes: BTreeMap<u64, B256>,
    /// The block access list (EIP-7928), if the input has one.
    pub access_list: Option<BlockAccessList>,
}

/// The state before a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CapturedState {
    /// Only the accounts and slots that the block accesses.
    Snapshot(BTreeMap<Address, CapturedAccount>),
    /// RLP-encoded trie nodes, in any order.
    Witness(Vec<Bytes>),
}

/// An account of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapturedAccount {
    /// The account.
    pub account: Account,
    /// Values of storage slots. A slot that is not listed is zero.
    pub storage: BTreeMap<U256, U256>,
}

impl Capture {
    /// The header of the block.
    ///
    /// # Errors
    /// If the block cannot be decoded.
    pub fn header(&self) -> Result<Header, BlockDecodeError> {
        Ok(decode_any(&self.block)?.0.header)
    }

    /// The number and the hash of the block.
    ///
    /// # Errors
    /// As [`header`](Self::header).
    pub fn id(&self) -> Result<(u64, B256), BlockDecodeError> {
        let (block, hash) = decode_any(&self.block)?;
        Ok((block.header.number, hash))
    }

    /// The length of the state, the codes and the block hashes in bytes, without compression.
    pub fn state_len(&self) -> usize {
        wire::Payload::of(self).state_len()
    }

    /// Whether the block is executed under the same rules as on `chain`. The name of the chain does
    /// not matter.
    pub fn has_rules_of(&self, chain: &ChainSpec) -> bool {
        let time = self.header().map_or(u64::MAX, |it| it.timestamp);
        let [own, other] = [&*self.chain, chain].map(|it| chain::Rules::of(it).until(time));
        own.equal_except_name(&other)
    }

    /// Prepares the block for execution.
    ///
    /// # Errors
    /// - The block cannot be decoded, or a signature is invalid.
    /// - The block belongs to an OP Stack rollup: see [`into_input_of`](Self::into_input_of).
    /// - The parent header is the header of another block.
    /// - A witness has no parent header, or its root node is malformed.
    pub fn into_input(self, origin: Origin) -> Result<BlockInput, InputError> {
        self.into_partial_input(origin, 0..usize::MAX)
    }

    /// As [`into_input`](Self::into_input), but recovers only the senders of the transactions in
    /// `senders`. All others get the zero address, so the block cannot be executed as a whole.
    ///
    /// # Errors
    /// As [`into_input`](Self::into_input).
    pub fn into_partial_input(
        self,
        origin: Origin,
        senders: Range<usize>,
    ) -> Result<BlockInput, InputError> {
        if self.chain.op_stack().is_some() {
            let reason = "a block of an OP Stack rollup, which only `replay`, `report`, `trace`, `survey` and the \
                          crate warpline-op execute";
            return Err(Problem::unsupported(reason).in_origin(origin));
        }
        self.into_input_of(origin, |rlp, chain| decode_with_senders(rlp, senders, chain))
    }

    /// As [`into_input`](Self::into_input), for a chain with other transactions. `decode` decodes the RLP of the
    /// block and recovers its senders.
    ///
    /// # Errors
    /// As [`into_input`](Self::into_input).
    pub fn into_input_of<T>(
        self,
        origin: Origin,
        decode: impl FnOnce(&[u8], &ChainSpec) -> Result<RecoveredBlock<T>, BlockDecodeError>,
    ) -> Result<BlockInput<T>, InputError> {
        let located = |problem: Problem| problem.in_origin(origin.clone());
        self.check_kind().map_err(located)?;
        let block = decode(&self.block, &self.chain);
        let block = block.map_err(|error| located(Problem::at("block", error)))?;
        let expected = block.header.parent_hash;
        if let Some(found) = self.parent_header.as_ref().map(Header::hash_slow)
            && found != expected
        {
            let problem = InputProblem::HeaderChain { expected, found };
            return Err(located(Problem::at("parent_header", problem)));
        }
        let mut known = MemoryState::default();
        for code in self.codes {
            known.insert_code(code);
        }
        for (number, hash) in self.block_hashes {
            known.insert_block_hash(number, hash);
        }
        let parent = match self.state {
            CapturedState::Snapshot(accounts) => {
                ParentState::Snapshot(with_accounts(known, accounts))
            }
            CapturedState::Witness(nodes) => {
                let Some(parent) = &self.parent_header else {
                    let problem = InputProblem::NoParentHeader { parent: expected };
                    return Err(located(Problem::at("parent_header", problem)));
                };
                let state = WitnessState::new(parent.state_root, nodes, known);
                let state = state.map_err(InputProblem::Witness);
                ParentState::Witness(
                    state.map_err(|problem| located(Problem::at("witness.state", problem)))?,
                )
            }
        };
        let (ommers, encoded_len) = if self.ommer_hashes.is_empty() {
            (Ommers::Known, Some(self.block.len()))
        } else {
            // The original length is unknown, because `block` lacks the ommers.
            (Ommers::HashesOnly(self.ommer_hashes), None)
        };
        Ok(BlockInput {
            origin,
            chain: self.chain,
            block,
            encoded_len,
            access_list: self.access_list,
            ommers,
            parent_header: self.parent_header,
            parent,
        })
    }
}

impl Capture {
    /// Checks that the block and its chain are both of an OP Stack rollup, or neither.
    pub(crate) fn check_kind(&self) -> Result<(), Problem> {
        match (is_of_rollup(&self.block), self.chain.op_stack()) {
            (true, None) => Err(Problem::unsupported(
                "a block of an OP Stack rollup: name that chain or its genesis file with --chain",
            )),
            (false, Some(_)) => Err(Problem::unsupported(format!(
                "the block does not begin with a deposit, so it is older than Bedrock or not of {}",
                self.chain.name()
            ))),
            _ => Ok(()),
        }
    }
}

/// Ignores the order of codes and trie nodes, and duplicates among them.
impl PartialEq for Capture {
    fn eq(&self, other: &Self) -> bool {
        wire::Payload::of(self) == wire::Payload::of(other)
            && self.chain.chain_id() == other.chain.chain_id()
    }
}

fn with_accounts(
    mut state: MemoryState,
    accounts: BTreeMap<Address, CapturedAccount>,
) -> MemoryState {
    for (address, CapturedAccount { account, storage }) in accounts {
        state.insert_account(address, account);
        for (slot, value) in storage {
            state.insert_storage(address, slot, value);
        }
    }
    state
}

pub(crate) fn encode_block(block: &Block<impl Encodable>) -> Bytes {
    alloy_rlp::encode(block).into()
}
