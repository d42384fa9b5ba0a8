//! With a read depth, a block reads many cold keys in few rounds, and a wrong guess reads a bounded number.

use std::{
    collections::BTreeSet,
    sync::{Condvar, Mutex},
    time::Duration,
};

use alloy_primitives::{Address, B256, Bytes, U256};
use revm::bytecode::opcode as op;
use warpline_engine::{Engine, EngineConfig, Ethereum, Strategy};
use warpline_primitives::{Account, MemoryState, MissingState, RecoveredBlock, StateSource};
use warpline_testkit::{Asm, Case, Fork, Tx, account, ether, within};

const LIMIT: Duration = Duration::from_secs(900);
const ALICE: Address = account(0xa1);
const CONTRACT: Address = account(0xcc);
/// The number of the first cold account or slot.
const FIRST_COLD: u64 = 0x1_0000;
/// A slot whose read takes so long that all reading ahead can end meanwhile.
const SLOW_SLOT: u64 = 99;
/// The read depth of the node on two cores.
const DEPTH: usize = 16;
/// A round of the disk is full with this many keys.
const FULL_ROUND: usize = 8;
/// After this time, the disk ends a round that is not full. Each test has room for dozens of such rounds.
const PATIENCE: Duration = Duration::from_millis(200);

/// A state that answers the reads of cold keys in rounds, as a disk with a deep queue does. Its cache keeps each key.
struct Disk<'s> {
    state: &'s MemoryState,
    /// After this many rounds, the disk answers at once, so that a failing test ends.
    most_rounds: usize,
    queue: Mutex<Queue>,
    round_has_ended: Condvar,
}

#[derive(Default)]
struct Queue {
    waiting: BTreeSet<U256>,
    cached: BTreeSet<U256>,
    rounds: usize,
}

impl Disk<'_> {
    fn read(&self, key: U256) {
        let is_cold = (U256::from(FIRST_COLD)..U256::from(u32::MAX)).contains(&key);
        let mut queue = self.queue.lock().unwrap();
        if !is_cold || queue.cached.contains(&key) {
            return;
        }
        queue.waiting.insert(key);
        let round = queue.rounds;
        if queue.waiting.len() < FULL_ROUND && round <= self.most_rounds {
            let is_open = |queue: &mut Queue| queue.rounds == round;
            queue = self.round_has_ended.wait_timeout_while(queue, PATIENCE, is_open).unwrap().0;
        }
        if queue.rounds == round {
            let answered = std::mem::take(&mut queue.waiting);
            queue.cached.extend(answered);
            queue.rounds += 1;
            self.round_has_ended.notify_all();
        }
    }
}

impl StateSource for Disk<'_> {
    type Error = MissingState;

    fn account(&self, address: Address) -> Result<Option<Account>, MissingState> {
        self.read(address.into_word().into());
        self.state.account(address)
    }

    fn storage(&self, address: Address, slot: U256) -> Result<U256, MissingState> {
        if address == CONTRACT {
            if slot == U256::from(SLOW_SLOT) {
                std::thread::sleep(5 * PATIENCE);
            }
            self.read(slot);
        }
        self.state.storage(address, slot)
    }

    fn code(&self, hash: B256) -> Result<Bytes, MissingState> {
        self.state.code(hash)
    }

    fn block_hash(&self, number: u64) -> Result<B256, MissingState> {
        self.state.block_hash(number)
    }
}

fn engine(case: &Case) -> Engine {
    let config = EngineConfig::with_threads(2).read_depth(DEPTH);
    Engine::new(Ethereum::new(case.chain().clone()), config).unwrap()
}

/// Executes `block` on the disk. Its header states its gas, from which reading ahead gets its allowance.
fn on_disk(case: &Case, mut block: RecoveredBlock, most_rounds: usize) -> Queue {
    let engine = engine(case);
    let state = case.state();
    let expected = engine.execute_with(&block, state, Strategy::Sequential).unwrap();
    assert!(expected.receipts.iter().all(|receipt| receipt.is_success()));
    block.header.gas_used = expected.gas_used;
    let disk =
        Disk { state, most_rounds, queue: Mutex::default(), round_has_ended: Condvar::new() };
    expected.compare(&engine.execute(&block, &disk).unwrap()).unwrap();
    disk.queue.into_inner().unwrap()
}

/// Checks that the block of `case` reads `keys` cold keys, at least six in a round on average.
fn assert_few_rounds(case: &Case, keys: usize) {
    let most_rounds = keys / 6;
    let Queue { cached, rounds, .. } = on_disk(case, case.block(), most_rounds);
    assert_eq!(cached.len(), keys);
    assert!(rounds <= most_rounds, "{keys} keys need more than {most_rounds} rounds");
}

