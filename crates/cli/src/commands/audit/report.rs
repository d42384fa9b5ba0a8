//! The results of an audit, as a table and as JSON. `docs/engine/json.md` documents the members.

use alloy_primitives::B256;
use serde::Serialize;
use warpline_terminal::{BAD, GOOD, Printer, STRONG, Styled, counted, megagas, time};

use crate::shared::json::Unusable;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) schema: &'static str,
    pub(super) blocks: Vec<Row>,
    pub(super) summary: Summary,
    pub(super) unusable: Vec<Unusable>,
}

/// One block.
#[derive(Debug, Default, Serialize)]
pub(super) struct Row {
    pub(super) number: u64,
    pub(super) hash: B256,
    pub(super) source: String,
    pub(super) fork: &'static str,
    pub(super) txs: usize,
    pub(super) gas_used: u64,
    /// The gas of the transaction that uses most.
    pub(super) largest_tx_gas: u64,
    /// The verified root.
    pub(super) proof: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
    pub(super) whole: Option<Cost>,
    /// Empty if no access list can describe the block.
    pub(super) parts: Vec<PartRow>,
    pub(super) join: Option<Cost>,
    pub(super) sum: Option<Cost>,
}

/// One part.
#[derive(Debug, Serialize)]
pub(super) struct PartRow {
    pub(super) txs: usize,
    pub(super) gas: u64,
    #[serde(flatten)]
    pub(super) cost: Cost,
}

/// What a process reads, and how long it computes.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Cost {
    /// Size of the input.
    pub(super) bytes: usize,
    /// Size of the state in the input, without compression.
    pub(super) state_bytes: usize,
    pub(super) cpu_ms: f64,
    /// The share of the state of the whole block.
    pub(super) witness: f64,
    /// The share of the time for the whole block.
    pub(super) time: f64,
}

/// Medians over the blocks in parts. The first two are about the largest part of each block.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    pub(super) in_parts: usize,
    pub(super) whole: usize,
    pub(super) failed: usize,
    pub(super) part_witness: Option<f64>,
    pub(super) part_time: Option<f64>,
    pub(super) join_witness: Option<f64>,
    pub(super) join_time: Option<f64>,
    pub(super) sum_time: Option<f64>,
}

impl Row {
    /// Computes the sum, and all shares of the whole.
    pub(super) fn compare(&mut self) {
        let Some(whole) = self.whole else { return };
        let parts = self.parts.iter_mut().map(|part| &mut part.cost);
        let mut sum = Cost::default();
        for cost in parts.chain(&mut self.join) {
            cost.compare(&whole);
            sum.bytes += cost.bytes;
            sum.state_bytes += cost.state_bytes;
            sum.cpu_ms += cost.cpu_ms;
        }
        sum.compare(&whole);
        self.sum = self.join.map(|_| sum);
        self.whole.iter_mut().for_each(|cost| cost.compare(&whole));
    }

    pub(super) fn print(&self, printer: &Printer) -> std::io::Result<()> {
        let verdict = match (&self.error, &self.proof) {
            (Some(error), _) => Styled(BAD, format!("{}: {error}", self.source)),
            (None, Some(proof)) if self.parts.is_empty() => {
                let reason = "not in parts, because no access list can describe the block";
                Styled(GOOD, format!("{proof}, {reason}"))
            }
            (None, proof) => Styled(GOOD, proof.clone().unwrap_or_default()),
        };
        let line = |number: &str, (name, txs, gas): (&str, usize, u64), cost: Option<Cost>| {
            format!("{number:>9}  {name:<7} {txs:>5} {:>7} {}", megagas(gas), cells(cost))
        };
        let whole = ("whole", self.txs, self.gas_used);
        let first = line(&self.number.to_string(), whole, self.whole);
        printer.line(format_args!("{first}  {verdict}"))?;
        for (index, PartRow { txs, gas, cost }) in self.parts.iter().enumerate() {
            let name = format!("part {}", index + 1);
            printer.line(line("", (&name, *txs, *gas), Some(*cost)))?;
        }
        for (name, cost) in [("join", self.join), ("sum", self.sum)] {
            if cost.is_some() {
                printer.line(format_args!("{:>9}  {name:<21} {}", "", cells(cost)))?;
            }
        }
        Ok(())
    }
}

impl Cost {
    #[expect(clippy::cast_precision_loss, reason = "for shares")]
    fn compare(&mut self, whole: &Self) {
        self.witness = self.state_bytes as f64 / whole.state_bytes.max(1) as f64;
        self.time = self.cpu_ms / whole.cpu_ms;
    }
}

impl Summary {
    pub(super) fn of(rows: &[Row]) -> Self {
        let in_parts: Vec<_> = rows.iter().filter(|row| row.sum.is_some()).collect();
        let most = |row: &Row, share: fn(&Cost) -> f64| {
            row.parts.iter().map(|part| share(&part.cost)).fold(0.0, f64::max)
        };
        let median = |value: &dyn Fn(&Row) -> f64| {
            let mut values: Vec<_> = in_parts.iter().map(|row| value(row)).collect();
            values.sort_unstable_by(f64::total_cmp);
            let (low, high) =
                (values.get(values.len().saturating_sub(1) / 2)?, values.get(values.len() / 2)?);
            Some((low + high) / 2.0)
        };
        let join = |row: &Row| row.join.unwrap_or_default();
        let failed = rows.iter().filter(|row| row.error.is_some()).count();
        Self {
            in_parts: in_parts.len(),
            whole: rows.len() - in_parts.len() - failed,
            failed,
            part_witness: median(&|row| most(row, |cost| cost.witness)),
            part_time: median(&|row| most(row, |cost| cost.time)),
            join_witness: median(&|row| join(row).witness),
            join_time: median(&|row| join(row).time),
            sum_time: median(&|row| row.sum.unwrap_or_default().time),
        }
    }

    pub(super) fn print(&self, printer: &Printer) -> std::io::Result<()> {
        let Self { in_parts, whole, failed, .. } = *self;
        printer.line("")?;
        if in_parts > 0 {
            let verified = format!("{} verified in parts.", counted(in_parts, "block"));
            printer.line(Styled(GOOD, verified))?;
            let line = |name, witness, time| {
                format!(
                    "{name:<12} {:>7} of the witness {:>7} of the time",
                    percent(witness),
                    percent(time)
                )
            };
            printer.line(Styled(STRONG, "Medians, compared with one process:"))?;
            printer.line(line("largest part", self.part_witness, self.part_time))?;
            printer.line(line("join", self.join_witness, self.join_time))?;
            printer.line(format_args!(
                "{:<12} {:>39} of the time",
                "sum",
                percent(self.sum_time)
            ))?;
        }
        if whole > 0 {
            printer.line(format_args!("{} verified only as a whole.", counted(whole, "block")))?;
        }
        if failed > 0 {
            printer.line(Styled(BAD, format_args!("{} failed.", counted(failed, "block"))))?;
        }
        Ok(())
    }
}

fn cells(cost: Option<Cost>) -> String {
    let cost = cost.as_ref();
    let kib = cost.map_or_else(|| "-".to_owned(), |cost| (cost.bytes / 1024).to_string());
    let [witness, share] = [cost.map(|cost| cost.witness), cost.map(|cost| cost.time)].map(percent);
    format!("{kib:>7} {witness:>8} {:>10} {share:>9}", time(cost.map(|cost| cost.cpu_ms)))
}

fn percent(share: Option<f64>) -> String {
    share.map_or_else(|| "-".to_owned(), |share| format!("{:.0} %", share * 100.0))
}
