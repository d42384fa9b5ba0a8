//! Rebuilds a subtree that a database keeps only as its [`Leaves`].
//!
//! Most of these leaves are only neighbours of the wanted key. So a [`Subtree`] first hashes all nodes straight from
//! the bytes, and then makes objects only of the nodes that an operation needs.

use std::ops::Range;

use alloy_primitives::{B256, Bytes};
use alloy_trie::Nibbles;

use crate::{
    batch::{Batch, Child, Encoding},
    children::Children,
    node::{Link, LoadedNode, Node},
    source::Needed,
    walk::KEY_NIBBLES,
};

/// Room for the leaves of a usual subtree, and for their values.
const USUAL_LEAVES: usize = 24;
const USUAL_BYTES: usize = 2048;
/// The length of a branch with 16 hashes, in bytes.
const MAX_BRANCH_LEN: usize = 3 + 16 * 33 + 1;

/// All leaves below a node, in the order of their hashed keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaves {
    /// Each key, with the end of its value in `values`.
    keys: Vec<(B256, usize)>,
    values: Vec<u8>,
}

impl Default for Leaves {
    fn default() -> Self {
        Self { keys: Vec::with_capacity(USUAL_LEAVES), values: Vec::with_capacity(USUAL_BYTES) }
    }
}

/// The kind of the node above some leaves.
enum Top {
    Leaf,
    /// The keys part at this depth.
    Extension(usize),
    Branch,
}

impl Leaves {
    /// Adds a leaf. `write_value` appends the bytes of [`account_leaf`](crate::account_leaf) or
    /// [`storage_leaf`](crate::storage_leaf), and its result is returned.
    ///
    /// # Panics
    /// Unless `key` is larger than all earlier keys.
    pub fn push<T>(&mut self, key: B256, write_value: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        assert!(self.keys.last().is_none_or(|(last, _)| *last < key), "leaves come in order");
        let result = write_value(&mut self.values);
        self.keys.push((key, self.values.len()));
        result
    }

    /// The number of leaves.
    pub const fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there is no leaf.
    pub const fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The RLP of the node above the leaves, whose path has `depth` nibbles. Returns `None` without leaves.
    pub fn into_node(self, depth: usize) -> Option<Bytes> {
        let mut subtree = Subtree::new(self, depth)?;
        Subtree::hash_all([&mut subtree]);
        let mut rlp = Vec::with_capacity(MAX_BRANCH_LEN);
        subtree.into_node(&|_| false).encode(&mut rlp);
        Some(rlp.into())
    }

    fn key(&self, leaf: usize) -> &B256 {
        &self.keys[leaf].0
    }

    fn value(&self, leaf: usize) -> &[u8] {
        let start = leaf.checked_sub(1).map_or(0, |before| self.keys[before].1);
        &self.values[start..self.keys[leaf].1]
    }

    fn nibble(&self, leaf: usize, depth: usize) -> u8 {
        let byte = self.key(leaf)[depth / 2];
        if depth.is_multiple_of(2) { byte >> 4 } else { byte & 0xf }
    }

    fn path(&self, leaf: usize, depths: Range<usize>) -> Nibbles {
        Nibbles::unpack(self.key(leaf)).slice(depths)
    }

    fn top(&self, leaves: &Range<usize>, depth: usize) -> Top {
        if leaves.len() == 1 {
            return Top::Leaf;
        }
        let differs =
            |at: &usize| self.nibble(leaves.start, *at) != self.nibble(leaves.end - 1, *at);
        match (depth..KEY_NIBBLES).find(differs).expect("the keys share only their path") {
            fork if fork == depth => Top::Branch,
            fork => Top::Extension(fork),
        }
    }

    /// The children of the branch above `leaves`, each with its nibble and its leaves.
    fn children(
        &self,
        mut leaves: Range<usize>,
        depth: usize,
    ) -> impl Iterator<Item = (u8, Range<usize>)> {
        std::iter::from_fn(move || {
            let first = leaves.next()?;
            let nibble = self.nibble(first, depth);
            while !leaves.is_empty() && self.nibble(leaves.start, depth) == nibble {
                leaves.start += 1;
            }
            Some((nibble, first..leaves.start))
        })
    }
}

/// Some leaves, and after [`hash_all`](Self::hash_all) the encodings of all nodes above them.
pub(crate) struct Subtree {
    leaves: Leaves,
    depth: usize,
    /// Each node comes before its descendants.
    parts: Vec<Part>,
}

/// A node of a [`Subtree`].
struct Part {
    index_in_batch: usize,
    /// The position of the first part that is no descendant.
    end: usize,
    encoding: Encoding,
}

impl Subtree {
    /// `depth` is the length of the top node's path. Returns `None` without leaves.
    pub(crate) fn new(leaves: Leaves, depth: usize) -> Option<Self> {
        let parts = Vec::with_capacity(leaves.len() * 3 / 2 + 1);
        (!leaves.is_empty()).then_some(Self { leaves, depth, parts })
    }

