//! The virtual machine of calls: that of the engine, with precompiles that can move. Its checkpoints watch the
//! deadline.

use alloy_evm::{Database, EvmEnv, EvmFactory, eth::EthEvmContext, precompiles::PrecompilesMap};
use alloy_primitives::{
    Address,
    map::{AddressMap, AddressSet},
};
use revm::{
    Inspector,
    context::{
        TxEnv,
        result::{EVMError, ResultAndState},
    },
    handler::{EthPrecompiles, PrecompileProvider},
    interpreter::{CallInputs, InterpreterResult},
    primitives::hardfork::SpecId,
};
use warpline_engine::{
    Charges, DeferringEvmFactory, Inspection, PlainEvm, ReadFailed, transact_call,
};

use crate::CallDb;

/// The virtual machine of calls.
pub(crate) struct CallEvm<'d, I> {
    inner: PlainEvm<CallDb<'d>, I, MovablePrecompiles>,
}

impl<'d, I: Inspector<EthEvmContext<CallDb<'d>>>> CallEvm<'d, I> {
    /// An EVM over `db` with these precompiles.
    pub(crate) fn new(
        factory: &DeferringEvmFactory,
        db: CallDb<'d>,
        env: EvmEnv,
        inspector: I,
        precompiles: MovablePrecompiles,
    ) -> Self {
        let evm = factory.create_evm_with_inspector(db, env, inspector);
        Self { inner: evm.into_inner().with_precompiles(precompiles) }
    }

    /// This EVM over another database. It gets its environment `env` again, because an inspector may have changed it.
    pub(crate) fn restarted(mut self, db: CallDb<'d>, env: &EvmEnv) -> Self {
        self.inner.ctx.block.clone_from(&env.block_env);
        self.inner.ctx.cfg.clone_from(&env.cfg_env);
        self.inner.ctx.journaled_state.database = db;
        self
    }

    /// This EVM with another inspector.
    pub(crate) fn with_inspector<J>(self, inspector: J) -> CallEvm<'d, J> {
        CallEvm { inner: self.inner.with_inspector(inspector) }
    }

    /// Executes a call, and commits nothing.
    pub(crate) fn call(
        &mut self,
        tx: TxEnv,
        inspection: Inspection,
    ) -> Result<ResultAndState, EVMError<ReadFailed>> {
        let tx = self.with_creation_nonce(tx)?;
        self.transact(tx, (), inspection)
    }

    /// Executes a transaction of a block, and commits nothing.
    pub(crate) fn transact(
        &mut self,
        tx: TxEnv,
        charges: impl Charges,
        inspection: Inspection,
    ) -> Result<ResultAndState, EVMError<ReadFailed>> {
        transact_call(&mut self.inner, tx, charges, inspection, CallDb::check_time)
    }

    /// Gives a creation with an unchecked nonce that of its sender. revm derives from it the address whose account the
    /// creation pays for (EIP-8037).
    fn with_creation_nonce(&mut self, mut tx: TxEnv) -> Result<TxEnv, EVMError<ReadFailed>> {
        let cfg = &self.inner.ctx.cfg;
        if tx.kind.is_create() && cfg.disable_nonce_check && cfg.enable_amsterdam_eip8037 {
            let db = &mut self.inner.ctx.journaled_state.database;
            let sender = revm::Database::basic(db, tx.caller).map_err(EVMError::Database)?;
            // revm refuses the highest nonce.
            tx.nonce = sender.map_or(0, |sender| sender.nonce).min(u64::MAX - 1);
        }
        Ok(tx)
    }

    /// Sets whether transactions may offer less than the base fee.
    pub(crate) const fn skip_base_fee_check(&mut self, skip: bool) {
        self.inner.ctx.cfg.disable_base_fee = skip;
    }

    /// The database and the inspector.
    pub(crate) const fn parts(&mut self) -> (&mut CallDb<'d>, &mut I) {
        (&mut self.inner.ctx.journaled_state.database, &mut self.inner.inspector)
    }

    /// The database and the inspector.
    pub(crate) fn into_parts(self) -> (CallDb<'d>, I) {
        (self.inner.ctx.journaled_state.database, self.inner.inspector)
    }
}

/// Precompiles that can move to other addresses or be removed. The addresses that are warm when a
/// call begins stay the original ones.
#[derive(Debug)]
pub(crate) struct MovablePrecompiles {
    fixed: EthPrecompiles,
    /// Takes the place of `fixed` on a chain with stateful precompiles.
    own: Option<PrecompilesMap>,
    /// For a changed address, the original address of the precompile there; `None` for no
    /// precompile.
    moved: AddressMap<Option<Address>>,
}

impl MovablePrecompiles {
    /// The precompiles under the rules of `spec`, all at their original addresses.
    pub(crate) fn new(
        factory: &DeferringEvmFactory,
        spec: SpecId,
        block: &revm::context::BlockEnv,
    ) -> Self {
        Self {
            fixed: factory.precompiles_in(spec, block),
            own: factory.stateful_precompiles(spec, block),
            moved: AddressMap::default(),
        }
    }

    /// The original address of the precompile at `address`, if there is one.
    pub(crate) fn at(&self, address: &Address) -> Option<Address> {
        let fixed = || match &self.own {
            Some(own) => own.get(address).map(|_| *address),
            None => self.fixed.precompiles.contains(address).then_some(*address),
        };
        self.moved.get(address).copied().unwrap_or_else(fixed)
    }

    /// Removes the precompile at `address`.
    pub(crate) fn remove(&mut self, address: Address) {
        self.moved.insert(address, None);
    }

    /// Puts the precompile with the original address `from` at `address`.
    pub(crate) fn put(&mut self, address: Address, from: Address) {
        self.moved.insert(address, Some(from));
    }
}

impl<DB: Database> PrecompileProvider<EthEvmContext<DB>> for MovablePrecompiles {
    type Output = InterpreterResult;

    fn set_spec(&mut self, spec: SpecId) -> bool {
        PrecompileProvider::<EthEvmContext<DB>>::set_spec(&mut self.fixed, spec)
    }

    fn run(
        &mut self,
        context: &mut EthEvmContext<DB>,
        inputs: &CallInputs,
    ) -> Result<Option<InterpreterResult>, String> {
        if self.moved.is_empty() && self.own.is_none() {
            return self.fixed.run(context, inputs);
        }
        let Some(bytecode_address) = self.at(&inputs.bytecode_address) else { return Ok(None) };
        let inputs = &CallInputs { bytecode_address, ..inputs.clone() };
        match &mut self.own {
            Some(own) => own.run(context, inputs),
            None => self.fixed.run(context, inputs),
        }
    }

    fn warm_addresses(&self) -> &AddressSet {
        match &self.own {
            Some(own) => PrecompileProvider::<EthEvmContext<DB>>::warm_addresses(own),
            None => self.fixed.warm_addresses(),
        }
    }

    fn contains(&self, address: &Address) -> bool {
        self.at(address).is_some()
    }
}
