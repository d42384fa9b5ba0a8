//! Finds the balances that the outcome of a transaction depends on.
//!
//! A payment adds to the receiver's balance, whatever the balance is. Most receivers never read it.
//! For such an account the engine keeps the difference that the transaction made. If the balance
//! before the transaction turns out to be another one, the result stays valid and only the
//! difference is applied.
//!
//! The argument is by *shifting*. Let an account have the balance `before`, and imagine it had `s`
//! more. Then it has `s` more at every step of the execution, until a step has another outcome. So
//! each place where revm lets anything depend on a balance either adds a condition on `before`, or
//! marks the balance as *seen*. A seen balance must be exactly the same. These are the places, in
//! all forks:
//!
//! | Place | Effect |
//! |---|---|
//! | `BALANCE`, `SELFBALANCE` | seen |
//! | a chain's own precompile loads the account | seen |
//! | `SELFDESTRUCT`: the whole balance moves, and a log has the amount (EIP-7708) | seen, for the destroyed account |
//! | the sender must be able to pay the highest cost of the transaction, with its value and the chain's charges | `before` is at least that cost |
//! | a contract must be able to pay the value of an inner call or creation | `before` is large enough that it never runs out; seen if the payment failed |
//! | a sum could overflow | all balances are seen after a payment of more than 128 bits; after a `SELFDESTRUCT` with such an amount, the receiver's; no condition holds from 2²⁵⁵ on |
//! | an account is *empty* (since EIP-161): new-account gas of `CALL`, `SELFDESTRUCT` and transactions (EIP-2780), gas of a created address (EIP-8037), `EXTCODEHASH`, deletion of touched accounts | `before` is at least 1, if the account has neither nonce nor code |
//!
//! The last condition replaces a check at each of these places. An account without nonce and code
//! can only receive payments until it has one of them, and a sender has a nonce before any contract
//! runs. So an account with a balance never looks empty. The condition excludes no real account,
//! because empty accounts are not in the state. Empty accounts from before EIP-161 count as seen.
//!
//! The engine itself compares whether accounts exist, for the rules that depend on existence: those
//! before EIP-161, and authorities (EIP-7702). It also compares code, storage and whether the nonce
//! is 0, which decide about collisions of created contracts. [`change`](crate::change) covers nonces.
//!
//! A revert does not undo these findings. They are in marks of the account ids, which revm never
//! resets, and in a small map of the accounts that paid.

mod instructions;

use alloy_evm::{Database, eth::EthEvmContext};
use alloy_primitives::{Address, U256, map::AddressMap};
use revm::{
    context::{CfgEnv, TxEnv},
    context_interface::{Cfg, Transaction},
    interpreter::{CallValue, FrameInput, interpreter_action::FrameInit},
    primitives::hardfork::SpecId,
    state::{Account, AccountId, EvmState},
};
use warpline_primitives::Account as Seen;

use super::{Mark, account_of, has, mark, precompiles::Reach};
use crate::{
    balance_use::{BalanceUse, TOO_LARGE},
    change::Change,
};

pub(super) use instructions::install;

/// How the outcome of a transaction depends on balances. By default it depends on all of them.
#[derive(Clone, Debug, Default)]
pub struct BalanceUses(Option<Notes>);

#[derive(Clone, Debug)]
struct Notes {
    sender: Address,
    /// The highest cost of the transaction for its sender, value included.
    spending: U256,
    /// What the chain's charges have taken from the sender.
    charged: U256,
    /// Whether EIP-161 is in force.
    emptiness_matters: bool,
    /// Whether an authorization or a precompile may have read the nonce of any account.
    reads_nonces: bool,
    /// The only accounts that commute, with their least balances, if another EVM has declared them.
    declared: Option<Vec<(Address, U256)>>,
    payers: Payers,
}

impl BalanceUses {
    /// The uses by a transaction of `sender`, for an EVM that does not build on [`DeferringEvm`](crate::DeferringEvm).
    ///
    /// `commuting` names accounts with an amount in wei, and promises [`BalanceUse::AtLeast`] that amount: 0 for a fee
    /// vault, and the highest cost for the sender. Leave out each account whose balance the transaction has read or spent in
    /// another way. **A wrong promise gives a wrong result.** The outcome may depend on all other balances.
    pub fn declared(sender: Address, commuting: impl IntoIterator<Item = (Address, U256)>) -> Self {
        Self(Some(Notes {
            sender,
            spending: U256::ZERO,
            charged: U256::ZERO,
            emptiness_matters: true,
            reads_nonces: true,
            declared: Some(commuting.into_iter().collect()),
            payers: Payers::default(),
        }))
    }

    /// The uses of balances by `tx` before it runs.
    pub(super) fn new(cfg: &CfgEnv, tx: &TxEnv) -> Self {
        let unusual = cfg.is_balance_check_disabled() || cfg.is_fee_charge_disabled();
        let spending = tx.max_balance_spending().ok().filter(|_| !unusual);
        Self(spending.map(|spending| Notes {
            sender: tx.caller(),
            spending,
            charged: U256::ZERO,
            emptiness_matters: cfg.spec.is_enabled_in(SpecId::SPURIOUS_DRAGON),
            declared: None,
            reads_nonces: !tx.authorization_list.is_empty(),
            payers: Payers::default(),
        }))
    }

