//! Tells a caller early which accounts and slots a block writes, so that it can load their trie nodes.
//!
//! Each worker reports its own executions, outside the ordered commit. So the keys come in any order, some come
//! twice or from a discarded execution, and the last few do not come.

use alloy_eip7928::AccountChanges;
use alloy_primitives::{Address, U256};
use revm::state::EvmState;

use crate::vm::{changed_slots, classify};

/// Fewer accounts would not be worth waking another thread.
const ACCOUNTS_PER_CALL: usize = 128;

/// Accounts with their slots.
type Keys = Vec<(Address, Vec<U256>)>;
pub(crate) type OnWrites<'a> = Option<&'a (dyn Fn(Keys) + Sync)>;

/// A worker's unreported keys.
#[derive(Debug, Default)]
pub(crate) struct Writes(Keys);

impl Writes {
    #[expect(clippy::iter_over_hash_type, reason = "the order makes no difference")]
    pub(crate) fn add(&mut self, journal: &EvmState, report: OnWrites<'_>) {
        let Some(report) = report else { return };
        for (address, account) in journal {
            let slots: Vec<_> = changed_slots(account).map(|(slot, _)| slot).collect();
            if !slots.is_empty() || classify(account).is_some_and(|change| change.changed) {
                self.0.push((*address, slots));
            }
        }
        if self.0.len() >= ACCOUNTS_PER_CALL {
            report(std::mem::take(&mut self.0));
        }
    }
}

/// Reports the writes that an access list claims.
pub(crate) fn report_list(list: &[AccountChanges], report: OnWrites<'_>) {
    let Some(report) = report else { return };
    let keys = |it: &AccountChanges| {
        let slots: Vec<_> = it.storage_changes.iter().map(|changes| changes.slot).collect();
        (slots.len() + it.balance_changes.len() + it.nonce_changes.len() > 0)
            .then_some((it.address, slots))
    };
    list.chunks(ACCOUNTS_PER_CALL).for_each(|part| report(part.iter().filter_map(keys).collect()));
}
