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
    Growth, MAX_LAG, Watch, WatchError,
    by_hand::Awaited,
    rules::{self, Arrival, Deposit, MAX_DEPTH, Report},
};
use crate::{
    BitcoinNode, BitcoinNodeError, OtherNetwork, SourceError,
    ledger::{Ledger, record},
    store::StoreError,
    waiting::blocking,
};

const NODE: &str = "the bitcoin node";
/// The time between two looks at the node.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between a failure and the next look.
const RETRY: Duration = Duration::from_secs(3);
/// The list of a mempool with 100,000 transactions has 7 MB. For each transaction, the watcher pauses
/// this long before it fetches the list again.
const PAUSE_PER_TRANSACTION: Duration = Duration::from_micros(50);
/// The factor for that pause while no payer is waiting.
const IDLE_FACTOR: u32 = 12;
/// The addresses after the last invoice's that the watcher recognises.
const LOOK_AHEAD: u32 = 200;

/// The hashes of the last blocks, by height.
pub(super) const BLOCKS: TableDefinition<'_, u32, [u8; 32]> =
    TableDefinition::new("bitcoin blocks");

pub(super) async fn watch(watch: Watch<'_>, node: BitcoinNode) {
    let mut watcher = Watcher {
        ledger: watch.ledger,
        watch,
        node,
        pool: HashSet::new(),
        pool_read_at: Instant::now(),
        ahead: HashMap::new(),
        growth: Growth::default(),
    };
    loop {
        let looked = watcher.look().await;
        watcher.watch.note(looked.as_ref().copied());
        let pause = if looked.is_ok() { INTERVAL } else { RETRY };
        tokio::time::sleep(pause).await;
    }
}

struct Watcher<'a> {
    ledger: &'a Ledger,
    watch: Watch<'a>,
    node: BitcoinNode,
    /// The transactions of the node's mempool that were checked already.
    pool: HashSet<Txid>,
    pool_read_at: Instant,
    /// The scripts of the addresses that the shop gives out next, with their numbers.
    ahead: HashMap<ScriptBuf, u32>,
    growth: Growth,
}

