//! Compares the loop with revm on random programs, with gas that runs out at every instruction.

use alloy_primitives::keccak256;
use revm::{
    bytecode::Bytecode,
    context_interface::host::DummyHost,
    interpreter::{
        InputsImpl, STACK_LIMIT, SharedMemory, instruction_table, instructions::gas_table_spec,
        interpreter::ExtBytecode,
    },
};

use super::*;

/// The rules of all forks.
fn specs() -> Vec<SpecId> {
    (0..=u8::MAX).filter_map(SpecId::try_from_u8).collect()
}

/// The instructions of the loop that take no data, and some that it leaves to revm.
const PLAIN: [u8; 28] = [
    ADD, MUL, SUB, DIV, LT, GT, SLT, SGT, EQ, AND, OR, XOR, SHL, SHR, ISZERO, NOT, PUSH0, POP,
    JUMPDEST, JUMPDEST, GAS, PC, MSIZE, SAR, BYTE, MOD, EXP, CALLER,
];

/// Random numbers from a seed (SplitMix64).
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ mixed >> 31) % limit as u64).unwrap()
    }

    fn byte(&mut self, limit: usize) -> u8 {
        u8::try_from(self.below(limit)).unwrap()
    }

    fn word(&mut self) -> U256 {
        let power = U256::ONE << [0, 8, 32, 63, 64, 128, 192, 255][self.below(8)];
        match self.below(6) {
            0 => U256::from(self.below(3)),
            1 => U256::from(self.below(260)),
            2 => power + U256::from(self.below(3)) - U256::ONE,
            3 => power + U256::from(self.below(70)),
            4 => U256::MAX - U256::from(self.below(40)),
            _ => keccak256(self.0.to_le_bytes()).into(),
        }
    }

    fn program(&mut self) -> Vec<u8> {
        let (mut code, mut jumps) = (Vec::new(), Vec::new());
        for _ in 0..self.below(50) {
            match self.below(25) {
                0..=8 => code.push(PLAIN[self.below(PLAIN.len())]),
                9..=11 => code.push(DUP1 + self.byte(16)),
                12..=13 => code.push(SWAP1 + self.byte(16)),
                14..=16 => {
                    let len = [1, 2, 1 + self.byte(32)][self.below(3)];
                    code.push(PUSH0 + len);
                    code.extend(&self.word().to_be_bytes::<32>()[32 - usize::from(len)..]);
                }
                17..=18 => code.extend([PUSH1, self.byte(70), [MLOAD, MSTORE][self.below(2)]]),
                19..=21 => {
                    jumps.push(code.len() + 1);
                    code.extend([PUSH2, 0, 0]);
                    code.extend((self.below(3) == 0).then_some(JUMPDEST));
                    code.push([JUMP, JUMPI, JUMPI][self.below(3)]);
                }
                22 => code.push([MLOAD, MSTORE, JUMP, JUMPI, JUMPDEST][self.below(5)]),
                23 => code.extend(super::ADDRESS_MASK),
                _ => code.push(self.byte(256)),
            }
        }
        // Some of these bytes are the data of a `PUSH`.
        let mut targets: Vec<_> = (0..code.len()).filter(|at| code[*at] == JUMPDEST).collect();
        targets.push(self.below(code.len() + 3));
        for at in jumps {
            let target = u16::try_from(targets[self.below(targets.len())]).unwrap();
            code[at..at + 2].copy_from_slice(&target.to_be_bytes());
        }
        code.truncate(code.len().saturating_sub(self.below(4)));
        code
    }
}

