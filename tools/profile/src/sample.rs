//! Finds out from one call of a test what many users' calls would share.
//!
//! The execution shows the [keys](keys::Key) of each place. A *copy* is the same call again, with the shared places as
//! the call has left them, and the user's own as it has found them. So its signatures and proofs still hold.

mod arguments;
mod callbacks;
mod crowd;
mod keys;
mod run;
mod sharing;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use alloy_json_abi::Function;
use alloy_primitives::{Address, B256, U256};
use warpline_artefacts::Abis;
use warpline_savings::Place;

use self::arguments::{Argument, Kind};
pub(crate) use self::{
    crowd::{Crowd, USERS, link},
    run::Run,
    sharing::Access,
};
use crate::{
    sandbox::{Call, Layer, Setting, State},
    uses::Origins,
};

/// Twice the limit of EIP-7825. A longer call fits into no transaction.
const MAX_GAS: u64 = 1 << 25;
/// A getter that needs more has read most of its variables by then.
const GETTER_GAS: u64 = 300_000;
const STRANGER: Address = Address::repeat_byte(0x5a);

/// A call of a test, executed as a transaction of its own.
pub(crate) struct Sample<'s> {
    abis: &'s Abis,
    setting: &'s Setting,
    state: &'s dyn State,
    call: Call,
    target: Address,
    arguments: Vec<Argument>,
    pub(crate) original: Run,
}

impl<'s> Sample<'s> {
    /// `None` if the sender lacks the money.
    pub(crate) fn new(
        abis: &'s Abis,
        setting: &'s Setting,
        state: &'s dyn State,
        call: &Call,
    ) -> Option<Self> {
        let call = Call { gas_limit: MAX_GAS, ..call.clone() };
        let original = Run::new(setting, state, &call, Origins::default())?;
        Some(Self {
            abis,
            setting,
            state,
            target: *call.to.to()?,
            call,
            arguments: Vec::new(),
            original,
        })
    }

    pub(crate) fn decode(&mut self, function: Option<&Function>) {
        self.arguments = arguments::of(&self.call.input, function);
    }

    /// Executes the call again, and follows its arguments. Behind a proxy, only the first execution shows their types.
    pub(crate) fn with_origins(self) -> Option<Self> {
        Some(Self { original: self.run_on(self.state)?, ..self })
    }

    /// The number of contracts and placeholders among the arguments.
    pub(crate) fn shared_addresses(&self) -> usize {
        let is_user = |it: &Address| {
            *it == self.call.sender
                || self.setting.testers.contains(it)
                || !it.is_zero() && self.state.code(*it).is_empty()
        };
        self.arguments
            .iter()
            .filter(|it| matches!(&it.kind, Kind::Address(it) if !is_user(it)))
            .count()
    }

    /// A hash that is equal for calls that use the state in the same way.
    pub(crate) fn shape(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let Run { observed, writes, calls, .. } = &self.original;
        let is_fixed = |it: &&Place| matches!(it, Place::Slot(_, slot) if slot.bit_len() <= 64);
        writes.iter().filter(is_fixed).for_each(|it| it.hash(&mut hasher));
        [writes.len(), observed.uses.len(), calls.len(), self.shared_addresses()].hash(&mut hasher);
        hasher.finish()
    }

    /// The slots that the call sets for its caller, who is no argument.
    pub(crate) fn own_writes(&self) -> Vec<Place> {
        let Call { sender, input, .. } = &self.call;
        let is_named = input.windows(sender.len()).any(|it| it == &sender[..]);
        let Run { writes, observed, .. } = &self.original;
        // A caller may give up a right without getting it from itself.
        let is_set =
            |place: &Place| observed.change(*place).is_some_and(|[_, after]| !after.is_zero());
        let own = writes.iter().copied().filter(|place| observed.leads_to(*sender, *place));
        own.filter(|place| !is_named && is_set(place)).collect()
    }

    /// Whether the call shows nothing of what the function writes. One that only emits events shows all.
    pub(crate) fn is_idle(&self) -> bool {
        let Run { writes, outcome, observed, .. } = &self.original;
        let stores_same = observed.uses.values().any(|it| it.takes_input || !it.sums.is_empty());
        writes.is_empty() && (stores_same || outcome.result.logs().is_empty())
    }

    /// The caller, and each argument by its name. The elements of an array have one name.
    pub(crate) fn values(&self) -> BTreeMap<String, Vec<u8>> {
        let mut values = BTreeMap::from([("caller".to_owned(), self.call.sender.to_vec())]);
        for argument in &self.arguments {
            let bytes = self.call.input.get(argument.bytes.clone()).unwrap_or_default();
            values.entry(argument.name.clone()).or_default().extend(bytes);
        }
        values
    }

