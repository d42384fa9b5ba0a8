//! The accounts that a development chain has changed, as a file in anvil's format.
//!
//! The database sorts its state by hashes, from which no address follows. So the builder remembers which
//! accounts and slots blocks and edits have changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Write as _},
    path::Path,
};

use alloy_primitives::{Address, B256, Bytes, U256};
use flate2::{Compression, bufread::GzDecoder, write::GzEncoder};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use warpline_format::Newer;
use warpline_limits::FileLimit;
use warpline_primitives::{Account, StateDiff, StateSource as _};
use warpline_storage::StorageError;

use super::{Builder, DevAccounts};
use crate::Edit;

/// The version of the format, in the member `warpline_version`. anvil ignores this member.
const VERSION: u32 = 1;

/// Maximum size of an unpacked dump in MiB, because a short file can unpack to any length.
const MAX_MIB: u64 = 256;

/// Why a dump cannot be read or compressed.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    /// The compression failed, or the dump is not valid gzip.
    #[error("gzip: {0}")]
    Gzip(#[from] io::Error),
    /// The dump is too long after unpacking.
    #[error("it unpacks to more than {max_mib} MiB")]
    TooLong {
        /// Maximum size in MiB.
        max_mib: u64,
    },
    /// The dump has another format.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// The accounts and slots that have ever changed.
#[derive(Clone, Debug, Default)]
pub(super) struct Touched(BTreeMap<Address, BTreeSet<U256>>);

/// Accounts with their storage.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct StateDump {
    accounts: BTreeMap<Address, DumpedAccount>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct DumpedAccount {
    #[serde(default, deserialize_with = "number")]
    nonce: u64,
    #[serde(default)]
    balance: U256,
    #[serde(default)]
    code: Bytes,
    #[serde(default)]
    storage: BTreeMap<B256, B256>,
}

/// Reads a JSON number, or a text with one.
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let number = U256::deserialize(deserializer)?;
    u64::try_from(number).map_err(serde::de::Error::custom)
}

impl Touched {
    pub(super) fn add(&mut self, changes: &StateDiff) {
        for (address, change) in changes.accounts() {
            let slots = change.storage.iter().map(|(slot, _)| *slot);
            self.0.entry(*address).or_default().extend(slots);
        }
    }

    /// The accounts that a new chain has.
    pub(super) fn of(dev: &DevAccounts) -> Self {
        Self(dev.addresses().iter().map(|address| (*address, BTreeSet::new())).collect())
    }

    fn add_slot(&mut self, address: Address, slot: U256) {
        self.0.entry(address).or_default().insert(slot);
    }
}

impl StateDump {
    /// Reads a dump, which may be compressed with gzip.
    ///
    /// # Errors
    /// Fails if the bytes have another format or a newer version, or unpack to more than 256 MiB.
    pub fn parse(bytes: &[u8]) -> Result<Self, DumpError> {
        if !bytes.starts_with(&[0x1f, 0x8b]) {
            return Self::from_json(bytes);
        }
        let json = FileLimit::new("a compressed dump", MAX_MIB).read_from(GzDecoder::new(bytes));
        let json = json.map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => DumpError::TooLong { max_mib: MAX_MIB },
            _ => error.into(),
        })?;
        Self::from_json(&json)
    }

    /// Reads the version first, because the accounts of a newer dump may have another form.
    fn from_json(json: &[u8]) -> Result<Self, DumpError> {
        let known = Newer::check(Path::new("the dump"), Self::version(json)?, VERSION);
        known.map_err(<serde_json::Error as serde::de::Error>::custom)?;
        Ok(serde_json::from_slice(json)?)
    }

    fn version(json: &[u8]) -> serde_json::Result<u32> {
        #[derive(Deserialize)]
        #[serde(expecting = "a state dump")]
        struct Versioned {
            warpline_version: Option<u32>,
        }
        Ok(serde_json::from_slice::<Versioned>(json)?.warpline_version.unwrap_or(1))
    }

    /// Checks that a new dump may replace the file at `path`.
    ///
    /// # Errors
    /// Fails only if the file is a dump of a newer release.
    pub fn check_replaced(path: &Path) -> Result<(), Newer> {
        let json = path.is_file().then(|| FileLimit::STATE_DUMP.read(path).ok()).flatten();
        let found = json.and_then(|json| Self::version(&json).ok());
        Newer::check(path, found.unwrap_or(1), VERSION)
    }

    /// The dump as anvil reads it.
    pub fn to_json(&self) -> String {
        let Self { accounts } = self;
        json!({
            "accounts": accounts,
            "block": null,
            "best_block_number": null,
            "blocks": [],
            "transactions": [],
            "warpline_version": VERSION,
        })
        .to_string()
    }

    /// The dump in gzip's format.
    ///
    /// # Errors
    /// Fails only if there is no memory.
    pub fn compressed(&self) -> Result<Vec<u8>, DumpError> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(self.to_json().as_bytes())?;
        Ok(encoder.finish()?)
    }

    /// Replaces the file at `path`.
    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let temporary = path.with_extension("tmp");
        fs::write(&temporary, self.to_json())?;
        fs::rename(temporary, path)
    }
}

