//! Simulates a peg under faults and attacks. A seed decides everything.
//!
//! The production code decides: operators, followers of Bitcoin, the node's guard and its catch-up, and the
//! contract's bytecode. Bitcoin, block storage, disks and connections are models. An [`oracle`] checks each
//! step. After the faults end, every deposit must be credited, and every coin withdrawn and paid once.
//!
//! One test runs versions 1 and 2 of a peg, and one version 3. `WARPLINE_PEG_SEEDS=0..10000` chooses the seeds. `WARPLINE_PEG_SEEDS=17` prints all events of one.
//!
//! The model has no Raft, no gas and no forged state. A new leader is a follower that restarts as the sequencer.
//!
//! The `work` counters show that a run has exercised a feature.

mod bitcoin_network;
mod censorship;
mod event_log;
mod faults;
mod finality;
mod hostile;
mod ledger;
mod node;
mod operators;
mod oracle;
mod recovery;
mod replacement;
mod signers;
mod stalls;
mod users;
mod world;

use std::{
    env,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bitcoin::{Amount, ScriptBuf, WPubkeyHash, hashes::Hash as _};
use rand::RngExt as _;
use warpline_peg::{PegOut, Sweep, Version};

use self::{
    bitcoin_network::Bitcoin,
    event_log::EventLog,
    faults::Fault,
    hostile::Attack,
    ledger::Status,
    node::Bug,
    oracle::{Violation, payouts},
    users::USERS,
    world::{MACHINES, World},
};

const SEEDS: &str = "WARPLINE_PEG_SEEDS";
const QUICK_SEEDS: Range<u64> = 0..100;
/// The steps in which the first deposits arrive.
const WARM_UP_STEPS: u32 = 5;
const FAULTY_STEPS: u32 = 30;

/// The events that the quick seeds must cover, besides all faults and attacks.
const EXPECTED: &[&str] = &[
    "contract refuses an acceptance",
    "node AwaitsPeers",
    "node CreditIndex",
    "node Credits Unknown",
    "node Credits Wrong",
    "node Description",
    "node Final",
    "node Ignores",
    "node LacksAnchor",
    "node NoKey",
    "node NoSource",
    "node OtherAnchor",
    "node ReadsBitcoin",
    "node Unsigned",
    "procedure AppointSequencer",
    "procedure ListReplacedBlocks",
    "seeds with named sequencers",
    "seeds with operators on the sequencer's node",
    "seeds without a procedure",
    "signer Description",
    "signer Ignored",
    "signer LeftFinalBlock",
    "signer LeftSignedBlock",
    "signer MissingAnchor",
    "signer Position",
    "signer Refusal Treasury",
    "signer Replaced",
    "signer Request",
    "signer Unsigned",
    "signer WrongCredits",
    "work cancellations",
    "work catch-ups",
    "work deposits",
    "work fee bumps",
    "work forced withdrawals",
    "work handovers",
    "work sweeps for former operators",
    "work transfers",
    "work upgrades",
    "work withdrawals",
    "work withheld sweeps mined",
];

fn run(world: &mut World) -> Result<(), Violation> {
    USERS[1..].iter().for_each(|user| world.deposit(*user));
    world.bitcoin.lock().mine();
    (0..WARM_UP_STEPS).try_for_each(|_| world.step())?;
    (0..MACHINES).for_each(|at| world.back_up(at));
    // Each run enables only a few kinds of faults, so that they interact more often (swarm
    // testing).
    let mut faults = Fault::all(world.setup.version);
    if world.setup.version.rules().is_countersigned
        && !world.options.description.rules().is_countersigned
    {
        world.options.description = world.options.description.clone().with_version_3().unwrap();
        world.event_log.add("work moves to version 3", 1);
        world.restart_all();
    }
    faults
        .retain(|it| world.rng.random_ratio(if *it == Fault::HostileSequencer { 2 } else { 1 }, 4));
    let upgrade_at = world.rng.random_range(0..FAULTY_STEPS);
    world.is_lossy = true;
    for step in 0..FAULTY_STEPS {
        if world.setup.starts_at_version_1 && step == upgrade_at {
            world.upgrade();
        }
        if faults.contains(&Fault::HostileSequencer) && world.rng.random_ratio(1, 10) {
            world.inject(Fault::HostileSequencer);
        }
        if faults.contains(&Fault::Replacement) && world.rng.random_ratio(1, 8) {
            world.inject(Fault::Replacement);
        }
        if !world.setup.version.rules().is_countersigned
            && world.names_replaced_block(world.sequencer)
            && world.rng.random_ratio(1, 3)
        {
            if world.rng.random() {
                world.inject(Fault::WrongHeight);
            } else {
                world.list_replaced_blocks();
            }
        }
        world.step_faults(&faults);
        world.run_user();
        world.run_handover_votes()?;
        world.replace_censor();
        world.run_hostile_sequencer()?;
        world.step()?;
    }
    world.recover()?;
    count_work(world);
    Ok(())
}

fn count_work(world: &mut World) {
    let (bitcoin, head) = (world.bitcoin.lock(), &world.nodes[world.sequencer].disk.head);
    let cancelled = head.state.requests.iter().filter(|it| it.status == Status::Cancelled);
    let needs_manual_repair = world.event_log.counts.keys().any(|it| it.starts_with("procedure"));
    let is_simple = |it: &str| it.ends_with("AppointSequencer") || it.ends_with("NewSequencer");
    let needs_more =
        world.event_log.counts.keys().any(|it| it.starts_with("procedure") && !is_simple(it));
    let certificates = world.nodes[world.sequencer]
        .follower
        .as_ref()
        .unwrap()
        .certificates
        .read()
        .after(0)
        .to_vec();
    let receipts = || world.oracle.blocks.values().flat_map(|it| &it.receipts);
    let reused = receipts()
        .filter(|it| it.accepted.iter().any(|request| !it.transaction.approves.contains(request)));
    let rejected =
        receipts().filter(|it| !it.transaction.approves.is_empty() && it.accepted.is_empty());
    for (name, count) in [
        ("contract takes a signature of another history, before the upgrade", reused.count()),
        ("contract refuses an acceptance", rejected.count()),
        ("work blocks", world.oracle.blocks.len()),
        ("work deposits", head.state.credits.len()),
        ("work withdrawals", payouts(&bitcoin.sweeps()).count()),
        ("work cancellations", cancelled.count()),
        ("work sweeps", bitcoin.sweeps().len()),
        ("work handovers", bitcoin.sweeps().iter().filter(|it| it.is_handover()).count()),
        (
            "work sweeps for former operators",
            bitcoin.sweeps().iter().filter(|it| it.has_several_groups()).count(),
        ),
        ("work forced withdrawals", head.state.nonces.values().sum::<u64>().try_into().unwrap()),
        ("work upgrades", head.branch().filter(|it| it.upgrades).count()),
        (
            "work sweeps that pass over a withdrawal",
            bitcoin.sweeps().iter().filter(|it| it.has_paid_bitmap()).count(),
        ),
        (
            "work certified reorganisations",
            certificates.iter().filter(|it| it.decision.reorg.is_some()).count(),
        ),
        (
            "work certified handovers",
            certificates.iter().filter(|it| it.decision.validators.is_some()).count(),
        ),
        ("seeds that need more than a restart or a new sequencer", needs_more.into()),
        ("seeds with named sequencers", world.setup.has_sequencer_keys.into()),
        ("seeds with operators on the sequencer's node", world.setup.trusts_sequencer.into()),
        ("seeds without a procedure", (!needs_manual_repair).into()),
    ] {
        world.event_log.add(name, count as u64);
    }
    world.event_log.add("work fee bumps", bitcoin.replacements);
}

/// Runs one seed. The verdict is `None` after a panic.
fn simulate(
    (version, seed): (Version, u64),
    bug: Option<Bug>,
    keeps_text: bool,
) -> (Option<Result<(), Violation>>, EventLog) {
    let event_log = EventLog { lines: keeps_text.then(Vec::new), ..EventLog::default() };
    let mut world = World::new(version, seed, bug, event_log);
    (catch_unwind(AssertUnwindSafe(|| run(&mut world))).ok(), world.event_log)
}

fn chosen_seeds(quick: Range<u64>) -> Range<u64> {
    let Ok(text) = env::var(SEEDS) else { return quick };
    let number = |it: &str| it.parse::<u64>().expect("a seed, or a range such as 0..10000");
    match text.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&text)..number(&text) + 1,
    }
}

