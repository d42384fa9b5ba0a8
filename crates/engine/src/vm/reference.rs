//! A plain loop over alloy-evm's block executor and revm, independent of the engine. The tests
//! compare all results with it, and the benchmarks all times.
//!
//! The steps before and after the transactions are the engine's, because those of alloy-evm differ from the specification.

mod any_chain;

use std::sync::Arc;

use alloy_consensus::{
    Receipt as ConsensusReceipt, ReceiptWithBloom, TxType, transaction::Recovered,
};
use alloy_eip7928::BlockAccessList;
use alloy_evm::{
    EthEvm, Evm, EvmFactory,
    block::{BlockExecutionError, BlockExecutionResult, BlockExecutor},
    eth::{
        EthBlockExecutionCtx, EthBlockExecutor, EthEvmFactory,
        dao_fork::{DAO_HARDFORK_ACCOUNTS, DAO_HARDFORK_BENEFICIARY},
        receipt_builder::{ReceiptBuilder, ReceiptBuilderCtx},
    },
    precompiles::{DynPrecompile, Precompile as _, PrecompilesMap},
};
use alloy_primitives::{Address, B256, Bloom, Log, U256, map::AddressMap};
use parking_lot::Mutex;
use revm::{
    DatabaseRef,
    bytecode::Bytecode,
    context::DBErrorMarker,
    database::{BundleState, State, WrapDatabaseRef, states::bundle_state::BundleRetention},
    precompile::PrecompileOutput,
    primitives::HashMap,
    primitives::KECCAK_EMPTY,
    state::AccountInfo,
};
use warpline_chain::ChainSpec;
use warpline_primitives::{
    Account, AccountDiff, BlockOutput, Receipt, RecoveredBlock, SenderSource, Slots, StateDiff,
    StateSource, Transaction, WorkCounts,
};

pub(crate) use any_chain::execute_plainly;

use super::{
    BlockVm as _, CodeCache, DeferringEvm, Ethereum, account_of,
    ethereum::{ExecutorSpec, WithoutDao, env_of_header, finish_block, pay_base_fees, pre_block},
    hashes, info_of, relist_withdrawals,
};
use crate::{ExecutionError, InvalidBlock, SourceError, loops};

/// The purpose of an execution.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'s> {
    /// Results are compared with it, so its transactions share no code with the engine's EVM.
    Reference,
    /// It stands for a client that works as reth does: it has caches of Keccak hashes and of precompiles, and takes each
    /// sender as soon as that is recovered.
    Baseline(&'s dyn SenderSource),
}

/// Executes `block` with alloy-evm's block executor over revm's state.
pub(crate) fn execute(
    spec: &Arc<ChainSpec>,
    block: &RecoveredBlock,
    source: &loops::Source<'_>,
    codes: &CodeCache,
    purpose: Purpose<'_>,
) -> Result<BlockOutput, ExecutionError<SourceError>> {
    let irregular = irregular_change(spec, block, source).map_err(ExecutionError::StateRead)?;
    let source = Source { source, codes, irregular, failure: Mutex::new(None) };
    let result = run(spec, block, &source, purpose);
    if let Some(error) = source.failure.into_inner() {
        return Err(ExecutionError::StateRead(error));
    }
    let Ran { result, bundle, access_list } = result.map_err(InvalidBlock::System)?;
    let BlockExecutionResult { receipts, requests, gas_used, blob_gas_used } = result;
    let executions = receipts.len() as u64;
    Ok(BlockOutput {
        receipts,
        state: diff_of(bundle, source.irregular),
        requests,
        gas_used,
        blob_gas_used,
        access_list,
        work: WorkCounts {
            executions,
            most_executions: executions.min(1),
            width: 1,
            ..WorkCounts::default()
        },
    })
}

/// The results of alloy-evm's executor.
struct Ran {
    result: BlockExecutionResult<Receipt>,
    bundle: BundleState,
    access_list: Option<BlockAccessList>,
}

