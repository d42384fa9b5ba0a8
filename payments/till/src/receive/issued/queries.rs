//! RPC queries for the merchant's stablecoin balance and transfers.
//!
//! The money is in a public token, or in a [confidential pool](crate::options::Method::Confidential), whose amounts the
//! merchant's view key decrypts.

use alloy_primitives::{Address, B256, U256};
use rust_decimal::Decimal;
use warpline_coin::{
    Block, ChainNode, ChainNodeError,
    confidential::{Pool, ViewKey, isOpenCall},
    issued::{IssuedMoney as Contract, TokenTransfer},
};

use super::{Account, IssuedMoney, Movement, PAYWALL_TAG};
use crate::{ledger::offers::units, receive::lag::Behind, store::StoreError};

/// The maximum block range of one log query.
pub(super) const MAX_BLOCKS: u64 = 1_000;
/// The log index that stands for the opening balance. No real log has it.
const OPENING_BALANCE_INDEX: u64 = u64::MAX;

/// Why the shop cannot follow an account.
#[derive(Debug, thiserror::Error)]
pub(super) enum FollowError {
    #[error(transparent)]
    Chain(#[from] ChainNodeError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Behind(#[from] Behind),
    #[error("{token} does not let {receiver} receive money: ask the issuer to allow this account")]
    NotAllowed { token: Address, receiver: Address },
    #[error(
        "`view_key` is not the key that {receiver} has in the pool {token}: write a new file with `warpline confidential view-key`"
    )]
    OtherKey { token: Address, receiver: Address },
    #[error("{0} is a confidential pool, so its entry in [[chain.tokens]] needs `view_key`")]
    NoKey(Address),
    #[error("{0} has more units than the shop can count")]
    TooMuch(Address),
    #[error(
        "according to the chain's node, {receiver} has {found} of {token}, but its transfers add up to {expected}. \
         Use a node that has all blocks"
    )]
    Difference { token: Address, receiver: Address, expected: Decimal, found: Decimal },
    #[error("the chain's node lacks the block {0}. If that lasts, use a node that has it")]
    NoBlock(u64),
    #[error("the node has another chain than before. Use the old one, or set up a new shop")]
    OtherChain,
    #[error(
        "the node has the chain {found}, but the settings say {expected}. Correct `id` in [chain]"
    )]
    WrongId { expected: u64, found: u64 },
}

impl FollowError {
    /// The error without secrets, such as a key in the address of the node. Payers can see it.
    pub(super) fn public(&self) -> String {
        match self {
            Self::NotAllowed { .. } | Self::OtherChain | Self::WrongId { .. } => self.to_string(),
            _ => "the shop cannot see the payments. Its log says why".to_owned(),
        }
    }
}

/// What a node says about the blocks after the last one.
pub(super) enum ChainUpdate {
    /// The last block is the final one.
    UpToDate(Block),
    /// The node has fewer blocks than before: up to this number.
    NodeBehind(u64),
    /// The chain has another block in the place of the last one.
    Reorged,
    /// Transfers up to a block, and the balance after it.
    Blocks(Block, Vec<(TokenTransfer, Movement)>, Decimal),
}

/// Fetches the account for the first poll, and its opening balance as (block number, log index,
/// movement).
pub(super) fn start(
    node: &ChainNode,
    money: IssuedMoney,
    key: Option<&ViewKey>,
) -> Result<(Account, (u64, u64, Movement)), FollowError> {
    let IssuedMoney { token, receiver, .. } = money;
    node.require(token)?;
    let block = node.newest()?;
    let source = Source::of(node, money, key)?;
    let public = source.pool.as_ref().map_or(token, |(it, _)| it.token);
    let known = node.view(public, &Contract::accountOfCall { owner: receiver }, block.hash);
    let known = known.map_err(|error| {
        if key.is_none() && Pool::open(node, token).is_ok() {
            FollowError::NoKey(token)
        } else {
            error.into()
        }
    })?;
    // The number 0 means that the token has not registered the account. Public payments need a
    // number for their per-invoice addresses. A pool needs none if the token is open to all
    // holders.
    if known.number == 0 && !(key.is_some() && node.view(public, &isOpenCall {}, block.hash)?) {
        return Err(FollowError::NotAllowed { token: public, receiver });
    }
    let decimals = node.view(public, &Contract::decimalsCall {}, block.hash)?;
    let balance = decimal(source.units(U256::ZERO, block.hash)?, decimals, token)?;
    let number = block.number.to();
    let account = Account {
        name: node.view(public, &Contract::nameCall {}, block.hash)?,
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
        is_sale: false,
        is_expense: false,
        block: block.hash,
    };
    Ok((account, (number, OPENING_BALANCE_INDEX, first)))
}