impl Watcher<'_> {
    /// Reads new blocks and the mempool.
    async fn look(&mut self) -> Result<(), WatchError> {
        self.derive_ahead()?;
        loop {
            let started_at = self.ledger.now().time;
            let state = self.ask(BitcoinNode::state).await?;
            self.check(&state)?;
            let NodeState { height, best, .. } = state;
            let Some((last, last_hash)) = self.last_block()? else {
                // No address is older than the first look, unless the shop has used servers before.
                let known = self.ledger.height();
                let first = if known == 0 { height } else { known.saturating_sub(6).min(height) };
                self.continue_after(first).await?;
                continue;
            };
            if last_hash == best {
                match self.look_at_pool((height, best), started_at).await? {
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
                self.ledger.follow_bitcoin(common, revert).await?;
            }
            if common + 1 < state.first_block {
                self.bridge(common + 1..state.first_block).await?;
                continue;
            }
            for next in (common..=height).skip(1) {
                let block = self.ask(move |node| node.block_at(next)).await?;
                // The chain of the node has changed since the last question.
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
        // Developers replace their chain, and leave it without blocks for days.
        let newest = state.headers.max(self.ledger.height());
        let is_behind = state.is_initial_download || height.saturating_add(MAX_LAG) < newest;
        if is_behind && expected != Network::Regtest {
            return Err(SourceError::Behind { source_name, height, newest }.into());
        }
        self.growth.check(self.watch, NODE, height)
    }

    /// Asks the node on a thread that may block.
    async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&BitcoinNode) -> Result<T, BitcoinNodeError> + Send + 'static,
    ) -> Result<T, WatchError> {
        let node = self.node.clone();
        Ok(blocking(move || question(&node)).await?)
    }

    fn derive_ahead(&mut self) -> Result<(), StoreError> {
        let Some(payout) = self.watch.payout else { return Ok(()) };
        let next = self.watch.next_address_index()?;
        self.ahead.retain(|_, &mut index| index >= next);
        let first = self.ahead.values().max().map_or(next, |last| last + 1);
        let indices = first..next.saturating_add(LOOK_AHEAD);
        self.ahead.extend(indices.map(|index| (payout.script(index), index)));
        Ok(())
    }

    /// Keeps the shop from giving out addresses that the network has seen. An old copy of the database
    /// does not know that earlier payers have them.
    async fn skip_used(&mut self, scripts: Vec<&ScriptBuf>) -> Result<(), StoreError> {
        if let Some(&last) = scripts.into_iter().filter_map(|it| self.ahead.get(it)).max() {
            self.watch.skip_used_address(last).await?;
            self.derive_ahead()?;
        }
        Ok(())
    }

    /// The outputs of `transactions` that pay invoices.
    async fn find(
        &mut self,
        transactions: &[Transaction],
        state: PaymentState,
    ) -> Result<Vec<Deposit>, StoreError> {
        let outputs = transactions.iter().flat_map(|it| &it.output);
        self.skip_used(outputs.map(|it| &it.script_pubkey).collect()).await?;
        for refund in if transactions.is_empty() { Vec::new() } else { Awaited::all(self.ledger)? }
        {
            if let Some(paid) = transactions.iter().find(|it| refund.is_paid_by(&it.output, None)) {
                refund.note(self.ledger, paid.compute_txid()).await?;
            }
        }
        let scripts = self.ledger.store.read()?.open_table(record::SCRIPTS)?;
        let mut found = Vec::new();
        for transaction in transactions {
            for (vout, output) in (0..).zip(&transaction.output) {
                if let Some(invoice) = record::by_script(&scripts, &output.script_pubkey)? {
                    let place = OutPoint::new(transaction.compute_txid(), vout);
                    let inputs: Vec<_> =
                        transaction.input.iter().map(|it| it.previous_output).collect();
                    found.push(Deposit::new(invoice, (place, output.value), &inputs, state));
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
        self.ledger.follow_bitcoin(height, add).await
    }

    /// Takes the block at `height` as read.
    async fn continue_after(&self, height: u32) -> Result<(), WatchError> {
        let (hash, _) = self.ask(move |node| block_at(node, height)).await?;
        Ok(self.add_block(height, hash, Vec::new()).await?)
    }

    /// Finds the payments of pruned blocks among the node's unspent outputs.
    async fn bridge(&mut self, pruned: Range<u32>) -> Result<(), WatchError> {
        let invoices = invoices_by_script(&self.ledger.store.read()?)?;
        let scripts: Vec<_> = invoices.keys().chain(self.ahead.keys()).cloned().collect();
        let mut coins = self.ask(move |node| node.scan(&scripts)).await?;
        coins.retain(|(.., height)| pruned.contains(height));
        self.skip_used(coins.iter().map(|(_, output, _)| &output.script_pubkey).collect()).await?;
        let mut reports = Vec::new();
        for (place, output, height) in coins {
            let Some(&invoice) = invoices.get(&output.script_pubkey) else { continue };
            let (_, time) = self.ask(move |node| block_at(node, height)).await?;
            let state = PaymentState::InBlock(height);
            reports.push((
                Deposit::new(invoice, (place, output.value), &[], state),
                Arrival::by(time),
            ));
        }
        // A payment that was waiting may have been replaced by one of these.
        let mut waiting = rules::deposits(&self.ledger.store.read()?)?;
        waiting.retain(|old| {
            let mut new = reports.iter().filter(|(new, _)| new.invoice == old.invoice).peekable();
            new.peek().is_some() && new.all(|(new, _)| new.output != old.output)
        });
        reports.extend(self.missing(waiting).await?);
        let (first, last) = (pruned.start, pruned.end - 1);
        let (hash, _) = self.ask(move |node| block_at(node, last)).await?;
        self.add_block(last, hash, reports).await?;
        self.watch.sight.warn(format!(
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
            if self.ask(move |node| node.block_hash(height)).await? == Some(known) {
                break;
            }
            height -= 1;
        }
        Ok(height)
    }

    /// The reports about the unconfirmed ones of `deposits`, which are not in the mempool.
    async fn missing(&self, deposits: Vec<Deposit>) -> Result<Vec<Report>, WatchError> {
        let mut reports = Vec::new();
        for deposit in deposits.into_iter().filter(|it| it.state == PaymentState::Unconfirmed) {
            let inputs = deposit.inputs.clone();
            let is_displaced = self.ask(move |node| {
                let is_spent = |found, &input| Ok(found || !node.is_unspent(input)?);
                inputs.iter().try_fold(inputs.is_empty(), is_spent)
            });
            reports.extend(deposit.missing(is_displaced.await?, self.ledger.now().time));
        }
        Ok(reports)
    }

    /// Looks for payments that wait for a block. `best` is the newest block, and the look began at
    /// `started_at`. Returns false if a new block has come meanwhile.
    async fn look_at_pool(
        &mut self,
        best: (u32, BlockHash),
        started_at: u64,
    ) -> Result<bool, WatchError> {
        let mut known = rules::deposits(&self.ledger.store.read()?)?;
        let first_end = record::first_unseen_end(&self.ledger.store.read()?)?;
        let is_awaited =
            first_end.is_some() || known.iter().any(|it| it.state == PaymentState::Unconfirmed);
        let size = u32::try_from(self.pool.len()).unwrap_or(u32::MAX);
        let pause = PAUSE_PER_TRANSACTION * size * if is_awaited { 1 } else { IDLE_FACTOR };
        if self.pool_read_at.elapsed() < pause {
            return Ok(true);
        }
        let pool: HashSet<Txid> = self.ask(BitcoinNode::pool).await?.into_iter().collect();
        let new: Vec<Txid> = pool.difference(&self.pool).copied().collect();
        let transactions = self.ask(move |node| node.transactions(&new)).await?;
        let has_ended = first_end.is_some_and(|end| end < started_at);
        let mut reports = Vec::new();
        for deposit in self.find(&transactions, PaymentState::Unconfirmed).await? {
            let txid = deposit.output.txid;
            let arrival = match has_ended {
                true => self.ask(move |node| Ok(arrival(node, txid, started_at))).await?,
                false => Arrival::UNKNOWN,
            };
            reports.push((deposit, arrival));
        }
        let is_back =
            |it: &&Deposit| it.state == PaymentState::Gone && pool.contains(&it.output.txid);
        reports.extend(
            known.iter().filter(is_back).filter_map(|it| it.moved(PaymentState::Unconfirmed)),
        );
        known.retain(|it| !pool.contains(&it.output.txid));
        reports.extend(self.missing(known).await?);
        // A new block takes its transactions out of the mempool. They are not gone.
        if self.ask(BitcoinNode::best_block).await? != best {
            return Ok(false);
        }
        // Most transactions of the network pay others, and the disk has nothing to do.
        if has_ended || !reports.is_empty() {
            let change = move |transaction: &WriteTransaction, now| {
                let mut changed = rules::apply(transaction, reports, now)?;
                changed.extend(record::see_ends(transaction, started_at, now)?);
                Ok(changed)
            };
            self.ledger.follow_bitcoin(best.0, change).await?;
        }
        (self.pool, self.pool_read_at) = (pool, Instant::now());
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

/// When a transaction entered the node's mempool, which has watched it since the node's start.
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
