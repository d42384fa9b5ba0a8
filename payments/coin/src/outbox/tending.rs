//! The one loop that repeats lost transactions, and raises fees that have become too low.

use std::{
    collections::HashMap,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use alloy_consensus::TxEip1559;
use alloy_primitives::{B256, U64, U256};
use serde::Deserialize;
use serde_json::json;

use super::{
    Open, Outbox, OutboxError,
    fees::{Prices, fee_at},
};
use crate::{ChainNodeError, SignedTransaction, WEI_PER_SAT, safeguards::MAX_GAS_PRICE_ENV};

/// The shortest time between two rounds that waiting senders start.
const INTERVAL: Duration = Duration::from_millis(500);

/// Why no block will take a nonce.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("it needs {0} wei for each unit of gas. Wait, or raise {MAX_GAS_PRICE_ENV}")]
    Cap(u128),
    #[error("it needs a fee of up to {} sat, which exceeds its budget. {remedy}", sat(fee))]
    Budget { fee: U256, remedy: &'static str },
    #[error("it needs a fee of up to {} sat. Send coins to the account", sat(.0))]
    Funds(U256),
    #[error("the chain's node refuses it: {0}")]
    Refused(String),
    #[error("it waits behind the nonce {0}, for which the node has no transaction")]
    Gap(u64),
    #[error(
        "it waits behind {0}, which offers too low a fee. Replace that in the wallet that sent it"
    )]
    Foreign(B256),
}

fn sat(wei: &U256) -> U256 {
    wei.div_ceil(U256::from(WEI_PER_SAT))
}

/// A nonce without a deadline that holds up an intent with one.
pub(super) struct Blocker {
    pub(super) nonce: u64,
    /// The transaction with that nonce that a mempool may have.
    pub(super) rival: Option<TxEip1559>,
}

/// What one round knows about the account.
struct Round {
    prices: Prices,
    /// The first nonce that the node lacks.
    pending: u64,
    /// The wei that the transactions with lower nonces leave.
    funds: U256,
    refusals: HashMap<B256, String>,
}

impl Outbox {
    /// Repeats the lost transactions of all senders of the account, raises their fees, and updates the
    /// [`concerns`](Self::concerns). Without open intents, it asks the node nothing.
    ///
    /// # Errors
    /// Fails if the node or a store does.
    pub fn tend(&self) -> Result<(), OutboxError> {
        self.round().map(drop)
    }

    /// Does [`tend`](Self::tend), unless a sender of the account has just done so.
    ///
    /// # Errors
    /// Fails if the node or a store does.
    pub fn tend_if_due(&self) -> Result<(), OutboxError> {
        if is_due(&mut self.account.tended_at.lock()) { self.tend() } else { Ok(()) }
    }

    pub(super) fn round(&self) -> Result<Option<Blocker>, OutboxError> {
        let _turn = self.account.turn.lock();
        let (mut open, read) = self.open_intents();
        let found = read.map_err(OutboxError::from).and_then(|()| self.advance(&mut open));
        let waiting = open.iter().map(|it| (it.newest.nonce, it.intent.deadline));
        match &found {
            Ok(found) => {
                let obstacle = found.as_ref().map(|(obstacle, _)| obstacle.to_string());
                self.account.concerns.update(waiting, obstacle, None);
            }
            Err(error) => self.account.concerns.update(waiting, None, Some(error.to_string())),
        }
        Ok(found?.and_then(|(_, blocker)| blocker))
    }

    /// Leaves the intents in `open` that are not final. Returns the first obstacle.
    fn advance(
        &self,
        open: &mut Vec<Open>,
    ) -> Result<Option<(Obstacle, Option<Blocker>)>, OutboxError> {
        if open.is_empty() {
            return Ok(None);
        }
        let (node, address) = (&self.node, self.key.address);
        let (chain_id, latest) = (node.chain_id()?, node.latest()?);
        self.account.concerns.set_chain_time(latest.timestamp.to());
        let settled = node.nonce_at(address, &node.newest()?)?;
        self.account.final_nonce.store(settled, Relaxed);
        open.retain(|it| it.newest.chain_id == chain_id && it.newest.nonce >= settled);
        let mut next = node.nonce_at(address, &latest)?;
        let waiting = open.partition_point(|it| it.newest.nonce < next);
        if waiting == open.len() {
            self.account.refusals.lock().clear();
            return Ok(None);
        }
        let (prices, funds) = (node.prices()?, node.funds_at(address, latest.hash)?);
        let pending = node.transactions_of(address, "pending")?;
        let mut round = Round { prices, funds, pending, refusals: HashMap::new() };
        let urgent = open.iter().rfind(|it| it.intent.deadline.is_some()).map(|it| it.newest.nonce);
        let mut first = None;
        for rivals in open[waiting..].chunk_by_mut(|a, b| a.newest.nonce == b.newest.nonce) {
            let nonce = rivals[0].newest.nonce;
            for unknown in next..nonce {
                if first.is_some() {
                    break;
                }
                first = self.inspect(unknown, &round)?;
            }
            next = nonce + 1;
            let is_cancelled = self.cancels(&rivals[0]);
            let count = if is_cancelled { 1 } else { rivals.len() };
            let mut obstacles = Vec::new();
            for it in &mut rivals[..count] {
                obstacles.push(self.push(it, &mut round)?);
            }
            let dearest = rivals.iter().map(|it| &it.newest).max_by_key(|it| it.max_fee_per_gas);
            if first.is_none() && obstacles.iter().all(Option::is_some) {
                let may_go = !is_cancelled && rivals.iter().all(|it| it.intent.deadline.is_none());
                let blocker = may_go.then(|| Blocker { nonce, rival: dearest.cloned() });
                first = obstacles.swap_remove(0).map(|it| (it, blocker));
            }
            let cost = dearest.map(|it| it.value.saturating_add(fee_at(it, it.max_fee_per_gas)));
            round.funds = round.funds.saturating_sub(cost.unwrap_or_default());
        }
        *self.account.refusals.lock() = round.refusals;
        // A cancellation helps only if the cap lets it into a block.
        let helps =
            |it: &Blocker| urgent > Some(it.nonce) && prices.least(it.rival.as_ref()) <= prices.cap;
        Ok(first.map(|(obstacle, blocker)| (obstacle, blocker.filter(helps))))
    }

