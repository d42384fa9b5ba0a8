//! The changes of a block so far, over its parent state.

mod edit;

use std::time::Instant;

use alloy_primitives::{
    Address, B256, U256,
    map::{AddressMap, B256Map, Entry, U256Map},
};
use revm::{
    Database, DatabaseCommit,
    bytecode::Bytecode,
    context::DBErrorMarker,
    primitives::KECCAK_EMPTY,
    state::{Account as RevmAccount, AccountInfo, EvmState},
};
use warpline_primitives::{Account, AccountDiff, Slots, StateDiff, StateSource};

use crate::{
    BlockRules, ExecutionError,
    block::{
        access_list::FeePayment,
        fees::Fees,
        load::{Loaded, complete},
        meter::{FirstRead, FirstReads, Meter, Position},
    },
    trace::{Probe, Probed},
    vm::{
        BlockDb, CodeCache, Commit, account_id, analysed, changed_slots, classify, info_of,
        new_code,
    },
};

/// A failed read. The overlay or the source holds the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the read failed")]
pub struct ReadFailed;

impl DBErrorMarker for ReadFailed {}

/// Changes on top of a state, with a cache of what was read.
/// [`Engine::overlay`](crate::Engine::overlay) makes one.
///
/// A block's steps and transactions run on it one after the other. Calls and simulations can also
/// edit it. As a revm database it answers a failed read with [`ReadFailed`], and
/// [`take_failure`](Self::take_failure) returns the error of the source.
pub struct Overlay<'s, S: StateSource> {
    source: &'s S,
    codes: &'s CodeCache,
    accounts: AddressMap<Cached>,
    /// The code that the source may not find by its hash.
    new_codes: B256Map<Bytecode>,
    beneficiary: Address,
    fees: Fees,
    failure: Option<S::Error>,
    /// The commits of the running step; `None` if not needed.
    commits: Option<Vec<Commit>>,
    /// The first reads of the running transaction; `None` if not needed.
    first_reads: Option<FirstReads>,
    /// `None` unless a trace looks for repairs.
    probe: Option<Box<Probe>>,
}

/// A cached account.
#[derive(Debug)]
pub(crate) struct Cached {
    pub(crate) before: Option<Account>,
    pub(crate) now: Option<Account>,
    /// Whether the account has storage that prevents a creation (EIP-7610).
    pub(crate) has_storage: bool,
    /// Whether the account existed before, and its storage was cleared.
    pub(crate) wiped: bool,
    /// By slot, the value before the block and the present value.
    slots: U256Map<(U256, U256)>,
}

impl<'s, S: StateSource> Overlay<'s, S> {
    /// An overlay without changes. With `keeps_commits`, it keeps the commits of steps for
    /// [`take_commits`](Self::take_commits).
    pub(crate) fn new(
        source: &'s S,
        codes: &'s CodeCache,
        rules: &BlockRules,
        keeps_commits: bool,
    ) -> Self {
        Self {
            source,
            codes,
            accounts: AddressMap::default(),
            new_codes: B256Map::default(),
            beneficiary: rules.beneficiary,
            fees: Fees::none(rules.deletes_empty_accounts),
            failure: None,
            commits: keeps_commits.then(Vec::new),
            first_reads: None,
            probe: None,
        }
    }

    /// This overlay, with room for the accounts of `count` transactions.
    pub(crate) fn for_transactions(mut self, count: usize) -> Self {
        self.accounts.reserve(count + count.min(256));
        self
    }

    /// What the beneficiary is owed.
    pub(crate) const fn fees(&self) -> Fees {
        self.fees
    }

    /// This overlay, with `fees` that the beneficiary is already owed.
    pub(crate) const fn owing(mut self, fees: Fees) -> Self {
        self.fees = fees;
        self
    }

    /// Records first reads, with the time since `start`.
    pub(crate) fn meter_time(&mut self, start: Instant) {
        self.first_reads = Some(FirstReads::new(Meter::Clock(start)));
    }

