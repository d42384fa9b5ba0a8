//! A model of a submarine swap. The hub's HTLC on the sidechain expires by block time, and the
//! incoming Lightning HTLC expires later, by real time. Times are in hours.
//!
//! The shop's *claim* spends the sidechain HTLC and reveals the preimage, which the hub needs
//! before the Lightning HTLC expires. The sequencer, the hub and a quorum of operators each have
//! their own view of the chain. A decision finalizes the operators' view, and finality can pause at
//! any moment.

use stateright::{Model, Property};

use super::Checked;
use crate::operator::lateness::{LATE_S, is_late};

const CHAIN_HTLC_HOURS: u8 = 3;
const LIGHTNING_HTLC_EXPIRY: u8 = 12;
/// The hub sees a block at most this long after the operators' nodes.
const MAX_HUB_LAG: u8 = 6;

const HUB_IS_PAID: &str = "the hub gets the payment for each final claim";
const SHOP_IS_PAID: &str = "the shop gets the coins for each settled payment";
const CAN_DECIDE: &str = "a new block can become final";
const KEEPS_BLOCKS: &str = "only a stall discards a block";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// A fresh block makes any ancestor final, as in release 0.3.0.
    LateAncestors,
    /// An operator counts its own absence as the lateness of a block.
    AbsenceIsLateness,
    SequencerKeepsLateBlocks,
    HubReadsOnlyFinalBlocks,
    HubFollowsOnlyTheSequencer,
    /// The hub ends a swap when it has the payment, although the claim is not final.
    HubForgetsEarly,
}

#[derive(Clone, Copy, Debug, Default)]
struct Swap {
    /// Whether the sequencer can keep its blocks from the others for any time.
    stalls: bool,
    /// Whether it gives its blocks any earlier time.
    backdates: bool,
    /// Whether the operators can be away for any time. Unlike real ones, they then forget all that they have seen.
    has_outages: bool,
    fault: Option<Fault>,
}

