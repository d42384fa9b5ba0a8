//! The people who can log in to the back office, and the one-time links that invite them.
//!
//! Only the user chooses a password, and no command takes one. An invitation lets its
//! holder set a password once.

use std::fmt;

use bitcoin::hashes::{Hash as _, sha256};
use redb::WriteTransaction;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    Clock, Shop, id,
    ledger::{audit, settings},
    store::{Store, StoreError},
};

const NAME: &str = "users";
/// How long an invitation is valid, in seconds.
const INVITATION_S: u64 = 24 * 3_600;
/// The maximum number of users and open invitations together.
const MAX_USERS: usize = 200;
/// The longest name in characters.
const MAX_NAME: usize = 64;

/// What a user can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Can only sell at the point of sale.
    Staff,
    /// Can use the whole back office.
    Owner,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Staff => "staff",
            Self::Owner => "owner",
        })
    }
}

/// Why a change of the users was rejected.
#[derive(Debug, thiserror::Error)]
pub enum UserError {
    /// The name is empty, too long, or has other characters.
    #[error("a name has 1 to {MAX_NAME} letters, digits, spaces or the signs . - _ + @ '")]
    Name,
    /// No user has this name.
    #[error("there is no user `{0}`")]
    Unknown(String),
    /// The invitation was used, was replaced or has expired.
    #[error("this link was used or has expired: ask for a new one")]
    Invitation,
    /// Another user has this name.
    #[error("the name `{0}` is taken: choose another one")]
    Taken(String),
    /// The change would leave the shop without an owner.
    #[error("`{0}` is the only owner: add another owner first")]
    LastOwner(String),
    /// The shop has the highest number of users.
    #[error("a shop has at most {MAX_USERS} users: remove one first")]
    TooMany,
    /// The database failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// The hash of the password, with its salt and its parameters (PHC string).
    pub(crate) password: String,
    /// Whether the user comes from a backup, and cannot log in until the owner confirms the user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_restored: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Invitation {
    /// The hash of the secret in the link.
    secret: sha256::Hash,
    /// `None` for the first owner, who chooses a name.
    pub(crate) name: Option<String>,
    pub(crate) role: Role,
    /// Who has made it, as in the audit log.
    by: String,
    /// In Unix seconds.
    expires_at: u64,
}

/// All users and the open invitations.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Roster {
    pub(crate) users: Vec<User>,
    pub(crate) invitations: Vec<Invitation>,
}

impl Roster {
    pub(crate) fn user(&self, name: &str) -> Option<&User> {
        self.users.iter().find(|user| normalized_name(&user.name) == normalized_name(name))
    }

    pub(crate) fn invitation(&self, secret: &str) -> Option<&Invitation> {
        self.invitations.iter().find(|it| it.secret == sha256::Hash::hash(secret.as_bytes()))
    }

    fn has_owner(&self) -> bool {
        self.users.iter().any(|user| user.role == Role::Owner)
    }

    /// Drops expired invitations, and the first owner's invitation once an owner exists.
    fn at(mut self, now: u64) -> Self {
        let has_owner = self.has_owner();
        self.invitations.retain(|it| now < it.expires_at && (it.name.is_some() || !has_owner));
        self
    }

    /// Ends the invitation for a name. Returns whether there was one.
    fn revoke_invitation_for(&mut self, name: Option<&str>) -> bool {
        let before = self.invitations.len();
        self.invitations
            .retain(|it| it.name.as_deref().map(normalized_name) != name.map(normalized_name));
        self.invitations.len() < before
    }

    /// Adds an invitation in place of an earlier one for the same name. Returns its secret.
    fn invite(&mut self, name: Option<String>, role: Role, by: String, now: u64) -> String {
        self.revoke_invitation_for(name.as_deref());
        let secret = id::secret();
        let (hash, expires_at) = (sha256::Hash::hash(secret.as_bytes()), now + INVITATION_S);
        self.invitations.push(Invitation { secret: hash, name, role, by, expires_at });
        secret
    }

