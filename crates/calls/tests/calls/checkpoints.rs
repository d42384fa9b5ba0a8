//! Calls and traces run in the engine's tight loop, and end at its checkpoints.

use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_rpc_types_eth::{
    TransactionRequest,
    simulate::{SimBlock, SimulatePayload},
};
use serde_json::json;
use warpline_calls::{CallOptions, InspectOptions, SimulateOptions, trace_block_with, trace_call};
use warpline_engine::{Cancellation, Engine, EngineConfig, Ethereum, ExecutionError};
use warpline_fuzz::{Block, Generated, block_seed};
use warpline_primitives::{Account, MemoryState, MissingState, StateSource};
use warpline_testkit::{Asm, Case, Fork, account, op, within};

use crate::flat::{engine, options};

const LIMIT: Duration = Duration::from_secs(900);
const ALICE: Address = account(0xa1);
const CODE: Address = account(0xcc);
const SHA256: Address = Address::with_last_byte(2);

/// A state that cancels the call while it reads a slot of [`CODE`].
struct Cancelling<'s>(&'s MemoryState, Cancellation);

impl StateSource for Cancelling<'_> {
    type Error = MissingState;

    fn account(&self, address: Address) -> Result<Option<Account>, MissingState> {
        self.0.account(address)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, MissingState> {
        if address == CODE {
            self.1.cancel();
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

#[test]
fn a_call_that_reads_nothing_more_notices_its_cancellation() {
    // A read would notice it too. So the code first loads each account that the rest of the call needs.
    let start = Asm::new().ops(&[op::COINBASE, op::BALANCE]).balance(SHA256).sload(1);
    let spins = start.clone().push(10_000).spin_top();
    let has_no_jump = start.clone().ops(&[op::DUP1, op::POP].repeat(10_000));
    let has_precompile = start.call(SHA256, 0);
    for code in [spins, has_no_jump, has_precompile] {
        let case = Case::new(Fork::Osaka).fund(ALICE).contract(CODE, code);
        let engine = engine(&case);
        let header = case.block().header;
        let request = TransactionRequest::default().from(ALICE).to(CODE);
        let assert_cancelled = |run: &dyn Fn(&Cancelling<'_>, CallOptions<'_>) -> String| {
            let source = Cancelling(case.state(), Cancellation::default());
            let limits = CallOptions { cancellation: Some(&source.1), ..CallOptions::default() };
            let cancelled = ExecutionError::<MissingState>::Cancelled.to_string();
            assert_eq!(run(&source, limits), cancelled);
        };
        assert_cancelled(&|source, limits| {
            let called = warpline_calls::call(&engine, &header, source, &request, limits);
            called.unwrap_err().to_string()
        });
        for tracing in [json!({ "tracer": "callTracer" }), json!({ "limit": 1 })].map(options) {
            assert_cancelled(&|source, limits| {
                let traced = trace_call(&engine, &header, source, &request, &tracing, limits);
                traced.unwrap_err().to_string()
            });
        }
        assert_cancelled(&|source, CallOptions { cancellation, .. }| {
            let block = SimBlock { calls: vec![request.clone()], ..SimBlock::default() };
            let payload = SimulatePayload::default().extend(block);
            let limits = SimulateOptions { cancellation, ..SimulateOptions::default() };
            let no_root = |_: &_| panic!("the block has been finished");
            let simulated =
                warpline_calls::simulate(&engine, &header, source, &payload, limits, no_root);
            simulated.unwrap_err().to_string()
        });
    }
}

/// Beside `erc7562Tracer`, a tracer sees each instruction. Alone, it misses those of the tight loop.
#[test]
fn frames_and_their_errors_are_the_same_without_the_common_instructions() {
    within(LIMIT, || {
        let calls = json!({ "withLog": true });
        let alone = options(json!({ "tracer": "callTracer", "tracerConfig": calls }));
        let config = json!({ "callTracer": calls, "erc7562Tracer": {} });
        let beside = options(json!({ "tracer": "muxTracer", "tracerConfig": config }));
        let mut failed = 0;
        for seed in 0..32 {
            let rules = ["Frontier", "Berlin", "Cancun", "Osaka"][seed % 4];
            let block = Block::random(block_seed(6, seed as u64), Some(rules.parse().unwrap()));
            let Generated { chain, block, state, .. } = block.generate();
            let engine = Engine::new(Ethereum::new(chain), EngineConfig::with_threads(1)).unwrap();
            if engine.execute(&block, &state).is_err() {
                continue;
            }
            let [found, expected] = [&alone, &beside].map(|tracing| {
                let limits = InspectOptions::default();
                trace_block_with(&engine, &block, &state, tracing, limits, |_, trace| json!(trace))
                    .unwrap()
            });
            for (found, expected) in found.iter().zip(&expected) {
                assert_eq!(*found, expected["callTracer"], "seed {seed}");
                failed += usize::from(found["error"].is_string());
            }
        }
        assert!(failed >= 8, "only {failed} transactions fail");
    });
}
