//! Keys of the private API, and what each of them allows.
//!
//! A key falls with the key that has made it. A key can also be in [quarantine](super::quarantine).

use std::{fmt, str::FromStr};

use bitcoin::{
    hashes::{Hash as _, sha256},
    hex::DisplayHex as _,
};
use redb::{ReadableTable, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use serde_json::json;

use warpline_money::Msat;

use super::rights::Key;
use crate::{
    Shop, id,
    ledger::audit,
    store::{self, StoreError},
};

const NAME: &str = "keys";
/// The keys by their hash. The database does not contain the keys themselves.
pub(super) const KEYS: TableDefinition<'_, [u8; 32], &[u8]> = TableDefinition::new(NAME);
/// The label of the key that the `till` commands read from `api.json`.
pub const OWN_KEY_LABEL: &str = "till commands";
pub(crate) const OWN_KEY_STAYS: &str =
    "the `till` commands need this key. To replace it, restart the shop";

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
    /// Reading the audit log. Its old entries can have the public key of the merchant's wallet.
    Audit,
}

impl Permission {
    /// All permissions.
    pub const ALL: [Self; 6] =
        [Self::Sell, Self::View, Self::Manage, Self::Pay, Self::Release, Self::Audit];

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
            // BTCPay Server has no such permissions.
            Self::Release => &["release"],
            Self::Audit => &["audit"],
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
            Self::Audit => "audit",
        })
    }
}

/// A name is not a permission.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown permission `{0}`: use `sell`, `view`, `manage`, `pay`, `release` or `audit`")]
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
    /// What this key can send in 24 hours, with fees. `None` is any amount for the commands and for an owner in
    /// the back office. Any other key needs a limit before it can pay.
    #[serde(default)]
    pub max_per_day: Option<Msat>,
}

impl KeyInfo {
    /// A key without a daily limit.
    pub fn new(label: &str, permissions: &[Permission]) -> Self {
        Self { label: label.to_owned(), permissions: permissions.to_vec(), max_per_day: None }
    }
}

/// A key with the hash under which the database has it.
pub(crate) struct StoredKey {
    pub(super) hash: [u8; 32],
    pub(crate) key: Key,
}

impl StoredKey {
    /// The key's [identifier](key_id).
    pub(super) fn id(&self) -> String {
        id_of_hash(&self.hash)
    }

    pub(super) fn put(&self, transaction: &WriteTransaction) -> Result<(), StoreError> {
        store::put(&mut transaction.open_table(KEYS)?, NAME, self.hash, &self.key)
    }
}

