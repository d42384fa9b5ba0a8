//! What the profile says about one function.

use serde::Serialize;
use warpline_analysis::layout::printable;
use warpline_savings::CONFLICT_CORES;

use crate::{
    abi::Abis,
    causes::{Causes, Figures},
    repeat::{Crowd, Doubt, Obstacle},
};

/// Calls with a lower speed-up form a chain.
const SEQUENTIAL: f64 = 1.5;
/// A first call that all others wait for, or a few equal shards, still allow this speed-up.
const PARALLEL: f64 = 0.75 * CONFLICT_CORES as f64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Sequential,
    Limited,
    Parallel,
    /// The function is `view` or `pure`.
    ReadOnly,
    /// No call of it could be repeated.
    #[default]
    Unknown,
    /// Nothing has called it.
    Untested,
}

#[derive(Debug, Default, Serialize)]
pub struct Verdict {
    /// Such as `Vault.deposit`. An overloaded function also has its parameters.
    pub name: String,
    pub verdict: Kind,
    /// The number of repeated calls.
    pub users: usize,
    /// The parameters in which each call has its own account or id.
    pub own: Vec<String>,
    /// Whether one account has made all calls.
    pub one_sender: bool,
    #[serde(flatten)]
    pub figures: Figures,
    /// Why the verdict is unknown.
    pub reason: Option<String>,
}

impl Verdict {
    pub(super) fn of_crowd(crowd: &Crowd, causes: &Causes<'_>) -> Self {
        let figures = causes.figures(&crowd.times(), &crowd.dependencies());
        Self {
            verdict: match figures.speedup.unwrap_or_default() {
                ..SEQUENTIAL => Kind::Sequential,
                // The first call may be so long that it limits the speed-up without any conflict.
                ..PARALLEL if !figures.bottlenecks.is_empty() || figures.limit >= PARALLEL => {
                    Kind::Limited
                }
                _ => Kind::Parallel,
            },
            users: crowd.members.len(),
            own: crowd.own_arguments.clone(),
            one_sender: crowd.has_one_sender,
            figures,
            ..Self::default()
        }
    }

    /// Calls that write nothing have no dependencies.
    pub(super) fn read_only() -> Self {
        let limit = CONFLICT_CORES as f64;
        Self {
            verdict: Kind::ReadOnly,
            figures: Figures { speedup: Some(limit), limit, ..Figures::default() },
            ..Self::default()
        }
    }

    pub(super) fn of_obstacle(obstacle: &Obstacle, causes: &Causes<'_>, abis: &Abis) -> Self {
        let error = |output: &[u8]| {
            let text =
                abis.error(output).map(|it| printable(it.split('(').next().unwrap_or_default()));
            text.map(|it| format!(" ({it})")).unwrap_or_default()
        };
        let reason = match obstacle {
            Obstacle::Reverts(output) => {
                format!("Each recorded call reverts as a transaction of its own{}.", error(output))
            }
            Obstacle::ChangesNothing => "The recorded calls change nothing.".to_owned(),
            Obstacle::Signature => "It needs a signature.".to_owned(),
            Obstacle::Mock => {
                "A mock replaces one of its calls, and may hide a conflict.".to_owned()
            }
            Obstacle::Restricted(output) => {
                format!("It reverts for other callers{}.", error(output))
            }
            Obstacle::Exhausted(1, output) => format!("A second call reverts{}.", error(output)),
            Obstacle::Exhausted(calls, output) => {
                format!("It reverts after {calls} calls{}.", error(output))
            }
            Obstacle::DoneOnce => {
                "Further calls in the same block do less than the first.".to_owned()
            }
            Obstacle::Doubt(Doubt::Linked(place)) => {
                format!(
                    "The caller's own state points to {}, and other users may have their own.",
                    causes.name(*place)
                )
            }
            Obstacle::Doubt(Doubt::Record(place)) => {
                format!("Calls with other arguments may each change {}.", causes.name(*place))
            }
        };
        Self { reason: Some(reason), ..Self::default() }
    }
}
