//! Runs a row of a table: a block in which all transactions call one contract.

use std::time::Duration;

use alloy_primitives::{Bytes, Log, U256};
use warpline_chain::ChainSpec;
use warpline_engine::{
    Budget, DeferringEvmFactory, Engine, Ethereum, Strategy, testing::Perturbation,
};
use warpline_primitives::{BlockOutput, RecoveredBlock, StateSource as _};
use warpline_testkit::{
    Asm, BuildCheck, Case, Ended, Engines, Fork, SlowSource, Tx, routes, watched,
};

use crate::hostile::{CONTRACT, sender};

/// The first argument of each transaction. Their sum passes through zero, from both sides, and
/// sometimes stands still.
const AMOUNTS: [i8; 24] =
    [1, 2, 1, -4, 3, 0, -1, -2, -1, -2, 3, 2, 2, -4, 0, 1, 1, -3, 1, 3, -1, 2, -4, 5];

/// A block of 24 transactions with their own senders. The second argument of each is its index.
pub(super) struct Row {
    pub(super) name: String,
    pub(super) code: Asm,
    pub(super) fork: Fork,
    /// The initial value of slot 0.
    pub(super) start: U256,
    /// Whether the order of the transactions changes the effect of any of them.
    pub(super) order_matters: bool,
    /// Init code for all transactions, which then call nothing themselves.
    pub(super) init: Option<Bytes>,
    pub(super) gas: u64,
    pub(super) factory: Option<DeferringEvmFactory>,
}

/// A row under Osaka. Slot 0 starts far from any boundary.
pub(super) fn row(name: impl Into<String>, code: Asm) -> Row {
    Row {
        name: name.into(),
        code,
        fork: Fork::Osaka,
        start: U256::from(100),
        order_matters: true,
        init: None,
        gas: 4_000_000,
        factory: None,
    }
}

/// Checks each row, and names all that fail.
pub(super) fn check_all(rows: impl IntoIterator<Item = Row>) {
    check_each(rows, |_| {});
}

/// As [`check_all`], but no transaction may fail, because it would then skip what the row tests.
pub(super) fn check_successful(rows: impl IntoIterator<Item = Row>) {
    check_each(rows, |effects| {
        assert!(effects.iter().all(|(success, ..)| *success), "a transaction fails")
    });
}

fn check_each(rows: impl IntoIterator<Item = Row>, expect: fn(&[Effect])) {
    let mut failures = Vec::new();
    for row in rows {
        let name = format!("{} under {:?}", row.name, row.fork);
        match watched(Duration::from_secs(300), move || expect(&row.check())) {
            Ok(()) => {}
            Err(Ended::Panic(message)) => failures.push(format!("{name}: {message}")),
            Err(Ended::Hang) => panic!("{name} hangs"),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The success, gas and logs of a transaction, and the slot with its sender's address.
type Effect = (bool, u64, Vec<Log>, U256);

impl Row {
    pub(super) fn starting_at(self, start: impl TryInto<U256>) -> Self {
        Self { start: start.try_into().ok().unwrap(), ..self }
    }

    /// The value is overwritten before it has an effect.
    pub(super) fn erasing(self) -> Self {
        Self { order_matters: false, ..self }
    }

    /// `Amsterdam` means all rules of that fork.
    pub(super) fn under(self, fork: Fork) -> Self {
        Self { fork, ..self }
    }

    /// Checks that all ways to execute and to build the block agree, and returns the effects.
    ///
    /// This executes far less often than `Case::assert_all_equal`, because there are hundreds of rows.
    fn check(self) -> Vec<Effect> {
        let case = self.case();
        let pool = Engines::take(case.chain());
        let mut vm = Ethereum::new(case.chain().clone());
        if let Some(factory) = self.factory {
            vm = vm.with_factory(factory);
        }
        let engines = [pool.two(), pool.eight()].map(|engine| engine.with_vm(vm.clone()));
        let mut block = case.block();
        let output = self.agreed(&engines, &case, &block);
        let found = effects(&case, &block, &output);

        // A row tests nothing if a stale value has the effect of the final one.
        block.transactions.reverse();
        let output = engines[0].execute_with(&block, case.state(), Strategy::Sequential);
        let mut reversed = effects(&case, &block, &output.unwrap());
        reversed.reverse();
        assert_eq!(found != reversed, self.order_matters, "whether the order matters");
        pool.put_back();
        found
    }

    fn case(&self) -> Case {
        let chain = ChainSpec::at_fork(self.fork, 1);
        let transactions = AMOUNTS.into_iter().enumerate().map(|(index, amount)| {
            let size = U256::from(amount.unsigned_abs());
            let words = [if amount < 0 { -size } else { size }, U256::from(index)];
            let data = words.map(|word| word.to_be_bytes::<32>()).concat();
            match &self.init {
                Some(init) => Tx::create(sender(index), init.clone()).gas(self.gas),
                None => Tx::call(sender(index), CONTRACT).data(data).gas(self.gas),
            }
        });
        routes::with_callee(Case::on(chain))
            .gas_limit(1_000_000_000)
            .fund_all((0..AMOUNTS.len()).map(sender).chain([CONTRACT]))
            .contract(CONTRACT, self.code.clone())
            .wide_slot(CONTRACT, 0, self.start)
            .txs(transactions)
    }

    fn agreed(&self, engines: &[Engine; 2], case: &Case, block: &RecoveredBlock) -> BlockOutput {
        let state = case.state();
        let expected = if self.factory.is_some() {
            engines[0].execute_plainly(block, state)
        } else if self.fork == Fork::Constantinople {
            // revm alone does not support this fork.
            engines[0].execute_with(block, state, Strategy::Sequential)
        } else {
            engines[0].execute_reference(block, state)
        };
        let expected = expected.unwrap();
        let assert_same = |found: &BlockOutput, context: &str| {
            if let Err(mismatch) = expected.compare(found) {
                panic!("{context}: {mismatch}");
            }
        };
        // Each row has its own schedules.
        let first_seed = self.name.bytes().map(u64::from).sum::<u64>() << 8;
        let mut builders = Vec::new();
        for (engine, width) in engines.iter().zip([2, 8]) {
            let strategy = Strategy::Parallel(width);
            let slow = engine.execute_with(block, &SlowSource::new(state, first_seed), strategy);
            assert_same(&slow.unwrap(), &format!("slow source on {width}"));
            for seed in (first_seed + width as u64..).take(2) {
                let engine = engine.perturbed(Perturbation::seeded(seed));
                let found = engine.execute_with(block, state, strategy).unwrap();
                assert_same(&found, &format!("seed {seed} on {width}"));
                builders.push((engine, width));
            }
        }
        // Building also compares access lists and observers.
        let check = BuildCheck { draft: block, state, budget: Budget::default() };
        let built = check.run(builders.iter().map(|(engine, width)| (engine, *width)));
        assert_same(&built.unwrap().output, "building");
        expected
    }
}

fn effects(case: &Case, block: &RecoveredBlock, output: &BlockOutput) -> Vec<Effect> {
    let mut state = case.state().clone();
    state.apply(&output.state);
    let each = output.receipts.iter().zip(output.gas_of_each()).zip(&block.transactions);
    each.map(|((receipt, gas), tx)| {
        let shown = state.storage(CONTRACT, tx.signer().into_word().into()).unwrap();
        (receipt.status(), gas, receipt.logs().to_vec(), shown)
    })
    .collect()
}
