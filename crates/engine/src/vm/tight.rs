//! A tight loop for the common instructions. revm executes all others, and remains the definition of the EVM.
//!
//! The loop keeps the program counter, the stack height and the gas in registers. It executes an instruction only if
//! that succeeds without the host and without more memory. Otherwise it changes nothing, and revm takes one step
//! through the installed table. So revm produces every error, and replaced instructions keep working, except for
//! those that the loop knows. An inspector does not see the loop's instructions.

mod stack;
#[cfg(test)]
mod tests;

use alloy_primitives::{I256, U256};
use revm::{
    bytecode::{JumpTable, opcode::*},
    interpreter::{
        GasTable, Host, InstructionTable, Interpreter, InterpreterAction,
        interpreter::EthInterpreter,
        interpreter_types::{Jumps as _, LoopControl as _},
    },
    primitives::hardfork::SpecId,
};

use stack::Stack;

/// Runs a frame until it calls or ends, with the result of [`Interpreter::run_plain`].
pub(super) fn run<H: Host + ?Sized>(
    interpreter: &mut Interpreter,
    instructions: &InstructionTable<EthInterpreter, H>,
    costs: &GasTable,
    host: &mut H,
) -> InterpreterAction {
    let end = loop {
        run_common(interpreter, costs);
        if let Err(end) = interpreter.step(instructions, costs, host) {
            break end;
        }
    };
    if interpreter.bytecode.action().is_none() {
        interpreter.halt(end);
    }
    interpreter.take_next_action()
}

/// Executes instructions up to the first one that needs revm.
#[inline(never)]
fn run_common(interpreter: &mut Interpreter, costs: &GasTable) {
    let Interpreter { bytecode, gas, stack, memory, runtime_flag, .. } = interpreter;
    let (Some(jumps), Some(stack)) = (bytecode.legacy_jump_table(), Stack::open(stack)) else {
        return;
    };
    let mut machine = Machine {
        code: bytecode.bytes_ref(),
        pc: bytecode.pc(),
        gas: gas.remaining(),
        stack,
        memory: &mut memory.context_memory_mut(),
        jumps,
        costs,
        spec: runtime_flag.spec_id,
    };
    while machine.step().is_some() {}
    let Machine { pc, gas: remaining, stack, .. } = machine;
    stack.close();
    gas.set_remaining(remaining);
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

/// A running frame. Each method that returns `None` has changed nothing.
struct Machine<'a> {
    /// revm pads the code, so that it ends with a `STOP` outside the data of any `PUSH`.
    code: &'a [u8],
    /// Always the position of an instruction in `code`.
    pc: usize,
    gas: u64,
    stack: Stack<'a>,
    memory: &'a mut [u8],
    jumps: &'a JumpTable,
    costs: &'a GasTable,
    spec: SpecId,
}

