//! Compares the status of an [operator](warpline_federation::Operator) with the user's
//! [description](warpline_federation::Description) of the peg.

use alloy_primitives::B256;
use anyhow::{Context as _, bail, ensure};
use bitcoin::XOnlyPublicKey;
use serde::Deserialize;
use serde_json::Value;
use warpline_federation::{Description, Quote};
use warpline_http::shown;
use warpline_peg::{Group, Treasury};

/// The members of an operator's `GET /status` that the commands read.
///
/// Each member must be present, also if its value can be `null`. Otherwise an answer without `gone` would say that the
/// treasury exists.
#[derive(Debug, Deserialize)]
pub(super) struct Status {
    pub(super) operator: XOnlyPublicKey,
    pub(super) treasury: Treasury,
    /// Why the treasury was spent outside the protocol, if it was.
    #[serde(deserialize_with = "Option::deserialize")]
    gone: Option<String>,
    /// The hash of the network, the initial keys and the first treasury output.
    custody: B256,
    /// The hash of the operator's description; `None` if that has version 1.
    #[serde(deserialize_with = "Option::deserialize")]
    description: Option<B256>,
    confirmations: u32,
    /// `None` if the operator's description names none, and its node does not answer.
    #[serde(deserialize_with = "Option::deserialize")]
    chain_id: Option<u64>,
    /// Why the operator signs nothing at present.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) not_signing: Option<String>,
    /// Why blocks do not become final, or deposits do not reach the treasury.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) stalled: Option<String>,
    /// Whether the cause of `not_signing` is the treasury or the chain, rather than a node that is offline or behind.
    pub(super) is_stopped: bool,
    /// The current fees and limits; `None` while the operator signs nothing.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) quote: Option<Quote>,
    /// The operator's balance for gas, in satoshis; `None` if its node does not answer.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) coins: Option<u64>,
    pub(super) operators: Group,
    /// How often the operator set has changed.
    pub(super) handovers: u32,
    pub(super) limits: Caps,
}

/// The largest deposit and the largest treasury, in satoshis.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct Caps {
    pub(super) max_peg_in: u64,
    pub(super) max_treasury: u64,
}

impl Status {
    /// Fails if the answer of `url` is incomplete, if that operator works for another peg, or if its treasury is gone.
    pub(super) fn check(answer: Value, url: &str, peg: &Description) -> anyhow::Result<Self> {
        let url = shown(url);
        let status: Self = serde_json::from_value(answer).with_context(|| {
            format!("--operator: {url} is not an operator, or its program needs an upgrade")
        })?;
        if let Some(difference) = status.difference_from(peg) {
            bail!("{url} has another description of the peg, with {difference}. {COMPARE_ADVICE}");
        }
        if let Some(reason) = &status.gone {
            bail!("{url}: the peg has stopped: {reason}");
        }
        Ok(status)
    }

    /// The first sign that the operator works for another peg, where a deposit would give the user no coins.
    fn difference_from(&self, peg: &Description) -> Option<&'static str> {
        // The custody id commits to the initial operators, so it also identifies one that has joined later.
        let has_same_custody = self.custody == peg.custody_id();
        let first_output = peg.treasury.map(|first| first.output);
        let has_same_treasury =
            self.treasury.sweep > 0 || Some(self.treasury.outpoint) == first_output;
        let has_same_confirmations = self.confirmations == peg.confirmations;
        // A hard fork from version 1 keeps the deposit addresses, and either side may get the new file first.
        let has_same_id = match self.description {
            Some(id) => id == peg.id() || !peg.rules().binds_contract,
            None => !peg.rules_after(0).binds_contract,
        };
        let has_same_chain = peg.chain_id().is_none_or(|own| self.chain_id == Some(own));
        let conditions = [
            (has_same_custody, "other keys, or another network or first treasury"),
            (has_same_treasury, "another first treasury"),
            (has_same_confirmations, "another number of confirmations"),
            (has_same_id, "another version or upgrade, or other first sequencers"),
            (has_same_chain, "another chain id, or none"),
        ];
        conditions.into_iter().find(|(holds, _)| !holds).map(|(_, difference)| difference)
    }
}

pub(super) const COMPARE_ADVICE: &str =
    "Pay nothing, and compare your file with the copies of several operators";

/// Refuses a description without a treasury.
pub(super) fn check_started(peg: &Description) -> anyhow::Result<()> {
    ensure!(
        peg.treasury.is_some(),
        "the peg has not started: ask an operator for the description after `warpline peg start`"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The description of a sample, and the status that the operator of that release has answered.
    fn recorded(sample: &str) -> (Description, Value) {
        let folder = warpline_testkit::sample(sample);
        let expected = std::fs::read(folder.path().join("expected.json")).unwrap();
        let status = serde_json::from_slice::<Value>(&expected).unwrap()["status"].take();
        (Description::read(&folder.path().join("peg.toml")).unwrap(), status)
    }

    fn check(answer: &Value, peg: &Description) -> Result<(), String> {
        Status::check(answer.clone(), "http://operator", peg)
            .map(drop)
            .map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn no_missing_or_unreadable_member_passes() {
        let (peg, status) = recorded("6428e37b/peg");
        assert_eq!(check(&status, &peg), Ok(()));
        let members = "operator treasury gone custody description confirmations chain_id not_signing stalled \
                       is_stopped quote coins operators handovers limits";
        for member in members.split(' ') {
            let mut answer = status.clone();
            answer.as_object_mut().unwrap().remove(member).unwrap();
            let error = check(&answer, &peg).unwrap_err();
            assert!(error.contains(&format!("missing field `{member}`")), "{error}");
            answer[member] = json!(-1.5);
            assert!(check(&answer, &peg).unwrap_err().contains("is not an operator"), "{member}");
        }
    }

    #[test]
    fn each_difference_is_refused_by_its_name() {
        let (peg, status) = recorded("6428e37b/peg");
        for (member, value, cause) in [
            ("/custody", json!(B256::ZERO), "other keys"),
            ("/custody", Value::Null, "is not an operator"),
            ("/treasury/sweep", json!(0), "with another first treasury"),
            ("/confirmations", json!(9), "confirmations"),
            ("/description", json!(B256::ZERO), "first sequencers"),
            ("/description", Value::Null, "another version"),
            ("/chain_id", json!(1), "chain id"),
            ("/chain_id", Value::Null, "chain id"),
            ("/gone", json!("a theft"), "the peg has stopped: a theft"),
        ] {
            let mut answer = status.clone();
            *answer.pointer_mut(member).unwrap() = value;
            let error = check(&answer, &peg).unwrap_err();
            assert!(error.contains(cause), "{member}: {error}");
        }
    }

    #[test]
    fn either_side_may_learn_of_a_hard_fork_first() {
        let (old, _) = recorded("420feae/peg");
        let upgraded = old.clone().with_upgrade(600, B256::ZERO).unwrap();
        let (_, mut status) = recorded("6428e37b/peg");
        status["custody"] = json!(old.custody_id());
        status["confirmations"] = json!(old.confirmations);
        for description in [Value::Null, json!(upgraded.id())] {
            status["description"] = description;
            assert_eq!([&old, &upgraded].map(|peg| check(&status, peg)), [Ok(()), Ok(())]);
        }
    }
}
