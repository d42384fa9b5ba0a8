//! Describes calls, events and errors with the names from contracts' ABIs.

use std::{collections::BTreeMap, fmt::Write as _, fs, io, path::Path};

use alloy_dyn_abi::{DynSolValue, EventExt as _, JsonAbiExt as _};
use alloy_json_abi::{Error, Event, Function, JsonAbi, Param};
use alloy_primitives::{B256, Bytes, hex};
use serde::Deserialize;
use serde_json::{Value, json};
use warpline_analysis::bytecode::{Names, Signature};
use warpline_limits::{FileLimit, without_bom};
use warpline_primitives::signatures;

/// Folders below this depth are not read.
const MAX_DEPTH: usize = 8;
/// Longer texts are cut.
const MAX_TEXT: usize = 4_000;
/// Longer data is not decoded. Its parts can overlap, so that a text would be much longer than the data.
const MAX_DATA: usize = 32 << 10;

/// Names of contracts, functions, events and errors. By default those that many contracts share.
#[derive(Clone, Debug)]
pub struct Abis {
    functions: BTreeMap<[u8; 4], Function>,
    errors: BTreeMap<[u8; 4], Error>,
    /// Events with the same topic can differ in what is indexed.
    events: BTreeMap<B256, Vec<Event>>,
    contracts: Vec<Contract>,
}

/// A contract of a project.
#[derive(Clone, Debug)]
struct Contract {
    name: String,
    code: Vec<u8>,
    /// The parts of the code that are known only after the deployment.
    gaps: Vec<(usize, usize)>,
}

/// The code in an artefact of foundry or Hardhat.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Code {
    object: String,
    immutable_references: BTreeMap<String, Vec<Gap>>,
    link_references: BTreeMap<String, BTreeMap<String, Vec<Gap>>>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
struct Gap {
    start: usize,
    length: usize,
}

impl Default for Abis {
    fn default() -> Self {
        let mut abis = Self {
            functions: BTreeMap::new(),
            errors: BTreeMap::new(),
            events: BTreeMap::new(),
            contracts: Vec::new(),
        };
        let parse = |kind: &str, text: &str| JsonAbi::parse([&*format!("{kind} {text}")]);
        for (kind, texts) in [
            ("function", signatures::FUNCTIONS),
            ("event", signatures::EVENTS),
            ("error", signatures::ERRORS),
        ] {
            texts.iter().filter_map(|text| parse(kind, text).ok()).for_each(|abi| abis.add(abi));
        }
        abis
    }
}

