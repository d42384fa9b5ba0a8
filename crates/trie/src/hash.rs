//! Computes the missing encodings of changed nodes, for many tries at once.

use std::sync::Arc;

use alloy_primitives::B256;
use rayon::prelude::*;

use crate::{
    batch::{Batch, Child, Encoding, USUAL_NODES},
    node::{Link, LoadedNode, MIN_PARALLEL_HASHES, Node},
};

/// A subtree, and the approximate number of its changed keys.
pub(crate) type Weighted<'a> = (&'a mut Link, usize);

impl Link {
    /// The root hash of this subtree as a trie of its own. Computes missing encodings first. `weight` is the
    /// approximate number of changed keys; with 0, all work stays on this thread.
    pub(crate) fn hash(&mut self, weight: usize) -> B256 {
        if !self.is_encoded() {
            encode_all(vec![(self, weight)]);
        }
        self.root_hash()
    }
}

/// Computes the missing encodings of all `subtrees`. If their weight is large, the threads of the current rayon
/// pool share the work.
pub(crate) fn encode_all(mut subtrees: Vec<Weighted<'_>>) {
    let total: usize = subtrees.iter().map(|(_, weight)| weight).sum();
    if total >= MIN_PARALLEL_HASHES && rayon::current_num_threads() > 1 {
        // Several groups for each thread even out wrong weights. Larger groups fill the lanes better.
        let share = (total / (4 * rayon::current_num_threads())).max(MIN_PARALLEL_HASHES / 2);
        let mut groups = Groups { share, last_weight: share, groups: Vec::new() };
        subtrees.iter_mut().for_each(|(link, weight)| groups.add(link, *weight));
        groups.groups.into_par_iter().with_max_len(1).for_each(encode_together);
    }
    encode_together(subtrees.into_iter().map(|(link, _)| link));
}

/// Computes the missing encodings of `links` in one batch.
pub(crate) fn encode_together<'a>(links: impl IntoIterator<Item = &'a mut Link>) {
    let mut links = links.into_iter().filter(|link| !link.is_encoded()).peekable();
    if links.peek().is_none() {
        return;
    }
    let (mut batch, mut missing) = (Batch::with_room(), Vec::with_capacity(USUAL_NODES));
    for link in links {
        add(link, &mut batch, &mut missing);
    }
    let encoding_of = batch.finish();
    for (index, encoding) in missing {
        *encoding = Some(encoding_of(index));
    }
}

/// Adds the nodes of a subtree that lack an encoding to `batch`, and lists them with their indices in `missing`.
fn add<'a>(
    link: &'a mut Link,
    batch: &mut Batch,
    missing: &mut Vec<(usize, &'a mut Option<Encoding>)>,
) -> Child<'a> {
    if link.is_encoded() {
        return link.as_child();
    }
    let Link::Node(LoadedNode { node, encoding, .. }) = link else { return Child::Empty };
    let index = match Arc::make_mut(node) {
        Node::Leaf { path, value } => batch.leaf(path, value),
        Node::Extension { path, child } => {
            let child = add(child, batch, missing);
            batch.extension(path, child)
        }
        Node::Branch(links) => {
            let mut children = [Child::Empty; 16];
            for (nibble, link) in links.iter_mut() {
                children[usize::from(nibble)] =
                    if link.is_encoded() { link.as_child() } else { add(link, batch, missing) };
            }
            batch.branch(&children)
        }
    };
    missing.push((index, encoding));
    Child::New(index)
}

/// Subtrees in groups of about the same weight.
struct Groups<'a> {
    share: usize,
    last_weight: usize,
    groups: Vec<Vec<&'a mut Link>>,
}

impl<'a> Groups<'a> {
    /// Adds a subtree, or its children if it is too heavy for one group.
    fn add(&mut self, link: &'a mut Link, weight: usize) {
        if link.is_encoded() {
            return;
        }
        if weight > self.share {
            let children: Vec<_> = link.unencoded_children().collect();
            let weight = weight / children.len().max(1);
            return children.into_iter().for_each(|child| self.add(child, weight));
        }
        match self.groups.last_mut() {
            Some(group) if self.last_weight < self.share => {
                group.push(link);
                self.last_weight += weight;
            }
            _ => {
                self.groups.push(vec![link]);
                self.last_weight = weight;
            }
        }
    }
}
