//! The ordered commit, by the worker that holds the commit role.
//!
//! The holder takes the transactions in block order. If the values that a transaction has read still
//! hold, its result becomes final. Otherwise the holder executes it again, on final values. Then it adds
//! gas, fees and the receipt to the block's ledger.

use std::time::{Duration, Instant};

use alloy_evm::Evm;
use alloy_primitives::{Address, U256};
use warpline_primitives::{Account, StateSource};

use super::{ExecutionEnd, Worker};
use crate::{
    BuildEnd, EngineBug, ExecutionError,
    block::{
        access_list::FeePayment,
        fees::Fees,
        position::{TxIndex, Version},
    },
    hooks::Site,
    parallel::{
        memory::{Changed, Shift, Writer},
        mode::{Interruption, Mode},
        prefetch,
        publish::remove,
        record::{Done, Record},
        run::{Commits, Run},
        scheduler::{CommitClaim, CommitRole},
    },
    vm::{BlockVm, refusal},
};

impl<'o, V: BlockVm, S: StateSource> Worker<'_, 'o, V, S> {
    /// Commits until there is nothing to commit. With `own`, only transactions that this worker has
    /// claimed.
    pub(super) fn commit_in_order(
        &mut self,
        role: &CommitRole<'_>,
        own: bool,
    ) -> Result<(), ExecutionError<S::Error>> {
        let Run { job, scheduler, .. } = self.run;
        let commits = self.commits;
        prefetch::to_write(commits);
        let mut commits = commits.lock();
        while !scheduler.is_over() {
            if commits.ledger.check_end(job.early_end.reason())?.is_some() {
                scheduler.halt();
                break;
            }
            let start = commits.times.is_some().then(Instant::now);
            let claimed = own.then_some(&mut self.claimed);
            let Some((tx, claim)) = role.begin(claimed) else { break };
            let keep = match claim {
                CommitClaim::Busy => break,
                CommitClaim::Pending => job.rehearses && self.rehearse(tx, &commits.fees),
                CommitClaim::Executed => self.validate_or_restart(role, tx, &commits.fees),
            };
            let executions = scheduler.speculations(tx) + u32::from(!keep);
            self.counts.most_executions = self.counts.most_executions.max(executions.into());
            let took = self.commit_one(tx, keep, &mut commits)?;
            if commits.ledger.end.is_some() {
                scheduler.halt();
                break;
            }
            if let Some(speed_check) = &mut commits.speed_check {
                if executions > 1 || keep && took.is_zero() {
                    speed_check.add_waste(std::mem::take(&mut self.run.wasted.lock()));
                }
                commits.hands_over =
                    speed_check.is_slow_after(took, self.run.works_ahead_of(tx), || {
                        scheduler.results_ahead()
                    }) || scheduler.hooks.spuriously(Site::HandOver, tx);
            }
            if self.run.allowance.grows_at(commits.ledger.admission.gas_used()) {
                scheduler.offer_again();
            }
            self.run.check_fit(tx.next(), &commits.ledger.admission);
            let freed = role.commit(tx);
            if commits.hands_over {
                scheduler.halt();
                break;
            }
            if !freed.is_empty() {
                scheduler.push(freed);
            }
            self.send_to_suspects();
            if let Some((times, start)) = commits.times.as_mut().zip(start) {
                times.add(matches!(claim, CommitClaim::Executed), start.elapsed());
            }
        }
        Ok(())
    }

    /// Validates `tx`, the next transaction. If that fails, prepares it for another execution and
    /// returns `false`.
    fn validate_or_restart(&mut self, role: &CommitRole<'_>, tx: TxIndex, fees: &Fees) -> bool {
        let run = self.run;
        let is_valid = run.records[tx.get()].lock().as_ref().is_some_and(|record| {
            // A program that has failed has no results, not even wrong ones.
            let is_sabotaged =
                run.scheduler.hooks.skips_validation(tx.0) && record.reads.program.is_empty();
            record.done.is_some() && (self.validate_final(tx, record, fees) || is_sabotaged)
        });
        if !is_valid {
            role.restart(tx);
        }
        is_valid
    }

    /// Like [`validate_early`](Self::validate_early), on final values. The beneficiary is owed `fees`.
    /// Stores the accounts that the commit must correct, and the results of the transaction's program.
    pub(super) fn validate_final(
        &mut self,
        tx: TxIndex,
        record: &Record<V::Receipt>,
        fees: &Fees,
    ) -> bool {
        self.counts.validations += 1;
        let Run { memory, job, .. } = self.run;
        memory.expect(&record.reads);
        let version = tx.version();
        let beneficiary = job.rules.beneficiary;
        let with_fees = |address: Address, account: Option<Account>| {
            if address == beneficiary { fees.credited_to(account) } else { account }
        };
        let corrections = &mut self.corrections;
        corrections.clear();
        let accounts_are_valid = record.reads.accounts.iter().all(|read| {
            let shift = memory.validate_account(read, version, with_fees);
            let needed = shift.filter(|it| read.deferred.is_some() || *it != Shift::default());
            corrections.extend(needed.map(|shift| (*read, shift)));
            shift.is_some()
        });
        let validation = if accounts_are_valid {
            let slots = (&record.reads.slots[..], &record.reads.program);
            memory
                .validate_slots(slots, version, &mut self.registers)
                .map(|changed| self.changed_inputs = changed)
        } else {
            Err(Changed::Account)
        };
        self.learn_conflict(tx, validation)
    }

    /// Adds `tx`, the next transaction, to the block. Executes it first, unless `keep` says that
    /// its last result is valid. A new block skips `tx` if it is invalid or does not fit.
    /// Returns the time of the execution that counts, or zero if none does.
    fn commit_one(
        &mut self,
        tx: TxIndex,
        keep: bool,
        commits: &mut Commits<'o, V::Receipt, S::Error>,
    ) -> Result<Duration, ExecutionError<S::Error>> {
        let index = tx.get();
        let job = &self.run.job;
        let ledger = &mut commits.ledger;
        let bytes = job.encoded_len(index, &ledger.admission);
        if !ledger.admission.admit(index, job.block.transactions[index].inner(), bytes)? {
            self.skip(tx);
            return Ok(Duration::ZERO);
        }
        if !keep {
            match self.execute(tx, Mode::Final(commits.fees)) {
                ExecutionEnd::Done(transacted) => {
                    self.keep(Writer::of_final(tx.version()), Some(transacted));
                }
                ExecutionEnd::Interrupted(Interruption::Source(error)) => {
                    return Err(ExecutionError::StateRead(error));
                }
                ExecutionEnd::Interrupted(Interruption::Halted) => {
                    let end = job.early_end.reason().unwrap_or(BuildEnd::Cancelled);
                    ledger.check_end(Some(end))?;
                    return Ok(Duration::ZERO);
                }
                ExecutionEnd::Interrupted(
                    Interruption::Blocked(_)
                    | Interruption::Outdated(_)
                    | Interruption::AwaitsCommit
                    | Interruption::CommitIsDue,
                ) => {
                    return Err(EngineBug::FinalReadInterrupted { index }.into());
                }
                ExecutionEnd::Failed(error) => {
                    let error = refusal(index, error)?;
                    ledger.admission.refuse(index, error)?;
                    self.skip(tx);
                    return Ok(Duration::ZERO);
                }
            }
        }
        let mut record =
            self.run.records[index].lock().take().ok_or(EngineBug::ResultMissing { index })?;
        if keep {
            self.correct_accounts(tx, &mut record);
            self.repair_slots(tx, &mut record);
        }
        let done = record.done.take();
        let is_recorded = !record.reads.program.is_empty();
        self.set_aside(record);
        let Some(done) = done else {
            return Err(EngineBug::ResultMissing { index }.into());
        };
        // A single worker would record nothing, and need about this share of the time.
        let took = if is_recorded { done.took * 3 / 4 } else { done.took };
        if keep {
            self.evm.db_mut().pay_back(done.computed_gas);
        }
        self.finalise(tx, done, commits)?;
        commits.ledger.admission.include(index, bytes);
        Ok(took)
    }

    /// Removes what `tx` has written, because it is not part of the block.
    fn skip(&mut self, tx: TxIndex) {
        let Some(record) = self.run.records[tx.get()].lock().take() else { return };
        self.discard(&record);
        remove(self.run.memory, tx.version(), record.written, &mut self.suspects);
    }

    /// Adds the final result of `tx` to the ledger.
    fn finalise(
        &mut self,
        tx: TxIndex,
        done: Done<V::Receipt>,
        commits: &mut Commits<'o, V::Receipt, S::Error>,
    ) -> Result<(), ExecutionError<S::Error>> {
        let run = self.run;
        let Done { mut receipt, gas, deferred_fee, wrote_beneficiary, changes, journal, .. } = done;
        let cumulative =
            commits.ledger.admission.gas.add(&gas, run.job.block.transactions[tx.get()].inner());
        V::set_cumulative_gas(&mut receipt, cumulative);
        if let Some(owed) = &mut commits.ledger.sinks.owed {
            owed.push(commits.fees);
        }
        let position = commits.ledger.receipts.len();
        commits.ledger.receipts.push(receipt);
        prefetch::to_push(&mut commits.ledger.receipts);
        if wrote_beneficiary {
            commits.fees.clear();
        }
        let version = tx.version();
        let fee = match deferred_fee {
            Some(fee) if run.observed || run.listed => {
                let before = commits.fees.credited_to(run.beneficiary(version)?.1);
                self.owe(fee, version, &mut commits.fees)?;
                let after = commits.fees.credited_to(run.beneficiary(version.next())?.1);
                Some(FeePayment { beneficiary: run.job.rules.beneficiary, before, after })
            }
            Some(fee) => {
                self.owe(fee, version, &mut commits.fees)?;
                None
            }
            None => None,
        };
        commits.ledger.sinks.transaction(position, &journal, changes, fee)?;
        Ok(())
    }

    /// Adds the fee of the transaction of `version` to `fees`. A fee of zero deletes an empty account at
    /// once, because later transactions must not find it (EIP-161).
    fn owe(
        &mut self,
        fee: U256,
        version: Version,
        fees: &mut Fees,
    ) -> Result<(), ExecutionError<S::Error>> {
        fees.add(fee);
        if fees.may_delete() {
            let (at, account) = self.run.beneficiary(version)?;
            if account.is_some_and(|account| account.is_empty()) {
                let writer = Writer::of_final(version);
                self.run.memory.write_account(at, writer, None, true, &mut self.suspects);
                fees.clear();
            }
        }
        Ok(())
    }
}
