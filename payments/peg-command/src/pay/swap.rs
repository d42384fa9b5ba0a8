//! Pays a Lightning invoice with coins, through a hub (docs/shop/hub-api.md).
//!
//! This is a submarine swap. The payer locks coins in an HTLC under the invoice's payment hash, and
//! the hub claims them with the preimage. The lock's transaction contains all terms, so a refund
//! needs no file and no hub.
//!
//! The crate of the hub has the same calls, but it would bring a whole Lightning node into the feature `peg`.

use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall as _, SolValue as _, sol};
use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;
use warpline_coin::{ChainNode, WEI_PER_SAT};
use warpline_contracts::SWAP_ADDRESS;
use warpline_http::{Client, Request, Settings};

use super::destination::Invoice;

const WEI_PER_MSAT: u64 = WEI_PER_SAT / 1_000;
/// The HTLC's timeout. The hub needs this time for the longest routes.
const HTLC_TIMEOUT_S: u64 = 10 * 24 * 3_600;

sol! {
    #[derive(Debug, Serialize, Deserialize)]
    struct Terms {
        bytes32 hash;
        address payer;
        address claimant;
        uint256 amount;
        // A reward for the account that sends the claim.
        uint256 tip;
        uint256 deadline;
    }

    function lock(bytes32 hash, address claimant, uint256 deadline, uint256 tip);
    function refund(Terms terms, bytes signature);
    function statesOf(bytes32[] ids) returns (bytes32[] found);
}

/// A swap, with the calldata of its two transactions.
#[derive(Debug, Serialize)]
pub(crate) struct Swap {
    pub(crate) id: B256,
    pub(crate) terms: Terms,
    pub(crate) lock: Bytes,
    /// It succeeds after the deadline.
    pub(crate) refund: Bytes,
}

/// What the contract knows about a swap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Unknown,
    Locked,
    Refunded,
    /// The hub has paid, and shown this preimage.
    Claimed(B256),
}

impl Swap {
    fn new(terms: Terms) -> Self {
        let Terms { hash, claimant, tip, deadline, .. } = terms;
        Self {
            id: keccak256(terms.abi_encode()),
            lock: lockCall { hash, claimant, deadline, tip }.abi_encode().into(),
            refund: refundCall { terms: terms.clone(), signature: Bytes::new() }
                .abi_encode()
                .into(),
            terms,
        }
    }

    /// The swap that a call of the contract locks; `None` for other calls.
    pub(crate) fn locked_by(payer: Address, value: U256, input: &[u8]) -> Option<Self> {
        let lockCall { hash, claimant, deadline, tip } = lockCall::abi_decode(input).ok()?;
        let amount = value.checked_sub(tip)?;
        Some(Self::new(Terms { hash, payer, claimant, amount, tip, deadline }))
    }

    pub(crate) fn state(&self, node: &ChainNode) -> anyhow::Result<State> {
        let input = Bytes::from(statesOfCall { ids: vec![self.id] }.abi_encode());
        let call = json!([{ "to": SWAP_ADDRESS, "data": input }, "latest"]);
        let found = statesOfCall::abi_decode_returns(&node.ask::<Bytes>("eth_call", call)?)?;
        let state = *found.first().context("the contract of swaps gives no state")?;
        Ok(match U256::from_be_bytes(state.0).saturating_to::<u64>() {
            0 => State::Unknown,
            1 => State::Locked,
            2 => State::Refunded,
            _ => State::Claimed(state),
        })
    }
}

/// The fields of a hub's `GET /v1` that a quote needs. Amounts are millisatoshis.
#[derive(Deserialize)]
struct HubInfo {
    chain_id: u64,
    account: Address,
    node_id: Option<String>,
    fee_ppm: u32,
    base_fee: u64,
    max: u64,
}

/// A connection to a hub.
pub(crate) struct Hub {
    url: String,
    client: Client,
}

impl Hub {
    pub(crate) fn new(url: &str) -> Self {
        let within = Settings::within(Duration::from_secs(15));
        let client = Client::new(Settings { max_bytes: 64 << 10, retries: 1, ..within });
        Self { url: url.to_owned(), client }
    }

    /// The swap that pays `invoice` at the hub's present fees, and the fee in wei. It changes nothing.
    pub(crate) fn quote(
        &self,
        node: &ChainNode,
        payer: Address,
        invoice: &Invoice,
    ) -> anyhow::Result<(Swap, U256)> {
        let now = node.newest()?.timestamp.to::<u64>();
        ensure!(now < invoice.expires_at, "the invoice has expired: ask for a new one");
        let HubInfo { chain_id, account, node_id, fee_ppm, base_fee, max } =
            self.send(&Request::get(&self.url).path("/v1"))?;
        ensure!(chain_id == node.chain_id()?, "the hub works on another chain, {chain_id}");
        ensure!(
            node_id.as_ref() != Some(&invoice.payee),
            "this receiver takes coins of this chain, so Lightning is not needed: use the link of the invoice's page"
        );
        ensure!(
            invoice.amount_msat <= max,
            "the hub pays at most {} satoshis at once",
            max / 1_000
        );
        // A call to an address without code succeeds, and would lose the coins.
        node.require(SWAP_ADDRESS)?;
        let proportional_msat =
            (u128::from(invoice.amount_msat) * u128::from(fee_ppm)).div_ceil(1_000_000);
        let in_wei = |msat: u128| U256::from(msat) * U256::from(WEI_PER_MSAT);
        let fee = in_wei(proportional_msat + u128::from(base_fee));
        let terms = Terms {
            hash: invoice.hash,
            payer,
            claimant: account,
            amount: in_wei(invoice.amount_msat.into()) + fee,
            tip: U256::ZERO,
            deadline: U256::from(now.saturating_add(HTLC_TIMEOUT_S)),
        };
        Ok((Swap::new(terms), fee))
    }

    /// Asks the hub to pay once the coins are locked. The request is idempotent.
    pub(crate) fn order(&self, bolt11: &str, terms: &Terms) -> anyhow::Result<()> {
        let order = json!({ "bolt11": bolt11, "terms": terms }).to_string();
        self.send(&Request::post(&self.url, order).path("/v1/send"))
    }

    fn send<T: DeserializeOwned>(&self, request: &Request) -> anyhow::Result<T> {
        let response = self.client.send(request).context("the hub does not answer")?;
        if !response.is_success() {
            let refusal: serde_json::Value =
                serde_json::from_slice(&response.body).unwrap_or_default();
            match refusal["error"].as_str() {
                Some(reason) => bail!("the hub refuses: {}", request.quote(reason)),
                None => bail!("the hub refuses: {}", response.refusal(request)),
            }
        }
        serde_json::from_slice(&response.body).ok().context("the hub's answer has an unknown form")
    }
}
