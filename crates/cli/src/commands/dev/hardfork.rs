//! The forks of Ethereum that a development chain can have.

use alloy_eips::eip7840::BlobParams;
use alloy_primitives::{Address, Bytes};
use clap::ValueEnum;
use serde_json::{Value, json};
use warpline_chain::{EthereumHardfork, REQUEST_CONTRACTS, new_genesis};

/// The rules of the chain. All forks up to this one are active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[value(rename_all = "lower")]
pub(super) enum Hardfork {
    Frontier,
    Homestead,
    Dao,
    Tangerine,
    SpuriousDragon,
    Byzantium,
    Constantinople,
    Petersburg,
    Istanbul,
    MuirGlacier,
    Berlin,
    London,
    ArrowGlacier,
    GrayGlacier,
    #[value(alias = "merge")]
    Paris,
    Shanghai,
    Cancun,
    Prague,
    #[value(alias = "latest")]
    Osaka,
    Bpo1,
    Bpo2,
    Bpo3,
    Bpo4,
    Bpo5,
    Amsterdam,
}

impl Hardfork {
    /// The `config` of a genesis file in which all forks up to this one are active.
    pub(super) fn config(self, chain_id: u64, follows_anvil: bool) -> Value {
        let name = format!("{self:?}").to_lowercase();
        let mut config =
            new_genesis::config(chain_id, name.parse().expect("each fork has alloy's name"));
        if follows_anvil && matches!(self, Self::Bpo1 | Self::Bpo2) {
            // anvil keeps the blob counts of Prague.
            config["blobSchedule"][name] = json!(BlobParams::prague());
        }
        config
    }

    /// The system contracts that each block calls at its end, with their code. Older forks get those of Prague too.
    pub(super) fn request_contracts(self) -> impl Iterator<Item = (Address, &'static Bytes)> {
        let contracts = REQUEST_CONTRACTS.iter();
        let contracts = contracts
            .filter(move |it| it.fork < EthereumHardfork::Amsterdam || self >= Self::Amsterdam);
        contracts.map(|it| (it.address, it.code))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fork_has_a_config() {
        for fork in Hardfork::value_variants() {
            assert_eq!(fork.config(7, true)["londonBlock"] == 0, *fork >= Hardfork::London);
        }
    }
}
