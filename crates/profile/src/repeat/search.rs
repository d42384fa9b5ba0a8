//! Searches for a plan under which all copies of a call succeed.
//!
//! The copies differ from the original as little as possible. Each has its own accounts. Only if that fails do they get
//! other amounts, then their own ids, and last the original's sender. So users share a pool's id, but not an NFT's.

use std::{cell::OnceCell, collections::BTreeSet};

use alloy_primitives::{Address, U256};
use warpline_savings::{CONFLICT_CORES, Place};

use super::{
    Obstacle, Sample,
    arguments::{Argument, Kind, looks_like_address},
    crowd::{Crowd, OTHER_VERDICT},
    plan::{Plan, Scale, USERS},
};

impl Sample<'_> {
    pub(crate) fn repeat(&self) -> Result<Crowd, Obstacle> {
        // The only receiver of a token in the tests may be a contract.
        let is_receiver = |it: &Address| {
            self.call.to.to().is_some_and(|token| {
                self.path.receivers.contains(it) && it != token
                    || !it.is_zero() && self.original.observed.holders.contains(&(*token, *it))
            })
        };
        let named = self.arguments.iter().filter_map(Argument::address);
        let named: BTreeSet<_> = named
            .filter(|it| self.is_person(*it) && !self.is_candidate(*it) || is_receiver(it))
            .collect();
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
            return best.map(|it| self.slowest(it, &plan, keys));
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
            let plan = Plan { ids: ids.to_vec(), ..plan.clone() };
            match (&best, self.vary_amounts(&plan, keys)) {
                (_, Ok(crowd)) if best.is_err() || !crowd.only_overwrites() => {
                    return Ok(self.slowest(crowd, &plan, keys));
                }
                (_, Err(Obstacle::Restricted(_))) => {}
                (Err(Obstacle::Restricted(_)), later) => best = later,
                _ => {}
            }
        }
        best
    }

    /// Looks for a conflict that `plan` hides: behind a privilege of the caller, between neighbouring ids, or in the first
    /// use of a key.
    fn slowest<'a>(
        &'a self,
        crowd: Crowd,
        plan: &Plan<'a>,
        keys: &OnceCell<Vec<&'a Argument>>,
    ) -> Crowd {
        let speedup = crowd.speedup();
        if speedup < OTHER_VERDICT {
            return crowd;
        }
        let has_flags = self.path.accesses.values().flatten().any(|it| self.is_flag(*it));
        let shares_words = !plan.ids.is_empty() && speedup * OTHER_VERDICT < CONFLICT_CORES as f64;
        let others = [
            has_flags.then(|| Plan { drops_flags: true, ..plan.clone() }),
            shares_words.then(|| Plan { has_dense_ids: true, ..plan.clone() }),
            crowd
                .has_pioneer()
                .then(|| Plan { ids: keys.get_or_init(|| self.keys()).clone(), ..plan.clone() }),
        ];
        let mut others = others.iter().flatten().filter_map(|it| self.vary_amounts(it, keys).ok());
        others.find(|it| it.speedup() * OTHER_VERDICT < speedup).unwrap_or(crowd)
    }

    /// Whether the call credits a listed account without a transfer, as a vote does. Users share such accounts.
    fn is_candidate(&self, address: Address) -> bool {
        let observed = &self.original.observed;
        let slots = || {
            self.path.accesses.values().flatten().filter(|it| observed.has_key(it.1, &address[..]))
        };
        let mut changes = slots()
            .filter_map(|it| {
                observed.keys.changes.get(it).zip(observed.uses.get(&Place::Slot(it.0, it.1)))
            })
            .peekable();
        slots().any(|it| self.is_flag(*it))
            && observed.holders.iter().all(|it| it.1 != address)
            && changes.peek().is_some()
            && changes.all(|([before, after], usage)| after > before && !usage.sums.is_empty())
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
}
