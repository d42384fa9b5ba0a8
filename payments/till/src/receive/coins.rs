//! Payments with [coins](crate::options::Method::Coins).
//!
//! Each invoice has its own account. After each final block, the shop compares the account's
//! balance with the recorded one. So it also detects internal transfers, and needs no old blocks.
//! The shop later sweeps the balance to its first account (index 0).
//!
//! ```text
//!  invoice's account ── after its payment ──▶ the shop's first account
//! ```

use std::{collections::BTreeMap, time::Duration};

use alloy_primitives::{Address, B256, U256};
use redb::{TableDefinition, WriteTransaction};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use warpline_coin::{
    Accounts, Addresses, Block, ChainNode, ChainNodeError, Fate, SignedTransaction, outbox::Intent,
};
use warpline_money::{Msat, Payment, PaymentSource, PaymentState};

use super::{lag::SyncCheck, watcher_status::WatcherStatus};
use crate::{
    InvoiceId, Record,
    ledger::{Ledger, Now, expiries, journal, offers::Account, record},
    store::{self, StoreError},
    waiting::{Poller, blocking},
};

/// The interval between polls of the chain.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// One in this many polls is a full scan, which includes the accounts of expired invoices.
const FULL_SCAN_POLLS: u32 = 300;
/// How long the shop watches the account of an invoice after its expiry, in seconds.
const WATCHED_S: u64 = 7 * 24 * 3_600;
/// The shop sweeps automatically only if the balance exceeds this multiple of the fee.
const MAX_FEE_DIVISOR: u64 = 30;
/// The identifier of the lock that serialises polls. It cannot collide with the random identifiers
/// of invoices in practice.
const POLL_LOCK_ID: u128 = 0;

const NAME: &str = "accounts";
/// The accounts of invoices by their expiry, in Unix seconds.
pub(crate) const WATCHED: TableDefinition<'_, (u64, u128), &[u8]> = TableDefinition::new(NAME);

/// Where the coins of a chain go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoinPayout {
    /// The shop's accounts.
    pub addresses: Addresses,
    /// The chain ID (EIP-155).
    pub chain_id: u64,
}

impl CoinPayout {
    pub(crate) fn account(&self, index: u32) -> Account {
        Account { address: self.addresses.get(index), chain_id: self.chain_id, index }
    }
}

/// What the shop knows about the account of an invoice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Watched {
    account: Account,
    /// The recorded coins that are still there, in wei.
    recorded: U256,
    /// The block up to which all payments are recorded.
    #[serde(default)]
    since: u64,
    /// The hash of the pending sweep to the shop's first account, and its value in wei.
    moved: Option<(B256, U256)>,
    /// The signed sweep, stored before its broadcast. Format version 1 has only the hash.
    #[serde(default)]
    sweep: Option<SignedTransaction>,
    /// Later versions of the sweep with higher fees, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replacements: Vec<SignedTransaction>,
}

impl Watched {
    const fn new(account: Account, recorded: U256, since: u64) -> Self {
        Self { account, recorded, since, moved: None, sweep: None, replacements: Vec::new() }
    }

    fn newest_sweep(&self) -> Option<&SignedTransaction> {
        self.replacements.last().or(self.sweep.as_ref())
    }

    /// The status of the sweep as of `block`. `first` is the hash of its first version.
    fn fate(&self, node: &ChainNode, first: B256, block: &Block) -> Result<Fate, ChainNodeError> {
        let Some(newest) = self.newest_sweep() else {
            return Ok(node.receipt(first)?.map_or(Fate::Refused(String::new()), Fate::Included));
        };
        let fate = node.fate(self.account.address, newest, block)?;
        if fate == Fate::Replaced {
            for earlier in self.sweep.iter().chain(&self.replacements).rev().skip(1) {
                if let Some(receipt) = node.receipt(earlier.hash)? {
                    return Ok(Fate::Included(receipt));
                }
            }
        }
        Ok(fate)
    }

    /// The wei that the replacement with this hash moves.
    fn moved_by(&self, hash: B256) -> Option<U256> {
        let replacement = self.replacements.iter().find(|it| it.hash == hash)?;
        Some(Intent::from(replacement.clone()).call()?.value)
    }
}

type Key = (u64, u128);

