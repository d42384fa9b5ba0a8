//! What contracts have moved for an account: ERC-20 tokens, money in the confidential [`Pool`], and the collateral of
//! a liquidated loan. Only the browser decrypts confidential amounts.

use std::{cmp::Reverse, ops::RangeInclusive, sync::Arc};

use alloy_primitives::{Address, B256, U256, hex};
use alloy_sol_types::{SolEvent as _, sol};
use anyhow::{Context as _, ensure};
use axum::Router;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use warpline_coin::{
    ChainNodeError,
    confidential::{Contract::ContractEvents as PoolEvent, Pool, bytes_of},
    issued::Log,
};
use warpline_input::CheckedAddress;

use super::{Page, api::json_route};

/// An answer ends with the block that has this row.
const PAGE_ROWS: usize = 20;
const MAX_CONTRACTS: usize = 64;
const FIRST_RANGE_BLOCKS: u64 = 16;

sol! {
    interface Market {
        event Liquidated(address indexed user, address indexed liquidator, uint256 paid, uint256 collateral, uint256 loss);
        function collateralOf(address user) returns (uint256);
    }
}

pub(super) fn routes() -> Router<Arc<Page>> {
    Router::new()
        .route("/wallet/movements", json_route(movements))
        .route("/wallet/pool-version", json_route(pool_version))
}

fn pool_version(page: &Page, _: serde::de::IgnoredAny) -> anyhow::Result<Value> {
    Ok(Pool::open(&page.node, page.pool.context("this operator offers no pool")?)?.version.into())
}

#[derive(Deserialize)]
struct MovementsParams {
    account: CheckedAddress,
    contracts: Vec<CheckedAddress>,
    /// The search leaves out this block and earlier ones.
    #[serde(default)]
    after: u64,
    up_to: Option<u64>,
}

#[derive(Serialize)]
struct Row {
    contract: Address,
    block: u64,
    /// The number of the event in its block.
    event: u64,
    transaction: B256,
    /// In Unix seconds.
    time: u64,
    #[serde(flatten)]
    movement: Movement,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Movement {
    /// `amount` is a decimal number, or a ciphertext in hexadecimal.
    Transfer { is_received: bool, other: String, amount: String },
    /// `left` is the collateral after the block, if the node still has that state.
    Liquidation { repaid: U256, taken: U256, left: Option<U256> },
}

impl Movement {
    fn transfer(is_received: bool, other: Address, amount: String) -> Self {
        Self::Transfer { is_received, other: other.to_string(), amount }
    }
}

impl Row {
    fn of(contract: Address, log: &Log, movement: Movement) -> Self {
        let block = log.block_number.to();
        let event = log.log_index.to();
        Self { contract, block, event, transaction: log.transaction_hash, time: 0, movement }
    }
}

/// A contract, with the way in which its events are read.
enum Source {
    Token(Address),
    Pool(Box<Pool>),
    Market(Address),
}

/// Returns all movements in the blocks after `from` and up to `to`, the newest first. With the hashes of `after` and
/// `to`, the browser sees whether an answer continues its last one.
fn movements(page: &Page, params: MovementsParams) -> anyhow::Result<Value> {
    let MovementsParams { account: CheckedAddress(account), contracts, after, up_to } = params;
    ensure!(contracts.len() <= MAX_CONTRACTS, "name at most {MAX_CONTRACTS} contracts");
    let open = |CheckedAddress(contract)| {
        anyhow::Ok(match Some(contract) {
            pool if pool == page.pool => Source::Pool(Box::new(Pool::open(&page.node, contract)?)),
            market if market == page.market => Source::Market(contract),
            _ => Source::Token(contract),
        })
    };
    let sources: Vec<_> = contracts.into_iter().map(open).collect::<Result<_, _>>()?;
    let newest = page.node.newest()?.number.to::<u64>();
    let to = up_to.map_or(newest, |block| block.min(newest));

    // The ranges grow, so that a busy account costs little, and an idle one few requests.
    let mut from = to;
    let mut length = FIRST_RANGE_BLOCKS;
    let mut rows = Vec::new();
    let mut is_pruned = false;
    while from > after && rows.len() < PAGE_ROWS && !is_pruned {
        let before = from.saturating_sub(length).max(after);
        let read = |source: &Source| source.rows(page, account, before + 1..=from);
        match sources.iter().map(read).collect::<Result<Vec<_>, _>>() {
            Err(ChainNodeError::Refused { .. }) => is_pruned = true,
            found => {
                rows.extend(found?.into_iter().flatten());
                from = before;
            }
        }
        length = length.saturating_mul(4);
    }
    rows.sort_by_key(|row| Reverse((row.block, row.event)));
    if let Some(last) = rows.get(PAGE_ROWS - 1) {
        from = last.block - 1;
        rows.retain(|row| row.block > from);
    }

    for rows in rows.chunk_by_mut(|a, b| a.block == b.block) {
        let block = page.node.block(rows[0].block)?.context("the node has lost a block")?;
        rows.iter_mut().for_each(|row| row.time = block.timestamp.to());
    }
    let hash_of = |number| anyhow::Ok(page.node.block(number)?.map(|block| block.hash));
    let after_hash = if after > 0 { hash_of(after)? } else { None };
    Ok(json!({
        "rows": rows,
        "from": from,
        "to": to,
        "after_hash": after_hash,
        "to_hash": hash_of(to)?,
        "is_pruned": is_pruned,
    }))
}

impl Source {
    fn rows(
        &self,
        page: &Page,
        account: Address,
        blocks: RangeInclusive<u64>,
    ) -> Result<Vec<Row>, ChainNodeError> {
        let mut rows = Vec::new();
        match *self {
            Self::Token(contract) => {
                let transfers = page.node.token_transfers(contract, account, blocks)?;
                // Address poisoning uses transfers of nothing.
                for found in transfers.into_iter().filter(|found| !found.units.is_zero()) {
                    let amount = found.units.to_string();
                    rows.push(Row {
                        contract,
                        block: found.block,
                        event: found.event,
                        transaction: found.transaction,
                        time: 0,
                        movement: Movement::transfer(found.is_received, found.other, amount),
                    });
                }
            }
            Self::Pool(ref pool) => {
                for (log, event) in pool.events_of(account, blocks)? {
                    let movement = pool_movement(pool.address, account, event);
                    rows.extend(movement.map(|movement| Row::of(pool.address, &log, movement)));
                }
            }
            Self::Market(market) => {
                let topics = json!([Market::Liquidated::SIGNATURE_HASH, account.into_word()]);
                for log in page.node.logs(market, &topics, blocks)? {
                    let Market::MarketEvents::Liquidated(event) = log.decode()?;
                    let call = Market::collateralOfCall { user: account };
                    let left = page.node.view(market, &call, log.block_hash).ok();
                    let movement =
                        Movement::Liquidation { repaid: event.paid, taken: event.collateral, left };
                    rows.push(Row::of(market, &log, movement));
                }
            }
        }
        Ok(rows)
    }
}

fn pool_movement(pool: Address, account: Address, event: PoolEvent) -> Option<Movement> {
    Some(match event {
        PoolEvent::Deposited(event) => Movement::transfer(true, pool, event.amount.to_string()),
        PoolEvent::Withdrawn(event) => Movement::transfer(false, pool, event.amount.to_string()),
        PoolEvent::Paid(event) if event.from != event.to => {
            let is_received = event.to == account;
            let other = if is_received { event.from } else { event.to };
            Movement::transfer(is_received, other, hex::encode_prefixed(bytes_of(&event.amount)))
        }
        _ => return None,
    })
}
