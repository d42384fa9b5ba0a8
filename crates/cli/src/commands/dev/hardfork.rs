//! The forks of Ethereum that a development chain can have.

use alloy_eips::eip7840::BlobParams;
use alloy_primitives::{Address, Bytes};
use clap::ValueEnum;
use serde_json::{Value, json};
use warpline_chain::{EthereumHardfork, REQUEST_CONTRACTS};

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

/// The fields of a genesis file that activate each fork. The DAO fork only moved balances on mainnet.
const FIELDS: [(Hardfork, &str); 24] = [
    (Hardfork::Homestead, "homesteadBlock"),
    (Hardfork::Tangerine, "eip150Block"),
    (Hardfork::SpuriousDragon, "eip155Block"),
    (Hardfork::SpuriousDragon, "eip158Block"),
    (Hardfork::Byzantium, "byzantiumBlock"),
    (Hardfork::Constantinople, "constantinopleBlock"),
    (Hardfork::Petersburg, "petersburgBlock"),
    (Hardfork::Istanbul, "istanbulBlock"),
    (Hardfork::MuirGlacier, "muirGlacierBlock"),
    (Hardfork::Berlin, "berlinBlock"),
    (Hardfork::London, "londonBlock"),
    (Hardfork::ArrowGlacier, "arrowGlacierBlock"),
    (Hardfork::GrayGlacier, "grayGlacierBlock"),
    (Hardfork::Paris, "terminalTotalDifficulty"),
    (Hardfork::Shanghai, "shanghaiTime"),
    (Hardfork::Cancun, "cancunTime"),
    (Hardfork::Prague, "pragueTime"),
    (Hardfork::Osaka, "osakaTime"),
    (Hardfork::Bpo1, "bpo1Time"),
    (Hardfork::Bpo2, "bpo2Time"),
    (Hardfork::Bpo3, "bpo3Time"),
    (Hardfork::Bpo4, "bpo4Time"),
    (Hardfork::Bpo5, "bpo5Time"),
    (Hardfork::Amsterdam, "amsterdamTime"),
];

impl Hardfork {
    /// The `config` of a genesis file in which all forks up to this one are active.
    pub(super) fn config(self, follows_anvil: bool) -> Value {
        let mut config = json!({});
        for (fork, field) in FIELDS.into_iter().filter(|(fork, _)| *fork <= self) {
            // Of the forks that only change blob counts, the last one is enough.
            if fork <= Self::Osaka || fork == self {
                config[field] = 0.into();
            }
        }
        if let Some(name) = self.to_possible_value().filter(|_| self > Self::Osaka) {
            // Public chains raise the counts twice after Osaka (EIP-7892). anvil keeps those of Prague.
            let counts = match self {
                Self::Bpo1 | Self::Bpo2 if follows_anvil => BlobParams::prague(),
                Self::Bpo1 => BlobParams::bpo1(),
                _ => BlobParams::bpo2(),
            };
            config["blobSchedule"] = json!({
                "cancun": BlobParams::cancun(),
                "prague": BlobParams::prague(),
                name.get_name(): counts,
            });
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
