//! Settings of a [peg](warpline_peg::Peg) with which few keys can take or freeze the bitcoin.
//!
//! Where real money is at stake, a command creates no such setting unless its user names the [`Risk`]. A running peg
//! keeps its settings, and the commands show them to holders and depositors.

use std::{fmt, sync::LazyLock};

use anyhow::{bail, ensure};
use bitcoin::{Network, XOnlyPublicKey};
use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser},
};
use warpline_federation::{Description, Risk};
use warpline_peg::Group;

use super::{advice::warn, key::public::checked};

/// The confirmations after which a reorganisation of Bitcoin is considered impossible.
pub(super) const SAFE_CONFIRMATIONS: u32 = 6;

#[derive(Args, Debug)]
pub(super) struct RiskArgs {
    /// Accept this weak setting, which the command otherwise refuses. The description then shows it to each holder
    /// and depositor. Can be repeated.
    #[arg(long = "accept-risk", value_name = "RISK", value_delimiter = ',', value_parser = risk_parser())]
    pub(super) accepted: Vec<Risk>,
}

fn risk_parser() -> impl TypedValueParser<Value = Risk> {
    static NAMES: LazyLock<Vec<String>> =
        LazyLock::new(|| Risk::ALL.iter().map(Risk::to_string).collect());
    PossibleValuesParser::new(NAMES.iter().map(String::as_str)).try_map(|name| {
        Risk::ALL.into_iter().find(|risk| risk.to_string() == name).ok_or("unknown risk")
    })
}

/// A risk that a peg has.
#[derive(Debug)]
pub(super) struct Weakness {
    pub(super) risk: Risk,
    /// What can happen, for holders and depositors.
    harm: String,
    /// What avoids it, for the person who chooses the settings.
    remedy: &'static str,
    /// Whether real money is at stake. The bitcoin of a test network is worth nothing.
    is_serious: bool,
}

impl Weakness {
    fn new(peg: &Description, risk: Risk, harm: impl Into<String>, remedy: &'static str) -> Self {
        Self { risk, harm: harm.into(), remedy, is_serious: peg.network == Network::Bitcoin }
    }
}

impl fmt::Display for Weakness {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.harm)
    }
}

impl RiskArgs {
    /// Returns `peg` with the named risks. Fails if a serious one of `weaknesses` is not named.
    pub(super) fn accept(
        &self,
        peg: Description,
        weaknesses: &[Weakness],
    ) -> anyhow::Result<Description> {
        // A risk that is accepted in advance would hide a later mistake.
        for risk in &self.accepted {
            let applies = weaknesses.iter().any(|weakness| weakness.risk == *risk);
            ensure!(applies, "remove `--accept-risk {risk}`: these settings do not have that risk");
        }
        let (accepted, unnamed): (Vec<_>, Vec<_>) =
            weaknesses.iter().partition(|weakness| self.accepted.contains(&weakness.risk));
        let refusals: String = unnamed
            .into_iter()
            .filter(|weakness| weakness.is_serious)
            .map(|Weakness { risk, harm, remedy, .. }| {
                format!("\n- {harm}: {remedy}, or add `--accept-risk {risk}`")
            })
            .collect();
        if !refusals.is_empty() {
            bail!("nothing was changed, because the peg would be weak:{refusals}");
        }
        accepted.into_iter().for_each(warn);
        Ok(peg.with_accepted_risks(&self.accepted))
    }
}

/// The weaknesses of `peg` while `operators` hold its treasury.
pub(super) fn of_peg(peg: &Description, operators: &Group) -> Vec<Weakness> {
    let online_keys = [operators.keys(), peg.makers_at(u64::MAX)].concat();
    let mut all = of_quorum(peg, operators);
    all.extend(of_emergency_keys(peg));
    all.extend(of_shared_key(peg, &online_keys));
    if peg.confirmations < SAFE_CONFIRMATIONS {
        let harm = format!(
            "with --confirmations {}, a short reorganisation of Bitcoin can leave coins without cover",
            peg.confirmations
        );
        all.push(Weakness::new(peg, Risk::FewConfirmations, harm, "use 6"));
    }
    all.extend(peg.chain_id().and_then(|chain_id| of_chain_id(peg, chain_id)));
    all.extend(of_version(peg));
    all.extend(of_unsigned_blocks(peg));
    all
}

/// The weaknesses that a holder or a depositor must know.
pub(super) fn disclosed(peg: &Description, operators: &Group) -> Vec<Weakness> {
    let mut all = of_peg(peg, operators);
    all.retain(|weakness| {
        // A tester must know too that a payment can be undone.
        let is_always_shown = weakness.risk == Risk::NoFinality;
        weakness.is_serious || is_always_shown || peg.accepted_risks().contains(&weakness.risk)
    });
    all
}

