//! An EVM whose precompiles a host can replace, wrap or move.
//!
//! The entries of a `PrecompilesMap` cannot be compared or shared between threads, and they may use the state. So the
//! EVM notes that the host could have changed its map, and the workers then do not execute the block.

use std::fmt;

use alloy_evm::{
    Database, Evm, EvmEnv, EvmFactory, eth::EthEvmContext, precompiles::PrecompilesMap,
};
use alloy_primitives::{Address, Bytes};
use revm::{
    ExecuteEvm as _, InspectEvm as _, Inspector,
    context::{
        BlockEnv, CfgEnv, DBErrorMarker, TxEnv,
        result::{EVMError, HaltReason, ResultAndState},
    },
    inspector::NoOpInspector,
    primitives::hardfork::SpecId,
};
use warpline_engine::{DeferringEvmFactory, PlainEvm, system_call};

/// Makes [`RethEvm`]s. Their precompiles are at first those of a [`DeferringEvmFactory`].
#[derive(Clone, Copy, Debug, Default)]
#[deprecated(note = "no current reth can host the engine: use `ParallelBlockExecutorFactory`")]
pub struct RethEvmFactory(DeferringEvmFactory);

/// Ethereum's virtual machine with a [`PrecompilesMap`].
#[deprecated(note = "no current reth can host the engine: use `ParallelBlockExecutorFactory`")]
pub struct RethEvm<DB: Database, I = NoOpInspector> {
    inner: PlainEvm<DB, I, PrecompilesMap>,
    /// The origin of the precompiles; `None` once the host has borrowed them mutably.
    factory: Option<DeferringEvmFactory>,
    is_inspecting: bool,
}

impl From<DeferringEvmFactory> for RethEvmFactory {
    fn from(factory: DeferringEvmFactory) -> Self {
        Self(factory)
    }
}

impl EvmFactory for RethEvmFactory {
    type Evm<DB: Database, I: Inspector<EthEvmContext<DB>>> = RethEvm<DB, I>;
    type Context<DB: Database> = EthEvmContext<DB>;
    type Tx = TxEnv;
    type Error<DBError: DBErrorMarker> = EVMError<DBError>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = PrecompilesMap;

    fn create_evm<DB: Database>(&self, db: DB, env: EvmEnv) -> RethEvm<DB> {
        let mut evm = self.create_evm_with_inspector(db, env, NoOpInspector {});
        evm.disable_inspector();
        evm
    }

    fn create_evm_with_inspector<DB: Database, I: Inspector<EthEvmContext<DB>>>(
        &self,
        db: DB,
        env: EvmEnv,
        inspector: I,
    ) -> RethEvm<DB, I> {
        let own = self.0.stateful_precompiles(env.cfg_env.spec, &env.block_env);
        let precompiles =
            own.unwrap_or_else(|| self.0.precompiles_in(env.cfg_env.spec, &env.block_env).into());
        let revm = self.0.create_evm_with_inspector(db, env, inspector).into_inner();
        let inner = revm.with_precompiles(precompiles);
        RethEvm { inner, factory: Some(self.0), is_inspecting: true }
    }
}

impl<DB: Database, I> RethEvm<DB, I> {
    /// A factory of EVMs that behave like this one; `None` if there is no such factory.
    pub(super) fn factory_for_workers(&self) -> Option<DeferringEvmFactory> {
        self.factory.filter(|_| !self.is_inspecting)
    }
}

impl<DB: Database, I> fmt::Debug for RethEvm<DB, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RethEvm")
            .field("factory", &self.factory)
            .field("is_inspecting", &self.is_inspecting)
            .finish_non_exhaustive()
    }
}

impl<DB: Database, I: Inspector<EthEvmContext<DB>>> Evm for RethEvm<DB, I> {
    type DB = DB;
    type Tx = TxEnv;
    type Error = EVMError<DB::Error>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = PrecompilesMap;
    type Inspector = I;

    fn block(&self) -> &BlockEnv {
        &self.inner.ctx.block
    }

    fn cfg_env(&self) -> &CfgEnv {
        &self.inner.ctx.cfg
    }

    fn chain_id(&self) -> u64 {
        self.inner.ctx.cfg.chain_id
    }

    fn transact_raw(&mut self, tx: TxEnv) -> Result<ResultAndState, Self::Error> {
        if self.is_inspecting { self.inner.inspect_tx(tx) } else { self.inner.transact(tx) }
    }

    fn transact_system_call(
        &mut self,
        caller: Address,
        contract: Address,
        data: Bytes,
    ) -> Result<ResultAndState, Self::Error> {
        system_call(&mut self.inner, caller, contract, data, false)
    }

    fn finish(self) -> (DB, EvmEnv) {
        let ctx = self.inner.ctx;
        (ctx.journaled_state.database, EvmEnv { block_env: ctx.block, cfg_env: ctx.cfg })
    }

    fn set_inspector_enabled(&mut self, enabled: bool) {
        self.is_inspecting = enabled;
    }

    // The defaults of the next two methods call `components_mut`, which would end parallel execution.
    fn db_mut(&mut self) -> &mut DB {
        &mut self.inner.ctx.journaled_state.database
    }

    fn inspector_mut(&mut self) -> &mut I {
        &mut self.inner.inspector
    }

    fn components(&self) -> (&DB, &I, &PrecompilesMap) {
        let PlainEvm { ctx, inspector, precompiles, .. } = &self.inner;
        (&ctx.journaled_state.database, inspector, precompiles)
    }

    fn components_mut(&mut self) -> (&mut DB, &mut I, &mut PrecompilesMap) {
        self.factory = None;
        let PlainEvm { ctx, inspector, precompiles, .. } = &mut self.inner;
        (&mut ctx.journaled_state.database, inspector, precompiles)
    }
}
