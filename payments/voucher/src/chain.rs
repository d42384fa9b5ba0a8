//! A node of the chain, and the paywall's own account on it.
//!
//! The paywall is paid through one-way payment channels. After a [claim](crate::Claims), the contract's
//! `settle` transfers the tokens to the seller. A payer can withdraw the unclaimed rest after a delay.

use std::{io, time::Duration};

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall, sol};
use serde::{Deserialize, Serialize};
use warpline_coin::{
    ChainNode, ChainNodeError, Fate, Receipt,
    gas::GasBudget,
    issued::IssuedMoney::transferCall,
    outbox::{Call, Calls, Depth, OutboxError},
};
use warpline_contracts::{CHANNELS_ADDRESS, SAT_ADDRESS};
use warpline_money::Msat;
use warpline_primitives::Key;
use warpline_till::{Clock, intents, sponsor::Sponsor, store::Store};

use crate::abi::{
    ChannelConfig,
    Channels::{
        channelsCall, claimWithSignatureCall, multicallCall, pendingWithdrawalsCall,
        refundNonceCall, settleCall,
    },
};

sol! {
    function receivers(address receiver, address token) external view returns (uint128 claimed, uint128 settled);
}

/// How long a transaction can wait for its block.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The most channels in one contract call.
pub(crate) const MAX_CHANNELS_PER_CALL: usize = 100;

/// A node of the chain, and an account that pays for transactions. Cheap to clone.
///
/// All methods block until the node answers.
#[derive(Clone, Debug)]
pub struct Chain {
    node: ChainNode,
    id: u64,
    key: Key,
    calls: Calls,
    pub(crate) has_channels: bool,
}

/// The chain does not do what it should.
#[derive(Debug, thiserror::Error)]
pub enum ChainError {
    /// The node does not answer as expected.
    #[error(transparent)]
    Node(#[from] ChainNodeError),
    /// A transaction is in no block yet. It can still get into one.
    #[error("the transaction {0} waits for a block since a minute")]
    Waiting(B256),
    /// The transaction is in a block, but has changed nothing.
    #[error("the transaction {0} has failed")]
    Failed(B256),
}

/// Why a transaction has no receipt of success.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error(transparent)]
    Chain(ChainError),
    #[error(transparent)]
    Store(io::Error),
}

impl From<ChainNodeError> for SendError {
    fn from(error: ChainNodeError) -> Self {
        Self::Chain(error.into())
    }
}

impl From<OutboxError> for SendError {
    fn from(error: OutboxError) -> Self {
        match error {
            OutboxError::Node(error) => error.into(),
            OutboxError::Store(fault) => Self::Store(io::Error::other(fault)),
        }
    }
}

/// What the chain knows about a channel. Amounts are in the token's smallest unit. The order of the fields is part of
/// the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OnChainState {
    /// All deposits, less what the payer got back.
    pub(crate) balance: u128,
    /// What the seller has claimed.
    pub(crate) claimed: u128,
    /// The amount of the payer's pending withdrawal.
    pub(crate) leaving: u128,
    /// When the payer initiated the withdrawal, in Unix seconds; 0 without one.
    pub(crate) leaving_since: u64,
    /// The number of refunds.
    pub(crate) refunds: u64,
}

impl Chain {
    /// Connects to a chain. The account of `key` pays for transactions. Senders that share `node` never take the
    /// same nonce.
    ///
    /// # Errors
    /// Fails if the node does not answer, or if its chain lacks the contracts.
    pub fn connect(node: ChainNode, key: Key) -> Result<Self, ChainError> {
        let id = node.chain_id()?;
        for address in [CHANNELS_ADDRESS, SAT_ADDRESS] {
            node.require(address)?;
        }
        Ok(Self::new(node, id, key, true))
    }

    /// Connects to a chain without the channel contracts. The paywall then accepts only signed
    /// transfers.
    pub fn without_channels(node: ChainNode, key: Key) -> Result<Self, ChainError> {
        let id = node.chain_id()?;
        Ok(Self::new(node, id, key, false))
    }

