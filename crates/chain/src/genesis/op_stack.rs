//! Reads the rules of an OP Stack rollup from the genesis file of op-geth or op-reth, or from op-node's `rollup.json`.
//!
//! Only the rules are read. The blocks of a rollup are replayed from their own state.

use std::num::NonZeroU32;

use super::{FieldProblem, GenesisError, GenesisWarning, foreign, json::Object, warning};
use crate::{ChainSpec, OpFork, OpSchedule};

/// The names of the fields in one kind of file.
struct Dialect {
    chain_id: &'static str,
    /// The object with the parameters of the base fee.
    fees: &'static str,
    /// Follows the name of a fork.
    time: &'static str,
    /// The times that belong to no fork of the rollup.
    other_times: &'static [&'static str],
}

const GENESIS: Dialect = Dialect {
    chain_id: "chainId",
    fees: "optimism",
    time: "Time",
    other_times: &[REPEATED[0].0, REPEATED[1].0, REPEATED[2].0, REPEATED[3].0],
};
const ROLLUP: Dialect =
    Dialect { chain_id: "l2_chain_id", fees: "chain_op_config", time: "_time", other_times: &[] };

/// The parameters of the base fee.
const FEES: [&str; 3] = ["eip1559Elasticity", "eip1559Denominator", "eip1559DenominatorCanyon"];

/// Times that change only how a rollup node derives or makes blocks.
const WITHOUT_EFFECT: [&str; 3] = ["delta", "pectra_blob_schedule", "block"];

/// The forks of Ethereum that a genesis file repeats. Each must start with its fork of the rollup.
const REPEATED: [(&str, OpFork); 4] = [
    ("shanghaiTime", OpFork::Canyon),
    ("cancunTime", OpFork::Ecotone),
    ("pragueTime", OpFork::Isthmus),
    ("osakaTime", OpFork::Karst),
];

impl ChainSpec {
    /// Reads the rules of an OP Stack rollup from its genesis file or its `rollup.json`. Returns `None` if the file
    /// describes another kind of chain. Also returns warnings for the fields of `config`.
    ///
    /// # Errors
    /// If a field is invalid, the forks are out of order, or the file asks for rules that this program lacks.
    pub fn from_op_stack_file(
        json: &[u8],
    ) -> Result<Option<(Self, Vec<GenesisWarning>)>, GenesisError> {
        let file = Object::document(json)?;
        if file.has(ROLLUP.chain_id) {
            return Ok(Some((read(&file, &ROLLUP)?, Vec::new())));
        }
        let is_rollup =
            |config: &Object<'_>| config.has(GENESIS.fees) || config.has("bedrockBlock");
        let Some(config) = file.object("config")?.filter(is_rollup) else { return Ok(None) };
        foreign::reject_except(&config, &[GENESIS.fees, "bedrockBlock"])?;
        let chain = read(&config, &GENESIS)?;
        for (name, fork) in REPEATED {
            let start = chain.op_stack().and_then(|schedule| schedule.start_of(fork));
            match (config.u64(name)?, start) {
                (Some(_), None) => {
                    return Err(GenesisError::ForkMissing { missing: field_of(fork), later: name });
                }
                (Some(time), Some(start)) if time != start => {
                    let (own, repeated) = ((field_of(fork), start), (name, time));
                    let ((earlier, earlier_at), (later, later_at)) =
                        if time < start { (own, repeated) } else { (repeated, own) };
                    return Err(GenesisError::ForkOrder { earlier, earlier_at, later, later_at });
                }
                _ => {}
            }
        }
        // `read` has dealt with all times.
        let times: Vec<_> = config.names().filter(|name| name.ends_with(GENESIS.time)).collect();
        let mut warnings = warning::of_config(&config, &times);
        warnings.extend(
            config.object(GENESIS.fees)?.iter().flat_map(|fees| warning::of_names(fees, &FEES)),
        );
        Ok(Some((chain, warnings)))
    }
}

