//! The JSON endpoints of the wallet page. They are no public API: the page and the routes change
//! together.
//!
//! The operator's server does the work that needs cryptography or a parser, so the scripts need no library.

use std::{fmt::Write as _, sync::Arc};

use alloy_primitives::{Address, B256, Bytes, Signature, U256, hex};
use alloy_sol_types::{SolCall as _, SolStruct as _, sol};
use anyhow::{Context as _, bail, ensure};
use axum::{
    Json, Router,
    extract::State,
    routing::{MethodRouter, post},
};
use bitcoin::Script;
use qrcode::{Color, EcLevel, QrCode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use warpline_coin::peg::withdrawCall;
use warpline_contracts::SWAP_ADDRESS;
use warpline_federation::PEG_ADDRESS;
use warpline_input::CheckedAddress;

use super::{Page, testing::test_accounts};
use crate::{
    account::history::Search,
    pay::{
        destination::{Destination, Payer},
        swap::{Swap, Terms},
    },
};

/// The most blocks with entries in one page of a history.
const HISTORY_BLOCKS: usize = 20;
/// The quiet zone around a QR code, in modules.
const QR_BORDER: usize = 3;

pub(super) fn routes() -> Router<Arc<Page>> {
    Router::new()
        .route("/wallet/settings", json_route(settings))
        .route("/wallet/history", json_route(history))
        .route("/wallet/deposits", json_route(deposits))
        .route("/wallet/owner", json_route(owner))
        .route("/wallet/has-key", json_route(has_key))
        .route("/wallet/destination", json_route(destination))
        .route("/wallet/quote", json_route(quote))
        .route("/wallet/order", json_route(order))
        .route("/wallet/qr", json_route(qr))
}

/// A route with JSON in both directions. Other sites cannot call it, because its content type needs a preflight.
pub(super) fn json_route<Q: DeserializeOwned + Send + 'static>(
    handler: fn(&Page, Q) -> anyhow::Result<Value>,
) -> MethodRouter<Arc<Page>> {
    post(move |State(page): State<Arc<Page>>, Json(params): Json<Q>| {
        page.run(move |page| handler(page, params))
    })
}

#[derive(Deserialize)]
struct NoParams {}

fn settings(page: &Page, NoParams {}: NoParams) -> anyhow::Result<Value> {
    let test_accounts = test_accounts().map(|it| it.address.to_string());
    let cap = warpline_coin::chosen_gas_cap().map_err(anyhow::Error::msg)?;
    let cap = cap.or(page.peg.rules().caps_gas_price.then_some(warpline_coin::USUAL_CAP));
    let weaknesses = crate::weakness::disclosed(&page.peg, &page.operator.present_operators());
    Ok(json!({
        "weaknesses": weaknesses.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "chain_id": page.chain_id()?,
        "network": page.peg.network,
        "confirmations": page.peg.confirmations,
        "emergency": page.peg.emergency,
        "block_tag": if page.peg.rules().is_countersigned { "finalized" } else { "latest" },
        "max_gas_price": cap.map(|it| it.to_string()),
        "peg": PEG_ADDRESS,
        "swap": SWAP_ADDRESS,
        "market": page.market,
        "tokens": page.tokens,
        "pool": page.pool,
        "unlock_warning": warpline_coin::confidential::WARNING,
        "has_hub": page.hub.is_some(),
        "has_faucet": page.faucet.is_some(),
        "test_accounts": if page.has_test_accounts { &test_accounts[..] } else { &[] },
    }))
}

#[derive(Deserialize)]
struct HistoryParams {
    account: CheckedAddress,
    after: u64,
    up_to: Option<u64>,
}

/// An account's history, with decoded swaps and withdrawal requests, and with EIP-55 addresses.
fn history(
    page: &Page,
    HistoryParams { account: CheckedAddress(account), after, up_to }: HistoryParams,
) -> anyhow::Result<Value> {
    let up_to = match up_to {
        None if page.peg.rules().is_countersigned => Some(page.node.newest()?.number.to()),
        chosen => chosen,
    };
    let search = Search {
        node: &page.node,
        account,
        sent_only: false,
        max_blocks: HISTORY_BLOCKS,
        since: 0,
    };
    let history = search.run(after, up_to)?;
    let mut response = json!(history);
    for (index, entry) in history.entries.iter().enumerate() {
        let Some(it) = &entry.transaction else { continue };
        let row = &mut response["entries"][index];
        let other = if it.from == account { it.to } else { Some(it.from) };
        row["other"] = json!(other.map(|it| it.to_string()));
        match it.to {
            Some(SWAP_ADDRESS) => {
                row["swap"] = json!(Swap::locked_by(it.from, it.value, &it.input))
            }
            Some(PEG_ADDRESS) => {
                row["withdrawal"] = json!(withdrawal(page, &it.input, entry.topic))
            }
            _ => {}
        }
    }
    response["account"] = account.to_string().into();
    Ok(response)
}

