//! Follows the derived words of one execution through its frames and slots.

use alloy_primitives::{Address, U256};
use revm::state::EvmState;

use super::{
    frame::{Frame, Operands},
    program::{InputSet, Program, Register, Word},
};
use crate::vm::classify;

/// The most slots that are inputs, or that hold a derived word.
const MAX_SLOTS: usize = InputSet::BITS as usize;
/// The most steps of a program.
const MAX_STEPS: usize = 8_192;
/// A finished program may have this many steps, and one more for each [`GAS_PER_STEP`]. So a block's gas bounds the
/// memory of its programs, and the time that the commit spends in them.
const FREE_STEPS: u64 = 128;
const GAS_PER_STEP: u64 = 128;
/// The most gas of the loop's instructions while a frame has derived words. These run more slowly.
const MAX_WATCHED_GAS: u64 = 262_144;
/// No step of the loop costs more.
const DEAREST_STEP: u64 = 32;

// An instruction adds fewer steps than there are words on the stack and in the recorded memory.
const _: () = assert!(2 * (MAX_STEPS + 2 * MAX_SLOTS + 1_024) < u16::MAX as usize);

/// Makes the [`Program`] of an execution. It belongs to the database, which decides about the inputs.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    is_on: bool,
    /// The read that the database has offered during the running instruction, and its value.
    offer: Option<(usize, U256)>,
    program: Program,
    slots: Vec<Slot>,
    /// The running frame.
    pub(in crate::vm) frame: Frame,
    /// The frames that wait for a call, each with the length of `undo` at that call. A frame without derived words is
    /// `None`, or is missing if it has called before the first input.
    callers: Vec<(Option<Frame>, usize)>,
    /// For each recorded store, the index of its slot and the word before.
    undo: Vec<(usize, Word)>,
    watched_gas: u64,
}

/// A slot that is an input, or that has held a derived word.
#[derive(Debug)]
struct Slot {
    address: Address,
    key: U256,
    /// The database's number for the read, if the slot is an input.
    read: Option<usize>,
    original: Word,
    /// A slot that is no input may have had earlier stores, which a failing frame undoes. So its value counts only if it
    /// has a tag.
    present: Word,
}

/// The operands of an `SSTORE`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Store {
    pub(super) key: U256,
    pub(super) new: Word,
}

/// The side of the database.
impl Recorder {
    /// Prepares for the next execution.
    pub(crate) fn start(&mut self, is_on: bool) {
        self.is_on = is_on;
        self.offer = None;
        self.watched_gas = 0;
        self.program.clear();
        if !self.slots.is_empty() {
            self.slots.clear();
            self.frame.clear();
            self.callers.clear();
            self.undo.clear();
        }
    }

    /// Whether a further read can become an input.
    pub(crate) const fn has_room(&self) -> bool {
        self.is_on && self.slots.len() < MAX_SLOTS
    }

    /// Offers the database's read with this number as an input. It becomes one only if `SLOAD` or `SSTORE` has caused it.
    pub(crate) const fn offer(&mut self, read: usize, value: U256) {
        self.offer = Some((read, value));
    }

    /// The program so far. It has no outputs yet.
    pub(crate) const fn program(&self) -> &Program {
        &self.program
    }

    /// Ends an execution that has left the journal `state`, and has spent this gas on instructions. Exchanges its
    /// program with `empty`.
    pub(crate) fn finish(&mut self, state: &EvmState, gas: u64, empty: &mut Program) {
        if self.slots.is_empty() {
            return;
        }
        let is_short = self.program.len() as u64 <= FREE_STEPS + gas / GAS_PER_STEP;
        if is_short && self.add_outputs(state).is_some() {
            std::mem::swap(&mut self.program, empty);
        }
    }

    /// Returns `None` if the journal has changed a slot behind the recorder's back, as by destroying its account.
    fn add_outputs(&mut self, state: &EvmState) -> Option<()> {
        for slot in
            self.slots.iter().filter(|slot| slot.read.is_some() || slot.present.tag.is_some())
        {
            let account = state.get(&slot.address)?;
            let stored = account.storage.get(&slot.key)?;
            let is_kept =
                classify(account).map_or(!stored.is_changed(), |change| change.account.is_some());
            let words = [slot.original, slot.present];
            let is_known =
                words.map(|word| word.value) == [stored.original_value, stored.present_value];
            (is_kept && is_known).then_some(())?;
            self.program.output(slot.address, slot.key, slot.read, words);
        }
        Some(())
    }
}

/// The side of the EVM.
impl Recorder {
    pub(in crate::vm) const fn is_on(&self) -> bool {
        self.is_on
    }

    pub(in crate::vm) fn has_slot_of(&self, accounts: &[Address]) -> bool {
        self.slots.iter().any(|slot| accounts.contains(&slot.address))
    }

