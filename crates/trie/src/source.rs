//! Sources of trie nodes that are not loaded: witnesses and databases.
//!
//! A witness is a set of nodes by hash. All of them are in memory and decoded once. A database
//! returns single nodes by trie and path. The trie compares the hash of each returned node with the
//! hash in the parent node, so a read from a damaged database fails.

use std::{error::Error, fmt, ops::Deref, sync::Arc};

use alloy_primitives::{B256, Bytes, keccak256, map::B256Map};
use alloy_trie::Nibbles;
use rayon::prelude::*;
use warpline_crypto::keccak256_each;

use crate::{DamagedNode, TrieError, TrieId, node::Node};

/// Identifies a trie of a state in a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrieKey {
    /// The trie of all accounts.
    Accounts,
    /// The storage trie of the account whose address has this Keccak-256 hash.
    Storage(B256),
}

/// A database of trie nodes.
///
/// The database stores the branches and extensions that [`TrieUpdates`](crate::TrieUpdates) lists.
/// It does not store leaves: it makes them from its flat tables of accounts and slots. It may also
/// leave out nodes with few leaves below them. [`node_above`](crate::node_above) makes a node from all
/// leaves whose keys start with `path`.
///
/// The source must return the nodes of a single state, even if the database has newer ones:
/// [`StateTrie::set_source`](crate::StateTrie::set_source) says which.
///
/// Many threads call the source at once, including threads of a rayon pool. The source must not
/// wait for jobs of that pool.
pub trait NodeSource: fmt::Debug + Send + Sync {
    /// The RLP of the node at `path` in `trie`, or `None` if there is no such node.
    ///
    /// `hash` is the node's hash, for sources that store nodes by hash. Other sources can ignore
    /// it, because the caller checks the hash.
    ///
    /// # Errors
    /// When reading fails.
    fn node(
        &self,
        trie: TrieKey,
        path: &Nibbles,
        hash: B256,
    ) -> Result<Option<Bytes>, NodeSourceError>;
}

/// The error of a [`NodeSource`]. Two values are equal only if one is a clone of the other.
#[derive(Clone, Debug)]
pub struct NodeSourceError(Arc<dyn Error + Send + Sync>);

impl NodeSourceError {
    /// Wraps the source's error.
    pub fn new(error: impl Error + Send + Sync + 'static) -> Self {
        Self(Arc::new(error))
    }

    /// The wrapped error, for example to downcast it.
    pub fn inner(&self) -> &(dyn Error + Send + Sync + 'static) {
        &*self.0
    }
}

impl PartialEq for NodeSourceError {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for NodeSourceError {}

impl fmt::Display for NodeSourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The wrapper displays the wrapped error itself, so its source is the wrapped error's source.
impl Error for NodeSourceError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()
    }
}

/// The decoded nodes of a witness, by hash.
///
/// A malicious witness can refer to one node from many parents, and so describe a tree that is far
/// larger than the witness. For this reason nodes are looked up on demand, and never expanded to a
/// whole tree.
#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes(Arc<B256Map<Decoded>>);

/// Real witnesses contain a few byte strings that are not nodes, such as values of leaves. Such a
/// string causes an error only if a node refers to it.
type Decoded = Result<Arc<Node>, alloy_rlp::Error>;

/// The nodes that a thread decodes at once. They stay in the caches between hashing and decoding.
const NODES_PER_PART: usize = 128;

fn decode_part(nodes: &[Bytes]) -> Vec<(B256, Decoded)> {
    let decoded = nodes.iter().map(|rlp| Node::decode(rlp).map(Arc::new));
    keccak256_each(nodes).into_iter().zip(decoded).collect()
}

impl Nodes {
    pub(crate) fn decode(nodes: impl IntoIterator<Item = Bytes>) -> Self {
        let nodes: Vec<_> = nodes.into_iter().collect();
        Self::of_parts(nodes.chunks(NODES_PER_PART).map(decode_part).collect())
    }

    /// As [`decode`](Self::decode), on the current rayon pool.
    pub(crate) fn decode_in_parallel(nodes: &[Bytes]) -> Self {
        Self::of_parts(nodes.par_chunks(NODES_PER_PART).map(decode_part).collect())
    }

    fn of_parts(parts: Vec<Vec<(B256, Decoded)>>) -> Self {
        let count = parts.iter().map(Vec::len).sum();
        let mut nodes = B256Map::with_capacity_and_hasher(count, Default::default());
        parts.into_iter().for_each(|part| nodes.extend(part));
        Self(Arc::new(nodes))
    }

    /// The node with this hash, or `None` if the witness does not contain it.
    ///
    /// # Errors
    /// [`TrieError::MalformedNode`] if the bytes with this hash do not encode a node.
    pub(crate) fn get(&self, hash: B256) -> Result<Option<&Arc<Node>>, TrieError> {
        let decoded = self.0.get(&hash).map(Result::as_ref).transpose();
        decoded.map_err(|error| TrieError::MalformedNode { hash, error: *error })
    }
}

/// The place from which a trie loads nodes that are not in memory.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// The nodes of a witness. Empty for a trie that was built from a complete state.
    Witness(Nodes),
    Database(Arc<dyn NodeSource>),
}

impl Default for Source {
    fn default() -> Self {
        Self::Witness(Nodes::default())
    }
}

/// A node that a [`Source`] returned.
#[derive(Debug)]
pub(crate) enum Resolved<'a> {
    /// Borrowed from a witness, so that readers need not change its reference count.
    Shared(&'a Arc<Node>),
    /// Decoded from a database.
    Read(Arc<Node>),
}

impl Resolved<'_> {
    pub(crate) fn into_shared(self) -> Arc<Node> {
        match self {
            Self::Shared(node) => Arc::clone(node),
            Self::Read(node) => node,
        }
    }
}

impl Deref for Resolved<'_> {
    type Target = Node;

    fn deref(&self) -> &Node {
        match self {
            Self::Shared(node) => node,
            Self::Read(node) => node,
        }
    }
}

impl Source {
    /// The node with this hash at `path`. Databases identify the trie by `key`, errors by `trie`.
    ///
    /// # Errors
    /// - [`TrieError::MissingNode`] if the source does not contain the node.
    /// - [`TrieError::Source`] if the database cannot read it.
    /// - [`TrieError::DamagedNode`] if the database returns a node with another hash.
    /// - [`TrieError::MalformedNode`] if the bytes do not encode a node.
    pub(crate) fn resolve(
        &self,
        (trie, key): (TrieId, TrieKey),
        path: Nibbles,
        hash: B256,
    ) -> Result<Resolved<'_>, TrieError> {
        let missing = || TrieError::MissingNode { trie, path, hash };
        let source = match self {
            Self::Witness(nodes) => {
                return nodes.get(hash)?.map(Resolved::Shared).ok_or_else(missing);
            }
            Self::Database(source) => source,
        };
        let rlp = source.node(key, &path, hash);
        let rlp = rlp.map_err(|error| TrieError::Source { trie, path, error })?;
        let rlp = rlp.ok_or_else(missing)?;
        let found = keccak256(&rlp);
        if found != hash {
            let damaged = DamagedNode { trie, path, expected: hash, found };
            return Err(TrieError::DamagedNode(Box::new(damaged)));
        }
        let node = Node::decode(&rlp).map_err(|error| TrieError::MalformedNode { hash, error })?;
        Ok(Resolved::Read(Arc::new(node)))
    }
}
