//! Following keys through a trie, to read values or to load nodes.

use alloy_primitives::B256;
use alloy_trie::Nibbles;
use rayon::prelude::*;

use crate::{
    TrieError, TrieId, TrieKey,
    node::{Link, LoadedNode, Node},
    source::{Needed, Source},
};

/// Number of nibbles in a key. Every key is a Keccak-256 hash.
pub(crate) const KEY_NIBBLES: usize = 64;

/// Least number of keys below a node for which several threads share the work. The limit is low in
/// tests, so that few keys are enough to cover the parallel code.
pub(crate) const MIN_PARALLEL_KEYS: usize = if cfg!(test) { 3 } else { 96 };

/// Calls `work` with each index below `count`. If `parallel`, the current rayon pool shares many indices.
pub(crate) fn each<T: Send>(
    count: usize,
    parallel: bool,
    work: impl Fn(usize) -> T + Sync + Send,
) -> Vec<T> {
    if parallel && count >= MIN_PARALLEL_KEYS {
        return (0..count).into_par_iter().with_min_len(MIN_PARALLEL_KEYS / 3).map(work).collect();
    }
    (0..count).map(work).collect()
}

/// The context of an operation on one trie.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Walk<'a> {
    pub(crate) source: &'a Source,
    /// Identifies the trie in errors.
    pub(crate) trie: TrieId,
    /// Identifies the trie in a database.
    pub(crate) key: TrieKey,
    /// Whether threads may share large amounts of work.
    pub(crate) parallel: bool,
}

/// Receives each node on a path, with its link.
type Seen<'a> = Option<&'a mut dyn FnMut(&Link, &Node)>;

impl Walk<'_> {
    /// Looks up `key` in the trie below `root`. Returns the result of `found` for its value, or
    /// `None` if the key does not exist. Calls `seen` for each node on the path.
    ///
    /// # Errors
    /// As [`Source::resolve`], or [`TrieError::Misplaced`] if a node is too deep for its path.
    pub(crate) fn get<T>(
        &self,
        root: &Link,
        key: &Nibbles,
        seen: Seen<'_>,
        found: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, TrieError> {
        self.get_below(root, key, 0, seen, found)
    }

    fn get_below<T>(
        &self,
        link: &Link,
        key: &Nibbles,
        mut depth: usize,
        mut seen: Seen<'_>,
        found: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>, TrieError> {
        let resolved;
        let node: &Node = match link {
            Link::Empty => return Ok(None),
            Link::Hash(hash) => {
                let mut hash = *hash;
                if let (Source::Witness(nodes), None) = (self.source, &seen) {
                    let Some(below) = nodes.below_branches(hash, key, depth) else {
                        return Ok(None);
                    };
                    (hash, depth) = below;
                }
                resolved = self.resolve(hash, key.slice(..depth), &|path| key.starts_with(path))?;
                &resolved
            }
            Link::Node(loaded) => &loaded.node,
        };
        self.check_depth(node, key, depth)?;
        if let Some(seen) = &mut seen {
            seen(link, node);
        }
        match node {
            Node::Leaf { path, value } => Ok((key.slice(depth..) == *path).then(|| found(value))),
            Node::Extension { path, child } if key.slice(depth..).starts_with(path) => {
                self.get_below(child, key, depth + path.len(), seen, found)
            }
            Node::Extension { .. } => Ok(None),
            Node::Branch(children) => {
                self.get_below(children.get(nibble(key, depth)), key, depth + 1, seen, found)
            }
        }
    }

    fn resolve(&self, hash: B256, path: Nibbles, needed: Needed<'_>) -> Result<Node, TrieError> {
        self.source.resolve((self.trie, self.key), path, hash, needed)
    }

    /// The node of `link` at `path`, or `None` if the link is empty. Loads the node if necessary
    /// and keeps it in memory, perhaps with the `needed` nodes below it.
    pub(crate) fn load<'l>(
        &self,
        link: &'l mut Link,
        path: &Nibbles,
        needed: Needed<'_>,
    ) -> Result<Option<&'l mut LoadedNode>, TrieError> {
        if let Link::Hash(hash) = link {
            let node = self.resolve(*hash, *path, needed)?;
            *link = Link::Node(LoadedNode::new(node, hash));
        }
        let Link::Node(loaded) = link else { return Ok(None) };
        self.check_depth(&loaded.node, path, path.len())?;
        Ok(Some(loaded))
    }

    /// Checks that keys through `node`, which is `depth` nibbles below the root, can have 64
    /// nibbles.
    ///
    /// Every step checks this, so that a malicious witness can cause neither an endless walk nor an
    /// overlong path.
    ///
    /// # Errors
    /// [`TrieError::Misplaced`] if the keys would have another length.
    pub(crate) fn check_depth(
        &self,
        node: &Node,
        key: &Nibbles,
        depth: usize,
    ) -> Result<(), TrieError> {
        let fits = match node {
            Node::Leaf { path, .. } => depth + path.len() == KEY_NIBBLES,
            Node::Extension { path, .. } => depth + path.len() < KEY_NIBBLES,
            Node::Branch(_) => depth < KEY_NIBBLES,
        };
        let misplaced = || TrieError::Misplaced { trie: self.trie, path: key.slice(..depth) };
        fits.then_some(()).ok_or_else(misplaced)
    }
}

/// The nibble of `key` at `depth`, which must be less than the length of the key.
pub(crate) fn nibble(key: &Nibbles, depth: usize) -> u8 {
    key.get_unchecked(depth)
}
