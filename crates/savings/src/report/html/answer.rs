//! The top of a report: one answer, and the causes that limit it.

use maud::{Markup, html};

use super::{amount, bottlenecks, count, grouped, percent, times};
use crate::report::{Answer, Origin, Pace};

/// What a report says in place of its answer.
pub const TOO_BUSY: &str = "The machine was too busy to judge the speed, so this report gives no answer. Close other programs and run it again.";

impl Answer {
    /// The answer in one sentence.
    pub fn sentence(&self) -> String {
        if self.blocks == 0 {
            return "The blocks have no transactions, so more cores save nothing.".to_owned();
        }
        let range =
            self.speedups.range.map(|[low, high]| format!(", between {low:.1}× and {high:.1}×"));
        format!(
            "On {}, a block {} {} ms instead of {} ms: a speed-up of {:.1}× ({}{}).",
            count(self.cores, "core", "cores"),
            if self.after.origin == Origin::Measured { "takes" } else { "would take" },
            amount(self.after.block_ms),
            amount(self.before.block_ms),
            self.speedups.speedup,
            word(self.after.origin),
            range.unwrap_or_default()
        )
    }
}

const fn word(origin: Origin) -> &'static str {
    match origin {
        Origin::Measured => "measured",
        Origin::Computed => "computed",
    }
}

#[expect(clippy::cast_possible_truncation, reason = "for display")]
fn rounded(value: f64) -> String {
    let unit = 10_f64.powf(value.log10().floor() - 2.0);
    if value < 1e3 { amount(value) } else { grouped(((value / unit).round() * unit) as u64) }
}

pub(super) fn section(answer: &Answer) -> Markup {
    let Answer { before, after, assumptions, .. } = answer;
    let cell =
        |text: String, origin: &str| html! { td { strong { (text) } " " small { (origin) } } };
    let row = |title: &str, text: fn(&Pace) -> String| {
        html! {
            tr { th { (title) } @for it in [before, after] { (cell(text(it), word(it.origin))) } }
        }
    };
    let fee = |pace: &Pace, share| {
        pace.base_fee_gwei.map_or_else(|| percent(share), |it| format!("{} gwei", amount(it)))
    };
    html! {
        p.lead { (answer.sentence()) }
        table.answer {
            thead { tr {
                th { "Average of " (count(answer.blocks, "block", "blocks")) " with transactions" } th { "Before: 1 core" }
                th { "After: " (count(answer.cores, "core", "cores")) }
            } }
            tbody {
                (row("Time of a block", |it| format!("{} ms", amount(it.block_ms))))
                (row("Gas per second", |it| format!("{} M", rounded(it.mgas_per_s))))
                (row("Transactions per second", |it| rounded(it.tx_per_s)))
                tr { th { "Base fee" } (cell(fee(before, 1.0), "given")) (cell(fee(after, answer.fee_share), "computed")) }
            }
        }
        p.note {
            "The times cover only the execution, repeated on this machine with the state in memory. "
            @if after.origin == Origin::Computed {
                "The computed time simulates the engine's schedule with the time of each transaction, and adds the overhead "
                @match answer.overhead_threads {
                    Some(threads) => { "that this run has measured on " (threads) " threads." }
                    None => "that the engine has for mainnet blocks on two threads.",
                }
                " The high end of the range has no overhead."
            }
        }
        p.note {
            "The fee assumes that demand for gas rises by " (amount(assumptions.elasticity)) " % when the fee falls by 1 %. It also assumes that \
             execution is " (percent(assumptions.execution_share)) " of a block's import time, and that the chain raises its gas target by the \
             saved time. That is safe only if conflicts have a price."
        }
    }
}

pub(super) fn causes(answer: &Answer) -> Markup {
    html! {
        section {
            h2 { "The largest causes" }
            @if answer.causes.is_empty() { p { "No hot variable limits these blocks." } }
            @for (number, cause) in (1..).zip(&answer.causes) {
                h3 {
                    (number) ". "
                    @if cause.speedup > answer.speedups.speedup {
                        "Without this cause: " (amount(cause.block_ms)) " ms for a block, and " (times(cause.speedup))
                        " instead of " (times(answer.speedups.speedup))
                    } @else {
                        "The removal of this cause gains no time at this size of block"
                    }
                }
                p.note { "Computed for all blocks. The cause occurs in " (grouped(cause.blocks as u64)) " of them." }
                (bottlenecks::variables(&cause.variables))
            }
            p.note {
                "A gain needs the removal of all conflicts in its list, and of any longer chain in the same block. Without any conflict, the \
                 speed-up would be " (times(answer.limit)) ": long transactions and the engine's overhead set that limit."
            }
        }
    }
}
