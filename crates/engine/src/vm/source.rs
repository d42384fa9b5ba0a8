//! State sources made from revm databases, and sources of unknown type.

use std::error::Error;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256, map::B256Map};
use parking_lot::RwLock;
use revm::{DatabaseRef, context::DBErrorMarker, state::AccountInfo};
use warpline_primitives::{Account, StateSource};

use super::account_of;

/// Lets the engine read its parent state from any revm [`DatabaseRef`].
///
/// As in revm, the code that `basic_ref` returns with an account is that account's code. If `code_by_hash_ref` answers
/// another hash with empty code, the execution fails with [`EngineBug::Panic`](crate::EngineBug::Panic).
#[derive(Clone, Copy, Debug)]
pub struct RevmSource<D>(pub D);

impl<D> StateSource for RevmSource<D>
where
    D: DatabaseRef<Error: Error + Send + Sync + 'static> + Send + Sync,
{
    type Error = D::Error;

    fn account(&self, address: Address) -> Result<Option<Account>, D::Error> {
        Ok(self.account_with_code(address)?.0)
    }

    fn account_with_code(
        &self,
        address: Address,
    ) -> Result<(Option<Account>, Option<Bytes>), D::Error> {
        Ok(account_and_code(self.0.basic_ref(address)?.as_ref()))
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, D::Error> {
        self.0.storage_ref(address, slot)
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, D::Error> {
        Ok(self.0.code_by_hash_ref(code_hash)?.original_bytes())
    }

    fn block_hash(&self, number: u64) -> Result<B256, D::Error> {
        self.0.block_hash_ref(number)
    }
}

/// revm's account as [`StateSource::account_with_code`] returns it.
#[doc(hidden)]
pub fn account_and_code(info: Option<&AccountInfo>) -> (Option<Account>, Option<Bytes>) {
    let Some(info) = info else { return (None, None) };
    let mut account = account_of(info);
    let code = info.code.as_ref().filter(|it| !it.is_empty()).map(|it| it.original_bytes());
    // revm runs such code even if the account has no hash for it.
    if let Some(code) = &code
        && (!account.has_code() || account.code_hash.is_zero())
    {
        account.code_hash = keccak256(code);
    }
    (Some(account), code)
}

/// The error of a failed read, whatever the source.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SourceError(Box<dyn Error + Send + Sync>);

impl SourceError {
    /// Boxes the error of a source.
    pub fn new(error: impl Error + Send + Sync + 'static) -> Self {
        Self(Box::new(error))
    }

    /// The source's error.
    pub fn get_ref(&self) -> &(dyn Error + Send + Sync + 'static) {
        &*self.0
    }

    /// The source's error with its own type.
    ///
    /// # Errors
    /// `self` if the error has another type.
    pub fn downcast<E: Error + Send + Sync + 'static>(self) -> Result<E, Self> {
        self.0.downcast().map(|error| *error).map_err(Self)
    }
}

impl DBErrorMarker for SourceError {}

/// Any source. [`erased`] makes one.
pub type DynSource<'a> = dyn StateSource<Error = SourceError> + 'a;

/// `source` with its errors boxed, so that a reference to it is a `&`[`DynSource`]. It also finds the code that `source`
/// keeps [with an account](StateSource::account_with_code) by its hash, once it has read the account.
pub fn erased<S: StateSource>(source: S) -> impl StateSource<Error = SourceError> {
    Erased { source, inline: RwLock::default() }
}

struct Erased<S> {
    source: S,
    /// The code that has come with accounts.
    inline: RwLock<B256Map<Bytes>>,
}

impl<S: StateSource> Erased<S> {
    /// Reads an account, and keeps its code. `wrap` builds the caller's result in place, because each copy of the
    /// account shows in the time of a transfer.
    #[inline(always)]
    fn read<T>(
        &self,
        address: Address,
        wrap: impl FnOnce(Option<Account>) -> T,
    ) -> Result<T, SourceError> {
        match self.source.account_with_code(address) {
            Ok((Some(account), Some(code))) => {
                self.inline.write().insert(account.code_hash, code);
                Ok(wrap(Some(account)))
            }
            Ok((account, _)) => Ok(wrap(account)),
            Err(error) => Err(SourceError::new(error)),
        }
    }
}

impl<S: StateSource> StateSource for Erased<S> {
    type Error = SourceError;

    fn account(&self, address: Address) -> Result<Option<Account>, SourceError> {
        self.read(address, |account| account)
    }

    fn account_with_code(
        &self,
        address: Address,
    ) -> Result<(Option<Account>, Option<Bytes>), SourceError> {
        self.read(address, |account| (account, None))
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, SourceError> {
        self.source.storage(address, slot).map_err(SourceError::new)
    }

    fn has_storage(&self, address: Address) -> Result<bool, SourceError> {
        self.source.has_storage(address).map_err(SourceError::new)
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, SourceError> {
        if let Some(code) = self.inline.read().get(&code_hash) {
            return Ok(code.clone());
        }
        self.source.code(code_hash).map_err(SourceError::new)
    }

    fn lacks_code(&self, code_hash: B256) -> bool {
        self.source.lacks_code(code_hash) && !self.inline.read().contains_key(&code_hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, SourceError> {
        self.source.block_hash(number).map_err(SourceError::new)
    }
}
