//! The state before a step, according to an access list.

use std::sync::OnceLock;

use alloy_primitives::{Address, B256, Bytes, U256};
use revm::{
    Database,
    bytecode::Bytecode,
    context::DBErrorMarker,
    primitives::KECCAK_EMPTY,
    state::{AccountId, AccountInfo},
};
use warpline_primitives::{Account, StateSource};

use super::pace::Pacer;
use crate::{
    BlockRules, BlockVm,
    block::{
        access_list::Claims,
        job::Job,
        load::{Loaded, load},
    },
    pool::Pool,
    vm::{OwnCodes, SLICE, Supervisor, account_id, handle_of, info_of},
};

/// The parent state with the changes that the list claims.
///
/// Each account and slot in the list has a place that caches its value in the parent state. Readers
/// do not wait for each other. Other accounts and slots are not cached, because an access to them
/// makes the block invalid.
pub(super) struct ClaimedState<'r, S> {
    pub(super) claims: &'r Claims<'r>,
    source: &'r S,
    /// Whether a transaction can delete an older account with its storage. The list does not show
    /// the cleared slots.
    storage_vanishes: bool,
    /// The account in the parent state by place, after the first read.
    accounts: Vec<OnceLock<Loaded>>,
    slots: Vec<OnceLock<U256>>,
}

impl<'r, S: StateSource> ClaimedState<'r, S> {
    /// The state of `source` with the changes of `claims`, under `rules`.
    pub(super) fn new(claims: &'r Claims<'r>, source: &'r S, rules: &BlockRules) -> Self {
        let accounts = claims.accounts().iter().map(|_| OnceLock::new()).collect();
        let slots = (0..claims.slots()).map(|_| OnceLock::new()).collect();
        let storage_vanishes = rules.deletes_old_accounts;
        Self { claims, source, storage_vanishes, accounts, slots }
    }

    /// The account at `place` in the parent state.
    pub(super) fn parent(&self, place: usize) -> Result<Loaded, S::Error> {
        let address = self.claims.at(place).address();
        remembered(&self.accounts[place], || load(self.source, address))
    }

    /// The slot at `place` in the parent state.
    pub(super) fn parent_slot(
        &self,
        place: usize,
        address: Address,
        slot: U256,
    ) -> Result<U256, S::Error> {
        remembered(&self.slots[place], || self.source.storage(address, slot))
    }

    /// An account before `step`. `place` is `None` if it is not in the list.
    pub(super) fn account(
        &self,
        step: u64,
        address: Address,
        place: Option<usize>,
    ) -> Result<Loaded, S::Error> {
        let Some(place) = place else { return load(self.source, address) };
        let mut loaded = self.parent(place)?;
        loaded.account = self.claims.at(place).before(step, loaded.account);
        Ok(loaded)
    }

    /// A slot before `step`. `place` is that of the account; `None` if it is not in the list.
    pub(super) fn slot(
        &self,
        step: u64,
        address: Address,
        place: Option<usize>,
        slot: U256,
    ) -> Result<U256, S::Error> {
        if self.storage_vanishes && self.account(step, address, place)?.account.is_none() {
            return Ok(U256::ZERO);
        }
        let claimed = place.and_then(|place| self.claims.at(place).slot(&slot));
        if let Some(value) = claimed.and_then(|claimed| claimed.before(step)) {
            return Ok(value);
        }
        let parent =
            place.map_or_else(|| load(self.source, address), |place| self.parent(place))?;
        match claimed {
            _ if parent.account.is_none() => Ok(U256::ZERO),
            Some(claimed) => self.parent_slot(claimed.place, address, slot),
            None => self.source.storage(address, slot),
        }
    }

