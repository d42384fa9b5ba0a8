//! The genesis file of a peg's chain. The genesis hash of each running peg depends on all these values.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use bitcoin::Amount;
use serde_json::{Value, json};
use warpline_chain::{
    EthereumHardfork, PEG_ADDRESS, new_genesis, peg_contract::OPERATOR_COINS_WEI,
};
use warpline_coin::WEI_PER_SAT;
use warpline_contracts::{PEG, PEG_V1, payment_accounts, payment_accounts_v1};

use super::{Description, id_slot};
use crate::config::account;

impl Description {
    /// The coins of all accounts in the genesis block.
    pub fn genesis_coins(&self) -> Amount {
        Amount::from_sat(OPERATOR_COINS_WEI / WEI_PER_SAT) * self.operators.keys().len() as u64
    }

    /// The genesis file in geth's format. An upgrade does not change it.
    ///
    /// All forks up to Osaka are active from the start. Only the operators have a few coins before the first peg-in.
    pub fn genesis(&self, chain_id: u64) -> Value {
        let contract = |(address, code): (Address, Bytes)| {
            (address.to_string(), json!({ "balance": "0x0", "nonce": "0x1", "code": code }))
        };
        let mut alloc = new_genesis::contracts([]);
        alloc.extend(payment_accounts_v1().map(contract));
        let mut peg = json!({ "balance": "0x0", "nonce": "0x1", "code": PEG_V1.deployed_bytecode, "storage": self.storage() });
        if self.rules_after(0).binds_contract {
            peg["code"] = json!(PEG.deployed_bytecode);
            peg["storage"][B256::from(id_slot()).to_string()] = json!(self.id());
        }
        alloc.insert(PEG_ADDRESS.to_string(), peg);
        for key in self.operators.keys() {
            alloc.insert(
                account(key).to_string(),
                json!({ "balance": U256::from(OPERATOR_COINS_WEI) }),
            );
        }
        // Only a peg that has started with version 3 has a salt, and today's contracts for payments.
        if self.salt.is_some() {
            alloc.extend(payment_accounts().map(contract));
        }
        let mut config = new_genesis::config(chain_id, EthereumHardfork::Osaka);
        config["mergeNetsplitBlock"] = 0.into();
        if let Some(time) = self.confidential_time {
            config["confidentialTime"] = time.into();
        }
        new_genesis::file(config, 60_000_000, 7, alloc)
    }

    /// The contract's genesis storage: the operators' accounts and the threshold.
    pub(super) fn storage(&self) -> BTreeMap<B256, B256> {
        let mut operators: Vec<_> = self.operators.keys().iter().map(account).collect();
        operators.sort_unstable();
        let operators_slot = PEG.slot("operators");
        let first = U256::from_be_bytes(keccak256(B256::from(operators_slot)).0);
        let entries = operators.iter().zip(0_u64..).map(|(operator, at)| {
            (B256::from(first + U256::from(at)), B256::left_padding_from(operator.as_slice()))
        });
        let numbers = [("operators", operators.len()), ("threshold", self.operators.threshold())];
        let numbers =
            numbers.map(|(name, value)| (PEG.slot(name).into(), U256::from(value).into()));
        entries.chain(numbers).collect()
    }
}
