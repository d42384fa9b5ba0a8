//! Executes a transaction with [`Charges`] in revm's own loop, and credits each fee at once.

use std::cell::{Cell, RefCell};

use alloy_evm::{Database, eth::EthEvmContext};
use alloy_primitives::U256;
use revm::{
    Inspector,
    context::{
        ContextSetters, ContextTr, Evm as RevmEvm, JournalTr, Transaction as _, TxEnv,
        journaled_state::account::JournaledAccountTr,
        result::{
            EVMError, ExecutionResult, HaltReason, InvalidTransaction, ResultAndState, ResultGas,
        },
    },
    context_interface::context::take_error,
    handler::{
        EthFrame, FrameResult, Handler, MainnetHandler, PrecompileProvider,
        instructions::EthInstructions, post_execution, pre_execution, validation,
    },
    inspector::InspectorHandler as _,
    interpreter::{
        InitialAndFloorGas, InterpreterResult, interpreter::EthInterpreter,
        interpreter_action::FrameInit,
    },
    state::EvmState,
};

use super::Charges;

/// revm's EVM for Ethereum, with the inspector `I` and the precompiles `P`.
pub type PlainEvm<DB, I, P> =
    RevmEvm<EthEvmContext<DB>, I, EthInstructions<EthInterpreter, EthEvmContext<DB>>, P, EthFrame>;

pub(super) type Failure<DB> = EVMError<<DB as revm::Database>::Error>;

/// Runs the frames of a transaction, from its first one to its result.
type FrameLoop<'l, DB, I, P> =
    &'l mut dyn FnMut(&mut PlainEvm<DB, I, P>, FrameInit) -> Result<FrameResult, Failure<DB>>;

/// Executes `tx` with `charges`, and commits nothing. The state includes all fees.
///
/// # Errors
/// If the transaction is invalid or the database fails.
pub fn transact_plainly<DB, I, P>(
    evm: &mut PlainEvm<DB, I, P>,
    tx: TxEnv,
    charges: impl Charges,
) -> Result<ResultAndState, EVMError<DB::Error>>
where
    DB: Database,
    P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
{
    transact_in(evm, tx, charges, &mut |evm, first| {
        MainnetHandler::<_, _, EthFrame>::default().run_exec_loop(evm, first)
    })
}

/// As [`transact_plainly`], with the inspector of `evm`.
pub(super) fn inspect_plainly<DB, I, P>(
    evm: &mut PlainEvm<DB, I, P>,
    tx: TxEnv,
    charges: impl Charges,
) -> Result<ResultAndState, EVMError<DB::Error>>
where
    DB: Database,
    I: Inspector<EthEvmContext<DB>>,
    P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
{
    transact_in(evm, tx, charges, &mut |evm, first| {
        MainnetHandler::<_, _, EthFrame>::default().inspect_run_exec_loop(evm, first)
    })
}

/// As [`transact_plainly`], in the loop `frames`. An inspector has no hook outside that loop.
pub(super) fn transact_in<DB, I, P>(
    evm: &mut PlainEvm<DB, I, P>,
    tx: TxEnv,
    charges: impl Charges,
    frames: FrameLoop<'_, DB, I, P>,
) -> Result<ResultAndState, Failure<DB>>
where
    DB: Database,
    P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
{
    let mut handler = Plain { frames, steps: Steps::new(charges) };
    let (result, state) = handler.steps.is_forced.around(evm, tx, |evm| handler.run(evm));
    Ok(ResultAndState::new(handler.steps.rebated(result?), state))
}

/// Whether a transaction is [forced](Charges::is_forced).
#[derive(Clone, Copy)]
pub(super) struct Forced(pub(super) bool);

impl Forced {
    /// Calls `run` with `tx` as the transaction of `evm`. Returns its result and the journal.
    pub(super) fn around<DB: Database, I, P, T>(
        self,
        evm: &mut PlainEvm<DB, I, P>,
        tx: TxEnv,
        run: impl FnOnce(&mut PlainEvm<DB, I, P>) -> T,
    ) -> (T, EvmState) {
        evm.ctx.set_tx(tx);
        let cap = evm.ctx.cfg.tx_gas_limit_cap;
        if self.0 {
            // revm would withhold the gas above the cap.
            evm.ctx.cfg.tx_gas_limit_cap = Some(u64::MAX);
        }
        let result = run(evm);
        evm.ctx.cfg.tx_gas_limit_cap = cap;
        // Also after a failure. Otherwise the next transaction would find the loaded accounts.
        (result, evm.ctx.journal_mut().finalize())
    }
}

/// The steps of revm's handler that [`Charges`] change.
pub(super) struct Steps<C> {
    /// With the amount that they have taken. revm's handler calls its steps with a shared reference.
    charges: RefCell<(C, U256)>,
    /// Whether the block includes the transaction although it is invalid.
    was_invalid: Cell<bool>,
    pub(super) is_forced: Forced,
}

impl<C: Charges> Steps<C> {
    pub(super) fn new(charges: C) -> Self {
        Self {
            is_forced: Forced(charges.is_forced()),
            was_invalid: Cell::new(false),
            charges: RefCell::new((charges, U256::ZERO)),
        }
    }

    /// The wei that the charges have taken from the sender in advance.
    pub(super) fn taken(&self) -> U256 {
        self.charges.borrow().1
    }

    /// Whether the outcome may depend on balances in ways that the engine does not know.
    pub(super) const fn is_exempt(&self) -> bool {
        self.is_forced.0 || self.was_invalid.get()
    }

