//! Ethereum's block rules, from Frontier to the newest fork that revm knows.
//!
//! [`Ethereum`] is the virtual machine of its blocks. The functions are for virtual machines of
//! related chains, which share the steps around the transactions.

use std::sync::Arc;

use alloy_consensus::{
    Header, Receipt as ConsensusReceipt, ReceiptWithBloom, Transaction as _, TxType,
    transaction::Recovered,
};
use alloy_eips::{
    eip7685::Requests,
    eip7702::{RecoveredAuthority, RecoveredAuthorization, SignedAuthorization},
};
use alloy_evm::{
    Database, Evm, EvmEnv, FromRecoveredTx,
    block::{
        BlockExecutionError, BlockValidationError, SystemCaller,
        state_changes::post_block_balance_increments,
    },
    eth::{
        dao_fork::{DAO_HARDFORK_ACCOUNTS, DAO_HARDFORK_BENEFICIARY},
        eip6110,
        spec::EthExecutorSpec,
    },
};
use alloy_hardforks::{EthereumHardfork, EthereumHardforks, ForkCondition};
use alloy_primitives::{Address, Log, U256};
use alloy_rlp::Encodable;
use revm::{
    context::{
        Cfg, TxEnv,
        either::Either,
        result::{EVMError, ExecutionResult, HaltReason},
    },
    database_interface::DatabaseCommitExt,
    primitives::{eip2780, hardfork::SpecId},
    state::{AccountInfo, EvmState},
};
use warpline_chain::{ChainSpec, RequestContract};
use warpline_primitives::{Account, Receipt, RecoveredBlock, Transaction};

use super::{
    BlockDb, BlockRules, BlockVm, ChargedVm, DeferringEvm, DeferringEvmFactory, Noted, Supervisor,
    Transacted, account_of, eip1283, eip1559, hashes::bloom_of,
};
use crate::Loops;

/// Ethereum under a [`ChainSpec`].
#[derive(Clone, Debug)]
pub struct Ethereum {
    spec: Arc<ChainSpec>,
    factory: DeferringEvmFactory,
    authority_of: Option<fn(&SignedAuthorization) -> Option<Address>>,
}

/// A missing system contract. Each [`RequestContract`] must exist from its fork on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the system contract {0} has no code")]
pub struct SystemContractMissing(pub Address);

impl Ethereum {
    /// Ethereum's rules with the forks, blob parameters and chain id of `spec`.
    pub fn new(spec: impl Into<Arc<ChainSpec>>) -> Self {
        let (spec, mut factory) = (spec.into(), DeferringEvmFactory::default());
        factory.confidential_time = spec.confidential_time();
        factory.has_legacy_system_calls = spec.has_legacy_system_calls();
        Self { spec, factory, authority_of: None }
    }

    /// Ethereum mainnet.
    pub fn mainnet() -> Self {
        Self::new(ChainSpec::mainnet())
    }

    /// Makes the EVMs with `factory`, for example with other precompiles.
    #[must_use]
    pub const fn with_factory(mut self, mut factory: DeferringEvmFactory) -> Self {
        factory.confidential_time = self.factory.confidential_time;
        factory.has_legacy_system_calls = self.factory.has_legacy_system_calls;
        self.factory = factory;
        self
    }

    /// Lets `authority_of` choose the signer of an authorization (EIP-7702). If it returns `None`, the
    /// signature decides. Like a precompile, the function must not change its answers during a block.
    #[must_use]
    pub const fn with_authorities(
        mut self,
        authority_of: fn(&SignedAuthorization) -> Option<Address>,
    ) -> Self {
        self.authority_of = Some(authority_of);
        self
    }

    /// The chain specification.
    pub const fn spec(&self) -> &Arc<ChainSpec> {
        &self.spec
    }
}

impl BlockVm for Ethereum {
    type Factory = DeferringEvmFactory;
    type Transaction = Transaction;
    type Receipt = Receipt;
    const NOTES_BALANCES: bool = true;
    const PLAIN_NONCES: bool = true;
    const REPAIRS_SLOTS: bool = true;

