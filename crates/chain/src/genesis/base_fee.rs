//! Reads `baseFeeSchedule` in a genesis file's `config`: an object of [`BaseFeeRules`] by their start times.

use std::collections::BTreeMap;

use super::{FieldProblem, GenesisError, json::Object};
use crate::{BaseFeeRules, ChainSpec, new_genesis::MILLISECONDS};

pub(super) const FIELD: &str = "baseFeeSchedule";
const FLOOR: &str = "floor";
const DENOMINATOR: &str = "changeDenominator";
const RECIPIENT: &str = "recipient";

/// Adds the schedule in `config` to `spec`. An entry keeps the values that it does not name. So a new floor cannot
/// burn the fees of a recipient by accident.
pub(super) fn add_to(mut spec: ChainSpec, config: &Object<'_>) -> Result<ChainSpec, GenesisError> {
    let Some(schedule) = config.object(FIELD)? else { return Ok(spec) };
    let mut entries = BTreeMap::new();
    for name in schedule.names() {
        let time = name.parse().ok().filter(|time| !MILLISECONDS.contains(time));
        let time: u64 = time.ok_or_else(|| schedule.fail(name, FieldProblem::NotATime))?;
        let entry =
            schedule.object(name)?.ok_or_else(|| schedule.fail(name, FieldProblem::NotAnObject))?;
        if entries.insert(time, entry).is_some() {
            return Err(schedule.fail(name, FieldProblem::Duplicate));
        }
    }
    let mut rules = BaseFeeRules::default();
    for (time, entry) in entries {
        rules = changed(rules, &entry)?;
        spec = spec.with_base_fee_rules(time, rules);
    }
    Ok(spec)
}

fn changed(before: BaseFeeRules, entry: &Object<'_>) -> Result<BaseFeeRules, GenesisError> {
    const KNOWN: [&str; 3] = [FLOOR, DENOMINATOR, RECIPIENT];
    let is_unknown = |name: &&str| !KNOWN.iter().any(|known| known.eq_ignore_ascii_case(name));
    // A misspelt recipient would burn the fees.
    if let Some(name) = entry.names().find(is_unknown) {
        return Err(entry.fail(name, FieldProblem::Unknown { known: &KNOWN }));
    }
    let change_denominator = entry.u64(DENOMINATOR)?.unwrap_or(before.change_denominator);
    if change_denominator == 0 {
        return Err(entry.fail(DENOMINATOR, FieldProblem::Zero));
    }
    Ok(BaseFeeRules {
        floor: entry.u64(FLOOR)?.unwrap_or(before.floor),
        change_denominator,
        recipient: entry
            .address(RECIPIENT)?
            .or(before.recipient)
            .filter(|address| !address.is_zero()),
    })
}

#[cfg(test)]
mod tests {
    use alloy_consensus::Header;
    use alloy_primitives::Address;

    use crate::Genesis;

    fn genesis(schedule: &str) -> Result<Genesis, String> {
        let file = format!(
            r#"{{"config": {{"chainId": 7, "londonBlock": 0, "baseFeeSchedule": {schedule}}}}}"#
        );
        Genesis::from_json(file.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn each_entry_starts_at_its_time_and_keeps_what_it_does_not_name() {
        let treasury = Address::with_last_byte(9);
        let schedule = format!(
            r#"{{"200": {{"changeDenominator": 100}}, "100": {{"floor": 950, "recipient": "{treasury}"}},
                "300": {{"floor": 0, "recipient": "{}"}}}}"#,
            Address::ZERO
        );
        let genesis = genesis(&schedule).unwrap();
        assert_eq!(genesis.warnings(), []);
        let rules = genesis.chain().rules_at_genesis();
        // The base fees after an empty and a full block at 1,000 wei.
        for (timestamp, after_empty, after_full, recipient) in [
            (99, 875, 1125, None),
            (100, 950, 1125, Some(treasury)),
            (200, 990, 1010, Some(treasury)),
            (300, 990, 1010, None),
        ] {
            let next = |gas_used| {
                let base_fee_per_gas = Some(1000);
                let parent = Header {
                    timestamp,
                    gas_used,
                    gas_limit: 2000,
                    base_fee_per_gas,
                    ..Header::default()
                };
                rules.next_base_fee(&parent).unwrap()
            };
            let found = (next(0), next(2000), rules.base_fee_rules_at(timestamp).recipient);
            assert_eq!(found, (after_empty, after_full, recipient), "at {timestamp}");
        }
    }

    #[test]
    fn a_mistake_names_its_field() {
        for (schedule, message) in [
            (r#"{"floor": 7}"#, "baseFeeSchedule.floor: not a start time"),
            (r#"{"1800000000000": {}}"#, "not a start time"),
            (
                r#"{"0": {"receiver": "0x00"}}"#,
                "0.receiver: unknown: use floor, changeDenominator, recipient",
            ),
            (r#"{"0": {"changeDenominator": 0}}"#, "must not be zero"),
            (r#"{"5": {}, "05": {}}"#, "listed twice"),
            (r#"{"0": {"floor": "1 gwei"}}"#, "not a whole number"),
            ("[]", "not a JSON object"),
        ] {
            let error = genesis(schedule).unwrap_err();
            assert!(error.contains(message), "{schedule}: {error}");
        }
    }
}
