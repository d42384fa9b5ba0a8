//! The virtual machine for a list of revm's transactions with their charges.

use std::{fmt, marker::PhantomData};

use alloy_consensus::{Transaction, transaction::Recovered};
use alloy_eips::{Typed2718, eip2930::AccessList, eip7685::Requests, eip7702::SignedAuthorization};
use alloy_evm::{
    Database, Evm, EvmEnv, EvmFactory, IntoTxEnv, block::BlockExecutionError, eth::EthEvmContext,
};
use alloy_primitives::{Address, B256, Bytes, TxKind, U256};
use revm::{
    Inspector,
    context::{
        BlockEnv, CfgEnv, DBErrorMarker, TxEnv,
        result::{EVMError, ExecutionResult, HaltReason, ResultAndState},
    },
    handler::EthPrecompiles,
    inspector::NoOpInspector,
    primitives::hardfork::SpecId,
    state::EvmState,
};
use warpline_engine::{
    BlockDb, BlockRules, BlockVm, Charges, DeferringEvm, DeferringEvmFactory, Noted, Supervisor,
    Transacted, ethereum::rules_of,
};
use warpline_primitives::RecoveredBlock;

/// A transaction of the list.
#[derive(Clone)]
pub(super) struct Item<C> {
    pub(super) tx: TxEnv,
    pub(super) charges: C,
}

/// Executes [`Item`]s in `env`. It is its own factory.
#[derive(Clone)]
pub(super) struct ListVm<C> {
    pub(super) env: EvmEnv,
    pub(super) factory: DeferringEvmFactory,
    pub(super) charges: PhantomData<C>,
}

/// The engine's EVM, which takes each transaction with its charges.
pub(super) struct ListEvm<C, DB: Database, I = NoOpInspector>(DeferringEvm<DB, I>, PhantomData<C>);

impl<C: Charges + Clone + Send + Sync + 'static> BlockVm for ListVm<C> {
    type Factory = Self;
    type Transaction = Item<C>;
    type Receipt = ExecutionResult;
    const NOTES_BALANCES: bool = true;
    const PLAIN_NONCES: bool = true;
    const REPAIRS_SLOTS: bool = C::JOURNALED_SLOTS_OF.is_some();

    fn factory(&self) -> &Self {
        self
    }

    fn env(&self, _: &RecoveredBlock<Item<C>>) -> EvmEnv {
        self.env.clone()
    }

    fn rules(&self, env: &EvmEnv) -> BlockRules {
        let rules = rules_of(env, false);
        let has_limit = !revm::context::Cfg::is_block_gas_limit_disabled(&env.cfg_env);
        let gas_limit = if has_limit { rules.gas_limit } else { u64::MAX };
        // The block is never full, so each transaction gets a result.
        BlockRules { gas_limit, least_gas: 0, ..rules }
    }

    fn tx_env(&self, tx: &Recovered<Item<C>>) -> Item<C> {
        tx.inner().clone()
    }

    fn transact<DB: Database>(
        &self,
        evm: &mut ListEvm<C, DB>,
        item: Item<C>,
    ) -> Result<Transacted<HaltReason>, EVMError<DB::Error>> {
        evm.0.transact_charged(item.tx, item.charges)
    }

    fn transact_noting<DB: Database>(
        &self,
        evm: &mut ListEvm<C, DB>,
        item: Item<C>,
    ) -> Result<Noted<HaltReason>, EVMError<DB::Error>> {
        evm.0.transact_charged_noting(item.tx, item.charges)
    }

    fn supervise<DB: Database>(&self, evm: &mut ListEvm<C, DB>, supervisor: Supervisor<DB>) {
        evm.0.supervise(supervisor);
    }

    fn recycle<DB: Database>(&self, evm: &mut ListEvm<C, DB>, state: EvmState) {
        evm.0.recycle(state);
    }

    fn receipt(&self, _: &Recovered<Item<C>>, result: ExecutionResult) -> ExecutionResult {
        result
    }

    fn set_cumulative_gas(_: &mut ExecutionResult, _: u64) {}

    fn pre_block<DB: BlockDb>(
        &self,
        _: &mut ListEvm<C, DB>,
        _: &RecoveredBlock<Item<C>>,
    ) -> Result<(), BlockExecutionError> {
        Ok(())
    }

    fn post_block<DB: BlockDb>(
        &self,
        _: &mut ListEvm<C, DB>,
        _: &RecoveredBlock<Item<C>>,
        _: &[ExecutionResult],
    ) -> Result<Requests, BlockExecutionError> {
        Ok(Requests::default())
    }
}

