//! Fault injection: misconfigurations, crashes, partitions, Bitcoin reorgs and fee spikes.

use std::{array, sync::Arc};

use bitcoin::{BlockHash, FeeRate, hashes::Hash as _};
use rand::{RngExt as _, seq::IndexedRandom as _};
use warpline_peg::Version;

use super::{
    bitcoin_network::{Bitcoin, Link},
    node::Disk,
    operators::{Folder, SIGNERS},
    world::{MACHINES, SEQUENCER_KEYS, World},
};
use crate::Replacement;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Sequencer(ProcessFault),
    Follower(ProcessFault),
    Operator(ProcessFault),
    /// A node starts without the peg's options.
    LostOptions,
    /// A node starts without its sequencer's key.
    LostKey,
    /// The description says that a replaced bitcoin block had another height.
    WrongHeight,
    /// The sequencer starts from its backup with `--peg.alone`, so it does not catch up from its
    /// peers.
    RestoredAlone,
    LeaderChange,
    NewSequencerKey,
    HostileSequencer,
    Partition,
    /// An operator receives an old signing request again.
    LateRequest,
    BitcoindDown,
    BitcoindStalled,
    /// Bitcoin replaces blocks without credits, and may confirm other sweeps.
    Reorganisation,
    /// Bitcoin replaces blocks with credits, and confirms the same sweeps again.
    DeepReorganisation,
    FeeChange,
    /// The next signed sweep reaches no mempool, but a miner may include it later.
    WithheldSweep,
    /// The administrators vote for another operator set.
    Replacement,
    /// A user publishes a forced withdrawal on Bitcoin.
    Publication,
    /// The same, and the sequencer ignores it.
    Censorship,
    WrongClock,
    /// Receivers pin unconfirmed sweeps with large child transactions.
    Pinning,
    /// Bitcoin replaces blocks with credits, and confirms another version of their sweep, or none.
    OtherSweeps,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessFault {
    /// The program stays down for a while. The history file loses lines that were not synced.
    Crash,
    Restored,
    Wiped,
    /// The program starts with the first description, perhaps from the same backup as its disk.
    StaleDescription,
}

impl Fault {
    pub(super) fn all(version: Version) -> Vec<Self> {
        let mishaps = [
            ProcessFault::Crash,
            ProcessFault::Restored,
            ProcessFault::Wiped,
            ProcessFault::StaleDescription,
        ];
        let mishaps =
            mishaps.map(|it| [Self::Sequencer(it), Self::Follower(it), Self::Operator(it)]);
        let others = [
            Self::LostOptions,
            Self::LostKey,
            Self::WrongHeight,
            Self::RestoredAlone,
            Self::LeaderChange,
            Self::NewSequencerKey,
            Self::HostileSequencer,
            Self::Partition,
            Self::LateRequest,
            Self::BitcoindDown,
            Self::BitcoindStalled,
            Self::Reorganisation,
            Self::DeepReorganisation,
            Self::FeeChange,
            Self::WithheldSweep,
            Self::Replacement,
            Self::Publication,
            Self::Censorship,
        ];
        let mut all = [mishaps.as_flattened(), &others].concat();
        if version.rules().is_countersigned {
            all.retain(|it| *it != Self::WrongHeight);
            all.extend([Self::WrongClock, Self::Pinning, Self::OtherSweeps]);
        }
        all
    }
}

impl World {
    /// Ends the faults that are due, takes a backup now and then, and may inject one of `faults`.
    pub(super) fn step_faults(&mut self, faults: &[Fault]) {
        for at in 0..MACHINES {
            if self.machines[at].repair_at.is_some_and(|it| it <= self.now) {
                self.repair(at);
            }
            if self.rng.random_ratio(1, 12) {
                self.back_up(at);
            }
        }
        if self.rng.random_ratio(1, 10) {
            self.end_hostility();
        }
        // A rise of the fees matters most while a sweep waits.
        if faults.contains(&Fault::FeeChange)
            && self.bitcoin.lock().has_unconfirmed_sweep()
            && self.rng.random_ratio(1, 4)
        {
            self.inject(Fault::FeeChange);
        }
        let withheld = self.bitcoin.lock().withheld();
        if let Some(sweep) = withheld.choose(&mut self.rng).filter(|_| self.rng.random_ratio(1, 3))
        {
            self.event_log.add("work withheld sweeps mined", 1);
            self.event_log.note(format_args!("  a miner includes {}", sweep.id));
            self.bitcoin.lock().mine_only(vec![Arc::clone(sweep)]);
        }
        if let Some(fault) = faults.choose(&mut self.rng).filter(|_| self.rng.random_ratio(2, 5)) {
            self.inject(*fault);
        }
    }

    pub(super) fn back_up(&mut self, at: usize) {
        self.nodes[at].flush();
        self.nodes[at].backup = self.nodes[at].disk.clone();
        if let Some(signer) = self.signers.get_mut(at) {
            signer.flush();
            signer.backup = signer.folder.clone();
        }
    }

