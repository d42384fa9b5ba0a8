//! Estimates the dependencies of a block from the answers of a node's `prestateTracer`, without the chain's rules.
//!
//! A trace does not show whether code has read a balance, so all balances commute. Slots, nonces and code conflict.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use alloy_primitives::{Address, B256, U256, address};
use serde::Deserialize;
use warpline_engine::Progress;

use crate::{
    CONFLICT_CORES, Conflict, Dependencies, Need, Place, Timeline, conflicts::conflicts_by,
};

/// Arbitrum's tracer lists the fee accounting of ArbOS as slots of this account, which each transaction changes.
const ARBOS: Address = address!("A4b05FffffFffFFFFfFFfffFfffFFfffFfFfFFFf");

/// What each output of an estimate says about it.
pub const ESTIMATE_NOTE: &str = "This is an estimate from the node's traces. Warpline has executed and verified nothing. \
    Traces do not show reads of balances, the moment of an access, or the state behind a chain's own precompiles and fees. \
    The estimate is too high where these cause conflicts.";

/// The accounts in an answer of the tracer.
pub type TracedState = BTreeMap<Address, TracedAccount>;

/// An account in a trace. Tracers leave out zeros, and after a transaction also unchanged values.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TracedAccount {
    nonce: Option<U256>,
    code: Option<String>,
    code_hash: Option<B256>,
    storage: Option<BTreeMap<U256, U256>>,
}

/// An answer of the tracer with `diffMode`.
#[derive(Debug, Deserialize)]
pub struct TracedDiff {
    pre: TracedState,
    post: TracedState,
}

/// A transaction as a node describes it.
#[derive(Debug)]
pub struct TracedAccesses {
    /// The gas of its execution.
    pub gas: u64,
    /// All that it has accessed.
    pub reads: TracedState,
    /// All that it has changed.
    pub diff: TracedDiff,
}

/// The gas and the dependencies of a block's transactions.
#[derive(Debug)]
pub struct Estimated {
    gas: Vec<u64>,
    times: Vec<Duration>,
    dependencies: Dependencies,
}

impl TracedAccount {
    fn slots(&self) -> impl Iterator<Item = U256> {
        self.storage.iter().flat_map(BTreeMap::keys).copied()
    }

    fn value(&self, slot: &U256) -> U256 {
        self.storage.as_ref().and_then(|it| it.get(slot).copied()).unwrap_or_default()
    }
}

impl TracedDiff {
    fn writes(&self) -> BTreeSet<Place> {
        let (mut writes, empty) = (BTreeSet::new(), TracedAccount::default());
        for address in self.pre.keys().chain(self.post.keys()).filter(|it| **it != ARBOS) {
            let [before, after] =
                [&self.pre, &self.post].map(|it| it.get(address).unwrap_or(&empty));
            let slots = before
                .slots()
                .chain(after.slots())
                .filter(|it| before.value(it) != after.value(it));
            writes.extend(slots.map(|slot| Place::Slot(*address, slot)));
            let changes = !self.post.contains_key(address)
                || after.nonce.is_some_and(|it| it != before.nonce.unwrap_or_default())
                || after
                    .code
                    .as_ref()
                    .is_some_and(|it| it != before.code.as_deref().unwrap_or("0x"))
                || after.code_hash.is_some_and(|it| Some(it) != before.code_hash);
            writes.extend(changes.then_some(Place::Account(*address)));
        }
        writes
    }
}

