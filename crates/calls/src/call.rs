//! Single calls on a state.
//!
//! A call is a transaction that is executed and thrown away. It runs in the environment of the
//! block whose state it sees, as in Geth, under fewer rules than a transaction in a block: any
//! nonce and any sender are allowed, and a call without a gas price sees a base fee of 0. The
//! sender must still have the value and the fee that the call offers.
//!
//! [`CallOptions`] can override parts of the state and the block, and set a deadline.

mod access_list;
mod answer;
mod db;
mod error;
mod estimate;
pub(crate) mod overrides;
pub(crate) mod request;
mod style;

use std::time::Instant;

use alloy_consensus::Header;
use alloy_evm::eth::EthEvmContext;
use alloy_rpc_types_eth::{BlockOverrides, TransactionRequest, state::StateOverride};
use revm::{
    Inspector,
    context::{
        BlockEnv, Cfg, TxEnv,
        result::{EVMError, ResultAndState},
    },
    inspector::NoOpInspector,
    primitives::hardfork::SpecId,
};
use warpline_engine::{
    BlockVm, Cancellation, DynSource, EarlyEnd, Engine, EngineBug, ExecutionError, Inspection,
    ReadFailed, SourceError, erased, ethereum::env_of_header,
};
use warpline_primitives::StateSource;

pub use access_list::{ListedCall, create_access_list};
pub use answer::{CallEnd, Called, halt_message, revert_message, revert_reason};
pub use db::CallDb;
pub(crate) use db::{CallOverlay, Unfinished};
pub use error::{CallError, CallRefusal, CallRule};
pub use estimate::{GasEstimate, estimate_gas};
pub use style::CallStyle;

use crate::{
    TraceMemory,
    evm::{CallEvm, MovablePrecompiles},
};

/// Overrides and limits of a call.
#[derive(Clone, Copy, Debug)]
pub struct CallOptions<'c> {
    /// Accounts that differ from the state.
    pub state: Option<&'c StateOverride>,
    /// Fields of the block that differ from the header.
    pub block: Option<&'c BlockOverrides>,
    /// The most gas that a call gets, and its gas if the request names none.
    pub gas_cap: u64,
    /// When to give up.
    pub deadline: Option<Instant>,
    /// Ends the call once it is switched.
    pub cancellation: Option<&'c Cancellation>,
    /// The memory for tracers; `None` for no limit.
    pub memory: Option<&'c TraceMemory>,
}

impl Default for CallOptions<'_> {
    /// No overrides, 50 million gas and no deadline.
    fn default() -> Self {
        let (state, block, deadline, cancellation, memory) = (None, None, None, None, None);
        Self { state, block, gas_cap: 50_000_000, deadline, cancellation, memory }
    }
}

impl<'c> CallOptions<'c> {
    pub(crate) const fn early_end(&self) -> EarlyEnd<'c> {
        EarlyEnd { cancellation: self.cancellation, deadline: self.deadline }
    }
}

/// Executes a call on the state that `source` reads, in the block of `header`. For `eth_call` that
/// is the block after which the state holds.
///
/// # Errors
/// - [`CallError::Refused`] if the call cannot be executed as a transaction, or an override is
///   invalid.
/// - [`CallError::TimedOut`] at the deadline.
/// - The errors of [`Engine::execute`], except invalid blocks.
///
/// A call that reverts or halts is a result, not an error.
pub fn call<S: StateSource>(
    engine: &Engine,
    header: &Header,
    source: &S,
    request: &TransactionRequest,
    options: CallOptions<'_>,
) -> Result<Called, CallError<S::Error>> {
    CallStyle::Geth.call(engine, header, source, request, options)
}

impl CallStyle {
    /// Executes a call in this style.
    ///
    /// # Errors
    /// As [`call`].
    pub fn call<S: StateSource>(
        self,
        engine: &Engine,
        header: &Header,
        source: &S,
        request: &TransactionRequest,
        options: CallOptions<'_>,
    ) -> Result<Called, CallError<S::Error>> {
        on_source(source, |source| {
            let (mut caller, tx) =
                Caller::begin(engine, header, source, options, (request, self), NoOpInspector {})?;
            Ok(caller.execute(tx, Inspection::Off)?.result.into())
        })
    }
}

/// The database for calls in the block of `header`.
pub(crate) fn call_db<'d>(
    engine: &'d Engine,
    header: &Header,
    source: &'d &'d DynSource<'d>,
    options: CallOptions<'d>,
) -> CallDb<'d> {
    let rules = engine.vm().rules(&env_of_header(engine.vm().spec(), header));
    CallDb::new(engine, source, &rules, options.early_end())
}

