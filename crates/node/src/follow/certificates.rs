//! Exchanges the certificates of a peg's operators with another node, in both directions.
//!
//! So a sequencer learns of decisions from its followers, and never has to reach an operator.

use alloy_primitives::U64;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{task::spawn_blocking, time::sleep};
use warpline_chain::PegError;

use super::{Connection, INTERVAL, RETRY, range::ask};
use crate::ChainReader;

pub(crate) const GET: &str = "eth_getCertificates";
pub(crate) const SEND: &str = "eth_sendCertificates";

/// The answer of [`GET`].
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Known {
    /// The height of the node's last decision.
    pub(crate) height: u64,
    pub(crate) certificates: Value,
}

/// Gives each of the two nodes what it lacks. Does nothing on a chain without countersignatures.
pub(crate) fn exchange(reader: &ChainReader, other: &Connection) -> Result<(), PegError> {
    let Some(own) = reader.view().certified().cloned() else { return Ok(()) };
    let known: Option<Known> = ask(other, GET, json!([U64::from(own.height())]))?;
    let known = known.ok_or("that node runs without version 3 of peg.toml")?;
    own.add(&known.certificates)?;
    if let Some(rules) = own.rules().filter(|_| own.height() > known.height) {
        ask::<()>(other, SEND, json!([rules.certificates(known.height)]))?;
    }
    Ok(())
}

/// Repeats the [`exchange`] while the chain has countersignatures.
pub(crate) async fn share(reader: &ChainReader, other: Connection) {
    let mut has_failed = false;
    while reader.view().certified().is_some() {
        let (reader, other) = (reader.clone(), Connection::clone(&other));
        let result = spawn_blocking(move || exchange(&reader, &other)).await;
        let error = result.unwrap_or_else(|error| Err(error.into())).err();
        if let Some(error) = error.as_ref().filter(|_| !has_failed) {
            tracing::warn!(%error, "cannot exchange certificates with another node");
        }
        has_failed = error.is_some();
        sleep(if has_failed { RETRY } else { INTERVAL }).await;
    }
}