    /// Ends the invitations that a user has made. They would let a removed owner or a thief come back.
    fn revoke_invitations_by(&mut self, name: &str) {
        self.invitations.retain(|it| normalized_name(&it.by) != normalized_name(&label(name)));
    }

    /// Takes a user out, unless the shop would lose its last owner.
    fn take(&mut self, name: &str) -> Result<Option<User>, UserError> {
        self.revoke_invitations_by(name);
        let index =
            self.users.iter().position(|user| normalized_name(&user.name) == normalized_name(name));
        match index.map(|index| self.users.remove(index)) {
            Some(user) if user.role == Role::Owner && !self.has_owner() => {
                Err(UserError::LastOwner(user.name))
            }
            user => Ok(user),
        }
    }
}

/// The user's label for the audit log's field `key`.
pub(crate) fn label(name: &str) -> String {
    format!("user {name}")
}

/// The form in which names are compared.
pub(crate) fn normalized_name(name: &str) -> String {
    name.trim().to_lowercase()
}

fn validated_name(name: &str) -> Result<String, UserError> {
    let name = name.trim();
    let is_plain = name.chars().all(|it| it.is_alphanumeric() || " .-_+@'".contains(it));
    let fits = (1..=MAX_NAME).contains(&name.chars().count());
    if is_plain && fits { Ok(name.to_owned()) } else { Err(UserError::Name) }
}

/// The users of a shop's back office. Each change enters the audit log.
#[derive(Clone, Debug)]
pub struct Users {
    store: Store,
    now: u64,
}

impl Shop {
    /// The users of the back office.
    pub fn users(&self) -> Users {
        Users { store: self.store().clone(), now: self.now().time }
    }
}

impl Users {
    /// The users in a database whose shop need not run.
    pub fn of(store: Store) -> Self {
        Self { store, now: Clock::system().now() }
    }

    pub(crate) fn roster(&self) -> Result<Roster, StoreError> {
        let roster: Option<Roster> = settings::read(&self.store.read()?, NAME)?;
        Ok(roster.unwrap_or_default().at(self.now))
    }

