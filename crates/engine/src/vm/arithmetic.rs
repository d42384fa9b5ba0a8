//! The instructions whose result is a function of their operands, and whose gas is fixed.

use alloy_primitives::U256;
use revm::{
    bytecode::opcode::*,
    interpreter::instructions::i256::{i256_div, i256_mod},
};

const SIGN: U256 = U256::from_limbs([0, 0, 0, 1 << 63]);

/// Whether [`compute`] knows the instruction.
pub(super) const fn is_known(op: u8) -> bool {
    matches!(op, ADD..=SMOD | SIGNEXTEND | LT..=SAR)
}

/// The result of `op`, if `top` is the top of the stack and `next` lies below it. An instruction with one operand
/// ignores `next`. With a constant `op`, this compiles to that one operation.
#[inline(always)]
pub(super) fn compute(op: u8, top: U256, next: U256) -> U256 {
    match op {
        ADD => add(top, next, false),
        MUL => top.wrapping_mul(next),
        SUB => add(top, !next, true),
        DIV => top.checked_div(next).unwrap_or_default(),
        SDIV => i256_div(top, next),
        MOD => top.checked_rem(next).unwrap_or_default(),
        SMOD => i256_mod(top, next),
        SIGNEXTEND => {
            let unused_bits = 8 * 31_usize.saturating_sub(top.saturating_to());
            next.wrapping_shl(unused_bits).arithmetic_shr(unused_bits)
        }
        LT => flag(is_less(top, next)),
        GT => flag(is_less(next, top)),
        SLT => flag(is_less(top ^ SIGN, next ^ SIGN)),
        SGT => flag(is_less(next ^ SIGN, top ^ SIGN)),
        EQ => flag(is_zero(top ^ next)),
        ISZERO => flag(is_zero(top)),
        AND => top & next,
        OR => top | next,
        XOR => top ^ next,
        NOT => !top,
        BYTE => {
            let place = 31_usize.checked_sub(top.saturating_to());
            small(place.map_or(0, |place| next.byte(place)).into())
        }
        SHL => next.wrapping_shl(top.saturating_to()),
        SHR => next.wrapping_shr(top.saturating_to()),
        SAR => next.arithmetic_shr(top.saturating_to::<usize>().min(255)),
        _ => unreachable!("the caller has asked `is_known`"),
    }
}

/// The compiler does not inline `U256::wrapping_add` into the loop, and the call costs more than the sum.
#[inline(always)]
fn add(left: U256, right: U256, mut carry: bool) -> U256 {
    let mut limbs = left.into_limbs();
    for (limb, other) in limbs.iter_mut().zip(right.into_limbs()) {
        (*limb, carry) = limb.carrying_add(other, carry);
    }
    U256::from_limbs(limbs)
}

/// Has no branch and no call, unlike `<`.
#[inline(always)]
fn is_less(left: U256, right: U256) -> bool {
    let mut borrow = false;
    for (limb, other) in left.into_limbs().into_iter().zip(right.into_limbs()) {
        (_, borrow) = limb.borrowing_sub(other, borrow);
    }
    borrow
}

#[inline(always)]
pub(super) const fn small(value: u64) -> U256 {
    U256::from_limbs([value, 0, 0, 0])
}

#[inline(always)]
const fn flag(is_true: bool) -> U256 {
    small(is_true as u64)
}

#[inline(always)]
pub(super) const fn is_zero(word: U256) -> bool {
    let [a, b, c, d] = word.into_limbs();
    a | b | c | d == 0
}

#[cfg(test)]
mod tests {
    use revm::{
        bytecode::Bytecode,
        context_interface::host::DummyHost,
        interpreter::{Interpreter, instruction_table, instructions::gas_table},
        primitives::hardfork::SpecId,
    };

    use super::*;

    #[test]
    fn each_result_is_that_of_revm() {
        let powers = [0, 1, 5, 7, 8, 15, 64, 127, 248, 255].map(|bits| U256::ONE << bits);
        let near = |power: U256| [power - U256::ONE, power, power.wrapping_neg()];
        let mut words: Vec<_> = powers.into_iter().flat_map(near).collect();
        words.extend([small(30), alloy_primitives::keccak256([]).into()]);
        let instructions = const { instruction_table() };
        let host = &mut DummyHost::new(SpecId::default());
        for op in (0..=u8::MAX).filter(|op| is_known(*op)) {
            let code = Bytecode::new_legacy([op].into());
            for (top, next) in
                words.iter().flat_map(|top| words.iter().map(move |next| (*top, *next)))
            {
                let mut revm = Interpreter::default().with_bytecode(code.clone());
                revm.stack.data_mut().extend([next, top]);
                revm.step(&instructions, &gas_table(), host).unwrap();
                assert_eq!(Ok(compute(op, top, next)), revm.stack.peek(0), "{op:#x} {top} {next}");
            }
        }
    }
}
