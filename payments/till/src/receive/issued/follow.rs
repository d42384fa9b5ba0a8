//! Indexes the [stablecoin](crate::IssuedMoney) transfers of the merchant's accounts.
//!
//! A stored transfer is a movement. The tag of an incoming one identifies its invoice. Indexing
//! starts once the account is on the issuer's allowlist:
//!
//! ```text
//!  not on the list ──▶ read up to a block ──▶ read up to a later block ──▶ …
//!                             ▲                        │
//!                             └── the block is gone ───┘
//! ```
//!
//! The last block, the movements and the paid invoices change in one transaction. So a restart neither loses nor
//! repeats a payment.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use alloy_primitives::B256;
use redb::{AccessGuard, ReadableTable as _, WriteTransaction};
use rust_decimal::Decimal;
use tokio::time::sleep;
use warpline_coin::{ChainNode, confidential::ViewKey, issued::TokenTransfer};
use warpline_money::{IssuedAmount, Msat, Payment, PaymentSource, PaymentState};

use super::{
    ACCOUNTS, ACCOUNTS_NAME, Account, Issued, IssuedMoney, Key, LastPolls, MOVEMENTS,
    MOVEMENTS_NAME, Movement, MovementKey, books, by_tag, get,
    queries::{ChainUpdate, FollowError, MAX_BLOCKS, block_at, fetch_update, start},
    refunds,
};
use crate::{
    InvoiceId,
    ledger::{
        Ledger, Now,
        journal::{Source, Writer},
        record,
    },
    receive::{
        lag::SyncCheck,
        watcher_status::{FIRST_POLL_PENDING, WatcherStatus},
    },
    store::{self, StoreError},
    waiting::{Poller, blocking},
};

/// The interval between polls of the chain.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Marks the first poll of this token as pending, before [`follow`] starts.
pub(crate) fn register_watcher(
    polls: &LastPolls,
    watcher_status: &WatcherStatus,
    money: &IssuedMoney,
) {
    polls.start(money);
    watcher_status.record_poll(&payments_with(money), &Err(FIRST_POLL_PENDING));
}

fn payments_with(money: &IssuedMoney) -> String {
    format!("payments with the token {}", money.token)
}

pub(crate) async fn follow(
    issued: Issued<'_>,
    watcher_status: &WatcherStatus,
    node: ChainNode,
    money: IssuedMoney,
) {
    let Issued { ledger, polls: last, .. } = issued;
    let mut follower = Follower {
        ledger,
        last,
        node,
        money,
        key: issued.view_key(&money).cloned(),
        account: None,
        lag: SyncCheck::default(),
    };
    let mut poller = Poller::new("payments with issued money", POLL_INTERVAL);
    loop {
        let poll = follower.poll().await;
        // Update the shop's health before `last`, so that the tasks that `last` wakes see the new
        // health.
        watcher_status.record_poll(&payments_with(&money), &poll);
        last.set(&money, poll.as_ref().map_err(FollowError::public).copied());
        let delay = poller.next_delay(&poll);
        sleep(delay).await;
    }
}

struct Follower<'a> {
    ledger: &'a Ledger,
    last: &'a LastPolls,
    node: ChainNode,
    money: IssuedMoney,
    /// The account, advanced in memory over blocks without transfers. Such blocks need no commit.
    account: Option<Account>,
    /// Decrypts the amounts if the token is held in a confidential pool.
    key: Option<Arc<ViewKey>>,
    lag: SyncCheck,
}

