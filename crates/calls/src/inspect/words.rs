//! Geth's error messages for failed frames.
//!
//! Geth's messages have details that revm's results lack, such as the invalid opcode or the height
//! of the stack. The last step of the frame has them, so this module remembers it. A frame is
//! identified by its position in the order in which frames begin, which is also their order in the
//! trace.

use std::collections::BTreeMap;

use alloy_rpc_types_trace::geth::CallFrame;
use revm::{
    bytecode::opcode::OpCode,
    interpreter::{
        InstructionResult, Interpreter,
        interpreter_types::{Jumps, LoopControl},
    },
};

/// The highest number of values on the stack.
const STACK_LIMIT: usize = 1024;

/// The messages for failed frames.
#[derive(Debug, Default)]
pub(super) struct Words {
    /// The positions of the running frames.
    open: Vec<usize>,
    begun: usize,
    last: Option<Step>,
    /// Messages by the position of the frame.
    failures: BTreeMap<usize, String>,
}

/// The last step of a frame.
#[derive(Clone, Copy, Debug)]
struct Step {
    frame: usize,
    opcode: u8,
    stack: usize,
    /// Whether the step ended its frame without an error.
    has_returned: bool,
}

impl Words {
    /// A frame begins.
    pub(super) fn begin(&mut self) {
        self.open.push(self.begun);
        self.begun += 1;
    }

    /// A step begins in the innermost frame.
    pub(super) fn step(&mut self, interpreter: &Interpreter) {
        let (opcode, stack) = (interpreter.bytecode.opcode(), interpreter.stack.len());
        let step = |frame: &usize| Step { frame: *frame, opcode, stack, has_returned: false };
        self.last = self.open.last().map(step);
    }

    /// The step ends.
    pub(super) fn step_end(&mut self, interpreter: &mut Interpreter) {
        let result = interpreter.bytecode.instruction_result();
        if let (Some(last), Some(result)) = (&mut self.last, result) {
            last.has_returned = result.is_ok();
        }
    }

    /// The innermost frame ends.
    pub(super) fn end(&mut self, result: InstructionResult) {
        let Some(frame) = self.open.pop() else { return };
        let last = self.last.filter(|last| last.frame == frame);
        if let Some(word) = word(result, last) {
            self.failures.insert(frame, word);
        }
    }

    /// Puts the messages into the frames of `root`.
    pub(super) fn correct(&self, root: &mut CallFrame) {
        let mut failures = self.failures.clone();
        let mut frames = vec![root];
        let mut position = 0;
        while let Some(frame) = frames.pop().filter(|_| !failures.is_empty()) {
            if let Some(word) = failures.remove(&position) {
                frame.error = Some(word);
            }
            position += 1;
            // The trace lists self-destructs as frames, but they have no position.
            frames.extend(frame.calls.iter_mut().rev().filter(|call| call.typ != "SELFDESTRUCT"));
        }
    }
}

/// Geth's message for a frame that ended with `result` after the step `last`; `None` if
/// revm-inspectors has the same message.
fn word(result: InstructionResult, last: Option<Step>) -> Option<String> {
    use InstructionResult as Result;
    Some(match (result, last) {
        // The frame returned the code, but could not pay for storing it.
        (Result::OutOfGas, Some(Step { has_returned: true, .. })) => {
            "contract creation code storage out of gas".to_owned()
        }
        (Result::MemoryOOG | Result::MemoryLimitOOG, _) => "out of gas".to_owned(),
        (Result::InvalidOperandOOG, _) => "gas uint64 overflow".to_owned(),
        (Result::OpcodeNotFound | Result::NotActivated, Some(Step { opcode, .. })) => {
            match OpCode::new(opcode) {
                Some(known) => format!("invalid opcode: {}", known.as_str()),
                None => format!("invalid opcode: opcode {opcode:#x} not defined"),
            }
        }
        (Result::StackUnderflow, Some(Step { opcode, stack, .. })) => {
            let required = OpCode::new(opcode).map_or(0, |opcode| opcode.inputs());
            format!("stack underflow ({stack} <=> {required})")
        }
        (Result::StackOverflow, Some(Step { stack, .. })) => {
            // An opcode that can overflow the stack adds exactly one value.
            format!("stack limit reached {stack} ({})", STACK_LIMIT - 1)
        }
        _ => return None,
    })
}
