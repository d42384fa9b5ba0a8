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

/// The last block that the node would have after a healing from another one.
pub(super) type Offer = Result<u64, Lack>;

/// Waits until `ask` finds a node that has the blocks, and returns its offer. Fails once all nodes have said that they
/// lack some.
pub(super) fn wait_for_source(
    damage: &Damage,
    ask: impl Fn() -> anyhow::Result<Vec<Offer>>,
) -> anyhow::Result<u64> {
    let mut logged = String::new();
    loop {
        let offers = ask()?;
        if let Some(last) = offers.iter().flatten().max() {
            return Ok(damage.last_block.min(*last));
        }
        let lacks = Vec::from_iter(offers.into_iter().filter_map(Result::err));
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
}

/// What another node must have.
pub(super) struct Wanted<'w> {
    pub(super) directory: &'w Path,
    pub(super) chain_id: u64,
    pub(super) genesis: B256,
    pub(super) last_block: u64,
    /// An earlier last block that the operator has accepted. It must fit exactly, so a forgotten option does no harm.
    pub(super) accepted: Option<u64>,
    /// A sequencer can take the newest blocks from its own damaged tables.
    pub(super) is_sequencer: bool,
}

impl Wanted<'_> {
    pub(super) fn ask(&self, node: &Connection) -> Offer {
        let call = |method, params| -> Result<Value, Lack> {
            let answers = node.send(&[RpcRequest { method, params }]);
            let answer = answers.map_err(|it| Lack::Unreachable(it.to_string()))?.pop();
            let answer = answer.transpose().map_err(|it| Lack::Blocks(it.message))?;
            Ok(answer.and_then(|it| serde_json::from_str(it.get()).ok()).unwrap_or_default())
        };
        let number = |method| {
            call(method, json!([]))
                .map(|it| serde_json::from_value::<U64>(it).map_or(0, |it| it.to::<u64>()))
        };
        let block = |number: u64| call("eth_getBlockByNumber", json!([U64::from(number), false]));
        let lacks = |reason: String| Err(Lack::Blocks(reason));
        if number("eth_chainId")? != self.chain_id || block(0)?["hash"] != json!(self.genesis) {
            return lacks("it has another chain id or genesis block".into());
        }
        let (head, tables) =
            (number("eth_blockNumber")?, self.directory.join(Database::FOLDER_NAME));
        if head > 0 && block(1)?.is_null() {
            return lacks("it lacks block 1".into());
        }
        if let Some((number, hash)) = Database::salvage_id(&tables, head)
            && block(number)?["hash"] != json!(hash)
        {
            return lacks(format!("its block {number} is not that of this node"));
        }
        let salvaged =
            if self.is_sequencer { Database::salvage(&tables, head + 1).count() } else { 0 };
        match head + salvaged as u64 {
            reached if reached >= self.last_block || Some(reached) == self.accepted => Ok(reached),
            reached => lacks(format!(
                "it lacks the blocks {} to {}, which --db.give-up-after {reached} would give up",
                reached + 1,
                self.last_block
            )),
        }
    }
}