    /// Records first reads from now on, with the position from an inspector.
    pub(crate) fn meter_gas(&mut self, position: Position) {
        self.first_reads = Some(FirstReads::new(Meter::Gas(position)));
    }

    /// Takes the first reads since the last call.
    pub(crate) fn take_first_reads(&mut self) -> Vec<FirstRead> {
        self.first_reads.as_mut().map(FirstReads::take).unwrap_or_default()
    }

    /// Takes the commits since the last call, in order.
    pub(crate) fn take_commits(&mut self) -> Vec<Commit> {
        self.commits.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Takes the error of the last read that failed.
    pub fn take_failure(&mut self) -> Option<S::Error> {
        self.failure.take()
    }

    /// All cached accounts, with their present state and whether their storage was cleared.
    pub(crate) fn accounts(&self) -> impl Iterator<Item = (Address, Option<Account>, bool)> {
        self.accounts.iter().map(|(address, cached)| (*address, cached.now, cached.wiped))
    }

    fn fail<T>(&mut self, error: S::Error) -> Result<T, ReadFailed> {
        self.failure = Some(error);
        Err(ReadFailed)
    }

    fn cached(&mut self, address: Address) -> Result<&mut Cached, S::Error> {
        match self.accounts.entry(address) {
            Entry::Occupied(cached) => Ok(cached.into_mut()),
            Entry::Vacant(place) => {
                let (account, code) = self.source.account_with_code(address)?;
                if let (Some(account), Some(code)) = (&account, code) {
                    self.new_codes.entry(account.code_hash).or_insert_with(|| analysed(code));
                }
                let Loaded { account: before, has_storage } =
                    complete(self.source, address, account)?;
                Ok(place.insert(Cached { has_storage, ..Cached::new(before) }))
            }
        }
    }

    /// Commits a transaction and its deferred fee. Returns the payment of the fee if `followed`.
    pub(crate) fn commit_transaction(
        &mut self,
        state: &EvmState,
        deferred_fee: Option<U256>,
        followed: bool,
    ) -> Result<Option<FeePayment>, ExecutionError<S::Error>> {
        let beneficiary = state.get(&self.beneficiary).and_then(classify);
        let wrote_beneficiary = beneficiary.is_some_and(|change| change.changed);
        self.apply(state);
        if wrote_beneficiary {
            self.fees.clear();
        }
        let Some(fee) = deferred_fee else { return Ok(None) };
        let before = if followed { Some(self.beneficiary_now()?) } else { None };
        self.fees.add(fee);
        if self.fees.may_delete() {
            let cached = self.cached(self.beneficiary).map_err(ExecutionError::StateRead)?;
            if cached.now.is_some_and(|account| account.is_empty()) {
                cached.wipe();
                cached.now = None;
                self.fees.clear();
            }
        }
        let Some(before) = before else { return Ok(None) };
        let after = self.beneficiary_now()?;
        Ok(Some(FeePayment { beneficiary: self.beneficiary, before, after }))
    }

    /// The beneficiary's account, including the fees that it is owed.
    fn beneficiary_now(&mut self) -> Result<Option<Account>, ExecutionError<S::Error>> {
        let fees = self.fees;
        let cached = self.cached(self.beneficiary).map_err(ExecutionError::StateRead)?;
        Ok(fees.credited_to(cached.now))
    }

    /// Pays the fees that the beneficiary is owed.
    pub(crate) fn pay_fees(&mut self) -> Result<(), ExecutionError<S::Error>> {
        if self.fees.is_none() {
            return Ok(());
        }
        let fees = self.fees;
        let cached = self.cached(self.beneficiary).map_err(ExecutionError::StateRead)?;
        let after = fees.credited_to(cached.now);
        if after.is_none() && cached.now.is_some() {
            cached.wipe();
        }
        cached.now = after;
        self.fees.clear();
        Ok(())
    }

    /// Applies a journal.
    #[expect(clippy::iter_over_hash_type, reason = "each account is committed on its own")]
    fn apply(&mut self, changes: &EvmState) {
        for (address, account) in changes {
            let Some(change) = classify(account) else { continue };
            // The journal has read all its accounts through this overlay.
            let Some(cached) = self.accounts.get_mut(address) else { continue };
            if change.wiped {
                cached.wipe();
            }
            if change.changed {
                cached.now = change.account;
            }
            if change.account.is_some() {
                for (slot, value) in changed_slots(account) {
                    let known = cached.slots.entry(slot).or_default();
                    known.1 = value;
                }
            }
            if let Some(code) = new_code(account) {
                self.new_codes.insert(account.info.code_hash, code.clone());
            }
        }
    }

    /// Merges `earlier`, the changes that the block made before this overlay began. Afterwards the
    /// changes are relative to `parent`, the state before the block.
    #[expect(clippy::iter_over_hash_type, reason = "each account is merged on its own")]
    pub(crate) fn absorb<P: StateSource>(
        &mut self,
        earlier: &StateDiff,
        parent: &P,
    ) -> Result<(), P::Error> {
        for (hash, code) in earlier.codes() {
            self.new_codes.entry(*hash).or_insert_with(|| analysed(code.clone()));
        }
        for (address, AccountDiff { account, storage_wiped, storage }) in earlier.accounts() {
            let before = parent.account(*address)?;
            let cached = self.accounts.entry(*address).or_insert_with(|| Cached::new(*account));
            let was_wiped_since = cached.wiped;
            cached.before = before;
            cached.wiped = before.is_some() && (was_wiped_since || *storage_wiped);
            for (slot, then) in storage {
                let before = if cached.starts_empty() {
                    U256::ZERO
                } else {
                    parent.storage(*address, *slot)?
                };
                match cached.slots.entry(*slot) {
                    Entry::Occupied(mut known) => known.get_mut().0 = before,
                    Entry::Vacant(_) if was_wiped_since => {}
                    Entry::Vacant(place) => {
                        place.insert((before, *then));
                    }
                }
            }
        }
        Ok(())
    }

    /// Every account that was read or written.
    pub(crate) fn cached_accounts(&self) -> impl Iterator<Item = (Address, &Cached)> {
        self.accounts.iter().map(|(address, cached)| (*address, cached))
    }

    /// Code that was created here, by hash.
    pub(crate) fn new_codes(&self) -> impl Iterator<Item = (B256, &Bytecode)> {
        self.new_codes.iter().map(|(hash, code)| (*hash, code))
    }

    /// All changes, relative to the state below.
    #[expect(clippy::iter_over_hash_type, reason = "each account is recorded on its own")]
    pub fn diff(&self) -> StateDiff {
        let mut diff = StateDiff::with_capacity(self.accounts.len());
        for (address, cached) in &self.accounts {
            let storage: Slots = cached.changed_slots().map(|(slot, _, now)| (slot, now)).collect();
            let Cached { before, now, wiped, .. } = *cached;
            if before == now && !wiped && (storage.is_empty() || now.is_none()) {
                continue;
            }
            if let Some(now) = now
                && before.is_none_or(|before| before.code_hash != now.code_hash)
                && let Some(code) = self.new_codes.get(&now.code_hash)
            {
                diff.insert_code(now.code_hash, code.original_bytes());
            }
            let entry = AccountDiff { account: now, storage_wiped: wiped, storage };
            diff.insert_account(*address, entry);
        }
        diff
    }
}

impl Cached {
    /// An account that was just read.
    fn new(account: Option<Account>) -> Self {
        let slots = U256Map::default();
        Self { before: account, now: account, has_storage: false, wiped: false, slots }
    }

