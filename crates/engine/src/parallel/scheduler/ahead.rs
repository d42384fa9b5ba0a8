//! Reading ahead, for parent states that answer slowly.
//!
//! Workers that have nothing else to do read values that the block is likely to need. This queue
//! contains guesses. Losing an entry costs time only.

use std::collections::VecDeque;

use super::Scheduler;
use crate::{
    block::position::TxIndex,
    parallel::key::Key,
    sync::{
        Mutex,
        atomic::{
            AtomicUsize,
            Ordering::{Acquire, Relaxed, SeqCst},
        },
    },
};

/// The maximum number of keys in the queue. Keys beyond would be read too late anyway.
const MAX_KEYS: usize = 1 << 16;

/// A task that only reads ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ahead {
    /// Read this key.
    Read(Key),
    /// Find out what a transaction is going to read, by executing it with guesses for all values that
    /// are not in the memory.
    Guess(TxIndex),
    /// Execute a transaction that waits for others, only to read what it reads.
    Execute(TxIndex),
}

impl Scheduler {
    /// Offers to read ahead for `tx`, which will be executed later.
    pub(crate) fn defer(&self, tx: TxIndex) {
        let deferred = &self.entries[tx.get()].deferred;
        // Relaxed: only one caller gets `false`, whichever it is.
        if self.permits.is_some() && !deferred.swap(true, Relaxed) {
            self.push_ahead(Ahead::Execute(tx));
        }
    }

    /// Adds a task, if reads are slow.
    pub(crate) fn push_ahead(&self, ahead: Ahead) {
        if self.permits.is_some() {
            self.ahead.push(ahead);
            self.wake();
        }
    }

    /// Adds keys to read, if reads are slow.
    pub(crate) fn push_keys(&self, keys: impl Iterator<Item = Key>) {
        if self.permits.is_some() {
            self.ahead.push_keys(keys);
            self.wake();
        }
    }

    /// Takes the next key to read.
    pub(crate) fn next_key(&self) -> Option<Key> {
        self.ahead.pop_key()
    }

    /// Takes the next task that is still useful.
    pub(crate) fn next_ahead(&self) -> Option<Ahead> {
        let is_useful = |ahead: &Ahead| match ahead {
            Ahead::Read(_) => true,
            Ahead::Guess(tx) => *tx >= self.next_commit(),
            Ahead::Execute(tx) => self.entries[tx.get()].status.is_pending(),
        };
        std::iter::from_fn(|| self.ahead.pop()).find(is_useful)
    }
}

/// The queue of tasks.
#[derive(Debug, Default)]
pub(super) struct Queue {
    lists: Mutex<Lists>,
    /// The number of tasks, readable without the lock.
    len: AtomicUsize,
}

#[derive(Debug, Default)]
struct Lists {
    keys: VecDeque<Key>,
    transactions: VecDeque<Ahead>,
}

impl Queue {
    pub(super) fn push(&self, ahead: Ahead) {
        let mut lists = self.lists.lock();
        match ahead {
            Ahead::Read(key) if lists.keys.len() < MAX_KEYS => lists.keys.push_back(key),
            Ahead::Read(_) => {}
            // A guess waits until all keys are read. A second one would start with it, and find the same keys.
            Ahead::Guess(_) if lists.guesses().any(|waiting| *waiting == ahead) => {}
            // First, because this transaction is being executed, and others wait for it.
            Ahead::Guess(_) => lists.transactions.push_front(ahead),
            Ahead::Execute(_) => lists.transactions.push_back(ahead),
        }
        self.len.store(lists.len(), SeqCst);
    }

    /// Adds as many `keys` as fit.
    pub(super) fn push_keys(&self, keys: impl Iterator<Item = Key>) {
        let mut lists = self.lists.lock();
        let room = MAX_KEYS.saturating_sub(lists.keys.len());
        lists.keys.extend(keys.take(room));
        self.len.store(lists.len(), SeqCst);
    }

    /// Takes the next task. Keys come first, because a worker that reads leaves its permit to others.
    pub(super) fn pop(&self) -> Option<Ahead> {
        if self.len.load(Acquire) == 0 {
            return None;
        }
        self.take(|lists| {
            let key = lists.keys.pop_front().map(Ahead::Read);
            key.or_else(|| lists.transactions.pop_front())
        })
    }

    /// Takes the next key.
    pub(super) fn pop_key(&self) -> Option<Key> {
        self.take(|lists| lists.keys.pop_front())
    }

    fn take<T>(&self, take: impl FnOnce(&mut Lists) -> T) -> T {
        let mut lists = self.lists.lock();
        let taken = take(&mut lists);
        self.len.store(lists.len(), SeqCst);
        taken
    }

    /// Sequentially consistent, because workers check it before they sleep.
    pub(super) fn is_empty(&self) -> bool {
        self.len.load(SeqCst) == 0
    }
}

impl Lists {
    fn guesses(&self) -> impl Iterator<Item = &Ahead> {
        self.transactions.iter().take_while(|ahead| matches!(ahead, Ahead::Guess(_)))
    }

    fn len(&self) -> usize {
        self.keys.len() + self.transactions.len()
    }
}
