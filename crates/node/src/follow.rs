//! Follows another node: fetches, executes and verifies each of its new blocks.
//!
//! The upstream node chooses the chain. After a reorganisation of the upstream node, this node
//! finds the last common block and imports the new branch, unless that would remove a final block.
//!
//! A chain with a peg is a Bitcoin sidechain. Its operators sign for the peg's multisig, and can finalize blocks with
//! quorum certificates. Credits are EIP-4895 withdrawals that mint coins, such as those of peg-ins.

pub(crate) mod certificates;
mod finality;
mod gaps;
pub(crate) mod range;
mod upstreams;

use std::{
    fmt, mem,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_eips::BlockNumHash;
use alloy_primitives::{Address, B256, Bytes, U64};
use parking_lot::Mutex;
use serde_json::json;
use tokio::{sync::watch, task::spawn_blocking};
use warpline_chain::{CreditSource, Credits};
use warpline_replay::{
    BlockHead, FetchError, JsonRpc, Rejection, RemoteNode, RpcRequest, StateFrom, VerifyError,
};
use warpline_storage::StorageError;

pub(crate) use self::upstreams::Upstreams;
use self::{
    finality::UpstreamStatus,
    range::{BlockNumberJson, BlockRange},
};
use crate::{
    Arrival, Builder, Chain, ChainReader, ChainView, ImportError, Sequencer, Stopped,
    chain::metrics, peg::Refusal, upstream::LagMonitor,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The poll interval on a sidechain with certificates. It is shorter, because operators can vote on a block only after
/// their own nodes have fetched it.
const CERTIFIED_POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The time until `eth_getRawBlockRange` is tried again on a node that lacks it. The node may have
/// been upgraded.
const RANGE_PROBE_INTERVAL: Duration = Duration::from_secs(600);
/// The maximum number of blocks that are fetched one by one before they are imported.
const MAX_SINGLE_FETCHES: u64 = 16;

/// A connection to the node to follow.
pub type Connection = Arc<dyn JsonRpc + Send + Sync>;

/// The upstream sequencer, to which a follower forwards the transactions of its clients.
#[derive(Clone)]
pub struct BlockMaker(pub Connection);

impl BlockMaker {
    /// The account's pending nonce at the sequencer, whose mempool this node does not see. `None`
    /// if the sequencer does not answer.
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

/// The deepest reorganisation, in blocks. Side branches have the same limit.
const MAX_REORG_DEPTH: usize = 1024;

/// Why a block of the upstream node was not imported.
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
    StateRootMismatch { number: u64, source: ImportError },
    #[error(transparent)]
    Peg(#[from] Refusal),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the other node has a different genesis block: it follows another chain")]
    OtherChain,
    #[error("block {0} is not part of the other node's chain")]
    NotCanonical(B256),
    #[error(
        "the finalized block {} ({}) is not part of the other node's chain. If that node has lost blocks, start it \
         with --peer and the URL of this one. If it has made other blocks, one of the two needs `warpline db rewind`",
        .0.number, .0.hash
    )]
    LacksFinal(BlockNumHash),
    #[error("block {number} is {ahead_s} s ahead of this node's clock: correct the wrong clock")]
    Future { number: u64, ahead_s: u64 },
    #[error(
        "the chains differ in more than {MAX_REORG_DEPTH} blocks: keep this --datadir, and start again \
         with a new one"
    )]
    ReorgTooDeep,
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl FollowError {
    /// Whether this node has rejected the upstream blocks. A higher upstream head then does not
    /// mean that this node is behind.
    pub(crate) fn is_rejection(&self) -> bool {
        match self {
            Self::Import { source, .. } => match source.peg_refusal() {
                Some(refusal) => !matches!(refusal, Refusal::ReadsBitcoin(_)),
                None => matches!(source, ImportError::Rejected(_)),
            },
            Self::StateRootMismatch { .. }
            | Self::Peg(_)
            | Self::LacksFinal(_)
            | Self::Future { .. }
            | Self::ReorgTooDeep => true,
            Self::Fetch(_)
            | Self::Storage(_)
            | Self::OtherChain
            | Self::NotCanonical(_)
            | Self::Stopped(_)
            | Self::Task(_) => false,
        }
    }

    /// Whether this node cannot validate the block yet, for example because its bitcoin node is
    /// behind.
    pub(crate) fn is_undecided(&self) -> bool {
        let Self::Import { source, .. } = self else { return false };
        source.peg_refusal().is_some_and(|refusal| !refusal.is_invalid())
    }
}

/// Fetches blocks from one upstream node or peer, and imports them.
#[derive(Clone)]
pub(crate) struct BlockFetcher {
    pub(crate) connection: Connection,
    pub(crate) remote: Arc<RemoteNode<Connection>>,
    /// Checks the credits of a chain without a peg; `None` if anything is allowed.
    credits: Option<Arc<dyn CreditSource>>,
    reader: ChainReader,
    sequencer: Sequencer,
    /// When the upstream node last failed to serve `eth_getRawBlockRange`.
    range_failed_at: Arc<Mutex<Option<Instant>>>,
    /// The last block that an upstream node has called final.
    last_final: Arc<Mutex<Option<u64>>>,
}