/// Why the watcher cannot continue.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WatchError {
    #[error(transparent)]
    Chain(#[from] ChainNodeError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Starts to watch the account of a new invoice.
pub(crate) fn watch_account(
    transaction: &WriteTransaction,
    record: &Record,
) -> Result<(), StoreError> {
    let Some(account) = record.account else { return Ok(()) };
    let watched = Watched::new(account, U256::ZERO, 0);
    let key = (record.invoice.terms.last_second(), record.id.0);
    store::put(&mut transaction.open_table(WATCHED)?, NAME, key, &watched)
}

pub(crate) async fn watch(
    ledger: &Ledger,
    watcher_status: &WatcherStatus,
    node: ChainNode,
    accounts: Accounts,
) {
    let (mut watcher, mut lag) = (Watcher::new(ledger, node, accounts), SyncCheck::default());
    let mut poller = Poller::new("payments on the chain", POLL_INTERVAL);
    loop {
        let outcome = watcher.poll_and_allow_expiry(&mut lag).await;
        watcher_status.record_poll("payments on the chain", &outcome);
        sleep(poller.next_delay(&outcome)).await;
    }
}

pub(crate) struct Watcher<'a> {
    ledger: &'a Ledger,
    node: ChainNode,
    accounts: Accounts,
    /// The last block at which all open invoices were polled.
    last: Option<Block>,
    polls: u32,
}

impl<'a> Watcher<'a> {
    pub(crate) const fn new(ledger: &'a Ledger, node: ChainNode, accounts: Accounts) -> Self {
        Self { ledger, node, accounts, last: None, polls: 0 }
    }

    /// Sweeps all balances that exceed the fee, including those of open invoices. Returns the
    /// pending transactions.
    pub(crate) async fn collect(&mut self) -> Result<Vec<B256>, WatchError> {
        self.poll(true).await?;
        Ok(self.read(0)?.values().filter_map(|it| Some(it.moved?.0)).collect())
    }

    /// Whether the recorded balances equal those at `block`, and no sweep is pending.
    pub(crate) async fn agrees_with(&self, block: Block) -> Result<bool, WatchError> {
        let (node, watched) = (self.node.clone(), self.read(0)?);
        let addresses: Vec<_> = watched.values().map(|it| it.account.address).collect();
        let funds = query_node(move || node.funds_of(&addresses, block.hash)).await?;
        Ok(watched
            .values()
            .zip(funds)
            .all(|(it, funds)| it.moved.is_none() && it.recorded == funds))
    }

    /// The coins in the accounts of all invoices at `block`, in wei. If an account that the shop
    /// has stopped watching has coins, it is watched again so that they get swept. They do not
    /// count as a payment.
    pub(crate) async fn rediscover(&self, block: Block) -> Result<U256, WatchError> {
        let _guard = self.ledger.waiting.lock_id(POLL_LOCK_ID).await;
        let account = |it: &Record| Some(((it.invoice.terms.last_second(), it.id.0), it.account?));
        let mut accounts = Vec::new();
        record::each_since(&self.ledger.store.read()?, 0, |it| accounts.extend(account(&it)))?;
        let addresses: Vec<_> = accounts.iter().map(|(_, it)| it.address).collect();
        let (node, known) = (self.node.clone(), self.read(0)?);
        let funds = query_node(move || node.funds_of(&addresses, block.hash)).await?;
        for (&(key, account), &recorded) in accounts.iter().zip(&funds) {
            if !recorded.is_zero() && !known.contains_key(&key) {
                self.write(key, Some(Watched::new(account, recorded, block.number.to()))).await?;
            }
        }
        Ok(funds.into_iter().sum())
    }

    async fn poll_and_allow_expiry(
        &mut self,
        lag: &mut SyncCheck,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let synced_until =
            lag.check::<WatchError>(self.ledger, &self.node, expiries::COINS).await?;
        self.poll(false).await?;
        Ok(self.ledger.mark_polled_until(expiries::COINS, synced_until?).await?)
    }

