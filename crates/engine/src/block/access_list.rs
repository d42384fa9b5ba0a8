//! Block access lists (EIP-7928).
//!
//! A list contains every account and slot that the block accesses, with the changes by each step.
//! The index of a step is its [version](super::position::Version).
//!
//! - **Build**: the commit passes the journal of each step to a [`ListBuilder`], in block order.
//!   The result is canonical: all executions give the same bytes.
//! - **Verify**: [`Claims`] compares the journal of each step with the given list. The first
//!   difference makes the block invalid. Unused entries are found after the last step. All ways to
//!   execute the block give the same verdict.
//! - **Execute**: [`listed`](crate::listed) runs all transactions at once, on the values that the
//!   list claims.

mod builder;
mod claims;
mod error;

use alloy_eip7928::AccountChanges;
use alloy_primitives::{Address, U256};
use revm::state::EvmState;
use warpline_primitives::Account;

use crate::BlockRules;

pub(crate) use builder::ListBuilder;
pub(crate) use claims::Claims;
pub use error::{AccessListError, ListedChange, ListedField};

/// How to treat the block's access list.
#[derive(Clone, Copy, Debug, Default)]
pub enum AccessListMode<'l> {
    /// Build the list if the block's fork has access lists. It is part of the output:
    /// [`BlockOutput::access_list`](warpline_primitives::BlockOutput::access_list).
    #[default]
    ByFork,
    /// Build the list for any fork.
    Build,
    /// Build no list.
    Ignore,
    /// Execute the block from this list, and verify the list. Any difference makes the block
    /// invalid. The output does not repeat the list. The caller compares its hash with the header.
    Verify(&'l [AccountChanges]),
}

impl AccessListMode<'_> {
    /// Whether to build a list under `rules`.
    pub(crate) const fn builds(&self, rules: &BlockRules) -> bool {
        match self {
            Self::Build => true,
            Self::ByFork => rules.access_lists,
            Self::Ignore | Self::Verify(_) => false,
        }
    }
}

/// The payment of a deferred fee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FeePayment {
    pub(crate) beneficiary: Address,
    pub(crate) before: Option<Account>,
    pub(crate) after: Option<Account>,
}

impl FeePayment {
    fn balances(&self) -> (U256, U256) {
        let balance = |account: Option<Account>| account.unwrap_or_default().balance;
        (balance(self.before), balance(self.after))
    }
}

/// The receiver of the journals of all steps, in order.
#[derive(Debug, Default)]
pub(crate) enum ListSink<'l> {
    #[default]
    Nobody,
    Builder(ListBuilder),
    /// The list to verify and the next step.
    Verifier(&'l Claims<'l>, u64),
}

impl ListSink<'_> {
    /// Whether the receiver needs the journals.
    pub(crate) const fn listens(&self) -> bool {
        !matches!(self, Self::Nobody)
    }

    /// Sets the next step. The steps before it were verified elsewhere.
    pub(crate) fn skip_to(&mut self, step: u64) {
        if let Self::Verifier(_, next) = self {
            *next = step;
        }
    }

    /// Receives the journal of the next step, and a deferred fee that is not part of it.
    pub(crate) fn step(
        &mut self,
        state: &EvmState,
        fee: Option<FeePayment>,
    ) -> Result<(), AccessListError> {
        match self {
            Self::Nobody => {}
            Self::Builder(builder) => builder.step(state, fee),
            Self::Verifier(claims, next) => {
                claims.check_step(*next, state, fee)?;
                *next += 1;
            }
        }
        Ok(())
    }

    /// The new list, if one was built. A given list is now proven.
    pub(crate) fn finish(self) -> Result<Option<Vec<AccountChanges>>, AccessListError> {
        match self {
            Self::Nobody => Ok(None),
            Self::Builder(builder) => Ok(Some(builder.finish())),
            Self::Verifier(claims, _) => claims.check_all_used().map(|()| None),
        }
    }
}

/// Merges the journals of the parts of a step, in order.
#[expect(clippy::iter_over_hash_type, reason = "each account is merged on its own")]
pub(crate) fn merged(parts: impl IntoIterator<Item = EvmState>) -> EvmState {
    let mut merged = EvmState::default();
    for part in parts {
        for (address, account) in part {
            match merged.entry(address) {
                revm::primitives::hash_map::Entry::Vacant(place) => {
                    place.insert(account);
                }
                revm::primitives::hash_map::Entry::Occupied(mut earlier) => {
                    let earlier = earlier.get_mut();
                    if earlier.is_selfdestructed_locally() {
                        earlier.storage.values_mut().for_each(|it| it.present_value = U256::ZERO);
                    }
                    earlier.info = account.info;
                    earlier.status = account.status;
                    for (slot, value) in account.storage {
                        let original = earlier.storage.get(&slot).map(|it| it.original_value);
                        let original = original.unwrap_or(value.original_value);
                        let slot = earlier.storage.entry(slot).or_insert_with(|| value.clone());
                        slot.original_value = original;
                        slot.present_value = value.present_value;
                    }
                }
            }
        }
    }
    merged
}
