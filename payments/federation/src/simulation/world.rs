//! Four machines, and what their programs do in one step.
//!
//! Each machine has a bitcoin node and a node of the chain. Each also has an operator, of which the last may join later.

use std::{
    array,
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use alloy_primitives::Address;
use bitcoin::{
    Amount, Network, XOnlyPublicKey,
    key::{Keypair, Secp256k1},
};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use warpline_node::peg::Refusal;
use warpline_peg::{Group, Version};

use super::{
    bitcoin_network::{Bitcoin, Bitcoind},
    censorship::Censor,
    event_log::EventLog,
    finality::Finality,
    ledger::{Block, CHAIN_ID, Transaction},
    node::{Bug, Node},
    operators::{ReachablePeers, SIGNERS, Signer, SigningRequest},
    oracle::{Oracle, Violation},
};
use crate::{ChainFault, Description, FirstTreasury, PegConfig, Rounds, error::OperatorError};

pub(super) const MACHINES: usize = 4;
/// The operators' initial funding of the treasury, which pays fees.
const RESERVE: Amount = Amount::from_sat(100_000);

/// The keys of the operators, and then those with the indexes below.
pub(super) static KEYS: LazyLock<Vec<Keypair>> = LazyLock::new(|| {
    let secp = Secp256k1::new();
    (1..=8).map(|byte| Keypair::from_seckey_slice(&secp, &[byte; 32]).unwrap()).collect()
});
const EMERGENCY_KEY: usize = 4;
pub(super) const USER_KEY: usize = 5;
pub(super) const SEQUENCER_KEYS: [usize; 2] = [6, 7];

pub(super) fn public_key(index: usize) -> XOnlyPublicKey {
    KEYS[index].x_only_public_key().0
}

/// The choices that hold for a whole run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    /// The version of the peg at the end.
    pub(super) version: Version,
    pub(super) confirmations: u32,
    pub(super) has_sequencer_keys: bool,
    /// Whether operators ask the sequencer's node instead of their own.
    pub(super) trusts_sequencer: bool,
    /// Whether the chain starts with the first contract.
    pub(super) starts_at_version_1: bool,
}

/// A description, with the sequencers' keys that it names.
#[derive(Clone)]
pub(super) struct Options {
    pub(super) description: Description,
    pub(super) keys: Vec<Keypair>,
}

impl Options {
    /// Names the next sequencer's key for the blocks from `from` on.
    pub(super) fn add_sequencer_key(&mut self, from: u64) {
        let key = SEQUENCER_KEYS[self.keys.len()];
        self.description =
            self.description.clone().with_makers(from, vec![public_key(key)]).unwrap();
        self.keys.push(KEYS[key]);
    }
}

/// The active faults of a machine.
#[derive(Default)]
pub(super) struct MachineState {
    /// Whether the other machines are out of reach.
    pub(super) is_partitioned: bool,
    /// Whether the node runs with `--peg.alone`: as a sequencer, it does not catch up from its
    /// peers.
    pub(super) is_alone: bool,
    pub(super) has_wrong_options: bool,
    /// How far the clock is ahead, in seconds. A step takes one second.
    pub(super) clock_skew_s: i64,
    /// The step in which the machine's faults end.
    pub(super) repair_at: Option<u64>,
    /// The node's newest error.
    pub(super) refusal: Option<Refusal>,
}

pub(super) struct World {
    pub(super) rng: StdRng,
    pub(super) now: u64,
    pub(super) setup: Setup,
    pub(super) options: Options,
    pub(super) first_options: Options,
    pub(super) genesis: Arc<Block>,
    pub(super) bitcoin: Arc<Mutex<Bitcoin>>,
    pub(super) nodes: [Node; MACHINES],
    pub(super) signers: [Signer; SIGNERS],
    pub(super) machines: [MachineState; MACHINES],
    pub(super) sequencer: usize,
    /// While the sequencer is hostile: the head that it shows to each machine.
    pub(super) hostile_heads: Option<[Arc<Block>; MACHINES]>,
    /// How the hostile sequencer censors the last user's forced withdrawals. While this is set, it
    /// makes no other attack.
    pub(super) censor: Option<Censor>,
    pub(super) is_censor_reported: bool,
    /// The first deposit address of each user.
    pub(super) first_addresses: BTreeMap<Address, bitcoin::Address>,
    /// Whether messages and blocks are delayed at random.
    pub(super) is_lossy: bool,
    /// All transactions ever sent. The sequencer's mempool has those from `pending` on.
    pub(super) transactions: Vec<Transaction>,
    pub(super) pending: usize,
    pub(super) signing_requests: Vec<SigningRequest>,
    pub(super) finality: Finality,
    pub(super) oracle: Oracle,
    pub(super) event_log: EventLog,
}

