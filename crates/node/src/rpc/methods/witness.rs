//! `debug_executionWitness`: the part of the state that a stateless verifier needs for a block.
//!
//! The node executes the block on the trie of its parent's state, and records every trie node, code
//! and header that is read. With these, a verifier can execute the block and compute the state root
//! after it.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
    time::Duration,
};

use alloy_eips::BlockId;
use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_rpc_types_debug::ExecutionWitness;
use parking_lot::Mutex;
use warpline_calls::CallError;
use warpline_chain::{ChainConfig, EthereumHardforks as _};
use warpline_engine::{Engine, EngineConfig, Ethereum, ExecuteOptions, ExecutionError, Strategy};
use warpline_primitives::{Account, CommitObserver, RecoveredBlock, StateDiff, StateSource};
use warpline_replay::{Capture, CapturedState, TransactionRoots};
use warpline_storage::{StorageError, StoredHeader};
use warpline_trie::{Recorder, StateTrie};

use super::{
    Registry, RpcError,
    blocks::{self, resolve},
    context::Call,
    error::Inconsistency,
    execution::Parent,
    fault::Fault,
    pool::Deadline,
};
use crate::{BlockOnParent, ChainView, encode_block};

pub(super) fn register(methods: &mut Registry) {
    methods
        .heavy("debug_executionWitness", execution_witness)
        .heavy("debug_executionWitnessByBlockHash", execution_witness_by_hash);
}

fn execution_witness(call: &Call, (id,): (BlockId,)) -> Result<ExecutionWitness, Fault> {
    if call.context().rules().rules_at_genesis().op_stack().is_some() {
        return Err(Fault::invalid("a node with --optimism makes no witnesses"));
    }
    let view = call.written_view()?;
    let block = blocks::block(&view, resolve(&view, Some(id))?)?;
    let Parent { state, engine } = Parent::of(call, &view, &block.header)?;
    let state = view.stored().state_at(state.number())?.until(call.deadline.at());
    let witness = witness(&block, &view, (&state, state.trie()), engine.vm(), call.deadline);
    let checked = witness.and_then(|(witness, root)| check_root(&block, root).map(|()| witness));
    checked.map_err(|error| {
        let is_different = match &error {
            RpcError::Inconsistent { .. } => true,
            RpcError::Call(error) => {
                matches!(**error, CallError::Execution(ExecutionError::InvalidBlock(_)))
            }
            _ => false,
        };
        let is_edited = is_different && call.node.dev().is_ok();
        Fault::from(if is_edited { RpcError::Edited(block.number()) } else { error })
    })
}

fn execution_witness_by_hash(call: &Call, (hash,): (B256,)) -> Result<ExecutionWitness, Fault> {
    execution_witness(call, (hash.into(),))
}

impl BlockOnParent {
    /// Returns block `number` of a chain. `view` is a view of the database, which has the block: see
    /// [`ChainReader::written`](crate::ChainReader::written).
    ///
    /// # Errors
    /// If the chain lacks the block, its parent's state was removed, or the database cannot be read.
    pub fn read(view: &Arc<ChainView>, number: u64) -> Result<Self, RpcError> {
        let block = blocks::block(view, number)?;
        let state = view.state_at(number.checked_sub(1).ok_or(RpcError::NoParent)?)?;
        let trie = state.trie();
        Ok(Self { block, state, trie })
    }

    /// Returns the block with a witness of its parent's state.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub fn capture(&self, config: &ChainConfig) -> Result<Capture, RpcError> {
        let (capture, root) = self.capture_disputed(config)?;
        check_root(&self.block, root)?;
        Ok(capture)
    }

    /// Like [`capture`](Self::capture), but the block may have a wrong state root. Returns the right one, too.
    pub(crate) fn capture_disputed(
        &self,
        config: &ChainConfig,
    ) -> Result<(Capture, B256), RpcError> {
        let Self { block, state, trie } = self;
        let (view, parent) = (state.view(), state.number());
        let StoredHeader { header: parent_header, total_difficulty, .. } =
            blocks::header(view, parent)?;
        let chain = config.rules_after(parent, total_difficulty);
        let vm = Ethereum::new(Arc::clone(&chain));
        let deadline = Deadline::after(Duration::MAX);
        let (witness, root) = witness(block, view, (state, trie.clone()), &vm, deadline)?;
        let oldest = block.number() - witness.headers.len() as u64;
        let hashes = (oldest..block.number()).map(|number| Ok((number, state.block_hash(number)?)));
        let capture = Capture {
            chain,
            block: encode_block(block).into(),
            ommer_hashes: Vec::new(),
            parent_header: Some(parent_header),
            state: CapturedState::Witness(witness.state),
            codes: witness.codes,
            block_hashes: hashes.collect::<Result<_, StorageError>>()?,
            access_list: None,
        };
        Ok((capture, root))
    }
}

