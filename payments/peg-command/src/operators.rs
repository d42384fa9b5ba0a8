//! Compares the status of an [operator](warpline_federation::Operator) with the user's
//! [description](warpline_federation::Description) of the peg.

use alloy_primitives::B256;
use anyhow::{Context as _, ensure};
use bitcoin::XOnlyPublicKey;
use serde::Deserialize;
use serde_json::Value;
use warpline_federation::{Description, Quote};
use warpline_http::shown;
use warpline_peg::{Group, Treasury};

/// The fields of an operator's `GET /status` that the commands read. An older release (commit 420feae) sends only the
/// first three.
#[derive(Debug, Deserialize)]
pub(super) struct Status {
    pub(super) operator: XOnlyPublicKey,
    pub(super) treasury: Treasury,
    /// Why the treasury was spent outside the protocol, if it was.
    gone: Option<String>,
    /// The hash of the network, the initial keys and the first treasury output.
    pub(super) custody: Option<B256>,
    /// The hash of the operator's description.
    description: Option<B256>,
    confirmations: Option<u32>,
    chain_id: Option<u64>,
    /// Why the operator signs nothing at present.
    pub(super) not_signing: Option<String>,
    /// Why blocks do not become final, or deposits do not reach the treasury.
    pub(super) stalled: Option<String>,
    /// Whether the cause of `not_signing` is the treasury or the chain, rather than a node that is offline or behind.
    #[serde(default)]
    pub(super) is_stopped: bool,
    /// The current fees and limits.
    pub(super) quote: Option<Quote>,
    /// The operator's balance for gas, in satoshis.
    pub(super) coins: Option<u64>,
    pub(super) operators: Option<Group>,
    /// How often the operator set has changed.
    pub(super) handovers: Option<u32>,
    pub(super) limits: Option<Caps>,
}

/// The largest deposit and the largest treasury, in satoshis.
#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) struct Caps {
    pub(super) max_peg_in: u64,
    pub(super) max_treasury: u64,
}

impl Status {
    /// Fails if the operator at `url` works for another peg, or if its treasury is gone.
    pub(super) fn check(answer: Value, url: &str, peg: &Description) -> anyhow::Result<Self> {
        let url = shown(url);
        let status: Self = serde_json::from_value(answer)
            .with_context(|| format!("--operator: {url} is not an operator"))?;
        let first = peg.treasury.map(|it| it.output);
        // The custody id commits to the initial operators. If the status has one, this operator may
        // have joined later.
        let is_same = (status.custody.is_some() || peg.operators.keys().contains(&status.operator))
            && (status.treasury.sweep > 0 || Some(status.treasury.outpoint) == first)
            && status.custody.is_none_or(|it| it == peg.custody_id())
            && status.confirmations.is_none_or(|it| it == peg.confirmations)
            // A file of version 1 may have another hash: it is from before `peg upgrade`, and gives the same deposit
            // addresses.
            && status.description.is_none_or(|it| peg.version() == 1 || it == peg.id())
            && status.chain_id.zip(peg.chain_id()).is_none_or(|(found, own)| found == own);
        ensure!(is_same, "{url} has another description of the peg. {COMPARE_ADVICE}");
        let gone = status.gone.as_deref();
        ensure!(gone.is_none(), "{url}: the peg has stopped: {}", gone.unwrap_or_default());
        Ok(status)
    }
}

pub(super) const COMPARE_ADVICE: &str =
    "Pay nothing, and compare your file with the copies of several operators";

/// Refuses a description without a treasury.
pub(super) fn check_started(peg: &Description) -> anyhow::Result<()> {
    ensure!(
        peg.treasury.is_some(),
        "the peg has not started: ask an operator for the description after `warpline peg start`"
    );
    Ok(())
}