fn create_peg(setup: Setup, begins_with_3: bool, bitcoin: &mut Bitcoin) -> Options {
    let config = PegConfig {
        network: Network::Regtest,
        confirmations: setup.confirmations,
        operators: Group::new(2, (0..SIGNERS - 1).map(public_key).collect()).unwrap(),
        emergency: Group::new(1, vec![public_key(EMERGENCY_KEY)]).unwrap(),
        treasury: None,
    };
    let mut description = if setup.starts_at_version_1 {
        Description::new(config, Version::V1)
    } else {
        Description::new(config, Version::V2).with_chain_id(CHAIN_ID)
    };
    if begins_with_3 {
        description = description.with_version_3().unwrap().with_salt([1; 32].into()).unwrap();
    }
    let output = bitcoin.pay(description.peg().treasury_address().script_pubkey(), RESERVE);
    bitcoin.mine();
    let description = description.with_treasury(FirstTreasury {
        output,
        value: RESERVE,
        height: bitcoin.height(),
    });
    let mut options = Options { description, keys: Vec::new() };
    if setup.has_sequencer_keys && !setup.starts_at_version_1 {
        options.add_sequencer_key(1);
    }
    options
}

impl World {
    pub(super) fn new(
        version: Version,
        seed: u64,
        bug: Option<Bug>,
        mut event_log: EventLog,
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let setup = Setup {
            version,
            confirmations: rng.random_range(1..=3),
            has_sequencer_keys: version.rules().is_countersigned || rng.random(),
            trusts_sequencer: !version.rules().is_countersigned && rng.random_ratio(1, 3),
            starts_at_version_1: !version.rules().is_countersigned && rng.random_ratio(1, 4),
        };
        event_log.note(format_args!("seed {seed}: {setup:?}"));
        let mut bitcoin = Bitcoin::new();
        let options = create_peg(
            setup,
            version.rules().is_countersigned && rng.random_ratio(3, 4),
            &mut bitcoin,
        );
        let bitcoin = Arc::new(Mutex::new(bitcoin));
        let genesis = Block::genesis(&options.description.genesis(CHAIN_ID));
        let nodes: [_; MACHINES] =
            array::from_fn(|_| Node::new(&genesis, Bitcoind::new(&bitcoin), bug));
        let mut world = Self {
            rng,
            now: 0,
            setup,
            first_options: options.clone(),
            options,
            genesis: Arc::clone(&genesis),
            bitcoin,
            signers: array::from_fn(|at| Signer::new(KEYS[at], Arc::clone(&nodes[at].bitcoind))),
            nodes,
            machines: Default::default(),
            sequencer: MACHINES - 1,
            hostile_heads: None,
            censor: None,
            is_censor_reported: false,
            first_addresses: BTreeMap::new(),
            is_lossy: false,
            transactions: Vec::new(),
            pending: 0,
            signing_requests: Vec::new(),
            finality: Finality::default(),
            oracle: Oracle::new(
                &genesis,
                setup.starts_at_version_1,
                version.rules().is_countersigned,
            ),
            event_log,
        };

        world.restart_all();
        world
    }

    pub(super) fn restart_all(&mut self) {
        (0..MACHINES).for_each(|at| self.restart(at));
        self.signers.iter_mut().for_each(|it| it.start(&self.options.description));
    }

    /// Starts a node again, with the right options.
    pub(super) fn restart(&mut self, at: usize) {
        self.restart_with(at, Some(&self.options.clone()));
        self.machines[at].has_wrong_options = false;
    }

    pub(super) fn restart_with(&mut self, at: usize, options: Option<&Options>) {
        let keys = options.map_or(&[][..], |it| &it.keys);
        let started = self.nodes[at].start(options.map(|it| &it.description), keys);
        self.machines[at].has_wrong_options = true;
        self.report(at, started.err());
        if at == self.sequencer {
            self.pending = self.transactions.len();
        }
    }

