//! Times the first execution of each block, which is the only one in a node.

use warpline_engine::{Engine, EngineConfig, Ethereum, PoolError, Strategy};
use warpline_terminal::ms;

use super::json::BlockRow;
use crate::{
    family::{Family, InputOf},
    measure::Subject,
};

/// An engine for each way of execution. Each sees a block once, so it knows only the code of earlier blocks.
pub(super) struct FirstExecutions {
    sequential: Engine,
    parallel: Engine,
}

impl FirstExecutions {
    pub(super) fn new(config: EngineConfig) -> Result<Self, PoolError> {
        Ok(Self {
            sequential: Engine::new(Ethereum::mainnet(), EngineConfig::with_threads(1))?,
            parallel: Engine::new(Ethereum::mainnet(), config)?,
        })
    }

    /// Adds both times to the row of a verified block.
    pub(super) fn measure<V: Family>(&self, vm: &V, input: &InputOf<V>, row: &mut BlockRow) {
        let time = |engine: &Engine, strategy| {
            let engine = engine.with_vm(vm.clone());
            let timed = Subject::plain(&engine, &input.block, &input.parent).once(strategy);
            timed.map(|timed| Some(ms(timed.took)))
        };
        // In this order, anything that the processor still has in its caches helps the sequential execution.
        match (time(&self.parallel, Strategy::Auto), time(&self.sequential, Strategy::Sequential)) {
            (Ok(parallel), Ok(sequential)) => {
                (row.first_parallel_ms, row.first_sequential_ms) = (parallel, sequential)
            }
            (Err(error), _) | (_, Err(error)) => row.fail(&error),
        }
    }
}
