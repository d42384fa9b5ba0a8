//! The [`Fees`] that LDK gets from its relay.
//!
//! LDK Node reads no blocks, and does not start, unless its request for fee rates succeeds. So the relay answers it
//! from memory, and a thread of its own asks the sources. The rates are the first of these that exist:
//!
//! 1. the estimates of the first source that has any,
//! 2. the last estimates, for six hours,
//! 3. [fixed rates](FALLBACK_SAT_PER_VB).
//!
//! LDK closes a channel whose peer pays less than the rate for 144 or 1,008 blocks. So these two rates are the
//! lowest possible, unless a source has just estimated them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use bitcoin::Network;
use parking_lot::Mutex;
use warpline_http::{Lookup, RouteFailure};
use warpline_till::{FeeEstimates, routes::lightning::node};

use crate::{clock::now, servers::Server, upstream::BitcoinCore};

/// The confirmation targets of LDK Node, in blocks.
pub(crate) const TARGETS: [u16; 5] = [1, 6, 12, 144, 1_008];
/// Converts the unit of Bitcoin Core and Electrum.
pub(crate) const SAT_PER_VB_IN_BTC_PER_KVB: f64 = 100_000.0;
/// The rates for the first three targets without any estimate. LDK pays the first one for nothing, and only limits
/// dust with it. The others pay for claims, which LDK raises by a quarter at each step towards their deadline.
const FALLBACK_SAT_PER_VB: [(u16, f64); 3] = [(1, 32.0), (6, 20.0), (12, 10.0)];
/// From this target on, a rate is also the least that LDK accepts from a peer.
const PEER_MINIMUM_BLOCKS: u16 = 144;
const MIN_SAT_PER_VB: f64 = 1.0;
/// Estimates count as current for this long, unless a refresh fails.
const CURRENT_S: u64 = 3_600;
const MAX_AGE_S: u64 = 6 * 3_600;
const CORE_INTERVAL_S: u64 = 10;
const SERVER_INTERVAL_S: u64 = 900;
/// The interval while no server has estimates.
const RETRY_INTERVAL_S: u64 = 300;

/// A source with a connection of its own, so that a slow estimate delays no other request.
pub(crate) enum FeeSource {
    BitcoinCore(BitcoinCore),
    Server(Server),
}

pub(crate) struct Fees {
    sources: Vec<FeeSource>,
    network: Network,
    state: Mutex<State>,
    /// When the next refresh is due, in Unix seconds.
    due: AtomicU64,
    /// Whether estimates have replaced older or fixed rates since LDK has last asked.
    has_news: AtomicBool,
}

#[derive(Default)]
struct State {
    last_good: Option<Estimates>,
    /// Whether the last refresh has found estimates. `None` before the end of the first one.
    has_succeeded: Option<bool>,
    /// The routes that failed in the last refresh.
    failures: Vec<RouteFailure>,
    /// The least that the mempool of Bitcoin Core took in the last refresh, in sat/vB.
    mempool_min: Option<f64>,
}

struct Estimates {
    rates: FeeEstimates,
    source: String,
    /// Unix seconds.
    at: u64,
}

impl Fees {
    /// The sources are asked in their order.
    pub(crate) fn new(sources: Vec<FeeSource>, network: Network) -> Self {
        Self { sources, network, state: Mutex::default(), due: 0.into(), has_news: false.into() }
    }

    /// The rate for a confirmation within `blocks`. It never waits for a source.
    pub(crate) fn sat_per_vb(&self, blocks: u16) -> f64 {
        self.has_news.store(false, Relaxed);
        self.state.lock().sat_per_vb(blocks, now())
    }

    /// The least that LDK accepts from the peer of a channel with anchor outputs.
    pub(crate) fn mempool_min_sat_per_vb(&self) -> f64 {
        self.state.lock().mempool_min.unwrap_or(MIN_SAT_PER_VB)
    }

    pub(crate) fn has_news(&self) -> bool {
        self.has_news.load(Relaxed)
    }

    pub(crate) fn has_refreshed(&self) -> bool {
        self.state.lock().has_succeeded.is_some()
    }

