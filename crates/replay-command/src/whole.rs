//! Measures the whole validation of a block, from its bytes to the verdict, for `replay` and `report`.
//!
//! Each run starts with the block's RLP and the parent state: a witness as bytes, a snapshot as hash maps. Only the
//! engine's analysed code survives a run. Each run must reach the verdict, or the measurement fails.

use std::time::{Duration, Instant};

use alloy_consensus::{
    BlockBody,
    transaction::{Recovered, SignerRecoverable},
};
use alloy_primitives::Address;
use rayon::{ThreadPool, ThreadPoolBuilder, prelude::*};
use warpline_crypto::Simd;
use warpline_engine::{Engine, Strategy};
use warpline_primitives::{RecoveredBlock, SenderSource as _};
use warpline_replay::{ParentState, PendingSenders, SignatureRange, VerifyError, decode_block_of};
use warpline_savings::report::{WholeBlocks, WholeSteps, WholeTimes};
use warpline_terminal::{Printer, STRONG, Styled, counted, factor, ms, time};

use super::{
    family::{Failure, Family, InputOf, OutputOf},
    measure::median,
};

/// The two clients that validate a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    /// libsecp256k1, revm with a cache of Keccak hashes, and scalar hashing.
    Baseline,
    Warpline,
}

/// When a client recovers the senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Recovery {
    /// Before the execution, so that each step has its own time.
    Before,
    /// During the execution.
    Overlapped,
}

/// The time of each step, in the order of [`WholeSteps::NAMES`].
type Laps = [Duration; 6];

/// The threads for all steps but the execution, which has those of the engine.
pub struct Validator {
    pool: ThreadPool,
    threads: usize,
}

impl Validator {
    /// Starts `threads` threads, but no more than the machine has cores.
    pub fn new(threads: usize) -> anyhow::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Ok(Self {
            pool: ThreadPoolBuilder::new().num_threads(threads.min(cores)).build()?,
            threads,
        })
    }

    /// The medians of `repeat` validations in each way, in turn. `input` must be valid.
    pub fn measure<V: Family>(
        &self,
        engine: &Engine<V>,
        input: &InputOf<V>,
        repeat: u32,
    ) -> Result<WholeTimes, Failure> {
        let RecoveredBlock { header, transactions, ommers, withdrawals, .. } = input.block.clone();
        let transactions = transactions.into_iter().map(Recovered::into_inner).collect();
        let rlp =
            alloy_rlp::encode(BlockBody { transactions, ommers, withdrawals }.into_block(header));
        let senders = input.block.transactions.iter().map(Recovered::signer).collect();
        let mut subject = Subject { engine, rlp, senders, input: input.clone() };
        let [mut baseline, mut own]: [[Vec<Laps>; 2]; 2] = Default::default();
        self.pool.install(|| {
            for _ in 0..repeat {
                for (at, recovery) in
                    [Recovery::Before, Recovery::Overlapped].into_iter().enumerate()
                {
                    baseline[at].push(as_baseline(|| subject.warm(Side::Baseline, recovery))?);
                    own[at].push(subject.warm(Side::Warpline, recovery)?);
                }
            }
            Ok::<(), Failure>(())
        })?;
        let ([baseline_stepwise, baseline], [stepwise, overlapped]) = (&baseline, &own);
        let total = |runs: &[Laps]| median_ms(runs, |laps| laps.iter().sum());
        let steps = |runs: &[Laps]| std::array::from_fn(|step| median_ms(runs, |laps| laps[step]));
        let mut times = WholeTimes::default();
        (times.whole_ms, times.whole_baseline_ms) = (total(overlapped), total(baseline));
        times.whole_steps = WholeSteps::from_array(steps(stepwise));
        times.whole_baseline_steps = WholeSteps::from_array(steps(baseline_stepwise));
        Ok(times)
    }

    /// Adds up the times of blocks.
    pub fn sum(&self, each: impl IntoIterator<Item = WholeTimes>) -> WholeBlocks {
        WholeBlocks::new(self.threads, Simd::active().name(), each)
    }
}

fn median_ms(runs: &[Laps], time: impl Fn(&Laps) -> Duration) -> f64 {
    ms(median(runs.iter().map(time).collect()).unwrap_or_default())
}

/// Calls `work` without vector instructions, and with revm's own precompiles.
fn as_baseline<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    let active = Simd::active();
    Simd::Portable.select()?;
    let result = warpline_crypto::with_defaults(work);
    active.select()?;
    result
}

/// A block to validate.
struct Subject<'a, V: Family> {
    engine: &'a Engine<V>,
    rlp: Vec<u8>,
    /// The senders that each run must find.
    senders: Vec<Address>,
    /// Each run replaces the block, and a witness.
    input: InputOf<V>,
}

