//! Transactions that compute with one slot, so that the commit repairs those that read a stale value.
//!
//! Each row is a block. It has one use of the value that the engine must follow, guard or pin. It
//! has no second one, which would make the engine repeat the transaction and hide a fault.

mod check;

use alloy_evm::precompiles::{DynPrecompile, PrecompileInput, PrecompilesMap};
use alloy_primitives::{Address, U256};
use revm::{
    bytecode::OpCode,
    context::BlockEnv,
    precompile::{PrecompileError, PrecompileId, PrecompileOutput, PrecompileResult},
};
use warpline_engine::DeferringEvmFactory;
use warpline_testkit::{Asm, Fork, op, routes};

use super::{CONTRACT, NOBODY, increment};
use check::{Row, check_all, check_successful, row};

/// A fork for each way to price `SSTORE`.
const PRICINGS: [Fork; 6] = [
    Fork::Homestead,
    Fork::Constantinople,
    Fork::Istanbul,
    Fork::Berlin,
    Fork::Osaka,
    Fork::Amsterdam,
];
/// The highest bit, where a token packs a flag into a balance.
const FLAG: U256 = U256::from_limbs([0, 0, 0, 1 << 63]);

/// The phrases of the tables.
trait Phrases: Sized {
    /// Pushes the sum of slot 0 and the transaction's amount.
    fn sum(self) -> Self;
    /// Adds the transaction's amount to slot 0.
    fn credit(self) -> Self;
    /// Increments slot 0.
    fn count(self) -> Self;
    /// Moves the top of the stack to the sender's own slot. The stored word is never zero, so its
    /// gas does not depend on the value.
    fn show(self) -> Self;
    /// Runs `inner` and stops, if the call has no data. So the contract can call itself.
    fn inner(self, inner: impl FnOnce(Self) -> Self) -> Self;
    /// Calls the contract's inner code with `gas`, and its output goes to the first word of memory.
    fn enter(self, opcode: u8, gas: u64) -> Self;
}

impl Phrases for Asm {
    fn sum(self) -> Self {
        self.arg(0).sload(0).op(op::ADD)
    }

    fn credit(self) -> Self {
        self.sum().store_top(0)
    }

    fn count(self) -> Self {
        self.then(&increment())
    }

    fn show(self) -> Self {
        self.push(0x5a5a_5a5a_5a5a_u64).ops(&[op::XOR, op::ORIGIN, op::SSTORE])
    }

    fn inner(self, inner: impl FnOnce(Self) -> Self) -> Self {
        self.ops(&[op::CALLDATASIZE, op::ISZERO]).if_top(|asm| inner(asm).op(op::STOP))
    }

    fn enter(self, opcode: u8, gas: u64) -> Self {
        let areas = self.push(32).push(0).push(0).push(0);
        let pays = matches!(opcode, op::CALL | op::CALLCODE);
        let paid = if pays { areas.push(0) } else { areas };
        paid.op(op::ADDRESS).push(gas).op(opcode)
    }
}

fn asm() -> Asm {
    Asm::new()
}

#[test]
fn each_operation_with_the_value_as_each_operand() {
    // The number is odd, so a product with it loses no bit.
    let large = U256::from(0x9e37_79b9_7f4a_7c15_u64).wrapping_pow(U256::from(5));
    let binary = (op::ADD..=op::SMOD).chain([op::SIGNEXTEND]).chain(op::LT..=op::EQ);
    let binary = binary.chain(op::AND..=op::XOR).chain(op::BYTE..=op::SAR).map(|opcode| {
        let mut uses =
            vec![asm().sum().sload(0).op(opcode), asm().sload(0).ops(&[op::DUP1, opcode])];
        for constant in [U256::ZERO, U256::from(3), U256::from(31), FLAG, U256::MAX, large] {
            uses.push(asm().push(constant).sload(0).op(opcode));
            uses.push(asm().sload(0).push(constant).op(opcode));
        }
        (opcode, uses)
    });
    let unary = [op::ISZERO, op::NOT].map(|opcode| (opcode, vec![asm().sload(0).op(opcode)]));
    check_successful(binary.chain(unary).map(|(opcode, uses)| {
        let fold = |digest: Asm, used| digest.push(large).op(op::MUL).then(used).op(op::ADD);
        let code = uses.iter().fold(asm().push(1), fold).show().count();
        row(OpCode::name_by_op(opcode), code).starting_at(-U256::from(9))
    }));
}

