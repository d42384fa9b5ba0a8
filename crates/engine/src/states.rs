//! The states between the transactions of a block.
//!
//! After a parallel execution, the memory holds every version that a transaction wrote. So any
//! number of threads can read all states at the same time.

use alloy_primitives::{Address, B256, Bytes, U256};
use warpline_primitives::{Account, BlockOutput, RecoveredBlock, StateSource};

use crate::{
    BlockVm, EarlyEnd, Engine, EngineBug, ExecutionError, SourceError,
    block::{admission::Admission, fees::Fees, position::TxIndex, sinks::Sinks},
    engine::plan_parallel,
    loops::{Source, on_source},
    parallel::{memory::Memory, state_before::StateBefore},
};

/// The states between the transactions of a block; see [`Engine::with_states`].
pub struct States<'b> {
    memory: &'b Memory,
    source: &'b Source<'b>,
    beneficiary: Address,
    /// The fees that the beneficiary is owed before each transaction. The memory does not contain
    /// them.
    owed: Vec<Fees>,
}

impl std::fmt::Debug for States<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("States").finish_non_exhaustive()
    }
}

impl States<'_> {
    /// The state before the transaction at `index`, exactly as that transaction found it.
    ///
    /// # Panics
    /// When the block has no such transaction.
    pub fn before(&self, index: usize) -> impl StateSource<Error = SourceError> + '_ {
        let (memory, source) = (self.memory, self.source);
        let state = StateBefore { memory, source, version: TxIndex::new(index).version() };
        Before { state, beneficiary: self.beneficiary, owed: self.owed[index] }
    }
}

struct Before<'b> {
    state: StateBefore<'b, Source<'b>>,
    beneficiary: Address,
    owed: Fees,
}

impl StateSource for Before<'_> {
    type Error = SourceError;

    fn account(&self, address: Address) -> Result<Option<Account>, SourceError> {
        let account = self.state.account(address)?;
        Ok(if address == self.beneficiary { self.owed.credited_to(account) } else { account })
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, SourceError> {
        self.state.storage(address, slot)
    }

    fn has_storage(&self, address: Address) -> Result<bool, SourceError> {
        self.state.has_storage(address)
    }

    fn code(&self, hash: B256) -> Result<Bytes, SourceError> {
        self.state.code(hash)
    }

    fn lacks_code(&self, code_hash: B256) -> bool {
        self.state.lacks_code(code_hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, SourceError> {
        self.state.block_hash(number)
    }
}

impl<V: BlockVm> Engine<V> {
    /// Executes `block` on the state that `source` reads, and calls `work` with the output and the
    /// states between its transactions. Tracers execute each transaction again on the state before
    /// it.
    ///
    /// # Errors
    /// As [`execute_with`](Self::execute_with), and the error of `work`.
    pub fn with_states<S: StateSource, T>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        source: &S,
        early_end: EarlyEnd<'_>,
        work: impl FnOnce(
            BlockOutput<V::Receipt>,
            &States<'_>,
        ) -> Result<T, ExecutionError<SourceError>>,
    ) -> Result<T, ExecutionError<S::Error>> {
        on_source(&self.with_own_code(block, source), |source| {
            let env = &self.vm().env(block);
            let job = self.job(block, source, env, early_end);
            let plan = plan_parallel(&job, self.threads(), self.pool());
            self.with_memory(&job, Memory::keep_versions, |resources| {
                let transactions = block.transactions.len();
                let mut owed = Vec::with_capacity(transactions);
                let sinks = Sinks { owed: Some(&mut owed), ..Sinks::default() };
                let admission = Admission::new(job.rules, None);
                let memory = resources.memory;
                let output = (V::loops().parallel)(job, plan, resources, sinks, admission)?.output;
                if owed.len() != transactions {
                    return Err(EngineBug::Stalled { committed: owed.len(), transactions }.into());
                }
                let beneficiary = job.rules.beneficiary;
                work(output, &States { memory, source, beneficiary, owed })
            })
        })
    }
}
