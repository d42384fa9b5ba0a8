//! Reads what has moved on the merchant's accounts.
//!
//! ```text
//!  not on the list ──▶ read up to a block ──▶ read up to a later block ──▶ …
//!                             ▲                        │
//!                             └── the block is gone ───┘
//! ```
//!
//! The last block, the movements and the paid invoices change in one transaction. So a restart neither loses nor
//! repeats a payment.

use std::{ops::RangeInclusive, time::Duration};

use alloy_primitives::{Address, B256, U256, aliases::U96};
use redb::{AccessGuard, ReadableTable as _, WriteTransaction};
use rust_decimal::Decimal;
use tokio::time::sleep;
use warpline_coin::{
    Block, ChainNode, ChainNodeError,
    issued::{IssuedMoney as Contract, TokenTransfer},
};
use warpline_money::{IssuedAmount, Msat, Payment, PaymentSource, PaymentState};

use super::{
    ACCOUNTS, ACCOUNTS_NAME, Account, Issued, IssuedMoney, Key, LastLooks, MOVEMENTS,
    MOVEMENTS_NAME, Movement, Place, REFUNDS, by_tag, get,
};
use crate::{
    InvoiceId,
    ledger::{Ledger, Now, record},
    receive::{
        lag::{Behind, Lag},
        sight::{Sight, UNDER_WAY},
    },
    store::{self, StoreError},
    waiting::{Looks, blocking},
};

/// The time between two looks at the chain.
const INTERVAL: Duration = Duration::from_millis(100);
/// The most blocks in one question.
const MAX_BLOCKS: u64 = 1_000;
/// The number of the entry for the balance at the first look. No event has it.
const FIRST: u64 = u64::MAX;

/// Why the shop cannot follow an account.
#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error(transparent)]
    Chain(#[from] ChainNodeError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Behind(#[from] Behind),
    #[error("{token} does not let {receiver} receive money: ask the issuer to allow this account")]
    NotAllowed { token: Address, receiver: Address },
    #[error("{0} has more units than the shop can count")]
    TooMuch(Address),
    #[error(
        "according to the chain's node, {receiver} has {found} of {token}, but its transfers add up to {expected}. \
         Use a node that has all blocks"
    )]
    Difference { token: Address, receiver: Address, expected: Decimal, found: Decimal },
    #[error("the node has another chain than before. Use the old one, or set up a new shop")]
    OtherChain,
    #[error(
        "the node has the chain {found}, but the settings say {expected}. Correct `id` in [chain]"
    )]
    WrongId { expected: u64, found: u64 },
}

impl FollowError {
    /// The error without secrets, such as a key in the address of the node. Payers can see it.
    fn public(&self) -> String {
        match self {
            Self::NotAllowed { .. } | Self::OtherChain | Self::WrongId { .. } => self.to_string(),
            _ => "the shop cannot see the payments. Its log says why".to_owned(),
        }
    }
}

/// What a node says about the blocks after the last one.
enum News {
    /// There are no new blocks.
    Nothing,
    /// The node has fewer blocks than before.
    Fewer,
    /// The last block is no longer part of the chain.
    Replaced,
    /// Transfers up to a block, and the balance after it.
    Blocks(Block, Vec<(TokenTransfer, Movement)>, Decimal),
}

/// Notes that [`follow`] will look at this money.
pub(crate) fn announce(looks: &LastLooks, sight: &Sight, money: &IssuedMoney) {
    looks.start(money);
    sight.looked_for(&payments_with(money), &Err(UNDER_WAY));
}

fn payments_with(money: &IssuedMoney) -> String {
    format!("payments with the token {}", money.token)
}

pub(crate) async fn follow(issued: Issued<'_>, sight: &Sight, node: ChainNode, money: IssuedMoney) {
    let Issued { ledger, looks: last, .. } = issued;
    let mut follower = Follower { ledger, last, node, money, account: None, lag: Lag::default() };
    let mut looks = Looks::new("payments with issued money", INTERVAL);
    loop {
        let look = follower.look().await;
        // In this order, a caller that has waited for the first look finds its result in the health.
        sight.looked_for(&payments_with(&money), &look);
        last.set(&money, look.as_ref().map_err(FollowError::public).copied());
        let pause = looks.pause(&look);
        sleep(pause).await;
    }
}

struct Follower<'a> {
    ledger: &'a Ledger,
    last: &'a LastLooks,
    node: ChainNode,
    money: IssuedMoney,
    /// The account after the newest block without movements, which need not be on the disk.
    account: Option<Account>,
    lag: Lag,
}

