//! The other operators.

use std::{fmt, thread, time::Duration};

use bitcoin::{
    hashes::{Hash as _, HashEngine as _, sha256},
    key::{Keypair, Secp256k1, XOnlyPublicKey},
    secp256k1::{Message, schnorr::Signature},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use warpline_http::{Client, Header, Reach, Request, Settings, shown};
use warpline_peg::Group;

use crate::Notice;

/// The header with the key of the asking operator, and its signature over path and body.
pub(crate) const SIGNED: &str = "x-operator";
/// An operator may have to ask its own nodes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The other operators, at the addresses where they answer.
#[derive(Clone)]
pub struct Peers {
    urls: Vec<String>,
    client: Client,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.urls.iter().map(|url| shown(url))).finish()
    }
}

impl Peers {
    /// The operators at these URLs.
    pub fn new(urls: Vec<String>) -> Self {
        let settings = Settings { reach: Reach::Redirected, ..Settings::within(TIMEOUT) };
        Self { urls, client: Client::new(settings) }
    }

    /// Tells the operators about a peg-in. An error is what to tell the user.
    pub fn notice(&self, notice: &Notice) -> Vec<Result<(), String>> {
        let answers = self.send("/addresses", None, Some(&json(notice)));
        answers.into_iter().map(|answer: Result<Value, _>| answer.map(drop)).collect()
    }

    /// What the operators know: their treasury, and what waits. An error is what to tell the user.
    pub fn status(&self) -> Vec<Result<Value, String>> {
        self.send("/status", None, None)
    }

    /// Sends the same question to all operators at once. An error is what to tell the user.
    pub(crate) fn ask<T: DeserializeOwned + Send>(
        &self,
        key: &Keypair,
        path: &str,
        question: &impl Serialize,
    ) -> Vec<Result<T, String>> {
        let body = json(question);
        let signed = sign(key, path, body.as_bytes());
        self.send(path, Some(&signed), Some(&body))
    }

    fn send<T: DeserializeOwned + Send>(
        &self,
        path: &str,
        signed: Option<&str>,
        body: Option<&str>,
    ) -> Vec<Result<T, String>> {
        let ask = |url: &str| {
            let request = match body {
                None => Request::get(url),
                Some(body) => {
                    Request::post(url, body).header(Header::new(SIGNED, signed.unwrap_or_default()))
                }
            };
            let request = request.path(path);
            let answer = self.client.fetch(&request).map_err(|error| error.to_string())?;
            serde_json::from_slice(&answer.body)
                .map_err(|error| format!("{}: {}", shown(url), request.quote(&error.to_string())))
        };
        thread::scope(|scope| {
            let asked: Vec<_> = self.urls.iter().map(|url| scope.spawn(|| ask(url))).collect();
            let answer = |it: thread::ScopedJoinHandle<'_, _>| {
                it.join().unwrap_or_else(|_| Err("the question has failed".to_owned()))
            };
            asked.into_iter().map(answer).collect()
        })
    }
}

/// All questions have a form in JSON.
fn json(question: &impl Serialize) -> String {
    serde_json::to_string(question).unwrap_or_default()
}

fn sign(key: &Keypair, path: &str, body: &[u8]) -> String {
    let signature = Secp256k1::new().sign_schnorr_no_aux_rand(&message(path, body), key);
    format!("{} {signature}", key.x_only_public_key().0)
}

/// Whether one of the operators has signed a question.
pub(crate) fn is_signed(operators: &Group, header: &str, path: &str, body: &[u8]) -> bool {
    let parsed = header.split_once(' ').and_then(|(key, signature)| {
        Some((key.parse::<XOnlyPublicKey>().ok()?, signature.parse::<Signature>().ok()?))
    });
    parsed.is_some_and(|(key, signature)| {
        operators.keys().contains(&key)
            && Secp256k1::new().verify_schnorr(&signature, &message(path, body), &key).is_ok()
    })
}

fn message(path: &str, body: &[u8]) -> Message {
    let mut engine = sha256::Hash::engine();
    engine.input(b"warpline operator ");
    engine.input(path.as_bytes());
    engine.input(b" ");
    engine.input(body);
    Message::from_digest(sha256::Hash::from_engine(engine).to_byte_array())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operators_can_ask() {
        let secp = Secp256k1::new();
        let key = |byte| Keypair::from_seckey_slice(&secp, &[byte; 32]).unwrap();
        let operators = Group::new(1, vec![key(1).x_only_public_key().0]).unwrap();
        let header = sign(&key(1), "/sweeps", b"{}");
        assert!(is_signed(&operators, &header, "/sweeps", b"{}"));
        assert!(!is_signed(&operators, &header, "/sweeps", b"{ }"));
        assert!(!is_signed(&operators, &header, "/acceptances", b"{}"));
        assert!(!is_signed(&operators, &sign(&key(2), "/sweeps", b"{}"), "/sweeps", b"{}"));
        assert!(!is_signed(&operators, "", "/sweeps", b"{}"));
    }
}
