//! A rollup's own EVM, with a stateful precompile and a fee vault, beside its sequential revm loop.
//!
//! `cargo run --release -p warpline-examples --example rollup`

use std::{error::Error, time::Instant};

use alloy_evm::{
    Database, EthEvmFactory, Evm, EvmEnv, EvmFactory,
    eth::EthEvmContext,
    precompiles::{DynPrecompile, PrecompileInput, PrecompilesMap},
};
use alloy_primitives::{Address, Bytes, U256, bytes, keccak256};
use revm::{
    bytecode::Bytecode,
    context::{BlockEnv, CfgEnv, JournalTr, TxEnv, result::EVMError},
    database::{InMemoryDB, State},
    database_interface::DatabaseCommitExt,
    precompile::{
        PrecompileError, PrecompileHalt, PrecompileId, PrecompileOutput, PrecompileResult,
    },
    primitives::hardfork::SpecId,
    state::AccountInfo,
};
use warpline_adapters::{ListExecutor, commit_to};
use warpline_engine::{Charges, DeferringEvmFactory, EngineConfig, RevmSource, Strategy};

const COUNTERS: Address = Address::with_last_byte(0xc0);
const VAULT: Address = Address::repeat_byte(0x7a);
/// Computes for 26,000 gas, and passes its input to `COUNTERS`.
const APP: Address = Address::repeat_byte(0xa9);
const BASE_FEE: u64 = 7;

/// The precompile: raises the counter that the input names, and returns its value.
fn count(mut input: PrecompileInput<'_>) -> PrecompileResult {
    const GAS: u64 = 5_000;
    if input.gas < GAS || input.is_static {
        return Ok(PrecompileOutput::halt(PrecompileHalt::OutOfGas, input.reservoir));
    }
    let fatal = |error| PrecompileError::Fatal(format!("{error}"));
    let slot = keccak256(input.data).into();
    let value = input.internals.sload(COUNTERS, slot).map_err(fatal)?.data + U256::ONE;
    input.internals.sstore(COUNTERS, slot, value).map_err(fatal)?;
    Ok(PrecompileOutput::new(GAS, value.to_be_bytes_vec().into(), input.reservoir))
}

/// Adds the precompile to those of Ethereum.
pub fn install(precompiles: &mut PrecompilesMap, _: &BlockEnv) {
    let counters = DynPrecompile::new_stateful(PrecompileId::custom("counters"), count);
    precompiles.extend_precompiles([(COUNTERS, counters)]);
}

/// Pays the base fee to the vault. These payments commute, so they cause no conflict.
#[derive(Clone, Copy, Debug)]
pub struct ToVault;

impl Charges for ToVault {
    fn after<DB: Database>(
        &mut self,
        context: &mut EthEvmContext<DB>,
        gas_used: u64,
    ) -> Result<(), EVMError<DB::Error>> {
        Ok(context.journaled_state.balance_incr(VAULT, U256::from(gas_used * BASE_FEE))?)
    }
}

/// The environment of each block.
pub fn env() -> EvmEnv {
    let block = BlockEnv { basefee: BASE_FEE, gas_limit: 1 << 30, ..BlockEnv::default() };
    EvmEnv::new(CfgEnv::new_with_spec(SpecId::OSAKA), block)
}

/// The state before each block, in which the 256 senders have coins.
pub fn genesis() -> InMemoryDB {
    let mut db = InMemoryDB::default();
    let code = bytes!("6103e85b6001900380600357365f5f3760205f365f5f60c05af160205ff3");
    db.insert_account_info(APP, AccountInfo::from_bytecode(Bytecode::new_raw(code)));
    // Without a balance, a nonce or code, `COUNTERS` would be deleted with its storage (EIP-161).
    for address in (0..=255).map(|it| APP.create(it)).chain([COUNTERS, VAULT]) {
        db.insert_account_info(address, AccountInfo::from_balance(U256::from(u64::MAX)));
    }
    db
}