    fn new(node: ChainNode, id: u64, key: Key, has_channels: bool) -> Self {
        let calls = Calls::in_memory(node.clone(), key).taking_over(is_claim);
        Self { node, id, key, calls, has_channels }
    }

    /// Keeps the pending claims in a shop's database, and books their fees there.
    pub(crate) fn with_store(self, store: &Store, clock: Clock) -> Self {
        let calls = intents::calls(store, clock, (self.node.clone(), self.key), Some("vouchers"));
        Self { calls: calls.taking_over(is_claim), ..self }
    }

    /// Raises the fees of pending claims, and ends the final ones. Returns whether some are left.
    pub(crate) fn poll(&self) -> Result<bool, OutboxError> {
        self.calls.poll()?;
        Ok(!self.calls.is_idle()?)
    }

    /// Waits for the pending claims of an earlier attempt. A second claim of the same vouchers would only cost gas.
    pub(crate) fn await_claims(&self, deadline: Option<u64>) -> Result<Vec<Receipt>, SendError> {
        let mut receipts = Vec::new();
        for (id, call) in self.calls.pending()?.into_iter().filter(|(_, it)| is_claim(it)) {
            let fate = self.calls.wait(id, Depth::Settled, Duration::ZERO)?;
            let can_run = self.calls.pending()?.iter().any(|(pending, _)| *pending == id);
            match if can_run { self.execute(call, deadline) } else { success(id, fate) } {
                // Its nonce is used, and the contract shows its effect. Waiting for its receipt could miss a deadline.
                Err(SendError::Chain(ChainError::Waiting(_))) if !can_run => {}
                // The next claim can take the nonce of a refused one.
                Err(SendError::Chain(
                    ChainError::Failed(_) | ChainError::Node(ChainNodeError::Refused { .. }),
                )) => {}
                receipt => receipts.push(receipt?),
            }
        }
        Ok(receipts)
    }

    /// The chain id.
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// The key of the account that pays for transactions.
    pub const fn key(&self) -> &Key {
        &self.key
    }

    pub(crate) const fn node(&self) -> &ChainNode {
        &self.node
    }