impl Follower<'_> {
    fn stored(&self) -> Result<Option<Account>, StoreError> {
        get(&self.ledger.store.read()?.open_table(ACCOUNTS)?, &self.money)
    }

    /// The blocks with movements, the newest first.
    fn blocks(&self) -> Result<Vec<(u64, B256)>, StoreError> {
        let table = self.ledger.store.read()?.open_table(MOVEMENTS)?;
        let block = |entry: Result<(AccessGuard<'_, Place>, AccessGuard<'_, &[u8]>), _>| {
            let (place, movement) = entry?;
            let movement: Movement = store::decode(movement.value(), MOVEMENTS_NAME)?;
            Ok((place.value().1, movement.block))
        };
        table.range(all(self.money.key()))?.rev().map(block).collect()
    }

    /// Reads all new blocks.
    async fn look(&mut self) -> Result<(), FollowError> {
        let (ledger, money, watcher) = (self.ledger, self.money, self.money.token.to_string());
        let seen_until = self.lag.check::<FollowError>(ledger, &self.node, &watcher).await?;
        if !self.last.is_good(&money) {
            let node = self.node.clone();
            let (expected, found) = (money.chain_id, blocking(move || node.chain_id()).await?);
            if found != expected {
                return Err(FollowError::WrongId { expected, found });
            }
        }
        loop {
            let node = self.node.clone();
            let known = self.account.take().map_or_else(|| self.stored(), |it| Ok(Some(it)))?;
            let Some(account) = known else {
                let (account, mut first) = blocking(move || start(&node, money)).await?;
                first.2.at = first.2.at.min(ledger.now().time);
                let write = move |it: &WriteTransaction| write(it, money, &account, &[first]);
                ledger.store.write(write).await?;
                continue;
            };
            let known = account.clone();
            match blocking(move || news(&node, money, &known)).await? {
                News::Nothing => {
                    self.account = Some(account);
                    return Ok(ledger.see_ends(&watcher, seen_until?).await?);
                }
                News::Fewer => {
                    self.common().await?;
                    self.account = Some(account);
                    return Ok(());
                }
                News::Replaced => self.revert(account).await?,
                News::Blocks(block, found, balance) => {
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
                    ledger.follow_coins(record).await?;
                }
            }
        }
    }

    /// The newest block with movements that the chain still has.
    async fn common(&self) -> Result<(u64, B256), FollowError> {
        let (node, blocks) = (self.node.clone(), self.blocks()?);
        let is_there = move |&(number, hash): &(u64, B256)| {
            Ok(node.block(number)?.is_some_and(|block| block.hash == hash))
        };
        let common = blocking(move || {
            for block in blocks {
                if is_there(&block)? {
                    return Ok(Some(block));
                }
            }
            Ok::<_, ChainNodeError>(None)
        });
        common.await?.ok_or(FollowError::OtherChain)
    }

    /// Forgets the movements in blocks that the chain no longer has.
    async fn revert(&self, account: Account) -> Result<(), FollowError> {
        let (key, common) = (self.money.key(), self.common().await?);
        tracing::warn!(block = common.0, "the chain has replaced the blocks after this one");
        let revert = move |it: &WriteTransaction, now| revert(it, key, account, common, now);
        Ok(self.ledger.follow_coins(revert).await?)
    }
}

fn all(key: Key) -> RangeInclusive<Place> {
    (key, 0, 0)..=(key, u64::MAX, u64::MAX)
}

/// Asks for the account, and for the balance that it has already.
fn start(
    node: &ChainNode,
    money: IssuedMoney,
) -> Result<(Account, (u64, u64, Movement)), FollowError> {
    let IssuedMoney { token, receiver, .. } = money;
    node.require(token)?;
    let block = node.newest()?;
    let known = node.view(token, &Contract::accountOfCall { owner: receiver }, block.hash)?;
    if known.number == 0 {
        return Err(FollowError::NotAllowed { token, receiver });
    }
    let decimals = node.view(token, &Contract::decimalsCall {}, block.hash)?;
    let balance = balance(known.balance, decimals, token)?;
    let number = block.number.to();
    let account = Account {
        name: node.view(token, &Contract::nameCall {}, block.hash)?,
        decimals,
        number: known.number,
        read: (number, block.hash),
        balance,
    };
    let first = Movement {
        at: block.timestamp.to(),
        amount: balance,
        other: Address::ZERO,
        transaction: B256::ZERO,
        invoice: None,
        block: block.hash,
    };
    Ok((account, (number, FIRST, first)))
}