    /// Sets the wei that the chain's [charges](super::Charges) have taken from the sender in advance.
    pub(super) fn charge(&mut self, charged: U256) {
        if let Some(notes) = &mut self.0 {
            notes.charged = charged;
        }
    }

    /// Records the payment at the beginning of a frame.
    pub(super) fn note_payment<DB: Database>(
        &mut self,
        ctx: &mut EthEvmContext<DB>,
        init: &FrameInit,
    ) {
        if let Some(notes) = &mut self.0 {
            notes.payers.note(ctx, init);
        }
    }

    /// Records what a precompile has read.
    #[inline]
    pub(super) fn note_precompile(&mut self, reach: Reach) {
        match (reach, &mut self.0) {
            (Reach::Nothing, _) | (_, None) => {}
            (Reach::Marked, Some(notes)) => notes.reads_nonces = true,
            (Reach::Unknown, notes) => *notes = None,
        }
    }

    /// The change of the account at `address` that the transaction need not wait for. `plain_nonces` is
    /// [`BlockVm::PLAIN_NONCES`](crate::BlockVm::PLAIN_NONCES).
    pub(crate) fn tolerated(&self, address: &Address, plain_nonces: bool) -> Change {
        match &self.0 {
            Some(notes) if notes.sender == *address => Change::Nonce,
            Some(notes) if plain_nonces && !notes.reads_nonces => Change::LaterNonce,
            _ => Change::Balance,
        }
    }

    /// The use of the balance at `address`. `account` is its entry in the journal.
    pub fn of(&self, address: &Address, account: &Account) -> BalanceUse {
        let original = account_of(&account.original_info());
        self.of_read(address, account.info.account_id, Some(original))
    }

    /// The use of the balance at `address`. `seen` is the account before the transaction, and `id`
    /// its id in the journal.
    pub(crate) fn of_read(
        &self,
        address: &Address,
        id: Option<AccountId>,
        seen: Option<Seen>,
    ) -> BalanceUse {
        // An account that did not exist has no id.
        let required = || self.0.as_ref()?.required(address, id?, seen?);
        required().map_or(BalanceUse::Exact, BalanceUse::AtLeast)
    }
}

impl Notes {
    fn required(&self, address: &Address, id: AccountId, seen: Seen) -> Option<U256> {
        let before = seen.balance;
        let may_overflow = before >= TOO_LARGE || self.payers.large || is_large(self.charged);
        if may_overflow || has(id, Mark::BalanceSeen) {
            return None;
        }
        let mut required = U256::ZERO;
        let mut at_least = |amount| required = required.max(amount);
        if let Some(declared) = &self.declared {
            at_least(
                declared.iter().filter(|(it, _)| it == address).map(|(_, least)| *least).max()?,
            );
        }
        if self.emptiness_matters && seen.nonce == 0 && !has_code(&seen) {
            at_least(U256::ONE);
        }
        if *address == self.sender {
            at_least(self.spending.saturating_add(self.charged));
        }
        if let Some(left) = self.payers.left.get(address) {
            at_least(before.saturating_sub(*left));
        }
        (required <= before).then_some(required)
    }
}

/// Whether the account has code. For revm a hash of zeros means none.
fn has_code(account: &Seen) -> bool {
    account.has_code() && !account.code_hash.is_zero()
}

/// The accounts that paid for inner calls and creations of a transaction.
#[derive(Clone, Debug, Default)]
struct Payers {
    /// The lowest balance that each account had after a payment.
    left: AddressMap<U256>,
    /// Whether a payment was so large that a sum could overflow.
    large: bool,
}

impl Payers {
    /// Records the payment at the beginning of a frame.
    fn note<DB: Database>(&mut self, ctx: &mut EthEvmContext<DB>, init: &FrameInit) {
        let (payer, value) = match &init.frame_input {
            FrameInput::Call(inputs) => match inputs.value {
                CallValue::Transfer(value) => (inputs.caller, value),
                CallValue::Apparent(_) => return,
            },
            FrameInput::Create(inputs) => (inputs.caller(), inputs.value()),
            FrameInput::Empty => return,
        };
        if value.is_zero() {
            return;
        }
        self.large |= is_large(value);
        // `spending` covers the value of the transaction itself.
        if init.depth == 0 {
            return;
        }
        let Some(account) = ctx.journaled_state.inner.state.get_mut(&payer) else { return };
        match account.info.balance.checked_sub(value) {
            Some(left) if account.info.account_id.is_some() => {
                let least = self.left.entry(payer).or_insert(left);
                *least = left.min(*least);
            }
            Some(_) => {}
            None => mark(&mut account.info, Mark::BalanceSeen),
        }
    }
}

/// Whether an amount is so large that a sum could overflow.
const fn is_large(value: U256) -> bool {
    value.bit_len() > 128
}

/// Marks the balance at `address` as seen.
fn note_seen(state: &mut EvmState, address: Address) {
    if let Some(account) = state.get_mut(&address) {
        mark(&mut account.info, Mark::BalanceSeen);
    }
}
