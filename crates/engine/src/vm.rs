//! The virtual machine: revm and alloy-evm behind the trait [`BlockVm`].
//!
//! The rest of the engine knows transactions as indices and state as values. Only code behind this
//! trait knows the contents of a transaction.

mod account_id;
mod arithmetic;
mod balance;
mod calls;
mod changes;
mod charges;
mod code;
#[cfg(feature = "confidential")]
mod confidential;
mod eip1283;
mod eip1559;
mod eip7610;
pub mod ethereum;
mod evm;
mod factory;
mod hashes;
mod plain;
mod precompiles;
pub(crate) mod reference;
mod relaxed;
mod repair;
mod source;
mod supervision;
mod system_call;
mod tight;

use alloy_consensus::transaction::Recovered;
use alloy_evm::{Database, Evm, EvmEnv, EvmError, EvmFactory, block::BlockExecutionError};
use alloy_primitives::{Address, U256};
use revm::{
    DatabaseCommit, context::result::ExecutionResult, inspector::NoOpInspector, state::EvmState,
};
use warpline_primitives::{Account, RecoveredBlock};

pub(crate) use account_id::{Mark, account_id, handle_of, has, mark};
pub use balance::BalanceUses;
pub use calls::{Inspection, transact_call};
pub(crate) use changes::{Commit, account_of, changed_slots, classify, diff_of, info_of, new_code};
pub use charges::{ChargedVm, Charges};
pub use code::analysed;
pub(crate) use code::{CodeCache, OwnCodes};
pub(crate) use eip7610::must_ask;
pub use ethereum::{Ethereum, ExecutorSpec, SystemContractMissing};
pub use evm::DeferringEvm;
pub use factory::{DeferringEvmFactory, PrecompilesOf};
pub use hashes::bloom_of;
pub use plain::{PlainEvm, transact_plainly};
pub use reference::Receipts;
pub(crate) use relaxed::relax_for_reading_ahead;
pub(crate) use repair::{Broken, InputSet, Program, Recorder, Registers, Repaired};
pub use source::{DynSource, RevmSource, SourceError, account_and_code, erased};
pub use supervision::Supervisor;
pub(crate) use supervision::{Checkpoint, SLICE, Step};
pub use system_call::{relist_withdrawals, system_call};

use crate::{EngineBug, InvalidBlock, Loops};

/// The EVM of a [`BlockVm`] over the database `DB`.
pub type EvmOf<V, DB> = <<V as BlockVm>::Factory as EvmFactory>::Evm<DB, NoOpInspector>;
/// The reasons why an EVM of a [`BlockVm`] halts.
pub type HaltOf<V> = <<V as BlockVm>::Factory as EvmFactory>::HaltReason;
/// The error of an EVM of a [`BlockVm`] over the database `DB`.
pub type ErrorOf<V, DB> =
    <<V as BlockVm>::Factory as EvmFactory>::Error<<DB as revm::Database>::Error>;
/// The block environment of a [`BlockVm`].
pub type EnvOf<V> = EvmEnv<
    <<V as BlockVm>::Factory as EvmFactory>::Spec,
    <<V as BlockVm>::Factory as EvmFactory>::BlockEnv,
>;

/// An executed transaction before it is committed.
#[derive(Debug)]
pub struct Transacted<H> {
    /// Status, gas, output and logs.
    pub result: ExecutionResult<H>,
    /// All accounts and slots that the transaction read, with their changes.
    pub state: EvmState,
    /// The beneficiary's fee in wei, if [`state`](Self::state) does not include it; `None` if it
    /// does, or if the chain pays no fee.
    pub deferred_fee: Option<U256>,
}

/// An executed transaction, with the balances that its outcome depends on.
#[derive(Debug)]
pub struct Noted<H> {
    /// The executed transaction.
    pub transacted: Transacted<H>,
    /// How the outcome depends on the balances in the journal.
    pub balances: BalanceUses,
}

