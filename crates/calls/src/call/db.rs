//! The database of calls: overrides and committed changes over a state.

use std::collections::BTreeMap;

use alloy_eip7928::BlockAccessList;
use alloy_primitives::{Address, B256, U256, map::AddressMap};
use revm::{
    Database, DatabaseCommit,
    bytecode::Bytecode,
    database_interface::bal::BalState,
    state::{Account as RevmAccount, AccountInfo},
};
use warpline_engine::{
    BlockDb, BlockRules, BlockVm, BuildEnd, DynSource, EarlyEnd, Engine, Overlay, ReadFailed,
    SourceError,
};
use warpline_primitives::Account;

/// The overlay of a call.
pub(crate) type CallOverlay<'d> = Overlay<'d, &'d DynSource<'d>>;

/// The database of calls and inspected transactions.
///
/// Inspectors need its name for the type of their context: `EthEvmContext<CallDb<'_>>`.
pub struct CallDb<'d> {
    overlay: CallOverlay<'d>,
    /// Block hashes by number, where they differ from the source.
    hashes: BTreeMap<u64, B256>,
    /// Builds the access list of a simulated block from the commits.
    list: BalState,
    early_end: EarlyEnd<'d>,
    ended: Option<BuildEnd>,
}

/// Why an execution on this database stopped early.
pub(crate) enum Unfinished {
    /// A deadline or a cancellation.
    Ended(BuildEnd),
    /// A failed read.
    Source(SourceError),
}

impl<'d> CallDb<'d> {
    /// A database without changes over `source`.
    pub(crate) fn new<V: BlockVm>(
        engine: &'d Engine<V>,
        source: &'d &'d DynSource<'d>,
        rules: &BlockRules,
        early_end: EarlyEnd<'d>,
    ) -> Self {
        let overlay = engine.overlay(source, rules);
        Self { overlay, hashes: BTreeMap::new(), list: BalState::new(), early_end, ended: None }
    }

    pub(crate) const fn overlay(&mut self) -> &mut CallOverlay<'d> {
        &mut self.overlay
    }

    /// Sets block hashes by number.
    pub(crate) fn override_hashes(&mut self, hashes: impl IntoIterator<Item = (u64, B256)>) {
        self.hashes.extend(hashes);
    }

    /// Starts the access list of a block (EIP-7928), at the step before the transactions.
    pub(crate) fn start_list(&mut self) {
        self.list = BalState::new().with_bal_builder();
    }

    /// Assigns the following commits to the next step of the access list.
    pub(crate) fn next_step(&mut self) {
        self.list.bump_bal_index();
    }

    /// Ends the access list. `None` if no list was started.
    pub(crate) fn take_list(&mut self) -> Option<BlockAccessList> {
        self.list.take_built_alloy_bal()
    }

    /// Why the last execution stopped early, if it did.
    pub(crate) fn take_unfinished(&mut self) -> Option<Unfinished> {
        let ended = self.ended.take().map(Unfinished::Ended);
        ended.or_else(|| self.overlay.take_failure().map(Unfinished::Source))
    }

    /// Fails after the deadline or a cancellation.
    pub(crate) fn check_time(&mut self) -> Result<(), ReadFailed> {
        self.ended = self.ended.or_else(|| self.early_end.reason());
        if self.ended.is_none() { Ok(()) } else { Err(ReadFailed) }
    }
}

impl Database for CallDb<'_> {
    type Error = ReadFailed;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, ReadFailed> {
        self.check_time()?;
        self.overlay.basic(address)
    }

    fn code_by_hash(&mut self, hash: B256) -> Result<Bytecode, ReadFailed> {
        self.overlay.code_by_hash(hash)
    }

    fn storage(&mut self, address: Address, slot: U256) -> Result<U256, ReadFailed> {
        self.check_time()?;
        self.overlay.storage(address, slot)
    }

    fn block_hash(&mut self, number: u64) -> Result<B256, ReadFailed> {
        match self.hashes.get(&number) {
            Some(hash) => Ok(*hash),
            None => self.overlay.block_hash(number),
        }
    }
}

impl DatabaseCommit for CallDb<'_> {
    fn commit(&mut self, changes: AddressMap<RevmAccount>) {
        self.list.commit(&changes);
        self.overlay.commit(changes);
    }
}

impl BlockDb for CallDb<'_> {
    fn overwrite_account(&mut self, address: Address, account: Account) -> Result<(), ReadFailed> {
        self.overlay.overwrite_account(address, account)
    }
}

impl std::fmt::Debug for CallDb<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CallDb").field("overlay", &self.overlay).finish_non_exhaustive()
    }
}
