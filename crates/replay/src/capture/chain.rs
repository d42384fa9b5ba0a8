//! The chain rules in a capture file. Captures of mainnet blocks omit them.
//!
//! The file contains the activation of each fork and the blob parameters at that time. This is
//! enough to build an equivalent [`ChainSpec`]. An OP Stack rollup has only forks of its own, which a release without
//! their rules refuses by name.

use std::num::{NonZeroU32, NonZeroU64};

use alloy_primitives::{Address, U160, U256};
use alloy_rlp::{RlpDecodable, RlpEncodable};
use warpline_chain::{
    AmsterdamRules, BaseFeeRules, BlobCounts, BlobSchedule, ChainSpec, DevRules, EthereumHardfork,
    EthereumHardforks, ForkCondition, OpFork, OpSchedule,
};

/// The chain rules in a capture are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainProblem {
    /// This program does not know a fork of this name.
    #[error("unknown fork {0:?}")]
    UnknownFork(Box<str>),
    /// This program does not know the kind of a fork's activation.
    #[error("fork {fork} has an activation of unknown kind {kind}")]
    UnknownCondition {
        /// The fork.
        fork: EthereumHardfork,
        /// The kind in the file.
        kind: u8,
    },
    /// The update fraction of the blob fee is zero, but the fee is divided by it.
    #[error("the blob parameters of {0} have an update fraction of zero")]
    BlobFraction(EthereumHardfork),
    /// The chain id at the start of the file is not the chain id in the rules.
    #[error("the file is of chain {expected}, but its rules are of chain {found}")]
    ChainId {
        /// The chain id at the start of the file.
        expected: u64,
        /// The chain id in the rules.
        found: u64,
    },
    /// The rules are missing, although the file is not of mainnet.
    #[error("the file is of chain {0}, but has no chain rules")]
    NoRules(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, RlpEncodable, RlpDecodable)]
pub(super) struct Rules {
    name: String,
    chain_id: u64,
    deposit_contract: Address,
    /// Whether all rules of Amsterdam apply, not only block access lists.
    all_of_amsterdam: bool,
    forks: Vec<Fork>,
    blobs: Vec<Blobs>,
}

#[derive(Clone, Debug, PartialEq, Eq, RlpEncodable, RlpDecodable)]
struct Fork {
    name: String,
    kind: u8,
    /// A block number or a timestamp.
    at: u64,
    /// The meaning depends on `name`:
    ///
    /// - the merge: the block at which the network splits, if any;
    /// - Regolith: the rollup's EIP-1559 elasticity and two denominators, and a flag for large
    ///   contracts;
    /// - [`DEVELOPMENT`], [`CONFIDENTIAL`] and [`BASE_FEE`]: see these constants.
    parameters: Vec<u64>,
    /// Only for the merge: the terminal total difficulty.
    difficulty: U256,
}

#[derive(Clone, Debug, PartialEq, Eq, RlpEncodable, RlpDecodable)]
struct Blobs {
    fork: String,
    target: u64,
    max: u64,
    fraction: u64,
}

/// Entries among the forks for the relaxed rules of private chains. The second has the [`DevRules`] as parameters.
const EQUAL_TIMESTAMPS: &str = "EqualTimestamps";
const DEVELOPMENT: &str = "Development";
const LEGACY_SYSTEM_CALLS: &str = "LegacySystemCalls";

/// Its parameter is the time at which the precompile starts.
const CONFIDENTIAL: &str = "Confidential";
/// Its parameters are the start time, the floor, the denominator, and the recipient as three numbers, the lowest first.
const BASE_FEE: &str = "BaseFee";

const AT_BLOCK: u8 = 0;
const AT_TIME: u8 = 1;
const AT_DIFFICULTY: u8 = 2;

