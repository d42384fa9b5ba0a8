//! Chooses the rules of a fork, and the values with which calls run before its first own block.
//!
//! The fields of a header do not show the opcodes of its chain: Arbitrum and Polygon have `PUSH0`, but no
//! withdrawals. So only chains with a known schedule get older rules than a new chain.

use std::ops::Range;

use alloy_chains::{Chain, NamedChain};
use alloy_consensus::Header;
use alloy_primitives::U256;
use clap::ValueEnum as _;
use warpline_chain::{ChainSpec, EthereumHardfork, OpFork, OpSchedule};

use crate::commands::dev::{genesis::Genesis, hardfork::Hardfork};

/// The versions of Arbitrum's ArbOS with the EVM of Osaka. A higher number is the random value of another chain.
const ARBOS_OSAKA: Range<u64> = 50..1_000;
/// The rollups whose schedule anvil applies. Others get the newest rules, which have their `P256VERIFY`.
const ROLLUPS: [NamedChain; 4] =
    [NamedChain::Optimism, NamedChain::OptimismSepolia, NamedChain::Base, NamedChain::BaseSepolia];
/// No block can have a lower gas limit. Chains without a limit name zero.
const MIN_GAS_LIMIT: u64 = 5_000;

/// The rules of a block of a public chain; `None` if its schedule is unknown.
pub(super) fn scheduled(chain_id: u64, header: &Header) -> Option<Hardfork> {
    let chain = Chain::from_id(chain_id);
    if header.slot_number.is_some() {
        return Some(Hardfork::Amsterdam);
    }
    if chain.is_arbitrum() && ARBOS_OSAKA.contains(&arbitrum_word(header, 2)) {
        return Some(Hardfork::Osaka);
    }
    let is_rollup = chain.named().is_some_and(|named| ROLLUPS.contains(&named));
    let of_rollup = || rollup_fork(chain_id, header).filter(|_| is_rollup).map(OpFork::evm);
    let fork =
        EthereumHardfork::from_chain_and_timestamp(chain, header.timestamp).or_else(of_rollup);
    // A block of Amsterdam has a slot number.
    of_ethereum(fork?).map(|fork| fork.min(Hardfork::Bpo2))
}

/// How the gas or the limits of a chain differ from Ethereum's, by its own documents.
pub(super) fn difference(chain_id: u64) -> Option<&'static str> {
    let chain = Chain::from_id(chain_id);
    Some(match chain.named()? {
        NamedChain::Monad | NamedChain::MonadTestnet => {
            "Monad charges more for cold state, and takes contracts of 128 KB"
        }
        NamedChain::Sei | NamedChain::SeiTestnet => "Sei charges 72,000 gas for a new slot",
        NamedChain::MegaEth | NamedChain::MegaEthTestnet => {
            "MegaETH charges extra gas for new state"
        }
        _ if chain.is_elastic() => "a chain of ZKsync has its own gas and virtual machine",
        _ => return None,
    })
}

/// The fork of the OP Stack in a block of a known rollup.
pub(super) fn rollup_fork(chain_id: u64, header: &Header) -> Option<OpFork> {
    Some(ChainSpec::by_id(chain_id).ok()?.op_stack()?.fork_at(header.timestamp))
}

pub(in crate::commands::dev) fn of_ethereum(fork: EthereumHardfork) -> Option<Hardfork> {
    Hardfork::from_str(fork.name(), true).ok()
}

/// The newest rules with the fields of this header. Only development nodes always have Ethereum's fields.
pub(super) const fn of_fields(header: &Header) -> Hardfork {
    match header {
        Header { requests_hash: Some(_), .. } => Hardfork::Osaka,
        Header { blob_gas_used: Some(_), .. } => Hardfork::Cancun,
        Header { withdrawals_root: Some(_), .. } => Hardfork::Shanghai,
        Header { base_fee_per_gas: Some(_), .. } => Hardfork::Paris,
        _ => Hardfork::Berlin,
    }
}

/// How far `block.number` is behind the number of the block. On Arbitrum, it is a block number of Ethereum.
pub(super) fn number_lag(chain_id: u64, header: &Header, l1_number: Option<u64>) -> u64 {
    let l1_number = l1_number.or(Some(arbitrum_word(header, 1)).filter(|number| *number > 0));
    let l1_number = l1_number.filter(|_| Chain::from_id(chain_id).is_arbitrum());
    l1_number.map_or(0, |l1_number| header.number.saturating_sub(l1_number))
}

