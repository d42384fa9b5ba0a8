//! Multi-version memory: what each transaction of the block wrote, by location and version.
//!
//! A transaction reads the newest lower [`Version`] of a location, or else the parent state. The
//! memory keeps values of the parent state, so that the engine asks the source once per key and
//! block.
//!
//! Speculation can leave wrong values here, and the memory does not prevent that. Instead, each
//! execution records the values that it read ([`ReadSet`]), and the commit compares them with the
//! final ones. If only balances and nonces differ, and the transaction does not depend on them, the
//! commit corrects them instead of executing the transaction again. It does the same for the slots that the
//! execution has [recorded](crate::vm::Recorder).
//!
//! Each location also remembers its readers. A late or changed write names the readers that saw an
//! outdated value, and workers execute them again early. That is a hint; correctness never depends on
//! it.
//!
//! Locations are found by a keyed hash, so that an attacker cannot craft collisions. Entries are compared
//! in full.

mod cell;
mod diff;
mod keys;
mod marks;
mod read_set;
mod slots;
mod table;
mod touched;
mod write;

use std::{
    hash::{BuildHasher, Hasher},
    sync::atomic::AtomicUsize,
};

use alloy_primitives::{Address, B256, U256, map::B256Map};
use foldhash::fast::RandomState;
use revm::bytecode::Bytecode;
use warpline_primitives::Account;

pub(crate) use crate::policy::{Sharing, Verdict};
use crate::{
    block::{load::Loaded, position::Version},
    change::Change,
    hooks::{Hooks, Site},
    policy::{Class, ClassScore, Distance, Experience, Heat},
    pool::Pool,
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering},
    },
    vm::Registers,
};
use cell::Cell;
pub(crate) use keys::Keys;
use marks::Marks;
pub(crate) use read_set::{AccountRead, Changed, ReadSet, Shift, SlotRead};
pub(crate) use slots::SeenSlot;
use table::Table;
use touched::Touched;

/// The handle of an account entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct AccountRef(pub(crate) u32);

/// The handle of a slot entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SlotRef(pub(crate) u32);

#[derive(Debug)]
struct AccountEntry {
    cell: Cell<Option<Account>>,
    /// Whether the account has storage in the parent state that prevents a creation (EIP-7610).
    has_storage: bool,
    /// The versions that cleared the account's whole storage, in ascending order.
    wipes: Vec<Version>,
}

#[derive(Debug)]
struct SlotEntry {
    heat: Heat,
    cell: Cell<U256>,
}

/// A transaction or step that reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader {
    /// The reader sees versions below this one.
    pub(crate) below: Version,
    /// For speculative readers, the newest committed version. The location remembers such a reader,
    /// and names it when a version arrives that it should have seen. `None` for final reads.
    pub(crate) register: Option<Version>,
}

impl Reader {
    /// A reader for which all versions below `below` are final.
    pub(crate) const fn of_final(below: Version) -> Self {
        Self { below, register: None }
    }
}

/// A transaction or step that writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer {
    pub(crate) version: Version,
    /// Whether this version and all lower ones are final. The location can then forget the version
    /// that this one replaces.
    pub(crate) is_final: bool,
}

impl Writer {
    /// A writer whose version is final.
    pub(crate) const fn of_final(version: Version) -> Self {
        Self { version, is_final: true }
    }
}

/// A value and its writer; `None` for a value of the parent state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Visible<T> {
    pub(crate) value: T,
    pub(crate) writer: Option<Version>,
}

/// An account as a reader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeenAccount {
    pub(crate) at: AccountRef,
    pub(crate) account: Option<Account>,
    pub(crate) writer: Option<Version>,
    /// Whether the account still has storage that prevents a creation.
    pub(crate) has_storage: bool,
    /// Whether many transactions write the account.
    pub(crate) is_hot: bool,
}

impl SeenAccount {
    /// Whether this is a contract as the parent state has it.
    pub(crate) fn is_old_contract(&self) -> bool {
        self.writer.is_none() && self.account.is_some_and(|account| account.has_code())
    }
}

impl AccountEntry {
    fn has_storage_below(&self, version: Version) -> bool {
        self.has_storage && self.wipes.iter().all(|wipe| *wipe >= version)
    }

    fn seen(&self, at: AccountRef, seen: Visible<Option<Account>>, below: Version) -> SeenAccount {
        let has_storage = self.has_storage_below(below);
        let is_hot = self.cell.is_hot();
        SeenAccount { at, account: seen.value, writer: seen.writer, has_storage, is_hot }
    }
}

