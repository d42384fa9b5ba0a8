//! How a worker reads slots: from its own copies or from the memory, and as inputs of a repair or as exact values.

use std::hash::{Hash, Hasher};

use alloy_primitives::{Address, U256, map::HashMap};
use revm::state::EvmState;
use warpline_primitives::StateSource;

use super::WorkerDb;
use crate::{
    block::position::Version,
    hooks::Site,
    parallel::{
        memory::{AccountRef, SeenSlot, Sharing, SlotRead, Verdict},
        mode::{Interrupted, Interruption, Mode},
    },
    vm::{Broken, InputSet},
};

/// The most slots of which a worker has copies.
const MAX_COPIES: usize = 1_024;
/// A copy of a repaired slot serves this many transactions. An older one could be so far off that guards fail.
const COPY_LIFE: u32 = 64;

/// A worker's copies of constant and repaired slots, each with the version that has read it.
pub(super) type Copies = HashMap<Key, (Version, SlotRead)>;

#[derive(PartialEq, Eq)]
pub(super) struct Key(AccountRef, U256);

/// Each read asks for a copy. The hasher takes integers much faster than the bytes of an array.
impl Hash for Key {
    #[inline]
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
        self.1.as_limbs().iter().for_each(|limb| hasher.write_u64(*limb));
    }
}

impl<S: StateSource> WorkerDb<'_, S> {
    pub(super) fn read_slot(
        &mut self,
        address: Address,
        account: AccountRef,
        slot: U256,
    ) -> Result<U256, Interrupted> {
        self.check_halted()?;
        self.check_outdated()?;
        let mut read = match self.copy_of(account, slot) {
            Some(read) => read,
            None => self.read_shared_slot(address, account, slot)?,
        };
        if self.mode != Mode::Speculative {
            return Ok(read.seen);
        }
        let index = self.reads.slots.len();
        if self.recorder.has_room() {
            if self.rehearses || self.scheduler.hooks.spuriously(Site::Misread, self.version) {
                read.sharing = Sharing::Repaired;
                // Neighbouring values take the same path most often, and so pass a guard that is too weak.
                let is_off = (index + self.version.0 as usize) % 2 == 1;
                read.seen = read.seen.wrapping_add(U256::from(is_off));
            }
            if read.sharing.is_recorded() {
                self.recorder.offer(index, read.seen);
            }
        } else if read.sharing.is_recorded() {
            read.sharing = Sharing::Private;
        }
        self.reads.slots.push(read);
        Ok(read.seen)
    }

    /// Avoids the lock that all users of a popular slot would share. The memory then does not know this reader, so only
    /// the commit notices a later write.
    fn copy_of(&self, account: AccountRef, slot: U256) -> Option<SlotRead> {
        let (copied, read) = self.copies.get(&Key(account, slot))?;
        let is_usable = match read.sharing {
            Sharing::Constant => self.memory.is_constant(account, read.at),
            _ => self.recorder.has_room() && self.version.0.wrapping_sub(copied.0) < COPY_LIFE,
        };
        is_usable.then_some(*read)
    }

    /// Forgets the copies, after one of them has turned out to be too old.
    pub(crate) fn forget_repaired_slots(&mut self) {
        self.copies.retain(|_, (_, read)| read.sharing == Sharing::Constant);
    }

    fn read_shared_slot(
        &mut self,
        address: Address,
        account: AccountRef,
        slot: U256,
    ) -> Result<SlotRead, Interrupted> {
        let seen = self.look_up_slot(address, account, slot)?;
        self.scheduler.hooks.at(Site::Record, self.version);
        let SeenSlot { at, value, writer, sharing } = seen;
        let is_repaired = sharing == Sharing::Repaired && self.recorder.has_room();
        if !is_repaired && let Some(writer) = self.under_revision(writer) {
            return self.interrupt(Interruption::Blocked(writer));
        }
        if sharing == Sharing::Exact || !self.repairs {
            self.saw_watched |= writer.is_some() && writer == self.watched;
        }
        // A wipe gives an unwritten slot a writer.
        let sharing = if sharing == Sharing::Constant && writer.is_some() {
            Sharing::Private
        } else {
            sharing
        };
        let read = SlotRead { at, account, seen: value, sharing };
        if is_repaired || sharing == Sharing::Constant {
            if self.copies.len() >= MAX_COPIES {
                self.copies.clear();
            }
            self.copies.insert(Key(account, slot), (self.version, read));
        }
        Ok(read)
    }

    fn look_up_slot(
        &mut self,
        address: Address,
        account: AccountRef,
        slot: U256,
    ) -> Result<SeenSlot, Interrupted> {
        let load = || self.missed().storage(address, slot);
        match self.memory.slot((address, account), slot, self.reader(), load) {
            Ok(seen) => Ok(seen),
            Err(error) => self.interrupt(Interruption::Source(error)),
        }
    }

    /// Ends the recording of an execution that has left the journal `state`, and judges the slots that are on trial.
    pub(super) fn finish_recording(&mut self, state: &EvmState) {
        let gas = self.computed_gas();
        self.recorder.finish(state, gas, &mut self.reads.program);
        let is_on_trial = |read: &SlotRead| read.sharing == Sharing::Trial;
        if !self.reads.slots.iter().any(is_on_trial) {
            return;
        }
        if self.reads.program.is_empty() {
            for read in self.reads.slots.iter().filter(|read| is_on_trial(read)) {
                self.memory.judge(read.at, Verdict::Strike);
            }
        } else {
            self.try_repair(state);
        }
    }

    /// Asks whether the transaction could be repaired if it followed itself. That needs no conflict, so the first
    /// transactions of a block already find its hot slots. A slot that the transaction only reads gets the next number.
    fn try_repair(&mut self, state: &EvmState) {
        let Self { reads, registers, memory, .. } = self;
        let mut on_trial: InputSet = 0;
        let mut written: InputSet = 0;
        registers.inputs.clear();
        for (input, (address, key, index)) in reads.program.input_slots().enumerate() {
            let read = &reads.slots[index];
            let after = state[&address].storage[&key].present_value;
            on_trial |= InputSet::from(read.sharing == Sharing::Trial) << input;
            written |= InputSet::from(after != read.seen) << input;
            registers.inputs.push(match read.sharing {
                Sharing::Trial if after == read.seen => after.wrapping_add(U256::ONE),
                Sharing::Trial => after,
                _ => read.seen,
            });
        }
        let (judged, verdict) = match reads.program.run(registers) {
            Ok(()) => (written, Verdict::Credit),
            Err(Broken { inputs, is_pin: true }) => (inputs, Verdict::Pinned),
            Err(Broken { inputs, is_pin: false }) => (inputs, Verdict::Strike),
        };
        for (input, index) in reads.program.reads().iter().enumerate() {
            if (judged & on_trial) >> input & 1 == 1 {
                memory.judge(reads.slots[*index].at, verdict);
            }
        }
    }
}
