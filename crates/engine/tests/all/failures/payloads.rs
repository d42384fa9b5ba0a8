//! Nothing that a block's author states makes a worker run on, or leaves one idle.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use alloy_primitives::U256;
use warpline_engine::{
    AccessListMode, ActivityLog, Engine, EngineConfig, Ethereum, ExecuteOptions, Strategy,
    Technique, Techniques,
};
use warpline_primitives::StateSource;
use warpline_testkit::{
    Asm, Case, Fork, Tx,
    payloads::{BURNER, Claim, OPENER, Payload},
    traps::Waste,
    within,
};

use super::{
    ALICE, BOB, LIMIT,
    waste::{ENDLESS, Watched, wait},
};

const GAS: u64 = 1_500_000;

fn engine(payload: &Payload, threads: usize) -> Engine {
    Engine::new(Ethereum::new(payload.chain.clone()), EngineConfig::with_threads(threads)).unwrap()
}

/// The gas that `threads` compute until they reject the block, for the same reason as sequential execution.
fn gas_to_reject(
    payload: &Payload,
    source: &impl StateSource,
    threads: usize,
    mode: AccessListMode<'_>,
) -> u64 {
    let engine = engine(payload, threads);
    let options = |strategy| ExecuteOptions::from(strategy).access_list(mode);
    let expected =
        engine.execute_with(&payload.block, &payload.state, options(Strategy::Sequential));
    let log = ActivityLog::default();
    let mut options = options(Strategy::Parallel(threads));
    options.activity = Some(&log);
    let found = engine.execute_with(&payload.block, source, options);
    assert_eq!(found.unwrap_err().to_string(), expected.unwrap_err().to_string());
    log.into_activities().iter().filter_map(|it| it.computed_gas).sum()
}

#[test]
fn the_worker_in_front_computes_no_more_than_sequential_execution() {
    for claim in Claim::REJECTED {
        let payload = Payload::new(claim, Waste::Loop, 24, GAS);
        let gas = gas_to_reject(&payload, &payload.state, 1, AccessListMode::Verify(&payload.list));
        assert!((GAS / 2..=GAS).contains(&gas), "{claim:?}: {gas}");
    }
}

/// The first call waits for its slot, so the other workers run for as long as they may.
#[test]
fn an_overfull_block_costs_its_gas_limit_and_one_call_for_each_worker() {
    within(LIMIT, || {
        let payload = Payload::new(Claim::Overfull, Waste::Loop, 24, GAS);
        let source = Watched(&payload.state, |slot: U256| {
            wait(Duration::from_millis(500), || !slot.is_zero());
        });
        for threads in [2, 4] {
            let bound = payload.block.header.gas_limit + GAS * threads as u64;
            for mode in [AccessListMode::Verify(&payload.list), AccessListMode::Ignore] {
                let gas = gas_to_reject(&payload, &source, threads, mode);
                assert!(gas <= bound, "{threads} threads compute {gas}");
            }
        }
    });
}

/// Each thread of the pool executes the block. The later calls are long enough to start early.
#[test]
fn a_thread_of_the_pool_rejects_an_overfull_block_too() {
    within(LIMIT, || {
        let payload = Payload::new(Claim::Overfull, Waste::Loop, 8, 200_000);
        let engine = engine(&payload, 8);
        let all = std::sync::Barrier::new(8);
        engine.for_each(8, 8, |_| {
            all.wait();
            let mode = AccessListMode::Verify(&payload.list);
            let options = ExecuteOptions::from(Strategy::Parallel(8)).access_list(mode);
            let error = engine.execute_with(&payload.block, &payload.state, options).unwrap_err();
            assert!(error.to_string().contains("transaction 1: gas limit"), "{error}");
        });
    });
}

#[test]
fn parts_that_fit_alone_do_not_join_to_an_overfull_block() {
    let payload = Payload::new(Claim::Overfull, Waste::Loop, 2, GAS);
    let Payload { block, list, state, .. } = &payload;
    let engine = engine(&payload, 2);
    let parts = [0..1, 1..2].map(|range| engine.verify_part(block, range, list, state).unwrap());
    let error = engine.join(block, parts.into(), list, state).unwrap_err();
    assert!(error.to_string().contains("transaction 1: gas limit"), "{error}");
}

#[test]
fn no_endless_precompile_starts_behind_a_wrong_list() {
    within(LIMIT, || {
        // BLAKE2 with 2³² - 1 rounds.
        let blake = Asm::new().sload(1).memory(&[0xff; 4]);
        let blake =
            blake.call_with(alloy_primitives::Address::with_last_byte(9), 0, 213, ENDLESS / 2);
        let case = Case::new(Fork::Shanghai)
            .gas_limit(2 * ENDLESS)
            .fund_all([ALICE, BOB])
            .contract(OPENER, Asm::new().sload(0))
            .contract(BURNER, blake)
            .txs([Tx::call(ALICE, OPENER), Tx::call(BOB, BURNER).gas(ENDLESS)]);
        let chain = case.chain().clone();
        let payload =
            Payload { chain, state: case.state().clone(), block: case.block(), list: Vec::new() };
        let source = Watched(case.state(), |slot: U256| {
            wait(Duration::from_millis(200), || !slot.is_zero());
        });
        assert!(gas_to_reject(&payload, &source, 2, AccessListMode::Verify(&[])) < 100_000);
    });
}

/// The last call but one waits until the last one has started, which only another worker can do.
#[test]
fn two_workers_share_the_long_calls_whatever_the_block_states() {
    within(LIMIT, || {
        for claim in Claim::ACCEPTED {
            let payload = Payload::new(claim, Waste::Loop, 4, 200_000);
            let engine = engine(&payload, 2)
                .with_techniques(Techniques::default().without(Technique::Handover));
            for mode in [AccessListMode::Verify(&payload.list), AccessListMode::Ignore] {
                let has_started = AtomicBool::new(false);
                let source = Watched(&payload.state, |slot: U256| {
                    has_started.fetch_or(slot == U256::from(3), SeqCst);
                    let may_continue = || slot != U256::from(2) || has_started.load(SeqCst);
                    wait(LIMIT / 20, may_continue);
                    assert!(may_continue(), "{claim:?} leaves a worker idle");
                });
                let options = ExecuteOptions::from(Strategy::Parallel(2)).access_list(mode);
                engine.execute_with(&payload.block, &source, options).unwrap();
            }
        }
    });
}
