//! The precompiles of one EVM: a static set, or a chain's own map, whose members may use the state.

mod journal;

use alloy_evm::{
    Database, EvmInternals,
    eth::EthEvmContext,
    precompiles::{Precompile as _, PrecompileInput, PrecompilesMap},
};
use alloy_primitives::{Address, map::AddressSet};
use revm::{
    handler::{EthPrecompiles, PrecompileProvider, precompile_output_to_interpreter_result},
    interpreter::{CallInputs, InterpreterResult},
    precompile::PrecompileId,
    primitives::hardfork::SpecId,
};
use warpline_chain::ChainSpec;

pub(super) use journal::Reach;
use journal::Watched;

/// revm's source of precompiles.
pub(super) struct Provider {
    pub(super) fixed: EthPrecompiles,
    /// Takes the place of `fixed`.
    pub(super) map: Option<Box<PrecompilesMap>>,
    /// What the members of `map` have read since this field was last taken.
    pub(super) reach: Reach,
}

impl From<EthPrecompiles> for Provider {
    fn from(fixed: EthPrecompiles) -> Self {
        Self { fixed, map: None, reach: Reach::Nothing }
    }
}

impl Provider {
    /// Whether the precompile at `address` is a chain's own, whose result may depend on its gas. `None` if there is none.
    #[inline]
    pub(super) fn is_foreign(&self, address: &Address) -> Option<bool> {
        let is_custom = |id: &PrecompileId| {
            matches!(id, PrecompileId::Custom(_)) && *address != ChainSpec::CONFIDENTIAL_PRECOMPILE
        };
        match &self.map {
            None => self.fixed.precompiles.get(address).map(|it| is_custom(it.id())),
            Some(map) => {
                map.get(address).map(|it| is_custom(it.precompile_id()) || !it.supports_caching())
            }
        }
    }
}

impl<DB: Database> PrecompileProvider<EthEvmContext<DB>> for Provider {
    type Output = InterpreterResult;

    fn set_spec(&mut self, spec: SpecId) -> bool {
        PrecompileProvider::<EthEvmContext<DB>>::set_spec(&mut self.fixed, spec)
    }

    fn run(
        &mut self,
        ctx: &mut EthEvmContext<DB>,
        inputs: &CallInputs,
    ) -> Result<Option<InterpreterResult>, String> {
        let Some(map) = &self.map else { return self.fixed.run(ctx, inputs) };
        let Some(precompile) = map.get(&inputs.bytecode_address) else { return Ok(None) };
        let mut journal = Watched { journal: &mut ctx.journaled_state, reach: &mut self.reach };
        let output = precompile.call(PrecompileInput {
            data: &inputs.input.as_bytes_local(&ctx.local),
            gas: inputs.gas_limit,
            reservoir: inputs.reservoir,
            caller: inputs.caller,
            value: inputs.call_value(),
            target_address: inputs.target_address,
            is_static: inputs.is_static,
            bytecode_address: inputs.bytecode_address,
            internals: EvmInternals::new(&mut journal, &ctx.block, &ctx.cfg, &ctx.tx),
        });
        let output = output.map_err(|error| error.to_string())?;
        Ok(Some(precompile_output_to_interpreter_result(output, inputs.gas_limit)))
    }

    fn warm_addresses(&self) -> &AddressSet {
        match &self.map {
            None => self.fixed.warm_addresses(),
            Some(map) => PrecompileProvider::<EthEvmContext<DB>>::warm_addresses(map),
        }
    }

    fn contains(&self, address: &Address) -> bool {
        self.is_foreign(address).is_some()
    }
}
