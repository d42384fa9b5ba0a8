//! Blocks with an execution witness: `{block, witness: {state, codes, headers}}`. The witness has
//! the form that `debug_executionWitness` returns. The block is RLP, `{header, body}`, or the answer of `eth_getBlockByNumber`.
//!
//! A witness needs no trust, because hashes link all of its parts to the block. The block contains
//! the hash of the parent header, which contains the state root. Every header contains the hash of
//! the header before it, and codes are identified by their hashes. The preimages (`keys`) are
//! ignored.

use std::{collections::BTreeMap, sync::Arc};

use alloy_consensus::Header;
use alloy_primitives::{B256, Bytes, keccak256};
use serde::{
    Deserialize, Deserializer,
    de::{
        self,
        value::{MapAccessDeserializer, SeqAccessDeserializer},
    },
};
use warpline_chain::ChainSpec;

use super::{ethrex::header_and_body, field, snapshot::RpcBlock};
use crate::{
    InputProblem, JsonPath,
    any_block::decode_any,
    block::BlockDecodeError,
    capture::{Capture, CapturedState, encode_block},
    error::Problem,
    json::{Fields, Json},
};

/// The answer of `debug_executionWitness`.
#[derive(Deserialize)]
pub(crate) struct WitnessJson {
    #[serde(deserialize_with = "list_or_map")]
    state: Vec<Bytes>,
    #[serde(deserialize_with = "list_or_map")]
    codes: Vec<Bytes>,
    pub(crate) headers: Vec<HeaderJson>,
}

/// An ancestor header. Nodes return one of two forms.
pub(crate) enum HeaderJson {
    Rlp(Bytes),
    Object(Box<Header>),
}

pub(super) fn decode<'a>(
    json: Json<'a>,
    fields: &Fields<'a>,
    chain: &Arc<ChainSpec>,
) -> Result<Capture, Problem> {
    let Capture { block: rlp, ommer_hashes, .. } = without_state(json, fields, chain)?;
    let (block, _) = decode_any(&rlp).map_err(|error| Problem::at("block", error))?;
    let witness: WitnessJson = json.decode(field(fields, "witness")?, &"witness".into())?;
    Ok(Capture { ommer_hashes, ..witness.capture(rlp, block.header.parent_hash, chain)? })
}

/// The member `block`, as RLP or JSON, on an empty state.
pub(super) fn without_state<'a>(
    json: Json<'a>,
    fields: &Fields<'a>,
    chain: &Arc<ChainSpec>,
) -> Result<Capture, Problem> {
    let block = field(fields, "block")?;
    let place = JsonPath::from("block");
    let members: Fields<'_> = serde_json::from_str(block.get()).unwrap_or_default();
    let (rlp, ommer_hashes) = if members.contains_key("body") {
        (encode_block(&header_and_body(json, block, &place)?), Vec::new())
    } else if block.get().starts_with('{') {
        let RpcBlock { block, ommer_hashes } = RpcBlock::decode(json, block, &place)?;
        (encode_block(&block), ommer_hashes)
    } else {
        (json.decode(block, &place)?, Vec::new())
    };
    Ok(Capture {
        chain: chain.clone(),
        block: rlp,
        ommer_hashes,
        parent_header: None,
        state: CapturedState::Snapshot(BTreeMap::new()),
        codes: Vec::new(),
        block_hashes: BTreeMap::new(),
        access_list: None,
    })
}

impl WitnessJson {
    /// The hash of the newest readable header, which must be the block's parent.
    pub(super) fn newest_hash(self) -> Option<B256> {
        let headers = self.headers.into_iter().filter_map(|it| it.decode().ok());
        headers.max_by_key(|(header, _)| header.number).map(|(_, hash)| hash)
    }

    /// Makes a capture of the block `rlp`, whose parent has the hash `parent_hash`.
    pub(crate) fn capture(
        self,
        rlp: Bytes,
        parent_hash: B256,
        chain: &Arc<ChainSpec>,
    ) -> Result<Capture, Problem> {
        let (parent_header, block_hashes) = link_headers(parent_hash, self.headers)
            .map_err(|problem| problem.below(&JsonPath::from("witness")))?;
        Ok(Capture {
            chain: chain.clone(),
            block: rlp,
            ommer_hashes: Vec::new(),
            parent_header: Some(parent_header),
            state: CapturedState::Witness(self.state),
            codes: self.codes,
            block_hashes,
            access_list: None,
        })
    }
}

/// Checks that `headers` are the block's ancestors without a gap, in any order. Returns the parent
/// header and all hashes by number.
fn link_headers(
    parent_hash: B256,
    headers: Vec<HeaderJson>,
) -> Result<(Header, BTreeMap<u64, B256>), Problem> {
    let mut ancestors = Vec::with_capacity(headers.len());
    for (index, header) in headers.into_iter().enumerate() {
        let (header, hash) =
            header.decode().map_err(|error| Problem::at(header_place(index), error))?;
        ancestors.push((index, header, hash));
    }
    // Some nodes list the oldest header first.
    ancestors.sort_by_key(|(_, header, _)| std::cmp::Reverse(header.number));
    let mut known = BTreeMap::new();
    let mut expected = parent_hash;
    for (index, header, found) in &ancestors {
        if *found != expected {
            let problem = InputProblem::HeaderChain { expected, found: *found };
            return Err(Problem::at(header_place(*index), problem));
        }
        known.insert(header.number, *found);
        expected = header.parent_hash;
    }
    match ancestors.into_iter().next() {
        Some((_, parent, _)) => Ok((parent, known)),
        None => Err(Problem::at("headers", InputProblem::NoParentHeader { parent: parent_hash })),
    }
}

/// Reads a list, or an object by hash as from op-geth. Its keys follow from its values.
fn list_or_map<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Bytes>, D::Error> {
    struct Visitor;

    impl<'de> de::Visitor<'de> for Visitor {
        type Value = Vec<Bytes>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a sequence, or an object by hash")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
            Vec::deserialize(SeqAccessDeserializer::new(list))
        }

        fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
            let map = BTreeMap::<B256, Bytes>::deserialize(MapAccessDeserializer::new(map))?;
            Ok(map.into_values().collect())
        }
    }

    deserializer.deserialize_any(Visitor)
}

fn header_place(index: usize) -> String {
    format!("headers[{index}]")
}

impl From<Header> for HeaderJson {
    fn from(header: Header) -> Self {
        Self::Object(Box::new(header))
    }
}

impl HeaderJson {
    fn decode(self) -> Result<(Header, B256), BlockDecodeError> {
        match self {
            Self::Object(header) => {
                let hash = header.hash_slow();
                Ok((*header, hash))
            }
            Self::Rlp(rlp) => {
                let header = alloy_rlp::decode_exact(&rlp)?;
                Ok((header, keccak256(&rlp)))
            }
        }
    }
}

impl<'de> Deserialize<'de> for HeaderJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;

        impl<'de> de::Visitor<'de> for Visitor {
            type Value = HeaderJson;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a header, as RLP in hex or as an object")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
                text.parse().map(HeaderJson::Rlp).map_err(E::custom)
            }

            fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                Header::deserialize(MapAccessDeserializer::new(map))
                    .map(|header| HeaderJson::Object(Box::new(header)))
            }
        }

        deserializer.deserialize_any(Visitor)
    }
}
