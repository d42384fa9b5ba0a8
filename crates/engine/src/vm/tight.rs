//! A tight loop for the common instructions. revm executes all others, and remains the definition of the EVM.
//!
//! The loop keeps the program counter, the stack height and the gas in registers. It executes an instruction only if
//! that succeeds without the host and without more memory. Otherwise it changes nothing, and revm takes one step
//! through the installed table. So revm produces every error, and replaced instructions keep working, except for
//! those that the loop knows. An inspector does not see the loop's instructions.

mod stack;
#[cfg(test)]
mod tests;
mod watched;

use alloy_primitives::U256;
use revm::{
    bytecode::{JumpTable, opcode::*},
    interpreter::{
        FrameInput, GasTable, Host, InstructionResult, InstructionTable, Interpreter,
        InterpreterAction,
        gas::KECCAK256WORD,
        instructions::gas_table,
        interpreter::EthInterpreter,
        interpreter_types::{Jumps as _, LoopControl as _},
    },
    primitives::hardfork::SpecId,
};

use super::arithmetic::{self, is_zero, small};
use stack::Stack;
pub(super) use watched::run_watched;

/// The fixed gas of each instruction. No fork changes it for the instructions of the loop.
const COSTS: GasTable = gas_table();

/// The gas that an execution may spend before it stops, and the gas that it has spent.
#[derive(Debug)]
pub(super) struct Fuel {
    pub(super) left: u64,
    pub(super) spent: u64,
}

impl Fuel {
    pub(super) const fn burn(&mut self, gas: u64) {
        self.left = self.left.saturating_sub(gas);
        self.spent = self.spent.saturating_add(gas);
    }
}

/// revm's instructions, and their fixed gas.
pub(super) struct Tables<'t, H: ?Sized>(
    pub(super) &'t InstructionTable<EthInterpreter, H>,
    pub(super) &'t GasTable,
);

impl<H: ?Sized> Clone for Tables<'_, H> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<H: ?Sized> Copy for Tables<'_, H> {}

impl<H: Host + ?Sized> Tables<'_, H> {
    /// Lets revm execute the next instruction.
    #[inline(always)]
    pub(super) fn step(
        self,
        interpreter: &mut Interpreter,
        host: &mut H,
    ) -> Result<(), InstructionResult> {
        interpreter.step(self.0, self.1, host)
    }
}

/// The two ways in which a frame advances. `()` only executes, and a recording or an inspector also watches.
pub(super) trait Steps<H: Host + ?Sized> {
    #[inline(always)]
    fn run_common(&mut self, interpreter: &mut Interpreter, withheld: u64, _host: &mut H) {
        run_common(interpreter, withheld);
    }

    #[inline(always)]
    fn step(
        &mut self,
        interpreter: &mut Interpreter,
        tables: Tables<'_, H>,
        host: &mut H,
    ) -> Result<(), InstructionResult> {
        tables.step(interpreter, host)
    }
}

impl<H: Host + ?Sized> Steps<H> for () {}

/// Runs a frame until it calls or ends, with the result of [`Interpreter::run_plain`].
///
/// # Errors
/// If the fuel ends first, the gas that the next instruction needs at once. Another call continues the frame.
pub(super) fn run<H: Host + ?Sized>(
    interpreter: &mut Interpreter,
    tables: Tables<'_, H>,
    host: &mut H,
    fuel: &mut Fuel,
    mut steps: impl Steps<H>,
) -> Result<InterpreterAction, u64> {
    let start = interpreter.gas.remaining();
    let withheld = start.saturating_sub(fuel.left);
    let (end, before_last) = loop {
        steps.run_common(interpreter, withheld, host);
        let (remaining, needs) = (interpreter.gas.remaining(), gas_of_hash(interpreter));
        if remaining - needs < withheld {
            fuel.burn(start.saturating_sub(remaining));
            return Err(needs);
        }
        if let Err(end) = steps.step(interpreter, tables, host) {
            break (end, remaining);
        }
    };
    // Gas for a new frame is not spent yet. An instruction that runs out of gas can let the counter wrap around.
    let passed_on = match interpreter.bytecode.action() {
        Some(InterpreterAction::NewFrame(FrameInput::Call(call))) => call.gas_limit,
        Some(InterpreterAction::NewFrame(FrameInput::Create(create))) => create.gas_limit(),
        _ => 0,
    };
    let last = before_last.saturating_sub(interpreter.gas.remaining()).saturating_sub(passed_on);
    fuel.burn(start.saturating_sub(before_last).saturating_add(last));
    if interpreter.bytecode.action().is_none() {
        interpreter.halt(end);
    }
    Ok(interpreter.take_next_action())
}

