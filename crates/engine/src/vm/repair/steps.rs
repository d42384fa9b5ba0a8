//! Shows the instructions of a frame to the [`Recorder`].

use alloy_evm::{Database, eth::EthEvmContext};
use alloy_primitives::{Address, U256};
use revm::{
    bytecode::opcode::{SLOAD, SSTORE},
    interpreter::{InstructionResult, Interpreter, interpreter_types::Jumps as _},
    state::EvmStorageSlot,
};

use super::{Operands, Recorder, RecorderOf};
use crate::vm::tight::{self, Steps, Tables};

/// Runs a frame while its database records. A frame without derived words runs in the usual loop, and shows only its
/// loads and stores.
pub(in crate::vm) struct Recording<DB> {
    recorder: RecorderOf<DB>,
    /// Whether the frame has derived words.
    is_watched: bool,
}

type Outcome = Result<(), InstructionResult>;

impl<DB: Database> Recording<DB> {
    pub(in crate::vm) fn new(recorder: RecorderOf<DB>, db: &mut DB) -> Self {
        Self { recorder, is_watched: recorder(db).frame.has_derived_words() }
    }

    fn recorder<'c>(&self, context: &'c mut EthEvmContext<DB>) -> &'c mut Recorder {
        (self.recorder)(&mut context.journaled_state.database)
    }

    fn load(
        &mut self,
        interpreter: &mut Interpreter,
        tables: Tables<'_, EthEvmContext<DB>>,
        context: &mut EthEvmContext<DB>,
    ) -> Outcome {
        let key = interpreter.stack.peek(0).unwrap_or_default();
        self.recorder(context).forget_offer();
        tables.step(interpreter, context)?;
        let recorder = self.recorder(context);
        recorder.loaded(interpreter.input.target_address, key, interpreter.stack.len() - 1);
        self.is_watched = recorder.frame.has_derived_words();
        Ok(())
    }

    fn store(
        &mut self,
        interpreter: &mut Interpreter,
        tables: Tables<'_, EthEvmContext<DB>>,
        context: &mut EthEvmContext<DB>,
    ) -> Outcome {
        let address = interpreter.input.target_address;
        let recorder = self.recorder(context);
        recorder.forget_offer();
        let Some(store) = recorder.begin_store(operands(interpreter)) else {
            return tables.step(interpreter, context);
        };
        let was_concerned = recorder.concerns(address, store);
        let earlier = was_concerned.then(|| slot(context, address, store.key)).flatten();
        let present = earlier.map(|slot| slot.present_value);
        let outcome = tables.step(interpreter, context);
        if was_concerned || self.recorder(context).has_offer() {
            let original = slot(context, address, store.key).map(|slot| slot.original_value);
            let recorder = self.recorder(context);
            match original.filter(|_| outcome.is_ok()) {
                Some(original) => {
                    recorder.stored(address, store, [original, present.unwrap_or(original)])
                }
                // With other values, the gas might suffice.
                None => recorder.give_up(),
            }
            self.is_watched = recorder.frame.has_derived_words();
        }
        outcome
    }
}

impl<DB: Database> Steps<EthEvmContext<DB>> for Recording<DB> {
    #[inline(always)]
    fn run_common(
        &mut self,
        interpreter: &mut Interpreter,
        withheld: u64,
        context: &mut EthEvmContext<DB>,
    ) {
        if self.is_watched {
            let recorder = self.recorder(context);
            tight::run_watched(interpreter, withheld, recorder);
            self.is_watched = recorder.frame.has_derived_words();
        }
        if !self.is_watched {
            tight::run_common(interpreter, withheld);
        }
    }

    #[inline(always)]
    fn step(
        &mut self,
        interpreter: &mut Interpreter,
        tables: Tables<'_, EthEvmContext<DB>>,
        context: &mut EthEvmContext<DB>,
    ) -> Outcome {
        let op = interpreter.bytecode.opcode();
        if op == SSTORE {
            return self.store(interpreter, tables, context);
        }
        if self.is_watched {
            self.recorder(context).follow(op, operands(interpreter));
        }
        if op == SLOAD {
            return self.load(interpreter, tables, context);
        }
        tables.step(interpreter, context)
    }
}

fn operands(interpreter: &Interpreter) -> Operands<'_> {
    Operands { height: interpreter.stack.len(), words: interpreter.stack.data() }
}

/// The slot in the journal, if the transaction has read it.
fn slot<DB: Database>(
    context: &EthEvmContext<DB>,
    address: Address,
    key: U256,
) -> Option<&EvmStorageSlot> {
    context.journaled_state.inner.state.get(&address)?.storage.get(&key)
}