impl Rules {
    pub(super) fn of(chain: &ChainSpec) -> Self {
        if let Some(schedule) = chain.op_stack() {
            return Self::of_rollup(chain, schedule);
        }
        let conditions: Vec<_> = EthereumHardfork::VARIANTS
            .iter()
            .map(|fork| (*fork, condition(chain, *fork)))
            .filter(|(_, condition)| *condition != ForkCondition::Never)
            .collect();
        let blobs = conditions.iter().filter_map(|(fork, condition)| {
            let params = chain.blob_params_at(condition.as_timestamp()?)?;
            Some(Blobs {
                fork: fork.name().to_owned(),
                target: params.target_blob_count,
                max: params.max_blob_count,
                // A `BlobSchedule` takes a `NonZeroU64`, so the fraction always fits.
                fraction: u64::try_from(params.update_fraction).unwrap_or(u64::MAX),
            })
        });
        let amsterdam = chain.ethereum_fork_activation(EthereumHardfork::Amsterdam);
        Self {
            name: chain.name().to_owned(),
            chain_id: chain.chain_id(),
            deposit_contract: chain.deposit_contract(),
            all_of_amsterdam: amsterdam != ForkCondition::Never,
            blobs: blobs.collect(),
            forks: conditions
                .iter()
                .map(|(fork, condition)| Fork::new(*fork, *condition))
                .chain(relaxations(chain))
                .collect(),
        }
    }

    fn of_rollup(chain: &ChainSpec, schedule: &OpSchedule) -> Self {
        let OpSchedule { elasticity, denominator, canyon_denominator, .. } = *schedule;
        let mut parameters =
            [elasticity, denominator, canyon_denominator].map(|it| it.get().into()).to_vec();
        parameters.push(schedule.has_large_contracts.into());
        let entry = |fork: OpFork, at, parameters| Fork {
            name: fork.name().to_owned(),
            kind: AT_TIME,
            at,
            parameters,
            difficulty: U256::ZERO,
        };
        let later = schedule.forks.iter().map(|(fork, at)| entry(*fork, *at, Vec::new()));
        Self {
            name: chain.name().to_owned(),
            chain_id: chain.chain_id(),
            deposit_contract: Address::ZERO,
            all_of_amsterdam: false,
            forks: [entry(OpFork::Regolith, 0, parameters)].into_iter().chain(later).collect(),
            blobs: Vec::new(),
        }
    }

    /// The schedule of a rollup, whose first entry is `regolith`.
    fn schedule(&self, regolith: &Fork) -> Result<OpSchedule, ChainProblem> {
        let unknown = |fork: &Fork| ChainProblem::UnknownFork(fork.name.as_str().into());
        let forks = self.forks.iter().map(|fork| {
            let known =
                OpFork::ALL.iter().find(|known| known.name() == fork.name && fork.kind == AT_TIME);
            Ok((*known.ok_or_else(|| unknown(fork))?, fork.at))
        });
        let mut schedule = OpSchedule::new(forks.collect::<Result<Vec<_>, _>>()?);
        let [elasticity, denominator, canyon_denominator, large @ (0 | 1)] =
            regolith.parameters[..]
        else {
            return Err(unknown(regolith));
        };
        let positive = |number| {
            u32::try_from(number).ok().and_then(NonZeroU32::new).ok_or_else(|| unknown(regolith))
        };
        schedule.elasticity = positive(elasticity)?;
        schedule.denominator = positive(denominator)?;
        schedule.canyon_denominator = positive(canyon_denominator)?;
        schedule.has_large_contracts = large == 1;
        Ok(schedule)
    }

    /// Leaves out the forks of a rollup that start after `timestamp`. A later release knows more of them.
    pub(super) fn until(mut self, timestamp: u64) -> Self {
        self.forks.retain(|it| {
            it.at <= timestamp || OpFork::ALL.iter().all(|fork| fork.name() != it.name)
        });
        self
    }

    pub(super) fn equal_except_name(&self, other: &Self) -> bool {
        let unnamed = |rules: &Self| Self { name: String::new(), ..rules.clone() };
        unnamed(self) == unnamed(other)
    }