/// The gas for the input of the next instruction, if that is `KECCAK256`, and at most the remaining gas. Other
/// instructions are short, or only copy memory.
#[inline]
fn gas_of_hash(interpreter: &Interpreter) -> u64 {
    if interpreter.bytecode.opcode() != KECCAK256 {
        return 0;
    }
    let bytes: u64 = interpreter.stack.peek(1).map_or(0, |len| len.saturating_to());
    (bytes / 32 * KECCAK256WORD).min(interpreter.gas.remaining())
}

/// Executes instructions up to the first one that needs revm, or that would leave less than the `withheld` gas.
#[inline(never)]
pub(super) fn run_common(interpreter: &mut Interpreter, withheld: u64) {
    with_machine(
        interpreter,
        withheld,
        #[inline(always)]
        |machine| while machine.step().is_some() {},
    );
}

/// Lends the frame to `work`, without the `withheld` gas.
#[inline(always)]
fn with_machine(interpreter: &mut Interpreter, withheld: u64, work: impl FnOnce(&mut Machine<'_>)) {
    let Interpreter { bytecode, gas, stack, memory, runtime_flag, .. } = interpreter;
    let (Some(jumps), Some(stack)) = (bytecode.legacy_jump_table(), Stack::open(stack)) else {
        return;
    };
    let (Ok(pc), Ok(_)) = (u32::try_from(bytecode.pc()), u32::try_from(bytecode.bytes_ref().len()))
    else {
        return;
    };
    let withheld = withheld.min(gas.remaining());
    let mut machine = Machine {
        code: bytecode.bytes_ref(),
        pc,
        gas: gas.remaining() - withheld,
        stack,
        memory: &mut memory.context_memory_mut(),
        jumps,
        spec: runtime_flag.spec_id,
    };
    work(&mut machine);
    let pc = machine.pc();
    let Machine { gas: remaining, stack, .. } = machine;
    stack.close();
    gas.set_remaining(remaining + withheld);
    bytecode.absolute_jump(pc);
}

/// For each length of a `PUSH`, the bits that it keeps of a word.
static PUSH_MASKS: [U256; 33] = {
    let (mut masks, mut len) = ([U256::ZERO; 33], 1);
    while len <= 32 {
        masks[len] = U256::MAX.wrapping_shr(256 - 8 * len);
        len += 1;
    }
    masks
};

/// Solidity computes the mask of an address in this way, at nearly each use of one.
const ADDRESS_MASK: [u8; ADDRESS_MASK_LEN as usize] = [PUSH1, 1, PUSH1, 1, PUSH1, 160, SHL, SUB];
const ADDRESS_MASK_LEN: u8 = 8;

/// A running frame. Each method that returns `None` has changed nothing.
struct Machine<'a> {
    /// revm pads the code, so that it ends with a `STOP` outside the data of any `PUSH`.
    code: &'a [u8],
    /// Always the position of an instruction in `code`. It is narrower than `gas` for the same reason as the height
    /// of the [`Stack`].
    pc: u32,
    gas: u64,
    stack: Stack<'a>,
    memory: &'a mut [u8],
    jumps: &'a JumpTable,
    spec: SpecId,
}

