//! The production [`Operator`] with a disk in memory, its node of the chain, and its peers.

use std::{cell::RefCell, ops::RangeInclusive, sync::Arc};

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::SolCall as _;
use bitcoin::{Amount, OutPoint, key::Keypair};
use parking_lot::Mutex;
use warpline_chain::PEG_ADDRESS;
use warpline_coin::outbox::OutboxError;
use warpline_coin::satoshis;
use warpline_peg::{Anchor, Handover, Limits, Sweep};
use warpline_primitives::Key;

use super::{
    bitcoin_network::Bitcoind,
    ledger::{Block, CHAIN_ID, Transaction},
};
use crate::{
    Acceptance, AddressBook, ChainNodeError, Description, Follower, HandoverError, Operator, Vote,
    addresses::JournalBytes,
    certificate::Certificate,
    chain::{
        contract::acceptCall,
        source::{Candidate, ChainBlock, ChainSource},
    },
    error::OperatorError,
    history::BlockChanges,
    operator::deposits::Cursor,
    operator::lateness::{Lack, Watch},
    peers::{OnResponse, SignedAcceptance, SignedSweep, Signers},
    verifier::record::Record,
    voter::Gossip,
};

/// The number of signers. The last one is not in the initial operator set.
pub(super) const SIGNERS: usize = 4;

type RpcResult<T> = Result<T, ChainNodeError>;

/// An operator's connection to a node of the chain.
#[derive(Debug, Default)]
pub(super) struct Rpc {
    /// `None` while the node does not answer.
    pub(super) head: Mutex<Option<Arc<Block>>>,
    /// After so many answers, the node changes to this branch.
    pub(super) switch: Mutex<Option<(u32, Arc<Block>)>>,
    /// The node's final block, in version 3 of a peg.
    pub(super) finalized: Mutex<Option<Arc<Block>>>,
    /// The node's Bitcoin indexer, which also holds its finality certificates.
    pub(super) follower: Mutex<Option<Arc<Follower>>>,
    pub(super) sent: Mutex<Vec<Transaction>>,
}

fn refused(message: &str, reason: Bytes) -> ChainNodeError {
    ChainNodeError::Refused { method: "a request", message: message.to_owned(), reason }
}

fn anchor(block: &Block) -> Anchor {
    Anchor { block: block.number(), hash: block.hash.0 }
}

impl Rpc {
    fn follower(&self) -> RpcResult<Arc<Follower>> {
        self.follower.lock().clone().ok_or_else(|| refused("no certificates", Bytes::new()))
    }

    fn head(&self) -> RpcResult<Arc<Block>> {
        let mut head = self.head.lock();
        match &mut *self.switch.lock() {
            Some((0, other)) => *head = Some(Arc::clone(other)),
            Some((answers, _)) => *answers -= 1,
            None => {}
        }
        head.clone().ok_or_else(|| refused("no connection", Bytes::new()))
    }

    fn block(&self, hash: B256) -> RpcResult<Arc<Block>> {
        let block = self.head()?.branch().find(|it| it.hash == hash).cloned();
        block.ok_or_else(|| refused("unknown block", Bytes::new()))
    }
}

impl ChainSource for Rpc {
    fn chain_id(&self) -> RpcResult<u64> {
        self.head().map(|_| CHAIN_ID)
    }

    fn newest(&self) -> RpcResult<Anchor> {
        self.head().map(|head| anchor(self.finalized.lock().as_ref().unwrap_or(&head)))
    }

    fn candidate(&self, last: Option<u64>) -> RpcResult<Candidate> {
        let (height, head) = (self.follower()?.certificates.read().height(), self.head()?);
        let finalized = self.finalized.lock().clone().unwrap();
        let block =
            head.at(last.unwrap_or(u64::MAX).clamp(finalized.number(), head.number())).unwrap();
        Ok(Candidate {
            candidate: anchor(block),
            timestamp: block.header.timestamp,
            finalized: anchor(&finalized),
            bitcoin_block: finalized.credits().up_to,
            height,
        })
    }

