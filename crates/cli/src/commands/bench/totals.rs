//! Measures the blocks of one row, and adds their figures up.

use std::time::Duration;

use anyhow::Context as _;
use warpline_engine::{Engine, Ethereum, Strategy};
use warpline_primitives::{BlockOutput, RecoveredBlock, StateSource, WorkCounts};

use super::BenchArgs;
use crate::shared::{
    measure::{Medians, Subject},
    options::Mode,
};

/// The sums over the blocks so far.
pub(super) struct Totals {
    pub(super) txs: usize,
    pub(super) gas: u64,
    /// The work of one execution of each block. `width` is the largest one.
    pub(super) work: WorkCounts,
    /// The sums of the medians. `core_share` is the lowest one, and `read_depth` the largest.
    pub(super) medians: Medians,
    pub(super) one_worker: Option<Duration>,
}

impl Totals {
    pub(super) fn new() -> Self {
        Self {
            txs: 0,
            gas: 0,
            work: WorkCounts::default(),
            medians: Medians { core_share: f64::INFINITY, ..Medians::default() },
            one_worker: None,
        }
    }

    /// Executes a block, compares the outputs if the mode asks for it, and measures.
    pub(super) fn add<S: StateSource>(
        &mut self,
        args: &BenchArgs,
        engine: &Engine<Ethereum>,
        block: &RecoveredBlock,
        state: &S,
    ) -> anyhow::Result<()>
    where
        S::Error: 'static,
    {
        let mut subject = Subject::new(engine, block, state, args.conditions).building(args.build);
        if args.conditions.with_access_list {
            subject.use_list(None)?;
        }
        let BlockOutput { gas_used, work, .. } = match args.mode {
            Mode::Compare => compared(&subject)?,
            Mode::Parallel => subject.once(Strategy::Auto)?.output,
            Mode::Sequential => subject.once(Strategy::Sequential)?.output,
        };
        self.txs += block.transactions.len();
        self.gas += gas_used;
        self.work.executions += work.executions;
        self.work.reexecutions += work.reexecutions;
        self.work.validations += work.validations;
        self.work.repairs += work.repairs;
        self.work.width = self.work.width.max(work.width);
        self.add_medians(subject.repeatedly(args.repeat, args.mode)?);
        if args.mode == Mode::Compare {
            self.one_worker = sum(self.one_worker, subject.on_one_worker(args.repeat)?);
        }
        Ok(())
    }

    fn add_medians(&mut self, block: Medians) {
        let before = self.medians;
        self.medians = Medians {
            sequential: sum(before.sequential, block.sequential),
            again: sum(before.again, block.again),
            revm: sum(before.revm, block.revm),
            parallel: sum(before.parallel, block.parallel),
            cpu: sum(before.cpu, block.cpu),
            handovers: before.handovers + block.handovers,
            core_share: before.core_share.min(block.core_share),
            read_depth: before.read_depth.max(block.read_depth),
        };
    }
}

fn sum(before: Option<Duration>, block: Option<Duration>) -> Option<Duration> {
    Some(before.unwrap_or_default() + block?)
}

/// The sequential output, after a comparison with plain revm. Unlike that of revm, it has the access
/// list of a built block.
pub(super) fn expected<S: StateSource>(subject: &Subject<'_, S>) -> anyhow::Result<BlockOutput>
where
    S::Error: 'static,
{
    let reference = subject.engine.execute_reference(subject.block, subject.state)?;
    let sequential = subject.once(Strategy::Sequential)?.output;
    // A built block that lacks a candidate has fewer receipts, and so fails here.
    reference.compare(&sequential).context("sequential differs from plain revm")?;
    Ok(sequential)
}

/// The parallel output, after a comparison with the sequential one and with plain revm.
fn compared<S: StateSource>(subject: &Subject<'_, S>) -> anyhow::Result<BlockOutput>
where
    S::Error: 'static,
{
    let expected = expected(subject)?;
    let parallel = subject.once(Strategy::Auto)?.output;
    expected.compare(&parallel).context("parallel differs from sequential")?;
    Ok(parallel)
}
