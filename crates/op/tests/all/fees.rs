//! The L1 fee, the operator fee and the vaults.

use alloy_eips::Encodable2718 as _;
use alloy_primitives::{Address, U256};
use warpline_chain::{OpFork, OpSchedule};
use warpline_engine::BalanceUse;
use warpline_op::TxDeposit;
use warpline_testkit::Asm;

use crate::rollup::{ALICE, BASE_FEE, BOB, Rollup, SEQUENCER, call, signed};

const RICH: u64 = 1_000_000_000_000;
/// A base fee of 1,000 with the scalar 2, and a blob base fee of 10 with the scalar 3.
const ECOTONE: [(u8, u128); 3] = [(1, 1_000), (3, 2_000_000 << 96 | 3_000_000 << 64), (7, 10)];
/// An overhead of 188 gas and the scalar 0.5.
const REGOLITH: [(u8, u128); 3] = [(1, 1_000), (5, 188), (6, 500_000)];
/// The scalar 2,000,000 and the constant 11.
const OPERATOR: [(u8, u128); 1] = [(8, 2_000_000 << 64 | 11)];

#[test]
fn each_fee_reaches_its_vault() {
    let tx = call(BOB, 50_000);
    let gas: u64 =
        signed(tx.clone()).encoded_2718().iter().map(|byte| if *byte == 0 { 4 } else { 16 }).sum();
    let per_byte = 16 * 2 * 1_000 + 3 * 10;
    for (fork, prices, l1_fee, operator_fee) in [
        (OpFork::Regolith, REGOLITH, (gas + 188) * 500, 0),
        // The first block of Ecotone.
        (OpFork::Ecotone, REGOLITH, (gas + 188) * 500, 0),
        (OpFork::Ecotone, ECOTONE, gas * per_byte / 16, 0),
        // A rollup without this fee, whose contract still has the earlier scalar.
        (OpFork::Ecotone, [(1, 1_000), (6, 500_000), (7, 10)], 0, 0),
        // The least size is 100 bytes.
        (OpFork::Holocene, ECOTONE, 100 * per_byte, 0),
        (OpFork::Isthmus, ECOTONE, 100 * per_byte, 21_000 * 2 + 11),
        (OpFork::Jovian, [(1, 0), (3, 0), (7, 0)], 0, 21_000 * 2_000_000 * 100 + 11),
    ] {
        let start = RICH * 100;
        let rollup = Rollup::at(fork).prices(&prices).prices(&OPERATOR).fund(ALICE, start);
        let (_, after) = rollup.send(ALICE, tx.clone()).execute().unwrap();
        let fees = [21_000 * 2, 21_000 * BASE_FEE, l1_fee, operator_fee];
        let vaults = [
            SEQUENCER,
            OpSchedule::BASE_FEE_VAULT,
            OpSchedule::L1_FEE_VAULT,
            OpSchedule::OPERATOR_FEE_VAULT,
        ];
        assert_eq!(vaults.map(|vault| after.balance(vault)), fees, "{fork}");
        assert_eq!(after.balance(ALICE), start - fees.iter().sum::<u64>(), "{fork}");
    }
}

#[test]
fn the_sender_must_afford_all_fees_in_advance() {
    let most = 50_000 * (BASE_FEE + 2) + 100 * 32_030 + 50_000 * 2 + 11;
    let with = |balance| {
        let rollup = Rollup::at(OpFork::Isthmus).prices(&ECOTONE).prices(&OPERATOR);
        rollup.fund(ALICE, balance).send(ALICE, call(BOB, 50_000))
    };
    assert!(with(most - 1).execute().err().unwrap().contains("lack of funds"));
    let rollup = with(most);
    rollup.execute().unwrap();
    let (_, traces) = rollup.engine().trace(&rollup.block, &rollup.state).unwrap();
    let use_of =
        |address| traces[0].accounts.iter().find(|it| it.address == address).unwrap().balance;
    assert_eq!(use_of(ALICE), BalanceUse::AtLeast(U256::from(most)));
    for vault in
        [OpSchedule::BASE_FEE_VAULT, OpSchedule::L1_FEE_VAULT, OpSchedule::OPERATOR_FEE_VAULT]
    {
        assert_eq!(use_of(vault), BalanceUse::AtLeast(U256::ZERO), "credits to {vault} commute");
    }
}

#[test]
fn transactions_pay_the_prices_of_their_own_block_and_see_earlier_fees() {
    let auditor = Address::repeat_byte(0xda);
    let mut rollup = Rollup::at(OpFork::Fjord)
        .contract(OpSchedule::L1_BLOCK, Asm::new().sstore(7, 20))
        .contract(auditor, Asm::new().balance(OpSchedule::L1_FEE_VAULT).store_top(0))
        .prices(&ECOTONE)
        .deposit(TxDeposit {
            to: OpSchedule::L1_BLOCK.into(),
            gas_limit: 100_000,
            ..TxDeposit::default()
        });
    for sender in (1..=20).map(|byte| Address::repeat_byte(0x60 + byte)) {
        rollup = rollup.fund(sender, RICH).send(sender, call(auditor, 60_000));
    }
    let (_, after) = rollup.execute().unwrap();
    assert_eq!(after.slot(auditor, 0), 19 * 100 * (32_000 + 3 * 20));
}

#[test]
fn reading_the_prices_leaves_their_contract_cold() {
    let reader = Address::repeat_byte(0xda);
    let rollup =
        Rollup::at(OpFork::Jovian).contract(reader, Asm::new().balance(OpSchedule::L1_BLOCK));
    let (output, _) = rollup.fund(ALICE, RICH).send(ALICE, call(reader, 60_000)).execute().unwrap();
    assert_eq!(output.gas_used, 21_000 + 3 + 2_600);
}

#[test]
fn a_signed_transaction_that_changes_the_prices_is_refused() {
    let rollup = Rollup::at(OpFork::Fjord).contract(OpSchedule::L1_BLOCK, Asm::new().sstore(1, 5));
    let error =
        rollup.fund(ALICE, RICH).send(ALICE, call(OpSchedule::L1_BLOCK, 60_000)).execute().err();
    assert!(error.unwrap().contains("only a deposit can change the prices"));
}

#[test]
fn a_refund_of_lagoon_lowers_the_gas_and_its_fees() {
    let with = |fork, index, gas_refund| {
        let mut rollup = Rollup::at(fork).fund(ALICE, RICH).send(ALICE, call(BOB, 50_000));
        let list = op_alloy_consensus::build_post_exec_tx(
            1,
            vec![op_alloy_consensus::SDMGasEntry { index, gas_refund }],
        );
        let list = warpline_op::OpTxEnvelope::PostExec(alloy_primitives::Sealed::new(list));
        rollup
            .block
            .transactions
            .push(alloy_consensus::transaction::Recovered::new_unchecked(list, Address::ZERO));
        rollup.execute()
    };
    let (output, after) = with(OpFork::Lagoon, 0, 2_500).unwrap();
    assert_eq!(output.gas_used, 18_500);
    let balances = [SEQUENCER, OpSchedule::BASE_FEE_VAULT, ALICE].map(|it| after.balance(it));
    assert_eq!(balances, [18_500 * 2, 18_500 * BASE_FEE, RICH - 18_500 * (BASE_FEE + 2)]);
    for (fork, index, gas, rule) in [
        (OpFork::Karst, 0, 1, "need Lagoon"),
        (OpFork::Lagoon, 1, 1, "signed"),
        (OpFork::Lagoon, 0, 21_001, "more gas"),
    ] {
        assert!(with(fork, index, gas).err().unwrap().contains(rule), "{rule}");
    }
}