fn run<S: StateSource>(
    spec: &Arc<ChainSpec>,
    block: &RecoveredBlock,
    source: &Source<'_, S>,
    purpose: Purpose<'_>,
) -> Result<Ran, BlockExecutionError> {
    let header = &block.header;
    let env = env_of_header(spec, &block.header);
    let builder = State::builder().with_database(WrapDatabaseRef(source)).with_bundle_update();
    let has_list = spec.block_access_lists_at(header.timestamp);
    let db = if has_list { builder.with_bal_builder().build() } else { builder.build() };
    let precompiles =
        Ethereum::new(Arc::clone(spec)).factory().precompiles_in(env.cfg_env.spec, &env.block_env);
    let for_steps = |evm: EthEvm<_, _, _>| {
        let revm = evm.into_inner().with_precompiles(precompiles.clone().into());
        DeferringEvm::of(revm, spec.has_legacy_system_calls())
    };
    let forks = WithoutDao(ExecutorSpec(Arc::clone(spec)));
    let mut evm = for_steps(EthEvmFactory::default().create_evm(db, env));
    pre_block(&forks, &mut evm, block)?;
    let mut revm = evm.into_inner().with_precompiles(PrecompilesMap::from(precompiles.clone()));
    let receipts = match purpose {
        Purpose::Reference => ReceiptsWith::PLAIN_BLOOMS,
        Purpose::Baseline(_) => {
            hashes::install(&mut revm.instruction);
            revm.precompiles.map_cacheable_precompiles(|_, precompile| cached(precompile));
            ReceiptsWith(hashes::bloom_of)
        }
    };
    let ctx = EthBlockExecutionCtx {
        parent_hash: header.parent_hash,
        parent_beacon_block_root: header.parent_beacon_block_root,
        ommers: &block.ommers,
        withdrawals: block.withdrawals.as_ref().map(|list| list.as_slice().into()),
        extra_data: header.extra_data.clone(),
        tx_count_hint: Some(block.transactions.len()),
        slot_number: header.slot_number,
    };
    let mut executor = EthBlockExecutor::new(EthEvm::new(revm, false), ctx, &forks, receipts);
    for (index, tx) in block.transactions.iter().enumerate() {
        let sender = match purpose {
            Purpose::Reference => tx.signer(),
            Purpose::Baseline(senders) => senders.sender(index),
        };
        executor.evm_mut().db_mut().bump_bal_index();
        executor.execute_transaction(Recovered::new_unchecked(tx.inner(), sender))?;
    }
    executor.evm_mut().db_mut().bump_bal_index();
    let gas_used = if executor.evm.cfg_env().enable_amsterdam_eip8037 {
        executor.max_block_gas_used()
    } else {
        executor.cumulative_tx_gas_used
    };
    let EthBlockExecutor { evm, receipts, blob_gas_used, .. } = executor;
    let mut evm = for_steps(evm);
    let logs = receipts.iter().flat_map(Receipt::logs);
    pay_base_fees(spec, &mut evm, header, &receipts)?;
    let requests = finish_block(&forks, &mut evm, block, logs, spec.dev_rules().is_none())?;
    let result = BlockExecutionResult { receipts, requests, gas_used, blob_gas_used };
    let mut db = evm.into_db();
    if let Some(withdrawals) = &block.withdrawals {
        relist_withdrawals(&mut db, withdrawals).map_err(BlockExecutionError::other)?;
    }
    db.merge_transitions(BundleRetention::PlainState);
    let access_list = db.take_built_alloy_bal();
    Ok(Ran { result, bundle: db.take_bundle(), access_list })
}

/// The same precompile, which computes each successful call only once.
fn cached(precompile: DynPrecompile) -> DynPrecompile {
    let known = Mutex::new(HashMap::<Vec<u8>, PrecompileOutput>::default());
    DynPrecompile::new(precompile.precompile_id().clone(), move |input| {
        let (mut known, data) = (known.lock(), input.data);
        if let Some(output) = known.get(data).filter(|output| output.gas_used <= input.gas) {
            return Ok(PrecompileOutput { reservoir: input.reservoir, ..output.clone() });
        }
        let output = precompile.call(input)?;
        if output.status.is_success() {
            known.insert(data.to_vec(), output.clone());
        }
        Ok(output)
    })
}

/// Makes the receipts of [`Ethereum`](super::Ethereum) for alloy-evm's block executors.
#[derive(Clone, Copy, Debug, Default)]
pub struct Receipts;

impl ReceiptBuilder for Receipts {
    type Transaction = Transaction;
    type Receipt = Receipt;

    fn build_receipt<E: Evm>(&self, ctx: ReceiptBuilderCtx<'_, TxType, E>) -> Receipt {
        ReceiptsWith::PLAIN_BLOOMS.build_receipt(ctx)
    }
}

/// Makes receipts with this function for their blooms.
struct ReceiptsWith(fn(&[Log]) -> Bloom);

impl ReceiptsWith {
    const PLAIN_BLOOMS: Self = Self(|logs| logs.iter().collect());
}

impl ReceiptBuilder for ReceiptsWith {
    type Transaction = Transaction;
    type Receipt = Receipt;

