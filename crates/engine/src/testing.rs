//! Disturbed schedules and deliberate bugs, for tests. Requires the feature `testing`, which is not
//! for production.
//!
//! [`Engine::perturbed`](crate::Engine::perturbed) returns an engine with disturbed decision points (`hooks.rs`). They
//! decide, for example, which transaction a worker takes, and when it claims, publishes, suspects, waits or commits.
//! The disturbance depends on the seed, the point, the transaction and the number of its earlier visits. So a seed
//! causes similar disturbances with any number of threads, but it does not reproduce an exact schedule.
//!
//! - *Delays*: a spin, a yield or a short sleep, also while the memory is locked.
//! - *Unlikely choices*: a worker refuses the commit role or gives it back, leaves a transaction to
//!   others, or takes transactions out of order. Entries of the queue are lost or repeated. Transactions
//!   are suspected and classes learn of conflicts without a reason. A worker without work does not
//!   sleep. The calling thread continues alone, or lets the others return.
//! - *Small bounds*: a window of few transactions, one repetition, few speculations, little gas between checkpoints.
//!
//! The protocol must tolerate all of these, because statuses, queues and suspicion are only hints.
//! Each seed uses only some kinds and points, because too many disturbances at once hide bugs.
//!
//! A perturbation can also [panic](Perturbation::panicking_at) at a given decision point, or [break
//! the validation](Sabotage) to show that a test would notice.
//!
//! This cannot find memory orderings that are too weak, because the counters at decision points are
//! atomic operations and add an order of their own.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use crate::{hooks::Site, parallel::scheduler::MAX_SPECULATIONS};

/// The highest number of executions of a transaction, including the one on final values.
pub const MAX_EXECUTIONS: u64 = MAX_SPECULATIONS as u64 + 1;

/// The highest number of transactions beyond the committed ones that can have values in the memory,
/// apart from the few long transactions that start early.
pub const WINDOW: usize = crate::parallel::scheduler::WINDOW as usize;

/// The disturbances of each block; none by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Perturbation {
    seed: Option<u64>,
    panic_at: Option<u64>,
    sabotage: Option<Sabotage>,
    learns: bool,
}

/// A deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// Commits every executed transaction without validation. Suspicion still repairs most errors.
    SkipValidation,
    /// Commits one of every `n` transactions without validation, and ignores suspicion about it. 0
    /// counts as 1.
    TrustEvery(u32),
}

impl Perturbation {
    /// Delays, spurious choices and small bounds that depend on `seed`.
    pub const fn seeded(seed: u64) -> Self {
        Self { seed: Some(seed), panic_at: None, sabotage: None, learns: false }
    }

    /// Adds a panic at the decision point `point` of each block, counted from 0. A block with fewer
    /// points executes without a panic.
    pub const fn panicking_at(self, point: u64) -> Self {
        Self { panic_at: Some(point), ..self }
    }

    /// Lets each block learn from the executions before it, even if they have its number. The seed then no longer
    /// determines the schedule of a single worker.
    pub const fn learning(self) -> Self {
        Self { learns: true, ..self }
    }

    /// Adds a bug.
    pub const fn sabotaged(self, sabotage: Sabotage) -> Self {
        Self { sabotage: Some(sabotage), ..self }
    }
}

/// Carries out a [`Perturbation`] at the decision points.
#[derive(Clone, Debug)]
pub(crate) struct Hooks {
    perturbation: Perturbation,
    /// `None` between blocks, and without disturbances.
    run: Option<Arc<Run>>,
}

/// The state for one block.
#[derive(Debug)]
struct Run {
    character: Option<Character>,
    panic_at: Option<u64>,
    /// The number of passed decision points.
    passed: AtomicU64,
    /// The number of visits by site and transaction. Some transactions share a counter.
    visits: Box<[AtomicU32]>,
    /// The remaining sleeps. A block may have a million decision points, so their number is
    /// limited.
    sleeps: AtomicU32,
}