impl Shop {
    /// Makes a key for the private API, and returns it. The shop keeps only its hash.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn create_key(&self, info: KeyInfo) -> Result<String, StoreError> {
        self.create_key_by(info.into(), None).await
    }

    /// Makes a key on request of the person whom the audit log calls `by`.
    pub(crate) async fn create_key_by(
        &self,
        key: Key,
        by: Option<String>,
    ) -> Result<String, StoreError> {
        let now = self.now().time;
        self.store().write(move |transaction| add(transaction, key, by, now)).await
    }

    /// Makes a key on request of the key `maker`. `None` if that key has just been revoked.
    pub(crate) async fn create_key_for(
        &self,
        mut key: Key,
        maker: &str,
    ) -> Result<Option<String>, StoreError> {
        let now = self.now().time;
        let maker_hash = hash(maker);
        let create = move |transaction: &WriteTransaction| {
            // A request that overlaps the revocation of its key must not leave a new key behind.
            let maker: Option<Key> = store::get(&transaction.open_table(KEYS)?, NAME, maker_hash)?;
            let Some(maker) = maker else { return Ok(None) };
            // Each start replaces the commands' key, so the keys that it makes must outlive it.
            key.made_by.extend((!maker.is_own).then(|| id_of_hash(&maker_hash)));
            add(transaction, key, Some(maker.info.label), now).map(Some)
        };
        self.store().write(create).await
    }

    /// Marks the key of the `till` commands. It has all permissions and no limit, because its holder can read the
    /// shop's folder, and so its seed phrase.
    pub async fn mark_own_key(&self, secret: &str) -> Result<(), StoreError> {
        let hash = hash(secret);
        let mark = self.store().write(move |transaction| {
            let mut keys = transaction.open_table(KEYS)?;
            let Some(old) = store::get::<_, Key>(&keys, NAME, hash)? else { return Ok(()) };
            let mut key = Key::from(KeyInfo::new(&old.info.label, &Permission::ALL));
            key.is_own = true;
            store::put(&mut keys, NAME, hash, &key)
        });
        mark.await
    }

    /// Removes the key with this [identifier](key_id) and its descendants, on request of the key with the label
    /// `by`. Returns the removed keys, the named one first.
    pub(crate) async fn revoke_key(&self, id: String, by: String) -> Result<Vec<Key>, StoreError> {
        let now = self.now().time;
        let revoke = move |transaction: &WriteTransaction| {
            let revoked = remove_with_descendants(transaction, |stored| stored.id() == id)?;
            for key in &revoked {
                let details = json!({ "key": by, "oldKey": key });
                audit::append(transaction, now, "key revoked", details)?;
            }
            Ok(revoked)
        };
        self.store().write(revoke).await
    }

    /// Removes the keys with a label and their descendants, and returns their number.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn remove_keys(&self, label: String) -> Result<usize, StoreError> {
        let now = self.now().time;
        let remove = move |transaction: &WriteTransaction| {
            remove_damaged(transaction)?;
            let has_label = |stored: &StoredKey| stored.key.info.label == label;
            let removed = remove_with_descendants(transaction, has_label)?.len();
            if removed > 0 {
                let details = json!({ "key": label, "number": removed });
                audit::append(transaction, now, "key removed", details)?;
            }
            Ok(removed)
        };
        self.store().write(remove).await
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
        Ok(keys.into_iter().map(|stored| (stored.id(), stored.key)).collect())
    }

    /// Whether the key with this [identifier](key_id) is that of the `till` commands.
    pub(crate) fn is_own_key(&self, id: &str) -> Result<bool, StoreError> {
        Ok(self.keys_with_ids()?.iter().any(|(other, key)| other == id && key.is_own))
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

/// Stores a key, and returns its secret.
fn add(
    transaction: &WriteTransaction,
    key: Key,
    by: Option<String>,
    now: u64,
) -> Result<String, StoreError> {
    let secret = id::secret();
    audit::append(transaction, now, "key made", json!({ "key": by, "newKey": key }))?;
    StoredKey { hash: hash(&secret), key }.put(transaction).map(|()| secret)
}

/// Removes the keys for which `is_named` is true, the keys that these have made, and so on. Otherwise a thief would
/// keep access with a key that the stolen one has made.
fn remove_with_descendants(
    transaction: &WriteTransaction,
    is_named: impl Fn(&StoredKey) -> bool,
) -> Result<Vec<Key>, StoreError> {
    let mut keys = transaction.open_table(KEYS)?;
    let (mut falling, mut rest): (Vec<_>, Vec<_>) = all(&keys)?.into_iter().partition(is_named);
    let mut removed = Vec::new();
    while let Some(stored) = falling.pop() {
        keys.remove(stored.hash)?;
        let id = stored.id();
        falling.extend(rest.extract_if(.., |other| other.key.made_by.contains(&id)));
        removed.push(stored.key);
    }
    Ok(removed)
}

/// A damaged key grants no access, but it would break each list of the keys.
pub(super) fn remove_damaged(transaction: &WriteTransaction) -> Result<(), StoreError> {
    Ok(transaction.open_table(KEYS)?.retain(|_, key| store::decode::<Key>(key, NAME).is_ok())?)
}

/// All keys with their hashes.
pub(crate) fn all(
    keys: &impl ReadableTable<[u8; 32], &'static [u8]>,
) -> Result<Vec<StoredKey>, StoreError> {
    let mut found = Vec::new();
    for entry in keys.iter()? {
        let (hash, info) = entry?;
        found.push(StoredKey { hash: hash.value(), key: store::decode(info.value(), NAME)? });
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
