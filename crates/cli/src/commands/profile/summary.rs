//! The result of a profile, as text and as JSON.

use std::{collections::BTreeSet, io};

use serde::Serialize;
use warpline_node::{
    abi::Abis,
    profile::{Causes, Executed, between_users, gas_times},
};
use warpline_savings::{Bottleneck, CONFLICT_CORES, Place, Remedy, Timeline, hot_sets};
use warpline_terminal::{BAD, FAINT, GOOD, Printer, STRONG, Styled, counted};

use super::{
    load::{Calls, Filter, Load},
    project::Project,
};

/// The text only counts further functions, sets and variables.
const MAX_LISTED: usize = 8;

#[derive(Debug, Serialize)]
pub(super) struct Summary {
    schema: &'static str,
    transactions: usize,
    users: usize,
    cores: usize,
    /// `None` with fewer users than cores.
    pub(super) speedup: Option<f64>,
    /// The speed-up without any conflict.
    limit: f64,
    pub(super) bottlenecks: Vec<Bottleneck>,
    pub(super) functions: Vec<Calls>,
    left_out: Vec<Calls>,
    notes: BTreeSet<String>,
}

impl Summary {
    pub(super) fn new(
        all: &[Executed],
        abis: &Abis,
        filter: &Filter,
        project: Project,
    ) -> anyhow::Result<Self> {
        let Load { calls, users, functions, left_out } = Load::new(all, abis, filter)?;
        let (times, dependencies) =
            (gas_times(calls.iter().map(|it| &it.trace)), between_users(&calls));
        let (timeline, causes) = (
            Timeline::new(&times, &dependencies),
            Causes::new(abis, calls.iter().map(|it| &it.keys)),
        );
        let describe = |hot: (Place, usize)| causes.variable(causes.name(hot.0), hot);
        let bottlenecks: Vec<_> = hot_sets(&timeline)
            .iter()
            .map(|set| Bottleneck::new(set, timeline.total(), describe))
            .collect();
        let mut notes = BTreeSet::from_iter(abis.warnings().iter().cloned());
        let variables = bottlenecks.iter().flat_map(|it| &it.variables);
        for it in variables.filter(|it| it.slot.is_some() || it.remedy == Some(Remedy::Factory)) {
            notes.extend(match causes.contract(it.address) {
                None => Some(format!("No artefact has the code of {}: compile the project, or name its artefacts with --abi.", it.address)),
                Some(name) if !causes.has_source_map(it.address) => Some(format!("{name} has no source map: {}.", project.how_to_map_sources())),
                Some(name) => it.lines.is_empty().then(|| format!("The compiler has dropped lines of {name}: switch off via-IR or the optimizer to see them.")),
            });
        }
        let speedup = |it: Timeline<'_>| {
            Bottleneck::speedup(it.total(), it.in_order(CONFLICT_CORES).makespan)
        };
        Ok(Self {
            schema: "warpline.profile.v1",
            transactions: calls.len(),
            users,
            cores: CONFLICT_CORES,
            speedup: (users >= CONFLICT_CORES).then(|| speedup(timeline)),
            limit: speedup(Timeline::new(&times, &dependencies.without(|_, _| true))),
            bottlenecks,
            functions,
            left_out,
            notes,
        })
    }

    pub(super) fn print(&self, printer: &Printer) -> io::Result<()> {
        let (cores, load) = (
            self.cores,
            format!("{} by {}", counted(self.transactions, "call"), counted(self.users, "user")),
        );
        let too_few = Styled(BAD, "Too few users to judge");
        printer.line(match self.speedup {
            Some(speedup) => format!(
                "{load} run {} as fast on {cores} cores as on one.",
                Styled(STRONG, format!("{speedup:.1}x"))
            ),
            None if self.transactions == 0 => format!(
                "{too_few}: no function has two callers. Let {cores} or more accounts call one."
            ),
            None => {
                format!("{too_few}: {load}. Let {cores} or more accounts call the same deployment.")
            }
        })?;
        for (at, it) in self.bottlenecks.iter().take(MAX_LISTED).enumerate() {
            let what = match it.variables.len() {
                1 => "this conflict".to_owned(),
                2 => "both of these conflicts".to_owned(),
                count => format!("all of these {count} conflicts"),
            };
            match (self.speedup, at) {
                (None, 0) => printer.line("These users share:")?,
                (None, _) => {}
                (_, 0) => printer.line(format_args!("Remove {what} to reach {:.1}x:", it.after))?,
                _ => printer.line(format_args!("Then remove {what} to reach {:.1}x:", it.after))?,
            }
            print_variables(printer, it)?;
        }
        match self.speedup.filter(|_| self.bottlenecks.is_empty()) {
            Some(speedup) if speedup * 1.1 >= self.limit => {
                printer.line(Styled(GOOD, "No conflict limits them."))?
            }
            Some(_) => printer.line(
                "They wait for each other over many different slots, and none of these is hot.",
            )?,
            None => {}
        }
        for (title, calls) in [("Counted", &self.functions), ("Left out", &self.left_out)] {
            let first = calls
                .iter()
                .take(MAX_LISTED)
                .map(|it| format!("{} ({})", it.name, it.transactions));
            if !calls.is_empty() {
                let list = Vec::from_iter(first.chain(more(calls.len()))).join(", ");
                printer.line(Styled(FAINT, format_args!("{title}: {list}")))?;
            }
        }
        self.notes.iter().try_for_each(|note| printer.line(note))
    }
}

fn print_variables(printer: &Printer, set: &Bottleneck) -> io::Result<()> {
    for it in set.variables.iter().take(MAX_LISTED) {
        let remedy = it.remedy.map(|it| format!(" {}", it.advice())).unwrap_or_default();
        printer.line(format_args!(
            "  {} delays {}.{remedy}",
            Styled(STRONG, &it.name),
            counted(it.transactions, "call")
        ))?;
        it.lines.iter().try_for_each(|line| printer.line(format_args!("    {line}")))?;
    }
    more(set.variables.len()).map_or(Ok(()), |more| printer.line(format_args!("  {more}")))
}

fn more(count: usize) -> Option<String> {
    (count > MAX_LISTED).then(|| format!("{} more in --json", count - MAX_LISTED))
}
