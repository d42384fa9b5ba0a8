//! The operations of an execution that depend on its inputs.

use std::num::NonZeroU16;

use alloy_primitives::{Address, U256};

use crate::vm::arithmetic::{compute, is_zero};

/// Some inputs of a [`Program`], one bit for each.
pub(crate) type InputSet = u32;

/// The result of a step, counted from 1.
pub(super) type Register = NonZeroU16;

/// A word of the execution, with its register if it is derived.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Word {
    pub(super) value: U256,
    pub(super) tag: Option<Register>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Operand {
    Derived(Register),
    /// An index into the program's constants.
    Constant(u16),
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Gives the next input.
    Input,
    Compute {
        op: u8,
        top: Operand,
        next: Operand,
    },
    /// Guards a conditional jump.
    Branch {
        condition: Register,
        is_zero: bool,
    },
    /// Guards a word that has left the recorder's sight.
    Pin {
        word: Register,
        value: Operand,
    },
    /// Guards the gas of `SSTORE`, with the original, the present and the new value of the slot.
    Store {
        values: [Operand; 3],
        class: StoreClass,
    },
}

/// All that the gas and the refund of `SSTORE` depend on, in any fork: which of its three values are zero or equal. So
/// a slot that the execution has changed also changes after a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StoreClass(u8);

impl StoreClass {
    fn of([original, present, new]: [U256; 3]) -> Self {
        let tests = [original, present, new, original ^ present, original ^ new, present ^ new];
        Self(tests.into_iter().fold(0, |bits, test| bits << 1 | u8::from(is_zero(test))))
    }
}

/// A slot whose value before or after the transaction is derived.
#[derive(Clone, Copy, Debug)]
struct Output {
    address: Address,
    key: U256,
    read: Option<usize>,
    before: Operand,
    after: Operand,
}

/// A slot after a repair.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Repaired {
    pub(crate) address: Address,
    pub(crate) key: U256,
    /// The database's number for its read, if the slot is an input.
    pub(crate) read: Option<usize>,
    pub(crate) before: U256,
    pub(crate) after: U256,
}

/// A guard has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Broken {
    /// The inputs that the guard depends on.
    pub(crate) inputs: InputSet,
    /// Whether the guard pins a word. It then fails for nearly all other values.
    pub(crate) is_pin: bool,
}

/// The inputs and the results of a program's last run.
#[derive(Debug, Default)]
pub(crate) struct Registers {
    pub(crate) inputs: Vec<U256>,
    results: Vec<U256>,
}

/// A program without loops. An empty one says that the execution depends on the exact value of each slot.
#[derive(Debug, Default)]
pub(crate) struct Program {
    steps: Vec<Step>,
    constants: Vec<U256>,
    /// The number of steps that have a result.
    registers: u16,
    /// The database's number for the read of each input, in ascending order.
    reads: Vec<usize>,
    outputs: Vec<Output>,
}

impl Program {
    pub(crate) const fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(crate) const fn len(&self) -> usize {
        self.steps.len()
    }

    /// Removes everything but the allocations.
    pub(crate) fn clear(&mut self) {
        self.steps.clear();
        self.constants.clear();
        self.registers = 0;
        self.reads.clear();
        self.outputs.clear();
    }

    /// The database's number for the read of each input, in ascending order.
    pub(crate) fn reads(&self) -> &[usize] {
        &self.reads
    }

    /// Runs the program on the inputs in `registers`.
    ///
    /// # Errors
    /// If the execution could go differently with these inputs.
    pub(crate) fn run(&self, registers: &mut Registers) -> Result<(), Broken> {
        let Registers { inputs, results } = registers;
        let mut inputs = inputs.iter();
        results.clear();
        for (index, step) in self.steps.iter().enumerate() {
            let get = |operand| self.value(operand, results);
            let holds = match *step {
                Step::Input => inputs.next().map(|input| results.push(*input)).is_some(),
                Step::Compute { op, top, next } => {
                    results.push(compute(op, get(top), get(next)));
                    true
                }
                Step::Branch { condition, is_zero: was_zero } => {
                    is_zero(get(Operand::Derived(condition))) == was_zero
                }
                Step::Pin { word, value } => get(Operand::Derived(word)) == get(value),
                Step::Store { values, class } => StoreClass::of(values.map(get)) == class,
            };
            if !holds {
                return Err(self.broken(index));
            }
        }
        Ok(())
    }