#[test]
fn each_route_of_a_value() {
    check_successful(routes::kinds().iter().flatten().map(|route| {
        // Only every third transaction takes the route. Otherwise a route that creates or pays would
        // always conflict at the contract's account.
        let is_third = asm().push(3).arg(1).ops(&[op::MOD, op::ISZERO]);
        let code = is_third.if_top(|asm| asm.sload(0).then(&route.code).show()).count();
        Row { order_matters: !route.erases, ..row(&route.name, code) }
            .under(route.since.max(Fork::Osaka))
    }));
}

#[test]
fn each_branch_on_a_value() {
    let unless = |condition: Asm| condition.if_top(Asm::revert);
    let bit = |mask: u64| asm().sload(0).push(mask).op(op::AND);
    let below_flag = asm().push(!FLAG).sload(0).op(op::AND).arg(0).op(op::ADD);
    let packed = below_flag.push(!FLAG).op(op::AND).push(FLAG).sload(0).ops(&[op::AND, op::OR]);
    let toggle = |asm: Asm| asm.push(FLAG).sload(0).op(op::XOR).store_top(0).op(op::STOP);
    let is_minus_one = asm().arg(0).ops(&[op::NOT, op::ISZERO]);
    let blockable = is_minus_one.if_top(toggle).push(FLAG).sload(0).op(op::AND);
    let odd_ones_count = asm().arg(1).push(1).op(op::AND).if_top(|asm| asm.count().op(op::STOP));
    check_all([
        row("a balance runs out", unless(asm().push(98).sum().op(op::LT)).credit()),
        row("a balance runs out at zero", unless(asm().push(0).sum().op(op::SLT)).credit())
            .starting_at(0),
        row("a sum overflows", unless(asm().push(9).sum().op(op::LT)).credit())
            .starting_at(U256::MAX - U256::from(2)),
        row("a sum reaches a flag", unless(asm().sum().push(255).op(op::SHR)).credit())
            .starting_at(FLAG - U256::from(3)),
        row("a flag blocks a balance", unless(blockable).then(&packed).store_top(0)),
        row("a branch stores", bit(4).if_top(|asm| asm.push(1).show()).count()),
        row("a branch changes only the gas", bit(4).if_top(|asm| asm.op(op::JUMPDEST)).count()),
        row("a branch logs", bit(4).if_top(|asm| asm.apply(op::LOG0, &[0, 0])).count()),
        row("a branch loads a slot", bit(4).if_top(|asm| asm.sload(9).op(op::POP)).count()),
        row(
            "a branch halts",
            asm().credit().then(&bit(7)).op(op::ISZERO).if_top(|asm| asm.op(op::INVALID)),
        ),
        row("a branch follows the last store", {
            asm().count().then(&bit(4)).if_top(|asm| asm.op(op::JUMPDEST))
        }),
        row("the value counts the rounds of a loop", bit(6).spin_top().count()),
        row(
            "a transaction only reads",
            odd_ones_count.then(&bit(2)).if_top(|asm| asm.push(1).show()),
        ),
    ]);
}