impl Follower<'_> {
    fn stored(&self) -> Result<Option<Account>, StoreError> {
        get(&self.ledger.store.read()?.open_table(ACCOUNTS)?, &self.money)
    }

    /// The blocks with movements, the newest first.
    fn blocks(&self) -> Result<Vec<(u64, B256)>, StoreError> {
        let table = self.ledger.store.read()?.open_table(MOVEMENTS)?;
        let block = |entry: Result<(AccessGuard<'_, MovementKey>, AccessGuard<'_, &[u8]>), _>| {
            let (place, movement) = entry?;
            let movement: Movement = store::decode(movement.value(), MOVEMENTS_NAME)?;
            Ok((place.value().1, movement.block))
        };
        table.range(all(self.money.key()))?.rev().map(block).collect()
    }

    /// Reads all new blocks.
    async fn poll(&mut self) -> Result<(), FollowError> {
        let (ledger, money, watcher) = (self.ledger, self.money, self.money.token.to_string());
        self.lag.update::<FollowError>(ledger, &self.node, &watcher).await?;
        if !self.last.is_healthy(&money) {
            let node = self.node.clone();
            let (expected, found) = (money.chain_id, blocking(move || node.chain_id()).await?);
            if found != expected {
                return Err(FollowError::WrongId { expected, found });
            }
        }
        loop {
            let (node, key) = (self.node.clone(), self.key.clone());
            let known = self.account.take().map_or_else(|| self.stored(), |it| Ok(Some(it)))?;
            let Some(account) = known else {
                let (account, mut first) =
                    blocking(move || start(&node, money, key.as_deref())).await?;
                first.2.at = first.2.at.min(ledger.now().time);
                ledger.write(move |it, now| write(it, money, &account, vec![first], now)).await?;
                continue;
            };
            let known = account.clone();
            match blocking(move || fetch_update(&node, money, key.as_deref(), &known)).await? {
                ChainUpdate::UpToDate(block) => {
                    self.account = Some(account);
                    self.lag.require_sync()?;
                    let until = self.lag.seen_until(&block);
                    return Ok(ledger.mark_polled_until(&watcher, until).await?);
                }
                ChainUpdate::NodeBehind(newest) => {
                    self.common_ancestor(newest).await?;
                    self.account = Some(account);
                    return Ok(());
                }
                ChainUpdate::Reorged => self.revert(account).await?,
                ChainUpdate::Blocks(block, found, balance) => {
                    let read = (block.number.to(), block.hash);
                    let is_quiet =
                        found.is_empty() && account.read.0 / MAX_BLOCKS == read.0 / MAX_BLOCKS;
                    let account = Account { read, balance, ..account };
                    if is_quiet {
                        self.account = Some(account);
                        continue;
                    }
                    let record = move |it: &WriteTransaction, now| {
                        record_all(it, money, &account, found, now)
                    };
                    ledger.write_and_notify(record).await?;
                }
            }
        }
    }

    /// The newest block with movements that the chain still has, up to the number `last`.
    async fn common_ancestor(&self, last: u64) -> Result<(u64, B256), FollowError> {
        let node = self.node.clone();
        let blocks = self.blocks()?;
        blocking(move || {
            for (number, hash) in blocks.into_iter().filter(|(number, _)| *number <= last) {
                // Only another block with this number proves that the payments are gone.
                if block_at(&node, number)?.hash == hash {
                    return Ok((number, hash));
                }
            }
            Err(FollowError::OtherChain)
        })
        .await
    }

    /// Reverts the transfers in blocks that a reorg has removed.
    async fn revert(&self, account: Account) -> Result<(), FollowError> {
        let (key, common) = (self.money.key(), self.common_ancestor(account.read.0).await?);
        tracing::warn!(block = common.0, "the chain has replaced the blocks after this one");
        let revert = move |it: &WriteTransaction, now| revert(it, key, account, common, now);
        Ok(self.ledger.write_and_notify(revert).await?)
    }
}

fn all(key: Key) -> RangeInclusive<MovementKey> {
    (key, 0, 0)..=(key, u64::MAX, u64::MAX)
}

