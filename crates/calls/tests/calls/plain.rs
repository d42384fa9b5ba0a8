//! Brings the output of revm-inspectors and ours to a common form, without details that only Geth
//! has.

use std::{collections::BTreeMap, ops::Range};

use alloy_primitives::{Address, B256, U64};
use revm::state::EvmState;
use serde_json::{Value, json};
use warpline_primitives::RecoveredBlock;

/// The log of opcodes, without the empty fields that Geth omits.
pub(crate) fn without_nothing(mut said: Value) -> Value {
    for step in said.get_mut("structLogs").and_then(Value::as_array_mut).into_iter().flatten() {
        let step = step.as_object_mut().unwrap();
        let is_nothing = |value: &Value| *value == json!([]) || *value == "0x" || *value == 0;
        for name in ["memory", "returnData", "refund"] {
            if step.get(name).is_some_and(is_nothing) {
                step.remove(name);
            }
        }
    }
    said
}

/// Gives the logs of `callTracer` the `indices` of their receipt, in the order of execution.
pub(crate) fn number_logs(frame: &mut Value, indices: &mut Range<usize>) {
    if let Some(root) = frame.get_mut("callTracer") {
        return number_logs(root, indices);
    }
    if frame["error"].is_string() {
        frame.as_object_mut().unwrap().remove("logs");
    }
    for position in 0_usize.. {
        let logs = frame.get_mut("logs").and_then(Value::as_array_mut).into_iter().flatten();
        for log in logs.filter(|log| log["position"] == json!(U64::from(position))) {
            log["index"] = json!(U64::from(indices.next().unwrap()));
        }
        let Some(call) = frame.get_mut("calls").and_then(|it| it.get_mut(position)) else { break };
        number_logs(call, indices);
    }
}

/// Adds to the diff of `prestateTracer` the code that is cleared, and all read slots of a destroyed account.
pub(crate) fn complete_diff(diff: &mut Value, state: &EvmState) {
    for (address, account) in BTreeMap::from_iter(state) {
        let key = format!("{address:#x}");
        if account.is_selfdestructed() && diff["pre"][&key].is_object() {
            for (slot, value) in BTreeMap::from_iter(&account.storage) {
                diff["pre"][&key]["storage"][B256::from(*slot).to_string()] =
                    json!(B256::from(value.original_value));
            }
        } else if account.info.is_empty_code_hash() && diff["pre"][&key]["code"].is_string() {
            diff["post"][&key]["code"] = json!("0x");
        }
    }
}

/// The frames of `callTracer` as a list, for the transaction at an index.
pub(crate) fn flat(root: &Value, place: (&RecoveredBlock, usize)) -> Value {
    let mut list = Vec::new();
    flatten(root, &[], place, &mut list);
    json!(list)
}

fn flatten(frame: &Value, path: &[usize], place: (&RecoveredBlock, usize), list: &mut Vec<Value>) {
    let (block, index) = place;
    let calls: Vec<&Value> = frame["calls"].as_array().into_iter().flatten().collect();
    let is_left_out = |call: &Value| {
        let is_call = matches!(call["type"].as_str(), Some("CALL" | "STATICCALL"));
        is_call && is_precompile(&call["to"])
    };
    let calls: Vec<_> = calls.into_iter().filter(|call| !is_left_out(call)).collect();
    let value = match &frame["value"] {
        Value::Null => json!("0x0"),
        value => value.clone(),
    };
    let output = match &frame["output"] {
        Value::Null => json!("0x"),
        output => output.clone(),
    };
    let kind = frame["type"].as_str().unwrap();
    let (kind, action, result) = match kind {
        "CREATE" | "CREATE2" => (
            "create",
            json!({ "from": frame["from"], "gas": frame["gas"], "init": frame["input"], "value": value }),
            json!({ "address": frame["to"], "code": output, "gasUsed": frame["gasUsed"] }),
        ),
        "SELFDESTRUCT" => (
            "suicide",
            json!({ "address": frame["from"], "balance": value, "refundAddress": frame["to"] }),
            Value::Null,
        ),
        kind => (
            "call",
            json!({
                "callType": kind.to_lowercase(), "from": frame["from"], "gas": frame["gas"],
                "input": frame["input"], "to": frame["to"], "value": value,
            }),
            json!({ "gasUsed": frame["gasUsed"], "output": output }),
        ),
    };
    let has_result = matches!(frame["error"].as_str(), None | Some("execution reverted"));
    list.push(json!({
        "action": action, "blockHash": block.hash, "blockNumber": block.number(),
        "error": frame["error"], "result": if has_result { result } else { Value::Null },
        "subtraces": calls.len(), "traceAddress": path,
        "transactionHash": block.transactions[index].inner().tx_hash(),
        "transactionPosition": index, "type": kind,
    }));
    for (at, call) in calls.into_iter().enumerate() {
        let path: Vec<_> = path.iter().copied().chain([at]).collect();
        flatten(call, &path, place, list);
    }
}

fn is_precompile(address: &Value) -> bool {
    let address: Address = serde_json::from_value(address.clone()).unwrap();
    (B256::with_last_byte(1)..=B256::with_last_byte(0x11)).contains(&address.into_word())
}

/// Removes the details of errors, and accounts that were empty before. Checks and removes code hashes, which the plain
/// tracer lacks.
pub(crate) fn without_details(mut said: Value) -> Value {
    match &mut said {
        Value::Object(object) => {
            if let Some(error) = object.get_mut("error").filter(|error| error.is_string()) {
                *error = json!(kind_of(error.as_str().unwrap()));
            }
            if let Some((hash, code)) = object.remove("codeHash").zip(object.get("code")) {
                let code = alloy_primitives::hex::decode(code.as_str().unwrap()).unwrap();
                assert_eq!(hash, json!(alloy_primitives::keccak256(code)));
            }
            if let Some(pre) = object.get_mut("pre") {
                let is_empty = |account: &Value| *account == json!({ "balance": "0x0" });
                pre.as_object_mut().unwrap().retain(|_, account| !is_empty(account));
            }
            for value in object.values_mut() {
                *value = without_details(value.take());
            }
        }
        Value::Array(array) => {
            for value in array {
                *value = without_details(value.take());
            }
        }
        _ => {}
    }
    said
}

fn kind_of(error: &str) -> &str {
    match error {
        "contract creation code storage out of gas" | "gas uint64 overflow" => "out of gas",
        "Out of stack" => "stack limit reached",
        error => ["out of gas", "invalid opcode", "stack underflow", "stack limit reached"]
            .into_iter()
            .find(|kind| error.starts_with(kind))
            .unwrap_or(error),
    }
}
