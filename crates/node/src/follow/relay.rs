//! Relays the mempool to the [peers](super::Peers), with its blobs.
//!
//! The node offers hashes, and sends the transactions that a peer lacks. So none goes round in a circle. The mempool is
//! the only queue: each waiting transaction is offered again after growing pauses.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use alloy_primitives::{
    B256, U64,
    map::{B256Map, B256Set},
};
use futures_util::future::join_all;
use serde_json::json;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use warpline_replay::{FetchError, RpcRequest, TransportError, ask};

use super::{Connection, Peers, RETRY_BACKOFF};
use crate::{
    Concern,
    pool::{Pool, PooledTransaction},
};

pub(crate) const OFFER_METHOD: &str = "eth_offerTransactions";
/// The most hashes of one offer.
pub(crate) const MAX_OFFERED: usize = 4096;
/// A batch ends with this number of transactions, or after this size.
const BATCH_TRANSACTIONS: usize = 100;
const BATCH_BYTES: usize = 1 << 20;
/// New transactions gather for this time after a round.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// The pause between two offers of a transaction doubles within these limits.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LAST_PAUSE: Duration = Duration::from_secs(32);
/// The node is not ready if no peer has heard its offers for this time.
const MAX_SILENCE: Duration = Duration::from_secs(60);
const _: () = assert!(LAST_PAUSE.as_secs() < MAX_SILENCE.as_secs());

/// The state of the relay to one peer.
#[derive(Default)]
struct Offers {
    /// For each waiting transaction, the time of the last offer and the pause after it.
    last: B256Map<(Instant, Duration)>,
    /// Whether the last round has reached the peer; `None` before the first.
    is_reached: Option<bool>,
    /// When the log has last named a refusal.
    reported: Option<Instant>,
}

impl Offers {
    /// The transactions to offer now. Those of a sender are in order.
    fn due(
        &mut self,
        waiting: Vec<Arc<PooledTransaction>>,
        now: Instant,
    ) -> Vec<Arc<PooledTransaction>> {
        let (before, mut due) = (std::mem::take(&mut self.last), waiting);
        due.retain(|it| {
            let offer =
                before.get(it.hash()).inspect(|offer| _ = self.last.insert(*it.hash(), **offer));
            offer.is_none_or(|(last, pause)| *last + *pause <= now)
        });
        // Repetitions must not hold up new transactions.
        due.sort_by_cached_key(|it| (before.get(it.hash()).map(|offer| offer.0), it.nonce()));
        due.truncate(MAX_OFFERED);
        due.sort_by_key(|it| it.nonce());
        due
    }

    /// Sends the transactions that the peer lacks. A peer without [`OFFER_METHOD`] gets all of `due`. Returns the
    /// peer's error message if it refuses a transaction at the third offer.
    fn send(
        &mut self,
        peer: &Connection,
        due: &[Arc<PooledTransaction>],
    ) -> Result<Option<String>, TransportError> {
        let hashes: Vec<B256> = due.iter().map(|it| *it.hash()).collect();
        let lacking: Option<B256Set> = match ask(peer, OFFER_METHOD, json!([hashes])) {
            // A proxy can reject an unknown method with any HTTP status.
            Err(FetchError::Transport(_)) => {
                ask::<String>(peer, "eth_chainId", json!([])).map(|_| None)?
            }
            answer => answer.ok(),
        };
        // A batch that always fails, for example for its size, must not come again with each new transaction.
        let now = Instant::now();
        for hash in hashes {
            let pause =
                self.last.get(&hash).map_or(FIRST_PAUSE, |(_, pause)| LAST_PAUSE.min(2 * *pause));
            self.last.insert(hash, (now, pause));
        }
        let is_lacking = |it: &&Arc<PooledTransaction>| {
            lacking.as_ref().is_none_or(|all| all.contains(it.hash()))
        };
        let (mut rest, mut refusal) = (due.iter().filter(is_lacking).peekable(), None);
        while rest.peek().is_some() {
            let (mut batch, mut pauses, mut bytes) = (Vec::new(), Vec::new(), 0);
            while let Some(next) =
                rest.next_if(|_| batch.len() < BATCH_TRANSACTIONS && bytes < BATCH_BYTES)
            {
                let raw = next.encode();
                bytes += raw.len();
                batch.push(RpcRequest { method: "eth_sendRawTransaction", params: json!([raw]) });
                pauses.push(self.last[next.hash()].1);
            }
            let mut third =
                peer.send(&batch)?.into_iter().zip(pauses).filter(|it| it.1 == 4 * FIRST_PAUSE);
            refusal = refusal
                .or(third
                    .find_map(|it| Some(it.0.err()?.message).filter(|it| !it.contains("known"))));
        }
        Ok(refusal)
    }
}

