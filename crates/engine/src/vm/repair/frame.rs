//! The derived words on the stack and in the memory of one frame.

use std::ops::Range;

use alloy_primitives::U256;
use revm::{bytecode::opcode::*, interpreter::STACK_LIMIT};
use smallvec::SmallVec;

use super::program::{Program, Register, Word};
use crate::vm::arithmetic;

/// The most derived words in a frame's memory. Each use of the memory looks at all of them.
const MAX_IN_MEMORY: usize = 16;
const WORD_BYTES: usize = 32;

/// The recorder does not know what the instruction does to the stack and the memory.
pub(super) struct UnknownInstruction;

#[derive(Debug)]
pub(in crate::vm) struct Frame {
    /// The tags of the stack from its bottom. Places above its height have none.
    tags: Box<[Option<Register>; STACK_LIMIT]>,
    /// The number of tags.
    tagged: usize,
    /// The derived words in memory, with their offsets. They do not overlap.
    memory: SmallVec<(usize, Word), 1>,
}

impl Default for Frame {
    fn default() -> Self {
        Self { tags: Box::new([None; STACK_LIMIT]), tagged: 0, memory: SmallVec::new() }
    }
}

/// The stack before an instruction.
#[derive(Clone, Copy)]
pub(in crate::vm) struct Operands<'s> {
    pub(in crate::vm) height: usize,
    /// At least the instruction's operands, as far as the stack has them. The top comes last.
    pub(in crate::vm) words: &'s [U256],
}

impl Operands<'_> {
    fn get(self, depth: usize) -> U256 {
        self.words[self.words.len() - 1 - depth]
    }

    /// The `len` bytes of memory whose offset is the operand at `depth`.
    fn bytes(self, depth: usize, len: usize) -> Range<usize> {
        let offset: usize = self.get(depth).saturating_to();
        offset..offset.saturating_add(len)
    }
}

impl Frame {
    pub(super) fn clear(&mut self) {
        if std::mem::take(&mut self.tagged) > 0 {
            self.tags.fill(None);
        }
        self.memory.clear();
    }

    #[inline(always)]
    pub(in crate::vm) fn has_derived_words(&self) -> bool {
        self.tagged > 0 || !self.memory.is_empty()
    }

    /// Whether the word at `depth` of a stack with this height is derived.
    #[inline(always)]
    pub(in crate::vm) fn is_derived(&self, height: usize, depth: usize) -> bool {
        self.tag(height.wrapping_sub(1 + depth)).is_some()
    }

    /// Whether an instruction with at most two operands, and with no other use of the memory than `MLOAD` and `MSTORE`,
    /// may use a derived word.
    #[inline(always)]
    pub(in crate::vm) fn concerns(&self, op: u8, height: usize) -> bool {
        self.is_derived(height, 0)
            || self.is_derived(height, 1)
            || (matches!(op, MLOAD | MSTORE) && !self.memory.is_empty())
    }

    /// An index outside the stack wraps around. Only an instruction that fails writes one, and it ends the frame.
    #[inline(always)]
    fn tag(&self, index: usize) -> Option<Register> {
        self.tags[index % STACK_LIMIT]
    }

    #[inline(always)]
    pub(super) fn set_tag(&mut self, index: usize, tag: Option<Register>) {
        let before = std::mem::replace(&mut self.tags[index % STACK_LIMIT], tag);
        self.tagged = self.tagged + usize::from(tag.is_some()) - usize::from(before.is_some());
    }

    /// The operand at `depth`, whose place on the stack loses its tag.
    #[inline(always)]
    pub(super) fn take(&mut self, stack: Operands<'_>, depth: usize) -> Word {
        let index = stack.height - 1 - depth;
        let tag = self.tag(index);
        self.set_tag(index, None);
        Word { value: stack.get(depth), tag }
    }

    /// Follows a `DUP` on a stack of this height, which suffices for it.
    #[inline(always)]
    pub(in crate::vm) fn dup(&mut self, op: u8, height: usize) {
        self.set_tag(height, self.tag(height - 1 - usize::from(op - DUP1)));
    }

    /// The same for a `SWAP`.
    #[inline(always)]
    pub(in crate::vm) fn swap(&mut self, op: u8, height: usize) {
        let other = height - 2 - usize::from(op - SWAP1);
        self.tags.swap(other % STACK_LIMIT, (height - 1) % STACK_LIMIT);
    }

