//! Test accounts and the faucet, which exist only on regtest.
//!
//! The keys are hashes of public words. No option loads another key, so these routes can never sign for an
//! account of a real user.

use std::{sync::Arc, time::Duration};

use alloy_consensus::TxEip1559;
use alloy_eips::eip2718::Encodable2718 as _;
use alloy_primitives::{Address, B256, Bytes, U64, U128, U256, eip191_hash_message, keccak256};
use anyhow::{Context as _, bail};
use axum::Router;
use serde::Deserialize;
use serde_json::{Value, json};
use warpline_http::{Client, Request, Settings};
use warpline_primitives::Key;

use super::{Page, api::json_route};

/// The keys of `--page.test-accounts`: the Keccak-256 hashes of `warpline test account 1`, `… 2` and `… 3`.
pub fn test_accounts() -> [Key; 3] {
    [1, 2, 3].map(|number| Key::new(keccak256(format!("warpline test account {number}"))))
}

pub(super) fn account_routes() -> Router<Arc<Page>> {
    Router::new()
        .route("/wallet/test/sign", json_route(sign))
        .route("/wallet/test/typed", json_route(sign_typed))
        .route("/wallet/test/send", json_route(send))
}

pub(super) fn faucet_routes() -> Router<Arc<Page>> {
    Router::new()
        .route("/wallet/faucet/bitcoin", json_route(|page, body| faucet(page, "/bitcoin", &body)))
        .route("/wallet/faucet/address", json_route(|page, body| faucet(page, "/address", &body)))
        .route("/wallet/faucet/dollars", json_route(|page, body| faucet(page, "/dollars", &body)))
        .route("/wallet/faucet/invoice", json_route(|page, body| faucet(page, "/invoice", &body)))
        .route(
            "/wallet/faucet/lightning",
            json_route(|page, body| faucet(page, "/lightning", &body)),
        )
}

fn key(account: Address) -> anyhow::Result<Key> {
    test_accounts().into_iter().find(|it| it.address == account).context("this is no test account")
}

#[derive(Deserialize)]
struct SignParams {
    account: Address,
    message: Bytes,
}

/// Answers as `personal_sign` does.
fn sign(_: &Page, SignParams { account, message }: SignParams) -> anyhow::Result<Value> {
    Ok(json!(Bytes::from(key(account)?.sign_hash(eip191_hash_message(message)).as_bytes())))
}

#[derive(Deserialize)]
struct SignTypedParams {
    account: Address,
    typed: alloy_dyn_abi::TypedData,
}

/// Answers as `eth_signTypedData_v4` does.
fn sign_typed(
    _: &Page,
    SignTypedParams { account, typed }: SignTypedParams,
) -> anyhow::Result<Value> {
    Ok(json!(Bytes::from(key(account)?.sign_hash(typed.eip712_signing_hash()?).as_bytes())))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TransactionRequest {
    from: Address,
    to: Address,
    value: U256,
    data: Bytes,
    nonce: U64,
    gas: U64,
    max_fee_per_gas: U128,
    max_priority_fee_per_gas: U128,
}

/// Answers as `eth_sendTransaction` does.
fn send(page: &Page, it: TransactionRequest) -> anyhow::Result<Value> {
    let signed = key(it.from)?.sign(TxEip1559 {
        chain_id: page.chain_id()?,
        nonce: it.nonce.to(),
        gas_limit: it.gas.to(),
        max_fee_per_gas: it.max_fee_per_gas.to(),
        max_priority_fee_per_gas: it.max_priority_fee_per_gas.to(),
        to: it.to.into(),
        value: it.value,
        access_list: Default::default(),
        input: it.data,
    });
    let encoded = Bytes::from(signed.inner().encoded_2718());
    Ok(json!(page.node.ask::<B256>("eth_sendRawTransaction", json!([encoded]))?))
}

fn faucet(page: &Page, path: &str, body: &Value) -> anyhow::Result<Value> {
    let url = page.faucet.as_deref().context("this operator has no faucet")?;
    let client = Client::new(Settings { retries: 0, ..Settings::within(Duration::from_secs(20)) });
    let request = Request::post(url, body.to_string()).path(path);
    let response = client.send(&request).context("the faucet does not answer")?;
    let document: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    if !response.is_success() {
        bail!("{}", document["error"].as_str().unwrap_or("the faucet refuses"));
    }
    Ok(document)
}