impl Peers {
    /// Runs until it is dropped. Each peer has its own pace.
    pub(crate) async fn relay(&self) -> Infallible {
        join_all((0..self.all.len()).map(|index| self.relay_to(index))).await;
        pending().await
    }

    async fn relay_to(&self, index: usize) -> Infallible {
        let mut offers = Offers::default();
        loop {
            let (mut arrivals, this) = (self.sequencer.arrivals(), self.clone());
            let round = spawn_blocking(move || (this.relay_round(index, &mut offers), offers));
            let count;
            (count, offers) = round.await.unwrap_or_default();
            sleep(if offers.is_reached == Some(false) { RETRY_BACKOFF } else { ROUND_PAUSE }).await;
            if count < MAX_OFFERED {
                let _ = timeout(FIRST_PAUSE, arrivals.recv()).await;
            }
        }
    }

    /// Makes one offer, and reports its outcome. Returns the number of its transactions.
    fn relay_round(&self, index: usize, offers: &mut Offers) -> usize {
        let (waiting, health) =
            (self.sequencer.with_pool(Pool::transactions), self.reader.health());
        if waiting.is_empty() {
            health.clear(Concern::Relay);
        }
        let due = offers.due(waiting, Instant::now());
        if due.is_empty() {
            return 0;
        }
        health.raise_after(
            Concern::Relay,
            MAX_SILENCE,
            "transactions wait, and no peer of `--follow` takes them",
        );
        let (connection, peer) = (&self.all[index].connection, self.position(index));
        let checked = if offers.is_reached == Some(true) { Ok(()) } else { self.check(connection) };
        let sent = checked
            .and_then(|()| offers.send(connection, &due))
            .inspect(|_| health.clear(Concern::Relay));
        match (offers.is_reached.replace(sent.is_ok()), sent) {
            (None | Some(true), Err(error)) => {
                tracing::warn!(peer, %error, "cannot relay transactions to the --http.port of a peer");
            }
            (Some(false), Ok(_)) => tracing::info!(peer, "a peer gets transactions again"),
            (_, Ok(Some(reason))) if offers.reported.is_none_or(|at| at.elapsed() > LAST_PAUSE) => {
                tracing::warn!(peer, reason, "a peer keeps refusing a transaction");
                offers.reported = Some(Instant::now());
            }
            _ => {}
        }
        due.len()
    }

    /// Fails if a peer answers, but could never bring a transaction into the chain.
    fn check(&self, peer: &Connection) -> Result<(), TransportError> {
        let own = self.sequencer.chain_config().chain_id();
        let id: U64 = ask(peer, "eth_chainId", json!([]))?;
        if id != U64::from(own) {
            return Err(format!("it has chain id {id}, and not {own}").into());
        }
        let lacking = ask::<Vec<B256>>(peer, OFFER_METHOD, json!([[self.sequencer.shared.id]]));
        if lacking.is_ok_and(|it| it.is_empty()) {
            Err("it is this node itself".into())
        } else {
            Ok(())
        }
    }
}