impl BlockFetcher {
    pub(crate) fn new(
        connection: Connection,
        credits: Option<Arc<dyn CreditSource>>,
        reader: ChainReader,
        sequencer: Sequencer,
    ) -> Self {
        let chain = sequencer.chain_config().clone();
        let remote = RemoteNode::new(Arc::clone(&connection), chain, StateFrom::default());
        let (range_failed_at, last_final) = Default::default();
        Self {
            connection,
            remote: Arc::new(remote),
            credits,
            reader,
            sequencer,
            range_failed_at,
            last_final,
        }
    }

    /// The upstream node's Unix time in seconds, if it reports one.
    pub(crate) fn time(&self) -> Option<u64> {
        Some(BlockRange::fetch(&self.connection, 0, 0).ok()?.time.to())
    }

    /// Fetches the blocks after the head, up to block `last`. `None` if the upstream node does not
    /// serve ranges.
    fn range(&self, last: u64) -> Result<Option<BlockRange>, FetchError> {
        if self.range_failed_at.lock().is_some_and(|since| since.elapsed() < RANGE_PROBE_INTERVAL) {
            return Ok(None);
        }
        let head = self.reader.view().head().header.number;
        match BlockRange::fetch(
            &self.connection,
            head + 1,
            last.saturating_sub(head).min(range::MAX_BLOCKS),
        ) {
            Ok(range) => return Ok(Some(range)),
            // A proxy can reject an unknown method with any HTTP status, which looks like an outage. If a standard
            // method succeeds, the node is reachable.
            Err(FetchError::Transport(_)) => drop(self.remote.latest()?),
            Err(_) => {}
        }
        // The failure may be transient, so an empty range probes the method again.
        *self.range_failed_at.lock() = self.time().is_none().then(Instant::now);
        Ok(None)
    }

    /// Fetches the head and the finalized block with standard methods.
    fn fetch_status(&self) -> Result<UpstreamStatus, FetchError> {
        let head = self.remote.latest()?;
        let block =
            range::rpc_call(&self.connection, "eth_getBlockByNumber", json!(["finalized", false]));
        let block: Option<BlockNumberJson> = match block {
            Err(error @ FetchError::Transport(_)) => return Err(error),
            block => block.ok().flatten(),
        };
        Ok(UpstreamStatus { head, finalized: block.map(|block| block.number.to()) })
    }

    async fn next_blocks(&self, upstream: LagMonitor) -> Result<usize, FollowError> {
        let this = self.clone();
        let poll = move || {
            let range = this.range(u64::MAX)?;
            let status_of = |it: &BlockRange| {
                Ok(UpstreamStatus { head: it.head.to(), finalized: it.finalized.map(|it| it.to()) })
            };
            let status = range.as_ref().map_or_else(|| this.fetch_status(), status_of)?;
            upstream.record_upstream_head(status.head);
            Ok::<_, FetchError>((status, range))
        };
        let (status, range) = spawn_blocking(poll).await??;
        let has_own_finality = self.is_for_development()
            || self.sequencer.run(|it| it.chain().peg().is_some()).await?;
        if has_own_finality {
            return self.import_next(status.head, range).await;
        }
        self.init_finality(status);
        let count = self.import_next(status.head, range).await?;
        self.advance_finality(status, self.reader.view().head().header.number.min(status.head));
        Ok(count)
    }

    fn is_for_development(&self) -> bool {
        self.sequencer.chain_config().rules_at_genesis().is_for_development()
    }

    /// Imports the next blocks of the upstream node, at most up to block `latest`. Returns their
    /// number. The blocks before a refused one stay.
    pub(crate) async fn import_towards(&self, latest: u64) -> Result<usize, FollowError> {
        let this = self.clone();
        self.import_next(latest, spawn_blocking(move || this.range(latest)).await??).await
    }

    async fn import_next(
        &self,
        latest: u64,
        range: Option<BlockRange>,
    ) -> Result<usize, FollowError> {
        let of_peg = |builder: &mut Builder| builder.chain().peg()?.record().final_block();
        let (peg_final, upstream_final) = (self.sequencer.run(of_peg).await?, self.final_block()?);
        let final_block =
            [peg_final, upstream_final].into_iter().flatten().max_by_key(|block| block.number);
        let (this, view) = (self.clone(), self.reader.view());
        let head = view.head().hash;
        let fetch = move || {
            let mut blocks = Vec::new();
            let mut add = |block: Result<_, _>| {
                block.and_then(|it| this.check_time(it)).map(|it| blocks.push(it))
            };
            let fetched = match range.filter(|range| extends_head(range, head)) {
                Some(range) => (view.head().header.number + 1..)
                    .zip(&range.blocks)
                    .try_for_each(|(number, rlp)| add(Self::decode(rlp, number))),
                None => new_heads(&this.remote, &view, latest, final_block)
                    .and_then(|heads| heads.iter().try_for_each(|head| add(this.fetch(head)))),
            };
            (blocks, fetched)
        };
        let (blocks, fetched) = spawn_blocking(fetch).await?;
        let (count, credits) = (blocks.len(), self.credits.clone());
        if count > 0 {
            let import_all = move |chain: &mut Chain| {
                // The head has moved during the fetch, because another upstream node has supplied blocks. Those may be
                // final, so this batch is dropped.
                if chain.head().hash != head {
                    return Ok(());
                }
                blocks.into_iter().try_for_each(|block| import(chain, credits.as_deref(), block))
            };
            self.sequencer
                .run(|builder| builder.change_chain(|it| it.with_group_commit(import_all)))
                .await???;
        }
        fetched.map(|()| count).map_err(|error| match error {
            FollowError::Peg(Refusal::Final(block)) if Some(block) == upstream_final => {
                FollowError::LacksFinal(block)
            }
            error => error,
        })
    }

