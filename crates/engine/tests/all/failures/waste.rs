//! Speculation discards a bounded amount of gas, and none for the nonces of one sender.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, B256, Bytes, U256};
use warpline_engine::{
    AccessListMode, Activity, ActivityLog, Budget, BuildEnd, Cancellation, Engine, EngineConfig,
    Ethereum, ExecuteOptions, ExecutionError, Strategy, Technique, Techniques,
    testing::Perturbation,
};
use warpline_primitives::{Account, MemoryState, MissingState, StateSource};
use warpline_testkit::{
    Asm, Case, Fork, Key, Tx, account, deployer, op,
    payloads::{BURNER, OPENER},
    traps::{Bait, Trap, Waste},
    within,
};

use super::{ALICE, BOB, COUNTER, LIMIT, engine, run};

/// More gas than any computer spends during a test.
pub(super) const ENDLESS: u64 = 1 << 50;

/// A state that calls a function before each read of a slot.
pub(super) struct Watched<'s, F>(pub(super) &'s MemoryState, pub(super) F);

impl<F: Fn(U256) + Send + Sync> StateSource for Watched<'_, F> {
    type Error = MissingState;

    fn account(&self, address: Address) -> Result<Option<Account>, MissingState> {
        self.0.account(address)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, MissingState> {
        if [COUNTER, OPENER, BURNER].contains(&address) {
            (self.1)(slot);
        }
        self.0.storage(address, slot)
    }

    fn code(&self, hash: B256) -> Result<Bytes, MissingState> {
        self.0.code(hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, MissingState> {
        self.0.block_hash(number)
    }
}

/// Waits until `is_done`, for at most `longest`.
pub(super) fn wait(longest: Duration, is_done: impl Fn() -> bool) {
    let end = Instant::now() + longest;
    while !is_done() && Instant::now() < end {
        thread::sleep(Duration::from_millis(1));
    }
}

fn discarded(activities: &[Activity]) -> impl Iterator<Item = u64> {
    activities.iter().filter(|it| !it.counts).filter_map(|it| it.computed_gas)
}

/// The block's gas limit is so high that the allowance ends nothing.
#[test]
fn no_outdated_execution_runs_to_its_gas_limit() {
    within(LIMIT, || {
        for trap in Trap::all(12, 100_000, ENDLESS) {
            let case = trap.case();
            let (block, state) = (case.block(), case.state());
            let expected = run(&engine(&case, 1), &block, state, Strategy::Sequential).unwrap();
            assert!(expected.gas_used < 2_000_000, "{trap:?} wastes nothing in block order");
            let threads = EngineConfig::with_threads;
            for config in [threads(2), threads(4), threads(2).read_depth(8)] {
                let usual = Engine::new(Ethereum::new(case.chain().clone()), config).unwrap();
                let disturbed = (0..3).map(|seed| usual.perturbed(Perturbation::seeded(seed)));
                for engine in
                    disturbed.chain([usual.with_techniques(Techniques::NONE), usual.clone()])
                {
                    let log = ActivityLog::default();
                    let mut options = ExecuteOptions::from(Strategy::Parallel(config.threads));
                    options.activity = Some(&log);
                    expected
                        .compare(&engine.execute_with(&block, state, options).unwrap())
                        .unwrap();
                    let most = discarded(&log.into_activities()).max().unwrap_or(0);
                    assert!(
                        trap.waste != Waste::Blake || most < u32::MAX.into(),
                        "{trap:?}: {most}"
                    );
                }
            }
        }
    });
}

/// The first call waits for its slot, so all others run on outdated values for as long as they may.
#[test]
fn the_discarded_gas_is_at_most_the_gas_of_the_block_for_each_two_workers() {
    within(LIMIT, || {
        let traps = Trap::all(40, 50_000, 16_000_000).filter(|it| it.bait == Bait::Pairs);
        for (trap, builds) in traps.flat_map(|trap| [(trap, false), (trap, true)]) {
            let case = trap.case();
            let (mut block, state) = (case.block(), case.state());
            let expected = run(&engine(&case, 1), &block, state, Strategy::Sequential).unwrap();
            block.header.gas_used = expected.gas_used;
            let gas = if builds { block.header.gas_limit } else { expected.gas_used };
            for threads in [2, 4] {
                // Without an allowance, each odd call would use its whole gas meanwhile.
                let source = Watched(state, |slot: U256| {
                    wait(Duration::from_millis(150), || !slot.is_zero());
                });
                let (engine, log) = (engine(&case, threads), ActivityLog::default());
                let mut options = ExecuteOptions::from(Strategy::Parallel(threads));
                options.activity = Some(&log);
                let found = if builds {
                    engine.build(&block, &source, Budget::default(), options).unwrap().output
                } else {
                    engine.execute_with(&block, &source, options).unwrap()
                };
                expected.compare(&found).unwrap();
                let sum: u64 = discarded(&log.into_activities()).sum();
                let dearest_instruction =
                    if trap.waste == Waste::Hashes { 2_400_000 } else { 22_100 };
                let bound = (gas / 2 + dearest_instruction) * threads as u64;
                assert!(sum <= bound, "{trap:?} on {threads} discards {sum} of {gas}");
            }
        }
    });
}

#[test]
fn a_single_worker_gives_up_an_outdated_loop_to_commit() {
    within(LIMIT, || {
        let trap =
            Trap { bait: Bait::Slot, waste: Waste::Loop, calls: 12, work: 0, gas_limit: ENDLESS };
        let case = trap.case();
        let (block, engine, mut looped) = (case.block(), engine(&case, 1), 0);
        for seed in 0..40 {
            let log = ActivityLog::default();
            let mut options = ExecuteOptions::from(Strategy::Parallel(1));
            options.activity = Some(&log);
            let disturbed = engine.perturbed(Perturbation::seeded(seed));
            assert!(
                disturbed.execute_with(&block, case.state(), options).unwrap().gas_used < 400_000
            );
            looped += discarded(&log.into_activities()).filter(|gas| *gas > 30_000).count();
        }
        assert!(looped > 0, "no seed starts a call out of order");
    });
}

#[test]
fn a_cancellation_or_a_deadline_ends_a_loop_that_reads_nothing() {
    within(LIMIT, || {
        // Without system calls, the access list may be empty until the first transaction ends.
        let case = Case::new(Fork::Shanghai)
            .gas_limit(ENDLESS)
            .fund_all([ALICE, BOB])
            .contract(COUNTER, Asm::new().sload(0).push(u64::MAX).spin_top())
            .txs([ALICE, BOB].map(|sender| Tx::call(sender, COUNTER).gas(ENDLESS)));
        let (block, engine) = (case.block(), engine(&case, 2));
        for list in [AccessListMode::Build, AccessListMode::Verify(&[])] {
            let cancellation = Cancellation::default();
            let source = Watched(case.state(), |_| cancellation.cancel());
            let mut options = ExecuteOptions::from(Strategy::Parallel(2)).access_list(list);
            options.cancellation = Some(&cancellation);
            let found = engine.execute_with(&block, &source, options);
            assert!(matches!(found, Err(ExecutionError::Cancelled)), "{found:?}");
        }
        let mut budget = Budget::default();
        budget.deadline = Some(Instant::now() + Duration::from_millis(50));
        let built = engine.build(&block, case.state(), budget, Strategy::Parallel(2)).unwrap();
        assert_eq!((built.end, built.included.len()), (BuildEnd::Deadline, 0));
    });
}

#[test]
fn a_new_block_does_not_wait_for_a_candidate_that_no_longer_fits() {
    within(LIMIT, || {
        let senders = (1..=20).map(account);
        let pair =
            |sender| [Tx::call(ALICE, BOB).gas(200_000), Tx::call(sender, COUNTER).gas(ENDLESS)];
        let case = Case::new(Fork::Prague)
            .gas_limit(ENDLESS)
            .fund_all(senders.clone().chain([ALICE]))
            .contract(BOB, Asm::new().push(2_000).spin_top())
            .contract(COUNTER, Asm::new().push(u64::MAX).spin_top())
            .txs(senders.flat_map(pair));
        let (block, usual) = (case.block(), engine(&case, 2));
        let disturbed = (0..10).map(|seed| usual.perturbed(Perturbation::seeded(seed)));
        for engine in disturbed.chain([usual.with_techniques(Techniques::NONE), usual.clone()]) {
            let built =
                engine.build(&block, case.state(), Budget::default(), Strategy::Parallel(2));
            assert_eq!(built.unwrap().included, Vec::from_iter((0..40).step_by(2)));
        }
    });
}

/// Executes `case` on two workers. The read of slot 0 returns only after slot 1 was read, so the transactions between
/// these reads run before the first one ends. Returns the number of repeated executions.
fn repeated_behind_the_first(case: &Case) -> u64 {
    let (block, engine) = (case.block(), engine(case, 2));
    let expected = run(&engine, &block, case.state(), Strategy::Sequential).unwrap();
    let (has_begun, is_open) = (AtomicBool::new(false), AtomicBool::new(false));
    let source = Watched(case.state(), |slot: U256| {
        has_begun.fetch_or(slot.is_zero(), SeqCst);
        is_open.fetch_or(slot == U256::ONE, SeqCst);
        wait(LIMIT / 10, || {
            if slot.is_zero() { is_open.load(SeqCst) } else { has_begun.load(SeqCst) }
        });
        assert!(!slot.is_zero() || is_open.load(SeqCst), "later transactions wait for the first");
    });
    let techniques = Techniques::NONE.with(Technique::Balances).with(Technique::Suspicion);
    let found =
        run(&engine.with_techniques(techniques), &block, &source, Strategy::Parallel(2)).unwrap();
    expected.compare(&found).unwrap();
    found.work.reexecutions
}

#[test]
fn the_transactions_of_one_sender_and_payments_to_it_run_once_in_any_order() {
    within(LIMIT, || {
        let key = Key::new(1);
        let store = Asm::new().push(1).arg(0).op(op::SSTORE);
        let call = |sender, slot| Tx::call(sender, COUNTER).args(&[slot]);
        let case = Case::new(Fork::Prague)
            .fund_all([ALICE, BOB])
            .account_nonce(ALICE, 5)
            .delegated(key.address, account(0x77))
            .fund(key.address)
            .contract(COUNTER, store.clone());
        for sender in [ALICE, BOB, key.address] {
            let case = case.clone().tx(call(sender, 0)).txs((2..20).map(|slot| call(sender, slot)));
            let case = case.tx(Tx::create(sender, deployer(store.clone()))).tx(call(sender, 1));
            assert_eq!(repeated_behind_the_first(&case), 0, "{sender}");
        }
        let payments = (0..10).map(|_| Tx::pay(BOB, ALICE, 1));
        let case = case.tx(call(ALICE, 0)).txs(payments).tx(call(ALICE, 1));
        assert_eq!(repeated_behind_the_first(&case), 0);
    });
}
