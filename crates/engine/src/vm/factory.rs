//! Makes the engine's EVM, with the precompiles of a chain.

use alloy_evm::{
    Database, Evm as _, EvmEnv, EvmFactory, eth::EthEvmContext, precompiles::PrecompilesMap,
};
use alloy_primitives::U256;
use revm::{
    Context, Inspector, MainBuilder, MainContext,
    context::{
        BlockEnv, DBErrorMarker, TxEnv,
        result::{EVMError, HaltReason},
    },
    handler::EthPrecompiles,
    inspector::NoOpInspector,
    precompile::Precompiles,
    primitives::hardfork::SpecId,
};

use super::{DeferringEvm, eip1283, hashes, precompiles::Provider};

/// Returns the precompiles of a fork. A plain function with a static result costs the workers
/// nothing, and cannot differ between executions.
pub type PrecompilesOf = fn(SpecId) -> &'static Precompiles;

/// Makes [`DeferringEvm`]s, with revm's precompiles or [others](Self::with_precompiles).
#[derive(Clone, Copy, Debug, Default)]
pub struct DeferringEvmFactory {
    precompiles: Option<PrecompilesOf>,
    install: Option<fn(&mut PrecompilesMap, &BlockEnv)>,
    pub(super) confidential_time: Option<u64>,
    pub(super) has_legacy_system_calls: bool,
}

const _: () = assert!(
    warpline_chain::ChainSpec::KNOWS_CONFIDENTIAL == cfg!(feature = "confidential"),
    "select the feature `confidential` of warpline-engine, not that of warpline-chain"
);

impl DeferringEvmFactory {
    /// A factory of EVMs with these precompiles.
    ///
    /// A precompile must be a pure function of its input, because it runs several times, on any
    /// thread, in any order. It has no access to the state. [Stateful ones](Self::with_stateful_precompiles) have.
    /// Speculation starts a precompile with a custom id whatever it costs, so each of its calls
    /// should be short.
    pub const fn with_precompiles(precompiles: PrecompilesOf) -> Self {
        Self {
            precompiles: Some(precompiles),
            install: None,
            confidential_time: None,
            has_legacy_system_calls: false,
        }
    }

    /// This factory, with precompiles that may read and write the state. `install` edits the precompiles of each new
    /// EVM, as a host of alloy-evm does.
    ///
    /// A precompile must keep all its state in the journal, because it runs several times, on any thread, in any order.
    /// The transaction depends on the exact balance of each account that the precompile loads. A failed read ends the
    /// execution, so return its error at once. The engine can stop an outdated call only at such a read.
    #[must_use]
    pub const fn with_stateful_precompiles(
        mut self,
        install: fn(&mut PrecompilesMap, &BlockEnv),
    ) -> Self {
        self.install = Some(install);
        self
    }

    /// All precompiles in `block`, if the factory has [stateful ones](Self::with_stateful_precompiles).
    #[doc(hidden)]
    pub fn stateful_precompiles(&self, spec: SpecId, block: &BlockEnv) -> Option<PrecompilesMap> {
        let install = self.install?;
        let mut map = self.precompiles_in(spec, block).into();
        install(&mut map, block);
        Some(map)
    }

    /// The precompiles under the rules of `spec`.
    pub fn precompiles(&self, spec: SpecId) -> EthPrecompiles {
        match self.precompiles {
            Some(precompiles) => EthPrecompiles { precompiles: precompiles(spec), spec },
            None => EthPrecompiles::new(spec),
        }
    }

    /// The precompiles in `block`, also those that start at a time of their own.
    pub fn precompiles_in(&self, spec: SpecId, block: &BlockEnv) -> EthPrecompiles {
        let usual = self.precompiles(spec);
        match self.confidential_time.filter(|it| block.timestamp >= U256::from(*it)) {
            #[cfg(feature = "confidential")]
            Some(_) => EthPrecompiles {
                precompiles: super::confidential::added_to(usual.precompiles),
                spec,
            },
            #[cfg(not(feature = "confidential"))]
            Some(_) => unreachable!("no `ChainSpec` has this time without the feature"),
            None => usual,
        }
    }

    fn build<DB: Database, I>(
        self,
        db: DB,
        env: EvmEnv,
        inspector: I,
        inspect: bool,
    ) -> DeferringEvm<DB, I>
    where
        I: Inspector<EthEvmContext<DB>>,
    {
        let mut precompiles = Provider::from(self.precompiles_in(env.cfg_env.spec, &env.block_env));
        precompiles.map = self.stateful_precompiles(env.cfg_env.spec, &env.block_env).map(Box::new);
        let nets_stores = eip1283::is_configured(&env.cfg_env);
        let mut inner = Context::mainnet()
            .with_block(env.block_env)
            .with_cfg(env.cfg_env)
            .with_db(db)
            .build_mainnet_with_inspector(inspector)
            .with_precompiles(precompiles);
        hashes::install(&mut inner.instruction);
        if nets_stores {
            eip1283::install(&mut inner.instruction);
        }
        let mut evm = DeferringEvm::of(inner, self.has_legacy_system_calls);
        evm.set_inspector_enabled(inspect);
        evm
    }
}

impl EvmFactory for DeferringEvmFactory {
    type Evm<DB: Database, I: Inspector<EthEvmContext<DB>>> = DeferringEvm<DB, I>;
    type Context<DB: Database> = EthEvmContext<DB>;
    type Tx = TxEnv;
    type Error<DBError: DBErrorMarker> = EVMError<DBError>;
    type HaltReason = HaltReason;
    type Spec = SpecId;
    type BlockEnv = BlockEnv;
    type Precompiles = EthPrecompiles;

    fn create_evm<DB: Database>(&self, db: DB, env: EvmEnv) -> DeferringEvm<DB> {
        self.build(db, env, NoOpInspector {}, false)
    }

    fn create_evm_with_inspector<DB: Database, I: Inspector<EthEvmContext<DB>>>(
        &self,
        db: DB,
        env: EvmEnv,
        inspector: I,
    ) -> DeferringEvm<DB, I> {
        self.build(db, env, inspector, true)
    }
}
