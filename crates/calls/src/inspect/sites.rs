//! Records where in the code a transaction changes the state, for a reader with source maps.

use std::{collections::BTreeMap, iter};

use alloy_primitives::{Address, Bytes, U256};
use revm::{
    bytecode::opcode,
    interpreter::{
        Interpreter,
        interpreter_types::{InputsTr as _, Jumps as _},
    },
};

/// Upper bound on the recorded jumps and writes of a transaction. Later writes have no site.
const MAX_STEPS: usize = 1 << 16;

/// The call frames of a transaction, and its writes in them.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sites {
    frames: Vec<Frame>,
    /// The written values of each slot. Without a slot, one stands for a creation, and zero for a read of the balance.
    writes: BTreeMap<(Address, Option<U256>), Vec<Write>>,
    now: Option<Point>,
    steps: usize,
}

type Write = (Point, U256);

/// An instruction in a call frame: the code, the offsets of the earlier `JUMP`s, and its own offset.
pub(super) type Site<'s> = (&'s [u8], &'s [u32], u32);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Frame {
    code: Bytes,
    jumps: Vec<u32>,
    caller: Option<Point>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Point {
    frame: usize,
    jumps: usize,
    pc: u32,
}

impl Sites {
    pub(super) fn enter(&mut self) {
        let caller = self.now.replace(Point { frame: self.frames.len(), jumps: 0, pc: 0 });
        self.frames.push(Frame { caller, ..Frame::default() });
    }

    pub(super) fn begin(&mut self, code: Bytes) {
        if let Some(frame) = self.frames.last_mut() {
            frame.code = code;
        }
    }

    pub(super) fn leave(&mut self) {
        self.now = self.now.and_then(|it| self.frames[it.frame].caller);
    }

    pub(super) fn step(&mut self, interpreter: &Interpreter) {
        let Some(now) = self.now.as_mut().filter(|_| self.steps < MAX_STEPS) else { return };
        now.pc = u32::try_from(interpreter.bytecode.pc()).unwrap_or(u32::MAX);
        let (slot, value) = match (interpreter.bytecode.opcode(), &interpreter.stack.data()[..]) {
            (opcode::JUMP, _) => {
                (now.jumps, self.steps) = (now.jumps + 1, self.steps + 1);
                return self.frames[now.frame].jumps.push(now.pc);
            }
            (opcode::SSTORE, [.., value, slot]) => (Some(*slot), *value),
            (opcode::CREATE | opcode::CREATE2, _) => (None, U256::ONE),
            (opcode::SELFBALANCE, _) => (None, U256::ZERO),
            _ => return,
        };
        self.steps += 1;
        self.writes
            .entry((interpreter.input.target_address(), slot))
            .or_default()
            .push((*now, value));
    }

    /// The call stacks of the writes that have changed a slot from `before` to `after`. A lock in the same slot is left out.
    pub fn of_slot(
        &self,
        address: Address,
        slot: U256,
        [before, after]: [U256; 2],
    ) -> impl Iterator<Item = Vec<Site<'_>>> {
        let mut last = before;
        let mut lasts = move |value: U256| {
            !((std::mem::replace(&mut last, value) ^ value) & (before ^ after)).is_zero()
        };
        let writes = self.writes.get(&(address, Some(slot))).into_iter().flatten();
        writes.filter(move |(_, value)| lasts(*value)).map(|(point, _)| self.stack(*point))
    }

    /// The call stacks in which a contract `creates` others, or else reads its balance.
    pub fn of_account(
        &self,
        address: Address,
        creates: bool,
    ) -> impl Iterator<Item = Vec<Site<'_>>> {
        let uses = self.writes.get(&(address, None)).into_iter().flatten();
        uses.filter(move |(_, it)| it.is_zero() != creates).map(|(point, _)| self.stack(*point))
    }

    /// The innermost frame comes first.
    fn stack(&self, point: Point) -> Vec<Site<'_>> {
        let points = iter::successors(Some(point), |it| self.frames[it.frame].caller);
        let site = |Point { frame, jumps, pc }| {
            (&self.frames[frame].code[..], &self.frames[frame].jumps[..jumps], pc)
        };
        points.map(site).collect()
    }
}