    pub(super) fn validate<DB: Database>(
        &self,
        ctx: &mut EthEvmContext<DB>,
    ) -> Result<(), Failure<DB>> {
        if self.is_forced.0 { Ok(()) } else { validation::validate_env(ctx) }
    }

    pub(super) fn prepay<DB: Database>(
        &self,
        ctx: &mut EthEvmContext<DB>,
    ) -> Result<(), Failure<DB>> {
        let (charges, taken) = &mut *self.charges.borrow_mut();
        *taken = charges.before(ctx)?;
        if !self.is_forced.0 {
            return pre_execution::validate_against_state_and_deduct_caller(ctx);
        }
        let mut sender = ctx.journaled_state.load_account_with_code_mut(ctx.tx.caller)?;
        // A creation raises the nonce itself.
        if ctx.tx.kind.is_call() {
            sender.bump_nonce();
        }
        Ok(())
    }

    /// Returns the gas for which the beneficiary gets a fee; `None` for a forced transaction.
    pub(super) fn settle<DB: Database>(
        &self,
        ctx: &mut EthEvmContext<DB>,
        result: &mut FrameResult,
    ) -> Result<Option<u64>, Failure<DB>> {
        // revm keeps a failed read of the first frame until the fees are paid. If their reads failed too,
        // the first error would stay, and fail the next transaction.
        take_error::<Failure<DB>, _>(ctx.error())?;
        let mut used = result.gas().used().saturating_sub(result.gas().reservoir());
        if let rebate @ 1.. = self.charges.borrow().0.rebate() {
            let refund = i64::try_from(rebate).ok().filter(|_| rebate <= used);
            let too_high =
                || InvalidTransaction::from("the block refunds more gas than it has used");
            result.gas_mut().record_refund(refund.ok_or_else(too_high)?);
            used -= rebate;
            let price = ctx.tx.effective_gas_price(ctx.block.basefee.into());
            ctx.journaled_state
                .balance_incr(ctx.tx.caller, U256::from(price) * U256::from(rebate))?;
        }
        self.charges.borrow_mut().0.after(ctx, used)?;
        Ok((!self.is_forced.0).then_some(used))
    }

    /// Lowers the gas in a result, which revm computes before [`settle`](Self::settle).
    #[inline]
    pub(super) fn rebated(&self, mut result: ExecutionResult) -> ExecutionResult {
        use ExecutionResult::{Halt, Revert, Success};
        if let rebate @ 1.. = self.charges.borrow().0.rebate()
            && !self.was_invalid.get()
        {
            let (Success { gas, .. } | Revert { gas, .. } | Halt { gas, .. }) = &mut result;
            let floor = gas.floor_gas().saturating_sub(rebate);
            *gas = gas.with_refunded(gas.inner_refunded() + rebate).with_floor_gas(floor);
        }
        result
    }

    pub(super) fn recover<DB, I, P>(
        &self,
        evm: &mut PlainEvm<DB, I, P>,
        error: Failure<DB>,
    ) -> Result<ExecutionResult, Failure<DB>>
    where
        DB: Database,
        P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
    {
        // No error may outlast its transaction, and the earlier one is the cause.
        let error = take_error(evm.ctx.error()).err().unwrap_or(error);
        let undone = MainnetHandler::<_, _, EthFrame>::default().catch_error(evm, error);
        let Err(EVMError::Transaction(invalid)) = undone else { return undone };
        let reason = self.charges.borrow_mut().0.instead(&mut evm.ctx, invalid)?;
        self.was_invalid.set(true);
        evm.ctx.journal_mut().commit_tx();
        let gas = ResultGas::default().with_total_gas_spent(evm.ctx.tx.gas_limit);
        Ok(ExecutionResult::Halt { reason, gas, logs: Vec::new() })
    }
}

/// revm's handler for mainnet, with charges.
struct Plain<'l, DB: Database, I, P, C> {
    frames: FrameLoop<'l, DB, I, P>,
    steps: Steps<C>,
}

impl<DB, I, P, C> Handler for Plain<'_, DB, I, P, C>
where
    DB: Database,
    P: PrecompileProvider<EthEvmContext<DB>, Output = InterpreterResult>,
    C: Charges,
{
    type Evm = PlainEvm<DB, I, P>;
    type Error = Failure<DB>;
    type HaltReason = HaltReason;

    fn validate_env(&self, evm: &mut Self::Evm) -> Result<(), Self::Error> {
        self.steps.validate(&mut evm.ctx)
    }

    fn validate_against_state_and_deduct_caller(
        &self,
        evm: &mut Self::Evm,
        _: &mut InitialAndFloorGas,
    ) -> Result<(), Self::Error> {
        self.steps.prepay(&mut evm.ctx)
    }

    fn run_exec_loop(
        &mut self,
        evm: &mut Self::Evm,
        first: FrameInit,
    ) -> Result<FrameResult, Self::Error> {
        (self.frames)(evm, first)
    }

    fn reward_beneficiary(
        &self,
        evm: &mut Self::Evm,
        result: &mut FrameResult,
    ) -> Result<(), Self::Error> {
        if self.steps.settle(&mut evm.ctx, result)?.is_some() {
            post_execution::reward_beneficiary(&mut evm.ctx, result.gas())?;
        }
        Ok(())
    }

    fn catch_error(
        &self,
        evm: &mut Self::Evm,
        error: Self::Error,
    ) -> Result<ExecutionResult, Self::Error> {
        self.steps.recover(evm, error)
    }
}
