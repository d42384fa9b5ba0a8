//! What differs between the blocks of Ethereum and those of an OP Stack rollup.

use std::error::Error;

use warpline_engine::{ChargedVm, Engine, Ethereum, ExecuteOptions, ExecutionError, Strategy};
use warpline_op::OpStack;
use warpline_primitives::{BlockOutput, CommitObserver};
use warpline_replay::{BlockInput, Capture, InputError, Origin, ParentStateError, Proof};

/// A broken rule, or a difference from the header.
pub(crate) type Difference = Box<dyn Error>;
type Input<V> = BlockInput<<V as warpline_engine::BlockVm>::Transaction>;
type Executed<T> = Result<T, ExecutionError<ParentStateError>>;

/// A kind of chain.
pub(crate) trait Family: ChargedVm {
    fn input(capture: Capture, origin: Origin) -> Result<Input<Self>, InputError>;

    /// Checks the rules that need no execution.
    fn check(input: &Input<Self>) -> Result<(), Difference>;

    /// Compares `output` with the header.
    fn verify(
        engine: &Engine<Self>,
        input: &Input<Self>,
        output: &BlockOutput<Self::Receipt>,
    ) -> Executed<Result<Proof, Difference>>;

    /// Executes with plain revm.
    fn reference(
        engine: &Engine<Self>,
        input: &Input<Self>,
    ) -> Executed<BlockOutput<Self::Receipt>>;
}

impl Family for Ethereum {
    fn input(capture: Capture, origin: Origin) -> Result<BlockInput, InputError> {
        capture.into_input(origin)
    }

    fn check(input: &BlockInput) -> Result<(), Difference> {
        Ok(input.check()?)
    }

    fn verify(
        engine: &Engine,
        input: &BlockInput,
        output: &BlockOutput,
    ) -> Executed<Result<Proof, Difference>> {
        // Receipts before Byzantium contain state roots. This takes another execution.
        let mut roots = input.transaction_roots();
        if let Some(roots) = &mut roots {
            let observer: &mut dyn CommitObserver = roots;
            let options = ExecuteOptions::from(Strategy::Sequential).observed_by(observer);
            engine.execute_with(&input.block, &input.parent, options)?;
        }
        Ok(input.verify(output, roots.as_ref()).map_err(Into::into))
    }

    fn reference(engine: &Engine, input: &BlockInput) -> Executed<BlockOutput> {
        engine.execute_reference(&input.block, &input.parent)
    }
}

impl Family for OpStack {
    fn input(capture: Capture, origin: Origin) -> Result<Input<Self>, InputError> {
        warpline_op::input_of(capture, origin)
    }

    fn check(input: &Input<Self>) -> Result<(), Difference> {
        Ok(warpline_op::check(input)?)
    }

    fn verify(
        _: &Engine<Self>,
        input: &Input<Self>,
        output: &BlockOutput<Self::Receipt>,
    ) -> Executed<Result<Proof, Difference>> {
        Ok(warpline_op::verify(input, output).map_err(Into::into))
    }

    fn reference(
        engine: &Engine<Self>,
        input: &Input<Self>,
    ) -> Executed<BlockOutput<Self::Receipt>> {
        warpline_op::execute_reference(engine, &input.block, &input.parent)
    }
}
