//! Code that a source does not have by its hash: inline code of revm, and code that a canonical witness omits.

use alloy_primitives::{Address, Bytes, U256, keccak256};
use revm::{
    bytecode::Bytecode,
    database::{CacheDB, EmptyDB},
    primitives::KECCAK_EMPTY,
    state::AccountInfo,
};
use warpline_engine::{
    AccessListMode, Engine, EngineConfig, Ethereum, ExecuteOptions, ExecutionError, RevmSource,
    Strategy,
};
use warpline_primitives::{BlockOutput, MemoryState, MissingState, StateSource};
use warpline_testkit::{Asm, Case, Fork, Key, Tx, account, deployer, ether, op};

const ALICE: Address = account(0xa1);
const BOB: Address = account(0xb0);
const TWIN: Address = account(0xcc);
const FACTORY: Address = account(0xfa);

fn engine(case: &Case) -> Engine {
    Engine::new(Ethereum::new(case.chain().clone()), EngineConfig::with_threads(2)).unwrap()
}

/// Counts its calls, and destroys itself if it gets a payment.
fn counter() -> Bytes {
    Asm::new().push(1).add_to_slot(0).op(op::CALLVALUE).if_top(|it| it.self_destruct(BOB)).build()
}

/// The results of all executors on `source`. A success must equal the result on the whole state.
fn every_way<S: StateSource>(
    case: &Case,
    used: &Engine,
    source: &S,
) -> Vec<Result<(), ExecutionError<S::Error>>> {
    let block = case.block();
    let options = ExecuteOptions::from(Strategy::Sequential).access_list(AccessListMode::Build);
    let mut expected = engine(case).execute_with(&block, case.state(), options).unwrap();
    assert!(expected.receipts.iter().all(|receipt| receipt.status()));
    let list = expected.access_list.take().unwrap();
    let listed =
        ExecuteOptions::from(Strategy::Parallel(2)).access_list(AccessListMode::Verify(&list));
    let results = [
        used.execute_with(&block, source, Strategy::Sequential),
        used.execute_with(&block, source, Strategy::Parallel(2)),
        used.execute_with(&block, source, listed),
        used.execute_reference(&block, source),
        used.trace(&block, source).map(|(output, _)| output),
    ];
    let compare = |found: BlockOutput| expected.compare(&found).unwrap();
    results.map(|result| result.map(compare)).into()
}

fn without_code(state: &MemoryState, omitted: &Bytes) -> MemoryState {
    let mut part = MemoryState::default();
    state.accounts().for_each(|(address, account, _)| part.insert_account(*address, *account));
    let others = state.codes().values().filter(|code| *code != omitted);
    others.for_each(|code| _ = part.insert_code(code.clone()));
    assert_eq!(part.codes().len() + 1, state.codes().len());
    part
}

#[test]
fn a_witness_may_omit_code_that_the_block_has_written() {
    let base = Case::new(Fork::Prague).fund_all([ALICE, BOB]).contract(TWIN, counter());
    let create = Asm::new().create(&deployer(counter()), 0);
    let with_factory = |code: Asm| {
        let case = base.clone().contract(FACTORY, code).account_nonce(FACTORY, 1).fund(FACTORY);
        case.tx(Tx::call(ALICE, FACTORY))
    };
    let key = Key::new(1);
    let wallet = account(0x77);
    let delegated = base.clone().delegated(wallet, TWIN);
    let delegation = Bytecode::new_eip7702(TWIN).original_bytes();
    let delegate = |to| Tx::call(ALICE, to).authorize(key.authorize(TWIN, 0));
    let table = [
        (with_factory(create.clone()).tx(Tx::call(BOB, TWIN)), counter()),
        (with_factory(create.clone().call(TWIN, 0)), counter()),
        (with_factory(create.call(FACTORY.create(1), 1)).tx(Tx::call(BOB, TWIN)), counter()),
        (delegated.clone().tx(delegate(BOB)).tx(Tx::call(BOB, wallet)), delegation.clone()),
        (delegated.clone().tx(delegate(wallet)), delegation.clone()),
        (delegated.tx(delegate(wallet).authorize(key.authorize(BOB, 1))), delegation),
    ];
    for (row, (case, omitted)) in table.iter().enumerate() {
        let results = every_way(case, &engine(case), &without_code(case.state(), omitted));
        assert!(results.iter().all(Result::is_ok), "row {row}: {results:?}");
    }
}

#[test]
fn neither_an_earlier_block_nor_a_later_transaction_completes_a_witness() {
    let case = Case::new(Fork::Prague).fund_all([ALICE, BOB]).contract(TWIN, counter());
    let case = case.txs([Tx::call(ALICE, TWIN), Tx::create(BOB, deployer(counter()))]);
    let used = engine(&case);
    assert!(every_way(&case, &used, case.state()).iter().all(Result::is_ok));
    for result in every_way(&case, &used, &without_code(case.state(), &counter())) {
        assert!(
            matches!(result, Err(ExecutionError::StateRead(MissingState::Code(_)))),
            "{result:?}"
        );
    }
}

#[test]
fn inline_code_runs_and_missing_code_is_not_empty() {
    let case = Case::new(Fork::Shanghai).balance(ALICE, ether(1)).contract(TWIN, counter());
    let case = case.account_nonce(TWIN, 1).txs([Tx::call(ALICE, TWIN), Tx::call(ALICE, TWIN)]);
    // This database answers each hash with empty code.
    let source = |code_hash, code| {
        let mut db = CacheDB::new(EmptyDB::default());
        db.insert_account_info(ALICE, AccountInfo::from_balance(ether(1)));
        let info = AccountInfo { balance: U256::ZERO, nonce: 1, code_hash, code, account_id: None };
        db.cache.accounts.insert(TWIN, info.into());
        RevmSource(db)
    };
    for code_hash in [keccak256(counter()), KECCAK_EMPTY] {
        let used = engine(&case);
        for result in every_way(&case, &used, &source(keccak256(counter()), None)) {
            assert!(result.unwrap_err().to_string().contains("empty code for the hash"));
        }
        let results =
            every_way(&case, &used, &source(code_hash, Some(Bytecode::new_raw(counter()))));
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    }
}
