//! Finds payments in the blocks and the mempool of a bitcoin node.
//!
//! The watcher remembers the last blocks that it has read. After a start or a reorganisation it
//! continues after the last block that it shares with the node, so it misses no block. It compares each
//! transaction with the addresses of all invoices, however old, and with the coins of the unconfirmed payments.

mod scan;

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use bitcoin::{
    Block, BlockHash, Network, OutPoint, ScriptBuf, Transaction, Txid, hashes::Hash as _,
};
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde_json::{Value, json};
use warpline_bitcoind::NodeState;
use warpline_http::{Lookup, Route, RouteFailures};
use warpline_money::PaymentState;

pub(super) use self::scan::demand_scan;
use super::{
    MAX_LAG, StallDetector, WatchContext, WatchError,
    by_hand::ManualRefund,
    rules::{self, Arrival, Deposit, MAX_DEPTH, Report},
    trial::{self, Tried},
};
use crate::{
    BitcoinNode, BitcoinNodeError, OtherNetwork, SourceError,
    ledger::{Ledger, record},
    sources::{
        routes::{Features, node as routes},
        try_node_route,
    },
    store::StoreError,
    waiting::blocking,
};

const NODE: &str = "the bitcoin node";
/// The interval between polls of the node.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time between a failure and the next poll.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The txid list of a mempool with 100,000 transactions has 7 MB. So the interval between two
/// fetches grows by this much per transaction.
const DELAY_PER_MEMPOOL_TX: Duration = Duration::from_micros(50);
/// Multiplies that interval while no payer is waiting.
const IDLE_FACTOR: u32 = 12;
/// The addresses after the last invoice's that the watcher recognises.
const LOOK_AHEAD: u32 = 200;
/// Bitcoin Core's default limit for the unconfirmed ancestors of a transaction.
const MAX_ANCESTORS: usize = 25;

/// The hashes of the last blocks, by height.
pub(super) const BLOCKS: TableDefinition<'_, u32, [u8; 32]> =
    TableDefinition::new("bitcoin blocks");

pub(super) async fn watch(watch: WatchContext<'_>, rpc: BitcoinNode, features: Features) {
    let node = Node { rpc, failures: RouteFailures::default() };
    watch.watcher_status.set_sources(vec![node.failures.clone()]);
    let mut watcher = Watcher {
        ledger: watch.ledger,
        watch,
        node: node.clone(),
        mempool: HashSet::new(),
        withheld: HashSet::new(),
        mempool_read_at: Instant::now(),
        lookahead: HashMap::new(),
        stall_detector: StallDetector::default(),
    };
    let poll = async {
        loop {
            let outcome = watcher.poll().await;
            watch.record_poll(outcome.as_ref().copied());
            let delay = if outcome.is_ok() { POLL_INTERVAL } else { RETRY_DELAY };
            tokio::time::sleep(delay).await;
        }
    };
    let needed = routes::ALL.iter().copied().filter(|&route| features.need(route)).collect();
    let try_routes =
        trial::run(watch.ledger.clock().clone(), needed, node.failures.clone(), || {
            let node = node.clone();
            move |route| node.try_route(route)
        });
    tokio::join!(poll, try_routes, scan::old_invoices(watch, &node));
}

/// A node with its failing methods.
#[derive(Clone)]
struct Node {
    rpc: BitcoinNode,
    failures: RouteFailures,
}

impl Node {
    fn try_route(&self, route: Route) -> Tried {
        let Some(result) = try_node_route(&self.rpc, route) else { return Tried::Done };
        self.failures.record(NODE, route, &result);
        if result.is_ok() { Tried::Done } else { Tried::Failed }
    }

