//! Building a trie, and applying many changes at once.
//!
//! A branch passes each child all changes below that child. Only after all of them are applied does
//! the branch check whether it has to merge with its last child. This has three advantages: no
//! sibling is loaded without need, each node is visited once, and threads can work on the children
//! independently.
//!
//! In this module `path` is a node's own part of the key, and `place` is the path from the root to
//! the node.
//!
//! The recursion depth is at most 64, because every node consumes at least one nibble of the key.

use std::{mem, sync::Arc};

use alloy_primitives::B256;
use alloy_trie::Nibbles;
use rayon::prelude::*;

use crate::{
    TrieError,
    children::Children,
    node::{Link, LoadedNode, Node},
    walk::{MIN_PARALLEL_KEYS, Walk, nibble},
};

/// A change of one key.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) key: Nibbles,
    /// The new value; `None` removes the key.
    pub(crate) value: Option<Box<[u8]>>,
}

/// A key with its value.
type Item = (Nibbles, Box<[u8]>);

/// Builds the subtree of keys that share their first `depth` nibbles. If a key occurs more than
/// once, its last value is used.
pub(crate) fn build(mut entries: Vec<(B256, Box<[u8]>)>, depth: usize) -> Link {
    entries.sort_by_key(|(key, _)| *key);
    let mut items: Vec<Item> = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        let key = Nibbles::unpack(key);
        match items.last_mut() {
            Some((last, latest)) if *last == key => *latest = value,
            _ => items.push((key, value)),
        }
    }
    build_below(&mut items, depth)
}

/// Builds a subtree from sorted, distinct keys that share their first `depth` nibbles.
fn build_below(items: &mut [Item], depth: usize) -> Link {
    let (first, last) = match items {
        [] => return Link::Empty,
        [(key, value)] => {
            return Node::Leaf { path: key.slice(depth..), value: mem::take(value) }.into();
        }
        [(first, _), .., (last, _)] => (*first, *last),
    };
    let fork = first.common_prefix_length(&last);
    let is_same = |(a, _): &Item, (b, _): &Item| nibble(a, fork) == nibble(b, fork);
    let mut children = Children::with_capacity(items.chunk_by(is_same).count());
    for group in items.chunk_by_mut(is_same) {
        children.push(nibble(&group[0].0, fork), build_below(group, fork + 1));
    }
    Node::branch_below(first.slice(depth..fork), children).into()
}

/// Builds the subtree that results from changes to an empty subtree.
fn build_changes(changes: &mut [Change], depth: usize) -> Link {
    let set = |change: &mut Change| change.value.take().map(|value| (change.key, value));
    let mut items: Vec<Item> = changes.iter_mut().filter_map(set).collect();
    build_below(&mut items, depth)
}

/// The effect of a batch of changes on a subtree.
#[derive(Debug, Default)]
pub(crate) struct Effect {
    pub(crate) changed: bool,
    /// Places of stored nodes that left the trie. A new node may have the same place.
    pub(crate) stale: Vec<Nibbles>,
}

impl Walk<'_> {
    /// Applies changes to the subtree `link`, which is `depth` nibbles below the root.
    ///
    /// The changes are sorted, and their keys are distinct and share their first `depth` nibbles.
    /// The function takes the values out of `changes`. After an error, `link` must not be used any
    /// more.
    ///
    /// If a branch has only one child left, the two merge. The child must be loaded for that, so a
    /// removal can need a node that is not on the path to any changed key.
    ///
    /// # Errors
    /// As [`get`](Self::get). The smallest key with an error determines the result.
    pub(crate) fn update(
        &self,
        link: &mut Link,
        changes: &mut [Change],
        depth: usize,
    ) -> Result<Effect, TrieError> {
        let mut effect = Effect::default();
        let Some(first) = changes.first() else { return Ok(effect) };
        let place = first.key.slice(..depth);
        let needed = |path: &Nibbles| changes.iter().any(|change| change.key.starts_with(path));
        let Some(loaded) = self.load(link, &place, &needed)? else {
            *link = build_changes(changes, depth);
            effect.changed = !link.is_empty();
            return Ok(effect);
        };
        let stored = loaded.stored;
        let fork = match &*loaded.node {
            Node::Extension { path, .. } => split_point(path, changes, depth),
            _ => None,
        };
        if let Some(fork) = fork {
            split_extension(Arc::make_mut(&mut loaded.node), fork);
        }
        match &*loaded.node {
            Node::Leaf { .. } => effect.changed = update_leaf(link, changes, &place),
            Node::Extension { path, .. } => {
                let below = depth + path.len();
                let path = *path;
                let start = changes.partition_point(|c| c.key.slice(depth..below) < path);
                let changes = &mut changes[start..];
                let end = changes.partition_point(|c| c.key.slice(depth..below) == path);
                self.update_extension(link, &mut changes[..end], &place, &mut effect)?;
            }
            Node::Branch(_) => self.update_branch(link, changes, &place, &mut effect)?,
        }
        if effect.changed {
            match link {
                Link::Node(loaded) => {
                    loaded.mark_changed();
                    loaded.stored = stored;
                }
                _ if stored => effect.stale.push(place),
                _ => {}
            }
        }
        Ok(effect)
    }

    /// Applies changes to keys below the extension at `place`.
    fn update_extension(
        &self,
        link: &mut Link,
        changes: &mut [Change],
        place: &Nibbles,
        effect: &mut Effect,
    ) -> Result<(), TrieError> {
        let Link::Node(loaded) = link else { return Ok(()) };
        if changes.is_empty() {
            return Ok(());
        }
        let Node::Extension { path, child } = Arc::make_mut(&mut loaded.node) else {
            return Ok(());
        };
        *effect = self.update(child, changes, place.len() + path.len())?;
        if effect.changed {
            let (path, child) = (*path, mem::take(&mut **child));
            *link = self.prepend(path, child, &place.join(&path), effect)?;
        }
        Ok(())
    }

    /// Applies changes to keys below the branch at `place`.
    fn update_branch(
        &self,
        link: &mut Link,
        changes: &mut [Change],
        place: &Nibbles,
        effect: &mut Effect,
    ) -> Result<(), TrieError> {
        let Link::Node(loaded) = link else { return Ok(()) };
        let Node::Branch(children) = Arc::make_mut(&mut loaded.node) else { return Ok(()) };
        let depth = place.len();
        let sets = changes.iter().filter(|change| change.value.is_some());
        children.insert_empty(sets.fold(0, |mask, change| mask | 1 << nibble(&change.key, depth)));
        let parallel = self.parallel && changes.len() >= MIN_PARALLEL_KEYS;
        let work = pair_up(children, changes, depth);
        let update = |(link, changes)| self.update(link, changes, depth + 1);
        if parallel {
            let work: Vec<_> = work.collect();
            let results: Vec<_> = work.into_par_iter().map(update).collect();
            results.into_iter().try_for_each(|result| result.map(|below| effect.add(below)))?;
        } else {
            for pair in work {
                effect.add(update(pair)?);
            }
        }
        children.remove_empty();
        if children.len() == 0 {
            *link = Link::Empty;
        } else if let Some((index, child)) = children.take_only_child() {
            let path = Nibbles::from_nibbles([index]);
            *link = self.prepend(path, child, &place.join(&path), effect)?;
        }
        Ok(())
    }

    /// Adds `path` above the subtree `child` at `place`. A leaf or extension gets a longer path, a
    /// branch gets an extension above it.
    fn prepend(
        &self,
        path: Nibbles,
        mut child: Link,
        place: &Nibbles,
        effect: &mut Effect,
    ) -> Result<Link, TrieError> {
        let Some(loaded) = self.load(&mut child, place, &|_| false)? else {
            return Ok(Link::Empty);
        };
        let merged = match &*loaded.node {
            Node::Leaf { path: below, value } => {
                Node::Leaf { path: path.join(below), value: value.clone() }
            }
            Node::Extension { path: below, child } => {
                Node::Extension { path: path.join(below), child: child.clone() }
            }
            Node::Branch(_) => return Ok(Node::extension(path, child).into()),
        };
        if loaded.stored {
            effect.stale.push(*place);
        }
        Ok(merged.into())
    }
}