impl<C: Charges> EvmFactory for ListVm<C> {
    type Evm<DB: Database, I: Inspector<EthEvmContext<DB>>> = ListEvm<C, DB, I>;
    type Context<DB: Database> = EthEvmContext<DB>;
    type Tx = Item<C>;
    type Error<DBError: DBErrorMarker> = EVMError<DBError>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = EthPrecompiles;

    fn create_evm<DB: Database>(&self, db: DB, env: EvmEnv) -> ListEvm<C, DB> {
        ListEvm(self.factory.create_evm(db, env), PhantomData)
    }

    fn create_evm_with_inspector<DB: Database, I: Inspector<EthEvmContext<DB>>>(
        &self,
        db: DB,
        env: EvmEnv,
        inspector: I,
    ) -> ListEvm<C, DB, I> {
        ListEvm(self.factory.create_evm_with_inspector(db, env, inspector), PhantomData)
    }
}

impl<C: Charges, DB: Database, I: Inspector<EthEvmContext<DB>>> Evm for ListEvm<C, DB, I> {
    type DB = DB;
    type Tx = Item<C>;
    type Error = EVMError<DB::Error>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = EthPrecompiles;
    type Inspector = I;

    fn block(&self) -> &BlockEnv {
        self.0.block()
    }

    fn cfg_env(&self) -> &CfgEnv {
        self.0.cfg_env()
    }

    fn chain_id(&self) -> u64 {
        self.0.chain_id()
    }

    fn transact_raw(&mut self, item: Item<C>) -> Result<ResultAndState, Self::Error> {
        self.0.transact_charged_raw(item.tx, item.charges)
    }

    fn transact_system_call(
        &mut self,
        caller: Address,
        contract: Address,
        data: Bytes,
    ) -> Result<ResultAndState, Self::Error> {
        self.0.transact_system_call(caller, contract, data)
    }

    fn finish(self) -> (DB, EvmEnv) {
        self.0.finish()
    }

    fn set_inspector_enabled(&mut self, enabled: bool) {
        self.0.set_inspector_enabled(enabled);
    }

    fn components(&self) -> (&DB, &I, &EthPrecompiles) {
        self.0.components()
    }

    fn components_mut(&mut self) -> (&mut DB, &mut I, &mut EthPrecompiles) {
        self.0.components_mut()
    }
}

impl<C> IntoTxEnv<Self> for Item<C> {
    fn into_tx_env(self) -> Self {
        self
    }
}

impl<C> Typed2718 for Item<C> {
    fn ty(&self) -> u8 {
        self.tx.tx_type
    }
}

/// The engine plans with these values. Only the EVM reads the authorizations, which revm may keep without their signatures.
impl<C: Send + Sync + 'static> Transaction for Item<C> {
    fn chain_id(&self) -> Option<u64> {
        self.tx.chain_id
    }

    fn nonce(&self) -> u64 {
        self.tx.nonce
    }

    fn gas_limit(&self) -> u64 {
        self.tx.gas_limit
    }

    fn gas_price(&self) -> Option<u128> {
        (!self.is_dynamic_fee()).then_some(self.tx.gas_price)
    }

    fn max_fee_per_gas(&self) -> u128 {
        self.tx.gas_price
    }

    fn max_priority_fee_per_gas(&self) -> Option<u128> {
        self.tx.gas_priority_fee
    }

    fn max_fee_per_blob_gas(&self) -> Option<u128> {
        self.is_eip4844().then_some(self.tx.max_fee_per_blob_gas)
    }

    fn priority_fee_or_price(&self) -> u128 {
        self.tx.gas_priority_fee.unwrap_or(self.tx.gas_price)
    }

    fn is_dynamic_fee(&self) -> bool {
        self.tx.gas_priority_fee.is_some()
    }

    fn kind(&self) -> TxKind {
        self.tx.kind
    }

    fn is_create(&self) -> bool {
        self.tx.kind.is_create()
    }

    fn value(&self) -> U256 {
        self.tx.value
    }

    fn input(&self) -> &Bytes {
        &self.tx.data
    }

    fn access_list(&self) -> Option<&AccessList> {
        Some(&self.tx.access_list)
    }

    fn blob_versioned_hashes(&self) -> Option<&[B256]> {
        self.is_eip4844().then_some(&self.tx.blob_hashes)
    }

    fn authorization_list(&self) -> Option<&[SignedAuthorization]> {
        None
    }

    fn effective_gas_price(&self, base_fee: Option<u64>) -> u128 {
        let price =
            |fee: u64| revm::context::Transaction::effective_gas_price(&self.tx, fee.into());
        base_fee.map_or(self.tx.gas_price, price)
    }
}

impl<C> fmt::Debug for Item<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tx.fmt(f)
    }
}

impl<C> fmt::Debug for ListVm<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.env.fmt(f)
    }
}