    /// Asks the node on a blocking thread, and records the result for the `methods` that `query` calls.
    async fn query<T: Send + 'static>(
        &self,
        methods: &[Route],
        query: impl FnOnce(&BitcoinNode) -> Result<T, BitcoinNodeError> + Send + 'static,
    ) -> Result<T, WatchError> {
        let rpc = self.rpc.clone();
        let result = blocking(move || query(&rpc)).await;
        let is_concerned = |route: &&Route| match &result {
            Err(BitcoinNodeError::Refused { method, .. } | BitcoinNodeError::Format(method)) => {
                route.name == *method
            }
            Err(BitcoinNodeError::Starting) => false,
            // The error does not name the method. The trial clears the other one.
            Err(_) | Ok(_) => true,
        };
        for &route in methods.iter().filter(is_concerned) {
            self.failures.record(NODE, route, &result);
        }
        Ok(result?)
    }

    /// The hash of a block that the node must have.
    async fn block_hash(&self, height: u32) -> Result<BlockHash, WatchError> {
        let lacking = BitcoinNodeError::Format(routes::BLOCK_HASH.name);
        self.query(&[routes::BLOCK_HASH], move |node| node.block_hash(height)?.ok_or(lacking)).await
    }

    /// The hash of the block at `height`, and its time in Unix seconds. A pruned block has them too.
    async fn block_at(&self, height: u32) -> Result<(BlockHash, u64), WatchError> {
        let hash = self.block_hash(height).await?;
        let lacking = BitcoinNodeError::Format(routes::HEADER.name);
        let header = self.query(&[routes::HEADER], move |node| node.header(hash)?.ok_or(lacking));
        Ok((hash, header.await?.1.time.into()))
    }

    /// Those of `ids` that are still in the mempool.
    async fn transactions(&self, ids: Vec<Txid>) -> Result<Vec<Transaction>, WatchError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        self.query(&[routes::TRANSACTION], move |node| node.transactions(&ids)).await
    }

    /// The coins that the ancestors of `deposit` in the `mempool` spend. A replacement of an ancestor
    /// cancels the payment too.
    async fn ancestors(
        &self,
        deposit: &Deposit,
        mempool: &HashSet<Txid>,
    ) -> Result<Vec<(OutPoint, Txid)>, WatchError> {
        let mut ancestors = Vec::new();
        let mut seen = HashSet::new();
        let mut inputs = deposit.inputs.clone();
        while !inputs.is_empty() && seen.len() < MAX_ANCESTORS {
            let parents = inputs.drain(..).map(|input| input.txid);
            let parents =
                parents.filter(|txid| mempool.contains(txid) && seen.insert(*txid)).collect();
            for parent in self.transactions(parents).await? {
                let txid = parent.compute_txid();
                inputs.extend(parent.input.iter().map(|input| input.previous_output));
                ancestors.extend(parent.input.iter().map(|input| (input.previous_output, txid)));
            }
        }
        Ok(ancestors)
    }
}

struct Watcher<'a> {
    ledger: &'a Ledger,
    watch: WatchContext<'a>,
    node: Node,
    /// The transactions of the node's mempool that were checked already.
    mempool: HashSet<Txid>,
    /// The transactions that the node has listed in the last poll, but has not shown.
    withheld: HashSet<Txid>,
    mempool_read_at: Instant,
    /// The scripts of the next unused addresses, with their BIP 32 indexes.
    lookahead: HashMap<ScriptBuf, u32>,
    stall_detector: StallDetector,
}