    pub(super) fn chain(&self, expected: u64) -> Result<ChainSpec, ChainProblem> {
        if self.chain_id != expected {
            return Err(ChainProblem::ChainId { expected, found: self.chain_id });
        }
        if let Some(regolith) =
            self.forks.first().filter(|fork| fork.name == OpFork::Regolith.name())
        {
            return Ok(ChainSpec::of_op_stack(
                self.name.clone(),
                self.chain_id,
                self.schedule(regolith)?,
            ));
        }
        let mut schedule = BlobSchedule::new();
        for Blobs { fork, target, max, fraction } in &self.blobs {
            let fork = fork_named(fork)?;
            let base_fee_update_fraction =
                NonZeroU64::new(*fraction).ok_or(ChainProblem::BlobFraction(fork))?;
            let counts = BlobCounts { target: *target, max: *max, base_fee_update_fraction };
            schedule.insert(fork, counts);
        }
        let is_relaxation = |it: &&Fork| {
            [EQUAL_TIMESTAMPS, DEVELOPMENT, CONFIDENTIAL, LEGACY_SYSTEM_CALLS, BASE_FEE]
                .contains(&&*it.name)
        };
        let (relaxations, forks): (Vec<_>, Vec<_>) = self.forks.iter().partition(is_relaxation);
        let forks = forks.into_iter().map(Fork::condition).collect::<Result<Vec<_>, _>>()?;
        let chain =
            ChainSpec::with_blob_schedule(self.name.clone(), self.chain_id, forks, &schedule)
                .with_deposit_contract(self.deposit_contract);
        let chain = relaxations.into_iter().try_fold(chain, relaxed)?;
        Ok(chain.with_amsterdam(match self.all_of_amsterdam {
            true => AmsterdamRules::OptionalSlots,
            false => AmsterdamRules::AccessListsOnly,
        }))
    }
}

fn relaxations(chain: &ChainSpec) -> impl Iterator<Item = Fork> {
    let entry = |name: &str, parameters| Fork {
        name: name.to_owned(),
        kind: AT_BLOCK,
        at: 0,
        parameters,
        difficulty: U256::ZERO,
    };
    let parameters = chain.dev_rules().map_or_else(Vec::new, |it| {
        let limits =
            [it.code_size_limit, it.memory_limit].map(|it| [it.is_some().into(), it.unwrap_or(0)]);
        [limits[0], limits[1], [it.caps_transaction_gas.into(), it.number_lag]].concat()
    });
    let equal = chain.allows_equal_timestamps().then(|| entry(EQUAL_TIMESTAMPS, Vec::new()));
    let confidential = chain.confidential_time().map(|it| entry(CONFIDENTIAL, vec![it]));
    let base_fees = chain.base_fee_schedule().iter().map(move |(time, rules)| {
        let recipient = U160::from_be_slice(rules.recipient.unwrap_or_default().as_slice());
        entry(
            BASE_FEE,
            [[*time, rules.floor, rules.change_denominator], recipient.into_limbs()].concat(),
        )
    });
    equal
        .into_iter()
        .chain(confidential)
        .chain(base_fees)
        .chain(chain.has_legacy_system_calls().then(|| entry(LEGACY_SYSTEM_CALLS, Vec::new())))
        .chain(chain.is_for_development().then(|| entry(DEVELOPMENT, parameters)))
}

fn relaxed(chain: ChainSpec, entry: &Fork) -> Result<ChainSpec, ChainProblem> {
    match (&*entry.name, &entry.parameters[..]) {
        (EQUAL_TIMESTAMPS, []) => Ok(chain.with_equal_timestamps()),
        (LEGACY_SYSTEM_CALLS, []) => Ok(chain.with_legacy_system_calls(true)),
        (CONFIDENTIAL, &[time]) => chain.with_confidential_time(time).ok_or_else(|| {
            ChainProblem::UnknownFork("Confidential, of the feature `confidential`".into())
        }),
        (BASE_FEE, &[time, floor, change_denominator, low, middle, high @ 0..=0xffff_ffff]) => {
            let recipient = Address::from(U160::from_limbs([low, middle, high]));
            let recipient = (!recipient.is_zero()).then_some(recipient);
            Ok(chain
                .with_base_fee_rules(time, BaseFeeRules { floor, change_denominator, recipient }))
        }
        (DEVELOPMENT, []) => Ok(chain.for_development()),
        (DEVELOPMENT, &[has_code @ 0..2, code, has_memory @ 0..2, memory, caps @ 0..2, lag]) => {
            let mut rules = DevRules::default();
            rules.code_size_limit = (has_code == 1).then_some(code);
            rules.memory_limit = (has_memory == 1).then_some(memory);
            (rules.caps_transaction_gas, rules.number_lag) = (caps == 1, lag);
            Ok(chain.with_dev_rules(rules))
        }
        (name, _) => Err(ChainProblem::UnknownFork(name.into())),
    }
}

