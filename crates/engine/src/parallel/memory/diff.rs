//! The changes of a block, collected from the final versions.
//!
//! Large blocks have many changes, so the workers share the work: each builds whole shards of the result. They also share
//! the slots of each large contract, by their highest bits.

use std::{array, sync::OnceLock};

use alloy_primitives::{B256, U256, map::AddressIndexMap};
use warpline_primitives::{Account, AccountDiff, Slots, StateDiff};

use super::{
    AccountEntry, AccountRef, Memory, SlotEntry,
    touched::{Locations, WrittenSlot},
};
use crate::{block::position::Version, pool::Pool};

/// With fewer written locations, the caller is faster alone.
const PARALLEL_FROM: usize = 256;

/// An account with this many written slots is large.
const LARGE: usize = 2048;
/// The ranges of slots that workers sort separately.
const RANGES: usize = 16;
/// A worker fetches this many entries together.
const GROUP: usize = 16;
/// A worker fetches this many slots together with their account.
const FIRST_SLOTS: usize = 4;

/// The changes of the accounts in a shard of the result.
#[derive(Default)]
struct Part {
    accounts: AddressIndexMap<AccountDiff>,
    new_codes: Vec<B256>,
    /// The slots of each large account, which `accounts` lacks.
    large: Vec<Vec<WrittenSlot>>,
}

impl Memory {
    /// The differences between the highest versions and the parent state, collected by up to `width`
    /// workers of `pool`. No transaction is being executed any more.
    pub(crate) fn diff(&self, pool: &Pool, width: usize) -> StateDiff {
        let parts: [OnceLock<Part>; StateDiff::SHARDS] = array::from_fn(|_| OnceLock::new());
        self.touched.with_all(|lists| {
            let all = lists.iter().copied().flatten();
            let count: usize = all.map(|it| it.accounts.len() + it.slots.len()).sum();
            let width = if count < PARALLEL_FROM { 1 } else { width };
            pool.for_each(width, StateDiff::SHARDS, |at| {
                // Each part is set once.
                let _ = parts[at].set(self.part(lists.iter().map(|shards| &shards[at])));
            });
        });
        let mut new_codes = Vec::new();
        let mut diff = StateDiff::from_shards(parts.map(|part| {
            let mut part = part.into_inner().unwrap_or_default();
            new_codes.append(&mut part.new_codes);
            for slots in std::mem::take(&mut part.large) {
                self.set_storage(&mut part, slots[0].0, self.large_storage(&slots, pool, width));
            }
            part.accounts
        }));
        for hash in new_codes {
            if let Some(code) = self.code(&hash, Version(u32::MAX)) {
                diff.insert_code(hash, code.original_bytes());
            }
        }
        diff
    }

    /// Builds a shard from the locations that each worker has `written`.
    fn part<'w>(&self, written: impl Iterator<Item = &'w Locations> + Clone) -> Part {
        let mut part = Part::default();
        part.accounts.reserve(written.clone().map(|it| it.accounts.len()).sum());
        for group in written.clone().flat_map(|it| it.accounts.chunks(GROUP)) {
            self.add_accounts(&mut part, group);
        }
        let mut slots: Vec<_> = written.flat_map(|it| &it.slots).copied().collect();
        slots.sort_unstable_by_key(|(account, _)| *account);
        let storages: Vec<_> = slots.chunk_by(|(one, _), (next, _)| one == next).collect();
        for group in storages.chunks(GROUP / 2) {
            self.add_storages(&mut part, group);
        }
        part
    }

    fn add_accounts(&self, part: &mut Part, group: &[AccountRef]) {
        self.accounts.expect_entries(group.iter().map(|account| account.0));
        for account in group {
            let node = self.accounts.get(account.0);
            let end = End::of(&node.lock());
            if end.is_changed() {
                part.new_codes.extend(end.new_code());
                part.accounts.insert(node.key, end.diff());
            }
        }
    }

    /// Each item of `group` has the slots of one account.
    fn add_storages(&self, part: &mut Part, group: &[&[WrittenSlot]]) {
        let accounts = group.iter().map(|slots| slots[0].0);
        self.accounts.expect_entries(accounts.map(|account| account.0));
        let first_slots = group.iter().flat_map(|slots| slots.iter().take(FIRST_SLOTS));
        self.slots.expect_entries(first_slots.map(|(_, slot)| slot.0));
        for slots in group {
            if slots.len() < LARGE {
                self.set_storage(part, slots[0].0, self.changed(slots).collect());
            } else {
                part.large.push(slots.to_vec());
            }
        }
    }

    /// The changed ones among the `slots` of one account, with their new values.
    fn changed(&self, slots: &[WrittenSlot]) -> impl Iterator<Item = (U256, U256)> {
        let (account, _) = slots[0];
        let end = End::of(&self.accounts.get(account.0).lock());
        let groups = slots.chunks(GROUP).inspect(|group| {
            self.slots.expect_entries(group.iter().map(|(_, slot)| slot.0));
        });
        groups.flatten().filter_map(move |(_, handle)| {
            let node = self.slots.get(handle.0);
            let (_, slot) = node.key;
            Some((slot, end.new_value(&node.lock())?))
        })
    }

    fn large_storage(&self, slots: &[WrittenSlot], pool: &Pool, width: usize) -> Slots {
        let pieces: Vec<_> = slots.chunks(LARGE / 8).collect();
        let found = pool.fold(width, pieces.len(), <[Vec<_>; RANGES]>::default, |ranges, at| {
            for change in self.changed(pieces[at]) {
                ranges[usize::from(change.0.byte(31)) * RANGES / 256].push(change);
            }
        });
        let sorted: [OnceLock<Slots>; RANGES] = array::from_fn(|_| OnceLock::new());
        pool.for_each(width, RANGES, |at| {
            // Each range is set once.
            let _ = sorted[at].set(found.iter().flat_map(|ranges| &ranges[at]).copied().collect());
        });
        drop(found);
        let mut all = Vec::with_capacity(slots.len());
        sorted.into_iter().filter_map(OnceLock::into_inner).for_each(|range| all.extend(&range));
        all.into_iter().collect()
    }

    fn set_storage(&self, part: &mut Part, account: AccountRef, storage: Slots) {
        if !storage.is_empty() {
            let node = self.accounts.get(account.0);
            let diff =
                part.accounts.entry(node.key).or_insert_with(|| End::of(&node.lock()).diff());
            diff.storage = storage;
        }
    }
}

