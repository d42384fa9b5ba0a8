//! The report for a chain whose rules Warpline lacks, from the traces of its node.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use alloy_consensus::Header;
use alloy_primitives::{Address, U256};
use anyhow::ensure;
use serde_json::{Value, json};
use warpline_chain::NotBuiltIn;
use warpline_savings::{
    Bottleneck, Bottlenecks, CONFLICT_CORES, Call, HotVariable, Names, Place,
    estimate::{TIMED_NOTE, Times},
    hot_sets,
    report::{Answering, SurveyReport, SurveyedBlock, TimedBlock},
};
use warpline_terminal::{BAD, GOOD, Printer, STRONG, Styled, counted, spinner, status};

use super::{files::Files, prices::Prices, record::call_of, timing};
use crate::shared::{
    block_chain::ChainArgs,
    measure::{core_share, is_busy},
    remote::{
        rules,
        traces::{Sent, TracedBlock, Tracing, saved},
    },
};

const BUSY: &str =
    "The machine was busy, so the times may be too long. Close other programs and run this again.";
/// A report holds its blocks in memory.
const MAX_BLOCKS: usize = 100_000;

/// Whether the rules of the last block are unknown. A user who names the chain wants an execution.
pub(super) fn is_needed(node: &Tracing, chain: &ChainArgs) -> anyhow::Result<bool> {
    if chain.is_named() {
        return Ok(false);
    }
    let rules = match rules::of_node(&node.rpc, node.chain_id, chain) {
        Err(error) if error.is::<NotBuiltIn>() => return Ok(true),
        rules => rules?,
    };
    let header =
        Header { timestamp: node.head(node.range[1])?.timestamp.to(), ..Header::default() };
    Ok(rules.rules_at_genesis().too_old_for(&header).is_some())
}

/// Where the traces come from.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Node(&'a Tracing),
    Files(&'a [PathBuf]),
}

impl Source<'_> {
    /// Passes each block and its chain id to `take`. Returns the number of missing blocks.
    fn each(
        self,
        without: &[u64],
        mut take: impl FnMut(TracedBlock, Option<u64>) -> anyhow::Result<()>,
    ) -> anyhow::Result<usize> {
        let node = match self {
            Self::Node(node) => node,
            Self::Files(paths) => return saved::each(paths, without, take),
        };
        ensure!(
            node.numbers().nth(MAX_BLOCKS).is_none(),
            "a report takes at most {MAX_BLOCKS} blocks: use --sample, or `warpline survey`"
        );
        let numbers = node.numbers().filter(|it| !without.contains(it));
        node.each(numbers, |block| take(block, Some(node.chain_id)))
    }

    const fn why_empty(self, missing: usize) -> &'static str {
        match self {
            Self::Files(_) => "the files have no transaction with its receipt and its traces",
            Self::Node(_) if missing > 0 => "the node has traced no transaction",
            Self::Node(_) => {
                "no transactions to report on: name more blocks, as in --blocks A..=latest, or raise --sample"
            }
        }
    }
}

/// The sums over the traced blocks.
struct Estimate {
    names: Names,
    answering: Answering,
    /// The figures in gas, which only the JSON file has.
    in_gas: (SurveyReport, Bottlenecks),
    rows: Vec<Value>,
    speedups: Vec<f32>,
    timed: usize,
    weighted: usize,
    busy_blocks: usize,
    /// That of the last block, in wei.
    base_fee: Option<u64>,
}

