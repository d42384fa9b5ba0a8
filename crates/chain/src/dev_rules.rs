//! The rules in which the chain of a development node differs from public chains.

use serde_json::{Value, json};

use crate::OpFork;

/// The rules of a chain that only its own node executes. A genesis file has them in `config.developmentRules`.
///
/// Such a chain has the [rules for development](crate::ChainSpec::for_development). Also:
///
/// - A block may be earlier than its parent, and may have a gas limit up to `u64::MAX`.
/// - Before the merge, a block has no difficulty and pays no reward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DevRules {
    /// Maximum size of a contract in bytes, in place of that of EIP-170. Initcode may be twice as long (EIP-3860).
    pub code_size_limit: Option<u64>,
    /// Maximum memory of a transaction in bytes. Without it, only gas limits the memory.
    pub memory_limit: Option<u64>,
    /// Whether the gas cap of EIP-7825 applies from Osaka on.
    pub caps_transaction_gas: bool,
    /// The opcode `NUMBER` gives the block number less this value. On Arbitrum, it gives a block number of Ethereum.
    pub number_lag: u64,
    /// The fork of the OP Stack whose rules apply, if the chain is a rollup.
    pub op_fork: Option<OpFork>,
}

impl DevRules {
    /// The name of the field in `config`.
    pub const FIELD: &str = "developmentRules";

    /// The value of the field.
    pub fn to_json(&self) -> Value {
        json!({
            "codeSizeLimit": self.code_size_limit,
            "memoryLimit": self.memory_limit,
            "capsTransactionGas": self.caps_transaction_gas,
            "numberLag": self.number_lag,
            "opFork": self.op_fork.map(OpFork::name),
        })
    }
}
