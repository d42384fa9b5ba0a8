//! The result of a transaction's last execution, kept until the transaction commits.

use alloy_primitives::{Address, U256};
use revm::{context::result::ResultGas, state::EvmState};
use std::time::Duration;
use warpline_primitives::StateDiff;

use crate::{
    parallel::{
        memory::{ReadSet, Shift},
        publish::Written,
    },
    vm::Repaired,
};

/// The place of a transaction's record. The box is reused, so a result is written once and stays in its worker's caches.
pub(crate) type Kept<R> = Option<Box<Record<R>>>;

/// What the last execution of a transaction read, wrote and returned.
#[derive(Debug)]
pub(crate) struct Record<R> {
    pub(crate) reads: ReadSet,
    pub(crate) written: Vec<Written>,
    /// `None` if the transaction failed. Only an execution on final values shows whether it is
    /// invalid.
    pub(crate) done: Option<Done<R>>,
}

impl<R> Record<R> {
    /// An empty record with room for a usual call, so that its lists need not grow step by step.
    pub(crate) fn with_room() -> Box<Self> {
        const ACCOUNTS: usize = 8;
        const SLOTS: usize = 32;
        const WRITES: usize = 16;
        let reads = ReadSet {
            accounts: Vec::with_capacity(ACCOUNTS),
            slots: Vec::with_capacity(SLOTS),
            ..ReadSet::default()
        };
        Box::new(Self { reads, written: Vec::with_capacity(WRITES), done: None })
    }

    /// Removes everything but the allocations.
    pub(crate) fn clear(&mut self) {
        self.reads.clear();
        self.written.clear();
        self.done = None;
    }
}

/// The result of a transaction that ran to its end.
#[derive(Debug)]
pub(crate) struct Done<R> {
    pub(crate) receipt: R,
    pub(crate) gas: ResultGas,
    pub(crate) deferred_fee: Option<U256>,
    /// Whether the transaction wrote the beneficiary's account, with all fees included.
    pub(crate) wrote_beneficiary: bool,
    /// The changes, if the block has an observer. Boxed because they are large.
    pub(crate) changes: Option<Box<StateDiff>>,
    /// The journal, if the block needs an access list; otherwise empty.
    pub(crate) journal: EvmState,
    /// How long the execution took, without its waits.
    pub(crate) took: Duration,
    /// The gas that the execution has spent on instructions and precompiles.
    pub(crate) computed_gas: u64,
}

impl<R> Done<R> {
    /// Sets the values of a slot before and after the transaction. A repair does not change whether they differ.
    pub(crate) fn repair_slot(&mut self, slot: &Repaired) {
        if let Some(changes) = self.changes.as_mut().filter(|_| slot.before != slot.after) {
            changes.account_mut(slot.address).storage.insert(slot.key, slot.after);
        }
        let account = self.journal.get_mut(&slot.address);
        if let Some(stored) = account.and_then(|account| account.storage.get_mut(&slot.key)) {
            stored.original_value = slot.before;
            stored.present_value = slot.after;
        }
    }

    /// Shifts the account at `address` before and after the transaction.
    pub(crate) fn shift_account(&mut self, address: Address, shift: Shift) {
        let changed = self.changes.as_mut().filter(|changes| changes.account(&address).is_some());
        if let Some(account) =
            changed.and_then(|changes| changes.account_mut(address).account.as_mut())
        {
            shift.apply(&mut account.balance, &mut account.nonce);
        }
        if let Some(account) = self.journal.get_mut(&address) {
            let original = account.original_info_mut();
            shift.apply(&mut original.balance, &mut original.nonce);
            shift.apply(&mut account.info.balance, &mut account.info.nonce);
        }
    }
}
