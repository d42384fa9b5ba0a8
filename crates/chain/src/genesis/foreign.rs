//! The fields of `config` with which other clients change Ethereum's rules.

use super::{FieldPath, GenesisError, json::Object};
use crate::REQUEST_CONTRACTS;

/// When a field changes the rules.
#[derive(Clone, Copy)]
enum Changes {
    Always,
    IfTrue,
    UnlessNumber(u64),
    UnlessText(&'static str),
    /// Unless the field names the contract at this index of [`REQUEST_CONTRACTS`].
    UnlessContract(usize),
}

/// Each field, and what it asks for. Fields for whole families of chains come first, because they explain the others.
const FOREIGN: [(&str, Changes, &str); 25] = [
    ("optimism", Changes::Always, "the rules of an OP Stack rollup in a node"),
    ("bedrockBlock", Changes::Always, "the rules of an OP Stack rollup in a node"),
    ("arbitrum", Changes::Always, "the rules of an Arbitrum rollup"),
    ("bor", Changes::Always, "the rules of Polygon PoS"),
    ("parlia", Changes::Always, "the rules of BNB Smart Chain"),
    ("feeConfig", Changes::Always, "the fees of an Avalanche chain"),
    ("scroll", Changes::Always, "the rules of Scroll"),
    ("taiko", Changes::IfTrue, "the rules of Taiko"),
    ("celo", Changes::Always, "the rules of Celo"),
    ("isQuorum", Changes::IfTrue, "the rules of GoQuorum"),
    ("istanbul", Changes::Always, "the consensus protocol IBFT"),
    ("ibft", Changes::Always, "the consensus protocol IBFT"),
    ("ecCurve", Changes::UnlessText("secp256k1"), "another curve for signatures"),
    ("zeroBaseFee", Changes::IfTrue, "blocks without a base fee"),
    ("fixedBaseFee", Changes::IfTrue, "a base fee that never changes"),
    ("contractSizeLimit", Changes::UnlessNumber(24_576), "another size limit for contracts"),
    ("maxCodeSize", Changes::Always, "another size limit for contracts"),
    ("maxCodeSizeConfig", Changes::Always, "another size limit for contracts"),
    ("evmStackSize", Changes::UnlessNumber(1024), "another size of the stack"),
    ("enableVerkleAtGenesis", Changes::IfTrue, "a Verkle tree"),
    ("enableUBTAtGenesis", Changes::IfTrue, "a binary state tree"),
    ("withdrawalRequestContractAddress", Changes::UnlessContract(0), "another system contract"),
    ("consolidationRequestContractAddress", Changes::UnlessContract(1), "another system contract"),
    ("builderDepositRequestContractAddress", Changes::UnlessContract(2), "another system contract"),
    ("builderExitRequestContractAddress", Changes::UnlessContract(3), "another system contract"),
];

/// Fails at the first field that changes the rules in a way that this program does not support.
pub(super) fn reject(config: &Object<'_>) -> Result<(), GenesisError> {
    reject_except(config, &[])
}

/// As [`reject`], for a caller that supports the fields in `supported`.
pub(super) fn reject_except(config: &Object<'_>, supported: &[&str]) -> Result<(), GenesisError> {
    for (name, changes, _) in FOREIGN.into_iter().filter(|(name, ..)| !supported.contains(name)) {
        if is_changed(config, name, changes)? {
            return Err(GenesisError::UnknownFork { path: config.path(name) });
        }
    }
    Ok(())
}

/// All fields for which [`reject`] fails.
pub(super) fn rejected(config: &Object<'_>) -> impl Iterator<Item = FieldPath> {
    FOREIGN
        .into_iter()
        .filter(|(name, changes, _)| is_changed(config, name, *changes).unwrap_or(true))
        .map(|(name, ..)| config.path(name))
}

fn is_changed(config: &Object<'_>, name: &str, changes: Changes) -> Result<bool, GenesisError> {
    Ok(match changes {
        Changes::Always => config.has(name),
        Changes::IfTrue => config.boolean(name)? == Some(true),
        Changes::UnlessNumber(usual) => config.u64(name)?.is_some_and(|it| it != usual),
        Changes::UnlessText(usual) => config.has(name) && !config.is_text(name, usual),
        Changes::UnlessContract(index) => {
            config.address(name)?.is_some_and(|it| it != REQUEST_CONTRACTS[index].address)
        }
    })
}

/// What the field at `path` asks for, if [`reject`] knows it.
pub(super) fn request_of(path: &str) -> Option<&'static str> {
    let name = path.strip_prefix("config.")?;
    FOREIGN.iter().find(|(field, ..)| *field == name).map(|(.., request)| *request)
}

/// The fields that [`reject`] checks.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    FOREIGN.into_iter().map(|(name, ..)| name)
}
