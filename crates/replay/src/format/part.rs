//! Recognises a file with one answer of a node, which is only a part of an input.
//!
//! It reads only the members that all chains have. The decoders of the joined parts check the rest.

use std::{borrow::Cow, collections::BTreeMap};

use alloy_primitives::{Address, B256, Bytes, hex};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, value::RawValue};

use super::{BlockOutline, NO_STATE, witness::WitnessJson};
use crate::{
    JsonPath,
    any_block::{decode_any, hash_of},
    error::Problem,
    json::{Fields, Json, Quantity, detect_format, result_of},
};

/// The kind of a saved answer.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Block,
    Witness,
    /// The `prestateTracer` without `diffMode`.
    Reads,
    /// The `prestateTracer` with `diffMode`.
    Diffs,
    Receipts,
    /// An empty list: the traces or receipts of any block without transactions.
    Empty,
}

impl Part {
    /// Its name in the joined document.
    pub(crate) const fn member(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::Witness => "witness",
            Self::Reads | Self::Empty => "traced_reads",
            Self::Diffs => "traced_diffs",
            Self::Receipts => "block_receipts",
        }
    }

    /// What this part lacks if it is alone.
    pub const fn lack(self) -> &'static str {
        match self {
            Self::Block => NO_STATE,
            Self::Witness => {
                "a witness needs its block, the child of its newest header: add the answer of \
                 `eth_getBlockByNumber` or `debug_getRawBlock` to the inputs"
            }
            Self::Reads | Self::Diffs | Self::Receipts => {
                "traces and receipts need the block with their transactions: add the answer of \
                 `eth_getBlockByNumber` to the inputs"
            }
            Self::Empty => "an empty list is not a known format",
        }
    }
}

/// A part, and the hashes that link it to the others.
pub(crate) struct Outline {
    pub(crate) part: Part,
    /// Of a block.
    pub(crate) hash: Option<B256>,
    /// Of a block as JSON.
    pub(crate) chain_id: Option<u64>,
    /// Of a block or a witness.
    pub(crate) parent: Option<B256>,
    /// Of a block, traces or receipts.
    pub(crate) first_transaction: Option<B256>,
}

impl Outline {
    const fn new(part: Part) -> Self {
        Self { part, hash: None, chain_id: None, parent: None, first_transaction: None }
    }

    /// `None` if the document is no part. Fails for a damaged witness, or damaged RLP.
    pub(crate) fn of(document: &[u8]) -> Result<Option<Self>, Problem> {
        if is_surely_whole(document) {
            return Ok(None);
        }
        let text = as_json(document);
        let Some(value) = serde_json::from_slice(&text).ok().and_then(|it| result_of(it).ok())
        else {
            return Ok(None);
        };
        match value.get().as_bytes().first() {
            Some(b'"') => Self::of_rlp(value),
            Some(b'[') => Ok(Self::of_list(value)),
            _ => Self::of_object(Json::new(&text), value),
        }
    }

    pub(crate) fn links(&self) -> impl Iterator<Item = B256> {
        self.parent.into_iter().chain(self.first_transaction)
    }

    fn of_rlp(value: &RawValue) -> Result<Option<Self>, Problem> {
        let Some(rlp) = read::<Bytes>(value).filter(|it| starts_with_block(it)) else {
            return Ok(None);
        };
        let (block, hash) = decode_any(&rlp).map_err(|error| Problem::at("", error))?;
        Ok(Some(Self {
            hash: Some(hash),
            parent: Some(block.header.parent_hash),
            first_transaction: block.body.transactions.first().map(hash_of),
            ..Self::new(Part::Block)
        }))
    }

    fn of_object<'a>(json: Json<'a>, value: &'a RawValue) -> Result<Option<Self>, Problem> {
        let Some(fields) = read(value).filter(|it| detect_format(it).is_none()) else {
            return Ok(None);
        };
        let has = |name| fields.contains_key(name);
        if has("state") && has("codes") && (has("headers") || has("keys")) {
            let witness: WitnessJson = json.decode(value, &JsonPath::root())?;
            return Ok(Some(Self { parent: witness.newest_hash(), ..Self::new(Part::Witness) }));
        }
        Ok(BlockOutline::of(value).map(|BlockOutline { transactions, .. }| {
            let chain_id = |it: &&RawValue| member::<Quantity>(&read(it)?, "chainId");
            let hash = |it: &&RawValue| read(it).or_else(|| member(&read(it)?, "hash"));
            let mut ids = transactions.iter().filter_map(chain_id).map(|id| id.0);
            Self {
                part: Part::Block,
                hash: member(&fields, "hash"),
                chain_id: ids.find(|id| *id != 0),
                parent: member(&fields, "parentHash"),
                first_transaction: transactions.first().and_then(hash),
            }
        }))
    }

    fn of_list(value: &RawValue) -> Option<Self> {
        let entries: Vec<Fields<'_>> = read(value)?;
        let Some(first) = entries.first() else { return Some(Self::new(Part::Empty)) };
        if first.contains_key("gasUsed") {
            let first_transaction = Some(member(first, "transactionHash")?);
            return Some(Self { first_transaction, ..Self::new(Part::Receipts) });
        }
        // The trace of a chain's own transaction may be empty, or an error.
        let results = entries.iter().filter_map(|it| member(it, "result"));
        let name = results.flat_map(BTreeMap::<String, IgnoredAny>::into_keys).next()?;
        let part = match &*name {
            "pre" | "post" => Part::Diffs,
            _ => name.parse::<Address>().ok().and(Some(Part::Reads))?,
        };
        Some(Self { first_transaction: member(first, "txHash"), ..Self::new(part) })
    }
}

/// Puts a block in RLP, binary or in hex, into a JSON string. Other documents stay as they are.
pub(crate) fn as_json(document: &[u8]) -> Cow<'_, [u8]> {
    let rlp = match starts_with_block(document) {
        true => Some(document.to_vec()),
        false if matches!(document.trim_ascii().first(), Some(b'0' | b'f' | b'F')) => {
            hex::decode(document.trim_ascii()).ok()
        }
        false => None,
    };
    let quote = |rlp| Value::from(hex::encode_prefixed(rlp)).to_string().into_bytes().into();
    rlp.map_or(document.into(), quote)
}

/// Whether a file that starts with `head` starts with an encoded block. A block is a list, its first
/// element is the header, and the first element of the header is the parent hash.
pub(crate) fn starts_with_block(head: &[u8]) -> bool {
    fn payload(list: &[u8]) -> Option<&[u8]> {
        let length_bytes = list.first()?.checked_sub(0xf7).filter(|length| *length > 0)?;
        list.get(1 + usize::from(length_bytes)..)
    }
    const HASH: u8 = 0x80 + 32;
    payload(head).and_then(payload).is_some_and(|header| header.first() == Some(&HASH))
}

/// Whether the first member shows a whole input. This saves a pass over most files.
fn is_surely_whole(document: &[u8]) -> bool {
    let mut pieces = document.split(|byte| *byte == b'"').map(<[u8]>::trim_ascii);
    match [pieces.next(), pieces.next(), pieces.next()] {
        [_, Some(b"result" | b"state" | b"codes" | b"keys" | b"headers"), _] => false,
        [Some(b"{"), Some(name), Some([b':', value @ ..])] => {
            name == b"block" || value.trim_ascii() == b"{"
        }
        _ => false,
    }
}

fn read<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Option<T> {
    serde_json::from_str(value.get()).ok()
}

fn member<'a, T: Deserialize<'a>>(fields: &Fields<'a>, name: &str) -> Option<T> {
    read(fields.get(name)?)
}
