//! The contracts that hold and move bitcoin on a Warpline chain.
//!
//! `artifacts/` contains their compiled form. A genesis file has them at fixed addresses.
//!
//! The crate also has the stablecoin (`IssuedMoney.sol`) and its confidential pool (`ConfidentialMoney.sol`).

use std::sync::LazyLock;

use alloy_primitives::{Address, Bytes, U256, address};
use alloy_sol_types::SolValue as _;
use warpline_solidity::Artifact;

/// An embedded artifact. It is parsed on first use.
macro_rules! embedded {
    ($name:literal) => {
        LazyLock::new(|| Artifact::embedded(include_str!(concat!("../artifacts/", $name, ".json"))))
    };
}

/// Version 1 of `Peg.sol`. It never changes, because the genesis blocks of running chains contain it.
pub static PEG_V1: LazyLock<Artifact> = embedded!("PegV1");

/// `Peg.sol`: the queue of peg-out requests. It keeps the functions and the storage layout of [`PEG_V1`]. The peg's
/// operators, who hold its bitcoin in a multisig, sign to approve requests. In this version, their signatures also
/// cover the content of the requests, the peg and the chain's history.
pub static PEG: LazyLock<Artifact> = embedded!("Peg");

/// `Swap.sol`: HTLCs for submarine swaps.
pub static SWAP: LazyLock<Artifact> = embedded!("Swap");

/// The address of [`SWAP`] in the genesis block.
pub const SWAP_ADDRESS: Address = address!("0000000000000000000000000000000053574150");

/// `Channels.sol`: payment channels for x402.
pub static CHANNELS: LazyLock<Artifact> = embedded!("Channels");

/// Version 1 of `Collector.sol`, which moves tokens into a payment channel.
static COLLECTOR_V1: LazyLock<Artifact> = embedded!("CollectorV1");
static COLLECTOR: LazyLock<Artifact> = embedded!("Collector");

/// Version 1 of `Sat.sol`, the chain's coin as a token.
static SAT_V1: LazyLock<Artifact> = embedded!("SatV1");
static SAT: LazyLock<Artifact> = embedded!("Sat");

static MULTICALL: LazyLock<Artifact> = embedded!("Multicall");

/// Version 1 of `ConfidentialMoney.sol`: a stablecoin pool with encrypted balances. Its creation code needs arguments.
pub static CONFIDENTIAL_MONEY_V1: LazyLock<Artifact> = embedded!("ConfidentialMoneyV1");
/// Version 2, with the same arguments. It takes meta-transactions, and the decryption keys of its users and its auditor
/// can be rotated.
pub static CONFIDENTIAL_MONEY: LazyLock<Artifact> = embedded!("ConfidentialMoney");

/// `IssuedMoney.sol`: an ERC-20 stablecoin. Its creation code needs arguments.
pub static ISSUED_MONEY: LazyLock<Artifact> = embedded!("IssuedMoney");

/// The creation code of [`ISSUED_MONEY`] with its name, its symbol, its number of decimals, and whether all
/// accounts can receive it.
pub fn issued_money(name: &str, symbol: &str, decimals: u8, is_open: bool) -> Bytes {
    let arguments = (name.to_owned(), symbol.to_owned(), U256::from(decimals), is_open);
    [&ISSUED_MONEY.bytecode[..], &arguments.abi_encode_params()].concat().into()
}

/// The address of [`CHANNELS`]. Clients for x402 expect it there on every chain.
pub const CHANNELS_ADDRESS: Address = address!("0x4020074e9dF2ce1deE5A9C1b5c3f541D02a10003");

/// The address of `Collector.sol`. Clients for x402 expect it there on every chain.
pub const COLLECTOR_ADDRESS: Address = address!("0x4020806089470a89826cB9fB1f4059150b550004");

/// The address of `Sat.sol`.
pub const SAT_ADDRESS: Address = address!("0x5A70000000000000000000000000000000000000");

/// The first set of [`payment_accounts`]. It never changes, because the genesis blocks of running chains contain it.
pub fn payment_accounts_v1() -> impl Iterator<Item = (Address, Bytes)> {
    let contracts = [
        (SWAP_ADDRESS, &SWAP),
        (CHANNELS_ADDRESS, &CHANNELS),
        (COLLECTOR_ADDRESS, &COLLECTOR_V1),
        (SAT_ADDRESS, &SAT_V1),
    ];
    contracts.map(|(address, artifact)| (address, artifact.deployed_bytecode.clone())).into_iter()
}

/// Accounts with their code as a JSON object. It belongs into `alloc` of a genesis file, and into `accounts` of a
/// state file for `warpline dev --load-state`.
pub fn accounts_json(accounts: impl Iterator<Item = (Address, Bytes)>) -> String {
    let member = |(address, code)| {
        format!("\"{address}\": {{ \"balance\": \"0x0\", \"code\": \"{code}\" }}")
    };
    format!("{{\n{}\n}}", Vec::from_iter(accounts.map(member)).join(",\n"))
}

