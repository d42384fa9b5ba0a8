//! The report for a chain whose rules Warpline lacks, from the traces of its node.

use std::collections::BTreeMap;

use alloy_consensus::Header;
use anyhow::ensure;
use serde_json::json;
use warpline_chain::NotBuiltIn;
use warpline_savings::{
    Bottleneck, Bottlenecks, CONFLICT_CORES, HotVariable, Names,
    estimate::ESTIMATE_NOTE,
    hot_sets,
    report::{Ranking, SurveyReport, SurveyedBlock, SurveyedConflict},
};
use warpline_terminal::{BAD, GOOD, Printer, STRONG, Styled, counted, spinner, status};

use super::files::Files;
use crate::shared::{
    block_chain::ChainArgs,
    remote::{rules, traces::Tracing},
};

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

/// Writes the page and the JSON file, and returns the exit status.
pub(super) fn run(node: &Tracing, without: &[u64], files: Files) -> anyhow::Result<u8> {
    ensure!(
        node.numbers().nth(MAX_BLOCKS).is_none(),
        "a report takes at most {MAX_BLOCKS} blocks: use --sample, or `warpline survey`"
    );
    let progress = spinner("{spinner} {pos} blocks in {elapsed}, {per_sec}")?;
    let (mut ranking, mut bottlenecks, names) =
        (Ranking::default(), Bottlenecks::default(), Names::default());
    let (mut blocks, mut rows) = (Vec::new(), Vec::new());
    let missing = node.each(node.numbers().filter(|it| !without.contains(it)), |head, estimated| {
        let timeline = estimated.timeline();
        let block = SurveyedBlock::of(head.number.to(), &timeline);
        let conflicts: Vec<_> = estimated.conflicts().iter().map(SurveyedConflict::of).collect();
        conflicts.iter().for_each(|it| ranking.add(&block, it));
        if let Some(set) = hot_sets(&timeline).first() {
            bottlenecks.add(set, timeline.total(), |hot| HotVariable::new(names.place(hot.0), hot));
        }
        let speedup = Bottleneck::speedup(timeline.total(), timeline.in_order(CONFLICT_CORES).makespan);
        rows.push(json!({ "number": block.number, "transactions": block.transactions, "gas": block.gas, "speedup": speedup }));
        blocks.push((block, conflicts));
        progress.inc(1);
        Ok(())
    })?;
    progress.finish_and_clear();
    let reason = if missing > 0 {
        "the node has traced no transaction"
    } else {
        "no transactions to report on: name more blocks, as in --blocks A..=latest"
    };
    ensure!(blocks.iter().any(|(it, _)| it.transactions > 0), reason);
    let mut report = SurveyReport::new(ranking.finish());
    (report.is_estimate, report.bottlenecks) = (true, bottlenecks.finish());
    (0..missing).for_each(|_| report.add_failed());
    for (block, conflicts) in &blocks {
        report.add(block);
        conflicts.iter().for_each(|it| report.add_conflict(block, it));
    }
    let speedups = BTreeMap::from_iter(report.on_cores());
    let figures = json!({
        "schema": "warpline.estimate.v1", "note": ESTIMATE_NOTE, "chain_id": node.chain_id, "missing": missing,
        "speedups": speedups, "bottlenecks": report.bottlenecks, "blocks": rows,
    });
    let written = files.write_all(report.to_html()?, &figures, Vec::new())?;
    let (printer, speedup) =
        (Printer::new(true), Styled(STRONG, format!("{:.2}x", speedups[&CONFLICT_CORES])));
    printer.line(format_args!(
        "{} of chain {} could run {speedup} as fast on {CONFLICT_CORES} cores.\n{ESTIMATE_NOTE}",
        counted(blocks.len(), "block"),
        node.chain_id
    ))?;
    if missing > 0 {
        printer.line(Styled(BAD, format_args!("left out: {}", counted(missing, "block"))))?;
    }
    written.iter().try_for_each(|path| {
        printer.line(format_args!("{} {}", Styled(GOOD, "wrote"), path.display()))
    })?;
    Ok(status(0, missing))
}
