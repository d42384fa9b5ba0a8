//! Executes calls and traces in the [`tight`] loop, as the transactions of a block are.
//!
//! A call can run for much longer than its caller waits, long before it is out of gas. So it stops at a checkpoint
//! after each [slice](SLICE) of gas and after each precompile, where its database may end it.

mod inspected;

use alloy_evm::{Database, eth::EthEvmContext};
use revm::{
    Inspector,
    context::{
        TxEnv,
        result::{EVMError, ResultAndState},
    },
    handler::{
        EthFrame, EvmTr as _, FrameInitOrResult, FrameResult, ItemOrResult, PrecompileProvider,
    },
    inspector::{InspectorEvmTr as _, handler::frame_end},
    interpreter::{InterpreterResult, interpreter_action::FrameInit},
};

use super::{
    Charges, PlainEvm, SLICE,
    plain::{Failure, transact_in},
    tight::{self, Fuel, Tables},
};
use inspected::Inspected;

/// What the inspector of a call sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inspection {
    /// Nothing.
    Off,
    /// Frames, logs, and each instruction that uses the host or ends its frame. It misses most instructions that only
    /// compute, so the call runs almost as fast as without an inspector.
    Effects,
    /// Each instruction. revm executes them all.
    Instructions,
}

/// Executes `tx` with the result of [`transact_plainly`](super::transact_plainly), and commits nothing. An error of
/// `checkpoint` ends the execution like a failed read.
///
/// # Errors
/// If the transaction is invalid, or the database or `checkpoint` fails.
pub fn transact_call<DB, I, P>(
    evm: &mut PlainEvm<DB, I, P>,
    tx: TxEnv,
    charges: impl Charges,
    inspection: Inspection,
    checkpoint: fn(&mut DB) -> Result<(), DB::Error>,
) -> Result<ResultAndState, EVMError<DB::Error>>
where
    DB: Database,
    I: Inspector<EthEvmContext<DB>>,
    P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
{
    transact_in(evm, tx, charges, &mut |evm, first| {
        let fuel = Fuel { left: SLICE, spent: 0 };
        Frames { evm, inspection, checkpoint, fuel }.run(first)
    })
}

/// The frames of one running call.
struct Frames<'e, DB: Database, I, P> {
    evm: &'e mut PlainEvm<DB, I, P>,
    inspection: Inspection,
    checkpoint: fn(&mut DB) -> Result<(), DB::Error>,
    fuel: Fuel,
}

impl<DB, I, P> Frames<'_, DB, I, P>
where
    DB: Database,
    I: Inspector<EthEvmContext<DB>>,
    P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
{
    fn run(&mut self, first: FrameInit) -> Result<FrameResult, Failure<DB>> {
        if let Some(result) = self.begin(first)? {
            return Ok(result);
        }
        loop {
            let result = match self.run_frame()? {
                ItemOrResult::Item(init) => {
                    let Some(result) = self.begin(init)? else { continue };
                    // The fuel does not count a precompile's gas, and one call of it can take seconds.
                    if matches!(&result, FrameResult::Call(call) if call.was_precompile_called) {
                        self.refill(0)?;
                    }
                    result
                }
                ItemOrResult::Result(result) => result,
            };
            if let Some(result) = self.evm.frame_return_result(result)? {
                return Ok(result);
            }
        }
    }

    /// Begins a frame. Returns `None` if the frame is now running, else its result.
    fn begin(&mut self, init: FrameInit) -> Result<Option<FrameResult>, Failure<DB>> {
        let begun = match self.inspection {
            Inspection::Off => self.evm.frame_init(init)?,
            Inspection::Effects | Inspection::Instructions => self.evm.inspect_frame_init(init)?,
        };
        Ok(match begun {
            ItemOrResult::Item(_) => None,
            ItemOrResult::Result(result) => Some(result),
        })
    }

    /// Runs the innermost frame until it calls or ends.
    fn run_frame(&mut self) -> Result<FrameInitOrResult<EthFrame>, Failure<DB>> {
        let action = loop {
            let PlainEvm { ctx, inspector, instruction, frame_stack, .. } = &mut *self.evm;
            let interpreter = &mut frame_stack.get().interpreter;
            let tables = Tables(instruction.instruction_table(), instruction.gas_table());
            let ran = if self.inspection == Inspection::Off {
                tight::run(interpreter, tables, ctx, &mut self.fuel, ())
            } else {
                let sees_all = self.inspection == Inspection::Instructions;
                let steps = Inspected { inspector, sees_all };
                tight::run(interpreter, tables, ctx, &mut self.fuel, steps)
            };
            match ran {
                Ok(action) => break action,
                Err(needs) => self.refill(needs)?,
            }
        };
        let PlainEvm { ctx, inspector, frame_stack, .. } = &mut *self.evm;
        let frame = frame_stack.get();
        let mut next = frame.process_next_action::<_, Failure<DB>>(ctx, action)?;
        if let ItemOrResult::Result(result) = &mut next {
            if self.inspection != Inspection::Off {
                frame_end(ctx, inspector, &frame.input, result);
            }
            frame.set_finished(true);
        }
        Ok(next)
    }

    /// Stops at a checkpoint, and gets at least the gas that the next instruction `needs`.
    #[cold]
    fn refill(&mut self, needs: u64) -> Result<(), Failure<DB>> {
        self.fuel.left = needs.max(SLICE);
        (self.checkpoint)(&mut self.evm.ctx.journaled_state.database).map_err(EVMError::Database)
    }
}
