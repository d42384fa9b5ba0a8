//! `prestateTracer`, with the rules of Geth's `eth/tracers/native/prestate.go`.

use std::collections::BTreeMap;

use alloy_primitives::{B256, Bytes, U256};
use alloy_rpc_types_trace::geth::{
    AccountState, DiffMode, PreStateConfig, PreStateFrame, PreStateMode,
};
use revm::{
    DatabaseRef as _,
    state::{Account, AccountInfo, EvmState, EvmStorageSlot},
};
use warpline_engine::ReadFailed;

use super::StateBefore;

/// The accounts that a transaction has read, or their changes. `state` has them after the transaction.
pub(super) fn frame(
    config: PreStateConfig,
    includes_empty: bool,
    state: &EvmState,
    before: &StateBefore<'_, '_>,
) -> Result<PreStateFrame, ReadFailed> {
    let code =
        |account: &AccountInfo| config.code_enabled().then(|| code_of(account, before)).transpose();
    let mut diff = DiffMode::default();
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
                storage: storage(EvmStorageSlot::present_value),
                ..AccountState::default()
            };
            if new.code_hash != old.code_hash {
                post.code = code(new)?;
                post.code_hash = Some(new.code_hash);
            }
            diff.post.insert(address, post);
        }
        if includes_empty || !old.is_empty() {
            let pre = AccountState {
                code_hash: (!old.is_empty_code_hash()).then_some(old.code_hash),
                storage: storage(EvmStorageSlot::original_value),
                ..AccountState::from_account_info(old.nonce, old.balance, code(&old)?)
            };
            diff.pre.insert(address, pre);
        }
    }
    Ok(if config.is_diff_mode() { diff.into() } else { PreStateMode(diff.pre).into() })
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
