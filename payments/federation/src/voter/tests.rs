//! Voters on a network that loses, repeats and reorders messages. A seed decides everything.
//!
//! A Byzantine voter runs as two voters with one key, which different peers hear (Bano et al., "Twins", 2021).

mod handovers;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use warpline_peg::{Anchor, Group, Version};

use super::*;
use crate::{
    Description, PegConfig,
    certificate::Validators,
    description::tests::{config, key, keys},
};

/// Proposes its own branch, and approves that one or all.
struct Node {
    branch: u8,
    approves_all: bool,
}

fn decision(branch: u8) -> Decision {
    Decision { finalized: Anchor { block: 1, hash: [branch; 32] }, validators: None, reorg: None }
}

impl DecisionSource for Node {
    fn proposal(&self) -> Option<Decision> {
        Some(decision(self.branch))
    }

    fn approves(&self, it: &Decision) -> bool {
        self.approves_all || *it == decision(self.branch)
    }
}

fn group(threshold: usize, count: u8) -> Certificates {
    let operators = Group::new(threshold, keys(&Vec::from_iter(1..=count))).unwrap();
    Certificates::new(&Description::new(PegConfig { operators, ..config() }, Version::V2))
}

/// Returns whether two decisions of one height differ. Afterwards, a bare quorum must go on deciding.
fn forks(seed: u64, (threshold, count, byzantine): (u8, u8, u8)) -> bool {
    let (rng, first) = (&mut StdRng::seed_from_u64(seed), group(threshold.into(), count));
    let mut voters: Vec<_> = (1..=count)
        .chain(count - byzantine + 1..=count)
        .map(|it| Voter::new(key(it), first.clone()))
        .collect();
    let (mut decided, mut now, mut sent) = (BTreeMap::new(), Duration::ZERO, Vec::new());
    let mut partition = vec![false; voters.len()];
    for _ in 0..100 * voters.len() {
        if rng.random_ratio(1, 60) {
            partition.fill_with(|| rng.random());
        }
        now += Duration::from_millis(rng.random_range(0..300));
        let [at, from] = [(); 2].map(|()| rng.random_range(0..voters.len()));
        sent.push(voters[from].gossip());
        let voter = &mut voters[at];
        match rng.random_range(0..40) {
            0 => {
                let disk = mem::replace(voter, Voter::new(voter.key, first.clone())).gossip();
                voter.receive(&disk, now).unwrap();
            }
            1 => voter.receive(&sent[rng.random_range(0..sent.len())], now).unwrap(),
            _ if partition[at] == partition[from] => {
                voter.receive(&sent[sent.len() - 1], now).unwrap()
            }
            _ => {}
        }
        let received = voter.gossip().certificates;
        voter.step(&Node { branch: rng.random(), approves_all: rng.random() }, now);
        assert!(voter.ballots.signed.len() < 15 * usize::from(count), "seed {seed}");
        for it in received.iter().chain(voter.certificates.after(0)) {
            if *decided.entry(it.height).or_insert(it.decision.id()) != it.decision.id() {
                return true;
            }
        }
    }
    let goal = decided.len() as u64 + 2;
    let has_decided = (0..500).any(|_| {
        now += Duration::from_millis(500);
        exchange(&mut voters[..threshold.into()], |_| 0, now);
        voters[0].certificates.height() >= goal
    });
    assert!(has_decided, "seed {seed}, {threshold} of {count}");
    false
}

fn exchange(voters: &mut [Voter], branch: fn(u8) -> u8, now: Duration) {
    let all: Vec<_> = voters.iter().map(Voter::gossip).collect();
    for (at, voter) in (0..).zip(voters) {
        all.iter().for_each(|it| voter.receive(it, now).unwrap());
        voter.step(&Node { branch: branch(at), approves_all: false }, now);
    }
}

#[test]
fn no_height_has_two_decisions_within_the_tolerance() {
    let seeds = std::env::var("WARPLINE_VOTER_SEEDS").map_or(10, |it| it.parse().unwrap());
    for setup in [(2, 3, 0), (3, 4, 1), (3, 5, 0), (5, 7, 2)] {
        (0..seeds).for_each(|seed| assert!(!forks(seed, setup), "seed {seed}, {setup:?}"));
    }
}

#[test]
fn one_liar_is_too_many_for_two_of_three() {
    assert!((0..50).any(|seed| forks(seed, (2, 3, 1))));
}

