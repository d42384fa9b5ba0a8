//! Why the shop does not send a payer's transaction.

use alloy_sol_types::{SolInterface as _, sol};
use warpline_coin::ChainNodeError;

use crate::store::StoreError;

sol! {
    interface Token {
        error InvalidSignature();
        error AuthorizationAlreadyUsed(bytes32);
        error AuthorizationNotValidNow(uint256, uint256);
        error InsufficientBalance(uint256, uint256);
        error AccountFrozen(address);
        error AccountNotAllowed(address);
        error Paused();
    }
}

/// The messages are for the payer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Declined {
    #[error("The signature does not belong to this payer, amount, token and chain.")]
    Signature,
    #[error("This authorisation was used or cancelled before. Sign a new one.")]
    Used,
    #[error("Another request is using this authorisation.")]
    Busy,
    #[error(
        "This authorisation has expired, or is not valid yet. Check your clock, and sign a new one."
    )]
    Time,
    #[error("The payer has too few tokens.")]
    Funds,
    #[error("The issuer has frozen an account of this payment.")]
    Frozen,
    #[error("The issuer has not allowed {0} to receive the token.")]
    NotAllowed(alloy_primitives::Address),
    #[error("The issuer has paused the token.")]
    Paused,
    #[error("The chain refuses this payment.")]
    Invalid,
    #[error("The seller cannot pay the network fee now. Nothing was paid. Try again later.")]
    Fees,
    #[error("The seller cannot use the chain now. Send the same payment again later.")]
    Unavailable,
    #[error(
        "The payment is sent, but no final block has it yet. Send the same payment again, and sign no other."
    )]
    Pending,
}

impl From<ChainNodeError> for Declined {
    fn from(error: ChainNodeError) -> Self {
        use Token::TokenErrors as Error;
        let ChainNodeError::Refused { method: "eth_estimateGas" | "eth_call", reason, .. } = &error
        else {
            tracing::error!(%error, "cannot handle the transaction of a payer");
            return Self::Unavailable;
        };
        match Error::abi_decode(reason) {
            Ok(Error::InvalidSignature(_)) => Self::Signature,
            Ok(Error::AuthorizationAlreadyUsed(_)) => Self::Used,
            Ok(Error::AuthorizationNotValidNow(_)) => Self::Time,
            Ok(Error::InsufficientBalance(_)) => Self::Funds,
            Ok(Error::AccountFrozen(_)) => Self::Frozen,
            Ok(Error::AccountNotAllowed(it)) => Self::NotAllowed(it.0),
            Ok(Error::Paused(_)) => Self::Paused,
            Err(_) => Self::Invalid,
        }
    }
}

impl From<StoreError> for Declined {
    fn from(error: StoreError) -> Self {
        tracing::error!(%error, "cannot store the transaction of a payer");
        Self::Unavailable
    }
}
