//! The instances of the model that the checker visits, and the planted faults.

use super::*;

/// `WARPLINE_MODEL_BLOCKS` adds blocks to the instances that have fewer.
fn blocks(usual: u8) -> u8 {
    std::env::var("WARPLINE_MODEL_BLOCKS").map_or(usual, |it| usual.max(it.parse().unwrap()))
}

fn peg(quorum: u32, count: usize, sequencer: Sequencer) -> Peg {
    Peg {
        quorum,
        count,
        blocks: blocks(3),
        handovers: 1,
        has_reorg: false,
        repetitions: 0,
        sequencer,
        restores: 0,
        twin_key: None,
        fault: None,
    }
}

/// Three variants: one restored disk, a duplicated key that the handover removes, and one that it
/// keeps.
fn with_one_mistake(peg: Peg) -> [Peg; 3] {
    [Peg { restores: 1, ..peg }, Peg { twin_key: Some(0), ..peg }, Peg { twin_key: Some(1), ..peg }]
}

fn restored() -> Peg {
    Peg { restores: 1, ..peg(2, 3, Sequencer::Honest) }
}

fn both_changes() -> Peg {
    Peg { has_reorg: true, blocks: blocks(2), ..restored() }
}

#[test]
fn no_restore_or_doubled_key_splits_the_chain_of_an_honest_sequencer() {
    for peg in with_one_mistake(peg(2, 3, Sequencer::Honest)) {
        assert_eq!(peg.violations(), [""; 0]);
    }
}

#[test]
fn several_mistakes_handovers_and_repetitions_split_no_honest_chain() {
    let short = Peg { blocks: blocks(2), ..restored() };
    for peg in [
        Peg { restores: 2, twin_key: Some(1), ..short },
        Peg { handovers: 2, ..short },
        Peg { repetitions: 1, ..short },
    ] {
        assert_eq!(peg.violations(), [""; 0]);
    }
}

#[test]
fn only_a_mistake_beyond_the_tolerance_gives_an_epoch_two_changes() {
    assert_eq!(both_changes().violations(), [ONE_CHANGE]);
    assert_eq!(Peg { restores: 0, blocks: blocks(3), ..both_changes() }.violations(), [""; 0]);
    assert_eq!(
        Peg { quorum: 3, count: 4, blocks: blocks(1), ..both_changes() }.violations(),
        [""; 0]
    );
}

#[test]
fn three_of_four_tolerate_one_mistake_beside_a_dishonest_sequencer() {
    for peg in with_one_mistake(peg(3, 4, Sequencer::Dishonest)) {
        assert_eq!(peg.violations(), [""; 0]);
    }
}

#[test]
fn three_of_four_tolerate_one_mistake_while_they_replace_the_sequencer() {
    for peg in with_one_mistake(Peg { blocks: blocks(2), ..peg(3, 4, Sequencer::Replaced) }) {
        assert_eq!(peg.violations(), [""; 0]);
    }
}

#[test]
fn a_bare_majority_tolerates_no_mistake_beside_the_sequencer() {
    for sequencer in [Sequencer::Dishonest, Sequencer::Replaced] {
        assert_eq!(peg(2, 3, sequencer).violations(), [""; 0]);
        for peg in with_one_mistake(Peg { blocks: 1, ..peg(2, 3, sequencer) }) {
            assert_eq!(peg.violations(), [ONE_BRANCH]);
        }
    }
}

/// The tests above check each of these instances without the fault. So they fail if the product has it.
#[test]
fn the_checker_finds_each_planted_fault() {
    let dishonest = peg(2, 3, Sequencer::Dishonest);
    for (fault, peg, property) in [
        (Fault::OnlyHeight, restored(), NO_SPLIT),
        (Fault::HeightBeforeChange, restored(), NO_SPLIT),
        (Fault::KeepsFirstHeight, restored(), NO_SPLIT),
        (Fault::TakesOtherChange, both_changes(), KEEPS_CHANGES),
        (Fault::SkipsEpochs, both_changes(), KEEPS_CHANGES),
        (Fault::HandoverByBitcoin, restored(), BY_BLOCK),
        (Fault::NoLock, dishonest, ONE_BRANCH),
        (Fault::NoDescent, dishonest, ONE_BRANCH),
        (Fault::SmallQuorum, dishonest, ONE_BRANCH),
        (Fault::AnyKeyVotes, dishonest, ONE_BRANCH),
    ] {
        assert!(Peg { fault: Some(fault), ..peg }.violates(property), "{fault:?}");
    }
}
