//! Lets LDK keep its data in the database of the shop.

use std::{
    future::Future,
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering},
};

use ldk_node::lightning::{
    io,
    util::persist::{KVStore, KVStoreSync},
};
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use warpline_till::store::{Store, StoreError};

/// LDK's data by namespace and key.
const LIGHTNING: TableDefinition<'_, (&str, &str, &str), &[u8]> = TableDefinition::new("lightning");

/// The result of an asynchronous operation of LDK.
type IoFuture<T> = Pin<Box<dyn Future<Output = Result<T, io::Error>> + Send + 'static>>;

#[derive(Debug)]
pub(crate) struct LdkStore(Store);

impl LdkStore {
    /// Creates the table, so that readers find it.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub(crate) fn new(store: Store) -> Result<Self, StoreError> {
        store.write_blocking(|transaction| {
            transaction.open_table(LIGHTNING)?;
            Ok(())
        })?;
        Ok(Self(store))
    }

    fn find(&self, key: [&str; 3]) -> Result<Option<Vec<u8>>, StoreError> {
        let table = self.0.read()?.open_table(LIGHTNING)?;
        Ok(table.get((key[0], key[1], key[2]))?.map(|value| value.value().to_vec()))
    }

    fn keys(&self, primary: &str, secondary: &str) -> Result<Vec<String>, StoreError> {
        let table = self.0.read()?.open_table(LIGHTNING)?;
        let mut keys = Vec::new();
        for entry in table.range((primary, secondary, "")..)? {
            let (key, _) = entry?;
            let (first, second, key) = key.value();
            if (first, second) != (primary, secondary) {
                break;
            }
            keys.push(key.to_owned());
        }
        Ok(keys)
    }
}

static HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// Whether a read or write of LDK has failed in this process. LDK then panics without naming the
/// cause.
pub fn has_disk_failed() -> bool {
    HAS_FAILED.load(Ordering::SeqCst)
}

fn record_failure(error: StoreError) -> io::Error {
    HAS_FAILED.store(true, Ordering::SeqCst);
    io::Error::new(io::ErrorKind::Other, error)
}

/// A change of one entry; `None` removes it.
fn set(
    key: [&str; 3],
    value: Option<Vec<u8>>,
) -> impl FnOnce(&WriteTransaction) -> Result<(), StoreError> + Send + 'static {
    let [primary, secondary, key] = key.map(str::to_owned);
    move |transaction| {
        let mut table = transaction.open_table(LIGHTNING)?;
        let key = (primary.as_str(), secondary.as_str(), key.as_str());
        match value {
            Some(value) => drop(table.insert(key, value.as_slice())?),
            None => drop(table.remove(key)?),
        }
        Ok(())
    }
}

impl KVStoreSync for LdkStore {
    fn read(&self, primary: &str, secondary: &str, key: &str) -> Result<Vec<u8>, io::Error> {
        let found = self.find([primary, secondary, key]).map_err(record_failure)?;
        found.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn write(
        &self,
        primary: &str,
        secondary: &str,
        key: &str,
        value: Vec<u8>,
    ) -> Result<(), io::Error> {
        self.0.write_blocking(set([primary, secondary, key], Some(value))).map_err(record_failure)
    }

    fn remove(
        &self,
        primary: &str,
        secondary: &str,
        key: &str,
        _lazy: bool,
    ) -> Result<(), io::Error> {
        self.0.write_blocking(set([primary, secondary, key], None)).map_err(record_failure)
    }

    fn list(&self, primary: &str, secondary: &str) -> Result<Vec<String>, io::Error> {
        self.keys(primary, secondary).map_err(record_failure)
    }
}

impl KVStore for LdkStore {
    fn read(&self, primary: &str, secondary: &str, key: &str) -> IoFuture<Vec<u8>> {
        let found = KVStoreSync::read(self, primary, secondary, key);
        Box::pin(async move { found })
    }

    fn write(&self, primary: &str, secondary: &str, key: &str, value: Vec<u8>) -> IoFuture<()> {
        // `Store::write` keeps the order of its calls, on which LDK relies.
        let written = self.0.write(set([primary, secondary, key], Some(value)));
        Box::pin(async move { written.await.map_err(record_failure) })
    }

    fn remove(&self, primary: &str, secondary: &str, key: &str, _lazy: bool) -> IoFuture<()> {
        let removed = self.0.write(set([primary, secondary, key], None));
        Box::pin(async move { removed.await.map_err(record_failure) })
    }

    fn list(&self, primary: &str, secondary: &str) -> IoFuture<Vec<String>> {
        let keys = KVStoreSync::list(self, primary, secondary);
        Box::pin(async move { keys })
    }
}
