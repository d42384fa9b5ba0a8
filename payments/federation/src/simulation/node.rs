//! A node of the chain: the production [`Guard`] and [`Follower`] over a disk in memory.
//!
//! The guard stores its state in a `Record`, and the `Follower` is its source of credits. The
//! *peg's options* are the flags that give a node `peg.toml` and a bitcoin node.

use std::sync::Arc;

use alloy_consensus::{Transaction as _, transaction::Recovered};
use alloy_eips::BlockNumHash;
use alloy_primitives::{B256, U256};
use bitcoin::key::Keypair;
use warpline_chain::{ChainSpec, Credits, PegError, PeggedChain};
use warpline_node::peg::{
    Blocks, CatchUp, Guard, Link, Parent, Peer, QUEUE_SLOT, Record, Refusal, Standing,
    after_import, catch_up, has_acceptance,
};
use warpline_primitives::Account;
use warpline_storage::StorageError;

use super::{
    bitcoin_network::{Bitcoin, Bitcoind, Payment},
    ledger::{Block, CHAIN_ID, Transaction},
    oracle::NodeObservation,
};
use crate::{Description, Follower, history::BlockChanges};

/// The steps for which a sequencer waits for all peers.
const GRACE_STEPS: u32 = 2;

/// A bug of release 420feae. The simulated node reproduces it by skipping a check of the guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A sequencer runs without the peg's options, and later takes its credits straight from the source.
    PegIsOptional,
    /// A sequencer continues from whatever its disk holds.
    SequencerTrustsItsDisk,
    /// A follower takes any other branch.
    NothingIsFinal,
    /// A follower does not look for published requests.
    DeadlineIsOptional,
}

/// The chain that ends with a block.
pub(super) struct Branch<'a>(pub(super) &'a Arc<Block>);

impl Blocks for Branch<'_> {
    fn head_number(&self) -> u64 {
        self.0.number()
    }

    fn contains(&self, block: BlockNumHash) -> Result<bool, StorageError> {
        Ok(self.0.at(block.number).is_some_and(|found| found.hash == block.hash))
    }

    fn link(&self, hash: B256) -> Result<Option<Link>, StorageError> {
        let block = self.0.branch().find(|it| it.hash == hash);
        Ok(block.map(|it| Link::new(&it.header, &it.withdrawals)))
    }
}

/// A data folder.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) head: Arc<Block>,
    record: Record,
    /// Whether the stored description has version 3, in which the operators finalize blocks.
    pub(super) is_countersigned: bool,
    pub(super) history: Vec<BlockChanges>,
    /// The heads of the branches that the node has left.
    pub(super) abandoned_heads: Vec<Arc<Block>>,
    /// The oracle's notes about this folder. The node does not read them.
    pub(super) observed: NodeObservation,
}

impl Disk {
    pub(super) fn new(genesis: &Arc<Block>) -> Self {
        let (record, history, abandoned_heads) = Default::default();
        Self {
            head: Arc::clone(genesis),
            record,
            is_countersigned: false,
            history,
            abandoned_heads,
            observed: NodeObservation::new(genesis),
        }
    }
}

impl PeggedChain for Disk {
    fn chain_id(&self) -> u64 {
        CHAIN_ID
    }

    fn genesis_hash(&self) -> B256 {
        self.head.at(0).unwrap().hash
    }

    fn head(&self) -> u64 {
        self.head.number()
    }

    fn slot(&self, slot: U256) -> Result<U256, PegError> {
        Ok(self.head.state.storage.get(&slot).copied().unwrap_or_default())
    }

    fn record(&self) -> Option<&str> {
        self.record.description()
    }

    fn rules(&self) -> Option<&ChainSpec> {
        None
    }
}

pub(super) struct Node {
    pub(super) disk: Disk,
    pub(super) backup: Disk,
    pub(super) bitcoind: Arc<Bitcoind>,
    pub(super) guard: Guard,
    /// `None` without the peg's options.
    pub(super) follower: Option<Arc<Follower>>,
    pub(super) is_running: bool,
    /// The sweeps in the blocks that the bitcoin node has last shown to this process.
    pub(super) seen: Vec<Arc<Payment>>,
    /// For how many steps the node has been catching up as a sequencer.
    waited: Option<u32>,
    bug: Option<Bug>,
}

impl Node {
    pub(super) fn new(genesis: &Arc<Block>, bitcoind: Arc<Bitcoind>, bug: Option<Bug>) -> Self {
        Self {
            disk: Disk::new(genesis),
            backup: Disk::new(genesis),
            bitcoind,
            guard: Guard::new(Record::default()),
            follower: None,
            is_running: false,
            seen: Vec::new(),
            waited: None,
            bug,
        }
    }

    /// Brings the disk up to date with what the process has stored.
    pub(super) fn flush(&mut self) {
        if self.is_running {
            self.disk.record = self.guard.record().clone();
        }
        if let Some(follower) = &self.follower {
            self.disk.history = follower.saved();
        }
    }