    /// Connects a machine again, and starts its programs with the right options.
    pub(super) fn repair(&mut self, at: usize) {
        self.event_log.note(format_args!("  machine {at} is repaired"));
        *self.nodes[at].bitcoind.link.lock() = Link::Up;
        let was = std::mem::take(&mut self.machines[at]);
        if was.has_wrong_options || was.is_alone || !self.nodes[at].is_running {
            self.restart(at);
        }
        let description = &self.options.description;
        if let Some(signer) = self.signers.get_mut(at)
            && signer.operator.as_ref().is_none_or(|it| it.bitcoin.description() != description)
        {
            signer.start(description);
        }
    }

    /// Starts the honest program again, on the disk from before the attacks.
    pub(super) fn end_hostility(&mut self) {
        self.censor = None;
        if self.hostile_heads.take().is_some() {
            self.event_log.note(format_args!("  the sequencer is honest again"));
            self.restart(self.sequencer);
        }
    }

    /// A block number that no branch has reached.
    fn future_block(&mut self) -> u64 {
        let highest = self.oracle.blocks.values().map(|it| it.number()).max().unwrap();
        let named = self.options.description.upgrade_block().unwrap_or(1);
        highest.max(named) + self.rng.random_range(1..=3)
    }

    /// Schedules the hard fork to the next version of the peg, as `warpline peg upgrade` does.
    pub(super) fn upgrade(&mut self) {
        let block = self.future_block();
        self.event_log.note(format_args!("  the upgrade is set for block {block}"));
        let description = self.options.description.clone();
        self.options.description = description.with_upgrade(block, self.genesis.hash).unwrap();
        if self.setup.has_sequencer_keys {
            self.options.add_sequencer_key(block);
        }
        self.restart_all();
    }

    /// Whether the fault would change anything now.
    fn is_possible(&self, fault: Fault) -> bool {
        let keys = self.options.keys.len();
        match fault {
            Fault::Sequencer(it) | Fault::Follower(it) | Fault::Operator(it) => {
                it != ProcessFault::StaleDescription
                    || self.options.description != self.first_options.description
            }
            Fault::WrongClock => self.machines.iter().all(|it| it.clock_skew_s == 0),
            Fault::LostKey => keys > 0,
            Fault::NewSequencerKey => (1..SEQUENCER_KEYS.len()).contains(&keys),
            Fault::HostileSequencer => self.hostile_heads.is_none(),
            Fault::Reorganisation => self.setup.confirmations > 1,
            Fault::WrongHeight => self.names_replaced_block(self.sequencer),
            _ => true,
        }
    }

    /// Whether the head of a node names a bitcoin block that the node does not find.
    pub(super) fn names_replaced_block(&self, at: usize) -> bool {
        let (node, up_to) = (&self.nodes[at], self.nodes[at].disk.head.credits().up_to);
        node.follower.as_ref().is_some_and(|it| it.history().height_of(up_to).is_none())
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        if !self.is_possible(fault) {
            return;
        }
        let follower = (self.sequencer + self.rng.random_range(1..MACHINES)) % MACHINES;
        let at = match fault {
            Fault::Follower(_) | Fault::LeaderChange => follower,
            Fault::Operator(_) | Fault::LateRequest => self.rng.random_range(0..SIGNERS),
            Fault::LostOptions
            | Fault::Partition
            | Fault::WrongClock
            | Fault::BitcoindDown
            | Fault::BitcoindStalled
                if self.rng.random() =>
            {
                follower
            }
            _ => self.sequencer,
        };
        let loses_disk = match fault {
            Fault::Sequencer(it) | Fault::Follower(it) | Fault::Operator(it) => {
                it != ProcessFault::Crash
            }
            _ => fault == Fault::RestoredAlone,
        };
        if self.setup.version.rules().is_countersigned && loses_disk && !self.tolerates_loss(at) {
            return;
        }
        self.event_log.count("fault", at, &fault);
        self.machines[at].repair_at.get_or_insert(self.now + self.rng.random_range(1..=6));
        self.apply_fault(fault, at);
    }

