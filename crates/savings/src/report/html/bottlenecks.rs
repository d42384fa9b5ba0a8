//! The variables that must change together to make blocks faster.

use maud::{Markup, html};

use super::{count, times};
use crate::{Bottleneck, CONFLICT_CORES};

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
                    ul {
                        @for variable in it.variables.iter().take(MAX_VARIABLES) {
                            li {
                                strong title=(variable.address) { (variable.name) } " delays "
                                (count(variable.transactions, "transaction", "transactions")) ". "
                                @if let Some(remedy) = variable.remedy { (remedy.advice()) }
                                @for line in &variable.lines { br; code { (line) } }
                            }
                        }
                        @if it.variables.len() > MAX_VARIABLES { li { (it.variables.len() - MAX_VARIABLES) " more" } }
                    }
                }
            }
        }
    }
}