    /// Ends the recording. The execution then depends on the exact value of each input.
    #[cold]
    pub(in crate::vm) fn give_up(&mut self) {
        self.start(false);
    }

    /// The gas that the loop may still spend beside derived words.
    pub(in crate::vm) const fn gas_left(&self) -> u64 {
        MAX_WATCHED_GAS - self.watched_gas
    }

    pub(in crate::vm) fn count_gas(&mut self, gas: u64) {
        self.watched_gas += gas;
        if self.gas_left() < DEAREST_STEP {
            self.give_up();
        }
    }

    /// Follows an instruction other than `SSTORE`.
    #[inline(never)]
    pub(in crate::vm) fn follow(&mut self, op: u8, stack: Operands<'_>) {
        if self.frame.follow(op, stack, &mut self.program).is_err() {
            self.give_up();
        }
        self.check_length();
    }

    /// Follows a jump whose target is a constant, and whose condition was the top of a stack with this height.
    #[inline(never)]
    pub(in crate::vm) fn branch(&mut self, height: usize, condition: U256) {
        self.program.branch(self.frame.take(Operands { height, words: &[condition] }, 0));
        self.check_length();
    }

    fn check_length(&mut self) {
        if self.program.len().max(self.undo.len()) > MAX_STEPS {
            self.give_up();
        }
    }

    /// The running frame waits for a new one.
    pub(in crate::vm) fn call(&mut self) {
        if !self.slots.is_empty() {
            let caller = self.frame.has_derived_words().then(|| std::mem::take(&mut self.frame));
            self.callers.push((caller, self.undo.len()));
        }
    }

    /// The running frame has ended. If it has failed, revm has undone its stores.
    pub(in crate::vm) fn end_frame(&mut self, has_failed: bool) {
        if self.slots.is_empty() {
            return;
        }
        let (caller, undo_from) = self.callers.pop().unwrap_or_default();
        match caller {
            Some(caller) => self.frame = caller,
            None => self.frame.clear(),
        }
        if has_failed {
            for (index, before) in self.undo.drain(undo_from..).rev() {
                self.slots[index].present = before;
            }
        }
    }

    /// An `SLOAD` or an `SSTORE` begins. An earlier offer belongs to another reader, which the recorder cannot follow.
    pub(super) const fn forget_offer(&mut self) {
        self.offer = None;
    }

    /// An `SLOAD` has succeeded, and has put its result at this index of the stack.
    pub(super) fn loaded(&mut self, address: Address, key: U256, index: usize) {
        if let Some(slot) = self.find_or_accept(address, key) {
            self.frame.set_tag(index, self.slots[slot].present.tag);
        }
    }

    /// Takes the operands of an `SSTORE`. Returns `None` if the stack lacks them.
    pub(super) fn begin_store(&mut self, stack: Operands<'_>) -> Option<Store> {
        stack.height.checked_sub(2)?;
        let key = self.frame.take(stack, 0);
        self.program.pin(key);
        Some(Store { key: key.value, new: self.frame.take(stack, 1) })
    }

    /// Whether the gas of a store may depend on an input that the execution has read before.
    pub(super) fn concerns(&self, address: Address, store: Store) -> bool {
        store.new.tag.is_some() || self.find(address, store.key).is_some()
    }

    pub(super) const fn has_offer(&self) -> bool {
        self.offer.is_some()
    }

    /// An `SSTORE` has succeeded. Its slot had these values before the transaction, and before this instruction.
    pub(super) fn stored(
        &mut self,
        address: Address,
        store: Store,
        [original, present]: [U256; 2],
    ) {
        let Store { key, new } = store;
        let index = match self.find_or_accept(address, key) {
            Some(index) => index,
            None if self.has_room() => self.add_slot(address, key, None, original),
            None => return self.give_up(),
        };
        let slot = &mut self.slots[index];
        let before = Word { value: present, tag: slot.present.tag };
        self.program.store([slot.original, before, new]);
        self.undo.push((index, before));
        slot.present = new;
        self.check_length();
    }

    fn find(&self, address: Address, key: U256) -> Option<usize> {
        self.slots.iter().position(|slot| slot.key == key && slot.address == address)
    }

    /// The index of a recorded slot. If the running instruction has read it from the database, it may be a new input.
    fn find_or_accept(&mut self, address: Address, key: U256) -> Option<usize> {
        match self.offer.take() {
            Some((read, value)) if self.has_room() => {
                let register = self.program.input(read);
                Some(self.add_slot(address, key, Some((read, register)), value))
            }
            _ => self.find(address, key),
        }
    }

    fn add_slot(
        &mut self,
        address: Address,
        key: U256,
        input: Option<(usize, Register)>,
        value: U256,
    ) -> usize {
        let (read, tag) = input.unzip();
        let original = Word { value, tag };
        self.slots.push(Slot { address, key, read, original, present: original });
        self.slots.len() - 1
    }
}
