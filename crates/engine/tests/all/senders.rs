//! A block gives the same output if its senders arrive during the execution.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use alloy_consensus::transaction::Recovered;
use alloy_primitives::Address;
use warpline_engine::{AccessListMode, Engine, EngineConfig, Ethereum, ExecuteOptions, Strategy};
use warpline_primitives::SenderSource;
use warpline_workloads::{Size, Workload, generate};

/// Known senders, with a number of parts that do nothing.
struct Known(Vec<Address>, AtomicUsize);

impl SenderSource for Known {
    fn sender(&self, index: usize) -> Address {
        self.recover_part();
        self.0[index]
    }

    fn recover_part(&self) -> bool {
        self.1.try_update(Relaxed, Relaxed, |open| open.checked_sub(1)).is_ok()
    }

    fn open_parts(&self) -> usize {
        self.1.load(Relaxed)
    }
}

#[test]
fn each_way_of_execution_takes_the_senders_from_their_source() {
    for workload in [Workload::TransfersChain, Workload::Mixed] {
        let generated = generate(workload, Size::Transactions(200), 42);
        let (mut block, state) = (generated.block, generated.state);
        let senders: Vec<_> = block.transactions.iter().map(Recovered::signer).collect();
        let vm = Ethereum::new(generated.chain);
        let engines = [(1, 0), (4, 0), (2, 8)].map(|(threads, depth)| {
            Engine::new(vm.clone(), EngineConfig::with_threads(threads).read_depth(depth)).unwrap()
        });
        let building = || ExecuteOptions::default().access_list(AccessListMode::Build);
        let expected = engines[0].execute_with(&block, &state, building()).unwrap();
        let list = expected.access_list.clone().unwrap();
        let anonymous = block
            .transactions
            .drain(..)
            .map(|tx| Recovered::new_unchecked(tx.into_inner(), Address::ZERO));
        block.transactions = anonymous.collect();
        assert!(engines[0].execute(&block, &state).is_err());

        for engine in &engines {
            for strategy in [Strategy::Auto, Strategy::Sequential, Strategy::Parallel(4)] {
                for mode in [AccessListMode::Build, AccessListMode::Verify(&list)] {
                    let senders = Known(senders.clone(), 100.into());
                    let options = ExecuteOptions::from(strategy).access_list(mode);
                    let mut found =
                        engine.execute_recovering(&block, &senders, &state, options).unwrap();
                    found.access_list.get_or_insert_with(|| list.clone());
                    expected.compare(&found).unwrap();
                }
            }
        }
    }
}
