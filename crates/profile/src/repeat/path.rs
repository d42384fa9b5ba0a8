//! Finds a caller's own state, by running a copy of a call in step with the original.
//!
//! Where the same instruction accesses another slot in the copy, that slot belongs to the user, and gets the value of
//! the original's slot. This needs no storage layout, so it also works for assembly and Vyper.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::{Address, Bytes, U256, address, hex};
use revm::{
    Inspector,
    bytecode::opcode as op,
    interpreter::{
        CallInputs, CallOutcome, Interpreter,
        interpreter_types::{InputsTr as _, Jumps as _},
    },
};

use crate::sandbox::{CHEATCODES, Context, Setting, Slot, State as _, answered};

/// `ecrecover`, and the verification of P-256 signatures (EIP-7951).
const SIGNATURE_CHECKS: [Address; 2] =
    [Address::with_last_byte(1), address!("0000000000000000000000000000000000000100")];

/// `onERC721Received`, `onERC1155Received` and `onERC1155BatchReceived`.
const RECEIVER_HOOKS: [[u8; 4]; 3] = [hex!("150b7a02"), hex!("f23a6e61"), hex!("bc197c81")];

/// What a call has met on its way.
#[derive(Debug, Default)]
pub(super) struct Path {
    /// The slots that each instruction has accessed, by the length of its code and its offset.
    pub(super) accesses: BTreeMap<(usize, usize), Vec<Slot>>,
    /// Whether some slot differs from the original's.
    pub(super) has_moved: bool,
    /// The differing slots that were empty.
    pub(super) own: BTreeSet<Slot>,
    /// Numbers that the call has found to be below a stored one, such as an index and an array's length.
    pub(super) bounds: BTreeSet<(U256, Slot)>,
    /// The contracts that are told of received tokens.
    pub(super) receivers: BTreeSet<Address>,
    pub(super) checks_signature: bool,
    /// Whether a mock has replaced a call that may write.
    pub(super) uses_mock: bool,
}

/// The original's path, and a function that gives the new user's value for each of its slots.
pub(super) type Original<'o> = (&'o Path, &'o dyn Fn(Slot) -> U256);

pub(super) struct Walker<'w> {
    setting: &'w Setting,
    original: Option<Original<'w>>,
    last: Option<Slot>,
    pub(super) path: Path,
}

impl<'w> Walker<'w> {
    pub(super) fn new(setting: &'w Setting, original: Option<Original<'w>>) -> Self {
        Self { setting, original, last: None, path: Path::default() }
    }

    fn access(&mut self, site: (usize, usize), slot: Slot, context: &mut Context<'_>) {
        let accesses = self.path.accesses.entry(site).or_default();
        let state = &mut context.journaled_state.database;

        if let Some((path, adapt)) = self.original
            && let Some(model) = path.accesses.get(&site).and_then(|it| it.get(accesses.len()))
            && *model != slot
        {
            self.path.has_moved = true;
            // A slot with a value, such as a shard, is no new user's.
            if state.slot(slot).is_zero() && self.path.own.insert(slot) {
                state.slots.insert(slot, adapt(*model));
            }
        }
        accesses.push(slot);
        self.last = Some(slot);
    }
}

impl<'s> Inspector<Context<'s>> for Walker<'_> {
    fn step(&mut self, interpreter: &mut Interpreter, context: &mut Context<'s>) {
        match (interpreter.bytecode.opcode(), &interpreter.stack.data()[..]) {
            (op::SLOAD | op::SSTORE, [.., slot]) => {
                let site = (interpreter.bytecode.len(), interpreter.bytecode.pc());
                self.access(site, (interpreter.input.target_address(), *slot), context);
            }
            (op::LT | op::GT, [.., one, other]) => {
                let bound = self.last.take().filter(|it| context.slot(*it) == *one.max(other));
                self.path.bounds.extend(bound.map(|it| (*one.min(other), it)));
            }
            _ => {}
        }
    }

    fn call(&mut self, context: &mut Context<'s>, inputs: &mut CallInputs) -> Option<CallOutcome> {
        let callee = inputs.bytecode_address;
        // Tests also pay users with addresses such as `address(1)`.
        self.path.checks_signature |=
            SIGNATURE_CHECKS.contains(&callee) && inputs.input.len() >= 128;
        // A test's callback may make assertions.
        if callee == CHEATCODES {
            return Some(answered(inputs, (true, Bytes::new())));
        }
        let input = inputs.input.as_bytes(context);
        self.path.receivers.extend(
            RECEIVER_HOOKS.iter().any(|it| input.starts_with(it)).then_some(inputs.target_address),
        );
        let answer = self.setting.mock(callee, &input)?;
        self.path.uses_mock |= !inputs.is_static;
        Some(answered(inputs, answer))
    }
}
