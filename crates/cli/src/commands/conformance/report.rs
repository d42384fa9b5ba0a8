//! Results of the cases: counts for each network, failed and skipped cases, and the exit status.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;
use warpline_terminal::{BAD, GOOD, Printer, STRONG, Styled, ms, print_unusable, status};

use super::{Ending, skips::Skips};
use crate::shared::json::{EngineInfo, Unusable};

/// The report of `conformance`.
#[derive(Debug, Serialize)]
pub(super) struct ConformanceReport {
    pub(super) schema: &'static str,
    pub(super) engine: EngineInfo,
    /// Seed of the random order of the cases; `None` for the order of the files.
    pub(super) shuffle: Option<u64>,
    pub(super) elapsed_ms: f64,
    #[serde(flatten)]
    pub(super) totals: CaseTotals,
    pub(super) forks: Vec<ForkTotals>,
    pub(super) failures: Vec<CaseRow>,
    pub(super) skips: Vec<CaseRow>,
    pub(super) stale_skips: Vec<StaleSkip>,
    /// Files of unknown formats in directories and archives.
    pub(super) ignored: Vec<String>,
    pub(super) unusable: Vec<Unusable>,
}

/// Numbers of cases by result, and the number of executed blocks.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct CaseTotals {
    pub(super) cases: usize,
    pub(super) passed: usize,
    pub(super) failed: usize,
    pub(super) skipped: usize,
    pub(super) blocks: usize,
}

/// The cases of one network.
#[derive(Debug, Serialize)]
pub(super) struct ForkTotals {
    pub(super) network: String,
    #[serde(flatten)]
    pub(super) totals: CaseTotals,
}

/// A case that failed or was skipped.
#[derive(Debug, Serialize)]
pub(super) struct CaseRow {
    pub(super) file: String,
    pub(super) case: String,
    pub(super) network: String,
    pub(super) reason: String,
}

/// An entry of the list of skips that no longer applies.
#[derive(Debug, Serialize)]
pub(super) struct StaleSkip {
    pub(super) skip: String,
    pub(super) reason: String,
}

/// The results so far.
#[derive(Debug, Default)]
pub(super) struct Tally {
    forks: BTreeMap<String, CaseTotals>,
    failures: Vec<CaseRow>,
    skips: Vec<CaseRow>,
    stale_skips: Vec<StaleSkip>,
    pub(super) unusable: Vec<Unusable>,
    pub(super) ignored: Vec<String>,
}

impl Tally {
    /// Adds a case with its number of executed blocks. `row` creates the row of a failed or skipped
    /// case from the reason.
    pub(super) fn count(
        &mut self,
        network: &str,
        blocks: usize,
        ending: Ending,
        row: impl FnOnce(String) -> CaseRow,
    ) {
        let totals = self.forks.entry(network.to_owned()).or_default();
        totals.cases += 1;
        totals.blocks += blocks;
        match ending {
            Ending::Passed => totals.passed += 1,
            Ending::Failed(reason) => {
                totals.failed += 1;
                self.failures.push(row(reason));
            }
            Ending::Skipped(reason) => {
                totals.skipped += 1;
                self.skips.push(row(reason));
            }
        }
    }

    /// Records the stale entries of the list.
    pub(super) fn note_stale(&mut self, skips: &Skips) {
        let stale = skips.stale().map(|(entry, staleness)| StaleSkip {
            skip: entry.to_string(),
            reason: staleness.to_string(),
        });
        self.stale_skips = stale.collect();
    }

    fn totals(&self) -> CaseTotals {
        self.forks.values().fold(CaseTotals::default(), |sum, fork| CaseTotals {
            cases: sum.cases + fork.cases,
            passed: sum.passed + fork.passed,
            failed: sum.failed + fork.failed,
            skipped: sum.skipped + fork.skipped,
            blocks: sum.blocks + fork.blocks,
        })
    }

    /// Whether there were neither cases nor unusable inputs.
    pub(super) fn is_empty(&self) -> bool {
        self.forks.is_empty() && self.unusable.is_empty()
    }

    /// The exit status.
    pub(super) fn code(&self) -> u8 {
        let failed = self.failures.len() + self.stale_skips.len();
        status(failed, self.unusable.len() + usize::from(self.forks.is_empty()))
    }

    /// Prints the totals, the reasons for skips, stale skips and the number of unusable inputs.
    pub(super) fn print(&self, printer: &Printer, elapsed: Duration) -> anyhow::Result<()> {
        let titles = format!(
            "{:<36} {:>7} {:>7} {:>7} {:>7} {:>8}",
            "network", "cases", "passed", "failed", "skipped", "blocks"
        );
        printer.line(Styled(STRONG, titles))?;
        for (network, totals) in &self.forks {
            print_totals(printer, network, totals)?;
        }
        print_totals(printer, "total", &self.totals())?;

        let mut reasons: BTreeMap<&str, usize> = BTreeMap::new();
        for skip in &self.skips {
            *reasons.entry(&skip.reason).or_default() += 1;
        }
        for (reason, cases) in reasons {
            printer.line(format_args!("{cases} skipped: {reason}"))?;
        }
        for StaleSkip { skip, reason } in &self.stale_skips {
            printer.line(format_args!("{} {skip}: {reason}", Styled(BAD, "stale skip")))?;
        }
        print_unusable(printer, self.unusable.len())?;
        printer.line(format_args!("in {:.1} s", elapsed.as_secs_f64()))?;
        Ok(())
    }

    /// The JSON report.
    pub(super) fn into_report(
        self,
        engine: EngineInfo,
        shuffle: Option<u64>,
        elapsed: Duration,
    ) -> ConformanceReport {
        let totals = self.totals();
        let forks = self.forks.into_iter();
        ConformanceReport {
            schema: "warpline.conformance.v1",
            engine,
            shuffle,
            elapsed_ms: ms(elapsed),
            totals,
            forks: forks.map(|(network, totals)| ForkTotals { network, totals }).collect(),
            failures: self.failures,
            skips: self.skips,
            stale_skips: self.stale_skips,
            ignored: self.ignored,
            unusable: self.unusable,
        }
    }
}

fn print_totals(printer: &Printer, network: &str, totals: &CaseTotals) -> std::io::Result<()> {
    let CaseTotals { cases, passed, failed, skipped, blocks } = totals;
    let passed_style = if passed == cases { GOOD } else { STRONG };
    let failed_style = if *failed > 0 { BAD } else { anstyle::Style::new() };
    printer.line(format_args!(
        "{network:<36} {cases:>7} {:>7} {:>7} {skipped:>7} {blocks:>8}",
        Styled(passed_style, passed),
        Styled(failed_style, failed),
    ))
}
