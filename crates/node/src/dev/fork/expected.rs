//! Asks the forked node what a call will read, before the call reads it.

use std::sync::atomic::Ordering;

use alloy_eips::eip2930::AccessList;
use alloy_primitives::{
    Address, B256, Bytes, TxKind, U256,
    map::{AddressMap, B256Map},
};
use alloy_rpc_types_eth::{TransactionRequest, state::StateOverride};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use warpline_replay::{FetchError, RpcRequest};

use super::{ForkError, RemoteState, requests::ask_all};
use crate::chain::{Expected, Keys, Layers, expected::merge};

/// Maximum size of the changes in a request, in bytes. Longer ones are left out.
const MAX_CHANGES: usize = 2 << 20;
/// After this number of refused traces in a row, the node is not asked for traces again.
const MAX_REFUSED: u32 = 2;

/// Calls in the form in which the other node gets them.
struct Calls<'e> {
    state: &'e RemoteState,
    calls: Vec<TransactionRequest>,
    /// Keys that the calls certainly need.
    keys: Keys,
    /// The changes since the fork, which the other node does not know.
    changes: StateOverride,
}

/// An account in an answer of the `prestateTracer`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Traced {
    balance: U256,
    nonce: u64,
    code: Bytes,
    storage: B256Map<B256>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    access_list: AccessList,
}

impl Expected {
    /// Whether the block overwrites the slot before anything needs its value.
    pub(super) fn is_overwritten(&self, address: Address, slot: U256) -> bool {
        self.overwritten.contains(&(address, slot))
    }

    /// Reads everything that the calls will need. `layers` are the changes since the fork. Failures do not
    /// matter, because missing values are read one by one then.
    pub(super) fn prepare(&self, state: &RemoteState, layers: &Layers) {
        self.is_prepared.get_or_init(|| {
            let mut changes = layers.overrides();
            merge(&mut changes, &self.overrides);
            if json!(changes).to_string().len() > MAX_CHANGES {
                changes.clear();
            }
            let mut calls = self.calls.clone();
            // The answers of nodes leave out accounts that do not exist.
            let mut keys = self.keys.clone();
            keys.accounts.insert(state.header.beneficiary);
            // A trace shows these accounts with their new values, and the old ones are needed as well.
            keys.accounts.extend(self.overrides.keys());
            for call in &mut calls {
                // The accounts of a development chain have no money on the other chain.
                (call.gas_price, call.max_fee_per_gas) = (None, None);
                (call.max_priority_fee_per_gas, call.nonce, call.gas) = (None, None, None);
                let sender = changes.entry(call.from.unwrap_or_default()).or_default();
                sender.balance = Some(U256::MAX >> 1);
                keys.accounts.insert(call.from.unwrap_or_default());
                keys.accounts.extend(call.to.and_then(TxKind::into_to));
            }
            keys.accounts.retain(|address| layers.account(address).is_none());
            if let Err(error) = (Calls { state, calls, keys, changes }).prepare() {
                tracing::debug!(%error, "values are read one by one");
            }
        });
    }
}

impl Calls<'_> {
    fn prepare(&self) -> Result<(), ForkError> {
        let state = self.state;
        let mut keys = self.keys.clone();
        if state.refused_traces.load(Ordering::Relaxed) < MAX_REFUSED {
            match self.trace(&keys) {
                Ok(traces) => {
                    state.refused_traces.store(0, Ordering::Relaxed);
                    for traced in traces {
                        self.learn(&mut keys, traced);
                    }
                    return if state.verify { state.read(&keys) } else { Ok(()) };
                }
                Err(ForkError::Fetch(FetchError::Refused { fault, .. })) => {
                    let refused = if fault.is_method_missing() { MAX_REFUSED } else { 1 };
                    state.refused_traces.fetch_add(refused, Ordering::Relaxed);
                }
                // The node has sent the result of another tracer.
                Err(ForkError::Fetch(FetchError::Answer { .. })) => {
                    state.refused_traces.fetch_add(MAX_REFUSED, Ordering::Relaxed);
                }
                Err(error) => return Err(error),
            }
        }
        let takes_changes = state.takes_changes.load(Ordering::Relaxed);
        let mut lists = self.list(takes_changes);
        if takes_changes && matches!(lists, Err(ForkError::Fetch(FetchError::Refused { .. }))) {
            lists = self.list(false);
            state.takes_changes.store(lists.is_err(), Ordering::Relaxed);
        }
        for item in lists?.into_iter().flat_map(|Listed { access_list }| access_list.0) {
            keys.accounts.insert(item.address);
            let slots = item.storage_keys.into_iter();
            keys.slots.extend(slots.map(|slot| (item.address, slot.into())));
        }
        state.read(&keys)
    }

    /// Traces the calls. The same batch reads `keys`.
    fn trace(&self, keys: &Keys) -> Result<Vec<AddressMap<Traced>>, ForkError> {
        let options = json!({ "tracer": "prestateTracer", "stateOverrides": self.changes });
        let params = |call: &_| json!([call, self.state.block(), options]);
        self.ask(keys, "debug_traceCall", params)
    }

    fn list(&self, with_changes: bool) -> Result<Vec<Listed>, ForkError> {
        let params = |call: &_| match with_changes {
            true => json!([call, self.state.block(), self.changes]),
            false => json!([call, self.state.block()]),
        };
        self.ask(&Keys::default(), "eth_createAccessList", params)
    }

    /// Sends a request for each call, and returns the answers of those that succeed. The same batch reads
    /// `keys`. Fails if all requests fail.
    fn ask<T: DeserializeOwned>(
        &self,
        keys: &Keys,
        method: &'static str,
        params: impl Fn(&TransactionRequest) -> Value,
    ) -> Result<Vec<T>, ForkError> {
        let state = self.state;
        let keys = state.values.lock().unknown(keys);
        let requests = self.calls.iter().map(|call| RpcRequest { method, params: params(call) });
        let requests: Vec<_> = requests.chain(state.requests(&keys)).collect();
        let mut answers = ask_all(&state.connection(), &requests)?;
        let results: Vec<_> = self.calls.iter().map(|_| answers.next(method)).collect();
        state.learn(&keys, &mut answers)?;
        let (found, failed): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
        match failed.into_iter().find_map(Result::err) {
            Some(error) if found.is_empty() => Err(error.into()),
            _ => Ok(found.into_iter().flatten().collect()),
        }
    }

    /// Remembers the values of a trace, except those of our own changes. Adds their keys to `keys`.
    #[expect(clippy::iter_over_hash_type, reason = "the order makes no difference")]
    fn learn(&self, keys: &mut Keys, traced: AddressMap<Traced>) {
        let is_verified = self.state.verify;
        let mut values = self.state.values.lock();
        for (address, Traced { balance, nonce, code, storage }) in traced {
            let changes = self.changes.get(&address);
            keys.accounts.insert(address);
            if !is_verified && changes.is_none() {
                values.insert_account(address, (balance, nonce, code));
            }
            // If our changes replace the whole storage, the other node says nothing about its own.
            let is_replaced = changes.is_some_and(|it| it.state.is_some());
            let changed = changes.and_then(|it| it.state_diff.as_ref());
            for (slot, value) in storage {
                keys.slots.insert((address, slot.into()));
                if !is_verified
                    && !is_replaced
                    && changed.is_none_or(|changed| !changed.contains_key(&slot))
                {
                    values.insert_slot(address, slot.into(), value.into());
                }
            }
        }
    }
}
