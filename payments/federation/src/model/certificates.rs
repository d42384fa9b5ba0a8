//! A model of finality certificates under validator changes (*handovers*), restored backups, a key
//! in two processes, and a new sequencer.
//!
//! One step stands for a whole height of Tendermint: a quorum precommits a decision, and one member learns the certificate. The
//! others stay locked on it, unless they lose their disks. Each handover replaces the lowest key by the next one.
//!
//! A decision *has a change* if it applies a handover, and the *epoch* counts earlier changes. A
//! `Rank` orders certificates by epoch, change and height.

use stateright::{Model, Property};

use super::violations;
use crate::certificate::Rank;

const ONE_BRANCH: &str = "final blocks share one branch";
const NO_SPLIT: &str = "all nodes can agree again";
const BY_BLOCK: &str = "the final block names the operators";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Sequencer {
    Honest,
    /// It shows each operator either of two branches.
    Dishonest,
    /// The operators appoint another one at any moment, while one of them is away. The former one goes on.
    Replaced,
}

#[derive(Clone, Copy, Debug)]
struct Peg {
    quorum: u32,
    /// The size of the validator set.
    count: usize,
    blocks: u8,
    /// The last blocks have one handover each.
    handovers: u8,
    sequencer: Sequencer,
    restores: u8,
    /// This key runs in two processes.
    twin_key: Option<usize>,
    /// Whether to model release 0.2.0, which orders certificates only by height.
    has_old_rules: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Block {
    number: u8,
    is_on_fork: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Hash)]
struct Process {
    /// Each certificate with a change, and the last one.
    certificates: Vec<(Rank, Block)>,
    /// Its precommit at the next height: a block, and whether it has a change.
    lock: Option<(Block, bool)>,
    finalized: Block,
    has_new_sequencer: bool,
}

#[derive(Clone, Debug, PartialEq, Hash)]
struct State {
    processes: Vec<Process>,
    restores: u8,
    /// The first number at which the two branches differ.
    fork: Option<u8>,
    /// The highest decided number on each branch.
    decided: [u8; 2],
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    /// `voters` has a bit for each process.
    Decide {
        voters: u8,
        learner: usize,
        block: Block,
        has_change: bool,
    },
    Gossip {
        from: usize,
        to: usize,
    },
    /// The process loses its disk. Followed by gossip, this models a restore from a backup of any
    /// age.
    Restore(usize),
    Appoint {
        offline: usize,
    },
}

impl Process {
    fn last(&self) -> (Rank, Block) {
        self.certificates.last().copied().unwrap_or_default()
    }

    /// The epoch and the height of its next vote.
    fn next(&self) -> (usize, u64) {
        (self.last().0.next_epoch(), self.last().0.height + 1)
    }

    /// Applies certificates, and returns whether the last one has changed.
    fn learn(&mut self, certificates: &[(Rank, Block)], has_old_rules: bool) -> bool {
        let before = self.last();
        for &(rank, block) in certificates {
            let last = self.last().0;
            let is_later = match has_old_rules {
                true => rank.height > last.height && rank.epoch == last.next_epoch(),
                false => rank.supersedes(last, rank.has_change == last.has_change),
            };
            if is_later {
                self.certificates.truncate(rank.epoch);
                self.certificates.push((rank, block));
                (self.lock, self.finalized) = (None, self.finalized.max(block));
            }
        }
        self.last() != before
    }
}

impl Peg {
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

    fn approves(&self, state: &State, at: usize, block: Block, has_change: bool) -> bool {
        let (process, fork) = (&state.processes[at], state.fork.unwrap_or(u8::MAX));
        let (epoch, finalized) = (process.next().0, process.finalized);
        let is_valid = match self.sequencer {
            _ if block.number < fork => !block.is_on_fork,
            Sequencer::Replaced => block.is_on_fork == process.has_new_sequencer,
            _ => true,
        };
        let descends = block.number >= finalized.number
            && (finalized.number < fork || finalized.is_on_fork == block.is_on_fork);
        // In release 0.2.0, each operator's view of Bitcoin decides when a handover is due.
        let is_due = match self.has_old_rules {
            true => !has_change || epoch < self.handovers.into(),
            false => has_change == (self.generation(block) > epoch),
        };
        (epoch..epoch + self.count).contains(&self.key(at))
            && is_valid
            && descends
            && is_due
            && (has_change || block.number > process.last().1.number)
            && process.lock.is_none_or(|it| it == (block, has_change))
    }

    fn decisions(&self, state: &State, block: Block, has_change: bool, actions: &mut Vec<Action>) {
        let all = 0..state.processes.len();
        let willing: u8 = all
            .clone()
            .filter(|at| self.approves(state, *at, block, has_change))
            .map(|at| 1 << at)
            .sum();
        for voters in
            (1..=willing).filter(|it| it & !willing == 0 && it.count_ones() == self.quorum)
        {
            let members = all.clone().filter(|at| voters >> at & 1 == 1);
            let keys = members.clone().fold(0_u8, |keys, at| keys | 1 << self.key(at));
            let heights = members.clone().map(|at| state.processes[at].next());
            if keys.count_ones() == self.quorum && heights.clone().min() == heights.max() {
                actions.extend(members.map(|learner| Action::Decide {
                    voters,
                    learner,
                    block,
                    has_change,
                }));
            }
        }
    }

