//! Decides whether a transaction needs another fee, and which.

use alloy_consensus::TxEip1559;
use alloy_primitives::{U128, U256};
use serde_json::json;
use warpline_primitives::Key;

use crate::{ChainNode, ChainNodeError, SignedTransaction};

/// The node's prices for a unit of gas, in wei.
#[derive(Clone, Copy, Debug)]
pub(super) struct Market {
    pub(super) base_fee: u128,
    pub(super) tip: u128,
}

impl ChainNode {
    pub(super) fn market(&self) -> Result<Market, ChainNodeError> {
        let base_fee = self.latest()?.base_fee_per_gas;
        let tip = self.ask::<U128>("eth_maxPriorityFeePerGas", json!([])).or_else(|error| {
            let price = self.ask::<U128>("eth_gasPrice", json!([])).map_err(|_| error)?;
            Ok::<_, ChainNodeError>(price.saturating_sub(base_fee))
        })?;
        Ok(Market { base_fee: base_fee.to(), tip: tip.to() })
    }

    pub(super) fn prices(&self) -> Result<Prices, ChainNodeError> {
        let Market { base_fee, tip } = self.market()?;
        let price = self.gas_price()?.saturating_to::<u128>().max(base_fee);
        Ok(Prices { price, tip, cap: self.cap_gas_price(u128::MAX)? })
    }

    /// Signs a replacement for a transaction of [`sign_sweep`](Self::sign_sweep), which takes its higher fee from the
    /// moved coins. `None` if the fee suffices, or if the cap or the coins allow no higher one. Nothing is sent.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn raise_sweep(
        &self,
        key: &Key,
        sweep: &SignedTransaction,
    ) -> Result<Option<SignedTransaction>, ChainNodeError> {
        let prices = self.prices()?;
        let Some(old) = sweep.fields().filter(|it| !prices.are_met_by(it)) else { return Ok(None) };
        let least = prices.least(Some(&old));
        let price = least.saturating_add(prices.price.saturating_sub(prices.tip)).min(prices.cap);
        let balance = old.value.saturating_add(fee_at(&old, old.max_fee_per_gas));
        let value = balance.saturating_sub(fee_at(&old, price));
        let new =
            TxEip1559 { max_fee_per_gas: price, max_priority_fee_per_gas: price, value, ..old };
        Ok((price >= least && !value.is_zero()).then(|| SignedTransaction::sign(key, new)))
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
