//! The rules of a chain that can be checked without executing blocks.
//!
//! A [`ChainSpec`] contains the activation of each fork and the blob parameters. With it you can
//! check blocks and describe the chain to other nodes:
//!
//! - [`ChainSpec::validate_header`] checks a header against its parent.
//! - [`ChainSpec::validate_ommers`] checks the ommers of a block.
//! - [`ChainSpec::validate_body`] checks the rules for the body that need no state.
//! - [`ChainSpec::validate_transaction`] checks the type and chain id of a transaction.
//! - [`ChainSpec::fork_id`] and [`ChainSpec::fork_configs`] are what a node reports of its forks.
//!
//! [`Genesis`] reads a genesis file: the chain rules, the first header and the first state.
//! [`Ethash`] verifies proof of work. The engine checks the rules for transactions that need state.
//! A [`CreditSource`] takes the place of a consensus client.
//!
//! ```
//! use alloy_consensus::Header;
//! use warpline_chain::{ChainSpec, EthereumHardfork};
//!
//! let spec = ChainSpec::at_fork(EthereumHardfork::Paris, 1337);
//! let parent = Header {
//!     gas_limit: 30_000_000,
//!     gas_used: 15_000_000,
//!     base_fee_per_gas: Some(7),
//!     ..Header::default()
//! };
//! let child = Header {
//!     parent_hash: parent.hash_slow(),
//!     number: 1,
//!     timestamp: 12,
//!     gas_used: 0,
//!     ..parent.clone()
//! };
//! spec.validate_header(&child, &parent)?;
//! assert_eq!(spec.fork_name_at(child.number, child.timestamp), "Paris");
//! # Ok::<(), warpline_chain::HeaderError>(())
//! ```

#![warn(missing_docs)]

mod age;
mod base_fee;
mod blob;
mod block_signature;
mod body;
mod chain_config;
mod credits;
mod dev_rules;
mod difficulty;
mod ethash;
mod fee;
mod forced;
mod fork_choice;
mod fork_config;
mod genesis;
mod header;
mod known;
mod network;
#[doc(hidden)]
pub mod new_genesis;
mod ommers;
mod op_stack;
mod operators;
mod peg;
#[doc(hidden)]
pub mod peg_contract;
mod spec;
#[doc(hidden)]
pub mod system_code;
mod system_contracts;
mod transaction;

pub use age::{ForkTimeError, OldRules};
pub use alloy_eips::{
    eip2124::{ForkHash, ForkId},
    eip7840::BlobParams,
    eip7910::SystemContract,
};
pub use alloy_hardforks::{EthereumHardfork, EthereumHardforks, ForkCondition};
pub use base_fee::BaseFeeRules;
pub use blob::{BlobCounts, BlobSchedule};
pub use block_signature::{BlockSignature, split_signature};
pub use body::{BodyError, MAX_BLOCK_RLP_LEN};
pub use chain_config::ChainConfig;
pub use credits::{CreditError, CreditSource, Credits};
pub use dev_rules::DevRules;
pub use ethash::{Ethash, SealError};
pub use forced::Forced;
pub use fork_choice::Tip;
pub use fork_config::{ForkConfig, ForkConfigs};
pub use genesis::{
    FieldPath, FieldProblem, Genesis, GenesisAccount, GenesisError, GenesisWarning, KeptRules,
};
pub use header::{HeaderError, HeaderField};
pub use known::NotBuiltIn;
pub use network::UnknownNetwork;
pub use ommers::OmmerError;
pub use op_stack::{OpFork, OpSchedule};
pub use operators::OperatorChange;
pub use peg::{ContractUpgrade, PEG_ADDRESS, PegError, PegRules, PeggedChain};
pub use spec::{AmsterdamRules, ChainSpec};
#[doc(hidden)]
pub use system_contracts::has_own_system_contracts;
pub use system_contracts::{REQUEST_CONTRACTS, RequestContract};
pub use transaction::TransactionError;
