//! Reads genesis files in geth's format: the chain rules, the first header and the first state.
//!
//! [`Genesis::from_json`] accepts what geth accepts:
//!
//! - field names in any case, and unknown fields
//! - numbers in hexadecimal, as decimal strings or as JSON numbers
//! - addresses with or without `0x`
//!
//! It also reads Besu's names of forks, and files that name only their newest fork.
//!
//! It is stricter than geth if a mistake would otherwise show only after thousands of blocks. An
//! unknown fork, forks in an impossible order, the rules of another kind of chain, and a duplicate account are errors.
//!
//! This module computes no state root. The caller passes it to [`Genesis::header`].

mod base_fee;
mod config;
mod error;
mod foreign;
mod json;
mod mainnet;
mod op_stack;
mod stored;
mod warning;

use std::{collections::BTreeMap, convert::Infallible};

use alloy_consensus::{
    Header,
    constants::{EMPTY_WITHDRAWALS, KECCAK_EMPTY},
};
use alloy_eips::{eip1559::INITIAL_BASE_FEE, eip7685::EMPTY_REQUESTS_HASH};
use alloy_primitives::{Address, B64, B256, Bytes, U256, b256, keccak256};
use warpline_primitives::{Account, AccountDiff, MemoryState, StateDiff};

pub use error::{FieldPath, FieldProblem, GenesisError};
pub use stored::KeptRules;
pub use warning::GenesisWarning;

use crate::{ChainConfig, ChainSpec, EthereumHardfork, EthereumHardforks, RequestContract};
use json::Object;

/// The gas limit if the file has none.
const DEFAULT_GAS_LIMIT: u64 = 4_712_388;

/// The difficulty if the file has none and `config` has `ethash`.
const DEFAULT_DIFFICULTY: U256 = U256::from_limbs([131_072, 0, 0, 0]);

/// The hash of an empty block access list: Keccak-256 of an empty RLP list.
const EMPTY_ACCESS_LIST_HASH: B256 =
    b256!("1dcc4de8dec75d7aab85b567b6ccd41ad312451b948a7413f0a142fd40d49347");

/// The contents of a genesis file.
///
/// ```
/// use warpline_chain::{EthereumHardfork, Genesis};
///
/// let genesis = Genesis::from_json(
///     br#"{
///         "config": {"chainId": 1337, "homesteadBlock": 0, "eip150Block": "0x5"},
///         "difficulty": "131072",
///         "alloc": {"00000000000000000000000000000000000000a1": {"balance": "0x7"}}
///     }"#,
/// )?;
/// let rules = genesis.chain().rules_at_genesis();
/// assert_eq!(rules.fork_at(5, 0), EthereumHardfork::Tangerine);
/// assert_eq!(genesis.alloc().len(), 1);
/// # Ok::<(), warpline_chain::GenesisError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Genesis {
    chain: ChainConfig,
    /// The header without the state root.
    header: Header,
    alloc: BTreeMap<Address, GenesisAccount>,
    warnings: Vec<GenesisWarning>,
}

/// An account of the genesis state. It exists even if it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GenesisAccount {
    /// Balance in wei.
    pub balance: U256,
    /// Nonce.
    pub nonce: u64,
    /// Code; empty for an account without code.
    pub code: Bytes,
    /// The storage slots that are not zero.
    pub storage: BTreeMap<U256, U256>,
}

impl Genesis {
    /// Reads a genesis file in geth's format.
    ///
    /// Only `config` with its `chainId` is required. Other missing fields have these values:
    ///
    /// | Field | Value if missing |
    /// |---|---|
    /// | `gasLimit` | 4,712,388 |
    /// | `difficulty` | 131,072 if `config` has `ethash`, otherwise 0 |
    /// | other numbers and hashes | 0 |
    /// | `petersburgBlock` | the value of `constantinopleBlock` |
    /// | `constantinopleBlock` | the value of `petersburgBlock` |
    /// | `daoForkSupport` | `true` if the file leaves out a fork as only Besu allows, otherwise `false` |
    /// | `eip155Block` | the value of `eip158Block` |
    /// | forks that a fork at genesis builds on | active at genesis |
    /// | other forks | never activate |
    /// | `blobSchedule` | the blob counts of mainnet |
    /// | `blobSchedule.osaka` | the counts of Prague |
    /// | `depositContractAddress` | the zero address: there are no deposits |
    ///
    /// Header fields that the fork of the genesis block does not have are ignored.
    ///
    /// # Errors
    /// If the file is not valid JSON, a field has an invalid value, or the forks are invalid or not
    /// supported.
    pub fn from_json(json: &[u8]) -> Result<Self, GenesisError> {
        let file = Object::document(json)?;
        file.object("config")?.as_ref().map(foreign::reject).transpose()?;
        Self::read(&file)
    }