    fn loops() -> &'static Loops<Self> {
        static LOOPS: Loops<Ethereum> = Loops::new();
        &LOOPS
    }

    fn factory(&self) -> &DeferringEvmFactory {
        &self.factory
    }

    fn env(&self, block: &RecoveredBlock) -> EvmEnv {
        env_of_header(&self.spec, &block.header)
    }

    fn rules(&self, env: &EvmEnv) -> BlockRules {
        let timestamp = env.block_env.timestamp.saturating_to();
        let blobs = self.spec.blob_params_at(timestamp);
        BlockRules {
            blob_gas_limit: blobs.map_or(0, |blobs| blobs.max_blob_gas_per_block()),
            ..rules_of(env, self.spec.block_access_lists_at(timestamp))
        }
    }

    fn tx_env(&self, tx: &Recovered<Transaction>) -> TxEnv {
        if let Transaction::Eip1559(signed) = tx.inner() {
            return eip1559::tx_env(signed.tx(), tx.signer());
        }
        let mut env = TxEnv::from_recovered_tx(tx.inner(), tx.signer());
        if let Some(authority_of) = self.authority_of {
            let signed = tx.authorization_list().unwrap_or_default();
            for (recovered, signed) in env.authorization_list.iter_mut().zip(signed) {
                if let Some(authority) = authority_of(signed).map(RecoveredAuthority::Valid) {
                    let chosen =
                        RecoveredAuthorization::new_unchecked(signed.inner().clone(), authority);
                    *recovered = Either::Right(chosen);
                }
            }
        }
        env
    }

    fn transact<DB: Database>(
        &self,
        evm: &mut DeferringEvm<DB>,
        tx: TxEnv,
    ) -> Result<Transacted<HaltReason>, EVMError<DB::Error>> {
        evm.transact_deferring(tx)
    }

    fn transact_noting<DB: Database>(
        &self,
        evm: &mut DeferringEvm<DB>,
        tx: TxEnv,
    ) -> Result<Noted<HaltReason>, EVMError<DB::Error>> {
        evm.transact_noting(tx)
    }

    fn supervise<DB: Database>(&self, evm: &mut DeferringEvm<DB>, supervisor: Supervisor<DB>) {
        evm.supervise(supervisor);
    }

    fn recycle<DB: Database>(&self, evm: &mut DeferringEvm<DB>, state: EvmState) {
        evm.recycle(state);
    }

    #[inline(always)]
    fn receipt(&self, tx: &Recovered<Transaction>, result: ExecutionResult<HaltReason>) -> Receipt {
        let receipt = ConsensusReceipt {
            status: result.is_success().into(),
            cumulative_gas_used: 0,
            logs: result.into_logs(),
        };
        let logs_bloom = bloom_of(&receipt.logs);
        envelope(tx.tx_type(), ReceiptWithBloom { receipt, logs_bloom })
    }

    fn encoded_len(&self, tx: &Recovered<Transaction>) -> usize {
        tx.inner().length()
    }

    fn set_cumulative_gas(receipt: &mut Receipt, gas: u64) {
        let (Receipt::Legacy(with_bloom)
        | Receipt::Eip2930(with_bloom)
        | Receipt::Eip1559(with_bloom)
        | Receipt::Eip4844(with_bloom)
        | Receipt::Eip7702(with_bloom)) = receipt;
        with_bloom.receipt.cumulative_gas_used = gas;
    }

    fn pre_block<DB: BlockDb>(
        &self,
        evm: &mut DeferringEvm<DB>,
        block: &RecoveredBlock,
    ) -> Result<(), BlockExecutionError> {
        pre_block(&*self.spec, evm, block)
    }

    fn post_block<DB: BlockDb>(
        &self,
        evm: &mut DeferringEvm<DB>,
        block: &RecoveredBlock,
        receipts: &[Receipt],
    ) -> Result<Requests, BlockExecutionError> {
        // Before the merge, this step only pays rewards.
        if self.spec.dev_rules().is_some() && !self.spec.is_merged(block.number()) {
            return Ok(Requests::default());
        }
        let logs = receipts.iter().flat_map(|receipt| receipt.logs());
        // anvil's chains have no contracts for requests.
        let needs_contracts = self.spec.dev_rules().is_none();
        pay_base_fees(&self.spec, evm, &block.header, receipts)?;
        finish_block(&ExecutorSpec(Arc::clone(&self.spec)), evm, block, logs, needs_contracts)
    }
}

