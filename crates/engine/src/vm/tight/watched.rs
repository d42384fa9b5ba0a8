//! The tight loop for a frame with [derived words](crate::vm::repair).

use alloy_primitives::U256;
use revm::{
    bytecode::opcode::{DUP1, DUP16, JUMPI, PUSH0, PUSH2, PUSH32, SWAP1, SWAP16},
    interpreter::Interpreter,
};

use super::{Machine, with_machine};
use crate::vm::repair::{Operands, Recorder};

/// For each instruction of the loop, a bound on the words that it takes from the stack, or looks at.
static REACH: [u8; 256] = {
    let mut reach = [0; 256];
    let mut op = u8::MAX;
    while op > 0 {
        reach[op as usize] = match op {
            // The loop executes it together with a following jump.
            PUSH2 => 1,
            PUSH0..=PUSH32 => 0,
            DUP1..=DUP16 => op - DUP1 + 1,
            SWAP1..=SWAP16 => op - SWAP1 + 2,
            _ => 2,
        };
        op -= 1;
    }
    reach
};

/// Does the same as [`run_common`](super::run_common), and shows each instruction that can reach a derived word to
/// `recorder`. Also stops when the frame has no such word any more.
#[inline(never)]
pub(in crate::vm) fn run_watched(
    interpreter: &mut Interpreter,
    withheld: u64,
    recorder: &mut Recorder,
) {
    let most = recorder.instructions_left();
    let mut count = 0;
    with_machine(
        interpreter,
        withheld,
        #[inline(always)]
        |machine| {
            let mut watched = recorder.watched_height();
            while watched > 0 && count < most {
                count += 1;
                if machine.watched_step(&mut watched, recorder).is_none() {
                    break;
                }
            }
        },
    );
    recorder.count_instructions(count);
}

impl Machine<'_> {
    /// As [`step`](Self::step). The recorder sees the instruction only after its success, because revm executes it
    /// otherwise, and shows it again.
    #[inline(always)]
    fn watched_step(&mut self, watched: &mut usize, recorder: &mut Recorder) -> Option<()> {
        let op = *self.code.get(self.pc())?;
        let height = self.stack.len();
        let is_watched = height < *watched + usize::from(REACH[usize::from(op)]);
        let is_branch = is_watched && op == PUSH2 && self.code.get(self.pc() + 3) == Some(&JUMPI);
        let operands = if is_branch {
            // The target of this jump is a constant, and its value does not matter.
            Some((JUMPI, height + 1, [self.stack.get(0)?, U256::ZERO]))
        } else if is_watched && op < PUSH0 {
            Some((op, height, [1, 0].map(|depth| self.stack.get(depth).unwrap_or_default())))
        } else {
            None
        };
        self.step()?;
        if is_watched {
            if !recorder.moves(op, height)
                && let Some((op, height, words)) = &operands
            {
                recorder.follow(*op, Operands { height: *height, words });
            }
            *watched = recorder.watched_height();
        }
        Some(())
    }
}
