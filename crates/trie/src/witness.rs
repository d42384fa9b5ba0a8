//! The nodes of a witness, by hash.
//!
//! The nodes stay encoded. A read finds the child of a branch in its bytes, and only a change decodes the branch.

use std::sync::Arc;

use alloy_primitives::{B256, Bytes, map::B256Map};
use alloy_trie::Nibbles;
use rayon::prelude::*;
use warpline_crypto::keccak256_each;

use crate::{TrieError, children::HashBranch, node::Node};

/// The nodes that a thread hashes at once. They stay in the caches until it has found the branches among them.
const NODES_PER_PART: usize = 128;

/// The nodes of a witness.
///
/// A malicious witness can refer to one node from many parents, and so describe a tree that is far larger than the
/// witness. For this reason nodes are looked up on demand, and never expanded to a whole tree.
///
/// Real witnesses contain a few byte strings that are not nodes, such as values of leaves. Such a string causes an
/// error only if a node refers to it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes(Arc<B256Map<Encoded>>);

#[derive(Debug)]
struct Encoded {
    rlp: Bytes,
    branch: Option<HashBranch>,
}

fn hash_part(nodes: &[Bytes]) -> Vec<(B256, Encoded)> {
    let encoded = nodes.iter().map(|rlp| Encoded { rlp: rlp.clone(), branch: HashBranch::of(rlp) });
    keccak256_each(nodes).into_iter().zip(encoded).collect()
}

impl Nodes {
    pub(crate) fn new(nodes: impl IntoIterator<Item = Bytes>) -> Self {
        let nodes: Vec<_> = nodes.into_iter().collect();
        Self::of_parts(nodes.len(), nodes.chunks(NODES_PER_PART).map(hash_part))
    }

    /// As [`new`](Self::new), on the current rayon pool.
    pub(crate) fn in_parallel(nodes: &[Bytes]) -> Self {
        let parts: Vec<_> = nodes.par_chunks(NODES_PER_PART).map(hash_part).collect();
        Self::of_parts(nodes.len(), parts.into_iter())
    }

    fn of_parts(count: usize, parts: impl Iterator<Item = Vec<(B256, Encoded)>>) -> Self {
        let mut nodes = B256Map::with_capacity_and_hasher(count, Default::default());
        parts.for_each(|part| nodes.extend(part));
        Self(Arc::new(nodes))
    }

    /// The node with this hash, or `None` if the witness does not contain it.
    ///
    /// # Errors
    /// [`TrieError::MalformedNode`] if the bytes with this hash do not encode a node.
    pub(crate) fn get(&self, hash: B256) -> Result<Option<Node>, TrieError> {
        let decoded = self.0.get(&hash).map(|Encoded { rlp, branch }| match branch {
            Some(branch) => Ok(Node::Branch(branch.children(rlp))),
            None => Node::decode(rlp),
        });
        decoded.transpose().map_err(|error| TrieError::MalformedNode { hash, error })
    }

    /// Follows `key` from the node with `hash` at `depth`, as long as the nodes are [`HashBranch`]es. Returns the hash
    /// and the depth of the first other node, or `None` if a branch proves that the key does not exist.
    pub(crate) fn below_branches(
        &self,
        mut hash: B256,
        key: &Nibbles,
        mut depth: usize,
    ) -> Option<(B256, usize)> {
        while let Some(nibble) = key.get(depth)
            && let Some(Encoded { rlp, branch: Some(branch) }) = self.0.get(&hash)
        {
            hash = branch.child(rlp, nibble)?;
            depth += 1;
        }
        Some((hash, depth))
    }
}
