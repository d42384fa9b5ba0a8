//! The messages of x402, version 2, for the scheme `batch-settlement`.
//!
//! Each message is JSON in base64, in a header of its own.

use std::{fmt::Display, str::FromStr};

use alloy_primitives::{Address, B256, Bytes, Signature, U256};
use alloy_sol_types::SolStruct as _;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::{Value, json};
use warpline_contracts::SAT_ADDRESS;
use warpline_limits::JsonLimit;
use warpline_till::Cost;

use crate::{
    abi::{ChannelConfig, Voucher, domain},
    channel::Channel,
};

/// The header of an answer that asks for a payment.
const REQUIRED: HeaderName = HeaderName::from_static("payment-required");
/// The header of a request that contains a payment.
const PAYMENT: HeaderName = HeaderName::from_static("payment-signature");
/// The header of an answer to a payment.
const RESPONSE: HeaderName = HeaderName::from_static("payment-response");

const SCHEME: &str = "batch-settlement";
/// How long a payer's permission for a deposit is valid, in seconds.
const MAX_TIMEOUT_S: u64 = 600;
/// The deposit that the seller recommends, in requests. The seller pays the fee of its transaction.
const REQUESTS_PER_DEPOSIT: u64 = 100;

/// Why a payment is refused, in the words of x402.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The message has another format.
    Payload,
    /// The channel belongs to another seller, token or delay.
    Config,
    /// The signature is not that of the payer, for this channel on this chain.
    Signature,
    /// The voucher is not over the next total. The answer contains the right one.
    WrongTotal,
    /// The payer agrees to less than the price.
    Price,
    /// The deposit does not cover the voucher.
    NotCovered,
    /// The chain refuses the deposit.
    Deposit,
    /// There is nothing to return.
    Empty,
    /// The chain refuses to return the deposit.
    Refund,
    /// The node of the chain, or the disk, does not work.
    Unavailable,
}

impl Problem {
    const fn code(self) -> &'static str {
        match self {
            Self::Payload => "invalid_batch_settlement_evm_voucher_payload",
            Self::Config => "invalid_batch_settlement_evm_channel_id_mismatch",
            Self::Signature => "invalid_batch_settlement_evm_voucher_signature",
            Self::WrongTotal => "invalid_batch_settlement_evm_cumulative_amount_mismatch",
            Self::Price => "invalid_batch_settlement_evm_charge_exceeds_signed_cumulative",
            Self::NotCovered => "invalid_batch_settlement_evm_cumulative_exceeds_balance",
            Self::Deposit => "invalid_batch_settlement_evm_deposit_transaction_failed",
            Self::Empty => "invalid_batch_settlement_evm_refund_no_balance",
            Self::Refund => "invalid_batch_settlement_evm_refund_transaction_failed",
            Self::Unavailable => "invalid_batch_settlement_evm_verification_state_unavailable",
        }
    }
}

/// A payment in a request.
#[derive(Debug, Deserialize)]
pub(crate) struct Payment {
    pub(crate) accepted: Accepted,
    pub(crate) payload: Payload,
}

/// The terms to which the payer agrees.
#[derive(Debug, Deserialize)]
pub(crate) struct Accepted {
    #[serde(deserialize_with = "number")]
    pub(crate) amount: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Payload {
    pub(crate) channel_config: ChannelConfig,
    pub(crate) voucher: SignedVoucher,
    #[serde(flatten)]
    pub(crate) wish: Wish,
}

/// What the payer wants.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub(crate) enum Wish {
    /// To pay from the channel.
    Voucher,
    /// To deposit tokens first.
    Deposit { deposit: Deposit },
    /// To get the deposit back, or the amount. Nothing is sold.
    Refund {
        #[serde(default, deserialize_with = "optional_number")]
        amount: Option<u64>,
    },
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SignedVoucher {
    pub(crate) channel_id: B256,
    #[serde(deserialize_with = "number")]
    pub(crate) max_claimable_amount: u64,
    pub(crate) signature: Bytes,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Deposit {
    #[serde(deserialize_with = "number")]
    pub(crate) amount: u64,
    pub(crate) authorization: Authorization,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Authorization {
    pub(crate) erc3009_authorization: Erc3009,
}

/// The payer's permission to move tokens into the channel.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Erc3009 {
    #[serde(deserialize_with = "number")]
    pub(crate) valid_after: u64,
    #[serde(deserialize_with = "number")]
    pub(crate) valid_before: u64,
    pub(crate) salt: U256,
    pub(crate) signature: Bytes,
}

/// Reads a decimal number in a text.
fn number<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(from: D) -> Result<T, D::Error> {
    String::deserialize(from)?.parse().map_err(D::Error::custom)
}

fn optional_number<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    number(from).map(Some)
}

impl Payment {
    /// Takes the payment out of the headers of a request. `None` if there is none.
    pub(crate) fn take(headers: &mut HeaderMap) -> Option<Result<Self, Problem>> {
        let header = headers.remove(PAYMENT)?;
        let json = STANDARD.decode(header.as_bytes()).ok();
        let json = json.filter(|json| JsonLimit::PAYMENT.check(json).is_ok());
        let payment = json.and_then(|json| serde_json::from_slice(&json).ok());
        Some(payment.ok_or(Problem::Payload))
    }
}

impl SignedVoucher {
    /// Whether `signer` has signed this voucher for the chain `chain_id`.
    ///
    /// The contract accepts only signatures with 65 bytes, 27 or 28 as the last, and the smaller of two
    /// possible values for `s`.
    pub(crate) fn is_signed_by(&self, signer: Address, chain_id: u64) -> bool {
        let [.., 27 | 28] = &self.signature[..] else { return false };
        let Ok(signature) = Signature::from_raw(&self.signature) else { return false };
        let voucher = Voucher {
            channelId: self.channel_id,
            maxClaimableAmount: self.max_claimable_amount.into(),
        };
        let hash = voucher.eip712_signing_hash(&domain(chain_id));
        let found = alloy_consensus::crypto::secp256k1::recover_signer(&signature, hash);
        signer != Address::ZERO && found.is_ok_and(|found| found == signer)
    }
}

/// What a seller offers to every payer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Offer {
    pub(crate) chain_id: u64,
    pub(crate) receiver: Address,
    pub(crate) authorizer: Address,
    pub(crate) delay_s: u64,
}

