//! The part of Bitcoin Core's JSON-RPC that wallets and Lightning nodes use.

use std::str::FromStr;

use axum::{Json, Router, extract::State, routing::post};
use bitcoin::{
    Amount, Block, BlockHash, FeeRate, OutPoint, ScriptBuf, Transaction, TxIn, TxOut, Txid,
    consensus::encode::{deserialize_hex, serialize_hex},
    hex::DisplayHex as _,
};
use serde_json::{Value, json};

use crate::chain::{Chain, Refusal, Shared};

/// The codes of Bitcoin Core for unknown blocks and transactions, heights above the newest block,
/// undecodable transactions, refused ones, and those in a block.
const NOT_FOUND: i32 = -5;
const OUT_OF_RANGE: i32 = -8;
const UNREADABLE: i32 = -22;
const REFUSED: i32 = -26;
const IN_BLOCK: i32 = -27;
const OTHER: i32 = -1;
const NO_METHOD: i32 = -32601;

/// The code and the message of an error.
type Failure = (i32, String);

/// Serves `chain`. Every user name and password is right.
pub(crate) fn routes(chain: Shared) -> Router {
    // Lightning nodes send blocks as transactions, so requests can be long.
    let limit = axum::extract::DefaultBodyLimit::max(16 << 20);
    Router::new()
        .route("/", post(answer))
        .merge(crate::esplora::routes())
        .layer(limit)
        .with_state(chain)
}

async fn answer(State(chain): State<Shared>, body: String) -> Json<Value> {
    let chain = &mut *chain.lock();
    Json(match serde_json::from_str(&body) {
        Ok(Value::Array(calls)) => calls.iter().map(|call| answer_one(chain, call)).collect(),
        Ok(call) => answer_one(chain, &call),
        Err(error) => {
            json!({ "id": null, "error": { "code": -32700, "message": error.to_string() } })
        }
    })
}

fn answer_one(chain: &mut Chain, call: &Value) -> Value {
    let method = call["method"].as_str().unwrap_or_default();
    match run(chain, method, &call["params"]) {
        Ok(result) => json!({ "result": result, "error": null, "id": call["id"] }),
        Err((code, message)) => {
            json!({ "result": null, "error": { "code": code, "message": message }, "id": call["id"] })
        }
    }
}

