//! Decoders for the JSON formats.

mod chain_test;
mod ethrex;
pub(crate) mod part;
mod rules;
pub(crate) mod snapshot;
pub(crate) mod witness;

use serde::Deserialize;
use serde_json::value::RawValue;

pub use chain_test::{ChainTest, Expectation, PostState, TestBlock};
pub(crate) use rules::Rules;

use self::part::{Outline, Part};
use crate::{
    InputError, InputProblem, Origin,
    capture::Capture,
    error::{Problem, unusable},
    json::{Fields, Format, Json, detect_format, result_of},
};

pub(crate) const ONLY_HASHES: &str = "the block has only the hashes of its transactions: ask for full transactions, with `true` as \
    the second parameter of `eth_getBlockByNumber`, or with `cast block --full --json`";
const NO_STATE: &str = "a block alone has no state for its execution: save its answer of \
    `debug_executionWitness` or its traces of the `prestateTracer` beside it, or use `warpline replay --rpc`";

/// The contents of a JSON document.
pub(crate) enum Decoded {
    Block(Box<Capture>),
    /// A block whose state must still be computed from its traces.
    Traced(Box<Capture>),
    /// One result per case, so that a malformed case does not affect the others.
    ChainTests(Vec<Result<ChainTest, InputError>>),
    /// A document of no known format, with the reason for a caller that has named it.
    Unknown(InputProblem),
}

/// Detects the format of a JSON document and decodes it. `rules` apply to snapshots and witnesses.
pub(crate) fn decode(
    document: &[u8],
    origin: &Origin,
    rules: &Rules,
) -> Result<Decoded, InputError> {
    let locate = |problem: Problem| problem.in_origin(origin.clone());
    let json = Json::new(document);
    let Some(mut fields) = json.fields().map_err(locate)? else {
        return Ok(Decoded::Unknown(why_unknown(document)));
    };
    let translation = ethrex::Translation::of(json, &fields, rules).map_err(locate)?;
    if let Some(translation) = &translation {
        translation.add_to(&mut fields);
    }
    let locate = |problem| locate(only_hashes(&fields).unwrap_or(problem));
    let has = |part: Part| fields.contains_key(part.member());
    match detect_format(&fields) {
        None if has(Part::Block) && (has(Part::Reads) || has(Part::Diffs)) => rules
            .apply(json, &fields, |chain| witness::without_state(json, &fields, chain))
            .map(|capture| Decoded::Traced(Box::new(capture)))
            .map_err(locate),
        None if has(Part::Block) && has(Part::Receipts) => Ok(Decoded::Unknown(unusable(NO_STATE))),
        // A node's refusal stands for a missing input, so a folder must not skip it.
        None if fields.contains_key("jsonrpc")
            && fields.get("result").is_none_or(|it| it.get() == "null")
            && !fields.contains_key("method") =>
        {
            Err(InputError::new(origin.clone(), why_unknown(document)))
        }
        None => Ok(Decoded::Unknown(why_unknown(document))),
        Some(Format::Snapshot) => rules
            .apply(json, &fields, |chain| snapshot::decode(json, &fields, chain))
            .map(|capture| Decoded::Block(Box::new(capture)))
            .map_err(locate),
        Some(Format::Witness) => rules
            .apply(json, &fields, |chain| witness::decode(json, &fields, chain))
            .map(|capture| Decoded::Block(Box::new(capture)))
            .map_err(locate),
        Some(Format::ChainTests) => {
            Ok(Decoded::ChainTests(chain_test::decode(json, &fields, origin)))
        }
    }
}

/// The members that distinguish a block of JSON-RPC from other objects.
#[derive(Deserialize)]
struct BlockOutline<'a> {
    #[serde(rename = "parentHash")]
    _parent_hash: serde::de::IgnoredAny,
    #[serde(borrow)]
    transactions: Vec<&'a RawValue>,
}

impl<'a> BlockOutline<'a> {
    fn of(value: &'a RawValue) -> Option<Self> {
        serde_json::from_str(result_of(value).ok()?.get()).ok()
    }

    fn has_only_hashes(&self) -> bool {
        self.transactions.first().is_some_and(|first| first.get().starts_with('"'))
    }
}

/// The problem of a snapshot or witness whose block has hashes in place of transactions.
fn only_hashes(fields: &Fields<'_>) -> Option<Problem> {
    let block = BlockOutline::of(fields.get("block")?)?;
    block.has_only_hashes().then(|| Problem::at("block.transactions[0]", unusable(ONLY_HASHES)))
}

/// Says what a document of no known format lacks, if it is an answer of a node.
pub(crate) fn why_unknown(document: &[u8]) -> InputProblem {
    let value = serde_json::from_slice(document).ok();
    if let Some(Err(refusal)) = value.map(result_of) {
        return refusal;
    }
    if value.and_then(BlockOutline::of).is_some_and(|block| block.has_only_hashes()) {
        return unusable(format!("{ONLY_HASHES}. Also, {NO_STATE}"));
    }
    match Outline::of(document) {
        Ok(Some(outline)) if outline.part != Part::Empty => unusable(outline.part.lack()),
        _ => InputProblem::UnknownFormat,
    }
}

/// Compares a hash in the input with the hash of its data.
fn check_hash(
    place: impl FnOnce() -> String,
    stated: alloy_primitives::B256,
    computed: alloy_primitives::B256,
) -> Result<(), Problem> {
    if stated == computed {
        return Ok(());
    }
    Err(Problem::at(place(), InputProblem::Hash { stated, computed }))
}

/// A required field. If it holds a whole JSON-RPC answer, as curl saves it, this is the answer's result.
fn field<'a>(fields: &Fields<'a>, name: &'static str) -> Result<&'a RawValue, Problem> {
    let value =
        fields.get(name).ok_or_else(|| Problem::at("", InputProblem::MissingField(name)))?;
    result_of(value).map_err(|problem| Problem::at(name, problem))
}
