//! The trait through which the engine reads the parent state.

use std::{error::Error, sync::Arc};

use alloy_primitives::{Address, B256, Bytes, U256};

use crate::Account;

/// A read-only view of the state before a block.
///
/// The engine reads it from many threads at once and may read a key more than once. The answers
/// must not change while a block is executed. An error means that the read failed, never that an
/// account or slot does not exist.
///
/// `&S`, `Box<S>` and `Arc<S>` are sources too, also for `dyn StateSource`. Pass a `&dyn` source
/// by reference (`&&dyn`) to a generic function that requires a sized type.
pub trait StateSource: Send + Sync {
    /// The reason for a failed read.
    type Error: Error + Send + Sync + 'static;

    /// The account at `address`, or `None` if it does not exist.
    ///
    /// # Errors
    /// When the state cannot be read.
    fn account(&self, address: Address) -> Result<Option<Account>, Self::Error>;

    /// As [`account`](Self::account), with the account's code if the source keeps it there. [`code`](Self::code) need
    /// not find such code. The default returns none.
    ///
    /// # Errors
    /// When the state cannot be read.
    // Each read of an account comes through here, also in crates that are optimised for size.
    #[inline(always)]
    fn account_with_code(
        &self,
        address: Address,
    ) -> Result<(Option<Account>, Option<Bytes>), Self::Error> {
        Ok((self.account(address)?, None))
    }

    /// The value of `slot` in the storage of `address`; zero if it was never written.
    ///
    /// # Errors
    /// When the state cannot be read.
    fn storage(&self, address: Address, slot: U256) -> Result<U256, Self::Error>;

    /// Whether the account at `address` has a storage slot that is not zero.
    ///
    /// The engine asks this only about accounts with nonce 0 and no code. The creation of a
    /// contract at such an address must fail if the account has storage (EIP-7610).
    ///
    /// The default implementation returns `false`. It is correct for every state in which accounts
    /// with nonce 0 and no code have no storage. Since EIP-161 no such account can get storage.
    ///
    /// # Errors
    /// When the state cannot be read.
    fn has_storage(&self, address: Address) -> Result<bool, Self::Error> {
        let _ = address;
        Ok(false)
    }

    /// The code with hash `code_hash`, as stored in the state (EIP-7702 designators included).
    ///
    /// # Errors
    /// When the state cannot be read, or does not contain the code.
    fn code(&self, code_hash: B256) -> Result<Bytes, Self::Error>;

    /// Whether this source is a part of a state, such as a witness, and lacks the code. The answer must be quick.
    ///
    /// The engine then ignores its cache, and looks among the code that the block itself writes. The default is `false`,
    /// which is right for a whole state.
    fn lacks_code(&self, _code_hash: B256) -> bool {
        false
    }

    /// The hash of the ancestor block `number`, for the `BLOCKHASH` opcode.
    ///
    /// # Errors
    /// When the source does not know the hash.
    fn block_hash(&self, number: u64) -> Result<B256, Self::Error>;
}

macro_rules! delegate {
    ($(#[$impl:meta])* $type:ty) => {
        impl<S: StateSource + ?Sized> StateSource for $type {
            type Error = S::Error;

            fn account(&self, address: Address) -> Result<Option<Account>, Self::Error> {
                (**self).account(address)
            }

            #[inline(always)]
            fn account_with_code(
                &self,
                address: Address,
            ) -> Result<(Option<Account>, Option<Bytes>), Self::Error> {
                (**self).account_with_code(address)
            }

            fn storage(&self, address: Address, slot: U256) -> Result<U256, Self::Error> {
                (**self).storage(address, slot)
            }

            fn has_storage(&self, address: Address) -> Result<bool, Self::Error> {
                (**self).has_storage(address)
            }

            fn code(&self, code_hash: B256) -> Result<Bytes, Self::Error> {
                (**self).code(code_hash)
            }

            fn lacks_code(&self, code_hash: B256) -> bool {
                (**self).lacks_code(code_hash)
            }

            fn block_hash(&self, number: u64) -> Result<B256, Self::Error> {
                (**self).block_hash(number)
            }
        }
    };
}

delegate!(&S);
delegate!(Arc<S>);
delegate!(Box<S>);
