//! Applying changes to a state, and prefetching the nodes that they need.

use std::mem;

use alloy_primitives::{Address, B256, U256};
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles};
use rayon::prelude::*;
use warpline_primitives::StateDiff;

use super::{
    StateTrie, Storage,
    keys::{HashedChange, HashedKeys},
};
use crate::{
    ReadMode, Readers, TrieError,
    hash::encode_all,
    leaf::account_leaf,
    load::load,
    node::Link,
    source::Source,
    update::{Change, Effect},
    walk::{MIN_PARALLEL_KEYS, each},
};

/// The result of changes to a storage trie, before it replaces the old trie.
struct ChangedStorage {
    /// The index of the account's change.
    at: usize,
    slots: Vec<Change>,
    root: Link,
    effect: Effect,
    /// Whether the old storage was cleared first.
    wiped: bool,
    /// Whether the old trie had nodes.
    existed: bool,
    /// Number of changed keys.
    weight: usize,
}

impl StateTrie {
    /// Applies the changes of a block.
    ///
    /// An empty account that the diff lists is written, not removed.
    ///
    /// # Errors
    /// The trie is unchanged after an error.
    /// - [`TrieError::MissingNode`] if the witness or database lacks a node on the path to a
    ///   changed key. Removals can need one more node: if a branch has only one child left after
    ///   all changes, the two merge, and the child must be known.
    /// - [`TrieError::Source`] if the database cannot read a node.
    /// - Another [`TrieError`] if the nodes are damaged or malformed.
    pub fn apply(&mut self, diff: &StateDiff) -> Result<(), TrieError> {
        self.apply_hashed(HashedChange::of(diff, !self.sequential))
    }