impl Watcher<'_> {
    /// Reads new blocks and the mempool.
    async fn poll(&mut self) -> Result<(), WatchError> {
        self.derive_lookahead()?;
        loop {
            let started_at = self.ledger.now().time;
            let state = self.node.query(&[routes::CHAIN], BitcoinNode::state).await?;
            self.check(&state)?;
            let NodeState { height, best, .. } = state;
            let Some((last, last_hash)) = self.last_block()? else {
                // A new shop starts at the tip. A shop that has used Esplora or Electrum rescans
                // from six blocks below its stored height.
                let known = self.ledger.height();
                let first = if known == 0 { height } else { known.saturating_sub(6).min(height) };
                self.continue_after(first).await?;
                continue;
            };
            if last_hash == best {
                match self.poll_mempool((height, best), started_at).await? {
                    true => return Ok(()),
                    false => continue,
                }
            }
            if self.known_hash(height)? == Some(best) {
                // The node has lost its newest blocks, for example in a crash, and fetches them
                // again.
                return Ok(());
            }
            let common = self.common_height(last.min(height)).await?;
            if common < last {
                tracing::info!(height = common, "bitcoin reorganisation");
                let revert = move |transaction: &WriteTransaction, now| {
                    transaction.open_table(BLOCKS)?.retain(|known, _| known <= common)?;
                    rules::revert(transaction, common, now)
                };
                self.ledger.write_at_tip(common, revert).await?;
            }
            if common + 1 < state.first_block {
                self.scan_pruned_range(common + 1..state.first_block).await?;
                continue;
            }
            for next in (common..=height).skip(1) {
                let block = self
                    .node
                    .query(&[routes::BLOCK_HASH, routes::BLOCK], move |node| node.block_at(next))
                    .await?;
                // The node has had a reorg since the last query.
                if !self.is_next(next, &block)? {
                    break;
                }
                self.read_block(next, block).await?;
            }
        }
    }

    /// Refuses a node of another network, and one that lacks blocks.
    fn check(&mut self, state: &NodeState) -> Result<(), WatchError> {
        let (expected, height, source_name) = (self.watch.network, state.height, NODE.to_owned());
        if let Some(other) = OtherNetwork::of_node(state.network, expected) {
            return Err(SourceError::from(other).into());
        }
        // Regtest is exempt, because developers reset their chain or leave it idle.
        let newest = state.headers.max(self.ledger.height());
        let is_behind = state.is_initial_download || height.saturating_add(MAX_LAG) < newest;
        if is_behind && expected != Network::Regtest {
            return Err(SourceError::Behind { source_name, height, newest }.into());
        }
        self.stall_detector.check(self.watch, NODE, height)
    }

    fn derive_lookahead(&mut self) -> Result<(), StoreError> {
        let Some(payout) = self.watch.payout else { return Ok(()) };
        let next = self.watch.next_address_index()?;
        self.lookahead.retain(|_, &mut index| index >= next);
        let first = self.lookahead.values().max().map_or(next, |last| last + 1);
        let indices = first..next.saturating_add(LOOK_AHEAD);
        self.lookahead.extend(indices.map(|index| (payout.script(index), index)));
        Ok(())
    }

    /// Keeps the shop from giving out addresses that the network has seen. An old copy of the database
    /// does not know that earlier payers have them.
    async fn skip_used(&mut self, scripts: Vec<&ScriptBuf>) -> Result<(), StoreError> {
        if let Some(&last) = scripts.into_iter().filter_map(|it| self.lookahead.get(it)).max() {
            self.watch.skip_used_address(last).await?;
            self.derive_lookahead()?;
        }
        Ok(())
    }

    /// The outputs of `transactions` that pay invoices.
    async fn find(
        &mut self,
        transactions: &[Transaction],
        state: PaymentState,
    ) -> Result<Vec<Deposit>, StoreError> {
        if transactions.is_empty() {
            return Ok(Vec::new());
        }
        let outputs = transactions.iter().flat_map(|it| &it.output);
        self.skip_used(outputs.map(|it| &it.script_pubkey).collect()).await?;
        for refund in ManualRefund::all(self.ledger)? {
            if let Some(paid) = transactions.iter().find(|it| refund.is_paid_by(&it.output, None)) {
                refund.record_txid(self.ledger, paid.compute_txid()).await?;
            }
        }
        let scripts = self.ledger.store.read()?.open_table(record::SCRIPTS)?;
        let mut found = Vec::new();
        for transaction in transactions {
            for (vout, output) in (0..).zip(&transaction.output) {
                if let Some(invoice) = record::by_script(&scripts, &output.script_pubkey)? {
                    let outpoint = OutPoint::new(transaction.compute_txid(), vout);
                    let inputs: Vec<_> =
                        transaction.input.iter().map(|it| it.previous_output).collect();
                    found.push(Deposit::new(invoice, (outpoint, output.value), &inputs, state));
                }
            }
        }
        Ok(found)
    }

    async fn read_block(&mut self, height: u32, block: Block) -> Result<(), StoreError> {
        let found = self.find(&block.txdata, PaymentState::InBlock(height)).await?;
        let (hash, arrival) = (block.block_hash(), Arrival::by(block.header.time.into()));
        let known = rules::deposits(&self.ledger.store.read()?)?;
        let mut reports = replaced(&known, &block.txdata);
        reports.extend(found.into_iter().map(|deposit| (deposit, arrival)));
        self.add_block(height, hash, reports).await
    }

    async fn add_block(
        &self,
        height: u32,
        hash: BlockHash,
        reports: Vec<Report>,
    ) -> Result<(), StoreError> {
        let add = move |transaction: &WriteTransaction, now| {
            let mut blocks = transaction.open_table(BLOCKS)?;
            blocks.insert(height, hash.to_byte_array())?;
            blocks.retain(|known, _| height.saturating_sub(known) < MAX_DEPTH)?;
            let changed = rules::apply(transaction, reports, now)?;
            rules::prune(transaction, now)?;
            Ok(changed)
        };
        self.ledger.write_at_tip(height, add).await
    }

    /// Marks the block at `height` as scanned, without reading it.
    async fn continue_after(&self, height: u32) -> Result<(), WatchError> {
        let (hash, _) = self.node.block_at(height).await?;
        Ok(self.add_block(height, hash, Vec::new()).await?)
    }

    fn last_block(&self) -> Result<Option<(u32, BlockHash)>, StoreError> {
        let read = self.ledger.store.read()?;
        let blocks = read.open_table(BLOCKS)?;
        Ok(blocks
            .last()?
            .map(|(height, hash)| (height.value(), BlockHash::from_byte_array(hash.value()))))
    }

    fn known_hash(&self, height: u32) -> Result<Option<BlockHash>, StoreError> {
        let read = self.ledger.store.read()?;
        let hash = read.open_table(BLOCKS)?.get_owned(height)?;
        Ok(hash.map(|hash| BlockHash::from_byte_array(hash.value())))
    }

    fn is_next(&self, height: u32, block: &Block) -> Result<bool, StoreError> {
        let parent = self.known_hash(height - 1)?;
        Ok(parent.is_none_or(|parent| parent == block.header.prev_blockhash))
    }

    /// The height of the last block that the node has too, at most `height`.
    async fn common_height(&self, mut height: u32) -> Result<u32, WatchError> {
        while height > 0 {
            let Some(known) = self.known_hash(height)? else { break };
            if self.node.block_hash(height).await? == known {
                break;
            }
            height -= 1;
        }
        Ok(height)
    }

    /// Scans the mempool for payments. `best` is the tip, and the poll began at `started_at`.
    /// Returns `false` if the tip has changed meanwhile.
    async fn poll_mempool(
        &mut self,
        best: (u32, BlockHash),
        started_at: u64,
    ) -> Result<bool, WatchError> {
        let mut known = rules::deposits(&self.ledger.store.read()?)?;
        let first_end = record::first_unpolled_expiry(&self.ledger.store.read()?)?;
        let is_awaited =
            first_end.is_some() || known.iter().any(|it| it.state == PaymentState::Unconfirmed);
        let size = u32::try_from(self.mempool.len()).unwrap_or(u32::MAX);
        let delay = DELAY_PER_MEMPOOL_TX * size * if is_awaited { 1 } else { IDLE_FACTOR };
        if self.mempool_read_at.elapsed() < delay {
            return Ok(true);
        }
        let pool = self.node.query(&[routes::MEMPOOL_INFO, routes::MEMPOOL], BitcoinNode::pool);
        let mut mempool: HashSet<Txid> = pool.await?.into_iter().collect();
        let mut withheld: HashSet<Txid> = mempool.difference(&self.mempool).copied().collect();
        let transactions = self.node.transactions(withheld.iter().copied().collect()).await?;
        for transaction in &transactions {
            withheld.remove(&transaction.compute_txid());
        }
        let has_ended = first_end.is_some_and(|end| end < started_at);
        // A transaction that the node has not shown could pay an invoice that ends.
        let may_expire = has_ended && withheld.is_empty();
        let mut reports = Vec::new();
        for mut deposit in self.find(&transactions, PaymentState::Unconfirmed).await? {
            let txid = deposit.output.txid;
            deposit.ancestors = self.node.ancestors(&deposit, &mempool).await?;
            let arrival = match has_ended {
                true => {
                    self.node.query(&[], move |node| Ok(arrival(node, txid, started_at))).await?
                }
                false => Arrival::UNKNOWN,
            };
            reports.push((deposit, arrival));
        }
        let is_back =
            |it: &&Deposit| it.state == PaymentState::Gone && mempool.contains(&it.output.txid);
        reports.extend(
            known.iter().filter(is_back).filter_map(|it| it.moved(PaymentState::Unconfirmed)),
        );
        known.retain(|it| !mempool.contains(&it.output.txid));
        reports.extend(replaced(&known, &transactions));
        // The watcher has read each block and the mempool, so the others have no replacement.
        let dropped = known.iter().filter(|old| old.state == PaymentState::Unconfirmed);
        reports.extend(dropped.filter_map(|old| old.missing(Lookup::Absent(()), started_at)));
        // Discard the result if a block has arrived: it can have a payment that the mempool has lost.
        if self.node.query(&[routes::CHAIN], BitcoinNode::best_block).await? != best {
            return Ok(false);
        }
        // Skip the commit if nothing concerns the shop.
        if may_expire || !reports.is_empty() {
            let change = move |transaction: &WriteTransaction, now| {
                let mut changed = rules::apply(transaction, reports, now)?;
                if may_expire {
                    changed.extend(record::mark_polled_until(transaction, started_at, now)?);
                }
                Ok(changed)
            };
            self.ledger.write_at_tip(best.0, change).await?;
        }
        mempool.retain(|txid| !withheld.contains(txid));
        self.mempool = mempool;
        self.mempool_read_at = Instant::now();
        // A transaction can leave the mempool between two calls, but the next list must lack it.
        let is_withheld_again = !withheld.is_disjoint(&self.withheld);
        self.withheld = withheld;
        if is_withheld_again {
            return Err(BitcoinNodeError::Format(routes::TRANSACTION.name).into());
        }
        Ok(true)
    }
}