#[test]
fn no_satoshi_is_made_or_lost() {
    run_seeds(Version::V2, QUICK_SEEDS, EXPECTED);
}

#[test]
fn no_final_block_is_lost() {
    let expected = [
        "voter Behind",
        "voter Future",
        "work certified handovers",
        "work certified reorganisations",
        "work moves to version 3",
    ];
    run_seeds(Version::V3, 0..60, &expected);
}

/// Uses a fixed seed, because few seeds make a sweep skip a withdrawal.
#[test]
fn a_sweep_passes_over_a_withdrawal() {
    let (verdict, event_log) = simulate((Version::V3, 189), None, false);
    assert_eq!(verdict, Some(Ok(())));
    assert!(event_log.counts["work sweeps that pass over a withdrawal"] > 0);
}

#[test]
fn a_deposit_is_swept_if_a_reorganisation_puts_it_before_its_handover() {
    assert_eq!(simulate((Version::V3, 1189), None, false).0, Some(Ok(())));
}

#[test]
fn a_sequencer_does_not_wait_for_a_stale_branch_of_its_peers() {
    assert_eq!(simulate((Version::V3, 3261), None, false).0, Some(Ok(())));
}

#[test]
fn a_restored_operator_verifies_again_when_it_learns_of_a_reorganisation() {
    assert_eq!(simulate((Version::V3, 8187), None, false).0, Some(Ok(())));
}

