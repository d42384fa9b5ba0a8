//! Sends a user's transactions through the account's outbox, and waits for their inclusion and finality.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use alloy_primitives::B256;
use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::{Value, json};
use warpline_coin::{
    ChainNode, ChainNodeError, Fate, Receipt, WEI_PER_SAT,
    outbox::{Call, Calls, Depth, OutboxError},
};
use warpline_primitives::Key;

use super::{
    advice::{note, warn},
    key::Accounts,
};

/// The timeout for a transaction's inclusion in a block.
pub(super) const INCLUSION_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a command then waits for the peg's signers (the operators) to make that block final.
const FINALITY_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a command polls the node.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How many intervals a command waits for a syncing node. A follower can need two seconds to learn that its
/// sequencer is ready again.
const SYNC_POLLS: u32 = 12;

/// Whether `is_syncing` holds now and after each of [`SYNC_POLLS`] intervals.
fn stays_syncing(mut is_syncing: impl FnMut() -> bool, interval: Duration) -> bool {
    for _ in 0..SYNC_POLLS {
        if !is_syncing() {
            return false;
        }
        sleep(interval);
    }
    is_syncing()
}

/// Waits briefly for a syncing node, and then warns. An RPC gateway may refuse the method, which is no error.
pub(super) fn warn_if_syncing(node: &ChainNode) {
    let is_syncing = || node.ask::<Value>("eth_syncing", json!([])).is_ok_and(|it| it.is_object());
    if stays_syncing(is_syncing, POLL_INTERVAL) {
        warn(
            "the node is still catching up, so its balances and requests may be out of date: wait, or \
             name another node with --rpc",
        );
    }
}

/// Waits for the key's pending transactions, which an interrupted command may have sent. Returns whether
/// there were any.
pub(super) fn await_pending(node: &ChainNode, accounts: &Accounts) -> anyhow::Result<bool> {
    let (start, mut has_waited) = (Instant::now(), false);
    for account in accounts.all().map(|it| it.address) {
        let included = node.transactions_of(account, "latest")?;
        let sent = node.transactions_of(account, "pending")?;
        if sent <= included {
            continue;
        }
        has_waited = true;
        note(format_args!("{account} has a pending transaction: the command waits for it first"));
        while node.transactions_of(account, "latest")? < sent {
            ensure!(
                start.elapsed() < INCLUSION_TIMEOUT,
                "no block has the pending transaction of {account} yet, so nothing more was sent: \
                 check your balance before you repeat the command"
            );
            sleep(POLL_INTERVAL);
        }
    }
    Ok(has_waited)
}

/// A transaction of the command. Its fee follows the chain's while the command waits for it.
pub(super) struct Sent {
    node: ChainNode,
    calls: Calls,
    /// The hash of the first version.
    pub(super) first: B256,
}

impl Sent {
    /// Sends `call`. `explain` words the node's error.
    pub(super) fn new(
        node: &ChainNode,
        key: &Key,
        call: Call,
        explain: impl FnOnce(ChainNodeError) -> anyhow::Error,
    ) -> anyhow::Result<Self> {
        let calls = Calls::in_memory(node.clone(), *key);
        match calls.send(call) {
            Ok(first) => Ok(Self { node: node.clone(), calls, first }),
            Err(OutboxError::Node(error)) => Err(explain(error)),
            Err(error) => Err(error.into()),
        }
    }

    /// The receipt of the version that a block has at `depth`; `None` after `timeout`.
    pub(super) fn wait(&self, depth: Depth, timeout: Duration) -> anyhow::Result<Option<Receipt>> {
        let start = Instant::now();
        loop {
            match self.calls.wait(self.first, depth, timeout.saturating_sub(start.elapsed()))? {
                Fate::Included(receipt) => return Ok(Some(receipt)),
                Fate::Replaced => {
                    bail!("another transaction of the account has taken the nonce")
                }
                _ if start.elapsed() >= timeout => return Ok(None),
                // Another node may still have a transaction that this one refuses.
                Fate::Pending | Fate::Refused(_) => sleep(POLL_INTERVAL),
            }
        }
    }

    /// The hash of the version that the node should have.
    pub(super) fn newest(&self) -> B256 {
        self.calls.newest(self.first).unwrap_or(self.first)
    }

    /// Does [`await_success`], and returns the hash of the included version.
    pub(super) fn succeed(&self) -> anyhow::Result<B256> {
        announce(self.first);
        let not_included = || not_included(self.newest());
        let included = self.wait(Depth::Included, INCLUSION_TIMEOUT).with_context(not_included)?;
        let included = included.with_context(|| {
            [not_included()]
                .into_iter()
                .chain(self.calls.concerns().list())
                .collect::<Vec<_>>()
                .join(". ")
        })?;
        let hash = included.transaction_hash;
        if hash != self.first {
            note(format_args!("the fees have changed, so the transaction {hash} has replaced it"));
        }
        await_receipt(&self.node, hash).map(|()| hash)
    }
}

fn announce(transaction: B256) {
    note(format_args!(
        "the transaction {transaction} is sent, and stays valid if you interrupt the command"
    ));
}

fn not_included(transaction: B256) -> String {
    format!(
        "no block has the transaction {transaction} yet: look for it before you repeat the command"
    )
}

/// Waits for the receipt of a transaction that another program has sent, and prints its fee. Fails if the transaction
/// has reverted.
pub(super) fn await_success(node: &ChainNode, transaction: B256) -> anyhow::Result<()> {
    announce(transaction);
    await_receipt(node, transaction)
}

fn await_receipt(node: &ChainNode, transaction: B256) -> anyhow::Result<()> {
    let not_included = || not_included(transaction);
    let start = Instant::now();
    let receipt = loop {
        let included = node.receipt(transaction).with_context(not_included)?;
        let timeout = if included.is_some() { FINALITY_TIMEOUT } else { POLL_INTERVAL };
        let finalized = node.wait(transaction, timeout).with_context(not_included)?;
        match (finalized, included) {
            (Some(receipt), _) => break receipt,
            (None, Some(receipt)) => {
                warn(
                    "a block has the transaction, but the operators have not made it final yet: do not repeat the command",
                );
                break receipt;
            }
            (None, None) => ensure!(start.elapsed() < INCLUSION_TIMEOUT, not_included()),
        }
    };
    let msat = receipt.fee().saturating_to::<u128>().div_ceil((WEI_PER_SAT / 1_000).into());
    note(format_args!("the network fee is {}.{:03} satoshis", msat / 1_000, msat % 1_000));
    ensure!(receipt.has_succeeded(), "the transaction {transaction} has failed");
    Ok(())
}

/// Adds advice to a send error. `shortage` describes insufficient funds, and applies unless the
/// contract has reverted.
pub(super) fn explain(error: ChainNodeError, shortage: Option<String>) -> anyhow::Error {
    match (&error, shortage) {
        (ChainNodeError::Refused { reason, .. }, Some(shortage)) if reason.is_empty() => {
            anyhow!("{shortage} ({error})")
        }
        (ChainNodeError::Connection { .. }, _) => {
            anyhow!(
                "{error}. It may have taken the transaction: check your balance before you repeat it"
            )
        }
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_waits_only_for_a_short_sync() {
        for (syncing_answers, expected) in
            [(0, (false, 1)), (3, (false, 4)), (12, (false, 13)), (u32::MAX, (true, 13))]
        {
            let mut polls = 0;
            let is_syncing = || {
                polls += 1;
                polls <= syncing_answers
            };
            assert_eq!((stays_syncing(is_syncing, Duration::ZERO), polls), expected);
        }
    }
}
