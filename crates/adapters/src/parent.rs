//! The parent state of a block executor, which the engine reads from many threads at once.

use std::error::Error;

use alloy_primitives::{Address, B256, Bytes, U256};
use revm::{
    DatabaseRef,
    bytecode::Bytecode,
    database::{
        BundleState, CacheState, State,
        states::{CacheAccount, block_hash_cache::BlockHashCache},
    },
    primitives::KECCAK_EMPTY,
    state::AccountInfo,
};
use warpline_engine::{DynSource, SourceError, account_and_code, analysed, erased};
use warpline_primitives::{Account, StateSource};

/// Lets revm read any [`StateSource`], for example below a revm `State`. The opposite of
/// [`RevmSource`](warpline_engine::RevmSource).
///
/// revm cannot ask for [`StateSource::has_storage`]. On a chain where a contract could be created
/// over existing storage (EIP-7610; no public chain), give the source itself to the executor.
#[derive(Clone, Copy)]
pub struct SourceDb<S>(pub S);

impl<S> std::fmt::Debug for SourceDb<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SourceDb").finish_non_exhaustive()
    }
}

impl<S: StateSource> DatabaseRef for SourceDb<S> {
    type Error = SourceError;

    fn basic_ref(&self, address: Address) -> Result<Option<AccountInfo>, SourceError> {
        let (account, code) = self.0.account_with_code(address).map_err(SourceError::new)?;
        Ok(account.map(|Account { balance, nonce, code_hash }| AccountInfo {
            balance,
            nonce,
            code_hash,
            account_id: None,
            code: code.map(analysed),
        }))
    }

    fn code_by_hash_ref(&self, code_hash: B256) -> Result<Bytecode, SourceError> {
        if code_hash == KECCAK_EMPTY {
            return Ok(Bytecode::default());
        }
        Ok(analysed(self.0.code(code_hash).map_err(SourceError::new)?))
    }

    fn storage_ref(&self, address: Address, slot: U256) -> Result<U256, SourceError> {
        self.0.storage(address, slot).map_err(SourceError::new)
    }

    fn block_hash_ref(&self, number: u64) -> Result<B256, SourceError> {
        self.0.block_hash(number).map_err(SourceError::new)
    }
}

/// Finds the parent state for an executor over the database `DB`.
pub trait ParentSource<DB> {
    /// Runs `work` on the parent state. Returns `None`, without running `work`, if there is no
    /// source.
    fn with_source<T>(&self, db: &DB, work: impl FnOnce(&DynSource<'_>) -> T) -> Option<T>;
}

/// A source beside the database. Both must show the same state.
#[derive(Clone, Copy)]
pub struct GivenParent<'a>(pub Option<&'a DynSource<'a>>);

impl std::fmt::Debug for GivenParent<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("GivenParent").field(&self.0.is_some()).finish()
    }
}

impl<DB> ParentSource<DB> for GivenParent<'_> {
    fn with_source<T>(&self, _: &DB, work: impl FnOnce(&DynSource<'_>) -> T) -> Option<T> {
        self.0.map(work)
    }
}

/// The database itself: a revm `State`, or a reference to one, over a database that many threads
/// can read.
#[derive(Clone, Copy, Debug)]
pub struct StateParent;

impl<D> ParentSource<State<D>> for StateParent
where
    D: DatabaseRef<Error: Error + Send + Sync + 'static> + Sync,
{
    fn with_source<T>(&self, db: &State<D>, work: impl FnOnce(&DynSource<'_>) -> T) -> Option<T> {
        Some(work(&erased(StateView::new(db))))
    }
}

impl<D> ParentSource<&mut State<D>> for StateParent
where
    D: DatabaseRef<Error: Error + Send + Sync + 'static> + Sync,
{
    fn with_source<T>(
        &self,
        db: &&mut State<D>,
        work: impl FnOnce(&DynSource<'_>) -> T,
    ) -> Option<T> {
        Some(work(&erased(StateView::new(db))))
    }
}

/// The present contents of a revm `State`, without its hook, which must stay on its thread.
///
/// revm's own `DatabaseRef` of `State` is not used: for accounts that only the preloaded bundle
/// holds, it reads the storage from the database below.
struct StateView<'s, D> {
    cache: &'s CacheState,
    bundle: &'s BundleState,
    /// Whether reads look into the bundle.
    bundle_is_state: bool,
    block_hashes: &'s BlockHashCache,
    database: &'s D,
}

impl<'s, D> StateView<'s, D> {
    fn new(state: &'s State<D>) -> Self {
        Self {
            cache: &state.cache,
            bundle: &state.bundle_state,
            bundle_is_state: state.use_preloaded_bundle,
            block_hashes: &state.block_hashes,
            database: &state.database,
        }
    }
}

impl<D> StateSource for StateView<'_, D>
where
    D: DatabaseRef<Error: Error + Send + Sync + 'static> + Sync,
{
    type Error = SourceError;

    fn account(&self, address: Address) -> Result<Option<Account>, SourceError> {
        Ok(self.account_with_code(address)?.0)
    }

    fn account_with_code(
        &self,
        address: Address,
    ) -> Result<(Option<Account>, Option<Bytes>), SourceError> {
        if let Some(cached) = self.cache.accounts.get(&address) {
            return Ok(account_and_code(cached.account.as_ref().map(|account| &account.info)));
        }
        if self.bundle_is_state
            && let Some(account) = self.bundle.account(&address)
        {
            return Ok(account_and_code(account.info.as_ref()));
        }
        Ok(account_and_code(self.database.basic_ref(address).map_err(SourceError::new)?.as_ref()))
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, SourceError> {
        let known = match self.cache.accounts.get(&address) {
            Some(CacheAccount { account: None, .. }) => Some(U256::ZERO),
            Some(CacheAccount { account: Some(account), status }) => {
                let unwritten = status.is_storage_known().then_some(U256::ZERO);
                account.storage.get(&slot).copied().or(unwritten)
            }
            None if self.bundle_is_state => {
                self.bundle.account(&address).and_then(|account| account.storage_slot(slot))
            }
            None => None,
        };
        match known {
            Some(value) => Ok(value),
            None => self.database.storage_ref(address, slot).map_err(SourceError::new),
        }
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, SourceError> {
        let contracts = [&self.cache.contracts, &self.bundle.contracts];
        let known = contracts.into_iter().find_map(|contracts| contracts.get(&code_hash));
        match known {
            Some(code) => Ok(code.original_bytes()),
            None => Ok(self
                .database
                .code_by_hash_ref(code_hash)
                .map_err(SourceError::new)?
                .original_bytes()),
        }
    }

    fn block_hash(&self, number: u64) -> Result<B256, SourceError> {
        match self.block_hashes.get(number) {
            Some(hash) => Ok(hash),
            None => self.database.block_hash_ref(number).map_err(SourceError::new),
        }
    }
}
