//! The tight loop for a frame with [derived words](crate::vm::repair).

use revm::{
    bytecode::opcode::{DUP1, JUMPI, POP, PUSH1, PUSH2, SWAP1, SWAP16},
    interpreter::Interpreter,
};

use super::{Machine, with_machine};
use crate::vm::repair::{Operands, Recorder};

/// Does the same as [`run_common`](super::run_common), and shows each instruction that can reach a derived word to
/// `recorder`. Also stops when the frame has no such word any more.
#[inline(never)]
pub(in crate::vm) fn run_watched(
    interpreter: &mut Interpreter,
    withheld: u64,
    recorder: &mut Recorder,
) {
    let before = interpreter.gas.remaining();
    with_machine(
        interpreter,
        withheld.max(before.saturating_sub(recorder.gas_left())),
        #[inline(always)]
        |machine| while machine.watched_step(recorder).is_some() {},
    );
    recorder.count_gas(before - interpreter.gas.remaining());
}

impl Machine<'_> {
    /// As [`step`](Self::step), but also returns `None` after the last derived word has gone. The recorder sees an
    /// instruction only after its success, because revm executes it otherwise, and shows it again.
    #[inline(always)]
    fn watched_step(&mut self, recorder: &mut Recorder) -> Option<()> {
        let op = *self.code.get(self.pc())?;
        let height = self.stack.len();
        if op == POP {
            self.compute(POP)?;
            recorder.frame.pop(height);
        } else if op < PUSH1 {
            if !recorder.frame.concerns(op, height) {
                return self.compute(op);
            }
            let next = self.stack.get(1).unwrap_or_default();
            let words = [next, self.stack.get(0).unwrap_or_default()];
            self.compute(op)?;
            recorder.follow(op, Operands { height, words: &words });
        } else if op < DUP1 {
            // The loop executes a `PUSH2` together with a following jump.
            let is_branch = op == PUSH2
                && recorder.frame.is_derived(height, 0)
                && self.code.get(self.pc() + 3) == Some(&JUMPI);
            if !is_branch {
                return self.push(op);
            }
            let condition = self.stack.get(0)?;
            self.push_two()?;
            recorder.branch(height, condition);
        } else if op < SWAP1 {
            return self.dup(op).map(|()| recorder.frame.dup(op, height));
        } else if op <= SWAP16 {
            return self.swap(op).map(|()| recorder.frame.swap(op, height));
        } else {
            return None;
        }
        recorder.frame.has_derived_words().then_some(())
    }
}
