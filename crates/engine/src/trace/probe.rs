//! Asks the [`Recorder`] whether the commit could repair an execution that has read other values.

use std::collections::BTreeMap;

use alloy_evm::{Database, Evm, EvmEnv, EvmFactory};
use alloy_primitives::{Address, B256, U256, map::HashMap};
use revm::{
    bytecode::Bytecode,
    context::{
        TxEnv,
        result::{ExecutionResult, HaltReason},
    },
    state::{AccountInfo, EvmState},
};

use crate::{
    DeferringEvmFactory, Supervisor,
    vm::{Program, Recorder, Registers, SLICE},
};

/// The probe tries each of this many latest values of a slot. Of the older ones it tries only a few.
const EACH_TRIED: usize = 16;

pub(super) type Slot = (Address, U256);

/// A database that shows each read of a slot to its [`Probe`].
pub(crate) trait Probed: Database + Sized {
    fn probe(&mut self) -> &mut Probe;

    /// Lets an EVM record for the probe. It never ends an execution.
    fn supervisor() -> Supervisor<Self> {
        Supervisor {
            slice: SLICE,
            check: |_, _| Ok(()),
            count: |db, gas| db.probe().gas += gas,
            recorder: Some(|db| &mut db.probe().recorder),
        }
    }
}

/// Records one execution after the other. The inputs are the slots that have had other values.
#[derive(Debug, Default)]
pub(crate) struct Probe {
    recorder: Recorder,
    /// For each slot, the value before each of its changes, oldest first.
    earlier: HashMap<Slot, Vec<U256>>,
    /// The values that the running execution has offered to the recorder.
    offered: Vec<U256>,
    /// The gas of its instructions.
    gas: u64,
}

impl Probe {
    /// Notes a change of a slot, with the value before it.
    pub(super) fn add_change(&mut self, slot: Slot, before: U256) {
        self.earlier.entry(slot).or_default().push(before);
    }

    pub(super) fn start(&mut self) {
        self.recorder.start(true);
        self.offered.clear();
        self.gas = 0;
    }

    /// The running execution has read `value`.
    #[inline(never)]
    pub(crate) fn read(&mut self, slot: Slot, value: U256) {
        if self.recorder.has_room() && self.earlier.contains_key(&slot) {
            self.recorder.offer(self.offered.len(), value);
            self.offered.push(value);
        }
    }

    /// Ends an execution that has left the journal `state`. Returns each input with the number of its latest changes that
    /// the execution may miss.
    ///
    /// The commit records on the old value, and runs the program on the new one. The opposite gives the same answer,
    /// because the guards hold exactly if both values take the same path.
    pub(super) fn finish(&mut self, state: &EvmState) -> BTreeMap<Slot, usize> {
        let mut program = Program::default();
        self.recorder.finish(state, self.gas, &mut program);
        let mut registers = Registers::default();
        registers.inputs.extend(program.reads().iter().map(|read| self.offered[*read]));
        let mut repairable = BTreeMap::new();
        for (input, (address, key, read)) in program.input_slots().enumerate() {
            let earlier = &self.earlier[&(address, key)];
            let changes = longest_run(earlier.len(), |missed| {
                registers.inputs[input] = earlier[earlier.len() - missed];
                program.run(&mut registers).is_ok()
            });
            registers.inputs[input] = self.offered[read];
            repairable.insert((address, key), changes);
        }
        repairable
    }
}

/// The highest number up to `most` for which `holds` is true from 1 on. Beyond [`EACH_TRIED`], it assumes that a number
/// holds if a higher one does. So the work is logarithmic in a block's length.
fn longest_run(most: usize, mut holds: impl FnMut(usize) -> bool) -> usize {
    let mut good = 0;
    let mut bad = loop {
        if good == most {
            return most;
        }
        let next = if good < EACH_TRIED { good + 1 } else { most.min(2 * good) };
        if !holds(next) {
            break next;
        }
        good = next;
    };
    while good + 1 < bad {
        let middle = good.midpoint(bad);
        if holds(middle) {
            good = middle;
        } else {
            bad = middle;
        }
    }
    good
}

/// Executes one transaction outside a block. Returns its result, and those slots of `others` for which the commit could
/// repair it, had it read the value given there. Returns `None` if the transaction is invalid, or a read fails.
pub fn try_repairs<DB: Database>(
    factory: &DeferringEvmFactory,
    env: EvmEnv,
    db: DB,
    tx: TxEnv,
    others: &BTreeMap<Slot, U256>,
) -> Option<(ExecutionResult<HaltReason>, Vec<Slot>)> {
    let mut probe = Probe::default();
    others.iter().for_each(|(slot, other)| probe.add_change(*slot, *other));
    probe.start();
    let mut evm = factory.create_evm(WithProbe { db, probe }, env);
    evm.supervise(WithProbe::supervisor());
    let transacted = evm.transact_deferring(tx).ok()?;
    let repairable = evm.db_mut().probe.finish(&transacted.state).into_iter();
    let slots = repairable.filter_map(|(slot, changes)| (changes > 0).then_some(slot));
    Some((transacted.result, slots.collect()))
}

#[derive(Debug)]
struct WithProbe<DB> {
    db: DB,
    probe: Probe,
}

impl<DB: Database> Probed for WithProbe<DB> {
    fn probe(&mut self) -> &mut Probe {
        &mut self.probe
    }
}

impl<DB: Database> revm::Database for WithProbe<DB> {
    type Error = DB::Error;

    fn basic(&mut self, address: Address) -> Result<Option<AccountInfo>, DB::Error> {
        self.db.basic(address)
    }

    fn code_by_hash(&mut self, hash: B256) -> Result<Bytecode, DB::Error> {
        self.db.code_by_hash(hash)
    }

    fn storage(&mut self, address: Address, slot: U256) -> Result<U256, DB::Error> {
        self.db.storage(address, slot).inspect(|value| self.probe.read((address, slot), *value))
    }

    fn block_hash(&mut self, number: u64) -> Result<B256, DB::Error> {
        self.db.block_hash(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_finds_the_first_failure_in_few_tries() {
        for most in [0, 1, 15, 16, 17, 100, 100_000] {
            for good in [0, 1, 16, 17, 63, 99, 99_999, 100_000] {
                let mut tries = 0;
                let found = longest_run(most, |missed| {
                    tries += 1;
                    assert!((1..=most).contains(&missed));
                    missed <= good
                });
                assert_eq!(found, good.min(most));
                assert!(tries <= 50, "{tries}");
            }
        }
        assert_eq!(longest_run(100, |missed| missed != 5), 4);
    }
}
