//! `prestateTracer`, with the rules of Geth's `eth/tracers/native/prestate.go`.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_rpc_types_trace::geth::{
    AccountState, DiffMode, PreStateConfig, PreStateFrame, PreStateMode,
};
use revm::{
    DatabaseRef as _,
    state::{Account, AccountInfo, EvmState, EvmStorageSlot},
};
use serde::{Serialize, Serializer};
use warpline_engine::ReadFailed;

use super::StateBefore;

/// The `codeHash` of accounts before and after the transaction. alloy's [`AccountState`] has no field for it.
#[derive(Debug, Default)]
pub(super) struct CodeHashes {
    pre: BTreeMap<Address, B256>,
    post: BTreeMap<Address, B256>,
}

/// The accounts that a transaction has read, or their changes. `state` has them after the transaction.
pub(super) fn frame(
    config: PreStateConfig,
    includes_empty: bool,
    state: &EvmState,
    before: &StateBefore<'_, '_>,
) -> Result<(PreStateFrame, CodeHashes), ReadFailed> {
    let code =
        |account: &AccountInfo| config.code_enabled().then(|| code_of(account, before)).transpose();
    let mut diff = DiffMode::default();
    let mut hashes = CodeHashes::default();
    for (&address, account) in BTreeMap::from_iter(state) {
        let old = before.basic_ref(address)?.unwrap_or_default();
        // A diff lists a destroyed account whole, and only in `pre`.
        let lists_changes = config.is_diff_mode() && !account.is_selfdestructed();
        let storage = |value| match config.storage_enabled() {
            true => slots(account, lists_changes, value),
            false => BTreeMap::new(),
        };
        if lists_changes {
            let new = &account.info;
            let has_new_slots =
                config.storage_enabled() && account.changed_storage_slots().next().is_some();
            if *new == old && !has_new_slots {
                continue;
            }
            let mut post = AccountState {
                balance: Some(new.balance).filter(|it| *it != old.balance),
                nonce: Some(new.nonce).filter(|it| *it != old.nonce),
                code: None,
                storage: storage(EvmStorageSlot::present_value),
            };
            if new.code_hash != old.code_hash {
                post.code = code(new)?;
                hashes.post.insert(address, new.code_hash);
            }
            diff.post.insert(address, post);
        }
        if includes_empty || !old.is_empty() {
            let pre = AccountState::from_account_info(old.nonce, old.balance, code(&old)?);
            diff.pre.insert(
                address,
                AccountState { storage: storage(EvmStorageSlot::original_value), ..pre },
            );
            hashes.pre.extend((!old.is_empty_code_hash()).then_some((address, old.code_hash)));
        }
    }
    Ok((if config.is_diff_mode() { diff.into() } else { PreStateMode(diff.pre).into() }, hashes))
}

fn code_of(account: &AccountInfo, before: &StateBefore<'_, '_>) -> Result<Bytes, ReadFailed> {
    Ok(match &account.code {
        _ if account.is_empty_code_hash() => Bytes::new(),
        Some(code) => code.original_bytes(),
        None => before.code_by_hash_ref(account.code_hash)?.original_bytes(),
    })
}

/// One `value` of each slot. A list of changes omits zeros.
fn slots(
    account: &Account,
    lists_changes: bool,
    value: fn(&EvmStorageSlot) -> U256,
) -> BTreeMap<B256, B256> {
    let listed = account
        .storage
        .iter()
        .filter(|(_, slot)| !lists_changes || slot.is_changed() && !value(slot).is_zero());
    listed.map(|(key, slot)| ((*key).into(), value(slot).into())).collect()
}

impl CodeHashes {
    /// Serializes `frame` with these hashes.
    pub(super) fn serialize<S: Serializer>(
        &self,
        frame: &PreStateFrame,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let pre = with_hashes(frame.pre_state(), &self.pre);
        match frame.as_diff() {
            Some(diff) => serializer
                .collect_map([("post", with_hashes(&diff.post, &self.post)), ("pre", pre)]),
            None => pre.serialize(serializer),
        }
    }
}

#[derive(Serialize)]
struct AccountJson<'a> {
    #[serde(flatten)]
    state: &'a AccountState,
    #[serde(rename = "codeHash", skip_serializing_if = "Option::is_none")]
    code_hash: Option<&'a B256>,
}

fn with_hashes<'a>(
    accounts: &'a BTreeMap<Address, AccountState>,
    hashes: &'a BTreeMap<Address, B256>,
) -> BTreeMap<&'a Address, AccountJson<'a>> {
    accounts
        .iter()
        .map(|(address, state)| (address, AccountJson { state, code_hash: hashes.get(address) }))
        .collect()
}
