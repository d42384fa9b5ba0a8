//! What a rollup adds to a transaction: the mint of a deposit, or the L1 fee, the operator fee and their vaults.
//!
//! Each transaction reads the prices through its own database. So a worker that is ahead of the block's first deposit
//! fails its validation, like any other reader of an outdated slot.

use alloy_consensus::{Transaction as _, Typed2718 as _};
use alloy_eips::Encodable2718 as _;
use alloy_evm::{Database, FromRecoveredTx, IntoTxEnv, eth::EthEvmContext};
use alloy_primitives::{Address, Bytes, U256};
use op_alloy_consensus::OpTxEnvelope;
use revm::context::{
    JournalTr as _, TxEnv,
    journaled_state::account::JournaledAccountTr as _,
    result::{EVMError, HaltReason, InvalidTransaction, OutOfGasError},
};
use warpline_chain::{OpFork, OpSchedule};
use warpline_engine::Charges;

use crate::prices::{OperatorPrice, is_new_price, l1_fee};

/// A transaction of a rollup, as its EVM takes it.
#[derive(Clone, Debug)]
pub struct OpTx {
    base: TxEnv,
    kind: Kind,
    /// Whether the transaction may change the prices in `L1Block` although it is signed.
    pub(crate) may_set_prices: bool,
    /// The gas that the block refunds, since Lagoon.
    pub(crate) refund: u64,
}

#[derive(Clone, Debug)]
enum Kind {
    /// A transaction from L1, which gives its sender `mint` wei.
    Deposit { mint: U256, is_system: bool },
    /// A signed transaction, in the encoding of EIP-2718.
    Signed(Bytes),
    /// The list of a block's refunds. It halts at once, without gas and without an effect.
    Refunds,
}

impl FromRecoveredTx<OpTxEnvelope> for OpTx {
    fn from_recovered_tx(tx: &OpTxEnvelope, sender: Address) -> Self {
        let signed = |base| Self {
            base,
            kind: Kind::Signed(tx.encoded_2718().into()),
            may_set_prices: false,
            refund: 0,
        };
        let unsigned = |kind| {
            let base = TxEnv {
                tx_type: tx.ty(),
                caller: sender,
                gas_limit: tx.gas_limit(),
                kind: tx.kind(),
                value: tx.value(),
                data: tx.input().clone(),
                chain_id: None,
                ..TxEnv::default()
            };
            Self { base, kind, may_set_prices: false, refund: 0 }
        };
        match tx {
            OpTxEnvelope::Legacy(tx) => signed(TxEnv::from_recovered_tx(tx.tx(), sender)),
            OpTxEnvelope::Eip2930(tx) => signed(TxEnv::from_recovered_tx(tx.tx(), sender)),
            OpTxEnvelope::Eip1559(tx) => signed(TxEnv::from_recovered_tx(tx.tx(), sender)),
            OpTxEnvelope::Eip7702(tx) => signed(TxEnv::from_recovered_tx(tx.tx(), sender)),
            OpTxEnvelope::Deposit(tx) => unsigned(Kind::Deposit {
                mint: U256::from(tx.mint),
                is_system: tx.is_system_transaction,
            }),
            OpTxEnvelope::PostExec(_) => unsigned(Kind::Refunds),
        }
    }
}

impl IntoTxEnv<Self> for OpTx {
    fn into_tx_env(self) -> Self {
        self
    }
}

impl OpTx {
    /// The transaction for Ethereum's EVM, and the steps around it in a block of `fork`.
    pub(crate) fn split(self, fork: OpFork) -> (TxEnv, OpCharges) {
        let Self { base, kind, may_set_prices, refund } = self;
        let (l1_fee, operator) = Default::default();
        (base, OpCharges { fork, kind, may_set_prices, refund, l1_fee, operator })
    }
}

/// The steps that a rollup adds around one transaction.
#[derive(Clone, Debug)]
pub struct OpCharges {
    fork: OpFork,
    kind: Kind,
    may_set_prices: bool,
    refund: u64,
    /// The last two are known after [`Charges::before`].
    l1_fee: U256,
    operator: OperatorPrice,
}

impl Charges for OpCharges {
    const JOURNALED_SLOTS_OF: Option<&'static [Address]> = Some(&[OpSchedule::L1_BLOCK]);

    fn is_forced(&self) -> bool {
        !matches!(self.kind, Kind::Signed(_))
    }

