//! The functions of the contracts, and the messages that payers and sellers sign (EIP-712).
//!
//! The contracts are the one-way payment channels of x402. A *collector* is a contract that moves a payer's tokens into
//! a channel, with the signed authorisation in `collectorData`.

use std::borrow::Cow;

use alloy_primitives::{B256, U256, keccak256};
use alloy_sol_types::{Eip712Domain, SolStruct, sol};
use warpline_contracts::CHANNELS_ADDRESS;

sol! {
    /// The terms of a channel. Their hash identifies the channel.
    #[derive(Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
    struct ChannelConfig {
        /// The account that pays.
        address payer;
        /// The key that signs vouchers.
        address payerAuthorizer;
        /// The account that is paid.
        address receiver;
        /// The key that signs claims.
        address receiverAuthorizer;
        /// The contract of the token.
        address token;
        /// The time in seconds that the payer must wait for a withdrawal.
        uint40 withdrawDelay;
        /// Distinguishes channels with equal terms.
        bytes32 salt;
    }

    /// A promise to pay. It replaces all earlier ones of the channel.
    #[derive(Debug, PartialEq, Eq)]
    struct Voucher {
        /// The channel.
        bytes32 channelId;
        /// The total that the payer owes, with all earlier payments.
        uint128 maxClaimableAmount;
    }

    /// What the seller claims from one channel.
    #[derive(Debug, PartialEq, Eq)]
    struct ClaimEntry {
        /// The channel.
        bytes32 channelId;
        /// The total of the voucher.
        uint128 maxClaimableAmount;
        /// The claimed total.
        uint128 totalClaimed;
    }

    /// What the seller claims in one transaction.
    #[derive(Debug, PartialEq, Eq)]
    struct ClaimBatch {
        /// The channels.
        ClaimEntry[] claims;
    }

    /// A transfer that only its receiver can carry out (EIP-3009).
    #[derive(Debug, PartialEq, Eq)]
    struct ReceiveWithAuthorization {
        /// The payer.
        address from;
        /// The receiver.
        address to;
        /// The amount.
        uint256 value;
        /// The transfer is valid after this time, in Unix seconds.
        uint256 validAfter;
        /// The transfer is valid before this time.
        uint256 validBefore;
        /// Makes sure that the transfer happens only once.
        bytes32 nonce;
    }

    /// The terms of a voucher in a claim.
    #[derive(Debug, PartialEq, Eq)]
    struct ClaimedVoucher {
        /// The channel.
        ChannelConfig channel;
        /// The total of the voucher.
        uint128 maxClaimableAmount;
    }

    /// A voucher, and what the seller claims of it.
    #[derive(Debug, PartialEq, Eq)]
    struct VoucherClaim {
        /// The voucher.
        ClaimedVoucher voucher;
        /// The payer's signature.
        bytes signature;
        /// The claimed total.
        uint128 totalClaimed;
    }

    /// `Channels.sol`.
    interface Channels {
        /// Calls several functions, all or none.
        function multicall(bytes[] data) external returns (bytes[] results);
        /// Adds tokens of the payer to a channel.
        function deposit(ChannelConfig config, uint128 amount, address collector, bytes collectorData) external;
        /// Claims vouchers of the sender's channels.
        function claim(VoucherClaim[] voucherClaims) external;
        /// Claims vouchers with a signature of the seller.
        function claimWithSignature(VoucherClaim[] voucherClaims, bytes authorizerSignature) external;
        /// Sends claimed tokens to the receiver.
        function settle(address receiver, address token) external;
        /// Announces a withdrawal of the payer.
        function initiateWithdraw(ChannelConfig config, uint128 amount) external;
        /// Carries out the announced withdrawal.
        function finalizeWithdraw(ChannelConfig config) external;
        /// Returns tokens to the payer at once.
        function refund(ChannelConfig config, uint128 amount) external;
        /// The deposits in a channel, and the part that the seller has claimed.
        function channels(bytes32 channelId) external view returns (uint128 balance, uint128 totalClaimed);
        /// The announced withdrawal.
        function pendingWithdrawals(bytes32 channelId) external view returns (uint128 amount, uint40 initiatedAt);
        /// The number of refunds.
        function refundNonce(bytes32 channelId) external view returns (uint256);
    }
}

/// The domain of all signatures about channels on the chain `chain_id`.
pub fn domain(chain_id: u64) -> Eip712Domain {
    Eip712Domain {
        name: Some(Cow::Borrowed("x402 Batch Settlement")),
        version: Some(Cow::Borrowed("1")),
        chain_id: Some(U256::from(chain_id)),
        verifying_contract: Some(CHANNELS_ADDRESS),
        salt: None,
    }
}

/// The hash of a [`domain`], which would otherwise be computed twice for each voucher.
#[derive(Clone, Copy)]
pub(crate) struct Separator(B256);

impl Separator {
    pub(crate) fn new(chain_id: u64) -> Self {
        Self(domain(chain_id).separator())
    }

    pub(crate) fn signing_hash(self, message: &impl SolStruct) -> B256 {
        keccak256([&[0x19, 1], self.0.as_slice(), message.eip712_hash_struct().as_slice()].concat())
    }
}

impl ChannelConfig {
    /// What identifies the channel on the chain `chain_id`.
    pub fn id(&self, chain_id: u64) -> B256 {
        Separator::new(chain_id).signing_hash(self)
    }
}
