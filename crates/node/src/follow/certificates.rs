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

/// The number of exchanges from one comparison of all certificates to the next.
const COMPARISON_ROUNDS: u64 = 12;

/// The answer of [`GET`].
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Known {
    /// The height of the node's last decision.
    pub(crate) height: u64,
    pub(crate) certificates: Value,
}

/// Gives each of the two nodes what it lacks. Does nothing on a chain without countersignatures.
pub(crate) fn exchange(
    reader: &ChainReader,
    other: &Connection,
    compares_all: bool,
) -> Result<(), PegError> {
    let Some(own) = reader.view().certified().cloned() else { return Ok(()) };
    let Some(rules) = own.rules() else { return Ok(()) };
    let after = |height| if compares_all { 0 } else { height };
    let known: Option<Known> = ask(other, GET, json!([U64::from(after(own.height()))]))?;
    let known = known.ok_or("that node runs without version 3 of peg.toml")?;
    own.add(&known.certificates)?;
    if own.height() > after(known.height) {
        ask::<()>(other, SEND, json!([rules.certificates(after(known.height))]))?;
    }
    Ok(())
}

/// Repeats the [`exchange`] until the task is cancelled.
pub(crate) async fn share(reader: &ChainReader, other: Connection) {
    let mut has_failed = false;
    for round in 0_u64.. {
        let (reader, other) = (reader.clone(), Connection::clone(&other));
        // Heights alone do not show that two sides disagree about a handover.
        let compares_all = has_failed || round.is_multiple_of(COMPARISON_ROUNDS);
        let result = spawn_blocking(move || exchange(&reader, &other, compares_all)).await;
        let error = result.unwrap_or_else(|error| Err(error.into())).err();
        if let Some(error) = error.as_ref().filter(|_| !has_failed) {
            tracing::warn!(%error, "cannot exchange certificates with another node");
        }
        has_failed = error.is_some();
        sleep(if has_failed { RETRY } else { INTERVAL }).await;
    }
}

/// Waits until the other node says that operators make its blocks final.
pub(crate) async fn until_countersigned(other: Connection) {
    loop {
        let other = Connection::clone(&other);
        if let Ok(Ok(Some(_))) =
            spawn_blocking(move || ask::<Option<Known>>(&other, GET, json!([U64::MAX]))).await
        {
            return;
        }
        sleep(RETRY).await;
    }
}