    /// Hashes the nodes of all `subtrees` in one batch.
    pub(crate) fn hash_all<'s>(subtrees: impl IntoIterator<Item = &'s mut Self>) {
        let mut subtrees = Vec::from_iter(subtrees);
        if subtrees.is_empty() {
            return;
        }
        let mut batch = Batch::with_room();
        for Self { leaves, depth, parts } in &mut subtrees {
            add(leaves, 0..leaves.len(), *depth, &mut batch, parts);
        }
        let encoding_of = batch.finish();
        for part in subtrees.into_iter().flat_map(|subtree| &mut subtree.parts) {
            part.encoding = encoding_of(part.index_in_batch);
        }
    }

    /// The hash of the top node.
    pub(crate) fn hash(&self) -> B256 {
        self.parts[0].encoding.root_hash()
    }

    /// The top node, with the `needed` nodes below it.
    pub(crate) fn into_node(self, needed: Needed<'_>) -> Node {
        self.node(0, 0..self.leaves.len(), self.depth, needed)
    }

    fn node(&self, part: usize, leaves: Range<usize>, depth: usize, needed: Needed<'_>) -> Node {
        let first = leaves.start;
        match self.leaves.top(&leaves, depth) {
            Top::Leaf => {
                let path = self.leaves.path(first, depth..KEY_NIBBLES);
                Node::Leaf { path, value: self.leaves.value(first).into() }
            }
            Top::Extension(fork) => {
                let child = self.link(part + 1, leaves, fork, needed);
                Node::extension(self.leaves.path(first, depth..fork), child)
            }
            Top::Branch => {
                let count = self.leaves.children(leaves.clone(), depth).count();
                let mut children = Children::with_capacity(count);
                let mut next = part + 1;
                for (nibble, below) in self.leaves.children(leaves, depth) {
                    children.push(nibble, self.link(next, below, depth + 1, needed));
                    next = self.parts[next].end;
                }
                Node::Branch(children)
            }
        }
    }

    fn link(&self, part: usize, leaves: Range<usize>, depth: usize, needed: Needed<'_>) -> Link {
        let encoding = self.parts[part].encoding;
        match encoding.hash() {
            Some(hash) if !needed(&self.leaves.path(leaves.start, 0..depth)) => Link::Hash(hash),
            _ => Link::Node(LoadedNode::clean(self.node(part, leaves, depth, needed), encoding)),
        }
    }
}

/// Adds the node above `leaves` and its descendants to `batch` and to `parts`. Returns its index in the batch.
fn add(
    all: &Leaves,
    leaves: Range<usize>,
    depth: usize,
    batch: &mut Batch,
    parts: &mut Vec<Part>,
) -> usize {
    let part = parts.len();
    let first = leaves.start;
    parts.push(Part { index_in_batch: 0, end: 0, encoding: Encoding::of_hash(B256::ZERO) });
    let index = match all.top(&leaves, depth) {
        Top::Leaf => batch.leaf_of_key(all.key(first), depth, all.value(first)),
        Top::Extension(fork) => {
            let child = add(all, leaves, fork, batch, parts);
            batch.extension(&all.path(first, depth..fork), Child::New(child))
        }
        Top::Branch => {
            let mut children = [Child::Empty; 16];
            for (nibble, below) in all.children(leaves, depth) {
                children[usize::from(nibble)] =
                    Child::New(add(all, below, depth + 1, batch, parts));
            }
            batch.branch(&children)
        }
    };
    parts[part].index_in_batch = index;
    parts[part].end = parts.len();
    index
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::update;

    proptest! {
        /// Keys with few different bytes give extensions, and short values give embedded nodes.
        #[test]
        fn a_subtree_equals_the_trie_of_its_leaves(
            values in proptest::collection::btree_map((0..2_u8, 0..3_u8, any::<u8>()), 0..90_usize, 1..40),
            depth in 0..4_usize,
            is_needed: bool,
        ) {
            let entries = Vec::from_iter(values.into_iter().map(|((first, middle, last), length)| {
                let mut key = B256::ZERO;
                key[1] = first;
                key[9] = middle << 4;
                key[31] = last;
                (key, Box::from(vec![last; 1 + length.saturating_sub(30)]))
            }));
            let mut leaves = Leaves::default();
            for (key, value) in &entries {
                leaves.push(*key, |out| out.extend_from_slice(value));
            }
            let expected = update::build(entries, depth).hash(0);
            let mut subtree = Subtree::new(leaves, depth).unwrap();
            Subtree::hash_all([&mut subtree]);
            prop_assert_eq!(subtree.hash(), expected);
            let mut rebuilt = Link::from(subtree.into_node(&|_| is_needed));
            forget_encodings(&mut rebuilt);
            prop_assert_eq!(rebuilt.hash(0), expected);
        }
    }

    fn forget_encodings(link: &mut Link) {
        let Link::Node(loaded) = link else { return };
        loaded.mark_changed();
        match std::sync::Arc::make_mut(&mut loaded.node) {
            Node::Leaf { .. } => {}
            Node::Extension { child, .. } => forget_encodings(child),
            Node::Branch(children) => children.links_mut().iter_mut().for_each(forget_encodings),
        }
    }
}
