//! Follows another node: fetches, executes and verifies each of its new blocks.
//!
//! The other node chooses the chain. After a reorganisation of the other node, this node finds the
//! last common block and imports the new branch.

mod gaps;

use std::{fmt, mem, sync::Arc, time::Duration};

use alloy_eips::BlockNumHash;
use alloy_primitives::{Address, B256, U64};
use serde_json::json;
use tokio::{sync::watch, task::spawn_blocking};
use warpline_chain::{CreditSource, Credits};
use warpline_replay::{
    BlockHead, FetchError, JsonRpc, Rejection, RemoteNode, RpcRequest, StateFrom, VerifyError,
    decode_block_in_parallel,
};
use warpline_storage::StorageError;

use crate::{
    Builder, Chain, ChainReader, ChainView, Finality, ImportError, IncomingBlock, Sequencer,
    Stopped, chain::metrics, peg::Refusal, upstream::Upstream,
};

/// The time between two requests for new blocks.
const INTERVAL: Duration = Duration::from_millis(250);
/// The time between a failure and the next attempt.
const RETRY: Duration = Duration::from_secs(1);
/// The maximum number of blocks that are fetched before they are imported.
const FETCHED_BLOCKS: u64 = 16;

/// A connection to the node to follow.
pub type Connection = Arc<dyn JsonRpc + Send + Sync>;

/// The node that gets the transactions of this node's clients, because this node makes no blocks.
#[derive(Clone)]
pub struct BlockMaker(pub Connection);

impl BlockMaker {
    /// The nonce of the account's next transaction. `None` if the node does not answer. This node does not know
    /// the transactions that wait there.
    pub(crate) fn next_nonce(&self, account: &Address) -> Option<u64> {
        let params = json!([account, "pending"]);
        let answers = self.0.send(&[RpcRequest { method: "eth_getTransactionCount", params }]);
        let answer = answers.ok()?.pop()?.ok()?;
        Some(serde_json::from_str::<U64>(answer.get()).ok()?.to())
    }
}

impl fmt::Debug for BlockMaker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlockMaker").finish_non_exhaustive()
    }
}

/// The most blocks that a reorganisation replaces. A chain keeps no longer side branches.
const MAX_REPLACED: usize = 1024;

/// Why a block of the other node was not imported.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("block {number}: {source}")]
    Import { number: u64, source: ImportError },
    #[error(
        "block {number}: {source}. If the operators have run `warpline peg upgrade`, start this node \
         with their peg.toml"
    )]
    OtherState { number: u64, source: ImportError },
    #[error(transparent)]
    Peg(#[from] Refusal),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the other node has a different genesis block: it follows another chain")]
    OtherChain,
    #[error("block {0} is not part of the other node's chain")]
    Lacks(B256),
    #[error(
        "the chains differ in more than {MAX_REPLACED} blocks: keep this --datadir, and start again \
         with a new one"
    )]
    TooDifferent,
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl FollowError {
    /// Whether this node cannot judge the block yet, for example because its bitcoin node is behind.
    pub(crate) fn is_undecided(&self) -> bool {
        let Self::Import { source, .. } = self else { return false };
        source.peg_refusal().is_some_and(|refusal| !refusal.is_invalid())
    }
}

/// Another node, and the chain that takes its blocks.
#[derive(Clone)]
pub(crate) struct Followed {
    pub(crate) connection: Connection,
    pub(crate) remote: Arc<RemoteNode<Connection>>,
    /// Checks the credits of a chain without a peg; `None` if anything is allowed.
    credits: Option<Arc<dyn CreditSource>>,
    reader: ChainReader,
    sequencer: Sequencer,
}

impl Followed {
    pub(crate) fn new(
        connection: Connection,
        credits: Option<Arc<dyn CreditSource>>,
        reader: ChainReader,
        sequencer: Sequencer,
    ) -> Self {
        let chain = sequencer.chain_config().clone();
        let remote = RemoteNode::new(Arc::clone(&connection), chain, StateFrom::default());
        Self { connection, remote: Arc::new(remote), credits, reader, sequencer }
    }

    /// Follows the other node until `stopped` is true. After a failure, it tries again.
    pub(crate) async fn follow(self, stopped: watch::Receiver<bool>) {
        let upstream = Upstream::new(self.reader.clone(), Arc::clone(&self.connection));
        let round = || async {
            let imported = self.next_blocks(upstream.clone()).await;
            imported.inspect(|_| upstream.imported()).inspect_err(|error| upstream.failed(error))
        };
        let messages = ("cannot follow the other node", "following the other node again");
        repeat(round, messages, stopped).await;
    }

    async fn next_blocks(&self, upstream: Upstream) -> Result<usize, FollowError> {
        let remote = Arc::clone(&self.remote);
        let latest = move || remote.latest().inspect(|latest| upstream.announces(*latest));
        self.import_towards(spawn_blocking(latest).await??).await
    }

