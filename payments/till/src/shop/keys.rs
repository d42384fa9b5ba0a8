//! Keys of the private API, and what each of them allows.
//!
//! Each key is pinned to a [`Generation`].

mod generation;

use std::{fmt, str::FromStr};

use bitcoin::{
    hashes::{Hash as _, sha256},
    hex::DisplayHex as _,
};
use redb::{ReadableTable, ReadableTableMetadata as _, TableDefinition};
use serde::{Deserialize, Serialize};
use serde_json::json;

use warpline_money::Msat;

pub(crate) use self::generation::Generation;
use super::rights::Key;
use crate::{
    Shop, id,
    ledger::audit,
    store::{self, StoreError},
};

const NAME: &str = "keys";
/// The keys by their hash. The database does not contain the keys themselves.
pub(super) const KEYS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);
/// The last removed key with each label, by the hash of the label.
pub(super) const REMOVED_KEYS: TableDefinition<'_, [u8; 32], &[u8]> =
    TableDefinition::new("former keys");

/// What a key allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// Making invoices.
    Sell,
    /// Seeing invoices and payments.
    View,
    /// Deciding about invoices, and choosing where notifications go.
    Manage,
    /// Sending money: refunds and payments.
    Pay,
    /// Releasing outgoing payments that AML screening has put on hold.
    Release,
}

impl Permission {
    /// All permissions.
    pub const ALL: [Self; 5] = [Self::Sell, Self::View, Self::Manage, Self::Pay, Self::Release];

    /// The names that clients of BTCPay Server look for.
    pub(crate) const fn btcpay_names(self) -> &'static [&'static str] {
        match self {
            Self::Sell => &["btcpay.store.cancreateinvoice"],
            Self::View => &["btcpay.store.canviewinvoices", "btcpay.store.canviewstoresettings"],
            Self::Manage => {
                &["btcpay.store.canmodifyinvoices", "btcpay.store.webhooks.canmodifywebhooks"]
            }
            Self::Pay => &[
                "btcpay.store.cancreatepullpayments",
                "btcpay.store.cancreatenonapprovedpullpayments",
                "btcpay.store.canmanagepayouts",
            ],
            // BTCPay Server has no such permission.
            Self::Release => &["release"],
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sell => "sell",
            Self::View => "view",
            Self::Manage => "manage",
            Self::Pay => "pay",
            Self::Release => "release",
        })
    }
}

/// A name is not a permission.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown permission `{0}`: use `sell`, `view`, `manage`, `pay` or `release`")]
pub struct UnknownPermission(String);

impl FromStr for Permission {
    type Err = UnknownPermission;

    fn from_str(name: &str) -> Result<Self, UnknownPermission> {
        let found = Self::ALL.into_iter().find(|permission| permission.to_string() == name);
        found.ok_or_else(|| UnknownPermission(name.to_owned()))
    }
}

/// What is known about a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyInfo {
    /// A name, by which people recognise the key.
    pub label: String,
    /// What the key allows. A key for a plugin of BTCPay Server can also have parts of other permissions.
    pub permissions: Vec<Permission>,
    /// What this key can send in 24 hours, with fees; `None` for any amount.
    #[serde(default)]
    pub max_per_day: Option<Msat>,
}

impl KeyInfo {
    /// A key that can send any amount, if it can send at all.
    pub fn new(label: &str, permissions: &[Permission]) -> Self {
        Self { label: label.to_owned(), permissions: permissions.to_vec(), max_per_day: None }
    }
}