    /// Calls a view function after this call. Each address is the caller, and all other arguments are zero.
    pub(crate) fn ask(&self, contract: Address, getter: &Function) -> Option<Run> {
        let mut state = Layer::on(self.state);
        state.commit(&self.original.outcome.state);
        let words = getter
            .inputs
            .iter()
            .map(|it| if it.ty == "address" { self.call.sender.into_word() } else { B256::ZERO });
        let input = getter.selector().into_iter().chain(words.flatten()).collect();
        let call = Call {
            to: contract.into(),
            input,
            value: U256::ZERO,
            gas_limit: GETTER_GAS,
            ..self.call
        };
        Run::new(self.setting, &state, &call, Origins::default())
    }

    /// Those slots of `places` for which the engine could repair `run`, had an equal call changed them in between.
    #[expect(clippy::iter_over_hash_type, reason = "the result is a sorted map")]
    fn repairable(&self, run: &Run, places: &BTreeSet<Place>) -> BTreeSet<Place> {
        let changes = run.observed.keys.changes.iter();
        let shared = changes.filter(|(slot, _)| places.contains(&Place::Slot(slot.0, slot.1)));
        // The call before has left enough of a falling sum for this one.
        let others = BTreeMap::from_iter(
            shared.map(|(&slot, _)| (slot, run.refilled(Place::Slot(slot.0, slot.1), |_| 2))),
        );
        if others.is_empty() {
            return BTreeSet::new();
        }
        let mut state = Layer::on(self.state);
        for (address, account) in &run.outcome.state {
            let slots = account.storage.iter();
            state.slots.extend(slots.map(|(key, slot)| ((*address, *key), slot.original_value)));
        }
        // The recording has no mocks or cheatcodes, so it may take another course. It then shows nothing.
        let recorded = self.setting.try_repairs(&state, &self.call, &others);
        let same = recorded.filter(|(result, _)| *result == run.outcome.result);
        let slots = same.into_iter().flat_map(|(_, slots)| slots);
        slots.map(|(address, key)| Place::Slot(address, key)).collect()
    }

    fn run_on(&self, state: &dyn State) -> Option<Run> {
        let origins = Origins::new(self.arguments.iter().map(|it| it.bytes.clone()));
        Run::new(self.setting, state, &self.call, origins).filter(|it| it.failure().is_none())
    }

    /// Whether the call only moves a stored time forward to the block's. A later call in the block then changes nothing.
    fn advances_time(&self, [before, after]: [U256; 2]) -> bool {
        let now: u32 = self.setting.env.block_env.timestamp.wrapping_to();
        (0..256).step_by(8).any(|shift: usize| {
            let [earlier, later] = [before, after].map(|word| (word >> shift).wrapping_to::<u32>());
            let is_only_change = (before ^ after) == U256::from(earlier ^ later) << shift;
            is_only_change && later == now && (1..now).contains(&earlier)
        })
    }

    fn refuses_strangers(&self) -> bool {
        let mut state = Layer::on(self.state);
        state.account_mut(STRANGER).balance = self.call.value;
        let call = Call { sender: STRANGER, ..self.call.clone() };
        Run::new(self.setting, &state, &call, Origins::default())
            .is_some_and(|it| it.failure().is_some())
    }

    /// Whether the call fails if these slots have this value.
    fn fails_with(&self, slots: &[Place], value: U256) -> bool {
        let mut state = Layer::on(self.state);
        for place in slots {
            let Place::Slot(address, slot) = *place else { continue };
            state.slots.insert((address, slot), value);
        }
        self.run_on(&state).is_none()
    }

    /// Runs the copy. A run without the caller's flags, such as a fee exemption, counts instead if it writes more.
    fn copy(&self, is_own: impl Fn(Place) -> bool) -> Option<Run> {
        let Run { observed, writes, .. } = &self.original;
        let mut state = Layer::on(self.state);
        for &(address, slot) in observed.keys.changes.keys() {
            let place = Place::Slot(address, slot);
            // Each user has paid in what the call takes out. Only the last one empties a sum, and gets a refund for that.
            let users = |left: U256| if left.is_zero() { 2 } else { 1 };
            if !is_own(place) {
                state.slots.insert((address, slot), self.original.refilled(place, users));
            }
        }
        let copy = self.run_on(&state);
        let is_flag = |it: &&Place| {
            is_own(**it) && self.original.before(**it) == U256::ONE && !writes.contains(it)
        };
        let changed = state.slots.len();
        for place in observed.uses.keys().filter(is_flag) {
            let Place::Slot(address, slot) = *place else { continue };
            state.slots.insert((address, slot), U256::ZERO);
        }
        let plain = (state.slots.len() > changed).then(|| self.run_on(&state)).flatten();
        plain.filter(|it| it.writes.len() > writes.len()).or(copy)
    }
}