    /// One sentence for each failed route, and one that says which rates are in use instead.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.state.lock().warnings(now())
    }

    /// Asks the sources if that is due, and blocks.
    pub(crate) fn refresh_if_due(&self) {
        let start = now();
        // A clock that was set back must not put the refresh off.
        let is_due = |due: u64| start >= due || due - start > SERVER_INTERVAL_S;
        let claim = |due| is_due(due).then_some(start + SERVER_INTERVAL_S);
        if self.due.try_update(Relaxed, Relaxed, claim).is_err() {
            return;
        }
        let interval_s = match (self.refresh(), self.sources.first()) {
            (_, Some(FeeSource::BitcoinCore(_))) => CORE_INTERVAL_S,
            (true, _) => SERVER_INTERVAL_S,
            (false, _) => RETRY_INTERVAL_S,
        };
        self.due.store(now() + interval_s, Relaxed);
    }

    /// Returns whether a source has estimates.
    pub(crate) fn refresh(&self) -> bool {
        let mut failures = Vec::new();
        let mut mempool_min = None;
        let found = self.sources.iter().find_map(|source| {
            let (name, route, rates) = match source {
                FeeSource::BitcoinCore(core) => {
                    match core.mempool_min_btc_per_kvb() {
                        Ok(rate) => mempool_min = mempool_min.or(plausible(rate)),
                        Err(error) => {
                            let cause = error.to_string();
                            failures.push(RouteFailure {
                                server: core.name(),
                                route: node::MEMPOOL_INFO,
                                cause,
                            });
                        }
                    }
                    (core.name(), node::FEES, estimates_of_core(core))
                }
                FeeSource::Server(server) => {
                    (server.name(), server.protocol().fee_route(), estimates_of_server(server))
                }
            };
            match rates.and_then(|rates| self.accept(rates)) {
                Ok(rates) => Some(Estimates { rates, source: name, at: now() }),
                Err(cause) => {
                    failures.push(RouteFailure { server: name, route, cause });
                    None
                }
            }
        });
        let has_succeeded = found.is_some();
        let mut state = self.state.lock();
        self.has_news.fetch_or(has_succeeded && state.current(now()).is_none(), Relaxed);
        let last_good = found.or(state.last_good.take());
        *state = State { last_good, has_succeeded: Some(has_succeeded), failures, mempool_min };
        has_succeeded
    }

    fn accept(&self, rates: Lookup<FeeEstimates>) -> Result<FeeEstimates, String> {
        let rates = match rates {
            Lookup::Found(rates) => Some(rates),
            // A test network often has too few transactions for an estimate, and then any rate confirms.
            Lookup::Absent(()) if self.network != Network::Bitcoin => {
                FeeEstimates::new([(1, MIN_SAT_PER_VB)])
            }
            Lookup::Absent(()) | Lookup::Unknown => None,
        };
        rates.ok_or_else(|| "it has no estimate".to_owned())
    }
}

impl State {
    fn current(&self, now: u64) -> Option<&Estimates> {
        self.younger_than(CURRENT_S, now).filter(|_| self.has_succeeded == Some(true))
    }

    fn younger_than(&self, age_s: u64, now: u64) -> Option<&Estimates> {
        self.last_good.as_ref().filter(|estimates| now.abs_diff(estimates.at) < age_s)
    }

    fn sat_per_vb(&self, blocks: u16, now: u64) -> f64 {
        let rate = if blocks >= PEER_MINIMUM_BLOCKS {
            // The rate of a shorter target would be too high.
            let for_as_long = |estimates: &Estimates| {
                estimates.rates.by_target().range(blocks..).next().map(|(_, rate)| *rate)
            };
            self.current(now).and_then(for_as_long)
        } else if let Some(estimates) = self.younger_than(MAX_AGE_S, now) {
            Some(estimates.rates.sat_per_vb(blocks))
        } else {
            let fixed = FALLBACK_SAT_PER_VB.iter().rfind(|(target, _)| *target <= blocks);
            fixed.map(|(_, rate)| rate.max(self.mempool_min.unwrap_or_default()))
        };
        rate.unwrap_or_default().max(MIN_SAT_PER_VB)
    }

    fn warnings(&self, now: u64) -> Vec<String> {
        let in_use = match (self.current(now), self.younger_than(MAX_AGE_S, now)) {
            (Some(_), _) if self.failures.is_empty() => return Vec::new(),
            (Some(estimates), _) => format!("the fee estimates of {}", estimates.source),
            (None, Some(estimates)) => {
                format!("the last fee estimates of {}, for at most six hours", estimates.source)
            }
            (None, None) => {
                let [_, (_, urgent), (_, other)] = FALLBACK_SAT_PER_VB;
                format!(
                    "fixed fee rates, because no source has given estimates: {urgent} sat/vB for an urgent claim, \
                     and {other} sat/vB for others. Add a source of blocks that has estimates"
                )
            }
        };
        let failures =
            self.failures.iter().map(|failure| format!("The Lightning node's source {failure}."));
        failures.chain([format!("The Lightning node uses {in_use}.")]).collect()
    }
}