    pub(super) fn stop(&mut self) {
        self.flush();
        (self.is_running, self.follower, self.seen) = (false, None, Vec::new());
    }

    /// Starts with the given options. Without a description the node runs too, so that the guard alone
    /// must stop it.
    pub(super) fn start(
        &mut self,
        description: Option<&Description>,
        keys: &[Keypair],
    ) -> Result<(), Refusal> {
        self.stop();
        self.guard = Guard::new(self.disk.record.clone());
        if let Some(description) = description {
            let (bitcoind, history) = (Arc::clone(&self.bitcoind), self.disk.history.clone());
            let follower = Follower::in_memory(description, bitcoind, history).unwrap();
            let follower = keys.iter().fold(follower, |it, key| it.with_maker_key(*key).unwrap());
            let follower = Arc::new(follower);
            self.guard.bind(Arc::clone(&follower) as _, &self.disk)?;
            self.follower = Some(follower);
            self.disk.is_countersigned = description.rules().is_countersigned;
        }
        self.is_running = true;
        self.await_peers();
        Ok(())
    }

    /// The node's Bitcoin follower, if the peg has finality certificates.
    pub(super) fn countersigned(&self) -> Option<Arc<Follower>> {
        self.follower.clone().filter(|it| it.description().rules().is_countersigned)
    }

    pub(super) fn finalized(&self) -> Arc<Block> {
        Arc::clone(
            self.disk.head.at(self.guard.record().final_block().map_or(0, |it| it.number)).unwrap(),
        )
    }

    fn await_peers(&mut self) {
        self.guard.set_awaits_peers(true);
        self.waited.get_or_insert(0);
    }

    pub(super) fn read_bitcoin(&mut self) {
        if self.follower.as_ref().is_some_and(|it| it.update().is_ok()) {
            self.seen = self.bitcoind.read(Bitcoin::sweeps).unwrap();
            self.guard.note_anchor(&Branch(&self.disk.head)).unwrap();
        }
    }

    /// Returns to a branch that the node has left, if Bitcoin anchors it. `None` if there is no such branch.
    pub(super) fn return_to_anchor(&mut self) -> Option<Result<(), Refusal>> {
        let Err(Refusal::LacksAnchor(anchor)) = self.check_chain() else { return None };
        let mut abandoned_heads =
            self.disk.abandoned_heads.iter().filter_map(|it| it.at(anchor.number));
        let block = Arc::clone(abandoned_heads.find(|it| it.hash == anchor.hash)?);
        if !self.disk.is_countersigned {
            return Some(self.import(&block));
        }
        let branch = block.blocks_not_in(&self.disk.head);
        Some(self.guard.check_leave(&Branch(&self.disk.head), branch[0].number() - 1).map(|()| {
            self.disk.abandoned_heads.push(Arc::clone(&self.disk.head));
            branch.iter().for_each(|it| self.append(it));
        }))
    }

    /// Takes the blocks of another node up to the first refusal.
    pub(super) fn import(&mut self, head: &Arc<Block>) -> Result<(), Refusal> {
        for block in head.blocks_not_in(&self.disk.head) {
            let (chain, parent) = (Branch(&self.disk.head), block.parent.as_ref().unwrap());
            if self.bug != Some(Bug::NothingIsFinal) {
                self.guard.check_leave(&chain, parent.number())?;
            }
            let Block { header, hash, withdrawals, .. } = &*block;
            self.guard.check_take(&chain, &parent.header, header, *hash, withdrawals)?;
            if self.bug != Some(Bug::DeadlineIsOptional) {
                let up_to = block.credits().up_to;
                with_parent(parent, |parent| self.guard.check_deadlines(&chain, parent, up_to))?;
            }
            if block.upgrades != (self.guard.record().upgrade_block() == Some(block.number())) {
                // The node and the block disagree about the contract's upgrade. A real node would
                // compute another state root, and reject the block.
                break;
            }
            if parent.hash != self.disk.head.hash {
                self.disk.abandoned_heads.push(Arc::clone(&self.disk.head));
            }
            self.append(&block);
        }
        Ok(())
    }

    fn append(&mut self, block: &Arc<Block>) {
        self.disk.head = Arc::clone(block);
        let id = BlockNumHash::new(block.number(), block.hash);
        let link = Link::new(&block.header, &block.withdrawals);
        let accepts = has_acceptance(block.receipts.iter().flat_map(|it| &it.logs));
        self.guard.note_block(&Branch(block), id, link, accepts).unwrap();
    }

    pub(super) fn check_chain(&self) -> Result<(), Refusal> {
        self.guard.check_chain(&Branch(&self.disk.head))
    }

