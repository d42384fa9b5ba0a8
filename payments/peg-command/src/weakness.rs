//! Settings of a [peg](warpline_peg::Peg) with which few keys can take or freeze the bitcoin.
//!
//! From version 3 on, the operators' keys also finalize blocks.

use bitcoin::Network;
use warpline_federation::{Description, PegConfig};
use warpline_peg::Group;

/// The warnings for a new peg. Test networks get none.
pub(super) fn peg_warnings(peg: &PegConfig) -> impl Iterator<Item = String> {
    let PegConfig { operators, emergency, confirmations, .. } = peg;
    let (threshold, count) = (emergency.threshold(), emergency.keys().len());
    let permanent = [
        (threshold == 1 || 2 * threshold <= count).then(|| format!(
            "{threshold} of {count} emergency keys can take all bitcoin after 90 days without a sweep: name \
             several keys, and a majority in --emergency-threshold"
        )),
        (threshold == count).then(|| "one lost emergency key closes the last way out: add a spare key".to_owned()),
        (*confirmations < 6).then(|| format!(
            "with --confirmations {confirmations}, a short reorganisation of Bitcoin can leave coins without cover: use 6"
        )),
    ];
    let permanent =
        permanent.into_iter().flatten().map(|it| it + ". This setting can never change");
    operator_warnings(operators, emergency)
        .chain(permanent)
        .filter(|_| peg.network == Network::Bitcoin)
}

pub(super) fn operator_warnings(
    operators: &Group,
    emergency: &Group,
) -> impl Iterator<Item = String> {
    let (threshold, count) = (operators.threshold(), operators.keys().len());
    let shared = operators.keys().iter().find(|it| emergency.keys().contains(it));
    let all = [
        (count == 1).then(|| "a single operator can take or lose all bitcoin".to_owned()),
        (2 * threshold <= count)
            .then(|| format!("{threshold} of {count} is no majority, and can take all bitcoin")),
        (count > 1 && threshold == count)
            .then(|| format!("with {count} of {count}, one lost key freezes the treasury")),
        shared.map(|key| {
            format!(
                "the operator {key} also has an emergency key, so both are lost or stolen together"
            )
        }),
    ];
    all.into_iter().flatten()
}

/// The warning for the id of a well-known chain. A transaction is valid on each chain with its id (EIP-155).
pub(super) fn chain_id_warning(chain_id: u64) -> Option<String> {
    let owner = match chain_id {
        1 => "Ethereum",
        10 => "OP Mainnet",
        30 => "Rootstock",
        56 => "BNB Smart Chain",
        61 => "Ethereum Classic",
        100 => "Gnosis",
        137 => "Polygon",
        8_453 => "Base",
        42_161 => "Arbitrum One",
        43_114 => "Avalanche",
        17_000 | 560_048 | 11_155_111 => "a test network of Ethereum",
        1_337 | 31_337 => "development chains",
        _ => return None,
    };
    Some(format!(
        "the chain id {chain_id} belongs to {owner}, so anybody can repeat a user's transaction on the other \
         chain. Choose an unused id before the chain starts"
    ))
}

/// The warning for a peg without final blocks.
pub(super) fn finality_warning(peg: &Description) -> Option<String> {
    (peg.version() < 3).then(|| {
        format!("this peg has version {}, where the sequencer can undo payments", peg.version())
    })
}

/// The warning for a quorum that tolerates no offline operator, or no Byzantine one.
pub(super) fn quorum_warning(operators: &Group) -> Option<String> {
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
    use bitcoin::key::{Keypair, Secp256k1};

    use super::*;

    #[test]
    fn each_weak_setting_on_mainnet_gets_its_warning() {
        let key = |byte| {
            Keypair::from_seckey_slice(&Secp256k1::new(), &[byte; 32])
                .unwrap()
                .x_only_public_key()
                .0
        };
        for (operators, emergency, confirmations, expected) in [
            ((3, 1..6), (2, 7..10), 6, None),
            ((2, 1..6), (2, 7..10), 6, Some("no majority")),
            ((5, 1..6), (2, 7..10), 6, Some("freezes")),
            ((1, 1..2), (2, 7..10), 6, Some("single operator")),
            ((3, 1..6), (1, 7..10), 6, Some("1 of 3 emergency")),
            ((3, 1..6), (3, 7..10), 6, Some("spare key")),
            ((3, 1..6), (2, 5..8), 6, Some("also has")),
            ((3, 1..6), (2, 7..10), 5, Some("--confirmations 5")),
        ] {
            let [operators, emergency] = [operators, emergency]
                .map(|(needed, keys)| Group::new(needed, keys.map(key).collect()).unwrap());
            let peg = PegConfig {
                network: Network::Bitcoin,
                confirmations,
                operators,
                emergency,
                replaced: Vec::new(),
                treasury: None,
            };
            let found: Vec<_> = peg_warnings(&peg).collect();
            assert!(
                found.len() == expected.iter().len()
                    && expected.is_none_or(|it| found[0].contains(it)),
                "{found:?}"
            );
            assert_eq!(peg_warnings(&PegConfig { network: Network::Signet, ..peg }).count(), 0);
        }
    }
}
