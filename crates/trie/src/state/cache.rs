//! Limiting the number of nodes that a trie keeps in memory.
//!
//! Nodes near the root are on the paths to many keys. So the limit is applied by level: nodes above
//! a certain level stay in memory, and nodes below it are replaced by their hashes, if the database has
//! them. Unused storage tries are unloaded first.

use std::sync::Arc;

use super::StateTrie;
use crate::{
    NodeSource,
    node::{Link, Node},
    source::Source,
    walk::KEY_NIBBLES,
};

/// The level of storage roots; the state root has level 0. In a state with a million accounts, the
/// leaves of the account trie are at about this level.
const STORAGE_LEVEL: usize = 5;

/// Number of nodes at each level.
type Levels = [usize; STORAGE_LEVEL + KEY_NIBBLES + 1];

impl StateTrie {
    /// Number of nodes in memory, including changed ones.
    pub fn cached_nodes(&self) -> usize {
        self.levels().iter().sum()
    }

    /// Unloads nodes until at most `limit` are in memory.
    ///
    /// The trie first unloads storage tries without a change or prefetch since the last call, then
    /// the nodes furthest from the roots. Nodes that the database lacks always stay, so more than
    /// `limit` nodes can remain. Nothing happens if the trie has no database from which it could
    /// load the nodes again.
    ///
    /// The database must contain the state after commit `written`, counted as by
    /// [`commits`](Self::commits). The call visits every node in memory.
    pub fn shrink(&mut self, limit: usize, written: u32) {
        self.shrink_levels(&self.levels(), limit, written);
    }

    /// If more than `limit` nodes are in memory, replaces the [source](Self::set_source) and
    /// [shrinks](Self::shrink) to half of them. `source` returns the database, and the last commit that it contains.
    pub fn halve_above(
        &mut self,
        limit: usize,
        source: impl FnOnce() -> (Arc<dyn NodeSource>, u32),
    ) {
        let levels = self.levels();
        if levels.iter().sum::<usize>() > limit {
            let (source, written) = source();
            self.set_source(source);
            self.shrink_levels(&levels, limit / 2, written);
        }
    }

    fn shrink_levels(&mut self, levels: &Levels, limit: usize, written: u32) {
        let now = self.generation;
        self.generation += 1;
        if !matches!(self.source, Source::Database(_)) || levels.iter().sum::<usize>() <= limit {
            return;
        }
        self.storages.retain(|_, storage| {
            storage.used >= now
                || storage.uncommitted.changed
                || !is_written(&storage.root, written)
        });
        let mut held = 0;
        let fits = levels.iter().take_while(|nodes| {
            held += **nodes;
            held <= limit
        });
        let kept_levels = fits.count();
        unload(&mut self.accounts, 0, (kept_levels, written));
        self.storages.retain(|_, storage| {
            unload(&mut storage.root, STORAGE_LEVEL, (kept_levels, written));
            storage.uncommitted.changed || !matches!(storage.root, Link::Hash(_))
        });
    }

    fn levels(&self) -> Levels {
        let mut levels = [0; _];
        count(&self.accounts, 0, &mut levels);
        self.storages.values().for_each(|storage| count(&storage.root, STORAGE_LEVEL, &mut levels));
        levels
    }
}

fn count(link: &Link, level: usize, levels: &mut Levels) {
    let Link::Node(loaded) = link else { return };
    // Embedded nodes are unloaded with their parent, so they do not count.
    levels[level] += usize::from(loaded.changed || loaded.has_hash());
    match &*loaded.node {
        Node::Leaf { .. } => {}
        Node::Extension { path, child } => count(child, level + path.len(), levels),
        Node::Branch(children) => {
            children.iter().for_each(|(_, child)| count(child, level + 1, levels));
        }
    }
}

/// Whether the database has the whole subtree since commit `written`.
fn is_written(link: &Link, written: u32) -> bool {
    // A commit that lists a node lists all nodes above it, too.
    !matches!(link, Link::Node(loaded) if loaded.changed || loaded.commit > written)
}

/// Replaces nodes at level `kept_levels` or deeper by their hashes, if the database has them since
/// commit `written`. `link` is at `level`.
fn unload(link: &mut Link, level: usize, (kept_levels, written): (usize, u32)) {
    let is_written = is_written(link, written);
    let Link::Node(loaded) = link else { return };
    if let (true, true, Some(hash)) = (level >= kept_levels, is_written, loaded.hash()) {
        *link = Link::Hash(hash);
        return;
    }
    if loaded.node.is_leaf() {
        return;
    }
    match Arc::make_mut(&mut loaded.node) {
        Node::Leaf { .. } => {}
        Node::Extension { path, child } => {
            unload(child, level + path.len(), (kept_levels, written))
        }
        Node::Branch(children) => {
            children
                .iter_mut()
                .for_each(|(_, child)| unload(child, level + 1, (kept_levels, written)));
        }
    }
}
