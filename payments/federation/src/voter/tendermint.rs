//! One height of Tendermint (Buchman, Kwon and Milosevic, 2018). The driver of the Malachite
//! library has the rules, and this file adds the timers.

use std::{collections::BTreeSet, time::Duration};

use alloy_primitives::B256;
use bitcoin::XOnlyPublicKey;
use malachite_driver::{Driver, Input, Output, ThresholdParams};
use malachite_types::{
    Context as _, NilOrVal, PolkaCertificate, Round, SignedMessage, ThresholdParam, Timeout,
    TimeoutKind, Validity, VoteType,
};

use super::{
    ballots::Ballots,
    context::{Context, HEIGHT, Member, Proposal, Vote, Wrapper},
};
use crate::certificate::{Ballot, Certificates, Step, Validators};

/// The time for the first proposal and its block to arrive.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for the other votes of the first round, after those of a quorum.
const VOTE_TIMEOUT: Duration = Duration::from_millis(100);
/// The timeouts grow linearly with the round, up to this factor.
const MAX_TIMEOUT_FACTOR: u32 = 10;

#[derive(Debug)]
pub(super) struct Tendermint {
    driver: Driver<Context>,
    now: Duration,
    timers: Vec<(Duration, Timeout)>,
    /// The ballots that the driver has received.
    delivered: BTreeSet<Ballot>,
    polkas: BTreeSet<(u32, B256)>,
    /// What the driver wants this operator to sign.
    pub(super) unsigned: Vec<Ballot>,
}

impl Tendermint {
    /// Continues after the operator's own ballots: in their last round, and with their lock.
    pub(super) fn new(
        own: XOnlyPublicKey,
        certificates: &Certificates,
        ballots: &Ballots,
        now: Duration,
    ) -> Self {
        let validators = certificates.validators();
        let members: Vec<_> = (0..)
            .take(validators.keys().len())
            .map(|round| Wrapper(certificates.proposer(round)))
            .collect();
        let at_least = |count: usize| ThresholdParam::new(count as u64 - 1, members.len() as u64);
        let thresholds = ThresholdParams {
            quorum: at_least(validators.quorum()),
            honest: at_least(validators.blocking_minority()),
        };
        let driver = Driver::new(Context, HEIGHT, members, Wrapper(own), thresholds);
        let (timers, delivered, polkas, unsigned) = Default::default();
        let mut this = Self { driver, now, timers, delivered, polkas, unsigned };
        let last = ballots.last_of(own).map_or(0, |(round, _)| round);
        if let Some((round, value)) = ballots.lock_of(own) {
            // The driver has no setter for its lock, so it goes through that round again.
            this.enter_round(round.into());
            this.add_proposal(round, value, None);
            this.add_polka(round, value);
            assert!(
                this.driver.round_state().locked.is_some(),
                "a proposal and its polka lock the value"
            );
            this.unsigned.clear();
            if round == last {
                return this;
            }
            this.process(Input::TimeoutElapsed(Timeout::precommit(round.into())));
        }
        this.enter_round(last.into());
        this
    }

    pub(super) fn round(&self) -> u32 {
        round_number(self.driver.round())
    }

    /// The round of the value that this operator would propose again.
    pub(super) fn valid_round(&self) -> Option<u32> {
        self.driver.valid_value()?.round.as_u32()
    }

    pub(super) fn awaits_proposal(&self) -> bool {
        self.driver.step_is_propose()
    }

    pub(super) fn propose(&mut self, value: B256) {
        self.apply(Input::ProposeValue(self.driver.round(), Wrapper(value)));
    }

    pub(super) fn skip_proposer(&mut self) {
        self.apply(Input::TimeoutElapsed(Timeout::propose(self.driver.round())));
    }