/// The memory of one block. [`reset`](Self::reset) prepares it for the next block and keeps the
/// allocations.
#[derive(Debug)]
pub(crate) struct Memory {
    accounts: Table<Address, AccountEntry>,
    slots: Table<(AccountRef, U256), SlotEntry>,
    touched: Touched,
    /// The accounts whose storage was wiped. Only a read of their slots locks the account.
    wiped: Marks,
    /// The contracts of the parent state whose account has had a version. Most contracts change only their slots.
    written_contracts: Marks,
    /// The slots that were [constant](Sharing::Constant), and have had a version since.
    written_constants: Marks,
    /// Counts the changes of hot accounts that most readers do not tolerate.
    hot_changes: AtomicU32,
    /// Code created in this block, by hash.
    codes: Mutex<B256Map<(Version, Bytecode)>>,
    hasher: RandomState,
    /// Whether replaced final versions are kept.
    keeps_versions: bool,
    /// Whether executions record their uses of slots.
    repairs: bool,
    /// The slots that have had a [`Verdict`].
    judged: parking_lot::Mutex<Vec<SlotRef>>,
    /// The number of workers, which decides about a [`Distance`].
    pub(crate) workers: AtomicUsize,
    /// The scores of slots and classes. Only they outlast a block. Slots are known by a hash, because a mix-up only costs time.
    experience: Experience<u64, i8>,
    pub(crate) classes: parking_lot::Mutex<Experience<Class, ClassScore>>,
    hooks: Hooks,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            accounts: Table::default(),
            slots: Table::default(),
            touched: Touched::default(),
            wiped: Marks::default(),
            written_contracts: Marks::default(),
            written_constants: Marks::default(),
            hot_changes: AtomicU32::new(0),
            codes: Mutex::default(),
            hasher: RandomState::default(),
            keeps_versions: false,
            repairs: false,
            judged: parking_lot::Mutex::default(),
            workers: AtomicUsize::new(1),
            experience: Experience::default(),
            classes: parking_lot::Mutex::default(),
            hooks: Hooks::none(),
        }
    }
}

impl Memory {
    /// Prepares for the block with this number, which can spend this `gas`, and in which the commit `repairs` transactions or not.
    pub(crate) fn begin(&mut self, block: u64, gas: u64, repairs: bool, hooks: Hooks) {
        self.accounts.prepare(gas);
        self.slots.prepare(gas);
        let block =
            if hooks.learns_from_all() { self.experience.block.wrapping_add(1) } else { block };
        self.experience.block = block;
        self.classes.get_mut().block = block;
        self.repairs = repairs;
        self.hooks = hooks;
    }

    /// Keeps all versions, so that the state before each transaction can still be read after the block.
    pub(crate) const fn keep_versions(&mut self) {
        self.keeps_versions = true;
    }

    /// Removes everything but the allocations and the experience.
    pub(crate) fn reset(&mut self, pool: &Pool) {
        self.learn();
        self.keeps_versions = false;
        self.accounts.clear(pool);
        self.slots.clear(pool);
        self.touched.clear();
        (self.wiped, self.written_contracts, self.written_constants) = Default::default();
        self.codes.get_mut().clear();
    }

    /// The account at `address` as `reader` sees it. `load` reads the parent state.
    pub(crate) fn account<E>(
        &self,
        address: Address,
        reader: Reader,
        load: impl FnOnce() -> Result<Loaded, E>,
    ) -> Result<SeenAccount, E> {
        let hash = self.hash_address(address);
        self.hooks.at(Site::Lookup, reader.below);
        if let Some((handle, node)) = self.accounts.find(hash, &address) {
            let mut entry = node.lock();
            if let Some(seen) = entry.cell.read(reader) {
                self.hooks.at(Site::Found, reader.below);
                return Ok(entry.seen(AccountRef(handle), seen, reader.below));
            }
        }
        // The insertion will write the chain, so this core fetches it while the source answers.
        self.accounts.expect(hash);
        // Without a lock, because the source may be slow.
        let Loaded { account, has_storage } = load()?;
        self.hooks.at(Site::Insert, reader.below);
        let new = || AccountEntry { cell: Cell::default(), has_storage, wipes: Vec::new() };
        let (handle, node) = self.accounts.find_or_insert(hash, address, new);
        let mut entry = node.lock();
        let seen = entry.cell.read_with_base(reader, account);
        Ok(entry.seen(AccountRef(handle), seen, reader.below))
    }

