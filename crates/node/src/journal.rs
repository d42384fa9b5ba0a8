//! Describes new blocks to developers: the transactions, why some of them failed, and what
//! contracts print with `console.log`.
//!
//! ```text
//! block 5: 1 transaction, 51234 gas
//!   0x3c…f1: 0xf3…66 to 0x5F…3c, 51234 gas
//!     console.log: the balance is 7
//!     reverted: not the owner
//! ```
//!
//! The description is made after the block is published, so it delays no client.

mod console;

use std::{fmt::Write as _, sync::Arc};

use alloy_consensus::Transaction as _;
use alloy_rpc_types_trace::geth::{CallConfig, CallFrame, GethDebugTracingOptions, GethTrace};
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    task::spawn_blocking,
};
use warpline_calls::{InspectOptions, TracerOutput};
use warpline_primitives::RecoveredBlock;

use crate::{
    event::{ChainEvent, EventBlock},
    fork::Expected,
    rpc::RpcContext,
};

/// Receives the text for each block, without a line break at the end.
pub type Print = Arc<dyn Fn(&str) + Send + Sync>;

/// Maximum number of transactions to describe. Of a larger block, only their number is shown.
const MAX_TRANSACTIONS: usize = 10;

/// Prints all new blocks with transactions, until the node stops.
pub(crate) async fn print_blocks(
    mut events: Receiver<Arc<ChainEvent>>,
    context: RpcContext,
    print: Print,
) {
    // Contracts that were deployed before the start may use `console.log`, too.
    let has_old_contracts = context.reader.view().head().header.number > 0;
    let mut journal = Journal { context, uses_console: has_old_contracts };
    loop {
        match events.recv().await {
            Ok(event) => {
                let printed = Arc::clone(&print);
                let blocks = spawn_blocking(move || {
                    for block in &event.added {
                        if !block.block.transactions.is_empty() {
                            printed(&journal.describe(block));
                        }
                    }
                    journal
                });
                match blocks.await {
                    Ok(same) => journal = same,
                    Err(error) => {
                        tracing::error!(%error, "no more blocks are printed");
                        return;
                    }
                }
            }
            Err(RecvError::Lagged(missed)) => print(&format!("{missed} more blocks")),
            Err(RecvError::Closed) => return,
        }
    }
}

struct Journal {
    context: RpcContext,
    /// Whether contracts may contain calls of `console.log`. Without them, only failed transactions
    /// are executed again.
    uses_console: bool,
}

impl Journal {
    fn describe(&mut self, EventBlock { block, receipts, .. }: &EventBlock) -> String {
        let inputs = || block.transactions.iter().map(|transaction| transaction.input());
        self.uses_console = self.uses_console || inputs().any(|input| console::is_used_in(input));
        let count = block.transactions.len();
        let noun = if count == 1 { "transaction" } else { "transactions" };
        let mut text =
            format!("block {}: {count} {noun}, {} gas", block.header.number, block.header.gas_used);
        if count > MAX_TRANSACTIONS {
            return text;
        }
        let mut gas_before = 0;
        for (index, (transaction, receipt)) in
            block.transactions.iter().zip(&**receipts).enumerate()
        {
            let gas = receipt.cumulative_gas_used() - gas_before;
            gas_before = receipt.cumulative_gas_used();
            let (hash, sender) = (transaction.tx_hash(), transaction.signer());
            let target = match transaction.to() {
                Some(to) => format!("to {to}"),
                None => format!("creates {}", sender.create(transaction.nonce())),
            };
            let _ = write!(text, "\n  {hash}: {sender} {target}, {gas} gas");
            if !self.uses_console && receipt.status() {
                continue;
            }
            if let Some(frame) = self.trace(block, index) {
                console::calls(&frame, &mut |said| {
                    let _ = write!(text, "\n    console.log: {said}");
                });
                if !receipt.status() {
                    let _ = write!(text, "\n    {}", failure(&frame));
                }
            }
        }
        text
    }

    /// Returns the calls of a transaction. `None` if the state before the block is not available.
    fn trace(&self, block: &RecoveredBlock, index: usize) -> Option<CallFrame> {
        let view = self.context.reader.view();
        let parent = view.header(block.header.number.checked_sub(1)?).ok()??;
        let rules = self.context.rules_of_block(block.header.number);
        let rules = rules.rules_after(parent.header.number, parent.total_difficulty);
        let state = view.state_at(parent.header.number).ok()?;
        let state = state.expecting(|| Expected::block(block, &rules));
        let engine = self.context.engine.with_vm(crate::vm::ethereum(rules));
        let tracer = GethDebugTracingOptions::call_tracer(CallConfig::default());
        let limits = InspectOptions::default();
        let trace =
            crate::rollup::trace_transaction(&engine, block, &state, index, &tracer, limits);
        match &*trace.ok()? {
            TracerOutput::Geth(GethTrace::CallTracer(frame)) => Some(frame.clone()),
            _ => None,
        }
    }
}

/// Says why a transaction failed.
fn failure(frame: &CallFrame) -> String {
    let output = frame.output.clone().unwrap_or_default();
    match (&frame.revert_reason, &frame.error) {
        (Some(reason), _) => format!("reverted: {reason}"),
        (None, _) if output.len() >= 4 => {
            format!("reverted with {output}")
        }
        (None, Some(error)) => error.clone(),
        (None, None) => "failed".to_owned(),
    }
}
