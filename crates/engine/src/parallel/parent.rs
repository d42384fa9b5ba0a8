//! The parent state as workers read it. If reads are slow, a worker gives its permit back meanwhile.

use alloy_primitives::{Address, B256, Bytes, U256};
use warpline_primitives::{Account, StateSource};

use crate::{block::position::Version, parallel::scheduler::Seat};

/// The parent state for the reads of one transaction. The memory keeps the values.
#[derive(Debug)]
pub(crate) struct Parent<'b, S> {
    source: &'b S,
    /// The worker's seat; `None` if all workers may run.
    seat: Option<Seat<'b>>,
    /// The version of the transaction that reads.
    pub(crate) version: Version,
}

impl<S> Clone for Parent<'_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Parent<'_, S> {}

impl<'b, S> Parent<'b, S> {
    pub(crate) const fn new(source: &'b S, seat: Option<Seat<'b>>) -> Self {
        Self { source, seat, version: Version::FIRST }
    }

    fn read<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        self.without_permit(|| read(self.source))
    }

    /// Lets another worker run during `wait`.
    pub(crate) fn without_permit<T>(&self, wait: impl FnOnce() -> T) -> T {
        match &self.seat {
            Some(seat) => seat.without_permit(self.version, wait),
            None => wait(),
        }
    }

    /// Lets a worker run first if it waits to continue a transaction below `version`.
    pub(crate) fn give_way(&self, version: Version) {
        if let Some(seat) = &self.seat {
            seat.give_way(version);
        }
    }
}

impl<S: StateSource> StateSource for Parent<'_, S> {
    type Error = S::Error;

    fn account(&self, address: Address) -> Result<Option<Account>, S::Error> {
        self.read(|source| source.account(address))
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, S::Error> {
        self.read(|source| source.storage(address, slot))
    }

    fn has_storage(&self, address: Address) -> Result<bool, S::Error> {
        self.read(|source| source.has_storage(address))
    }

    fn code(&self, code_hash: B256) -> Result<Bytes, S::Error> {
        self.read(|source| source.code(code_hash))
    }

    fn lacks_code(&self, code_hash: B256) -> bool {
        self.source.lacks_code(code_hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, S::Error> {
        self.read(|source| source.block_hash(number))
    }
}
