//! Hashes and checks passwords with Argon2id, at the cost that OWASP recommends: 19 MiB and two passes.
//!
//! All anonymous clients share one attempt limit per user name. A browser in which the user has
//! logged in has a device cookie with its own limit, so an attacker cannot lock the user out.

use std::sync::Arc;

use argon2::{Argon2, PasswordHash, PasswordHasher as _, PasswordVerifier as _, password_hash};
use bitcoin::hashes::{Hash as _, HashEngine as _, Hmac, HmacEngine, sha256};
use serde_json::json;
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{
    attempts::{Attempts, MAX_WRONG},
    context::{OfficeError, record},
};
use crate::{
    Shop, id,
    shop::users::{User, normalized_name},
};

/// The limits of a password in characters.
pub(super) const MIN_LENGTH: usize = 10;
const MAX_LENGTH: usize = 256;
/// The maximum number of anonymous clients who wait for a hash at the same time.
const MAX_ANONYMOUS_CLIENTS: usize = 8;

#[derive(Debug)]
pub(super) struct Passwords {
    attempts: Attempts,
    anonymous_permits: Semaphore,
    /// One hash runs at a time, which limits the memory.
    hashing: Arc<Semaphore>,
}

impl Default for Passwords {
    fn default() -> Self {
        let (anonymous_permits, hashing) =
            (Semaphore::new(MAX_ANONYMOUS_CLIENTS), Arc::new(Semaphore::new(1)));
        Self { attempts: Attempts::default(), anonymous_permits, hashing }
    }
}

impl Passwords {
    /// Returns the hash of a password that the user has typed twice.
    pub(super) async fn hash_new(
        &self,
        password: &str,
        again: &str,
    ) -> Result<String, OfficeError> {
        if !(MIN_LENGTH..=MAX_LENGTH).contains(&password.chars().count()) {
            let limits = format!("a password has {MIN_LENGTH} to {MAX_LENGTH} characters");
            return Err(OfficeError::invalid(limits));
        }
        if password != again {
            return Err(OfficeError::invalid("the two passwords differ: type them again"));
        }
        let password = password.to_owned();
        self.run_hash(move || hash(&password)).await?.map_err(OfficeError::failure)
    }

    /// Returns the user with this name and password. `browser` is the device token or session
    /// cookie of a known browser.
    pub(super) async fn check(
        &self,
        shop: &Shop,
        (name, password): (&str, &str),
        browser: Option<&str>,
    ) -> Result<User, OfficeError> {
        let user = shop.users().roster()?.user(name).cloned();
        let _permit = browser.is_none().then(|| self.anonymous_permits.try_acquire()).transpose();
        let _permit = _permit.map_err(|_| OfficeError::Wait(1))?;
        let client = format!("{}:{}", browser.unwrap_or_default(), normalized_name(name));
        let attempt =
            self.attempts.count(&client, shop.ledger().steady()).map_err(OfficeError::Wait)?;
        let (stored, password) = (user.as_ref().map(|it| it.password.clone()), password.to_owned());
        let verify = move || match stored.as_deref().map(PasswordHash::new) {
            Some(Ok(stored)) => {
                Argon2::default().verify_password(password.as_bytes(), &stored).is_ok()
            }
            // An unknown name takes as long as a wrong password.
            _ => {
                drop(hash(&password));
                false
            }
        };
        match (self.run_hash(verify).await?, user) {
            (true, Some(user)) => {
                self.attempts.undo_attempt(&client);
                Ok(user)
            }
            (_, Some(user)) if attempt == MAX_WRONG => {
                record(shop, "too many wrong passwords", json!({ "user": user.name })).await?;
                Err(OfficeError::Password)
            }
            _ => Err(OfficeError::Password),
        }
    }

    async fn run_hash<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, OfficeError> {
        // The blocking thread owns the semaphore permit, because it keeps hashing after the client
        // disconnects.
        let permit =
            Arc::clone(&self.hashing).acquire_owned().await.map_err(OfficeError::failure)?;
        let done = spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(OfficeError::failure)
    }
}

fn hash(password: &str) -> password_hash::Result<String> {
    let salt: [u8; 16] = rand::random();
    Ok(Argon2::default().hash_password_with_salt(password.as_bytes(), &salt)?.to_string())
}

/// A new token for a browser in which `user` has logged in. Its HMAC key is the password hash, so a
/// password change revokes it.
pub(super) fn device_token(user: &User) -> String {
    let nonce = id::secret();
    format!("{nonce}.{}", signature(user, &nonce))
}

/// Whether [`device_token`] has made this text for `user`.
pub(super) fn is_device_token(text: &str, user: &User) -> bool {
    text.split_once('.').is_some_and(|(nonce, rest)| secrets_equal(rest, &signature(user, nonce)))
}

fn signature(user: &User, nonce: &str) -> String {
    let mut engine = HmacEngine::<sha256::Hash>::new(user.password.as_bytes());
    engine.input(nonce.as_bytes());
    Hmac::from_engine(engine).to_string()
}

/// Compares the hashes of two secrets, so that the timing reveals nothing about them.
pub(super) fn secrets_equal(left: &str, right: &str) -> bool {
    sha256::Hash::hash(left.as_bytes()) == sha256::Hash::hash(right.as_bytes())
}
