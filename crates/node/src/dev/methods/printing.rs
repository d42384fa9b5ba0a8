//! Prints what happens within an `eth_call` on a development node.

use alloy_primitives::Bytes;
use alloy_rpc_types_eth::TransactionRequest;
use warpline_calls::{CallError, CallOptions};

use super::{Call, CallContext, Fault, Registry};
use crate::{
    dev::terminal::{Names, Shown, console::Watched},
    rpc::methods::calls::{Arguments, Place, check_fields, execute, output, style},
};

pub(super) fn register(methods: &mut Registry) {
    methods.remove("eth_call").heavy("eth_call", call);
}

fn call(call: &Call, arguments: Arguments) -> Result<Bytes, Fault> {
    let called = execute(call, Place::Named, arguments, |context, request, options| {
        check_fields(call, request).map_err(CallError::Refused)?;
        let state = Watched::new(&context.state);
        let called = style(call).call(&context.engine, &context.header, &state, request, options);
        print(call, context, (request, options), state.was_called());
        called
    });
    output(call, called?.end)
}

/// Executes the call again with a tracer, if there is something to print. Returns `None` otherwise.
fn print(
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
