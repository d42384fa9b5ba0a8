//! The journal as a chain's own precompile sees it.
//!
//! A precompile may use the balance and the nonce of each account that it loads. So these accounts count as
//! [seen](crate::vm::balance), and all others still commute.

use alloy_evm::Database;
use alloy_primitives::{
    Address, B256, Log, U256,
    map::{AddressMap, AddressSet, HashSet},
};
use revm::{
    Journal,
    bytecode::Bytecode,
    context::{
        JournalTr,
        journaled_state::{
            AccountInfoLoad, AccountLoad, JournalCheckpoint, JournalLoadError, TransferError,
        },
    },
    interpreter::{SStoreResult, SelfDestructResult, StateLoad},
    primitives::hardfork::SpecId,
    state::{Account, EvmState},
};

use crate::vm::{Mark, mark};

/// What a precompile has read, from the least to the most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::vm) enum Reach {
    #[default]
    Nothing,
    /// Accounts that have a mark now.
    Marked,
    /// Any account, for example straight from the database.
    Unknown,
}

/// A journal that marks the accounts that its user loads.
#[derive(Debug)]
pub(super) struct Watched<'j, DB> {
    pub(super) journal: &'j mut Journal<DB>,
    pub(super) reach: &'j mut Reach,
}

type Loaded<T, DB> = Result<StateLoad<T>, <DB as revm::Database>::Error>;
type MayBeCold<T, DB> = Result<T, JournalLoadError<<DB as revm::Database>::Error>>;

impl<DB: Database> Watched<'_, DB> {
    fn see(&mut self, address: Address) {
        *self.reach = Reach::Marked.max(*self.reach);
        if let Some(account) = self.journal.inner.state.get_mut(&address) {
            mark(&mut account.info, Mark::BalanceSeen);
        }
    }
}

/// Passes methods on to the journal, and notes their reach.
macro_rules! forward {
    ($reach:expr; $(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {$(
        fn $name(&mut self, $($argument: $type),*) $(-> $result)? {
            *self.reach = $reach.max(*self.reach);
            JournalTr::$name(self.journal, $($argument),*)
        }
    )*};
}

#[expect(deprecated, reason = "the trait requires these methods")]
impl<DB: Database> JournalTr for Watched<'_, DB> {
    type Database = DB;
    type State = EvmState;
    type JournaledAccount<'a>
        = <Journal<DB> as JournalTr>::JournaledAccount<'a>
    where
        Self: 'a;

    fn new(_: DB) -> Self {
        unreachable!("only an EVM makes a journal, and none has this type")
    }

    fn load_account(&mut self, address: Address) -> Loaded<&Account, DB> {
        let is_cold = self.journal.load_account(address)?.is_cold;
        self.see(address);
        Ok(StateLoad { is_cold, ..self.journal.load_account(address)? })
    }

    fn load_account_mut_skip_cold_load(
        &mut self,
        address: Address,
        skip: bool,
    ) -> MayBeCold<StateLoad<Self::JournaledAccount<'_>>, DB> {
        let is_cold = self.journal.load_account_mut_skip_cold_load(address, skip)?.is_cold;
        self.see(address);
        Ok(StateLoad { is_cold, ..self.journal.load_account_mut_skip_cold_load(address, skip)? })
    }

    fn transfer(
        &mut self,
        from: Address,
        to: Address,
        amount: U256,
    ) -> Result<Option<TransferError>, DB::Error> {
        let result = self.journal.transfer(from, to, amount);
        self.see(from);
        self.see(to);
        result
    }

    fn db_and_state(&self) -> (&DB, &EvmState) {
        self.journal.db_and_state()
    }

    fn logs(&self) -> &[Log] {
        self.journal.logs()
    }

    fn precompile_addresses(&self) -> &AddressSet {
        self.journal.precompile_addresses()
    }

    fn depth(&self) -> usize {
        self.journal.depth()
    }

    forward! { Reach::Nothing;
        fn tload(address: Address, key: U256) -> U256;
        fn tstore(address: Address, key: U256, value: U256);
        fn log(log: Log);
        fn checkpoint() -> JournalCheckpoint;
        fn checkpoint_commit();
        fn checkpoint_revert(checkpoint: JournalCheckpoint);
    }

    // Of these, alloy-evm offers precompiles only the first.
    forward! { Reach::Unknown;
        fn db_and_state_mut() -> (&mut DB, &mut EvmState);
        fn sload_skip_cold_load(at: Address, key: U256, skip: bool) -> MayBeCold<StateLoad<U256>, DB>;
        fn sstore_skip_cold_load(at: Address, key: U256, value: U256, skip: bool) -> MayBeCold<StateLoad<SStoreResult>, DB>;
        fn take_logs() -> Vec<Log>;
        fn selfdestruct(at: Address, heir: Address, skip: bool) -> MayBeCold<StateLoad<SelfDestructResult>, DB>;
        fn warm_access_list(list: AddressMap<HashSet<U256>>);
        fn warm_coinbase_account(at: Address);
        fn warm_precompiles(addresses: &AddressSet);
        fn set_spec_id(spec: SpecId);
        fn set_eip7708_config(disabled: bool, clears_at_once: bool);
        fn touch_account(at: Address);
        fn transfer_loaded(from: Address, to: Address, amount: U256) -> Option<TransferError>;
        fn caller_accounting_journal_entry(at: Address, balance: U256, bumps_nonce: bool);
        fn balance_incr(at: Address, amount: U256) -> Result<(), DB::Error>;
        fn nonce_bump_journal_entry(at: Address);
        fn load_account_with_code(at: Address) -> Loaded<&Account, DB>;
        fn load_account_delegated(at: Address) -> Loaded<AccountLoad, DB>;
        fn load_account_mut_optional_code(at: Address, code: bool) -> Loaded<Self::JournaledAccount<'_>, DB>;
        fn load_account_info_skip_cold_load(at: Address, code: bool, skip: bool) -> MayBeCold<AccountInfoLoad<'_>, DB>;
        fn set_code_with_hash(at: Address, code: Bytecode, hash: B256);
        fn create_account_checkpoint(by: Address, at: Address, amount: U256, spec: SpecId) -> Result<JournalCheckpoint, TransferError>;
        fn commit_tx();
        fn discard_tx();
        fn finalize() -> EvmState;
    }
}
