//! The steps of a rollup's block: its environment, the system calls, and the receipts.

use std::sync::Arc;

use alloy_consensus::{Receipt, ReceiptWithBloom, transaction::Recovered};
use alloy_eips::eip7685::Requests;
use alloy_evm::{
    Database, Evm as _, EvmEnv, FromRecoveredTx as _,
    block::{BlockExecutionError, BlockValidationError},
    spec_by_timestamp_and_block_number,
};
use alloy_primitives::{Bytes, hex, keccak256};
use alloy_rlp::Encodable as _;
use op_alloy_consensus::{OpDepositReceipt, OpReceiptEnvelope, OpTxEnvelope, OpTxType};
use revm::{
    context::{
        TxEnv,
        result::{EVMError, ExecutionResult, HaltReason},
    },
    state::{Account, EvmState, TransactionId},
};
use warpline_chain::{ChainSpec, OpFork, OpSchedule};
use warpline_engine::{
    BlockDb, BlockRules, BlockVm, ChargedVm, DeferringEvmFactory, DynSource, Engine,
    ExecutionError, Loops, Noted, SourceError, Supervisor, Transacted, analysed, bloom_of, erased,
    ethereum,
};
use warpline_primitives::{SenderSource, StateSource};

use crate::{
    OpBlock, OpCharges, OpError, OpEvm, OpEvmFactory, OpOutput, OpTx, precompiles::factory_of,
    refunds,
};

/// The code of [`OpSchedule::CREATE2_DEPLOYER`], from the specification's page on preinstalls.
const CREATE2_DEPLOYER: &str = include_str!("create2_deployer.hex");
/// The time between two blocks of the rollups that began before Canyon, in seconds.
const BLOCK_SECONDS: u64 = 2;

/// An OP Stack rollup: the virtual machine for an [`Engine`].
///
/// [`Engine::build`] does not limit the [DA footprint](crate::da_footprint).
///
/// A [development chain](ChainSpec::for_development) has no L1, so its clients play that part. There, a deposit may
/// follow a signed transaction, a signed transaction may change the prices, and the receipt of a deposit has the nonce
/// in every fork.
#[derive(Clone, Debug)]
pub struct OpStack {
    spec: Arc<ChainSpec>,
    factory: OpEvmFactory,
}

impl OpStack {
    /// The rollup with the rules of `spec`, such as `ChainSpec::by_id(10)`.
    ///
    /// # Errors
    /// [`OpError::NoRollup`] if `spec` describes another kind of chain.
    pub fn new(spec: impl Into<Arc<ChainSpec>>) -> Result<Self, OpError> {
        let spec = spec.into();
        let schedule = Arc::new(spec.op_stack().ok_or(OpError::NoRollup)?.clone());
        Ok(Self { spec, factory: OpEvmFactory { schedule } })
    }

    /// The chain specification.
    pub const fn spec(&self) -> &Arc<ChainSpec> {
        &self.spec
    }
}

impl BlockVm for OpStack {
    type Factory = OpEvmFactory;
    type Transaction = OpTxEnvelope;
    type Receipt = OpReceiptEnvelope;
    const NOTES_BALANCES: bool = true;
    const PLAIN_NONCES: bool = true;
    const REPAIRS_SLOTS: bool = true;

