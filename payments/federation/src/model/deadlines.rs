//! A model of a submarine swap. The hub's HTLC on the sidechain expires by block time, and the
//! incoming Lightning HTLC expires later, by real time.
//!
//! Finality can stall at any moment. Times are in ticks.
//!
//! The *hub* is the swap provider. The user's *claim* spends the sidechain HTLC and reveals the
//! preimage, which the hub needs before the Lightning HTLC expires. A *decision* finalizes the
//! newest block.

use stateright::{Model, Property};

use super::violations;

const CHAIN_HTLC_EXPIRY: u8 = 3;
const LIGHTNING_HTLC_EXPIRY: u8 = 12;
const MAX_BLOCK_AGE: u8 = 1;

const HUB_IS_PAID: &str = "the hub gets the payment for each final claim";
const NEEDS_PAUSE: &str = "a late claim needs a long pause of finality";

#[derive(Clone, Copy, Debug)]
struct Swap {
    /// Whether the sequencer gives its blocks any earlier time.
    backdates: bool,
    /// Whether to model release 0.2.0: validators finalize blocks of any age, and the hub reads
    /// only final blocks.
    has_old_rules: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct State {
    now: u8,
    /// The time of the newest block, and whether the chain has the claim.
    head: (u8, bool),
    is_claim_final: bool,
    is_hub_paid: bool,
    /// The ticks since the last decision, and their maximum.
    stall: u8,
    longest_stall: u8,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Tick,
    Block { time: u8, claims: bool },
    Decide,
}

impl Model for Swap {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((state.now <= LIGHTNING_HTLC_EXPIRY).then_some(Action::Tick));
        actions.extend(
            (self.has_old_rules || state.now - state.head.0 <= MAX_BLOCK_AGE)
                .then_some(Action::Decide),
        );
        for time in if self.backdates { state.head.0 } else { state.now }..=state.now {
            actions.extend(
                [false, time < CHAIN_HTLC_EXPIRY].map(|claims| Action::Block { time, claims }),
            );
        }
    }

    fn next_state(&self, before: &State, action: Action) -> Option<State> {
        let mut state = match action {
            Action::Tick => State { now: before.now + 1, stall: before.stall + 1, ..*before },
            Action::Block { time, claims } => {
                State { head: (time, claims || before.head.1), ..*before }
            }
            Action::Decide => State { is_claim_final: before.head.1, stall: 0, ..*before },
        };
        state.is_hub_paid |= state.now < LIGHTNING_HTLC_EXPIRY
            && if self.has_old_rules { state.is_claim_final } else { state.head.1 };
        Some(State { longest_stall: state.longest_stall.max(state.stall), ..state })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(HUB_IS_PAID, |_, it| !it.is_claim_final || it.is_hub_paid),
            Property::<Self>::always(NEEDS_PAUSE, |_, it| {
                !it.is_claim_final
                    || it.is_hub_paid
                    || it.longest_stall > LIGHTNING_HTLC_EXPIRY - CHAIN_HTLC_EXPIRY - MAX_BLOCK_AGE
            }),
            Property::<Self>::sometimes("a swap ends", |_, it| it.is_claim_final && it.is_hub_paid),
        ]
    }
}

#[test]
fn no_pause_costs_the_hub_a_payment() {
    assert_eq!(violations(Swap { backdates: false, has_old_rules: true }), [HUB_IS_PAID]);
    assert_eq!(violations(Swap { backdates: false, has_old_rules: false }), [""; 0]);
}

/// The age limit applies only to the newest block, and finalizing it also finalizes a backdated
/// ancestor with the claim. So the hub is safe only if the operators replace a backdating sequencer
/// while finality stalls.
#[test]
fn a_sequencer_must_stop_finality_for_hours_to_backdate_a_claim() {
    assert_eq!(
        violations(Swap { backdates: true, has_old_rules: true }),
        [HUB_IS_PAID, NEEDS_PAUSE]
    );
    assert_eq!(violations(Swap { backdates: true, has_old_rules: false }), [HUB_IS_PAID]);
}