impl Shop {
    /// Makes a key for the private API, and returns it. The shop keeps only its hash.
    ///
    /// The key has the newest API generation, or that of an existing or removed key with its label.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn create_key(&self, info: KeyInfo) -> Result<String, StoreError> {
        self.create_key_by(info, None).await
    }

    /// Makes a key on request of the owner of the key with the label `by`.
    pub(crate) async fn create_key_by(
        &self,
        info: impl Into<Key>,
        by: Option<String>,
    ) -> Result<String, StoreError> {
        let (now, mut info): (_, Key) = (self.now().time, info.into());
        if info.generation.is_none() {
            info.generation = self.default_generation(&info.info.label)?;
        }
        let add = self.store().write(move |transaction| {
            let key = id::secret();
            audit::append(transaction, now, "key made", json!({ "key": by, "newKey": info }))?;
            store::put(&mut transaction.open_table(KEYS)?, NAME, hash(&key), &info)?;
            Ok(key)
        });
        add.await
    }

    /// The generation for a new key. Keys with the same label serve the same software, so the new key takes the
    /// generation of such a key, also of a revoked one. `None` if the shop does not know that generation.
    pub(crate) fn default_generation(&self, label: &str) -> Result<Option<Generation>, StoreError> {
        let same_label = self.keys_with_ids()?.into_iter().filter(|(_, it)| it.info.label == label);
        let newest = same_label
            .map(|(_, key)| key)
            .max_by_key(|key| (key.effective_generation(), key.generation));
        let former: Option<Key> =
            store::get(&self.store().read()?.open_table(REMOVED_KEYS)?, NAME, hash(label))?;
        Ok(newest.or(former).map_or(Some(Generation::NEWEST), |key| key.generation))
    }

    /// Changes the generation of the key with this [identifier](key_id), and returns the key.
    /// `None` if there is no such key, or if it is the key of the `till` commands.
    pub(crate) async fn set_generation(
        &self,
        id: String,
        generation: Generation,
        by: String,
    ) -> Result<Option<Key>, StoreError> {
        let now = self.now().time;
        let set = self.store().write(move |transaction| {
            let mut keys = transaction.open_table(KEYS)?;
            let found =
                all(&keys)?.into_iter().find(|(hash, it)| id_of_hash(hash) == id && !it.is_own);
            let Some((hash, old)) = found else { return Ok(None) };
            let mut key = old.clone();
            key.generation = Some(generation);
            let details = json!({ "key": by, "newKey": key, "oldKey": old });
            audit::append(transaction, now, "key changed", details)?;
            store::put(&mut keys, NAME, hash, &key).map(|()| Some(key))
        });
        set.await
    }

    /// Marks the key of the `till` commands, which always has the newest generation.
    #[doc(hidden)]
    pub async fn mark_own_key(&self, secret: &str) -> Result<(), StoreError> {
        let hash = hash(secret);
        let mark = self.store().write(move |transaction| {
            let mut keys = transaction.open_table(KEYS)?;
            let Some(mut key) = store::get::<_, Key>(&keys, NAME, hash)? else { return Ok(()) };
            key.is_own = true;
            store::put(&mut keys, NAME, hash, &key)
        });
        mark.await
    }

    /// The identifiers and labels of the keys whose generation the owner should choose.
    #[doc(hidden)]
    pub fn keys_of_unknown_origin(&self) -> Result<Vec<(String, String)>, StoreError> {
        let keys = self.keys_with_ids()?.into_iter().filter(|(_, key)| key.generation.is_none());
        Ok(keys.map(|(id, key)| (id, key.info.label)).collect())
    }

    /// Removes the key with this [identifier](key_id) on request of the key with the label `by`.
    pub(crate) async fn revoke_key(&self, id: String, by: String) -> Result<(), StoreError> {
        let now = self.now().time;
        let revoked = self.store().write(move |transaction| {
            let mut keys = transaction.open_table(KEYS)?;
            for (hash, info) in all(&keys)?.into_iter().filter(|(hash, _)| id_of_hash(hash) == id) {
                keys.remove(hash)?;
                record_removed(transaction, &info)?;
                audit::append(
                    transaction,
                    now,
                    "key revoked",
                    json!({ "key": by, "oldKey": info }),
                )?;
            }
            Ok(())
        });
        revoked.await
    }

    /// Removes the keys with a label, and returns their number.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn remove_keys(&self, label: String) -> Result<usize, StoreError> {
        let now = self.now().time;
        let removed = self.store().write(move |transaction| {
            let mut keys = transaction.open_table(KEYS)?;
            let before = keys.len()?;
            let mut former = None;
            keys.retain(|_, key| match store::decode::<Key>(key, NAME) {
                Ok(key) if key.info.label == label => {
                    former = Some(key);
                    false
                }
                key => key.is_ok(),
            })?;
            former.map_or(Ok(()), |key| record_removed(transaction, &key))?;
            let removed = before - keys.len()?;
            if removed > 0 {
                let details = json!({ "key": label, "number": removed });
                audit::append(transaction, now, "key removed", details)?;
            }
            Ok(removed)
        });
        Ok(usize::try_from(removed.await?).unwrap_or(usize::MAX))
    }

    /// Lists the keys, without the keys themselves.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn keys(&self) -> Result<Vec<KeyInfo>, StoreError> {
        Ok(self.keys_with_ids()?.into_iter().map(|(_, key)| key.info).collect())
    }

    /// Lists the keys with their [identifiers](key_id).
    pub(crate) fn keys_with_ids(&self) -> Result<Vec<(String, Key)>, StoreError> {
        let keys = all(&self.store().read()?.open_table(KEYS)?)?;
        Ok(keys.into_iter().map(|(hash, info)| (id_of_hash(&hash), info)).collect())
    }

    /// What `key` allows; `None` if there is no such key.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub fn check_key(&self, key: &str) -> Result<Option<KeyInfo>, StoreError> {
        Ok(self.find_key(key)?.map(|key| key.info))
    }

    /// Like [`check_key`](Self::check_key), but includes the fine-grained rights.
    pub(crate) fn find_key(&self, key: &str) -> Result<Option<Key>, StoreError> {
        // The lookup is by hash, so its timing reveals nothing about stored keys.
        store::get(&self.store().read()?.open_table(KEYS)?, NAME, hash(key))
    }
}

fn record_removed(transaction: &redb::WriteTransaction, removed: &Key) -> Result<(), StoreError> {
    store::put(&mut transaction.open_table(REMOVED_KEYS)?, NAME, hash(&removed.info.label), removed)
}

/// All keys with their hashes.
fn all(
    keys: &impl ReadableTable<[u8; 32], &'static [u8]>,
) -> Result<Vec<([u8; 32], Key)>, StoreError> {
    let mut found = Vec::new();
    for entry in keys.iter()? {
        let (hash, info) = entry?;
        found.push((hash.value(), store::decode(info.value(), NAME)?));
    }
    Ok(found)
}

/// Names a key without revealing it: the first 16 digits of its hash.
pub(crate) fn key_id(key: &str) -> String {
    id_of_hash(&hash(key))
}

fn id_of_hash(hash: &[u8; 32]) -> String {
    hash[..8].to_lower_hex_string()
}

fn hash(key: &str) -> [u8; 32] {
    sha256::Hash::hash(key.as_bytes()).to_byte_array()
}