    /// Imports the next blocks of the other node, at most up to block `latest`. Returns their number.
    /// The blocks before a refused one stay.
    pub(crate) async fn import_towards(&self, latest: u64) -> Result<usize, FollowError> {
        let of_peg = |builder: &mut Builder| builder.chain().peg()?.record().final_block();
        let chosen = final_by_consensus(&self.reader.view())?;
        let blocks = [self.sequencer.run(of_peg).await?, chosen];
        let final_block = blocks.into_iter().flatten().max_by_key(|block| block.number);
        let this = self.clone();
        let fetch = move || {
            let mut blocks = Vec::new();
            let heads = new_heads(&this.remote, &this.reader.view(), latest, final_block);
            let add = |head| this.fetch(&head).map(|block| blocks.push(block));
            let fetched = heads.and_then(|heads| heads.into_iter().try_for_each(add));
            (blocks, fetched)
        };
        let (blocks, fetched) = spawn_blocking(fetch).await?;
        let (count, credits) = (blocks.len(), self.credits.clone());
        if count > 0 {
            let import_all = move |chain: &mut Chain| {
                blocks.into_iter().try_for_each(|block| import(chain, credits.as_deref(), block))
            };
            self.sequencer
                .run(|builder| builder.change_chain(|it| it.with_one_sync(import_all)))
                .await???;
        }
        fetched.map(|()| count).map_err(|error| match error {
            FollowError::Peg(Refusal::Final(block)) if Some(block) == chosen => {
                FollowError::Lacks(block.hash)
            }
            error => error,
        })
    }

    pub(crate) fn fetch(&self, head: &BlockHead) -> Result<IncomingBlock, FollowError> {
        let (rlp, number) = (self.remote.encoded_block(head)?, head.header.number);
        let block =
            decode_block_in_parallel(&rlp, self.sequencer.chain_config().rules_at_genesis());
        let block = block.map_err(|error| FollowError::Import {
            number,
            source: ImportError::Rejected(error.into()),
        })?;
        Ok(IncomingBlock { block, encoded_len: Some(rlp.len()) })
    }
}

/// Repeats `round`, which returns the number of imported blocks, until `stopped` is true. The log gets the two messages
/// when the rounds start to fail, and when they succeed again.
async fn repeat<F: Future<Output = Result<usize, FollowError>>>(
    round: impl Fn() -> F,
    (failed, recovered): (&str, &str),
    mut stopped: watch::Receiver<bool>,
) {
    let mut reported = None;
    loop {
        let wait = match round().await {
            Ok(count) => {
                if reported.take().is_some() {
                    tracing::info!("{recovered}");
                }
                if count == 0 { INTERVAL } else { Duration::ZERO }
            }
            Err(FollowError::Stopped(_)) => return,
            // The other node often sees a bitcoin block first. The health reports a longer wait.
            Err(error) if error.is_undecided() => INTERVAL,
            Err(error) => {
                // Each kind is reported once, because a failure may last for hours.
                let kind = mem::discriminant(&error);
                if reported.replace(kind) != Some(kind) {
                    tracing::error!(%error, "{failed}");
                }
                RETRY
            }
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            _ = stopped.wait_for(|stopped| *stopped) => return,
        }
    }
}

/// The last block that a consensus client has made final.
fn final_by_consensus(view: &ChainView) -> Result<Option<BlockNumHash>, StorageError> {
    let Finality::Blocks { finalized: Some(number), .. } = view.finality() else { return Ok(None) };
    Ok(view.hash(number)?.map(|hash| BlockNumHash { number, hash }))
}

fn import(
    chain: &mut Chain,
    credits: Option<&dyn CreditSource>,
    incoming: IncomingBlock,
) -> Result<(), FollowError> {
    let (block, number) = (&incoming.block, incoming.block.number());
    if let Some(source) = credits.filter(|_| chain.peg().is_none())
        && let Some(parent) = chain.header_of(block.header.parent_hash)?
    {
        let credits = Credits {
            withdrawals: block.withdrawals.as_ref().map(|it| it.to_vec()).unwrap_or_default(),
            up_to: block.header.parent_beacon_block_root.unwrap_or_default(),
        };
        let checked = source.check(&parent, &credits).map_err(Refusal::Credits);
        checked.map_err(|refusal| FollowError::Import { number, source: refusal.into() })?;
    }
    chain.import(incoming).map(drop).map_err(|source| match source {
        ImportError::Rejected(Rejection::Verification(VerifyError::StateRoot { .. }))
            if chain.peg().is_some() =>
        {
            FollowError::OtherState { number, source }
        }
        source => FollowError::Import { number, source },
    })
}

/// Returns the headers of the other node that follow the last common block, oldest first.
fn new_heads(
    remote: &RemoteNode<Connection>,
    view: &ChainView,
    latest: u64,
    final_block: Option<BlockNumHash>,
) -> Result<Vec<BlockHead>, FollowError> {
    let mut heads = Vec::new();
    let mut number = latest.min(view.head().header.number);
    loop {
        let head = remote.head(number)?;
        if view.hash(number)? == Some(head.hash) {
            break;
        }
        // The chain would refuse the branch, however far back it starts.
        if let Some(block) = final_block.filter(|_| heads.is_empty())
            && (number <= block.number || remote.head(block.number)?.hash != block.hash)
        {
            let refusal = Refusal::Final(block);
            metrics::refused(&refusal);
            return Err(refusal.into());
        }
        number = number.checked_sub(1).ok_or(FollowError::OtherChain)?;
        heads.push(head);
        if heads.len() > MAX_REPLACED {
            return Err(FollowError::TooDifferent);
        }
    }
    if let Some(block) = final_block.filter(|block| block.number > latest) {
        return Err(Refusal::Final(block).into());
    }
    heads.reverse();
    let known = number + heads.len() as u64;
    for number in known + 1..=latest.min(known + FETCHED_BLOCKS) {
        heads.push(remote.head(number)?);
    }
    Ok(heads)
}