impl Offer {
    /// Whether a channel has the offered terms.
    pub(crate) fn covers(&self, config: &ChannelConfig) -> bool {
        let ChannelConfig { receiver, receiverAuthorizer, token, withdrawDelay, .. } = config;
        (*receiver, *receiverAuthorizer) == (self.receiver, self.authorizer)
            && (*token, withdrawDelay.to::<u64>()) == (SAT_ADDRESS, self.delay_s)
    }

    /// Asks for a payment. If there was one, the answer says why it is refused. The payer has signed the
    /// vouchers of `channel`, and can continue after the newest.
    pub(crate) fn ask(
        &self,
        cost: &Cost,
        problem: Option<Problem>,
        channel: Option<(&Channel, B256)>,
    ) -> HeaderMap {
        let price = cost.price.get();
        let mut extra = json!({
            "name": "Bitcoin",
            "version": "1",
            "assetTransferMethod": "eip3009",
            "receiverAuthorizer": self.authorizer,
            "withdrawDelay": self.delay_s,
            "minDeposit": price.saturating_mul(REQUESTS_PER_DEPOSIT).to_string(),
        });
        if let Some((channel, id)) = channel {
            extra["channelState"] = state(channel, id);
            if !channel.signature.is_empty() {
                extra["voucherState"] = json!({
                    "signedMaxClaimable": channel.signed.to_string(),
                    "signature": channel.signature,
                });
            }
        }
        let message = json!({
            "x402Version": 2,
            "error": problem.map(Problem::code),
            "resource": { "url": cost.url },
            "accepts": [{
                "scheme": SCHEME,
                "network": self.network(),
                "amount": price.to_string(),
                "asset": SAT_ADDRESS,
                "payTo": self.receiver,
                "maxTimeoutSeconds": MAX_TIMEOUT_S,
                "extra": extra,
            }],
        });
        headers(REQUIRED, &message)
    }

    /// Confirms a payment. `transaction` is the deposit or the refund, with its amount. `charged` is the
    /// price of a request.
    pub(crate) fn confirm(
        &self,
        channel: &Channel,
        id: B256,
        transaction: Option<(B256, u64)>,
        charged: Option<u64>,
    ) -> HeaderMap {
        let (hash, amount) = match transaction {
            Some((hash, amount)) => (hash.to_string(), amount.to_string()),
            None => (String::new(), String::new()),
        };
        let mut extra = json!({ "channelState": state(channel, id) });
        if let Some(charged) = charged {
            extra["chargedAmount"] = charged.to_string().into();
        }
        let message = json!({
            "success": true,
            "payer": channel.config.payer,
            "transaction": hash,
            "network": self.network(),
            "amount": amount,
            "extra": extra,
        });
        headers(RESPONSE, &message)
    }

    fn network(&self) -> String {
        format!("eip155:{}", self.chain_id)
    }
}

fn state(channel: &Channel, id: B256) -> Value {
    json!({
        "channelId": id,
        "balance": channel.on_chain.balance.to_string(),
        "totalClaimed": channel.on_chain.claimed.to_string(),
        "withdrawRequestedAt": channel.on_chain.leaving_since,
        "refundNonce": channel.on_chain.refunds.to_string(),
        "chargedCumulativeAmount": channel.charged.to_string(),
    })
}

fn headers(name: HeaderName, message: &Value) -> HeaderMap {
    let text = STANDARD.encode(message.to_string());
    let value =
        HeaderValue::try_from(text).expect("base64 contains only letters, digits and `+/=`");
    HeaderMap::from_iter([(name, value)])
}