#[test]
fn each_price_of_a_store() {
    let programs = [
        ("a slot passes through zero", asm().credit()),
        ("a slot changes twice", asm().credit().credit()),
        ("a slot is cleared and set", asm().sum().sstore(0, 0).store_top(0)),
        ("a constant comes between", asm().sum().sstore(0, 2).store_top(0)),
        ("a slot is restored", asm().sload(0).count().store_top(0).credit()),
        ("a constant may restore a slot", asm().sum().count().sstore(0, 2).store_top(0)),
        ("a store has no load", asm().arg(0).store_top(0)),
        ("a load follows a store", asm().arg(0).store_top(0).sload(0).show()),
        ("a store may change nothing", asm().sum().push(1).op(op::OR).store_top(0)),
        ("a shared slot gets a derived value", {
            asm().count().sload(0).push(4).op(op::AND).store_top(1)
        }),
        ("a new slot gets a derived value", {
            asm().count().sload(0).push(4).ops(&[op::AND, op::ORIGIN, op::SSTORE])
        }),
    ];
    for fork in PRICINGS {
        let rows = programs.iter().map(|(name, code)| row(*name, code.clone()));
        check_successful(rows.map(|row| row.starting_at(0).under(fork)));
    }
}

#[test]
fn values_in_other_slots() {
    let own = |asm: Asm| asm.ops(&[op::ORIGIN, op::SLOAD]);
    check_successful([
        row("a load follows the store", asm().count().sload(0).show()),
        row("an old copy outlives the store", asm().sload(0).count().show()),
        row(
            "a constant replaces the value",
            asm().sload(0).sstore(0, 7).sload(0).show().push(1).op(op::ADD).store_top(0),
        )
        .erasing(),
        row("a shared slot carries the value", asm().count().sload(0).store_top(1).sload(1).show()),
        row(
            "a new slot carries the value",
            own(asm().count().sload(0).show()).push(3).op(op::MUL).show(),
        ),
        row("a constant replaces a derived value", asm().count().sload(0).show().push(1).show())
            .erasing(),
        row("a carried value escapes", own(asm().count().sload(0).show()).apply(op::LOG1, &[0, 0])),
        row(
            "two slots are exchanged",
            asm().sum().sload(1).push(1).op(op::ADD).store_top(0).store_top(1).sload(0).show(),
        ),
        row("one of two slots escapes", {
            let counted = asm().count().push(2).add_to_slot(1);
            counted.sload(0).sload(1).op(op::ADD).apply(op::LOG1, &[0, 0])
        }),
    ]);
}

#[test]
fn values_in_inner_frames() {
    const GAS: u64 = 100_000;
    let counts = || asm().inner(Asm::count);
    let fails = |end: fn(Asm) -> Asm| asm().inner(|asm| end(asm.count().sload(0).show()));
    let then_show = |asm: Asm| asm.op(op::POP).count().sload(0).show();
    let returns = || asm().inner(|asm| asm.sload(0).return_top()).count();
    let low_bits = |asm: Asm| asm.push(3).op(op::AND).memory(&[1, 2, 3, 4]);
    let kinds = [op::CALL, op::CALLCODE, op::DELEGATECALL];
    check_successful(kinds.into_iter().flat_map(|opcode| {
        let name = |text| format!("{text} after {}", OpCode::name_by_op(opcode));
        [
            row(name("a store"), then_show(counts().enter(opcode, GAS))),
            row(name("a revert"), then_show(fails(Asm::revert).count().enter(opcode, GAS))),
            row(name("a halt"), then_show(fails(|asm| asm.op(op::INVALID)).enter(opcode, GAS))),
            row(name("the stack"), counts().sload(0).enter(opcode, GAS).op(op::POP).show()),
            row(name("the memory"), {
                counts().sload(0).mstore_top(32).enter(opcode, GAS).op(op::POP).mload(32).show()
            }),
            row(name("a returned value"), returns().enter(opcode, GAS).op(op::POP).mload(0).show()),
        ]
    }));
    let ends = [op::RETURN, op::REVERT].into_iter().flat_map(|end| {
        let parts = [
            ("data", asm().mstore_top(0).apply(end, &[0, 32])),
            ("last byte", asm().mstore_top(0).apply(end, &[31, 1])),
            ("offset", low_bits(asm()).push(1).ops(&[op::SWAP1, end])),
            ("length", low_bits(asm()).apply(end, &[0])),
        ];
        parts.map(|(part, code)| {
            let called = asm().inner(|asm| asm.sload(0).then(&code)).count();
            let name = format!("the {part} of {}", OpCode::name_by_op(end));
            row(name, called.enter(op::STATICCALL, GAS).op(op::POP).mload(0).show())
        })
    });
    check_successful(ends);
}

