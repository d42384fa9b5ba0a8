//! The argument that describes a transaction or a call. On a development node, it can describe a deposit of a rollup.

use alloy_primitives::{B256, U128, U256, aliases::U1};
use alloy_rpc_types_eth::{TransactionRequest, state::StateOverride};
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value;
use warpline_primitives::StateSource;
use warpline_storage::StorageError;

use super::{Argument, ArgumentError, Node, RpcError};
use crate::rollup::{self, DEPOSIT_TYPE, NO_DEPOSITS};

/// The highest type of Ethereum's transactions (EIP-7702).
const LAST_TYPE: u8 = 4;

/// A request before the node has looked at its type.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) request: TransactionRequest,
    /// Only a development node reports this error. Other nodes know no such members.
    members: Result<Members, String>,
}

/// The members that only a deposit has.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
struct Members {
    source_hash: Option<B256>,
    mint: Option<U128>,
    is_system_tx: Option<Flag>,
}

/// anvil takes a boolean in a request, and gives a number in a transaction.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(untagged, expecting = "isSystemTx must be true or false")]
enum Flag {
    Boolean(bool),
    Number(U1),
}

/// What a deposit has besides the fields of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    pub(crate) hash: B256,
    /// The wei that the sender gets before the call.
    pub(crate) mint: u128,
    pub(crate) is_system: bool,
}

impl Argument for Request {
    fn parse(json: &str) -> Result<Self, ArgumentError> {
        let request = serde_json::from_str(json)?;
        let members = serde_json::from_str(json).map_err(|error| error.to_string());
        Ok(Self { request, members })
    }
}

/// For a request within a larger argument.
impl<'de> Deserialize<'de> for Request {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&Value::deserialize(deserializer)?.to_string()).map_err(D::Error::custom)
    }
}

impl From<TransactionRequest> for Request {
    fn from(request: TransactionRequest) -> Self {
        Self { request, members: Ok(Members::default()) }
    }
}

impl Request {
    /// The request, with its source if it is a deposit. A deposit has no nonce and pays no fees, so it loses these
    /// fields, which wallets add to every request.
    ///
    /// Fails on a development node if the type is unknown, or if the node cannot take the deposit.
    pub(crate) fn split(
        self,
        node: &Node,
    ) -> Result<(TransactionRequest, Option<Source>), RpcError> {
        let Self { request, members } = self;
        if node.follows_geth() {
            return Ok((request, None));
        }
        let members = members.map_err(|error| refusal(format!("deposit: {error}")))?;
        if request.transaction_type != Some(DEPOSIT_TYPE) {
            check_type(&request)?;
            if members == Members::default() {
                return Ok((request, None));
            }
        }
        if rollup::fork_of(node.context.rules().rules_at_genesis()).is_none() {
            return Err(refusal(NO_DEPOSITS));
        }
        let hash = members.source_hash.ok_or_else(|| refusal("a deposit needs a sourceHash"))?;
        let has_lists = request.access_list.as_ref().is_some_and(|list| !list.is_empty())
            || request.authorization_list.is_some()
            || request.has_eip4844_blob_data();
        if has_lists {
            return Err(refusal("a deposit has no access list, authorizations or blobs"));
        }
        let TransactionRequest { from, to, gas, value, input, chain_id, .. } = request;
        let request =
            TransactionRequest { from, to, gas, value, input, chain_id, ..Default::default() };
        let mint = members.mint.unwrap_or_default().to();
        let is_system = members.is_system_tx.is_some_and(|flag| match flag {
            Flag::Boolean(is_system) => is_system,
            Flag::Number(number) => !number.is_zero(),
        });
        Ok((request, Some(Source { hash, mint, is_system })))
    }

    /// The request for a call on `state`. The mint of a deposit becomes a part of `overrides`.
    pub(super) fn for_call(
        self,
        node: &Node,
        state: &impl StateSource<Error = StorageError>,
        overrides: &mut Option<StateOverride>,
    ) -> Result<TransactionRequest, RpcError> {
        let (mut request, source) = self.split(node)?;
        keep_one_price(node, &mut request);
        let Some(Source { mint, is_system, .. }) = source else { return Ok(request) };
        if is_system {
            return Err(refusal("a system deposit always fails since Regolith"));
        }
        let sender = request.from.unwrap_or_default();
        let stored = state.account(sender)?.unwrap_or_default().balance;
        let balance = &mut overrides.get_or_insert_default().entry(sender).or_default().balance;
        *balance = Some(balance.unwrap_or(stored).saturating_add(U256::from(mint)));
        Ok(request)
    }

    /// The request for a call within a block, where the node does not know the sender's balance.
    pub(crate) fn without_mint(self, node: &Node) -> Result<TransactionRequest, RpcError> {
        match self.split(node)? {
            (mut request, None | Some(Source { mint: 0, is_system: false, .. })) => {
                keep_one_price(node, &mut request);
                Ok(request)
            }
            _ => Err(refusal(
                "a call with txIndex or in a bundle takes no mint: give the sender's balance in stateOverrides",
            )),
        }
    }

    /// The request with its `source`, as the client has sent it.
    pub(crate) fn deposit(request: TransactionRequest, source: Source) -> Self {
        let (source_hash, mint) = (Some(source.hash), Some(U128::from(source.mint)));
        let members =
            Members { source_hash, mint, is_system_tx: Some(Flag::Boolean(source.is_system)) };
        Self { request, members: Ok(members) }
    }
}

/// The JSON of a transaction has `gasPrice` beside the fees of EIP-1559. A development node takes that as a call, so
/// that it accepts the answer of `eth_fillTransaction`.
pub(super) fn keep_one_price(node: &Node, request: &mut TransactionRequest) {
    if !node.follows_geth() && request.max_fee_per_gas.is_some() {
        request.gas_price = None;
    }
}

/// Fails unless `request` has no type, or one of Ethereum's.
pub(super) fn check_type(request: &TransactionRequest) -> Result<(), RpcError> {
    match request.transaction_type {
        Some(found) if found > LAST_TYPE => Err(refusal(format!(
            "transaction type not supported: {found:#x}. Use a type from 0x0 to {LAST_TYPE:#x}, or none"
        ))),
        _ => Ok(()),
    }
}

fn refusal(reason: impl std::fmt::Display) -> RpcError {
    RpcError::Argument { index: 0, problem: serde_json::Error::custom(reason).into() }
}