    /// Reads all accounts, codes and slots in the list ahead, with as many concurrent reads as the
    /// read depth allows. Does nothing if the engine has no read depth.
    pub(super) fn read_ahead<V: BlockVm>(&self, job: &Job<'_, V, S>, pool: &Pool) {
        let Some(workers) = pool.depth() else { return };
        let accounts = (0..self.claims.accounts().len()).map(|place| (place, None));
        let slots = self.claims.list().iter().enumerate().flat_map(|(place, account)| {
            let written = account.storage_changes.iter().map(|slot| slot.slot);
            let slots = written.chain(account.storage_reads.iter().copied());
            slots.map(move |slot| (place, Some(slot)))
        });
        let keys: Vec<_> = accounts.chain(slots).collect();
        pool.for_each(workers, keys.len(), |index| {
            if job.early_end.reason().is_none() {
                let (place, slot) = keys[index];
                // A transaction that needs the key reads it again and reports the failure.
                let _ = self.read_key(job, place, slot);
            }
        });
    }

    /// Reads the account at `place` with its code, or one of its slots.
    fn read_key<V: BlockVm>(
        &self,
        job: &Job<'_, V, S>,
        place: usize,
        slot: Option<U256>,
    ) -> Result<(), S::Error> {
        let Some(account) = self.parent(place)?.account else { return Ok(()) };
        let claimed = self.claims.at(place);
        match slot {
            None if account.has_code() && !self.source.lacks_code(account.code_hash) => {
                job.codes.get(account.code_hash, self.source)?;
            }
            None => {}
            Some(slot) => {
                if let Some(slot_place) = claimed.slot(&slot).map(|claimed| claimed.place) {
                    self.parent_slot(slot_place, claimed.address(), slot)?;
                }
            }
        }
        Ok(())
    }
}

/// The value in `place`. Loads it first if necessary.
fn remembered<T: Copy, E>(
    place: &OnceLock<T>,
    load: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    if let Some(known) = place.get() {
        return Ok(*known);
    }
    // `get_or_init` would block other readers during a slow read. A second read finds the same
    // value.
    let loaded = load()?;
    Ok(*place.get_or_init(|| loaded))
}

/// The state before a step as a source, for the steps before and after the transactions.
pub(super) struct BeforeStep<'r, S> {
    pub(super) state: &'r ClaimedState<'r, S>,
    pub(super) step: u64,
}

impl<S: StateSource> BeforeStep<'_, S> {
    fn loaded(&self, address: Address) -> Result<Loaded, S::Error> {
        self.state.account(self.step, address, self.state.claims.place(&address))
    }
}

impl<S: StateSource> StateSource for BeforeStep<'_, S> {
    type Error = S::Error;

    fn account(&self, address: Address) -> Result<Option<Account>, S::Error> {
        Ok(self.loaded(address)?.account)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, S::Error> {
        self.state.slot(self.step, address, self.state.claims.place(&address), slot)
    }

    fn has_storage(&self, address: Address) -> Result<bool, S::Error> {
        Ok(self.loaded(address)?.has_storage)
    }

    fn code(&self, hash: B256) -> Result<Bytes, S::Error> {
        match self.state.claims.code(&hash, self.step) {
            Some(code) => Ok(code.original_bytes()),
            None => self.state.source.code(hash),
        }
    }

    fn lacks_code(&self, hash: B256) -> bool {
        self.state.source.lacks_code(hash) && self.state.claims.code(&hash, self.step).is_none()
    }

    fn block_hash(&self, number: u64) -> Result<B256, S::Error> {
        self.state.source.block_hash(number)
    }
}

/// The database of one worker. The handles of its accounts are their places in the list.
pub(super) struct ClaimedDb<'r, 'b, V: BlockVm, S: StateSource> {
    state: &'r ClaimedState<'r, S>,
    job: Job<'b, V, S>,
    pub(super) pacer: Pacer<'r>,
    /// The index of the worker, for its copies of code.
    worker: usize,
    own_codes: OwnCodes,
    interruption: Option<Interruption<S::Error>>,
}

/// Why a read failed.
#[derive(Debug)]
pub(super) enum Interruption<E> {
    Source(E),
    /// An earlier transaction failed, or the execution was cancelled.
    Halted,
}

/// A failed read. The database holds the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the read was interrupted")]
pub(super) struct Interrupted;