    fn certificates(&self, after: u64) -> RpcResult<Vec<Certificate>> {
        Ok(self.follower()?.certificates.read().after(after).to_vec())
    }

    fn send_certificates(&self, certificates: &[Certificate]) -> RpcResult<()> {
        self.follower().map(|it| it.certify(certificates).unwrap())
    }

    fn blocks(&self, numbers: RangeInclusive<u64>) -> RpcResult<Vec<ChainBlock>> {
        let head = self.head()?;
        let copy = |it: &Arc<Block>| ChainBlock {
            header: it.header.clone(),
            withdrawals: it.withdrawals.clone(),
        };
        Ok(numbers.map_while(|number| head.at(number)).map(copy).collect())
    }

    fn have_acceptances(&self, blocks: &[B256]) -> RpcResult<Vec<bool>> {
        blocks.iter().map(|hash| Ok(self.block(*hash)?.has_acceptance())).collect()
    }

    fn call(&self, input: Bytes, at: &Anchor) -> RpcResult<Bytes> {
        self.block(at.hash.into())?.call(input).map_err(|it| refused("execution reverted", it))
    }

    fn slot(&self, slot: U256, at: &Anchor) -> RpcResult<U256> {
        Ok(self.block(at.hash.into())?.state.storage.get(&slot).copied().unwrap_or_default())
    }

    fn last_missing_block(&self) -> Result<u64, ChainNodeError> {
        Ok(0)
    }

    fn tend(&self, _: &Key) -> Vec<String> {
        Vec::new()
    }

    fn transact(&self, key: &Key, input: Bytes) -> Result<B256, OutboxError> {
        // A client estimates the gas first, so the signatures are valid for the requests at this head.
        let head = self.head()?;
        head.call(input.clone()).map_err(|it| refused("execution reverted", it))?;
        let ids = acceptCall::abi_decode(&input).unwrap().ids;
        // Record the requests as the signers have seen them: in version 3, at the final block. The
        // head may differ, because a later block can cancel a request and then be reorged.
        let seen = self.finalized.lock().clone().unwrap_or(head);
        let requests = (0..).zip(&seen.state.requests).filter(|(id, _)| ids.contains(id));
        let approves = requests.map(|(_, it)| it.clone()).collect();
        let (hash, from, to) = (keccak256(&input), key.address, PEG_ADDRESS);
        self.sent.lock().push(Transaction { from, to, input, approves, ..Default::default() });
        Ok(hash)
    }

    fn accounts(&self, accounts: &[Address], at: &Anchor) -> RpcResult<Vec<(u64, U256)>> {
        Ok(self.block(at.hash.into())?.state.accounts(accounts))
    }

    fn balance(&self, account: Address) -> RpcResult<Amount> {
        Ok(satoshis(self.head()?.state.balance(account)))
    }
}

/// An operator's data folder.
#[derive(Clone, Default)]
pub(super) struct Folder {
    pub(super) history: Vec<BlockChanges>,
    addresses: JournalBytes,
    /// The verifier's checkpoints, and the blocks that the chain must keep.
    pub(super) record: Record,
    /// The administrator's choice of the next operator set.
    vote: Vote,
    ballots: Option<Gossip>,
    pub(super) stall: Option<Lack>,
}

pub(super) struct Signer {
    pub(super) key: Keypair,
    pub(super) folder: Folder,
    pub(super) backup: Folder,
    pub(super) rpc: Arc<Rpc>,
    /// `None` while the program does not run.
    pub(super) operator: Option<Arc<Operator>>,
    /// The deposits whose addresses users have registered here. A disk loss has erased the first
    /// `lost_deposits` of them.
    pub(super) registered_deposits: Vec<OutPoint>,
    pub(super) lost_deposits: usize,
    /// How far the operator has read the address book of each peer.
    pub(super) cursors: [Cursor; SIGNERS],
    bitcoind: Arc<Bitcoind>,
}