/// `Absent` if the node answers that it has no estimate.
fn estimates_of_core(core: &BitcoinCore) -> Result<Lookup<FeeEstimates>, String> {
    core.blockchain_info().map_err(|error| error.to_string())?;
    let mut rates = Vec::new();
    for blocks in TARGETS {
        let rate = core.estimate_btc_per_kvb(blocks).map_err(|error| error.to_string())?;
        rates.extend(rate.map(|rate| (blocks, rate * SAT_PER_VB_IN_BTC_PER_KVB)));
    }
    Ok(FeeEstimates::new(rates).map_or(Lookup::Absent(()), Lookup::Found))
}

/// `Absent` if the server answers that it has no estimate.
fn estimates_of_server(server: &Server) -> Result<Lookup<FeeEstimates>, String> {
    server.check_network().map_err(|error| error.to_string())?;
    match server.fee_estimates(&TARGETS) {
        Ok(rates) => Ok(Lookup::Found(rates)),
        Err(warpline_till::SourceError::NoEstimate { .. }) => Ok(Lookup::Absent(())),
        Err(error) => Err(error.to_string()),
    }
}

/// Converts to sat/vB, and refuses what no estimate could be.
fn plausible(btc_per_kvb: f64) -> Option<f64> {
    FeeEstimates::new([(1, btc_per_kvb * SAT_PER_VB_IN_BTC_PER_KVB)])
        .map(|rates| rates.sat_per_vb(1))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use warpline_harness::{Fault, FaultyProxy};
    use warpline_regtest::Regtest;

    use super::*;
    use crate::servers::Protocol;

    #[test]
    fn only_a_current_estimate_for_as_long_raises_what_a_peer_must_pay() {
        let state = |rates: &[(u16, f64)], has_succeeded| {
            let rates = FeeEstimates::new(rates.iter().copied()).unwrap();
            let last_good = Some(Estimates { rates, source: "a".to_owned(), at: 0 });
            State { last_good, has_succeeded: Some(has_succeeded), ..State::default() }
        };
        let whole = [(1, 90.0), (6, 60.0), (144, 30.0), (1_008, 8.0)];
        for (state, age_s, expected, words) in [
            (state(&whole, true), 0, [90.0, 60.0, 60.0, 30.0, 8.0], None),
            (state(&whole[..2], true), 0, [90.0, 60.0, 60.0, 1.0, 1.0], None),
            (
                state(&whole, false),
                0,
                [90.0, 60.0, 60.0, 1.0, 1.0],
                Some("last fee estimates of a"),
            ),
            (state(&whole, true), CURRENT_S, [90.0, 60.0, 60.0, 1.0, 1.0], Some("last fee")),
            (
                state(&whole, false),
                MAX_AGE_S,
                [32.0, 20.0, 10.0, 1.0, 1.0],
                Some("fixed fee rates"),
            ),
            (State::default(), 0, [32.0, 20.0, 10.0, 1.0, 1.0], Some("fixed fee rates")),
        ] {
            assert_eq!(TARGETS.map(|blocks| state.sat_per_vb(blocks, age_s)), expected);
            let warnings = state.warnings(age_s).concat();
            assert!(
                words.map_or(warnings.is_empty(), |words| warnings.contains(words)),
                "{warnings}"
            );
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn estimates_come_from_the_next_source_and_return_to_the_first() {
        warpline_harness::set_deadline();
        let bitcoin = Regtest::simulate().await.unwrap();
        let mock = bitcoin.servers().await.unwrap();
        let first = FaultyProxy::http(mock.http());
        let second = FaultyProxy::electrum(mock.electrum());
        second.fail(
            "blockchain.estimatefee",
            Fault::changed(|answer| answer["result"] = json!(0.000_5)),
        );
        let sources = [(Protocol::Esplora, &first), (Protocol::Electrum, &second)].map(
            |(protocol, proxy)| {
                FeeSource::Server(Server::new(protocol, &proxy.url(), Network::Regtest))
            },
        );
        let fees = Fees::new(sources.into(), Network::Regtest);
        tokio::task::block_in_place(|| {
            for fault in [Fault::Missing, Fault::Garbled] {
                first.fail("/fee-estimates", fault);
                assert!(fees.refresh());
                assert_eq!(fees.sat_per_vb(6).round(), 50.0);
                let warnings = fees.warnings();
                assert!(warnings[0].contains("`/fee-estimates`"), "{warnings:?}");
                assert!(warnings[1].contains(&second.url()), "{warnings:?}");
            }
            second.fail("blockchain.estimatefee", Fault::Missing);
            assert!(!fees.refresh());
            assert_eq!([6, 144].map(|blocks| fees.sat_per_vb(blocks).round()), [50.0, 1.0]);

            first.heal();
            assert!(fees.refresh() && fees.has_news());
            assert_eq!(fees.sat_per_vb(6), 2.0);
            assert!(!fees.has_news() && fees.warnings().is_empty());
        });
    }
}