    /// Gives the driver the new ballots, and then the due timeouts. A proposal waits until its value `is_valid`.
    pub(super) fn advance(
        &mut self,
        ballots: &Ballots,
        validators: &Validators,
        is_valid: impl Fn(B256) -> bool,
        now: Duration,
    ) {
        self.now = now;
        let (started, polkas) =
            (ballots.started(validators), ballots.quorums(Step::Prevote, validators));
        self.delivered.retain(|it| ballots.iter().any(|kept| kept == it));
        for ballot @ &Ballot { round, step, value, polka, signer } in ballots.iter() {
            if self.delivered.contains(ballot)
                || (round > self.round() && !started.contains(&round))
            {
                continue;
            }
            if step == Step::Proposal {
                // A polka proves that a quorum has executed and stored the block, even if the nodes
                // have reorged since.
                let has_polka = |value| polka.is_some_and(|it| polkas.contains(&(it, value)));
                let Some(value) =
                    value.filter(|it| round == self.round() && (has_polka(*it) || is_valid(*it)))
                else {
                    continue;
                };
                self.add_proposal(round, value, polka);
            } else {
                let kind =
                    if step == Step::Prevote { VoteType::Prevote } else { VoteType::Precommit };
                let vote = Vote {
                    round: round.into(),
                    kind,
                    value: value.map_or(NilOrVal::Nil, NilOrVal::Val),
                    signer: Wrapper(signer),
                };
                self.apply(Input::Vote(SignedMessage::new(vote, ())));
            }
            self.delivered.insert(*ballot);
        }
        // Pass polkas explicitly. The driver counts only the first prevote of an equivocating
        // voter, and would miss a polka that needs the second.
        polkas.into_iter().for_each(|(round, value)| self.add_polka(round, value));
        if self.unsigned.is_empty()
            && let Some(due) = self.timers.iter().position(|(end, _)| *end <= now)
        {
            let (_, timeout) = self.timers.remove(due);
            self.apply(Input::TimeoutElapsed(timeout));
        }
    }

    fn add_proposal(&mut self, round: u32, value: B256, polka: Option<u32>) {
        let proposal = Proposal {
            round: round.into(),
            value: Wrapper(value),
            polka: polka.into(),
            signer: self.proposer(round.into()),
        };
        self.apply(Input::Proposal(SignedMessage::new(proposal, ()), Validity::Valid));
    }

    fn add_polka(&mut self, round: u32, value_id: B256) {
        if self.polkas.insert((round, value_id)) {
            let polka = PolkaCertificate {
                height: HEIGHT,
                round: round.into(),
                value_id,
                polka_signatures: Vec::new(),
            };
            self.apply(Input::PolkaCertificate(polka));
        }
    }

    fn proposer(&self, round: Round) -> Member {
        *Context.select_proposer(self.driver.validator_set(), HEIGHT, round)
    }

    fn enter_round(&mut self, round: Round) {
        self.timers.clear();
        self.driver.votes_mut().prune_votes(round);
        // The driver sets no timer when it re-proposes its valid value. A restarted operator that
        // has already signed in this round withholds that proposal, and would wait for ever without
        // a timer.
        self.schedule(Timeout::propose(round));
        self.apply(Input::NewRound(HEIGHT, round, self.proposer(round)));
    }

    fn schedule(&mut self, timeout: Timeout) {
        let first =
            if timeout.kind == TimeoutKind::Propose { PROPOSE_TIMEOUT } else { VOTE_TIMEOUT };
        if self.timers.iter().all(|(_, it)| *it != timeout) {
            self.timers.push((
                self.now + first * MAX_TIMEOUT_FACTOR.min(round_number(timeout.round) + 1),
                timeout,
            ));
        }
    }

    fn process(&mut self, input: Input<Context>) -> Vec<Output<Context>> {
        self.driver
            .process(input)
            .expect("each input has the driver's height, and a member as its signer")
    }

    fn apply(&mut self, input: Input<Context>) {
        for output in self.process(input) {
            let signer = self.driver.address().0;
            match output {
                Output::NewRound(_, round) => self.enter_round(round),
                Output::ScheduleTimeout(timeout) => self.schedule(timeout),
                Output::Propose(Proposal { round, value, polka, .. }) => {
                    self.unsigned.push(Ballot {
                        round: round_number(round),
                        step: Step::Proposal,
                        value: Some(value.0),
                        polka: polka.as_u32(),
                        signer,
                    });
                }
                Output::Vote(Vote { round, kind, value, .. }) => {
                    let step =
                        if kind == VoteType::Prevote { Step::Prevote } else { Step::Precommit };
                    self.unsigned.push(Ballot {
                        round: round_number(round),
                        step,
                        value: value.map(Some).value_or_default(),
                        polka: None,
                        signer,
                    });
                }
                // `Voter` proposes values and detects decisions itself.
                Output::GetValue(..) | Output::Decide(..) => {}
            }
        }
    }
}

fn round_number(round: Round) -> u32 {
    round.as_u32().unwrap_or(0)
}
