//! The part of a peg's [description](crate::Description) that names its keys and its first
//! [treasury](warpline_peg::Treasury).

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, U256, keccak256};
use bitcoin::{
    Amount, BlockHash, Network, OutPoint,
    amount::serde::as_sat,
    key::{Parity, XOnlyPublicKey},
    secp256k1::PublicKey,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use warpline_chain::{EthereumHardfork, new_genesis, peg_contract::OPERATOR_COINS_WEI};
use warpline_coin::WEI_PER_SAT;
use warpline_contracts::{PEG, PEG_V1, payment_accounts_v1};
use warpline_peg::{Group, Peg, Treasury};

/// The address of the contract [`Peg.sol`](PEG_V1) in the genesis block.
pub const PEG_ADDRESS: Address = warpline_chain::PEG_ADDRESS;

/// A peg: who holds the bitcoin, and where the first treasury is.
///
/// All nodes of a chain need the same description. The file has the format TOML. A
/// [`Description`](crate::Description) adds sequencers and the second version of the contract.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PegConfig {
    /// The bitcoin network.
    pub network: Network,
    /// The confirmations that a sweep needs before the chain credits its peg-ins. The tip has one
    /// confirmation.
    pub confirmations: u32,
    /// The operators.
    pub operators: Group,
    /// The keys that can take the treasury after 90 days without a sweep.
    pub emergency: Group,
    /// Manual overrides for Bitcoin reorgs that are deeper than
    /// [`confirmations`](Self::confirmations).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<Replaced>,
    /// The first treasury; `None` until it is paid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub treasury: Option<FirstTreasury>,
}

/// How the chain continues after a reorg has removed a bitcoin block with credits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Replaced {
    /// The block that the chain names, and that no longer exists.
    pub block: BlockHash,
    /// The height in the new blocks up to which the chain has given all credits.
    pub height: u32,
}

/// The operators' first payment to the address of the treasury.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FirstTreasury {
    /// The output, as `TRANSACTION:INDEX`.
    pub output: OutPoint,
    /// The value in satoshis.
    #[serde(with = "as_sat")]
    pub value: Amount,
    /// The height of its block.
    pub height: u32,
}

impl FirstTreasury {
    pub(crate) const fn treasury(&self) -> Treasury {
        Treasury::first(self.output, self.value)
    }
}

impl PegConfig {
    /// The rules for its outputs, up to version 2. [`Description::peg`](crate::Description::peg) serves all versions.
    pub fn peg(&self) -> Peg {
        Peg::new(self.operators.clone(), self.emergency.clone(), self.network)
    }

    /// The coins of all accounts in the genesis block.
    pub fn genesis_coins(&self) -> Amount {
        Amount::from_sat(OPERATOR_COINS_WEI / WEI_PER_SAT) * self.operators.keys().len() as u64
    }

    /// A genesis file in geth's format for a chain whose coin is this bitcoin. Only the operators have a few
    /// coins before the first peg-in.
    ///
    /// All forks up to Osaka are active from the start. The chain has the first version of the contract; for a
    /// new chain, use [`Description::genesis`](crate::Description::genesis).
    pub fn genesis(&self, chain_id: u64) -> Value {
        let payments = Vec::from_iter(payment_accounts_v1());
        let mut alloc =
            new_genesis::contracts(payments.iter().map(|(address, code)| (*address, code)));
        let peg = json!({
            "balance": "0x0",
            "nonce": "0x1",
            "code": PEG_V1.deployed_bytecode,
            "storage": self.storage(),
        });
        let coins = U256::from(OPERATOR_COINS_WEI);
        let operators = self
            .operators
            .keys()
            .iter()
            .map(|key| (account(key).to_string(), json!({ "balance": coins })));
        alloc.insert(PEG_ADDRESS.to_string(), peg);
        alloc.extend(operators);
        // The genesis hash of each running peg depends on these values, so they follow no default.
        let mut config = new_genesis::config(chain_id, EthereumHardfork::Osaka);
        config["mergeNetsplitBlock"] = 0.into();
        new_genesis::file(config, 60_000_000, 7, alloc)
    }

    /// The contract's genesis storage: the operators' accounts and the threshold.
    pub(crate) fn storage(&self) -> BTreeMap<B256, B256> {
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

/// The account on the chain that belongs to an operator's key.
pub fn account(key: &XOnlyPublicKey) -> Address {
    let key = PublicKey::from_x_only_public_key(*key, Parity::Even);
    Address::from_raw_public_key(&key.serialize_uncompressed()[1..])
}
