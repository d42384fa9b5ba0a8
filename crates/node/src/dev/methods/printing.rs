//! Prints what happens within an `eth_call` on a development node.

use alloy_rpc_types_eth::TransactionRequest;
use warpline_calls::CallOptions;

use super::Call;
use crate::{
    dev::terminal::{Names, Shown},
    rpc::methods::execution::CallContext,
};

/// Executes the call again with a tracer, if there is something to print. Returns `None` otherwise.
pub(crate) fn print(
    call: &Call,
    context: &CallContext,
    (request, options): (&TransactionRequest, CallOptions<'_>),
    has_called_console: bool,
) -> Option<()> {
    let dev = call.node.dev().ok()?;
    let console = has_called_console && dev.options().prints_console;
    let shown = Shown { console, tree: dev.options().prints_traces };
    if !(shown.console || shown.tree) || !dev.terminal.is_on() {
        return None;
    }
    let CallContext { engine, header, state, .. } = context;
    let options = CallOptions { memory: Some(&call.node.trace_memory), ..options };
    let trace =
        warpline_calls::trace_call(engine, header, state, request, &shown.tracer(), options);
    let trace = trace.ok()?;
    let frame = Shown::frame(&trace)?;
    let target = request.to.and_then(|kind| kind.into_to());
    let target = target.map_or_else(|| "creates a contract".to_owned(), |to| format!("to {to}"));
    let mut text = format!("eth_call: {} {target}", frame.from);
    shown.describe(frame, &Names::new(&call.context().abis, state), "    ", &mut text);
    dev.terminal.print(text);
    Some(())
}