/// Asks for the transfers after the last block of an account.
pub(super) fn fetch_update(
    node: &ChainNode,
    money: IssuedMoney,
    key: Option<&ViewKey>,
    account: &Account,
) -> Result<ChainUpdate, FollowError> {
    let IssuedMoney { token, receiver, .. } = money;
    let (newest, (read, hash)) = (node.newest()?, account.read);
    if newest.hash == hash {
        return Ok(ChainUpdate::UpToDate(newest));
    }
    // The node may have lost its newest blocks, for example in a crash, and fetch them again.
    if newest.number.to::<u64>() < read {
        return Ok(ChainUpdate::NodeBehind(newest.number.to()));
    }
    if block_at(node, read)?.hash != hash {
        return Ok(ChainUpdate::Reorged);
    }
    let last = newest.number.to::<u64>().min(read.saturating_add(MAX_BLOCKS));
    let block = block_at(node, last)?;
    // The balance below would not show missing logs of a payment that the merchant has passed on.
    let node = &node.having(&block);
    let (mut found, mut expected) = (Vec::new(), account.balance);
    let mut at = (read, 0);
    let (source, blocks) = (Source::of(node, money, key)?, read.saturating_add(1)..=last);
    let transfers = match &source.pool {
        Some((pool, key)) => pool.transfers(key, receiver, blocks)?,
        None => node.token_transfers(token, receiver, blocks)?,
    };
    for transfer in transfers {
        if transfer.block != at.0 {
            at = (transfer.block, block_at(node, transfer.block)?.timestamp.to());
        }
        let amount = decimal(transfer.units, account.decimals, token)?;
        let amount = if transfer.is_received { amount } else { -amount };
        expected = expected.checked_add(amount).ok_or(FollowError::TooMuch(token))?;
        let TokenTransfer { other, transaction, block_hash, .. } = transfer;
        let movement = Movement {
            at: at.1,
            amount,
            other,
            transaction,
            invoice: None,
            is_sale: transfer.is_received && transfer.tag == Some(PAYWALL_TAG),
            is_expense: !transfer.is_received && transfer.tag.is_some(),
            block: block_hash,
        };
        found.push((transfer, movement));
    }
    let balance = decimal(
        source.units(units(expected, account.decimals), block.hash)?,
        account.decimals,
        token,
    )?;
    if balance != expected {
        return Err(FollowError::Difference { token, receiver, expected, found: balance });
    }
    Ok(ChainUpdate::Blocks(block, found, balance))
}

/// A block up to the final one. A node that lacks it lags or has pruned it, which proves nothing about the chain.
pub(super) fn block_at(node: &ChainNode, number: u64) -> Result<Block, FollowError> {
    node.block(number)?.ok_or(FollowError::NoBlock(number))
}

/// The contract that holds the balance: the public token, or `pool`.
struct Source<'a> {
    node: &'a ChainNode,
    money: IssuedMoney,
    pool: Option<(Pool, ViewKey)>,
}

impl<'a> Source<'a> {
    fn of(
        node: &'a ChainNode,
        money: IssuedMoney,
        key: Option<&ViewKey>,
    ) -> Result<Self, FollowError> {
        let (Some(key), IssuedMoney { token, receiver, .. }) = (key, money) else {
            return Ok(Self { node, money, pool: None });
        };
        let (pool, at) = (Pool::open(node, token)?, node.newest()?.hash);
        if pool.holding(receiver, at)?.key() != Some(key.public()) {
            return Err(FollowError::OtherKey { token, receiver });
        }
        let key = pool.with_earlier_keys(key, receiver, at)?;
        Ok(Self { node, money, pool: Some((pool, key)) })
    }

    /// The balance after a block. A correct `guess` avoids the discrete-log search for an encrypted
    /// balance.
    fn units(&self, guess: U256, at: B256) -> Result<U256, FollowError> {
        let IssuedMoney { token, receiver, .. } = self.money;
        let Some((pool, key)) = &self.pool else {
            return Ok(self
                .node
                .view(token, &Contract::accountOfCall { owner: receiver }, at)?
                .balance
                .to());
        };
        let holding = pool.holding(receiver, at)?;
        if key.has_total(&holding, guess.saturating_to()) {
            return Ok(guess);
        }
        let (available, pending) = key
            .available(&holding)
            .zip(key.pending(&holding))
            .ok_or(FollowError::TooMuch(token))?;
        Ok(U256::from(available) + U256::from(pending))
    }
}

/// A number of units in tokens. The contract creates fewer than 2^96 units, and that many fit into a decimal number.
fn decimal(units: U256, decimals: u8, token: Address) -> Result<Decimal, FollowError> {
    let amount = i128::try_from(units).ok();
    let amount = amount.and_then(|it| Decimal::try_from_i128_with_scale(it, decimals.into()).ok());
    amount.ok_or(FollowError::TooMuch(token))
}