/// The field of a genesis file with the time of `fork`.
const fn field_of(fork: OpFork) -> &'static str {
    match fork {
        OpFork::Regolith => "regolithTime",
        OpFork::Canyon => "canyonTime",
        OpFork::Ecotone => "ecotoneTime",
        OpFork::Fjord => "fjordTime",
        OpFork::Granite => "graniteTime",
        OpFork::Holocene => "holoceneTime",
        OpFork::Isthmus => "isthmusTime",
        OpFork::Jovian => "jovianTime",
        OpFork::Azul => "azulTime",
        OpFork::Karst => "karstTime",
        OpFork::Lagoon => "lagoonTime",
    }
}

/// Notes the forks in `object` that this program lacks. Only one after all known forks leaves earlier blocks usable, and is
/// no misspelling.
fn note_unknown(
    schedule: &mut OpSchedule,
    object: &Object<'_>,
    is_unknown: impl Fn(&str) -> bool,
) -> Result<(), GenesisError> {
    let last = schedule.forks.values().max().copied().unwrap_or(0);
    for name in object.names().filter(|name| is_unknown(name)) {
        let time = object
            .u64(name)
            .ok()
            .flatten()
            .filter(|time| *time > last && schedule.fork_at(last) >= OpFork::Azul);
        let time = time.ok_or_else(|| GenesisError::UnknownFork { path: object.path(name) })?;
        schedule.unknown_fork = schedule
            .unknown_fork
            .take()
            .into_iter()
            .chain([(time, object.path(name).to_string())])
            .min();
    }
    Ok(())
}

fn read(config: &Object<'_>, dialect: &Dialect) -> Result<ChainSpec, GenesisError> {
    // Base has its own forks in this object.
    let base = config.object("base")?;
    let azul = base.as_ref().map_or(Ok(None), |forks| forks.u64("azul"))?;
    let required =
        |name: &str| config.u64(name)?.ok_or_else(|| config.fail(name, FieldProblem::Missing));
    let chain_id = required(dialect.chain_id)?;
    let field = |fork: &str| format!("{}{}", fork.to_lowercase(), dialect.time);
    let own = OpFork::ALL.iter().map(|fork| fork.name()).chain(WITHOUT_EFFECT).map(field);
    let known: Vec<String> =
        own.chain(dialect.other_times.iter().map(|&name| name.into())).collect();
    let is_unknown = |name: &str| {
        name.to_lowercase().ends_with("time")
            && !known.iter().any(|known| known.eq_ignore_ascii_case(name))
    };
    // Blocks before Regolith count the gas of deposits in another way.
    let regolith = field(OpFork::Regolith.name());
    let start = config.object("genesis")?.map(|it| it.u64("l2_time")).transpose()?.flatten();
    if required(&regolith)? > start.unwrap_or_default() {
        return Err(config.fail(&regolith, FieldProblem::NotZero));
    }
    let mut schedule = OpSchedule::new([]);
    for fork in &OpFork::ALL[1..] {
        let name = field(fork.name());
        let (own, of_base) = (config.u64(&name)?, azul.filter(|_| *fork == OpFork::Azul));
        if own.zip(of_base).is_some_and(|(own, of_base)| own != of_base) {
            return Err(config.fail(&name, FieldProblem::Duplicate));
        }
        let Some(time) = of_base.or(own) else { continue };
        if let Some((earlier, earlier_at)) =
            schedule.forks.last_key_value().filter(|(_, at)| **at > time)
        {
            let (earlier, earlier_at, later) = (field_of(*earlier), *earlier_at, field_of(*fork));
            return Err(GenesisError::ForkOrder { earlier, earlier_at, later, later_at: time });
        }
        schedule.forks.insert(*fork, time);
    }
    note_unknown(&mut schedule, config, is_unknown)?;
    base.map_or(Ok(()), |forks| note_unknown(&mut schedule, &forks, |name| name != "azul"))?;
    if let Some(fees) = config.object(dialect.fees)? {
        let values =
            [&mut schedule.elasticity, &mut schedule.denominator, &mut schedule.canyon_denominator];
        for (name, value) in FEES.into_iter().zip(values) {
            let Some(number) = fees.u64(name)? else { continue };
            let number = u32::try_from(number)
                .map_err(|_| fees.fail(name, FieldProblem::TooLarge { bits: 32 }))?;
            *value = NonZeroU32::new(number).ok_or_else(|| fees.fail(name, FieldProblem::Zero))?;
        }
    }
    Ok(ChainSpec::of_op_stack(format!("chain {chain_id}"), chain_id, schedule))
}
