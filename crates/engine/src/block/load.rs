//! Accounts of the parent state.

use alloy_primitives::Address;
use warpline_primitives::{Account, StateSource};

use crate::vm::must_ask;

/// An account in the parent state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loaded {
    pub(crate) account: Option<Account>,
    /// Whether it has storage that prevents a creation (EIP-7610).
    pub(crate) has_storage: bool,
}

/// Reads an account from the parent state.
pub(crate) fn load<S: StateSource>(source: &S, address: Address) -> Result<Loaded, S::Error> {
    complete(source, address, source.account(address)?)
}

/// As [`load`], for the `account` that `source` has returned.
pub(crate) fn complete<S: StateSource>(
    source: &S,
    address: Address,
    account: Option<Account>,
) -> Result<Loaded, S::Error> {
    let has_storage = match &account {
        Some(account) if must_ask(account) => source.has_storage(address)?,
        _ => false,
    };
    Ok(Loaded { account, has_storage })
}
