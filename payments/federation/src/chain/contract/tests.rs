//! Both versions of the compiled contract, with the digests that operators compute.

use alloy_primitives::{Address, Bytes, TxKind, U256};
use alloy_sol_types::SolCall;
use revm::{
    Context, ExecuteCommitEvm as _, MainBuilder as _, MainContext as _,
    context::{TxEnv, result::ExecutionResult},
    database::InMemoryDB,
    state::{AccountInfo, Bytecode},
};
use warpline_coin::WEI_PER_SAT;
use warpline_contracts::{PEG, PEG_V1};
use warpline_primitives::Key;
use warpline_solidity::Artifact;

use super::*;

const MISSING_SIGNATURES: &str = "MissingSignatures(uint256,uint256)";

fn operator() -> Key {
    Key::new(B256::repeat_byte(1))
}

/// A contract with one operator, and the parameters of its next withdrawal request.
#[derive(Clone)]
struct Chain {
    state: InMemoryDB,
    id: u64,
    peg_id: B256,
    parent: B256,
    time: u64,
    sender: Address,
    amount_sat: u128,
    max_fee_sat: u64,
    receiver: u8,
}

impl Chain {
    fn new(contract: &Artifact) -> Self {
        let mut chain = Self {
            state: InMemoryDB::default(),
            id: 7_001,
            peg_id: B256::repeat_byte(2),
            parent: B256::repeat_byte(3),
            time: 1_000,
            sender: Address::repeat_byte(4),
            amount_sat: 50_000,
            max_fee_sat: 5_000,
            receiver: 5,
        };
        chain.install(contract);
        let list = PEG.slot("operators");
        chain.store(list, U256::ONE);
        chain.store(keccak256(B256::from(list)).into(), operator().address.into_word().into());
        chain.store(PEG.slot("threshold"), U256::ONE);
        chain
    }

    fn install(&mut self, contract: &Artifact) {
        let code = Bytecode::new_raw(contract.deployed_bytecode.clone());
        self.state.insert_account_info(PEG_ADDRESS, AccountInfo::default().with_code(code));
    }

    fn store(&mut self, slot: U256, value: U256) {
        self.state.insert_account_storage(PEG_ADDRESS, slot, value).unwrap();
    }

    fn send(&mut self, call: &impl SolCall, value: U256) -> ExecutionResult {
        self.store(PEG.slot("pegId"), self.peg_id.into());
        self.state.insert_account_info(self.sender, AccountInfo::from_balance(value));
        self.state.cache.block_hashes.insert(U256::ZERO, self.parent);
        let context = Context::mainnet()
            .with_db(&mut self.state)
            .modify_cfg_chained(|it| it.chain_id = self.id)
            .modify_block_chained(|it| {
                (it.number, it.timestamp) = (U256::ONE, U256::from(self.time))
            });
        let transaction = TxEnv {
            caller: self.sender,
            kind: TxKind::Call(PEG_ADDRESS),
            value,
            data: call.abi_encode().into(),
            chain_id: Some(self.id),
            ..TxEnv::default()
        };
        context.build_mainnet().transact_commit(transaction).unwrap()
    }

    fn view<C: SolCall>(&mut self, call: &C) -> C::Return {
        C::abi_decode_returns(self.send(call, U256::ZERO).output().unwrap()).unwrap()
    }

    /// Asks for a payment to a taproot address, which has the longest script.
    fn withdraw(&mut self) -> ExecutionResult {
        let script = [&[0x51, 0x20][..], &[self.receiver; 32]].concat().into();
        let value = U256::from(self.amount_sat) * U256::from(WEI_PER_SAT);
        self.send(&withdrawCall { script, maxFee: self.max_fee_sat }, value)
    }

    fn digest(&mut self, ids: &[u64]) -> B256 {
        let position = self.view(&lengthsCall {}).acceptedRequests.to();
        let request = |id: &u64| {
            (*id, self.view(&requestsFromCall { id: U256::from(*id), count: U256::ONE }).remove(0))
        };
        let requests: Vec<_> = ids.iter().map(request).collect();
        let inputs = self.view(&digestInputsCall { ids: ids.to_vec() });
        digest_v2(self.id, self.peg_id, position, &requests, &inputs)
    }

