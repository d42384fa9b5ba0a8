//! Shows revm's steps in the [`tight`] loop to an inspector, with the hooks and the order of
//! [`inspect_instructions`](revm::inspector::inspect_instructions).

use alloy_evm::{Database, eth::EthEvmContext};
use revm::{
    Inspector, JournalEntry,
    interpreter::{InstructionResult, Interpreter, interpreter_types::LoopControl as _},
};

use crate::vm::tight::{self, Steps, Tables};

/// The steps of an inspected frame.
pub(super) struct Inspected<'i, I> {
    pub(super) inspector: &'i mut I,
    /// Whether revm executes the common instructions too, so that the inspector sees them.
    pub(super) sees_all: bool,
}

impl<DB: Database, I: Inspector<EthEvmContext<DB>>> Steps<EthEvmContext<DB>> for Inspected<'_, I> {
    #[inline(always)]
    fn run_common(
        &mut self,
        interpreter: &mut Interpreter,
        withheld: u64,
        _host: &mut EthEvmContext<DB>,
    ) {
        // An inspector can end a frame before its first instruction.
        if !self.sees_all && interpreter.bytecode.is_not_end() {
            tight::run_common(interpreter, withheld);
        }
    }

    #[inline]
    fn step(
        &mut self,
        interpreter: &mut Interpreter,
        tables: Tables<'_, EthEvmContext<DB>>,
        host: &mut EthEvmContext<DB>,
    ) -> Result<(), InstructionResult> {
        self.inspector.step(interpreter, host);
        goes_on(interpreter)?;
        let earlier_entries = host.journaled_state.journal.len();
        let earlier_logs = host.journaled_state.logs.len();
        if let Err(end) = tables.step(interpreter, host)
            && interpreter.bytecode.action().is_none()
        {
            interpreter.halt(end);
        }
        for index in earlier_logs..host.journaled_state.logs.len() {
            let Some(log) = host.journaled_state.logs.get(index).cloned() else { break };
            self.inspector.log_full(interpreter, host, log);
        }
        self.inspector.step_end(interpreter, host);
        goes_on(interpreter).inspect_err(|end| {
            let new_entries = host.journaled_state.journal.get(earlier_entries..);
            if *end == InstructionResult::SelfDestruct
                && let Some(
                    JournalEntry::AccountDestroyed { address, target, had_balance, .. }
                    | JournalEntry::BalanceTransfer {
                        from: address,
                        to: target,
                        balance: had_balance,
                    },
                ) = new_entries.and_then(<[_]>::last)
            {
                self.inspector.selfdestruct(*address, *target, *had_balance);
            }
        })
    }
}

/// Fails if the frame has its next action, which an instruction or the inspector has set.
#[inline(always)]
fn goes_on(interpreter: &mut Interpreter) -> Result<(), InstructionResult> {
    if interpreter.bytecode.is_not_end() {
        return Ok(());
    }
    Err(interpreter.bytecode.instruction_result().unwrap_or(InstructionResult::Suspend))
}
