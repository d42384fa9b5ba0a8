//! Executing a part of the block in order, on the calling thread.
//!
//! If all transactions depend on each other, or the cores are busy with other programs, several workers
//! are slower than one. [`SpeedCheck`](super::speed_check::SpeedCheck) notices that. The calling thread
//! then continues alone, with the overlay that sequential execution uses, on top of what is committed.
//! It avoids the overhead of the multi-version memory.
//!
//! From time to time it samples a few consecutive transactions, and estimates from their journals
//! whether they could run in parallel. If so, the workers return. It also samples each two long transactions.
//!
//! Every block ends here, because the payment of fees and the step after the transactions need the same
//! overlay.

use std::time::Instant;

use alloy_eips::eip7685::Requests;
use alloy_evm::{Evm, EvmFactory};
use alloy_primitives::{Address, U256, map::HashMap};
use revm::state::EvmState;
use warpline_primitives::{StateDiff, StateSource, WorkCounts};

use super::{
    memory::Memory,
    publish::publish_overlay,
    run::{Commits, Run},
    speed_check::SpeedCheck,
    state_before::{Filtered, StateBefore},
};
use crate::{
    ActivityLog, ExecutionError,
    block::{
        job::Job,
        ledger::TxOutcome,
        overlay::Overlay,
        position::{TxIndex, Version},
    },
    change::Change,
    hooks::Site,
    pool::Pool,
    vm::{BlockVm, account_of, changed_slots, classify},
};

/// The least number of transactions that run in order before the workers return for the first time.
/// It doubles each time, so that a misleading block loses little.
pub(super) const MIN_IN_ORDER: usize = 64;
/// The least distance between two samples, in transactions. It grows while they find conflicts.
const STRIDE: usize = 128;
/// The number of transactions in a sample.
const SAMPLE: usize = 16;
/// A transaction is long if it has used this much gas for each of the least number.
const LONG_GAS: u64 = 8_192;
/// Tests force the workers to return only while the least number is at most this. The time of each
/// return grows with the length of the block.
const MAX_FORCED: usize = MIN_IN_ORDER * 16;

/// The continuation after a part that ran in order.
#[expect(clippy::large_enum_variant, reason = "a block has few of them, one at a time")]
pub(super) enum After {
    /// The workers execute the block from this transaction on.
    Parallel(TxIndex),
    /// The block is finished.
    End { state: StateDiff, requests: Requests },
}

