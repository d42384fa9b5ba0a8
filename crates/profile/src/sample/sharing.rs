//! Decides which keys each user has alone, and which ones the users of a block share.
//!
//! People differ, unless they serve others. So do ids that a person owns or that a call uses up, such as an NFT or an
//! order. All other keys are shared, such as a token or a pool.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use alloy_primitives::{Address, U256};
use warpline_savings::Place;

use super::{
    Sample,
    keys::{Key, Keys, Resolver},
    run::Run,
};
use crate::{
    causes::Causes,
    uses::{Origin, Source},
};

/// The starts of the usual words for the holders of a role.
const ROLES: [&str; 11] = [
    "admin", "authoris", "authoriz", "govern", "keeper", "manager", "minter", "operator", "owner",
    "role", "ward",
];

pub(super) struct Sharing {
    pub(super) keys: BTreeMap<Place, Keys>,
    /// A place with all keys of one of these sets is the user's own.
    pub(super) own: BTreeSet<Keys>,
    /// The nonces that change only in an operator's first call.
    pub(super) once: BTreeSet<Place>,
    /// Whether the salt of a new contract has only keys that users share.
    pub(super) founds: bool,
    /// Whether only an owner or a role may make the call.
    pub(super) is_privileged: bool,
}

impl Sharing {
    /// `joined` has the slots that users have set for themselves, which are no roles.
    pub(super) fn new(sample: &Sample<'_>, joined: &BTreeSet<Place>) -> Self {
        let run = &sample.original;
        let mut resolver = Resolver::new(sample, run);
        let places = run.reads().chain(run.writes.iter().copied());
        let keys = places.map(|it| (it, resolver.of_place(it))).collect();
        let mut it = Self {
            keys,
            own: BTreeSet::from([Keys::from([Key::Fresh])]),
            once: BTreeSet::new(),
            founds: false,
            is_privileged: false,
        };
        let people = BTreeSet::from_iter(it.keys.values().flat_map(people_in));
        let fixed = it.follow_matches(run, &mut resolver);
        it.is_privileged = !resolver.is_wallet
            && it.has_role(sample, &fixed, joined)
            && sample.refuses_strangers();
        let operators = it.operators(run, &people);
        for (creator, salt) in &run.origins.creations {
            let keys = resolver.of(*salt, None);
            it.founds |= !keys.is_empty() && keys.iter().all(|it| matches!(it, Key::Choice(_)));
            if only_person(&keys).is_some_and(|it| operators.contains(&it)) {
                it.once.insert(Place::Account(*creator));
            }
        }
        let mut users = &people - &operators;
        // An operator that collects from a payer has the same payees again and again.
        let payers = &it.payers(run) & &users;
        if operators.contains(&sample.call.sender) && !payers.is_empty() {
            users = payers;
        }
        for person in &users {
            if !fixed.contains(&Source::Signer(*person)) && !it.is_candidate(sample, run, *person) {
                it.own.insert(Keys::from([Key::Person(*person)]));
            }
        }
        it.own_approved_ids(sample, run);
        it.own_used_ids(run);
        it
    }

    /// Adds the places that only another execution of the call reaches.
    pub(super) fn add_places(&mut self, sample: &Sample<'_>, run: &Run) {
        let mut resolver = Resolver::new(sample, run);
        for place in run.reads().chain(run.writes.iter().copied()) {
            self.keys.entry(place).or_insert_with(|| resolver.of_place(place));
        }
    }

    pub(super) fn is_own(&self, place: Place) -> bool {
        self.keys.get(&place).is_some_and(|keys| self.own.iter().any(|it| it.is_subset(keys)))
    }

    /// Notes the ids whose owner the call checks. Returns the people that equal a global address.
    fn follow_matches(&mut self, run: &Run, resolver: &mut Resolver<'_>) -> Vec<Source> {
        let mut fixed = Vec::new();
        for (address, [person, other]) in &run.origins.matches {
            if resolver.of(*person, None) != Keys::from([Key::Person(*address)]) {
                continue;
            }
            let keys = match run.origins.sources(*other)[..] {
                [Source::Stored(slot)] => resolver.of_place(slot),
                _ => resolver.of(*other, None),
            };
            let sources = run.origins.sources(*person);
            if keys.is_empty() {
                fixed.extend(sources);
            } else if has_id(&keys) && sources != [Source::Signer(*address)] {
                self.own.insert(keys);
            }
        }
        fixed
    }

    /// Whether the call looks up a right of its caller, and a stranger would lack nothing else.
    fn has_role(&self, sample: &Sample<'_>, fixed: &[Source], joined: &BTreeSet<Place>) -> bool {
        let run = &sample.original;
        let observed = &run.observed;
        let adds =
            |it: &Place| observed.change(*it).is_some_and(|change| observed.uses[it].adds(change));
        let only_sets = sample.call.value.is_zero() && !run.writes.iter().any(adds);
        let is_role = |it: &Place| {
            // Only its name tells the minters of a token from the allowed buyers.
            let name = Causes::new(sample.abis, [observed]).name(*it);
            let variable = name.split_once('.').and_then(|it| it.1.split('[').next());
            if !only_sets && variable.is_some_and(|it| !names_role(it)) {
                return false;
            }
            let caller = Key::Person(sample.call.sender);
            // A role is a few bits or a time, and no amount of tokens.
            let value = run.before(*it);
            !value.is_zero()
                && (value.bit_len() <= 48 || value.count_ones() <= 8)
                && !joined.contains(it)
                && self.keys[it].iter().all(|key| *key == caller || matches!(key, Key::StoredId(_)))
        };
        let slots = Vec::from_iter(slots_of_caller(run));
        fixed.contains(&Source::Caller) && !slots.iter().any(|it| falls(run, *it))
            || slots.iter().all(|it| !run.writes.contains(it)) && slots.iter().any(is_role)
    }

