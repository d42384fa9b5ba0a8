//! Lets the engine end an execution that does not read the state.
//!
//! The interpreter runs on *fuel*: a slice of the transaction's gas. When the fuel ends, the interpreter stops at a
//! *checkpoint* and asks the worker's database for more. Precompiles and long hashes cannot stop half-way, so they ask
//! for their whole gas in advance. The transaction observes none of this.

use alloy_evm::Database;
use alloy_primitives::Address;
use revm::{
    context::result::EVMError,
    handler::FrameResult,
    interpreter::{CallInputs, FrameInput, InstructionResult, interpreter_action::FrameInit},
    state::EvmState,
};

use super::{BalanceUses, eip7610, evm::Inner, repair::RecorderOf, tight::Fuel};

/// The gas between two checkpoints. Most kinds of gas take far below a millisecond for it.
pub(crate) const SLICE: u64 = if cfg!(feature = "model") { 1 << 6 } else { 1 << 14 };

/// The engine's means to end executions whose results it no longer needs. See
/// [`BlockVm::supervise`](crate::BlockVm::supervise).
#[derive(Debug)]
pub struct Supervisor<DB: Database> {
    /// The gas between two checkpoints.
    pub(crate) slice: u64,
    /// Decides at a checkpoint. An error ends the execution like a failed read.
    pub(crate) check: fn(&mut DB, &Checkpoint<'_>) -> Result<(), DB::Error>,
    /// Gets the gas that instructions and precompiles have spent, before each checkpoint and at the end.
    pub(crate) count: fn(&mut DB, u64),
    /// `None` for a database that never records.
    pub(crate) recorder: Option<RecorderOf<DB>>,
}

impl<DB: Database> Supervisor<DB> {
    /// A checkpoint for an EVM that does not build on [`DeferringEvm`](crate::DeferringEvm). Call it about every 16,000
    /// gas, and before a long step that cannot stop. The call may wait for earlier transactions.
    ///
    /// `spent` is the gas since the transaction's last checkpoint, and `next` the most gas until the following one.
    ///
    /// # Errors
    /// If the engine no longer needs the result. End the transaction with this error, as after a failed read.
    pub fn checkpoint(&self, db: &mut DB, spent: u64, next: u64) -> Result<(), DB::Error> {
        (self.count)(db, spent);
        let balances = &BalanceUses::default();
        let step = Step { gas: next, may_be_proof: true };
        (self.check)(db, &Checkpoint { step, journal: &EvmState::default(), balances })
    }
}

/// The work between two checkpoints. Nothing can interrupt it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    /// The most gas that it spends, apart from the last instruction.
    pub(crate) gas: u64,
    /// Whether it may verify a proof. Ordinary blocks have no other long steps.
    pub(crate) may_be_proof: bool,
}

impl Step {
    /// A step that verifies no proof.
    pub(crate) const fn plain(gas: u64) -> Self {
        Self { gas, may_be_proof: false }
    }

    fn of_precompile(address: Address, gas: u64) -> Self {
        // SHA-256, RIPEMD-160, the identity, modular exponentiation and BLAKE2.
        let others = [2, 3, 4, 5, 9].map(Address::with_last_byte);
        Self { gas, may_be_proof: !others.contains(&address) }
    }
}

/// An execution that asks for more fuel.
pub(crate) struct Checkpoint<'c> {
    pub(crate) step: Step,
    /// The journal so far.
    pub(crate) journal: &'c EvmState,
    /// The uses of balances so far.
    pub(crate) balances: &'c BalanceUses,
}

/// The fuel of one execution, and its source.
pub(super) struct Tank<'s, DB: Database> {
    supervisor: Option<&'s Supervisor<DB>>,
    pub(super) fuel: Fuel,
}

impl<'s, DB: Database> Tank<'s, DB> {
    pub(super) fn new(supervisor: Option<&'s Supervisor<DB>>) -> Self {
        let left = supervisor.map_or(u64::MAX, |it| it.slice);
        Self { supervisor, fuel: Fuel { left, spent: 0 } }
    }

    /// Reports the spent gas.
    pub(super) fn count<I>(&mut self, evm: &mut Inner<DB, I>) {
        if let Some(Supervisor { count, .. }) = self.supervisor {
            count(&mut evm.ctx.journaled_state.database, std::mem::take(&mut self.fuel.spent));
        }
    }

    /// Stops at a checkpoint, and gets at least the gas of the `next` step.
    #[cold]
    pub(super) fn refill<I>(
        &mut self,
        evm: &mut Inner<DB, I>,
        balances: &BalanceUses,
        next: Step,
    ) -> Result<(), EVMError<DB::Error>> {
        self.count(evm);
        let Some(Supervisor { slice, check, .. }) = self.supervisor else {
            self.fuel.left = u64::MAX;
            return Ok(());
        };
        self.fuel.left = next.gas.max(*slice);
        let step = Step { gas: self.fuel.left, ..next };
        let state = &mut evm.ctx.journaled_state;
        let checkpoint = Checkpoint { step, journal: &state.inner.state, balances };
        check(&mut state.database, &checkpoint).map_err(EVMError::Database)
    }

    /// Begins a frame as [`eip7610::init_frame`] does.
    ///
    /// Only a precompile knows its price, and it checks the price before it works. So it gets no more gas than there is
    /// fuel. If that is too little, revm undoes the call, and the next attempt gets twice as much.
    #[inline]
    pub(super) fn init_frame<I>(
        &mut self,
        evm: &mut Inner<DB, I>,
        balances: &BalanceUses,
        init: FrameInit,
    ) -> Result<Option<FrameResult>, EVMError<DB::Error>> {
        let (FrameInput::Call(call), Some(Supervisor { slice, .. })) =
            (&init.frame_input, self.supervisor)
        else {
            return eip7610::init_frame(evm, init);
        };
        let Some(is_foreign) = evm.precompiles.is_foreign(&call.bytecode_address) else {
            return eip7610::init_frame(evm, init);
        };
        // The result of a chain's own precompile may depend on its gas, so it gets all of it.
        if is_foreign && self.fuel.left == 0 {
            self.refill(evm, balances, Step::plain(0))?;
        }
        loop {
            let gas_limit = call.gas_limit.min(if is_foreign { u64::MAX } else { self.fuel.left });
            let frame_input = FrameInput::Call(Box::new(CallInputs { gas_limit, ..*call.clone() }));
            let attempt = FrameInit { frame_input, depth: init.depth, memory: init.memory.clone() };
            let Some(mut frame) = eip7610::init_frame(evm, attempt)? else { return Ok(None) };
            let end = frame.instruction_result();
            if end == InstructionResult::PrecompileOOG && gas_limit < call.gas_limit {
                let twice = (gas_limit + 1).checked_next_power_of_two().unwrap_or(u64::MAX);
                let step = Step::of_precompile(call.bytecode_address, twice.min(call.gas_limit));
                self.refill(evm, balances, step)?;
                continue;
            }
            let gas = frame.gas_mut();
            if is_foreign || end != InstructionResult::PrecompileOOG {
                self.fuel.burn(gas_limit.saturating_sub(gas.remaining()));
            }
            gas.tracker_mut().set_limit(call.gas_limit);
            if !matches!(end, InstructionResult::PrecompileOOG | InstructionResult::PrecompileError)
            {
                gas.erase_cost(call.gas_limit - gas_limit);
            }
            self.fuel.left = self.fuel.left.min(*slice);
            return Ok(Some(frame));
        }
    }
}