/// The disturbances that a seed uses.
#[derive(Clone, Copy, Debug)]
struct Character {
    seed: u64,
    /// The disturbed sites, one bit each.
    sites: u64,
    /// The number of delays in 1024 visits.
    delays: u64,
    /// The number of unlikely choices in 1024 visits.
    spurious: u64,
    small_window: bool,
    look_ahead: u32,
    rounds: usize,
    speculations: u32,
    /// The divisor of bounds on gas.
    gas_divisor: u64,
}

/// The number of counters for each site.
const LANES: usize = 64;
const SITES: usize = Site::TakeBack as usize + 1;
const _: () = assert!(SITES <= 64, "a bit for each site");
/// The highest number of sleeps in a block. They take some milliseconds on each worker.
const SLEEPS: u32 = 48;

impl Hooks {
    pub(crate) const fn new(perturbation: Perturbation) -> Self {
        Self { perturbation, run: None }
    }

    pub(crate) const fn none() -> Self {
        Self::new(Perturbation { seed: None, panic_at: None, sabotage: None, learns: false })
    }

    pub(crate) fn of_run(&self) -> Self {
        let Perturbation { seed, panic_at, .. } = self.perturbation;
        let run = (seed.is_some() || panic_at.is_some()).then(|| {
            Arc::new(Run {
                character: seed.map(Character::of),
                panic_at,
                passed: AtomicU64::new(0),
                visits: (0..SITES * LANES).map(|_| AtomicU32::new(0)).collect(),
                sleeps: AtomicU32::new(SLEEPS),
            })
        });
        Self { perturbation: self.perturbation, run }
    }

    fn character(&self) -> Option<&Character> {
        self.run.as_ref()?.character.as_ref()
    }

    pub(crate) fn at(&self, site: Site, tx: impl Into<u32>) {
        self.spuriously(site, tx);
    }

    pub(crate) fn spuriously(&self, site: Site, tx: impl Into<u32>) -> bool {
        self.run.as_ref().is_some_and(|run| run.pass(site, tx.into()))
    }

    pub(crate) fn look_ahead(&self, tx: impl Into<u32>) -> u32 {
        let Some(character) = self.character() else { return 1 };
        1 + self.pick(tx.into(), character.look_ahead)
    }

    pub(crate) fn pick(&self, tx: u32, count: u32) -> u32 {
        let Some(run) = &self.run else { return 0 };
        let seed = run.character.map_or(0, |character| character.seed);
        let drawn = mix(seed ^ mix(u64::from(tx)) ^ run.passed.load(Relaxed));
        u32::try_from(drawn % u64::from(count.max(1))).unwrap_or(0)
    }

    /// Depends only on `committed`, like the normal window. So it never grows by itself, which
    /// would leave workers asleep.
    pub(crate) fn window(&self, committed: u32, usual: u32) -> u32 {
        match self.character() {
            Some(character) if character.small_window => {
                let drawn = mix(character.seed ^ u64::from(committed / 8));
                if drawn & 0x700 == 0 { usual } else { 1 + u32::from(drawn.to_be_bytes()[0] % 8) }
            }
            _ => usual,
        }
    }

    pub(crate) fn rounds(&self, usual: usize) -> usize {
        self.character().map_or(usual, |character| character.rounds.min(usual))
    }

    pub(crate) fn speculations(&self, usual: u32) -> u32 {
        self.character().map_or(usual, |character| character.speculations.min(usual))
    }

    pub(crate) fn gas(&self, usual: u64) -> u64 {
        self.character().map_or(usual, |character| usual / character.gas_divisor)
    }

    pub(crate) const fn is_seeded(&self) -> bool {
        self.perturbation.seed.is_some()
    }

    pub(crate) const fn learns_from_all(&self) -> bool {
        self.perturbation.learns
    }

    pub(crate) fn skips_validation(&self, tx: u32) -> bool {
        match self.perturbation.sabotage {
            Some(Sabotage::SkipValidation) => true,
            Some(Sabotage::TrustEvery(n)) => tx % n.max(1) == n.max(1) - 1,
            None => false,
        }
    }

    pub(crate) fn drops_suspicion(&self, tx: u32) -> bool {
        matches!(self.perturbation.sabotage, Some(Sabotage::TrustEvery(_)))
            && self.skips_validation(tx)
    }
}

