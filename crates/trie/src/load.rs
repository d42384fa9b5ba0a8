//! Loads the nodes on the paths to many keys.
//!
//! [`load`] follows all paths level by level. The reads of a level can run at once, and SIMD lanes hash their nodes.

use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
};

use alloy_trie::Nibbles;
use rayon::prelude::*;

use crate::{
    TrieError, TrieKey,
    node::{Link, LoadedNode, Node},
    source::Unchecked,
    walk::{KEY_NIBBLES, Walk, each, nibble},
};

/// About as many reads of memory as a core can wait for at once.
const KEYS_IN_TURN: usize = 16;
/// The most paths with which a job starts. Their nodes fill the lanes, and stay in the processor's cache.
const JOB_PATHS: usize = 24;
/// Fewer paths are not worth waking another core.
const MIN_PARALLEL_PATHS: usize = if cfg!(test) { 2 } else { 16 };

/// Decides which threads read the nodes of a trie.
#[doc(hidden)]
pub trait Readers: Sync {
    /// Each thread asks this before each read.
    fn mode(&self) -> ReadMode;

    /// Calls `work` with each index below `count`, on the threads of [`ReadMode::Pool`].
    fn for_each(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        (0..count).for_each(work);
    }
}

/// The choice of some [`Readers`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadMode {
    /// The trie's own [threads](crate::StateTrie#threads) read.
    Cores,
    /// Reads are slow, so this number of other threads wait for them.
    Pool(usize),
    /// The load ends early.
    Stop,
}

impl Readers for ReadMode {
    fn mode(&self) -> ReadMode {
        *self
    }
}

/// A subtree, and the sorted keys whose paths lead into it.
struct Paths<'a> {
    walk: Walk<'a>,
    link: &'a mut Link,
    keys: &'a [Nibbles],
    depth: usize,
}

/// The subtrees whose top nodes are not loaded, and the failures with their first keys.
#[derive(Default)]
struct Frontier<'a> {
    open: Vec<Paths<'a>>,
    failures: Vec<((TrieKey, Nibbles), TrieError)>,
}

/// Loads the missing nodes on the paths to the sorted keys of each trie. They stay in memory, also if another node fails.
///
/// # Errors
/// As [`Walk::get`]. The smallest key with an error determines the result.
pub(crate) fn load(
    tries: Vec<(Walk<'_>, &mut Link, &[Nibbles])>,
    readers: &dyn Readers,
) -> Result<(), TrieError> {
    let parallel = tries.iter().all(|(walk, ..)| walk.parallel);
    // A descent copies the nodes that a trie shares with its clones, so it skips the paths that are loaded.
    let needed = Vec::from_iter(tries.iter().map(|(_, root, keys)| {
        let parts = Vec::from_iter(keys.chunks(KEYS_IN_TURN));
        each(parts.len(), parallel, |at| unloaded(root, parts[at])).concat()
    }));
    let mut frontier = Frontier::default();
    for ((walk, link, _), keys) in tries.into_iter().zip(&needed) {
        frontier.descend(Paths { walk, link, keys, depth: 0 });
    }
    while !frontier.open.is_empty() {
        let (mode, count) = (readers.mode(), frontier.open.len());
        let threads = match mode {
            ReadMode::Cores if parallel && count >= MIN_PARALLEL_PATHS => {
                rayon::current_num_threads()
            }
            ReadMode::Cores => 1,
            ReadMode::Pool(threads) => threads.max(1),
            ReadMode::Stop => break,
        };
        let (size, mut open) =
            ((count / (2 * threads - 1)).clamp(1, JOB_PATHS), frontier.open.drain(..));
        let job = |_| {
            Mutex::new(Frontier { open: open.by_ref().take(size).collect(), failures: Vec::new() })
        };
        let jobs = Vec::from_iter((0..count.div_ceil(size)).map(job));
        drop(open);
        let work = |at: usize| {
            let mut job = jobs[at].lock().unwrap_or_else(PoisonError::into_inner);
            // A job whose paths fan out returns them, so that all threads get a share.
            while (1..=2 * size).contains(&job.open.len()) && readers.mode() == mode {
                job.load_level(|| readers.mode() == mode);
            }
        };
        match mode {
            ReadMode::Pool(_) => readers.for_each(jobs.len(), &work),
            _ if threads > 1 => (0..jobs.len()).into_par_iter().with_max_len(1).for_each(work),
            _ => (0..jobs.len()).for_each(work),
        }
        for job in jobs {
            let Frontier { open, failures } =
                job.into_inner().unwrap_or_else(PoisonError::into_inner);
            frontier.open.extend(open);
            frontier.failures.extend(failures);
        }
    }
    frontier
        .failures
        .into_iter()
        .min_by_key(|(key, _)| *key)
        .map_or(Ok(()), |(_, error)| Err(error))
}

impl<'a> Frontier<'a> {
    /// Loads the top node of each subtree, as long as the job `goes_on`.
    fn load_level(&mut self, goes_on: impl Fn() -> bool) {
        let (mut read, mut nodes) = (Vec::new(), Vec::new());
        for paths in mem::take(&mut self.open) {
            let Paths { walk, keys, depth, .. } = paths;
            if !goes_on() {
                self.open.push(paths);
                continue;
            }
            let Link::Hash(hash) = *paths.link else { continue };
            match walk.source.read((walk.trie, walk.key), keys[0].slice(..depth), hash) {
                Ok(node) => {
                    nodes.push(node);
                    read.push((paths, hash));
                }
                Err(error) => self.failures.push(((walk.key, keys[0]), error)),
            }
        }
        let hashes = Unchecked::hashes(&mut nodes);
        for (((paths, hash), node), found) in read.into_iter().zip(nodes).zip(hashes) {
            let Paths { walk, keys, depth, .. } = paths;
            let needed = |path: &Nibbles| keys.iter().any(|key| key.starts_with(path));
            match node.checked((walk.trie, keys[0].slice(..depth)), (hash, found), &needed) {
                Ok(node) => {
                    *paths.link = Link::Node(LoadedNode::new(node, &hash));
                    self.descend(paths);
                }
                Err(error) => self.failures.push(((walk.key, keys[0]), error)),
            }
        }
    }

    /// Follows `paths` through the loaded nodes.
    fn descend(&mut self, paths: Paths<'a>) {
        let Paths { walk, keys, depth, .. } = paths;
        let Some(first) = keys.first() else { return };
        if matches!(paths.link, Link::Hash(_)) {
            return self.open.push(paths);
        }
        let Link::Node(LoadedNode { node, .. }) = paths.link else { return };
        if let Err(error) = walk.check_depth(node, first, depth) {
            return self.failures.push(((walk.key, *first), error));
        }
        if node.is_leaf() {
            return;
        }
        match Arc::make_mut(node) {
            Node::Leaf { .. } => {}
            Node::Extension { path, child } => {
                let below = depth + path.len();
                let keys = &keys[keys.partition_point(|key| key.slice(depth..below) < *path)..];
                let keys = &keys[..keys.partition_point(|key| key.slice(depth..below) == *path)];
                self.descend(Paths { walk, link: child, keys, depth: below });
            }
            Node::Branch(children) => {
                let mut links = children.iter_mut().peekable();
                for keys in keys.chunk_by(|a, b| nibble(a, depth) == nibble(b, depth)) {
                    let wanted = nibble(&keys[0], depth);
                    while links.next_if(|(at, _)| *at < wanted).is_some() {}
                    if let Some((_, link)) = links.next_if(|(at, _)| *at == wanted) {
                        self.descend(Paths { walk, link, keys, depth: depth + 1 });
                    }
                }
            }
        }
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