    fn build_receipt<E: Evm>(&self, ctx: ReceiptBuilderCtx<'_, TxType, E>) -> Receipt {
        let receipt = ConsensusReceipt {
            status: ctx.result.is_success().into(),
            cumulative_gas_used: ctx.cumulative_gas_used,
            logs: ctx.result.into_logs(),
        };
        let logs_bloom = self.0(&receipt.logs);
        super::ethereum::envelope(ctx.tx_type, ReceiptWithBloom { receipt, logs_bloom })
    }
}

/// The parent state as a revm database, with the change of the DAO fork already made.
struct Source<'s, S: StateSource> {
    source: &'s S,
    codes: &'s CodeCache,
    irregular: AddressMap<(Option<Account>, Account)>,
    failure: Mutex<Option<S::Error>>,
}

/// A failed read. [`Source::failure`] holds the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the read failed")]
struct ReadFailed;

impl DBErrorMarker for ReadFailed {}

impl<S: StateSource> Source<'_, S> {
    fn note(&self, error: S::Error) -> ReadFailed {
        *self.failure.lock() = Some(error);
        ReadFailed
    }
}

impl<S: StateSource> DatabaseRef for Source<'_, S> {
    type Error = ReadFailed;

    fn basic_ref(&self, address: Address) -> Result<Option<AccountInfo>, ReadFailed> {
        let account = match self.irregular.get(&address) {
            Some((_, after)) => Some(*after),
            None => self.source.account(address).map_err(|error| self.note(error))?,
        };
        Ok(account.map(|account| info_of(account, None)))
    }

    fn code_by_hash_ref(&self, hash: B256) -> Result<Bytecode, ReadFailed> {
        if hash == KECCAK_EMPTY {
            return Ok(Bytecode::default());
        }
        self.codes.get(hash, self.source).map_err(|error| self.note(error))
    }

    fn storage_ref(&self, address: Address, slot: U256) -> Result<U256, ReadFailed> {
        self.source.storage(address, slot).map_err(|error| self.note(error))
    }

    fn block_hash_ref(&self, number: u64) -> Result<B256, ReadFailed> {
        self.source.block_hash(number).map_err(|error| self.note(error))
    }
}

/// The accounts that the DAO fork changes (EIP-779), before and after. Empty for other blocks.
fn irregular_change<S: StateSource>(
    spec: &ChainSpec,
    block: &RecoveredBlock,
    source: &S,
) -> Result<AddressMap<(Option<Account>, Account)>, S::Error> {
    let mut changes = AddressMap::default();
    if !spec.is_dao_block(block.number()) {
        return Ok(changes);
    }
    let mut moved = U256::ZERO;
    for address in DAO_HARDFORK_ACCOUNTS {
        if let Some(before) = source.account(address)? {
            moved += before.balance;
            changes.insert(address, (Some(before), Account { balance: U256::ZERO, ..before }));
        }
    }
    let before = source.account(DAO_HARDFORK_BENEFICIARY)?;
    let mut after = before.unwrap_or_default();
    after.balance += moved;
    changes.insert(DAO_HARDFORK_BENEFICIARY, (before, after));
    Ok(changes)
}

/// The bundle in canonical form.
#[expect(clippy::iter_over_hash_type, reason = "each account is recorded on its own")]
fn diff_of(
    bundle: BundleState,
    mut irregular: AddressMap<(Option<Account>, Account)>,
) -> StateDiff {
    let mut diff = StateDiff::with_capacity(bundle.state.len());
    for (address, account) in bundle.state {
        let before = match irregular.remove(&address) {
            Some((before, _)) => before,
            None => account.original_info.as_ref().map(account_of),
        };
        let now = account.info.as_ref().map(account_of);
        let storage_wiped = account.was_destroyed() && before.is_some();
        let value_before = |before: U256| if storage_wiped { U256::ZERO } else { before };
        let storage = account.storage.iter().filter_map(|(slot, value)| {
            let before = value_before(value.previous_or_original_value);
            (value.present_value != before).then_some((*slot, value.present_value))
        });
        let storage = if now.is_some() { storage.collect() } else { Slots::default() };
        let entry = AccountDiff { account: now, storage_wiped, storage };
        if before == now && !storage_wiped && entry.storage.is_empty() {
            continue;
        }
        if let Some(info) = &account.info
            && before.is_none_or(|before| before.code_hash != info.code_hash)
            && let Some(code) = info.code.as_ref().or_else(|| bundle.contracts.get(&info.code_hash))
            && !code.is_empty()
        {
            diff.insert_code(info.code_hash, code.original_bytes());
        }
        diff.insert_account(address, entry);
    }
    for (address, (before, after)) in irregular {
        if before != Some(after) {
            diff.account_mut(address).account = Some(after);
        }
    }
    diff
}

impl<S: StateSource> std::fmt::Debug for Source<'_, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Source").finish_non_exhaustive()
    }
}