/// Executes `block` on the state before it, which comes with its trie. Returns the state root after it, too.
fn witness<S: StateSource<Error = StorageError>>(
    block: &RecoveredBlock,
    view: &ChainView,
    (state, mut trie): (&S, StateTrie),
    vm: &Ethereum,
    deadline: Deadline,
) -> Result<(ExecutionWitness, B256), RpcError> {
    let root = trie.root();
    let recorder = Arc::new(Recorder::new(Arc::new(trie)));
    let mut trie = StateTrie::from_source(root, Arc::clone(&recorder) as _);
    // The other threads are reserved for the import of blocks.
    trie.set_parallel(false);
    let source = RecordingState { state, deadline, reads: Mutex::default() };
    // Before Byzantium each receipt has a state root, for which the verifier needs nodes, too.
    let has_receipt_roots = !vm.spec().is_byzantium_active_at_block(block.header.number);
    let mut roots = TransactionRoots::new(trie.clone());
    let mut options = ExecuteOptions::from(Strategy::Sequential);
    if has_receipt_roots {
        options = options.observed_by(&mut roots as &mut dyn CommitObserver);
    }
    // A new engine has no cached code, so it reads every code that the block uses. Its only thread
    // leaves the others to the import of blocks.
    let engine = Engine::new(vm.clone(), EngineConfig::with_threads(1));
    let engine = engine.map_err(|_| RpcError::Busy)?;
    let output = engine
        .execute_with(block, &source, options)
        .map_err(|error| execution_error(error, deadline))?;
    // Other implementations read the beneficiary after each transaction. Our engine does not, if
    // the beneficiary earns nothing.
    source.account(block.header.beneficiary)?;
    let mut reads = source.reads.into_inner();
    // All at once, because the trie then reads each node only once.
    let keys = reads.keys.iter().map(|(address, slots)| (*address, slots.iter().copied()));
    trie.prefetch(keys).map_err(StorageError::from)?;
    trie.apply(&output.state).map_err(StorageError::from)?;
    let root = trie.root();
    reads.add_changes(&output.state);
    let witness = ExecutionWitness {
        state: recorder.take(),
        codes: reads.codes.into_values().collect(),
        headers: headers(view, block.number().saturating_sub(1), reads.oldest_hash)?,
        keys: keys_of(reads.keys),
    };
    Ok((witness, root))
}

/// Compares the state root after a block with its header.
fn check_root(block: &RecoveredBlock, found: B256) -> Result<(), RpcError> {
    let (number, expected) = (block.number(), block.header.state_root);
    if expected != found {
        let problem = Inconsistency::StateRoot { expected, found };
        return Err(RpcError::Inconsistent { number, problem });
    }
    Ok(())
}

/// Lists each address, followed by the slots of its account.
fn keys_of(keys: BTreeMap<Address, BTreeSet<U256>>) -> Vec<Bytes> {
    let of_account = |(address, slots): (Address, BTreeSet<U256>)| {
        let slots = slots.into_iter().map(|slot| Bytes::from(slot.to_be_bytes::<32>()));
        iter::once(Bytes::from(address.into_array())).chain(slots)
    };
    keys.into_iter().flat_map(of_account).collect()
}

/// Encodes the headers from block `oldest` up to `parent`. Without `oldest`, this is only the
/// parent's header.
fn headers(view: &ChainView, parent: u64, oldest: Option<u64>) -> Result<Vec<Bytes>, RpcError> {
    let oldest = oldest.unwrap_or(u64::MAX).min(parent);
    let rlp = |number| {
        let header = blocks::header(view, number)?;
        Ok(alloy_rlp::encode(header.header).into())
    };
    (oldest..=parent).map(rlp).collect()
}

/// The recorded reads of a block.
#[derive(Debug, Default)]
struct Reads {
    keys: BTreeMap<Address, BTreeSet<U256>>,
    codes: BTreeMap<B256, Bytes>,
    /// The oldest block whose hash was read.
    oldest_hash: Option<u64>,
}

impl Reads {
    /// Adds the keys of `changes`, because a block may write keys that it never reads.
    fn add_changes(&mut self, changes: &StateDiff) {
        for (address, account) in changes.accounts() {
            self.keys.entry(*address).or_default().extend(account.storage.keys().copied());
        }
    }
}

/// A state that records its reads.
struct RecordingState<'s, S> {
    state: &'s S,
    deadline: Deadline,
    reads: Mutex<Reads>,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    TimedOut(RpcError),
}

impl<S: StateSource<Error = StorageError>> StateSource for RecordingState<'_, S> {
    type Error = ReadError;

    fn account(&self, address: Address) -> Result<Option<Account>, ReadError> {
        self.deadline.check().map_err(ReadError::TimedOut)?;
        self.reads.lock().keys.entry(address).or_default();
        Ok(self.state.account(address)?)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, ReadError> {
        self.deadline.check().map_err(ReadError::TimedOut)?;
        self.reads.lock().keys.entry(address).or_default().insert(slot);
        Ok(self.state.storage(address, slot)?)
    }

    fn has_storage(&self, address: Address) -> Result<bool, ReadError> {
        Ok(self.state.has_storage(address)?)
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, ReadError> {
        let code = self.state.code(code_hash)?;
        self.reads.lock().codes.insert(code_hash, code.clone());
        Ok(code)
    }

    fn block_hash(&self, number: u64) -> Result<B256, ReadError> {
        let mut reads = self.reads.lock();
        reads.oldest_hash = Some(reads.oldest_hash.map_or(number, |oldest| oldest.min(number)));
        Ok(self.state.block_hash(number)?)
    }
}

impl From<ReadError> for RpcError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Storage(error) => error.into(),
            ReadError::TimedOut(error) => error,
        }
    }
}

fn execution_error(error: ExecutionError<ReadError>, deadline: Deadline) -> RpcError {
    let error = match error {
        ExecutionError::StateRead(error) => return error.into(),
        ExecutionError::InvalidBlock(error) => ExecutionError::InvalidBlock(error),
        ExecutionError::EngineBug(bug) => ExecutionError::EngineBug(bug),
        ExecutionError::Cancelled => ExecutionError::Cancelled,
    };
    RpcError::of_call(error.into(), deadline)
}
