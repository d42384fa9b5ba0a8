//! Separates the calls of a protocol's users from its set-up.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::Address;
use anyhow::ensure;
use clap::Args;
use serde::Serialize;
use warpline_node::{
    abi::Abis,
    profile::{Causes, Executed},
};
use warpline_savings::Names;

/// Each user sends these once, before the calls that matter.
const APPROVALS: [&str; 3] = ["approve", "setApprovalForAll", "increaseAllowance"];

/// The functions that count.
#[derive(Args, Debug)]
pub(super) struct Filter {
    /// Count only the calls of these contracts or functions, such as `Vault`, `deposit` or `Vault.deposit`.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    only: Vec<String>,
    /// Treat the calls of these contracts or functions as set-up.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    skip: Vec<String>,
}

/// The transactions that call one function.
#[derive(Debug, Serialize)]
pub(super) struct Calls {
    pub(super) name: String,
    pub(super) transactions: usize,
}

pub(super) struct Load<'e> {
    pub(super) calls: Vec<&'e Executed>,
    /// The most users that one deployment of the contracts has.
    pub(super) users: usize,
    pub(super) functions: Vec<Calls>,
    pub(super) left_out: Vec<Calls>,
}

impl<'e> Load<'e> {
    pub(super) fn new(all: &'e [Executed], abis: &Abis, filter: &Filter) -> anyhow::Result<Self> {
        let names = names_of(all, abis);
        let mut senders = BTreeMap::<&str, BTreeSet<_>>::new();
        for (it, name) in all.iter().zip(&names).filter(|(it, _)| it.is_success && !it.is_creation)
        {
            senders.entry(name).or_default().insert(it.sender);
        }
        for wanted in filter.only.iter().chain(&filter.skip) {
            let known = Vec::from_iter(senders.keys().copied());
            ensure!(
                known.iter().any(|name| matches(name, &[wanted])),
                "no transaction calls `{wanted}`: choose from {}",
                known.join(", ")
            );
        }
        senders.retain(|name, _| {
            !matches(name, &filter.skip) && (filter.only.is_empty() || matches(name, &filter.only))
        });
        if filter.only.is_empty() {
            senders.retain(|_, senders| senders.len() > 1);
            if senders.keys().any(|name| !matches(name, &APPROVALS)) {
                senders.retain(|name, _| !matches(name, &APPROVALS));
            }
        }
        let copies = copies_of(all, |index| senders.contains_key(&*names[index]));
        let (mut calls, mut counts, mut users) =
            (Vec::new(), BTreeMap::new(), BTreeMap::<_, BTreeSet<_>>::new());
        for (it, name) in all.iter().zip(&names) {
            *counts.entry(name).or_default() += 1;
            if senders.contains_key(&**name) {
                users.entry(copies.get(&it.to).unwrap_or(&0)).or_default().insert(it.sender);
                calls.push(it);
            }
        }
        let mut counts: Vec<_> = counts
            .into_iter()
            .map(|(name, transactions)| Calls { name: name.clone(), transactions })
            .collect();
        counts.sort_by_key(|it| std::cmp::Reverse(it.transactions));
        let (functions, left_out) =
            counts.into_iter().partition(|it| senders.contains_key(&*it.name));
        Ok(Self {
            calls,
            users: users.values().map(BTreeSet::len).max().unwrap_or(1),
            functions,
            left_out,
        })
    }
}

/// Whether one of the `wanted` names is this function, or its contract.
fn matches(name: &str, wanted: &[impl AsRef<str>]) -> bool {
    let mut wanted = wanted.iter().map(|it| it.as_ref().trim().trim_end_matches("()"));
    wanted.any(|it| it == name || name.split('.').any(|part| part == it))
}

/// The function of each transaction, such as `Vault.deposit`.
fn names_of(all: &[Executed], abis: &Abis) -> Vec<String> {
    let (causes, mut names) = (Causes::new(abis, all.iter().map(|it| &it.keys)), Names::default());
    abis.functions().for_each(|signature| names.name_function(&signature));
    let mut contracts = BTreeMap::new();
    let name = |it: &Executed| match it.keys.codes_of(it.to) {
        _ if !it.is_success => "failed".to_owned(),
        _ if it.is_creation => "deployment".to_owned(),
        [] => "payment".to_owned(),
        _ => {
            let function = it
                .selector
                .map_or_else(|| "receive".to_owned(), |it| names.selector(it).replace("()", ""));
            let contract = contracts.entry(it.to).or_insert_with(|| causes.contract(it.to));
            contract.map_or_else(|| function.clone(), |contract| format!("{contract}.{function}"))
        }
    };
    all.iter().map(name).collect()
}

/// For each deployed contract, how often its deployer has deployed code of this length anew after counted calls. Tests that
/// each deploy their own copy never meet, so their users do not add up. Immutable variables make the codes differ.
fn copies_of(all: &[Executed], is_counted: impl Fn(usize) -> bool) -> BTreeMap<Address, usize> {
    let (mut copies, mut counts, mut calls) = (BTreeMap::new(), BTreeMap::new(), 0);
    for (index, it) in all.iter().enumerate() {
        calls += usize::from(is_counted(index));
        if it.is_creation {
            let code = (it.sender, it.keys.codes_of(it.to).first().map(|it| it.len()));
            let (count, calls_before) = counts.entry(code).or_insert((0, calls));
            *count += usize::from(std::mem::replace(calls_before, calls) < calls);
            copies.entry(it.to).or_insert(*count);
        }
    }
    copies
}