fn run(chain: &mut Chain, method: &str, params: &Value) -> Result<Value, Failure> {
    let (newest, param) = (chain.height(), &params[0]);
    match method {
        "getblockchaininfo" => Ok(json!({
            "chain": "regtest",
            "blocks": newest,
            "headers": newest,
            "bestblockhash": hash_at(chain, newest)?,
            "initialblockdownload": false,
            "pruneheight": chain.first_block,
        })),
        "getblockcount" => Ok(json!(newest)),
        "getbestblockhash" => hash_at(chain, newest),
        "getblockhash" => {
            let height = param.as_u64().and_then(|height| u32::try_from(height).ok());
            hash_at(chain, height.unwrap_or(u32::MAX))
        }
        "getblockheader" => header(chain, parse(param)?, params[1] != false),
        "getblock" => {
            let height = find(chain, parse(param)?)?;
            if height < chain.first_block as usize {
                return Err((OTHER, "Block not available (pruned data)".to_owned()));
            }
            let (block, _) = chain.block(height).ok_or_else(|| not_found("Block not found"))?;
            Ok(if params[1] == 3 { with_spent(chain, block) } else { json!(serialize_hex(block)) })
        }
        "gettxout" => {
            let index = params[1].as_u64().and_then(|index| u32::try_from(index).ok());
            let output = OutPoint::new(parse(param)?, index.unwrap_or(u32::MAX));
            let found = chain.output(&output, params[2] != false);
            Ok(found.map_or(Value::Null, |(output, confirmations)| {
                let mut answer = describe(&output);
                answer["confirmations"] = json!(confirmations);
                answer
            }))
        }
        "getrawmempool" => Ok(chain.pool().iter().map(|it| json!(it.compute_txid())).collect()),
        "getmempoolentry" => {
            entry(chain, parse(param)?).ok_or_else(|| not_found("Transaction not in mempool"))
        }
        "gettxspendingprevout" => {
            let index = param[0]["vout"].as_u64().and_then(|index| u32::try_from(index).ok());
            let output = OutPoint::new(parse(&param[0]["txid"])?, index.unwrap_or(u32::MAX));
            let spends = |it: &&Transaction| it.input.iter().any(|it| it.previous_output == output);
            let id = chain.pool().iter().find(spends).map(Transaction::compute_txid);
            Ok(json!([{ "spendingtxid": id }]))
        }
        "getrawtransaction" => {
            let found = chain.transaction(&parse(param)?);
            let hex = found.map(|transaction| json!(serialize_hex(transaction)));
            hex.ok_or_else(|| not_found("No such mempool or blockchain transaction"))
        }
        "sendrawtransaction" => {
            let transaction = param.as_str().and_then(|hex| deserialize_hex(hex).ok());
            let transaction =
                transaction.ok_or_else(|| (UNREADABLE, "TX decode failed".to_owned()))?;
            chain.send(transaction).map(|id| json!(id)).map_err(|refusal| {
                let code = if refusal == Refusal::Known { IN_BLOCK } else { REFUSED };
                (code, refusal.to_string())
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
            "size": chain.pool().len(),
            "mempoolminfee": btc_per_kvb(chain.fee_rates.0),
            "minrelaytxfee": btc_per_kvb(chain.fee_rates.0),
            "incrementalrelayfee": 0.000_001,
        })),
        _ => Err((NO_METHOD, "Method not found".to_owned())),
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
            let place = OutPoint::new(transaction.compute_txid(), vout);
            if scripts.contains(&output.script_pubkey) && chain.output(&place, false).is_some() {
                unspents.push(json!({
                    "txid": place.txid,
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
fn entry(chain: &Chain, id: Txid) -> Option<Value> {
    let family = chain.family(|it| it.compute_txid() == id);
    let transaction = chain.transaction(family.first()?)?;
    let fees: Amount = family.iter().filter_map(|id| chain.fee(id)).sum();
    let sizes = family.iter().filter_map(|id| chain.transaction(id)).map(Transaction::vsize);
    Some(json!({
        "time": chain.entered(&id)?.1,
        "height": chain.entered(&id)?.0.min(chain.height()),
        "weight": transaction.weight().to_wu(),
        "descendantsize": sizes.sum::<usize>(),
        "fees": { "base": chain.fee(&id).unwrap_or_default().to_btc(), "descendant": fees.to_btc() },
    }))
}

/// A block in which each input contains the output that it spends.
fn with_spent(chain: &Chain, block: &Block) -> Value {
    let input = |input: &TxIn| {
        let OutPoint { txid, vout } = input.previous_output;
        let spent = chain.transaction(&txid).map(|it| describe(&it.output[vout as usize]));
        json!({ "txid": txid, "vout": vout, "prevout": spent })
    };
    let transaction = |it: &Transaction| json!({ "txid": it.compute_txid(), "vin": it.input.iter().map(input).collect::<Vec<_>>() });
    json!({ "tx": block.txdata.iter().map(transaction).collect::<Vec<_>>() })
}

fn describe(output: &TxOut) -> Value {
    json!({ "value": output.value.to_btc(), "scriptPubKey": { "hex": output.script_pubkey } })
}

fn not_found(message: &str) -> Failure {
    (NOT_FOUND, message.to_owned())
}

fn parse<T: FromStr>(param: &Value) -> Result<T, Failure> {
    let parsed = param.as_str().and_then(|text| text.parse().ok());
    parsed.ok_or_else(|| (OUT_OF_RANGE, format!("expected a hash, found {param}")))
}

fn hash_at(chain: &Chain, height: u32) -> Result<Value, Failure> {
    let found = chain.block(height as usize).map(|(block, _)| json!(block.block_hash()));
    found.ok_or_else(|| (OUT_OF_RANGE, "Block height out of range".to_owned()))
}

fn find(chain: &Chain, hash: BlockHash) -> Result<usize, Failure> {
    chain.height_of(&hash).ok_or_else(|| not_found("Block not found"))
}

fn header(chain: &Chain, hash: BlockHash, is_verbose: bool) -> Result<Value, Failure> {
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
