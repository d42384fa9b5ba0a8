//! Finds bitcoin payments to the addresses of invoices.
//!
//! ```text
//!  not seen ──▶ Unconfirmed ──▶ InBlock ── deep enough: forgotten here, final for the invoice
//!                 │  ▲ └──────────┘
//!                 ▼  │    reorganisation
//!                 Gone   another transaction has spent the coins
//! ```
//!
//! The watcher remembers the last blocks that it has read. After a start or a reorganisation it
//! continues after the last block that it shares with the node, so it misses no block.

mod esplora;

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use bitcoin::{Block, BlockHash, OutPoint, Transaction, Txid, hashes::Hash as _};
use redb::{ReadableTable as _, TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use warpline_money::{Msat, Payment, PaymentSource, PaymentState};

pub use warpline_bitcoind::{BitcoinNode, BitcoinNodeError};

pub use self::esplora::{Esplora, EsploraError};
use crate::{
    InvoiceId, Shop,
    record::{self, Now},
    store::{self, StoreError},
    waiting::Looks,
};

/// The time between two looks at the node.
const INTERVAL: Duration = Duration::from_secs(1);
/// Deeper reorganisations than this have never happened.
const MAX_DEPTH: u32 = 144;

/// The hashes of the last blocks, by height.
const BLOCKS: TableDefinition<'_, u32, [u8; 32]> = TableDefinition::new("bitcoin blocks");
const DEPOSITS_NAME: &str = "deposits";
/// The outputs that pay invoices, until they are [`MAX_DEPTH`] blocks deep.
const DEPOSITS: TableDefinition<'_, [u8; 36], &[u8]> = TableDefinition::new(DEPOSITS_NAME);

/// An output that pays an invoice.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Deposit {
    output: OutPoint,
    amount: Msat,
    invoice: InvoiceId,
    state: PaymentState,
}