/// Asks for the transfers after the last block of an account.
fn news(node: &ChainNode, money: IssuedMoney, account: &Account) -> Result<News, FollowError> {
    let IssuedMoney { token, receiver, .. } = money;
    let (newest, (read, hash)) = (node.newest()?, account.read);
    if newest.hash == hash {
        return Ok(News::Nothing);
    }
    // The node may have lost its newest blocks, for example in a crash, and fetch them again.
    if newest.number.to::<u64>() < read {
        return Ok(News::Fewer);
    }
    if node.block(read)?.is_none_or(|block| block.hash != hash) {
        return Ok(News::Replaced);
    }
    let last = newest.number.to::<u64>().min(read.saturating_add(MAX_BLOCKS));
    let Some(block) = node.block(last)? else { return Ok(News::Nothing) };
    let (mut found, mut expected) = (Vec::new(), account.balance);
    let mut at = (read, 0);
    for transfer in node.token_transfers(token, receiver, read.saturating_add(1)..=last)? {
        if transfer.block != at.0 {
            let block = node.block(transfer.block)?.ok_or(FollowError::OtherChain)?;
            at = (transfer.block, block.timestamp.to());
        }
        let amount = decimal(transfer.units, account.decimals, token)?;
        let amount = if transfer.is_received { amount } else { -amount };
        expected = expected.checked_add(amount).ok_or(FollowError::TooMuch(token))?;
        let TokenTransfer { other, transaction, block_hash, .. } = transfer;
        let movement =
            Movement { at: at.1, amount, other, transaction, invoice: None, block: block_hash };
        found.push((transfer, movement));
    }
    let known = node.view(token, &Contract::accountOfCall { owner: receiver }, block.hash)?;
    let balance = balance(known.balance, account.decimals, token)?;
    if balance != expected {
        return Err(FollowError::Difference { token, receiver, expected, found: balance });
    }
    Ok(News::Blocks(block, found, balance))
}

fn balance(units: U96, decimals: u8, token: Address) -> Result<Decimal, FollowError> {
    decimal(units.to::<U256>(), decimals, token)
}

/// A number of units in tokens. The contract creates fewer than 2^96 units, and that many fit into a decimal number.
fn decimal(units: U256, decimals: u8, token: Address) -> Result<Decimal, FollowError> {
    let amount = i128::try_from(units).ok();
    let amount = amount.and_then(|it| Decimal::try_from_i128_with_scale(it, decimals.into()).ok());
    amount.ok_or(FollowError::TooMuch(token))
}

/// Writes movements with their blocks and events.
fn write(
    transaction: &WriteTransaction,
    money: IssuedMoney,
    account: &Account,
    movements: &[(u64, u64, Movement)],
) -> Result<(), StoreError> {
    let key = money.key();
    let mut table = transaction.open_table(MOVEMENTS)?;
    for (block, event, movement) in movements {
        store::put(&mut table, MOVEMENTS_NAME, (key, *block, *event), movement)?;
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
        // The clock of the chain can be ahead, and nothing moves in the future.
        movement.at = movement.at.min(now.time);
        if !transfer.is_received {
            let refund = money.refund(movement.other, -movement.amount);
            let asked = transaction.open_table(REFUNDS)?.get(refund)?.map(|it| it.value());
            movement.invoice = asked.map(InvoiceId);
        }
        let id = match transfer.tag {
            Some(tag) => by_tag(&transaction.open_table(record::INVOICES)?, tag)?,
            None => None,
        };
        if let Some(id) = id {
            let (event, paid) = (transfer.event, movement.clone());
            record::update(transaction, id, now, |record| {
                let offer = record.offers.iter().find(|offer| offer.token == money.token);
                let Some(offer) = offer else { return };
                let amount = IssuedAmount { amount: paid.amount, currency: money.currency };
                record.invoice.record(Payment {
                    source: PaymentSource::Issued {
                        transaction: paid.transaction.0,
                        event,
                        amount,
                    },
                    amount: record.invoice.terms.part_for(paid.amount, offer.price.amount),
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
    write(transaction, money, account, &movements)?;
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
    for entry in table.extract_from_if(
        (key, common.0.saturating_add(1), 0)..=(key, u64::MAX, u64::MAX),
        |_, _| true,
    )? {
        removed.push(store::decode::<Movement>(entry?.1.value(), MOVEMENTS_NAME)?);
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
