//! Reading keys of the parent state before a transaction needs them.
//!
//! The values go into the memory and into the cache of code, where executions find them. A failed read
//! is ignored: the transaction that needs the value reads it again and reports the failure.

use alloy_consensus::Transaction;
use alloy_eips::eip2930::AccessListItem;
use alloy_primitives::Address;
use warpline_primitives::{Account, Chance, Location, StateSource};

use crate::{
    block::{hints::BoundedHints, job::Job, load::load, position::Version},
    parallel::{
        key::Key,
        memory::{Memory, Reader},
        parent::Parent,
        scheduler::{Seat, WINDOW},
    },
    pool::Pool,
    vm::BlockVm,
};

/// The maximum number of hinted locations of a transaction that are read ahead. A transaction that
/// reads more has time to find the rest itself.
const MAX_HINTED: usize = 1024;
/// The least probability with which a location is read ahead.
const WORTH_READING: Chance = Chance::percent(20);

/// The keys that `job`'s block names: recipients of fees and withdrawals, and the access lists of the
/// first transactions (EIP-2930).
pub(crate) fn of_block<V: BlockVm, S>(job: &Job<'_, V, S>) -> impl Iterator<Item = Key> {
    let paid = std::iter::once(job.rules.beneficiary).chain(withdrawal_recipients(job));
    let started = job.block.transactions.iter().take(WINDOW as usize);
    let listed = started.flat_map(|tx| tx.access_list().into_iter().flat_map(|list| list.iter()));
    let listed = listed.flat_map(|AccessListItem { address, storage_keys }| {
        let slots = storage_keys.iter().map(|key| Key::Slot(*address, (*key).into()));
        std::iter::once(Key::Account { address: *address, runs: true }).chain(slots)
    });
    paid.map(|address| Key::Account { address, runs: false }).chain(listed)
}

fn withdrawal_recipients<V: BlockVm, S>(job: &Job<'_, V, S>) -> impl Iterator<Item = Address> {
    let withdrawals = job.block.withdrawals.iter().flat_map(|list| list.iter());
    withdrawals.map(|withdrawal| withdrawal.address)
}

/// Reads the recipients of withdrawals that the memory still lacks, if reads are slow. The workers stop reading at the
/// last transaction's commit, and the step after it would read the rest one by one.
pub(crate) fn finish_withdrawals<V: BlockVm, S: StateSource>(
    job: &Job<'_, V, S>,
    memory: &Memory,
    pool: &Pool,
) {
    let Some(depth) = pool.depth() else { return };
    let is_unread = |address: &Address| memory.find_account(*address).is_none();
    let mut unread: Vec<_> = withdrawal_recipients(job).filter(is_unread).collect();
    unread.sort_unstable();
    unread.dedup();
    if unread.len() < 2 {
        return;
    }
    pool.for_each(depth.min(unread.len()), unread.len(), |index| {
        let address = unread[index];
        let _ = memory.account(address, PARENT, || load(job.source, address));
    });
}

/// The keys that the hints name, in the order of the transactions.
pub(crate) fn of_hints<'b>(hints: BoundedHints<'b>) -> impl Iterator<Item = Key> + use<'b> {
    hints.transactions().iter().take(WINDOW as usize).flat_map(|hints| {
        let likely = hints.accesses.iter().take(MAX_HINTED);
        let likely = likely.filter(|access| access.read >= WORTH_READING);
        likely.map(|access| match access.location {
            Location::Account(address) => Key::Account { address, runs: true },
            Location::Slot(address, slot) => Key::Slot(address, slot),
        })
    })
}

/// Sees the parent state only.
const PARENT: Reader = Reader::of_final(Version::FIRST);

/// Reads `key` into the memory and the cache of code.
pub(crate) fn read<V: BlockVm, S: StateSource>(
    job: &Job<'_, V, S>,
    memory: &Memory,
    seat: &Seat<'_>,
    key: Key,
) -> Result<(), S::Error> {
    let account = |address| memory.account(address, PARENT, || load(job.source, address));
    match key {
        Key::Account { address, runs: false } => account(address).map(|_| ()),
        Key::Account { address, runs: true } => read_code(job, seat, account(address)?.account),
        Key::Slot(address, slot) => {
            let at = account(address)?.at;
            memory
                .slot((address, at), slot, PARENT, || job.source.storage(address, slot))
                .map(|_| ())
        }
    }
}

/// Reads the code of `account` into the cache of code. Analysing it takes a permit for a moment.
fn read_code<V: BlockVm, S: StateSource>(
    job: &Job<'_, V, S>,
    seat: &Seat<'_>,
    account: Option<Account>,
) -> Result<(), S::Error> {
    let is_there = |it: &Account| it.has_code() && !job.source.lacks_code(it.code_hash);
    let Some(account) = account.filter(is_there) else { return Ok(()) };
    let code = job.codes.get(account.code_hash, &Parent::new(job.source, Some(*seat)));
    seat.release_permit();
    code.map(|_| ())
}

#[cfg(test)]
mod tests {
    use alloy_primitives::U256;
    use warpline_primitives::{AccessHint, AccessHints, TransactionHints};

    use super::*;

    #[test]
    fn a_limited_number_of_likely_locations_is_read() {
        let slot = |number| Location::Slot(Address::ZERO, U256::from(number));
        let unlikely = AccessHint { read: Chance::percent(19), ..AccessHint::read(slot(0)) };
        let many = (1..100_000).map(|number| AccessHint::read(slot(number)));
        let of = |accesses| TransactionHints { accesses, ..TransactionHints::default() };
        let account = AccessHint::read(Location::Account(Address::ZERO));
        let transactions = [of(vec![unlikely, account]), of(many.collect())];
        let hints = AccessHints { transactions: transactions.into() };
        let keys: Vec<_> = of_hints(BoundedHints::from(Some(&hints))).collect();
        assert_eq!(keys[0], Key::Account { address: Address::ZERO, runs: true });
        assert_eq!(keys[1], Key::Slot(Address::ZERO, U256::ONE));
        assert_eq!(keys.len(), 1 + MAX_HINTED);
        assert_eq!(of_hints(BoundedHints::NONE).count(), 0);
    }
}
