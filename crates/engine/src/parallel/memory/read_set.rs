//! The values that a speculative execution read.

use alloy_primitives::{Address, U256};
use revm::state::Account as RevmAccount;
use warpline_primitives::Account;

use super::{AccountRef, Sharing, SlotRef};
use crate::{
    balance_use::BalanceUse,
    change::Change,
    vm::{BalanceUses, Program},
};

/// The values that an execution read. There are no duplicates, because revm's journal reads each
/// location once.
#[derive(Debug, Default)]
pub(crate) struct ReadSet {
    pub(crate) accounts: Vec<AccountRead>,
    pub(crate) slots: Vec<SlotRead>,
    /// How the execution depends on those `slots` that it need not read exactly.
    pub(crate) program: Program,
}

impl ReadSet {
    /// Removes everything but the allocations.
    pub(crate) fn clear(&mut self) {
        self.accounts.clear();
        self.slots.clear();
        self.program.clear();
    }

    /// Whether only the commit writes this slot.
    pub(crate) fn defers(&self, address: Address, key: U256) -> bool {
        self.program.input_slots().any(|(of_input, input, read)| {
            input == key && of_input == address && self.slots[read].sharing == Sharing::Repaired
        })
    }
}

/// The first location whose value has changed since an execution read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Changed {
    Account,
    /// With the way in which the execution has read it.
    Slot(SlotRef, Sharing),
}

/// A slot that an execution read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlotRead {
    pub(crate) at: SlotRef,
    /// The account of the slot. Wiping its storage changes the slot.
    pub(crate) account: AccountRef,
    pub(crate) seen: U256,
    pub(crate) sharing: Sharing,
}

/// An account that an execution read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountRead {
    pub(crate) at: AccountRef,
    pub(crate) address: Address,
    /// `None` if the account did not exist. A sender has the nonce that its transaction states.
    pub(crate) seen: Option<Account>,
    /// Whether the account had storage that prevents a creation (EIP-7610).
    pub(crate) has_storage: bool,
    /// The balances with which the outcome is the same.
    pub(crate) balance: BalanceUse,
    /// The change that the transaction need not wait for. It is [`Change::Nonce`] for the sender.
    pub(crate) tolerates: Change,
    /// Whether many transactions write the account.
    pub(crate) is_hot: bool,
    /// Whether `seen` is a contract as the parent state has it.
    pub(crate) is_old_contract: bool,
    /// What the transaction adds to a hot account, if most readers tolerate that. The commit writes it.
    pub(crate) deferred: Option<Shift>,
}

/// The difference between two states of an account with the same code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shift {
    /// Modulo 2²⁵⁶.
    pub(crate) balance: U256,
    /// Modulo 2⁶⁴.
    pub(crate) nonce: u64,
}

impl Shift {
    pub(crate) const fn between(before: Account, after: Account) -> Self {
        Self {
            balance: after.balance.wrapping_sub(before.balance),
            nonce: after.nonce.wrapping_sub(before.nonce),
        }
    }

    pub(crate) const fn apply(&self, balance: &mut U256, nonce: &mut u64) {
        *balance = balance.wrapping_add(self.balance);
        *nonce = nonce.wrapping_add(self.nonce);
    }
}

impl AccountRead {
    /// Takes over how the execution has used the account, whose entry in the journal is `account`.
    pub(crate) fn note(
        &mut self,
        balances: &BalanceUses,
        account: &RevmAccount,
        plain_nonces: bool,
    ) {
        self.balance = balances.of_read(&self.address, account.info.account_id, self.seen);
        self.tolerates = balances.tolerated(&self.address, plain_nonces);
    }

    /// The shift if the account is `now`. The account after the transaction moves by as much. `None` if the outcome
    /// could be different.
    pub(super) fn shift(&self, now: Option<Account>) -> Option<Shift> {
        if now == self.seen {
            return Some(Shift::default());
        }
        let is_tolerated = match Change::between(self.seen, now) {
            Change::Balance => true,
            // A sender's execution has used the stated nonce, so that one must be right.
            change => change == Change::LaterNonce && self.tolerates == Change::LaterNonce,
        };
        let (seen, now) = (self.seen?, now?);
        (is_tolerated && self.balance.holds(seen.balance, now.balance))
            .then(|| Shift::between(seen, now))
    }
}

/// Whether two states of an account differ in a way that most readers do not tolerate.
pub(super) fn differ_for_most(one: Option<Account>, other: Option<Account>) -> bool {
    Change::between(one, other) > Change::LaterNonce
}