impl Estimate {
    #[expect(clippy::cast_possible_truncation, reason = "for a histogram")]
    fn add(&mut self, block: &TracedBlock, chain_id: Option<u64>) {
        let accounts = block.accesses.iter().flat_map(|it| it.reads.keys().copied());
        self.names.name_well_known(chain_id, accounts);
        let describe = |hot: (Place, usize)| HotVariable::new(self.names.place(hot.0), hot);
        let in_gas = block.estimated.timeline();
        let row = SurveyedBlock::of(block.head.number.to(), &in_gas);
        self.in_gas.0.add(&row);
        if let Some(set) = hot_sets(&in_gas).first() {
            self.in_gas.1.add(set, in_gas.total(), describe);
        }
        let timings = timing::time(block, chain_id.unwrap_or(1));
        let times = Times::new(&block.estimated, &block.accesses, &timings);
        let call = |(index, sent): (usize, &Option<Sent>)| match sent {
            Some(it) => call_of(it.from, it.to, &it.input),
            // The simulation must not take unknown transactions for calls of one function.
            None => call_of(Address::ZERO, Some(Address::from_word(U256::from(index).into())), &[]),
        };
        let calls: Vec<Call> = block.sent.iter().enumerate().map(call).collect();
        let timed = TimedBlock {
            timeline: times.timeline(),
            calls: &calls,
            gas: row.gas,
            has_access_list: block.head.block_access_list_hash.is_some(),
            weighted: times.weighted,
            measured: None,
        };
        let in_time = self.answering.add(&timed, describe);
        let count = timings.iter().flatten().count();
        (self.timed, self.weighted) = (self.timed + count, self.weighted + timings.len() - count);
        self.busy_blocks += usize::from(count > 0 && is_busy(core_share(1)));
        self.base_fee = block.head.base_fee_per_gas.map(|it| it.saturating_to());
        self.speedups.push(in_time.speedup as f32);
        self.rows.push(json!({
            "number": row.number, "transactions": row.transactions, "gas": row.gas,
            "speedup": Bottleneck::speedup(in_gas.total(), in_gas.in_order(CONFLICT_CORES).makespan),
            "sequential_ms": warpline_terminal::ms(timed.timeline.total()), "timed": count, "in_time": in_time,
        }));
    }
}

/// Writes the page and the JSON file, and returns the exit status.
pub(super) fn run(
    source: Source<'_>,
    without: &[u64],
    cores: usize,
    prices: &Prices,
    files: Files,
) -> anyhow::Result<u8> {
    let progress = spinner("{spinner} {pos} blocks in {elapsed}, {per_sec}")?;
    let (names, rows, speedups, timed, weighted, busy_blocks, base_fee) = Default::default();
    let (answering, in_gas) =
        (Answering::new(cores, None), (SurveyReport::new(BTreeSet::new()), Bottlenecks::default()));
    let mut all = Estimate {
        names,
        answering,
        in_gas,
        rows,
        speedups,
        timed,
        weighted,
        busy_blocks,
        base_fee,
    };
    let mut chain_id = None;
    let missing = source.each(without, |block, id| {
        ensure!(all.rows.len() < MAX_BLOCKS, "a report takes at most {MAX_BLOCKS} blocks");
        chain_id = id;
        all.add(&block, id);
        progress.inc(1);
        Ok(())
    })?;
    progress.finish_and_clear();
    ensure!(all.timed + all.weighted > 0, source.why_empty(missing));
    let (answer, busy) = (
        all.answering.finish(prices.assumptions(all.base_fee), &all.names),
        2 * all.busy_blocks > all.rows.len(),
    );
    let mut notes = vec![format!(
        "In {} of {}, Ethereum's EVM has timed {} of {}.",
        counted(all.rows.len(), "block"),
        chain_id.map_or_else(|| "an unknown chain".to_owned(), |id| format!("chain {id}")),
        all.timed,
        counted(all.timed + all.weighted, "transaction")
    )];
    notes.extend((all.weighted > 0).then(|| "The others have fitted weights.".to_owned()));
    notes.extend(busy.then(|| BUSY.to_owned()));
    let text = notes.join(" ");
    notes.extend(
        (missing > 0)
            .then(|| format!("Left out: {} without usable traces.", counted(missing, "block"))),
    );
    let figures = json!({
        "schema": "warpline.estimate.v1", "note": TIMED_NOTE, "chain_id": chain_id, "missing": missing,
        "answer": answer, "busy": busy, "timed": all.timed, "weighted": all.weighted,
        "speedups": BTreeMap::from_iter(all.in_gas.0.on_cores()), "bottlenecks": all.in_gas.1.finish(), "blocks": all.rows,
    });
    let written =
        files.write_all(answer.to_estimate_html(&notes, &all.speedups)?, &figures, Vec::new())?;
    let printer = Printer::new(true);
    printer.line(Styled(STRONG, answer.sentence()))?;
    answer.validation_sentence().iter().try_for_each(|line| printer.line(Styled(STRONG, line)))?;
    answer.whole_block_sentence().iter().try_for_each(|it| printer.line(it))?;
    printer.line(format_args!("{TIMED_NOTE}\n{text}"))?;
    if missing > 0 {
        let unit = if matches!(source, Source::Files(_)) { "input" } else { "block" };
        printer.line(Styled(BAD, format_args!("left out: {}", counted(missing, unit))))?;
    }
    written.iter().try_for_each(|path| {
        printer.line(format_args!("{} {}", Styled(GOOD, "wrote"), path.display()))
    })?;
    Ok(status(0, missing))
}
