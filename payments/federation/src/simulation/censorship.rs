//! Simulates forced withdrawals: a user publishes requests on Bitcoin among invalid ones, and a
//! sequencer ignores them.
//!
//! The checks here belong to the test oracle, and call no code of the peg.

use std::sync::Arc;

use alloy_primitives::{B256, U256};
use bitcoin::{Amount, ScriptBuf, TxOut, Txid};
use rand::RngExt as _;
use warpline_primitives::Key;

use super::{
    bitcoin_network::{Bitcoin, Link},
    faults::Fault,
    ledger::{Block, CHAIN_ID},
    oracle::{Violation, WEI_PER_SAT, require},
    users::{MAX_FEE_SAT, MIN_WITHDRAWAL_SAT, USERS},
    world::World,
};
use crate::ForcedRequest;

/// The bitcoin blocks from a request to its deadline.
const DEADLINE_BLOCKS: u32 = 6;
/// The confirmed bitcoin blocks after a missed deadline until the signers stop signing.
const LAG_BLOCKS: u32 = 3;

/// How a sequencer treats the deadline of a request that it leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Censor {
    PassesDeadline,
    /// It references no new bitcoin block, so the deadline never arrives on the chain.
    FreezesBitcoinBlock,
}

/// A request of the last user.
pub(super) struct PublishedRequest {
    payment: Txid,
    nonce: u64,
    needed_wei: U256,
}

impl World {
    /// Publishes a request for a part of the last user's coins. Junk surrounds it: copies with a changed byte, a
    /// copy from an account without coins, and a request with a later nonce.
    pub(super) fn publish(&mut self) {
        let state = Arc::clone(&self.nodes[self.sequencer].disk.head.state);
        let (nonce, balance) = state.accounts(&USERS[2..])[0];
        let sat = (balance / WEI_PER_SAT).to::<u64>() / 2;
        let custody = self.options.description.custody_id();
        for (secret, nonce, is_changed) in
            [(1, nonce, true), (2, nonce, false), (1, nonce + 2, false), (1, nonce, false)]
        {
            let script =
                ScriptBuf::from_bytes([&[0, 20][..], &self.rng.random::<[u8; 20]>()].concat());
            let [amount, max_fee] =
                [sat.max(MIN_WITHDRAWAL_SAT), MAX_FEE_SAT].map(Amount::from_sat);
            let request = ForcedRequest::new(script.clone(), amount, max_fee, nonce, 20);
            let key = Key::new(B256::with_last_byte(secret));
            let mut op_return = request.sign(&key, CHAIN_ID, custody).unwrap().0.into_bytes();
            op_return[self.rng.random_range(3..83)] ^=
                u8::from(is_changed) << self.rng.random_range(0..8);
            let outputs = [op_return.into(), script]
                .map(|script_pubkey| TxOut { value: Amount::ZERO, script_pubkey });
            let payment = self.bitcoin.lock().pay_all(outputs.into()).txid;
            if key.address == USERS[2] && !is_changed {
                let needed_wei =
                    U256::from(amount.to_sat()) * WEI_PER_SAT + U256::from(300_000_u64 << 20);
                self.oracle.published.push(PublishedRequest { payment, nonce, needed_wei });
            }
        }
    }

    /// Lets the sequencer ignore a new request, while Bitcoin comes close to its deadline or passes it.
    pub(super) fn censor(&mut self) {
        self.publish();
        self.inject(Fault::HostileSequencer);
        self.censor = Some(if self.rng.random() {
            Censor::PassesDeadline
        } else {
            Censor::FreezesBitcoinBlock
        });
        (0..self.rng.random_range(DEADLINE_BLOCKS..=2 * DEADLINE_BLOCKS))
            .for_each(|_| self.bitcoin.lock().mine());
    }

    /// Appoints another sequencer once a signer has reported the present one.
    pub(super) fn replace_censor(&mut self) {
        if std::mem::take(&mut self.is_censor_reported)
            && self.censor.is_some()
            && self.rng.random()
        {
            self.event_log.add("procedure AppointSequencer", 1);
            let censor = self.sequencer;
            self.inject(Fault::LeaderChange);
            self.inject(Fault::NewSequencerKey);
            self.restart(censor);
        }
    }

    /// Whether a forced withdrawal is executable after `block`, and has a deadline between that
    /// block's bitcoin height and `last`.
    fn ignores(&self, block: &Arc<Block>, last: Option<u32>, bitcoin: &Bitcoin) -> bool {
        let named = bitcoin.height_of(block.credits().up_to);
        let Some((named, last)) = named.zip(last) else { return false };
        let (nonce, balance) = block.state.accounts(&USERS[2..])[0];
        let mut runnable =
            self.oracle.published.iter().filter(|it| it.nonce == nonce && it.needed_wei <= balance);
        let is_due = |it: &PublishedRequest| {
            bitcoin
                .confirmed_at(it.payment)
                .is_some_and(|at| (named + 1..=last).contains(&(at + DEADLINE_BLOCKS)))
        };
        runnable.any(is_due)
            && (!self.setup.starts_at_version_1 || block.branch().any(|it| it.upgrades))
    }

    /// Checks the blocks that an honest node has imported or built. `check_anchors` covers those up
    /// to an anchor.
    pub(super) fn check_deadlines(&self, blocks: &[Arc<Block>]) -> Result<(), Violation> {
        let bitcoin = self.bitcoin.lock();
        let anchored = bitcoin
            .signed
            .iter()
            .map(|it| self.oracle.anchor(it).number())
            .chain(self.finality.block.iter().map(|it| it.number()))
            .max();
        let passes = |it: &Arc<Block>| {
            self.ignores(
                it.parent.as_ref().unwrap(),
                bitcoin.height_of(it.credits().up_to),
                &bitcoin,
            )
        };
        require(
            !blocks.iter().filter(|it| Some(it.number()) > anchored).any(passes),
            Violation::RequestIgnored,
        )
    }

    /// Checks that no sweep signed since the last call anchors a block that ignores an overdue
    /// request. It uses the bitcoin height of the last call, which the signers must have seen
    /// unless a bitcoin node is stalled.
    pub(super) fn check_anchors(&mut self) -> Result<(), Violation> {
        let bitcoin = self.bitcoin.lock();
        let (count, height) = std::mem::replace(
            &mut self.oracle.anchors_checked,
            (bitcoin.signed.len(), bitcoin.height()),
        );
        let are_nodes_synced =
            !self.nodes.iter().any(|it| matches!(*it.bitcoind.link.lock(), Link::Stalled(_)));
        let last = (height + 1)
            .checked_sub(self.setup.confirmations + LAG_BLOCKS)
            .filter(|_| are_nodes_synced);
        let ignores = bitcoin.signed[count..]
            .iter()
            .any(|it| self.ignores(self.oracle.anchor(it), last, &bitcoin));
        require(!ignores, Violation::RequestIgnored)
    }
}