    fn loops() -> &'static Loops<Self> {
        static LOOPS: Loops<OpStack> = Loops::new();
        &LOOPS
    }

    fn factory(&self) -> &OpEvmFactory {
        &self.factory
    }

    fn env(&self, block: &OpBlock) -> EvmEnv {
        let mut env = ethereum::env_of_header(&self.spec, &block.header);
        if let Some(blobs) = &mut env.block_env.blob_excess_gas_and_price {
            (blobs.excess_blob_gas, blobs.blob_gasprice) = (0, 1);
        }
        if self.factory.schedule.has_large_contracts {
            env.cfg_env.limit_contract_code_size = Some(usize::MAX);
        }
        env
    }

    fn rules(&self, env: &EvmEnv) -> BlockRules {
        // A deposit may exceed the cap of EIP-7825.
        BlockRules { transaction_gas_cap: u64::MAX, ..ethereum::rules_of(env, false) }
    }

    fn tx_env(&self, tx: &Recovered<OpTxEnvelope>) -> OpTx {
        let mut tx = OpTx::from_recovered_tx(tx.inner(), tx.signer());
        tx.may_set_prices = self.spec.is_for_development();
        tx
    }

    fn in_block(&self, mut tx: OpTx, block: &OpBlock, index: usize) -> OpTx {
        tx.refund = refunds::of(block, index);
        tx
    }

    fn transact<DB: Database>(
        &self,
        evm: &mut OpEvm<DB>,
        tx: OpTx,
    ) -> Result<Transacted<HaltReason>, EVMError<DB::Error>> {
        let (tx, charges) = tx.split(evm.fork);
        evm.base.transact_charged(tx, charges)
    }

    fn transact_noting<DB: Database>(
        &self,
        evm: &mut OpEvm<DB>,
        tx: OpTx,
    ) -> Result<Noted<HaltReason>, EVMError<DB::Error>> {
        let (tx, charges) = tx.split(evm.fork);
        evm.base.transact_charged_noting(tx, charges)
    }

    fn supervise<DB: Database>(&self, evm: &mut OpEvm<DB>, supervisor: Supervisor<DB>) {
        evm.base.supervise(supervisor);
    }

    fn recycle<DB: Database>(&self, evm: &mut OpEvm<DB>, state: EvmState) {
        evm.base.recycle(state);
    }

    fn receipt(&self, tx: &Recovered<OpTxEnvelope>, result: ExecutionResult) -> OpReceiptEnvelope {
        let receipt = Receipt {
            status: (result.is_success() || refunds::payload_of(tx).is_some()).into(),
            cumulative_gas_used: 0,
            logs: result.into_logs(),
        };
        let logs_bloom = bloom_of(&receipt.logs);
        let envelope = match tx.tx_type() {
            OpTxType::Legacy => OpReceiptEnvelope::Legacy,
            OpTxType::Eip2930 => OpReceiptEnvelope::Eip2930,
            OpTxType::Eip1559 => OpReceiptEnvelope::Eip1559,
            OpTxType::Eip7702 => OpReceiptEnvelope::Eip7702,
            OpTxType::PostExec => OpReceiptEnvelope::PostExec,
            OpTxType::Deposit => {
                let receipt = OpDepositReceipt {
                    inner: receipt,
                    deposit_nonce: None,
                    deposit_receipt_version: None,
                };
                return OpReceiptEnvelope::Deposit(ReceiptWithBloom { receipt, logs_bloom });
            }
        };
        envelope(ReceiptWithBloom { receipt, logs_bloom })
    }

    /// Before Canyon, the receipts root does not cover the nonce of a deposit.
    fn complete_receipt(
        &self,
        env: &EvmEnv,
        tx: Recovered<&OpTxEnvelope>,
        state: &EvmState,
        receipt: &mut OpReceiptEnvelope,
    ) {
        if let OpReceiptEnvelope::Deposit(ReceiptWithBloom { receipt, .. }) = receipt
            && (self.factory.fork_of(env) >= OpFork::Canyon || self.spec.is_for_development())
        {
            receipt.deposit_nonce =
                state.get(&tx.signer()).map(|sender| sender.original_info().nonce);
            receipt.deposit_receipt_version = Some(1);
        }
    }

    fn encoded_len(&self, tx: &Recovered<OpTxEnvelope>) -> usize {
        tx.inner().length()
    }

    fn set_cumulative_gas(receipt: &mut OpReceiptEnvelope, gas: u64) {
        let receipt = match receipt {
            OpReceiptEnvelope::Legacy(it)
            | OpReceiptEnvelope::Eip2930(it)
            | OpReceiptEnvelope::Eip1559(it)
            | OpReceiptEnvelope::Eip7702(it)
            | OpReceiptEnvelope::PostExec(it) => &mut it.receipt,
            OpReceiptEnvelope::Deposit(it) => &mut it.receipt.inner,
        };
        receipt.cumulative_gas_used = gas;
    }

    fn pre_block<DB: BlockDb>(
        &self,
        evm: &mut OpEvm<DB>,
        block: &OpBlock,
    ) -> Result<(), BlockExecutionError> {
        let signed = block.transactions.iter().enumerate().skip_while(|(_, tx)| tx.is_deposit());
        if let Some((index, _)) = { signed }.find(|(_, tx)| tx.is_deposit())
            && !self.spec.is_for_development()
        {
            return Err(BlockValidationError::other(OpError::LateDeposit { index }).into());
        }
        refunds::check(block, evm.fork).map_err(BlockValidationError::other)?;
        ethereum::pre_block(&*self.spec, &mut evm.base, block)?;
        let earlier =
            self.factory.schedule.fork_at(block.header.timestamp.saturating_sub(BLOCK_SECONDS));
        if evm.fork >= OpFork::Canyon && earlier < OpFork::Canyon {
            install_create2_deployer(evm.db_mut())?;
        }
        Ok(())
    }

    /// A rollup has no rewards, withdrawals or requests.
    fn post_block<DB: BlockDb>(
        &self,
        _: &mut OpEvm<DB>,
        block: &OpBlock,
        receipts: &[OpReceiptEnvelope],
    ) -> Result<Requests, BlockExecutionError> {
        refunds::check_gas(block, receipts).map_err(BlockValidationError::other)?;
        Ok(Requests::default())
    }
}

