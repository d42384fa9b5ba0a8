//! The inspector that carries taints through the stack, the memory and the calls of a transaction.

use std::{collections::BTreeMap, mem, ops::Range};

use alloy_primitives::{Address, U256, map::IndexSet};
use revm::{
    Inspector,
    bytecode::{OpCode, opcode as op},
    interpreter::{
        CallInputs, CallOutcome, CreateInputs, CreateOutcome, Interpreter,
        interpreter_types::{InputsTr as _, Jumps as _},
    },
    state::EvmState,
};
use warpline_savings::Place;

use super::{
    branch::{self, Revert},
    taint::{Form, Operand, Taint, Taints, Term},
    usage::Usage,
};

/// Memory beyond this many bytes has no taints. A value that goes there counts as a result.
const MAX_MEMORY: usize = 1 << 18;
/// Upper bound on the branches of a transaction that are followed. Further conditions count as results.
const MAX_BRANCHES: usize = 1 << 10;

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    taints: Taints,
    /// The place of each usage in `taints`.
    places: IndexSet<Place>,
    frame: Frame,
    callers: Vec<Frame>,
    transient: BTreeMap<(Address, U256), Taint>,
    /// The accessed slots, each with a term of its number.
    keys: IndexSet<(usize, Term)>,
    branches: usize,
}

/// The taints of a call frame. Data has one for each byte.
#[derive(Debug, Default)]
struct Frame {
    stack: Vec<Taint>,
    memory: Vec<Taint>,
    input: Vec<Taint>,
    output: Vec<Taint>,
    /// The input of the call that the frame makes, and then its output.
    exchanged: Vec<Taint>,
    /// The taint of that call's address.
    callee: Taint,
}

impl Tracker {
    pub(super) fn finish(mut self, state: &EvmState) -> BTreeMap<Place, Usage> {
        let returned = mem::take(&mut self.frame.exchanged);
        self.note_copies(&returned);
        for (target, term) in self.keys {
            let Place::Slot(address, slot) = self.places[target] else { continue };
            self.taints.usages[target].key_sources.insert(self.places[term.source]);
            let stored = state.get(&address).and_then(|it| it.storage.get(&slot));
            let usage = &mut self.taints.usages[term.source];
            // The head of a queue selects existing data, so no other number could replace it.
            *match (stored.is_none_or(|it| it.original_value().is_zero()), term.form) {
                (true, Form::Hash) => &mut usage.key,
                (true, Form::Raw | Form::Sum | Form::Scaled) => &mut usage.index,
                _ => &mut usage.result,
            } |= term.bytes;
        }
        for (place, usage) in self.places.iter().zip(&mut self.taints.usages) {
            let Place::Balance(address) = place else { continue };
            usage.is_paid =
                state.get(address).is_some_and(|it| it.info.balance > it.original_info().balance);
        }
        self.places.into_iter().zip(self.taints.usages).collect()
    }

    /// The index of a place. `key` is the taint of its number.
    fn access(&mut self, place: Place, key: Taint) -> usize {
        let (index, is_new) = self.places.insert_full(place);
        if is_new {
            let address = self.callers.last().map_or(Taint::NONE, |it| it.callee);
            let sources = self.taints.terms(address).into_iter().map(|it| self.places[it.source]);
            self.taints
                .usages
                .push(Usage { address_sources: sources.collect(), ..Usage::default() });
        }
        self.keys.extend(self.taints.terms(key).into_iter().map(|term| (index, term)));
        index
    }

    fn load(&mut self, place: Place, key: Taint) -> Taint {
        let source = self.access(place, key);
        self.taints.of_source(source)
    }

    fn store(&mut self, place: Place, key: Taint, value: Taint) {
        let target = self.access(place, key);
        let terms = self.taints.terms(value);
        // The write of a packed variable keeps what the call has written to its neighbours.
        let keeps_bytes = terms.iter().any(|it| it.source == target);
        let usage = &mut self.taints.usages[target];
        usage.takes_input = value.has_input() || usage.takes_input && keeps_bytes;
        for term in terms {
            match (term.source == target, term.form) {
                (true, Form::Raw) if term.is_in_place() => {}
                (true, Form::Sum) => _ = self.taints.usages[target].sums.insert(term.bytes),
                (true, _) => self.taints.note_result(term),
                (false, _) => self.taints.note_copy(term),
            }
        }
    }

    fn note_copies(&mut self, data: &[Taint]) {
        for same in data.chunk_by(PartialEq::eq) {
            self.taints.terms(same[0]).into_iter().for_each(|it| self.taints.note_copy(it));
        }
    }