    fn accept_with(&mut self, ids: &[u64], digest: B256) -> ExecutionResult {
        let signatures = vec![Bytes::from(operator().sign_hash(digest).as_bytes())];
        self.send(&acceptCall { ids: ids.to_vec(), signatures }, U256::ZERO)
    }

    fn accept(&mut self, ids: &[u64]) -> ExecutionResult {
        let digest = self.digest(ids);
        self.accept_with(ids, digest)
    }
}

fn reverts(result: &ExecutionResult, error: &str) -> bool {
    !result.is_success() && result.output().unwrap().starts_with(&keccak256(error)[..4])
}

#[test]
fn an_acceptance_is_worthless_for_another_request_history_or_chain() {
    type Change = fn(&mut Chain);
    let mut signed = Chain::new(&PEG);
    signed.withdraw();
    let digest = signed.digest(&[0]);
    let replay = |change: Change| {
        let mut chain = Chain::new(&PEG);
        change(&mut chain);
        assert!(chain.withdraw().is_success());
        chain.accept_with(&[0], digest)
    };
    assert!(replay(|_| {}).is_success());
    let changes: [(_, Change); 8] = [
        ("chain", |it| it.id += 1),
        ("peg", |it| it.peg_id[0] += 1),
        ("parent block", |it| it.parent[0] += 1),
        ("time", |it| it.time += 1),
        ("sender", |it| it.sender[0] += 1),
        ("amount", |it| it.amount_sat += 1),
        ("fee", |it| it.max_fee_sat += 1),
        ("script", |it| it.receiver += 1),
    ];
    for (name, change) in changes {
        assert!(reverts(&replay(change), MISSING_SIGNATURES), "another {name}");
    }
}

#[test]
fn an_acceptance_counts_once_and_only_after_its_queue() {
    let mut chain = Chain::new(&PEG);
    for _ in 0..3 {
        chain.withdraw();
    }
    let mut other = chain.clone();
    assert!(chain.accept(&[0]).is_success() && other.accept(&[1]).is_success());
    let digest = chain.digest(&[2]);
    assert!(reverts(&other.accept_with(&[2], digest), MISSING_SIGNATURES));
    assert!(chain.accept_with(&[2], digest).is_success());
    assert!(reverts(&chain.accept_with(&[2], digest), MISSING_SIGNATURES));
}

#[test]
fn an_acceptance_skips_cancelled_requests_and_refuses_bad_lists() {
    let mut chain = Chain::new(&PEG);
    chain.withdraw();
    chain.withdraw();
    assert!(reverts(&chain.accept(&[]), "NoRequests()"));
    assert!(reverts(&chain.accept(&[1, 1]), "NotOpen()"));
    let digest = chain.digest(&[0, 1]);
    assert!(chain.send(&cancelCall { id: U256::ZERO }, U256::ZERO).is_success());
    assert_eq!(chain.accept_with(&[0, 1], digest).logs().len(), 1);
}

#[test]
fn the_upgrade_keeps_requests_and_voids_old_signatures() {
    let mut chain = Chain::new(&PEG_V1);
    chain.withdraw();
    chain.withdraw();
    assert!(chain.accept_with(&[0], digest_v1(chain.id, 0, &[0])).is_success());
    chain.install(&PEG);
    assert!(reverts(&chain.accept_with(&[1], digest_v1(chain.id, 1, &[1])), MISSING_SIGNATURES));
    chain.withdraw();
    assert!(chain.accept(&[2, 1]).is_success());
    let all = chain.view(&acceptedCall { position: U256::from(3), count: U256::ZERO });
    assert_eq!(all.before, 150_000);
}

#[test]
fn an_amount_is_never_truncated() {
    let mut chain = Chain::new(&PEG);
    chain.amount_sat = 1 << 64;
    assert!(reverts(&chain.withdraw(), "TooLarge(uint256)"));
    chain.amount_sat -= 1;
    assert!(chain.withdraw().is_success() && chain.withdraw().is_success());
    assert!(reverts(&chain.accept(&[0, 1]), "Panic(uint256)"));
}

/// Programs send withdrawals with a fixed gas limit. The first request is the most expensive one.
#[test]
fn a_withdrawal_needs_less_than_200_000_gas() {
    let result = Chain::new(&PEG).withdraw();
    assert!(result.is_success() && result.tx_gas_used() < 200_000, "{result:?}");
}