    /// The slots whose values follow from the last run, which has succeeded.
    pub(crate) fn outputs(&self, registers: &Registers) -> impl Iterator<Item = Repaired> {
        self.outputs.iter().map(|output| Repaired {
            address: output.address,
            key: output.key,
            read: output.read,
            before: self.value(output.before, &registers.results),
            after: self.value(output.after, &registers.results),
        })
    }

    /// The account and the key of each input, with its read.
    pub(crate) fn input_slots(&self) -> impl Iterator<Item = (Address, U256, usize)> {
        self.outputs.iter().filter_map(|output| Some((output.address, output.key, output.read?)))
    }

    #[inline(always)]
    fn value(&self, operand: Operand, results: &[U256]) -> U256 {
        match operand {
            Operand::Derived(register) => results[usize::from(register.get() - 1)],
            Operand::Constant(index) => self.constants[usize::from(index)],
        }
    }

    /// Finds the inputs of the guard at `index`.
    #[cold]
    fn broken(&self, index: usize) -> Broken {
        let mut of_registers: Vec<InputSet> = Vec::new();
        let mut next_input: InputSet = 1;
        let mut inputs = 0;
        for step in &self.steps[..=index] {
            let of = |operand| match operand {
                Operand::Derived(register) => of_registers[usize::from(register.get() - 1)],
                Operand::Constant(_) => 0,
            };
            inputs = match *step {
                Step::Input => {
                    let input = next_input;
                    next_input <<= 1;
                    input
                }
                Step::Compute { top, next, .. } => of(top) | of(next),
                Step::Branch { condition: word, .. } | Step::Pin { word, .. } => {
                    of(Operand::Derived(word))
                }
                Step::Store { values, .. } => {
                    values.into_iter().fold(0, |all, value| all | of(value))
                }
            };
            if matches!(step, Step::Input | Step::Compute { .. }) {
                of_registers.push(inputs);
            }
        }
        Broken { inputs, is_pin: matches!(self.steps[index], Step::Pin { .. }) }
    }
}

/// The recorder's side. It keeps the program so short that each index fits into 16 bits.
impl Program {
    pub(super) fn input(&mut self, read: usize) -> Register {
        self.reads.push(read);
        self.with_result(Step::Input)
    }

    /// Returns the tag of the result.
    pub(super) fn compute(&mut self, op: u8, top: Word, next: Option<Word>) -> Option<Register> {
        top.tag.or(next.and_then(|next| next.tag))?;
        let top = self.operand(top);
        let next = next.map_or(top, |next| self.operand(next));
        Some(self.with_result(Step::Compute { op, top, next }))
    }

    pub(super) fn branch(&mut self, condition: Word) {
        let is_zero = is_zero(condition.value);
        self.steps.extend(condition.tag.map(|condition| Step::Branch { condition, is_zero }));
    }

    pub(super) fn pin(&mut self, word: Word) {
        if let Some(register) = word.tag {
            let value = self.operand(Word { tag: None, ..word });
            self.steps.push(Step::Pin { word: register, value });
        }
    }

    /// Guards a store, with the original, the present and the new value of its slot.
    pub(super) fn store(&mut self, words: [Word; 3]) {
        if words.iter().any(|word| word.tag.is_some()) {
            let class = StoreClass::of(words.map(|word| word.value));
            let values = words.map(|word| self.operand(word));
            self.steps.push(Step::Store { values, class });
        }
    }

    pub(super) fn output(
        &mut self,
        address: Address,
        key: U256,
        read: Option<usize>,
        [before, after]: [Word; 2],
    ) {
        let before = self.operand(before);
        let after = self.operand(after);
        self.outputs.push(Output { address, key, read, before, after });
    }

    fn with_result(&mut self, step: Step) -> Register {
        self.steps.push(step);
        self.registers += 1;
        Register::MIN.saturating_add(self.registers - 1)
    }

    fn operand(&mut self, word: Word) -> Operand {
        if let Some(register) = word.tag {
            return Operand::Derived(register);
        }
        #[expect(clippy::cast_possible_truncation, reason = "a step has at most two constants")]
        let index = self.constants.len() as u16;
        self.constants.push(word.value);
        Operand::Constant(index)
    }
}
