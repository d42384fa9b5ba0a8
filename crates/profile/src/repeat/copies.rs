//! Executes the copies of a call under one plan.

use std::collections::BTreeSet;

use alloy_primitives::{Address, Bytes, U256};
use revm::{context::result::ResultAndState, state::AccountInfo};
use warpline_savings::{CONFLICT_CORES, Place};

use super::{
    Obstacle, Sample,
    arguments::Argument,
    crowd::Crowd,
    execute, output_of,
    path::{Path, Walker},
    plan::{ID_RANGE, Plan, USERS, twin},
};
use crate::{
    sandbox::{Layer, State as _},
    uses::bits_of,
};

/// A load ends with the round of calls that exceeds this much gas.
const MAX_LOAD_GAS: u64 = 60_000_000;

impl<'s> Sample<'s> {
    /// Executes the copies one after the other, until one fails.
    pub(super) fn gather(&self, plan: &Plan<'_>, crowd: &mut Crowd) -> Result<(), Obstacle> {
        let is_own = |it: &&Argument| {
            it.address().is_some_and(|it| plan.people.contains(&it))
                || plan.ids.iter().any(|id| id.offset == it.offset)
        };
        crowd.own_arguments =
            self.arguments.iter().filter(is_own).map(|it| it.name.clone()).collect();
        let is_named = |person: &Address| {
            *person == self.call.sender
                || self.arguments.iter().any(|it| it.address() == Some(*person))
        };
        crowd
            .own_arguments
            .extend((!plan.people.iter().all(is_named)).then(|| "counterparty".to_owned()));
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
    pub(super) fn prepare(&self, plan: &Plan<'_>) -> Layer<'s> {
        let mut state = Layer::on(self.state);
        for (_, slot) in
            self.path.bounds.iter().filter(|it| plan.ids.iter().any(|id| id.word == it.0))
        {
            state.slots.insert(*slot, self.state.slot(*slot).saturating_add(U256::from(ID_RANGE)));
        }
        state
    }

    /// Runs the copy of `user` alone on `start`. Also returns the user's own accounts and slots.
    pub(super) fn walk(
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
        let adapt = |slot| match plan.drops_flags && self.is_flag(slot) {
            true => U256::ZERO,
            false => plan.adapt(start.slot(slot), user),
        };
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
