//! The phrases that the outputs of a profile have in common.

use std::collections::BTreeSet;

use warpline_profile::{Figures, Kind, Price, Verdict};
use warpline_savings::HotVariable;

/// The text only counts further entries of a list.
pub(super) const MAX_LISTED: usize = 8;
pub(super) const RULES: &str =
    "Rules: Ethereum's gas; payments commute, and a sender's nonce causes no conflict.";

/// Such as "sequential for one pool, parallel across them".
pub(super) fn verdict(it: &Verdict) -> String {
    let keys = |all: &BTreeSet<String>, between| {
        let names = all.iter().map(|it| it.rsplit('.').next().unwrap_or(it));
        Vec::from_iter(BTreeSet::from_iter(names)).join(between)
    };
    let kind = if it.verdict == Kind::Sequential { "sequential" } else { "limited" };
    let text = match it.verdict {
        _ if it.once => "only the first call of a block has an effect".to_owned(),
        Kind::Parallel if it.across.is_empty() => "parallel".to_owned(),
        Kind::Parallel => format!("parallel, each with its own {}", keys(&it.across, ", ")),
        _ if it.per.is_empty() => kind.to_owned(),
        _ => format!("{kind} for one {}, parallel across them", keys(&it.per, " and ")),
    };
    if it.one_sender { format!("administrator, {text}") } else { text }
}

pub(super) fn variables(figures: &Figures) -> impl Iterator<Item = &HotVariable> {
    figures.bottlenecks.iter().flat_map(|it| &it.variables)
}

/// Such as " (8.0x with Warpline's repairs)". Empty if they change nothing that shows.
pub(super) fn with_repairs(figures: &Figures) -> String {
    let [with, without] = [figures.speedup_with_repairs, figures.speedup]
        .map(|speedup| format!("{:.1}", speedup.unwrap_or_default()));
    if with == without { String::new() } else { format!(" ({with}x with Warpline's repairs)") }
}

/// Says for which of `variables` only other engines need a remedy.
pub(super) fn repaired<'v>(variables: impl IntoIterator<Item = &'v HotVariable>) -> Option<String> {
    let repaired = variables.into_iter().filter(|variable| variable.repaired);
    let names = first(2, BTreeSet::from_iter(repaired.map(|variable| &variable.name)));
    (!names.is_empty()).then(|| {
        format!("Warpline repairs the conflicts on {names}, so only other engines need a change.")
    })
}

/// The price of one remedy for each of some variables.
pub(super) fn price(same: &[&Price]) -> Option<String> {
    let Price { call_gas, setup_gas, warning, .. } = same.first()?;
    let each = if same.iter().any(|it| it.variable != same[0].variable) { " for each" } else { "" };
    let setup = match setup_gas.map(|it| it / 1_000_000) {
        [_, 0] => "no set-up".to_owned(),
        [least, most] => format!("{least} to {most} million to set up"),
    };
    let cost = match call_gas {
        0 => "It adds no gas.".to_owned(),
        _ => format!("Price{each}: up to {call_gas} gas more in a call, and {setup}."),
    };
    let getters = BTreeSet::from_iter(same.iter().flat_map(|it| &it.getters));
    let getters =
        (!getters.is_empty()).then(|| format!("Getters to adapt: {}.", first(3, getters)));
    Some(
        Vec::from_iter([Some(&*cost), *warning, getters.as_deref()].into_iter().flatten())
            .join(" "),
    )
}

/// Groups in the order of their first items.
pub(super) fn grouped<T, K: PartialEq>(
    items: impl IntoIterator<Item = T>,
    key_of: impl Fn(&T) -> K,
) -> Vec<(K, Vec<T>)> {
    let mut groups = Vec::<(K, Vec<T>)>::new();
    for item in items {
        let key = key_of(&item);
        match groups.iter_mut().find(|it| it.0 == key) {
            Some(group) => group.1.push(item),
            None => groups.push((key, vec![item])),
        }
    }
    groups
}

pub(super) fn listed(items: impl IntoIterator<Item: ToString>) -> String {
    first(MAX_LISTED, items)
}

/// Names so many items, and counts the others.
pub(super) fn first(count: usize, items: impl IntoIterator<Item: ToString>) -> String {
    let mut items = items.into_iter().fuse();
    let named = Vec::from_iter(items.by_ref().take(count).map(|it| it.to_string())).join(", ");
    match items.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