/// Converts the `error` of an execution into the rule that the transaction at `index` breaks.
///
/// # Errors
/// [`EngineBug::Vm`] when `error` is neither the transaction's fault nor a failed read.
pub fn refusal<E: EvmError + 'static>(index: usize, error: E) -> Result<InvalidBlock, EngineBug> {
    match error.try_into_invalid_tx_err() {
        Ok(error) => Ok(InvalidBlock::Transaction { index, error: Box::new(error) }),
        Err(error) => Err(EngineBug::Vm { index, error: Box::new(error) }),
    }
}

/// Counts each field as a whole word with its RLP prefix.
fn max_encoded_len(tx: &impl alloy_consensus::Transaction) -> usize {
    /// The fields of a blob transaction with its signature, and the envelope.
    const FIXED_FIELDS: usize = 15;
    const FIELDS_OF_AUTHORIZATION: usize = 6;
    let access_list = tx.access_list().into_iter().flat_map(|list| list.iter());
    let listed: usize = access_list.map(|item| 1 + item.storage_keys.len()).sum();
    let blobs = tx.blob_versioned_hashes().map_or(0, <[_]>::len);
    let authorizations = tx.authorization_list().map_or(0, <[_]>::len);
    let fields = FIXED_FIELDS + listed + blobs + authorizations * FIELDS_OF_AUTHORIZATION;
    tx.input().len() + 33 * fields
}

/// The rules of a block that the commit needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockRules {
    /// The receiver of the fees.
    pub beneficiary: Address,
    /// The block's gas limit.
    pub gas_limit: u64,
    /// The most gas that a transaction may use (EIP-7825); `u64::MAX` for no cap.
    pub transaction_gas_cap: u64,
    /// Whether regular gas and state gas have separate limits (EIP-8037).
    pub two_dimensional_gas: bool,
    /// The lowest gas limit of a valid transaction. A new block with less gas left is full.
    pub least_gas: u64,
    /// The most blob gas of a block (EIP-4844). It limits only blocks that the engine builds. For a
    /// given block, the rules of its header check it.
    pub blob_gas_limit: u64,
    /// Whether blocks have access lists (EIP-7928).
    pub access_lists: bool,
    /// Whether touching an empty account deletes it (EIP-161).
    pub deletes_empty_accounts: bool,
    /// Whether a transaction can delete an older account with its storage (until EIP-6780).
    pub deletes_old_accounts: bool,
}

/// The database of the steps before and after the transactions.
pub trait BlockDb: Database + DatabaseCommit {
    /// Overwrites an account without applying any rule, not even the deletion of empty accounts
    /// (EIP-161). Only the DAO fork does this.
    ///
    /// # Errors
    /// When the account's present state cannot be read.
    fn overwrite_account(&mut self, address: Address, account: Account) -> Result<(), Self::Error>;
}