    /// Whether all versions see a contract of the parent state as it is there. This takes no lock.
    pub(crate) fn is_unwritten(&self, contract: AccountRef) -> bool {
        !self.written_contracts.contains(contract.0)
    }

    /// The entry of an account that was read before.
    pub(crate) fn find_account(&self, address: Address) -> Option<AccountRef> {
        let (handle, _) = self.accounts.find(self.hash_address(address), &address)?;
        Some(AccountRef(handle))
    }

    /// The account at `address` after the versions below `below`, which are final. `None` if it is
    /// not in the memory.
    pub(crate) fn final_account(&self, address: Address, below: Version) -> Option<SeenAccount> {
        let at = self.find_account(address)?;
        let entry = self.accounts.get(at.0).lock();
        Some(entry.seen(at, entry.cell.value(below)?, below))
    }

    /// Fetches what a search for the account at `address` needs first.
    pub(crate) fn expect_account(&self, address: Address) {
        self.accounts.expect(self.hash_address(address));
    }

    /// Fetches the first locations in `reads` together, before the caller locks them one by one.
    pub(crate) fn expect(&self, reads: &ReadSet) {
        /// A core can have few misses at once, and an entry has several lines.
        const MOST: usize = 4;
        let accounts = reads.accounts.iter().filter(|read| !read.is_old_contract);
        self.accounts.expect_entries(accounts.take(MOST).map(|read| read.at.0));
        let slots = reads.slots.iter().filter(|read| read.sharing != Sharing::Constant);
        self.slots.expect_entries(slots.take(MOST).map(|read| read.at.0));
    }

    /// Whether the transaction of `version` would read the same values now, except for those that make no
    /// difference to it. Only the commit compares the sender's nonce, which earlier transactions may still raise.
    pub(crate) fn validate_reads(
        &self,
        reads: &ReadSet,
        version: Version,
        registers: &mut Registers,
    ) -> Result<(), Changed> {
        let account = |read: &AccountRead| {
            let stated = read.seen.filter(|_| read.tolerates == Change::Nonce).map(|it| it.nonce);
            let complete = |_, now: Option<Account>| {
                now.map(|now| Account { nonce: stated.unwrap_or(now.nonce), ..now })
            };
            self.validate_account(read, version, complete).is_some()
        };
        if !reads.accounts.iter().all(account) {
            return Err(Changed::Account);
        }
        self.validate_slots((&reads.slots, &reads.program), version, registers).map(drop)
    }

    /// Compares the account that the transaction of `version` read with the account that it would
    /// read now. `complete` adds the owed fees, which the memory does not contain.
    ///
    /// Returns `None` if the outcome could be different.
    pub(crate) fn validate_account(
        &self,
        read: &AccountRead,
        version: Version,
        complete: impl FnOnce(Address, Option<Account>) -> Option<Account>,
    ) -> Option<Shift> {
        self.hooks.at(Site::Compare, version);
        if read.is_old_contract && self.is_unwritten(read.at) {
            return read.shift(complete(read.address, read.seen));
        }
        let now = {
            let entry = self.accounts.get(read.at.0).lock();
            if entry.has_storage_below(version) != read.has_storage {
                return None;
            }
            entry.cell.value(version)?
        };
        read.shift(complete(read.address, now.value))
    }

    /// The change that `version` made to an account.
    pub(crate) fn change(&self, at: AccountRef, version: Version) -> Change {
        let cell = &self.accounts.get(at.0).lock().cell;
        let value = |below| cell.value(below).and_then(|seen| seen.value);
        Change::between(value(version), value(version.next()))
    }

    /// The number of changes of hot accounts that most readers do not tolerate.
    pub(crate) fn hot_changes(&self) -> u32 {
        self.hot_changes.load(Ordering::Acquire)
    }

    /// Code that a version below `below` has written.
    pub(crate) fn code(&self, hash: &B256, below: Version) -> Option<Bytecode> {
        let codes = self.codes.lock();
        codes.get(hash).filter(|(first, _)| *first < below).map(|(_, code)| code.clone())
    }

    fn hash_address(&self, address: Address) -> u64 {
        self.hasher.hash_one(address)
    }

    /// A hash that is the same in each block.
    fn lasting_hash(&self, address: Address, slot: U256) -> u64 {
        let [.., a, b, c, d] = address.into_array();
        self.hash_slot(AccountRef(u32::from_le_bytes([a, b, c, d])), slot)
    }

    fn hash_slot(&self, account: AccountRef, slot: U256) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        hasher.write_u32(account.0);
        for limb in slot.as_limbs() {
            hasher.write_u64(*limb);
        }
        hasher.finish()
    }
}