#[test]
fn values_in_failed_and_finished_frames() {
    const GAS: u64 = 100_000;
    let call = |asm: Asm| asm.enter(op::CALL, GAS).op(op::POP);
    // The inner frame calls itself once more, where the same gas is no longer left.
    let twice = |asm: Asm| asm.count().op(op::GAS).push(50_000).op(op::LT);
    let reverts_around = |asm: Asm| twice(asm).if_top(|asm| asm.enter(op::CALL, 30_000).revert());
    let bit = |asm: Asm| asm.sload(0).push(4).op(op::AND);
    check_successful([
        row("a revert undoes a frame that succeeded", {
            call(asm().inner(reverts_around).count()).sload(0).show()
        }),
        row("a revert brings a derived value back", {
            let inner = asm().inner(|asm| asm.sstore(0, 7).revert());
            call(inner.count()).sload(0).show()
        }),
        row("a revert brings a constant back", {
            let inner = asm().inner(|asm| asm.sload(0).show().revert());
            call(inner.count().push(1).show()).ops(&[op::ORIGIN, op::SLOAD]).show()
        })
        .erasing(),
        row("a reverted frame has branched", {
            let inner = asm().inner(|asm| bit(asm).if_top(|asm| asm.op(op::JUMPDEST)).revert());
            call(inner).count()
        }),
        row("a reverted frame has paid for a store", {
            call(asm().inner(|asm| bit(asm).store_top(1).revert())).count()
        }),
        row("a frame does not see its caller's memory", {
            call(asm().inner(|asm| asm.mload(32).show()).sload(0).mstore_top(32)).count()
        })
        .erasing(),
        row("a frame does not see the last frame's memory and stack", {
            let inner = |asm: Asm| asm.mload(32).show().sload(0).op(op::DUP1).mstore_top(32);
            call(call(asm().inner(inner)))
                .mload(32)
                .ops(&[op::ORIGIN, op::SLOAD, op::ADD])
                .show()
                .count()
        })
        .erasing(),
        row("a static frame fails at its store", {
            asm().inner(Asm::count).enter(op::STATICCALL, GAS).sload(0).op(op::ADD).show().count()
        }),
    ]);
}

#[test]
fn the_value_decides_whether_a_store_has_enough_gas() {
    for fork in PRICINGS {
        // The inner frame can change a slot, but cannot fill an empty one.
        let through_zero = asm().inner(Asm::count).enter(op::CALL, 16_000).show();
        let derived =
            asm().inner(|asm| asm.sload(0).push(4).op(op::AND).op(op::ORIGIN).op(op::SSTORE));
        let rows = [
            row("the original value is zero", through_zero.arg(0).store_top(0)),
            row("the new value is zero", derived.enter(op::CALL, 16_000).op(op::POP).count()),
        ];
        check_successful(rows.map(|row| row.starting_at(1).under(fork)));
        let store = row("the transaction runs out", asm().arg(0).store_top(0));
        check_all([Row { gas: 36_000, ..store.under(fork) }]);
    }
}

#[test]
fn creations_that_fail_after_a_store() {
    let work = asm().call_with(CONTRACT, 0, 0, 400_000).op(op::POP);
    for fork in [Fork::Byzantium, Fork::Osaka, Fork::Amsterdam] {
        check_all(routes::ends_of_creation().map(|(name, end)| {
            let init = Some(routes::nested_creation(&work, &end));
            Row { init, ..row(name, asm().count().sload(0).show()) }.under(fork)
        }));
    }
}

#[test]
fn self_destructs() {
    let late = || asm().count().arg(1).push(16).op(op::EQ);
    for fork in [Fork::Shanghai, Fork::Osaka] {
        let destroys = asm().inner(|asm| asm.count().self_destruct(NOBODY));
        let rows = [
            row("after a store", late().if_top(|asm| asm.self_destruct(NOBODY)).sload(0).show()),
            row("the value names the heir", {
                late().if_top(|asm| asm.sload(0).op(op::SELFDESTRUCT)).sload(0).show()
            }),
            row("before a store", {
                let is_late = destroys.arg(1).push(16).op(op::EQ);
                is_late
                    .if_top(|asm| asm.enter(op::CALL, 100_000).op(op::POP))
                    .count()
                    .sload(0)
                    .show()
            }),
        ];
        check_successful(rows.map(|row| row.under(fork)));
    }
}

