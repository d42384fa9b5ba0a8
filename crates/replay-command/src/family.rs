//! What differs between the blocks of Ethereum and those of an OP Stack rollup, for the commands that execute both.

use std::{error::Error, path::PathBuf};

use alloy_consensus::transaction::SignerRecoverable;
use alloy_evm::{EvmFactory, FromRecoveredTx};
use alloy_rlp::{Decodable, Encodable};
use warpline_chain::ChainConfig;
use warpline_engine::{
    BlockVm, ChargedVm, Engine, Ethereum, ExecuteOptions, ExecutionError, Strategy, erased,
};
use warpline_op::{OpInput, OpStack};
use warpline_primitives::{
    BlockOutput, CommitObserver, MemoryState, RecoveredBlock, SenderSource, StateSource,
};
use warpline_replay::{
    BlockInput, Capture, Captured, Captures, ChainTest, InputError, Origin, ParentState,
    PendingSenders, Proof, ProofLevel, verify, verify_results,
};
use warpline_trie::StateTrie;

pub type Failure = Box<dyn Error + Send + Sync>;
pub type InputOf<V> = BlockInput<<V as BlockVm>::Transaction>;
pub type BlockOf<V> = RecoveredBlock<<V as BlockVm>::Transaction>;
pub type OutputOf<V> = BlockOutput<<V as BlockVm>::Receipt>;

/// A kind of chain.
pub trait Family:
    ChargedVm<
        Factory: EvmFactory<Tx: FromRecoveredTx<<Self as BlockVm>::Transaction>>,
        Transaction: Clone + Decodable + Encodable + SignerRecoverable,
        Receipt: Sync,
    >
{
    /// Checks the rules that need no execution.
    fn check(input: &InputOf<Self>) -> Result<(), Failure>;

    /// Compares `output` with the header, as far as the parent state allows.
    fn verify(
        engine: &Engine<Self>,
        input: &InputOf<Self>,
        output: &OutputOf<Self>,
    ) -> Result<Proof, Failure>;

    /// Compares the parts of `output` that need no state trie.
    fn verify_receipts(input: &InputOf<Self>, output: &OutputOf<Self>) -> Result<(), Failure>;

    /// Compares what the header says about the state `after` the block, apart from its root.
    fn verify_state(_input: &InputOf<Self>, _after: &StateTrie) -> Result<(), Failure> {
        Ok(())
    }

    /// A part of the header that remains unchecked even with a verified state root.
    fn unchecked(_input: &InputOf<Self>) -> Option<&'static str> {
        None
    }

    /// Executes with plain revm.
    fn reference<S: StateSource>(
        engine: &Engine<Self>,
        block: &BlockOf<Self>,
        state: &S,
    ) -> Result<OutputOf<Self>, ExecutionError<S::Error>>;

    /// Executes with revm and its caches, while other threads recover `senders`.
    fn baseline(
        engine: &Engine<Self>,
        input: &InputOf<Self>,
        senders: &dyn SenderSource,
    ) -> Result<OutputOf<Self>, Failure>;

    /// Prepares the recovery of the senders.
    fn senders(input: &InputOf<Self>) -> PendingSenders<'_, Self::Transaction>;
}

impl Family for Ethereum {
    fn check(input: &BlockInput) -> Result<(), Failure> {
        Ok(input.check()?)
    }

    fn verify(engine: &Engine, input: &BlockInput, output: &BlockOutput) -> Result<Proof, Failure> {
        // Receipts before Byzantium contain state roots. They take an execution of their own, because the observer
        // would slow down a timed one.
        let mut roots = input.transaction_roots();
        if let Some(roots) = &mut roots {
            let observer: &mut dyn CommitObserver = roots;
            engine.execute_with(
                &input.block,
                &input.parent,
                ExecuteOptions::default().observed_by(observer),
            )?;
        }
        Ok(input.verify(output, roots.as_ref())?)
    }

    fn verify_receipts(input: &BlockInput, output: &BlockOutput) -> Result<(), Failure> {
        Ok(verify(&input.block, &no_trie(), &input.chain, output, None).map(drop)?)
    }

    fn reference<S: StateSource>(
        engine: &Engine,
        block: &RecoveredBlock,
        state: &S,
    ) -> Result<BlockOutput, ExecutionError<S::Error>> {
        engine.execute_reference(block, state)
    }

    fn baseline(
        engine: &Engine<Self>,
        input: &InputOf<Self>,
        senders: &dyn SenderSource,
    ) -> Result<OutputOf<Self>, Failure> {
        Ok(engine.execute_baseline(&input.block, senders, &erased(&input.parent))?)
    }

    fn senders(input: &BlockInput) -> PendingSenders<'_> {
        PendingSenders::new(&input.block, &input.chain)
    }
}

