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

use std::{fmt::Write as _, sync::Arc};

use alloy_consensus::Transaction as _;
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    task::spawn_blocking,
};
use warpline_calls::InspectOptions;
use warpline_primitives::RecoveredBlock;

use crate::{
    DevAccounts, Sequencer,
    event::{ChainEvent, EventBlock},
    fork::Expected,
    rpc::RpcContext,
    terminal::{Entry, Names, Shown, Terminal, failure},
};

/// Receives the text for each block, without a line break at the end.
pub type Print = Arc<dyn Fn(&str) + Send + Sync>;

/// Maximum number of transactions to describe. Of a larger block, only their number is shown.
const MAX_TRANSACTIONS: usize = 10;
/// The same limit for a node that prints traces. Each trace executes the earlier transactions of its block again.
const MAX_TRACED_TRANSACTIONS: usize = 200;

/// Prints all new blocks with transactions and the texts of methods, until the node stops.
pub(crate) fn print_blocks(
    mut events: Receiver<Arc<ChainEvent>>,
    context: RpcContext,
    print: Print,
) -> impl Future<Output = ()> {
    let journal = Arc::new(Journal { context, print, own_terminal: Terminal::default() });
    // Contracts that were deployed before the start may use `console.log`, too.
    if journal.context.reader.view().head().header.number > 0 {
        journal.terminal().expect_console();
    }
    let mut entries = journal.terminal().connect();
    async move {
        loop {
            let journal = Arc::clone(&journal);
            let printed = tokio::select! {
                // A flush must not overtake the blocks before it.
                biased;
                event = events.recv() => match event {
                    Ok(event) => spawn_blocking(move || journal.print_event(&event)),
                    Err(RecvError::Lagged(missed)) => {
                        spawn_blocking(move || journal.print_missed(missed))
                    }
                    Err(RecvError::Closed) => return,
                },
                Some(entry) = entries.recv() => spawn_blocking(move || journal.print_entry(entry)),
            };
            if let Err(error) = printed.await {
                tracing::error!(%error, "no more blocks are printed");
                return;
            }
        }
    }
}

struct Journal {
    context: RpcContext,
    print: Print,
    /// For a node that is not for development.
    own_terminal: Terminal,
}

impl Journal {
    fn dev(&self) -> Option<&DevAccounts> {
        self.context.sequencer.as_ref().and_then(Sequencer::dev)
    }

    fn terminal(&self) -> &Terminal {
        self.dev().map_or(&self.own_terminal, |dev| &dev.terminal)
    }

    fn print_event(&self, event: &ChainEvent) {
        for block in event.added.iter().filter(|it| !it.block.transactions.is_empty()) {
            block.block.transactions.iter().for_each(|it| self.terminal().inspect(it.input()));
            if self.terminal().is_on() {
                (self.print)(&self.describe(block));
            }
        }
    }

    fn print_missed(&self, blocks: u64) {
        if self.terminal().is_on() {
            (self.print)(&format!("{blocks} more blocks"));
        }
    }

    fn print_entry(&self, entry: Entry) {
        match entry {
            Entry::Text(text) => (self.print)(&text),
            // The method may have stopped waiting.
            Entry::Flush(done) => _ = done.send(()),
        }
        match self.terminal().take_dropped() {
            0 => {}
            dropped => (self.print)(&format!("{dropped} more calls")),
        }
    }

    fn describe(&self, EventBlock { block, receipts, .. }: &EventBlock) -> String {
        let options = self.dev().map(DevAccounts::options);
        let shown = Shown {
            console: self.terminal().uses_console() && options.is_none_or(|it| it.prints_console),
            tree: options.is_some_and(|it| it.prints_traces),
        };
        let count = block.transactions.len();
        let noun = if count == 1 { "transaction" } else { "transactions" };
        let mut text =
            format!("block {}: {count} {noun}, {} gas", block.header.number, block.header.gas_used);
        if count > if shown.tree { MAX_TRACED_TRANSACTIONS } else { MAX_TRANSACTIONS } {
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
            if shown.console || shown.tree || !receipt.status() {
                self.add_calls(block, index, shown, &mut text);
            }
        }
        text
    }

    /// Describes the calls of a transaction. `None` if the state before the block is not available.
    fn add_calls(
        &self,
        block: &RecoveredBlock,
        index: usize,
        shown: Shown,
        text: &mut String,
    ) -> Option<()> {
        let view = self.context.reader.view();
        let parent = view.header(block.header.number.checked_sub(1)?).ok()??;
        let rules = self.context.rules_of_block(block.header.number);
        let rules = rules.rules_after(parent.header.number, parent.total_difficulty);
        let state = view.state_at(parent.header.number).ok()?;
        let state = state.expecting(|| Expected::block(block, &rules));
        let engine = self.context.engine.with_vm(crate::vm::ethereum(rules));
        let (tracer, limits) = (shown.tracer(), InspectOptions::default());
        let trace =
            crate::rollup::trace_transaction(&engine, block, &state, index, &tracer, limits);
        let trace = trace.ok()?;
        let frame = Shown::frame(&trace)?;
        // The newest state also has the contracts that this block has created.
        let (abis, newest) = (&self.context.abis, view.state());
        shown.describe(frame, &Names::new(abis, &newest), "    ", text);
        if frame.error.is_some() && !shown.tree {
            let _ = write!(text, "\n    {}", failure(frame, abis));
        }
        Some(())
    }
}