/// The `quick` seeds must show all faults, all attacks and the `events`.
fn run_seeds(version: Version, quick: Range<u64>, events: &[&str]) {
    let seeds = chosen_seeds(quick.clone());
    assert!(!seeds.is_empty(), "{SEEDS} names no seed");
    let (mut total, mut failed) = (EventLog::default(), Vec::new());
    for seed in seeds.clone() {
        let (verdict, event_log) = simulate((version, seed), None, seeds == (seed..seed + 1));
        event_log.lines.iter().flatten().for_each(|line| println!("{line}"));
        event_log.counts.iter().for_each(|(name, count)| total.add(name, *count));
        if event_log.counts.contains_key("procedure ImportLastCopy") {
            println!("seed {seed} leaves no honest copy of an anchored block");
        }
        if verdict != Some(Ok(())) {
            println!("{verdict:?}: repeat this with {SEEDS}={seed}");
            failed.push(seed);
        }
    }
    println!("seeds {seeds:?}");
    total.counts.iter().for_each(|(name, count)| println!("{count:>9} {name}"));
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    if seeds.start == quick.start && seeds.end >= quick.end {
        let mut expected = EventLog::default();
        Fault::all(version).iter().for_each(|it| expected.count("fault", 0, it));
        Attack::ALL.iter().for_each(|it| expected.count("attack", 0, it));
        events.iter().for_each(|name| expected.add(name, 1));
        total.counts.retain(|_, count| *count > 0);
        expected.counts.retain(|name, _| !total.counts.keys().any(|it| it.starts_with(name)));
        assert!(expected.counts.is_empty(), "no seed has {:?}", expected.counts.keys());
    }
}

#[test]
fn a_seed_always_gives_the_same_events() {
    for seed in [(Version::V2, 0), (Version::V2, 1), (Version::V2, 2), (Version::V3, 0)] {
        assert_eq!(simulate(seed, None, true), simulate(seed, None, true), "seed {seed:?}");
    }
}

/// Checks that one of the quick seeds shows the violation with the bug, and none without it.
fn assert_found(bug: Bug, violation: Violation) {
    let finds =
        |seed: &u64| simulate((Version::V2, *seed), Some(bug), false).0 == Some(Err(violation));
    let seed = QUICK_SEEDS.into_iter().find(finds).expect("a seed finds the bug");
    println!("seed {seed} finds {bug:?}");
    assert_eq!(simulate((Version::V2, seed), None, false).0, Some(Ok(())));
}

#[test]
fn the_oracle_finds_that_a_start_without_options_credits_again() {
    assert_found(Bug::PegIsOptional, Violation::CreditWithoutDeposit);
}

#[test]
fn the_oracle_finds_that_a_restored_sequencer_brings_coins_back() {
    assert_found(Bug::SequencerTrustsItsDisk, Violation::CoinsCameBack);
}

#[test]
fn the_oracle_finds_that_a_follower_leaves_a_final_block() {
    assert_found(Bug::NothingIsFinal, Violation::FinalBlockLeft);
}

#[test]
fn the_oracle_finds_that_a_follower_ignores_a_deadline() {
    assert_found(Bug::DeadlineIsOptional, Violation::RequestIgnored);
}

#[test]
fn the_oracle_finds_thefts_with_the_keys_of_the_operators() {
    let mut world = World::new(Version::V2, 0, None, EventLog::default());
    run(&mut world).unwrap();
    let operator = world.signers[0].operator.clone().unwrap();
    let (cover, honest) = (operator.cover().unwrap(), world.bitcoin.lock().clone());
    let paid = payouts(&honest.sweeps()).next().unwrap().script_pubkey.clone();
    let thief = ScriptBuf::new_p2wpkh(&WPubkeyHash::all_zeros());
    let little = Amount::from_sat(1_000);
    for (script, amount, violation) in [
        (thief.clone(), cover.treasury.value - little, Violation::MoreLeftThanCameIn),
        (thief, little, Violation::CoinsCameBack),
        (paid, little, Violation::PaidTwice),
    ] {
        let sweep = Sweep {
            treasury: cover.treasury,
            peg_ins: Vec::new(),
            peg_outs: vec![PegOut { script, amount, max_fee: Amount::ZERO }],
            anchor: cover.block,
            fee_rate: Bitcoin::LOW_FEE_RATE,
        };
        *world.bitcoin.lock() = honest.clone();
        let unsigned = sweep.build(&operator.bitcoin.present_peg()).unwrap();
        operator.bitcoin.node().send(unsigned.transaction()).unwrap();
        assert_eq!(world.oracle.check_sweeps(&world.bitcoin.lock()), Err(violation));
    }
}
