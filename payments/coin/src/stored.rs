//! Transactions that their sender stores before the broadcast. After a crash, the sender repeats the same
//! transaction, so the chain executes it at most once.

use alloy_consensus::{
    Transaction as _, TxEip1559, TxEnvelope, transaction::SignerRecoverable as _,
};
use alloy_eips::eip2718::{Decodable2718 as _, Encodable2718 as _};
use alloy_primitives::{Address, B256, TxKind, U64, U256};
use serde_json::json;
use warpline_http::Lookup;
use warpline_primitives::Key;

use crate::{Block, ChainNode, ChainNodeError, Receipt, SignedTransaction};

/// The status of a signed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It waits for a block, or the node has not shown which transaction has used its nonce.
    Pending,
    /// The node refuses it now, with this message. It stays valid until its nonce is used.
    Refused(String),
    /// A final block has another transaction with its nonce.
    Replaced,
    /// A block contains it.
    Included(Receipt),
}

impl Fate {
    pub(crate) const fn of(execution: Lookup<Receipt, B256>) -> Self {
        match execution {
            Lookup::Found(receipt) => Self::Included(receipt),
            Lookup::Absent(_) => Self::Replaced,
            Lookup::Unknown => Self::Pending,
        }
    }
}

impl SignedTransaction {
    /// The highest fee that the transaction can cost, in wei; `None` if it is damaged.
    pub fn max_fee(&self) -> Option<U256> {
        self.fields().map(|it| U256::from(it.gas_limit) * U256::from(it.max_fee_per_gas))
    }

    /// The account that has signed the transaction; `None` if it is damaged.
    pub fn sender(&self) -> Option<Address> {
        self.envelope()?.recover_signer().ok()
    }

    pub(crate) fn sign(key: &Key, transaction: TxEip1559) -> Self {
        let (nonce, signed) = (transaction.nonce, key.sign(transaction));
        Self { encoded: signed.inner().encoded_2718().into(), hash: *signed.inner().hash(), nonce }
    }

    fn envelope(&self) -> Option<TxEnvelope> {
        TxEnvelope::decode_2718(&mut &self.encoded[..]).ok()
    }

    /// The fields that a transaction of any type shares with those of EIP-1559; `None` if it is damaged.
    pub(crate) fn fields(&self) -> Option<TxEip1559> {
        self.envelope().map(|it| TxEip1559 {
            chain_id: it.chain_id().unwrap_or_default(),
            nonce: it.nonce(),
            gas_limit: it.gas_limit(),
            max_fee_per_gas: it.max_fee_per_gas(),
            max_priority_fee_per_gas: it.priority_fee_or_price(),
            to: it.kind(),
            value: it.value(),
            access_list: it.access_list().cloned().unwrap_or_default(),
            input: it.input().clone(),
        })
    }

    pub(crate) fn is_eip1559(&self) -> bool {
        self.envelope().is_some_and(|it| it.is_eip1559())
    }

    /// Whether `account` has signed the transaction, and the hash and the nonce belong to it.
    pub(crate) fn is_signed_by(&self, account: Address) -> bool {
        self.envelope().is_some_and(|it| {
            (*it.tx_hash(), it.nonce()) == (self.hash, self.nonce)
                && it.recover_signer().is_ok_and(|signer| signer == account)
        })
    }
}

impl ChainNode {
    /// Signs a transaction that moves all coins that the account of `key` has after the block `at`. Returns it
    /// with the moved wei; `None` if the fee would take everything. Nothing is sent.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if `to` refuses coins.
    pub fn sign_sweep(
        &self,
        key: &Key,
        to: Address,
        chain_id: u64,
        at: &Block,
    ) -> Result<Option<(SignedTransaction, U256)>, ChainNodeError> {
        let balance = self.funds_at(key.address, at.hash)?;
        if balance.is_zero() {
            return Ok(None);
        }
        // Estimate with 1 wei, because since the hard fork Amsterdam, a call without value needs less gas than a
        // payment.
        let payment = json!({ "from": key.address, "to": to, "value": U256::ONE });
        let gas: U64 = self.ask("eth_estimateGas", json!([payment, { "blockHash": at.hash }]))?;
        // The price has room for a doubled base fee. The maximum tip equals the maximum fee, so the sender pays exactly
        // this price, and no refund leaves dust in the account.
        let price = self.gas_price()?.saturating_add(at.base_fee_per_gas.to());
        let price = U256::from(self.cap_gas_price(price.saturating_to())?);
        let value = balance.saturating_sub(price.saturating_mul(gas.to()));
        if value.is_zero() {
            return Ok(None);
        }
        let nonce = self.nonce_at(key.address, at)?;
        let sweep = TxEip1559 {
            chain_id,
            nonce,
            gas_limit: gas.to(),
            max_fee_per_gas: price.saturating_to(),
            max_priority_fee_per_gas: price.saturating_to(),
            to: TxKind::Call(to),
            value,
            ..TxEip1559::default()
        };
        Ok(Some((SignedTransaction::sign(key, sweep), value)))
    }

    /// The number of transactions that an account has sent up to the block `at`.
    pub fn nonce_at(&self, account: Address, at: &Block) -> Result<u64, ChainNodeError> {
        let params = json!([account, { "blockHash": at.hash }]);
        Ok(self.ask::<U64>("eth_getTransactionCount", params)?.to())
    }
}