    async fn poll(&mut self, sweeps_all: bool) -> Result<(), WatchError> {
        let _guard = self.ledger.waiting.lock_id(POLL_LOCK_ID).await;
        let is_full_scan = sweeps_all || self.polls.is_multiple_of(FULL_SCAN_POLLS);
        let now = self.ledger.now().time;
        let first = if is_full_scan {
            0
        } else {
            self.ledger.awaiting_poll_by(expiries::COINS, now)?.first().map_or(now, |it| it.0)
        };
        let watched = self.read(first)?;
        if watched.is_empty() {
            self.polls += 1;
            return Ok(());
        }
        let node = self.node.clone();
        let block = query_node(move || node.newest()).await?;
        if self.last == Some(block) && !is_full_scan {
            self.polls += 1;
            return Ok(());
        }
        let node = self.node.clone();
        let addresses: Vec<_> = watched.values().map(|it| it.account.address).collect();
        let own = is_full_scan.then(|| self.accounts.key(0).address);
        let (funds, fee) = query_node(move || {
            // Only a full scan sweeps.
            let fee = match own {
                Some(own) => node.gas_price()? * U256::from(node.payment_gas(own)?),
                None => U256::ZERO,
            };
            Ok((node.funds_of(&addresses, block.hash)?, fee))
        })
        .await?;
        // `last` is a lower bound for the block of a new payment. A full scan cannot use it,
        // because the previous poll may have skipped expired invoices.
        let last = self.last.filter(|_| !is_full_scan).map_or(0, |it| it.number.to());
        for ((key, mut watched), funds) in watched.into_iter().zip(funds) {
            // A lagging node still shows the balance before a sweep, which would count as a new
            // payment.
            if block.number.to::<u64>() < watched.since {
                continue;
            }
            watched = self.settle_sweep(key, watched, block, is_full_scan).await?;
            while funds > watched.recorded {
                let (node, account) = (self.node.clone(), watched.account.address);
                // Start one block early, because the block with the sweep can also contain a
                // payment.
                let (above, since) = (watched.recorded, watched.since.saturating_sub(1).max(last));
                let newest = block.number.to();
                let first =
                    query_node(move || first_above(&node, account, above, since, newest)).await?;
                watched = self.record(key, watched, first).await?;
            }
            let is_due = sweeps_all || key.0 < self.ledger.now().time || watched.moved.is_some();
            if is_full_scan && is_due {
                let min_wei = fee * U256::from(if sweeps_all { 1 } else { MAX_FEE_DIVISOR });
                self.sweep_or_forget(key, watched, (block, funds), min_wei).await?;
            }
        }
        (self.last, self.polls) = (Some(block), self.polls + 1);
        Ok(())
    }

    /// The accounts of the invoices that end at `first` or later.
    fn read(&self, first: u64) -> Result<BTreeMap<Key, Watched>, StoreError> {
        let table = self.ledger.store.read()?.open_table(WATCHED)?;
        let mut found = BTreeMap::new();
        for entry in table.range((first, 0)..)? {
            let (key, watched) = entry?;
            found.insert(key.value(), store::decode(watched.value(), NAME)?);
        }
        Ok(found)
    }

    /// Records the coins that `block` has brought.
    async fn record(
        &self,
        key: Key,
        watched: Watched,
        (block, funds): (Block, U256),
    ) -> Result<Watched, StoreError> {
        let wei = funds.saturating_sub(watched.recorded);
        let payment = Payment {
            source: PaymentSource::Coins {
                account: watched.account.address.into_array(),
                block: block.number.to(),
            },
            amount: journal::in_msat(wei),
            fee: Msat::ZERO,
            // Cap the time, because the chain's clock can be ahead. A future time could count as
            // late.
            received_at: self.ledger.now().time.min(block.timestamp.to()),
            state: PaymentState::Final,
        };
        let watched = Watched { recorded: funds, since: block.number.to(), ..watched };
        let new = watched.clone();
        let change = move |transaction: &WriteTransaction, now: Now| {
            let id = InvoiceId(key.1);
            if payment.amount > Msat::ZERO {
                record::update(transaction, id, now, |record| _ = record.invoice.record(payment))?;
            }
            store::put(&mut transaction.open_table(WATCHED)?, NAME, key, &new)?;
            Ok(vec![id])
        };
        self.ledger.write_and_notify(change).await?;
        Ok(watched)
    }

