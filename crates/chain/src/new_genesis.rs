//! The parts of a new chain's genesis file, for `warpline genesis`, `dev` and `peg genesis`.

use alloy_primitives::{Address, Bytes, address, bytes};
use serde_json::{Map, Value, json};

use crate::{BlobParams, EthereumHardfork as Fork, system_code};

/// The newest fork that mainnet has activated.
pub const PRESENT_FORK: Fork = Fork::Bpo2;

/// The years 2001 to 2096, as times in milliseconds. A later time, such as 9999999999999, stands for "never".
pub const MILLISECONDS: std::ops::Range<u64> = 1_000_000_000_000..4_000_000_000_000;

/// The gas limit of a new chain's blocks.
pub const GAS_LIMIT: u64 = 60_000_000;

/// The CREATE2 deployer, which gives a contract the same address on every chain. forge and bundlers require it.
pub const DEPLOYER: Address = address!("4e59b44847b379578588920cA78FbF26c0B4956C");

/// The code of [`DEPLOYER`].
pub static DEPLOYER_CODE: Bytes = bytes!(
    "7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffe03601600081602082378035828234f5\
     8015156039578182fd5b8082525050506014600cf3"
);

/// The fields of a genesis file that activate each fork. The DAO fork only moved balances on mainnet.
const FIELDS: [(Fork, &str); 24] = [
    (Fork::Homestead, "homesteadBlock"),
    (Fork::Tangerine, "eip150Block"),
    (Fork::SpuriousDragon, "eip155Block"),
    (Fork::SpuriousDragon, "eip158Block"),
    (Fork::Byzantium, "byzantiumBlock"),
    (Fork::Constantinople, "constantinopleBlock"),
    (Fork::Petersburg, "petersburgBlock"),
    (Fork::Istanbul, "istanbulBlock"),
    (Fork::MuirGlacier, "muirGlacierBlock"),
    (Fork::Berlin, "berlinBlock"),
    (Fork::London, "londonBlock"),
    (Fork::ArrowGlacier, "arrowGlacierBlock"),
    (Fork::GrayGlacier, "grayGlacierBlock"),
    (Fork::Paris, "terminalTotalDifficulty"),
    (Fork::Shanghai, "shanghaiTime"),
    (Fork::Cancun, "cancunTime"),
    (Fork::Prague, "pragueTime"),
    (Fork::Osaka, "osakaTime"),
    (Fork::Bpo1, "bpo1Time"),
    (Fork::Bpo2, "bpo2Time"),
    (Fork::Bpo3, "bpo3Time"),
    (Fork::Bpo4, "bpo4Time"),
    (Fork::Bpo5, "bpo5Time"),
    (Fork::Amsterdam, "amsterdamTime"),
];

/// The `config` of a chain that starts with all forks up to `last`.
pub fn config(chain_id: u64, last: Fork) -> Value {
    let mut config = json!({ "chainId": chain_id });
    for (fork, field) in FIELDS.into_iter().filter(|(fork, _)| *fork <= last) {
        // Of the forks that only change blob counts, the last one is enough.
        if fork <= Fork::Osaka || fork == last {
            config[field] = 0.into();
        }
    }
    if last > Fork::Osaka {
        // Public chains raise the counts twice after Osaka (EIP-7892).
        let counts = if last == Fork::Bpo1 { BlobParams::bpo1() } else { BlobParams::bpo2() };
        config["blobSchedule"] = json!({
            "cancun": BlobParams::cancun(),
            "prague": BlobParams::prague(),
            last.name().to_lowercase(): counts,
        });
    }
    config
}

/// The `alloc` with the system contracts of Prague and Osaka, and with these `others`.
pub fn contracts(
    others: impl IntoIterator<Item = (Address, &'static Bytes)>,
) -> Map<String, Value> {
    let account = |code: &Bytes| json!({ "balance": "0x0", "nonce": "0x1", "code": code });
    let all = system_code::OF_PRAGUE.into_iter().chain(others);
    all.map(|(address, code)| (address.to_string(), account(code))).collect()
}

/// A whole file in geth's format. It has no timestamp, so equal arguments give the same chain. The base fee is in wei.
pub fn file(config: Value, gas_limit: u64, base_fee: u64, alloc: Map<String, Value>) -> Value {
    json!({
        "config": config,
        "gasLimit": format!("{gas_limit:#x}"),
        "difficulty": "0x0",
        "baseFeePerGas": format!("{base_fee:#x}"),
        "alloc": alloc,
    })
}
