//! All ways to execute a block give the same output, for every generated workload and the default
//! chain.

use warpline_engine::{Engine, EngineConfig, Ethereum, Strategy, Technique, Techniques};
use warpline_primitives::{MemoryState, StateSource};
use warpline_testkit::{Plan, check_block};
use warpline_workloads::{Size, Workload, default_chain, generate};

fn check(workload: Workload, transactions: usize) {
    let generated = generate(workload, Size::Transactions(transactions), 42);
    let outcome =
        check_block(&generated.chain, &generated.block, &generated.state, &Plan::default());
    assert!(outcome.successes().into_iter().all(|success| success), "all transactions succeed");
}

#[test]
fn independent_transfers() {
    check(Workload::TransfersIndependent, 300);
}

#[test]
fn a_chain_of_transfers() {
    check(Workload::TransfersChain, 300);
}

#[test]
fn transfers_to_one_recipient() {
    check(Workload::TransfersHot, 300);
}

#[test]
fn independent_token_transfers() {
    check(Workload::Erc20Independent, 150);
}

#[test]
fn a_large_contract_gets_its_whole_diff() {
    let generated = generate(Workload::Erc20Independent, Size::Transactions(4_200), 42);
    let (block, state) = (&generated.block, &generated.state);
    let engine =
        Engine::new(Ethereum::new(generated.chain), EngineConfig::with_threads(2)).unwrap();
    let engine = engine.with_techniques(Techniques::default().without(Technique::Handover));
    let expected = engine.execute_reference(block, state).unwrap();
    // The second run has the memory that the workers have cleared.
    for strategy in [Strategy::Parallel(2), Strategy::Parallel(2), Strategy::Sequential] {
        expected.compare(&engine.execute_with(block, state, strategy).unwrap()).unwrap();
    }
}

#[test]
fn token_transfers_to_one_recipient() {
    check(Workload::Erc20Hot, 150);
}

#[test]
fn swaps_in_a_pool_each() {
    check(Workload::SwapsIndependent, 50);
}

#[test]
fn swaps_in_one_pool() {
    check(Workload::SwapsHot, 50);
}

#[test]
fn mints_of_one_collection() {
    check(Workload::NftMint, 100);
}

#[test]
fn everything_mixed() {
    check(Workload::Mixed, 200);
}

#[test]
fn fields_in_either_form() {
    for workload in Workload::FIELDS {
        check(workload, 40);
    }
}

#[test]
fn stablecoin_payments() {
    for workload in Workload::PAYMENTS {
        check(workload, 30);
    }
}

/// A rehearsal misreads slots on every schedule, and a payment tolerates that. A swap does not.
#[test]
fn payments_are_repaired_and_swaps_are_repeated() {
    let work = |workload| {
        let generated = generate(workload, Size::Transactions(50), 42);
        let engine = Engine::new(Ethereum::new(generated.chain), EngineConfig::with_threads(1));
        let engine = engine.unwrap().rehearsing();
        let output = engine.execute_with(&generated.block, &generated.state, Strategy::Parallel(1));
        output.unwrap().work
    };
    let payments = work(Workload::Erc20Hot);
    assert_eq!((payments.repairs, payments.reexecutions), (50, 0));
    let swaps = work(Workload::SwapsHot);
    assert_eq!((swaps.repairs, swaps.reexecutions), (0, 50));
}

/// The workloads use the same addresses in other ways, so some of what the engine has learnt is wrong.
#[test]
fn what_earlier_blocks_have_shown_decides_about_no_result() {
    let engine = Engine::new(Ethereum::mainnet(), EngineConfig::with_threads(4)).unwrap();
    let twice = Workload::ALL.into_iter().flat_map(|workload| [workload; 2]);
    for (later, workload) in (0..).zip(twice) {
        let mut generated = generate(workload, Size::Transactions(40), 42);
        generated.block.header.number += later % 2;
        let engine = engine.with_vm(Ethereum::new(generated.chain));
        let expected = engine.execute_reference(&generated.block, &generated.state).unwrap();
        let output = engine.execute_with(&generated.block, &generated.state, Strategy::Parallel(4));
        assert_eq!(expected.compare(&output.unwrap()), Ok(()), "{workload:?}");
    }
}

#[test]
fn blocks_of_one_transaction() {
    for workload in Workload::ALL {
        check(workload, 1);
    }
}

#[test]
fn no_technique_decides_about_results() {
    let engine = Engine::new(Ethereum::mainnet(), EngineConfig::with_threads(4)).unwrap();
    let all = Techniques::default();
    let without = Technique::ALL.iter().map(|technique| all.without(*technique));
    let variants: Vec<_> = without.chain([Techniques::NONE]).collect();
    // Longer blocks get another plan.
    let long = [(Workload::TransfersHot, 600), (Workload::Mixed, 600)];
    for (workload, transactions) in
        Workload::ALL.map(|workload| (workload, 120)).into_iter().chain(long)
    {
        let generated = generate(workload, Size::Transactions(transactions), 42);
        let engine = engine.with_vm(Ethereum::new(generated.chain));
        let (block, state) = (&generated.block, &generated.state);
        let expected = engine.execute_reference(block, state).unwrap();
        for techniques in variants.iter().copied() {
            let engine = engine.with_techniques(techniques);
            for strategy in [Strategy::Auto, Strategy::Parallel(4)] {
                let output = engine.execute_with(block, state, strategy).unwrap();
                let same = expected.compare(&output);
                assert!(same.is_ok(), "{workload:?}, {techniques:?}, {strategy:?}: {same:?}");
            }
        }
    }
}

#[test]
fn what_techniques_are_for_is_missing_without_them() {
    let work = |workload, techniques: Techniques| {
        let generated = generate(workload, Size::Transactions(400), 42);
        let vm = Ethereum::new(generated.chain);
        let engine = Engine::new(vm, EngineConfig::with_threads(2)).unwrap();
        let engine = engine.with_techniques(techniques);
        let output = engine.execute_with(&generated.block, &generated.state, Strategy::Auto);
        output.unwrap().work
    };
    let all = Techniques::default();
    let chain = Workload::TransfersChain;
    assert_eq!(work(chain, all).width, 1, "a line of payments is not worth waking anybody");
    assert_eq!(work(chain, all.without(Technique::Width)).width, 2);
}

#[test]
fn the_default_chain() {
    let chain = default_chain();
    let vm = Ethereum::new(chain.chain.clone());
    let engine = Engine::new(vm, EngineConfig::with_threads(1)).unwrap();
    let cases = chain.seal_with(|block, state| {
        let output = engine.execute_reference(block, state)?;
        // The next block needs only the hash of this one, so any root will do.
        Ok::<_, warpline_engine::ExecutionError<<MemoryState as StateSource>::Error>>((
            output,
            block.header.parent_hash,
        ))
    });
    for case in cases.unwrap() {
        let plan = Plan::default();
        let outcome = check_block(&chain.chain, &case.block, &case.state, &plan);
        case.output.compare(outcome.output()).unwrap();
    }
}
