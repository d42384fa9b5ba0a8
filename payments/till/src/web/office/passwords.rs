//! Hashes and checks passwords with Argon2id, at the cost that OWASP recommends: 19 MiB and two passes.
//!
//! All strangers who try one name share one limit of attempts. A browser in which the user has logged in
//! has a cookie that gives it a limit of its own, so strangers cannot lock the user out.

use std::sync::Arc;

use argon2::{Argon2, PasswordHash, PasswordHasher as _, PasswordVerifier as _, password_hash};
use bitcoin::hashes::{Hash as _, HashEngine as _, Hmac, HmacEngine, sha256};
use serde_json::json;
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{
    attempts::{Attempts, MAX_WRONG},
    visit::{Refusal, record},
};
use crate::{
    Shop, id,
    shop::users::{User, folded},
};

/// The limits of a password in characters.
pub(super) const MIN_LENGTH: usize = 10;
const MAX_LENGTH: usize = 256;
/// The most strangers who wait for a hash at the same time.
const MAX_STRANGERS: usize = 8;

#[derive(Debug)]
pub(super) struct Passwords {
    attempts: Attempts,
    strangers: Semaphore,
    /// One hash runs at a time, which limits the memory.
    hashing: Arc<Semaphore>,
}

impl Default for Passwords {
    fn default() -> Self {
        let (strangers, hashing) = (Semaphore::new(MAX_STRANGERS), Arc::new(Semaphore::new(1)));
        Self { attempts: Attempts::default(), strangers, hashing }
    }
}

impl Passwords {
    /// Returns the hash of a password that the user has typed twice.
    pub(super) async fn choose(&self, password: &str, again: &str) -> Result<String, Refusal> {
        if !(MIN_LENGTH..=MAX_LENGTH).contains(&password.chars().count()) {
            let limits = format!("a password has {MIN_LENGTH} to {MAX_LENGTH} characters");
            return Err(Refusal::invalid(limits));
        }
        if password != again {
            return Err(Refusal::invalid("the two passwords differ: type them again"));
        }
        let password = password.to_owned();
        self.slowly(move || hash(&password)).await?.map_err(Refusal::failure)
    }

    /// Returns the user with this name and password. `browser` tells a known browser from a stranger's.
    pub(super) async fn check(
        &self,
        shop: &Shop,
        (name, password): (&str, &str),
        browser: Option<&str>,
    ) -> Result<User, Refusal> {
        let user = shop.users().roster()?.user(name).cloned();
        let _place = browser.is_none().then(|| self.strangers.try_acquire()).transpose();
        let _place = _place.map_err(|_| Refusal::Wait(1))?;
        let guesser = format!("{}:{}", browser.unwrap_or_default(), folded(name));
        let attempt =
            self.attempts.count(&guesser, shop.ledger().steady()).map_err(Refusal::Wait)?;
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
        match (self.slowly(verify).await?, user) {
            (true, Some(user)) => {
                self.attempts.excuse(&guesser);
                Ok(user)
            }
            (_, Some(user)) if attempt == MAX_WRONG => {
                record(shop, "too many wrong passwords", json!({ "user": user.name })).await?;
                Err(Refusal::Password)
            }
            _ => Err(Refusal::Password),
        }
    }

    async fn slowly<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        // The thread keeps the turn, also if its client hangs up.
        let turn = Arc::clone(&self.hashing).acquire_owned().await.map_err(Refusal::failure)?;
        let done = spawn_blocking(move || (work(), turn).0);
        done.await.map_err(Refusal::failure)
    }
}

fn hash(password: &str) -> password_hash::Result<String> {
    let salt = password_hash::SaltString::encode_b64(&rand::random::<[u8; 16]>())?;
    Ok(Argon2::default().hash_password(password.as_bytes(), &salt)?.to_string())
}

/// A new mark for a browser in which `user` has logged in. It ends with the password.
pub(super) fn mark(user: &User) -> String {
    let number = id::secret();
    format!("{number}.{}", signature(user, &number))
}

/// Whether [`mark`] has made this text for `user`.
pub(super) fn is_mark(text: &str, user: &User) -> bool {
    text.split_once('.').is_some_and(|(number, rest)| is_same(rest, &signature(user, number)))
}

fn signature(user: &User, number: &str) -> String {
    let mut engine = HmacEngine::<sha256::Hash>::new(user.password.as_bytes());
    engine.input(number.as_bytes());
    Hmac::from_engine(engine).to_string()
}

/// Compares two secrets in a time that reveals nothing about them.
pub(super) fn is_same(left: &str, right: &str) -> bool {
    sha256::Hash::hash(left.as_bytes()) == sha256::Hash::hash(right.as_bytes())
}
