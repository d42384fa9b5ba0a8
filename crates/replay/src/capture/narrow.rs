//! Captures with less state, for a process that executes only a part of the block.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use alloy_primitives::{Address, B256, Bytes, U256, keccak256, map::B256Map};
use warpline_primitives::{Account, StateSource};
use warpline_trie::{Nibbles, NodeSource, NodeSourceError, Recorder, StateTrie, TrieKey};

use super::{Capture, CapturedAccount, CapturedState};
use crate::{BlockInput, InputError, Origin, ParentState, ParentStateError};

/// The state before a block, which records what is read from it.
#[derive(Debug)]
pub struct RecordedState<'p> {
    parent: &'p ParentState,
    reads: Mutex<Reads>,
}

#[derive(Debug, Default)]
struct Reads {
    /// The accounts with the slots.
    accounts: BTreeMap<Address, BTreeSet<U256>>,
    /// Accounts of which the execution asked whether they have any storage.
    any_storage: BTreeSet<Address>,
    codes: BTreeSet<B256>,
    block_hashes: BTreeSet<u64>,
}

impl Capture {
    /// This capture with only the state that `work` reads. `work` gives the same result with the new
    /// capture.
    ///
    /// Only the transactions in `senders` have their true senders; see
    /// [`into_partial_input`](Self::into_partial_input). `work` must read code from the state, so it
    /// needs an engine without cached code.
    ///
    /// # Errors
    /// As [`into_input`](Self::into_input). `work` gets the errors of its reads itself.
    pub fn narrowed(
        &self,
        origin: &Origin,
        senders: Range<usize>,
        work: impl FnOnce(&BlockInput, &RecordedState<'_>),
    ) -> Result<Self, InputError> {
        let mut input = self.clone().into_partial_input(origin.clone(), senders)?;
        let recorder = match (&self.state, &mut input.parent, &self.parent_header) {
            (CapturedState::Witness(nodes), ParentState::Witness(state), Some(parent)) => {
                let recorder = Arc::new(Recorder::new(Arc::new(NodesByHash::new(nodes))));
                state.trie = StateTrie::from_source(parent.state_root, recorder.clone());
                Some(recorder)
            }
            _ => None,
        };
        let recorded = RecordedState { parent: &input.parent, reads: Mutex::default() };
        work(&input, &recorded);
        let reads = recorded.reads.into_inner().unwrap_or_else(PoisonError::into_inner);
        let state = match &self.state {
            CapturedState::Snapshot(accounts) => CapturedState::Snapshot(reads.of(accounts)),
            CapturedState::Witness(_) => {
                CapturedState::Witness(recorder.map(|it| it.take()).unwrap_or_default())
            }
        };
        let mut narrowed = Self { state, ..self.clone() };
        narrowed.codes.retain(|code| reads.codes.contains(&keccak256(code)));
        narrowed.block_hashes.retain(|number, _| reads.block_hashes.contains(number));
        Ok(narrowed)
    }
}

impl Reads {
    /// The accounts and slots that were read.
    fn of(
        &self,
        accounts: &BTreeMap<Address, CapturedAccount>,
    ) -> BTreeMap<Address, CapturedAccount> {
        let read = self.accounts.iter().filter_map(|(address, slots)| {
            let CapturedAccount { account, storage } = accounts.get(address)?;
            let mut read: BTreeMap<_, _> = storage
                .iter()
                .filter(|(slot, _)| slots.contains(slot))
                .map(|(slot, value)| (*slot, *value))
                .collect();
            if self.any_storage.contains(address) {
                let any = storage.iter().find(|(_, value)| !value.is_zero());
                read.extend(any.map(|(slot, value)| (*slot, *value)));
            }
            Some((*address, CapturedAccount { account: *account, storage: read }))
        });
        read.collect()
    }
}

impl RecordedState<'_> {
    fn note(&self, note: impl FnOnce(&mut Reads)) {
        note(&mut self.reads.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

impl StateSource for RecordedState<'_> {
    type Error = ParentStateError;

    fn account(&self, address: Address) -> Result<Option<Account>, Self::Error> {
        self.note(|reads| _ = reads.accounts.entry(address).or_default());
        self.parent.account(address)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, Self::Error> {
        self.note(|reads| _ = reads.accounts.entry(address).or_default().insert(slot));
        self.parent.storage(address, slot)
    }

    fn has_storage(&self, address: Address) -> Result<bool, Self::Error> {
        self.note(|reads| _ = reads.any_storage.insert(address));
        self.parent.has_storage(address)
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, Self::Error> {
        self.note(|reads| _ = reads.codes.insert(code_hash));
        self.parent.code(code_hash)
    }

    fn lacks_code(&self, code_hash: B256) -> bool {
        self.parent.lacks_code(code_hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, Self::Error> {
        self.note(|reads| _ = reads.block_hashes.insert(number));
        self.parent.block_hash(number)
    }
}

/// The nodes of a witness as a database.
#[derive(Debug)]
struct NodesByHash(B256Map<Bytes>);

impl NodesByHash {
    fn new(nodes: &[Bytes]) -> Self {
        Self(nodes.iter().map(|node| (keccak256(node), node.clone())).collect())
    }
}

impl NodeSource for NodesByHash {
    fn node(&self, _: TrieKey, _: &Nibbles, hash: B256) -> Result<Option<Bytes>, NodeSourceError> {
        Ok(self.0.get(&hash).cloned())
    }
}
