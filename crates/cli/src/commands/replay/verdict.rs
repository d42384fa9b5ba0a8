//! Judges a block of a live chain by its witness.

use std::{fmt, path::PathBuf, time::Instant};

use metrics::counter;
use serde::{Deserialize, Serialize};
use warpline_engine::{Engine, Strategy};
use warpline_profile::gas_times;
use warpline_replay::{BlockHead, FetchError, Origin, ProofLevel, RemoteNode};
use warpline_savings::{CONFLICT_CORES, ConflictRule, Dependencies, Timeline};
use warpline_terminal::{megagas, ms};

use crate::shared::{
    family::{AnyBlock, Blame, Family, InputOf, Unproven, of_any_family, proven_by},
    remote::Connection,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Verified,
    Invalid,
    WitnessIncomplete,
    RulesTooOld,
    /// The parallel and the sequential result differ.
    EngineFault,
}

/// A verdict with its reason, or with the figures of a verified block.
pub(super) type Judged = (Verdict, String);

impl Verdict {
    pub(super) const ALL: [Self; 5] = [
        Self::Verified,
        Self::Invalid,
        Self::WitnessIncomplete,
        Self::RulesTooOld,
        Self::EngineFault,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Verified => "verified",
            Self::Invalid => "invalid",
            Self::WitnessIncomplete => "witness incomplete",
            Self::RulesTooOld => "rules too old",
            Self::EngineFault => "engine fault",
        }
    }

    fn because(self, reason: impl fmt::Display) -> Judged {
        (self, reason.to_string())
    }
}

pub(super) fn unexecuted(reason: impl fmt::Display) -> Judged {
    Verdict::WitnessIncomplete
        .because(format_args!("{reason}. Not checked: gas, receipts root, state root"))
}

/// Fails if the node does not deliver the block and a witness, which may pass.
pub(super) fn judge(
    engine: &Engine,
    node: &RemoteNode<Connection>,
    head: &BlockHead,
) -> Result<Judged, FetchError> {
    let age = node.rules_for(head).too_old_for(&head.header);
    let unreadable = match node.capture(head) {
        Err(error @ (FetchError::Block { .. } | FetchError::BlockJson { .. })) if age.is_some() => {
            Unproven::new(Blame::Block, error)
        }
        capture => match AnyBlock::of(capture?, Origin::file(PathBuf::new())) {
            Ok(block) => {
                let judged =
                    of_any_family!(&block, |vm, input| verify(&engine.with_vm(vm.clone()), input));
                return Ok(judged.unwrap_or_else(|error| failed(&error)));
            }
            Err(error) => {
                let is_in_block = error.place.to_string().starts_with("block");
                Unproven::new(if is_in_block { Blame::Block } else { Blame::Input }, error.problem)
            }
        },
    };
    Ok(failed(&unreadable.under(age)))
}

fn failed(error: &Unproven) -> Judged {
    match error.blame {
        _ if error.age.is_some() => Verdict::RulesTooOld.because(error),
        Blame::Block => {
            Verdict::Invalid.because(error.to_string().trim_start_matches("invalid block: "))
        }
        Blame::Input => unexecuted(error),
        Blame::Engine => Verdict::EngineFault.because(error),
    }
}

fn verify<V: Family>(engine: &Engine<V>, input: &InputOf<V>) -> Result<Judged, Unproven> {
    // This execution also fills the caches for both measured ones.
    let mut traces = Vec::new();
    let (output, proof) = proven_by(engine, input, || {
        let traced = engine.trace(&input.block, &input.parent)?;
        traces = traced.1;
        Ok(traced.0)
    })?;
    let timed = |strategy| {
        let start = Instant::now();
        let (again, took) =
            (engine.execute_with(&input.block, &input.parent, strategy), start.elapsed());
        let again = again.map_err(|error| Unproven::new(Blame::Engine, error))?;
        output.compare(&again).map(|()| took).map_err(|error| Unproven::new(Blame::Engine, error))
    };
    let (parallel, sequential) = (timed(Strategy::Auto)?, timed(Strategy::Sequential)?);
    let roots = match proof.level {
        ProofLevel::GasAndBloom => Some("receipts root, state root"),
        ProofLevel::ReceiptsRoot => Some("state root"),
        ProofLevel::StateRoot => proof.limit.as_ref().map(|_| "receipts root"),
    };
    let unchecked = Vec::from_iter(roots.into_iter().chain(V::unchecked(input)));
    if !unchecked.is_empty() {
        let reason =
            proof.limit.map_or_else(|| "an account is missing".to_owned(), |it| it.to_string());
        return Ok(Verdict::WitnessIncomplete
            .because(format_args!("{reason}. Not checked: {}", unchecked.join(", "))));
    }
    let dependencies =
        Dependencies::new(&traces, input.block.header.beneficiary, ConflictRule::Repairs);
    let gas = gas_times(&traces);
    let timeline = Timeline::new(&gas, &dependencies);
    let on_eight = timeline.in_order(CONFLICT_CORES).makespan;
    for (name, time) in [
        ("warpline_follow_sequential_nanoseconds_total", sequential),
        ("warpline_follow_parallel_nanoseconds_total", parallel),
        ("warpline_follow_gas_total", timeline.total()),
        ("warpline_follow_eight_core_gas_total", on_eight),
    ] {
        counter!(name).increment(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }
    Ok(Verdict::Verified.because(format_args!(
        "{} txs, {} Mgas, {:.2} ms sequential, {:.2} ms parallel; {:.1}x possible on {CONFLICT_CORES} cores",
        traces.len(), megagas(output.gas_used), ms(sequential), ms(parallel), timeline.speedup(on_eight),
    )))
}
