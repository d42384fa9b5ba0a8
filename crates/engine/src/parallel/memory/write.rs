//! Writing versions to the memory, and removing them.

use std::sync::atomic::Ordering;

use alloy_primitives::{Address, B256, U256};
use revm::bytecode::Bytecode;
use warpline_primitives::Account;

use super::{
    AccountRef, Cell, Heat, Memory, Shift, SlotEntry, SlotRef, Verdict, Writer,
    read_set::differ_for_most,
};
use crate::{block::position::Version, hooks::Site};

impl Memory {
    /// Marks `writer` as not final if the memory keeps all versions.
    const fn replacing(&self, writer: Writer) -> Writer {
        Writer { is_final: writer.is_final && !self.keeps_versions, ..writer }
    }

    /// Writes an account. `wiped` says whether its storage was cleared.
    ///
    /// Adds to `suspects` the readers that should have seen this version, unless most readers
    /// tolerate the difference. The others fail their validation.
    pub(crate) fn write_account(
        &self,
        at: AccountRef,
        writer: Writer,
        account: Option<Account>,
        wiped: bool,
        suspects: &mut Vec<Version>,
    ) {
        let version = writer.version;
        self.hooks.at(Site::Publish, version);
        let node = self.accounts.get(at.0);
        let mut entry = node.lock();
        self.hooks.at(Site::Change, version);
        if !entry.cell.is_written() {
            self.touched.add_account(&node.key, at);
        }
        if entry.cell.base().is_some_and(|account| account.has_code()) {
            self.written_contracts.insert(at.0);
        }
        if !entry.wipes.is_empty() {
            entry.wipes.retain(|wipe| *wipe != version);
        }
        if wiped {
            let place = entry.wipes.partition_point(|wipe| *wipe < version);
            entry.wipes.insert(place, version);
            self.wiped.insert(at.0);
        }
        let now = entry.cell.value(version.next()).map(|seen| seen.value);
        if entry.cell.is_hot() && now.is_none_or(|now| differ_for_most(now, account)) {
            self.hot_changes.fetch_add(1, Ordering::Release);
        }
        let writer = self.replacing(writer);
        entry.cell.write(writer, account, differ_for_most, suspects);
    }

    /// Shifts the account that `version` wrote, if it wrote the account. Makes no reader suspect: few
    /// depend on the difference, and those fail their validation.
    pub(crate) fn shift_account(&self, at: AccountRef, version: Version, shift: Shift) {
        self.hooks.at(Site::Publish, version);
        let mut entry = self.accounts.get(at.0).lock();
        if let Some(Some(account)) = entry.cell.get_mut(version) {
            shift.apply(&mut account.balance, &mut account.nonce);
        }
    }

    /// Writes a slot, whose value the transaction has read as a [repaired](super::Sharing::Repaired) one or not.
    /// Adds to `suspects` the readers that should have seen this version.
    pub(crate) fn write_slot(
        &self,
        (address, account): (Address, AccountRef),
        slot: U256,
        writer: Writer,
        value: U256,
        is_repaired: bool,
        suspects: &mut Vec<Version>,
    ) -> SlotRef {
        let hash = self.hash_slot(account, slot);
        self.hooks.at(Site::Publish, writer.version);
        let new = || SlotEntry { heat: Heat::default(), cell: Cell::default() };
        let (handle, node) = self.slots.find_or_insert(hash, (account, slot), new);
        let at = SlotRef(handle);
        let SlotEntry { cell, heat } = &mut *node.lock();
        self.hooks.at(Site::Change, writer.version);
        if !cell.is_written() {
            self.touched.add_slot(&address, (account, at));
        }
        if heat.is_copied {
            self.written_constants.insert(at.0);
        }
        heat.write();
        if is_repaired && heat.judge(Verdict::Used(self.distance(cell, writer.version))) {
            self.judged.lock().push(at);
        }
        cell.write(self.replacing(writer), value, |before, after| before != after, suspects);
        at
    }

    /// Removes what an earlier execution of `version` wrote to an account.
    pub(crate) fn remove_account(
        &self,
        at: AccountRef,
        version: Version,
        suspects: &mut Vec<Version>,
    ) {
        self.hooks.at(Site::Publish, version);
        let mut entry = self.accounts.get(at.0).lock();
        self.hooks.at(Site::Change, version);
        entry.wipes.retain(|wipe| *wipe != version);
        entry.cell.remove(version, suspects);
    }

    /// Removes what an earlier execution of `version` wrote to a slot.
    pub(crate) fn remove_slot(&self, at: SlotRef, version: Version, suspects: &mut Vec<Version>) {
        self.hooks.at(Site::Publish, version);
        let mut entry = self.slots.get(at.0).lock();
        self.hooks.at(Site::Change, version);
        entry.cell.remove(version, suspects);
    }

    /// Adds code that `version` has written. Accounts refer to code by its hash, so that of an outdated execution can stay.
    pub(crate) fn insert_code(&self, hash: B256, code: Bytecode, version: Version) {
        let mut codes = self.codes.lock();
        let (first, _) = codes.entry(hash).or_insert((version, code));
        *first = version.min(*first);
    }
}