impl Family for OpStack {
    fn check(input: &OpInput) -> Result<(), Failure> {
        Ok(warpline_op::check(input)?)
    }

    fn verify(
        _: &Engine<Self>,
        input: &OpInput,
        output: &OutputOf<Self>,
    ) -> Result<Proof, Failure> {
        Ok(warpline_op::verify(input, output)?)
    }

    fn verify_receipts(input: &OpInput, output: &OutputOf<Self>) -> Result<(), Failure> {
        Ok(verify_results(&input.block, &no_trie(), &input.chain, output).map(drop)?)
    }

    fn unchecked(input: &OpInput) -> Option<&'static str> {
        (!warpline_op::knows_withdrawals_root(input)).then_some("withdrawals root")
    }

    fn verify_state(input: &OpInput, after: &StateTrie) -> Result<(), Failure> {
        Ok(warpline_op::check_withdrawals_root(input, after)?)
    }

    fn reference<S: StateSource>(
        engine: &Engine<Self>,
        block: &BlockOf<Self>,
        state: &S,
    ) -> Result<OutputOf<Self>, ExecutionError<S::Error>> {
        warpline_op::execute_reference(engine, block, state)
    }

    fn baseline(
        engine: &Engine<Self>,
        input: &InputOf<Self>,
        senders: &dyn SenderSource,
    ) -> Result<OutputOf<Self>, Failure> {
        Ok(warpline_op::execute_baseline(engine, &input.block, senders, &erased(&input.parent))?)
    }

    fn senders(input: &OpInput) -> PendingSenders<'_, Self::Transaction> {
        PendingSenders::with(&input.block, warpline_op::senders_of)
    }
}

fn no_trie() -> ParentState {
    ParentState::Snapshot(MemoryState::default())
}

/// A block of any family, with its virtual machine.
pub enum AnyBlock {
    Ethereum(Ethereum, Box<BlockInput>),
    OpStack(OpStack, Box<OpInput>),
}

/// Evaluates an expression for the virtual machine and the input in an [`AnyBlock`].
#[doc(hidden)]
#[macro_export]
macro_rules! of_any_family {
    ($block:expr, |$vm:pat_param, $input:ident| $value:expr) => {
        match $block {
            $crate::family::AnyBlock::Ethereum($vm, $input) => $value,
            $crate::family::AnyBlock::OpStack($vm, $input) => $value,
        }
    };
}
pub use of_any_family;

impl AnyBlock {
    /// Prepares a captured block for execution.
    pub fn of(capture: Capture, origin: Origin) -> Result<Self, InputError> {
        Ok(match OpStack::new(capture.chain.clone()) {
            Ok(vm) => Self::OpStack(vm, Box::new(warpline_op::input_of(capture, origin)?)),
            Err(_) => capture.into_input(origin)?.into(),
        })
    }
}

impl From<BlockInput> for AnyBlock {
    fn from(input: BlockInput) -> Self {
        Self::Ethereum(Ethereum::new(input.chain.clone()), Box::new(input))
    }
}

/// As [`warpline_replay::Input`], for blocks of any family.
pub enum Input {
    Block(AnyBlock),
    ChainTest(Box<ChainTest>),
    Skipped(Origin),
}

/// The inputs in `paths`; see [`warpline_replay::Inputs::of_chain`].
pub fn inputs(
    paths: &[PathBuf],
    chain: Option<ChainConfig>,
) -> impl Iterator<Item = Result<Input, InputError>> {
    Captures::of_chain(paths, chain).map(|captured| {
        Ok(match captured? {
            Captured::Block(origin, capture) => Input::Block(AnyBlock::of(*capture, origin)?),
            Captured::ChainTest(test) => Input::ChainTest(test),
            Captured::Skipped(origin) => Input::Skipped(origin),
        })
    })
}

/// Executes a block sequentially and verifies the output.
pub fn proven<V: Family>(
    engine: &Engine<V>,
    input: &InputOf<V>,
) -> Result<(OutputOf<V>, Proof), Failure> {
    let prove = || -> Result<_, Failure> {
        V::check(input)?;
        let output = engine.execute_with(&input.block, &input.parent, Strategy::Sequential)?;
        let proof = V::verify(engine, input, &output)?;
        Ok((output, proof))
    };
    prove().map_err(|error| match input.chain.too_old_for(&input.block.header) {
        Some(age) => age.explain(error).into(),
        None => error,
    })
}

/// The part of the header that proves a result of this level.
pub const fn level_name(level: ProofLevel) -> &'static str {
    match level {
        ProofLevel::StateRoot => "state root",
        ProofLevel::ReceiptsRoot => "receipts root",
        ProofLevel::GasAndBloom => "gas and bloom",
    }
}
