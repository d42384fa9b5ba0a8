//! Reading the slots of the memory, and comparing them with what an execution has read.

use std::sync::atomic::Ordering::Relaxed;

use alloy_primitives::{Address, U256};

use super::{
    AccountRef, Cell, Changed, Distance, Heat, Memory, Reader, Sharing, SlotEntry, SlotRead,
    SlotRef, Verdict, Visible,
};
use crate::{
    block::position::Version,
    hooks::Site,
    vm::{InputSet, Program, Registers},
};

/// A slot as a reader sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeenSlot {
    pub(crate) at: SlotRef,
    pub(crate) value: U256,
    pub(crate) writer: Option<Version>,
    pub(crate) sharing: Sharing,
}

impl SlotEntry {
    /// `base` is the value in the parent state, if the reader has just loaded it.
    fn read(
        &mut self,
        memory: &Memory,
        mut reader: Reader,
        base: Option<U256>,
    ) -> Option<(Visible<U256>, Sharing)> {
        let sharing = self.heat.read(memory.distance(&self.cell, reader.below));
        if sharing == Sharing::Repaired {
            reader.register = None;
        }
        let seen = match base {
            Some(base) => self.cell.read_with_base(reader, base),
            None => self.cell.read(reader)?,
        };
        Some((seen, sharing))
    }
}

impl Memory {
    /// A slot of the account at `address` as `reader` sees it. `load` reads the parent state.
    pub(crate) fn slot<E>(
        &self,
        (address, account): (Address, AccountRef),
        slot: U256,
        reader: Reader,
        load: impl FnOnce() -> Result<U256, E>,
    ) -> Result<SeenSlot, E> {
        let hash = self.hash_slot(account, slot);
        self.hooks.at(Site::Lookup, reader.below);
        let found = self.slots.find(hash, &(account, slot)).and_then(|(handle, node)| {
            let mut entry = node.lock();
            self.hooks.at(Site::Found, reader.below);
            Some((handle, entry.read(self, reader, None)?))
        });
        let (handle, (seen, sharing)) = match found {
            Some(found) => found,
            None => {
                self.slots.expect(hash);
                let base = load()?;
                let heat =
                    if self.repairs { self.recalled_heat(address, slot) } else { Heat::default() };
                self.hooks.at(Site::Insert, reader.below);
                let new = || SlotEntry { heat, cell: Cell::default() };
                let (handle, node) = self.slots.find_or_insert(hash, (account, slot), new);
                let of_parent = (Visible { value: base, writer: None }, Sharing::Private);
                (handle, node.lock().read(self, reader, Some(base)).unwrap_or(of_parent))
            }
        };
        let Visible { value, writer } = self.after_wipes(account, reader.below, seen);
        Ok(SeenSlot { at: SlotRef(handle), value, writer, sharing })
    }

    /// Whether all versions still see a [constant](Sharing::Constant) slot of `account` as the parent state has it. This
    /// takes no lock.
    pub(crate) fn is_constant(&self, account: AccountRef, at: SlotRef) -> bool {
        !self.written_constants.contains(at.0) && !self.wiped.contains(account.0)
    }

    /// A slot of `account` after the versions below `below`, which are final. `None` if it is not
    /// in the memory.
    pub(crate) fn final_slot(
        &self,
        account: AccountRef,
        slot: U256,
        below: Version,
    ) -> Option<U256> {
        let known = self.with_slot(account, slot, |entry| entry.cell.value(below)).flatten();
        let of_parent = Visible { value: U256::ZERO, writer: None };
        let seen = self.after_wipes(account, below, known.unwrap_or(of_parent));
        (known.is_some() || seen.writer.is_some()).then_some(seen.value)
    }

    /// Whether the repairs of this slot succeed.
    pub(crate) fn is_repaired(&self, address: Address, slot: U256) -> bool {
        let of_entry = |account| self.with_slot(account, slot, |entry| entry.heat);
        let heat = self.find_account(address).and_then(of_entry);
        self.repairs && heat.unwrap_or_else(|| self.recalled_heat(address, slot)).is_repaired()
    }

