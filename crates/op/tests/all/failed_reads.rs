//! A read fails within a transaction. The engine interrupts speculative executions in this way.

use alloy_evm::{Evm as _, EvmFactory as _};
use alloy_primitives::{Address, B256, U256};
use revm::{
    Database,
    context::{DBErrorMarker, result::EVMError},
    state::{AccountInfo, Bytecode},
};
use warpline_chain::{ChainSpec, OpFork, OpSchedule};
use warpline_engine::BlockVm as _;
use warpline_op::OpStack;
use warpline_testkit::Asm;

use crate::rollup::{ALICE, BOB, Rollup, SEQUENCER, call};

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is unreadable")]
struct Unreadable(Address);

impl DBErrorMarker for Unreadable {}

/// Bob's code reads a slot. While an account is `broken`, that slot is unreadable too.
#[derive(Debug)]
struct Flaky {
    broken: Option<Address>,
}

impl Database for Flaky {
    type Error = Unreadable;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, Unreadable> {
        let rich = AccountInfo::from_balance(U256::from(u64::MAX));
        match address {
            _ if self.broken == Some(address) => Err(Unreadable(address)),
            BOB => Ok(Some(rich.with_code(Bytecode::new_raw(Asm::new().sload(0).build())))),
            _ => Ok(Some(rich)),
        }
    }

    fn storage(&mut self, address: Address, _: U256) -> Result<U256, Unreadable> {
        if address == BOB && self.broken.is_some() { Err(Unreadable(BOB)) } else { Ok(U256::ZERO) }
    }

    fn code_by_hash(&mut self, _: B256) -> Result<Bytecode, Unreadable> {
        Ok(Bytecode::new())
    }

    fn block_hash(&mut self, _: u64) -> Result<B256, Unreadable> {
        Ok(B256::ZERO)
    }
}

#[test]
fn a_second_failed_read_neither_hides_the_first_nor_fails_the_next_transaction() {
    let rollup = Rollup::at(OpFork::Isthmus).send(ALICE, call(BOB, 50_000));
    let vm = OpStack::new(ChainSpec::of_op_stack("test", 1, rollup.schedule.clone())).unwrap();
    let tx = vm.tx_env(&rollup.block.transactions[0]);
    for broken in [OpSchedule::L1_FEE_VAULT, OpSchedule::OPERATOR_FEE_VAULT, SEQUENCER] {
        for defers_fee in [true, false] {
            let mut evm = vm.factory().create_evm(Flaky { broken: None }, vm.env(&rollup.block));
            let mut run = |broken| {
                evm.db_mut().broken = broken;
                match defers_fee {
                    true => vm.transact(&mut evm, tx.clone()).map(|it| it.result),
                    false => evm.transact_raw(tx.clone()).map(|it| it.result),
                }
            };
            let (before, failed, after) = (run(None), run(Some(broken)), run(None));
            assert!(before.as_ref().unwrap().is_success());
            assert_eq!(after, before, "{broken}, {defers_fee}");
            assert_eq!(failed, Err(EVMError::Database(Unreadable(BOB))), "{broken}, {defers_fee}");
        }
    }
}