impl ChargedVm for Ethereum {
    type Charges = ();

    fn log_count(receipt: &Self::Receipt) -> Option<usize> {
        Some(receipt.logs().len())
    }

    fn base_factory(&self, _: &EvmEnv) -> DeferringEvmFactory {
        self.factory
    }

    fn charged(&self, _: &EvmEnv, tx: &Recovered<Transaction>) -> (TxEnv, ()) {
        (self.tx_env(tx), ())
    }
}

/// The rules of a block with the environment `env`. `access_lists` says whether the block has an
/// access list (EIP-7928).
pub fn rules_of(env: &EvmEnv, access_lists: bool) -> BlockRules {
    BlockRules {
        beneficiary: env.block_env.beneficiary,
        gas_limit: env.block_env.gas_limit,
        transaction_gas_cap: env.cfg_env.tx_gas_limit_cap(),
        two_dimensional_gas: env.cfg_env.enable_amsterdam_eip8037,
        least_gas: if env.cfg_env.spec.is_enabled_in(SpecId::AMSTERDAM) {
            eip2780::TX_BASE_COST
        } else {
            LEAST_GAS
        },
        blob_gas_limit: u64::MAX,
        access_lists,
        deletes_old_accounts: !env.cfg_env.spec.is_enabled_in(SpecId::CANCUN),
        deletes_empty_accounts: env.cfg_env.spec.is_enabled_in(SpecId::SPURIOUS_DRAGON),
    }
}

/// The gas of a payment without data, until Amsterdam (EIP-2780).
const LEAST_GAS: u64 = 21_000;

/// Runs the step before the first transaction of an Ethereum block: the change of the DAO fork
/// (EIP-779) and the system calls.
///
/// # Errors
/// When a system call fails or the database does.
pub fn pre_block<DB: BlockDb, T>(
    spec: &impl EthereumHardforks,
    evm: &mut DeferringEvm<DB>,
    block: &RecoveredBlock<T>,
) -> Result<(), BlockExecutionError> {
    if is_dao_block(spec, block.number()) {
        let db = evm.db_mut();
        let moved = dao_change(|address| db.basic(address)).map_err(BlockExecutionError::other)?;
        for (address, _, account) in moved {
            db.overwrite_account(address, account).map_err(BlockExecutionError::other)?;
        }
    }
    SystemCaller::new(spec).apply_pre_execution_changes(&block.header, evm)
}

/// Runs the step after the last transaction of an Ethereum block: rewards, withdrawals, and then
/// requests (EIP-7685). `logs` are those of all transactions.
///
/// # Errors
/// When a system contract is missing or fails, or the database fails.
pub fn post_block<'l, DB: BlockDb, T>(
    spec: &impl EthExecutorSpec,
    evm: &mut DeferringEvm<DB>,
    block: &RecoveredBlock<T>,
    logs: impl Iterator<Item = &'l Log>,
) -> Result<Requests, BlockExecutionError> {
    finish_block(spec, evm, block, logs, true)
}

