//! Lists of transactions, and precompiles with state, against the plain loop of `examples/rollup.rs`.

use std::error::Error;

use alloy_evm::precompiles::{DynPrecompile, PrecompileInput, PrecompilesMap};
use alloy_primitives::{Address, U256};
use revm::{
    Database as _,
    context::BlockEnv,
    precompile::{PrecompileId, PrecompileOutput},
};
use warpline_adapters::ListExecutor;
use warpline_engine::{
    DeferringEvmFactory, EngineConfig, ExecutionError, RevmSource, SkipReason, Strategy,
};
use warpline_testkit::FailingSource;

#[path = "../../../../examples/rollup.rs"]
#[expect(dead_code, reason = "`main` measures times")]
pub mod rollup;

use rollup::{ToVault, calls, compare, env, genesis};

type Outcome = Result<(), Box<dyn Error>>;

const STRATEGIES: [Strategy; 3] =
    [Strategy::Sequential, Strategy::Parallel(2), Strategy::Parallel(8)];

fn executors(install: fn(&mut PrecompilesMap, &BlockEnv)) -> [ListExecutor; 3] {
    let factory = DeferringEvmFactory::default().with_stateful_precompiles(install);
    let executor =
        ListExecutor::new(factory, EngineConfig::with_threads(8)).expect("threads start");
    STRATEGIES.map(|strategy| executor.with_strategy(strategy))
}

/// Reads or changes an account that would otherwise commute: a sender, the vault or the beneficiary.
fn meddle(input: &mut PrecompileInput<'_>) -> Result<U256, Box<dyn Error>> {
    let choice = usize::from(input.data[31]);
    let state = &mut input.internals;
    let sender = state.tx_origin();
    let address =
        [sender, Address::repeat_byte(0x7a), Address::ZERO, Address::repeat_byte(0xa9).create(0)]
            [choice % 4];
    Ok(match choice / 4 {
        0 => state.load_account(address)?.info.balance,
        1 => U256::from(state.load_account(address)?.info.nonce),
        2 => state.db_mut().basic(address)?.unwrap_or_default().balance,
        3 => U256::from(state.transfer(address, sender, U256::from(u64::MAX / 3))?.is_some()),
        4 => state.set_balance(address, U256::from(u64::MAX)).map(|()| U256::ZERO)?,
        _ => U256::ZERO,
    })
}

/// This precompile also swallows the errors of its reads.
fn install_meddler(precompiles: &mut PrecompilesMap, _: &BlockEnv) {
    let meddler = DynPrecompile::new_stateful(PrecompileId::custom("meddler"), |mut input| {
        let found = meddle(&mut input).unwrap_or_default();
        Ok(PrecompileOutput::new(100, found.to_be_bytes_vec().into(), input.reservoir))
    });
    precompiles.extend_precompiles([(Address::with_last_byte(0xc0), meddler)]);
}

#[test]
fn the_example_equals_its_plain_loop_also_with_invalid_transactions() -> Outcome {
    assert!(include_str!("../../../../examples/rollup.rs").lines().count() < 200);
    for executor in executors(rollup::install) {
        for seed in 0..4 {
            let mut txs = calls(seed, 40, 1 + seed * seed);
            txs[0].nonce += seed;
            txs[17].value = U256::MAX;
            txs[18].gas_price = 0;
            txs[39].gas_limit = 0;
            compare(&executor, rollup::install, &txs)?;
        }
    }
    Ok(())
}

#[test]
fn a_precompile_sees_the_exact_balances_and_nonces() -> Outcome {
    for executor in executors(install_meddler) {
        for seed in 0..12 {
            let mut txs = calls(seed, 30, 32);
            for (index, tx) in (0..).zip(&mut txs) {
                tx.caller = Address::repeat_byte(0xa9).create(index % 3);
                tx.nonce = index / 3;
            }
            compare(&executor, install_meddler, &txs)?;
        }
    }
    Ok(())
}

#[test]
fn the_vault_and_the_nonces_of_one_sender_cause_no_conflict() -> Outcome {
    let mut txs = calls(0, 24, u64::MAX);
    let sender = txs[0].caller;
    for (nonce, tx) in (0..).zip(&mut txs) {
        tx.caller = sender;
        tx.nonce = nonce;
    }
    for executor in executors(rollup::install) {
        let charged = txs.iter().map(|tx| (tx.clone(), ToVault));
        let output = executor.execute_charged(env(), charged, &RevmSource(genesis()))?;
        assert_eq!(output.work.reexecutions, 0);
        for result in output.results {
            assert_eq!(result?.output().map(|it| U256::from_be_slice(it)), Some(U256::ONE));
        }
    }
    Ok(())
}

#[test]
fn each_transaction_beyond_the_gas_limit_has_its_own_error() -> Outcome {
    let mut env = env();
    env.block_env.gas_limit = 100_000;
    for executor in executors(rollup::install) {
        let charged = calls(0, 3, 1).into_iter().map(|tx| (tx, ToVault));
        let results =
            executor.execute_charged(env.clone(), charged, &RevmSource(genesis()))?.results;
        assert!(matches!(
            results[..],
            [Ok(_), Err(SkipReason::Gas { .. }), Err(SkipReason::Gas { .. })]
        ));
    }
    Ok(())
}

#[test]
fn the_environment_can_disable_the_gas_limit() -> Outcome {
    let mut env = env();
    env.block_env.gas_limit = 100_000;
    env.cfg_env.disable_block_gas_limit = true;
    let [executor, ..] = executors(rollup::install);
    let charged = calls(0, 3, 1).into_iter().map(|tx| (tx, ToVault));
    let results = executor.execute_charged(env, charged, &RevmSource(genesis()))?.results;
    assert!(matches!(results[..], [Ok(_), Ok(_), Ok(_)]));
    Ok(())
}

#[test]
fn a_failed_read_is_no_result_even_if_the_precompile_swallows_it() -> Outcome {
    let mut tx = calls(1, 1, 1).remove(0);
    tx.data = U256::from(3).to_be_bytes_vec().into();
    for executor in executors(install_meddler) {
        let charged = [(tx.clone(), ToVault)];
        let expected = executor.execute_charged(env(), charged.clone(), &RevmSource(genesis()))?;
        for read in 0..12 {
            let source = FailingSource::once(RevmSource(genesis()), read);
            match executor.execute_charged(env(), charged.clone(), &source) {
                Ok(found) => {
                    assert_eq!(found.results[0].as_ref().ok(), expected.results[0].as_ref().ok())
                }
                Err(error) => assert!(matches!(error, ExecutionError::StateRead(_)), "{error}"),
            }
        }
    }
    Ok(())
}
