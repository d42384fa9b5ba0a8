//! The plan of a block, made before its execution from gas limits and hints.
//!
//! Nothing in a plan is certain. Wrong estimates cost time only.

use alloy_consensus::Transaction;
use warpline_primitives::RecoveredBlock;

use crate::{
    Technique, Techniques,
    block::{costs::Batches, hints::BoundedHints, position::TxIndex},
    parallel::scheduler::Forecast,
};

/// A transaction is worth starting early if it takes at least `1 / PARTS` of a worker's share.
const PARTS: u64 = 5;

/// How to execute a block in parallel.
#[derive(Debug)]
pub(crate) struct Plan<'b, T> {
    batches: Batches<'b, T>,
    hints: BoundedHints<'b>,
    long: Vec<TxIndex>,
}

impl<'b, T: Transaction> Plan<'b, T> {
    /// Plans `block` for `width` workers.
    pub(crate) fn new(block: &'b RecoveredBlock<T>, hints: BoundedHints<'b>, width: usize) -> Self {
        let batches = Batches::of(block, hints, width).for_speculation(width);
        let mut long = batches.long(width, PARTS);
        long.retain(|tx| hints.starts_after(*tx).is_none() && !hints.is_likely_to_conflict(*tx));
        Self { batches, hints, long }
    }

    /// Plans `block` for slow reads. A batch is one transaction, because a worker that waits for a read
    /// would keep the rest of the batch from others.
    pub(crate) fn of_slow_reads(block: &'b RecoveredBlock<T>, hints: BoundedHints<'b>) -> Self {
        let hints = hints.waiting_early();
        Self { batches: Batches::of(block, hints, 1).of_one(), hints, long: Vec::new() }
    }

    /// This plan without the parts whose techniques are disabled.
    pub(crate) fn limited_to(mut self, techniques: Techniques) -> Self {
        if !techniques.has(Technique::Batches) {
            self.batches = self.batches.of_one();
        }
        if !techniques.has(Technique::Early) {
            self.long.clear();
        }
        self
    }

    /// The transactions that workers should start early, although earlier ones may change what they
    /// read.
    pub(crate) fn long(&self) -> &[TxIndex] {
        &self.long
    }

    /// Whether `width` workers are probably faster than one.
    pub(crate) fn is_worthwhile(&self, width: usize) -> bool {
        self.batches.is_worthwhile(width)
    }
}

impl<T: Transaction> Forecast for Plan<'_, T> {
    fn batch_end(&self, start: TxIndex, limit: TxIndex) -> TxIndex {
        TxIndex::new(self.batches.end(start.get(), limit.get()))
    }

    fn starts_after(&self, tx: TxIndex) -> Option<TxIndex> {
        self.hints.starts_after(tx)
    }
}

#[cfg(test)]
mod tests {
    use alloy_consensus::{Header, Signed, TxLegacy, transaction::Recovered};
    use alloy_primitives::{Address, B256, Signature, TxKind, U256};
    use warpline_primitives::Transaction as Envelope;

    use super::*;

    const GAS: u64 = 21_000;

    /// A block of transactions with these gas limits.
    fn block(gas_limits: &[u64]) -> RecoveredBlock {
        let transaction = |(sender, gas_limit): (u64, &u64)| {
            let tx = TxLegacy {
                to: TxKind::Call(Address::repeat_byte(1)),
                value: U256::from(5),
                gas_limit: *gas_limit,
                ..TxLegacy::default()
            };
            let signed = Signed::new_unchecked(tx, Signature::test_signature(), B256::ZERO);
            let sender = Address::left_padding_from(&sender.to_be_bytes());
            Recovered::new_unchecked(Envelope::from(signed), sender)
        };
        RecoveredBlock {
            header: Header { base_fee_per_gas: Some(7), ..Header::default() },
            hash: B256::ZERO,
            transactions: (0..).zip(gas_limits).map(transaction).collect(),
            ommers: Vec::new(),
            withdrawals: None,
        }
    }