    fn recalled_heat(&self, address: Address, slot: U256) -> Heat {
        Heat::with_score(self.experience.score(&self.lasting_hash(address, slot)))
    }

    /// The distance from `version` to the last write of a slot before it.
    pub(super) fn distance(&self, cell: &Cell<U256>, version: Version) -> Distance {
        if !cell.is_written() {
            return Distance::Unwritten;
        }
        let writer = cell.value(version).and_then(|seen| seen.writer);
        let gap = writer.map_or(u32::MAX, |writer| version.0 - writer.0);
        Distance::of(gap as usize, self.workers.load(Relaxed))
    }

    fn with_slot<T>(
        &self,
        account: AccountRef,
        slot: U256,
        look: impl FnOnce(&SlotEntry) -> T,
    ) -> Option<T> {
        let (_, node) = self.slots.find(self.hash_slot(account, slot), &(account, slot))?;
        Some(look(&node.lock()))
    }

    /// The value `seen`, or zero if the account's storage was cleared after it was written.
    fn after_wipes(
        &self,
        account: AccountRef,
        below: Version,
        seen: Visible<U256>,
    ) -> Visible<U256> {
        self.hooks.at(Site::Wipes, below);
        if !self.wiped.contains(account.0) {
            return seen;
        }
        let wipes = &self.accounts.get(account.0).lock().wipes;
        match wipes.iter().rev().find(|wipe| **wipe < below) {
            // The wiping transaction itself may have written the slot again, hence not `<=`.
            Some(wipe) if seen.writer.is_none_or(|writer| writer < *wipe) => {
                Visible { value: U256::ZERO, writer: Some(*wipe) }
            }
            _ => seen,
        }
    }

    /// Checks that the transaction of `version` would take the same path with the present values of the slots that it has
    /// read. Returns the inputs of its `program` that have changed. `registers` then has the program's results.
    pub(crate) fn validate_slots(
        &self,
        (reads, program): (&[SlotRead], &Program),
        version: Version,
        registers: &mut Registers,
    ) -> Result<InputSet, Changed> {
        let mut changed: InputSet = 0;
        registers.inputs.clear();
        for (index, read) in reads.iter().enumerate() {
            let now =
                self.present_value(read, version).ok_or(Changed::Slot(read.at, read.sharing))?;
            let input = registers.inputs.len();
            if program.reads().get(input) == Some(&index) {
                changed |= InputSet::from(now != read.seen) << input;
                registers.inputs.push(now);
            } else if now != read.seen {
                return Err(Changed::Slot(read.at, read.sharing));
            }
        }
        match program.run(registers) {
            Ok(()) => Ok(changed),
            Err(broken) => {
                let input = (broken.inputs & changed).trailing_zeros() as usize;
                debug_assert!(input < program.reads().len(), "a guard fails on its own inputs");
                let read = program.reads().get(input).map(|index| &reads[*index]);
                Err(read.map_or(Changed::Account, |read| Changed::Slot(read.at, read.sharing)))
            }
        }
    }

    fn present_value(&self, read: &SlotRead, version: Version) -> Option<U256> {
        self.hooks.at(Site::Compare, version);
        if read.sharing == Sharing::Constant && self.is_constant(read.account, read.at) {
            return Some(read.seen);
        }
        let now = self.slots.get(read.at.0).lock().cell.value(version)?;
        Some(self.after_wipes(read.account, version, now).value)
    }

    /// Adds a verdict to the heat of a slot. Returns whether the slot is [exact](Sharing::Exact).
    pub(crate) fn judge(&self, at: SlotRef, verdict: Verdict) -> bool {
        let heat = &mut self.slots.get(at.0).lock().heat;
        if heat.judge(verdict) {
            self.judged.lock().push(at);
        }
        heat.is_exact()
    }

    /// Keeps the verdicts of this block for later ones.
    pub(super) fn learn(&mut self) {
        for at in std::mem::take(self.judged.get_mut()) {
            let node = self.slots.get(at.0);
            let (account, slot) = node.key;
            let hash = self.lasting_hash(self.accounts.get(account.0).key, slot);
            self.experience.remember(hash, node.lock().heat.score);
        }
    }
}
