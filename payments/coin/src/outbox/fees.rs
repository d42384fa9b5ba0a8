//! Decides whether a transaction needs another fee, and which.

use alloy_consensus::TxEip1559;
use alloy_primitives::{U128, U256};
use serde_json::json;

use crate::{ChainNode, ChainNodeError};

/// The node's prices for a unit of gas, in wei.
#[derive(Clone, Copy, Debug)]
pub(super) struct Market {
    pub(super) base_fee: u128,
    pub(super) tip: u128,
}

impl ChainNode {
    pub(super) fn market(&self) -> Result<Market, ChainNodeError> {
        let tip = self.ask::<U128>("eth_maxPriorityFeePerGas", json!([]))?.to();
        Ok(Market { base_fee: self.latest()?.base_fee_per_gas.to(), tip })
    }

    pub(super) fn prices(&self) -> Result<Prices, ChainNodeError> {
        let Market { base_fee, tip } = self.market()?;
        let price = self.gas_price()?.saturating_to::<u128>().max(base_fee);
        Ok(Prices { price, tip, cap: self.cap_gas_price(u128::MAX)? })
    }
}

/// What a block asks for a unit of gas now, and the sender's cap, in wei. `price` includes `tip`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prices {
    pub(super) price: u128,
    pub(super) tip: u128,
    pub(super) cap: u128,
}

/// Adds 12.5 %. Mempools take a replacement if both of its prices are 10 % higher (Geth's `txpool.pricebump`).
const fn bumped(price: u128) -> u128 {
    price.saturating_add(price / 8 + 1)
}

/// The fee in wei if all gas of `transaction` is used at `price`.
pub(super) fn fee_at(transaction: &TxEip1559, price: u128) -> U256 {
    U256::from(transaction.gas_limit) * U256::from(price)
}

impl Prices {
    pub(super) const fn are_met_by(&self, transaction: &TxEip1559) -> bool {
        self.price <= transaction.max_fee_per_gas
            && self.tip / 2 <= transaction.max_priority_fee_per_gas
    }

    /// The lowest price that a block takes, and with which a mempool drops `rival`.
    pub(super) fn least(&self, rival: Option<&TxEip1559>) -> u128 {
        self.price.max(rival.map_or(0, |it| bumped(it.max_fee_per_gas)))
    }

    /// Gives `transaction` room for a doubled price, as far as the cap and a fee of `limit` wei allow. The result
    /// may offer less than [`least`](Self::least).
    pub(super) fn offer(
        &self,
        transaction: TxEip1559,
        rival: Option<&TxEip1559>,
        limit: U256,
    ) -> TxEip1559 {
        let affordable = (limit / U256::from(transaction.gas_limit.max(1))).saturating_to();
        let wanted = self.price.saturating_mul(2).max(self.least(rival));
        let price = wanted.min(self.cap).min(affordable);
        let tip = self.tip.max(rival.map_or(0, |it| bumped(it.max_priority_fee_per_gas)));
        TxEip1559 {
            max_fee_per_gas: price,
            max_priority_fee_per_gas: tip.min(price),
            ..transaction
        }
    }
}
