//! Decoders for the JSON formats.

mod chain_test;
mod rules;
pub(crate) mod snapshot;
pub(crate) mod witness;

pub use chain_test::{ChainTest, Expectation, PostState, TestBlock};
pub(crate) use rules::Rules;

use crate::{
    InputError, InputProblem, Origin,
    capture::Capture,
    error::Problem,
    json::{Format, Json, detect_format},
};

/// The contents of a JSON document.
pub(crate) enum Decoded {
    Block(Box<Capture>),
    /// One result per case, so that a malformed case does not affect the others.
    ChainTests(Vec<Result<ChainTest, InputError>>),
    Unknown,
}

/// Detects the format of a JSON document and decodes it. `rules` apply to snapshots and witnesses.
pub(crate) fn decode(
    document: &[u8],
    origin: &Origin,
    rules: &Rules,
) -> Result<Decoded, InputError> {
    let locate = |problem: Problem| problem.in_origin(origin.clone());
    let json = Json::new(document);
    let Some(fields) = json.fields().map_err(locate)? else { return Ok(Decoded::Unknown) };
    match detect_format(&fields) {
        None => Ok(Decoded::Unknown),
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
fn field<'a>(
    fields: &crate::json::Fields<'a>,
    name: &'static str,
) -> Result<&'a serde_json::value::RawValue, Problem> {
    let value =
        fields.get(name).ok_or_else(|| Problem::at("", InputProblem::MissingField(name)))?;
    crate::json::result_of(value).map_err(|problem| Problem::at(name, problem))
}
