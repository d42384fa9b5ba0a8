//! Reads `config` of a genesis file: the chain id, the forks and the blob schedule.

use std::num::NonZeroU64;

use alloy_primitives::U256;

use super::{FieldProblem, GenesisError, json::Object};
use crate::{
    AmsterdamRules, BlobCounts, BlobSchedule, ChainSpec, DevRules, EthereumHardfork, ForkCondition,
    OpFork, chain_config::NOT_REACHED,
};

/// A field of `config` that contains an activation block or time.
struct ForkField {
    name: &'static str,
    /// The fork. `None` for `eip155Block`, which is a part of Spurious Dragon, and for
    /// `mergeNetsplitBlock`, which changes only the fork identifier.
    fork: Option<EthereumHardfork>,
    /// Whether the field may be missing although a later fork is present. Later forks do not build
    /// on the rules of an optional fork.
    optional: bool,
}

const fn required(name: &'static str, fork: EthereumHardfork) -> ForkField {
    ForkField { name, fork: Some(fork), optional: false }
}

const fn optional(name: &'static str, fork: EthereumHardfork) -> ForkField {
    ForkField { name, fork: Some(fork), optional: true }
}

/// The forks that activate at a block, in their required order.
const BY_BLOCK: [ForkField; 15] = [
    required("homesteadBlock", EthereumHardfork::Homestead),
    optional("daoForkBlock", EthereumHardfork::Dao),
    required("eip150Block", EthereumHardfork::Tangerine),
    ForkField { name: "eip155Block", fork: None, optional: false },
    required("eip158Block", EthereumHardfork::SpuriousDragon),
    required("byzantiumBlock", EthereumHardfork::Byzantium),
    required("constantinopleBlock", EthereumHardfork::Constantinople),
    required("petersburgBlock", EthereumHardfork::Petersburg),
    required("istanbulBlock", EthereumHardfork::Istanbul),
    optional("muirGlacierBlock", EthereumHardfork::MuirGlacier),
    required("berlinBlock", EthereumHardfork::Berlin),
    required("londonBlock", EthereumHardfork::London),
    optional("arrowGlacierBlock", EthereumHardfork::ArrowGlacier),
    optional("grayGlacierBlock", EthereumHardfork::GrayGlacier),
    ForkField { name: "mergeNetsplitBlock", fork: None, optional: true },
];

/// The forks that activate at a time, in their required order.
const BY_TIME: [ForkField; 10] = [
    required("shanghaiTime", EthereumHardfork::Shanghai),
    required("cancunTime", EthereumHardfork::Cancun),
    required("pragueTime", EthereumHardfork::Prague),
    required("osakaTime", EthereumHardfork::Osaka),
    optional("bpo1Time", EthereumHardfork::Bpo1),
    optional("bpo2Time", EthereumHardfork::Bpo2),
    optional("bpo3Time", EthereumHardfork::Bpo3),
    optional("bpo4Time", EthereumHardfork::Bpo4),
    optional("bpo5Time", EthereumHardfork::Bpo5),
    optional(AMSTERDAM, EthereumHardfork::Amsterdam),
];

/// The name of a field, and another name for it. The first three are in files for Besu.
const OTHER_NAMES: [(&str, &str); 5] = [
    ("petersburgBlock", "constantinopleFixBlock"),
    ("mergeNetsplitBlock", "preMergeForkBlock"),
    ("mergeNetsplitBlock", "mergeForkBlock"),
    (AMSTERDAM, ACCESS_LISTS),
    (AMSTERDAM, WHOLE_AMSTERDAM),
];

pub(super) const AMSTERDAM: &str = "amsterdamTime";
/// Activates only the block access lists of Amsterdam.
pub(super) const ACCESS_LISTS: &str = "blockAccessListsTime";
/// Means the same as [`AMSTERDAM`]. Saved answers of `debug_getRules` have this name.
pub(super) const WHOLE_AMSTERDAM: &str = "wholeAmsterdamTime";
/// See [`ChainSpec::has_legacy_system_calls`].
pub(super) const LEGACY_SYSTEM_CALLS: &str = "legacySystemCalls";
const CONFIDENTIAL: &str = "confidentialTime";