/// Calls by random senders. Each raises a counter below `counters`.
pub fn calls(seed: u64, count: u64, counters: u64) -> Vec<TxEnv> {
    let mut nonces = [0; 256];
    let call = |index: u64| {
        let random = keccak256([seed, index].map(u64::to_be_bytes).concat());
        let counter = U256::from_be_bytes(random.0) % U256::from(counters);
        let nonce = &mut nonces[usize::from(random[0])];
        *nonce += 1;
        let tx = TxEnv::builder().caller(APP.create(random[0].into())).nonce(*nonce - 1).to(APP);
        tx.data(Bytes::from(counter.to_be_bytes_vec())).gas_limit(90_000).gas_price(9).build_fill()
    };
    (0..count).map(call).collect()
}

/// Checks that `executor` gives the results and the state of a plain loop with the precompiles of `install`.
pub fn compare(
    executor: &ListExecutor,
    install: fn(&mut PrecompilesMap, &BlockEnv),
    txs: &[TxEnv],
) -> Result<(), Box<dyn Error>> {
    let db = genesis();
    let [mut ours, mut theirs] = [&db; 2].map(|db| State::builder().with_database_ref(db).build());
    let charged = txs.iter().map(|tx| (tx.clone(), ToVault));
    let output = executor.execute_charged(env(), charged, &RevmSource(&db))?;
    commit_to(executor.engine(), &output.state, &RevmSource(&db), &mut ours)?;

    let mut evm = EthEvmFactory::default().create_evm(&mut theirs, env());
    install(evm.precompiles_mut(), &env().block_env);
    for (index, tx) in txs.iter().enumerate() {
        let expected = evm.transact_commit(tx.clone()).ok();
        assert_eq!(output.results[index].as_ref().ok(), expected.as_ref(), "transaction {index}");
        let fee = expected.map_or(0, |result| result.tx_gas_used() * BASE_FEE);
        evm.db_mut().increment_balances([(VAULT, fee.into())])?;
    }
    drop(evm);
    for address in ours.cache.accounts.keys().chain(theirs.cache.accounts.keys()) {
        let [found, expected] = [&ours, &theirs].map(|state| {
            let slots = state.cache.accounts.get(address).and_then(|it| it.account.clone());
            let info = revm::DatabaseRef::basic_ref(state, *address).ok();
            (info, slots.unwrap_or_default().storage)
        });
        assert_eq!(found, expected, "{address}");
    }
    Ok(())
}

/// The sequential time of independent calls, divided by their parallel time.
fn speedup(executor: &ListExecutor, charges: impl Charges + Copy + Send + Sync + 'static) -> f64 {
    let db = RevmSource(genesis());
    let txs = calls(0, 2_000, u64::MAX);
    let [one, all] = [Strategy::Sequential, Strategy::Auto].map(|strategy| {
        let start = Instant::now();
        let charged = txs.iter().map(|tx| (tx.clone(), charges));
        assert!(executor.with_strategy(strategy).execute_charged(env(), charged, &db).is_ok());
        start.elapsed()
    });
    one.div_duration_f64(all)
}

#[expect(clippy::print_stdout, reason = "an example says what it did")]
fn main() -> Result<(), Box<dyn Error>> {
    let factory = DeferringEvmFactory::default();
    let ethereum = ListExecutor::new(factory, EngineConfig::default())?;
    let factory = factory.with_stateful_precompiles(install);
    let rollup = ListExecutor::new(factory, EngineConfig::default())?;
    for seed in 0..40 {
        compare(&rollup, install, &calls(seed, 300, 1 + seed * seed))?;
    }
    println!("40 seeded blocks equal the sequential revm loop");
    let rounds = [(); 51].map(|()| [speedup(&rollup, ToVault), speedup(&ethereum, ())]);
    for (column, name) in ["the rollup", "Ethereum"].iter().enumerate() {
        let mut all = rounds.map(|round| round[column]);
        all.sort_unstable_by(f64::total_cmp);
        println!("median speed-up of {name} on independent calls: {:.2}x", all[25]);
    }
    Ok(())
}