impl Effect {
    fn add(&mut self, mut below: Self) {
        self.changed |= below.changed;
        self.stale.append(&mut below.stale);
    }
}

/// Pairs each child with the changes below it. The remaining changes remove keys that do not exist.
fn pair_up<'c>(
    children: &'c mut Children,
    mut changes: &'c mut [Change],
    depth: usize,
) -> impl Iterator<Item = (&'c mut Link, &'c mut [Change])> {
    children.iter_mut().filter_map(move |(at, link)| {
        let start = changes.partition_point(|change| nibble(&change.key, depth) < at);
        let (_, rest) = mem::take(&mut changes).split_at_mut(start);
        let end = rest.partition_point(|change| nibble(&change.key, depth) == at);
        let (group, rest) = rest.split_at_mut(end);
        changes = rest;
        (!group.is_empty()).then_some((link, group))
    })
}

/// Applies changes to the leaf at `place`. Returns whether anything changed.
fn update_leaf(link: &mut Link, changes: &mut [Change], place: &Nibbles) -> bool {
    let Link::Node(LoadedNode { node, .. }) = &*link else { return false };
    let Node::Leaf { path, value } = &**node else { return false };
    let key = place.join(path);
    let own_change = changes.binary_search_by(|change| change.key.cmp(&key));
    let differs = own_change.is_ok_and(|index| changes[index].value.as_ref() != Some(value));
    let adds = |change: &Change| change.value.is_some() && change.key != key;
    if !differs && !changes.iter().any(adds) {
        return false;
    }
    let kept = own_change.is_err().then(|| (key, value.clone()));
    let set = |change: &mut Change| change.value.take().map(|value| (change.key, value));
    let mut items: Vec<Item> = changes.iter_mut().filter_map(set).collect();
    if let Some(kept) = kept {
        let index = items.partition_point(|(key, _)| *key < kept.0);
        items.insert(index, kept);
    }
    *link = build_below(&mut items, place.len());
    true
}

/// The number of nibbles after which an extension at `depth` must be split, because a new key
/// leaves its `path` there. `None` if all new keys follow the whole path.
fn split_point(path: &Nibbles, changes: &[Change], depth: usize) -> Option<usize> {
    let sets = changes.iter().filter(|change| change.value.is_some());
    let shared = sets.map(|change| change.key.slice(depth..).common_prefix_length(path));
    shared.min().filter(|fork| *fork < path.len())
}

/// Splits the extension `node` with a branch after the first `fork` nibbles of its path. The branch
/// has only one child until the caller adds a key.
fn split_extension(node: &mut Node, fork: usize) {
    let Node::Extension { path, child } = node else { return };
    let (path, child) = (*path, mem::take(&mut **child));
    let rest = path.slice(fork + 1..);
    let old = if rest.is_empty() { child } else { Node::extension(rest, child).into() };
    let mut children = Children::default();
    children.push(nibble(&path, fork), old);
    *node = Node::branch_below(path.slice(..fork), children);
}

#[cfg(test)]
mod tests;