/// A branch: the time of its newest block, and that of the block with the claim.
#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct View {
    time: u8,
    claim: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct State {
    now: u8,
    /// The deadline of the sidechain HTLC; `None` after the hub has ended the swap without a claim.
    deadline: Option<u8>,
    sequencer: View,
    operators: View,
    finalized: View,
    /// The start of the operators' watch; `None` while they are away.
    watched_since: Option<u8>,
    is_claim_late: bool,
    has_discarded: bool,
    hub: Hub,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Hub {
    sees_claim: bool,
    /// The time for which only the operators have seen the claim.
    lag: u8,
    is_paid: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    Block {
        time: u8,
        claims: bool,
    },
    OperatorsImport,
    HubImports,
    Decide,
    /// The operators repeat their last decision, and all nodes remove the later blocks.
    Repeat,
    StopOperators,
    StartOperators,
}

impl Swap {
    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    /// Whether time can pass before the next import.
    fn can_wait(&self, it: &State) -> bool {
        let hub_lacks = |view: View| view.claim.is_some() && !it.hub.sees_claim;
        if !self.stalls {
            return !hub_lacks(it.sequencer)
                && (it.watched_since.is_none() || it.operators == it.sequencer);
        }
        self.has(Fault::HubFollowsOnlyTheSequencer)
            || !hub_lacks(it.operators)
            || it.hub.lag < MAX_HUB_LAG
    }

    /// `None` if the action is impossible.
    fn apply(&self, mut it: State, action: Action) -> Option<State> {
        match action {
            Action::Tick => {
                (it.now <= LIGHTNING_HTLC_EXPIRY && self.can_wait(&it)).then_some(())?;
                let lags = it.operators.claim.is_some() && !it.hub.sees_claim;
                (it.now, it.hub.lag) = (it.now + 1, if lags { it.hub.lag + 1 } else { 0 });
                self.merge_old_times(&mut it);
            }
            Action::Block { time, claims } => {
                let is_claim = claims && it.deadline.is_some_and(|deadline| time < deadline);
                it.sequencer =
                    View { time, claim: it.sequencer.claim.or(is_claim.then_some(time)) };
            }
            Action::OperatorsImport => {
                let since = it.watched_since?;
                let since = if self.has(Fault::AbsenceIsLateness) { 0 } else { since };
                if let (None, Some(time)) = (it.operators.claim, it.sequencer.claim) {
                    let [time, since, now] = [time, since, it.now].map(|it| u64::from(it) * 3_600);
                    it.is_claim_late = is_late(time, since, now) && !self.has(Fault::LateAncestors);
                }
                it.operators = it.sequencer;
            }
            Action::HubImports => it.hub.sees_claim = it.sequencer.claim.is_some(),
            Action::Decide => {
                it.watched_since.filter(|_| it.operators.time == it.now && !it.is_claim_late)?;
                it.finalized = it.operators;
                if it.finalized.claim.is_none() && it.deadline.is_some_and(|at| it.now >= at) {
                    let locks_again = it.hub.is_paid && !self.has(Fault::HubForgetsEarly);
                    it.deadline = locks_again.then_some(it.now + CHAIN_HTLC_HOURS);
                }
            }
            Action::Repeat => {
                (it.is_claim_late && !self.has(Fault::SequencerKeepsLateBlocks)).then_some(())?;
                (it.sequencer, it.operators) = (it.finalized, it.finalized);
                (it.is_claim_late, it.hub.sees_claim, it.has_discarded) = (false, false, true);
            }
            Action::StopOperators => {
                self.has_outages.then_some(())?;
                (it.watched_since, it.is_claim_late) = (None, false);
            }
            Action::StartOperators => it.watched_since = it.watched_since.or(Some(it.now)),
        }
        let reads_block = !self.has(Fault::HubReadsOnlyFinalBlocks) || it.finalized.claim.is_some();
        it.hub.is_paid |= it.now < LIGHTNING_HTLC_EXPIRY && it.hub.sees_claim && reads_block;
        Some(it)
    }

    /// Raises old times as far as no rule can tell, which leaves far fewer states.
    fn merge_old_times(&self, it: &mut State) {
        let late = it.now.saturating_sub(LATE_S.div_ceil(3_600).try_into().unwrap());
        it.watched_since = it.watched_since.map(|since| since.max(late));
        for view in [&mut it.sequencer, &mut it.operators, &mut it.finalized] {
            view.claim = view.claim.map(|time| time.max(late));
            view.time = if self.backdates { view.time } else { it.now - 1 };
        }
    }

    /// Whether finality continues when all parties work again.
    fn can_decide(&self, state: &State) -> bool {
        let block = Action::Block { time: state.now, claims: false };
        let import = Action::OperatorsImport;
        let steps = [Action::StartOperators, import, Action::Repeat, block, import];
        let state = steps.into_iter().fold(*state, |it, step| self.apply(it, step).unwrap_or(it));
        self.apply(state, Action::Decide).is_some()
    }
}

impl Checked for Swap {}

impl Model for Swap {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { deadline: Some(CHAIN_HTLC_HOURS), watched_since: Some(0), ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::{Decide, HubImports, OperatorsImport, Repeat, Tick};
        actions.extend([Tick, OperatorsImport, HubImports, Decide, Repeat]);
        actions.extend([Action::StopOperators, Action::StartOperators]);
        for time in if self.backdates { state.sequencer.time } else { state.now }..=state.now {
            actions.extend([false, true].map(|claims| Action::Block { time, claims }));
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        self.apply(*before, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(HUB_IS_PAID, |_, it| {
                it.finalized.claim.is_none() || it.hub.is_paid || it.now < LIGHTNING_HTLC_EXPIRY
            }),
            Property::<Self>::always(SHOP_IS_PAID, |_, it| {
                it.deadline.is_some() || !it.hub.is_paid
            }),
            Property::always(CAN_DECIDE, Self::can_decide),
            Property::<Self>::always(KEEPS_BLOCKS, |swap, it| swap.stalls || !it.has_discarded),
            Property::<Self>::sometimes("a swap ends, also after a stall", |swap, it| {
                it.finalized.claim.is_some() && it.hub.is_paid && it.has_discarded == swap.stalls
            }),
        ]
    }
}

const STALLS: Swap = Swap { stalls: true, backdates: false, has_outages: false, fault: None };
const OUTAGES: Swap = Swap { stalls: false, has_outages: true, ..STALLS };

#[test]
fn no_stall_or_outage_costs_a_payment() {
    for swap in [STALLS, Swap { backdates: true, ..STALLS }, OUTAGES] {
        assert_eq!(swap.violations(), [""; 0]);
    }
}

/// Operators that have not seen a stall for long enough cannot tell it from their own absence.
#[test]
fn an_outage_of_the_operators_during_a_stall_can_cost_the_hub_a_payment() {
    assert_eq!(Swap { has_outages: true, ..STALLS }.violations(), [HUB_IS_PAID]);
}

#[test]
fn the_checker_finds_each_planted_fault() {
    for (fault, swap, property) in [
        (Fault::LateAncestors, STALLS, HUB_IS_PAID),
        (Fault::AbsenceIsLateness, OUTAGES, KEEPS_BLOCKS),
        (Fault::SequencerKeepsLateBlocks, STALLS, CAN_DECIDE),
        (Fault::HubReadsOnlyFinalBlocks, OUTAGES, HUB_IS_PAID),
        (Fault::HubFollowsOnlyTheSequencer, STALLS, HUB_IS_PAID),
        (Fault::HubForgetsEarly, STALLS, SHOP_IS_PAID),
    ] {
        assert!(Swap { fault: Some(fault), ..swap }.violates(property), "{fault:?}");
    }
}