/// The weaknesses that a handover to `successors` brings.
pub(super) fn of_handover(peg: &Description, successors: &Group) -> Vec<Weakness> {
    let mut all = of_quorum(peg, successors);
    all.extend(of_shared_key(peg, successors.keys()));
    all
}

/// The weaknesses that the newest sequencers of `peg` bring.
pub(super) fn of_sequencers(peg: &Description) -> Vec<Weakness> {
    of_shared_key(peg, peg.makers_at(u64::MAX)).into_iter().chain(of_unsigned_blocks(peg)).collect()
}

fn of_quorum(peg: &Description, operators: &Group) -> Vec<Weakness> {
    let threshold = operators.threshold();
    let count = operators.keys().len();
    let (risk, harm) = if count == 1 {
        (Risk::SingleOperator, "a single operator can take or lose all bitcoin".to_owned())
    } else if 2 * threshold <= count {
        let harm = format!("{threshold} of {count} operators, no majority, can take all bitcoin");
        (Risk::OperatorMinority, harm)
    } else if threshold == count {
        let harm = format!("with {count} of {count} operators, one lost key freezes the treasury");
        (Risk::NoSpareOperator, harm)
    } else {
        return Vec::new();
    };
    vec![Weakness::new(peg, risk, harm, "name four operators and --threshold 3")]
}

fn of_emergency_keys(peg: &Description) -> Option<Weakness> {
    let threshold = peg.emergency.threshold();
    let count = peg.emergency.keys().len();
    let theft = "can take all bitcoin after 90 days without a sweep";
    let (risk, harm) = if count == 1 {
        (Risk::SingleEmergencyKey, format!("a single emergency key {theft}, and has no spare"))
    } else if 2 * threshold <= count {
        (Risk::EmergencyMinority, format!("{threshold} of {count} emergency keys {theft}"))
    } else if threshold == count {
        (Risk::NoSpareEmergencyKey, "one lost emergency key closes the last way out".to_owned())
    } else {
        return None;
    };
    let remedy = "name three or more emergency keys and no --emergency-threshold";
    Some(Weakness::new(peg, risk, harm, remedy))
}

fn of_shared_key(peg: &Description, online_keys: &[XOnlyPublicKey]) -> Option<Weakness> {
    let shared = online_keys.iter().find(|key| peg.emergency.keys().contains(key))?;
    let harm = format!(
        "the emergency key {} also runs an operator or a sequencer, so both are lost or stolen together",
        checked(shared)
    );
    Some(Weakness::new(peg, Risk::SharedEmergencyKey, harm, "give each role its own key"))
}

/// A transaction is valid on each chain with its id (EIP-155).
pub(super) fn of_chain_id(peg: &Description, chain_id: u64) -> Option<Weakness> {
    let (owner, has_real_money) = match chain_id {
        1 => ("Ethereum", true),
        10 => ("OP Mainnet", true),
        30 => ("Rootstock", true),
        56 => ("BNB Smart Chain", true),
        61 => ("Ethereum Classic", true),
        100 => ("Gnosis", true),
        137 => ("Polygon", true),
        8_453 => ("Base", true),
        42_161 => ("Arbitrum One", true),
        43_114 => ("Avalanche", true),
        17_000 | 560_048 | 11_155_111 => ("a test network of Ethereum", false),
        1_337 | 31_337 => ("development chains", false),
        _ => return None,
    };
    let harm = format!(
        "the chain id {chain_id} belongs to {owner}, so anybody can repeat a user's transaction on the other chain"
    );
    let mut weakness = Weakness::new(peg, Risk::KnownChainId, harm, "choose an unused id");
    // A payment on a test peg would also spend the user's real coins on that chain.
    weakness.is_serious |= has_real_money;
    Some(weakness)
}

/// The weakness of a peg without final blocks.
pub(super) fn of_version(peg: &Description) -> Option<Weakness> {
    let harm =
        format!("this peg has version {}, where the sequencer can undo payments", peg.version());
    let remedy = "describe it again with `warpline peg init`";
    (!peg.rules().is_countersigned).then(|| Weakness::new(peg, Risk::NoFinality, harm, remedy))
}

fn of_unsigned_blocks(peg: &Description) -> Option<Weakness> {
    let harm = "blocks are unsigned, so a node trusts the server that it follows to order them";
    let remedy = "name the sequencer's keys with --makers";
    (!peg.has_makers()).then(|| Weakness::new(peg, Risk::UnsignedBlocks, harm, remedy))
}