    fn check_time(&self, incoming: Arrival) -> Result<Arrival, FollowError> {
        let header = &incoming.block().header;
        match self
            .sequencer
            .clock()
            .excess_drift_s(header.timestamp)
            .filter(|_| !self.is_for_development())
        {
            Some(ahead_s) => Err(FollowError::Future { number: header.number, ahead_s }),
            None => Ok(incoming),
        }
    }

    pub(crate) fn fetch(&self, head: &BlockHead) -> Result<Arrival, FollowError> {
        Self::decode(&self.remote.encoded_block(head)?, head.header.number)
    }

    fn decode(rlp: &Bytes, number: u64) -> Result<Arrival, FollowError> {
        Arrival::decode(rlp).map_err(|error| FollowError::Import {
            number,
            source: ImportError::Rejected(error.into()),
        })
    }
}

/// Repeats `round`, which returns the number of imported blocks, until `stopped` is true. Logs
/// `failed` when the rounds start to fail, and `recovered` when they succeed again.
async fn poll_until_stopped<F: Future<Output = Result<usize, FollowError>>>(
    round: impl Fn() -> F,
    interval: Duration,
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
                if count == 0 { interval } else { Duration::ZERO }
            }
            Err(FollowError::Stopped(_)) => return,
            // The upstream node often sees a bitcoin block before this node does, so retry without logging. The
            // readiness check reports a longer wait.
            Err(error) if error.is_undecided() => POLL_INTERVAL,
            Err(error) => {
                // Each kind is reported once, because a failure may last for hours.
                let kind = mem::discriminant(&error);
                if reported.replace(kind) != Some(kind) {
                    tracing::error!(%error, "{failed}");
                }
                RETRY_BACKOFF
            }
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            _ = stopped.wait_for(|stopped| *stopped) => return,
        }
    }
}

/// Whether `range` has only descendants of the block `head`, each the child of the one before.
fn extends_head(range: &BlockRange, head: B256) -> bool {
    let child = |parent: B256, rlp: &Bytes| {
        let mut block = alloy_rlp::Header::decode_bytes(&mut &rlp[..], true).ok()?;
        let header = alloy_consensus::Header::decode_sealed(&mut block).ok()?;
        (header.parent_hash == parent).then(|| header.hash())
    };
    range
        .blocks
        .iter()
        .try_fold(head, child)
        .is_some_and(|last| last != head || range.head_hash == head)
}

fn import(
    chain: &mut Chain,
    credits: Option<&dyn CreditSource>,
    incoming: Arrival,
) -> Result<(), FollowError> {
    let (block, number) = (incoming.block(), incoming.block().number());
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
    chain.import_arrival(incoming).map(drop).map_err(|source| match source {
        ImportError::Rejected(Rejection::Verification(VerifyError::StateRoot { .. }))
            if chain.peg().is_some() =>
        {
            FollowError::StateRootMismatch { number, source }
        }
        source => FollowError::Import { number, source },
    })
}

/// Returns the headers of the upstream node that follow the last common block, oldest first.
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
        // If the upstream chain lacks the local final block, the reorg would be rejected. So fail without searching for
        // the common ancestor.
        if let Some(block) = final_block.filter(|_| heads.is_empty())
            && (number <= block.number || remote.head(block.number)?.hash != block.hash)
        {
            if view.hash(0)? != Some(remote.head(0)?.hash) {
                return Err(FollowError::OtherChain);
            }
            let refusal = Refusal::Final(block);
            metrics::refused(&refusal);
            return Err(refusal.into());
        }
        number = number.checked_sub(1).ok_or(FollowError::OtherChain)?;
        heads.push(head);
        if heads.len() > MAX_REORG_DEPTH {
            return Err(FollowError::ReorgTooDeep);
        }
    }
    if let Some(block) = final_block.filter(|block| block.number > latest) {
        return Err(Refusal::Final(block).into());
    }
    heads.reverse();
    let known = number + heads.len() as u64;
    for number in known + 1..=latest.min(known + MAX_SINGLE_FETCHES) {
        heads.push(remote.head(number)?);
    }
    Ok(heads)
}