impl Run {
    /// Passes a decision point. Returns whether to take the unlikely choice.
    fn pass(&self, site: Site, tx: u32) -> bool {
        let point = self.passed.fetch_add(1, Relaxed);
        assert!(Some(point) != self.panic_at, "made to panic at decision point {point}, {site:?}");
        let Some(character) = &self.character else { return false };
        if character.sites >> (site as u8) & 1 == 0 {
            return false;
        }
        let lane = site as usize * LANES + tx as usize % LANES;
        let visit = self.visits[lane].fetch_add(1, Relaxed);
        let key = u64::from(site as u8) << 56 ^ u64::from(tx) << 24 ^ u64::from(visit);
        let drawn = mix(character.seed ^ mix(key));
        if drawn % 1024 < character.delays {
            self.delay(drawn >> 10);
        }
        (drawn >> 32) % 1024 < character.spurious
    }

    fn delay(&self, drawn: u64) {
        let how_long = drawn >> 3 & 0xf;
        let may_sleep = || {
            let left = |left: u32| left.checked_sub(1);
            self.sleeps.try_update(Relaxed, Relaxed, left).is_ok()
        };
        match drawn & 7 {
            0 if may_sleep() => thread::sleep(Duration::from_micros(10 << (how_long / 3))),
            0..4 => thread::yield_now(),
            _ => (0..20 << (how_long / 2)).for_each(|_| std::hint::spin_loop()),
        }
    }
}

impl Character {
    fn of(seed: u64) -> Self {
        let mut drawn = (1..).map(|round| mix(seed ^ mix(round)));
        let mut draw = move || drawn.next().unwrap_or_default();
        let one_of = |drawn: u64, choices: [u64; 4]| choices[(drawn >> 20) as usize % 4];
        Self {
            seed: draw(),
            sites: draw() | draw(),
            delays: one_of(draw(), [0, 20, 100, 400]),
            spurious: one_of(draw(), [8, 50, 200, 600]),
            small_window: draw() % 2 == 0,
            look_ahead: u32::try_from(draw() % 8).unwrap_or(0),
            rounds: usize::try_from(1 + draw() % 4).unwrap_or(1),
            speculations: u32::try_from(1 << (draw() % 6)).unwrap_or(1),
            gas_divisor: one_of(draw(), [1, 1, 32, 256]),
        }
    }
}

/// A hash of `x`.
const fn mix(x: u64) -> u64 {
    let x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_determines_what_happens() {
        let draw = |seed| {
            let hooks = Hooks::new(Perturbation::seeded(seed)).of_run();
            let visit = |tx: u32| hooks.spuriously(Site::Finish, tx % 5);
            (0..400).map(visit).collect::<Vec<_>>()
        };
        assert_eq!(draw(3), draw(3));
        let troublesome = (0..64).filter(|seed| draw(*seed).contains(&true)).count();
        assert!((16..64).contains(&troublesome), "{troublesome} of 64");
    }

    #[test]
    fn every_bound_is_small_for_some_seed_and_usual_for_another() {
        let hooks = |seed| Hooks::new(Perturbation::seeded(seed)).of_run();
        let all: Vec<_> = (0..64).map(hooks).collect();
        let both = |of: &dyn Fn(&Hooks) -> u64, least: u64, usual: u64| {
            let drawn: Vec<_> = all.iter().map(of).collect();
            assert!(drawn.iter().all(|drawn| (least..=usual).contains(drawn)), "{drawn:?}");
            assert!(drawn.contains(&least) && drawn.contains(&usual), "{drawn:?}");
        };
        both(&|hooks| hooks.rounds(3) as u64, 1, 3);
        both(&|hooks| u64::from(hooks.speculations(16)), 1, 16);
        both(&|hooks| hooks.gas(256), 1, 256);
        both(&|hooks| u64::from(hooks.window(0, 4096)), 1, 4096);
    }

    #[test]
    fn without_a_perturbation_nothing_happens() {
        let hooks = Hooks::none().of_run();
        assert!(!hooks.spuriously(Site::Finish, 0_u32));
        assert_eq!((hooks.window(0, 9), hooks.rounds(3), hooks.look_ahead(0_u32)), (9, 3, 1));
        assert!(!hooks.skips_validation(0) && !hooks.drops_suspicion(0));
    }
}