    /// The people for whom another account holds the tokens of further people.
    fn operators(&self, run: &Run, people: &BTreeSet<Address>) -> BTreeSet<Address> {
        let balances = run
            .observed
            .uses
            .keys()
            .filter(|it| people.len() > 1 && run.observed.is_token_balance(**it));
        let operator = |place: &Place| {
            let keys = Some(&self.keys[place]).filter(|it| !it.contains(&Key::Counterparty))?;
            only_person(keys).filter(|it| !run.observed.leads_to(*it, *place))
        };
        balances.filter_map(operator).collect()
    }

    fn payers(&self, run: &Run) -> BTreeSet<Address> {
        let balances =
            run.writes.iter().filter(|it| falls(run, **it) && run.observed.is_token_balance(**it));
        balances.filter_map(|it| only_person(&self.keys[it])).collect()
    }

    /// Whether the call credits a listed account without a transfer, as a vote does, or appends to its inbox.
    fn is_candidate(&self, sample: &Sample<'_>, run: &Run, person: Address) -> bool {
        let observed = &run.observed;
        let slots =
            || self.keys.iter().filter(|it| only_person(it.1) == Some(person)).map(|it| *it.0);
        let rises = |it| {
            observed
                .change(it)
                .map(|change| change[1] > change[0] && observed.uses[&it].adds(change))
        };
        let changes = Vec::from_iter(slots().filter_map(rises));
        let is_listed = slots().any(|it| run.before(it) == U256::ONE && !run.writes.contains(&it));
        let appends = slots().any(|it| rises(it) == Some(true) && observed.uses[&it].index != 0);
        person != sample.call.sender
            && !self.is_privileged
            && !run.origins.has_signer()
            && observed.holders.iter().all(|it| it.1 != person)
            && (is_listed && !changes.is_empty() && !changes.contains(&false)
                || appends && observed.holders.is_empty() && sample.call.value.is_zero())
    }

    /// Notes the ids whose owner has approved the caller.
    fn own_approved_ids(&mut self, sample: &Sample<'_>, run: &Run) {
        for slot in slots_of_caller(run).filter(|it| run.before(*it) == U256::ONE) {
            let mut keys = self.keys[&slot].clone();
            keys.remove(&Key::Person(sample.call.sender));
            if keys.remove(&Key::Counterparty) && has_id(&keys) {
                self.own.insert(keys);
            }
        }
    }

    /// Notes the keys under which the call replaces a value, and accumulates none.
    fn own_used_ids(&mut self, run: &Run) {
        let changes = run.writes.iter().filter(|it| !self.is_own(**it));
        let changes = changes.filter_map(|it| {
            Some((&self.keys[it], run.observed.uses.get(it)?, run.observed.change(*it)?))
        });
        let (sums, others): (Vec<_>, Vec<_>) = changes.partition(|it| it.1.accumulates(it.2));
        for (keys, usage, [before, _]) in others {
            let is_claimed = before.is_zero()
                && usage.is_examined()
                && keys.iter().any(|it| matches!(it, Key::Choice(_)));
            let has_sum =
                sums.iter().any(|it| it.0.is_superset(keys) && !it.0.contains(&Key::Counterparty));
            let is_bitmap = keys.iter().any(|it| matches!(it, Key::Range(_)));
            if (has_id(keys) || is_claimed) && !has_sum && !is_bitmap {
                self.own.insert(keys.clone());
            }
        }
    }
}

/// Whether a word in the name of a variable is that of a role, as in `isMinter` but not in `rewards`.
fn names_role(variable: &str) -> bool {
    let mut words = String::new();
    for (before, letter) in iter::once(' ').chain(variable.chars()).zip(variable.chars()) {
        words.extend((letter.is_uppercase() && before.is_lowercase()).then_some(' '));
        words.push(letter.to_ascii_lowercase());
    }
    words.split(|it: char| !it.is_alphabetic()).any(|word| {
        ["auth", "auths"].contains(&word) || ROLES.iter().any(|it| word.starts_with(it))
    })
}

/// The slots to which `msg.sender` itself leads, and not just an equal argument.
fn slots_of_caller(run: &Run) -> impl Iterator<Item = Place> {
    let has_caller = |it: &Origin| run.origins.sources(*it).contains(&Source::Caller);
    let places = run.origins.places.iter().filter(move |it| it.1.iter().flatten().any(has_caller));
    places.map(|it| *it.0).filter(|it| matches!(it, Place::Slot(..)))
}

fn falls(run: &Run, place: Place) -> bool {
    run.observed.change(place).is_some_and(|[before, after]| after < before)
}

fn has_id(keys: &Keys) -> bool {
    keys.iter().any(|it| matches!(it, Key::Id(_) | Key::StoredId(_)))
}

fn people_in(keys: &Keys) -> impl Iterator<Item = Address> {
    keys.iter().filter_map(|it| if let Key::Person(address) = it { Some(*address) } else { None })
}

fn only_person(keys: &Keys) -> Option<Address> {
    people_in(keys).next().filter(|_| people_in(keys).count() == 1 && !has_id(keys))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_whole_word_names_a_role() {
        for name in ["wards", "isMinter", "_roles", "IS_KEEPER", "authorized", "storage.auth"] {
            assert!(super::names_role(name), "{name}");
        }
        for name in ["rewards", "isAwarded", "authors", "parole", "buyers"] {
            assert!(!super::names_role(name), "{name}");
        }
    }
}
