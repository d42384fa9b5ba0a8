//! The database of a worker's EVM: the multi-version memory over the parent state.

mod checkpoint;
mod slots;

use std::{cell::Cell, time::Duration};

use alloy_primitives::{Address, B256, U256, map::AddressMap};
use revm::{
    Database,
    bytecode::Bytecode,
    state::{Account as RevmAccount, AccountId, AccountInfo, EvmState},
};
use smallvec::SmallVec;
use warpline_primitives::{Account, StateSource};

use crate::{
    BalanceUse, BlockVm,
    block::{
        allowance::Share,
        cancel::EarlyEnd,
        job::Job,
        load::load,
        position::{TxIndex, Version},
    },
    change::Change,
    hooks::Site,
    parallel::{
        key::Key,
        memory::{AccountRead, AccountRef, Memory, ReadSet, Reader, SeenAccount, Shift},
        mode::{Interrupted, Interruption, Mode},
        parent::Parent,
        run::Run,
        scheduler::{Ahead, Scheduler, Seat},
    },
    vm::{
        BalanceUses, CodeCache, Mark, OwnCodes, Recorder, Registers, account_id, classify,
        handle_of, info_of, mark,
    },
};

/// After a transaction has read this many values from the parent state, another worker reads ahead
/// for it.
const MANY_MISSES: u32 = 4;
/// The maximum number of guessed values in one execution. A transaction within the gas cap of EIP-7825 cannot read
/// more, so one guess finds all its keys. Each further guess would pay the allowance for the known ones again.
const MAX_GUESSES: u32 = 8192;
/// The maximum number of hot accounts that a worker remembers.
const MAX_HOT: usize = 64;
/// The number of unwritten contracts that a worker remembers.
const CONTRACTS: usize = 256;

/// The value is not in the memory.
struct Unknown;

/// The database of one worker. It serves one transaction at a time. [`start`](Self::start) prepares it
/// for the next.
pub(crate) struct WorkerDb<'b, S: StateSource> {
    memory: &'b Memory,
    codes: &'b CodeCache,
    worker: usize,
    /// The worker's own copies of code.
    own_codes: OwnCodes,
    scheduler: &'b Scheduler,
    parent: Parent<'b, S>,
    beneficiary: Address,
    /// Whether the EVM reports how transactions use balances.
    notes_balances: bool,
    /// [`BlockVm::PLAIN_NONCES`].
    plain_nonces: bool,
    /// Whether speculative executions are recorded.
    repairs: bool,
    /// See [`Engine::rehearsing`](crate::Engine::rehearsing).
    rehearses: bool,
    early_end: EarlyEnd<'b>,
    share: Share<'b>,
    version: Version,
    mode: Mode,
    progress: checkpoint::Progress,
    /// The sender, and the nonce that its transaction states.
    sender: Option<(Address, u64)>,
    /// The number of values that the transaction read from the parent state.
    misses: Cell<u32>,
    /// The version of the previous transaction in the same class.
    watched: Option<Version>,
    /// Whether the transaction read a slot that `watched` wrote.
    saw_watched: bool,
    /// The accounts that `watched` wrote and the transaction read.
    watched_accounts: SmallVec<AccountRef, 2>,
    reads: ReadSet,
    recorder: Recorder,
    registers: Registers,
    copies: slots::Copies,
    was_suspected: bool,
    /// Hot accounts, as this worker last read them.
    hot: AddressMap<Hot>,
    /// The value of [`Memory::hot_changes`] when `hot` was read.
    hot_changes: u32,
    /// Recent contracts of the parent state, by the last bits of their address.
    contracts: Box<[Option<(Address, SeenAccount)>]>,
    /// The last final version when the execution started. Each commit writes the scheduler's own.
    last_final: Version,
    interruption: Option<Interruption<S::Error>>,
}

/// A hot account as the transaction of `version` read it.
#[derive(Clone, Copy, Debug)]
struct Hot {
    version: Version,
    seen: SeenAccount,
}