/// The peg-out request that a call of the peg's contract has made. `topic` has its number.
fn withdrawal(page: &Page, input: &[u8], topic: Option<B256>) -> Option<Value> {
    let call = withdrawCall::abi_decode(input).ok()?;
    let address =
        bitcoin::Address::from_script(Script::from_bytes(&call.script), page.peg.network).ok()?;
    let id: u64 = U256::from_be_bytes(topic?.0).saturating_to();
    Some(json!({ "id": id, "address": address.to_string(), "max_fee_sat": call.maxFee }))
}

#[derive(Deserialize)]
struct AccountParams {
    account: CheckedAddress,
}

fn deposits(
    page: &Page,
    AccountParams { account: CheckedAddress(account) }: AccountParams,
) -> anyhow::Result<Value> {
    Ok(json!(page.operator.deposits_of(account)))
}

#[derive(Deserialize)]
struct SignedMessage {
    account: CheckedAddress,
    message: Bytes,
    signature: Bytes,
}

/// The x-only public key of an account. Wallets do not tell it, but a signature (EIP-191) reveals it.
fn owner(
    _: &Page,
    SignedMessage { account: CheckedAddress(account), message, signature }: SignedMessage,
) -> anyhow::Result<Value> {
    let key = Signature::from_raw(&signature).and_then(|it| it.recover_from_msg(&message)).ok();
    let key = key.filter(|key| Address::from_public_key(key) == account).context(
        "the signature is not from this account's own key, so you could not reclaim a deposit. Use an \
         account with a private key, not a smart contract",
    )?;
    Ok(hex::encode(&key.to_encoded_point(true).as_bytes()[1..]).into())
}

#[derive(Deserialize)]
struct HasKeyParams {
    account: CheckedAddress,
    purpose: String,
    signature: Bytes,
}

/// Whether the account's own key has signed a test message. A Safe multisig answers with an owner's
/// signature instead, and its owners can change.
fn has_key(
    page: &Page,
    HasKeyParams { account: CheckedAddress(account), purpose, signature }: HasKeyParams,
) -> anyhow::Result<Value> {
    sol! {
        struct Check {
            string purpose;
        }
    }
    let domain = warpline_coin::confidential::domain(
        page.chain_id()?,
        page.pool.context("this operator offers no pool")?,
    );
    let hash = Check { purpose }.eip712_signing_hash(&domain);
    let signer =
        Signature::from_raw(&signature).and_then(|it| it.recover_address_from_prehash(&hash));
    Ok((signer.ok() == Some(account)).into())
}

#[derive(Deserialize)]
struct TextParams {
    text: String,
}

fn read(page: &Page, text: &str) -> anyhow::Result<Destination> {
    let (network, has_hub) = (page.peg.network, page.hub.is_some());
    Payer { network, chain_id: page.chain_id()?, has_hub }.read(text)
}

fn destination(page: &Page, TextParams { text }: TextParams) -> anyhow::Result<Value> {
    let destination = read(page, &text)?;
    if let Destination::Bitcoin { script, .. } = &destination {
        ensure!(
            !page.operator.is_treasury(Script::from_bytes(script)),
            "this address is the treasury, and nobody is credited for a payment to it"
        );
    }
    Ok(json!(destination))
}

#[derive(Deserialize)]
struct QuoteParams {
    account: CheckedAddress,
    bolt11: String,
}

/// Prices the payment of a Lightning invoice through the hub, a submarine swap service.
fn quote(
    page: &Page,
    QuoteParams { account: CheckedAddress(account), bolt11 }: QuoteParams,
) -> anyhow::Result<Value> {
    let Destination::Lightning(invoice) = read(page, &bolt11)? else {
        bail!("expected a Lightning invoice")
    };
    Ok(json!(page.hub()?.quote(&page.node, account, &invoice)?.0))
}

#[derive(Deserialize)]
struct OrderParams {
    bolt11: String,
    terms: Terms,
}

/// Asks the hub to pay the invoice once the HTLC with these terms is funded.
fn order(page: &Page, OrderParams { bolt11, terms }: OrderParams) -> anyhow::Result<Value> {
    page.hub()?.order(&bolt11, &terms).map(|()| Value::Null)
}

/// A QR code as the path of an SVG picture with `size` dots on each side.
fn qr(_: &Page, TextParams { text }: TextParams) -> anyhow::Result<Value> {
    let code = QrCode::with_error_correction_level(text, EcLevel::M).ok();
    let code = code.context("the text is too long for a QR code")?;
    let (width, mut path) = (code.width(), String::new());
    for (index, _) in code.to_colors().iter().enumerate().filter(|(_, it)| **it == Color::Dark) {
        write!(path, "M{} {}h1v1h-1z", index % width + QR_BORDER, index / width + QR_BORDER)?;
    }
    Ok(json!({ "size": width + 2 * QR_BORDER, "path": path }))
}