#[test]
fn programs_on_both_sides_of_the_bounds() {
    // Later transactions have more rounds.
    let rounds =
        |asm: Asm, least: u64, more: u64| asm.push(more).arg(1).op(op::MUL).push(least).op(op::ADD);
    let raise = |asm: Asm| asm.op(op::SWAP1).push(3).ops(&[op::ADD, op::SWAP1]);
    let count_slot =
        |asm: Asm| asm.ops(&[op::DUP1, op::SLOAD]).sload(0).ops(&[op::ADD, op::DUP2, op::SSTORE]);
    let spins = asm().inner(|asm| asm.count().push(6_000).spin_top().revert());
    check_successful([
        row("operations", rounds(asm().sload(0), 0, 120).repeat_top(raise).show().count()),
        row(
            "guards",
            rounds(asm(), 0, 60)
                .repeat_top(|asm| asm.sum().if_top(|asm| asm))
                .count()
                .sload(0)
                .show(),
        ),
        row("slots", rounds(asm(), 20, 1).repeat_top(count_slot).count().sload(0).show()),
        row("words of memory", {
            let keep = |asm: Asm| asm.sload(0).op(op::DUP2).push(32).ops(&[op::MUL, op::MSTORE]);
            rounds(asm(), 1, 12).repeat_top(keep).mload(32).show().count()
        }),
        row(
            "instructions after the load",
            rounds(asm().sload(0), 0, 300).spin_top().show().count(),
        ),
        row(
            "instructions before the load",
            rounds(asm(), 0, 300).spin_top().count().sload(0).show(),
        ),
        row("instructions in a reverted frame", {
            let is_third = spins.sload(0).push(3).arg(1).ops(&[op::MOD, op::ISZERO]);
            is_third.if_top(|asm| asm.enter(op::CALL, 400_000).op(op::POP)).show().count()
        }),
    ]);
}

/// Returns slot 0 of the caller. With an input, it sets that slot to 7 instead.
fn meddle(mut input: PrecompileInput<'_>) -> PrecompileResult {
    let fatal = |error| PrecompileError::Fatal(format!("{error}"));
    let found = if input.data.is_empty() {
        input.internals.sload(input.caller, U256::ZERO).map_err(fatal)?.data
    } else {
        input.internals.sstore(input.caller, U256::ZERO, U256::from(7)).map_err(fatal)?;
        U256::ZERO
    };
    Ok(PrecompileOutput::new(100, found.to_be_bytes_vec().into(), input.reservoir))
}

#[test]
fn a_stateful_precompile_uses_the_slot() {
    const MEDDLER: u8 = 0xc0;
    fn install(precompiles: &mut PrecompilesMap, _: &BlockEnv) {
        let meddler = DynPrecompile::new_stateful(PrecompileId::custom("meddler"), meddle);
        precompiles.extend_precompiles([(Address::with_last_byte(MEDDLER), meddler)]);
    }
    let call = |asm: Asm, input| {
        asm.apply(op::CALL, &[1_000, MEDDLER.into(), 0, 0, input, 0, 32]).op(op::POP)
    };
    let rows = [
        row("reads before the contract", call(asm(), 0).mload(0).show().count()),
        row("reads after a load", call(asm().sload(0), 0).mload(0).show().op(op::POP).count()),
        row("reads after a store", call(asm().count(), 0).mload(0).show()),
        row("writes between a store and a load", {
            call(asm().count().sload(0), 1).sload(0).show().store_top(0)
        })
        .erasing(),
    ];
    let factory = Some(DeferringEvmFactory::default().with_stateful_precompiles(install));
    check_successful(rows.map(|row| Row { factory, ..row }));
}