impl<'b, S: StateSource> WorkerDb<'b, S> {
    /// The database of the worker at that index of the pool.
    pub(crate) fn new<V: BlockVm>(
        run: &'b Run<'b, V, S>,
        worker: usize,
        seat: Option<Seat<'b>>,
    ) -> Self {
        let Job { source, codes, rules, early_end, .. } = run.job;
        let notes_balances = run.job.notes_balances();
        Self {
            memory: run.memory,
            codes,
            worker,
            own_codes: codes.take_own(worker),
            scheduler: &run.scheduler,
            parent: Parent::new(source, seat),
            beneficiary: rules.beneficiary,
            notes_balances,
            plain_nonces: V::PLAIN_NONCES,
            repairs: run.job.repairs(),
            rehearses: run.job.rehearses,
            early_end,
            share: run.allowance.share(),
            version: Version::FIRST,
            mode: Mode::Speculative,
            progress: checkpoint::Progress::default(),
            sender: None,
            misses: Cell::new(0),
            watched: None,
            saw_watched: false,
            watched_accounts: SmallVec::new(),
            reads: ReadSet::default(),
            recorder: Recorder::default(),
            registers: Registers::default(),
            copies: slots::Copies::default(),
            was_suspected: false,
            hot: AddressMap::default(),
            hot_changes: 0,
            contracts: (0..CONTRACTS).map(|_| None).collect(),
            last_final: Version::FIRST,
            interruption: None,
        }
    }

    /// Starts to serve the transaction of `version`.
    pub(crate) fn start(&mut self, version: Version, mode: Mode) {
        self.version = version;
        self.parent.version = version;
        self.mode = mode;
        self.last_final = self.scheduler.last_final();
        self.progress = checkpoint::Progress::default();
        self.sender = None;
        self.misses.set(0);
        self.watched = None;
        self.saw_watched = false;
        self.watched_accounts.clear();
        self.reads.clear();
        self.recorder.start(self.repairs && mode == Mode::Speculative);
        self.was_suspected = false;
        self.interruption = None;
    }

    /// Assumes that the earlier transactions of `sender` raise its nonce to `nonce`. The commit compares it.
    pub(crate) const fn assume(&mut self, sender: Address, nonce: u64) {
        self.sender = Some((sender, nonce));
    }

    /// Forgets this worker's copy of the sender, after a transaction that seems invalid. The copy may lack a payment.
    pub(crate) fn forget_sender(&mut self) {
        if let Some((sender, _)) = self.sender {
            self.hot.remove(&sender);
        }
    }

    /// Watches whether the transaction reads values of `version`.
    pub(crate) fn watch(&mut self, version: Version) {
        self.watched = Some(version);
    }

    /// How long the transaction has waited to start long steps.
    pub(crate) const fn waited(&self) -> Duration {
        self.progress.waited
    }

    /// Whether the transaction read a value of the watched version. `None` if there is none.
    pub(crate) fn saw_watched(&self) -> Option<bool> {
        self.watched.map(|_| self.saw_watched)
    }

    /// Adds the uses of `balances` to the recorded reads. `state` is the transaction's journal.
    /// Returns `false` if the transaction depends on the exact balance of the beneficiary. It must
    /// then wait for its commit.
    pub(crate) fn note(&mut self, balances: &BalanceUses, state: &mut EvmState) -> bool {
        self.finish_recording(state);
        let mut stands = true;
        for read in &mut self.reads.accounts {
            let Some(account) = state.get_mut(&read.address) else { continue };
            read.note(balances, account, self.plain_nonces);
            if read.balance == BalanceUse::Exact {
                stands &= read.address != self.beneficiary;
                self.hot.remove(&read.address);
            } else if read.is_hot
                && let Some(added) = added_to(account, read.seen)
            {
                read.deferred = Some(added);
                mark(&mut account.info, Mark::BalanceDeferred);
            }
        }
        if let Some(watched) = self.watched {
            let Self { memory, watched_accounts, reads, .. } = self;
            self.saw_watched |= watched_accounts.iter().any(|at| {
                reads.accounts.iter().filter(|read| read.at == *at).any(|read| {
                    read.balance == BalanceUse::Exact
                        || memory.change(*at, watched) > read.tolerates
                })
            });
        }
        stands
    }

    /// Exchanges the recorded reads with `reads`. They are empty unless the transaction ran
    /// speculatively.
    pub(crate) fn swap_reads(&mut self, reads: &mut ReadSet) {
        std::mem::swap(&mut self.reads, reads);
    }

    /// Whether the transaction was suspected while it ran. Its slots were compared then, but not its
    /// accounts.
    pub(crate) const fn was_suspected(&self) -> bool {
        self.was_suspected
    }

    /// Why the transaction was interrupted, if it was.
    pub(crate) fn take_interruption(&mut self) -> Option<Interruption<S::Error>> {
        self.interruption.take()
    }

    fn interrupt<T>(&mut self, interruption: Interruption<S::Error>) -> Result<T, Interrupted> {
        self.interruption = Some(interruption);
        Err(Interrupted)
    }

    fn reader(&self) -> Reader {
        let is_speculative = self.mode == Mode::Speculative;
        let register = is_speculative.then_some(self.last_final);
        Reader { below: self.version, register }
    }

