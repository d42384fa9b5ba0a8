//! The changes of a block, collected from the final versions.
//!
//! Large blocks have many changes, so the workers share the work in two passes. The first pass finds the changes, and
//! sorts them by the part of the result that they belong to. The second pass builds each part. The workers also
//! share the slots of each large contract, by their highest bits.

use std::{array, sync::OnceLock};

use alloy_primitives::{Address, B256, U256, map::AddressIndexMap};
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
/// The accounts whose [`End`] a worker remembers while it examines slots. The number is odd, so that all bits of a handle count.
const RECENT: usize = 17;

/// The changes that a worker has found in one part of the result.
#[derive(Default)]
struct Found {
    accounts: Vec<(Address, End)>,
    /// With the new value.
    slots: Vec<(AccountRef, (U256, U256))>,
}

type FoundInParts = [Found; StateDiff::SHARDS];
/// The changed slots of one account, by their highest bits.
type Ranges = [Vec<(U256, U256)>; RANGES];

/// The changes of the accounts in a shard of the result.
#[derive(Default)]
struct Part {
    accounts: AddressIndexMap<AccountDiff>,
    new_codes: Vec<B256>,
    /// The slots of each large account, which `accounts` lacks.
    large: Vec<(AccountRef, Ranges)>,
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
            for (account, ranges) in std::mem::take(&mut part.large) {
                self.set_storage(&mut part, account, sorted(&ranges, pool, width));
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
            let end = End::of(&node.lock());
            if end.before != end.after || end.is_wiped() {
                found[StateDiff::shard_of(&node.key)].accounts.push((node.key, end));
            }
        }
    }

    fn find_slots(&self, handles: impl Iterator<Item = u32> + Clone, found: &mut FoundInParts) {
        // All workers would otherwise lock a popular contract for each of its slots.
        let mut recent: [Option<(AccountRef, usize, End)>; RECENT] = [None; RECENT];
        let mut later = handles.clone().skip(AHEAD);
        for handle in handles {
            later.next().inspect(|later| prefetch::to_write(self.slots.get(*later)));
            let node = self.slots.get(handle);
            let entry = node.lock();
            if !entry.cell.is_written() {
                continue;
            }
            let (account, slot) = node.key;
            let place = &mut recent[account.0 as usize % RECENT];
            place.take_if(|(known, ..)| *known != account);
            let (_, part, end) = place.get_or_insert_with(|| {
                let node = self.accounts.get(account.0);
                (account, StateDiff::shard_of(&node.key), End::of(&node.lock()))
            });
            found[*part].slots.extend(end.new_value(&entry).map(|value| (account, (slot, value))));
        }
    }

    fn part<'f>(&self, found: impl Iterator<Item = &'f Found> + Clone) -> Part {
        let mut part = Part::default();
        part.accounts.reserve(found.clone().map(|found| found.accounts.len()).sum());
        for (address, end) in found.clone().flat_map(|found| &found.accounts) {
            part.new_codes.extend(end.new_code());
            part.accounts.insert(*address, end.diff());
        }
        let mut slots: Vec<_> = found.flat_map(|found| &found.slots).collect();
        slots.sort_unstable_by_key(|(account, _)| *account);
        for slots in slots.chunk_by(|(one, _), (next, _)| one == next) {
            let (account, _) = slots[0];
            let changes = slots.iter().map(|(_, change)| *change);
            if slots.len() < LARGE {
                self.set_storage(&mut part, *account, changes.collect());
            } else {
                let mut ranges = Ranges::default();
                for change in changes {
                    ranges[usize::from(change.0.byte(31)) * RANGES / 256].push(change);
                }
                part.large.push((*account, ranges));
            }
        }
        part
    }

    fn set_storage(&self, part: &mut Part, account: AccountRef, storage: Slots) {
        let node = self.accounts.get(account.0);
        part.accounts.entry(node.key).or_insert_with(|| End::of(&node.lock()).diff()).storage =
            storage;
    }
}

/// The slots of ascending `ranges`, which workers sort separately.
fn sorted(ranges: &Ranges, pool: &Pool, width: usize) -> Slots {
    let sorted: [OnceLock<Slots>; RANGES] = array::from_fn(|_| OnceLock::new());
    pool.for_each(width, RANGES, |at| {
        // Each range is set once.
        let _ = sorted[at].set(ranges[at].iter().copied().collect());
    });
    let mut all = Vec::with_capacity(ranges.iter().map(Vec::len).sum());
    sorted.iter().filter_map(OnceLock::get).for_each(|range| all.extend(range));
    all.into_iter().collect()
}

/// An account before and after the block.
#[derive(Clone, Copy)]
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
