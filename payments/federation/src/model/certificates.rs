//! A model of finality certificates under handovers, Bitcoin reorgs, restored backups, a key in two
//! processes, and a new sequencer.
//!
//! One step stands for a whole height of Tendermint: a quorum precommits a decision, and one member learns the certificate. The
//! others stay locked on it, unless they lose their disks. Each handover replaces the lowest key by the next one.

mod tests;

use stateright::{Model, Property};

use super::Checked;
use crate::certificate::Rank;

const ONE_BRANCH: &str = "final blocks share one branch";
const NO_SPLIT: &str = "all nodes can agree again";
/// Without this property, neither [`NO_SPLIT`] nor [`BY_BLOCK`] is checked.
const ONE_CHANGE: &str = "no epoch has two different changes";
const KEEPS_CHANGES: &str = "a node skips no change, and loses none";
const BY_BLOCK: &str = "the final block names the operators";

/// The most epochs, with the one after the last change.
const EPOCHS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Sequencer {
    Honest,
    /// It shows each operator either of two branches.
    Dishonest,
    /// The operators appoint another one at any moment, while one of them is away. The former one goes on.
    Replaced,
}

/// A planted fault. The first five replace [`Rank::supersedes`].
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// The order of release 0.2.0.
    OnlyHeight,
    HeightBeforeChange,
    /// A node keeps its change, even if the same one has a certificate at a greater height.
    KeepsFirstHeight,
    TakesOtherChange,
    SkipsEpochs,
    /// Each operator's view of Bitcoin decides when a handover is due, as in release 0.2.0.
    HandoverByBitcoin,
    NoLock,
    NoDescent,
    SmallQuorum,
    AnyKeyVotes,
}

