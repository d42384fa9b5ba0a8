//! A block from a node that has only traces.

use alloy_consensus::{BlockBody, Header};
use alloy_primitives::{Address, B256, Bytes, U256};
use serde_json::{Value, json, value::to_raw_value};
use warpline_chain::{ChainSpec, OpFork, OpSchedule};
use warpline_op::TxDeposit;
use warpline_primitives::StateSource as _;
use warpline_replay::{
    CapturedState, JsonRpc, RemoteNode, RpcAnswer, RpcFault, RpcRequest, StateFrom, TransportError,
};
use warpline_trie::list_root;

use crate::rollup::{ALICE, Rollup};

/// A node whose block 1 is that of the rollup. Its traces show nothing.
struct Node(Rollup, Header);

impl Node {
    fn answer(&self, RpcRequest { method, params }: &RpcRequest) -> Option<Value> {
        let Self(Rollup { state, block, .. }, parent) = self;
        let address = || serde_json::from_value::<Address>(params[0].clone()).unwrap();
        let account = || state.account(address()).unwrap().unwrap_or_default();
        let head = |header: &Header| {
            let mut head = json!(header);
            head["hash"] = json!(header.hash_slow());
            head
        };
        Some(match *method {
            "eth_getBlockByNumber" if params[0] == "0x1" => head(&block.header),
            "eth_getBlockByNumber" | "eth_getBlockByHash" => head(parent),
            "debug_getRawBlock" => {
                let transactions = block.transactions.iter().map(|tx| tx.inner().clone()).collect();
                let body = BlockBody {
                    transactions,
                    ommers: Vec::new(),
                    withdrawals: Some(Default::default()),
                };
                json!(Bytes::from(alloy_rlp::encode(body.into_block(block.header.clone()))))
            }
            "debug_traceBlockByHash" => json!([{"result": {}}]),
            "eth_getBalance" => json!(account().balance),
            "eth_getTransactionCount" => json!(U256::from(account().nonce)),
            "eth_getCode" => json!(state.code(account().code_hash).unwrap_or_default()),
            "eth_getStorageAt" => {
                let slot = serde_json::from_value(params[1].clone()).unwrap();
                json!(B256::from(state.storage(address(), slot).unwrap()))
            }
            _ => return None,
        })
    }
}

impl JsonRpc for Node {
    fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
        let missing = || RpcFault { code: -32601, message: "no such method".to_owned() };
        let answer =
            |request| self.answer(request).map(|it| to_raw_value(&it).unwrap()).ok_or_else(missing);
        Ok(requests.iter().map(answer).collect())
    }
}

#[test]
fn a_snapshot_from_traces_has_the_prices_and_the_vaults() {
    let mut rollup = Rollup::at(OpFork::Isthmus)
        .prices(&[(7, 9)])
        .deposit(TxDeposit { from: ALICE, ..TxDeposit::default() });
    let (parent, block) = (Header::default(), &mut rollup.block);
    block.header = Header {
        parent_hash: parent.hash_slow(),
        transactions_root: list_root(block.transactions.iter().map(|tx| tx.inner())),
        // The storage root of the message passer, not the root of the empty list.
        withdrawals_root: Some(B256::repeat_byte(1)),
        blob_gas_used: Some(0),
        ..block.header.clone()
    };
    let chain = ChainSpec::of_op_stack("test", 1, rollup.schedule.clone());
    let node = RemoteNode::new(Node(rollup, parent), chain, StateFrom::Any);
    let capture = node.capture(&node.head(1).unwrap()).unwrap();
    let CapturedState::Snapshot(accounts) = &capture.state else { panic!("no snapshot") };
    let expected = [
        OpSchedule::L1_BLOCK,
        OpSchedule::BASE_FEE_VAULT,
        OpSchedule::L1_FEE_VAULT,
        OpSchedule::OPERATOR_FEE_VAULT,
    ];
    assert!(accounts.keys().eq(&expected), "{accounts:?}");
    assert_eq!(accounts[&OpSchedule::L1_BLOCK].storage[&U256::from(7)], U256::from(9));
}