/// Runs a program in both ways. Returns the gas that it leaves.
fn compare(code: &Bytecode, stack: &[U256], spec: SpecId, gas: u64) -> u64 {
    let (mut instructions, costs) = (const { instruction_table() }, gas_table_spec(spec));
    // The host has no random number, for which revm's instruction panics.
    instructions[usize::from(DIFFICULTY)] = instructions[usize::from(NUMBER)];
    let instructions = &instructions;
    let [mut ours, mut plain] = [(); 2].map(|()| {
        // The memory of a caller lies before that of the frame.
        let mut callers = SharedMemory::new();
        callers.resize(64);
        let (memory, code) = (callers.new_child_context(), ExtBytecode::new(code.clone()));
        let mut interpreter =
            Interpreter::new(memory, code, InputsImpl::default(), false, spec, gas);
        interpreter.stack.data_mut().extend(stack);
        interpreter
    });
    // The slices end at other instructions for each amount of gas.
    let (slice, host) =
        (if gas.is_multiple_of(3) { u64::MAX } else { gas % 23 }, &mut DummyHost::new(spec));
    let mut fuel = Fuel { left: slice, spent: 0 };
    let found = loop {
        match run(&mut ours, Tables(instructions, &costs), host, &mut fuel, ()) {
            Ok(action) => break action,
            Err(needs) => fuel.left = slice.max(needs),
        }
    };
    if found.instruction_result().is_some_and(|end| end.is_ok_or_revert()) {
        assert_eq!(fuel.spent, gas - ours.gas.remaining(), "{}", code.original_bytes());
    }
    let expected = plain.run_plain(instructions, &costs, &mut DummyHost::new(spec));
    let state = |it: &Interpreter| (it.bytecode.pc(), it.gas, it.memory.context_memory().to_vec());
    let is_same = found == expected && state(&ours) == state(&plain) && ours.stack == plain.stack;
    assert!(
        is_same,
        "{} in {spec} with {gas} gas: {found:?}, not {expected:?}",
        code.original_bytes()
    );
    plain.gas.remaining()
}

/// `WARPLINE_FUZZ_PROGRAMS` sets the number of programs.
#[test]
fn random_programs_end_as_in_revm_with_any_amount_of_gas() {
    const MOST_GAS: u64 = 400;
    let programs = std::env::var("WARPLINE_FUZZ_PROGRAMS").map_or(2_000, |it| it.parse().unwrap());
    let (mut runs, specs) = (0, specs());
    for seed in 0..programs {
        let mut dice = Dice(seed);
        let code = Bytecode::new_legacy(dice.program().into());
        let height = [dice.below(4), 20, 40, 40, STACK_LIMIT - dice.below(4)][dice.below(5)];
        let stack: Vec<_> = (0..height).map(|_| dice.word()).collect();
        let spec = specs[dice.below(specs.len())];
        let used = MOST_GAS.saturating_sub(compare(&code, &stack, spec, MOST_GAS));
        for gas in 0..=used {
            compare(&code, &stack, spec, gas);
        }
        runs += used;
    }
    assert!(runs > 40 * programs, "most programs end at once");
}

#[test]
fn each_opcode_works_as_in_revm_at_each_edge_of_the_stack() {
    let mut dice = Dice(0);
    for op in 0..=u8::MAX {
        let code = Bytecode::new_legacy([[JUMPDEST; 32].as_slice(), &[op, 1, 2]].concat().into());
        let heights = (0..=18).chain([STACK_LIMIT - 1, STACK_LIMIT]).chain([2; 100]);
        for (height, spec) in heights.zip(specs().iter().cycle()) {
            let stack: Vec<_> = (0..height).map(|_| dice.word()).collect();
            compare(&code, &stack, *spec, 1_000);
        }
    }
}

#[test]
fn the_loop_executes_a_counting_loop_without_revm() {
    let code = [PUSH1, 100, JUMPDEST, PUSH1, 1, SWAP1, SUB, DUP1, PUSH2, 0, 2, JUMPI, STOP];
    let mut interpreter = Interpreter::default().with_bytecode(Bytecode::new_legacy(code.into()));
    run_common(&mut interpreter, 0);
    assert_eq!(
        (interpreter.bytecode.pc(), interpreter.stack.data().as_slice()),
        (12, &[U256::ZERO][..])
    );
}