    /// Reads the genesis file of a database. The rules of other kinds of chains are no error there, because the
    /// database's blocks were made without them.
    ///
    /// # Errors
    /// As [`from_json`](Self::from_json).
    pub fn from_stored(json: &[u8]) -> Result<Self, GenesisError> {
        Self::read(&Object::document(json)?)
    }

    fn read(file: &Object<'_>) -> Result<Self, GenesisError> {
        let Some(config) = file.object("config")? else {
            return Err(file.fail("config", FieldProblem::Missing));
        };
        let difficulty = file
            .number("difficulty")?
            .unwrap_or_else(|| if config.has("ethash") { DEFAULT_DIFFICULTY } else { U256::ZERO });
        let timestamp = file.u64("timestamp")?.unwrap_or_default();
        let chain = config::chain(&config, (difficulty, timestamp))?;
        if file.number("number")?.is_some_and(|number| !number.is_zero()) {
            return Err(file.fail("number", FieldProblem::NotZero));
        }
        let header = Header {
            parent_hash: file.hash("parentHash")?.unwrap_or_default(),
            beneficiary: file.address("coinbase")?.unwrap_or_default(),
            difficulty,
            gas_limit: match file.u64("gasLimit")?.unwrap_or_default() {
                0 => DEFAULT_GAS_LIMIT,
                limit => limit,
            },
            gas_used: file.u64("gasUsed")?.unwrap_or_default(),
            timestamp,
            extra_data: file.bytes("extraData")?.unwrap_or_default(),
            mix_hash: file.hash("mixHash")?.unwrap_or_default(),
            nonce: B64::from(file.u64("nonce")?.unwrap_or_default()),
            base_fee_per_gas: file.u64("baseFeePerGas")?,
            excess_blob_gas: file.u64("excessBlobGas")?,
            blob_gas_used: file.u64("blobGasUsed")?,
            slot_number: if chain.slot_numbers_at(timestamp) {
                file.u64("slotNumber")?
            } else {
                None
            },
            ..Header::default()
        };
        let header = with_fields_of_fork(header, &chain);
        let mut warnings = warning::of_file(file, &config, &chain);
        let mut account_fields = warning::AccountFields::default();
        let mut alloc = BTreeMap::new();
        if let Some(accounts) = file.object("alloc")? {
            for (name, address, account) in accounts.accounts()? {
                account_fields.check(&account, &mut warnings);
                if alloc.insert(address, genesis_account(&account)?).is_some() {
                    return Err(accounts.fail(name, FieldProblem::Duplicate));
                }
            }
        }
        Ok(Self { chain: chain.into(), header, alloc, warnings })
    }

    /// Whether the genesis state has [system contracts of its own](crate::has_own_system_contracts).
    pub fn has_own_system_contracts(&self) -> bool {
        let code_at = |address| {
            Ok::<_, Infallible>(self.alloc.get(&address).map(|account| account.code.clone()))
        };
        let Ok(has_own) = crate::has_own_system_contracts(code_at);
        has_own
    }

    /// Ethereum mainnet.
    pub fn mainnet() -> Self {
        let chain = ChainSpec::mainnet();
        let header = with_fields_of_fork(mainnet::header(), &chain);
        Self { chain: chain.into(), header, alloc: mainnet::alloc(), warnings: Vec::new() }
    }

    /// The fields that have no effect, or another one than in another client. Show them to the user.
    pub fn warnings(&self) -> &[GenesisWarning] {
        &self.warnings
    }

