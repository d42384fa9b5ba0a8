//! All ways to execute a random block on a small random state give the same output.
//!
//! Each test executes 64 blocks, or the number in `WARPLINE_FUZZ_BLOCKS`. The seed is new for each
//! run unless `WARPLINE_FUZZ_SEED` sets it. A failure prints both, with a reduced block. `warpline
//! fuzz` runs the same test for any length of time.

use std::{
    hash::{BuildHasher, RandomState},
    str::FromStr,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use warpline_fuzz::{Attempts, Block, Effort, Rules, block_seed, check, shrink};

/// The time limit for reducing a failing block.
const SHRINKING: Duration = Duration::from_secs(60);

static SEED: LazyLock<u64> = LazyLock::new(|| {
    let random = || RandomState::new().hash_one(0) >> 1;
    variable("WARPLINE_FUZZ_SEED").unwrap_or_else(random)
});

fn variable<T: FromStr>(name: &str) -> Option<T> {
    std::env::var(name).ok().and_then(|value| value.parse().ok())
}

fn check_all(name: &str) {
    let rules: Rules = name.parse().expect("a known name");
    let effort = Effort { perturbed: 1, ..Effort::default() };
    let seed = *SEED;
    println!("seed {seed}");
    let mut valid = 0;
    let blocks = variable("WARPLINE_FUZZ_BLOCKS").unwrap_or(64);
    for index in 0..blocks {
        let block = Block::random(block_seed(seed, index), Some(rules));
        match check(&Arc::new(block.generate()), &effort, index) {
            Ok(tally) => valid += u64::from(tally.valid),
            Err(difference) => {
                let small = smallest(block, &effort);
                panic!("block {index} of seed {seed}: {difference}\nmade smaller: {small:#?}");
            }
        }
    }
    // If most blocks were invalid, the test would check very little.
    assert!(2 * valid >= blocks, "only {valid} of {blocks} blocks are valid, seed {seed}");
}

fn smallest(block: Block, effort: &Effort) -> Block {
    let begun = Instant::now();
    let Attempts(attempts) = Attempts::after(1, 5);
    shrink(block, |candidate| {
        let generated = Arc::new(candidate.generate());
        let fails = |attempt: u32| check(&generated, effort, attempt.into()).is_err();
        (begun.elapsed() < SHRINKING).then(|| (0..attempts).any(fails))
    })
}

macro_rules! forks {
    ($($test:ident: $rules:literal),* $(,)?) => {
        $(#[test]
        fn $test() {
            check_all($rules);
        })*
    };
}

forks! {
    frontier: "Frontier",
    homestead: "Homestead",
    tangerine_whistle: "EIP150",
    spurious_dragon: "EIP158",
    byzantium: "Byzantium",
    constantinople: "Constantinople",
    petersburg: "ConstantinopleFix",
    istanbul: "Istanbul",
    berlin: "Berlin",
    london: "London",
    shanghai: "Shanghai",
    cancun: "Cancun",
    prague: "Prague",
    osaka: "Osaka",
    amsterdam: "Amsterdam",
    all_of_amsterdam: "AllOfAmsterdam",
}

#[test]
fn a_broken_validation_is_found_and_made_small() {
    let effort = Effort { fast: 0, slow: 0, perturbed: 16, sabotage: Some(0), ..Effort::default() };
    // Only on one worker does the seed determine the schedule, and so the result of this test.
    let fails = |block: &Block| {
        let checked = check(&Arc::new(block.generate()), &effort, 0);
        checked.is_err_and(|difference| difference.context.starts_with("parallel on 1,"))
    };
    let blocks = (0..200).map(|index| Block::random(block_seed(1, index), None));
    let found = blocks.into_iter().find(fails).expect("one of two hundred blocks shows it");
    let small = shrink(found, |block| Some(fails(block)));
    assert!(small.transaction_count() <= 6, "{small:#?}");
}