    /// Sweeps an invoice's account, or raises the fee of its sweep, if the balance exceeds `min_wei`.
    /// Otherwise stops watching it a week after the expiry.
    async fn sweep_or_forget(
        &self,
        key: Key,
        old: Watched,
        (block, funds): (Block, U256),
        min_wei: U256,
    ) -> Result<(), WatchError> {
        let (node, from) = (self.node.clone(), self.accounts.key(old.account.index));
        // There are fewer coins than before if the owner has moved some with another wallet.
        let mut watched = Watched { recorded: funds, ..old.clone() };
        if old.moved.is_some() {
            let Some(sweep) = old.newest_sweep().filter(|_| funds > min_wei).cloned() else {
                return Ok(());
            };
            watched.recorded = old.recorded;
            watched.replacements.extend(query_node(move || node.raise_sweep(&from, &sweep)).await?);
            if watched.replacements.is_empty() {
                return Ok(());
            }
        } else if funds > min_wei {
            let (to, chain_id) = (self.accounts.key(0).address, old.account.chain_id);
            let signed = query_node(move || node.sign_sweep(&from, to, chain_id, &block)).await?;
            watched.moved = signed.as_ref().map(|(sweep, moved)| (sweep.hash, *moved));
            watched.sweep = signed.map(|(sweep, _)| sweep);
        } else if key.0.saturating_add(WATCHED_S) < self.ledger.now().time {
            return self.write(key, None).await;
        }
        // Store the sweep before the broadcast. Otherwise a crash would leave `recorded` above the
        // balance, which hides the next payment.
        if watched != old {
            self.write(key, Some(watched.clone())).await?;
        }
        if let Some(sweep) = watched.newest_sweep().cloned() {
            let node = self.node.clone();
            match blocking(move || node.submit(&sweep)).await {
                // One rejected sweep must not stop the poll of the other accounts.
                Err(error @ ChainNodeError::Refused { .. }) if watched != old => {
                    tracing::warn!(%error, account = %old.account.address, "coins stay in an invoice's account");
                }
                // A node also refuses a replacement that it has already.
                Err(ChainNodeError::Refused { .. }) => {}
                sent => _ = sent?,
            }
        }
        Ok(())
    }

    /// Checks whether the pending sweep is included up to `block`, and books its fee. If `is_late`,
    /// it abandons a sweep that was replaced or rejected.
    async fn settle_sweep(
        &self,
        key: Key,
        mut watched: Watched,
        block: Block,
        is_late: bool,
    ) -> Result<Watched, WatchError> {
        let Some((hash, moved)) = watched.moved else { return Ok(watched) };
        let (node, sent) = (self.node.clone(), watched.clone());
        let receipt = match query_node(move || sent.fate(&node, hash, &block)).await? {
            Fate::Included(receipt) if receipt.block_number <= block.number => Some(receipt),
            Fate::Replaced | Fate::Refused(_) if is_late => None,
            _ => return Ok(watched),
        };
        if let Some(receipt) = receipt {
            let moved = watched.moved_by(receipt.transaction_hash).unwrap_or(moved);
            let left = receipt.fee() + if receipt.has_succeeded() { moved } else { U256::ZERO };
            watched.recorded = watched.recorded.saturating_sub(left);
            watched.since = receipt.block_number.to();
        }
        watched = Watched::new(watched.account, watched.recorded, watched.since);
        let now = self.ledger.now().time;
        let settle = move |transaction: &WriteTransaction| {
            if let Some(receipt) = &receipt {
                journal::record_gas(transaction, receipt, &InvoiceId(key.1).to_string(), now)?;
            }
            store::put(&mut transaction.open_table(WATCHED)?, NAME, key, &watched)?;
            Ok(watched)
        };
        Ok(self.ledger.store.write(settle).await?)
    }

    async fn write(&self, key: Key, watched: Option<Watched>) -> Result<(), WatchError> {
        let write = move |transaction: &WriteTransaction| {
            let mut table = transaction.open_table(WATCHED)?;
            match watched {
                Some(watched) => store::put(&mut table, NAME, key, &watched),
                None => {
                    table.remove(key)?;
                    Ok(())
                }
            }
        };
        Ok(self.ledger.store.write(write).await?)
    }
}

/// Bisects for the first block after `last` at which the balance exceeds `above` wei, and returns
/// that balance too. The balance must exceed it at `newest`, and must not fall in between.
fn first_above(
    node: &ChainNode,
    account: Address,
    above: U256,
    last: u64,
    newest: u64,
) -> Result<(Block, U256), ChainNodeError> {
    let balance_at = |number| {
        let block = node.block(number)?.ok_or(ChainNodeError::Format("eth_getBlockByNumber"))?;
        Ok::<_, ChainNodeError>((block, node.funds_at(account, block.hash)?))
    };
    let (mut low, mut high) = (last, newest);
    let mut found = balance_at(newest)?;
    while low + 1 < high {
        let middle = low + (high - low) / 2;
        match balance_at(middle) {
            Ok(it) if it.1 > above => (found, high) = (it, middle),
            Ok(_) => low = middle,
            // A pruned node lacks old states.
            Err(ChainNodeError::Refused { .. }) => low = middle,
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// Runs an RPC call on a blocking thread.
async fn query_node<T: Send + 'static>(
    query: impl FnOnce() -> Result<T, ChainNodeError> + Send + 'static,
) -> Result<T, WatchError> {
    Ok(blocking(query).await?)
}
