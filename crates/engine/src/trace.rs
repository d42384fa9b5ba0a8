//! Traces of transactions: the time, the reads and changes, and the progress at each first read.
//!
//! Times and gas come from two executions of the block, because counting gas slows down the
//! execution. The first one is normal sequential execution with a clock. The second one counts gas
//! with an inspector. A third one finds the reads that the commit could repair.

mod probe;

use std::time::Duration;

use alloy_consensus::Transaction;
use alloy_evm::{Evm, EvmFactory};
use alloy_primitives::{Address, U256, map::HashSet};
use revm::state::EvmState;
use warpline_primitives::{
    AccessHint, BlockOutput, Chance, Location, StateSource, TransactionHints,
};

pub use self::probe::try_repairs;
pub(crate) use self::probe::{Probe, Probed};
use crate::{
    BalanceUse, BalanceUses, ExecutionError,
    block::{
        job::Job,
        meter::{FirstRead, Function, GasMeter, Position},
        overlay::Overlay,
        step,
    },
    change::Change,
    vm::{BlockVm, ErrorOf, account_of, classify, refusal},
};

/// The trace of a transaction in a sequential execution of its block.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionTrace {
    /// The index in the block.
    pub index: usize,
    /// Gas used, after refunds.
    pub gas_used: u64,
    /// The time to execute and commit the transaction.
    pub took: Duration,
    /// The accounts that it read, by address. Their changes exclude a deferred fee.
    pub accounts: Vec<AccountTrace>,
    /// The slots that it read, by address and slot. A written slot is always read first.
    pub slots: Vec<SlotTrace>,
    /// Whether the beneficiary gets a deferred fee.
    pub pays_fee: bool,
}

/// The output of a block with the traces of its transactions.
pub type TracedBlock<R> = (BlockOutput<R>, Vec<TransactionTrace>);

/// The use of an account by a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccountTrace {
    /// The address.
    pub address: Address,
    /// How the outcome depends on the balance. Code and existence always count as read.
    pub balance: BalanceUse,
    /// The balance before and after the transaction, in wei; 0 if the account does not exist.
    pub balances: [U256; 2],
    /// Whether the nonce, the code or the existence of the account changes.
    pub changes_more: bool,
    /// The change that the transaction makes.
    #[doc(hidden)]
    pub change: Change,
    /// The change by an earlier transaction that this one need not wait for.
    #[doc(hidden)]
    pub tolerates: Change,
    /// Whether the transaction clears all its storage.
    pub wipes: bool,
    /// The progress of the transaction at the first read of the account.
    pub first: Progress,
}

/// The use of a storage slot by a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlotTrace {
    /// The account.
    pub address: Address,
    /// The slot.
    pub slot: U256,
    /// Whether the value changes.
    pub changes: bool,
    /// The number of the slot's latest changes in the block that the transaction may miss, because the commit could
    /// [repair](crate::Technique::Repair) it. With 0, it needs the exact value, or the block has not changed the slot yet.
    /// Beyond 16 changes, the number rests on samples of the earlier values.
    pub repairable: usize,
    /// The progress of the transaction at the first read of the slot.
    pub first: Progress,
}

/// The progress of a transaction at a point where it could be stopped and resumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// The time since the transaction began.
    pub time: Duration,
    /// The spent gas, before refunds. It may include the next instruction, and for a call also the
    /// gas passed to the callee.
    pub gas: u64,
    /// The running function; `None` before the first one.
    pub function: Option<Function>,
}

impl AccountTrace {
    /// Whether the balance changes.
    pub fn changes_balance(&self) -> bool {
        self.balances[0] != self.balances[1]
    }
}

impl TransactionTrace {
    /// The trace of the transaction at `index`, from its journal `state`, its uses of `balances`,
    /// and its first `reads`. Gas and time are still missing.
    #[expect(clippy::iter_over_hash_type, reason = "sorted afterwards")]
    pub(crate) fn of<V: BlockVm>(
        index: usize,
        state: &EvmState,
        balances: &BalanceUses,
        reads: &[FirstRead],
    ) -> Self {
        let (mut accounts, mut slots) = (Vec::with_capacity(state.len()), Vec::new());
        for (address, account) in state {
            let address = *address;
            let existed = !account.is_loaded_as_not_existing();
            let before = existed.then(|| account_of(&account.original_info()));
            let change = classify(account).filter(|change| change.changed);
            let after = change.map_or(before, |change| change.account);
            let change = Change::between(before, after);
            let balance = |account: Option<warpline_primitives::Account>| {
                account.map_or(U256::ZERO, |account| account.balance)
            };
            accounts.push(AccountTrace {
                address,
                balance: balances.of(&address, account),
                balances: [balance(before), balance(after)],
                changes_more: change > Change::Balance,
                change,
                tolerates: balances.tolerated(&address, V::PLAIN_NONCES),
                wipes: classify(account).is_some_and(|change| change.wiped),
                first: Progress::default(),
            });
            let is_kept = after.is_some();
            slots.extend(account.storage.iter().map(|(slot, value)| SlotTrace {
                address,
                slot: *slot,
                changes: is_kept && value.is_changed(),
                repairable: 0,
                first: Progress::default(),
            }));
        }
        accounts.sort_unstable_by_key(|account| account.address);
        slots.sort_unstable_by_key(|slot| (slot.address, slot.slot));
        let pays_fee = false;
        let mut trace =
            Self { index, gas_used: 0, took: Duration::ZERO, accounts, slots, pays_fee };
        trace.note(reads, |first, read| first.time = read.time);
        trace
    }

