//! The genesis file of a development chain.

use std::time::SystemTime;

use alloy_consensus::Header;
use alloy_eips::{
    eip2935::{HISTORY_STORAGE_ADDRESS, HISTORY_STORAGE_CODE},
    eip4788::{BEACON_ROOTS_ADDRESS, BEACON_ROOTS_CODE},
    eip7840::BlobParams,
};
use alloy_primitives::{Address, Bytes, U256, address, bytes, keccak256};
use clap::ValueEnum;
use serde_json::{Map, Value, json};
use warpline_chain::{ChainSpec, DevRules, EthereumHardfork, REQUEST_CONTRACTS};
use warpline_node::ChainSource;

/// The contract that deploys others to the same address on every chain. forge and many scripts
/// require it.
const DEPLOYER: Address = address!("4e59b44847b379578588920cA78FbF26c0B4956C");
static DEPLOYER_CODE: Bytes = bytes!(
    "7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffe03601600081602082378035828234f5\
     8015156039578182fd5b8082525050506014600cf3"
);

/// The rules of the chain. All forks up to this one are active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Hardfork {
    #[value(alias = "merge")]
    Paris,
    Shanghai,
    Cancun,
    Prague,
    #[value(alias = "latest")]
    Osaka,
    Amsterdam,
}

impl Hardfork {
    /// The system contracts that each block calls at its end, with their code. Older forks get those of Prague too.
    pub(super) fn request_contracts(self) -> impl Iterator<Item = (Address, &'static Bytes)> {
        let contracts = REQUEST_CONTRACTS.iter();
        let contracts = contracts
            .filter(move |it| it.fork < EthereumHardfork::Amsterdam || self >= Self::Amsterdam);
        contracts.map(|it| (it.address, it.code))
    }

    /// The rules of a block of another chain. For chains other than mainnet, they follow from the fields of
    /// the header.
    pub(super) fn of(chain_id: u64, header: &Header) -> Self {
        if header.slot_number.is_some() {
            return Self::Amsterdam;
        }
        let mainnet = ChainSpec::mainnet();
        if chain_id == mainnet.chain_id() {
            return match mainnet.fork_at(header.number, header.timestamp) {
                fork if fork >= EthereumHardfork::Osaka => Self::Osaka,
                EthereumHardfork::Prague => Self::Prague,
                EthereumHardfork::Cancun => Self::Cancun,
                EthereumHardfork::Shanghai => Self::Shanghai,
                _ => Self::Paris,
            };
        }
        if header.requests_hash.is_some() {
            Self::Osaka
        } else if header.blob_gas_used.is_some() {
            Self::Cancun
        } else if header.withdrawals_root.is_some() {
            Self::Shanghai
        } else {
            Self::Paris
        }
    }
}

/// The values of the first block.
#[derive(Clone, Debug)]
pub(super) struct Genesis {
    pub(super) chain_id: u64,
    pub(super) hardfork: Hardfork,
    pub(super) timestamp: u64,
    pub(super) gas_limit: u64,
    pub(super) base_fee: u64,
    pub(super) rules: DevRules,
    /// The funded accounts, and the balance of each in wei.
    pub(super) accounts: Vec<Address>,
    pub(super) balance: U256,
}

impl Genesis {
    pub(super) fn source(&self) -> ChainSource {
        let mut alloc = Map::new();
        for address in &self.accounts {
            alloc.insert(address.to_string(), json!({"balance": self.balance}));
        }
        let contracts = [
            (DEPLOYER, &DEPLOYER_CODE),
            (BEACON_ROOTS_ADDRESS, &BEACON_ROOTS_CODE),
            (HISTORY_STORAGE_ADDRESS, &HISTORY_STORAGE_CODE),
        ];
        for (address, code) in contracts.into_iter().chain(self.hardfork.request_contracts()) {
            alloc.insert(address.to_string(), json!({"nonce": 1, "code": code}));
        }
        let genesis = json!({
            "config": self.config(),
            "timestamp": self.timestamp,
            "gasLimit": self.gas_limit,
            "baseFeePerGas": self.base_fee,
            "difficulty": 0,
            // Tools remember deployments by the hash of the genesis block, so no two may be equal.
            "mixHash": keccak256(format!("{:?} {}", SystemTime::now(), std::process::id())),
            "alloc": alloc,
        });
        ChainSource::Json(genesis.to_string().into())
    }

    fn config(&self) -> Value {
        let mut config = json!({
            "chainId": self.chain_id,
            "terminalTotalDifficulty": 0,
            "equalTimestamps": true,
            "development": true,
        });
        config[DevRules::FIELD] = self.rules.to_json();
        for fork in [
            "homestead",
            "eip150",
            "eip155",
            "eip158",
            "byzantium",
            "constantinople",
            "petersburg",
            "istanbul",
            "berlin",
            "london",
        ] {
            config[format!("{fork}Block")] = 0.into();
        }
        for (fork, name) in [
            (Hardfork::Shanghai, "shanghaiTime"),
            (Hardfork::Cancun, "cancunTime"),
            (Hardfork::Prague, "pragueTime"),
            (Hardfork::Osaka, "osakaTime"),
            (Hardfork::Amsterdam, "amsterdamTime"),
        ] {
            if fork <= self.hardfork {
                config[name] = 0.into();
            }
        }
        if self.hardfork >= Hardfork::Amsterdam {
            // Public chains raise the counts twice between Osaka and Amsterdam (EIP-7892).
            config["blobSchedule"] = json!({
                "cancun": BlobParams::cancun(),
                "prague": BlobParams::prague(),
                "amsterdam": BlobParams::bpo2(),
            });
        }
        config
    }
}