    /// Whether more than the storage is different now.
    pub(crate) fn is_changed(&self) -> bool {
        self.now != self.before || self.wiped
    }

    /// The slots whose values differ from before, or from zero if the storage was cleared: each with
    /// its value before and now.
    pub(crate) fn changed_slots(&self) -> impl Iterator<Item = (U256, U256, U256)> {
        let wiped = self.wiped;
        let slots = self.slots.iter().map(move |(slot, (before, now))| {
            (*slot, if wiped { U256::ZERO } else { *before }, *now)
        });
        slots.filter(|(_, before, now)| now != before)
    }

    /// Clears the storage.
    #[expect(clippy::iter_over_hash_type, reason = "each slot is cleared on its own")]
    fn wipe(&mut self) {
        self.wiped |= self.before.is_some();
        self.has_storage = false;
        for (_, now) in self.slots.values_mut() {
            *now = U256::ZERO;
        }
    }

    /// Whether all slots that are not cached are 0.
    fn starts_empty(&self) -> bool {
        self.wiped || self.before.is_none()
    }
}

impl<S: StateSource> Database for Overlay<'_, S> {
    type Error = ReadFailed;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, ReadFailed> {
        let (fees, beneficiary) = (self.fees, self.beneficiary);
        if let Some(first_reads) = &mut self.first_reads {
            first_reads.note(address, None);
        }
        let (account, has_storage) = match self.cached(address) {
            Ok(cached) => (cached.now, cached.has_storage),
            Err(error) => return self.fail(error),
        };
        let account = if address == beneficiary { fees.credited_to(account) } else { account };
        // The overlay uses only the marks of an id, not the handle.
        Ok(account.map(|account| info_of(account, account_id(0, has_storage))))
    }