/// The virtual machine and the block rules of a chain. Implement this trait to run another chain on
/// the engine, with its own transactions, receipts, precompiles or system calls.
///
/// All methods must be pure functions of their arguments, because transactions run several times,
/// on any thread, in any order.
pub trait BlockVm: Clone + std::fmt::Debug + Send + Sync + 'static {
    /// alloy-evm's factory of the chain's EVM.
    type Factory: EvmFactory<Spec: Send + Sync, BlockEnv: Send + Sync>;
    /// The signed transaction in a block.
    type Transaction: alloy_consensus::Transaction + Send + Sync;
    /// The receipt of a transaction.
    type Receipt: Clone + PartialEq + std::fmt::Debug + Send;

    /// Whether the chain implements [`transact_noting`](Self::transact_noting). Payments to the
    /// same receiver then run in parallel.
    const NOTES_BALANCES: bool = false;

    /// Whether the chain uses nonces only as Ethereum does: for senders, authorizations and creations. With
    /// [`NOTES_BALANCES`](Self::NOTES_BALANCES), a payment then runs in parallel with its receiver's transactions.
    const PLAIN_NONCES: bool = false;

    /// Whether only a [supervised](Self::supervise) [`DeferringEvm`] uses the slots in a transaction's journal: this
    /// trait's methods neither read nor change them. The commit may then [repair](crate::Technique::Repair) a transaction
    /// that has read an outdated slot. **A wrong promise gives a wrong result.**
    const REPAIRS_SLOTS: bool = false;

    /// The engine's loops for this virtual machine.
    ///
    /// The default compiles them in every crate that executes blocks, which takes about a minute each.
    /// To compile them only in the crate of the virtual machine, return a `static` there:
    ///
    /// ```ignore
    /// fn loops() -> &'static Loops<Self> {
    ///     static LOOPS: Loops<MyChain> = Loops::new();
    ///     &LOOPS
    /// }
    /// ```
    fn loops() -> &'static Loops<Self> {
        const { &Loops::new() }
    }

    /// The factory.
    fn factory(&self) -> &Self::Factory;

    /// The environment of `block`.
    fn env(&self, block: &RecoveredBlock<Self::Transaction>) -> EnvOf<Self>;

    /// The rules in `env` that the commit needs.
    fn rules(&self, env: &EnvOf<Self>) -> BlockRules;

    /// The transaction in the EVM's form.
    fn tx_env(&self, tx: &Recovered<Self::Transaction>) -> <Self::Factory as EvmFactory>::Tx;

    /// Adds what `block` says about its transaction at `index`, such as a [rebate](Charges::rebate), to the result of
    /// [`tx_env`](Self::tx_env). The default adds nothing.
    fn in_block(
        &self,
        tx: <Self::Factory as EvmFactory>::Tx,
        _block: &RecoveredBlock<Self::Transaction>,
        _index: usize,
    ) -> <Self::Factory as EvmFactory>::Tx {
        tx
    }

    /// Executes a transaction without committing it.
    ///
    /// The default credits every fee at once. That is correct for any chain, but makes each
    /// transaction depend on all transactions before it. Deferred fees avoid this; see
    /// [`DeferringEvm::transact_deferring`].
    ///
    /// # Errors
    /// When the transaction is invalid or the database fails.
    fn transact<DB: Database>(
        &self,
        evm: &mut EvmOf<Self, DB>,
        tx: <Self::Factory as EvmFactory>::Tx,
    ) -> Result<Transacted<HaltOf<Self>>, ErrorOf<Self, DB>> {
        let outcome = evm.transact_raw(tx)?;
        Ok(Transacted { result: outcome.result, state: outcome.state, deferred_fee: None })
    }

    /// Executes a transaction as [`transact`](Self::transact) does, and finds the balances that the
    /// outcome depends on.
    ///
    /// The default reports a dependency on all of them, which is correct for any chain. A chain
    /// with only the rules of Ethereum can use [`DeferringEvm::transact_noting`], and another EVM
    /// [`BalanceUses::declared`].
    ///
    /// # Errors
    /// As [`transact`](Self::transact).
    fn transact_noting<DB: Database>(
        &self,
        evm: &mut EvmOf<Self, DB>,
        tx: <Self::Factory as EvmFactory>::Tx,
    ) -> Result<Noted<HaltOf<Self>>, ErrorOf<Self, DB>> {
        Ok(Noted { transacted: self.transact(evm, tx)?, balances: BalanceUses::default() })
    }

    /// Lets `supervisor` end the executions of `evm` between their reads of the state. Pass it to
    /// [`DeferringEvm::supervise`], or let another EVM call [`Supervisor::checkpoint`].
    ///
    /// The default ignores it. An outdated execution that does not read can then run to its gas limit, and the commit
    /// waits for it. So a chain with untrusted transactions should implement this method.
    fn supervise<DB: Database>(&self, _evm: &mut EvmOf<Self, DB>, _supervisor: Supervisor<DB>) {}

    /// Takes back the journal of an executed transaction, so that the next one can use its memory.
    /// The default frees it.
    fn recycle<DB: Database>(&self, _evm: &mut EvmOf<Self, DB>, _state: EvmState) {}

    /// The receipt of an executed transaction, without its cumulative gas. During
    /// [`Engine::execute_recovering`](crate::Engine::execute_recovering), `tx` may not name its true sender.
    fn receipt(
        &self,
        tx: &Recovered<Self::Transaction>,
        result: ExecutionResult<HaltOf<Self>>,
    ) -> Self::Receipt;

    /// Adds to a [`receipt`](Self::receipt) what depends on the sender or on the journal `state`, such as the
    /// sender's earlier nonce. The receipt must not depend on a balance. The default adds nothing.
    fn complete_receipt(
        &self,
        _env: &EnvOf<Self>,
        _tx: Recovered<&Self::Transaction>,
        _state: &EvmState,
        _receipt: &mut Self::Receipt,
    ) {
    }

    /// The length of a transaction in an encoded block, in bytes, for the [`Budget`](crate::Budget)
    /// of a new block (EIP-7934). The default is an upper bound for the fields of Ethereum's transactions.
    fn encoded_len(&self, tx: &Recovered<Self::Transaction>) -> usize {
        max_encoded_len(tx.inner())
    }

    /// Sets the gas that the block has used up to and including the receipt's transaction.
    fn set_cumulative_gas(receipt: &mut Self::Receipt, gas: u64);

    /// Runs the step before the first transaction and commits it to the EVM's database.
    ///
    /// # Errors
    /// When the step makes the block invalid or the database fails.
    fn pre_block<DB: BlockDb>(
        &self,
        evm: &mut EvmOf<Self, DB>,
        block: &RecoveredBlock<Self::Transaction>,
    ) -> Result<(), BlockExecutionError>;

    /// Runs the step after the last transaction and commits it to the EVM's database.
    ///
    /// # Errors
    /// When the step makes the block invalid or the database fails.
    fn post_block<DB: BlockDb>(
        &self,
        evm: &mut EvmOf<Self, DB>,
        block: &RecoveredBlock<Self::Transaction>,
        receipts: &[Self::Receipt],
    ) -> Result<alloy_eips::eip7685::Requests, BlockExecutionError>;
}