impl Builder {
    /// Returns the accounts that the chain has changed. `None` if an earlier process has made blocks of it.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn dump(&self) -> Result<Option<StateDump>, StorageError> {
        let Some(Touched(keys)) = &self.touched else { return Ok(None) };
        let state = self.state();
        let mut dump = StateDump::default();
        for (address, slots) in keys {
            let Some(account) = state.account(*address)? else { continue };
            let Account { nonce, balance, code_hash } = account;
            let code = if account.has_code() { state.code(code_hash)? } else { Bytes::new() };
            let mut storage = BTreeMap::new();
            for slot in slots {
                let value = state.storage(*address, *slot)?;
                if !value.is_zero() {
                    storage.insert(B256::from(*slot), B256::from(value));
                }
            }
            dump.accounts.insert(*address, DumpedAccount { nonce, balance, code, storage });
        }
        Ok(Some(dump))
    }

    /// Adds the accounts of a dump to the state. Accounts with the same address keep the slots that the dump
    /// does not have.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn load(&mut self, dump: StateDump) -> Result<(), StorageError> {
        self.chain.reader().view().read_accounts(dump.accounts.keys().copied());
        for (address, account) in dump.accounts {
            let DumpedAccount { nonce, balance, code, storage } = account;
            self.edit(address, Edit::Balance(balance))?;
            self.edit(address, Edit::Nonce(nonce))?;
            self.edit(address, Edit::Code(code))?;
            for (slot, value) in storage {
                self.edit(address, Edit::Slot(slot.into(), value.into()))?;
            }
        }
        Ok(())
    }

    /// Remembers what an edit changes.
    pub(super) fn touch(&mut self, address: Address, edit: &Edit) {
        let Some(touched) = &mut self.touched else { return };
        match edit {
            Edit::Slot(slot, _) => touched.add_slot(address, *slot),
            _ => drop(touched.0.entry(address).or_default()),
        }
    }

    /// Writes the dump that the configuration asks for.
    pub(super) fn write_dump(&self) {
        let Some(path) = &self.dump_to else { return };
        let unknown = || io::Error::other("an earlier process made a part of this chain");
        let dump = self.dump().map_err(io::Error::other);
        let written = dump.and_then(|dump| dump.ok_or_else(unknown)?.write(path));
        if let Err(error) = written {
            tracing::error!(%error, path = %path.display(), "the state is not saved");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_a_long_dump_names_the_limit() {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        for _ in 0..=MAX_MIB {
            encoder.write_all(&[b' '; 1 << 20]).unwrap();
        }
        let error = StateDump::parse(&encoder.finish().unwrap()).unwrap_err();
        assert_eq!(error.to_string(), "it unpacks to more than 256 MiB");
    }
}