/// Runs `work` on `source` with its type erased. A panic becomes an [`EngineBug`].
pub(crate) fn on_source<S: StateSource, T>(
    source: &S,
    work: impl FnOnce(&&DynSource<'_>) -> Result<T, CallError<SourceError>>,
) -> Result<T, CallError<S::Error>> {
    let source = erased(source);
    let source: &DynSource<'_> = &source;
    let done = ExecutionError::contain(|| Ok(work(&source)));
    done.unwrap_or_else(|error| Err(error.into())).map_err(CallError::typed)
}

/// Executes a call, any number of times, always on the same state.
pub(crate) struct Caller<'d, I> {
    evm: CallEvm<'d, I>,
    block: BlockEnv,
    spec: SpecId,
    max_initcode: usize,
}

impl<'d, I: Inspector<EthEvmContext<CallDb<'d>>>> Caller<'d, I> {
    /// A caller for `request` on the state of `source`, with the transaction to execute.
    fn begin(
        engine: &'d Engine,
        header: &Header,
        source: &'d &'d DynSource<'d>,
        options: CallOptions<'d>,
        request: (&TransactionRequest, CallStyle),
        inspector: I,
    ) -> Result<(Self, TxEnv), CallError<SourceError>> {
        let db = call_db(engine, header, source, options);
        Self::in_style(engine, header, db, options, request, inspector)
    }

    /// A caller for `request` on the present state of `db`, with the transaction to execute.
    pub(crate) fn over(
        engine: &'d Engine,
        header: &Header,
        db: CallDb<'d>,
        options: CallOptions<'d>,
        request: &TransactionRequest,
        inspector: I,
    ) -> Result<(Self, TxEnv), CallError<SourceError>> {
        Self::in_style(engine, header, db, options, (request, CallStyle::Geth), inspector)
    }

    pub(crate) fn in_style(
        engine: &'d Engine,
        header: &Header,
        mut db: CallDb<'d>,
        options: CallOptions<'d>,
        (request, style): (&TransactionRequest, CallStyle),
        inspector: I,
    ) -> Result<(Self, TxEnv), CallError<SourceError>> {
        let vm = engine.vm();
        let overridden = options.block.cloned().unwrap_or_default();
        if overridden.beacon_root.is_some() {
            return Err(CallRefusal::BlockOverride("beaconRoot").into());
        }
        // Withdrawals happen at the end of a block, after the call.
        if overridden.withdrawals.is_some() {
            return Err(CallRefusal::BlockOverride("withdrawals").into());
        }
        overrides::check(&overridden)?;
        let mut env = overrides::env_of(vm.spec(), header, &overridden);
        db.override_hashes(overridden.block_hash.into_iter().flatten());
        let mut precompiles =
            MovablePrecompiles::new(vm.factory(), env.cfg_env.spec, &env.block_env);
        if let Some(state) = options.state {
            overrides::apply(state, db.overlay(), &mut precompiles)?;
        }
        let mut tx = request::transaction(request, &env, options.gas_cap)?;
        style.adjust(request, &mut tx, &mut env);
        let (block, spec) = (env.block_env.clone(), env.cfg_env.spec);
        let max_initcode = env.cfg_env.max_initcode_size();
        let evm = CallEvm::new(vm.factory(), db, env, inspector, precompiles);
        Ok((Self { evm, block, spec, max_initcode }, tx))
    }

    /// Executes `tx`, and commits nothing.
    pub(crate) fn execute(
        &mut self,
        tx: TxEnv,
        inspection: Inspection,
    ) -> Result<ResultAndState, CallError<SourceError>> {
        let error = match self.evm.call(tx.clone(), inspection) {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        if let Some(unfinished) = self.evm.parts().0.take_unfinished() {
            return Err(unfinished.into());
        }
        let gas_limit = tx.gas_limit;
        let rule = match error {
            EVMError::Transaction(error) => {
                CallRule::of(error, &tx, &self.block, self.max_initcode)
            }
            EVMError::Header(error) => CallRule::Header(error),
            other => return Err(vm_bug(other).into()),
        };
        Err(CallRefusal::Rule { rule, gas_limit }.into())
    }

    /// The database and the inspector.
    pub(crate) const fn parts(&mut self) -> (&mut CallDb<'d>, &mut I) {
        self.evm.parts()
    }

    pub(crate) fn into_db(self) -> CallDb<'d> {
        self.evm.into_parts().0
    }

    /// The block environment of the calls.
    pub(crate) const fn block(&self) -> &BlockEnv {
        &self.block
    }

    /// The fork of the calls.
    pub(crate) const fn spec(&self) -> SpecId {
        self.spec
    }
}

/// An error of the virtual machine that neither the call nor the state caused.
fn vm_bug(error: EVMError<ReadFailed>) -> ExecutionError<SourceError> {
    EngineBug::Vm { index: 0, error: Box::new(error) }.into()
}
