//! The derived words on the stack and in the memory of one frame.

use std::ops::Range;

use alloy_primitives::U256;
use revm::bytecode::opcode::*;
use smallvec::SmallVec;

use super::program::{Program, Register, Word};
use crate::vm::arithmetic;

/// The most derived words in a frame's memory. Each use of the memory looks at all of them.
const MAX_IN_MEMORY: usize = 16;
const WORD_BYTES: usize = 32;

/// The recorder does not know what the instruction does to the stack and the memory.
pub(super) struct UnknownInstruction;

#[derive(Debug, Default)]
pub(super) struct Frame {
    /// The tags of the stack from its bottom, up to the highest derived word.
    tags: Vec<Option<Register>>,
    /// The derived words in memory, with their offsets. They do not overlap.
    memory: SmallVec<[(usize, Word); 1]>,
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
        self.tags.clear();
        self.memory.clear();
    }

    /// The height from which on the stack has no derived word; 0 if the frame has none. While the memory has one, no
    /// stack is that high.
    #[inline(always)]
    pub(super) fn watched_height(&self) -> usize {
        if self.memory.is_empty() { self.tags.len() } else { usize::from(u16::MAX) }
    }

    #[inline(always)]
    fn tag(&self, index: usize) -> Option<Register> {
        self.tags.get(index).copied().flatten()
    }

    #[inline(always)]
    pub(super) fn set_tag(&mut self, index: usize, tag: Option<Register>) {
        if let Some(place) = self.tags.get_mut(index) {
            *place = tag;
            while self.tags.last() == Some(&None) {
                self.tags.pop();
            }
        } else if tag.is_some() {
            self.tags.resize(index, None);
            self.tags.push(tag);
        }
    }

    /// The operand at `depth`, whose place on the stack loses its tag.
    #[inline(always)]
    pub(super) fn take(&mut self, stack: Operands<'_>, depth: usize) -> Word {
        let index = stack.height - 1 - depth;
        let tag = self.tag(index);
        self.set_tag(index, None);
        Word { value: stack.get(depth), tag }
    }

    /// Follows a `DUP`, a `SWAP` or a `POP` on a stack of this height, which suffices for it. Returns `false` for
    /// other instructions.
    #[inline(always)]
    pub(super) fn moves(&mut self, op: u8, height: usize) -> bool {
        match op {
            DUP1..=DUP16 => self.set_tag(height, self.tag(height - 1 - usize::from(op - DUP1))),
            SWAP1..=SWAP16 => {
                let other = height - 2 - usize::from(op - SWAP1);
                let of_other = self.tag(other);
                self.set_tag(other, self.tag(height - 1));
                self.set_tag(height - 1, of_other);
            }
            POP => self.set_tag(height - 1, None),
            _ => return false,
        }
        true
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
        if stack.height < inputs || self.moves(op, stack.height) {
            return Ok(());
        }
        if arithmetic::is_known(op) {
            let top = self.take(stack, 0);
            let next = (inputs == 2).then(|| self.take(stack, 1));
            self.set_tag(stack.height - inputs, program.compute(op, top, next));
            return Ok(());
        }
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