impl Abis {
    /// Adds the artefacts of foundry or Hardhat in a folder, such as `out` or `artifacts`.
    ///
    /// # Errors
    /// Fails if the folder cannot be read, or has a JSON file above 64 MiB.
    /// Files without an ABI are ignored.
    pub fn read(&mut self, folder: &Path) -> io::Result<()> {
        let mut folders = vec![(folder.to_owned(), 0)];
        while let Some((folder, depth)) = folders.pop() {
            for entry in fs::read_dir(folder)? {
                let path = entry?.path();
                let name = path.file_stem().unwrap_or_default().to_string_lossy();
                if path.is_dir() {
                    // This folder has the compiler's input and output of the whole project.
                    if depth < MAX_DEPTH && name != "build-info" {
                        folders.push((path, depth + 1));
                    }
                } else if path.extension().is_some_and(|ending| ending == "json") {
                    match FileLimit::CONTRACT.read(&path) {
                        Ok(json) => self.add_artefact(&name, &without_bom(json)),
                        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                            let message = format!("{}: {error}", path.display());
                            return Err(io::Error::new(error.kind(), message));
                        }
                        Err(error) => tracing::warn!(path = %path.display(), %error, "skipped"),
                    }
                }
            }
        }
        Ok(())
    }

    /// The number of contracts from artefacts.
    pub fn contracts(&self) -> usize {
        self.contracts.len()
    }

    fn add_artefact(&mut self, name: &str, json: &[u8]) {
        let Ok(mut artefact) = serde_json::from_slice::<Value>(json) else { return };
        let Ok(abi) = serde_json::from_value(artefact["abi"].take()) else { return };
        self.add(abi);
        // Hardhat writes the code as a text, and its gaps beside it.
        let code = match &artefact["deployedBytecode"] {
            Value::String(object) => json_object(object, &artefact),
            code => code.clone(),
        };
        let Code { object, immutable_references, link_references } =
            serde_json::from_value(code).unwrap_or_default();
        let linked = link_references.into_values().flat_map(BTreeMap::into_values);
        let gaps: Vec<_> = immutable_references.into_values().chain(linked).flatten().collect();
        let gaps = gaps.iter().map(|gap| (gap.start, gap.start + gap.length)).collect();
        // Names of libraries stand where their addresses will be.
        let object = object.replace(|c: char| !c.is_ascii_hexdigit() && c != 'x', "0");
        if let Ok(code) = hex::decode(&object)
            && !code.is_empty()
        {
            self.contracts.push(Contract { name: name.to_owned(), code, gaps });
        }
    }

    /// Adds the functions, events and errors of a contract. They replace others with the same selector.
    fn add(&mut self, abi: JsonAbi) {
        for function in abi.functions.into_values().flatten() {
            self.functions.insert(function.selector().0, function);
        }
        for error in abi.errors.into_values().flatten() {
            self.errors.insert(error.selector().0, error);
        }
        for event in abi.events.into_values().flatten() {
            self.events.entry(event.selector()).or_default().insert(0, event);
        }
    }

    /// The signatures of all functions.
    pub fn functions(&self) -> impl Iterator<Item = String> {
        self.functions.values().map(Function::signature)
    }

    /// The names of the functions and their arguments.
    pub(crate) fn names(&self) -> Names {
        let signature = |function: &Function| {
            let inputs = function.inputs.iter();
            let arguments = inputs.map(|it| (it.name.clone(), it.selector_type().into_owned()));
            Signature { name: function.name.clone(), arguments: arguments.collect() }
        };
        let functions = self.functions.iter().map(|(selector, it)| (*selector, signature(it)));
        Names { functions: functions.collect(), ..Names::default() }
    }

    /// The name of the contract with this code.
    pub fn contract(&self, code: &[u8]) -> Option<&str> {
        let found = self.contracts.iter().find(|contract| contract.has(code));
        found.map(|contract| &*contract.name)
    }

    /// Describes a call, such as `transfer(to: 0x…, amount: 5)`.
    pub fn call(&self, input: &[u8]) -> Option<String> {
        let (selector, data) = split(input)?;
        let function = self.functions.get(selector)?;
        let values = function.abi_decode_input(data).ok()?;
        Some(described(&function.name, &function.inputs, &values))
    }

    /// Describes the output of a call with this input.
    pub fn output(&self, input: &[u8], output: &[u8]) -> Option<String> {
        use alloy_dyn_abi::FunctionExt as _;
        let function = self.functions.get(input.first_chunk::<4>()?)?;
        let output = Some(output).filter(|output| output.len() <= MAX_DATA)?;
        let values = function.abi_decode_output(output).ok()?;
        (!values.is_empty()).then(|| cut(values.iter().map(text).collect::<Vec<_>>().join(", ")))
    }

    /// Describes the output of a reverted call.
    pub fn error(&self, output: &[u8]) -> Option<String> {
        let (selector, data) = split(output)?;
        let error = self.errors.get(selector)?;
        let values = error.abi_decode_input(data).ok()?;
        match (&*error.name, &values[..]) {
            ("Error", [DynSolValue::String(reason)]) => Some(cut(reason.clone())),
            _ => Some(described(&error.name, &error.inputs, &values)),
        }
    }

    /// Describes an event.
    pub fn event(&self, topics: &[B256], data: &Bytes) -> Option<String> {
        let data = Some(data).filter(|data| data.len() <= MAX_DATA)?;
        let decode = |event: &Event| {
            let decoded = event.decode_log_parts(topics.iter().copied(), data).ok()?;
            let (mut indexed, mut body) = (decoded.indexed.into_iter(), decoded.body.into_iter());
            let next = |input: &alloy_json_abi::EventParam| {
                if input.indexed { indexed.next() } else { body.next() }
            };
            let values: Vec<_> = event.inputs.iter().filter_map(next).collect();
            let names = event.inputs.iter().map(|input| &*input.name);
            Some(cut(listed(&event.name, names, &values)))
        };
        self.events.get(topics.first()?)?.iter().find_map(decode)
    }
}

/// The parts of Hardhat's artefact in foundry's form.
fn json_object(object: &str, artefact: &Value) -> Value {
    let part = |name| artefact.get(name).filter(|it| it.is_object()).cloned();
    json!({
        "object": object,
        "immutableReferences": part("immutableReferences").unwrap_or_else(|| json!({})),
        "linkReferences": part("deployedLinkReferences").unwrap_or_else(|| json!({})),
    })
}

impl Contract {
    fn has(&self, code: &[u8]) -> bool {
        if self.code.len() != code.len() {
            return false;
        }
        let is_gap = |at: &usize| self.gaps.iter().any(|(start, end)| (start..end).contains(&at));
        let mut differences = (0..code.len()).filter(|at| self.code[*at] != code[*at]);
        differences.all(|at| is_gap(&at))
    }
}

