//! Names a hot place, finds the lines that change it, and chooses a remedy.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::{Address, Bytes, U256};
use warpline_calls::SlotKeys;
use warpline_savings::{HotVariable, Names, Place, Remedy, SourceLine};

use crate::abi::Abis;

/// Upper bound on the different writes of a variable whose lines are shown.
const MAX_SITES: usize = 3;
/// The starts of the paths of a project's dependencies.
const LIBRARIES: [&str; 7] = ["@", "/", "../", "dependencies/", "lib/", "node_modules/", "npm/"];
/// The selector of ERC-20's `balanceOf`.
const BALANCE_OF: [u8; 4] = [0x70, 0xa0, 0x82, 0x31];
/// Words in the names of variables, by their remedies. The first match decides.
const WORDS: [(Remedy, &[&str]); 4] = [
    (Remedy::List, &["length"]),
    (
        Remedy::Price,
        &[
            "price", "rate", "per", "growth", "tick", "reserve0", "slot0", "bid", "high",
            "highest", "best",
        ],
    ),
    (Remedy::Sum, &["total", "supply", "sum"]),
    (Remedy::Counter, &["id", "ids", "index", "next", "nonce", "count", "counter"]),
];

/// Describes the places that some transactions change.
#[derive(Debug)]
pub struct Causes<'a> {
    abis: &'a Abis,
    transactions: Vec<&'a SlotKeys>,
    /// The codes that have run on each account.
    codes: BTreeMap<Address, &'a [Bytes]>,
}

impl<'a> Causes<'a> {
    pub fn new(abis: &'a Abis, transactions: impl IntoIterator<Item = &'a SlotKeys>) -> Self {
        let (transactions, mut codes) = (Vec::from_iter(transactions), BTreeMap::new());
        for (address, ran) in transactions.iter().flat_map(|it| &it.codes) {
            let longest: &mut &[Bytes] = codes.entry(*address).or_default();
            *longest = std::cmp::max_by_key(&ran[..], *longest, |it| it.len());
        }
        Self { abis, transactions, codes }
    }

