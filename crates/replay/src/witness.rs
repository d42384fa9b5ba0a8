//! The part of a state that an execution witness proves.

use std::{
    cmp::Reverse,
    sync::{Arc, OnceLock},
};

use alloy_primitives::{Address, B256, Bytes};
use rayon::prelude::*;
use warpline_crypto::keccak256_each;
use warpline_primitives::MemoryState;
use warpline_trie::{AccountLeaf, StateTrie, TrieError};

/// The number of places in which an address may be kept.
const PROBES: usize = 4;
/// One code for each lane of the widest vector.
const CODES_PER_PART: usize = 8;

/// A partial state trie with codes and ancestor hashes.
#[derive(Clone, Debug)]
pub struct WitnessState {
    pub(crate) trie: StateTrie,
    /// Contains only codes and block hashes.
    pub(crate) known: Arc<MemoryState>,
    state_root: B256,
    nodes: Arc<[Bytes]>,
    /// Accounts that have been read, by the end of their address. Without them, each read of a slot would hash the
    /// address and walk to the account again. An entry never changes, so readers need no lock.
    leaves: Arc<[OnceLock<Box<AccountLeaf>>]>,
}

impl WitnessState {
    /// The part of the state with root `state_root` that `nodes` prove. `known` contains codes and
    /// the hashes of ancestors.
    ///
    /// # Errors
    /// If the root node is malformed.
    pub fn new(
        state_root: B256,
        nodes: impl IntoIterator<Item = Bytes>,
        known: MemoryState,
    ) -> Result<Self, TrieError> {
        let nodes: Arc<[Bytes]> = nodes.into_iter().collect();
        let trie = StateTrie::from_witness(state_root, nodes.iter().cloned())?;
        Ok(Self::of(trie, Arc::new(known), state_root, nodes))
    }

    /// The same state, for which the current rayon pool hashes all nodes and codes again. Measurements call this, so
    /// that no work survives a repetition.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn decoded_again(&self) -> Result<Self, TrieError> {
        let mut codes: Vec<_> = self.known.codes().iter().collect();
        // Codes of about the same length keep all lanes busy.
        codes.sort_unstable_by_key(|(_, code)| Reverse(code.len()));
        let check = |part: &[(&B256, &Bytes)]| {
            let hashes = keccak256_each(part.iter().map(|(_, code)| code));
            assert!(
                part.iter().map(|(hash, _)| *hash).eq(&hashes),
                "each code is kept by its hash"
            );
        };
        let (trie, ()) = rayon::join(
            || StateTrie::from_witness_in_parallel(self.state_root, &self.nodes),
            || codes.par_chunks(CODES_PER_PART).with_max_len(1).for_each(check),
        );
        Ok(Self::of(trie?, Arc::clone(&self.known), self.state_root, Arc::clone(&self.nodes)))
    }

    fn of(trie: StateTrie, known: Arc<MemoryState>, state_root: B256, nodes: Arc<[Bytes]>) -> Self {
        // An account needs several nodes, so most places stay empty.
        let leaves = (0..nodes.len() / 2 + PROBES).map(|_| OnceLock::new()).collect();
        Self { trie, known, state_root, nodes, leaves }
    }

    /// The account at `address`, with its storage root.
    pub(crate) fn leaf(&self, address: Address) -> Result<AccountLeaf, TrieError> {
        // Crafted addresses that share a place only lose the benefit.
        let [.., a, b, c] = address.0.0;
        let first = (usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c))
            % (self.leaves.len() - PROBES + 1);
        for place in &self.leaves[first..first + PROBES] {
            match place.get() {
                Some(leaf) if leaf.address == address => return Ok(**leaf),
                Some(_) => {}
                None => {
                    let leaf = self.trie.account_leaf(address)?;
                    // If another thread has taken the place, the next read tries the next one.
                    let _ = place.set(Box::new(leaf));
                    return Ok(leaf);
                }
            }
        }
        self.trie.account_leaf(address)
    }
}