    /// The transaction that wrote a value, if it is being executed again. The value must not be
    /// used yet.
    fn under_revision(&self, writer: Option<Version>) -> Option<TxIndex> {
        let writer = writer?.transaction()?;
        let is_settled = self.mode != Mode::Speculative || self.scheduler.is_settled(writer);
        (!is_settled).then_some(writer)
    }

    /// Counts a value that is not in the memory. Returns the parent state to read it from.
    fn missed(&self) -> &Parent<'b, S> {
        let misses = self.misses.get() + 1;
        self.misses.set(misses);
        // While this transaction waits for its reads, another worker guesses what else it will
        // read. The guess is repeated later, when more values are known.
        if misses >= MANY_MISSES
            && misses.is_power_of_two()
            && let Some(tx) = self.version.transaction()
        {
            self.scheduler.push_ahead(Ahead::Guess(tx));
        }
        &self.parent
    }

    /// The account at `address`, or `None` if it is not in the memory.
    fn guess_account(&mut self, address: Address) -> Result<Option<AccountInfo>, Interrupted> {
        self.check_halted()?;
        match self.memory.account(address, self.reader(), || Err(Unknown)) {
            Ok(seen) => Ok(self.info(seen)),
            Err(Unknown) => self.guess(Key::Account { address, runs: true }, None),
        }
    }

    /// A slot, or `guess` if it is not in the memory.
    fn guess_slot(
        &mut self,
        address: Address,
        slot: U256,
        guess: U256,
    ) -> Result<U256, Interrupted> {
        self.check_halted()?;
        let Some(account) = self.memory.find_account(address) else { return Ok(U256::ZERO) };
        match self.memory.slot((address, account), slot, self.reader(), || Err(Unknown)) {
            Ok(seen) => Ok(seen.value),
            Err(Unknown) => self.guess(Key::Slot(address, slot), guess),
        }
    }

    /// Returns `guess` as the value of `key`, and lets another worker read the key.
    fn guess<T>(&mut self, key: Key, guess: T) -> Result<T, Interrupted> {
        let guesses = self.misses.get() + 1;
        self.misses.set(guesses);
        if guesses > MAX_GUESSES {
            return self.interrupt(Interruption::Halted);
        }
        self.scheduler.push_ahead(Ahead::Read(key));
        Ok(guess)
    }

    /// An account in revm's form.
    fn info(&self, seen: SeenAccount) -> Option<AccountInfo> {
        let SeenAccount { at, account, has_storage, .. } = seen;
        let account = account?;
        let code = (!account.has_code()).then(|| self.own_codes.empty());
        Some(AccountInfo { code, ..info_of(account, account_id(at.0, has_storage)) })
    }

    fn read_account(&mut self, address: Address) -> Result<SeenAccount, Interrupted> {
        self.check_halted()?;
        self.check_outdated()?;
        if self.mode == Mode::Speculative && address == self.beneficiary && !self.notes_balances {
            return self.interrupt(Interruption::AwaitsCommit);
        }
        if let Some(seen) = self.read_hot(address) {
            return Ok(seen);
        }
        let mut seen = match self.look_up_account(address) {
            Ok(seen) => seen,
            Err(error) => return self.interrupt(Interruption::Source(error)),
        };
        self.scheduler.hooks.at(Site::Record, self.version);
        // If the use of balances is known, a new execution of the writer rarely makes a difference.
        if !self.notes_balances
            && let Some(writer) = self.under_revision(seen.writer)
        {
            return self.interrupt(Interruption::Blocked(writer));
        }
        if seen.writer.is_some() && seen.writer == self.watched {
            self.watched_accounts.push(seen.at);
        }
        match self.mode {
            Mode::Speculative => {
                if seen.is_hot && self.notes_balances {
                    if self.hot.len() >= MAX_HOT {
                        self.hot.clear();
                    }
                    self.hot.insert(address, Hot { version: self.version, seen });
                }
                seen = self.record(address, seen);
            }
            Mode::Final(fees) if address == self.beneficiary => {
                seen.account = fees.credited_to(seen.account);
            }
            Mode::Ahead | Mode::Guessing(_) | Mode::Final(_) => {}
        }
        Ok(seen)
    }

    /// An account in the memory. An unwritten contract comes from this worker's copy, without the lock that all
    /// callers of a popular one would share. The memory then does not know this reader, so only the commit notices a
    /// later write.
    fn look_up_account(&mut self, address: Address) -> Result<SeenAccount, S::Error> {
        let place = usize::from(address[19]) % CONTRACTS;
        if let Some((known, seen)) = &self.contracts[place]
            && *known == address
            && self.memory.is_unwritten(seen.at)
        {
            return Ok(*seen);
        }
        let seen = self.memory.account(address, self.reader(), || load(self.missed(), address))?;
        if seen.is_old_contract() && self.memory.is_unwritten(seen.at) {
            self.contracts[place] = Some((address, seen));
        }
        Ok(seen)
    }

    /// A hot account as this worker has read it before. Most transactions do not depend on its
    /// balance, and the commit corrects it. This avoids the lock of an entry that all workers use.
    fn read_hot(&mut self, address: Address) -> Option<SeenAccount> {
        if self.mode != Mode::Speculative || self.hot.is_empty() {
            return None;
        }
        let hot_changes = self.memory.hot_changes();
        if self.hot_changes != hot_changes {
            self.hot_changes = hot_changes;
            self.hot.clear();
        }
        let Hot { seen, .. } = *self.hot.get(&address).filter(|hot| hot.version < self.version)?;
        Some(self.record(address, seen))
    }

    /// Records that the transaction read an account. Returns the account, with the stated nonce if it is the sender.
    fn record(&mut self, address: Address, mut seen: SeenAccount) -> SeenAccount {
        let mut is_old_contract = seen.is_old_contract();
        if let Some((_, stated)) = self.sender.filter(|(sender, _)| *sender == address)
            && let Some(account) = &mut seen.account
        {
            // A deposit of a rollup states 0, whatever the nonce is.
            account.nonce = account.nonce.max(stated);
            // A sender with a delegation has code, and the commit must compare its nonce.
            is_old_contract = false;
        }
        let SeenAccount { at, account, has_storage, is_hot, .. } = seen;
        self.reads.accounts.push(AccountRead {
            at,
            address,
            seen: account,
            has_storage,
            balance: BalanceUse::Exact,
            tolerates: Change::Balance,
            is_hot,
            is_old_contract,
            deferred: None,
        });
        seen
    }
}