impl Machine<'_> {
    /// Executes the next instruction. The most frequent ones come first: processors predict comparisons better than
    /// a jump through a table.
    #[inline(always)]
    fn step(&mut self) -> Option<()> {
        let op = *self.code.get(self.pc)?;
        let gas = self.after(self.gas, op)?;
        if op >= SWAP1 {
            if op > SWAP16 {
                return None;
            }
            self.stack.swap(usize::from(op - SWAP1) + 1)?;
        } else if op >= DUP1 {
            self.stack.dup(usize::from(op - DUP1) + 1)?;
        } else if op >= PUSH1 {
            return self.push(op, gas);
        } else if op == POP {
            self.stack.pop::<1>()?;
        } else if op == JUMP {
            let [target] = *self.stack.top()?;
            (self.pc, self.gas) = self.landing(target.try_into().ok()?, gas)?;
            return self.stack.pop::<1>();
        } else {
            self.compute(op)?;
        }
        (self.pc, self.gas) = (self.pc + 1, gas);
        Some(())
    }

    /// The rest of `gas` after the fixed cost of `op`.
    #[inline(always)]
    fn after(&self, gas: u64, op: u8) -> Option<u64> {
        gas.checked_sub(self.costs[usize::from(op)].into())
    }

    /// The program counter and the gas after the `JUMPDEST` at `target`.
    #[inline(always)]
    fn landing(&self, target: usize, gas: u64) -> Option<(usize, u64)> {
        if !self.jumps.is_valid(target) {
            return None;
        }
        Some((target + 1, self.after(gas, JUMPDEST)?))
    }

    /// Executes a `PUSH` with data, after which `gas` remains.
    #[inline(always)]
    fn push(&mut self, op: u8, gas: u64) -> Option<()> {
        let len = usize::from(op - PUSH1) + 1;
        let next = self.pc + 1 + len;
        if op == PUSH1 {
            self.stack.push(U256::from(*self.code.get(self.pc + 1)?))?;
        } else if op == PUSH2 {
            let [_, high, low, following] = *self.code.get(self.pc..)?.first_chunk()?;
            let value = u16::from_be_bytes([high, low]);
            if self.jump_to(value.into(), following, gas).is_some() {
                return Some(());
            }
            self.stack.push(U256::from(value))?;
        } else {
            // The word that ends with the data. Near the start of the code there is none.
            let word = U256::from_be_bytes::<32>(*self.code.get(..next)?.last_chunk()?);
            self.stack.push(word & PUSH_MASKS[len])?;
        }
        (self.pc, self.gas) = (next, gas);
        Some(())
    }

    /// Executes a `PUSH2` of `target` together with the `following` instruction, if that is a jump. Compilers write
    /// most jumps in this way.
    #[inline(always)]
    fn jump_to(&mut self, target: usize, following: u8, gas: u64) -> Option<()> {
        if !matches!(following, JUMP | JUMPI) || self.stack.is_full() {
            return None;
        }
        let gas = self.after(gas, following)?;
        if following == JUMP {
            (self.pc, self.gas) = self.landing(target, gas)?;
            return Some(());
        }
        let [condition] = self.stack.top()?;
        (self.pc, self.gas) =
            if is_zero(condition) { (self.pc + 4, gas) } else { self.landing(target, gas)? };
        self.stack.pop::<1>()
    }

    /// Executes an instruction that changes only stack and memory.
    #[inline(always)]
    fn compute(&mut self, op: u8) -> Option<()> {
        let has_shifts = || self.spec.is_enabled_in(SpecId::PETERSBURG);
        let signed = I256::from_raw;
        let stack = &mut self.stack;
        match op {
            JUMPDEST => Some(()),
            ADD => stack.combine(U256::wrapping_add),
            MUL => stack.combine(U256::wrapping_mul),
            SUB => stack.combine(U256::wrapping_sub),
            DIV => stack.combine(|a, b| a.checked_div(b).unwrap_or_default()),
            LT => stack.combine(|a, b| U256::from(a < b)),
            GT => stack.combine(|a, b| U256::from(a > b)),
            SLT => stack.combine(|a, b| U256::from(signed(a) < signed(b))),
            SGT => stack.combine(|a, b| U256::from(signed(a) > signed(b))),
            EQ => stack.combine(|a, b| U256::from(is_zero(&(a ^ b)))),
            AND => stack.combine(|a, b| a & b),
            OR => stack.combine(|a, b| a | b),
            XOR => stack.combine(|a, b| a ^ b),
            SHL if has_shifts() => stack.combine(|bits, a| a.wrapping_shl(bits.saturating_to())),
            SHR if has_shifts() => stack.combine(|bits, a| a.wrapping_shr(bits.saturating_to())),
            ISZERO => stack.top().map(|[a]| *a = U256::from(is_zero(a))),
            NOT => stack.top().map(|[a]| *a = !*a),
            PUSH0 if self.spec.is_enabled_in(SpecId::SHANGHAI) => stack.push(U256::ZERO),
            MLOAD => {
                let [offset] = stack.top()?;
                *offset = U256::from_be_bytes(*word_at(self.memory, offset)?);
                Some(())
            }
            MSTORE => {
                let [value, offset] = stack.top()?;
                *word_at(self.memory, offset)? = value.to_be_bytes();
                stack.pop::<2>()
            }
            _ => None,
        }
    }
}

/// Reads the limbs one by one. A wide read of limbs that were just written would have to wait for the cache.
#[inline(always)]
const fn is_zero(word: &U256) -> bool {
    let [a, b, c, d] = *word.as_limbs();
    a == 0 && b | c | d == 0
}

/// The word at `offset`, if the memory contains all of it.
#[inline(always)]
fn word_at<'m>(memory: &'m mut [u8], offset: &U256) -> Option<&'m mut [u8; 32]> {
    memory.get_mut(usize::try_from(*offset).ok()?..)?.first_chunk_mut()
}
