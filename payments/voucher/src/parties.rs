//! Remembers which payers a stablecoin's issuer lets pay, so that a voucher needs no call of its own.
//!
//! Vouchers move no token, so they would otherwise bypass a frozen account. While vouchers arrive,
//! the seller looks for the issuer's events once a second, and forgets all verdicts after one. So
//! a freeze takes effect within a second of its block.

use std::collections::{BTreeSet, HashSet};

use alloy_primitives::{Address, U64};
use alloy_sol_types::{SolEvent as _, sol};
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::{sync::Mutex, task::spawn_blocking};
use warpline_coin::{
    Block, ChainNode, ChainNodeError,
    issued::IssuedMoney::{Allowed, Frozen},
};

use crate::{Chain, abi::ChannelConfig};

sol! {
    event PauseChanged(address indexed sender, bool isPaused);
}

/// All verdicts end at this age in seconds, in case a token has other events.
const MAX_AGE_S: u64 = 60;
/// Upper bound on the blocks of one query for events.
const MAX_BLOCKS: u64 = 1_000;

#[derive(Default)]
pub(crate) struct Parties(Mutex<Verdicts>);

#[derive(Default)]
struct Verdicts {
    /// The token, the payer and the receiver of the transfers that the issuer permits.
    permitted: HashSet<[Address; 3]>,
    tokens: BTreeSet<Address>,
    /// The newest block whose events are known.
    head: Option<Block>,
    polled_at: Option<u64>,
    started_at: u64,
}

impl Parties {
    /// Checks that the issuer would let the payer pay the receiver. `now` is in monotonic seconds.
    pub(crate) async fn check(
        &self,
        chain: &Chain,
        config: &ChannelConfig,
        now: u64,
    ) -> Result<(), ChainNodeError> {
        let parties = [config.token, config.payer, config.receiver];
        let mut verdicts = self.0.lock().await;
        if verdicts.polled_at.is_none_or(|it| it < now) {
            verdicts.poll(chain.node(), now).await;
        }
        if verdicts.permitted.contains(&parties) {
            return Ok(());
        }
        let polled_at = verdicts.polled_at;
        drop(verdicts);
        let (chain, config) = (chain.clone(), config.clone());
        spawn_blocking(move || chain.check_parties(&config)).await.expect("it does not panic")?;
        let mut verdicts = self.0.lock().await;
        // A poll in between may have passed the event that ends this verdict.
        if verdicts.polled_at == polled_at {
            verdicts.permitted.insert(parties);
            verdicts.tokens.insert(parties[0]);
        }
        Ok(())
    }
}

impl Verdicts {
    /// Forgets the verdicts, unless the node shows that no issuer has acted since the last poll.
    async fn poll(&mut self, node: &ChainNode, now: u64) {
        let is_recent = now < self.started_at + MAX_AGE_S && !self.tokens.is_empty();
        let (node, tokens, last) =
            (node.clone(), self.tokens.clone(), self.head.filter(|_| is_recent));
        let look = move || {
            let head = node.latest().ok()?;
            Some((
                head,
                last.is_some_and(|it| is_quiet(&node, &tokens, &it, &head).unwrap_or(false)),
            ))
        };
        let found = spawn_blocking(look).await.expect("it does not panic");
        if !matches!(found, Some((_, true))) {
            *self = Self { started_at: now, ..Self::default() };
        }
        (self.head, self.polled_at) = (found.map(|(head, _)| head), Some(now));
    }
}

/// Whether `head` follows `last` without an event that can block a payment.
fn is_quiet(
    node: &ChainNode,
    tokens: &BTreeSet<Address>,
    last: &Block,
    head: &Block,
) -> Result<bool, ChainNodeError> {
    if head.hash == last.hash {
        return Ok(true);
    }
    let number = last.number.to::<u64>();
    if head.number > U64::from(number.saturating_add(MAX_BLOCKS))
        || node.block(number)?.is_none_or(|it| it.hash != last.hash)
    {
        return Ok(false);
    }
    let topics = [[Frozen::SIGNATURE_HASH, Allowed::SIGNATURE_HASH, PauseChanged::SIGNATURE_HASH]];
    let (first, last) = (U64::from(number.saturating_add(1)), head.number);
    let filter =
        json!([{ "address": tokens, "topics": topics, "fromBlock": first, "toBlock": last }]);
    Ok(node.ask::<Vec<IgnoredAny>>("eth_getLogs", filter)?.is_empty())
}