impl<V: BlockVm, S: StateSource> Run<'_, V, S> {
    /// Executes the transactions from `first` on in order, and the step after them. Returns early
    /// if the transactions could run in parallel, but not before `least` of them or two long ones, and not before the
    /// time that the workers have lost is made up for.
    pub(super) fn in_order(
        &self,
        first: TxIndex,
        least: usize,
        commits: &mut Commits<'_, V::Receipt, S::Error>,
        (pool, work): (&Pool, &mut WorkCounts),
    ) -> Result<After, ExecutionError<S::Error>> {
        let Job { vm, block, source, env, codes, rules, .. } = self.job;
        let memory = self.memory;
        let ledger = &mut commits.ledger;
        let state_before = |version| StateBefore { memory, source, version };
        // Listing the keys pays if the longer part of the block is still to come.
        let is_long = block.transactions.len() - first.get() > first.get();
        let state = state_before(first.version());
        // With this type, the sequential path and this one share their machine code.
        let before: &dyn StateSource<Error = S::Error> =
            if is_long { &Filtered { state, keys: memory.keys() } } else { &state };
        let overlay = Overlay::new(&before, codes, &rules, ledger.sinks.follow_fees())
            .for_transactions(block.transactions.len() - first.get());
        let mut evm = vm.factory().create_evm(overlay.owing(commits.fees), env.clone());
        let mut sample = Sample::default();
        let mut long = Sample::default();
        let rest_ends = commits.speed_check.as_ref().map(SpeedCheck::end_of_rest);
        let mut next = first.get();
        while next < block.transactions.len() && ledger.end.is_none() {
            let place = (next - first.get())
                .checked_sub(least)
                .map(|past| past % STRIDE.max((past + 1).next_power_of_two() / 4).min(4 * STRIDE));
            let start = self.job.activity.map(ActivityLog::now);
            let outcome = ledger.execute(&self.job, &mut evm, next, None)?;
            if let TxOutcome::Included { journal, gas_used } = outcome {
                work.executions += 1;
                let executions = self.scheduler.speculations(TxIndex::new(next)) + 1;
                work.most_executions = work.most_executions.max(executions.into());
                if let Some((log, start)) = self.job.activity.zip(start) {
                    log.add_one(pool.index(), next, start, Some(gas_used), None);
                }
                if gas_used / LONG_GAS >= least as u64 {
                    long.add(&journal, gas_used, self.job.sender(next), memory);
                }
                if place.is_some_and(|place| place < SAMPLE) {
                    sample.add(&journal, gas_used, self.job.sender(next), memory);
                }
                vm.recycle(&mut evm, journal);
            }
            next += 1;
            let is_parallel = (place == Some(SAMPLE - 1)
                && std::mem::take(&mut sample).is_parallel()
                || long.count == 2 && std::mem::take(&mut long).is_parallel())
                && rest_ends.is_none_or(|end| Instant::now() >= end);
            let next = TxIndex::new(next);
            let is_forced =
                least <= MAX_FORCED && self.scheduler.hooks.spuriously(Site::TakeBack, next);
            if is_parallel || is_forced {
                commits.fees = evm.db().fees();
                commits.hands_over = false;
                publish_overlay(memory, Version(next.0), evm.db());
                return Ok(After::Parallel(next));
            }
        }
        let requests = ledger.post_block(&self.job, &mut evm)?;
        let mut overlay = evm.into_db();
        let state = if next - first.get() > first.get() {
            // The overlay absorbs the memory, because the memory has fewer changes.
            let earlier = memory.diff(pool, work.width);
            let parent = state_before(Version::FIRST);
            overlay.absorb(&earlier, &parent).map_err(ExecutionError::StateRead)?;
            overlay.diff()
        } else {
            publish_overlay(memory, TxIndex::new(next).version(), &overlay);
            memory.diff(pool, work.width)
        };
        Ok(After::End { state, requests })
    }
}

/// A few consecutive transactions, to estimate whether they could run in parallel.
#[derive(Debug, Default)]
struct Sample {
    /// For each changed location, the gas after which it has its new value if every transaction starts
    /// as early as possible.
    changed: HashMap<Place, u64>,
    count: usize,
    /// The gas of all transactions.
    gas: u64,
    /// The gas of the longest chain of dependent transactions.
    longest: u64,
}

/// A value that a transaction can depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Place {
    /// An account, without its balance and without the nonces that its own transactions state.
    Account(Address),
    Slot(Address, U256),
}

impl Sample {
    /// Adds the next transaction of `sender`.
    #[expect(clippy::iter_over_hash_type, reason = "the order makes no difference")]
    fn add(&mut self, journal: &EvmState, gas: u64, sender: Address, memory: &Memory) {
        let ready = |place| self.changed.get(&place).copied().unwrap_or_default();
        let mut start = 0;
        for (address, account) in journal {
            start = start.max(ready(Place::Account(*address)));
            for slot in account.storage.keys() {
                let written = ready(Place::Slot(*address, *slot));
                if written > start && !memory.is_repaired(*address, *slot) {
                    start = written;
                }
            }
        }
        let end = start + gas;
        for (address, account) in journal {
            let slots = changed_slots(account).map(|(slot, _)| Place::Slot(*address, slot));
            self.changed.extend(slots.map(|slot| (slot, end)));
            let Some(change) = classify(account).filter(|change| change.changed) else { continue };
            let existed = !account.is_loaded_as_not_existing();
            let before = existed.then(|| account_of(&account.original_info()));
            let tolerated = if *address == sender { Change::Nonce } else { Change::LaterNonce };
            if Change::between(before, change.account) > tolerated {
                self.changed.insert(Place::Account(*address), end);
            }
        }
        self.count += 1;
        self.gas += gas;
        self.longest = self.longest.max(end);
    }

    /// Whether two workers would need at most two thirds of the time of one.
    const fn is_parallel(&self) -> bool {
        self.gas * 2 >= self.longest * 3
    }
}
