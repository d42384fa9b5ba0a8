//! The part of Bitcoin Core's JSON-RPC that wallets and Lightning nodes use.

use std::str::FromStr;

use axum::{Json, Router, extract::State, routing::post};
use bitcoin::{
    Amount, Block, BlockHash, FeeRate, OutPoint, ScriptBuf, Transaction, TxIn, TxOut, Txid,
    consensus::encode::{deserialize_hex, serialize_hex},
    hex::DisplayHex as _,
};
use serde_json::{Value, json};

use crate::chain::{Chain, RejectReason, SharedChain};

/// The codes of Bitcoin Core for unknown blocks and transactions, heights above the newest block,
/// undecodable transactions, refused ones, and those in a block.
const NOT_FOUND: i32 = -5;
const OUT_OF_RANGE: i32 = -8;
const DESERIALIZATION_ERROR: i32 = -22;
const VERIFY_REJECTED: i32 = -26;
const ALREADY_IN_CHAIN: i32 = -27;
const MISC_ERROR: i32 = -1;
const METHOD_NOT_FOUND: i32 = -32601;

/// The code and the message of an error.
type RpcError = (i32, String);

/// Serves `chain`, and accepts any credentials.
pub(crate) fn routes(chain: SharedChain) -> Router {
    // A request with raw transactions can exceed axum's default limit.
    let limit = axum::extract::DefaultBodyLimit::max(16 << 20);
    Router::new()
        .route("/", post(handle_request))
        .merge(crate::esplora::routes())
        .layer(limit)
        .with_state(chain)
}

async fn handle_request(State(chain): State<SharedChain>, body: String) -> Json<Value> {
    let chain = &mut *chain.lock();
    Json(match serde_json::from_str(&body) {
        Ok(Value::Array(calls)) => calls.iter().map(|call| handle_call(chain, call)).collect(),
        Ok(call) => handle_call(chain, &call),
        Err(error) => {
            json!({ "id": null, "error": { "code": -32700, "message": error.to_string() } })
        }
    })
}

fn handle_call(chain: &mut Chain, call: &Value) -> Value {
    let method = call["method"].as_str().unwrap_or_default();
    match dispatch(chain, method, &call["params"]) {
        Ok(result) => json!({ "result": result, "error": null, "id": call["id"] }),
        Err((code, message)) => {
            json!({ "result": null, "error": { "code": code, "message": message }, "id": call["id"] })
        }
    }
}

fn dispatch(chain: &mut Chain, method: &str, params: &Value) -> Result<Value, RpcError> {
    let (tip_height, param) = (chain.height(), &params[0]);
    match method {
        "getblockchaininfo" => Ok(json!({
            "chain": "regtest",
            "blocks": tip_height,
            "headers": tip_height,
            "bestblockhash": hash_at(chain, tip_height)?,
            "initialblockdownload": false,
            "pruneheight": chain.prune_height,
        })),
        "getblockcount" => Ok(json!(tip_height)),
        "getbestblockhash" => hash_at(chain, tip_height),
        "getblockhash" => {
            let height = param.as_u64().and_then(|height| u32::try_from(height).ok());
            hash_at(chain, height.unwrap_or(u32::MAX))
        }
        "getblockheader" => header(chain, parse(param)?, params[1] != false),
        "getblock" => {
            let height = find(chain, parse(param)?)?;
            if height < chain.prune_height as usize {
                return Err((MISC_ERROR, "Block not available (pruned data)".to_owned()));
            }
            let (block, _) = chain.block(height).ok_or_else(|| not_found("Block not found"))?;
            Ok(if params[1] == 3 {
                block_with_prevouts(chain, block)
            } else {
                json!(serialize_hex(block))
            })
        }
        "gettxout" => {
            let index = params[1].as_u64().and_then(|index| u32::try_from(index).ok());
            let output = OutPoint::new(parse(param)?, index.unwrap_or(u32::MAX));
            let found = chain.output(&output, params[2] != false);
            Ok(found.map_or(Value::Null, |(output, confirmations)| {
                let mut answer = output_json(&output);
                answer["confirmations"] = json!(confirmations);
                answer["coinbase"] = json!(false);
                answer
            }))
        }
        "getrawmempool" => Ok(chain.mempool().iter().map(|it| json!(it.compute_txid())).collect()),
        "getmempoolentry" => mempool_entry(chain, parse(param)?)
            .ok_or_else(|| not_found("Transaction not in mempool")),
        "gettxspendingprevout" => {
            let index = param[0]["vout"].as_u64().and_then(|index| u32::try_from(index).ok());
            let output = OutPoint::new(parse(&param[0]["txid"])?, index.unwrap_or(u32::MAX));
            let spends = |it: &&Transaction| it.input.iter().any(|it| it.previous_output == output);
            let id = chain.mempool().iter().find(spends).map(Transaction::compute_txid);
            Ok(json!([{ "spendingtxid": id }]))
        }
        "getrawtransaction" => {
            let found = chain.transaction(&parse(param)?);
            let hex = found.map(|transaction| json!(serialize_hex(transaction)));
            hex.ok_or_else(|| not_found("No such mempool or blockchain transaction"))
        }
        "sendrawtransaction" => {
            let transaction = param.as_str().and_then(|hex| deserialize_hex(hex).ok());
            let transaction = transaction
                .ok_or_else(|| (DESERIALIZATION_ERROR, "TX decode failed".to_owned()))?;
            chain.send(transaction).map(|id| json!(id)).map_err(|reason| {
                let code =
                    if reason == RejectReason::Known { ALREADY_IN_CHAIN } else { VERIFY_REJECTED };
                (code, reason.to_string())
            })
        }
        "scantxoutset" => Ok(scan(chain, &params[1])),
        "uptime" => Ok(json!(chain.time().saturating_sub(chain.started_at))),
        "estimatesmartfee" => Ok(match chain.fee_rates.1 {
            Some(rate) => json!({ "feerate": btc_per_kvb(rate), "blocks": 2 }),
            None => json!({ "errors": ["Insufficient data or no feerate found"], "blocks": 0 }),
        }),
        "getmempoolinfo" => Ok(json!({
            "loaded": true,
            "size": chain.mempool().len(),
            "mempoolminfee": btc_per_kvb(chain.fee_rates.0),
            "minrelaytxfee": btc_per_kvb(chain.fee_rates.0),
            "incrementalrelayfee": 0.000_001,
        })),
        _ => Err((METHOD_NOT_FOUND, "Method not found".to_owned())),
    }
}

