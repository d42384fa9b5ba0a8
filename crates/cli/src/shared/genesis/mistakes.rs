//! Finds the mistakes that a new chain must not take over from its genesis file. No later file can mend block 0.
//!
//! An unknown member is a mistake, because the member that was meant keeps its default: no coins, or no fork. Notes for
//! people, and members that other clients write, are not.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, value::RawValue};
use warpline_chain::{GenesisWarning, new_genesis::MILLISECONDS};
use warpline_input::{AddressError, CheckedAddress};

/// The members that people use for notes, at any place. So is each name that starts with one of [`NOTE_MARKS`].
const NOTES: [&str; 7] =
    ["comment", "comments", "contractName", "description", "label", "name", "note"];
const NOTE_MARKS: [char; 4] = ['_', '$', '/', '#'];

/// The members of other clients and of Ethereum's tests that change neither block 0 nor the rules.
const OF_OTHER_CLIENTS: [&str; 23] = [
    "blockAccessListHash",
    "bloom",
    "hash",
    "logsBloom",
    "ommersHash",
    "receiptTrie",
    "receiptsRoot",
    "requestsHash",
    "sha3Uncles",
    "stateHash",
    "stateRoot",
    "transactionsRoot",
    "transactionsTrie",
    "uncleHash",
    "withdrawalsRoot",
    "config.blobSchedule.ubt",
    "config.blobSchedule.verkle",
    "config.chainName",
    "config.consensus",
    "config.networkId",
    "config.terminalBlockHash",
    "config.terminalBlockNumber",
    "config.transitions",
];

/// The members that reth and Besu add to an entry of `blobSchedule`.
const OF_BLOB_COUNTS: [&str; 3] = ["maxBlobsPerTx", "minBlobFee", "blobBaseCost"];

/// The most mistakes in one message. A file can have millions of accounts.
const MOST_SHOWN: usize = 8;

type Members<'a> = BTreeMap<String, &'a RawValue>;

/// The members of an account. serde refuses one that occurs twice.
#[derive(Deserialize)]
#[expect(dead_code, reason = "only the error of the decoding is used")]
struct Account {
    balance: Option<IgnoredAny>,
    nonce: Option<IgnoredAny>,
    code: Option<IgnoredAny>,
    storage: Option<IgnoredAny>,
}

/// Describes each mistake of a valid genesis file, which has these `warnings`.
pub(crate) fn find(json: &[u8], warnings: &[GenesisWarning]) -> Vec<String> {
    let mut mistakes: Vec<_> = warnings.iter().filter_map(of_warning).collect();
    for (name, value) in members(json) {
        match &*name.to_ascii_lowercase() {
            "alloc" => {
                mistakes.extend(members(value.get().as_bytes()).iter().filter_map(of_account))
            }
            "config" => {
                for (name, value) in members(value.get().as_bytes()) {
                    mistakes.extend(of_value(&format!("config.{name}"), value));
                }
            }
            _ => mistakes.extend(of_value(&name, value)),
        }
    }
    mistakes
}

/// Fails with the first of `mistakes`.
pub(crate) fn refuse(mistakes: &[String]) -> anyhow::Result<()> {
    ensure!(mistakes.is_empty(), "{}", mistakes[..mistakes.len().min(MOST_SHOWN)].join("; "));
    Ok(())
}

/// The mistake that `warning` means; `None` if the file may be right.
pub(crate) fn of_warning(warning: &GenesisWarning) -> Option<String> {
    match warning {
        GenesisWarning::Unknown(path) if path.as_str() == "baseFeeSchedule" => {
            Some(format!("{path} would have no effect here: move it into `config`"))
        }
        GenesisWarning::Unknown(path) if !is_harmless(path.as_str()) => Some(format!(
            "{path} is unknown, and would have no effect: correct its spelling, or remove it"
        )),
        GenesisWarning::Repeated(path) if !is_harmless(path.as_str()) => {
            Some(format!("{path} is listed twice: remove one of the two"))
        }
        GenesisWarning::Milliseconds(_) => Some(warning.to_string()),
        _ => None,
    }
}

fn is_harmless(path: &str) -> bool {
    let name = path.rsplit('.').next().unwrap_or(path);
    let is_among = |text: &str, all: &[&str]| all.iter().any(|one| one.eq_ignore_ascii_case(text));
    let is_note =
        is_among(name, &NOTES) || path.split('.').any(|part| part.starts_with(NOTE_MARKS));
    let is_blob_count = path.starts_with("config.blobSchedule.") && is_among(name, &OF_BLOB_COUNTS);
    is_note || is_blob_count || is_among(path, &OF_OTHER_CLIENTS)
}

/// The members of a JSON object. `null` has none.
fn members(json: &[u8]) -> Members<'_> {
    serde_json::from_slice(json).unwrap_or_default()
}

fn of_account((address, account): (&String, &&RawValue)) -> Option<String> {
    let repeated = serde_json::from_str::<Account>(account.get()).err();
    let repeated = repeated.map(|error| format!("alloc.{address}: {error} of the account"));
    wrong_checksum("alloc", address).or(repeated)
}

fn of_value(path: &str, value: &RawValue) -> Option<String> {
    let name = path.to_ascii_lowercase();
    let decoded = || serde_json::from_str::<Value>(value.get()).ok();
    if is_harmless(path) {
        return None;
    }
    if name == "coinbase" || name.ends_with("address") {
        return wrong_checksum(path, decoded()?.as_str()?);
    }
    if name == "config.basefeeschedule" {
        return decoded()?.as_object()?.iter().find_map(|(time, entry)| {
            let mut members = entry.as_object()?.iter();
            let (name, address) =
                members.find(|(name, _)| name.eq_ignore_ascii_case("recipient"))?;
            wrong_checksum(&format!("{path}.{time}.{name}"), address.as_str()?)
        });
    }
    if name != "timestamp" && !name.ends_with("time") {
        return None;
    }
    let time: u64 = serde_json::from_value::<alloy_primitives::U64>(decoded()?).ok()?.to();
    // A fork can have a huge time that means "never". Block 0 cannot.
    let is_finer = [1_000, 1_000_000].iter().any(|scale| MILLISECONDS.contains(&(time / scale)));
    let is_unreachable = name == "timestamp" && time >= MILLISECONDS.end;
    (is_finer || is_unreachable)
        .then(|| format!("{path} lies thousands of years ahead: write it in seconds"))
}

/// Nobody has the key of a mistyped address.
fn wrong_checksum(path: &str, address: &str) -> Option<String> {
    match CheckedAddress::parse(address) {
        Err(error @ AddressError::Checksum(_)) => Some(format!("{path}: {error}")),
        Ok(_) | Err(AddressError::Form) => None,
    }
}
