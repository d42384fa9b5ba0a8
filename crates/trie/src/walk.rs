//! Following keys through a trie, to read values or to load nodes.

use std::sync::Arc;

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

/// About as many reads of memory as a core can wait for at once.
const KEYS_IN_TURN: usize = 16;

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

    /// Loads the missing nodes on the paths to sorted `keys` and keeps them in memory, also if a
    /// later node fails.
    ///
    /// # Errors
    /// As [`get`](Self::get). The smallest key with an error determines the result.
    pub(crate) fn fetch(&self, root: &mut Link, keys: &[Nibbles]) -> Result<(), TrieError> {
        // Skip keys whose nodes are all loaded: `fetch_below` would copy nodes that this trie
        // shares with its clones.
        let parts: Vec<_> = keys.chunks(KEYS_IN_TURN).collect();
        let needed = each(parts.len(), self.parallel, |at| unloaded(root, parts[at])).concat();
        self.fetch_below(root, &needed, 0)
    }

    fn fetch_below(
        &self,
        link: &mut Link,
        keys: &[Nibbles],
        depth: usize,
    ) -> Result<(), TrieError> {
        let Some(first) = keys.first() else { return Ok(()) };
        self.load_if_leaf(link, first, depth);
        let needed = |path: &Nibbles| keys.iter().any(|key| key.starts_with(path));
        let Some(loaded) = self.load(link, &first.slice(..depth), &needed)? else { return Ok(()) };
        if loaded.node.is_leaf() {
            return Ok(());
        }
        match Arc::make_mut(&mut loaded.node) {
            Node::Leaf { .. } => Ok(()),
            Node::Extension { path, child } => {
                let depth_below = depth + path.len();
                let start = keys.partition_point(|key| key.slice(depth..depth_below) < *path);
                let keys = &keys[start..];
                let end = keys.partition_point(|key| key.slice(depth..depth_below) == *path);
                self.fetch_below(child, &keys[..end], depth_below)
            }
            Node::Branch(children) => {
                let mut groups = keys.chunk_by(|a, b| nibble(a, depth) == nibble(b, depth));
                let mut group = groups.next();
                let work = children.iter_mut().filter_map(move |(at, link)| {
                    let at_of = |keys: &[Nibbles]| nibble(&keys[0], depth);
                    while group.is_some_and(|keys| at_of(keys) < at) {
                        group = groups.next();
                    }
                    Some((link, group.filter(|keys| at_of(keys) == at)?))
                });
                let fetch = |(link, keys)| self.fetch_below(link, keys, depth + 1);
                if !self.parallel || keys.len() < MIN_PARALLEL_KEYS {
                    return work.map(fetch).find(Result::is_err).unwrap_or(Ok(()));
                }
                let work: Vec<_> = work.collect();
                let results: Vec<_> = work.into_par_iter().map(fetch).collect();
                results.into_iter().collect()
            }
        }
    }

    fn resolve(&self, hash: B256, path: Nibbles, needed: Needed<'_>) -> Result<Node, TrieError> {
        self.source.resolve((self.trie, self.key), path, hash, needed)
    }

    /// Loads the node of `link` at `depth` if it is the leaf of `key`.
    pub(crate) fn load_if_leaf(&self, link: &mut Link, key: &Nibbles, depth: usize) {
        if let Link::Hash(hash) = link
            && let Some(leaf) = self.source.guess_leaf(self.key, key, depth, *hash)
        {
            *link = Link::Node(LoadedNode::new(leaf, hash));
        }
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

/// The keys whose paths lead to a node that is not loaded. The keys take their steps in turn, so that the processor
/// waits for the memory of all at once.
fn unloaded(root: &Link, keys: &[Nibbles]) -> Vec<Nibbles> {
    let (mut places, mut has_moved) = ([(root, 0); KEYS_IN_TURN], true);
    while std::mem::take(&mut has_moved) {
        for ((link, depth), key) in places.iter_mut().zip(keys) {
            let Link::Node(loaded) = link else { continue };
            (*link, *depth) = match &*loaded.node {
                Node::Extension { path, child } => (&**child, *depth + path.len()),
                Node::Branch(children) if *depth < KEY_NIBBLES => {
                    (children.get(nibble(key, *depth)), *depth + 1)
                }
                // The operation that uses the key will report a branch that is too deep.
                Node::Branch(_) | Node::Leaf { .. } => continue,
            };
            has_moved = true;
        }
    }
    keys.iter()
        .zip(places)
        .filter(|(_, (link, _))| matches!(link, Link::Hash(_)))
        .map(|(key, _)| *key)
        .collect()
}

/// The nibble of `key` at `depth`, which must be less than the length of the key.
pub(crate) fn nibble(key: &Nibbles, depth: usize) -> u8 {
    key.get_unchecked(depth)
}
