//! Sends single transactions, which the caller follows itself. They take their nonces from the account's outbox.

use alloy_primitives::{Address, B256, Bytes, U256};
use bitcoin::Amount;
use warpline_primitives::Key;

use crate::{
    ChainNode, ChainNodeError,
    outbox::{Call, Calls},
    wei,
};

impl ChainNode {
    /// Sends coins to another account of the chain. Returns the hash of the transaction.
    ///
    /// # Errors
    /// Fails if the node does not answer or refuses the transaction.
    pub fn pay(&self, key: &Key, to: Address, amount: Amount) -> Result<B256, ChainNodeError> {
        self.send(key, to, wei(amount), Bytes::new())
    }

    /// Sends a transaction from the account of `key`, and returns its hash. Nothing is sent if the
    /// transaction would fail. The fee is never raised afterwards.
    ///
    /// It offers at most `WARPLINE_MAX_GAS_PRICE` wei for each unit of gas, if that environment variable is set.
    /// On a sidechain of version 3, the default is 50,000,000.
    ///
    /// # Errors
    /// Fails if the node does not answer or refuses the transaction.
    pub fn send(
        &self,
        key: &Key,
        to: Address,
        value: U256,
        input: Bytes,
    ) -> Result<B256, ChainNodeError> {
        let calls = Calls::in_memory(self.clone(), *key);
        calls.outbox().send(Call::new(to, value, input), |_| Ok(()))
    }
}
