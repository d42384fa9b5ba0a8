//! The keys, logins and payments that wait for the owner's confirmation.
//!
//! A [`Doubt`] comes from an upgrade or a restore. Only the owner ends it, and no clock does.
//!
//! ```text
//! in use ── upgrade or restore ─▶ in doubt ── the owner confirms ─▶ in use
//!                                     └────── the owner revokes ──▶ removed
//! ```

use std::collections::BTreeSet;

use redb::{ReadTransaction, WriteTransaction};
use serde::{Deserialize, Serialize};
use serde_json::json;
use warpline_money::Msat;

use super::{
    keys::{self, KEYS, OWN_KEY_LABEL, StoredKey},
    rights::Key,
    users::{self, Roster, normalized_name},
};
use crate::{
    Clock, Role, Shop,
    ledger::{audit, settings},
    store::{Store, StoreError},
};

/// The setting that is `true` from a restore until the owner confirms the shop's payments.
const PAYMENTS: &str = "payments wait for a confirmation";
/// Why a shop in quarantine refuses an order, or holds a transfer.
pub(crate) const PAYS_NOTHING: &str = "the shop comes from a backup, and pays nothing until its \
                                       owner runs `till confirm --payments` on the server";

/// Why a key waits for the owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Doubt {
    /// The key comes from a backup, so the owner may have revoked it since.
    Restored,
    /// The key's program may mean BTC by an amount without a currency.
    Amounts,
    /// The key's program may expect a payout without `approved` to leave at once.
    Approvals,
    /// The key may pay, but has no daily limit.
    NoLimit,
}

impl Doubt {
    /// Whether the shop refuses all requests of the key. Otherwise it refuses only those that send money.
    pub const fn disables_key(self) -> bool {
        matches!(self, Self::Restored | Self::Amounts)
    }

    /// Tells the owner what to check.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Restored => "The key comes from a backup, and may have been revoked since.",
            Self::Amounts => {
                "The key's program may mean BTC by an amount without a currency. Check that it \
                 sends `currency`, and `\"approved\": true` with a payout."
            }
            Self::Approvals => {
                "The key's program may expect a payout to leave at once. Check that it sends \
                 `\"approved\": true`."
            }
            Self::NoLimit => "The key needs a daily limit, which `--max-per-day` sets.",
        }
    }
}

/// Everything that waits for the owner's confirmation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unconfirmed {
    /// The keys, in the order of their labels.
    pub keys: Vec<UnconfirmedKey>,
    /// The names and roles of the users who come from a backup.
    pub users: Vec<(String, Role)>,
    /// Whether the shop pays nothing, because it comes from a backup.
    pub has_payments: bool,
}

/// A key with at least one [`Doubt`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnconfirmedKey {
    /// Names the key without revealing it.
    pub id: String,
    /// The key's name.
    pub label: String,
    /// The key's rights, as `till key --allow` names them.
    pub allows: Vec<String>,
    /// Why the key waits.
    pub doubts: BTreeSet<Doubt>,
}

/// What the owner confirms.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Confirmation {
    /// The labels or identifiers of keys.
    pub keys: Vec<String>,
    /// A new daily limit for each of `keys`.
    pub max_per_day: Option<Msat>,
    /// The names of users.
    pub users: Vec<String>,
    /// Whether a restored shop may pay again.
    pub has_payments: bool,
}

/// Why the shop refuses a [`Confirmation`]. It then confirms no part of it.
#[derive(Debug, thiserror::Error)]
pub enum ConfirmError {
    /// The text may be the key itself, so the message does not repeat it.
    #[error("no key has this name or identifier: `till confirm` lists the keys that wait")]
    UnknownKey,
    /// One of these keys may have been replaced, because it was stolen.
    #[error("several keys have the name {0:?}: give an identifier from `till confirm`")]
    SeveralKeys(String),
    /// No user has this name.
    #[error("there is no user {0:?}: `till confirm` lists the users who wait")]
    UnknownUser(String),
    /// The key has `pay`, and neither it nor the confirmation has a limit.
    #[error("the key {0:?} can send money, so it needs a daily limit: add --max-per-day SATOSHIS")]
    NoLimit(String),
    /// A limit would have no effect.
    #[error("the key {0:?} sends no money, so it takes no daily limit")]
    UselessLimit(String),
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Unconfirmed {
    fn new(keys: Vec<StoredKey>, roster: Roster, has_payments: bool) -> Self {
        // Each start replaces the commands' key, so the owner need not confirm an old one.
        let keys = keys.into_iter().filter(|stored| stored.key.info.label != OWN_KEY_LABEL);
        let describe = |stored: StoredKey| UnconfirmedKey {
            id: stored.id(),
            allows: stored.key.rights().iter().map(ToString::to_string).collect(),
            doubts: stored.key.doubts(),
            label: stored.key.info.label,
        };
        let mut keys: Vec<_> = keys.map(describe).filter(|key| !key.doubts.is_empty()).collect();
        keys.sort_by(|left, right| left.label.cmp(&right.label));
        let users = roster.users.into_iter().filter(|user| user.is_restored);
        Self { keys, users: users.map(|user| (user.name, user.role)).collect(), has_payments }
    }
}

impl Store {
    /// Lists what waits for the owner. The shop need not run.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn unconfirmed(&self) -> Result<Unconfirmed, StoreError> {
        // A write transaction creates the tables if the shop has never run.
        let list = |transaction: &WriteTransaction| {
            let keys = keys::all(&transaction.open_table(KEYS)?)?;
            Ok(Unconfirmed::new(keys, users::stored(transaction)?, pays_nothing(transaction)?))
        };
        self.write(list).await
    }

