//! The input and the result of an execution.

use alloy_consensus::transaction::Recovered;
use alloy_evm::EvmFactory;
use alloy_primitives::Address;
use revm::{context::result::ExecutionResult, state::EvmState};
use warpline_primitives::{AccessHints, BlockOutput, RecoveredBlock, SenderSource, StateSource};

use crate::{
    ActivityLog, BlockRules, ExecutionError, Technique, Techniques,
    block::{
        admission::{Admission, Finished},
        cancel::EarlyEnd,
    },
    vm::{BlockVm, CodeCache, EnvOf, HaltOf},
};

/// A block to execute, with its state and all settings.
pub(crate) struct Job<'b, V: BlockVm, S> {
    pub(crate) vm: &'b V,
    pub(crate) block: &'b RecoveredBlock<V::Transaction>,
    pub(crate) source: &'b S,
    pub(crate) env: &'b EnvOf<V>,
    pub(crate) rules: BlockRules,
    pub(crate) codes: &'b CodeCache,
    pub(crate) early_end: EarlyEnd<'b>,
    pub(crate) techniques: Techniques,
    /// See [`Engine::rehearsing`](crate::Engine::rehearsing).
    pub(crate) rehearses: bool,
    /// The log for the activity of the workers.
    pub(crate) activity: Option<&'b ActivityLog>,
    pub(crate) hints: Option<&'b AccessHints>,
    /// The senders, if those in `block` do not count.
    pub(crate) senders: Option<Senders<'b, V>>,
}

/// A transaction as the EVM of a [`BlockVm`] takes it.
type TxOf<V> = <<V as BlockVm>::Factory as EvmFactory>::Tx;

/// Senders that are being recovered.
pub(crate) struct Senders<'b, V: BlockVm> {
    pub(crate) source: &'b dyn SenderSource,
    /// [`BlockVm::tx_env`], for a transaction and its sender.
    pub(crate) tx_env: fn(&V::Transaction, Address) -> TxOf<V>,
}

impl<V: BlockVm> Clone for Senders<'_, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V: BlockVm> Copy for Senders<'_, V> {}

impl<V: BlockVm, S> Clone for Job<'_, V, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V: BlockVm, S> Copy for Job<'_, V, S> {}

impl<V: BlockVm, S: StateSource> Job<'_, V, S> {
    /// The sender of the transaction at `index`.
    pub(crate) fn sender(&self, index: usize) -> Address {
        let own = || self.block.transactions[index].signer();
        self.senders.map_or_else(own, |senders| senders.source.sender(index))
    }

    /// The transaction at `index`, as the EVM takes it.
    #[inline(always)]
    pub(crate) fn tx_env(&self, index: usize) -> TxOf<V> {
        let tx = &self.block.transactions[index];
        let tx = match self.senders {
            Some(senders) => (senders.tx_env)(tx.inner(), senders.source.sender(index)),
            None => self.vm.tx_env(tx),
        };
        self.vm.in_block(tx, self.block, index)
    }

    /// The receipt of the transaction at `index`, without its cumulative gas. `state` is its journal.
    // A receipt has over 300 bytes, and each call would copy them.
    #[inline(always)]
    pub(crate) fn receipt(
        &self,
        index: usize,
        result: ExecutionResult<HaltOf<V>>,
        state: &EvmState,
    ) -> V::Receipt {
        let tx = &self.block.transactions[index];
        let mut receipt = self.vm.receipt(tx, result);
        let sent = Recovered::new_unchecked(tx.inner(), self.sender(index));
        self.vm.complete_receipt(self.env, sent, state, &mut receipt);
        receipt
    }

    /// Whether some workers are still recovering senders instead of executing.
    pub(crate) fn is_recovering(&self) -> bool {
        self.senders.is_some_and(|senders| senders.source.open_parts() > 0)
    }

    /// Whether speculative executions find the balances that their outcome depends on.
    pub(crate) const fn notes_balances(&self) -> bool {
        V::NOTES_BALANCES && self.techniques.has(Technique::Balances)
    }

    /// Whether speculative executions record how their outcome depends on shared slots.
    pub(crate) const fn repairs(&self) -> bool {
        V::REPAIRS_SLOTS && self.techniques.has(Technique::Repair)
    }

    /// The gas that the block uses, as far as it is known in advance.
    pub(crate) fn expected_gas(&self, admission: &Admission) -> u64 {
        match self.block.header.gas_used {
            used @ 1.. if admission.building.is_none() => used.min(self.rules.gas_limit),
            _ => self.rules.gas_limit,
        }
    }

    /// The length of the transaction at `index`, in bytes; 0 unless the block is being built.
    pub(crate) fn encoded_len(&self, index: usize, admission: &Admission) -> usize {
        let building = admission.building.is_some();
        if building { self.vm.encoded_len(&self.block.transactions[index]) } else { 0 }
    }
}

/// The output of a block, or why there is none.
pub(crate) type OutputResult<V, S> =
    Result<BlockOutput<<V as BlockVm>::Receipt>, ExecutionError<<S as StateSource>::Error>>;

/// The result of a block, with the record of its construction if it was built.
pub(crate) type BlockResult<V, S> =
    Result<Finished<<V as BlockVm>::Receipt>, ExecutionError<<S as StateSource>::Error>>;
