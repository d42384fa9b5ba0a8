//! Describes which storage the functions of a contract access. The page of a development node shows it.

use std::collections::BTreeSet;

use alloy_primitives::{Address, Bytes, FixedBytes};
use serde::Serialize;
use warpline_analysis::bytecode::{Contract, Entry, Function, Relation};
use warpline_primitives::StateSource as _;

use super::{Call, Registry, RpcError};

pub(super) fn register(methods: &mut Registry) {
    methods.heavy("warpline_explainContract", explain);
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ContractExplanation {
    /// Which code the contract runs, if it is a proxy.
    proxy: Option<String>,
    functions: Vec<FunctionExplanation>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct FunctionExplanation {
    selector: Option<FixedBytes<4>>,
    name: String,
    /// What the function does with each slot.
    accesses: Vec<String>,
    /// Whether calls by different users conflict: `never`, `depends`, `always` or `unknown`.
    conflict: &'static str,
}

fn explain(call: &Call, (address,): (Address,)) -> Result<ContractExplanation, RpcError> {
    let state = call.view().state();
    let account = state.account(address)?.filter(|account| account.has_code());
    let code = account.map_or(Ok(Bytes::new()), |account| state.code(account.code_hash))?;
    let (contract, (names, layout)) = (Contract::analyze(&code), call.context().abis.names(&code));
    let words = names.with_layout(layout);
    let explain = |function: &Function| {
        let touches = contract.touches(function);
        let changing = touches.iter().map(|touch| words.action(function, touch));
        let constants = contract.constants(function);
        let constant = constants.iter().map(|slot| format!("reads {}", words.slot(function, slot)));
        let is_open = function.incomplete.is_some() || function.delegates();
        let unknown = is_open.then(|| "may access other slots".to_owned());
        let mut accesses: Vec<_> = changing.chain(constant).chain(unknown).collect();
        // Different paths can lead to the same description.
        let mut seen = BTreeSet::new();
        accesses.retain(|it| seen.insert(it.clone()));
        FunctionExplanation {
            selector: match function.entry {
                Entry::Selector(selector) => Some(selector.into()),
                Entry::Receive | Entry::Fallback => None,
            },
            name: names.entry(function.entry),
            accesses,
            conflict: match contract.relation_of_callers(function) {
                Relation::Never => "never",
                Relation::Depends => "depends",
                Relation::Always => "always",
                Relation::Unknown => "unknown",
            },
        }
    };
    let is_shown = |it: &&Function| matches!(it.entry, Entry::Selector(_)) || it.does_anything();
    Ok(ContractExplanation {
        proxy: contract.proxy.as_ref().map(|proxy| proxy.describe()),
        functions: contract.functions.iter().filter(is_shown).map(explain).collect(),
    })
}