impl Estimated {
    /// Links the transactions of a block. `miner` is the header's field.
    pub fn new(transactions: &[TracedAccesses], miner: Address) -> Self {
        // Each trace lists the beneficiary, which Polygon's headers do not name. Only its own transactions need its nonce.
        let first = transactions.iter().take(1).flat_map(|it| it.reads.keys());
        let in_all =
            first.filter(|address| transactions.iter().all(|it| it.reads.contains_key(*address)));
        let ambient: BTreeSet<_> = in_all.chain([&miner]).collect();
        let mut last = BTreeMap::new();
        let needs =
            transactions.iter().enumerate().map(|(tx, TracedAccesses { reads, diff, .. })| {
                let accounts =
                    reads.keys().filter(|it| !ambient.contains(it)).copied().map(Place::Account);
                let slots = reads
                    .iter()
                    .flat_map(|(address, it)| it.slots().map(|slot| Place::Slot(*address, slot)));
                let need =
                    |place| Some(Need { on: *last.get(&place)?, place, at: Progress::default() });
                let writes = diff.writes();
                let needs =
                    accounts.chain(slots).chain(writes.iter().copied()).filter_map(need).collect();
                last.extend(writes.into_iter().map(|place| (place, tx)));
                needs
            });
        let gas: Vec<_> = transactions.iter().map(|it| it.gas).collect();
        let times = gas.iter().copied().map(Duration::from_nanos).collect();
        Self { gas, times, dependencies: Dependencies::from_needs(needs.collect()) }
    }

    /// The gas of each transaction.
    pub fn gas(&self) -> &[u64] {
        &self.gas
    }

    /// One nanosecond stands for one unit of gas.
    pub fn timeline(&self) -> Timeline<'_> {
        Timeline::new(&self.times, &self.dependencies)
    }

    /// As [`conflicts`](crate::conflicts). All gas counts as after the conflicting read.
    pub fn conflicts(&self) -> Vec<Conflict> {
        conflicts_by(&|tx| self.gas[tx], &self.timeline(), CONFLICT_CORES)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ONE: &str = "0x1111111111111111111111111111111111111111";

    /// Whether a transaction that lists `read` waits for one with this diff. With `in_all`, each trace lists the account.
    fn waits(address: &str, [pre, post, read]: [Value; 3], in_all: bool) -> bool {
        let state = |it: &Value| if it.is_null() { json!({}) } else { json!({ address: it }) };
        let traced = |read: &Value, pre: &Value, post: &Value| TracedAccesses {
            gas: 1,
            reads: Deserialize::deserialize(state(read)).unwrap(),
            diff: Deserialize::deserialize(json!({ "pre": state(pre), "post": state(post) }))
                .unwrap(),
        };
        let (none, third) = (&Value::Null, if in_all { json!({}) } else { Value::Null });
        let all = [
            traced(&json!({}), &pre, &post),
            traced(&read, none, none),
            traced(&third, none, none),
        ];
        !Estimated::new(&all, Address::ZERO).dependencies.needs(1).is_empty()
    }

    #[test]
    fn the_dialects_of_tracers_give_the_same_dependencies() {
        let slot = |value| json!({ "storage": { "0x07": value } });
        let nonces = [json!({ "nonce": 1 }), json!({ "nonce": "0x2" }), json!({})];
        for (name, answers, expected) in [
            ("a new slot", [json!({}), slot("0x1"), slot("0x1")], true),
            ("a cleared slot", [slot("0x1"), json!({ "storage": null }), slot("0x0")], true),
            ("an unchanged slot", [slot("0x1"), slot("0x01"), slot("0x1")], false),
            (
                "a payment",
                [json!({ "balance": "0x1", "nonce": 4 }), json!({ "balance": "0x2" }), json!({})],
                false,
            ),
            (
                "a new receiver",
                [Value::Null, json!({ "nonce": 0, "code": "0x" }), json!({})],
                false,
            ),
            ("a nonce", nonces.clone(), true),
            ("a deletion", [json!({ "nonce": 1 }), Value::Null, json!({})], true),
        ] {
            assert_eq!(waits(ONE, answers, false), expected, "{name}");
        }
        assert!(!waits(ONE, nonces, true), "Polygon's beneficiary");
        assert!(!waits(&ARBOS.to_string(), [slot("0x1"), slot("0x2"), slot("0x2")], true));
    }
}
