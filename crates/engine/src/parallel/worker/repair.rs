//! Corrects the result of a transaction whose reads have changed in ways that it tolerates.

use alloy_evm::Evm;
use warpline_primitives::StateSource;

use super::{ExecutionEnd, Worker};
use crate::{
    block::{fees::Fees, position::TxIndex},
    parallel::{
        memory::{Sharing, Writer},
        mode::Mode,
        record::Record,
        run::Run,
    },
    vm::BlockVm,
};

impl<V: BlockVm, S: StateSource> Worker<'_, '_, V, S> {
    /// Corrects the accounts that the last validation has found. The rest of the result of `tx` is valid.
    pub(super) fn correct_accounts(&mut self, tx: TxIndex, record: &mut Record<V::Receipt>) {
        let Run { memory, observed, listed, .. } = self.run;
        let version = tx.version();
        for (read, shift) in self.corrections.drain(..) {
            match (read.deferred, read.seen) {
                (Some(added), Some(mut account)) => {
                    added.apply(&mut account.balance, &mut account.nonce);
                    shift.apply(&mut account.balance, &mut account.nonce);
                    let writer = Writer::of_final(version);
                    memory.write_account(read.at, writer, Some(account), false, &mut self.suspects);
                }
                _ => memory.shift_account(read.at, version, shift),
            }
            if (*observed || *listed)
                && let Some(done) = &mut record.done
            {
                done.shift_account(read.address, shift);
            }
        }
    }

    /// Writes the results of the program that the last validation has run.
    pub(super) fn repair_slots(&mut self, tx: TxIndex, record: &mut Record<V::Receipt>) {
        let Run { memory, observed, listed, .. } = self.run;
        let Record { reads, done, .. } = record;
        let is_outdated = self.changed_inputs != 0;
        let writer = Writer::of_final(tx.version());
        self.counts.repairs += u64::from(is_outdated);
        for slot in reads.program.outputs(&self.registers) {
            let read = slot.read.map(|index| &reads.slots[index]);
            let is_published = read.is_none_or(|read| read.sharing != Sharing::Repaired);
            if slot.before != slot.after && (is_outdated || !is_published) {
                // The journal read every account through this memory.
                let account =
                    read.map(|read| read.account).or_else(|| memory.find_account(slot.address));
                if let Some(account) = account {
                    memory.write_slot(
                        (slot.address, account),
                        slot.key,
                        writer,
                        slot.after,
                        !is_published,
                        &mut self.suspects,
                    );
                }
            }
            if is_outdated
                && (*observed || *listed)
                && let Some(done) = done
            {
                done.repair_slot(&slot);
            }
        }
    }

    /// Executes the next transaction speculatively although all values are final, and validates it. See
    /// [`Engine::rehearsing`](crate::Engine::rehearsing).
    #[cold]
    pub(super) fn rehearse(&mut self, tx: TxIndex, fees: &Fees) -> bool {
        if !self.evm.db_mut().can_speculate() {
            return false;
        }
        let ExecutionEnd::Done(transacted) = self.execute(tx, Mode::Speculative) else {
            return false;
        };
        self.keep(Writer { version: tx.version(), is_final: false }, Some(transacted));
        let kept = self.run.records[tx.get()].lock();
        kept.as_ref().is_some_and(|record| self.validate_final(tx, record, fees))
    }
}
