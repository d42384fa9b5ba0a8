//! Snapshots, a block with the accounts, slots and codes that it accesses: `{block, pre_state,
//! codes, block_hashes}`.
//!
//! The block has the form that `eth_getBlockByNumber` returns with full transactions. It contains
//! only the hashes of its ommers. The decoder checks all hashes of the block, its transactions and
//! the codes, and recovers the senders itself.

use std::{collections::BTreeMap, sync::Arc};

use alloy_consensus::{Block, BlockBody, Extended, Header};
use alloy_eips::{eip2718::Encodable2718, eip4895::Withdrawals};
use alloy_primitives::{Address, B256, Bytes, Sealed, keccak256};
use op_alloy_consensus::{DEPOSIT_TX_TYPE_ID, OpTxEnvelope, POST_EXEC_TX_TYPE_ID, PostExecPayload};
use serde::{Deserialize, Deserializer, de};
use serde_json::{Value, value::RawValue};
use warpline_chain::ChainSpec;

use super::{check_hash, field};
use crate::{
    JsonPath,
    any_block::{AnyBlock, AnyTransaction, hash_of},
    capture::{Capture, CapturedAccount, CapturedState, encode_block},
    error::Problem,
    json::{AccountJson, Fields, Json, Quantity},
};

/// The fields of a block besides those of its header.
#[derive(Deserialize)]
struct BlockJson<T> {
    hash: B256,
    transactions: Vec<T>,
    #[serde(default)]
    uncles: Vec<B256>,
    withdrawals: Option<Withdrawals>,
}

impl<T> BlockJson<T> {
    fn map(self, convert: fn(T) -> AnyTransaction) -> BlockJson<AnyTransaction> {
        let Self { hash, transactions, uncles, withdrawals } = self;
        BlockJson {
            hash,
            transactions: transactions.into_iter().map(convert).collect(),
            uncles,
            withdrawals,
        }
    }
}

/// A transaction of an OP Stack rollup.
///
/// The refunds of Lagoon have their RLP in `input` (`protocol/lagoon/post-exec.md` of the OP Stack
/// specification). op-alloy writes that form, but reads only one with the members of the payload.
struct OfRollup(OpTxEnvelope);

impl<'de> Deserialize<'de> for OfRollup {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Refunds {
            hash: B256,
            input: Bytes,
        }
        let json = Value::deserialize(deserializer)?;
        let kind = Quantity::deserialize(&json["type"]).ok();
        if kind != Some(Quantity(POST_EXEC_TX_TYPE_ID.into())) || json.get("version").is_some() {
            return OpTxEnvelope::deserialize(json).map(Self).map_err(de::Error::custom);
        }
        let Refunds { hash, input } = Refunds::deserialize(json).map_err(de::Error::custom)?;
        let payload = PostExecPayload::from_rlp_bytes(&input)
            .map_err(|error| de::Error::custom(format!("`input` has no refunds: {error}")))?;
        Ok(Self(OpTxEnvelope::PostExec(Sealed::new_unchecked(payload.into(), hash))))
    }
}

/// Whether `block` belongs to an OP Stack rollup.
fn begins_with_deposit(block: &RawValue) -> bool {
    #[derive(Deserialize)]
    struct Block<'a> {
        #[serde(borrow)]
        transactions: Vec<&'a RawValue>,
    }
    #[derive(Deserialize)]
    struct Typed {
        r#type: Quantity,
    }
    let first = serde_json::from_str(block.get()).ok().and_then(|block: Block<'_>| {
        serde_json::from_str::<Typed>(block.transactions.first()?.get()).ok()
    });
    first.is_some_and(|first| first.r#type.0 == u64::from(DEPOSIT_TX_TYPE_ID))
}

/// A block from the answer of `eth_getBlockByNumber`. All hashes have been checked.
pub(crate) struct RpcBlock {
    /// The list of ommers is empty.
    pub(crate) block: AnyBlock,
    pub(crate) ommer_hashes: Vec<B256>,
}

impl RpcBlock {
    /// Decodes the block at position `place`.
    pub(crate) fn decode<'a>(
        json: Json<'a>,
        field: &'a RawValue,
        place: &JsonPath,
    ) -> Result<Self, Problem> {
        let header: Header = json.decode(field, place)?;
        let block = if begins_with_deposit(field) {
            json.decode::<BlockJson<_>>(field, place)?.map(|OfRollup(it)| Extended::Other(it))
        } else {
            json.decode::<BlockJson<_>>(field, place)?.map(Extended::BuiltIn)
        };
        let hash = header.hash_slow();
        let below = |name: &str| place.join(&name.into()).to_string();
        check_hash(|| below("hash"), block.hash, hash)?;
        for (index, transaction) in block.transactions.iter().enumerate() {
            // The JSON decoder takes the transaction's hash from the file.
            let computed = keccak256(transaction.encoded_2718());
            let at = || below(&format!("transactions[{index}].hash"));
            check_hash(at, hash_of(transaction), computed)?;
        }
        let body = BlockBody {
            transactions: block.transactions,
            ommers: Vec::new(),
            withdrawals: block.withdrawals,
        };
        Ok(Self { block: Block::new(header, body), ommer_hashes: block.uncles })
    }
}

pub(super) fn decode<'a>(
    json: Json<'a>,
    fields: &Fields<'a>,
    chain: &Arc<ChainSpec>,
) -> Result<Capture, Problem> {
    let block = RpcBlock::decode(json, field(fields, "block")?, &"block".into())?;
    let accounts: BTreeMap<Address, AccountJson> =
        json.decode(field(fields, "pre_state")?, &"pre_state".into())?;
    let codes: BTreeMap<B256, Bytes> = json.decode(field(fields, "codes")?, &"codes".into())?;
    let mut all_codes = Vec::with_capacity(codes.len());
    for (stated, code) in codes {
        check_hash(|| format!("codes.{stated}"), stated, keccak256(&code))?;
        all_codes.push(code);
    }
    let hashes: BTreeMap<Quantity, B256> =
        json.decode(field(fields, "block_hashes")?, &"block_hashes".into())?;
    let account = |(address, json): (Address, AccountJson)| {
        let (account, code, storage) = json.into_parts();
        all_codes.extend(code);
        (address, CapturedAccount { account, storage })
    };
    let accounts = accounts.into_iter().map(account).collect();
    Ok(Capture {
        chain: chain.clone(),
        block: encode_block(&block.block),
        ommer_hashes: block.ommer_hashes,
        parent_header: None,
        state: CapturedState::Snapshot(accounts),
        codes: all_codes,
        block_hashes: hashes.into_iter().map(|(number, hash)| (number.0, hash)).collect(),
        access_list: None,
    })
}
