//! The proposer's index of open peg-out requests, against a mock contract.

use std::ops::RangeInclusive;

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall as _, SolValue as _};
use bitcoin::{FeeRate, Network, OutPoint};
use warpline_coin::outbox::OutboxError;
use warpline_peg::{Facts, Group, Limits, Peg, Terms, Treasury, Version};
use warpline_primitives::Key;

use super::*;
use crate::certificate::Certificate;
use crate::chain::{
    contract::{Request, State, requestsFromCall},
    source::ChainBlock,
};

const UNUSED: ChainNodeError = ChainNodeError::Format("a method that the index does not need");

/// A contract with requests of the given highest fees; `None` is a cancelled one.
#[derive(Debug, Default)]
struct MockContract {
    fees: Vec<Option<u64>>,
    /// Determines the hash of the only block, so a change simulates a reorg.
    branch: u8,
    pages_read: Mutex<usize>,
}

impl ChainSource for MockContract {
    fn call(&self, input: Bytes, _: &Anchor) -> Result<Bytes, ChainNodeError> {
        let Ok(call) = requestsFromCall::abi_decode(&input) else {
            return Ok((U256::ZERO, U256::from(self.fees.len())).abi_encode().into());
        };
        *self.pages_read.lock() += 1;
        let request = |fee: &Option<u64>| Request {
            sender: Address::ZERO,
            amount: 10_000,
            state: if fee.is_some() { State::Open } else { State::Cancelled },
            maxFee: fee.unwrap_or(0),
            script: [&[0, 20][..], &[7; 20]].concat().into(),
        };
        let found = self.fees.iter().skip(call.id.to()).take(call.count.to()).map(request);
        Ok(requestsFromCall::abi_encode_returns(&found.collect()).into())
    }

    fn newest(&self) -> Result<Anchor, ChainNodeError> {
        Ok(Anchor { block: 1, hash: [self.branch; 32] })
    }

    fn blocks(&self, _: RangeInclusive<u64>) -> Result<Vec<ChainBlock>, ChainNodeError> {
        Ok(Vec::new())
    }

    fn chain_id(&self) -> Result<u64, ChainNodeError> {
        Err(UNUSED)
    }

    fn have_acceptances(&self, _: &[B256]) -> Result<Vec<bool>, ChainNodeError> {
        Err(UNUSED)
    }

    fn slot(&self, _: U256, _: &Anchor) -> Result<U256, ChainNodeError> {
        Err(UNUSED)
    }

    fn certificates(&self, _: u64) -> Result<Vec<Certificate>, ChainNodeError> {
        Ok(Vec::new())
    }

    fn last_missing_block(&self) -> Result<u64, ChainNodeError> {
        Ok(0)
    }

    fn tend(&self, _: &Key) -> Vec<String> {
        Vec::new()
    }

    fn transact(&self, _: &Key, _: Bytes) -> Result<B256, OutboxError> {
        Err(UNUSED.into())
    }

    fn accounts(&self, _: &[Address], _: &Anchor) -> Result<Vec<(u64, U256)>, ChainNodeError> {
        Err(UNUSED)
    }

    fn balance(&self, _: Address) -> Result<Amount, ChainNodeError> {
        Err(UNUSED)
    }
}

/// Runs one proposal round. Returns the selected requests, and the number of pages read.
fn turn(requests: &mut RequestIndex, contract: &MockContract) -> (Vec<u64>, usize) {
    let group = Group::new(1, vec![Terms::treasury().owner]).unwrap();
    let (peg, limits) =
        (Peg::new(group.clone(), group, Network::Regtest, Version::V2.rules()), Limits::default());
    let at = contract.newest().unwrap();
    let facts = Facts {
        height: 0,
        treasury: Treasury::first(OutPoint::null(), Amount::ONE_BTC),
        coins: [].into(),
        blocks: vec![at],
        peg_outs: Vec::new(),
        owed: Amount::ONE_BTC,
        paid_recently: Amount::ZERO,
        lowest_fee_rate: FeeRate::BROADCAST_MIN,
        usual_fee_rate: FeeRate::BROADCAST_MIN,
    };
    requests.update(contract, &at).unwrap();
    let chosen = requests.select(contract, &at, &Policy::new(&peg, &facts, &limits)).unwrap();
    (chosen.ids, std::mem::take(&mut contract.pages_read.lock()))
}

#[test]
fn a_turn_reads_few_pages_however_many_requests_wait() {
    let mut contract = MockContract { fees: vec![Some(1); 25_000], ..MockContract::default() };
    contract.fees[0] = Some(5_000);
    contract.fees.push(Some(5_000));
    let requests = &mut RequestIndex::default();
    assert_eq!(turn(requests, &contract), (vec![25_000], MAX_NEW_PAGES + 1));
    turn(requests, &contract);
    assert_eq!(turn(requests, &contract).0, [0, 25_000]);

    contract.fees[0] = None;
    contract.fees.push(Some(5_000));
    assert_eq!(turn(requests, &contract), (vec![25_000, 25_001], 3));
}

#[test]
fn another_branch_has_other_requests() {
    let mut contract = MockContract { fees: vec![None; 1_000], ..MockContract::default() };
    let requests = &mut RequestIndex::default();
    assert!(turn(requests, &contract).0.is_empty());
    (contract.fees[0], contract.branch) = (Some(5_000), 1);
    assert_eq!(turn(requests, &contract).0, [0]);
}

#[test]
fn a_stalled_chain_gets_few_copies_of_an_acceptance() {
    let (mut sent, mut retries) = (SentAcceptance::after(None, 0, vec![4], 9), Vec::new());
    for turn in 1..=1_000 {
        if !sent.is_pending(0, &[4, 5], 9) {
            sent = SentAcceptance::after(Some(sent), 0, vec![4], 9);
            retries.push(turn);
        }
    }
    assert_eq!(retries, [16, 48, 112, 240, 496]);
    assert!(!sent.is_pending(0, &[4], 10), "a new block lacks the acceptance");
    assert!(!sent.is_pending(1, &[5], 9), "the queue has grown");
}

#[test]
fn a_sequencer_that_leaves_out_four_acceptances_of_a_request_is_reported() {
    let send =
        |sent, first, block| Some(SentAcceptance::after(sent, block, vec![first, 99], block));
    let stalled = (0..9).fold(None, |sent, _| send(sent, 4, 1));
    assert_eq!(stalled.unwrap().censored(), None, "no block has come");
    let ignored = |count| (0..count).fold(None, |sent, block| send(sent, 4, block));
    assert_eq!([3, 4].map(|count| ignored(count).unwrap().censored()), [None, Some(4)]);
    assert_eq!(send(ignored(4), 5, 9).unwrap().censored(), None);
}