impl DBErrorMarker for Interrupted {}

impl<'r, 'b, V: BlockVm, S: StateSource> ClaimedDb<'r, 'b, V, S> {
    pub(super) fn new(
        state: &'r ClaimedState<'r, S>,
        job: Job<'b, V, S>,
        pacer: Pacer<'r>,
        worker: usize,
    ) -> Self {
        let own_codes = job.codes.take_own(worker);
        Self { state, job, pacer, worker, own_codes, interruption: None }
    }

    /// Lets the pacer decide at each checkpoint.
    pub(super) fn supervisor() -> Supervisor<Self> {
        Supervisor {
            slice: SLICE,
            check: |db, at| if db.pacer.admits(at.step) { Ok(()) } else { db.halt() },
            count: |db, gas| db.pacer.count(gas),
            recorder: None,
        }
    }

    fn halt<T>(&mut self) -> Result<T, Interrupted> {
        self.interruption = Some(Interruption::Halted);
        Err(Interrupted)
    }

    /// Takes the reason why the last transaction was interrupted, if it was.
    pub(super) fn take_interruption(&mut self) -> Option<Interruption<S::Error>> {
        self.interruption.take()
    }

    fn read<T>(
        &mut self,
        read: impl FnOnce(&mut Self, u64) -> Result<T, S::Error>,
    ) -> Result<T, Interrupted> {
        if self.pacer.is_halted() {
            return self.halt();
        }
        let step = self.pacer.transaction as u64 + 1;
        read(self, step).map_err(|error| {
            self.interruption = Some(Interruption::Source(error));
            Interrupted
        })
    }
}

impl<V: BlockVm, S: StateSource> Database for ClaimedDb<'_, '_, V, S> {
    type Error = Interrupted;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, Interrupted> {
        let place = self.state.claims.place(&address);
        let Loaded { account, has_storage } =
            self.read(|db, step| db.state.account(step, address, place))?;
        let Some(account) = account else { return Ok(None) };
        let code = (!account.has_code()).then(|| self.own_codes.empty());
        // An account outside the list gets a handle that no place has.
        let handle = place.and_then(|place| u32::try_from(place).ok()).unwrap_or(u32::MAX);
        Ok(Some(AccountInfo { code, ..info_of(account, account_id(handle, has_storage)) }))
    }

    fn code_by_hash(&mut self, hash: B256) -> Result<Bytecode, Interrupted> {
        if hash == KECCAK_EMPTY {
            return Ok(self.own_codes.empty());
        }
        self.read(|db, step| match db.state.claims.code(&hash, step) {
            Some(code) => Ok(code.clone()),
            None => db.own_codes.get(hash, db.job.codes, db.state.source),
        })
    }

    fn storage(&mut self, address: Address, slot: U256) -> Result<U256, Interrupted> {
        let place = self.state.claims.place(&address);
        self.read(|db, step| db.state.slot(step, address, place, slot))
    }

    fn storage_by_account_id(
        &mut self,
        address: Address,
        account: AccountId,
        slot: U256,
    ) -> Result<U256, Interrupted> {
        let place = handle_of(account) as usize;
        let place = (place < self.state.accounts.len()).then_some(place);
        debug_assert_eq!(place, self.state.claims.place(&address), "this database gave the id");
        self.read(|db, step| db.state.slot(step, address, place, slot))
    }

    fn block_hash(&mut self, number: u64) -> Result<B256, Interrupted> {
        self.read(|db, _| db.state.source.block_hash(number))
    }
}

impl<V: BlockVm, S: StateSource> Drop for ClaimedDb<'_, '_, V, S> {
    fn drop(&mut self) {
        self.job.codes.keep_own(self.worker, std::mem::take(&mut self.own_codes));
    }
}

impl<V: BlockVm, S: StateSource> std::fmt::Debug for ClaimedDb<'_, '_, V, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClaimedDb")
            .field("transaction", &self.pacer.transaction)
            .finish_non_exhaustive()
    }
}