/// The hint for a quorum that tolerates no offline operator, or no Byzantine one. From version 3 on, the operators'
/// keys also finalize blocks.
pub(super) fn quorum_hint(operators: &Group) -> Option<String> {
    let count = operators.keys().len();
    let quorum = operators.threshold().max(count / 2 + 1);
    let weakness = match (count - quorum, 2 * quorum - count) {
        (0, _) => "no block becomes final while one operator is away",
        (_, 1) => {
            "a dishonest sequencer can undo a final payment if one operator helps, is restored from a backup, or runs twice"
        }
        _ => return None,
    };
    Some(format!("with {quorum} of {count}, {weakness}. Three of four tolerate that"))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use bitcoin::key::{Keypair, Secp256k1};
    use warpline_federation::PegConfig;

    use super::*;

    fn group((threshold, secrets): (usize, Range<u8>)) -> Group {
        let key = |byte| Keypair::from_seckey_slice(&Secp256k1::new(), &[byte; 32]).unwrap();
        Group::new(threshold, secrets.map(|byte| key(byte).x_only_public_key().0).collect())
            .unwrap()
    }

    fn version_2(network: Network, emergency: Group, confirmations: u32) -> Description {
        let operators = group((3, 1..5));
        let config = PegConfig { network, confirmations, operators, emergency, treasury: None };
        Description::new(config, warpline_peg::Version::V2)
    }

    fn risks(weaknesses: &[Weakness]) -> Vec<Risk> {
        weaknesses.iter().map(|weakness| weakness.risk).collect()
    }

    #[test]
    fn each_weak_setting_on_mainnet_needs_its_own_name() {
        for (operators, emergency, confirmations, expected) in [
            ((3, 1..6), (2, 7..10), 6, None),
            ((2, 1..6), (2, 7..10), 6, Some(Risk::OperatorMinority)),
            ((2, 1..5), (2, 7..10), 6, Some(Risk::OperatorMinority)),
            ((5, 1..6), (2, 7..10), 6, Some(Risk::NoSpareOperator)),
            ((1, 1..2), (2, 7..10), 6, Some(Risk::SingleOperator)),
            ((3, 1..6), (1, 7..8), 6, Some(Risk::SingleEmergencyKey)),
            ((3, 1..6), (1, 7..10), 6, Some(Risk::EmergencyMinority)),
            ((3, 1..6), (2, 7..11), 6, Some(Risk::EmergencyMinority)),
            ((3, 1..6), (3, 7..10), 6, Some(Risk::NoSpareEmergencyKey)),
            ((3, 1..6), (2, 5..8), 6, Some(Risk::SharedEmergencyKey)),
            ((3, 1..6), (2, 18..21), 6, Some(Risk::SharedEmergencyKey)),
            ((3, 1..6), (2, 7..10), 5, Some(Risk::FewConfirmations)),
        ] {
            for network in [Network::Bitcoin, Network::Signet] {
                let peg = version_2(network, group(emergency.clone()), confirmations);
                let peg = peg.with_makers(1, group((1, 20..21)).keys().to_vec()).unwrap();
                let peg = peg.with_version_3().unwrap();
                let found = of_peg(&peg, &group(operators.clone()));
                assert_eq!(risks(&found), expected.as_slice());

                let accept = |accepted| RiskArgs { accepted }.accept(peg.clone(), &found);
                let is_refused = expected.is_some() && network == Network::Bitcoin;
                assert_eq!(accept(Vec::new()).is_err(), is_refused, "{found:?}");
                assert!(accept(Risk::ALL.to_vec()).is_err());
                let accepted = accept(risks(&found)).unwrap();
                assert_eq!(risks(&disclosed(&accepted, &group(operators.clone()))), risks(&found));
            }
        }
    }

    #[test]
    fn a_change_is_judged_by_what_it_brings() {
        let old = version_2(Network::Bitcoin, group((1, 7..8)), 1);
        assert_eq!(risks(&of_handover(&old, &group((3, 2..6)))), []);
        assert_eq!(
            risks(&of_handover(&old, &group((1, 4..8)))),
            [Risk::OperatorMinority, Risk::SharedEmergencyKey]
        );
        assert_eq!(risks(&of_sequencers(&old)), [Risk::UnsignedBlocks]);
        let shared = old.clone().with_makers(9, old.emergency.keys().to_vec()).unwrap();
        assert_eq!(risks(&of_sequencers(&shared)), [Risk::SharedEmergencyKey]);
    }
}