impl<S: StateSource> Database for WorkerDb<'_, S> {
    type Error = Interrupted;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, Interrupted> {
        if let Mode::Guessing(_) = self.mode {
            return self.guess_account(address);
        }
        let seen = self.read_account(address)?;
        Ok(self.info(seen))
    }

    fn code_by_hash(&mut self, hash: B256) -> Result<Bytecode, Interrupted> {
        // The worker's copies come first, because they need no lock.
        let known = self.own_codes.copy(hash, &self.parent);
        if let Some(code) = known.or_else(|| self.memory.code(&hash, self.version)) {
            return Ok(code);
        }
        // An earlier transaction may still write the code that a witness omits.
        if !matches!(self.mode, Mode::Final(_)) && self.parent.lacks_code(hash) {
            return self.interrupt(Interruption::AwaitsCommit);
        }
        match self.own_codes.get(hash, self.codes, &self.parent) {
            Ok(code) => Ok(code),
            Err(error) => self.interrupt(Interruption::Source(error)),
        }
    }

    fn storage(&mut self, address: Address, slot: U256) -> Result<U256, Interrupted> {
        if let Mode::Guessing(guess) = self.mode {
            return self.guess_slot(address, slot, guess);
        }
        // The journal reads an account before its storage, so the memory has an entry. An account that
        // does not exist has no identifier that revm could pass back.
        let account = match self.memory.find_account(address) {
            Some(account) => account,
            None => self.read_account(address)?.at,
        };
        self.read_slot(address, account, slot)
    }

    fn storage_by_account_id(
        &mut self,
        address: Address,
        account: AccountId,
        slot: U256,
    ) -> Result<U256, Interrupted> {
        if let Mode::Guessing(guess) = self.mode {
            return self.guess_slot(address, slot, guess);
        }
        self.read_slot(address, AccountRef(handle_of(account)), slot)
    }

    fn block_hash(&mut self, number: u64) -> Result<B256, Interrupted> {
        match self.parent.block_hash(number) {
            Ok(hash) => Ok(hash),
            Err(error) => self.interrupt(Interruption::Source(error)),
        }
    }
}

/// What a transaction added to `account`, which was `seen` before. `None` if it changed nothing, or more than most
/// readers tolerate.
fn added_to(account: &RevmAccount, seen: Option<Account>) -> Option<Shift> {
    let after = classify(account).filter(|change| change.changed)?.account;
    let shift = Shift::between(seen?, after?);
    (Change::between(seen, after) <= Change::LaterNonce).then_some(shift)
}

impl<S: StateSource> Drop for WorkerDb<'_, S> {
    fn drop(&mut self) {
        self.codes.keep_own(self.worker, std::mem::take(&mut self.own_codes));
    }
}

impl<S: StateSource> std::fmt::Debug for WorkerDb<'_, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkerDb")
            .field("version", &self.version)
            .field("mode", &self.mode)
            .finish_non_exhaustive()
    }
}