/// Arbitrum's `mixHash` has three numbers: a count of messages, the block of Ethereum, and the version of ArbOS.
fn arbitrum_word(header: &Header, index: usize) -> u64 {
    u64::from_be_bytes(header.mix_hash.as_chunks().0[index])
}

/// The header that the fork stores for the `remote` one. Calls run with its values, and the next block follows from
/// them. It has the optional fields of `own`, the first header of a new chain with the same rules.
pub(super) fn first_header(
    remote: Header,
    own: &Header,
    genesis: &Genesis,
    chain_id: u64,
) -> Header {
    fn field<T: Copy>(remote: Option<T>, own: Option<T>) -> Option<T> {
        own.map(|own| remote.unwrap_or(own))
    }
    let given = genesis.given;
    let usable = if remote.gas_limit < MIN_GAS_LIMIT { u64::MAX } else { remote.gas_limit };
    let gas_limit = given.gas_limit.unwrap_or(usable);
    let keeps_base_fee = given.base_fee.is_none() && remote.base_fee_per_gas.is_some();
    let elasticity = genesis.rules.op_fork.map_or(2, |_| OpSchedule::new([]).elasticity.get());
    let is_bnb = matches!(
        Chain::from_id(chain_id).named(),
        Some(NamedChain::BinanceSmartChain | NamedChain::BinanceSmartChainTestnet)
    );
    Header {
        gas_limit,
        // After a block that uses the gas target, the next one has the same base fee (EIP-1559).
        gas_used: if keeps_base_fee { remote.gas_used } else { gas_limit / u64::from(elasticity) },
        base_fee_per_gas: field(given.base_fee.or(remote.base_fee_per_gas), own.base_fee_per_gas),
        timestamp: given.timestamp.filter(|_| !genesis.follows_anvil).unwrap_or(remote.timestamp),
        beneficiary: if genesis.follows_anvil { genesis.coinbase } else { remote.beneficiary },
        difficulty: if genesis.hardfork < Hardfork::Paris { remote.difficulty } else { U256::ZERO },
        // On BNB Smart Chain, `PREVRANDAO` still gives the difficulty.
        mix_hash: if is_bnb { remote.difficulty.into() } else { remote.mix_hash },
        withdrawals_root: field(remote.withdrawals_root, own.withdrawals_root),
        blob_gas_used: field(remote.blob_gas_used, own.blob_gas_used),
        excess_blob_gas: field(remote.excess_blob_gas, own.excess_blob_gas),
        parent_beacon_block_root: field(
            remote.parent_beacon_block_root,
            own.parent_beacon_block_root,
        ),
        requests_hash: field(remote.requests_hash, own.requests_hash),
        block_access_list_hash: field(remote.block_access_list_hash, own.block_access_list_hash),
        slot_number: field(remote.slot_number, own.slot_number),
        ..remote
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_chains_have_the_rules_of_their_time() {
        for (chain_id, timestamp, expected) in [
            (1, 1_440_000_000, Some(Hardfork::Frontier)),
            (1, 1_490_000_000, Some(Hardfork::SpuriousDragon)),
            (1, 1_620_000_000, Some(Hardfork::Berlin)),
            (1, 1_660_000_000, Some(Hardfork::GrayGlacier)),
            (1, 1_700_000_000, Some(Hardfork::Shanghai)),
            (1, 1_770_000_000, Some(Hardfork::Bpo2)),
            (11_155_111, 1_710_000_000, Some(Hardfork::Cancun)),
            (42_161, 1_750_790_000, Some(Hardfork::Prague)),
            (8_453, 1_720_000_000, Some(Hardfork::Cancun)),
            (137, 1_600_000_000, None),
            (130, 1_750_000_000, None),
        ] {
            let header = Header { timestamp, ..Header::default() };
            assert_eq!(scheduled(chain_id, &header), expected, "{chain_id} at {timestamp}");
        }
    }

    #[test]
    fn the_mix_hash_of_arbitrum_has_its_version_and_the_block_of_ethereum() {
        let mut header = Header { number: 100, timestamp: 1_770_000_000, ..Header::default() };
        (header.mix_hash[15], header.mix_hash[23]) = (30, 51);
        assert_eq!(scheduled(42_161, &header), Some(Hardfork::Osaka));
        let lags = [(42_161, None), (42_161, Some(40)), (1, Some(40))];
        assert_eq!(lags.map(|(id, l1_number)| number_lag(id, &header, l1_number)), [70, 60, 0]);
    }
}