/// Why the watcher cannot continue.
#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error(transparent)]
    Node(#[from] BitcoinNodeError),
    #[error(transparent)]
    Esplora(#[from] EsploraError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Table(#[from] redb::TableError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// The source of news about the bitcoin network.
#[derive(Clone, Debug)]
pub enum BitcoinSource {
    /// A bitcoin node.
    Node(BitcoinNode),
    /// A server that speaks Esplora's protocol.
    Esplora(Esplora),
}

/// Watches the addresses of `shop`, until the task is cancelled. While `source` does not answer, it
/// tries again.
pub async fn watch(shop: Shop, source: BitcoinSource) {
    let mut watcher = match source {
        BitcoinSource::Node(node) => AnyWatcher::Node(Watcher { shop, node, pool: HashSet::new() }),
        BitcoinSource::Esplora(server) => {
            AnyWatcher::Esplora(esplora::Watcher { shop, server, looked: HashMap::new() })
        }
    };
    let mut looks = Looks::new("bitcoin payments", INTERVAL);
    loop {
        let looked = match &mut watcher {
            AnyWatcher::Node(watcher) => watcher.look().await,
            AnyWatcher::Esplora(watcher) => watcher.look().await,
        };
        let pause = looks.pause(&looked);
        drop(looked);
        tokio::time::sleep(pause).await;
    }
}

enum AnyWatcher {
    Node(Watcher),
    Esplora(esplora::Watcher),
}

struct Watcher {
    shop: Shop,
    node: BitcoinNode,
    /// The transactions of the node's mempool that were checked already.
    pool: HashSet<Txid>,
}

impl Watcher {
    /// Reads new blocks and the mempool.
    async fn look(&mut self) -> Result<(), WatchError> {
        loop {
            let (height, hash) = self.ask(|node| node.best_block()).await?;
            let Some((last, last_hash)) = self.last_block()? else {
                // No address is older than the first look.
                self.shop.follow_bitcoin(height, move |tx, _| add_block(tx, height, hash)).await?;
                continue;
            };
            if last_hash == hash {
                return self.look_at_pool((height, hash)).await;
            }
            if self.known_hash(height)? == Some(hash) {
                // The node has lost its newest blocks, for example in a crash, and fetches them
                // again.
                return Ok(());
            }
            let common = self.common_height(last.min(height)).await?;
            if common < last {
                tracing::info!(height = common, "bitcoin reorganisation");
                self.shop.follow_bitcoin(common, move |tx, now| revert(tx, common, now)).await?;
            }
            for next in (common..=height).skip(1) {
                let block = self.ask(move |node| node.block_at(next)).await?;
                // The chain of the node has changed since the last question.
                if !self.is_next(next, &block)? {
                    break;
                }
                self.shop.follow_bitcoin(next, move |tx, now| scan(tx, block, next, now)).await?;
            }
        }
    }

    /// Asks the node on a thread that may block.
    async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&BitcoinNode) -> Result<T, BitcoinNodeError> + Send + 'static,
    ) -> Result<T, WatchError> {
        let node = self.node.clone();
        Ok(tokio::task::spawn_blocking(move || question(&node)).await??)
    }

    fn last_block(&self) -> Result<Option<(u32, BlockHash)>, StoreError> {
        let read = self.shop.store().read()?;
        let blocks = read.open_table(BLOCKS)?;
        Ok(blocks
            .last()?
            .map(|(height, hash)| (height.value(), BlockHash::from_byte_array(hash.value()))))
    }

    fn known_hash(&self, height: u32) -> Result<Option<BlockHash>, StoreError> {
        let read = self.shop.store().read()?;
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

    /// Looks for payments that wait for a block. `best` is the newest block.
    async fn look_at_pool(&mut self, best: (u32, BlockHash)) -> Result<(), WatchError> {
        let pool: HashSet<Txid> = self.ask(|node| node.pool()).await?.into_iter().collect();
        // A new block takes its transactions out of the mempool. They are not gone.
        if self.ask(|node| node.best_block()).await? != best {
            return Ok(());
        }
        let tip = best.0;
        let new: Vec<Txid> = pool.difference(&self.pool).copied().collect();
        let transactions = match new.is_empty() {
            true => Vec::new(),
            false => self.ask(move |node| node.transactions(&new)).await?,
        };
        self.pool.clone_from(&pool);
        let read = self.shop.store().read()?;
        let payments = payments(&read.open_table(record::SCRIPTS)?, transactions)?;
        let is_moved = deposits(&read)?.iter().any(|it| state_in_pool(it, &pool).is_some());
        // Most transactions of the network pay others, and the disk has nothing to do.
        if payments.is_empty() && !is_moved {
            return Ok(());
        }
        self.shop
            .follow_bitcoin(tip, move |transaction, now| {
                let mut changed = Vec::new();
                for payment in &payments {
                    changed.extend(record_payments(
                        transaction,
                        payment,
                        PaymentState::Unconfirmed,
                        now,
                    )?);
                }
                changed.extend(change_deposits(transaction, now, |it| state_in_pool(it, &pool))?);
                Ok(changed)
            })
            .await?;
        Ok(())
    }
}

/// Keeps the transactions that pay invoices.
fn payments(
    scripts: &impl redb::ReadableTable<&'static [u8], u128>,
    transactions: Vec<Transaction>,
) -> Result<Vec<Transaction>, StoreError> {
    let mut payments = Vec::new();
    for transaction in transactions {
        let mut is_payment = false;
        for output in &transaction.output {
            is_payment |= record::by_script(scripts, &output.script_pubkey)?.is_some();
        }
        payments.extend(is_payment.then_some(transaction));
    }
    Ok(payments)
}

/// Creates the tables, so that readers find them.
pub(crate) fn create_tables(transaction: &WriteTransaction) -> Result<(), StoreError> {
    transaction.open_table(BLOCKS)?;
    transaction.open_table(DEPOSITS)?;
    Ok(())
}

fn add_block(
    transaction: &WriteTransaction,
    height: u32,
    hash: BlockHash,
) -> Result<Vec<InvoiceId>, StoreError> {
    let mut blocks = transaction.open_table(BLOCKS)?;
    blocks.insert(height, hash.to_byte_array())?;
    blocks.retain(|known, _| height.saturating_sub(known) < MAX_DEPTH)?;
    Ok(Vec::new())
}

/// Finds the payments in a block.
fn scan(
    transaction: &WriteTransaction,
    block: Block,
    height: u32,
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    let mut changed = add_block(transaction, height, block.block_hash())?;
    // A shop that was offline sees a payment later than it was made.
    let seen = Now { time: now.time.min(block.header.time.into()), ..now };
    let payments = payments(&transaction.open_table(record::SCRIPTS)?, block.txdata)?;
    for payment in &payments {
        changed.extend(record_payments(transaction, payment, PaymentState::InBlock(height), seen)?);
    }
    let is_recent = |deposit: &Deposit| match deposit.state {
        PaymentState::InBlock(in_block) => height.saturating_sub(in_block) < MAX_DEPTH,
        _ => true,
    };
    let mut deposits = transaction.open_table(DEPOSITS)?;
    deposits.retain(|_, deposit| {
        store::decode(deposit, DEPOSITS_NAME).map_or(true, |it| is_recent(&it))
    })?;
    Ok(changed)
}

/// Records the outputs of a transaction that pay invoices.
fn record_payments(
    transaction: &WriteTransaction,
    payment: &Transaction,
    state: PaymentState,
    seen: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    let mut changed = Vec::new();
    let mut txid = None;
    for (index, output) in payment.output.iter().enumerate() {
        let found =
            record::by_script(&transaction.open_table(record::SCRIPTS)?, &output.script_pubkey)?;
        let Some(invoice) = found else { continue };
        let txid = *txid.get_or_insert_with(|| payment.compute_txid());
        let vout = u32::try_from(index).unwrap_or(u32::MAX);
        let output = Deposit {
            output: OutPoint::new(txid, vout),
            amount: output.value.into(),
            invoice,
            state,
        };
        report(transaction, output, seen)?;
        changed.push(invoice);
    }
    Ok(changed)
}

/// Records the state of a deposit for the watcher and for its invoice.
fn report(transaction: &WriteTransaction, deposit: Deposit, seen: Now) -> Result<(), StoreError> {
    let mut deposits = transaction.open_table(DEPOSITS)?;
    store::put(&mut deposits, DEPOSITS_NAME, key(deposit.output), &deposit)?;
    drop(deposits);
    let source = PaymentSource::Bitcoin(deposit.output);
    record::update(transaction, deposit.invoice, seen, |record| {
        let known = record.invoice.payments.iter().find(|payment| payment.source == source);
        // The time of a block can be earlier than that of its transactions.
        let received_at = known.map_or(seen.time, |known| known.received_at);
        let Deposit { amount, state, .. } = deposit;
        record.invoice.record(Payment { source, amount, fee: Msat::ZERO, received_at, state });
    })?;
    Ok(())
}

fn key(output: OutPoint) -> [u8; 36] {
    let mut key = [0; 36];
    key[..32].copy_from_slice(output.txid.as_byte_array());
    key[32..].copy_from_slice(&output.vout.to_be_bytes());
    key
}

/// All deposits that are not deep in the chain.
fn deposits(read: &redb::ReadTransaction) -> Result<Vec<Deposit>, StoreError> {
    decode_all(&read.open_table(DEPOSITS)?)
}

fn decode_all(
    deposits: &impl redb::ReadableTable<[u8; 36], &'static [u8]>,
) -> Result<Vec<Deposit>, StoreError> {
    deposits.iter()?.map(|entry| store::decode(entry?.1.value(), DEPOSITS_NAME)).collect()
}

/// Changes the state of the deposits for which `change` returns a new one.
fn change_deposits(
    transaction: &WriteTransaction,
    now: Now,
    change: impl Fn(&Deposit) -> Option<PaymentState>,
) -> Result<Vec<InvoiceId>, StoreError> {
    let all = decode_all(&transaction.open_table(DEPOSITS)?)?;
    let mut changed = Vec::new();
    for deposit in all {
        if let Some(state) = change(&deposit) {
            report(transaction, Deposit { state, ..deposit }, now)?;
            changed.push(deposit.invoice);
        }
    }
    Ok(changed)
}

/// Removes the blocks above `height`. Their payments wait for a block again.
fn revert(
    transaction: &WriteTransaction,
    height: u32,
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    transaction.open_table(BLOCKS)?.retain(|known, _| known <= height)?;
    change_deposits(transaction, now, |deposit| match deposit.state {
        PaymentState::InBlock(block) if block > height => Some(PaymentState::Unconfirmed),
        _ => None,
    })
}

/// The new state of a deposit that waits for a block, if the node's mempool `pool` gives it one.
fn state_in_pool(deposit: &Deposit, pool: &HashSet<Txid>) -> Option<PaymentState> {
    match (deposit.state, pool.contains(&deposit.output.txid)) {
        (PaymentState::Unconfirmed, false) => Some(PaymentState::Gone),
        (PaymentState::Gone, true) => Some(PaymentState::Unconfirmed),
        _ => None,
    }
}