#[cfg(test)]
mod tests {
    use alloy_consensus::{SignableTransaction as _, TxEip4844, TxEip7702};
    use alloy_eips::{
        eip2930::AccessListItem,
        eip7702::{Authorization, SignedAuthorization},
    };
    use alloy_primitives::{B256, Signature};

    use super::*;

    #[test]
    fn the_default_length_covers_the_largest_fields() {
        let signature = Signature::new(U256::MAX, U256::MAX, true);
        let item = AccessListItem { address: Address::ZERO, storage_keys: vec![B256::ZERO; 3] };
        let target = Authorization { chain_id: U256::MAX, address: Address::ZERO, nonce: u64::MAX };
        let authorization = SignedAuthorization::new_unchecked(target, 255, U256::MAX, U256::MAX);
        for count in [0, 1, 3000] {
            let blobs = TxEip4844 {
                value: U256::MAX,
                input: vec![255; count].into(),
                access_list: vec![item.clone(); count].into(),
                blob_versioned_hashes: vec![B256::ZERO; count],
                ..TxEip4844::default()
            };
            assert!(
                max_encoded_len(&blobs) >= blobs.into_signed(signature).network_encoded_length()
            );
            let authorization_list = vec![authorization.clone(); count];
            let codes = TxEip7702 { authorization_list, ..TxEip7702::default() };
            assert!(
                max_encoded_len(&codes) >= codes.into_signed(signature).network_encoded_length()
            );
        }
    }
}