impl ChargedVm for OpStack {
    type Charges = OpCharges;

    fn log_count(receipt: &Self::Receipt) -> Option<usize> {
        Some(receipt.logs().len())
    }

    /// If `env` has a later EVM than the block's own, the precompiles are those of Ethereum for it.
    fn base_factory(&self, env: &EvmEnv) -> DeferringEvmFactory {
        let (timestamp, number) =
            (env.block_env.timestamp.saturating_to(), env.block_env.number.saturating_to());
        if env.cfg_env.spec > spec_by_timestamp_and_block_number(&*self.spec, timestamp, number) {
            return DeferringEvmFactory::default();
        }
        factory_of(self.factory.fork_of(env))
    }

    fn charged(&self, env: &EvmEnv, tx: &Recovered<OpTxEnvelope>) -> (TxEnv, OpCharges) {
        self.tx_env(tx).split(self.factory.fork_of(env))
    }

    fn charged_at(&self, env: &EvmEnv, block: &OpBlock, index: usize) -> (TxEnv, OpCharges) {
        let tx = self.tx_env(&block.transactions[index]);
        self.in_block(tx, block, index).split(self.factory.fork_of(env))
    }
}

fn install_create2_deployer(db: &mut impl BlockDb) -> Result<(), BlockExecutionError> {
    let code =
        Bytes::from(hex::decode(CREATE2_DEPLOYER.trim()).map_err(BlockExecutionError::other)?);
    let before = db.basic(OpSchedule::CREATE2_DEPLOYER).map_err(BlockExecutionError::other)?;
    let mut account =
        before.map_or_else(|| Account::new_not_existing(TransactionId::ZERO), Account::from);
    (account.info.code_hash, account.info.code) = (keccak256(&code), Some(analysed(code)));
    db.commit(EvmState::from_iter([(OpSchedule::CREATE2_DEPLOYER, account.with_touched_mark())]));
    Ok(())
}

/// Executes `block` in a plain loop over revm, as the reference for tests and measurements. It shares the rules of the
/// rollup with the engine, but not the interpreter's loop, the deferred fees or the state.
///
/// # Errors
/// As [`Engine::execute`].
pub fn execute_reference<S: StateSource>(
    engine: &Engine<OpStack>,
    block: &OpBlock,
    source: &S,
) -> Result<OpOutput, ExecutionError<S::Error>> {
    /// Not generic, so that only this crate compiles the loop.
    #[inline(never)]
    fn execute(
        engine: &Engine<OpStack>,
        block: &OpBlock,
        source: &DynSource<'_>,
    ) -> Result<OpOutput, ExecutionError<SourceError>> {
        engine.execute_plainly(block, &source)
    }
    execute(engine, block, &erased(source)).map_err(ExecutionError::typed)
}

/// Executes `block` as the baseline of `warpline replay --whole`: as [`execute_reference`], which has a cache of Keccak
/// hashes, while the other workers recover `senders`.
#[doc(hidden)]
pub fn execute_baseline(
    engine: &Engine<OpStack>,
    block: &OpBlock,
    senders: &dyn SenderSource,
    source: &DynSource<'_>,
) -> Result<OpOutput, ExecutionError<SourceError>> {
    engine.execute_plainly_recovering(block, senders, source)
}