impl<V: Family> Subject<'_, V> {
    /// Validates twice, and returns the times of the second run. The first run after another kind finds cold caches
    /// and sleeping threads.
    fn warm(&mut self, side: Side, when: Recovery) -> Result<Laps, Failure> {
        self.validate(side, when)?;
        self.validate(side, when)
    }

    fn validate(&mut self, side: Side, when: Recovery) -> Result<Laps, Failure> {
        let Self { engine, rlp, input, .. } = self;
        let mut laps = Laps::default();
        let [decoding, witness, recovery, execution, roots, state_root] = &mut laps;
        input.block = timed(decoding, || decode_block_of(rlp))?;
        if let ParentState::Witness(state) = &mut input.parent {
            *state = timed(witness, || state.decoded_again())?;
        }
        let pending = timed(recovery, || match side {
            Side::Baseline => scalar_senders::<V>(input),
            Side::Warpline => V::senders(input),
        });
        if when == Recovery::Before {
            let parts = (0..pending.open_parts()).into_par_iter();
            timed(recovery, || parts.for_each(|_| _ = pending.recover_part()));
        }
        let (output, senders) = match (side, when) {
            (Side::Baseline, _) => (
                timed(execution, || V::baseline(engine, input, &pending))?,
                timed(recovery, || pending.finish())?,
            ),
            (Side::Warpline, Recovery::Overlapped) => {
                let execute = || {
                    engine.execute_recovering(&input.block, &pending, &input.parent, Strategy::Auto)
                };
                (timed(execution, execute)?, timed(recovery, || pending.finish())?)
            }
            (Side::Warpline, Recovery::Before) => {
                let senders = timed(recovery, || pending.finish())?;
                timed(recovery, || name_senders(&mut input.block, &senders));
                (timed(execution, || engine.execute(&input.block, &input.parent))?, senders)
            }
        };
        timed(roots, || check_other_roots::<V>(input, &output))?;
        if !timed(state_root, || check_state_root::<V>(input, &output))? {
            *state_root = Duration::ZERO;
        }
        if senders != self.senders {
            return Err("two ways of recovery give different senders".into());
        }
        Ok(laps)
    }
}

fn timed<T>(lap: &mut Duration, step: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let result = step();
    *lap += start.elapsed();
    result
}

/// Prepares the recovery of the senders by libsecp256k1.
fn scalar_senders<V: Family>(input: &InputOf<V>) -> PendingSenders<'_, V::Transaction> {
    match SignatureRange::at(&input.chain, input.number()) {
        SignatureRange::Full => PendingSenders::with(&input.block, |part| {
            part.iter().map(|tx| tx.inner().recover_signer_unchecked()).collect()
        }),
        SignatureRange::LowerHalf => PendingSenders::with(&input.block, |part| {
            part.iter().map(|tx| tx.inner().recover_signer()).collect()
        }),
    }
}

fn name_senders<T>(block: &mut RecoveredBlock<T>, senders: &[Address]) {
    let signed = std::mem::take(&mut block.transactions).into_iter().zip(senders);
    block.transactions =
        signed.map(|(tx, sender)| Recovered::new_unchecked(tx.into_inner(), *sender)).collect();
}

/// Checks everything but the state root. Receipts before Byzantium contain state roots, so their root is left out.
fn check_other_roots<V: Family>(input: &InputOf<V>, output: &OutputOf<V>) -> Result<(), Failure> {
    let (body, results) = rayon::join(|| V::check(input), || V::verify_receipts(input, output));
    body.and(results)
}

/// Checks the state root. Returns `false` for a snapshot, and for a witness that lacks a node for it.
fn check_state_root<V: Family>(input: &InputOf<V>, output: &OutputOf<V>) -> Result<bool, Failure> {
    let after = input.parent.trie().and_then(|trie| trie.clone().applied(&output.state).ok());
    let Some(mut after) = after else { return Ok(false) };
    let (expected, found) = (input.block.header.state_root, after.root());
    if found != expected {
        return Err(VerifyError::StateRoot { expected, found }.into());
    }
    V::verify_state(input, &after).map(|()| true)
}

/// Prints the table of the steps, and a sentence about the whole. Without a speed-up, it prints only times.
pub fn print(printer: &Printer, whole: &WholeBlocks) -> std::io::Result<()> {
    if whole.blocks == 0 {
        return Ok(());
    }
    let titles = format!("{:>12} {:>11} {:>11} {:>9}", "step", "baseline", "Warpline", "speed-up");
    printer.line(format_args!("\n{}", Styled(STRONG, titles)))?;
    for (name, baseline, own) in whole.times.rows() {
        let (speedup, [baseline, own]) = (
            factor(whole.speedup.map(|_| baseline / own)),
            [baseline, own].map(|ms| time(Some(ms))),
        );
        printer.line(format_args!("{name:>12} {baseline:>11} {own:>11} {speedup:>9}"))?;
    }
    let Some(speedup) = whole.speedup else { return Ok(()) };
    printer.line(format_args!(
        "\nFrom bytes to verdict, Warpline ({}) validated {} {} as the baseline, each on {}.",
        whole.simd,
        counted(whole.blocks, "block"),
        Styled(STRONG, format_args!("{speedup:.2} times as fast")),
        counted(whole.threads, "thread"),
    ))
}