    /// The same for a `POP`.
    #[inline(always)]
    pub(in crate::vm) fn pop(&mut self, height: usize) {
        self.set_tag(height - 1, None);
    }

    /// Follows an instruction other than `SSTORE`, as if it succeeds. If it fails, the frame ends, and the guards so
    /// far cover the reason.
    pub(super) fn follow(
        &mut self,
        op: u8,
        stack: Operands<'_>,
        program: &mut Program,
    ) -> Result<(), UnknownInstruction> {
        let inputs = usize::from(OpCode::info_by_op(op).ok_or(UnknownInstruction)?.inputs());
        match op {
            _ if stack.height < inputs => {}
            DUP1..=DUP16 => self.dup(op, stack.height),
            SWAP1..=SWAP16 => self.swap(op, stack.height),
            POP => self.pop(stack.height),
            _ if arithmetic::is_known(op) => {
                let top = self.take(stack, 0);
                let next = (inputs == 2).then(|| self.take(stack, 1));
                self.set_tag(stack.height - inputs, program.compute(op, top, next));
            }
            _ => return self.consume(op, inputs, stack, program),
        }
        Ok(())
    }

    /// Follows an instruction that computes no derived word from its `inputs`.
    #[inline(never)]
    fn consume(
        &mut self,
        op: u8,
        inputs: usize,
        stack: Operands<'_>,
        program: &mut Program,
    ) -> Result<(), UnknownInstruction> {
        let mut stored = Word::default();
        for depth in 0..inputs {
            let word = self.take(stack, depth);
            match (op, depth) {
                (JUMPI, 1) => program.branch(word),
                (MSTORE, 1) => stored = word,
                _ => program.pin(word),
            }
        }
        match op {
            MLOAD => {
                let tag = self.load(stack.bytes(0, WORD_BYTES), program);
                self.set_tag(stack.height - 1, tag);
            }
            MSTORE => self.store(stack.bytes(0, WORD_BYTES), stored, program),
            MSTORE8 => self.pin_memory(stack.bytes(0, 1), program),
            _ => {
                for (offset, len) in memory_operands(op)? {
                    self.pin_memory(stack.bytes(*offset, stack.get(*len).saturating_to()), program);
                }
            }
        }
        Ok(())
    }

    fn load(&mut self, bytes: Range<usize>, program: &mut Program) -> Option<Register> {
        if let Some((_, word)) = self.memory.iter().find(|(offset, _)| *offset == bytes.start) {
            return word.tag;
        }
        self.pin_memory(bytes, program);
        None
    }

    fn store(&mut self, bytes: Range<usize>, word: Word, program: &mut Program) {
        self.memory.retain(|(offset, _)| *offset != bytes.start);
        self.pin_memory(bytes.clone(), program);
        if word.tag.is_some() && self.memory.len() < MAX_IN_MEMORY {
            self.memory.push((bytes.start, word));
        } else {
            program.pin(word);
        }
    }

    /// Pins each word that overlaps `bytes`. It is then no longer derived.
    fn pin_memory(&mut self, bytes: Range<usize>, program: &mut Program) {
        self.memory.retain(|(offset, word)| {
            let overlaps =
                bytes.start.max(*offset) < bytes.end.min(offset.saturating_add(WORD_BYTES));
            if overlaps {
                program.pin(*word);
            }
            !overlaps
        });
    }
}

/// For each part of the memory that an instruction reads or writes, the depths of its offset and its length.
///
/// The list of instructions without memory is explicit, so that an instruction of a later fork ends the recording.
const fn memory_operands(op: u8) -> Result<&'static [(usize, usize)], UnknownInstruction> {
    Ok(match op {
        KECCAK256 | LOG0..=LOG4 | RETURN | REVERT => &[(0, 1)],
        CALLDATACOPY | CODECOPY | RETURNDATACOPY => &[(0, 2)],
        EXTCODECOPY => &[(1, 3)],
        MCOPY => &[(0, 2), (1, 2)],
        CREATE | CREATE2 => &[(1, 2)],
        CALL | CALLCODE => &[(3, 4), (5, 6)],
        DELEGATECALL | STATICCALL => &[(2, 3), (4, 5)],
        STOP | ADDMOD | MULMOD | EXP | CLZ | ADDRESS..=SLOTNUM | SLOAD | JUMP..=TSTORE => &[],
        PUSH0..=PUSH32 | INVALID | SELFDESTRUCT => &[],
        _ => return Err(UnknownInstruction),
    })
}