/// The contracts of x402 that the chain lacks. They get code that reverts, because a call of an
/// account without code would succeed, and count as a payment.
const UNSUPPORTED_X402_CONTRACTS: [Address; 11] = [
    // The proxies and the collector for Permit2.
    address!("0x402085c248EeA27D92E8b30b2C58ed07f9E20001"),
    address!("0x4020A4f3b7b90ccA423B9fabCc0CE57C6C240002"),
    address!("0x4020425FAf3B746C082C2f942b4E5159887B0005"),
    // The escrow and the collectors of the scheme `auth-capture`, in two versions.
    address!("0xBdEA0D1bcC5966192B070Fdf62aB4EF5b4420cff"),
    address!("0x0E3dF9510de65469C4518D7843919c0b8C7A7757"),
    address!("0x992476B9Ee81d52a5BdA0622C333938D0Af0aB26"),
    address!("0x934907bffd0901b6A21e398B9C53A4A38F02fa5d"),
    address!("0xf96815976523E00e65Be8f34cA5e64b4f41EB19c"),
    address!("0x8612dfdc421f80336cd14E8EF9cb1E765dB5ab88"),
    address!("0xD69831Aed5bfe262067ec4c751f4F830EcdD446e"),
    address!("0x7a03443724d14798c4AB4622F1DAAcA761Fea486"),
];

/// The addresses and the code that payments need in a new genesis file. Their storage is empty. [`PEG`] is not among
/// them, because its storage contains the operators.
///
/// Beyond [`payment_accounts_v1`], they support token permits and signatures of contract wallets, have the interface
/// of Multicall3, and revert where x402 expects other contracts.
pub fn payment_accounts() -> impl Iterator<Item = (Address, Bytes)> {
    const REVERT: Bytes = alloy_primitives::bytes!("600080fd");
    let contracts = [
        (SWAP_ADDRESS, &SWAP),
        (CHANNELS_ADDRESS, &CHANNELS),
        (COLLECTOR_ADDRESS, &COLLECTOR),
        (SAT_ADDRESS, &SAT),
        (address!("0xcA11bde05977b3631167028862bE2a173976CA11"), &MULTICALL),
    ];
    contracts
        .map(|(address, it)| (address, it.deployed_bytecode.clone()))
        .into_iter()
        .chain(UNSUPPORTED_X402_CONTRACTS.map(|it| (it, REVERT)))
}

#[cfg(test)]
mod tests {
    use alloy_primitives::keccak256;

    use super::*;

    #[test]
    fn the_second_peg_can_replace_the_first() {
        for old in &PEG_V1.storage_layout {
            let new = PEG.variable(&old.label);
            assert_eq!((new.slot, new.offset, &new.kind), (old.slot, old.offset, &old.kind));
        }
        for old in PEG_V1.signatures() {
            assert!(PEG.signatures().any(|new| new == old), "{old}");
        }
    }

    /// Other code would change the genesis block or the upgrade of a running chain.
    #[test]
    fn the_code_of_both_pegs_is_fixed() {
        let expected = [
            "0x47ab6aad85a0d88ca5d71e07097f2f93e731377a3ec5e36ad52bb8b70aafcb51",
            "0xfc45656cc943b605544168ffb9a627b6c003b5b59890cd27051d8160cb820145",
        ];
        assert_eq!([&PEG_V1, &PEG].map(|it| it.code_hash.to_string()), expected);
    }

    #[test]
    fn the_code_of_both_genesis_sets_is_fixed() {
        let first = Vec::from_iter(payment_accounts_v1());
        let hashes =
            [first, payment_accounts().collect()].map(|it| keccak256(it.abi_encode()).to_string());
        assert_eq!(
            hashes,
            [
                "0x1856011d7ff46512ebc438e9af3abeecc7d51013a587eb66dc8cb4983d489a98",
                "0xbb17c2667fbfb3d815a9ead7675ac0e71ea63861e428aece701b010f34683d8a"
            ]
        );
        assert_eq!(SAT_V1.slot("balanceOf"), SAT.slot("balanceOf"));
    }

    #[test]
    fn artifacts_match_the_source_files() {
        let sources = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let read =
            |name: &str| std::fs::read_to_string(sources.join(format!("{name}.sol"))).unwrap();
        for artifact in [
            &PEG,
            &SWAP,
            &CHANNELS,
            &COLLECTOR,
            &SAT,
            &MULTICALL,
            &ISSUED_MONEY,
            &CONFIDENTIAL_MONEY,
        ] {
            let name = &artifact.contract;
            let mut source = read(name);
            if source.contains("import {SignedToken}") {
                source = read("SignedToken") + &source;
            }
            assert_eq!(artifact.source_keccak256, keccak256(source), "{name}: run build.mjs");
            // The limit of EIP-170.
            assert!(artifact.deployed_bytecode.len() <= 0x6000, "{name} is too large to deploy");
        }
    }
}