/// The selector and the data after it.
fn split(input: &[u8]) -> Option<(&[u8; 4], &[u8])> {
    input.split_first_chunk().filter(|(_, data)| data.len() <= MAX_DATA)
}

fn described(name: &str, inputs: &[Param], values: &[DynSolValue]) -> String {
    cut(listed(name, inputs.iter().map(|input| &*input.name), values))
}

fn listed<'n>(name: &str, names: impl Iterator<Item = &'n str>, values: &[DynSolValue]) -> String {
    let named = names.zip(values).map(|(name, value)| match name {
        "" => text(value),
        name => format!("{name}: {}", text(value)),
    });
    format!("{name}({})", named.collect::<Vec<_>>().join(", "))
}

fn text(value: &DynSolValue) -> String {
    match value {
        DynSolValue::Bool(value) => value.to_string(),
        DynSolValue::Int(value, _) => value.to_string(),
        DynSolValue::Uint(value, _) => value.to_string(),
        DynSolValue::FixedBytes(word, size) => hex::encode_prefixed(&word[..*size]),
        DynSolValue::Address(address) => address.to_string(),
        DynSolValue::Function(function) => hex::encode_prefixed(function),
        DynSolValue::Bytes(bytes) => hex::encode_prefixed(bytes),
        DynSolValue::String(text) => format!("{text:?}"),
        DynSolValue::Array(values) | DynSolValue::FixedArray(values) => {
            format!("[{}]", values.iter().map(self::text).collect::<Vec<_>>().join(", "))
        }
        DynSolValue::Tuple(values) | DynSolValue::CustomStruct { tuple: values, .. } => {
            format!("({})", values.iter().map(self::text).collect::<Vec<_>>().join(", "))
        }
    }
}

fn cut(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(MAX_TEXT) {
        let rest = text.len() - end;
        text.truncate(end);
        let _ = write!(text, "… ({rest} more)");
    }
    text
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, U256, keccak256};

    use super::*;

    #[test]
    fn known_calls_events_and_errors_are_described() {
        let abis = Abis::default();
        assert_eq!(abis.functions.len(), signatures::FUNCTIONS.len());
        assert_eq!(abis.errors.len(), signatures::ERRORS.len());
        assert_eq!(abis.events.values().map(Vec::len).sum::<usize>(), signatures::EVENTS.len());
        let (to, amount) = (Address::repeat_byte(1).into_word(), B256::from(U256::from(5)));
        let input = [&keccak256("transfer(address,uint256)")[..4], &to[..], &amount[..]].concat();
        let address = "0x0101010101010101010101010101010101010101";
        let call = format!("transfer(to: {address}, amount: 5)");
        assert_eq!(abis.call(&input), Some(call));
        assert_eq!(abis.call(&input[..40]), None);
        assert_eq!(abis.output(&input, &B256::with_last_byte(1)[..]), None);

        let topic = keccak256("Transfer(address,address,uint256)");
        let coin = abis.event(&[topic, to, to], &amount.to_vec().into()).unwrap();
        assert_eq!(coin, format!("Transfer(from: {address}, to: {address}, amount: 5)"));
        let item = abis.event(&[topic, to, to, amount], &Bytes::new()).unwrap();
        assert!(item.ends_with("id: 5)"), "{item}");

        let reason = Error::parse("error Error(string)").unwrap();
        let output = reason.abi_encode_input(&[DynSolValue::String("<b>no</b>".into())]).unwrap();
        assert_eq!(abis.error(&output).as_deref(), Some("<b>no</b>"));
    }

    #[test]
    fn a_contract_is_known_by_its_code() {
        let mut abis = Abis::default();
        let foundry = br#"{"abi": [{"type": "function", "name": "f", "inputs": [], "outputs": [],
            "stateMutability": "view"}], "deployedBytecode": {"object": "0x6001000000ff",
            "immutableReferences": {"7": [{"start": 2, "length": 3}]}}}"#;
        abis.add_artefact("Token", foundry);
        abis.add_artefact("Other", br#"{"abi": [], "deployedBytecode": "0x60026003"}"#);
        abis.add_artefact("cache", b"{}");
        assert_eq!(abis.contract(&hex!("6001aabbccff")), Some("Token"));
        assert_eq!(abis.contract(&hex!("6001aabbccfe")), None);
        assert_eq!(abis.contract(&hex!("60026003")), Some("Other"));
        assert_eq!(abis.call(&keccak256("f()")[..4]).as_deref(), Some("f()"));
    }
}
