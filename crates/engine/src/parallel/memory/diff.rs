//! The changes of a block, collected from the final versions.
//!
//! Large blocks have many changes, so the workers share the work in two passes. The first pass finds the written entries, and
//! sorts them by the part of the result that they belong to. The second pass builds each part. The workers also
//! share the slots of each large contract, by their highest bits.

use std::{array, sync::OnceLock};

use alloy_primitives::{B256, U256, map::AddressIndexMap};
use warpline_primitives::{Account, AccountDiff, Slots, StateDiff};

use super::{AccountEntry, AccountRef, Memory, SlotEntry};
use crate::{block::position::Version, parallel::prefetch, pool::Pool};

/// With fewer entries, waking other workers does not pay.
const PARALLEL_FROM: usize = 1024;

/// An account with this many written slots is large.
const LARGE: usize = 2048;
/// The ranges of slots that workers sort separately.
const RANGES: usize = 16;
/// A worker fetches an entry this many places before it needs it.
const AHEAD: usize = 4;

/// A written slot: its account, and the handle of its entry.
type WrittenSlot = (AccountRef, u32);

/// What a worker has found for one part of the result.
#[derive(Default)]
struct Found {
    changed_accounts: Vec<AccountRef>,
    slots: Vec<WrittenSlot>,
}

type FoundInParts = [Found; StateDiff::SHARDS];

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
        let is_small = self.accounts.len() + self.slots.len() < PARALLEL_FROM;
        let width = if is_small { 1 } else { width };
        let accounts = self.accounts.pieces();
        let slots = self.slots.pieces();
        let pieces = accounts.len() + slots.len();
        let found = pool.fold(width, pieces, FoundInParts::default, |found, at| {
            match at.checked_sub(accounts.len()) {
                None => self.find_accounts(accounts[at].clone(), found),
                Some(at) => self.find_slots(slots[at].clone(), found),
            }
        });

        let parts: [OnceLock<Part>; StateDiff::SHARDS] = array::from_fn(|_| OnceLock::new());
        pool.for_each(width, StateDiff::SHARDS, |at| {
            // Each part is set once.
            let _ = parts[at].set(self.part(found.iter().map(|parts| &parts[at])));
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

    fn find_accounts(&self, handles: impl Iterator<Item = u32> + Clone, found: &mut FoundInParts) {
        let mut later = handles.clone().skip(AHEAD);
        for handle in handles {
            later.next().inspect(|later| prefetch::to_write(self.accounts.get(*later)));
            let node = self.accounts.get(handle);
            if End::of(&node.lock()).is_changed() {
                found[StateDiff::shard_of(&node.key)].changed_accounts.push(AccountRef(handle));
            }
        }
    }

    fn find_slots(&self, handles: impl Iterator<Item = u32> + Clone, found: &mut FoundInParts) {
        let mut later = handles.clone().skip(AHEAD);
        for handle in handles {
            later.next().inspect(|later| prefetch::to_write(self.slots.get(*later)));
            let node = self.slots.get(handle);
            if node.lock().cell.is_written() {
                let (account, _) = node.key;
                let part = StateDiff::shard_of(&self.accounts.get(account.0).key);
                found[part].slots.push((account, handle));
            }
        }
    }

    fn part<'f>(&self, found: impl Iterator<Item = &'f Found> + Clone) -> Part {
        let mut part = Part::default();
        part.accounts.reserve(found.clone().map(|found| found.changed_accounts.len()).sum());
        let accounts = found.clone().flat_map(|found| &found.changed_accounts);
        let mut later = accounts.clone().skip(AHEAD);
        for account in accounts {
            later.next().inspect(|later| prefetch::to_write(self.accounts.get(later.0)));
            let node = self.accounts.get(account.0);
            let end = End::of(&node.lock());
            part.new_codes.extend(end.new_code());
            part.accounts.insert(node.key, end.diff());
        }
        let mut slots: Vec<_> = found.flat_map(|found| &found.slots).copied().collect();
        slots.sort_unstable_by_key(|(account, _)| *account);
        for slots in slots.chunk_by(|(one, _), (next, _)| one == next) {
            if slots.len() < LARGE {
                self.set_storage(&mut part, slots[0].0, self.changed(slots).collect());
            } else {
                part.large.push(slots.to_vec());
            }
        }
        part
    }

    /// The changed ones among the `slots` of one account, with their new values.
    fn changed(&self, slots: &[WrittenSlot]) -> impl Iterator<Item = (U256, U256)> {
        let (account, _) = slots[0];
        let end = End::of(&self.accounts.get(account.0).lock());
        slots.iter().enumerate().filter_map(move |(at, (_, handle))| {
            slots.get(at + AHEAD).inspect(|(_, later)| prefetch::to_write(self.slots.get(*later)));
            let node = self.slots.get(*handle);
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
