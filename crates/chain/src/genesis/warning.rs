//! Finds the fields of a genesis file that do not have the effect that their author may expect.
//!
//! A warning never fails: a database keeps files that earlier releases have accepted.

use std::{collections::BTreeSet, fmt};

use super::{FieldPath, config, foreign, json::Object};
use crate::{ChainSpec, DevRules, EthereumHardfork, new_genesis::MILLISECONDS};

/// The fields at the top of a file that this program reads or checks.
const OF_FILE: [&str; 17] = [
    "config",
    "alloc",
    "baseFeePerGas",
    "blobGasUsed",
    "coinbase",
    "difficulty",
    "excessBlobGas",
    "extraData",
    "gasLimit",
    "gasUsed",
    "mixHash",
    "nonce",
    "number",
    "parentBeaconBlockRoot",
    "parentHash",
    "slotNumber",
    "timestamp",
];

/// The fields of `config` besides forks that this program reads, or that do not affect blocks.
const OF_CONFIG: [&str; 14] = [
    "chainId",
    "blobSchedule",
    "daoForkSupport",
    "depositContractAddress",
    "development",
    DevRules::FIELD,
    "equalTimestamps",
    "ethash",
    config::LEGACY_SYSTEM_CALLS,
    "terminalTotalDifficulty",
    "checkpoint",
    "discovery",
    "eip150Hash",
    "terminalTotalDifficultyPassed",
];

/// The fields of an entry of `blobSchedule`.
const OF_BLOB_COUNTS: [&str; 3] = ["target", "max", "baseFeeUpdateFraction"];

/// The fields of an account. The last three are notes for people.
const OF_ACCOUNT: [&str; 7] =
    ["balance", "nonce", "code", "storage", "comment", "privateKey", "secretKey"];

/// The most unknown fields of accounts that get a warning. A file can have millions of accounts.
const MOST_OF_ACCOUNTS: usize = 8;

/// A field of a valid genesis file that needs the attention of the user.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GenesisWarning {
    /// This program does not know the field.
    Unknown(FieldPath),
    /// The field occurs more than once, and only its last value counts.
    Repeated(FieldPath),
    /// The field is an error in a new file, but a database was made without its effect.
    Unsupported(FieldPath),
    /// Besu gives all blocks before the merge this difficulty, and this program refuses such blocks.
    FixedDifficulty(FieldPath),
    /// Besu puts this root into the genesis block. This program puts zero there, as geth does.
    BeaconRoot(FieldPath),
    /// The file names the DAO fork, but does not say whether the chain follows it.
    DaoFork(FieldPath),
    /// The time of the genesis block or of a fork would be a present date in milliseconds.
    Milliseconds(FieldPath),
}

impl fmt::Display for GenesisWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(path) => write!(f, "{path} is unknown, and has no effect"),
            Self::Milliseconds(path) => write!(
                f,
                "{path} seems to be in milliseconds, and lies thousands of years ahead: write it in seconds"
            ),
            Self::Repeated(path) => write!(f, "{path} is listed twice: the last value counts"),
            Self::Unsupported(path) => {
                write!(f, "{path} is not supported, and has no effect on this database")
            }
            Self::FixedDifficulty(path) => write!(
                f,
                "{path} has no effect: the import refuses blocks whose difficulty does not follow Ethereum's formula"
            ),
            Self::BeaconRoot(path) => {
                write!(f, "{path} has no effect, as in geth: block 0 has another hash in Besu")
            }
            Self::DaoFork(path) => write!(
                f,
                "{path} has no effect without config.daoForkSupport, as in geth: set that field to true to follow \
                 the fork as Besu does, or to false"
            ),
        }
    }
}

/// The warnings for a file with the rules `chain`, without those for its accounts.
pub(super) fn of_file(
    file: &Object<'_>,
    config: &Object<'_>,
    chain: &ChainSpec,
) -> Vec<GenesisWarning> {
    let mut warnings = of_names(file, &OF_FILE);
    warnings.extend(of_config(config, &[super::base_fee::FIELD]));
    warnings.extend(foreign::rejected(config).map(GenesisWarning::Unsupported));
    if let Ok(Some(schedule)) = config.object("blobSchedule") {
        for fork in schedule.names() {
            match (fork.parse::<EthereumHardfork>(), schedule.object(fork)) {
                (Ok(_), Ok(Some(counts))) => warnings.extend(of_names(&counts, &OF_BLOB_COUNTS)),
                _ => warnings.push(GenesisWarning::Unknown(schedule.path(fork))),
            }
        }
    }
    if let Ok(Some(ethash)) = config.object("ethash") {
        let fixed = "fixeddifficulty";
        warnings.extend(of_names(&ethash, &[fixed]));
        if ethash.has(fixed) && !chain.is_merged(1) {
            warnings.push(GenesisWarning::FixedDifficulty(ethash.path(fixed)));
        }
    }
    let root = "parentBeaconBlockRoot";
    if !file.number(root).is_ok_and(|root| root.unwrap_or_default().is_zero()) {
        warnings.push(GenesisWarning::BeaconRoot(file.path(root)));
    }
    let forks = config::names().filter(|name| name.ends_with("Time")).map(|name| (config, name));
    for (object, name) in forks.chain([(file, "timestamp")]) {
        if matches!(object.u64(name), Ok(Some(time)) if MILLISECONDS.contains(&time)) {
            warnings.push(GenesisWarning::Milliseconds(object.path(name)));
        }
    }
    let dao = "daoForkBlock";
    let has_dao = matches!(config.u64(dao), Ok(Some(1..)));
    if has_dao && !config.has("daoForkSupport") && !config::is_only_for_besu(config) {
        warnings.push(GenesisWarning::DaoFork(config.path(dao)));
    }
    warnings
}

/// The warnings for the names in `config`. The caller knows the fields in `others` too.
pub(super) fn of_config(config: &Object<'_>, others: &[&str]) -> Vec<GenesisWarning> {
    let known: Vec<_> =
        OF_CONFIG.into_iter().chain(config::names()).chain(foreign::names()).collect();
    of_names(config, &[&known, others].concat())
}

/// The warnings for the fields of `object` that are repeated, or not among the `known` ones.
pub(super) fn of_names(object: &Object<'_>, known: &[&str]) -> Vec<GenesisWarning> {
    let mut seen = BTreeSet::new();
    let warning = |name: &str| {
        if !seen.insert(name.to_ascii_lowercase()) {
            return Some(GenesisWarning::Repeated(object.path(name)));
        }
        (!is_among(name, known)).then(|| GenesisWarning::Unknown(object.path(name)))
    };
    object.names().filter_map(warning).collect()
}

fn is_among(name: &str, known: &[&str]) -> bool {
    known.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// The unknown fields of accounts that have got a warning.
#[derive(Default)]
pub(super) struct AccountFields(BTreeSet<String>);

impl AccountFields {
    /// Adds a warning for each unknown field of `account` that no earlier account has.
    pub(super) fn check(&mut self, account: &Object<'_>, warnings: &mut Vec<GenesisWarning>) {
        for name in account.names().filter(|name| !is_among(name, &OF_ACCOUNT)) {
            if self.0.len() < MOST_OF_ACCOUNTS && self.0.insert(name.to_owned()) {
                warnings.push(GenesisWarning::Unknown(account.path(name)));
            }
        }
    }
}
