//! The variables that must change together to make blocks faster.

use maud::{Markup, html};

use super::{count, times};
use crate::{Bottleneck, CONFLICT_CORES, HotVariable};

/// Further variables of a set are only counted.
const MAX_VARIABLES: usize = 6;

pub(super) fn section(bottlenecks: &[Bottleneck]) -> Markup {
    html! {
        @if !bottlenecks.is_empty() {
            section {
                h2 { "Bottlenecks" }
                p.note {
                    "The speed-ups are for " (CONFLICT_CORES) " cores, in gas. A gain needs the removal of all conflicts in its list."
                }
                @for it in bottlenecks {
                    h3 { "From " (times(it.before)) " to " (times(it.after)) " in " (count(it.blocks, "block", "blocks")) }
                    (variables(&it.variables))
                }
            }
        }
    }
}

pub(super) fn variables(all: &[HotVariable]) -> Markup {
    html! {
        ul {
            @for (at, variable) in all.iter().take(MAX_VARIABLES).enumerate() {
                li {
                    strong title=(variable.address) { (variable.name) } " delays "
                    (count(variable.transactions, "transaction", "transactions")) ". "
                    @if let Some(remedy) = variable.remedy {
                        @if at > 0 && all[at - 1].remedy == Some(remedy) { "The same applies." } @else { (remedy.advice()) }
                    }
                    @for line in &variable.lines { br; code { (line) } }
                }
            }
            @if all.len() > MAX_VARIABLES { li { (all.len() - MAX_VARIABLES) " more" } }
        }
    }
}