    fn apply_fault(&mut self, fault: Fault, at: usize) {
        match fault {
            Fault::Sequencer(process_fault) | Fault::Follower(process_fault) => {
                self.fail_node(at, process_fault)
            }
            Fault::Operator(process_fault) => self.fail_operator(at, process_fault),
            Fault::LostOptions => self.restart_with(at, None),
            Fault::LostKey => {
                let mut options = self.options.clone();
                options.keys.clear();
                self.restart_with(at, Some(&options));
            }
            Fault::WrongHeight => self.guess_height(at),
            Fault::RestoredAlone => {
                self.fail_node(at, ProcessFault::Restored);
                self.machines[at].is_alone = true;
            }
            Fault::LeaderChange => {
                (self.sequencer, self.hostile_heads, self.censor) = (at, None, None);
                self.restart(at);
            }
            Fault::NewSequencerKey => {
                let from = self.future_block();
                self.options.add_sequencer_key(from);
                self.restart_all();
            }
            Fault::HostileSequencer => {
                self.hostile_heads = Some(array::from_fn(|_| Arc::clone(&self.nodes[at].disk.head)))
            }
            Fault::Partition => self.machines[at].is_partitioned = true,
            Fault::LateRequest => self.replay_request(at),
            Fault::BitcoindDown => *self.nodes[at].bitcoind.link.lock() = Link::Down,
            Fault::BitcoindStalled => {
                let now = Box::new(self.bitcoin.lock().clone());
                *self.nodes[at].bitcoind.link.lock() = Link::Stalled(now);
            }
            Fault::Reorganisation => self.reorganise(),
            Fault::DeepReorganisation => self.reorganise_deeply(),
            Fault::FeeChange => {
                let high = FeeRate::from_sat_per_vb_u32(self.rng.random_range(3..30));
                let rate = &mut self.bitcoin.lock().fee_rate;
                *rate = if high > *rate { high } else { Bitcoin::LOW_FEE_RATE };
            }
            Fault::WithheldSweep => self.bitcoin.lock().withholds = true,
            Fault::Replacement => self.elect(),
            Fault::Publication => self.publish(),
            Fault::Censorship => self.censor(),
            Fault::WrongClock => {
                self.machines[at].clock_skew_s = if self.rng.random() { 22 } else { -1_000 }
            }
            Fault::Pinning => self.bitcoin.lock().pins = true,
            Fault::OtherSweeps => self.confirm_other_sweeps(),
        }
    }

    /// Maps a reorged bitcoin block to a random height in the description (`[[replaced]]`), for one
    /// node or for all programs.
    fn guess_height(&mut self, at: usize) {
        let mut options = self.options.clone();
        let block = BlockHash::from_byte_array(self.nodes[at].disk.head.credits().up_to.0);
        let height = self.rng.random_range(1..=self.bitcoin.lock().height());
        options.description =
            options.description.with_replaced(&[Replacement { block, height, credits: None }]);
        if self.rng.random() {
            self.restart_with(at, Some(&options));
        } else {
            self.options = options;
            self.restart_all();
        }
    }

    fn fail_node(&mut self, at: usize, process_fault: ProcessFault) {
        let node = &mut self.nodes[at];
        node.stop();
        match process_fault {
            ProcessFault::Crash => {
                let history = &mut node.disk.history;
                return history.truncate(history.len().saturating_sub(self.rng.random_range(0..4)));
            }
            ProcessFault::StaleDescription if self.rng.random() => {}
            ProcessFault::Restored | ProcessFault::StaleDescription => {
                node.disk = node.backup.clone()
            }
            ProcessFault::Wiped => node.disk = Disk::new(&self.genesis),
        }
        if process_fault == ProcessFault::StaleDescription {
            self.restart_with(at, Some(&self.first_options.clone()));
        } else {
            self.restart(at);
        }
    }

    fn fail_operator(&mut self, at: usize, process_fault: ProcessFault) {
        let signer = &mut self.signers[at];
        signer.stop();
        match process_fault {
            ProcessFault::Crash => {
                let history = &mut signer.folder.history;
                return history.truncate(history.len().saturating_sub(self.rng.random_range(0..4)));
            }
            ProcessFault::Restored => signer.folder = signer.backup.clone(),
            ProcessFault::Wiped => signer.folder = Folder::default(),
            ProcessFault::StaleDescription => return signer.start(&self.first_options.description),
        }
        signer.lost_deposits = signer.registered_deposits.len();
        signer.start(&self.options.description);
    }

    fn reorganise(&mut self) {
        let bitcoin = &mut *self.bitcoin.lock();
        let depth = self.rng.random_range(1..self.setup.confirmations);
        bitcoin.disconnect(depth);
        for _ in 0..=depth {
            if self.rng.random_ratio(1, 4) {
                bitcoin.mine();
            } else {
                let rival = bitcoin.withheld().choose(&mut self.rng).cloned();
                bitcoin.mine_only(rival.into_iter().collect());
            }
        }
    }

    fn confirm_other_sweeps(&mut self) {
        let bitcoin = &mut *self.bitcoin.lock();
        let depth =
            (self.setup.confirmations + self.rng.random_range(0..3)).min(bitcoin.height() - 1);
        let (sweeps, others): (Vec<_>, _) =
            bitcoin.disconnect(depth).concat().into_iter().partition(|it| it.is_sweep());
        bitcoin.mine_only(others);
        let rival = bitcoin.withheld().choose(&mut self.rng).cloned();
        bitcoin.mine_only(rival.into_iter().collect());
        (1..depth).for_each(|_| bitcoin.mine_only(Vec::new()));
        self.oracle.stale.extend(sweeps);
    }

    fn reorganise_deeply(&mut self) {
        let bitcoin = &mut *self.bitcoin.lock();
        let depth = self.setup.confirmations + self.rng.random_range(0..3);
        // The block of the first treasury stays.
        let mut blocks = bitcoin.disconnect(depth.min(bitcoin.height() - 1));
        blocks.insert(self.rng.random_range(0..=blocks.len()), Vec::new());
        blocks.into_iter().for_each(|payments| bitcoin.mine_only(payments));
    }
}