    fn write(&mut self, start: usize, data: &[Taint]) {
        let (end, memory) = (start.saturating_add(data.len()), &mut self.frame.memory);
        if end > MAX_MEMORY {
            data.iter().for_each(|it| _ = self.taints.consume(*it));
        } else if !data.is_empty() {
            memory.resize(memory.len().max(end), Taint::NONE);
            memory[start..end].copy_from_slice(data);
        }
    }

    /// A condition is a limit if its other outcome reverts.
    fn branch(&mut self, interpreter: &Interpreter, target: U256, (condition, taint): Operand) {
        self.branches += 1;
        let other = if condition.is_zero() {
            target.saturating_to()
        } else {
            interpreter.bytecode.pc() + 1
        };
        let terms = self.taints.terms(taint);
        // `a && b` tests a copy of the first condition again.
        let is_condition = terms.iter().all(|it| it.form == Form::Condition);
        let stack = interpreter.stack.data().iter().zip(&self.frame.stack).map(|(word, it)| {
            match *it == taint && is_condition {
                true => Some(U256::from(word.is_zero())),
                false => (*it == Taint::NONE).then_some(*word),
            }
        });
        let code = Some(interpreter.bytecode.original_byte_slice())
            .filter(|_| self.branches <= MAX_BRANCHES);
        let revert = code.and_then(|it| branch::revert(it, other, stack.collect()));
        for term in terms {
            let usage = &mut self.taints.usages[term.source];
            *match (revert, term.form, condition.is_zero()) {
                // `x++` checks that `x + 1` is not zero.
                (Some(Revert::Panic), Form::Sum | Form::Rest, false) => &mut usage.checked,
                (Some(_), Form::Condition, _)
                | (Some(_), Form::Raw | Form::Sum | Form::Rest, false) => &mut usage.limited,
                _ => &mut usage.result,
            } |= term.bytes;
        }
    }

    /// Follows an instruction before it runs. Returns the taint of its result. `operands` start at the top of the stack.
    fn follow(&mut self, interpreter: &Interpreter, opcode: u8, operands: &[Operand]) -> Taint {
        let own = interpreter.input.target_address();
        let number = |at: usize| operands[at].0.saturating_to::<usize>();
        let range = |start: usize, length: usize| {
            number(start)..number(start).saturating_add(length.min(MAX_MEMORY))
        };
        let memory = |start: usize| read(&self.frame.memory, range(start, number(start + 1)));
        match (opcode, operands) {
            (op::POP | op::REVERT, _) => {}
            (op::CALLER | op::ORIGIN | op::CALLVALUE, _) => return Taint::INPUT,
            (op::ADD..=op::SAR, [only]) => {
                return self.taints.compute(opcode, [*only, Operand::default()]);
            }
            (op::ADD..=op::SAR, [one, other]) => {
                return self.taints.compute(opcode, [*one, *other]);
            }
            (op::KECCAK256, _) => return self.taints.join(&memory(0), true),
            (op::SELFBALANCE, _) => return self.load(Place::Balance(own), Taint::NONE),
            (op::BALANCE, [(word, _)]) => {
                return self.load(Place::Balance(Address::from_word((*word).into())), Taint::NONE);
            }
            (op::SLOAD, [(slot, key)]) => return self.load(Place::Slot(own, *slot), *key),
            (op::SSTORE, [(slot, key), (_, value)]) => {
                self.store(Place::Slot(own, *slot), *key, *value)
            }
            (op::TLOAD, [(slot, _)]) => {
                return self.transient.get(&(own, *slot)).copied().unwrap_or_default();
            }
            (op::TSTORE, [(slot, _), (_, value)]) => {
                _ = self.transient.insert((own, *slot), *value)
            }
            (op::MLOAD | op::CALLDATALOAD, [(_, offset)]) => {
                self.taints.consume(*offset);
                let data = if opcode == op::MLOAD { &self.frame.memory } else { &self.frame.input };
                return self.taints.join(&read(data, range(0, 32)), false);
            }
            (op::MSTORE, [_, (_, value)]) => self.write(number(0), &[*value; 32]),
            (op::MSTORE8, [_, (_, value)]) => self.write(number(0), &[*value]),
            (op::MCOPY | op::CALLDATACOPY | op::RETURNDATACOPY | op::CODECOPY, _) => {
                let data: &[_] = match opcode {
                    op::MCOPY => &self.frame.memory,
                    op::CALLDATACOPY => &self.frame.input,
                    op::RETURNDATACOPY => &self.frame.exchanged,
                    _ => &[],
                };
                self.write(number(0), &read(data, range(1, number(2))));
            }
            (op::JUMPI, [(target, _), condition]) if condition.1.has_terms() => {
                self.branch(interpreter, *target, *condition)
            }
            (op::RETURN, _) => self.frame.output = memory(0),
            (op::LOG0..=op::LOG4, [_, _, words @ ..])
            | (op::CREATE | op::CREATE2, [_, _, _, words @ ..]) => {
                let mut data = memory(usize::from(opcode >= op::CREATE));
                data.extend(words.iter().map(|it| it.1));
                self.note_copies(&data);
                self.taints.consume(operands[0].1);
            }
            _ => {
                if matches!(opcode, op::CALL | op::CALLCODE | op::DELEGATECALL | op::STATICCALL) {
                    (self.frame.exchanged, self.frame.callee) =
                        (memory(operands.len() - 4), operands[1].1);
                }
                let inputs = operands.iter().filter(|it| self.taints.consume(it.1).has_input());
                return if inputs.count() > 0 { Taint::INPUT } else { Taint::NONE };
            }
        }
        Taint::NONE
    }