    /// The coins of the account that pays for transactions, in wei.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub fn funds(&self) -> Result<U256, ChainError> {
        Ok(self.node.funds(self.key.address)?)
    }

    /// What one more channel in a claim costs now, in wei.
    pub(crate) fn cost_per_channel(&self) -> Result<u128, ChainError> {
        Ok(self.node.cost(GasBudget::new(50_000, 70_000))?.saturating_to())
    }

    /// Reads the state of channels. Deposits and claims count when they are final. A withdrawal counts at once, because its
    /// delay also runs while finality pauses.
    pub(crate) fn channel_states(&self, ids: &[B256]) -> Result<Vec<OnChainState>, ChainError> {
        let (finalized, latest) = (self.node.newest()?.hash, self.node.latest()?.hash);
        let mut found = self.states_at(ids, finalized)?;
        if latest != finalized {
            for (state, later) in found.iter_mut().zip(self.states_at(ids, latest)?) {
                state.balance = state.balance.min(later.balance);
                if later.leaving > state.leaving {
                    (state.leaving, state.leaving_since) = (later.leaving, later.leaving_since);
                }
            }
        }
        Ok(found)
    }

    fn states_at(&self, ids: &[B256], at: B256) -> Result<Vec<OnChainState>, ChainError> {
        let mut found = Vec::with_capacity(ids.len());
        for ids in ids.chunks(MAX_CHANNELS_PER_CALL) {
            let calls = ids.iter().flat_map(|&id| {
                [
                    channelsCall { channelId: id }.abi_encode(),
                    pendingWithdrawalsCall { channelId: id }.abi_encode(),
                    refundNonceCall { channelId: id }.abi_encode(),
                ]
            });
            let call = multicallCall { data: calls.map(Bytes::from).collect() };
            let answers = self.node.view(CHANNELS_ADDRESS, &call, at)?;
            for answers in answers.chunks(3) {
                let [channel, withdrawal, refunds] = answers else {
                    return Err(ChainNodeError::Format("eth_call").into());
                };
                let channel = decode::<channelsCall>(channel)?;
                let withdrawal = decode::<pendingWithdrawalsCall>(withdrawal)?;
                found.push(OnChainState {
                    balance: channel.balance,
                    claimed: channel.totalClaimed,
                    leaving: withdrawal.amount,
                    leaving_since: withdrawal.initiatedAt.to(),
                    refunds: decode::<refundNonceCall>(refunds)?.saturating_to(),
                });
            }
        }
        Ok(found)
    }

    /// Sends the claimed tokens that are still in the contract to their receiver, if there are any.
    pub(crate) fn settle(
        &self,
        receiver: Address,
        token: Address,
    ) -> Result<Option<Receipt>, SendError> {
        let at = self.node.newest()?.hash;
        let totals = self.node.view(CHANNELS_ADDRESS, &receiversCall { receiver, token }, at)?;
        (totals.claimed > totals.settled)
            .then(|| self.send(&settleCall { receiver, token }, None))
            .transpose()
    }

    /// Uses this account to sponsor the gas of anonymous payers.
    pub(crate) fn sponsor(&self, store: Store, clock: Clock, budget: Msat) -> Sponsor {
        Sponsor::new(store, clock, (self.node.clone(), self.id), self.key, budget)
    }

    /// Checks that the token's issuer would let the payer pay the receiver, by simulating a transfer of 0. Off-chain
    /// payments would otherwise bypass a frozen account.
    pub(crate) fn check_parties(&self, config: &ChannelConfig) -> Result<(), ChainNodeError> {
        let input =
            Bytes::from(transferCall { to: config.receiver, amount: U256::ZERO }.abi_encode());
        let call = serde_json::json!([{ "from": config.payer, "to": config.token, "input": input }, "latest"]);
        self.node.ask::<Bytes>("eth_call", call).map(drop)
    }

    /// Calls a function of the contract in a transaction, and waits until it is in a block. It sends
    /// nothing if the call would fail. `deadline` is in Unix seconds.
    pub(crate) fn send(
        &self,
        call: &impl SolCall,
        deadline: Option<u64>,
    ) -> Result<Receipt, SendError> {
        self.execute(Call::new(CHANNELS_ADDRESS, U256::ZERO, call.abi_encode()), deadline)
    }

    fn execute(&self, call: Call, deadline: Option<u64>) -> Result<Receipt, SendError> {
        let id = self.calls.ensure(call, deadline)?;
        success(id, self.calls.wait(id, Depth::Settled, CONFIRMATION_TIMEOUT)?)
    }
}

/// The receipt of the call `id`, if it has succeeded.
fn success(id: B256, fate: Fate) -> Result<Receipt, SendError> {
    Err(SendError::Chain(match fate {
        Fate::Included(receipt) if receipt.has_succeeded() => return Ok(receipt),
        Fate::Included(receipt) => ChainError::Failed(receipt.transaction_hash),
        Fate::Replaced => ChainError::Failed(id),
        Fate::Pending => ChainError::Waiting(id),
        Fate::Refused(message) => {
            let (method, reason) = ("eth_sendRawTransaction", Bytes::new());
            ChainNodeError::Refused { method, message, reason }.into()
        }
    }))
}

/// Whether `call` claims or settles, and does nothing else. The calls that the shop sends for payers do more.
pub fn is_claim(call: &Call) -> bool {
    let is_part = |input: &Bytes| {
        [claimWithSignatureCall::SELECTOR, settleCall::SELECTOR]
            .iter()
            .any(|it| input.starts_with(it))
    };
    let parts = multicallCall::abi_decode(&call.input).map(|it| it.data);
    call.to == CHANNELS_ADDRESS.into()
        && parts.map_or(is_part(&call.input), |it| it.iter().all(is_part))
}

fn decode<C: SolCall>(answer: &Bytes) -> Result<C::Return, ChainError> {
    C::abi_decode_returns(answer).map_err(|_| ChainNodeError::Format("eth_call").into())
}