/// The activation of `fork`. For Amsterdam, the activation of its block access lists.
fn condition(chain: &ChainSpec, fork: EthereumHardfork) -> ForkCondition {
    if fork != EthereumHardfork::Amsterdam {
        return chain.ethereum_fork_activation(fork);
    }
    if !chain.block_access_lists_at(u64::MAX) {
        return ForkCondition::Never;
    }
    // `ChainSpec` only says whether blocks at a given time have access lists. Find the first time
    // by binary search.
    let (mut without, mut with) = (0, u64::MAX);
    while without < with {
        let middle = without + (with - without) / 2;
        if chain.block_access_lists_at(middle) {
            with = middle;
        } else {
            without = middle + 1;
        }
    }
    ForkCondition::Timestamp(with)
}

impl Fork {
    fn new(fork: EthereumHardfork, condition: ForkCondition) -> Self {
        let (kind, at, fork_block, difficulty) = match condition {
            ForkCondition::Block(number) => (AT_BLOCK, number, None, U256::ZERO),
            ForkCondition::Timestamp(time) => (AT_TIME, time, None, U256::ZERO),
            ForkCondition::TTD { activation_block_number, fork_block, total_difficulty } => {
                (AT_DIFFICULTY, activation_block_number, fork_block, total_difficulty)
            }
            // `Rules::of` filters these forks out.
            ForkCondition::Never => (AT_TIME, u64::MAX, None, U256::ZERO),
        };
        let parameters = fork_block.into_iter().collect();
        Self { name: fork.name().to_owned(), kind, at, parameters, difficulty }
    }

    fn condition(&self) -> Result<(EthereumHardfork, ForkCondition), ChainProblem> {
        let fork = fork_named(&self.name)?;
        let condition = match self.kind {
            AT_BLOCK => ForkCondition::Block(self.at),
            AT_TIME => ForkCondition::Timestamp(self.at),
            AT_DIFFICULTY => ForkCondition::TTD {
                activation_block_number: self.at,
                fork_block: self.parameters.first().copied(),
                total_difficulty: self.difficulty,
            },
            kind => return Err(ChainProblem::UnknownCondition { fork, kind }),
        };
        Ok((fork, condition))
    }
}

fn fork_named(name: &str) -> Result<EthereumHardfork, ChainProblem> {
    let fork = name.parse::<EthereumHardfork>().ok();
    let fork = fork.filter(|fork| fork.name() == name);
    fork.ok_or_else(|| ChainProblem::UnknownFork(name.into()))
}

#[cfg(test)]
mod tests {
    use warpline_chain::{ChainConfig, Genesis};

    use super::*;

