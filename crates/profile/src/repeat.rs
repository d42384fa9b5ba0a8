//! Turns one call of a test into a load, in which many users make the same call.

mod arguments;
mod copies;
mod crowd;
mod path;
mod plan;
mod search;

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use alloy_json_abi::Function;
use alloy_primitives::{Address, Bytes, U256};
use revm::context::result::ResultAndState;
use warpline_savings::Place;

pub(crate) use self::crowd::{Crowd, Doubt, Member, link};
use self::{
    arguments::Argument,
    path::{Path, Walker},
};
use crate::{
    sandbox::{Call, Setting, Slot, State},
    uses::{Observed, Observer},
};

/// Twice the limit of EIP-7825. A longer call fits into no transaction.
const MAX_GAS: u64 = 1 << 25;

/// A call of a test, executed as a transaction of its own.
pub(crate) struct Sample<'s> {
    setting: &'s Setting,
    state: &'s dyn State,
    call: Call,
    outcome: ResultAndState,
    path: Path,
    arguments: Vec<Argument>,
    pub(crate) original: Member,
}

/// Why a call gives no load.
#[derive(Clone, Debug)]
pub(crate) enum Obstacle {
    /// The original reverts with this output.
    Reverts(Bytes),
    ChangesNothing,
    Signature,
    Mock,
    /// The first copy reverts with this output.
    Restricted(Bytes),
    /// After this many copies, the next one reverts with this output.
    Exhausted(usize, Bytes),
    /// Later copies leave out what the first one does.
    DoneOnce,
    Doubt(Doubt),
}

impl<'s> Sample<'s> {
    /// `None` if the sender lacks the money.
    pub(crate) fn new(setting: &'s Setting, state: &'s dyn State, call: &Call) -> Option<Self> {
        let mut call = Call { gas_limit: MAX_GAS, ..call.clone() };
        let (original, outcome, path) = execute(setting, state, &call)?;
        // A changed number may be the length of a loop.
        call.gas_limit = 4 * original.gas + 2_000_000;
        Some(Self { setting, state, call, outcome, path, arguments: Vec::new(), original })
    }

    pub(crate) fn decode(&mut self, function: Option<&Function>) {
        self.arguments = arguments::of(&self.call.input, function);
    }

    /// The number of addresses in the input that all copies share.
    pub(crate) fn shared_addresses(&self) -> usize {
        self.arguments
            .iter()
            .filter_map(Argument::address)
            .filter(|it| !self.is_person(*it))
            .count()
    }

    /// A hash that is equal for calls that access the state in the same way.
    pub(crate) fn shape(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.path.accesses.keys().for_each(|it| it.hash(&mut hasher));
        (self.original.writes.len().min(16), self.shared_addresses()).hash(&mut hasher);
        hasher.finish()
    }

    /// What rules out a load without a try.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        let obstacles = [
            (!self.outcome.result.is_success(), Obstacle::Reverts(output_of(&self.outcome))),
            (self.original.writes.is_empty(), Obstacle::ChangesNothing),
            (self.path.checks_signature, Obstacle::Signature),
            (self.path.uses_mock, Obstacle::Mock),
        ];
        obstacles.into_iter().find(|it| it.0).map(|it| it.1)
    }

    fn is_person(&self, address: Address) -> bool {
        // These two often stand for the chain's own coin.
        let is_placeholder = [Address::ZERO, Address::repeat_byte(0xee)].contains(&address);
        address == self.call.sender
            || self.setting.testers.contains(&address)
            || !is_placeholder && self.state.code(address).is_empty()
    }

    fn is_flag(&self, slot: Slot) -> bool {
        self.state.slot(slot) == U256::ONE
            && !self.original.observed.keys.changes.contains_key(&slot)
    }
}

fn execute(
    setting: &Setting,
    state: &dyn State,
    call: &Call,
) -> Option<(Member, ResultAndState, Path)> {
    // The observer comes first, so that it also sees the calls that a mock answers.
    let mut inspector = (Observer::default(), Walker::new(setting, None));
    let (outcome, _) = setting.run(state, call, &mut inspector)?;
    let member =
        Member::new(Observed::new(inspector.0, &outcome), &outcome, Place::Account(call.sender));
    Some((member, outcome, inspector.1.path))
}

fn output_of(outcome: &ResultAndState) -> Bytes {
    outcome.result.output().cloned().unwrap_or_default()
}
