//! Loads the trie nodes for the state root while the block is still being executed.
//!
//! The workers report which accounts and slots each transaction changed. A separate thread reads
//! the nodes on the paths to them, so that the state root later needs few reads. The thread changes
//! nothing, so a node that it misses costs time only.

use std::{
    sync::mpsc::{Receiver, sync_channel},
    thread,
};

use alloy_primitives::{Address, U256};
use warpline_engine::Cancellation;
use warpline_trie::{ReadMode, Readers, StateTrie};

/// Smaller blocks get no prefetch, because their execution would end before the thread has started.
const MIN_TRANSACTIONS: usize = 64;

/// The capacity of the channel to the prefetch thread. Further messages are dropped.
const MAX_WAITING_MESSAGES: usize = 64;

/// Changed accounts with their changed slots.
pub(super) type Keys = Vec<(Address, Vec<U256>)>;
pub(super) type OnWrites<'a> = Option<&'a (dyn Fn(Keys) + Sync)>;

/// Readers that stop at a cancellation.
pub(super) struct Until<'a>(pub(super) &'a Cancellation, pub(super) &'a dyn Readers);

impl Readers for Until<'_> {
    fn mode(&self) -> ReadMode {
        if self.0.is_cancelled() { ReadMode::Stop } else { self.1.mode() }
    }

    fn for_each(&self, count: usize, work: &(dyn Fn(usize) + Sync)) {
        self.1.for_each(count, work);
    }
}

/// Whether a block is large enough for prefetching.
pub(super) const fn is_worthwhile(transactions: usize) -> bool {
    transactions >= MIN_TRANSACTIONS
}

/// Runs `work`, which executes this number of `transactions` and reports their keys, and loads nodes into `trie`.
pub(super) fn prefetch_during<T>(
    trie: &mut StateTrie,
    transactions: usize,
    work: impl FnOnce(OnWrites<'_>) -> T,
) -> T {
    if !is_worthwhile(transactions) {
        return work(None);
    }
    let end = &Cancellation::default();
    thread::scope(|scope| {
        let (sender, receiver) = sync_channel(MAX_WAITING_MESSAGES);
        let load = move || load(trie, &receiver, end);
        // If the thread is missing or busy, the state root loads the nodes.
        let _ = thread::Builder::new().name("root".into()).spawn_scoped(scope, load);
        let result = work(Some(&|keys| drop(sender.try_send(keys))));
        end.cancel();
        result
    })
}

/// Loads nodes until the work has ended. All cores load the rest, while they compute the root.
fn load(trie: &mut StateTrie, receiver: &Receiver<Keys>, end: &Cancellation) {
    // The other cores are busy with the execution.
    trie.set_parallel(false);
    while let Ok(keys) = receiver.recv()
        && !end.is_cancelled()
    {
        if trie.prefetch_with(keys, &Until(end, &ReadMode::Cores)).is_err() {
            // The computation of the root will meet the same error and report it.
            break;
        }
    }
    trie.set_parallel(true);
}