/// Fields that select a consensus engine other than proof of work and proof of stake.
const OTHER_SEALS: [&str; 5] = ["clique", "aura", "ibft2", "qbft", "parlia"];

/// A field with its activation block or time; `None` if the field is missing.
type Scheduled = (&'static ForkField, Option<u64>);

/// Reads the chain rules. `difficulty` and `timestamp` are those of the genesis block.
pub(super) fn chain(
    config: &Object<'_>,
    (difficulty, timestamp): (U256, u64),
) -> Result<ChainSpec, GenesisError> {
    let Some(chain_id) = config.u64("chainId")? else {
        return Err(config.fail("chainId", FieldProblem::Missing));
    };
    reject_unknown_forks(config)?;
    let mut times = read(config, &BY_TIME)?;
    let has_time_at_genesis = imply_earlier_forks(&mut times, timestamp);
    let blocks = blocks(config, has_time_at_genesis)?;
    check_order(&times)?;
    let merge = merge(config, difficulty, &blocks, &times)?;
    let dao = activation(&blocks, "daoForkBlock");
    // Besu has no `daoForkSupport`, and follows the fork unless its block is 0.
    let by_default = is_only_for_besu(config) && dao != Some(0);
    let follows_dao = config.boolean("daoForkSupport")?.unwrap_or(by_default);
    let refused_dao = dao.filter(|_| !follows_dao);

    let mut forks = vec![(EthereumHardfork::Frontier, ForkCondition::ZERO_BLOCK)];
    forks.extend(blocks.iter().filter_map(|(field, activation)| {
        let refused = refused_dao.is_some();
        let fork = field.fork.filter(|fork| *fork != EthereumHardfork::Dao || !refused)?;
        Some((fork, ForkCondition::Block((*activation)?)))
    }));
    forks.extend(merge.map(|merge| (EthereumHardfork::Paris, merge)));
    forks.extend(times.iter().filter_map(|(field, activation)| {
        Some((field.fork?, ForkCondition::Timestamp((*activation)?)))
    }));
    let blobs = blob_schedule(config, &times)?;
    let mut spec =
        ChainSpec::with_blob_schedule(format!("chain {chain_id}"), chain_id, forks, &blobs);
    if config.has(ACCESS_LISTS) {
        spec = spec.with_amsterdam(AmsterdamRules::AccessListsOnly);
    }
    if let Some(block) = refused_dao {
        spec = spec.with_dao_refused_at(block);
    }
    if config.boolean("equalTimestamps")? == Some(true) {
        spec = spec.with_equal_timestamps();
    }
    if let Some(is_legacy) = config.boolean(LEGACY_SYSTEM_CALLS)? {
        spec = spec.with_legacy_system_calls(is_legacy);
    }
    if config.boolean("development")? == Some(true) {
        spec = spec.for_development();
    }
    if let Some(rules) = config.object(DevRules::FIELD)? {
        spec = spec.with_dev_rules(dev_rules(&rules)?);
    }
    if let Some(time) = config.u64(CONFIDENTIAL)? {
        spec = spec
            .with_confidential_time(time)
            .ok_or_else(|| GenesisError::UnknownFork { path: config.path(CONFIDENTIAL) })?;
    }
    spec = super::base_fee::add_to(spec, config)?;
    // As in geth, a chain without this field has no deposit contract.
    Ok(spec.with_deposit_contract(config.address("depositContractAddress")?.unwrap_or_default()))
}

fn dev_rules(rules: &Object<'_>) -> Result<DevRules, GenesisError> {
    let op_fork = OpFork::ALL.iter().copied().find(|fork| rules.is_text("opFork", fork.name()));
    if op_fork.is_none() && rules.has("opFork") {
        return Err(GenesisError::UnknownFork { path: rules.path("opFork") });
    }
    Ok(DevRules {
        code_size_limit: rules.u64("codeSizeLimit")?,
        memory_limit: rules.u64("memoryLimit")?,
        caps_transaction_gas: rules.boolean("capsTransactionGas")? == Some(true),
        number_lag: rules.u64("numberLag")?.unwrap_or_default(),
        op_fork,
    })
}

/// Rejects fields that end in `Block` or `Time`, like the fields of forks, but are unknown.
fn reject_unknown_forks(config: &Object<'_>) -> Result<(), GenesisError> {
    for name in config.names() {
        let lower = name.to_ascii_lowercase();
        let looks_like_fork = lower.ends_with("block") || lower.ends_with("time");
        if looks_like_fork && !is_fork(name) {
            return Err(GenesisError::UnknownFork { path: config.path(name) });
        }
    }
    Ok(())
}

fn is_fork(name: &str) -> bool {
    fork_names().any(|known| known.eq_ignore_ascii_case(name))
}

fn fork_names() -> impl Iterator<Item = &'static str> {
    let names = BY_BLOCK.iter().chain(&BY_TIME).map(|field| field.name);
    names.chain(OTHER_NAMES.map(|(_, other)| other)).chain([CONFIDENTIAL])
}