    #[test]
    fn encoded_rules_decode_to_an_equivalent_chain() {
        let custom = Genesis::from_json(
            br#"{"config": {"chainId": 77, "terminalTotalDifficulty": 0, "homesteadBlock": 0,
                 "eip150Block": 0, "eip155Block": 0, "eip158Block": 0, "byzantiumBlock": 0,
                 "constantinopleBlock": 0, "petersburgBlock": 0, "istanbulBlock": 0,
                 "berlinBlock": 0, "londonBlock": 0,
                 "shanghaiTime": 10, "cancunTime": 20, "pragueTime": 30, "osakaTime": 40,
                 "depositContractAddress": "0x00000000000000000000000000000000000000dd",
                 "blobSchedule": {
                   "cancun": {"target": 1, "max": 2, "baseFeeUpdateFraction": 3},
                   "prague": {"target": 4, "max": 5, "baseFeeUpdateFraction": 6},
                   "osaka": {"target": 7, "max": 8, "baseFeeUpdateFraction": 9}}}, "alloc": {}}"#,
        );
        let custom = custom.expect("the genesis file is valid");
        let mut chains =
            vec![ChainSpec::mainnet(), custom.chain().rules_at_genesis().as_ref().clone()];
        let networks = [
            "Frontier",
            "Berlin",
            "Osaka",
            "Amsterdam",
            "AllOfAmsterdam",
            "CancunToPragueAtTime15k",
            "ArrowGlacierToParisAtDiffC0000",
            "HomesteadToDaoAt5",
        ];
        let networks =
            networks.map(|name| ChainConfig::from_fixture_network(name, None).expect("known"));
        chains.extend(networks.map(|chain| chain.rules_at_genesis().as_ref().clone()));
        chains.extend([10, 84_532, 130, 4153].map(|id| ChainSpec::by_id(id).expect("built in")));
        let (mut own, osaka) =
            (DevRules::default(), ChainSpec::at_fork(EthereumHardfork::Osaka, 9));
        (own.code_size_limit, own.number_lag) = (Some(0), 3);
        chains.push(osaka.clone().with_legacy_system_calls(true));
        let recipient = Some(Address::repeat_byte(0xfe));
        let fees = BaseFeeRules { floor: 7, change_denominator: 50, recipient };
        chains.push(
            osaka
                .clone()
                .with_base_fee_rules(9, fees)
                .with_base_fee_rules(20, BaseFeeRules::default()),
        );
        chains.extend([osaka.clone().with_equal_timestamps(), osaka.with_dev_rules(own)]);
        for chain in chains {
            let rules = Rules::of(&chain);
            let again = alloy_rlp::decode_exact::<Rules>(alloy_rlp::encode(&rules)).expect("RLP");
            assert_eq!(again, rules);
            let again = again.chain(chain.chain_id()).expect("rules");
            for fork in EthereumHardfork::VARIANTS {
                let (found, expected) =
                    (again.ethereum_fork_activation(*fork), chain.ethereum_fork_activation(*fork));
                assert_eq!(found, expected, "{} {fork}", chain.name());
            }
            for time in [0, 10, 15, 20, 30, 40, 15_000, 1_764_798_551, 1_767_747_671, u64::MAX] {
                assert_eq!(again.blob_params_at(time), chain.blob_params_at(time), "{time}");
                assert_eq!(again.block_access_lists_at(time), chain.block_access_lists_at(time));
            }
            assert_eq!(again.op_stack(), chain.op_stack());
            assert_eq!(again.dev_rules(), chain.dev_rules());
            assert_eq!(again.has_legacy_system_calls(), chain.has_legacy_system_calls());
            assert_eq!(again.base_fee_schedule(), chain.base_fee_schedule());
            assert_eq!(again.allows_equal_timestamps(), chain.allows_equal_timestamps());
            assert_eq!(again.deposit_contract(), chain.deposit_contract());
            assert_eq!(Rules::of(&again), rules);
        }
    }

    #[test]
    fn the_name_is_ignored_when_rules_are_compared() {
        type Change = fn(&mut Rules);
        let table: [(Change, bool); 4] = [
            (|rules| rules.name = "main".into(), true),
            (|rules| rules.deposit_contract = Address::ZERO, false),
            (|rules| rules.forks[0].at += 1, false),
            (|rules| rules.blobs[0].max += 1, false),
        ];
        for (change, expected) in table {
            let mainnet = Rules::of(&ChainSpec::mainnet());
            let mut rules = mainnet.clone();
            change(&mut rules);
            assert_eq!(rules.equal_except_name(&mainnet), expected, "{rules:?}");
        }
    }

    #[test]
    fn invalid_rules_are_errors() {
        type Change = fn(&mut Rules);
        let table: [(Change, &str); 4] = [
            (|rules| rules.forks[0].name = "Atlantis".into(), "unknown fork \"Atlantis\""),
            (|rules| rules.forks[0].kind = 9, "activation of unknown kind 9"),
            (|rules| rules.blobs[0].fraction = 0, "update fraction of zero"),
            (|rules| rules.chain_id = 2, "its rules are of chain 2"),
        ];
        for (change, expected) in table {
            let mut rules = Rules::of(&ChainSpec::mainnet());
            change(&mut rules);
            let error = rules.chain(1).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