    /// Lists the names and the roles of the users.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn list(&self) -> Result<Vec<(String, Role)>, StoreError> {
        // Use a write transaction, which creates the table if the shop has never run.
        let roster = self.store.write(stored).await?;
        Ok(roster.users.into_iter().map(|user| (user.name, user.role)).collect())
    }

    /// Invites the first owner. Returns the invitation's secret, or `None` if the shop has an owner.
    ///
    /// # Errors
    /// Fails if the database fails.
    pub async fn invite_first(&self) -> Result<Option<String>, StoreError> {
        let now = self.now;
        // A shop without an owner creates this invitation at each start, so only its use is
        // audited.
        let invite = move |transaction: &WriteTransaction| {
            let mut roster = stored(transaction)?.at(now);
            let secret =
                (!roster.has_owner()).then(|| roster.invite(None, Role::Owner, String::new(), now));
            settings::set(transaction, NAME, &roster).map(|()| secret)
        };
        self.store.write(invite).await
    }

    /// Invites a new user, or lets a user set a new password. Without `role`, a user keeps the role, and
    /// only the first owner can be new. Returns the invitation's secret, which is valid for a day, and the role.
    /// `by` names the caller for the audit log.
    ///
    /// # Errors
    /// Fails if the name is unusable, or unknown without a role, or if the only owner would become staff.
    pub async fn invite(
        &self,
        name: &str,
        role: Option<Role>,
        by: &str,
    ) -> Result<(String, Role), UserError> {
        let (name, by, now) = (validated_name(name)?, by.to_owned(), self.now);
        self.change("user invited", move |roster| {
            let known = roster.user(&name).cloned();
            let first = (!roster.has_owner()).then_some(Role::Owner);
            // A misspelt name must not make another owner.
            let role = role.or(known.as_ref().map(|it| it.role)).or(first);
            let role = role.ok_or_else(|| UserError::Unknown(name.clone()))?;
            if role == Role::Staff {
                roster.clone().take(&name)?;
            }
            if known.is_none() && roster.users.len() + roster.invitations.len() >= MAX_USERS {
                return Err(UserError::TooMany);
            }
            let name = known.map_or(name, |user| user.name);
            let details = json!({ "key": by, "role": role, "user": name });
            Ok(((roster.invite(Some(name), role, by, now), role), details))
        })
        .await
    }

    /// Uses up an invitation. Only the first owner chooses the `name`.
    pub(crate) async fn join(
        &self,
        secret: String,
        name: String,
        password: String,
    ) -> Result<User, UserError> {
        self.change("password set by invitation", move |roster| {
            let invitation = roster.invitation(&secret).cloned().ok_or(UserError::Invitation)?;
            roster.revoke_invitation_for(invitation.name.as_deref());
            let name = match invitation.name {
                Some(name) => name,
                None if roster.user(&name).is_some() => return Err(UserError::Taken(name)),
                None => validated_name(&name)?,
            };
            let user = User { name, role: invitation.role, password, is_restored: false };
            // Add the new entry first, so that removing the only owner's old entry passes the
            // last-owner check.
            let is_known = roster.user(&user.name).is_some();
            roster.users.push(user.clone());
            if is_known {
                roster.take(&user.name)?;
            }
            let details = json!({ "role": user.role, "user": user.name });
            Ok((user, details))
        })
        .await
    }

    /// Replaces the password of `old`, unless another change has come first.
    pub(crate) async fn set_password(
        &self,
        old: User,
        password: String,
    ) -> Result<User, UserError> {
        self.change("password changed", move |roster| {
            roster.revoke_invitation_for(Some(&old.name));
            roster.revoke_invitations_by(&old.name);
            let user = roster.users.iter_mut().find(|user| **user == old);
            let user = user.ok_or(UserError::Unknown(old.name))?;
            user.password = password;
            Ok((user.clone(), json!({ "user": user.name })))
        })
        .await
    }

    /// Removes a user or an invitation. The user's sessions end. `by` names the caller for the audit log.
    ///
    /// # Errors
    /// Fails if no user has this name, or if the user is the only owner.
    pub async fn remove(&self, name: &str, by: &str) -> Result<(), UserError> {
        let (name, by) = (name.trim().to_owned(), by.to_owned());
        self.change("user removed", move |roster| {
            let was_invited = roster.revoke_invitation_for(Some(&name));
            match roster.take(&name)?.is_some() || was_invited {
                true => Ok(((), json!({ "key": by, "user": name }))),
                false => Err(UserError::Unknown(name)),
            }
        })
        .await
    }

    /// Stores the result of `change`, with the details of its `event`.
    async fn change<T: Send + 'static>(
        &self,
        event: &'static str,
        change: impl FnOnce(&mut Roster) -> Result<(T, Value), UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let now = self.now;
        let write = move |transaction: &WriteTransaction| {
            let mut roster = stored(transaction)?.at(now);
            let (result, details) = match change(&mut roster) {
                Ok(changed) => changed,
                Err(error) => return Ok(Err(error)),
            };
            settings::set(transaction, NAME, &roster)?;
            audit::append(transaction, now, event, details)?;
            Ok(Ok(result))
        };
        self.store.write(write).await?
    }
}

pub(super) fn stored(transaction: &WriteTransaction) -> Result<Roster, StoreError> {
    Ok(settings::get(transaction, NAME)?.unwrap_or_default())
}

pub(super) fn store(transaction: &WriteTransaction, roster: &Roster) -> Result<(), StoreError> {
    settings::set(transaction, NAME, roster)
}
