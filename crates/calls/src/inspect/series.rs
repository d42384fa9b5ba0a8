//! Calls of which each sees the changes of those before it.

use alloy_consensus::Header;
use alloy_primitives::U256;
use alloy_rpc_types_eth::{
    BlockOverrides, TransactionRequest,
    state::{AccountOverride, StateOverride},
};
use alloy_rpc_types_trace::geth::GethDebugTracingOptions;
use revm::{Database as _, DatabaseCommit as _};
use warpline_engine::{Engine, Inspection};
use warpline_primitives::StateSource;

use super::{
    HeldTrace, TraceError,
    tracer::{known, trace_of, tracer},
    tracers::Tracers,
};
use crate::{
    CallOptions, CallStyle, Called,
    call::{Caller, call_db, on_source},
};

/// One call of a series.
#[derive(Debug, Default)]
pub struct Step {
    /// The call.
    pub request: TransactionRequest,
    /// The fields of its block that differ from the header.
    pub block: BlockOverrides,
    /// Its tracer.
    pub tracing: Option<GethDebugTracingOptions>,
}

/// The result of a [`Step`].
#[derive(Debug)]
pub struct Done {
    /// The end and the gas.
    pub called: Called,
    /// The output of the tracer.
    pub trace: Option<HeldTrace>,
    /// The nonce of the sender before the call.
    pub nonce: u64,
    /// What the block's beneficiary has gained, in wei.
    pub reward: U256,
}

/// Executes `steps` in their order. The state overrides of `options` apply before the first one.
///
/// # Errors
/// As [`trace_call`](crate::trace_call), for the first call that cannot be executed.
pub fn execute<S: StateSource>(
    (engine, style): (&Engine, CallStyle),
    header: &Header,
    source: &S,
    steps: &[Step],
    options: CallOptions<'_>,
) -> Result<Vec<Done>, TraceError<S::Error>> {
    for tracing in steps.iter().filter_map(|step| step.tracing.as_ref()) {
        Tracers::new(tracing)?;
    }
    // The database keeps overridden accounts, but each call gets new precompiles.
    let only_move = |it: &AccountOverride| AccountOverride {
        move_precompile_to: it.move_precompile_to,
        ..Default::default()
    };
    let moves: StateOverride = options
        .state
        .into_iter()
        .flatten()
        .map(|(address, it)| (*address, only_move(it)))
        .collect();
    let done = on_source(source, |source| {
        let (mut db, mut done) = (call_db(engine, header, source, options), Vec::new());
        for Step { request, block, tracing } in steps {
            let state = if done.is_empty() { options.state } else { Some(&moves) };
            let options = CallOptions { state, block: Some(block), ..options };
            let tracer = tracer(&tracing.clone().unwrap_or_default(), options.memory, 0);
            let inspection =
                if tracing.is_some() { tracer.tracers.inspection() } else { Inspection::Off };
            let (mut caller, tx) =
                Caller::in_style(engine, header, db, options, (request, style), tracer)?;
            let (sender, beneficiary) = (tx.caller, caller.block().beneficiary);
            let result = caller.execute(tx.clone(), inspection)?;
            let trace = tracing
                .as_ref()
                .map(|_| trace_of(engine, &mut caller, (request, tx), &result))
                .transpose()?;
            db = caller.into_db();
            let mut before = |address| db.basic(address).ok().flatten().unwrap_or_default();
            let (nonce, balance) = (before(sender).nonce, before(beneficiary).balance);
            if let Some(unfinished) = db.take_unfinished() {
                return Err(unfinished.into());
            }
            let reward = result
                .state
                .get(&beneficiary)
                .map_or(U256::ZERO, |it| it.info.balance.saturating_sub(balance));
            db.commit(result.state);
            done.push(trace.transpose().map(|trace| Done {
                called: result.result.into(),
                trace,
                nonce,
                reward,
            }));
        }
        Ok(done)
    });
    done?.into_iter().enumerate().map(|(index, done)| known(index, done)).collect()
}
