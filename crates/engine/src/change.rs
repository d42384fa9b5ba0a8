//! How much of an account changes, and which changes an execution tolerates.
//!
//! No instruction reads a nonce. These are the places where the outcome of a transaction depends on one:
//!
//! | Place | Account |
//! |---|---|
//! | the check of the transaction's nonce, and the address of the contract that it creates | the sender |
//! | the check of an authorization (EIP-7702) | any account, in a transaction with authorizations |
//! | a chain's own precompile | any account, in a transaction whose precompile loads one |
//! | `CREATE` and `CREATE2` | an account with code, which may be a delegation |
//! | empty accounts (EIP-161), and collisions of created contracts | any account, but only whether its nonce is 0 |
//!
//! A transaction states the nonce of its sender, so it need not wait for that nonce. A payment to an account without
//! code need not wait either, unless the nonce rises from 0.

use warpline_primitives::Account;

/// A change of an account, from the least to the most disruptive. An execution *tolerates* one of these kinds, and all
/// before it: it need not wait for a transaction that makes such a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub enum Change {
    /// At most the balance changes. [`BalanceUse`](crate::BalanceUse) says whether that matters.
    Balance,
    /// The nonce changes in an account that has no code, and whose nonce is above 0 before and after.
    LaterNonce,
    /// The nonce changes in another account.
    Nonce,
    /// The code or the existence changes.
    Identity,
}

impl Change {
    /// The change from one state of an account to another. `None` is an account that does not exist.
    pub fn between(before: Option<Account>, after: Option<Account>) -> Self {
        match (before, after) {
            (None, None) => Self::Balance,
            (Some(before), Some(after)) if before.code_hash == after.code_hash => {
                if before.nonce == after.nonce {
                    Self::Balance
                } else if before.nonce > 0 && after.nonce > 0 && !before.has_code() {
                    Self::LaterNonce
                } else {
                    Self::Nonce
                }
            }
            _ => Self::Identity,
        }
    }
}