/// Writes the account, and movements as (block number, log index, movement).
fn write(
    transaction: &WriteTransaction,
    money: IssuedMoney,
    account: &Account,
    movements: Vec<(u64, u64, Movement)>,
    now: Now,
) -> Result<(), StoreError> {
    let key = money.key();
    let mut table = transaction.open_table(MOVEMENTS)?;
    for (block, event, mut movement) in movements {
        Writer::at(transaction, now.time, |journal| {
            // The match needs the earlier movements in the journal, or one request would match two.
            if movement.amount < Decimal::ZERO {
                movement.invoice = refunds::requested(journal, money, &movement)?;
            }
            books::book(journal, money, (block, event), &movement, now)
        })?;
        store::put(&mut table, MOVEMENTS_NAME, (key, block, event), &movement)?;
    }
    store::put(&mut transaction.open_table(ACCOUNTS)?, ACCOUNTS_NAME, key, account)
}

/// Records new movements, and the invoices that they pay.
fn record_all(
    transaction: &WriteTransaction,
    money: IssuedMoney,
    account: &Account,
    found: Vec<(TokenTransfer, Movement)>,
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    let (mut movements, mut changed) = (Vec::new(), Vec::new());
    for (transfer, mut movement) in found {
        // Cap the time, because the chain's clock can be ahead.
        movement.at = movement.at.min(now.time);
        let id = match transfer.tag.filter(|_| transfer.is_received) {
            Some(tag) => by_tag(&transaction.open_table(record::INVOICES)?, tag)?,
            None => None,
        };
        if let Some(id) = id {
            let (event, paid) = (transfer.event, movement.clone());
            record::update(transaction, id, now, |record| {
                let offer = record.offers.iter_mut().find(|offer| offer.token == money.token);
                let Some(offer) = offer else { return };
                if let Some(pool) = &mut offer.confidential {
                    pool.payments.push((paid.transaction, event));
                }
                let price = offer.price;
                let amount = IssuedAmount { amount: paid.amount, currency: money.currency };
                let source =
                    PaymentSource::Issued { transaction: paid.transaction.0, event, amount };
                let earlier: Vec<_> = record
                    .invoice
                    .payments
                    .iter()
                    .filter(|other| other.state != PaymentState::Gone)
                    .filter(|other| other.source != source)
                    .map(|other| other.amount)
                    .collect();
                record.invoice.record(Payment {
                    source,
                    amount: record.invoice.terms.credit_for(paid.amount, price, &earlier),
                    fee: Msat::ZERO,
                    received_at: paid.at,
                    state: PaymentState::Final,
                });
                movement.invoice = Some(id);
            })?;
            changed.extend(movement.invoice);
        }
        movements.push((transfer.block, transfer.event, movement));
    }
    write(transaction, money, account, movements, now)?;
    Ok(changed)
}

/// Removes the movements after the block `common`. Their payments are gone, until the chain has them again.
fn revert(
    transaction: &WriteTransaction,
    key: Key,
    mut account: Account,
    common: (u64, B256),
    now: Now,
) -> Result<Vec<InvoiceId>, StoreError> {
    let mut table = transaction.open_table(MOVEMENTS)?;
    let mut removed = Vec::new();
    for entry in table
        .extract_if((key, common.0.saturating_add(1), 0)..=(key, u64::MAX, u64::MAX), |_, _| true)?
    {
        let (place, movement) = entry?;
        let (_, block, event) = place.value();
        let source = Source::Token((key.0.into(), key.1.into()), block, event);
        Writer::at(transaction, now.time, |journal| journal.book(source, Vec::new()))?;
        removed.push(store::decode::<Movement>(movement.value(), MOVEMENTS_NAME)?);
    }
    drop(table);
    for movement in &removed {
        account.balance -= movement.amount;
        let Some(id) = movement.invoice else { continue };
        record::update(transaction, id, now, |record| {
            for payment in &mut record.invoice.payments {
                if let PaymentSource::Issued { transaction, .. } = payment.source
                    && transaction == movement.transaction.0
                {
                    payment.state = PaymentState::Gone;
                }
            }
        })?;
    }
    account.read = common;
    store::put(&mut transaction.open_table(ACCOUNTS)?, ACCOUNTS_NAME, key, &account)?;
    Ok(removed.into_iter().filter_map(|movement| movement.invoice).collect())
}