/// The fields of all forks and seals. A seal is an error, unless the chain has merged before its first block.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    fork_names().chain(OTHER_SEALS)
}

/// Whether the file leaves out a fork that geth requires and Besu does not.
pub(super) fn is_only_for_besu(config: &Object<'_>) -> bool {
    let has_petersburg = config.has("petersburgBlock") || config.has("constantinopleFixBlock");
    config.has("eip158Block") && !config.has("eip155Block")
        || has_petersburg && !config.has("constantinopleBlock")
}

/// Adds the missing forks that a fork at genesis builds on, because files for Besu name only their newest fork. Returns
/// whether there is a fork at `genesis`, which is a block number or a time.
fn imply_earlier_forks(schedule: &mut [Scheduled], genesis: u64) -> bool {
    let mut implied = None;
    for (field, activation) in schedule.iter_mut().rev() {
        match *activation {
            // The netsplit block is no fork, and the DAO fork is not on all chains.
            Some(_) if field.optional && field.fork <= Some(EthereumHardfork::Dao) => {}
            Some(at) if at <= genesis => implied = Some(at),
            None if !field.optional => *activation = implied,
            Some(_) | None => {}
        }
    }
    implied.is_some()
}

/// `has_london` says that a fork after London is active at genesis.
fn blocks(config: &Object<'_>, has_london: bool) -> Result<Vec<Scheduled>, GenesisError> {
    let mut blocks = read(config, &BY_BLOCK)?;
    let eip158 = activation(&blocks, "eip158Block");
    let petersburg = activation(&blocks, "petersburgBlock");
    for (field, activation) in &mut blocks {
        match field.name {
            "londonBlock" if has_london => *activation = activation.or(Some(0)),
            // Besu has one field for both parts of Spurious Dragon.
            "eip155Block" => *activation = activation.or(eip158),
            // In Besu, Petersburg includes Constantinople.
            "constantinopleBlock" => *activation = activation.or(petersburg),
            _ => {}
        }
    }
    imply_earlier_forks(&mut blocks, 0);
    // Files that are older than Petersburg mean Constantinople in its final form, with Petersburg.
    let constantinople = activation(&blocks, "constantinopleBlock");
    for (field, activation) in &mut blocks {
        if field.fork == Some(EthereumHardfork::Petersburg) {
            *activation = activation.or(constantinople);
        }
    }
    let (eip155, eip158) = (activation(&blocks, "eip155Block"), activation(&blocks, "eip158Block"));
    if eip155 != eip158 {
        return Err(GenesisError::SpuriousDragon { eip155, eip158 });
    }
    check_order(&blocks)?;
    Ok(blocks)
}

/// The activation of the field `name`.
fn activation(schedule: &[Scheduled], name: &str) -> Option<u64> {
    schedule.iter().find(|(field, _)| field.name == name).and_then(|(_, activation)| *activation)
}

fn read(config: &Object<'_>, fields: &'static [ForkField]) -> Result<Vec<Scheduled>, GenesisError> {
    let activation = |field: &'static ForkField| {
        let mut found = config.u64(field.name)?;
        for (_, other) in OTHER_NAMES.iter().filter(|(name, _)| *name == field.name) {
            match (found, config.u64(other)?) {
                (Some(_), Some(_)) => return Err(config.fail(other, FieldProblem::Duplicate)),
                (first, second) => found = first.or(second),
            }
        }
        Ok((field, found))
    };
    fields.iter().map(activation).collect()
}