    fn report(&mut self, at: usize, refusal: Option<Refusal>) {
        if let Some(refusal) = &refusal {
            self.event_log.count("node", at, refusal);
        }
        self.machines[at].refusal = refusal;
    }

    pub(super) fn report_signer(&mut self, at: usize, error: &OperatorError) {
        self.is_censor_reported |= matches!(error.fault(), Some(ChainFault::Ignored(_)));
        match error.fault() {
            Some(fault) => self.event_log.count("signer", at, fault),
            None => self.event_log.count("signer", at, error),
        }
    }

    pub(super) const fn time_at(&self, machine: usize) -> u64 {
        self.now.saturating_add_signed(self.machines[machine].clock_skew_s)
    }

    pub(super) fn is_connected(&self, from: usize, to: usize) -> bool {
        from == to || !(self.machines[from].is_partitioned || self.machines[to].is_partitioned)
    }

    pub(super) fn is_delayed(&mut self) -> bool {
        self.is_lossy && self.rng.random_ratio(1, 6)
    }

    /// The head that a node shows to a machine; `None` if it does not answer.
    pub(super) fn head_of(&self, node: usize, client: usize) -> Option<Arc<Block>> {
        let head = match &self.hostile_heads {
            Some(hostile_heads) if node == self.sequencer => &hostile_heads[client],
            _ => &self.nodes[node].disk.head,
        };
        (self.nodes[node].is_running && self.is_connected(client, node)).then(|| Arc::clone(head))
    }

    pub(super) fn send(&mut self, transaction: Transaction) {
        self.transactions.push(Transaction { id: self.transactions.len(), ..transaction });
    }

    /// Lets each program act once, and the oracle check each.
    pub(super) fn step(&mut self) -> Result<(), Violation> {
        for at in (self.sequencer..MACHINES).chain(0..self.sequencer) {
            if self.nodes[at].is_running {
                self.run_node(at)?;
            }
        }
        if self.setup.version.rules().is_countersigned {
            self.connect_operators();
            self.run_votes()?;
        }
        self.run_operators();
        self.oracle.check_sweeps(&self.bitcoin.lock())?;
        self.check_anchors()?;
        if !self.is_lossy || self.rng.random_ratio(3, 5) {
            self.bitcoin.lock().mine();
        }
        let (heads, height) =
            (self.nodes.each_ref().map(|it| &it.disk.head), self.bitcoin.lock().height());
        let Self { now, sequencer, .. } = *self;
        self.event_log
            .note(format_args!("step {now}: bitcoin {height}, sequencer {sequencer}, {heads:?}"));
        self.now += 1;
        Ok(())
    }

    fn check_node(&mut self, at: usize, has_made: bool) -> Result<(), Violation> {
        let disk = &self.nodes[at].disk;
        self.check_deadlines(&disk.head.blocks_not_in(&disk.observed.head))?;
        let Node { disk, seen, .. } = &mut self.nodes[at];
        let verdict = self.oracle.check_node(&mut disk.observed, &disk.head, seen, has_made);
        verdict.inspect_err(|_| {
            let anchors: Vec<_> = seen.iter().map(|it| self.oracle.anchor(it)).collect();
            let (head, observed) = (&disk.head, &disk.observed);
            self.event_log.note(format_args!(
                "node {at} has {head:?} after {observed:?}, and sees {anchors:?}"
            ));
        })
    }

    fn run_node(&mut self, at: usize) -> Result<(), Violation> {
        if !self.is_delayed() {
            self.nodes[at].read_bitcoin();
            self.check_node(at, false)?;
            match self.nodes[at].return_to_anchor() {
                Some(Ok(())) => self.event_log.add("work returns to an anchor", 1),
                Some(Err(refusal)) => self.report(at, Some(refusal)),
                None => {}
            }
            self.check_node(at, false)?;
        }
        if at == self.sequencer {
            return if self.hostile_heads.is_none() { self.run_sequencer() } else { Ok(()) };
        }
        if let Some(head) = self.head_of(self.sequencer, at).filter(|_| !self.is_delayed()) {
            let imported = self.nodes[at].import(&head);
            self.report(at, imported.err());
        }
        self.check_node(at, false)
    }

