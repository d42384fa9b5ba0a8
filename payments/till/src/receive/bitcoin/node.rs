//! Finds payments in the blocks and the mempool of a bitcoin node.
//!
//! The watcher remembers the last blocks that it has read. After a start or a reorganisation it
//! continues after the last block that it shares with the node, so it misses no block.

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    time::{Duration, Instant},
};

use bitcoin::{
    Block, BlockHash, Network, OutPoint, ScriptBuf, Transaction, Txid, hashes::Hash as _,
};
use redb::{ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};
use serde_json::{Value, json};
use warpline_bitcoind::NodeState;
use warpline_money::PaymentState;

use super::{
    MAX_LAG, StallDetector, WatchContext, WatchError,
    by_hand::ManualRefund,
    rules::{self, Arrival, Deposit, MAX_DEPTH, Report},
};
use crate::{
    BitcoinNode, BitcoinNodeError, OtherNetwork, SourceError,
    ledger::{Ledger, record},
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

/// The hashes of the last blocks, by height.
pub(super) const BLOCKS: TableDefinition<'_, u32, [u8; 32]> =
    TableDefinition::new("bitcoin blocks");

pub(super) async fn watch(watch: WatchContext<'_>, node: BitcoinNode) {
    let mut watcher = Watcher {
        ledger: watch.ledger,
        watch,
        node,
        mempool: HashSet::new(),
        mempool_read_at: Instant::now(),
        lookahead: HashMap::new(),
        stall_detector: StallDetector::default(),
    };
    loop {
        let outcome = watcher.poll().await;
        watcher.watch.record_poll(outcome.as_ref().copied());
        let delay = if outcome.is_ok() { POLL_INTERVAL } else { RETRY_DELAY };
        tokio::time::sleep(delay).await;
    }
}

struct Watcher<'a> {
    ledger: &'a Ledger,
    watch: WatchContext<'a>,
    node: BitcoinNode,
    /// The transactions of the node's mempool that were checked already.
    mempool: HashSet<Txid>,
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
            let state = self.query(BitcoinNode::state).await?;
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
                let block = self.query(move |node| node.block_at(next)).await?;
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

    /// Asks the node on a blocking thread.
    async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(&BitcoinNode) -> Result<T, BitcoinNodeError> + Send + 'static,
    ) -> Result<T, WatchError> {
        let node = self.node.clone();
        Ok(blocking(move || query(&node)).await?)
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
        let reports = found.into_iter().map(|deposit| (deposit, arrival)).collect();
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
        let (hash, _) = self.query(move |node| block_at(node, height)).await?;
        Ok(self.add_block(height, hash, Vec::new()).await?)
    }

    /// Finds the payments of pruned blocks by a scan of the UTXO set.
    async fn scan_pruned_range(&mut self, pruned: Range<u32>) -> Result<(), WatchError> {
        let invoices = invoices_by_script(&self.ledger.store.read()?)?;
        let scripts: Vec<_> = invoices.keys().chain(self.lookahead.keys()).cloned().collect();
        let mut utxos = self.query(move |node| node.scan(&scripts)).await?;
        utxos.retain(|(.., height)| pruned.contains(height));
        self.skip_used(utxos.iter().map(|(_, output, _)| &output.script_pubkey).collect()).await?;
        let mut reports = Vec::new();
        for (outpoint, output, height) in utxos {
            let Some(&invoice) = invoices.get(&output.script_pubkey) else { continue };
            let (_, time) = self.query(move |node| block_at(node, height)).await?;
            let state = PaymentState::InBlock(height);
            reports.push((
                Deposit::new(invoice, (outpoint, output.value), &[], state),
                Arrival::by(time),
            ));
        }
        // An invoice's unconfirmed payment may have been replaced by a UTXO that the scan has
        // found.
        let mut waiting = rules::deposits(&self.ledger.store.read()?)?;
        waiting.retain(|old| {
            let mut new = reports.iter().filter(|(new, _)| new.invoice == old.invoice).peekable();
            new.peek().is_some() && new.all(|(new, _)| new.output != old.output)
        });
        reports.extend(self.missing(waiting).await?);
        let (first, last) = (pruned.start, pruned.end - 1);
        let (hash, _) = self.query(move |node| block_at(node, last)).await?;
        self.add_block(last, hash, reports).await?;
        self.watch.watcher_status.warn(format!(
            "The bitcoin node has pruned the blocks {first} to {last} before the shop could read them. The shop \
             has found the payments in them that your wallet has not spent yet. Check the other invoices of that \
             time in your wallet."
        ));
        Ok(())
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
        let hash = read.open_table(BLOCKS)?.get(height)?;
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
            if self.query(move |node| node.block_hash(height)).await? == Some(known) {
                break;
            }
            height -= 1;
        }
        Ok(height)
    }

    /// Checks the unconfirmed `deposits`, which have left the mempool, for double-spends.
    async fn missing(&self, deposits: Vec<Deposit>) -> Result<Vec<Report>, WatchError> {
        let mut reports = Vec::new();
        for deposit in deposits.into_iter().filter(|it| it.state == PaymentState::Unconfirmed) {
            let inputs = deposit.inputs.clone();
            let is_double_spent = self.query(move |node| {
                let is_spent = |found, &input| Ok(found || !node.is_unspent(input)?);
                inputs.iter().try_fold(inputs.is_empty(), is_spent)
            });
            reports.extend(deposit.missing(is_double_spent.await?, self.ledger.now().time));
        }
        Ok(reports)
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
        let mempool: HashSet<Txid> = self.query(BitcoinNode::pool).await?.into_iter().collect();
        let new: Vec<Txid> = mempool.difference(&self.mempool).copied().collect();
        let transactions = self.query(move |node| node.transactions(&new)).await?;
        let has_ended = first_end.is_some_and(|end| end < started_at);
        let mut reports = Vec::new();
        for deposit in self.find(&transactions, PaymentState::Unconfirmed).await? {
            let txid = deposit.output.txid;
            let arrival = match has_ended {
                true => self.query(move |node| Ok(arrival(node, txid, started_at))).await?,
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
        reports.extend(self.missing(known).await?);
        // Discard the result if a block has arrived: its transactions would look double-spent.
        if self.query(BitcoinNode::best_block).await? != best {
            return Ok(false);
        }
        // Skip the commit if nothing concerns the shop.
        if has_ended || !reports.is_empty() {
            let change = move |transaction: &WriteTransaction, now| {
                let mut changed = rules::apply(transaction, reports, now)?;
                changed.extend(record::mark_polled_until(transaction, started_at, now)?);
                Ok(changed)
            };
            self.ledger.write_at_tip(best.0, change).await?;
        }
        (self.mempool, self.mempool_read_at) = (mempool, Instant::now());
        Ok(true)
    }
}

/// The hash of the block at `height`, and its time in Unix seconds. A pruned block has them too.
fn block_at(node: &BitcoinNode, height: u32) -> Result<(BlockHash, u64), BitcoinNodeError> {
    let unknown = || BitcoinNodeError::Format("getblockhash");
    let hash = node.block_hash(height)?.ok_or_else(unknown)?;
    let (_, header) = node.header(hash)?.ok_or_else(unknown)?;
    Ok((hash, header.time.into()))
}

/// When a transaction entered the node's mempool. The time is reliable since the node's start.
fn arrival(node: &BitcoinNode, txid: Txid, now: u64) -> Arrival {
    // The transaction may have left, and a hosted node may refuse these methods.
    let entry = node.call::<Value>("getmempoolentry", json!([txid])).unwrap_or_default();
    let Some(by) = entry["time"].as_u64() else { return Arrival::UNKNOWN };
    let uptime_s = node.call::<u64>("uptime", json!([]));
    Arrival { by, watched_since: uptime_s.map_or(u64::MAX, |it| now.saturating_sub(it)) }
}

fn invoices_by_script(
    read: &ReadTransaction,
) -> Result<HashMap<ScriptBuf, crate::InvoiceId>, StoreError> {
    let scripts = read.open_table(record::SCRIPTS)?;
    let entries = scripts.iter()?.map(|entry| {
        let (script, id) = entry?;
        Ok((ScriptBuf::from_bytes(script.value().to_vec()), crate::InvoiceId(id.value())))
    });
    entries.collect()
}
