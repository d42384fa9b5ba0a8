//! Sources of trie nodes that are not loaded: witnesses and databases.
//!
//! A witness is a set of nodes by hash, all of them in memory. A database
//! returns single nodes by trie and path. The trie compares the hash of each returned node with the
//! hash in the parent node, so a read from a damaged database fails.

use std::{error::Error, fmt, sync::Arc};

use alloy_primitives::{B256, Bytes};
use alloy_trie::Nibbles;
use warpline_crypto::keccak256_each;

use crate::{DamagedNode, Leaves, TrieError, TrieId, node::Node, subtree::Subtree, witness::Nodes};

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
/// It does not store leaves: it makes them from its accounts and slots. It may also
/// leave out nodes with few leaves below them, and make such a node from all [`Leaves`] whose keys
/// start with `path`.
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

    /// As [`node`](Self::node), but a source that would make the node from leaves can return these instead. The trie
    /// then makes the nodes below it too, and does not ask for them.
    ///
    /// # Errors
    /// When reading fails.
    fn stored(
        &self,
        trie: TrieKey,
        path: &Nibbles,
        hash: B256,
    ) -> Result<Option<StoredNode>, NodeSourceError> {
        Ok(self.node(trie, path, hash)?.map(StoredNode::Rlp))
    }
}

/// A node in the form in which a [`NodeSource`] keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoredNode {
    /// The RLP of the node.
    Rlp(Bytes),
    /// All leaves below the node.
    Leaves(Leaves),
}

impl StoredNode {
    /// The RLP of the node, whose path has `depth` nibbles. Returns `None` without leaves.
    pub fn into_rlp(self, depth: usize) -> Option<Bytes> {
        match self {
            Self::Rlp(rlp) => Some(rlp),
            Self::Leaves(leaves) => leaves.into_node(depth),
        }
    }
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

/// Whether an operation will need the node at a path.
pub(crate) type Needed<'a> = &'a dyn Fn(&Nibbles) -> bool;

impl Source {
    /// The node with this hash at `path`. Databases identify the trie by `key`, errors by `trie`. If the
    /// database gives leaves, the `needed` nodes below the node are loaded too.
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
        needed: Needed<'_>,
    ) -> Result<Node, TrieError> {
        let mut node = self.read((trie, key), path, hash)?;
        let found = Unchecked::hashes(std::slice::from_mut(&mut node))[0];
        node.checked((trie, path), (hash, found), needed)
    }

    /// The first half of [`resolve`](Self::resolve).
    pub(crate) fn read(
        &self,
        (trie, key): (TrieId, TrieKey),
        path: Nibbles,
        hash: B256,
    ) -> Result<Unchecked, TrieError> {
        let found = match self {
            Self::Witness(nodes) => nodes.get(hash)?.map(|node| Unchecked::ByHash(hash, node)),
            Self::Database(source) => {
                let stored = source.stored(key, &path, hash);
                match stored.map_err(|error| TrieError::Source { trie, path, error })? {
                    None => None,
                    Some(StoredNode::Rlp(rlp)) => Some(Unchecked::Rlp(rlp)),
                    Some(StoredNode::Leaves(leaves)) => {
                        Subtree::new(leaves, path.len()).map(Unchecked::Subtree)
                    }
                }
            }
        };
        found.ok_or(TrieError::MissingNode { trie, path, hash })
    }
}

/// A node from a source, before the check of its hash.
pub(crate) enum Unchecked {
    ByHash(B256, Node),
    Rlp(Bytes),
    Subtree(Subtree),
}

impl Unchecked {
    /// The hashes of all `nodes`, computed together.
    pub(crate) fn hashes(nodes: &mut [Self]) -> Vec<B256> {
        Subtree::hash_all(nodes.iter_mut().filter_map(|node| match node {
            Self::Subtree(subtree) => Some(subtree),
            Self::ByHash(..) | Self::Rlp(_) => None,
        }));
        let encoded = nodes.iter().filter_map(|node| match node {
            Self::Rlp(rlp) => Some(&rlp[..]),
            Self::ByHash(..) | Self::Subtree(_) => None,
        });
        let mut hashes = keccak256_each(encoded).into_iter();
        let hash_of = |node: &Self| match node {
            Self::ByHash(hash, _) => *hash,
            Self::Rlp(_) => hashes.next().expect("each input has a hash"),
            Self::Subtree(subtree) => subtree.hash(),
        };
        nodes.iter().map(hash_of).collect()
    }

    /// The node at `path`, if the hash that was `found` for it is the expected one.
    pub(crate) fn checked(
        self,
        (trie, path): (TrieId, Nibbles),
        (hash, found): (B256, B256),
        needed: Needed<'_>,
    ) -> Result<Node, TrieError> {
        match self {
            _ if found != hash => Err(TrieError::DamagedNode(Box::new(DamagedNode {
                trie,
                path,
                expected: hash,
                found,
            }))),
            Self::ByHash(_, node) => Ok(node),
            Self::Rlp(rlp) => {
                Node::decode(&rlp).map_err(|error| TrieError::MalformedNode { hash, error })
            }
            Self::Subtree(subtree) => Ok(subtree.into_node(needed)),
        }
    }
}
