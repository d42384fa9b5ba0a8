//! The deprecated names of the libraries, as a program for commit 2a652f1 uses them.

#![expect(deprecated, reason = "these names are under test")]

use std::{borrow::Cow, time::Duration};

use alloy_primitives::{Address, B256, U256};
use serde_json::json;
use warpline_chain::ChainSpec;
use warpline_engine::{Engine, EngineConfig, Ethereum, Technique, Techniques};
use warpline_primitives::{Account, StateSource as _};
use warpline_testkit::{Case, Fork, Tx, account};

/// Two payments of one sender, and an engine for them.
fn payments() -> (Case, Engine) {
    let pay = || Tx::pay(account(1), account(2), 5);
    let case = Case::new(Fork::Prague).fund(account(1)).txs([pay(), pay()]);
    let engine = Engine::new(Ethereum::new(case.chain().clone()), EngineConfig::with_threads(1));
    (case, engine.unwrap())
}

#[test]
fn engine() {
    let names = [Technique::Lines, Technique::Doubts, Technique::Alone].map(Technique::name);
    assert_eq!(names, ["serial", "suspicion", "handover"]);
    assert!(matches!(Technique::Serial, Technique::Lines));
    let all = Techniques::default();
    assert_eq!(all.without(Technique::Known).without(Technique::Takeover), all);
}

#[test]
fn calls() {
    use warpline_calls::{CallOptions, EngineCalls as _, GasEstimate, InspectOptions};
    let (case, engine) = payments();
    let (block, state) = (case.block(), case.state());
    let request = serde_json::from_value(json!({"from": account(1), "to": account(2)})).unwrap();
    let called = engine.call(&block.header, state, &request, CallOptions::default());
    assert_eq!(called.unwrap().gas_used, 21_000);
    let estimate = engine.estimate_gas(&block.header, state, &request, CallOptions::default());
    assert_eq!(estimate.unwrap(), GasEstimate::Enough(21_000));
    let traces = engine.trace_block(&block, state, &Default::default(), InspectOptions::default());
    assert_eq!(traces.unwrap().len(), 2);
}

#[test]
fn chain() {
    use warpline_chain::{Genesis, GenesisError, MemberPath, MemberProblem};
    let spec = ChainSpec::from_fixture_network("ArrowGlacierToParisAtDiffC0000", None).unwrap();
    let terminal = U256::from(0xc0000);
    assert_eq!(spec.unresolved_terminal_difficulty(), Some(terminal));
    assert!(matches!(spec.for_child_of(5, terminal - U256::ONE), Cow::Borrowed(_)));
    let merged = spec.for_child_of(5, terminal);
    assert!(merged.is_merged(6) && !merged.is_merged(5));
    let error = Genesis::from_json(br#"{"config": 1}"#).unwrap_err();
    let GenesisError::Field { path, problem: MemberProblem::NotAnObject } = error else {
        panic!("{error}")
    };
    assert!(MemberPath::to_string(&path).contains("config"));
}

#[test]
fn trie() {
    use warpline_trie::{
        account_leaf, account_leaf_node, node_above, storage_leaf, storage_leaf_node,
    };
    let (key, account) = (B256::repeat_byte(0x12), Account::default());
    for depth in [0, 7, 63] {
        let node = |leaf| node_above(depth, [(key, leaf)]).unwrap();
        assert_eq!(storage_leaf_node(key, depth, U256::MAX), node(storage_leaf(U256::MAX)));
        assert_eq!(account_leaf_node(key, depth, &account, key), node(account_leaf(&account, key)));
    }
    assert_eq!(storage_leaf_node(key, 99, U256::ONE)[..], [0xc2, 0x20, 1]);
}

#[test]
fn node_and_storage() {
    use warpline_node::{
        Imported, IncomingBlock, metrics,
        rpc::{RpcError, RpcHandle},
    };
    use warpline_replay::{ChainFile, decode_block};
    use warpline_storage::StorageError;
    let recorder = metrics::collect().unwrap();
    let (folder, mut chain) = super::scripts::empty_chain();
    for raw in ChainFile::open(folder.path().join("chain.rlp")).unwrap() {
        let block = decode_block(&raw.unwrap().rlp, chain.spec()).unwrap();
        let imported = chain.import_ahead(IncomingBlock { block, encoded_len: None }).unwrap();
        assert!(!matches!(imported, Imported::Beside));
    }
    chain.flush().unwrap();
    assert_eq!(chain.database().view().unwrap().head().header.number, 6);
    assert!(recorder.render().contains("warpline_blocks_total"));
    assert!(StorageError::Late.is_late());
    assert_eq!(RpcError::from(StorageError::Late).to_string(), RpcError::Late.to_string());
    let _: fn(&RpcHandle) -> _ = RpcHandle::http;
}

#[test]
fn replay() {
    use warpline_replay::{Capture, InputProblem, receipts_with};
    let (case, engine) = payments();
    let receipts = engine.execute(&case.block(), case.state()).unwrap().receipts;
    let receipts = receipts_with(&receipts, &[B256::ZERO; 2]);
    assert_eq!(receipts[1].as_receipt().unwrap().status.as_post_state(), Some(B256::ZERO));
    let (capture, _) = Capture::decode(include_bytes!("../../../blocks/5283152.capture")).unwrap();
    assert!(capture.is_under(&ChainSpec::mainnet()) && !capture.is_under(case.chain()));
    assert!(matches!(InputProblem::MissingMember("pre"), InputProblem::MissingField("pre")));
}

#[test]
fn analysis() {
    use warpline_analysis::{
        bytecode::{Opener, Scope},
        predict::Observed,
    };
    let (case, engine) = payments();
    let mut observed = Observed::new(Address::ZERO);
    let options = warpline_engine::ExecuteOptions::default().observed_by(&mut observed);
    engine.execute_with(&case.block(), case.state(), options).unwrap();
    assert_eq!(observed.happened().transactions.len(), 2);
    assert!(Scope::default().is_everything());
    assert_eq!(Opener::Meeting(3), Opener::Join(3));
}

#[test]
fn savings() {
    use warpline_savings::{
        CORES_OF_CONFLICTS, Cause, Dependencies, Market, Measured, Notion, report,
        speedup_at_worst, without,
    };
    let (case, engine) = payments();
    let (_, traces) = engine.trace(&case.block(), case.state()).unwrap();
    let dependencies = Dependencies::new(&traces, Address::ZERO, Notion::CreditsCommute);
    let causes: Vec<_> =
        dependencies.needs(1).iter().map(|need| Cause::Place(need.place)).collect();
    assert!(causes[0].is_of(&dependencies.needs(1)[0]));
    assert!(without(&dependencies, &causes).needs(1).is_empty());
    assert_eq!(speedup_at_worst(30, 30, CORES_OF_CONFLICTS), 1.0);
    assert_eq!(Market { base_fee: 8e9, demand: 1.0, elasticity: 1.0 }.fee_at_rest(2.0), 4e9);
    assert_eq!(Measured::default().in_vain(), (0, 0, Duration::ZERO));
    let _: (report::Names, report::Wasted) = Default::default();
}

#[test]
fn testkit_and_fuzz() {
    use warpline_testkit::{LatentSource, MAX_OUTSTANDING, full_state};
    let (case, _) = payments();
    let source = LatentSource::new(case.state(), Duration::ZERO);
    assert_eq!(source.account(account(1)).unwrap(), Some(full_state(case.state())[&account(1)].0));
    assert!((1..=MAX_OUTSTANDING).contains(&source.greatest_depth()));
    assert!("osaka".parse::<warpline_fuzz::Rules>().unwrap().has_oracle());
}