impl Signer {
    pub(super) fn new(key: Keypair, bitcoind: Arc<Bitcoind>) -> Self {
        let (folder, backup, rpc, operator, registered_deposits, lost_deposits, cursors) =
            Default::default();
        Self {
            key,
            registered_deposits,
            lost_deposits,
            folder,
            backup,
            rpc,
            operator,
            cursors,
            bitcoind,
        }
    }

    /// Brings the folder up to date with what the process has stored.
    pub(super) fn flush(&mut self) {
        if let Some(it) = &self.operator {
            let (history, addresses) = (it.bitcoin.saved(), it.addresses.saved());
            self.folder = Folder {
                history,
                addresses,
                record: it.saved(),
                ballots: it
                    .bitcoin
                    .description()
                    .rules()
                    .is_countersigned
                    .then(|| it.countersigner.mailbox.state_after(0, false)),
                stall: it.countersigner.watch.lock().stored,
                vote: it.vote_store.vote.lock().clone(),
            };
        }
    }

    pub(super) fn stop(&mut self) {
        self.flush();
        (self.operator, self.cursors) = Default::default();
    }

    pub(super) fn start(&mut self, description: &Description) {
        self.stop();
        let Folder { history, addresses, record, vote, ballots, stall } = self.folder.clone();
        if ballots.is_some() && !description.rules().is_countersigned {
            return;
        }
        let (bitcoind, rpc) = (Arc::clone(&self.bitcoind), Arc::clone(&self.rpc));
        let follower = Arc::new(Follower::in_memory(description, bitcoind, history).unwrap());
        let addresses = AddressBook::in_memory(addresses);
        let operator =
            Operator::with_chain_source(self.key, follower, rpc, addresses, Limits::default());
        ballots.iter().for_each(|it| operator.resume_ballots(it).unwrap());
        *operator.countersigner.watch.lock() = Watch::resume(stall);
        *operator.vote_store.vote.lock() = vote;
        self.operator = Some(Arc::new(operator.with_saved(record)));
    }
}

/// A request for signatures.
#[derive(Clone, Debug)]
pub(super) enum SigningRequest {
    Sweep(Sweep),
    Acceptance(Acceptance),
}

/// The operators that a proposer reaches in one turn.
#[derive(Default)]
pub(super) struct ReachablePeers {
    pub(super) operators: Vec<(usize, Arc<Operator>)>,
    pub(super) signing_requests: RefCell<Vec<SigningRequest>>,
    pub(super) refusals: RefCell<Vec<(usize, OperatorError)>>,
}

impl ReachablePeers {
    fn request<T>(
        &self,
        on_response: OnResponse<'_, T>,
        request: impl Fn(&Operator) -> Result<T, OperatorError>,
    ) {
        for (index, operator) in &self.operators {
            let answer = request(operator).map_err(|error| {
                self.refusals.borrow_mut().push((*index, error));
                format!("operator {index} refuses").into()
            });
            if on_response(answer) {
                break;
            }
        }
    }
}

impl Signers for ReachablePeers {
    fn sign(&self, key: &Keypair, sweep: &Sweep, on_response: OnResponse<'_, SignedSweep>) {
        self.signing_requests.borrow_mut().push(SigningRequest::Sweep(sweep.clone()));
        self.request(on_response, |it| {
            if !it.proposers().contains(&key.x_only_public_key().0) {
                return Err(HandoverError::NoOperator.into());
            }
            Ok(SignedSweep { operator: it.public_key(), signatures: it.sign(sweep)? })
        });
    }

    fn accept(
        &self,
        _: &Keypair,
        acceptance: &Acceptance,
        on_response: OnResponse<'_, SignedAcceptance>,
    ) {
        self.signing_requests.borrow_mut().push(SigningRequest::Acceptance(acceptance.clone()));
        self.request(on_response, |it| {
            Ok(SignedAcceptance { operator: it.public_key(), signature: it.accept(acceptance)? })
        });
    }

    fn hand_over(
        &self,
        _: &Keypair,
        handover: &Handover,
        on_response: OnResponse<'_, SignedSweep>,
    ) {
        self.request(on_response, |it| {
            Ok(SignedSweep { operator: it.public_key(), signatures: it.sign_handover(handover)? })
        });
    }
}