    fn plan(block: &RecoveredBlock, width: usize) -> Plan<'_, Envelope> {
        Plan::new(block, BoundedHints::NONE, width)
    }

    fn batch_end(plan: &Plan<'_, Envelope>, start: u32, limit: u32) -> u32 {
        plan.batch_end(TxIndex(start), TxIndex(limit)).0
    }

    #[test]
    fn a_batch_ends_at_the_limit_or_when_its_time_is_used_up() {
        let block = block(&[[2_000_000; 100], [GAS; 100]].concat());
        let plan = plan(&block, 1);
        assert_eq!(batch_end(&plan, 3, 100), 4, "a long call is a batch of its own");
        assert_eq!(batch_end(&plan, 150, 153), 153);
        assert!(batch_end(&plan, 110, 200) > 120);
    }

    #[test]
    fn batches_grow_along_a_long_block_unless_workers_are_many() {
        let block = block(&[GAS; 4_000]);
        for (width, lengths) in [(2, [91, 91, 182, 182]), (16, [28; 4])] {
            let plan = plan(&block, width);
            let length = |start| batch_end(&plan, start, 4_000) - start;
            assert_eq!([0, 511, 512, 3_600].map(length), lengths);
        }
    }

    #[test]
    fn if_reads_are_slow_a_batch_is_one_transaction() {
        let block = block(&[GAS; 100]);
        assert_eq!(batch_end(&Plan::of_slow_reads(&block, BoundedHints::NONE), 3, 100), 4);
        assert!(batch_end(&plan(&block, 1), 3, 100) > 4);
    }

    #[test]
    fn a_transaction_that_would_end_last_starts_early() {
        let with_long_at = |at: usize| {
            let mut gas_limits = [100_000; 40];
            gas_limits[at] = 3_000_000;
            block(&gas_limits)
        };
        assert_eq!(plan(&with_long_at(35), 2).long(), [TxIndex(35)]);
        assert_eq!(plan(&with_long_at(35), 8).long(), [TxIndex(35)]);
        assert!(plan(&with_long_at(0), 2).long().is_empty(), "it is the first one anyway");
        assert!(plan(&block(&[100_000; 40]), 2).long().is_empty(), "all are equally long");
        assert!(Plan::of_slow_reads(&with_long_at(35), BoundedHints::NONE).long().is_empty());
    }

    #[test]
    fn a_plan_is_limited_to_the_given_techniques() {
        let all = Techniques::default();
        let mut gas_limits = [GAS; 40];
        gas_limits[35] = 3_000_000;
        let block = block(&gas_limits);
        let limited = |techniques| plan(&block, 2).limited_to(techniques);
        assert!(batch_end(&limited(all), 0, 30) > 1);
        assert_eq!(batch_end(&limited(all.without(Technique::Batches)), 0, 30), 1);
        assert_eq!(limited(all).long().len(), 1);
        assert!(limited(all.without(Technique::Early)).long().is_empty());
    }

    #[test]
    fn no_stated_gas_keeps_long_calls_on_one_worker() {
        let long = [8_000_000; 4];
        let between_samples = [&[GAS; 70][..], &long, &[GAS; 1_000]].concat();
        let beside_unused_gas = [&[u64::MAX][..], &long].concat();
        for gas_limits in [&long[..], &between_samples, &beside_unused_gas] {
            for gas_used in [0, 1, 32_000_000, u64::MAX] {
                let mut block = block(gas_limits);
                block.header.gas_used = gas_used;
                assert!(!Batches::is_too_short(&block, BoundedHints::NONE));
                assert!(plan(&block, 2).is_worthwhile(2), "{} with {gas_used}", gas_limits.len());
            }
        }
    }

    #[test]
    fn a_short_block_wakes_few_workers() {
        let useful =
            |count| Batches::of(&block(&vec![GAS; count]), BoundedHints::NONE, 64).useful_workers();
        assert_eq!([useful(10), useful(200), useful(4_000)], [2, 4, 97]);
    }

    #[test]
    fn small_blocks_are_too_short_for_several_workers() {
        let payments = |count| block(&vec![GAS; count]);
        assert!(Batches::is_too_short(&payments(20), BoundedHints::NONE));
        assert!(!plan(&payments(1000), 2).is_worthwhile(2), "the accounts fit into the caches");
        assert!(plan(&payments(1000), 8).is_worthwhile(8), "but eight workers are many");
        assert!(plan(&payments(5000), 2).is_worthwhile(2));
        assert!(!plan(&payments(1000), 1).is_worthwhile(1));
        assert!(plan(&block(&[2_000_000; 2]), 2).is_worthwhile(2), "two long calls");
        assert!(!plan(&block(&[]), 2).is_worthwhile(2));
    }
}