impl Machine<'_> {
    #[inline(always)]
    const fn pc(&self) -> usize {
        self.pc as usize
    }

    /// Executes the next instruction. The most frequent ones come first: processors predict comparisons better than
    /// a jump through a table.
    #[inline(always)]
    fn step(&mut self) -> Option<()> {
        let op = *self.code.get(self.pc())?;
        if op < PUSH1 {
            self.compute(op)
        } else if op < DUP1 {
            self.push(op)
        } else if op < SWAP1 {
            self.dup(op)
        } else if op <= SWAP16 {
            self.swap(op)
        } else {
            None
        }
    }

    #[inline(always)]
    fn dup(&mut self, op: u8) -> Option<()> {
        self.plain(
            DUP1,
            #[inline(always)]
            |stack| stack.push(stack.get(op - DUP1)?),
        )
    }

    #[inline(always)]
    fn swap(&mut self, op: u8) -> Option<()> {
        self.plain(
            SWAP1,
            #[inline(always)]
            |stack| stack.swap(op - SWAP1 + 1),
        )
    }

    /// Executes an instruction of one byte that costs as much as `op`.
    #[inline(always)]
    fn plain(&mut self, op: u8, work: impl FnOnce(&mut Stack<'_>) -> Option<()>) -> Option<()> {
        self.paid(cost(op), 1, work)
    }

    /// Does `work` if the gas suffices, and then advances by `len` bytes.
    #[inline(always)]
    fn paid(
        &mut self,
        cost: u64,
        len: u8,
        work: impl FnOnce(&mut Stack<'_>) -> Option<()>,
    ) -> Option<()> {
        if self.gas < cost {
            return None;
        }
        work(&mut self.stack)?;
        self.gas -= cost;
        self.pc += u32::from(len);
        Some(())
    }

    /// Executes instructions that cost `cost` and end with a jump to `target`, and the `JUMPDEST` there.
    #[inline(always)]
    fn jump(
        &mut self,
        cost: u64,
        target: usize,
        work: impl FnOnce(&mut Stack<'_>) -> Option<()>,
    ) -> Option<()> {
        let pc = u32::try_from(target).ok()?;
        if !self.jumps.is_valid(target) {
            return None;
        }
        self.paid(cost + self::cost(JUMPDEST), 0, work)?;
        self.pc = pc + 1;
        Some(())
    }

    /// Executes a `PUSH` with data.
    #[inline(always)]
    fn push(&mut self, op: u8) -> Option<()> {
        if op == PUSH1 {
            if self.code.get(self.pc()..)?.first_chunk() == Some(&ADDRESS_MASK) {
                return self.push_address_mask();
            }
            let value = *self.code.get(self.pc() + 1)?;
            return self.paid(cost(PUSH1), 2, |stack| stack.push(small(value.into())));
        }
        if op == PUSH2 {
            return self.push_two();
        }
        let len = usize::from(op - PUSH0);
        // The word that ends with the data. Near the start of the code there is none.
        let word = U256::from_be_bytes::<32>(*self.code.get(..=self.pc() + len)?.last_chunk()?);
        self.paid(
            cost(PUSH32),
            1 + op - PUSH0,
            #[inline(always)]
            |stack| stack.push(word & PUSH_MASKS[len]),
        )
    }

    #[inline(always)]
    fn push_address_mask(&mut self) -> Option<()> {
        if !self.stack.has_room(3) || !self.spec.is_enabled_in(SpecId::PETERSBURG) {
            return None;
        }
        self.paid(3 * cost(PUSH1) + cost(SHL) + cost(SUB), ADDRESS_MASK_LEN, |stack| {
            stack.push(PUSH_MASKS[20])
        })
    }

    /// Executes a `PUSH2`, together with a jump after it. Compilers write most jumps in this way.
    #[inline(always)]
    fn push_two(&mut self) -> Option<()> {
        let [_, high, low, next] = *self.code.get(self.pc()..)?.first_chunk()?;
        let value = u16::from_be_bytes([high, low]);
        if self.stack.is_full() {
            None
        } else if next == JUMP {
            self.jump(cost(PUSH2) + cost(JUMP), value.into(), |_| Some(()))
        } else if next != JUMPI {
            self.paid(cost(PUSH2), 3, |stack| stack.push(small(value.into())))
        } else if is_zero(self.stack.get(0)?) {
            self.paid(cost(PUSH2) + cost(JUMPI), 4, |stack| stack.pop(0))
        } else {
            self.jump(cost(PUSH2) + cost(JUMPI), value.into(), |stack| stack.pop(0))
        }
    }

    /// Executes an instruction below the `PUSH`es with data.
    #[inline(always)]
    fn compute(&mut self, op: u8) -> Option<()> {
        if op == POP {
            return self.plain(POP, |stack| stack.pop(0));
        }
        let has_shifts = || self.spec.is_enabled_in(SpecId::PETERSBURG);
        match op {
            JUMP => self.jump(cost(JUMP), index_of(self.stack.get(0)?)?, |stack| stack.pop(0)),
            JUMPDEST => self.plain(JUMPDEST, |_| Some(())),
            ADD => self.binary::<ADD>(),
            MUL => self.binary::<MUL>(),
            SUB => self.binary::<SUB>(),
            DIV => self.divide(),
            LT => self.binary::<LT>(),
            GT => self.binary::<GT>(),
            SLT => self.binary::<SLT>(),
            SGT => self.binary::<SGT>(),
            EQ => self.binary::<EQ>(),
            AND => self.binary::<AND>(),
            OR => self.binary::<OR>(),
            XOR => self.binary::<XOR>(),
            SHL if has_shifts() => self.binary::<SHL>(),
            SHR if has_shifts() => self.binary::<SHR>(),
            ISZERO => self.unary::<ISZERO>(),
            NOT => self.unary::<NOT>(),
            PUSH0 if self.spec.is_enabled_in(SpecId::SHANGHAI) => {
                self.plain(PUSH0, |stack| stack.push(U256::ZERO))
            }
            MLOAD => {
                let word = U256::from_be_bytes(*self.addressed_word()?);
                self.plain(MLOAD, |stack| stack.set(0, word))
            }
            MSTORE if self.gas >= cost(MSTORE) => {
                let value = self.stack.get(1)?;
                *self.addressed_word()? = value.to_be_bytes();
                self.plain(MSTORE, |stack| stack.pop(1))
            }
            _ => None,
        }
    }

    /// Executes a `DIV` by a power of two, with which compilers unpack slots.
    #[inline(always)]
    fn divide(&mut self) -> Option<()> {
        let divisor = self.stack.get(1)?;
        if is_zero(divisor) || !is_zero(divisor & arithmetic::compute(SUB, divisor, U256::ONE)) {
            return None;
        }
        self.combine(
            DIV,
            #[inline(always)]
            |dividend, divisor| dividend.wrapping_shr(divisor.trailing_zeros()),
        )
    }

    #[inline(always)]
    fn binary<const OP: u8>(&mut self) -> Option<()> {
        self.combine(
            OP,
            #[inline(always)]
            |top, next| arithmetic::compute(OP, top, next),
        )
    }

    #[inline(always)]
    fn unary<const OP: u8>(&mut self) -> Option<()> {
        self.plain(OP, |stack| stack.set(0, arithmetic::compute(OP, stack.get(0)?, U256::ZERO)))
    }

    #[inline(always)]
    fn combine(&mut self, op: u8, function: impl FnOnce(U256, U256) -> U256) -> Option<()> {
        // A closure that is not inlined would force the whole machine into memory.
        self.plain(
            op,
            #[inline(always)]
            |stack| stack.combine(function),
        )
    }

    /// The word whose offset is on top of the stack, if the memory contains all of it.
    #[inline(always)]
    fn addressed_word(&mut self) -> Option<&mut [u8; 32]> {
        self.memory.get_mut(index_of(self.stack.get(0)?)?..)?.first_chunk_mut()
    }
}

#[inline(always)]
const fn cost(op: u8) -> u64 {
    COSTS[op as usize] as u64
}

#[inline(always)]
fn index_of(word: U256) -> Option<usize> {
    let [low, b, c, d] = word.into_limbs();
    usize::try_from(low).ok().filter(|_| b | c | d == 0)
}