    /// Ends the doubts about all that `confirmation` names. `by` names the caller for the audit log.
    ///
    /// # Errors
    /// Fails if a name is unknown or ambiguous, or if a key that can pay would have no limit.
    pub async fn confirm(&self, confirmation: Confirmation, by: &str) -> Result<(), ConfirmError> {
        self.confirm_at(confirmation, by.to_owned(), Clock::system().now()).await
    }

    pub(crate) async fn confirm_at(
        &self,
        confirmation: Confirmation,
        by: String,
        now: u64,
    ) -> Result<(), ConfirmError> {
        let confirm = move |transaction: &WriteTransaction| {
            let all = keys::all(&transaction.open_table(KEYS)?)?;
            let mut roster = users::stored(transaction)?;
            // All checks come before the first write, so that a misspelt name changes nothing.
            let checked = confirmation
                .confirmed_keys(&all)
                .and_then(|keys| Ok((keys, confirmation.confirm_users(&mut roster)?)));
            let (keys, names) = match checked {
                Ok(checked) => checked,
                Err(error) => return Ok(Err(error)),
            };
            for stored in keys {
                stored.put(transaction)?;
                let details = json!({ "key": by, "newKey": stored.key });
                audit::append(transaction, now, "key confirmed", details)?;
            }
            users::store(transaction, &roster)?;
            for name in names {
                let details = json!({ "key": by, "user": name });
                audit::append(transaction, now, "user confirmed", details)?;
            }
            if confirmation.has_payments && pays_nothing(transaction)? {
                settings::set(transaction, PAYMENTS, &false)?;
                audit::append(transaction, now, "payments confirmed", json!({ "key": by }))?;
            }
            Ok(Ok(()))
        };
        self.write(confirm).await?
    }
}

impl Confirmation {
    /// The named keys, as they are after the confirmation.
    fn confirmed_keys(&self, all: &[StoredKey]) -> Result<Vec<StoredKey>, ConfirmError> {
        let confirm = |name: &String| {
            let is_named = |stored: &&StoredKey| {
                !stored.key.is_own && (stored.key.info.label == *name || stored.id() == *name)
            };
            let mut named = all.iter().filter(is_named);
            let stored = named.next().ok_or(ConfirmError::UnknownKey)?;
            if named.next().is_some() {
                return Err(ConfirmError::SeveralKeys(name.clone()));
            }
            Ok(StoredKey { hash: stored.hash, key: self.confirmed(stored.key.clone())? })
        };
        self.keys.iter().map(confirm).collect()
    }

    fn confirmed(&self, mut key: Key) -> Result<Key, ConfirmError> {
        if self.max_per_day.is_some() && !key.can_order() {
            return Err(ConfirmError::UselessLimit(key.info.label));
        }
        key.info.max_per_day = self.max_per_day.or(key.info.max_per_day);
        key.stored_doubts.clear();
        if key.lacks_limit() { Err(ConfirmError::NoLimit(key.info.label)) } else { Ok(key) }
    }

    /// Lets the named users log in. Returns their names as the roster spells them.
    fn confirm_users(&self, roster: &mut Roster) -> Result<Vec<String>, ConfirmError> {
        let confirm = |name: &String| {
            let mut users = roster.users.iter_mut();
            let user = users.find(|user| normalized_name(&user.name) == normalized_name(name));
            let user = user.ok_or_else(|| ConfirmError::UnknownUser(name.clone()))?;
            user.is_restored = false;
            Ok(user.name.clone())
        };
        self.users.iter().map(confirm).collect()
    }
}

impl Shop {
    /// Lists what waits for the owner.
    pub(crate) fn unconfirmed(&self) -> Result<Unconfirmed, StoreError> {
        let read = self.store().read()?;
        let keys = keys::all(&read.open_table(KEYS)?)?;
        Ok(Unconfirmed::new(keys, self.users().roster()?, read_pays_nothing(&read)?))
    }
}

/// Puts a database from a backup into quarantine. The backup knows of no later revocation, removal or new password.
pub(super) fn impose(transaction: &WriteTransaction) -> Result<(), StoreError> {
    keys::remove_damaged(transaction)?;
    let all = keys::all(&transaction.open_table(KEYS)?)?;
    for mut stored in all {
        if stored.key.is_own || stored.key.info.label == OWN_KEY_LABEL {
            // The lost server's `api.json` has this key, which has no limit. The commands make a new one.
            transaction.open_table(KEYS)?.remove(stored.hash)?;
        } else {
            stored.key.stored_doubts.insert(Doubt::Restored);
            stored.put(transaction)?;
        }
    }
    let mut roster = users::stored(transaction)?;
    // A link that was used after the backup would set a password again.
    roster.invitations.clear();
    roster.users.iter_mut().for_each(|user| user.is_restored = true);
    users::store(transaction, &roster)?;
    settings::set(transaction, PAYMENTS, &true)
}

/// Whether the shop comes from a backup, and its owner has not confirmed its payments.
pub(crate) fn pays_nothing(transaction: &WriteTransaction) -> Result<bool, StoreError> {
    Ok(settings::get(transaction, PAYMENTS)?.unwrap_or(false))
}

/// The same as [`pays_nothing`] for readers.
pub(super) fn read_pays_nothing(read: &ReadTransaction) -> Result<bool, StoreError> {
    Ok(settings::read(read, PAYMENTS)?.unwrap_or(false))
}