/// An account before and after the block.
struct End {
    before: Option<Account>,
    after: Option<Account>,
    last_wipe: Option<Version>,
}

impl End {
    fn of(entry: &AccountEntry) -> Self {
        let before = entry.cell.base();
        let after = entry.cell.last().map_or(before, |(_, value)| value);
        Self { before, after, last_wipe: entry.wipes.last().copied() }
    }

    fn diff(&self) -> AccountDiff {
        AccountDiff {
            account: self.after,
            storage_wiped: self.is_wiped(),
            ..AccountDiff::default()
        }
    }

    /// The new value of a slot of the account, if the account remains and the value differs from the old one.
    fn new_value(&self, entry: &SlotEntry) -> Option<U256> {
        self.after?;
        let (version, value) = entry.cell.last()?;
        let cleared = self.last_wipe.is_some_and(|wipe| version < wipe);
        let after = if cleared { U256::ZERO } else { value };
        let before = if self.is_wiped() { U256::ZERO } else { entry.cell.base() };
        (after != before).then_some(after)
    }

    fn is_changed(&self) -> bool {
        self.before != self.after || self.is_wiped()
    }

    /// Whether the account existed in the parent state, and its storage was cleared.
    const fn is_wiped(&self) -> bool {
        self.last_wipe.is_some() && self.before.is_some()
    }

    /// The hash of the account's code, if it had another before.
    fn new_code(&self) -> Option<B256> {
        let after = self.after.filter(Account::has_code)?;
        let had = self.before.is_some_and(|before| before.code_hash == after.code_hash);
        (!had).then_some(after.code_hash)
    }
}

#[cfg(all(test, not(feature = "model")))]
mod tests {
    use std::convert::Infallible;

    use alloy_primitives::Address;

    use super::*;
    use crate::{
        block::load::Loaded,
        parallel::memory::{Reader, Writer},
    };

    #[test]
    fn the_result_has_each_location_once_and_none_that_has_lost_its_version() {
        let address = Address::repeat_byte(7);
        let reader = Reader::of_final(Version(1));
        let writer = Writer { version: Version(1), is_final: false };
        let parent = Loaded { account: Some(Account::default()), has_storage: false };
        let changed = Some(Account { nonce: 1, ..Account::default() });
        let pool = Pool::new(2, 0, false).unwrap();
        let nobody = &mut Vec::new();
        for count in [3, LARGE] {
            let memory = Memory::default();
            let Ok(seen) = memory.account(address, reader, || Ok::<_, Infallible>(parent));
            let keys = (0..count).map(U256::from);
            let write_all = |value: U256| {
                memory.write_account(seen.at, writer, changed, false, &mut Vec::new());
                let write = |key| {
                    memory.write_slot(
                        (address, seen.at),
                        key,
                        writer,
                        value,
                        false,
                        &mut Vec::new(),
                    )
                };
                keys.clone().map(write).collect::<Vec<_>>()
            };

            for slot in write_all(U256::MAX) {
                memory.remove_slot(slot, writer.version, nobody);
            }
            memory.remove_account(seen.at, writer.version, nobody);
            assert_eq!(memory.diff(&pool, 2), StateDiff::default());

            write_all(U256::ONE);
            let mut expected = StateDiff::default();
            expected.account_mut(address).account = changed;
            expected.account_mut(address).storage = keys.map(|key| (key, U256::ONE)).collect();
            assert_eq!(memory.diff(&pool, 2), expected);
        }
    }
}
