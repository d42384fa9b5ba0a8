//! The list of nodes that a database must write after changes to a trie.

use std::{collections::BTreeMap, sync::Arc};

use alloy_primitives::{B256, Bytes};
use alloy_trie::Nibbles;
use rayon::prelude::*;

use crate::node::{Link, MIN_PARALLEL_HASHES, Node};

/// The changed nodes of one trie since it was opened or last committed. No path is in both lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeUpdates {
    /// New and changed branches and extensions with their RLP, sorted by path.
    ///
    /// Leaves are not listed. Neither are nodes of less than 32 bytes, because they are embedded in
    /// their parents. The list may contain a node that was changed and then changed back.
    pub written: Vec<(Nibbles, Bytes)>,
    /// The paths of stored nodes that the trie no longer has, in ascending order.
    pub removed: Vec<Nibbles>,
}

/// The changes of one storage trie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageUpdates {
    /// The new storage root; the root of an empty trie if the account was removed.
    pub root: B256,
    /// Whether the database must remove all stored nodes of this trie before it writes
    /// [`nodes`](Self::nodes).
    pub wiped: bool,
    /// The changed nodes. If `wiped` is set, no node is listed as removed.
    pub nodes: NodeUpdates,
}

/// The changes that a [`NodeSource`](crate::NodeSource) must write after a commit.
///
/// The source must also apply the state diffs to the flat tables from which it makes leaves. An
/// account's leaf contains its storage root: take changed roots from [`storages`](Self::storages).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrieUpdates {
    /// The state root.
    pub root: B256,
    /// The changed nodes of the account trie.
    pub accounts: NodeUpdates,
    /// The changed storage tries, by hashed address.
    pub storages: BTreeMap<B256, StorageUpdates>,
}

impl NodeUpdates {
    /// Whether there is nothing to write or remove.
    pub const fn is_empty(&self) -> bool {
        self.written.is_empty() && self.removed.is_empty()
    }
}

impl TrieUpdates {
    /// Whether there is nothing to write, remove or wipe.
    pub fn is_empty(&self) -> bool {
        let unchanged = |storage: &StorageUpdates| !storage.wiped && storage.nodes.is_empty();
        self.accounts.is_empty() && self.storages.values().all(unchanged)
    }

    /// Number of nodes to write in all tries.
    pub fn written(&self) -> usize {
        let storages = self.storages.values().map(|storage| storage.nodes.written.len());
        self.accounts.written.len() + storages.sum::<usize>()
    }

    /// Number of nodes to remove in all tries, without those of wiped storages.
    pub fn removed(&self) -> usize {
        let storages = self.storages.values().map(|storage| storage.nodes.removed.len());
        self.accounts.removed.len() + storages.sum::<usize>()
    }
}

/// The information about uncommitted changes of a trie that its nodes do not contain.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uncommitted {
    pub(crate) changed: bool,
    /// Whether the trie had nodes at the last commit.
    pub(crate) existed: bool,
    /// Whether all stored nodes of the trie are obsolete.
    pub(crate) wiped: bool,
    /// Paths of stored nodes that left the trie, with duplicates. A new node may have the same
    /// path.
    pub(crate) stale: Vec<Nibbles>,
    /// Approximate number of changed keys.
    pub(crate) weight: usize,
}

impl Uncommitted {
    /// Lists the updates that make the stored trie equal to the trie below `root`, and marks all
    /// nodes as stored by commit `number`. `root` must have an encoding.
    pub(crate) fn commit(&mut self, root: &mut Link, number: u32) -> NodeUpdates {
        let mut found = NodeUpdates::default();
        collect(root, Nibbles::new(), (number, self.weight), &mut found, &mut Vec::new());
        let NodeUpdates { written, mut removed } = found;
        removed.append(&mut self.stale);
        removed.sort_unstable();
        removed.dedup();
        removed.retain(|path| written.binary_search_by(|(other, _)| other.cmp(path)).is_err());
        *self = Self::default();
        NodeUpdates { written, removed }
    }
}

/// Adds the changed nodes of the subtree at `path` to `found`, parents first and therefore in the
/// order of their paths. Nodes that no longer need an entry in the database are listed as removed.
///
/// `number` is that of the commit. `buffer` is scratch space; `weight` is explained at
/// [`Link::hash`].
fn collect(
    link: &mut Link,
    path: Nibbles,
    (number, weight): (u32, usize),
    found: &mut NodeUpdates,
    buffer: &mut Vec<u8>,
) {
    let Link::Node(loaded) = link else { return };
    if !loaded.changed {
        return;
    }
    // The root is stored even if it is short: it has no parent that could embed it.
    let stored = !loaded.node.is_leaf() && (loaded.has_hash() || path.is_empty());
    if stored {
        buffer.clear();
        loaded.node.encode(buffer);
        found.written.push((path, Bytes::copy_from_slice(buffer)));
    } else if loaded.stored {
        found.removed.push(path);
    }
    (loaded.changed, loaded.stored, loaded.commit) = (false, stored, number);
    if loaded.node.is_leaf() {
        return;
    }
    match Arc::make_mut(&mut loaded.node) {
        Node::Leaf { .. } => {}
        Node::Extension { path: below, child } => {
            collect(child, path.join(below), (number, weight), found, buffer)
        }
        Node::Branch(children) => {
            let changed = |link: &Link| matches!(link, Link::Node(loaded) if loaded.changed);
            let count = children.iter().filter(|(_, link)| changed(link)).count();
            let weight = weight / count.max(1);
            let child_path = |nibble: u8| path.join(&Nibbles::from_nibbles([nibble]));
            if weight < MIN_PARALLEL_HASHES {
                for (nibble, child) in children.iter_mut() {
                    collect(child, child_path(nibble), (number, weight), found, buffer);
                }
                return;
            }
            let children = children.iter_mut().filter(|(_, link)| changed(link));
            let children: Vec<_> = children.collect();
            let parts = children.into_par_iter().map(|(nibble, child)| {
                let mut part = NodeUpdates::default();
                collect(child, child_path(nibble), (number, weight), &mut part, &mut Vec::new());
                part
            });
            for mut part in parts.collect::<Vec<_>>() {
                found.written.append(&mut part.written);
                found.removed.append(&mut part.removed);
            }
        }
    }
}