fn check_order(schedule: &[Scheduled]) -> Result<(), GenesisError> {
    let mut last: Option<Scheduled> = None;
    for (field, activation) in schedule {
        match (last, *activation) {
            (Some((missing, None)), Some(_)) => {
                return Err(GenesisError::ForkMissing { missing: missing.name, later: field.name });
            }
            (Some((earlier, Some(earlier_at))), Some(later_at)) if later_at < earlier_at => {
                let (earlier, later) = (earlier.name, field.name);
                return Err(GenesisError::ForkOrder { earlier, earlier_at, later, later_at });
            }
            _ => {}
        }
        // The error names the first missing fork, so do not replace it by a later one.
        let first_missing = last.is_some_and(|(_, activation)| activation.is_none());
        if (activation.is_some() || !field.optional) && !first_missing {
            last = Some((field, *activation));
        }
    }
    Ok(())
}

/// The activation of the merge; `None` if the chain never merges.
fn merge(
    config: &Object<'_>,
    difficulty: U256,
    blocks: &[Scheduled],
    times: &[Scheduled],
) -> Result<Option<ForkCondition>, GenesisError> {
    let terminal = config.number("terminalTotalDifficulty")?;
    let sealed = terminal.is_none_or(|terminal| terminal > difficulty);
    if let Some(engine) = OTHER_SEALS.into_iter().find(|name| sealed && config.has(name)) {
        return Err(GenesisError::Seal { engine });
    }
    let Some(total_difficulty) = terminal else {
        let after_merge = times.iter().find(|(_, activation)| activation.is_some());
        return match after_merge {
            Some((field, _)) => Err(GenesisError::NoMerge { fork: field.name }),
            None => Ok(None),
        };
    };
    Ok(Some(ForkCondition::TTD {
        activation_block_number: match (total_difficulty.is_zero(), sealed) {
            (true, _) => 0,
            // The genesis block is the last block with proof of work.
            (false, false) => 1,
            (false, true) => NOT_REACHED,
        },
        fork_block: activation(blocks, "mergeNetsplitBlock"),
        total_difficulty,
    }))
}

fn blob_schedule(config: &Object<'_>, times: &[Scheduled]) -> Result<BlobSchedule, GenesisError> {
    let listed = config.object("blobSchedule")?;
    let mut schedule = BlobSchedule::new();
    for name in listed.iter().flat_map(Object::names) {
        // An unknown fork has no activation, so its blob counts are not needed.
        let Ok(fork) = name.parse::<EthereumHardfork>() else { continue };
        if let Some(counts) =
            listed.as_ref().map(|listed| listed.object(name)).transpose()?.flatten()
        {
            schedule.insert(fork, blob_counts(&counts)?);
        }
    }
    // Osaka changes no counts, so geth does not list it.
    if let Some(prague) = schedule.get(&EthereumHardfork::Prague).copied() {
        schedule.entry(EthereumHardfork::Osaka).or_insert(prague);
    }
    for (field, activation) in times {
        let Some(fork) = field.fork.filter(|_| activation.is_some()) else { continue };
        let has_counts = fork >= EthereumHardfork::Cancun && fork < EthereumHardfork::Amsterdam;
        // A file without any blob counts means those of mainnet, but only up to Osaka.
        let defaults = schedule.is_empty() && fork <= EthereumHardfork::Osaka;
        if has_counts && !defaults && !schedule.contains_key(&fork) {
            return Err(GenesisError::NoBlobCounts { fork: field.name });
        }
    }
    Ok(schedule)
}

fn blob_counts(counts: &Object<'_>) -> Result<BlobCounts, GenesisError> {
    let required = |name| {
        let number = counts.u64(name)?;
        number.ok_or_else(|| counts.fail(name, FieldProblem::Missing))
    };
    let fraction = "baseFeeUpdateFraction";
    let zero = || counts.fail(fraction, FieldProblem::Zero);
    Ok(BlobCounts {
        target: required("target")?,
        max: required("max")?,
        base_fee_update_fraction: NonZeroU64::new(required(fraction)?).ok_or_else(zero)?,
    })
}