    fn rebate(&self) -> u64 {
        self.refund
    }

    fn before<DB: Database>(
        &mut self,
        context: &mut EthEvmContext<DB>,
    ) -> Result<U256, EVMError<DB::Error>> {
        let (tx, journal) = (&context.tx, &mut context.journaled_state);
        match &self.kind {
            Kind::Refunds => Err(InvalidTransaction::from("a list of refunds runs no code").into()),
            Kind::Deposit { is_system: true, .. } => {
                Err(InvalidTransaction::from("system deposits ended with Regolith").into())
            }
            Kind::Deposit { mint, .. } => {
                let mut sender = journal.load_account_mut(tx.caller)?;
                let balance = sender.balance().saturating_add(*mint);
                sender.set_balance(balance);
                // Such a deposit uses all its gas, unlike a call that lacks the value.
                require(balance, tx.value)?;
                Ok(U256::ZERO)
            }
            Kind::Signed(encoded) => {
                // revm's databases expect a read of the account before that of a slot.
                journal.database.basic(OpSchedule::L1_BLOCK)?;
                let mut read = |slot| journal.database.storage(OpSchedule::L1_BLOCK, slot);
                self.l1_fee = l1_fee(&mut read, self.fork, encoded)?;
                self.operator = OperatorPrice::read(&mut read, self.fork)?;
                let fees = self.l1_fee.saturating_add(self.operator.fee(tx.gas_limit));
                let mut sender = journal.load_account_mut(tx.caller)?;
                let balance = *sender.balance();
                require(balance, fees)?;
                sender.set_balance(balance - fees);
                Ok(fees)
            }
        }
    }

    fn after<DB: Database>(
        &mut self,
        context: &mut EthEvmContext<DB>,
        gas_used: u64,
    ) -> Result<(), EVMError<DB::Error>> {
        if self.is_forced() {
            return Ok(());
        }
        let (tx, journal) = (&context.tx, &mut context.journaled_state);
        // Clients read the prices once, so the later transactions of this block would pay other fees here.
        let has_new_prices = journal.state.get(&OpSchedule::L1_BLOCK).is_some_and(|account| {
            let mut slots = account.changed_storage_slots();
            slots
                .any(|(slot, value)| is_new_price(*slot, value.original_value, value.present_value))
        });
        if has_new_prices && !self.may_set_prices {
            let reason = "only a deposit can change the prices in L1Block: Warpline cannot execute this block";
            return Err(InvalidTransaction::from(reason).into());
        }
        let base_fee = U256::from(context.block.basefee) * U256::from(gas_used);
        journal.balance_incr(OpSchedule::L1_FEE_VAULT, self.l1_fee)?;
        journal.balance_incr(OpSchedule::BASE_FEE_VAULT, base_fee)?;
        if self.fork >= OpFork::Isthmus {
            let fee = self.operator.fee(gas_used);
            journal.balance_incr(tx.caller, self.operator.fee(tx.gas_limit) - fee)?;
            journal.balance_incr(OpSchedule::OPERATOR_FEE_VAULT, fee)?;
        }
        Ok(())
    }

    /// L1 has taken the money of a deposit, so even an invalid one mints it.
    fn instead<DB: Database>(
        &mut self,
        context: &mut EthEvmContext<DB>,
        error: InvalidTransaction,
    ) -> Result<HaltReason, EVMError<DB::Error>> {
        let mint = match self.kind {
            Kind::Deposit { mint, .. } => mint,
            Kind::Refunds if self.fork >= OpFork::Lagoon => return Ok(HaltReason::NotActivated),
            Kind::Refunds | Kind::Signed(_) => return Err(error.into()),
        };
        let mut sender = context.journaled_state.load_account_mut(context.tx.caller)?;
        sender.bump_nonce();
        sender.incr_balance(mint);
        Ok(match error {
            InvalidTransaction::LackOfFundForMaxFee { .. } => HaltReason::OutOfFunds,
            InvalidTransaction::Str(_) => HaltReason::NotActivated,
            _ => HaltReason::OutOfGas(OutOfGasError::Basic),
        })
    }
}

fn require(balance: U256, amount: U256) -> Result<(), InvalidTransaction> {
    if balance < amount {
        return Err(InvalidTransaction::LackOfFundForMaxFee {
            fee: Box::new(amount),
            balance: Box::new(balance),
        });
    }
    Ok(())
}