pub(super) fn finish_block<'l, DB: BlockDb, T>(
    spec: &impl EthExecutorSpec,
    evm: &mut DeferringEvm<DB>,
    block: &RecoveredBlock<T>,
    logs: impl Iterator<Item = &'l Log>,
    needs_contracts: bool,
) -> Result<Requests, BlockExecutionError> {
    if evm.has_legacy_system_calls() {
        let requests = collect_requests(spec, evm, &block.header, logs, needs_contracts)?;
        credit(spec, evm, block)?;
        return Ok(requests);
    }
    credit(spec, evm, block)?;
    collect_requests(spec, evm, &block.header, logs, needs_contracts)
}

fn collect_requests<'l, DB: BlockDb>(
    spec: &impl EthExecutorSpec,
    evm: &mut DeferringEvm<DB>,
    header: &Header,
    logs: impl Iterator<Item = &'l Log>,
    needs_contracts: bool,
) -> Result<Requests, BlockExecutionError> {
    let mut requests = Requests::default();
    if spec.is_prague_active_at_timestamp(header.timestamp) {
        let contract =
            spec.deposit_contract_address().unwrap_or(eip6110::MAINNET_DEPOSIT_CONTRACT_ADDRESS);
        let mut deposits = Vec::new();
        eip6110::accumulate_deposits_from_logs(contract, logs, &mut deposits)?;
        if !deposits.is_empty() {
            requests.push_request_with_type(eip6110::DEPOSIT_REQUEST_TYPE, deposits);
        }
        for contract in RequestContract::required_by(spec, header).map(|it| it.address) {
            let info = evm.db_mut().basic(contract).map_err(BlockExecutionError::other)?;
            if needs_contracts && info.is_none_or(|info| info.is_empty_code_hash()) {
                return Err(BlockValidationError::other(SystemContractMissing(contract)).into());
            }
        }
        SystemCaller::new(spec).append_post_execution_changes(evm, &mut requests)?;
    }
    Ok(requests)
}

/// Pays the base fees of a block to their [recipient](warpline_chain::BaseFeeRules::recipient), if the chain has one.
pub(super) fn pay_base_fees<DB: BlockDb>(
    spec: &ChainSpec,
    evm: &mut DeferringEvm<DB>,
    header: &Header,
    receipts: &[Receipt],
) -> Result<(), BlockExecutionError> {
    let Some(recipient) = spec.base_fee_rules_at(header.timestamp).recipient else { return Ok(()) };
    // From Amsterdam on, the header counts more gas than the senders have paid for. Paying that would mint coins.
    let paid_gas = receipts.last().map_or(0, Receipt::cumulative_gas_used);
    let fees = u128::from(header.base_fee_per_gas.unwrap_or_default()) * u128::from(paid_gas);
    evm.db_mut()
        .increment_balances((fees > 0).then_some((recipient, fees)))
        .map_err(BlockExecutionError::other)
}

/// Pays the rewards and withdrawals of `block`.
fn credit<DB: BlockDb, T>(
    spec: &impl EthExecutorSpec,
    evm: &mut DeferringEvm<DB>,
    block: &RecoveredBlock<T>,
) -> Result<(), BlockExecutionError> {
    let increments = post_block_balance_increments(
        spec,
        evm.block(),
        &block.ommers,
        block.withdrawals.as_ref().map(|withdrawals| withdrawals.as_slice()),
    );
    evm.db_mut().increment_balances(increments).map_err(BlockExecutionError::other)
}

/// Whether block `number` begins with the change of the DAO fork (EIP-779).
pub fn is_dao_block(spec: &impl EthereumHardforks, number: u64) -> bool {
    spec.ethereum_fork_activation(EthereumHardfork::Dao).transitions_at_block(number)
}

/// An account that the DAO fork overwrites: its address, and the account before and after.
pub type Overwritten = (Address, Option<Account>, Account);

