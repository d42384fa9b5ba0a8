//! Turns one call of a test into a load, in which many users make the same call.
//!
//! The copies differ from the original as little as possible. Each has its own accounts. Only if that fails do they get
//! other amounts, then their own ids, and last the original's sender. So users share a pool's id, but not an NFT's.

mod arguments;
mod crowd;
mod path;
mod plan;

use std::{
    cell::OnceCell,
    collections::BTreeSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use alloy_json_abi::Function;
use alloy_primitives::{Address, Bytes, U256};
use revm::{context::result::ResultAndState, state::AccountInfo};
use warpline_savings::{CONFLICT_CORES, Place};

pub(crate) use self::crowd::{Crowd, Doubt, Member, link};
use self::{
    arguments::{Argument, Kind, looks_like_address},
    path::{Path, Walker},
    plan::{ID_RANGE, Plan, Scale, USERS, twin},
};
use crate::{
    sandbox::{Call, Layer, Setting, State},
    uses::{Observed, Observer, bits_of},
};

/// Twice the limit of EIP-7825. A longer call fits into no transaction.
const MAX_GAS: u64 = 1 << 25;
/// A load ends with the round of calls that exceeds this much gas.
const MAX_LOAD_GAS: u64 = 60_000_000;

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

    pub(crate) fn repeat(&self) -> Result<Crowd, Obstacle> {
        // The only receiver of a token in the tests may be a contract.
        let is_receiver = |it: &Address| {
            self.call.to.to().is_some_and(|token| {
                self.path.receivers.contains(it) && it != token
                    || !it.is_zero() && self.original.observed.holders.contains(&(*token, *it))
            })
        };
        let named = self.arguments.iter().filter_map(Argument::address);
        let named: BTreeSet<_> =
            named.filter(|it| self.is_person(*it) || is_receiver(it)).collect();
        let (people, keys) =
            (named.iter().copied().chain([self.call.sender]).collect(), OnceCell::new());
        match self.vary_ids(Plan { people, ..Plan::default() }, &keys) {
            // An operator may call for many users, as in `mint(to)`.
            Err(obstacle @ Obstacle::Restricted(_)) => self
                .vary_ids(Plan { people: named, keeps_sender: true, ..Plan::default() }, &keys)
                .map_err(|_| obstacle),
            other => other,
        }
    }

    fn is_person(&self, address: Address) -> bool {
        // These two often stand for the chain's own coin.
        let is_placeholder = [Address::ZERO, Address::repeat_byte(0xee)].contains(&address);
        address == self.call.sender
            || self.setting.testers.contains(&address)
            || !is_placeholder && self.state.code(address).is_empty()
    }

    /// The arguments that select a slot.
    fn keys(&self) -> Vec<&Argument> {
        let is_key = |argument: &&Argument| {
            let plan = Plan { ids: vec![argument], ..Plan::default() };
            self.walk(&self.prepare(&plan), &plan, 0).is_some_and(|(.., path)| path.has_moved)
        };
        self.arguments
            .iter()
            .filter(|it| it.kind != Kind::Address)
            .take(USERS.into())
            .filter(is_key)
            .collect()
    }

    /// Tries the original's ids, then own ones in each parameter, and then in all.
    fn vary_ids<'a>(
        &'a self,
        mut plan: Plan<'a>,
        keys: &OnceCell<Vec<&'a Argument>>,
    ) -> Result<Crowd, Obstacle> {
        let mut best = self.vary_amounts(&plan, keys);
        if best.as_ref().is_ok_and(|it| !it.only_overwrites()) {
            return best;
        }
        // The record of an id may name further people, such as a seller.
        let stored = self
            .path
            .accesses
            .values()
            .flatten()
            .map(|it| Address::from_word(self.state.slot(*it).into()));
        let stored = stored
            .filter(|it| looks_like_address(it.into_word().into()) && *it != self.call.sender);
        plan.people.extend(stored.filter(|it| self.is_person(*it) && self.is_party(*it)));
        let all = keys.get_or_init(|| self.keys());
        let mut choices = Vec::from_iter(all.chunk_by(|one, other| one.name == other.name).rev());
        choices.extend((choices.len() > 1).then_some(&all[..]));
        for ids in choices {
            match (&best, self.vary_amounts(&Plan { ids: ids.to_vec(), ..plan.clone() }, keys)) {
                (_, Ok(crowd)) if best.is_err() || !crowd.only_overwrites() => return Ok(crowd),
                (_, Err(Obstacle::Restricted(_))) => {}
                (Err(Obstacle::Restricted(_)), later) => best = later,
                _ => {}
            }
        }
        best
    }

    /// Whether the original changes something of this account.
    fn is_party(&self, address: Address) -> bool {
        self.original.writes.iter().any(|place| match *place {
            Place::Slot(_, slot) => self.original.observed.has_key(slot, &address[..]),
            _ => place.account() == address,
        })
    }

    fn vary_amounts<'a>(
        &'a self,
        plan: &Plan<'a>,
        keys: &OnceCell<Vec<&'a Argument>>,
    ) -> Result<Crowd, Obstacle> {
        let now = self.setting.env.block_env.timestamp;
        let is_amount = |it: &&Argument| {
            let is_time = now > 1 << 20 && (now..now.saturating_shl(1)).contains(&it.word);
            let is_key =
                || keys.get_or_init(|| self.keys()).iter().any(|key| key.offset == it.offset);
            it.kind == Kind::Number && !is_time && it.word != U256::MAX && !is_key()
        };
        let (mut first_obstacle, mut longest) = (None, Crowd::default());
        for (scale, tops_up) in [
            (Scale::Same, true),
            (Scale::Same, false),
            (Scale::Small, false),
            (Scale::Rising, false),
        ] {
            let amounts =
                self.arguments.iter().filter(|it| scale != Scale::Same && is_amount(it)).collect();
            let (plan, mut crowd) =
                (Plan { amounts, scale, tops_up, ..plan.clone() }, Crowd::default());
            let ended = self.gather(&plan, &mut crowd);
            // A last round with idle cores would look like a conflict.
            crowd.members.truncate(crowd.members.len() / CONFLICT_CORES * CONFLICT_CORES);
            let obstacle = match (crowd.doubt(), ended) {
                (None, Ok(())) => return Ok(crowd),
                (None, Err(obstacle)) => {
                    longest = std::cmp::max_by_key(crowd, longest, |it| it.members.len());
                    obstacle
                }
                (Some(doubt), _) => Obstacle::Doubt(doubt),
            };
            if matches!(first_obstacle.get_or_insert(obstacle), Obstacle::Restricted(_)) && !tops_up
            {
                break;
            }
        }
        first_obstacle.filter(|_| longest.members.is_empty()).map_or(Ok(longest), Err)
    }

    /// Executes the copies one after the other, until one fails.
    fn gather(&self, plan: &Plan<'_>, crowd: &mut Crowd) -> Result<(), Obstacle> {
        let is_own = |it: &&Argument| {
            it.address().is_some_and(|it| plan.people.contains(&it))
                || plan.ids.iter().any(|id| id.offset == it.offset)
        };
        crowd.own_arguments =
            self.arguments.iter().filter(is_own).map(|it| it.name.clone()).collect();
        crowd.own_arguments.dedup();
        crowd.has_one_sender = plan.keeps_sender;
        let start = self.prepare(plan);
        let mut state = Layer::on(&start);
        let rounds = MAX_LOAD_GAS.div_ceil(self.original.gas.max(1) * CONFLICT_CORES as u64);
        for user in (0..USERS).take_while(|it| u64::from(*it) < rounds * CONFLICT_CORES as u64) {
            let reverted = |output| {
                if user == 0 {
                    Obstacle::Restricted(output)
                } else {
                    Obstacle::Exhausted(user.into(), output)
                }
            };
            let (alone, own, path) =
                self.walk(&start, plan, user).ok_or_else(|| reverted(Bytes::new()))?;
            if user == 0 && plan.tops_up {
                self.top_up(&mut state, &path);
            }
            state.accounts.extend(own.accounts);
            own.slots
                .into_iter()
                .for_each(|(slot, value)| _ = state.slots.entry(slot).or_insert(value));
            let copy = plan.copy(&self.call, &self.arguments, user);
            let (mut member, outcome, _) =
                execute(self.setting, &state, &copy).ok_or_else(|| reverted(Bytes::new()))?;
            if !outcome.result.is_success() {
                return Err(reverted(output_of(&outcome)));
            }
            // All copies store the same argument, but real users would store different ones.
            let rewritten =
                Vec::from_iter(self.original.writes.iter().filter(|it| member.stores_input(it)));
            member.writes.extend(rewritten);
            let changed =
                path.own.iter().filter_map(|it| alone.state.get(&it.0)?.storage.get(&it.1));
            let own_changes = changed.filter(|it| it.is_changed()).count();
            if member.writes.len() < own_changes.max(1) || crowd.has_one_sender && own_changes == 0
            {
                return Err(Obstacle::DoneOnce);
            }
            state.commit(&outcome.state);
            crowd.own.extend(path.own);
            crowd.members.push(member);
        }
        Ok(())
    }

    /// The original's state, with arrays that are long enough for the ids of all copies.
    fn prepare(&self, plan: &Plan<'_>) -> Layer<'s> {
        let mut state = Layer::on(self.state);
        for (_, slot) in
            self.path.bounds.iter().filter(|it| plan.ids.iter().any(|id| id.word == it.0))
        {
            state.slots.insert(*slot, self.state.slot(*slot).saturating_add(U256::from(ID_RANGE)));
        }
        state
    }

    /// Runs the copy of `user` alone on `start`. Also returns the user's own accounts and slots.
    fn walk(
        &self,
        start: &Layer<'_>,
        plan: &Plan<'_>,
        user: u8,
    ) -> Option<(ResultAndState, Layer<'static>, Path)> {
        let (copy, mut state) = (plan.copy(&self.call, &self.arguments, user), Layer::on(start));
        for person in &plan.people {
            let account = self.state.account(*person);
            let gets_callback = !self.original.observed.keys.codes_of(*person).is_empty();
            let account =
                if gets_callback { account } else { AccountInfo::from_balance(account.balance) };
            state.accounts.insert(twin(*person, user), account);
        }
        let balance = &mut state.account_mut(copy.sender).balance;
        *balance = copy.value.max(*balance);
        let adapt = |value| plan.adapt(value, user);
        let mut walker = Walker::new(self.setting, Some((&self.path, &adapt)));
        let (outcome, copied) = self.setting.run(&state, &copy, &mut walker)?;
        let mut own = Layer::default();
        own.slots = copied.slots;
        own.accounts = state.accounts;
        Some((outcome, own, walker.path))
    }

    /// Raises each sum and balance that the original lowers, and that the copy with this `path` shares.
    fn top_up(&self, state: &mut Layer<'_>, path: &Path) {
        let raised = |before: U256, after| {
            before.checked_add(before.checked_sub(after)?.checked_mul(U256::from(USERS))?)
        };
        for slot in BTreeSet::from_iter(path.accesses.values().flatten()) {
            let (observed, place) = (&self.original.observed, Place::Slot(slot.0, slot.1));
            let Some(([before, after], usage)) =
                observed.change(place).zip(observed.uses.get(&place))
            else {
                continue;
            };
            for bits in usage.sums.iter().copied().map(bits_of) {
                if let Some(sum) = raised(before & bits, after & bits).filter(|it| *it <= bits) {
                    state.slots.insert(*slot, state.slot(*slot) & !bits | sum);
                }
            }
        }
        for address in self.original.observed.keys.codes.keys() {
            let after = self.outcome.state.get(address).map(|it| it.info.balance);
            let balance = &mut state.account_mut(*address).balance;
            *balance = after.and_then(|it| raised(*balance, it)).unwrap_or(*balance);
        }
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