    /// The first system contract that block 1 needs, and that has no code in the genesis state.
    pub fn missing_contract(&self) -> Option<&'static RequestContract> {
        let mut required =
            RequestContract::required_by(&**self.chain.rules_at_genesis(), &self.header);
        required
            .find(|it| self.alloc.get(&it.address).is_none_or(|account| account.code.is_empty()))
    }

    /// The chain, which has the rules of each block.
    pub const fn chain(&self) -> &ChainConfig {
        &self.chain
    }

    /// The header of the genesis block. `state_root` is the root of the state with the accounts of
    /// [`alloc`](Self::alloc).
    pub fn header(&self, state_root: B256) -> Header {
        Header { state_root, ..self.header.clone() }
    }

    /// The accounts of the genesis state, by address.
    pub const fn alloc(&self) -> &BTreeMap<Address, GenesisAccount> {
        &self.alloc
    }

    /// The genesis state.
    pub fn state(&self) -> MemoryState {
        let mut state = MemoryState::default();
        state.apply(&self.changes());
        state
    }

    /// The genesis state as changes to an empty state.
    pub fn changes(&self) -> StateDiff {
        let mut diff = StateDiff::with_capacity(self.alloc.len());
        for (address, account) in &self.alloc {
            let account_after = account.account();
            if account_after.has_code() {
                diff.insert_code(account_after.code_hash, account.code.clone());
            }
            let storage = account.storage.iter().map(|(slot, value)| (*slot, *value)).collect();
            let account = Some(account_after);
            diff.insert_account(*address, AccountDiff { account, storage_wiped: false, storage });
        }
        diff
    }
}

impl GenesisAccount {
    /// The account without code and storage.
    pub fn account(&self) -> Account {
        let code_hash =
            if self.code.is_empty() { KECCAK_EMPTY } else { keccak256(self.code.as_ref()) };
        Account { balance: self.balance, nonce: self.nonce, code_hash }
    }
}

/// Adds the fields that the fork of the header requires, and removes those that it does not have.
fn with_fields_of_fork(mut header: Header, chain: &ChainSpec) -> Header {
    let active = |fork| {
        let condition = chain.ethereum_fork_activation(fork);
        condition.active_at_timestamp_or_number(header.timestamp, header.number)
    };
    let london = active(EthereumHardfork::London);
    let shanghai = active(EthereumHardfork::Shanghai);
    let cancun = active(EthereumHardfork::Cancun);
    let prague = active(EthereumHardfork::Prague);
    let lists = chain.block_access_lists_at(header.timestamp);
    let base_fee = header.base_fee_per_gas.unwrap_or(INITIAL_BASE_FEE);
    header.base_fee_per_gas = london.then_some(base_fee);
    header.withdrawals_root = shanghai.then_some(EMPTY_WITHDRAWALS);
    header.blob_gas_used = cancun.then_some(header.blob_gas_used.unwrap_or_default());
    header.excess_blob_gas = cancun.then_some(header.excess_blob_gas.unwrap_or_default());
    header.parent_beacon_block_root = cancun.then_some(B256::ZERO);
    header.requests_hash = prague.then_some(EMPTY_REQUESTS_HASH);
    header.block_access_list_hash = lists.then_some(EMPTY_ACCESS_LIST_HASH);
    let has_slot = chain.slot_numbers_at(header.timestamp);
    header.slot_number = has_slot.then_some(header.slot_number.unwrap_or_default());
    header
}

fn genesis_account(account: &Object<'_>) -> Result<GenesisAccount, GenesisError> {
    let mut storage = BTreeMap::new();
    if let Some(slots) = account.object("storage")? {
        for (slot, value) in slots.words()? {
            storage.insert(slot, value);
        }
        storage.retain(|_, value| !value.is_zero());
    }
    Ok(GenesisAccount {
        balance: account.number("balance")?.unwrap_or_default(),
        nonce: account.u64("nonce")?.unwrap_or_default(),
        code: account.bytes("code")?.unwrap_or_default(),
        storage,
    })
}
