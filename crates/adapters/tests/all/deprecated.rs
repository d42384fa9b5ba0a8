//! The deprecated methods of the engine.

#![expect(deprecated, reason = "these names are under test")]

use revm::database::states::bundle_state::BundleRetention;
use warpline_adapters::EngineAdapters as _;
use warpline_engine::{Engine, EngineConfig, Ethereum};
use warpline_testkit::{Case, Fork, Tx, account, ether, revm_state};

#[test]
fn the_engine_makes_bundles_and_commits() {
    let pay = Tx::call(account(1), account(2)).value(ether(1));
    let case = Case::new(Fork::Prague).fund(account(1)).tx(pay);
    let vm = Ethereum::new(case.chain().clone());
    let engine = Engine::new(vm, EngineConfig::with_threads(1)).unwrap();
    let diff = engine.execute(&case.block(), case.state()).unwrap().state;
    let mut database = revm_state(case.state());
    engine.commit_to(&diff, case.state(), &mut database).unwrap();
    database.merge_transitions(BundleRetention::Reverts);
    let made = engine.bundle_state(&diff, case.state(), BundleRetention::Reverts).unwrap();
    for bundle in [made, database.take_bundle()] {
        assert_eq!(bundle.state[&account(2)].info.as_ref().unwrap().balance, ether(1));
    }
}