/// The reports about the unconfirmed `deposits` whose coins, or whose ancestors' coins, one of
/// `transactions` has taken.
fn replaced(deposits: &[Deposit], transactions: &[Transaction]) -> Vec<Report> {
    let mut by_coin = HashMap::<OutPoint, Vec<(Txid, &Deposit)>>::new();
    for deposit in deposits.iter().filter(|deposit| deposit.state == PaymentState::Unconfirmed) {
        let own = deposit.inputs.iter().map(|&input| (input, deposit.output.txid));
        for (coin, spender) in own.chain(deposit.ancestors.iter().copied()) {
            by_coin.entry(coin).or_default().push((spender, deposit));
        }
    }
    let mut reports = Vec::new();
    for transaction in transactions {
        let rivals =
            transaction.input.iter().filter_map(|input| by_coin.get(&input.previous_output));
        for (spender, deposit) in rivals.flatten() {
            if *spender != transaction.compute_txid() {
                reports.extend(deposit.moved(PaymentState::Gone));
            }
        }
    }
    reports
}

/// When a transaction entered the node's mempool. The time is reliable since the node's start.
fn arrival(node: &BitcoinNode, txid: Txid, now: u64) -> Arrival {
    // The transaction may have left, and a hosted node may refuse these methods.
    let entry = node.call::<Value>(routes::MEMPOOL_ENTRY.name, json!([txid])).unwrap_or_default();
    let Some(by) = entry["time"].as_u64() else { return Arrival::UNKNOWN };
    let uptime_s = node.call::<u64>(routes::UPTIME.name, json!([]));
    Arrival { by, watched_since: uptime_s.map_or(u64::MAX, |it| now.saturating_sub(it)) }
}