    fn enter(&mut self, input: Vec<Taint>) {
        self.callers.push(mem::replace(&mut self.frame, Frame { input, ..Frame::default() }));
    }

    fn leave(&mut self) -> Frame {
        mem::replace(&mut self.frame, self.callers.pop().unwrap_or_default())
    }
}

fn read(data: &[Taint], range: Range<usize>) -> Vec<Taint> {
    let mut part = data[range.start.min(data.len())..range.end.min(data.len())].to_vec();
    part.resize(range.len(), Taint::NONE);
    part
}

impl<CTX> Inspector<CTX> for Tracker {
    fn step(&mut self, interpreter: &mut Interpreter, _: &mut CTX) {
        let (opcode, words, stack) =
            (interpreter.bytecode.opcode(), interpreter.stack.data(), &mut self.frame.stack);
        // This also gives a taint to the word of a `PUSH`.
        stack.resize(words.len(), Taint::NONE);
        let Some((inputs, outputs)) = OpCode::new(opcode).map(|it| it.input_output()) else {
            return;
        };
        let Some(first) = words.len().checked_sub(inputs.into()) else { return };
        match opcode {
            op::PUSH0..=op::PUSH32 | op::JUMPDEST => {}
            op::DUP1..=op::DUP16 => stack.push(stack[first]),
            op::SWAP1..=op::SWAP16 => stack.swap(first, words.len() - 1),
            op::DUPN | op::SWAPN | op::EXCHANGE => {
                stack.iter_mut().for_each(|it| *it = self.taints.consume(*it))
            }
            _ => {
                let mut operands = [Operand::default(); 7];
                let taken = words[first..].iter().copied().zip(stack.drain(first..)).rev();
                operands.iter_mut().zip(taken).for_each(|(it, taken)| *it = taken);
                let result = self.follow(interpreter, opcode, &operands[..inputs.into()]);
                self.frame.stack.extend((outputs > 0).then_some(result));
            }
        }
    }

    fn call(&mut self, _: &mut CTX, inputs: &mut CallInputs) -> Option<CallOutcome> {
        let input = match self.callers.is_empty() {
            true => vec![Taint::INPUT; inputs.input.len().min(MAX_MEMORY)],
            false => mem::take(&mut self.frame.exchanged),
        };
        self.enter(input);
        None
    }

    fn call_end(&mut self, _: &mut CTX, _: &CallInputs, outcome: &mut CallOutcome) {
        let Frame { input, mut output, .. } = self.leave();
        let mut rest = Taint::NONE;
        if outcome.was_precompile_called {
            let joined = self.taints.join(&input, false);
            rest = self.taints.consume(joined);
        }
        output.resize(outcome.output().len().min(MAX_MEMORY), rest);
        self.write(outcome.memory_start(), &output[..outcome.memory_length().min(output.len())]);
        self.frame.exchanged = output;
    }

    fn create(&mut self, _: &mut CTX, _: &mut CreateInputs) -> Option<CreateOutcome> {
        self.enter(Vec::new());
        None
    }

    fn create_end(&mut self, _: &mut CTX, _: &CreateInputs, _: &mut CreateOutcome) {
        let code = self.leave().output;
        self.note_copies(&code);
    }
}