    /// Calls `take` for the account or slot of each of the first `reads`.
    fn note(&mut self, reads: &[FirstRead], take: impl Fn(&mut Progress, &FirstRead)) {
        for read in reads {
            let first = match read.slot {
                None => {
                    let found = self.accounts.binary_search_by_key(&read.address, |it| it.address);
                    found.ok().map(|at| &mut self.accounts[at].first)
                }
                Some(slot) => {
                    let key = (read.address, slot);
                    let found = self.slots.binary_search_by_key(&key, |it| (it.address, it.slot));
                    found.ok().map(|at| &mut self.slots[at].first)
                }
            };
            if let Some(first) = first {
                take(first, read);
            }
        }
    }
}

/// Perfect hints, made from a trace. They lack dependencies;
/// [`AccessHints::link`](warpline_primitives::AccessHints::link) adds these.
impl From<&TransactionTrace> for TransactionHints {
    fn from(trace: &TransactionTrace) -> Self {
        let chance = |happens| if happens { Chance::CERTAIN } else { Chance::NEVER };
        let ns = |time: Duration| u64::try_from(time.as_nanos()).ok();
        let accounts = trace.accounts.iter().map(|account| {
            let commutes = account.balance != BalanceUse::Exact
                && account.change <= account.tolerates.min(Change::LaterNonce);
            let write = chance(account.changes_balance() || account.changes_more || account.wipes);
            let read = AccessHint::read(Location::Account(account.address));
            let at_ns = ns(account.first.time);
            (account.first.time, AccessHint { write, commutes, at_ns, ..read })
        });
        let slots = trace.slots.iter().map(|slot| {
            let read = AccessHint::read(Location::Slot(slot.address, slot.slot));
            let (write, at_ns) = (chance(slot.changes), ns(slot.first.time));
            let commutes = slot.repairable > 0;
            (slot.first.time, AccessHint { write, commutes, at_ns, ..read })
        });
        let mut accesses: Vec<_> = accounts.chain(slots).collect();
        accesses.sort_by_key(|(first, _)| *first);
        Self {
            accesses: accesses.into_iter().map(|(_, access)| access).collect(),
            time_ns: ns(trace.took),
            ..Self::default()
        }
    }
}

/// Executes the block again, and adds the spent gas and the running function to each first read in
/// `traces`. `traces` has one entry for each transaction.
pub(crate) fn note_gas<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    traces: &mut [TransactionTrace],
) -> Result<(), ExecutionError<S::Error>> {
    let Job { vm, block, source, env, .. } = job;
    let ((), mut db) = step::run(&job, source, false, |evm| vm.pre_block(evm, block))?;
    let position = Position::default();
    db.meter_gas(position.clone());
    let meter = GasMeter::new(position.clone());
    let mut evm = vm.factory().create_evm_with_inspector(db, env.clone(), meter);
    for ((index, tx), trace) in block.transactions.iter().enumerate().zip(traces) {
        position.begin(tx.gas_limit());
        let executed = match evm.transact_raw(vm.in_block(vm.tx_env(tx), block, index)) {
            Ok(executed) => executed,
            Err(error) => return failure::<V, S>(evm.db_mut(), index, error),
        };
        let db = evm.db_mut();
        let reads = db.take_first_reads();
        db.commit_transaction(&executed.state, None, false)?;
        trace.note(&reads, |first, read| (first.gas, first.function) = (read.gas, read.function));
    }
    Ok(())
}

/// Executes the block again, and notes in `traces` which reads of slots the commit could repair.
pub(crate) fn note_repairs<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    traces: &mut [TransactionTrace],
) -> Result<(), ExecutionError<S::Error>> {
    if !job.repairs() || !reads_changed_slot(traces) {
        return Ok(());
    }
    let Job { vm, block, source, env, .. } = job;
    let ((), db) = step::run(&job, source, false, |evm| vm.pre_block(evm, block))?;
    let mut evm = vm.factory().create_evm(db, env.clone());
    vm.supervise(&mut evm, Overlay::supervisor());
    for (index, trace) in traces.iter_mut().enumerate() {
        evm.db_mut().probe().start();
        let transacted = match vm.transact(&mut evm, job.tx_env(index)) {
            Ok(transacted) => transacted,
            Err(error) => return failure::<V, S>(evm.db_mut(), index, error),
        };
        let db = evm.db_mut();
        let repairable = db.probe().finish(&transacted.state);
        for read in &mut trace.slots {
            let slot = (read.address, read.slot);
            read.repairable = repairable.get(&slot).copied().unwrap_or(0);
            let account = transacted.state.get(&read.address).filter(|_| read.changes);
            if let Some(changed) = account.and_then(|account| account.storage.get(&read.slot)) {
                db.probe().add_change(slot, changed.original_value);
            }
        }
        db.commit_transaction(&transacted.state, transacted.deferred_fee, false)?;
    }
    Ok(())
}

/// Whether a transaction reads a slot that an earlier one has changed.
fn reads_changed_slot(traces: &[TransactionTrace]) -> bool {
    let mut changed = HashSet::<_>::default();
    traces.iter().flat_map(|trace| &trace.slots).any(|read| {
        let slot = (read.address, read.slot);
        if read.changes { !changed.insert(slot) } else { changed.contains(&slot) }
    })
}

/// Ends a repeated execution whose transaction at `index` has failed.
fn failure<'s, V: BlockVm, S: StateSource>(
    db: &mut Overlay<'s, S>,
    index: usize,
    error: ErrorOf<V, Overlay<'s, S>>,
) -> Result<(), ExecutionError<S::Error>> {
    Err(match db.take_failure() {
        Some(error) => ExecutionError::StateRead(error),
        None => refusal(index, error)?.into(),
    })
}
