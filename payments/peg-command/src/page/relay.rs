//! The chain's JSON-RPC for the page and for browser wallets: a short list of methods, with limits.
//!
//! The node behind it may offer more, such as `debug` or `admin`. Visitors reach none of that.

use std::sync::Arc;

use alloy_primitives::{U64, U256};
use anyhow::{Context as _, ensure};
use axum::{Json, body::Bytes, extract::State};
use serde_json::{Value, json};
use warpline_limits::JsonLimit;

use super::{ApiError, MAX_RESPONSE_BYTES, Page};

pub(super) const PATH: &str = "/wallet/rpc";
/// The most calls in a batch.
const MAX_CALLS: usize = 50;
/// The most gas of a call or an estimate.
const MAX_GAS: u64 = 5_000_000;
/// The most blocks of `eth_feeHistory`.
const MAX_FEE_BLOCKS: u64 = 128;

/// The allowed methods, each with its maximum number of parameters. Further parameters would be
/// state overrides.
const METHODS: [(&str, usize); 18] = [
    ("eth_blockNumber", 0),
    ("eth_call", 2),
    ("eth_chainId", 0),
    ("eth_estimateGas", 2),
    ("eth_feeHistory", 3),
    ("eth_gasPrice", 0),
    ("eth_getBalance", 2),
    ("eth_getBlockByHash", 2),
    ("eth_getBlockByNumber", 2),
    ("eth_getCertificates", 1),
    ("eth_getCode", 2),
    ("eth_getTransactionByHash", 1),
    ("eth_getTransactionCount", 2),
    ("eth_getTransactionReceipt", 1),
    ("eth_maxPriorityFeePerGas", 0),
    ("eth_sendRawTransaction", 1),
    ("eth_syncing", 0),
    ("net_version", 0),
];

pub(super) async fn relay(
    State(page): State<Arc<Page>>,
    body: Bytes,
) -> Result<Json<Value>, ApiError> {
    page.run(move |page| {
        JsonLimit::PAYMENT.check(&body)?;
        match serde_json::from_slice(&body).context("the request is not JSON")? {
            Value::Array(calls) => {
                ensure!(
                    (1..=MAX_CALLS).contains(&calls.len()),
                    "a batch has 1 to {MAX_CALLS} calls"
                );
                Ok(forward(page, &calls)?.into())
            }
            call => Ok(forward(page, &[call])?.swap_remove(0)),
        }
    })
    .await
}

/// Forwards the allowed calls, and returns one response for each call.
fn forward(page: &Page, calls: &[Value]) -> anyhow::Result<Vec<Value>> {
    let checked: Vec<_> = calls.iter().map(check).collect();
    let allowed: Vec<_> =
        checked.iter().flatten().map(|(method, params)| (*method, params)).collect();
    let responses = match allowed.is_empty() {
        true => Vec::new(),
        false => {
            page.rpc.send(&allowed).context("the chain's node gives no answer within the limits")?
        }
    };
    // `page.rpc` splits a batch whose response is too long, so its limit for one response does not bound the total
    // size.
    let bytes: u64 = responses.iter().flatten().map(|it| it.get().len() as u64).sum();
    ensure!(
        bytes <= MAX_RESPONSE_BYTES,
        "the answer is longer than {MAX_RESPONSE_BYTES} bytes: ask for less"
    );
    let (mut responses, mut all) = (responses.into_iter(), Vec::new());
    for (call, checked) in calls.iter().zip(&checked) {
        let (member, value) = match checked {
            Err((code, message)) => ("error", json!({ "code": code, "message": message })),
            Ok(_) => match responses.next().context("the chain's node has left out an answer")? {
                Ok(result) => ("result", serde_json::from_str(result.get())?),
                Err(it) => {
                    ("error", json!({ "code": it.code, "message": it.message, "data": it.data }))
                }
            },
        };
        all.push(json!({ "jsonrpc": "2.0", "id": call["id"], member: value }));
    }
    Ok(all)
}

/// The method and the parameters for the node, or the code and the message of an error.
fn check(call: &Value) -> Result<(&'static str, Value), (i64, String)> {
    let known = METHODS.iter().find(|(name, _)| call["method"] == *name);
    let &(method, max_params) =
        known.ok_or((-32601, "the operator does not relay this method".to_owned()))?;
    let invalid = |message: String| Err((-32602, message));
    let mut params = match &call["params"] {
        Value::Null => Vec::new(),
        Value::Array(params) if params.len() <= max_params => params.clone(),
        _ => {
            return invalid(format!(
                "the operator relays {method} with a list of at most {max_params} parameters"
            ));
        }
    };
    let is_within = |value: &Value, max: u64| {
        serde_json::from_value::<U256>(value.clone()).is_ok_and(|it| it <= U256::from(max))
    };
    match (method, params.first_mut()) {
        ("eth_call" | "eth_estimateGas", Some(Value::Object(call))) => {
            let gas = call.entry("gas").or_insert(Value::Null);
            if gas.is_null() {
                *gas = json!(U64::from(MAX_GAS));
            } else if !is_within(gas, MAX_GAS) {
                return invalid(format!("the operator relays calls with at most {MAX_GAS} gas"));
            }
        }
        ("eth_call" | "eth_estimateGas", _) => return invalid("expected a call".to_owned()),
        ("eth_feeHistory", Some(blocks)) if !is_within(blocks, MAX_FEE_BLOCKS) => {
            return invalid(format!(
                "the operator relays the fees of at most {MAX_FEE_BLOCKS} blocks"
            ));
        }
        _ => {}
    }
    Ok((method, params.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_methods_pass_and_calls_get_a_gas_limit() {
        let checked = |method: &str, params| check(&json!({ "method": method, "params": params }));
        let limited = json!([{ "gas": "0x4c4b40" }, "latest"]);
        assert_eq!(checked("eth_call", json!([{}, "latest"])), Ok(("eth_call", limited)));
        assert_eq!(checked("eth_chainId", Value::Null), Ok(("eth_chainId", json!([]))));
        checked("eth_feeHistory", json!([5, "latest", [50]])).unwrap();
        for (method, params, code) in [
            ("eth_sendTransaction", json!([{}]), -32601),
            ("debug_traceCall", json!([{}]), -32601),
            ("eth_getLogs", json!([{}]), -32601),
            ("eth_call", json!([{}, "latest", {}]), -32602),
            ("eth_call", json!({ "call": {} }), -32602),
            ("eth_estimateGas", json!([{ "gas": "0x4c4b41" }]), -32602),
            ("eth_feeHistory", json!(["0x81", "latest"]), -32602),
        ] {
            assert_eq!(checked(method, params).unwrap_err().0, code, "{method}");
        }
    }
}