    /// The trie after the changes of a block.
    ///
    /// This is faster than [`apply`](Self::apply), which copies each changed node to keep the trie after an error.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    pub fn applied(self, diff: &StateDiff) -> Result<Self, TrieError> {
        self.applied_with(diff, &ReadMode::Cores)
    }

    /// As [`applied`](Self::applied). `readers` load the paths to the changed keys.
    #[doc(hidden)]
    pub fn applied_with(
        mut self,
        diff: &StateDiff,
        readers: &dyn Readers,
    ) -> Result<Self, TrieError> {
        self.change(HashedChange::of(diff, !self.sequential), mem::take, readers)?;
        Ok(self)
    }

    /// Applies changes that are sorted by key.
    pub(crate) fn apply_hashed(&mut self, changes: Vec<HashedChange>) -> Result<(), TrieError> {
        self.change(changes, |root| root.clone(), &ReadMode::Cores)
    }

    /// Applies changes that are sorted by key. `get` clones or takes the root of each trie that changes.
    pub(super) fn change(
        &mut self,
        mut changes: Vec<HashedChange>,
        get: fn(&mut Link) -> Link,
        readers: &dyn Readers,
    ) -> Result<(), TrieError> {
        let (count, parallel) = (changes.len(), !self.sequential);
        let has_database = matches!(self.source, Source::Database(_));
        if has_database {
            self.fetch_accounts(
                &each(count, parallel, |at| Nibbles::unpack(changes[at].key)),
                readers,
            )?;
        }
        let mut roots = each(count, parallel, |at| {
            Ok::<_, Box<TrieError>>(self.leaf(changes[at].key)?.unwrap_or_default().storage_root)
        })
        .into_iter()
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| *error)?;
        let storages = changes.iter_mut().enumerate();
        let storages =
            storages.filter_map(|(at, change)| self.storage_before((at, change), roots[at], get));
        let mut storages: Vec<_> = storages.collect();
        if has_database {
            let keys: Vec<Vec<_>> =
                storages.iter().map(|it| it.slots.iter().map(|slot| slot.key).collect()).collect();
            let tries =
                storages.iter_mut().zip(&keys).map(|(ChangedStorage { at, root, .. }, keys)| {
                    (self.storage_walk(changes[*at].address, changes[*at].key), root, &keys[..])
                });
            load(tries.collect(), readers)?;
        }
        self.change_storages(&changes, &mut storages)?;
        storages.iter().for_each(|storage| roots[storage.at] = storage.root.root_hash());
        let mut leaves = each(count, parallel, |at| {
            let value =
                changes[at].account.as_ref().map(|account| account_leaf(account, roots[at]));
            Change { key: Nibbles::unpack(changes[at].key), value }
        });
        let mut accounts = get(&mut self.accounts);
        let effect = self.accounts_walk().update(&mut accounts, &mut leaves, 0)?;
        self.accounts = accounts;
        self.unhashed += leaves.len();
        self.uncommitted.weight += leaves.len();
        self.uncommitted.stale.extend(effect.stale);
        for storage in storages {
            self.put_storage(changes[storage.at].key, storage);
        }
        Ok(())
    }

    /// Loads the nodes on the paths to accounts and slots, and keeps them in memory.
    ///
    /// A later [`apply`](Self::apply) to the same keys then need not wait for the database. Call
    /// this while the block is still executing, as soon as the keys are known. After an error, the
    /// nodes that were already loaded stay in memory.
    ///
    /// # Errors
    /// As [`account`](Self::account).
    pub fn prefetch<S>(
        &mut self,
        keys: impl IntoIterator<Item = (Address, S)>,
    ) -> Result<(), TrieError>
    where
        S: IntoIterator<Item = U256>,
    {
        let keys = keys.into_iter().map(|(address, slots)| (address, slots.into_iter().collect()));
        self.prefetch_with(keys.collect(), &ReadMode::Cores)
    }

    /// As [`prefetch`](Self::prefetch), until `readers` stop.
    #[doc(hidden)]
    pub fn prefetch_with(
        &mut self,
        keys: Vec<(Address, Vec<U256>)>,
        readers: &dyn Readers,
    ) -> Result<(), TrieError> {
        self.prefetch_hashed(HashedKeys::of(keys), readers)
    }

    pub(crate) fn prefetch_hashed(
        &mut self,
        mut wanted: Vec<HashedKeys>,
        readers: &dyn Readers,
    ) -> Result<(), TrieError> {
        wanted.sort_by_key(|wanted| wanted.key);
        wanted.dedup_by(|next, first| {
            let same = next.key == first.key;
            if same {
                first.slots.append(&mut next.slots);
            }
            same
        });
        let keys: Vec<_> = wanted.iter().map(|wanted| Nibbles::unpack(wanted.key)).collect();
        self.fetch_accounts(&keys, readers)?;
        if readers.mode() == ReadMode::Stop {
            return Ok(());
        }
        wanted.retain(|wanted| !wanted.slots.is_empty());
        let roots = wanted.iter_mut().map(|wanted| {
            wanted.slots.sort_unstable();
            wanted.slots.dedup();
            Ok(self.leaf(wanted.key)?.unwrap_or_default().storage_root)
        });
        let roots: Vec<_> = roots.collect::<Result<_, TrieError>>()?;
        let storages = wanted.iter().zip(roots).map(|(wanted, root)| {
            let held = self.storages.remove(&wanted.key);
            held.unwrap_or_else(|| Storage { root: Link::root(root), ..Storage::default() })
        });
        let mut storages: Vec<_> = storages.collect();
        let tries = wanted.iter().zip(&mut storages).map(|(wanted, storage)| {
            (self.storage_walk(wanted.address, wanted.key), &mut storage.root, &wanted.slots[..])
        });
        let result = load(tries.collect(), readers);
        for (HashedKeys { key, .. }, mut storage) in wanted.into_iter().zip(storages) {
            if !storage.root.is_empty() || storage.uncommitted.changed {
                storage.used = self.generation;
                self.storages.insert(key, storage);
            }
        }
        result
    }

    /// Loads the nodes on the paths to accounts. `keys` are sorted.
    fn fetch_accounts(&mut self, keys: &[Nibbles], readers: &dyn Readers) -> Result<(), TrieError> {
        let mut accounts = mem::take(&mut self.accounts);
        let result = load(vec![(self.accounts_walk(), &mut accounts, keys)], readers);
        self.accounts = accounts;
        result
    }

    /// The storage trie to which `change` applies, or `None` if the storage does not change. `root` is the
    /// account's storage root.
    fn storage_before(
        &mut self,
        (at, change): (usize, &mut HashedChange),
        root: B256,
        get: fn(&mut Link) -> Link,
    ) -> Option<ChangedStorage> {
        let wiped = change.wiped || change.account.is_none();
        if !wiped && change.slots.is_empty() {
            return None;
        }
        let (existed, weight) = (root != EMPTY_ROOT_HASH, change.slots.len());
        let root = match self.storages.get_mut(&change.key) {
            _ if wiped => Link::Empty,
            Some(storage) => get(&mut storage.root),
            None => Link::root(root),
        };
        let slots = change.account.map_or_else(Vec::new, |_| mem::take(&mut change.slots));
        Some(ChangedStorage { at, slots, root, effect: Effect::default(), wiped, existed, weight })
    }

    /// Changes the slots of all storage tries, and then hashes these tries together.
    fn change_storages(
        &self,
        changes: &[HashedChange],
        storages: &mut [ChangedStorage],
    ) -> Result<(), TrieError> {
        let weight: usize = storages.iter().map(|storage| storage.weight).sum();
        let update = |storage: &mut ChangedStorage| {
            let walk = self.storage_walk(changes[storage.at].address, changes[storage.at].key);
            storage.effect =
                walk.update(&mut storage.root, &mut mem::take(&mut storage.slots), 0)?;
            Ok::<(), TrieError>(())
        };
        if self.weight(weight) < MIN_PARALLEL_KEYS {
            storages.iter_mut().try_for_each(update)?;
        } else {
            // Finish all storages before looking for errors, so that the reported error does not depend
            // on the order in which threads finish.
            let results: Vec<_> = storages.par_iter_mut().map(update).collect();
            results.into_iter().collect::<Result<(), _>>()?;
        }
        let roots = storages.iter_mut().map(|it| (&mut it.root, self.weight(it.weight)));
        encode_all(roots.collect());
        Ok(())
    }

    fn put_storage(&mut self, key: B256, new: ChangedStorage) {
        let storage = self.storages.entry(key).or_default();
        if !storage.uncommitted.changed && (new.effect.changed || new.wiped && new.existed) {
            (storage.uncommitted.changed, storage.uncommitted.existed) = (true, new.existed);
            self.changed.push(key);
        }
        if new.wiped {
            storage.uncommitted.wiped = storage.uncommitted.existed;
            storage.uncommitted.stale.clear();
        }
        storage.uncommitted.stale.extend(new.effect.stale);
        storage.uncommitted.weight += new.weight;
        storage.root = new.root;
        storage.used = self.generation;
        if storage.root.is_empty() && !storage.uncommitted.changed {
            self.storages.remove(&key);
        }
    }
}