    fn code_by_hash(&mut self, hash: B256) -> Result<Bytecode, ReadFailed> {
        if hash == KECCAK_EMPTY {
            return Ok(Bytecode::default());
        }
        if let Some(code) = self.new_codes.get(&hash) {
            return Ok(code.clone());
        }
        match self.codes.get(hash, self.source) {
            Ok(code) => Ok(code),
            Err(error) => self.fail(error),
        }
    }

    fn storage(&mut self, address: Address, slot: U256) -> Result<U256, ReadFailed> {
        let source = self.source;
        if let Some(first_reads) = &mut self.first_reads {
            first_reads.note(address, Some(slot));
        }
        let read = self.cached(address).and_then(|cached| {
            let empty = cached.starts_empty();
            match cached.slots.entry(slot) {
                Entry::Occupied(known) => Ok(known.get().1),
                Entry::Vacant(place) => {
                    let before = if empty { U256::ZERO } else { source.storage(address, slot)? };
                    Ok(place.insert((before, before)).1)
                }
            }
        });
        if let (Some(probe), Ok(value)) = (&mut self.probe, &read) {
            probe.read((address, slot), *value);
        }
        read.or_else(|error| self.fail(error))
    }

    fn block_hash(&mut self, number: u64) -> Result<B256, ReadFailed> {
        self.source.block_hash(number).or_else(|error| self.fail(error))
    }
}

impl<S: StateSource> Probed for Overlay<'_, S> {
    fn probe(&mut self) -> &mut Probe {
        self.probe.get_or_insert_default()
    }
}

/// For the steps before and after the transactions, and for transactions without a deferred fee.
impl<S: StateSource> DatabaseCommit for Overlay<'_, S> {
    fn commit(&mut self, changes: AddressMap<RevmAccount>) {
        self.apply(&changes);
        if let Some(commits) = &mut self.commits {
            commits.push(Commit::Journal(changes));
        }
    }
}

impl<S: StateSource> BlockDb for Overlay<'_, S> {
    fn overwrite_account(&mut self, address: Address, account: Account) -> Result<(), ReadFailed> {
        match self.cached(address) {
            Ok(cached) => cached.now = Some(account),
            Err(error) => return self.fail(error),
        }
        if let Some(commits) = &mut self.commits {
            commits.push(Commit::Overwrite(address, account));
        }
        Ok(())
    }
}

impl<S: StateSource> std::fmt::Debug for Overlay<'_, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Overlay").field("accounts", &self.accounts.len()).finish_non_exhaustive()
    }
}
