//! The changes of a block, collected from the final versions.
//!
//! Large blocks have many changes, so the workers share the work in two passes. The first pass sorts
//! the written slots by the part of the result that they belong to. The second pass builds each part
//! from these slots and from the accounts, which the table already keeps in the same parts. The workers also
//! share the slots of each large contract, by their highest bits.

use std::{array, sync::OnceLock};

use alloy_primitives::{B256, U256, map::AddressIndexMap};
use warpline_primitives::{Account, AccountDiff, Slots, StateDiff};

use super::{AccountEntry, Memory, SlotEntry, table, table::Table};
use crate::{block::position::Version, parallel::prefetch, pool::Pool};

/// With fewer entries, waking other workers does not pay.
const PARALLEL_FROM: usize = 1024;

/// An account with this many written slots is large.
const LARGE: usize = 2048;
/// The ranges of slots that workers sort separately.
const RANGES: usize = 16;
/// A worker fetches a slot this many places before it needs it.
const AHEAD: usize = 4;

// The lowest bits of an account's shard are its part, so that each part consists of whole shards.
const _: () = assert!(StateDiff::SHARDS.is_power_of_two() && StateDiff::SHARDS <= table::SHARDS);

/// The written slots of each part: the handles of account and slot.
type Written = [Vec<(u32, u32)>; StateDiff::SHARDS];

/// The changes of the accounts in a shard of the result.
#[derive(Default)]
struct Part {
    accounts: AddressIndexMap<AccountDiff>,
    new_codes: Vec<B256>,
    /// The handles of each large account, whose slots `accounts` lacks.
    large: Vec<Vec<(u32, u32)>>,
}

impl Memory {
    /// The differences between the highest versions and the parent state, collected by up to `width`
    /// workers of `pool`. No transaction is being executed any more.
    pub(crate) fn diff(&self, pool: &Pool, width: usize) -> StateDiff {
        let (accounts, slots) = (self.accounts.all(), self.slots.all());
        let tables = Tables {
            accounts: accounts.iter().map(|shard| &**shard).collect(),
            slots: slots.iter().map(|shard| &**shard).collect(),
        };
        let width = if tables.entries() < PARALLEL_FROM { 1 } else { width };
        let written = pool.fold(width, table::SHARDS, Written::default, |written, shard| {
            tables.sort_slots(shard, written);
        });

        let parts: [OnceLock<Part>; StateDiff::SHARDS] = array::from_fn(|_| OnceLock::new());
        pool.for_each(width, StateDiff::SHARDS, |at| {
            // Each part is set once.
            let _ = parts[at].set(tables.part(at, &written));
        });
        let mut new_codes = Vec::new();
        let mut diff = StateDiff::from_shards(parts.map(|part| {
            let mut part = part.into_inner().unwrap_or_default();
            new_codes.append(&mut part.new_codes);
            for handles in std::mem::take(&mut part.large) {
                part.set_storage(
                    tables.account(&handles),
                    tables.large_storage(&handles, pool, width),
                );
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
}

/// The entries by shard.
struct Tables<'m> {
    accounts: Vec<&'m Table<AccountEntry>>,
    slots: Vec<&'m Table<SlotEntry>>,
}

impl Tables<'_> {
    fn entries(&self) -> usize {
        let accounts = self.accounts.iter().map(|shard| shard.entries.len());
        accounts.chain(self.slots.iter().map(|shard| shard.entries.len())).sum()
    }

    /// Adds the written slots of a shard.
    fn sort_slots(&self, shard: usize, written: &mut Written) {
        for (index, entry) in self.slots[shard].entries.iter().enumerate() {
            if entry.cell.is_written() {
                let part = table::shard_and_index(entry.account.0).0 % StateDiff::SHARDS;
                written[part].push((entry.account.0, table::handle(shard, index)));
            }
        }
    }

    fn part(&self, at: usize, written: &[Written]) -> Part {
        let shards = self.accounts.iter().skip(at).step_by(StateDiff::SHARDS);
        let mut part = Part::default();
        // An upper bound. Counting the changes would read all entries twice.
        part.accounts.reserve(shards.clone().map(|shard| shard.entries.len()).sum());
        let is_written = |entry: &&AccountEntry| entry.cell.is_written() || !entry.wipes.is_empty();
        for entry in shards.flat_map(|shard| &shard.entries).filter(is_written) {
            let end = End::of(entry);
            if end.before != end.after || end.is_wiped() {
                part.new_codes.extend(end.new_code());
                part.accounts.insert(entry.address, end.diff());
            }
        }
        let mut handles: Vec<_> = written.iter().flat_map(|parts| &parts[at]).copied().collect();
        handles.sort_unstable_by_key(|(account, _)| *account);
        for handles in handles.chunk_by(|(one, _), (next, _)| one == next) {
            if handles.len() < LARGE {
                part.set_storage(self.account(handles), self.changed(handles).collect());
            } else {
                part.large.push(handles.to_vec());
            }
        }
        part
    }

    fn account(&self, handles: &[(u32, u32)]) -> &AccountEntry {
        let (shard, index) = table::shard_and_index(handles[0].0);
        &self.accounts[shard].entries[index]
    }

    /// The changed slots among `handles`, which are those of one account.
    fn changed(&self, handles: &[(u32, u32)]) -> impl Iterator<Item = (U256, U256)> {
        let end = End::of(self.account(handles));
        let entry = |(_, handle): &(u32, u32)| {
            let (shard, index) = table::shard_and_index(*handle);
            &self.slots[shard].entries[index]
        };
        handles.iter().enumerate().filter_map(move |(at, handle)| {
            handles.get(at + AHEAD).inspect(|later| prefetch::to_read(entry(later)));
            end.changed(entry(handle)).filter(|_| end.after.is_some())
        })
    }

    fn large_storage(&self, handles: &[(u32, u32)], pool: &Pool, width: usize) -> Slots {
        let pieces: Vec<_> = handles.chunks(LARGE / 8).collect();
        let found = pool.fold(width, pieces.len(), <[Vec<_>; RANGES]>::default, |ranges, at| {
            for change in self.changed(pieces[at]) {
                ranges[usize::from(change.0.byte(31)) * RANGES / 256].push(change);
            }
        });
        let sorted = pool.fold(width, RANGES, Vec::new, |sorted, at| {
            sorted.push((
                at,
                found.iter().flat_map(|ranges| &ranges[at]).copied().collect::<Slots>(),
            ));
        });
        let mut sorted: Vec<_> = sorted.into_iter().flatten().collect();
        sorted.sort_unstable_by_key(|(at, _)| *at);
        let mut all = Vec::with_capacity(handles.len());
        sorted.iter().for_each(|(_, range)| all.extend(range));
        all.into_iter().collect()
    }
}

impl Part {
    fn set_storage(&mut self, entry: &AccountEntry, storage: Slots) {
        if !storage.is_empty() {
            self.accounts.entry(entry.address).or_insert_with(|| End::of(entry).diff()).storage =
                storage;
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

    /// A slot of the account with its new value, if that differs from the old one.
    fn changed(&self, entry: &SlotEntry) -> Option<(U256, U256)> {
        let (version, value) = entry.cell.last()?;
        let cleared = self.last_wipe.is_some_and(|wipe| version < wipe);
        let after = if cleared { U256::ZERO } else { value };
        let before = if self.is_wiped() { U256::ZERO } else { entry.cell.base() };
        (after != before).then_some((entry.slot, after))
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
