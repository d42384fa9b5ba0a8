//! Names from a JSON ABI and a storage layout.

use std::{collections::BTreeMap, path::Path};

use alloy_json_abi::Function;
use alloy_primitives::U256;
use anyhow::{Context as _, bail};
use serde::Deserialize as _;
use serde_json::Value;
use warpline_analysis::bytecode::{Names, Signature, Variable};
use warpline_limits::FileLimit;
use warpline_primitives::signatures;

/// Reads the names in a file.
pub(super) fn read(path: &Path) -> anyhow::Result<Names> {
    let name = || path.display().to_string();
    let text =
        FileLimit::CONTRACT.read_text(path).with_context(|| format!("cannot read {}", name()))?;
    let json: Value =
        serde_json::from_str(&text).with_context(|| format!("{} is not valid JSON", name()))?;
    let names = of_artefact(&json).with_context(name)?;
    if names == Names::default() {
        bail!("{}: neither an ABI nor a storage layout", name());
    }
    Ok(names)
}

/// The names in an ABI or an artefact. Empty if there are none.
pub(super) fn of_artefact(json: &Value) -> anyhow::Result<Names> {
    let mut names = Names::default();
    let abi = json.as_array().or_else(|| json.get("abi").and_then(Value::as_array));
    for item in abi.into_iter().flatten() {
        if item.get("type").and_then(Value::as_str) == Some("function") {
            let function: Function =
                Function::deserialize(item).context("a function of the ABI")?;
            names.functions.insert(function.selector().0, signature(function));
        }
    }
    let layout = json.get("storageLayout");
    // solc nests the list in an object, together with the types.
    let list = layout.and_then(|it| it.as_array().or_else(|| it.get("storage")?.as_array()));
    let types = layout.and_then(|it| it.get("types"));
    for item in list.into_iter().flatten() {
        names.variables.push(variable(item, types).context("a variable of the storage layout")?);
    }
    Ok(names)
}

/// The functions that many contracts share, and those in `given`, which take precedence.
pub(super) fn with_common(given: Names) -> Names {
    let parse = |text: &&str| Function::parse(text).ok();
    let common = signatures::FUNCTIONS.iter().filter_map(parse);
    let mut functions: BTreeMap<_, _> =
        common.map(|function| (function.selector().0, signature(function))).collect();
    functions.extend(given.functions);
    Names { functions, ..given }
}

fn signature(function: Function) -> Signature {
    let inputs = function.inputs.into_iter();
    let arguments = inputs.map(|input| (input.name.clone(), input.selector_type().into_owned()));
    Signature { name: function.name, arguments: arguments.collect() }
}

fn variable(item: &Value, types: Option<&Value>) -> anyhow::Result<Variable> {
    let kind = text(item, "type")?;
    let described = types.and_then(|types| types.get(kind));
    let bytes = match described.and_then(|it| it.get("numberOfBytes")) {
        Some(bytes) => u32::try_from(number(bytes)?).unwrap_or(u32::MAX),
        None => bytes_of(kind),
    };
    let offset = item.get("offset").map_or(Ok(U256::ZERO), number)?;
    Ok(Variable {
        label: text(item, "label")?.to_owned(),
        slot: number(item.get("slot").context("no `slot`")?)?,
        offset: u32::try_from(offset).context("an `offset` beyond the slot")?,
        bytes,
    })
}

/// Size of an elementary type in bytes; 32 for an unknown type.
fn bytes_of(kind: &str) -> u32 {
    let bits = |prefix| kind.strip_prefix(prefix).and_then(|bits: &str| bits.parse::<u32>().ok());
    match kind {
        "bool" => 1,
        "address" | "address payable" => 20,
        _ => match (bits("uint").or_else(|| bits("int")), bits("bytes")) {
            (Some(bits), _) => bits / 8,
            (_, Some(bytes)) => bytes,
            _ if kind.starts_with("contract ") => 20,
            _ => 32,
        },
    }
}

fn text<'v>(item: &'v Value, member: &str) -> anyhow::Result<&'v str> {
    item.get(member).and_then(Value::as_str).with_context(|| format!("no `{member}`"))
}

/// A number, written as a JSON number or a string.
fn number(value: &Value) -> anyhow::Result<U256> {
    match value {
        Value::Number(number) => Ok(U256::from(number.as_u64().context("not a natural number")?)),
        Value::String(digits) => digits.parse().context("not a number"),
        _ => bail!("not a number"),
    }
}
