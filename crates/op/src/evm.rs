//! The EVM of a rollup for alloy-evm: the engine's EVM, which gets each transaction with its charges.

use std::sync::Arc;

use alloy_evm::{Database, Evm, EvmEnv, EvmFactory, eth::EthEvmContext};
use alloy_primitives::{Address, Bytes};
use revm::{
    Inspector,
    context::{
        BlockEnv, CfgEnv, DBErrorMarker,
        result::{EVMError, HaltReason, ResultAndState},
    },
    handler::EthPrecompiles,
    inspector::NoOpInspector,
    primitives::hardfork::SpecId,
};
use warpline_chain::{OpFork, OpSchedule};
use warpline_engine::DeferringEvm;

use crate::{OpTx, precompiles::factory_of};

/// The EVM of a rollup, for one block.
#[derive(Debug)]
pub struct OpEvm<DB: Database, I = NoOpInspector> {
    pub(crate) base: DeferringEvm<DB, I>,
    pub(crate) fork: OpFork,
}

impl<DB: Database, I: Inspector<EthEvmContext<DB>>> Evm for OpEvm<DB, I> {
    type DB = DB;
    type Tx = OpTx;
    type Error = EVMError<DB::Error>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = EthPrecompiles;
    type Inspector = I;

    fn block(&self) -> &BlockEnv {
        self.base.block()
    }

    fn cfg_env(&self) -> &CfgEnv {
        self.base.cfg_env()
    }

    fn chain_id(&self) -> u64 {
        self.base.chain_id()
    }

    fn transact_raw(&mut self, tx: OpTx) -> Result<ResultAndState, Self::Error> {
        let (tx, charges) = tx.split(self.fork);
        self.base.transact_charged_raw(tx, charges)
    }

    fn transact_system_call(
        &mut self,
        caller: Address,
        contract: Address,
        data: Bytes,
    ) -> Result<ResultAndState, Self::Error> {
        self.base.transact_system_call(caller, contract, data)
    }

    fn finish(self) -> (DB, EvmEnv) {
        self.base.finish()
    }

    fn set_inspector_enabled(&mut self, enabled: bool) {
        self.base.set_inspector_enabled(enabled);
    }

    fn components(&self) -> (&DB, &I, &EthPrecompiles) {
        self.base.components()
    }

    fn components_mut(&mut self) -> (&mut DB, &mut I, &mut EthPrecompiles) {
        self.base.components_mut()
    }
}

/// Makes [`OpEvm`]s. The timestamp of the block decides the fork.
#[derive(Clone, Debug)]
pub struct OpEvmFactory {
    pub(crate) schedule: Arc<OpSchedule>,
}

impl OpEvmFactory {
    pub(crate) fn fork_of(&self, env: &EvmEnv) -> OpFork {
        self.schedule.fork_at(env.block_env.timestamp.saturating_to())
    }
}

impl EvmFactory for OpEvmFactory {
    type Evm<DB: Database, I: Inspector<EthEvmContext<DB>>> = OpEvm<DB, I>;
    type Context<DB: Database> = EthEvmContext<DB>;
    type Tx = OpTx;
    type Error<DBError: DBErrorMarker> = EVMError<DBError>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = EthPrecompiles;

    fn create_evm<DB: Database>(&self, db: DB, env: EvmEnv) -> OpEvm<DB> {
        let fork = self.fork_of(&env);
        OpEvm { base: factory_of(fork).create_evm(db, env), fork }
    }

    fn create_evm_with_inspector<DB: Database, I: Inspector<EthEvmContext<DB>>>(
        &self,
        db: DB,
        env: EvmEnv,
        inspector: I,
    ) -> OpEvm<DB, I> {
        let fork = self.fork_of(&env);
        OpEvm { base: factory_of(fork).create_evm_with_inspector(db, env, inspector), fork }
    }
}