fn cold_numbers(count: usize) -> impl Iterator<Item = u64> {
    (FIRST_COLD..).take(count)
}

fn cold_accounts(count: usize) -> impl Iterator<Item = Address> {
    cold_numbers(count).map(|number| Address::from_word(U256::from(number).into()))
}

/// Runs `body` with the number of each cold key on the stack. `body` must remove the number.
fn for_each_cold(count: usize, body: &Asm) -> Asm {
    let round = |asm: Asm| asm.op(op::DUP1).push(FIRST_COLD - 1).op(op::ADD).then(body);
    Asm::new().push(count).repeat_top(round)
}

/// Adds a call of `code` whose gas limit just suffices.
fn with_tight_call(case: Case, code: Asm) -> Case {
    let case = case.fund(ALICE).contract(CONTRACT, code).balance(CONTRACT, ether(1));
    let trial = case.clone().tx(Tx::call(ALICE, CONTRACT).gas(16_000_000));
    let output = engine(&trial).execute_with(&trial.block(), trial.state(), Strategy::Sequential);
    case.tx(Tx::call(ALICE, CONTRACT).gas(output.unwrap().gas_used + 50_000))
}

#[test]
fn a_call_that_pays_many_cold_accounts() {
    within(LIMIT, || {
        for (fork, count) in [(Fork::Osaka, 1_650), (Fork::Amsterdam, 1_100)] {
            let pay = Asm::new().ops(&[op::PUSH0; 4]).push(7).ops(&[
                op::DUP6,
                op::PUSH0,
                op::CALL,
                op::POP,
                op::POP,
            ]);
            let case = Case::new(fork).fund_all(cold_accounts(count));
            assert_few_rounds(&with_tight_call(case, for_each_cold(count, &pay)), count);
        }
    });
}

#[test]
fn a_call_that_raises_many_existing_slots() {
    within(LIMIT, || {
        for (fork, count) in [(Fork::Osaka, 3_000), (Fork::Amsterdam, 1_100)] {
            let raise = Asm::new().ops(&[op::DUP1, op::SLOAD]).push(1).ops(&[
                op::ADD,
                op::SWAP1,
                op::SSTORE,
            ]);
            let with_slot = |case: Case, slot| case.slot(CONTRACT, slot, slot);
            let case = cold_numbers(count).fold(Case::new(fork), with_slot);
            assert_few_rounds(&with_tight_call(case, for_each_cold(count, &raise)), count);
        }
    });
}

#[test]
fn withdrawals_without_transactions_and_after_a_short_one() {
    within(LIMIT, || {
        const COUNT: usize = 1_000;
        let case = Case::new(Fork::Osaka).fund(ALICE).fund_all(cold_accounts(COUNT));
        let case = cold_accounts(COUNT).fold(case, |case, address| case.withdrawal(address, 1));
        assert_few_rounds(&case, COUNT);
        assert_few_rounds(&case.tx(Tx::pay(ALICE, CONTRACT, 1)), COUNT);
    });
}

/// The contract reads a few slots. If the last one is guessed, it goes on with new slots until its gas ends.
#[test]
fn a_wrong_guess_reads_no_more_than_the_allowance_pays_for() {
    within(LIMIT, || {
        /// The gas that a small block counts as, and the price of a cold slot.
        const BLOCK_GAS: usize = 1 << 20;
        const READ_GAS: usize = 2_100;
        const ENDLESS: u64 = 1 << 50;
        // The remaining gas names a new slot each time.
        let read_new = |asm: Asm| asm.ops(&[op::GAS, op::SLOAD, op::POP]);
        let trap = |asm: Asm| asm.push(ENDLESS).repeat_top(read_new);
        let reads = cold_numbers(8).fold(Asm::new(), |asm, slot| asm.sload(slot).op(op::POP));
        let code = reads.sload(SLOW_SLOT).push(5).op(op::SUB).if_top(trap);
        let case = Case::new(Fork::Prague)
            .gas_limit(1 << 31)
            .fund(ALICE)
            .contract(CONTRACT, code)
            .slot(CONTRACT, SLOW_SLOT, 5)
            .tx(Tx::call(ALICE, CONTRACT).gas(1 << 31));
        let read = on_disk(&case, case.block(), usize::MAX).cached.len();
        assert!(read <= 8 + DEPTH + DEPTH / 2 * BLOCK_GAS / READ_GAS, "{read}");
    });
}
