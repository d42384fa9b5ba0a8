//! Two changes of the validator set, while one key runs in two processes and is restored from old
//! backups.

use super::*;

/// A key of all three groups.
const FAULTY: u8 = 3;

#[derive(Clone, Copy)]
struct Chain {
    threshold: u8,
    count: u8,
    /// The blocks that name the next groups.
    handovers: [u64; 2],
    /// The first block at which the sequencer equivocates.
    fork: u64,
}

struct Follower {
    chain: Chain,
    head: u64,
    branch: u8,
    finalized: u64,
    handovers: u8,
}

impl Follower {
    fn of(voter: &Voter, chain: Chain, head: u64, branch: u8) -> Self {
        let finalized = voter.certificates.finalized();
        Self {
            chain,
            head,
            branch: finalized.filter(|it| it.block >= chain.fork).map_or(branch, |it| it.hash[0]),
            finalized: finalized.map_or(0, |it| it.block),
            handovers: voter.certificates.validators().handovers.try_into().unwrap(),
        }
    }

    fn decision(&self, block: u64) -> Option<Decision> {
        let (Chain { threshold, count, handovers, fork }, next) = (self.chain, self.handovers + 1);
        let validators =
            handovers.get(usize::from(self.handovers)).filter(|it| block >= **it).map(|_| {
                let members = keys(&Vec::from_iter(next + 1..=next + count));
                Validators {
                    handovers: next.into(),
                    operators: Group::new(threshold.into(), members).unwrap(),
                }
            });
        let finalized = Anchor { block, hash: [if block < fork { 0 } else { self.branch }; 32] };
        (self.finalized < block && block <= self.head).then_some(Decision {
            finalized,
            validators,
            reorg: None,
        })
    }
}

impl DecisionSource for Follower {
    fn proposal(&self) -> Option<Decision> {
        self.decision(self.head)
    }

    fn approves(&self, it: &Decision) -> bool {
        self.decision(it.finalized.block).as_ref() == Some(it)
    }
}

/// Returns whether a height has had a decision with a handover and one without.
fn run(seed: u64, (threshold, count): (u8, u8), sequencer_lies: bool) -> bool {
    let (rng, first) = (&mut StdRng::seed_from_u64(seed), group(threshold.into(), count));
    let fork = if sequencer_lies { rng.random_range(1..8) } else { u64::MAX };
    let chain = Chain {
        threshold,
        count,
        handovers: [rng.random_range(2..4), rng.random_range(4..9)],
        fork,
    };
    let mut voters = Vec::from_iter(
        (1..=count + 2).chain([FAULTY]).map(|it| Voter::new(key(it), first.clone())),
    );
    let (mut partition, mut heads) = (vec![false; voters.len()], vec![1; voters.len()]);
    let (mut now, mut backups, mut decided) = (Duration::ZERO, Vec::new(), BTreeMap::new());
    for _ in 0..30 * voters.len() {
        if rng.random_ratio(1, 40) {
            partition.fill_with(|| rng.random());
        }
        now += Duration::from_millis(rng.random_range(0..400));
        let at = rng.random_range(0..voters.len());
        heads[at] += u64::from(rng.random_ratio(1, 3));
        if voters[at].key == key(FAULTY) {
            backups.push(voters[at].gossip());
            if rng.random_ratio(1, 12) {
                voters[at] = Voter::new(key(FAULTY), first.clone());
                voters[at].receive(&backups[rng.random_range(0..backups.len())], now).unwrap();
            }
        }
        let mut record_decisions = |voter: &Voter| {
            decided.extend(
                voter
                    .certificates
                    .after(0)
                    .iter()
                    .map(|it| ((it.height, it.decision.id()), it.clone())),
            )
        };
        for from in
            (0..voters.len()).filter(|it| partition[*it] == partition[at] && rng.random_ratio(3, 4))
        {
            let gossip = voters[from].gossip();
            assert_eq!(voters[at].receive(&gossip, now), Ok(()), "seed {seed}");
            record_decisions(&voters[at]);
        }
        let node = Follower::of(&voters[at], chain, heads[at], partition[at].into());
        voters[at].step(&node, now);
        record_decisions(&voters[at]);
    }
    // The second process of the key stops, and the network heals.
    let twin = voters.pop().unwrap().gossip();
    voters[0].receive(&twin, now).unwrap();
    let has_agreed = (100..600).any(|head| {
        now += Duration::from_millis(500);
        for at in 0..voters.len() {
            for gossip in Vec::from_iter(voters.iter().map(Voter::gossip)) {
                assert_eq!(voters[at].receive(&gossip, now), Ok(()), "seed {seed}");
            }
            let node = Follower::of(&voters[at], chain, head, 0);
            voters[at].step(&node, now);
        }
        voters
            .iter()
            .map(|it| &it.certificates)
            .all(|it| it.rank().epoch == 2 && it.finalized().unwrap().block >= 100)
    });
    assert!(has_agreed, "seed {seed}: {threshold} of {count} stay split");
    let last = voters.iter().filter_map(|it| it.certificates.finalized());
    let forked = Vec::from_iter(
        decided.values().map(|it| it.decision.finalized).chain(last).filter(|it| it.block >= fork),
    );
    assert!(
        forked.iter().all(|it| it.hash == forked[0].hash),
        "seed {seed}: a final block is lost"
    );
    decided
        .values()
        .zip(decided.values().skip(1))
        .any(|(a, b)| a.height == b.height && a.decision.validators != b.decision.validators)
}

#[test]
fn handovers_with_a_faulty_key_lose_no_final_block_and_end_in_agreement() {
    let seeds = std::env::var("WARPLINE_VOTER_SEEDS").map_or(10, |it| it.parse().unwrap());
    assert_eq!((0..seeds).find(|seed| run(*seed, (3, 4), true)), None);
}

#[test]
fn two_of_three_heal_a_split_if_the_sequencer_is_honest() {
    let seeds = std::env::var("WARPLINE_VOTER_SEEDS").map_or(150, |it| it.parse().unwrap());
    let splits = (0..seeds).filter(|seed| run(*seed, (2, 3), false)).count();
    println!("{splits} of {seeds} seeds had a split");
    assert!(splits > 0);
}
