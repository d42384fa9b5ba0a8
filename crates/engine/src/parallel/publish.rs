//! Writing the changes of a step to the memory, and removing them.

use std::convert::Infallible;

use alloy_primitives::map::AddressMap;
use revm::state::Account as RevmAccount;
use warpline_primitives::StateSource;

use crate::{
    block::{load::Loaded, overlay::Overlay, position::Version},
    parallel::memory::{AccountRef, Memory, ReadSet, Reader, SlotRef, Writer},
    vm::{Mark, changed_slots, classify, handle_of, has, new_code},
};

/// A location that a transaction has written. A later execution may have to remove the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Written {
    Account(AccountRef),
    Slot(SlotRef),
}

/// Writes the changes in `state` to `memory`, and calls `written` with each location. Leaves out what `reads` defers
/// to the commit.
#[expect(clippy::iter_over_hash_type, reason = "each location is written on its own")]
pub(crate) fn publish(
    memory: &Memory,
    writer: Writer,
    (state, reads): (&AddressMap<RevmAccount>, &ReadSet),
    suspects: &mut Vec<Version>,
    mut written: impl FnMut(Written),
) {
    for (address, account) in state {
        let Some(change) = classify(account) else { continue };
        let mut slots = changed_slots(account).peekable();
        let has_slots = change.account.is_some() && slots.peek().is_some();
        if !change.changed && !has_slots {
            continue;
        }
        // The journal read every account through this memory.
        let at = account.info.account_id.map(|id| AccountRef(handle_of(id)));
        let Some(at) = at.or_else(|| memory.find_account(*address)) else { continue };
        if let Some(code) = new_code(account) {
            memory.insert_code(account.info.code_hash, code.clone(), writer.version);
        }
        let is_deferred = account.info.account_id.is_some_and(|id| has(id, Mark::BalanceDeferred));
        if change.changed && !is_deferred {
            memory.write_account(at, writer, change.account, change.wiped, suspects);
            written(Written::Account(at));
        }
        if has_slots {
            for (slot, value) in slots.filter(|(slot, _)| !reads.defers(*address, *slot)) {
                written(Written::Slot(memory.write_slot(
                    (*address, at),
                    slot,
                    writer,
                    value,
                    false,
                    suspects,
                )));
            }
        }
    }
}

/// Removes what the transaction of `version` has written.
pub(crate) fn remove(
    memory: &Memory,
    version: Version,
    written: impl IntoIterator<Item = Written>,
    suspects: &mut Vec<Version>,
) {
    for at in written {
        match at {
            Written::Account(at) => memory.remove_account(at, version, suspects),
            Written::Slot(at) => memory.remove_slot(at, version, suspects),
        }
    }
}

/// Writes the changes in `overlay` to `memory`, as the final `version`. No worker may be running.
pub(crate) fn publish_overlay<S: StateSource>(
    memory: &Memory,
    version: Version,
    overlay: &Overlay<'_, S>,
) {
    let (reader, writer) = (Reader::of_final(version), Writer::of_final(version));
    let nobody = &mut Vec::new();
    for (hash, code) in overlay.new_codes() {
        memory.insert_code(hash, code.clone(), version);
    }
    for (address, cached) in overlay.cached_accounts() {
        let mut slots = cached.changed_slots().peekable();
        if !cached.is_changed() && slots.peek().is_none() {
            continue;
        }
        // The memory needs the values before, because the result is compared with them.
        let before = Loaded { account: cached.before, has_storage: cached.has_storage };
        let Ok(seen) = memory.account(address, reader, || Ok::<_, Infallible>(before));
        if cached.is_changed() {
            memory.write_account(seen.at, writer, cached.now, cached.wiped, nobody);
        }
        for (slot, before, now) in slots {
            let Ok(_) =
                memory.slot((address, seen.at), slot, reader, || Ok::<_, Infallible>(before));
            memory.write_slot((address, seen.at), slot, writer, now, false, nobody);
        }
    }
}
