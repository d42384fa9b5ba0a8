//! Reads the contracts in the output of foundry, Hardhat and solc.

use std::collections::BTreeMap;

use alloy_json_abi::JsonAbi;
use alloy_primitives::hex;
use serde::Deserialize;
use serde_json::Value;
use warpline_analysis::layout::{Layout, LayoutError, printable};

/// `PUSH32 0`: solc leaves it where the constructor puts an immutable variable.
const IMMUTABLE: [u8; 33] = {
    let mut bytes = [0; 33];
    bytes[0] = 0x7f;
    bytes
};

/// One contract of a file.
#[derive(Debug)]
pub(super) struct Artefact {
    pub(super) name: String,
    pub(super) abi: JsonAbi,
    /// Empty for an interface.
    pub(super) code: Code,
    /// Empty if the file has none.
    pub(super) layout: Result<Layout, LayoutError>,
}

/// The code of a contract before its deployment.
#[derive(Clone, Debug, Default)]
pub(super) struct Code {
    pub(super) bytes: Vec<u8>,
    /// The parts of the code that are known only after the deployment.
    gaps: Vec<(usize, usize)>,
}

/// The parts of a file that describe contracts. Sources and syntax trees, which are most of a
/// `build-info` file, are skipped without being held in memory.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct File {
    /// A `build-info` file has solc's output here.
    output: Option<Output>,
    /// solc's output: by source file and name, or by `FILE:NAME` with `--combined-json`.
    contracts: Value,
    abi: Value,
    deployed_bytecode: Value,
    evm: Value,
    storage_layout: Value,
    immutable_references: Value,
    deployed_link_references: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Output {
    contracts: Value,
}

#[derive(Clone, Copy, Debug, Deserialize)]
struct Gap {
    start: usize,
    length: usize,
}

/// The contracts in a file. `name` is for a file that describes a single one.
pub(super) fn read(name: &str, json: &[u8]) -> serde_json::Result<Vec<Artefact>> {
    let file: File = serde_json::from_slice(json)?;
    let contracts = file.output.as_ref().map_or(&file.contracts, |output| &output.contracts);
    let Some(contracts) = contracts.as_object() else {
        let code = either(&file.deployed_bytecode, &file.evm["deployedBytecode"]);
        // Hardhat writes the code as a text, and its gaps beside it.
        let code = Code::new(code, [&file.immutable_references, &file.deployed_link_references]);
        return Ok(Artefact::new(name, &file.abi, code, &file.storage_layout)
            .into_iter()
            .collect());
    };
    let named = contracts.iter().flat_map(|(source, entry)| match entry.get("abi") {
        Some(abi) if !abi.is_object() => vec![(source.rsplit(':').next().unwrap_or(source), entry)],
        _ => entry.as_object().into_iter().flatten().map(|(name, it)| (&**name, it)).collect(),
    });
    let artefacts = named.filter_map(|(name, contract): (&str, &Value)| {
        let code = either(&contract["evm"]["deployedBytecode"], &contract["bin-runtime"]);
        let layout = either(&contract["storageLayout"], &contract["storage-layout"]);
        Artefact::new(name, &contract["abi"], Code::new(code, [&Value::Null; 2]), layout)
    });
    Ok(artefacts.collect())
}

const fn either<'v>(one: &'v Value, other: &'v Value) -> &'v Value {
    if matches!(one, Value::Null) { other } else { one }
}

impl Artefact {
    /// `None` without a valid ABI.
    fn new(name: &str, abi: &Value, code: Code, layout: &Value) -> Option<Self> {
        let layout =
            if layout.is_null() { Ok(Layout::default()) } else { Layout::from_json(layout) };
        Some(Self { name: printable(name), abi: JsonAbi::deserialize(abi).ok()?, code, layout })
    }
}

impl Code {
    /// Reads digits, or an object with the digits and their gaps. `references` are the immutable
    /// variables and the libraries, if they stand beside `code`.
    fn new(code: &Value, references: [&Value; 2]) -> Self {
        type Gaps = BTreeMap<String, Vec<Gap>>;
        let digits = either(&code["object"], code).as_str().unwrap_or_default();
        // Names of libraries stand where their addresses will be.
        let digits = digits.trim().trim_start_matches("0x");
        let digits = digits.replace(|c: char| !c.is_ascii_hexdigit(), "0");
        let bytes = hex::decode(digits).unwrap_or_default();
        let immutables = Gaps::deserialize(either(&code["immutableReferences"], references[0]));
        // Hardhat 2 and `--combined-json` do not list the immutable variables.
        let immutables: Vec<_> = immutables.map_or_else(
            |_| {
                let found = bytes.windows(33).enumerate().filter(|(_, it)| **it == IMMUTABLE);
                found.map(|(at, _)| Gap { start: at + 1, length: 32 }).collect()
            },
            |listed| listed.into_values().flatten().collect(),
        );
        let links = either(&code["linkReferences"], references[1]);
        let links = BTreeMap::<String, Gaps>::deserialize(links).unwrap_or_default();
        let gaps = links.into_values().flat_map(BTreeMap::into_values).flatten().chain(immutables);
        let gaps = gaps.map(|gap| (gap.start, gap.start.saturating_add(gap.length))).collect();
        Self { bytes, gaps }
    }

    /// Whether a deployment of this code can give `code`.
    pub(super) fn matches(&self, code: &[u8]) -> bool {
        if self.bytes.len() != code.len() {
            return false;
        }
        let is_gap = |at: &usize| self.gaps.iter().any(|(start, end)| (start..end).contains(&at));
        let mut differences = (0..code.len()).filter(|at| self.bytes[*at] != code[*at]);
        differences.all(|at| is_gap(&at))
    }
}
