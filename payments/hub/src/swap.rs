//! Bindings for `Swap.sol`, the contract that holds each [`Lock`].

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, SolValue, sol};
use bitcoin::hashes::{Hash as _, sha256};
use serde::{Deserialize, Serialize};
use warpline_coin::{ChainNode, ChainNodeError, WEI_PER_SAT, gas::GasBudget, outbox::Call};
use warpline_contracts::SWAP_ADDRESS;
use warpline_money::Msat;
use warpline_primitives::Key;

sol! {
    /// The terms of locked coins.
    #[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
    struct Terms {
        /// The SHA-256 hash of the preimage.
        bytes32 hash;
        /// The account that has locked the coins.
        address payer;
        /// The account that gets the coins for the preimage.
        address claimant;
        /// What the claimant gets, in wei.
        uint256 amount;
        /// What the sender of the claim gets, in wei.
        uint256 tip;
        /// Claims must be in a block before this time, in Unix seconds.
        uint256 deadline;
    }

    function lock(bytes32 hash, address claimant, uint256 deadline, uint256 tip);
    function claim(bytes32 preimage, Terms terms);
    function refund(Terms terms, bytes signature);
    function statesOf(bytes32[] ids) returns (bytes32[] found);
}

/// The state of a *lock*: an HTLC on the sidechain, in the contract `Swap.sol`. A claim redeems it with the preimage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lock {
    /// The chain knows no such lock.
    Unknown,
    /// The coins wait for the preimage.
    Locked,
    /// The payer has the coins back.
    Refunded,
    /// The claimant has the coins. This preimage is public now.
    Claimed([u8; 32]),
}

impl Terms {
    /// What identifies the lock.
    pub fn id(&self) -> B256 {
        keccak256(self.abi_encode())
    }

    /// What the claimant gets, rounded down to millisatoshis.
    pub fn value(&self) -> Msat {
        in_msat(self.amount)
    }

    /// The time before which claims must be in a block, in Unix seconds.
    pub fn deadline_s(&self) -> u64 {
        self.deadline.saturating_to()
    }

    /// The payment hash of the Lightning payment.
    pub fn payment_hash(&self) -> sha256::Hash {
        sha256::Hash::from_byte_array(self.hash.0)
    }
}

const WEI_PER_MSAT: u64 = WEI_PER_SAT / 1_000;

/// Converts millisatoshis to wei.
pub(crate) fn in_wei(amount: Msat) -> U256 {
    U256::from(amount.get()) * U256::from(WEI_PER_MSAT)
}

/// Converts wei to millisatoshis, rounded down.
pub(crate) fn in_msat(wei: U256) -> Msat {
    Msat::new((wei / U256::from(WEI_PER_MSAT)).saturating_to())
}

/// The states of locks after the block with the hash `at`, in the order of `ids`.
pub(crate) fn states(
    node: &ChainNode,
    ids: Vec<B256>,
    at: B256,
) -> Result<Vec<Lock>, ChainNodeError> {
    let count = ids.len();
    let found = match count {
        0 => return Ok(Vec::new()),
        _ => node.view(SWAP_ADDRESS, &statesOfCall { ids }, at)?,
    };
    if found.len() != count {
        return Err(ChainNodeError::Format("eth_call"));
    }
    let state = |state: B256| match U256::from_be_bytes(state.0).saturating_to::<u64>() {
        0 => Lock::Unknown,
        1 => Lock::Locked,
        2 => Lock::Refunded,
        _ => Lock::Claimed(state.0),
    };
    Ok(found.into_iter().map(state).collect())
}

impl Terms {
    /// The call with which the payer locks the coins.
    pub(crate) fn lock_call(&self) -> Call {
        let Self { hash, claimant, amount, tip, deadline, .. } = *self;
        let input = lockCall { hash, claimant, deadline, tip }.abi_encode();
        Call::new(SWAP_ADDRESS, amount + tip, input)
    }

    pub(crate) fn claim_call(&self, preimage: B256) -> Call {
        let input = claimCall { preimage, terms: self.clone() }.abi_encode();
        Call::new(SWAP_ADDRESS, U256::ZERO, input)
    }

    /// The call that returns the coins to the payer. Before the deadline, `key` must be that of the claimant.
    pub(crate) fn refund_call(&self, node: &ChainNode, key: &Key) -> Result<Call, ChainNodeError> {
        let signature = match key.address == self.claimant {
            true => {
                let chain_id = U256::from(node.chain_id()?);
                let digest = keccak256((chain_id, SWAP_ADDRESS, self.id()).abi_encode());
                Bytes::from(key.sign_hash(digest).as_bytes())
            }
            false => Bytes::new(),
        };
        let input = refundCall { terms: self.clone(), signature }.abi_encode();
        Ok(Call::new(SWAP_ADDRESS, U256::ZERO, input))
    }
}

/// Whether `call` goes to the contract. Its senders read the result from the contract's state.
pub(crate) fn is_swap(call: &Call) -> bool {
    call.to == SWAP_ADDRESS.into()
}

/// The payment hash for which `call` locks coins.
pub(crate) fn locked_by(call: &Call) -> Option<B256> {
    lockCall::abi_decode(&call.input).ok().filter(|_| is_swap(call)).map(|it| it.hash)
}

/// What a lock costs the swap service. It uses about 46,000 gas, and creates a storage slot, which costs more since the
/// hard fork Amsterdam.
pub(crate) fn lock_cost(node: &ChainNode) -> Result<Msat, ChainNodeError> {
    Ok(in_msat(node.cost(GasBudget::new(50_000, 150_000))?))
}

/// The balance that an account needs for a claim, in wei. A claim uses about 47,000 gas before
/// Amsterdam, but nodes require a balance for the maximum fee.
pub(crate) fn claim_cost(node: &ChainNode) -> Result<U256, ChainNodeError> {
    node.cost(GasBudget::new(150_000, 300_000))
}

/// Whether an account can pay for a claim itself.
pub(crate) fn can_claim(node: &ChainNode, account: Address) -> Result<bool, ChainNodeError> {
    // `claim_cost` has a wide margin, so half of it suffices.
    Ok(node.funds(account)? * U256::from(2) >= claim_cost(node)?)
}
