//! The open swaps of a hub, in memory and on the disk: its [receives](crate::Receive) and its [sends](crate::Send).

use std::collections::{HashMap, HashSet};

use alloy_primitives::{Address, B256};
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Serialize, de::DeserializeOwned};
use warpline_till::store::{self, Store, StoreError};

use crate::{Receive as IncomingSwap, ReceiveState, Send as OutgoingSwap, api::Promise};

type Table = TableDefinition<'static, [u8; 32], &'static [u8]>;

const RECEIVES: Table = TableDefinition::new("receives");
const SENDS: Table = TableDefinition::new("sends");

/// All payments that have not ended, by payment hash. Changes are on the disk after [`save`](Self::save).
#[derive(Debug)]
pub(crate) struct SwapStore {
    pub(crate) receives: Records<IncomingSwap>,
    pub(crate) sends: Records<OutgoingSwap>,
    store: Store,
}

/// Records of one kind, and which of them have changed.
#[derive(Debug)]
pub(crate) struct Records<T> {
    all: HashMap<B256, T>,
    changed: HashSet<B256>,
}

impl<T> Records<T> {
    pub(crate) fn get(&self, hash: &B256) -> Option<&T> {
        self.all.get(hash)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.all.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn insert(&mut self, hash: B256, record: T) {
        self.all.insert(hash, record);
        self.changed.insert(hash);
    }

    pub(crate) fn remove(&mut self, hash: &B256) {
        self.all.remove(hash);
        self.changed.insert(*hash);
    }

    /// The changes since the last call. `None` stands for a removed record.
    fn take_changes(&mut self) -> Vec<(B256, Option<T>)>
    where
        T: Clone,
    {
        self.changed.drain().map(|hash| (hash, self.all.get(&hash).cloned())).collect()
    }
}

impl SwapStore {
    pub(crate) fn open(store: Store) -> Result<Self, StoreError> {
        store.write_blocking(|transaction| {
            transaction.open_table(RECEIVES)?;
            transaction.open_table(SENDS)?;
            Ok(())
        })?;
        let (receives, sends) = (read(&store, RECEIVES)?, read(&store, SENDS)?);
        Ok(Self { receives, sends, store })
    }

    /// Writes all changes in one transaction.
    pub(crate) fn save(&mut self) -> Result<(), StoreError> {
        let (receives, sends) = (self.receives.take_changes(), self.sends.take_changes());
        if receives.is_empty() && sends.is_empty() {
            return Ok(());
        }
        self.store.write_blocking(move |transaction| {
            write(transaction, RECEIVES, &receives)?;
            write(transaction, SENDS, &sends)
        })
    }

    /// The on-chain HTLCs that the hub has decided to fund for an account.
    pub(crate) fn promises(&self, account: Address) -> Vec<Promise> {
        let promise = |it: &IncomingSwap| match &it.state {
            ReceiveState::Locked(_, terms) if it.account == account => {
                let IncomingSwap { salt, amount, share, .. } = *it;
                Some(Promise { terms: terms.clone(), salt, amount, share })
            }
            _ => None,
        };
        self.receives.values().filter_map(promise).collect()
    }
}

fn read<T: DeserializeOwned>(store: &Store, table: Table) -> Result<Records<T>, StoreError> {
    let mut all = HashMap::new();
    for entry in store.read()?.open_table(table)?.iter()? {
        let (hash, record) = entry?;
        all.insert(hash.value().into(), store::decode(record.value(), "swaps")?);
    }
    Ok(Records { all, changed: HashSet::new() })
}

fn write<T: Serialize>(
    transaction: &WriteTransaction,
    table: Table,
    changes: &[(B256, Option<T>)],
) -> Result<(), StoreError> {
    let mut table = transaction.open_table(table)?;
    for (hash, record) in changes {
        match record {
            Some(record) => store::put(&mut table, "swaps", hash.0, record)?,
            None => drop(table.remove(hash.0)?),
        }
    }
    Ok(())
}
