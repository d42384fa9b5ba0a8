//! A deposit in the envelope of EIP-1559, for a node that knows only Ethereum's transactions (`docs/design/node.md#deposits`).
//!
//! | Field of the envelope | Content |
//! |---|---|
//! | receiver, value, gas limit, input | those of the deposit |
//! | chain id and fees | 0 |
//! | nonce | the sender's nonce before the deposit; 0 until a block contains the deposit |
//! | access list | the sender, with the source hash, the mint and the system flag as keys |
//! | signature | the deposit's hash as `r`, and 0 as `s` |
//!
//! No key gives a signature whose `s` is 0. The database knows this form too, and takes the hash from `r`.

use std::sync::Arc;

use alloy_consensus::{Sealed, Signed, TxEip1559, transaction::Recovered};
use alloy_eips::eip2930::{AccessList, AccessListItem};
use alloy_eips::{Encodable2718, Typed2718};
use alloy_primitives::{B256, Signature, U256};
use alloy_rlp::{BufMut, Encodable};
use op_alloy_consensus::{OpTxEnvelope, TxDeposit};
use warpline_chain::{ChainSpec, OpFork};
use warpline_engine::{Engine, InvalidBlock};
use warpline_primitives::{RecoveredBlock, Transaction};

use crate::{OpBlock, OpError, OpStack};

/// The type of a deposit (EIP-2718).
pub const DEPOSIT_TYPE: u8 = 0x7e;
/// Why a development node that is no rollup refuses a deposit. Tools look for the first sentence, which is anvil's.
pub const NO_DEPOSITS: &str =
    "op-stack deposit tx received but is not supported. Start the node with --optimism";

/// The fork of a rollup; `None` for other chains. The fork of a development chain never changes.
pub fn fork_of(rules: &ChainSpec) -> Option<OpFork> {
    rules.dev_rules()?.op_fork
}

/// Puts `deposit` into an envelope. `nonce` is that of its sender before it.
pub fn envelope_of(deposit: TxDeposit, nonce: u64) -> Recovered<Transaction> {
    let hash = deposit.tx_hash();
    let TxDeposit { source_hash, from, to, mint, value, gas_limit, is_system_transaction, input } =
        deposit;
    let is_system = B256::with_last_byte(is_system_transaction.into());
    let storage_keys = vec![source_hash, U256::from(mint).into(), is_system];
    let access_list = AccessList(vec![AccessListItem { address: from, storage_keys }]);
    let fields =
        TxEip1559 { nonce, gas_limit, to, value, access_list, input, ..TxEip1559::default() };
    let signature = Signature::new(hash.into(), U256::ZERO, false);
    Recovered::new_unchecked(Signed::new_unchecked(fields, signature, hash).into(), from)
}

/// Whether `transaction` is the envelope of a deposit.
#[inline]
pub fn is_deposit(transaction: &Transaction) -> bool {
    fields_of(transaction).is_some()
}

/// The deposit in an envelope; `None` for a signed transaction.
#[inline]
pub fn deposit_of(transaction: &Transaction) -> Option<TxDeposit> {
    let fields = fields_of(transaction)?;
    let AccessListItem { address, storage_keys } = fields.access_list.first()?;
    let [source_hash, mint, is_system] = *storage_keys.as_slice() else { return None };
    Some(TxDeposit {
        source_hash,
        from: *address,
        to: fields.to,
        mint: U256::from_be_bytes(mint.0).saturating_to(),
        value: fields.value,
        gas_limit: fields.gas_limit,
        is_system_transaction: !is_system.is_zero(),
        input: fields.input.clone(),
    })
}

#[inline]
fn fields_of(transaction: &Transaction) -> Option<&TxEip1559> {
    let signed = transaction.as_eip1559()?;
    let (fields, signature) = (signed.tx(), signed.signature());
    // An impersonated or simulated transaction has two zeros.
    (fields.chain_id == 0 && signature.s().is_zero() && !signature.r().is_zero()).then_some(fields)
}

/// Encodes a transaction as other nodes do: a deposit without its envelope.
#[derive(Clone, Copy, Debug)]
pub struct Encoded<'t>(pub &'t Transaction);

impl Typed2718 for Encoded<'_> {
    fn ty(&self) -> u8 {
        if is_deposit(self.0) { DEPOSIT_TYPE } else { self.0.ty() }
    }
}

impl Encodable2718 for Encoded<'_> {
    fn encode_2718_len(&self) -> usize {
        deposit_of(self.0).map_or_else(|| self.0.encode_2718_len(), |it| it.encode_2718_len())
    }

    fn encode_2718(&self, out: &mut dyn BufMut) {
        match deposit_of(self.0) {
            Some(deposit) => deposit.encode_2718(out),
            None => self.0.encode_2718(out),
        }
    }
}

impl Encodable for Encoded<'_> {
    fn encode(&self, out: &mut dyn BufMut) {
        self.network_encode(out);
    }

    fn length(&self) -> usize {
        self.network_len()
    }
}

/// Evaluates `$run` with `$engine` and `$block` in the types of their chain, for a function that takes any chain.
#[doc(hidden)]
#[macro_export]
macro_rules! on_its_vm {
    (|$engine:ident, $block:ident| $run:expr) => {
        match $crate::envelope::converted($engine, $block) {
            Ok(Some((ref $engine, ref $block))) => $run,
            Ok(None) => $run,
            Err(error) => Err(warpline_engine::ExecutionError::from(error)),
        }
    };
}

/// The engine and the block for a rollup; `None` for other chains.
#[doc(hidden)]
pub fn converted(
    engine: &Engine,
    block: &RecoveredBlock,
) -> Result<Option<(Engine<OpStack>, OpBlock)>, InvalidBlock> {
    let rules = engine.vm().spec();
    if rules.op_stack().is_none() {
        return Ok(None);
    }
    let vm = OpStack::new(Arc::clone(rules))?;
    let convert = |(index, transaction): (usize, &Recovered<Transaction>)| {
        let converted = op_transaction(transaction).ok_or(OpError::Blobs { index })?;
        Ok(Recovered::new_unchecked(converted, transaction.signer()))
    };
    let transactions: Result<_, OpError> =
        block.transactions.iter().enumerate().map(convert).collect();
    let block = OpBlock {
        header: block.header.clone(),
        hash: block.hash,
        transactions: transactions?,
        ommers: block.ommers.clone(),
        withdrawals: block.withdrawals.clone(),
    };
    Ok(Some((engine.with_vm(vm), block)))
}

/// `None` for a transaction with blobs.
fn op_transaction(transaction: &Transaction) -> Option<OpTxEnvelope> {
    if let Some(deposit) = deposit_of(transaction) {
        let hash = *transaction.tx_hash();
        return Some(OpTxEnvelope::Deposit(Sealed::new_unchecked(deposit, hash)));
    }
    Some(match transaction.clone() {
        Transaction::Legacy(signed) => OpTxEnvelope::Legacy(signed),
        Transaction::Eip2930(signed) => OpTxEnvelope::Eip2930(signed),
        Transaction::Eip1559(signed) => OpTxEnvelope::Eip1559(signed),
        Transaction::Eip7702(signed) => OpTxEnvelope::Eip7702(signed),
        Transaction::Eip4844(_) => return None,
    })
}