fn three_voters() -> [Voter; 3] {
    [1, 2, 3].map(|it| Voter::new(key(it), group(2, 3)))
}

#[test]
fn a_long_split_keeps_few_ballots_and_ends_with_its_cause() {
    let mut voters = three_voters();
    (0..1_000).for_each(|at| exchange(&mut voters, |at| at, Duration::from_secs(2 * at)));
    assert!(
        voters[0].consensus.as_ref().unwrap().round() > 50 && voters[0].ballots.signed.len() < 22
    );
    assert_eq!(voters[0].certificates.height(), 0);
    (1_000..1_030).for_each(|at| exchange(&mut voters, |at| at / 2, Duration::from_secs(2 * at)));
    assert!(voters.iter().all(|it| it.certificates.finalized() == Some(decision(0).finalized)));
}

#[test]
fn the_members_show_a_double_vote_and_a_silent_key() {
    let mut voters = [1, 1, 2].map(|it| Voter::new(key(it), group(2, 3)));
    (0..40).for_each(|at| exchange(&mut voters, |at| at, Duration::from_secs(at)));
    let members = voters[2].members();
    let of = |byte| {
        members
            .iter()
            .find(|it| it.key == keys(&[byte])[0])
            .map(|it| (it.double_votes, it.is_silent))
    };
    assert_eq!([1, 2, 3].map(of), [(1, false), (0, false), (0, true)].map(Some));
}

#[test]
fn an_empty_disk_gets_its_lock_back_from_the_peers() {
    let mut voters = [1, 2, 3, 4].map(|it| Voter::new(key(it), group(3, 4)));
    (0..2).for_each(|_| exchange(&mut voters, |_| 7, Duration::ZERO));
    let [first, others @ ..] = &mut voters;
    others.iter().for_each(|it| first.receive(&it.gossip(), Duration::ZERO).unwrap());
    first.step(&Node { branch: 7, approves_all: false }, Duration::ZERO);
    others[2].receive(&first.gossip(), Duration::ZERO).unwrap();

    let mut restored = Voter::new(key(1), group(3, 4));
    for other in others {
        restored.receive(&other.gossip(), Duration::ZERO).unwrap();
        restored.step(&Node { branch: 8, approves_all: true }, Duration::ZERO);
    }
    assert!(!restored.is_unsaved);
    assert_eq!(restored.ballots.lock_of(restored.own), Some((0, decision(7).id())));
    assert_eq!(restored.consensus.unwrap().valid_round(), Some(0));
}

#[test]
fn a_certificate_needs_a_quorum_of_its_height_and_all_earlier_changes() {
    let certify = |earlier: &Certificates, decision: Decision, signers: &[u8]| {
        let ballot = |signer| Ballot {
            round: 0,
            step: Step::Precommit,
            value: Some(decision.id()),
            polka: None,
            signer,
        };
        let sign = |(byte, signer): (&u8, _)| (signer, earlier.sign(&ballot(signer), &key(*byte)));
        let signatures = signers.iter().zip(keys(signers)).map(sign).collect();
        [Certificate { height: earlier.height() + 1, round: 0, decision, signatures }]
    };
    // A threshold of one still needs a majority.
    let mut known = group(1, 3);
    let mut changed = certify(&known, decision(1), &[1, 2]);
    changed[0].decision.finalized.block = 2;
    for wrong in [
        certify(&known, decision(1), &[1]),
        certify(&known, decision(1), &[1, 4]),
        certify(&group(2, 3), decision(1), &[1, 2]),
        changed,
    ] {
        assert_eq!(known.add(&wrong), Err(Uncertified(1)));
    }
    let validators =
        Some(Validators { handovers: 1, operators: Group::new(2, keys(&[2, 3, 4])).unwrap() });
    known.add(&certify(&known, Decision { validators, ..decision(1) }, &[1, 2])).unwrap();
    assert_eq!(known.add(&certify(&known, decision(2), &[1, 2])), Err(Uncertified(2)));
    (2..5).for_each(|it| known.add(&certify(&known, decision(it), &[2, 3])).unwrap());
    assert_eq!(group(1, 3).add(known.after(1)), Err(Uncertified(4)));
    assert_eq!((group(1, 3).add(known.after(0)), known.after(0).len()), (Ok(()), 2));
}