    /// The name of a contract's artefact.
    pub fn contract(&self, address: Address) -> Option<&'a str> {
        self.abis.account(self.codes.get(&address)?)
    }

    /// Whether the code that gives a contract its name has a source map.
    pub fn has_source_map(&self, address: Address) -> bool {
        let mut codes = self.codes.get(&address).copied().unwrap_or_default().iter();
        codes.any(|it| {
            self.abis.contract(it) == self.contract(address) && self.abis.has_source_map(it)
        })
    }

    /// A name such as `Token.balances[Vault]`. It has no address that an artefact can replace.
    pub fn name(&self, place: Place) -> String {
        let address = place.account();
        let owner = self
            .contract(address)
            .map_or_else(|| Names::default().contract(address), str::to_owned);
        let Place::Slot(_, slot) = place else {
            return format!(
                "the {} of {owner}",
                if place == Place::Account(address) { "nonce" } else { "balance" }
            );
        };
        let Some((keys, _)) = self.changes(address, slot).next() else {
            return Names::default().place(place);
        };
        let layout = self.abis.layout(keys.codes_of(address), slot, &keys.preimages);
        let mut name = layout.name(slot, &keys.preimages);
        for key in keys.codes.keys() {
            let digits = format!("{key:#x}");
            if let Some(contract) = self.contract(*key) {
                name = name.replace(&format!("{}…{}", &digits[..8], &digits[38..]), contract);
            }
        }
        format!("{owner}{}{name}", if layout.has(slot, &keys.preimages) { '.' } else { ' ' })
    }

    /// Describes a place of a hot set under `name`.
    pub fn variable(&self, name: String, hot @ (place, _): (Place, usize)) -> HotVariable {
        let remedy = match place {
            Place::Slot(address, slot) => self.remedy(&name, address, slot),
            Place::Balance(_) => Some(Remedy::Balance),
            Place::Account(address) => {
                let creates = self
                    .transactions
                    .iter()
                    .any(|it| it.sites.of_account(address, true).next().is_some());
                creates
                    .then_some(Remedy::Factory)
                    .or((!self.codes.contains_key(&address)).then_some(Remedy::Sender))
            }
        };
        HotVariable { lines: self.lines(place), remedy, ..HotVariable::new(name, hot) }
    }

    fn changes(
        &self,
        address: Address,
        slot: U256,
    ) -> impl Iterator<Item = (&'a SlotKeys, [U256; 2])> {
        self.transactions
            .iter()
            .filter_map(move |it| Some((*it, *it.changes.get(&(address, slot))?)))
    }

    fn lines(&self, place: Place) -> Vec<SourceLine> {
        let (address, mut seen, mut lines) = (place.account(), BTreeSet::new(), Vec::new());
        let stacks: Box<dyn Iterator<Item = _>> = match place {
            Place::Slot(_, slot) => Box::new(
                self.changes(address, slot)
                    .flat_map(move |(keys, it)| keys.sites.of_slot(address, slot, it)),
            ),
            _ => Box::new(
                self.transactions
                    .iter()
                    .flat_map(|it| it.sites.of_account(address, place == Place::Account(address))),
            ),
        };
        // Unoptimised code has all writes in one helper function, so the number of jumps tells them apart.
        let different = stacks.filter(|stack| {
            seen.insert(Vec::from_iter(stack.iter().map(|(_, jumps, pc)| (jumps.len(), *pc))))
        });
        for stack in different.take(MAX_SITES) {
            let frames = stack
                .into_iter()
                .map(|(code, jumps, pc)| self.abis.lines(code, jumps, pc).unwrap_or_default());
            let found: Vec<_> = frames.collect();
            let own = found
                .iter()
                .flatten()
                .find(|it| !LIBRARIES.iter().any(|start| it.file.starts_with(start)));
            for line in found.first().and_then(|it| it.first()).into_iter().chain(own) {
                if !lines.contains(line) {
                    lines.push(line.clone());
                }
            }
        }
        lines
    }

    /// Judges a slot by its name, and otherwise by its values.
    fn remedy(&self, name: &str, address: Address, slot: U256) -> Option<Remedy> {
        let (keys, _) = self.changes(address, slot).nth(1)?;
        let is_token =
            keys.codes_of(address).iter().any(|code| code.windows(4).any(|it| it == BALANCE_OF));
        let words = words_of(name);
        let has = |word: &&str| words.iter().any(|it| it == word);
        let has_holder = keys.preimages.get(&slot).is_some_and(|it| it.starts_with(&[0; 12]));
        if is_token
            && has_holder
            && name.matches('[').count() == 1
            && name.ends_with(']')
            && ["balance", "balances", "slot"].iter().any(has)
        {
            return Some(Remedy::Tokens);
        }
        let all = |test: fn(U256, U256) -> bool| {
            self.changes(address, slot).all(|(_, [before, after])| test(before, after))
        };
        let is_counter = all(|before, after| after.wrapping_sub(before) == U256::ONE);
        let named =
            WORDS.iter().find(|(_, words)| words.iter().any(has)).map(|(remedy, _)| *remedy);
        match named {
            None if is_counter => Some(Remedy::Counter),
            None if ["last", "latest"].iter().any(has) => Some(Remedy::Latest),
            None => {
                all(|before, after| before < after && after.bit_len() <= 112).then_some(Remedy::Sum)
            }
            // An interest index is no counter.
            Some(Remedy::Counter)
                if !all(|before, after| before.abs_diff(after).bit_len() <= 16)
                    && has(&"index") =>
            {
                Some(Remedy::Price)
            }
            named => named,
        }
    }
}

/// The words of a variable's name in lower case, without its contract and its keys.
fn words_of(name: &str) -> Vec<String> {
    let variable = name.split_once(['.', ' ']).map_or(name, |(_, variable)| variable);
    let (mut text, mut is_lower) = (String::new(), false);
    for letter in variable.split(['[', ']']).step_by(2).flat_map(str::chars) {
        text.extend((is_lower && letter.is_uppercase()).then_some(' '));
        text.push(if letter.is_alphanumeric() { letter.to_ascii_lowercase() } else { ' ' });
        is_lower = letter.is_lowercase();
    }
    text.split_whitespace().map(str::to_owned).collect()
}