    /// Looks at a nonce that no store has.
    fn inspect(
        &self,
        nonce: u64,
        round: &Round,
    ) -> Result<Option<(Obstacle, Option<Blocker>)>, ChainNodeError> {
        if nonce >= round.pending {
            return Ok(Some((Obstacle::Gap(nonce), Some(Blocker { nonce, rival: None }))));
        }
        Ok(self.in_mempool(nonce)?.and_then(|signed| {
            let rival = signed.fields().filter(|it| !round.prices.are_met_by(it))?;
            Some((Obstacle::Foreign(signed.hash), Some(Blocker { nonce, rival: Some(rival) })))
        }))
    }

    /// The account's transaction with this nonce; `None` also if the node lacks the methods to find it.
    pub(super) fn in_mempool(
        &self,
        nonce: u64,
    ) -> Result<Option<SignedTransaction>, ChainNodeError> {
        #[derive(Deserialize)]
        struct Found {
            hash: B256,
        }
        let params = json!([self.key.address, U64::from(nonce)]);
        let found = self.node.ask_if_offered("eth_getTransactionBySenderAndNonce", params)?;
        let Some(Found { hash }) = found else { return Ok(None) };
        let encoded = self.node.ask_if_offered("eth_getRawTransactionByHash", json!([hash]))?;
        let signed = encoded.map(|encoded| SignedTransaction { encoded, hash, nonce });
        // The node must not make up a transaction, because the outbox may sign its call.
        Ok(signed.filter(|it| it.is_signed_by(self.key.address)))
    }

    /// Gives an intent the fee that it needs, and makes sure that the node has it.
    fn push(&self, open: &mut Open, round: &mut Round) -> Result<Option<Obstacle>, OutboxError> {
        let nonce = open.newest.nonce;
        let obstacle = self.reprice(open, round)?;
        // The mempool may have an earlier version, or a transaction that a cancellation must displace.
        if nonce < round.pending && open.intent.replacements.is_empty() && !self.cancels(open) {
            return Ok(obstacle);
        }
        let refusal = match self.node.broadcast(open.intent.newest()) {
            Ok(_) => None,
            Err(ChainNodeError::Refused { message, .. }) => Some(message),
            Err(error) => return Err(error.into()),
        };
        if nonce >= round.pending {
            round.pending = self.node.transactions_of(self.key.address, "pending")?;
        }
        // A node also refuses a transaction that it has already.
        let refusal = refusal.filter(|_| nonce >= round.pending);
        round.refusals.extend(refusal.clone().map(|it| (open.intent.newest().hash, it)));
        Ok(obstacle.or(refusal.map(Obstacle::Refused)))
    }

    /// Stores a new version if the fee is too low, or if it is more than the account has.
    fn reprice(&self, open: &mut Open, round: &Round) -> Result<Option<Obstacle>, OutboxError> {
        let (old, prices) = (&open.newest, round.prices);
        let spare = round.funds.saturating_sub(old.value);
        let is_too_high = old.nonce >= round.pending && fee_at(old, old.max_fee_per_gas) > spare;
        if prices.are_met_by(old) && !is_too_high {
            return Ok(None);
        }
        let rival = (!is_too_high).then_some(old);
        let (least, budget) = (prices.least(rival), open.store.budget(open.id)?);
        let new = prices.offer(old.clone(), rival, budget.min(spare));
        if new.max_fee_per_gas < least {
            let fee = fee_at(old, least);
            return Ok(Some(match () {
                () if least > prices.cap => Obstacle::Cap(least),
                () if fee > spare => Obstacle::Funds(fee),
                () => Obstacle::Budget { fee, remedy: open.store.remedy() },
            }));
        }
        let mut intent = open.intent.clone();
        intent.replacements.push(SignedTransaction::sign(&self.key, new.clone()));
        if open.store.replace(open.id, intent.clone())? {
            (open.intent, open.newest) = (intent, new);
        }
        Ok(None)
    }
}

/// Whether the next round may start. If so, `last` becomes now.
pub(super) fn is_due(last: &mut Option<Instant>) -> bool {
    let is_due = last.is_none_or(|it| it.elapsed() >= INTERVAL);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}
