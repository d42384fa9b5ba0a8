//! Refuses an accidental repeat of a command that moves money. The chain is the only record, so the guard also works
//! after a lost answer, a crash, or a move to another machine.
//!
//! A command opens the guard, searches the chain for the newest transaction that has done the same, and lets the guard
//! judge it:
//!
//! | The equal transaction | Without `--again` | With `--again` |
//! |---|---|---|
//! | was pending when the command started | report it, and send nothing | the same |
//! | is not final, or less than a day old | refuse | send |
//! | is older, or there is none | send | send |

use std::time::Duration;

use alloy_primitives::{Address, B256};
use anyhow::Context as _;
use clap::Args;
use serde_json::Value;
use warpline_coin::{ChainNode, ChainNodeError, issued::Log};

use super::{
    advice::{note, warn},
    key::Accounts,
    progress::await_pending,
};

/// For this long, an equal command needs `--again`.
const WINDOW_S: u64 = 24 * 3_600;
/// What to do if the node cannot answer the search.
pub(super) const CANNOT_SEARCH: &str = "nothing was sent, because the node cannot show whether you have done the \
     same within a day. Name another node with --rpc, or check your balance and add --again";

#[derive(Args, Clone, Copy, Debug)]
pub struct AgainArg {
    /// Do it although you have done the same within a day.
    #[arg(long)]
    pub(super) again: bool,
}

impl AgainArg {
    /// For the amount `all`, which cannot move the same money twice.
    pub(super) const fn or_if(self, is_harmless: bool) -> Self {
        Self { again: self.again || is_harmless }
    }
}

/// A successful transaction that has done what the command is about to do.
#[derive(Clone, Copy, Debug)]
pub(super) struct Earlier {
    pub(super) hash: B256,
    pub(super) block: u64,
}

impl From<&Log> for Earlier {
    fn from(log: &Log) -> Self {
        Self { hash: log.transaction_hash, block: log.block_number.to() }
    }
}

/// The refusal of a repeat.
#[derive(Debug, thiserror::Error)]
#[error(
    "nothing was sent: the transaction {hash} has made {action} {age_s} seconds ago{}. To do it a second time, add --again",
    if *.is_final { "" } else { ", and is not final yet" }
)]
pub(super) struct Repeated {
    pub(super) hash: B256,
    pub(super) is_final: bool,
    action: String,
    age_s: u64,
}

#[derive(Clone, Debug)]
pub(super) struct RepeatGuard {
    node: ChainNode,
    /// The newest block when the command started.
    start_block: u64,
}

impl RepeatGuard {
    /// Waits for the key's pending transactions, because no search finds them in the mempool.
    pub(super) fn open(node: &ChainNode, accounts: &Accounts) -> anyhow::Result<Self> {
        let guard = Self::without_waiting(node)?;
        await_pending(node, accounts)?;
        Ok(guard)
    }

    /// For a command that takes the nonce of the pending transaction, so that the chain runs only one of them.
    pub(super) fn without_waiting(node: &ChainNode) -> anyhow::Result<Self> {
        Ok(Self { node: node.clone(), start_block: node.latest()?.number.to() })
    }

    /// The newest block that the search can leave out.
    pub(super) fn search_after(&self, AgainArg { again }: AgainArg) -> anyhow::Result<u64> {
        if again {
            return Ok(self.start_block);
        }
        // The day ends at the final block. After a long pause of the chain, its last payment still counts.
        let newest = self.node.newest()?;
        let since = newest.timestamp.to::<u64>().saturating_sub(WINDOW_S);
        let mut old = 0;
        let mut recent = newest.number.to::<u64>();
        let mut lacks_blocks = false;
        while recent - old > 1 {
            let middle = old.midpoint(recent);
            match self.node.block(middle) {
                Ok(Some(block)) if block.timestamp.to::<u64>() > since => recent = middle,
                Ok(Some(_)) => (old, lacks_blocks) = (middle, false),
                // A node from a snapshot lacks the old blocks.
                Ok(None) | Err(ChainNodeError::Refused { .. }) => {
                    (old, lacks_blocks) = (middle, true)
                }
                // An unreadable block may be recent, and skipping it would hide a payment.
                Err(error) => return Err(error).context(CANNOT_SEARCH),
            }
        }
        if lacks_blocks {
            warn(format_args!(
                "the node starts at block {recent}, so the command sees no earlier repeat"
            ));
        }
        Ok(old.min(self.start_block))
    }

    /// The events of `contract` that the search must look at, newest first.
    pub(super) fn recent_logs(
        &self,
        again: AgainArg,
        contract: Address,
        topics: &Value,
    ) -> anyhow::Result<Vec<Log>> {
        let blocks = self.search_after(again)? + 1..=self.node.latest()?.number.to();
        if blocks.is_empty() {
            return Ok(Vec::new());
        }
        let mut logs = self.node.logs(contract, topics, blocks).context(CANNOT_SEARCH)?;
        logs.reverse();
        Ok(logs)
    }

    /// Judges the newest equal transaction after the block [`search_after`](Self::search_after). Returns its hash if
    /// an interrupted run has sent it, and `None` if the command may send. `action` says what it has made.
    ///
    /// # Errors
    /// Fails with [`Repeated`] for a repeat.
    pub(super) fn judge(
        &self,
        AgainArg { again }: AgainArg,
        earlier: Option<Earlier>,
        action: &str,
    ) -> anyhow::Result<Option<B256>> {
        let Some(Earlier { hash, block }) = earlier else { return Ok(None) };
        if block > self.start_block {
            note(format_args!(
                "the pending transaction has made {action}, so nothing more was sent"
            ));
            return Ok(Some(hash));
        }
        if again {
            return Ok(None);
        }
        let now = self.node.tips()?.now;
        let made_at = self.node.block(block)?.map_or(now, |found| found.timestamp.to());
        let is_final = self.node.wait(hash, Duration::ZERO)?.is_some();
        let age_s = now.saturating_sub(made_at);
        Err(Repeated { hash, is_final, action: action.to_owned(), age_s }.into())
    }
}

#[cfg(test)]
mod tests {
    use axum::{Json, Router, routing::post};
    use serde_json::json;

    use super::*;

    /// Where the search starts, if the node has the final block 8 and gives this answer for each older one.
    async fn search_after(old_block: Value) -> anyhow::Result<u64> {
        let newest = json!({
            "number": "0x8", "hash": B256::ZERO, "timestamp": "0x1", "baseFeePerGas": "0x7",
            "parentBeaconBlockRoot": B256::ZERO,
        });
        let answer = move |call: &Value| {
            let block = if call["params"][0] == "finalized" { &newest } else { &old_block };
            json!({ "jsonrpc": "2.0", "id": call["id"], "result": block })
        };
        let handler = async move |Json(body): Json<Value>| match body.as_array() {
            Some(calls) => Json(calls.iter().map(&answer).collect::<Value>()),
            None => Json(answer(&body)),
        };
        let url = warpline_testkit::harness::serve!(Router::new().route("/", post(handler)));
        let search = move || {
            let guard = RepeatGuard { node: ChainNode::new(&url), start_block: 8 };
            guard.search_after(AgainArg { again: false })
        };
        tokio::task::spawn_blocking(search).await?
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_search_skips_a_missing_block_but_no_unreadable_one() {
        assert_eq!(search_after(Value::Null).await.unwrap(), 7);
        let error = search_after(json!({ "timestamp": "yesterday" })).await.unwrap_err();
        assert_eq!(error.to_string(), CANNOT_SEARCH);
    }
}