    /// Whether gossip alone brings all processes to the same next ballots.
    fn can_agree(&self, state: &State) -> bool {
        let mut all = state.processes.clone();
        for process in &mut all {
            while state
                .processes
                .iter()
                .any(|it| process.learn(&it.certificates, self.has_old_rules))
            {}
        }
        all.iter().all(|it| it.next() == all[0].next())
    }
}

impl Model for Peg {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let processes =
            vec![Process::default(); self.keys() + usize::from(self.twin_key.is_some())];
        let fork = (self.sequencer == Sequencer::Dishonest).then_some(1);
        vec![State { processes, restores: self.restores, fork, decided: [0; 2] }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for number in 1..=self.blocks {
            for (is_on_fork, has_change) in
                [(false, false), (false, true), (true, false), (true, true)]
            {
                self.decisions(state, Block { number, is_on_fork }, has_change, actions);
            }
        }
        for (to, process) in state.processes.iter().enumerate() {
            let others =
                state.processes.iter().enumerate().filter(|(_, it)| it.last() != process.last());
            actions.extend(others.map(|(from, _)| Action::Gossip { from, to }));
            actions.extend((state.restores > 0).then_some(Action::Restore(to)));
            actions.extend(
                (self.sequencer == Sequencer::Replaced && state.fork.is_none())
                    .then_some(Action::Appoint { offline: to }),
            );
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = before.clone();
        match action {
            Action::Decide { voters, learner, block, has_change } => {
                for (_, voter) in
                    state.processes.iter_mut().enumerate().filter(|(at, _)| voters >> at & 1 == 1)
                {
                    voter.lock = Some((block, has_change));
                }
                let (epoch, height) = state.processes[learner].next();
                state.processes[learner]
                    .learn(&[(Rank { epoch, has_change, height }, block)], self.has_old_rules);
                let decided = &mut state.decided[usize::from(block.is_on_fork)];
                *decided = block.number.max(*decided);
            }
            Action::Gossip { from, to } => state.processes[to]
                .learn(&before.processes[from].certificates, self.has_old_rules)
                .then_some(())?,
            Action::Restore(at) => {
                (state.processes[at], state.restores) = (Process::default(), state.restores - 1)
            }
            // The new sequencer forks after the highest block of the online operators. A key's
            // second process is not reconfigured, because the operators do not know of it.
            Action::Appoint { offline } => {
                for (_, process) in state
                    .processes
                    .iter_mut()
                    .enumerate()
                    .take(self.keys())
                    .filter(|(at, _)| *at != offline)
                {
                    let highest = process.lock.map_or(process.finalized, |(block, _)| block);
                    (state.fork, process.has_new_sequencer) =
                        (state.fork.max(Some(highest.number + 1)), true);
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
            Property::<Self>::always(BY_BLOCK, |peg, state| {
                state
                    .processes
                    .iter()
                    .map(Process::last)
                    .all(|(rank, block)| rank.has_change == (peg.generation(block) > rank.epoch))
            }),
            Property::<Self>::sometimes("all handovers end", |peg, state| {
                state.processes.iter().all(|it| it.next().0 == usize::from(peg.handovers))
            }),
        ]
    }
}

/// `WARPLINE_MODEL_BLOCKS` chooses a larger instance.
fn peg(quorum: u32, count: usize, sequencer: Sequencer) -> Peg {
    let blocks = std::env::var("WARPLINE_MODEL_BLOCKS").map_or(2, |it| it.parse().unwrap());
    Peg {
        quorum,
        count,
        blocks,
        handovers: 1,
        sequencer,
        restores: 0,
        twin_key: None,
        has_old_rules: false,
    }
}

/// Three variants: one restored disk, a duplicated key that the handover removes, and one that it
/// keeps.
fn with_one_fault(peg: Peg) -> [Peg; 3] {
    [Peg { restores: 1, ..peg }, Peg { twin_key: Some(0), ..peg }, Peg { twin_key: Some(1), ..peg }]
}

#[test]
fn the_old_rules_split_a_handover_with_an_honest_sequencer() {
    for peg in
        with_one_fault(Peg { has_old_rules: true, blocks: 1, ..peg(2, 3, Sequencer::Honest) })
    {
        assert_eq!(violations(peg), [NO_SPLIT, BY_BLOCK]);
    }
}

#[test]
fn no_restore_or_doubled_key_splits_the_chain_of_an_honest_sequencer() {
    let honest = peg(2, 3, Sequencer::Honest);
    for peg in [
        Peg { restores: 2, twin_key: Some(1), ..honest },
        Peg { restores: 1, handovers: 2, ..honest },
    ] {
        assert_eq!(violations(peg), [""; 0]);
    }
}

#[test]
fn three_of_four_tolerate_one_fault_beside_the_sequencer() {
    for peg in [Sequencer::Dishonest, Sequencer::Replaced]
        .into_iter()
        .flat_map(|it| with_one_fault(peg(3, 4, it)))
    {
        assert_eq!(violations(peg), [""; 0]);
    }
}

#[test]
fn a_bare_majority_tolerates_no_fault_beside_the_sequencer() {
    for sequencer in [Sequencer::Dishonest, Sequencer::Replaced] {
        assert_eq!(violations(peg(2, 3, sequencer)), [""; 0]);
        for peg in with_one_fault(Peg { blocks: 1, ..peg(2, 3, sequencer) }) {
            assert_eq!(violations(peg), [ONE_BRANCH]);
        }
    }
}