    fn run_sequencer(&mut self) -> Result<(), Violation> {
        let at = self.sequencer;
        let peers = (0..MACHINES).filter(|it| *it != at && !self.machines[at].is_alone);
        let heads: Vec<_> = peers.map(|peer| self.head_of(peer, at)).collect();
        let before = self.nodes[at].disk.head.hash;
        let caught_up = self.nodes[at].catch_up(&heads);
        if self.nodes[at].disk.head.hash != before {
            self.event_log.add("work catch-ups", 1);
            self.check_node(at, false)?;
        }
        let time = self.time_at(at).max(self.nodes[at].disk.head.header.timestamp);
        let pending = &self.transactions[self.pending..];
        match caught_up.and_then(|()| self.nodes[at].make(time, pending)) {
            Err(refusal) => self.report(at, Some(refusal)),
            Ok(refusal) => {
                self.report(at, refusal);
                self.pending = self.transactions.len();
                self.oracle.add_block(&self.nodes[at].disk.head)?;
                self.check_node(at, true)?;
            }
        }
        Ok(())
    }

    /// The node that an operator asks.
    pub(super) const fn node_of(&self, operator: usize) -> usize {
        if self.setup.trusts_sequencer { self.sequencer } else { operator }
    }

    /// Connects each operator to its node. A hostile node may change its branch between two answers.
    pub(super) fn connect_operators(&mut self) {
        for at in 0..SIGNERS {
            if self.setup.version.rules().is_countersigned {
                let (node, rpc) = (&self.nodes[at], &self.signers[at].rpc);
                *rpc.head.lock() = node.is_running.then(|| Arc::clone(&node.disk.head));
                *rpc.finalized.lock() =
                    (node.is_running && node.disk.is_countersigned).then(|| node.finalized());
                *rpc.follower.lock() = node.countersigned();
                continue;
            }
            let node = self.node_of(at);
            let hostile_heads = self.hostile_heads.as_ref().filter(|_| node == self.sequencer);
            let switch = hostile_heads
                .map(|it| (self.rng.random_range(0..60), Arc::clone(&it[(at + 1) % MACHINES])));
            *self.signers[at].rpc.head.lock() = self.head_of(node, at);
            *self.signers[at].rpc.switch.lock() = switch;
        }
    }

    fn run_operators(&mut self) {
        self.connect_operators();
        let idle = self.rng.random_range(0..SIGNERS);
        if let Some(Err(error)) =
            self.signers[idle].operator.as_ref().map(|it| it.follow_chain(|| false))
        {
            self.report_signer(idle, &error);
        }
        // Try all operators: two that disagree about the current operator set can both consider it
        // their turn.
        (0..SIGNERS).for_each(|at| self.run_turn(at));
    }

    fn run_turn(&mut self, at: usize) {
        let operator = self.signers[at].operator.clone().filter(|it| it.has_turn(self.now.into()));
        let Some(operator) = operator else { return };
        let mut peers = ReachablePeers::default();
        for peer in (0..SIGNERS).filter(|it| *it != at) {
            if self.is_connected(at, peer) && !self.is_delayed() {
                peers.operators.extend(self.signers[peer].operator.clone().map(|it| (peer, it)));
            }
        }
        peers.operators.shuffle(&mut self.rng);
        let mut errors = Vec::new();
        for (index, peer) in &peers.operators {
            let cursor = &mut self.signers[at].cursors[*index];
            errors.extend(operator.import_page(&peer.page(cursor), cursor).err());
        }

        errors.extend(operator.rescan_deposits().err());
        let turn = operator.turn(&peers, Rounds { blocks: 1, ..Rounds::default() });
        let (acceptance, sweep) = (turn.acceptance.as_ref().ok(), turn.sweep.as_ref().ok());
        self.event_log.note(format_args!("  operator {at} sends {acceptance:?} and {sweep:?}"));
        errors.extend(turn.acceptance.err().into_iter().chain(turn.sweep.err()));
        for (at, error) in errors.into_iter().map(|it| (at, it)).chain(peers.refusals.take()) {
            self.report_signer(at, &error);
        }
        self.signing_requests.extend(peers.signing_requests.take());
        let sent = std::mem::take(&mut *self.signers[at].rpc.sent.lock());
        sent.into_iter().for_each(|it| self.send(it));
    }
}
