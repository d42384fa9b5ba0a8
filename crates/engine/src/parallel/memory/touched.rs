//! Lists the locations that have had a version, so that the result needs no search through all entries.
//!
//! A listed location may have lost its versions again, and may be listed more than once.

use alloy_primitives::Address;
use parking_lot::{Mutex, MutexGuard};
use warpline_primitives::StateDiff;

use super::{
    AccountRef, SlotRef,
    table::{ARENAS, own_arena},
};
use crate::sync::Alone;

/// A slot and its account.
pub(super) type WrittenSlot = (AccountRef, SlotRef);

/// The locations that belong to one shard of the result.
#[derive(Debug, Default)]
pub(super) struct Locations {
    pub(super) accounts: Vec<AccountRef>,
    pub(super) slots: Vec<WrittenSlot>,
}

/// A worker's locations, for each shard.
pub(super) type Shards = [Locations; StateDiff::SHARDS];

/// The lists of one arena; `None` before its first write.
type Lists = Option<Box<Shards>>;

/// Each arena has its own lists, so workers rarely share a lock.
#[derive(Debug)]
pub(super) struct Touched(Box<[Alone<Mutex<Lists>>]>);

impl Default for Touched {
    fn default() -> Self {
        Self((0..ARENAS).map(|_| Alone(Mutex::default())).collect())
    }
}

impl Touched {
    pub(super) fn add_account(&self, address: &Address, account: AccountRef) {
        self.own().get_or_insert_default()[StateDiff::shard_of(address)].accounts.push(account);
    }

    pub(super) fn add_slot(&self, address: &Address, slot: WrittenSlot) {
        self.own().get_or_insert_default()[StateDiff::shard_of(address)].slots.push(slot);
    }

    fn own(&self) -> MutexGuard<'_, Lists> {
        self.0[own_arena()].lock()
    }

    /// Lends the lists of all workers to `work`. No worker may be writing.
    pub(super) fn with_all<T>(&self, work: impl FnOnce(&[&Shards]) -> T) -> T {
        let locked: Vec<_> = self.0.iter().map(|lists| lists.lock()).collect();
        work(&locked.iter().filter_map(|lists| lists.as_deref()).collect::<Vec<_>>())
    }

    /// Removes everything but the allocations.
    pub(super) fn clear(&mut self) {
        let used = self.0.iter_mut().filter_map(|lists| lists.0.get_mut().as_deref_mut());
        for Locations { accounts, slots } in used.flatten() {
            accounts.clear();
            slots.clear();
        }
    }
}