/// The change of the DAO fork (EIP-779): the balances of the listed accounts move to the refund
/// contract. `read` returns an account as it is before.
///
/// # Errors
/// When `read` fails.
pub fn dao_change<E>(
    mut read: impl FnMut(Address) -> Result<Option<AccountInfo>, E>,
) -> Result<Vec<Overwritten>, E> {
    let mut changes = Vec::new();
    let mut moved = U256::ZERO;
    for address in DAO_HARDFORK_ACCOUNTS {
        let Some(info) = read(address)?.filter(|info| !info.balance.is_zero()) else { continue };
        let before = account_of(&info);
        moved += before.balance;
        changes.push((address, Some(before), Account { balance: U256::ZERO, ..before }));
    }
    let refund = read(DAO_HARDFORK_BENEFICIARY)?.as_ref().map(account_of);
    if !moved.is_zero() || refund.is_none() {
        let mut account = refund.unwrap_or_default();
        account.balance += moved;
        changes.push((DAO_HARDFORK_BENEFICIARY, refund, account));
    }
    Ok(changes)
}

/// The environment of the block with `header`.
pub fn env_of_header(spec: &ChainSpec, header: &Header) -> EvmEnv {
    let blob_params = spec.blob_params_at(header.timestamp);
    let mut env = EvmEnv::for_eth_block(header, spec, spec.chain_id(), blob_params);
    // revm has no name for Constantinople without Petersburg, and alloy-evm takes it for Byzantium.
    if env.cfg_env.spec == SpecId::BYZANTIUM
        && spec.is_constantinople_active_at_block(header.number)
    {
        eip1283::configure(&mut env.cfg_env);
    }
    if spec.is_for_development() {
        env.cfg_env.disable_eip3607 = true;
        let is_capped = spec.dev_rules().is_some_and(|rules| rules.caps_transaction_gas);
        if !is_capped {
            env.cfg_env.tx_gas_limit_cap = Some(u64::MAX);
        }
    }
    // revm's default would be a limit that Ethereum does not have.
    env.cfg_env.memory_limit = u64::MAX;
    if let Some(rules) = spec.dev_rules() {
        let to_size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        env.cfg_env.limit_contract_code_size = rules.code_size_limit.map(to_size);
        env.cfg_env.memory_limit = rules.memory_limit.unwrap_or(u64::MAX);
        env.block_env.number = U256::from(header.number.saturating_sub(rules.number_lag));
    }
    env
}

/// The receipt in the envelope of its transaction's type.
pub(super) fn envelope(tx_type: TxType, receipt: ReceiptWithBloom) -> Receipt {
    match tx_type {
        TxType::Legacy => Receipt::Legacy(receipt),
        TxType::Eip2930 => Receipt::Eip2930(receipt),
        TxType::Eip1559 => Receipt::Eip1559(receipt),
        TxType::Eip4844 => Receipt::Eip4844(receipt),
        TxType::Eip7702 => Receipt::Eip7702(receipt),
    }
}

/// A chain specification for alloy-evm's block executor.
#[derive(Clone, Debug)]
pub struct ExecutorSpec(pub Arc<ChainSpec>);

impl EthereumHardforks for ExecutorSpec {
    fn ethereum_fork_activation(&self, fork: EthereumHardfork) -> ForkCondition {
        self.0.ethereum_fork_activation(fork)
    }
}

impl EthExecutorSpec for ExecutorSpec {
    fn deposit_contract_address(&self) -> Option<Address> {
        Some(self.0.deposit_contract())
    }
}

/// A specification without the DAO fork, for alloy-evm's block executor. That executor applies the
/// change after the transactions; the rule is before them.
#[derive(Clone, Copy, Debug)]
pub struct WithoutDao<S>(pub S);

impl<S: EthereumHardforks> EthereumHardforks for WithoutDao<S> {
    fn ethereum_fork_activation(&self, fork: EthereumHardfork) -> ForkCondition {
        if fork == EthereumHardfork::Dao {
            return ForkCondition::Never;
        }
        self.0.ethereum_fork_activation(fork)
    }
}

impl<S: EthExecutorSpec> EthExecutorSpec for WithoutDao<S> {
    fn deposit_contract_address(&self) -> Option<Address> {
        self.0.deposit_contract_address()
    }
}
