//! Decides whether other nodes can replace a damaged database, before `--db.heal` sets it aside.

use std::{path::Path, thread, time::Duration};

use alloy_primitives::{B256, U64};
use anyhow::bail;
use serde_json::{Value, json};
use warpline_node::follow::Connection;
use warpline_replay::RpcRequest;
use warpline_storage::{Damage, Database};

const RETRY: Duration = Duration::from_secs(1);

/// Why another node cannot supply the blocks.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lack {
    /// It does not answer.
    Unreachable(String),
    /// Its answer shows that.
    Blocks(String),
}

/// Waits until `ask` finds a node that has the blocks. Fails once all nodes have said that they lack some.
pub(super) fn wait_for_source(
    damage: &Damage,
    ask: impl Fn() -> anyhow::Result<Vec<Result<(), Lack>>>,
) -> anyhow::Result<()> {
    let mut logged = String::new();
    while let Some(lacks) = ask()?.into_iter().map(Result::err).collect::<Option<Vec<_>>>() {
        let describe =
            |(Lack::Unreachable(reason) | Lack::Blocks(reason), number): (&Lack, u32)| {
                format!("; node {number}: {reason}")
            };
        let reasons = format!(
            "no other node can supply the blocks{}",
            String::from_iter(lacks.iter().zip(1..).map(describe))
        );
        if lacks.iter().all(|it| matches!(it, Lack::Blocks(_))) {
            bail!(
                "{}. --db.heal has changed nothing, because {reasons}. Name an archive node, or move the data directory \
                 aside and start from a backup or a snapshot",
                damage.cause
            );
        }
        if logged != reasons {
            tracing::error!(error = %damage.cause, "healing waits, because {reasons}");
            logged = reasons;
        }
        thread::sleep(RETRY);
    }
    Ok(())
}

/// Checks that `node` has the blocks 1 to `last` of the chain with this `genesis` block. A sequencer can take the
/// newest ones from the damaged tables in its `own` data directory.
pub(super) fn check(
    node: &Connection,
    genesis: B256,
    last: u64,
    own: Option<&Path>,
) -> Result<(), Lack> {
    let block = |id: &str| -> Result<Value, Lack> {
        let request = RpcRequest { method: "eth_getBlockByNumber", params: json!([id, false]) };
        let answer = node.send(&[request]).map_err(|it| Lack::Unreachable(it.to_string()))?.pop();
        let answer = answer.transpose().map_err(|it| Lack::Blocks(it.message))?;
        Ok(answer.and_then(|it| serde_json::from_str(it.get()).ok()).unwrap_or_default())
    };
    let lacks = |reason: &str| Err(Lack::Blocks(reason.into()));
    if block("0x0")?["hash"] != json!(genesis) {
        return lacks("it has another genesis block");
    }
    let head =
        serde_json::from_value::<U64>(block("latest")?["number"].clone()).map_or(0, |it| it.to());
    if head > 0 && block("0x1")?.is_null() {
        return lacks("it lacks block 1");
    }
    let salvaged =
        own.map_or(0, |it| Database::salvage(&it.join(Database::FOLDER_NAME), head + 1).count());
    match head + salvaged as u64 {
        reached if reached < last => {
            lacks(&format!("it lacks the blocks {} to {last}", reached + 1))
        }
        _ => Ok(()),
    }
}