#[derive(Clone, Copy, Debug)]
struct Peg {
    quorum: u32,
    /// The size of the validator set.
    count: usize,
    blocks: u8,
    /// The last blocks have one handover each.
    handovers: u8,
    /// Whether Bitcoin has a deep reorg. Each operator can see it at any moment.
    has_reorg: bool,
    /// The decisions that may name the last block again, because a later block is late.
    repetitions: u8,
    sequencer: Sequencer,
    restores: u8,
    /// This key runs in two processes.
    twin_key: Option<usize>,
    fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Block {
    number: u8,
    is_on_fork: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Change {
    handover: bool,
    reorg: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Decision {
    block: Block,
    change: Change,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Certificate {
    epoch: u8,
    height: u8,
    decision: Decision,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Process {
    /// Each certificate with a change, and the last one. The index is the epoch.
    certificates: [Option<Certificate>; EPOCHS],
    /// Its precommit at the next height.
    lock: Option<Decision>,
    finalized: Block,
    has_new_sequencer: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
struct State {
    processes: Vec<Process>,
    restores: u8,
    repetitions: u8,
    /// The first number at which the two branches differ.
    fork: Option<u8>,
    /// The highest decided number on each branch.
    decided: [u8; 2],
    /// The first change of each epoch.
    changes: [Option<Change>; EPOCHS],
    has_rival_changes: bool,
    has_lost_change: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    /// `voters` has a bit for each process.
    Decide {
        voters: u8,
        learner: usize,
        decision: Decision,
    },
    /// Most messages have only the certificates above the receiver's height.
    Gossip {
        from: usize,
        to: usize,
        sends_all: bool,
    },
    /// The process loses its disk. Followed by gossip, this models a restore from a backup of any
    /// age.
    Restore(usize),
    Appoint {
        offline: usize,
    },
}

impl Change {
    const fn exists(self) -> bool {
        self.handover || self.reorg
    }
}

impl Certificate {
    fn rank(self) -> Rank {
        let has_change = self.decision.change.exists();
        Rank { epoch: self.epoch.into(), has_change, height: self.height.into() }
    }
}

impl Process {
    fn all(&self) -> impl Iterator<Item = Certificate> {
        self.certificates.iter().flatten().copied()
    }

    fn last(&self) -> Certificate {
        self.all().last().unwrap_or_default()
    }

    /// The epoch and the height of its next vote.
    fn next(&self) -> (usize, u8) {
        let last = self.last();
        (last.rank().next_epoch(), last.height + 1)
    }

    fn handovers(&self) -> usize {
        self.all().filter(|it| it.decision.change.handover).count()
    }

    fn has_reorg(&self) -> bool {
        self.all().any(|it| it.decision.change.reorg)
    }

    /// Whether it has the change of each earlier epoch, and all changes that it had `before`.
    fn keeps_changes(&self, before: &Self) -> bool {
        let change = |it: &Self, epoch: usize| {
            it.certificates[epoch].map(|it| it.decision.change).filter(|it| it.exists())
        };
        (0..self.next().0).all(|epoch| change(self, epoch).is_some())
            && (0..before.next().0).all(|epoch| change(self, epoch) == change(before, epoch))
    }
}

impl Peg {
    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    const fn keys(&self) -> usize {
        self.count + self.handovers as usize
    }

    fn key(&self, process: usize) -> usize {
        self.twin_key.filter(|_| process == self.keys()).unwrap_or(process)
    }

    /// The number of handovers that the contract has after a block.
    fn generation(&self, block: Block) -> usize {
        (block.number + self.handovers).saturating_sub(self.blocks).into()
    }

    fn supersedes(&self, new: Certificate, last: Certificate) -> bool {
        let is_same = new.decision.change == last.decision.change;
        let (new, last) = (new.rank(), last.rank());
        let is_next = new.epoch == last.next_epoch();
        let by_height = |it: Rank| (it.epoch, it.height, it.has_change);
        match self.fault {
            Some(Fault::OnlyHeight) => new.height > last.height && is_next,
            Some(Fault::HeightBeforeChange) => {
                by_height(new) > by_height(last) && (is_next || new.epoch == last.epoch && is_same)
            }
            Some(Fault::KeepsFirstHeight) => new.supersedes(last, false),
            Some(Fault::TakesOtherChange) => new.supersedes(last, true),
            Some(Fault::SkipsEpochs) => {
                new.supersedes(last, is_same) || new.epoch > last.next_epoch()
            }
            _ => new.supersedes(last, is_same),
        }
    }

    /// Applies certificates, and returns whether the last one has changed.
    fn learn(&self, process: &mut Process, all: impl Iterator<Item = Certificate>) -> bool {
        let before = process.last();
        for new in all {
            if self.supersedes(new, process.last()) {
                process.certificates[new.epoch.into()..].fill(None);
                process.certificates[usize::from(new.epoch)] = Some(new);
                process.lock = None;
                process.finalized = process.finalized.max(new.decision.block);
            }
        }
        process.last() != before
    }

    fn approves(&self, state: &State, at: usize, decision: Decision) -> bool {
        let Decision { block, change } = decision;
        let (process, fork) = (&state.processes[at], state.fork.unwrap_or(u8::MAX));
        let (handovers, finalized) = (process.handovers(), process.finalized);
        let is_valid = match self.sequencer {
            _ if block.number < fork => !block.is_on_fork,
            Sequencer::Replaced => block.is_on_fork == process.has_new_sequencer,
            _ => true,
        };
        let descends = block.number >= finalized.number
            && (finalized.number < fork || finalized.is_on_fork == block.is_on_fork);
        let is_due = match self.has(Fault::HandoverByBitcoin) {
            true => !change.handover || handovers < self.handovers.into(),
            false => change.handover == (self.generation(block) > handovers),
        };
        let is_member = (handovers..handovers + self.count).contains(&self.key(at));
        is_valid
            && is_due
            && (is_member || self.has(Fault::AnyKeyVotes))
            && (descends || self.has(Fault::NoDescent))
            && (process.lock.is_none_or(|it| it == decision) || self.has(Fault::NoLock))
            && !(change.reorg && process.has_reorg())
            && (state.repetitions > 0 || !is_repetition(process, decision))
    }

    fn decisions(&self, state: &State, decision: Decision, actions: &mut Vec<Action>) {
        let all = 0..state.processes.len();
        let quorum = self.quorum - u32::from(self.has(Fault::SmallQuorum));
        let willing: u8 =
            all.clone().filter(|at| self.approves(state, *at, decision)).map(|at| 1 << at).sum();
        for voters in (1..=willing).filter(|it| it & !willing == 0 && it.count_ones() == quorum) {
            let members = all.clone().filter(|at| voters >> at & 1 == 1);
            let keys = members.clone().fold(0_u8, |keys, at| keys | 1 << self.key(at));
            let heights = members.clone().map(|at| state.processes[at].next());
            if keys.count_ones() == quorum && heights.clone().min() == heights.max() {
                actions.extend(members.map(|learner| Action::Decide { voters, learner, decision }));
            }
        }
    }

    fn decide(&self, state: &mut State, voters: u8, learner: usize, decision: Decision) {
        for (at, voter) in state.processes.iter_mut().enumerate() {
            voter.lock = if voters >> at & 1 == 1 { Some(decision) } else { voter.lock };
        }
        let process = &mut state.processes[learner];
        let (epoch, height) = process.next();
        state.repetitions -= u8::from(is_repetition(process, decision));
        let certificate = Certificate { epoch: epoch.try_into().unwrap(), height, decision };
        self.learn(process, [certificate].into_iter());
        let decided = &mut state.decided[usize::from(decision.block.is_on_fork)];
        *decided = decision.block.number.max(*decided);
        if decision.change.exists() {
            let first = *state.changes[epoch].get_or_insert(decision.change);
            state.has_rival_changes |= first != decision.change;
        }
    }

    /// Whether gossip alone brings all processes to the same next ballots.
    fn can_agree(&self, state: &State) -> bool {
        let next = |mut process: Process| {
            while state.processes.iter().any(|it| self.learn(&mut process, it.all())) {}
            process.next()
        };
        let first = next(state.processes[0]);
        state.has_rival_changes || state.processes[1..].iter().all(|it| next(*it) == first)
    }
}

fn is_repetition(process: &Process, decision: Decision) -> bool {
    !decision.change.exists() && decision.block.number <= process.last().decision.block.number
}

impl Checked for Peg {}

impl Model for Peg {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let processes =
            vec![Process::default(); self.keys() + usize::from(self.twin_key.is_some())];
        let fork = (self.sequencer == Sequencer::Dishonest).then_some(1);
        let Self { restores, repetitions, .. } = *self;
        vec![State { processes, restores, repetitions, fork, ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let either =
            |is_possible: bool| [false, true].into_iter().take(1 + usize::from(is_possible));
        // After rival changes, the two sides can have different validators, and the model only gossips.
        for number in (1..=self.blocks).filter(|_| !state.has_rival_changes) {
            for block in either(state.fork.is_some()).map(|is_on_fork| Block { number, is_on_fork })
            {
                for handover in either(self.handovers > 0) {
                    for change in either(self.has_reorg).map(|reorg| Change { handover, reorg }) {
                        self.decisions(state, Decision { block, change }, actions);
                    }
                }
            }
        }
        for (to, process) in state.processes.iter().enumerate() {
            for (from, other) in state.processes.iter().enumerate() {
                if self.supersedes(other.last(), process.last()) || other.last().epoch > 0 {
                    let omits_some = other.all().any(|it| it.height <= process.last().height);
                    let gossip = |is_short: bool| Action::Gossip { from, to, sends_all: !is_short };
                    actions.extend(either(omits_some).map(gossip));
                }
            }
            actions.extend((state.restores > 0).then_some(Action::Restore(to)));
            actions.extend(
                (self.sequencer == Sequencer::Replaced && state.fork.is_none())
                    .then_some(Action::Appoint { offline: to }),
            );
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state;
        match action {
            Action::Decide { voters, learner, decision } => {
                state = before.clone();
                self.decide(&mut state, voters, learner, decision);
            }
            Action::Gossip { from, to, sends_all } => {
                let mut process = before.processes[to];
                let after = if sends_all { 0 } else { process.last().height };
                let sent = before.processes[from].all().skip_while(|it| it.height <= after);
                self.learn(&mut process, sent).then_some(())?;
                state = before.clone();
                state.has_lost_change |= !process.keeps_changes(&before.processes[to]);
                state.processes[to] = process;
            }
            Action::Restore(at) => {
                state = State { restores: before.restores - 1, ..before.clone() };
                state.processes[at] = Process::default();
            }
            // The new sequencer forks after the highest block of the online operators. A key's
            // second process is not reconfigured, because the operators do not know of it.
            Action::Appoint { offline } => {
                state = before.clone();
                for at in (0..self.keys()).filter(|at| *at != offline) {
                    let process = &mut state.processes[at];
                    let highest = process.lock.map_or(process.finalized, |it| it.block);
                    state.fork = state.fork.max(Some(highest.number + 1));
                    process.has_new_sequencer = true;
                }
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(ONE_BRANCH, |peg, state| {
                let has_fork = state.decided[1] > 0 || peg.sequencer == Sequencer::Replaced;
                !has_fork || state.fork.is_none_or(|fork| state.decided[0] < fork)
            }),
            Property::always(NO_SPLIT, Self::can_agree),
            Property::<Self>::always(ONE_CHANGE, |_, state| !state.has_rival_changes),
            Property::<Self>::always(KEEPS_CHANGES, |_, state| !state.has_lost_change),
            Property::<Self>::always(BY_BLOCK, |peg, state| {
                state.has_rival_changes
                    || state.processes.iter().all(|process| {
                        let Decision { block, change } = process.last().decision;
                        let earlier = process.handovers() - usize::from(change.handover);
                        change.handover == (peg.generation(block) > earlier)
                    })
            }),
            Property::<Self>::sometimes("all changes end", |peg, state| {
                let all = (peg.handovers.into(), peg.has_reorg);
                state.processes.iter().all(|it| (it.handovers(), it.has_reorg()) == all)
            }),
        ]
    }
}
