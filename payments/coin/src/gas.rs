//! Gas budgets, with which a sender reserves coins for a transaction that it cannot estimate yet.
//!
//! The gas limit of a transaction always comes from an estimate. A budget decides only about reserves and quoted fees.
//! If a budget is too low, the node may reject the transaction for insufficient funds, but no money is lost.

use alloy_primitives::{Address, U64, U256};
use serde::Deserialize;
use serde_json::json;

use crate::{ChainNode, ChainNodeError};

/// An amount of gas before Ethereum's hard fork Amsterdam, and since that fork.
///
/// Amsterdam charges 183,600 gas for a new account, and about 110,000 for a new slot (EIP-8037). The change of a slot
/// costs 12,100 instead of 5,000 (EIP-8038).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GasBudget {
    pre_amsterdam: u64,
    amsterdam: u64,
}

impl GasBudget {
    /// The extra gas of a payment that creates the account of its receiver.
    pub const NEW_ACCOUNT: Self = Self::new(0, 183_600);

    pub const fn new(pre_amsterdam: u64, amsterdam: u64) -> Self {
        Self { pre_amsterdam, amsterdam }
    }

    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self::new(self.pre_amsterdam + other.pre_amsterdam, self.amsterdam + other.amsterdam)
    }
}

/// The gas of a payment to an existing account without code, under all forks.
const TRANSFER_GAS: u64 = 21_000;

impl ChainNode {
    /// Whether the chain has reached Amsterdam.
    pub fn has_amsterdam(&self) -> Result<bool, ChainNodeError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Head {
            /// Headers have this field only since Amsterdam.
            slot_number: Option<U64>,
        }
        let head: Head = self.ask("eth_getBlockByNumber", json!(["latest", false]))?;
        Ok(head.slot_number.is_some())
    }

    /// The gas of a budget under the chain's present rules.
    pub fn gas(&self, budget: GasBudget) -> Result<u64, ChainNodeError> {
        Ok(if self.has_amsterdam()? { budget.amsterdam } else { budget.pre_amsterdam })
    }

    /// The wei that the gas of a budget costs now.
    pub fn cost(&self, budget: GasBudget) -> Result<U256, ChainNodeError> {
        Ok(self.gas_price()?.saturating_mul(U256::from(self.gas(budget)?)))
    }

    /// The gas that a payment to `to` uses now, if that account has no code.
    pub fn payment_gas(&self, to: Address) -> Result<u64, ChainNodeError> {
        let surcharge = self.gas(GasBudget::NEW_ACCOUNT)?;
        let is_new =
            surcharge > 0 && self.funds(to)?.is_zero() && self.transactions_of(to, "latest")? == 0;
        Ok(TRANSFER_GAS + if is_new { surcharge } else { 0 })
    }
}