/// The confirmed unspent outputs of descriptors of the form `raw(HEX)`.
fn scan(chain: &Chain, descriptors: &Value) -> Value {
    let script = |it: &Value| {
        ScriptBuf::from_hex(it.as_str()?.strip_prefix("raw(")?.strip_suffix(')')?).ok()
    };
    let scripts: Vec<_> = descriptors.as_array().into_iter().flatten().filter_map(script).collect();
    let mut unspents = Vec::new();
    for (transaction, height) in chain.history(|it| scripts.iter().any(|script| script == it)) {
        for (vout, output) in (0..).zip(&transaction.output) {
            let outpoint = OutPoint::new(transaction.compute_txid(), vout);
            if scripts.contains(&output.script_pubkey) && chain.output(&outpoint, false).is_some() {
                unspents.push(json!({
                    "txid": outpoint.txid,
                    "vout": vout,
                    "scriptPubKey": output.script_pubkey,
                    "amount": output.value.to_btc(),
                    "height": height,
                }));
            }
        }
    }
    json!({ "success": true, "unspents": unspents })
}

pub(crate) fn btc_per_kvb(rate: FeeRate) -> f64 {
    Amount::from_sat(rate.to_sat_per_kwu().saturating_mul(4)).to_btc()
}

/// The mempool's entry of a transaction.
fn mempool_entry(chain: &Chain, id: Txid) -> Option<Value> {
    let with_descendants = chain.with_descendants(|it| it.compute_txid() == id);
    let transaction = chain.transaction(with_descendants.first()?)?;
    let fees: Amount = with_descendants.iter().filter_map(|id| chain.fee(id)).sum();
    let sizes =
        with_descendants.iter().filter_map(|id| chain.transaction(id)).map(Transaction::vsize);
    Some(json!({
        "time": chain.mempool_entry_at(&id)?.1,
        "height": chain.mempool_entry_at(&id)?.0.min(chain.height()),
        "weight": transaction.weight().to_wu(),
        "descendantsize": sizes.sum::<usize>(),
        "fees": { "base": chain.fee(&id).unwrap_or_default().to_btc(), "descendant": fees.to_btc() },
    }))
}

/// A block in which each input contains the output that it spends.
fn block_with_prevouts(chain: &Chain, block: &Block) -> Value {
    let input = |input: &TxIn| {
        let OutPoint { txid, vout } = input.previous_output;
        let spent = chain.transaction(&txid).map(|it| output_json(&it.output[vout as usize]));
        json!({ "txid": txid, "vout": vout, "prevout": spent })
    };
    let transaction = |it: &Transaction| json!({ "txid": it.compute_txid(), "vin": it.input.iter().map(input).collect::<Vec<_>>() });
    json!({ "tx": block.txdata.iter().map(transaction).collect::<Vec<_>>() })
}

fn output_json(output: &TxOut) -> Value {
    json!({ "value": output.value.to_btc(), "scriptPubKey": { "hex": output.script_pubkey } })
}

fn not_found(message: &str) -> RpcError {
    (NOT_FOUND, message.to_owned())
}

fn parse<T: FromStr>(param: &Value) -> Result<T, RpcError> {
    let parsed = param.as_str().and_then(|text| text.parse().ok());
    parsed.ok_or_else(|| (OUT_OF_RANGE, format!("expected a hash, found {param}")))
}

fn hash_at(chain: &Chain, height: u32) -> Result<Value, RpcError> {
    let found = chain.block(height as usize).map(|(block, _)| json!(block.block_hash()));
    found.ok_or_else(|| (OUT_OF_RANGE, "Block height out of range".to_owned()))
}

fn find(chain: &Chain, hash: BlockHash) -> Result<usize, RpcError> {
    chain.height_of(&hash).ok_or_else(|| not_found("Block not found"))
}

fn header(chain: &Chain, hash: BlockHash, is_verbose: bool) -> Result<Value, RpcError> {
    let (height, header, work) = chain.header(&hash).ok_or_else(|| not_found("Block not found"))?;
    if !is_verbose {
        return Ok(json!(serialize_hex(&header)));
    }
    let mut answer = json!({
        "hash": hash,
        "height": height,
        "version": header.version.to_consensus(),
        "merkleroot": header.merkle_root,
        "time": header.time,
        "nonce": header.nonce,
        "bits": format!("{:08x}", header.bits.to_consensus()),
        "chainwork": work.to_be_bytes().to_lower_hex_string(),
    });
    if height > 0 {
        answer["previousblockhash"] = json!(header.prev_blockhash);
    }
    Ok(answer)
}
