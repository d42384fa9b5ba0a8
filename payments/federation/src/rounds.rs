//! An operator's main loop. In its [turn](crate::Rounds), the operator proposes
//! [acceptances](crate::Acceptance), [sweeps](warpline_peg::Sweep) and
//! [handovers](warpline_peg::Handover).

use std::{
    fmt::Display,
    sync::Arc,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::B256;
use bitcoin::{OutPoint, Txid};
use warpline_peg::URGENT_BLOCKS;

use crate::{
    Operator,
    error::OperatorError,
    operator::requests::SentAcceptance,
    peer_error::RefusalCode,
    peers::{PeerResult, Peers, Signers},
};

/// The interval at which the loop checks for a new turn.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CENSORED: &str = "the sequencer leaves out its acceptance: repair the sequencer, or appoint another one with `warpline peg makers`";

/// When an operator proposes acceptances and sweeps.
///
/// A *turn* is the time slot in which one operator proposes. The operators take turns in
/// round-robin order.
#[derive(Clone, Copy, Debug)]
pub struct Rounds {
    /// How long one operator proposes before it is the turn of the next.
    pub turn: Duration,
    /// The number of bitcoin blocks between two sweeps. Fewer sweeps are cheaper for users. After 60
    /// days, a sweep is due whatever this number is.
    pub blocks: u32,
}

impl Default for Rounds {
    /// A minute for each operator, and a sweep every hour.
    fn default() -> Self {
        Self { turn: Duration::from_secs(60), blocks: 6 }
    }
}

/// What a turn has sent.
#[derive(Debug)]
pub(crate) struct TurnOutcome {
    pub(crate) acceptance: Result<Option<B256>, OperatorError>,
    pub(crate) sweep: Result<Option<Txid>, OperatorError>,
}

impl Operator {
    /// Proposes what is due whenever it is this operator's turn, until `is_stopped` returns true. The turns
    /// follow the clock, so an operator that has failed delays the others by its turn only.
    ///
    /// In version 3 of a peg, a second thread meanwhile votes in the consensus that finalizes
    /// blocks.
    pub fn work(&self, peers: &Peers, rounds: Rounds, is_stopped: impl Fn() -> bool) {
        *self.proposer.peers.lock() = Some(peers.clone());
        if !self.bitcoin.description().rules().is_countersigned {
            return self.take_turns(peers, rounds, is_stopped);
        }
        thread::scope(|scope| {
            // If either thread panics, the other one ends too. `alive` drops when this closure
            // returns or unwinds.
            let alive = Arc::new(());
            let weak_alive = Arc::downgrade(&alive);
            let voter =
                scope.spawn(move || self.run_voter_loop(peers, || weak_alive.strong_count() == 0));
            self.take_turns(peers, rounds, || voter.is_finished() || is_stopped());
        });
    }

    fn take_turns(&self, peers: &Peers, rounds: Rounds, is_stopped: impl Fn() -> bool) {
        let mut last_turn = None;
        while !is_stopped() {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let turn = now.as_millis() / rounds.turn.as_millis().max(1);
            if last_turn != Some(turn) {
                last_turn = Some(turn);
                if let Err(error) = self.follow_chain(&is_stopped) {
                    tracing::error!(%error, "cannot verify the chain");
                }
                if self.has_turn(turn) && !is_stopped() {
                    self.take_turn(&self.with_voted_peers(peers).for_turn(rounds.turn), rounds);
                }
            }
            let stuck = self.chain.tend(&self.account);
            *self.proposer.stuck.lock() = stuck;
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether this operator proposes in the turn with this number. A joining or former operator has no turn.
    pub(crate) fn has_turn(&self, turn: u128) -> bool {
        let peg = self.bitcoin.present_peg();
        let keys = peg.operators().keys();
        usize::try_from(turn % keys.len() as u128).is_ok_and(|at| keys[at] == self.public_key())
    }

    /// The last results of the peers with which this operator [works](Self::work).
    pub fn peer_results(&self) -> Vec<PeerResult> {
        self.proposer
            .peers
            .lock()
            .as_ref()
            .map(|it| self.with_voted_peers(it).results())
            .unwrap_or_default()
    }

    /// Proposes an acceptance, and a handover or a sweep if one is due. Reads no clock.
    pub(crate) fn turn(&self, peers: &dyn Signers, rounds: Rounds) -> TurnOutcome {
        let acceptance = self.propose_acceptance(peers);
        let sweep = self.bitcoin.update().map_err(OperatorError::from).and_then(|()| {
            if let Some(handover) = self.propose_handover(peers) {
                tracing::info!(transaction = %handover, "handing the treasury over");
                return Ok(Some(handover));
            }
            let confirmations = {
                let history = self.bitcoin.history();
                history.next_height().saturating_sub(history.last_sweep())
            };
            let is_due = confirmations >= rounds.blocks.min(URGENT_BLOCKS);
            let is_due = is_due && self.proposers().contains(&self.public_key());
            if is_due { self.propose_sweep(peers) } else { Ok(None) }
        });
        TurnOutcome { acceptance, sweep }
    }

    /// Takes a turn, and reports it in the log and the status.
    fn take_turn(&self, peers: &dyn Signers, rounds: Rounds) {
        let (queue, treasury) = (self.queue_length(), self.treasury_state());
        let TurnOutcome { acceptance, sweep } = self.turn(peers, rounds);
        let acceptance =
            report(acceptance, "accepted withdrawals", "no withdrawals were accepted", || {
                queue.zip(self.queue_length()).is_some_and(|(old, new)| old < new)
            });
        let sweep = report(sweep, "sent a sweep", "no sweep was sent", || {
            treasury.zip(self.treasury_state()).is_some_and(|(old, new)| old != new)
        });
        let censored =
            self.proposer.sent.lock().as_ref().and_then(SentAcceptance::censored).map(|id| {
                tracing::error!(request = id, "{CENSORED}");
                format!("request {id}: {CENSORED}")
            });
        let mut failures = self.proposer.failures.lock();
        *failures = sweep
            .or(acceptance)
            .or(censored)
            .map_or((0, None), |reason| (failures.0 + 1, Some(reason)));
    }

    /// The number of accepted requests; `None` if the node does not answer.
    fn queue_length(&self) -> Option<u64> {
        Some(self.chain.lengths(&self.chain.newest().ok()?).ok()?.0)
    }

    /// The treasury, and its spender in the mempool; `None` if the node does not answer.
    fn treasury_state(&self) -> Option<(OutPoint, Option<Txid>)> {
        let treasury =
            || self.bitcoin.update().ok().map(|()| self.bitcoin.history().treasury().outpoint);
        let spender = self.bitcoin.node().mempool_spender(treasury()?).ok()?;
        // Read the treasury again: a block may have confirmed its spender since the first read.
        Some((treasury()?, spender.map(|it| it.transaction.compute_txid())))
    }
}

/// Logs the result of a proposal. Returns the reason of a failure, unless another operator was faster.
fn report(
    result: Result<Option<impl Display>, OperatorError>,
    sent: &str,
    failed: &str,
    is_overtaken: impl FnOnce() -> bool,
) -> Option<String> {
    match result {
        Ok(Some(transaction)) => tracing::info!(%transaction, "{sent}"),
        Ok(None) => {}
        Err(error) => {
            if error.is_lasting() || !is_overtaken() {
                let error = explain(&error);
                tracing::error!(%error, "{failed}");
                return Some(format!("{failed}: {error}"));
            }
            tracing::info!(answer = %error, "{failed}: another operator was faster");
        }
    }
    None
}

/// Adds the likely cause to the refusals of operators that see another chain.
fn explain(error: &OperatorError) -> String {
    match error {
        OperatorError::Signatures { refusals, .. }
            if refusals.codes().any(|it| it == RefusalCode::OtherBranch) =>
        {
            format!(
                "{error}. If this repeats, the operators' nodes are probably on different branches: check \
             that only one node runs with --mine"
            )
        }
        _ => error.to_string(),
    }
}
