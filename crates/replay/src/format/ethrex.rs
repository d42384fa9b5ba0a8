//! The cache files of [ethrex-replay](https://github.com/lambdaclass/ethrex-replay): `{blocks: [{header,
//! body}], witness, network}`.
//!
//! Such a file is an execution witness with other forms of the block and of the chain's name. This module
//! translates these two. It refuses a file with more: several blocks, or rules of its own.

use alloy_consensus::{Block, BlockBody, Header, TxType};
use alloy_eips::eip4895::Withdrawals;
use alloy_primitives::{B256, U8};
use serde::{Deserialize, Deserializer, de};
use serde_json::{
    Map, Value, json,
    value::{RawValue, to_raw_value},
};
use warpline_primitives::Transaction;

use super::{Rules, field};
use crate::error::unusable;
use crate::{
    InputProblem, JsonPath,
    capture::encode_block,
    error::Problem,
    json::{Fields, Json},
};

const MEMBERS: [&str; 3] = ["blocks", "witness", "network"];
/// ethrex's names of public chains, with their ids.
const PUBLIC: [(&str, u64); 4] =
    [("Mainnet", 1), ("Sepolia", 11_155_111), ("Holesky", 17_000), ("Hoodi", 560_048)];
const L2: &str = "the blocks belong to an ethrex L2, whose rules differ from Ethereum's: Warpline cannot execute them";

/// The members that a cache file lacks to be an execution witness.
pub(super) struct Translation {
    block: Box<RawValue>,
    chain_id: Option<Box<RawValue>>,
}

impl Translation {
    /// `None` if the document is not a cache file.
    pub(super) fn of<'a>(
        json: Json<'a>,
        fields: &Fields<'a>,
        rules: &Rules,
    ) -> Result<Option<Self>, Problem> {
        let has = |name| fields.contains_key(name);
        if !has("blocks") || !has("witness") || has("block") {
            return Ok(None);
        }
        let network = fields.get("network").map(|it| json.decode(it, &"network".into()));
        let network: Value = network.transpose()?.unwrap_or_default();
        let is_l2 = network == "LocalDevnetL2" || network.get("L2Chain").is_some();
        if is_l2 || has("blob_commitment") || has("blob_proof") {
            return Err(Problem::at("", unusable(L2)));
        }
        refuse_configuration(fields)?;
        let chain_id = chain_id(&network, rules).map_err(|it| Problem::at("network", it))?;
        let block = encode_block(&only_block(json, field(fields, "blocks")?)?);
        let raw = |value: Value| {
            to_raw_value(&value).map_err(|it| Problem::at("", InputProblem::Unreadable(it.into())))
        };
        let chain_id = chain_id.map(|id| raw(json!(id))).transpose()?;
        Ok(Some(Self { block: raw(json!(block))?, chain_id }))
    }

    /// Adds the members to those of the file.
    pub(super) fn add_to<'a>(&'a self, fields: &mut Fields<'a>) {
        fields.insert("block".to_owned(), &self.block);
        fields.extend(self.chain_id.as_deref().map(|id| ("chain_id".to_owned(), id)));
    }
}

/// ethrex writes the members of a chain configuration beside `blocks`, so any other member may change the rules.
fn refuse_configuration(fields: &Fields<'_>) -> Result<(), Problem> {
    let mut others = fields.iter().filter(|(name, _)| !MEMBERS.contains(&name.as_str()));
    let Some((name, _)) = others.find(|(_, value)| value.get() != "null") else {
        return Ok(());
    };
    let reason = "Warpline takes no chain configuration from a file of ethrex-replay: keep only `blocks`, \
                  `witness` and `network`, and name the chain's genesis file with --chain";
    Err(Problem::at(name.as_str(), unusable(reason)))
}

/// The id of the chain that `network` names. `None` if the transactions or the caller decide.
fn chain_id(network: &Value, rules: &Rules) -> Result<Option<u64>, InputProblem> {
    if network.is_null() {
        return Ok(None);
    }
    // ethrex gives this name to every chain that is not public.
    if network == "LocalDevnet" {
        let is_public = |id| PUBLIC.iter().any(|(_, public)| *public == id);
        let has_rules = match rules {
            Rules::Fixed(_) => true,
            Rules::Named(chain) => !is_public(chain.chain_id()),
            Rules::Recognised => false,
        };
        let reason =
            "the block belongs to a development network: name its genesis file with --chain";
        return if has_rules { Ok(None) } else { Err(unusable(reason)) };
    }
    let public = PUBLIC.iter().find(|(name, _)| network["PublicNetwork"] == *name);
    public.map(|(_, id)| Some(*id)).ok_or_else(|| {
        unusable(format!(
            "{network} is not a known network: the public ones are Mainnet, Sepolia, Holesky and Hoodi. \
             For another chain, write \"LocalDevnet\" and name its genesis file with --chain"
        ))
    })
}

fn only_block<'a>(json: Json<'a>, blocks: &'a RawValue) -> Result<Block<Transaction>, Problem> {
    let blocks: Vec<&RawValue> = json.decode(blocks, &"blocks".into())?;
    let [block] = blocks[..] else {
        let reason = match blocks.len() {
            0 => "the file has no block".to_owned(),
            count => format!(
                "the file has {count} blocks, but its witness proves only the state before the first: \
                 make a file for each block with `ethrex-replay block NUMBER`"
            ),
        };
        return Err(Problem::at("blocks", unusable(reason)));
    };
    header_and_body(json, block, &"blocks[0]".into())
}

/// Decodes a block of the form `{header, body}`. reth's types, and so zeth's cache, have it too.
pub(super) fn header_and_body<'a>(
    json: Json<'a>,
    block: &'a RawValue,
    place: &JsonPath,
) -> Result<Block<Transaction>, Problem> {
    let BlockJson { header, body } = json.decode(block, place)?;
    let transactions = body.transactions.into_iter().map(|it| it.0).collect();
    // ethrex may write an empty list for a block before Shanghai.
    let has_withdrawals = header.withdrawals_root.is_some();
    let withdrawals = body.withdrawals.filter(|list| has_withdrawals || !list.is_empty());
    Ok(Block::new(header, BlockBody { transactions, ommers: body.uncles, withdrawals }))
}

#[derive(Deserialize)]
struct BlockJson {
    header: Header,
    body: BodyJson,
}

#[derive(Deserialize)]
struct BodyJson {
    transactions: Vec<Unhashed>,
    #[serde(default, alias = "ommers")]
    uncles: Vec<Header>,
    withdrawals: Option<Withdrawals>,
}

/// A transaction in the form of JSON-RPC, but without `hash`. Its hash is wrong, so it is only good for encoding.
struct Unhashed(Transaction);

impl<'de> Deserialize<'de> for Unhashed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut members = Map::deserialize(deserializer)?;
        if let Some(kind) = members.get("type")
            && !U8::deserialize(kind).is_ok_and(|kind| TxType::try_from(kind.to::<u8>()).is_ok())
        {
            return Err(de::Error::custom(format!("{kind} is not a transaction type of Ethereum")));
        }
        members.insert("hash".to_owned(), json!(B256::ZERO));
        // ethrex's own decoder takes an empty string for a creation.
        if let Some(to) = members.get_mut("to").filter(|to| **to == "") {
            *to = Value::Null;
        }
        Transaction::deserialize(Value::Object(members)).map(Self).map_err(de::Error::custom)
    }
}
