//! Deposits, precompiles, and the first block of Canyon.

use alloy_primitives::{Address, TxKind, U256, b256};
use warpline_chain::{OpFork, OpSchedule};
use warpline_engine::{BlockVm as _, ChargedVm as _};
use warpline_op::TxDeposit;
use warpline_testkit::{Asm, op};

use crate::rollup::{ALICE, BOB, Rollup, SEQUENCER, TIME, call};

fn deposit(value: u64) -> TxDeposit {
    TxDeposit {
        from: ALICE,
        to: BOB.into(),
        mint: 100,
        value: U256::from(value),
        gas_limit: 90_000,
        ..TxDeposit::default()
    }
}

#[test]
fn a_deposit_mints_and_counts_even_if_it_fails() {
    let (reverts, halts) = (Address::repeat_byte(0xc1), Address::repeat_byte(0xc2));
    // The name, the deposit, its gas, and what Bob gets.
    for (name, tx, gas, paid) in [
        ("pays", deposit(30), 21_000, Some(30)),
        ("reverts", TxDeposit { to: reverts.into(), ..deposit(30) }, 21_006, None),
        ("halts", TxDeposit { to: halts.into(), ..deposit(30) }, 90_000, None),
        ("lacks the value", deposit(106), 90_000, None),
        (
            "creates without the value",
            TxDeposit { to: TxKind::Create, ..deposit(106) },
            90_000,
            None,
        ),
        ("lacks the intrinsic gas", TxDeposit { gas_limit: 20_999, ..deposit(30) }, 20_999, None),
        (
            "is of the system",
            TxDeposit { is_system_transaction: true, ..deposit(30) },
            90_000,
            None,
        ),
    ] {
        for fork in [OpFork::Regolith, OpFork::Canyon, OpFork::Karst] {
            let rollup =
                Rollup::at(fork).fund(ALICE, 5).prices(&[(1, 9), (5, 9), (6, 9_000_000), (8, 9)]);
            let revert = Asm::new().push_bytes(&[0]).push_bytes(&[0]).op(op::REVERT);
            let rollup =
                rollup.contract(reverts, revert).contract(halts, Asm::new().op(op::INVALID));
            let first = TxDeposit { mint: 0, ..deposit(0) };
            let (output, after) = rollup.deposit(first).deposit(tx.clone()).execute().unwrap();
            let (receipt, alice) = (&output.receipts[1], after.account(ALICE));
            assert_eq!(
                (receipt.status(), output.gas_used - 21_000),
                (paid.is_some(), gas),
                "{name} in {fork}"
            );
            assert_eq!(
                (alice.nonce, alice.balance.to()),
                (2, 105 - paid.unwrap_or(0)),
                "{name} in {fork}"
            );
            assert_eq!(
                [after.balance(BOB), after.balance(SEQUENCER)],
                [paid.unwrap_or(0), 0],
                "{name} in {fork}"
            );
            let since_canyon = (fork >= OpFork::Canyon).then_some(1);
            assert_eq!(
                [receipt.deposit_nonce(), receipt.deposit_receipt_version()],
                [since_canyon; 2]
            );
        }
    }
}

#[test]
fn only_a_deposit_may_exceed_the_gas_cap_of_karst() {
    let rollup = || {
        Rollup::at(OpFork::Karst)
            .contract(BOB, Asm::new().op(op::GAS).store_top(0))
            .fund(ALICE, u64::MAX)
    };
    let (_, after) = rollup()
        .deposit(TxDeposit { gas_limit: 20_000_000, mint: 0, ..deposit(0) })
        .execute()
        .unwrap();
    assert_eq!(after.slot(BOB, 0), 20_000_000 - 21_002);
    let error =
        rollup().deposit(deposit(0)).send(ALICE, call(BOB, 20_000_000)).execute().err().unwrap();
    assert!(error.contains("transaction 1") && error.contains("cap"), "{error}");
}

#[test]
fn a_deposit_after_a_signed_transaction_is_invalid() {
    let rollup = Rollup::at(OpFork::Jovian).fund(BOB, u64::MAX).send(BOB, call(ALICE, 21_000));
    assert!(
        rollup.deposit(deposit(0)).execute().err().unwrap().contains("transaction 1 is a deposit")
    );
}

#[test]
fn each_fork_limits_the_inputs_of_precompiles() {
    use OpFork::{Azul, Fjord, Granite, Isthmus, Jovian, Karst};
    // The precompile, the length of an element, and the most elements. Zeros are points at infinity.
    for (fork, address, element, most) in [
        (Granite, 0x08, 192, 586),
        (Jovian, 0x08, 192, 427),
        (Azul, 0x08, 192, 427),
        (Karst, 0x08, 192, 300),
        (Isthmus, 0x0c, 160, 3_211),
        (Isthmus, 0x0e, 288, 1_696),
        (Isthmus, 0x0f, 384, 612),
        (Karst, 0x0c, 160, 1_806),
        (Karst, 0x0e, 288, 968),
        (Jovian, 0x0f, 384, 408),
    ] {
        assert!(gas_of(fork, address, element * most).is_some(), "{fork} {address}");
        assert_eq!(gas_of(fork, address, element * (most + 1)), None, "{fork} {address}");
    }
    assert!(gas_of(Fjord, 0x08, 192 * 587).is_some());
    let p256 = [OpFork::Ecotone, Fjord, Jovian, Azul, Karst].map(|fork| gas_of(fork, 0x100, 0));
    assert_eq!(p256, [None, Some(3_450), Some(3_450), Some(6_900), Some(6_900)]);
}

/// The gas of a precompile for `length` zeros; `None` if it fails or does not exist.
fn gas_of(fork: OpFork, address: u16, length: usize) -> Option<u64> {
    let rollup = Rollup::at(fork);
    let vm = rollup.engine().vm().clone();
    let env = vm.env(&rollup.block);
    let all = vm.base_factory(&env).precompiles(env.cfg_env.spec).precompiles;
    let precompile = all.get(&Address::left_padding_from(&address.to_be_bytes()))?;
    let output = precompile.execute(&vec![0; length], u64::MAX, 0).unwrap();
    output.halt_reason().is_none().then_some(output.gas_used)
}

#[test]
fn the_first_block_of_canyon_installs_the_create2_deployer() {
    let code_hash = b256!("b0550b5b431e30d38000efb7107aaa0ade03d48a7198a140edda9d27134468b2");
    for (canyon, balance, is_first) in
        [(TIME, 0, true), (TIME, 3, true), (TIME - 2, 0, false), (TIME + 2, 0, false)]
    {
        let mut rollup = Rollup {
            schedule: OpSchedule::new([(OpFork::Canyon, canyon)]),
            ..Rollup::at(OpFork::Canyon)
        };
        if balance > 0 {
            rollup = rollup.fund(OpSchedule::CREATE2_DEPLOYER, balance);
        }
        let (output, after) = rollup.deposit(deposit(0)).execute().unwrap();
        assert_eq!(
            after.account(OpSchedule::CREATE2_DEPLOYER).code_hash == code_hash,
            is_first,
            "{canyon}"
        );
        assert_eq!(output.state.codes().contains_key(&code_hash), is_first);
        assert_eq!(after.balance(OpSchedule::CREATE2_DEPLOYER), balance);
    }
}
