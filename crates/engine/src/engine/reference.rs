//! The plain revm loops with which tests and measurements compare the engine.

use alloy_evm::{EvmFactory, FromRecoveredTx};
use warpline_primitives::{BlockOutput, RecoveredBlock, SenderSource, StateSource};

use super::Engine;
use crate::{
    BlockVm, DynSource, EarlyEnd, Ethereum, ExecutionError, SourceError,
    block::job::Senders,
    loops::{Source, on_source},
    vm::reference,
};

impl<V: BlockVm> Engine<V> {
    /// Executes `block` in a plain loop over revm's `State`, with [`Evm::transact_raw`](alloy_evm::Evm::transact_raw).
    /// This is the reference for a chain without a block executor of alloy-evm. It builds no access list, and needs
    /// the rules of Spurious Dragon or later.
    ///
    /// # Errors
    /// As [`execute`](Self::execute).
    pub fn execute_plainly<S: StateSource>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        source: &S,
    ) -> Result<BlockOutput<V::Receipt>, ExecutionError<S::Error>> {
        on_source(&self.with_own_code(block, source), |source| {
            let env = &self.vm.env(block);
            reference::execute_plainly(self.job(block, source, env, EarlyEnd::default()))
        })
    }

    /// As [`execute_plainly`](Self::execute_plainly), while the other workers recover `senders`.
    #[doc(hidden)]
    pub fn execute_plainly_recovering(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        senders: &dyn SenderSource,
        source: &DynSource<'_>,
    ) -> Result<BlockOutput<V::Receipt>, ExecutionError<SourceError>>
    where
        <V::Factory as EvmFactory>::Tx: FromRecoveredTx<V::Transaction>,
    {
        let env = &self.vm.env(block);
        let pending = Some(Senders { source: senders, tx_env: FromRecoveredTx::from_recovered_tx });
        let source: Source<'_> = &self.completed(block, pending, source);
        let mut job = self.job(block, &source, env, EarlyEnd::default());
        job.senders = pending;
        self.beside_recovery(senders, || reference::execute_plainly(job))
    }
}

impl Engine<Ethereum> {
    /// Executes `block` in a plain loop over revm and alloy-evm, as the reference for tests and
    /// measurements. It shares only the analysed code and the steps around the transactions with the rest of the engine.
    ///
    /// # Errors
    /// As [`execute`](Self::execute). An invalid transaction is an
    /// [`InvalidBlock::System`](crate::InvalidBlock::System) error.
    pub fn execute_reference<S: StateSource>(
        &self,
        block: &RecoveredBlock,
        source: &S,
    ) -> Result<BlockOutput, ExecutionError<S::Error>> {
        let (spec, codes) = (self.vm.spec(), &self.shared.codes);
        on_source(&self.with_own_code(block, source), |source| {
            reference::execute(spec, block, source, codes, reference::Purpose::Reference)
        })
    }

    /// Executes `block` as the baseline of `warpline replay --whole`: in revm with caches, while the
    /// other workers recover `senders`.
    #[doc(hidden)]
    pub fn execute_baseline(
        &self,
        block: &RecoveredBlock,
        senders: &dyn SenderSource,
        source: &DynSource<'_>,
    ) -> Result<BlockOutput, ExecutionError<SourceError>> {
        let (spec, codes) = (self.vm.spec(), &self.shared.codes);
        let pending = Some(Senders { source: senders, tx_env: FromRecoveredTx::from_recovered_tx });
        let source: Source<'_> = &self.completed(block, pending, source);
        let purpose = reference::Purpose::Baseline(senders);
        self.beside_recovery(senders, || reference::execute(spec, block, &source, codes, purpose))
    }
}
