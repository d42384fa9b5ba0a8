//! Decides whether other nodes can replace a damaged database, before `--db.heal` sets it aside.

use std::{path::Path, thread, time::Duration};

use alloy_primitives::{B256, U64};
use anyhow::bail;
use serde::Deserialize;
use serde_json::json;
use warpline_engine::EngineConfig;
use warpline_node::{Chain, ChainOptions, follow::Connection};
use warpline_replay::{FetchError, JsonRpc, ask};
use warpline_storage::{Damage, Database, GenesisBlock};

use super::NodeArgs;

const RETRY: Duration = Duration::from_secs(1);

/// Why another node cannot supply the blocks.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lack {
    /// The node does not answer, or its answer is unreadable. That says nothing about its blocks.
    NoAnswer(String),
    /// The node's answer shows that it lacks blocks.
    Blocks(String),
}

impl From<FetchError> for Lack {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::Refused { fault, .. } => Self::Blocks(fault.message),
            error => Self::NoAnswer(error.to_string()),
        }
    }
}

/// The last block that the node would have after a healing from another one.
pub(super) type Offer = Result<u64, Lack>;

impl NodeArgs {
    /// Opens the database after a check of all files. Replaces a damaged one if `others` or the cluster have its blocks.
    pub(super) fn open_or_heal(
        &self,
        directory: &Path,
        genesis: impl FnOnce() -> anyhow::Result<GenesisBlock>,
        others: &[Connection],
    ) -> anyhow::Result<Database> {
        let mut damage = match Database::open_or_assess(directory, self.datadir.options())? {
            Ok(database) => return Ok(database),
            Err(damage) => damage,
        };
        let genesis = genesis()?;
        let new = Chain::in_database(
            Database::in_memory(&genesis)?,
            EngineConfig::with_threads(1),
            ChainOptions::default(),
        )?;
        let wanted = Wanted {
            directory,
            chain_id: new.config().chain_id(),
            genesis: new.head().hash,
            last_block: damage.last_block,
            accepted: self.give_up_after,
            is_sequencer: self.follow.is_empty(),
        };
        damage.last_block = wait_for_source(&damage, || {
            #[cfg(feature = "cluster")]
            if self.is_in_cluster() {
                return self.cluster.check_sources(directory);
            }
            Ok(others.iter().map(|node| wanted.offer_of(node)).collect())
        })?;
        Ok(Database::restart(directory, &damage, &genesis, self.datadir.options())?)
    }
}

/// Waits until `poll` finds a node that has the blocks, and returns its offer. Fails once all nodes have said that they
/// lack some.
fn wait_for_source(
    damage: &Damage,
    poll: impl Fn() -> anyhow::Result<Vec<Offer>>,
) -> anyhow::Result<u64> {
    let mut logged = String::new();
    loop {
        let offers = poll()?;
        if let Some(last) = offers.iter().flatten().max() {
            return Ok(damage.last_block.min(*last));
        }
        let lacks = Vec::from_iter(offers.into_iter().filter_map(Result::err));
        let describe = |(Lack::NoAnswer(reason) | Lack::Blocks(reason), number): (&Lack, u32)| {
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
struct Wanted<'w> {
    directory: &'w Path,
    chain_id: u64,
    genesis: B256,
    last_block: u64,
    /// An earlier last block that the operator has accepted. It must fit exactly, so a forgotten option does no harm.
    accepted: Option<u64>,
    /// A sequencer can take the newest blocks from its own damaged tables.
    is_sequencer: bool,
}

impl Wanted<'_> {
    fn offer_of(&self, node: &impl JsonRpc) -> Offer {
        let chain_id: U64 = ask(node, "eth_chainId", json!([]))?;
        if chain_id != U64::from(self.chain_id) || block_hash(node, 0)? != Some(self.genesis) {
            return Err(Lack::Blocks("it has another chain id or genesis block".into()));
        }
        let head: u64 = ask::<U64>(node, "eth_blockNumber", json!([]))?.to();
        if head > 0 && block_hash(node, 1)?.is_none() {
            return Err(Lack::Blocks("it lacks block 1".into()));
        }
        // A node on another branch would replace blocks for which clients have receipts.
        let tables = self.directory.join(Database::FOLDER_NAME);
        if let Some((number, hash)) = Database::salvage_id(&tables, head)
            && block_hash(node, number)? != Some(hash)
        {
            return Err(Lack::Blocks(format!("its block {number} is not that of this node")));
        }
        let salvaged = match self.is_sequencer {
            true => Database::salvage(&tables, head.saturating_add(1)..=self.last_block).count(),
            false => 0,
        };
        let reached = head + salvaged as u64;
        if reached >= self.last_block || Some(reached) == self.accepted {
            return Ok(reached);
        }
        Err(Lack::Blocks(format!(
            "it lacks the blocks {} to {}, which --db.give-up-after {reached} would give up",
            reached + 1,
            self.last_block
        )))
    }
}

/// The hash of the node's block `number`; `None` if the node says that it has no such block.
fn block_hash(node: &impl JsonRpc, number: u64) -> Result<Option<B256>, FetchError> {
    #[derive(Deserialize)]
    struct Block {
        hash: B256,
    }
    let block: Option<Block> =
        ask(node, "eth_getBlockByNumber", json!([U64::from(number), false]))?;
    Ok(block.map(|block| block.hash))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, value::to_raw_value};
    use warpline_replay::{RpcAnswer, RpcRequest, TransportError};

    use super::*;

    /// The answers of a node.
    struct Node {
        chain_id: Value,
        head: Value,
        first_block: Value,
    }

    impl JsonRpc for Node {
        fn send(&self, requests: &[RpcRequest]) -> Result<Vec<RpcAnswer>, TransportError> {
            let genesis = json!({ "hash": B256::ZERO });
            let answer = match requests[0].method {
                "eth_chainId" => &self.chain_id,
                "eth_blockNumber" => &self.head,
                _ if requests[0].params[0] == "0x0" => &genesis,
                _ => &self.first_block,
            };
            Ok(vec![Ok(to_raw_value(answer).unwrap())])
        }
    }

    #[test]
    fn an_unreadable_answer_is_no_offer() {
        let folder = tempfile::tempdir().unwrap();
        // With these values, an answer that counts as 0 would pass.
        let wanted = Wanted {
            directory: folder.path(),
            chain_id: 0,
            genesis: B256::ZERO,
            last_block: 5,
            accepted: Some(0),
            is_sequencer: false,
        };
        let whole = || Node {
            chain_id: json!("0x0"),
            head: json!("0x5"),
            first_block: json!({ "hash": B256::repeat_byte(1) }),
        };
        assert_eq!(wanted.offer_of(&whole()), Ok(5));
        let pruned = Node { first_block: Value::Null, ..whole() };
        assert_eq!(wanted.offer_of(&pruned), Err(Lack::Blocks("it lacks block 1".into())));
        for node in [
            Node { head: Value::Null, ..whole() },
            Node { head: json!("many"), ..whole() },
            Node { chain_id: json!({}), ..whole() },
            Node { first_block: json!({}), ..whole() },
            Node { first_block: json!("pruned"), ..whole() },
        ] {
            let offer = wanted.offer_of(&node);
            assert!(matches!(offer, Err(Lack::NoAnswer(_))), "{offer:?}");
        }
    }
}