    /// The fork-choice key of a branch: whether it has the last anchor, then its accepted
    /// withdrawals, then its length.
    fn standing(&self, head: &Arc<Block>) -> Standing {
        let anchor = self.guard.last_anchor();
        Standing {
            has_anchor: anchor.is_none_or(|it| Branch(head).contains(it).unwrap()),
            accepted: head.state.storage.get(&QUEUE_SLOT).map_or(0, U256::to),
            head: head.number(),
        }
    }

    /// Runs one step of a sequencer's sync with its peers, if one is pending. `heads` has `None`
    /// for a peer that does not answer. If the sync must go on, it returns the first error from
    /// importing the peers' blocks.
    pub(super) fn catch_up(&mut self, heads: &[Option<Arc<Block>>]) -> Result<(), Refusal> {
        if matches!(self.check_chain(), Err(Refusal::LacksAnchor(_))) {
            self.await_peers();
        }
        let waited = self.waited.filter(|_| self.bug != Some(Bug::SequencerTrustsItsDisk));
        let (Some(waited), Ok(())) = (waited, self.guard.check_source()) else { return Ok(()) };
        self.waited = Some(waited + 1);
        let claim =
            |it: &Option<_>| it.as_ref().map_or(Peer::Failed, |it| Peer::Has(self.standing(it)));
        let mut peers: Vec<_> = heads.iter().map(claim).collect();
        let mut first_error = Ok(());
        loop {
            match catch_up(self.standing(&self.disk.head), &peers, waited >= GRACE_STEPS) {
                CatchUp::Import(peer) => {
                    let head = heads[peer].as_ref().unwrap();
                    let before = Arc::clone(&self.disk.head);
                    let imported = self.import(head);
                    let [own, reached, claim] =
                        [&before, &self.disk.head, head].map(|it| self.standing(it));
                    if reached < own {
                        self.import(&before)?;
                    }
                    let awaits_bitcoin = imported.as_ref().is_err_and(|it| !it.is_invalid())
                        && (waited < GRACE_STEPS || self.guard.check_connection().is_err());
                    let refusal = self.countersigned().and(imported.as_ref().err());
                    let peer_state = after_import(own, reached, claim, awaits_bitcoin)
                        .map(|it| it.after_refusal(refusal, own));
                    first_error = first_error.and(imported);
                    match peer_state {
                        Some(peer_state) => peers[peer] = peer_state,
                        None => return first_error,
                    }
                }
                CatchUp::Wait => return first_error,
                CatchUp::Done => {
                    self.guard.set_awaits_peers(false);
                    self.waited = None;
                    return Ok(());
                }
            }
        }
    }

    /// Makes the next block. Returns why it has no credits, if the guard has left them out.
    pub(super) fn make(
        &mut self,
        time: u64,
        transactions: &[Transaction],
    ) -> Result<Option<Refusal>, Refusal> {
        let (guard, parent) = (&self.guard, &self.disk.head);
        let chain = Branch(parent);
        match (self.bug, guard.source()) {
            (Some(Bug::PegIsOptional), Err(_)) | (Some(Bug::SequencerTrustsItsDisk), _) => {}
            _ => guard.check_make(&chain)?,
        }
        let (mut credits, refusal) = if self.bug == Some(Bug::PegIsOptional) {
            let none = Credits { withdrawals: Vec::new(), up_to: B256::ZERO };
            (guard.source().map_or(none, |it| it.next(&parent.header)), None)
        } else {
            guard.next_credits(&chain, &parent.header, parent.hash)?
        };
        let forced = with_parent(parent, |parent| guard.duty(&chain, parent, credits.up_to))?;
        let mut all: Vec<_> = forced.requests.iter().map(forced_transaction).collect();
        match forced.stays_at {
            Some(up_to) => credits = Credits { withdrawals: Vec::new(), up_to },
            None => all.extend_from_slice(transactions),
        }
        let upgrade = guard.record().upgrade_at(parent.number() + 1);
        let mut block = parent.child(time, &all, credits, upgrade.as_ref());
        guard.sign(&mut block.header, &mut block.withdrawals)?;
        self.append(&block.seal());
        Ok(refusal)
    }
}

/// Calls `read` with `block` as the guard's [`Parent`].
fn with_parent<T>(block: &Block, read: impl FnOnce(&Parent<'_>) -> T) -> T {
    let accounts = |address| {
        let (nonce, balance) = block.state.accounts(&[address])[0];
        Ok(Some(Account { nonce, balance, ..Account::default() }))
    };
    read(&Parent::new((&block.header, block.hash), 0, &accounts))
}

fn forced_transaction(it: &Recovered<warpline_primitives::Transaction>) -> Transaction {
    let id = usize::from_be_bytes(*it.tx_hash().first_chunk().unwrap());
    let (from, to, nonce) = (it.signer(), it.to().unwrap(), Some(it.nonce()));
    Transaction {
        id,
        from,
        to,
        value: it.value(),
        input: it.input().clone(),
        nonce,
        approves: Vec::new(),
    }
}
