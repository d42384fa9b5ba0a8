//! Estimates how long transactions take, and divides a block into batches.
//!
//! The block's author chooses the gas limits and the header's gas. So a block runs on one worker only if its gas limits
//! prove it short, and idle workers take over the rest of a batch.

use std::ops::Range;

use alloy_consensus::Transaction;
use warpline_primitives::RecoveredBlock;

use crate::block::{hints::BoundedHints, position::TxIndex};

/// The gas of a payment that runs no code.
const PAYMENT_GAS: u64 = 21_000;
/// The time of such a payment in nanoseconds, if the block's accounts fit into the caches.
const PAYMENT_NS: u64 = 1_100;
/// The additional time of any transaction in a block of more than [`COLD_FROM`], because the accounts
/// do not fit into the caches.
const COLD_NS: u64 = 800;
const COLD_FROM: usize = 4_096;
/// The additional time of a call, apart from running code. It grows with the gas up to a maximum,
/// because payments often reserve as much gas as calls.
const CALL_NS: u64 = 1_300;
const CALL_PS_PER_GAS: u64 = 130;
/// Picoseconds per unit of gas in code: the median over mainnet blocks since London. Before London
/// it is lower, because most gas went into new accounts and slots: it rises from 30 in the first
/// years to 350.
const PS_PER_GAS: u64 = 500;
const PS_PER_GAS_BEFORE_LONDON: u64 = 100;
/// Since London, calls count as using at least one in this many parts of the gas that they reserve.
const LEAST_USE: u64 = 8;
/// A higher gas limit counts as this one, so that no sum overflows.
const MOST_GAS: u64 = 1 << 32;
/// The time to wake the workers and to collect their results.
const PARALLEL_NS: u64 = 90_000;
/// What the parallel path costs on top of sequential execution: a percentage of the time, and a time per
/// transaction. A part of the latter is data that moves between caches.
const PARALLEL_PERCENT: u64 = 10;
const PARALLEL_TRANSACTION_NS: u64 = 1_400;

/// The least time of a batch in nanoseconds, so that its transactions find shared data in the worker's caches.
const BATCH_NS: u64 = 30_000;
/// In a large block, batches grow until those of all workers take this time. Each change of the committing worker
/// moves the ledger between the caches. Long batches at the start would look like conflicts to the speed check.
const ROUND_NS: u64 = 400_000;
/// The least number of batches per worker, so that all workers end at about the same time.
const BATCHES: u64 = 8;
/// Blocks of up to this length are examined completely. In longer ones, samples of [`SAMPLE`]
/// transactions stand for the rest.
const SMALL: usize = 512;
const SAMPLES: usize = 8;
const SAMPLE: usize = SMALL / SAMPLES;

/// Estimates how long transactions take, from their gas limits or from hints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Costs<'b> {
    transactions: u64,
    /// The gas that calls reserve, without the gas that every transaction pays.
    reserved: u64,
    /// The part of it that is used according to the header, or half of it if the header says nothing.
    used: u64,
    /// The transaction with the highest gas limit.
    longest: usize,
    ps_per_gas: u64,
    payment_ns: u64,
    hints: BoundedHints<'b>,
    /// The time of all transactions, if there are hints.
    hinted_ns: Option<u64>,
}

impl<'b> Costs<'b> {
    pub(crate) fn of<T: Transaction>(block: &RecoveredBlock<T>, hints: BoundedHints<'b>) -> Self {
        let transactions = block.transactions.len();
        let mut reserved = 0;
        let mut longest = (0, 0);
        for (index, tx) in block.transactions.iter().enumerate() {
            let gas = reserved_by(tx.inner());
            reserved += gas;
            longest = longest.max((gas, index));
        }
        let (_, longest) = longest;
        let payment_ns = PAYMENT_NS + if transactions > COLD_FROM { COLD_NS } else { 0 };
        let transactions = transactions as u64;
        let used = match block.header.gas_used {
            0 => reserved / 2,
            used => used.saturating_sub(transactions * PAYMENT_GAS).min(reserved),
        };
        let since_london = block.header.base_fee_per_gas.is_some();
        let used = if since_london { used.max(reserved / LEAST_USE) } else { used };
        let ps_per_gas = if since_london { PS_PER_GAS } else { PS_PER_GAS_BEFORE_LONDON };
        let hinted_ns = None;
        let mut costs = Self {
            transactions,
            reserved,
            used,
            longest,
            ps_per_gas,
            payment_ns,
            hints,
            hinted_ns,
        };
        if hints.are_given() {
            let all = block.transactions.iter().enumerate();
            let each = all.map(|(at, tx)| costs.of_transaction(at, tx.inner()));
            costs.hinted_ns = Some(each.fold(0, u64::saturating_add));
        }
        costs
    }

    /// A low estimate of the time of all transactions, without looking at each.
    const fn total(&self) -> u64 {
        match self.hinted_ns {
            Some(ns) => ns,
            None => {
                let of_gas = self.used.saturating_mul(self.ps_per_gas) / 1000;
                self.transactions * self.payment_ns + of_gas
            }
        }
    }

    /// The time of `tx`, which is at `index` of the block.
    fn of_transaction(&self, index: usize, tx: &impl Transaction) -> u64 {
        if let Some(ns) = self.hints.time_ns(index) {
            return ns;
        }
        let beyond = reserved_by(tx);
        if beyond == 0 {
            return self.payment_ns;
        }
        let share = u128::from(beyond) * u128::from(self.used) / u128::from(self.reserved.max(1));
        let gas = u64::try_from(share).unwrap_or(u64::MAX);
        let of_gas = |ps: u64| gas.saturating_mul(ps) / 1000;
        let call = of_gas(CALL_PS_PER_GAS).min(CALL_NS);
        of_gas(self.ps_per_gas).saturating_add(self.payment_ns + call)
    }
}

/// The gas that `tx` reserves beyond that of a payment.
fn reserved_by(tx: &impl Transaction) -> u64 {
    tx.gas_limit().min(MOST_GAS).saturating_sub(PAYMENT_GAS)
}

/// The parts of a block that stand for the whole.
fn samples(transactions: usize) -> impl Iterator<Item = Range<usize>> {
    let (count, length, stride) = if transactions <= SMALL {
        (1, transactions, 0)
    } else {
        (SAMPLES, SAMPLE, (transactions - SAMPLE) / (SAMPLES - 1))
    };
    (0..count).map(move |sample| sample * stride..sample * stride + length)
}

/// The sum over a block of `transactions`, if the sum over its samples is `sampled`.
fn scaled(sampled: u128, transactions: usize) -> u128 {
    sampled * transactions.max(1) as u128 / transactions.clamp(1, SMALL) as u128
}

/// A block divided into batches. A worker takes one batch at a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batches<'b, T> {
    block: &'b RecoveredBlock<T>,
    costs: Costs<'b>,
    /// The time of all transactions.
    total_ns: u64,
    /// The time of the longest one.
    longest_ns: u64,
    batch_ns: u64,
    /// The time of a batch among the first [`SMALL`] transactions.
    first_batch_ns: u64,
}

impl<'b, T: Transaction> Batches<'b, T> {
    /// The batches of `block` for `width` workers.
    pub(crate) fn of(block: &'b RecoveredBlock<T>, hints: BoundedHints<'b>, width: usize) -> Self {
        let costs = Costs::of(block, hints);
        let transactions = &block.transactions;
        let of = |at: usize| costs.of_transaction(at, transactions[at].inner());
        let sampled = samples(transactions.len()).flatten().map(|at| u128::from(of(at))).sum();
        let total_ns = u64::try_from(scaled(sampled, transactions.len())).unwrap_or(u64::MAX);
        // The samples can miss all long transactions.
        let total_ns = total_ns.max(costs.total());
        let longest_ns = if hints.are_given() {
            (0..transactions.len()).map(of).max()
        } else {
            // The estimate grows with the gas limit.
            (!transactions.is_empty()).then(|| of(costs.longest))
        };
        let longest_ns = longest_ns.unwrap_or_default();
        let share = total_ns / (width.max(1) as u64 * BATCHES);
        let most_ns = BATCH_NS.max(ROUND_NS / width.max(1) as u64);
        Self {
            block,
            costs,
            total_ns,
            longest_ns,
            batch_ns: share.min(most_ns),
            first_batch_ns: BATCH_NS,
        }
    }

    /// These batches for `width` workers that speculate. Their commit also moves each repaired slot between the caches,
    /// so the block starts with half of [`ROUND_NS`].
    pub(crate) fn for_speculation(self, width: usize) -> Self {
        Self { first_batch_ns: BATCH_NS.max(ROUND_NS / 2 / width.max(1) as u64), ..self }
    }

    /// The same block in batches of one transaction.
    pub(crate) const fn of_one(mut self) -> Self {
        self.batch_ns = 0;
        self
    }

    /// Whether a block is certainly too short for more than one worker.
    pub(crate) fn is_too_short(block: &RecoveredBlock<T>, hints: BoundedHints<'_>) -> bool {
        let transactions = &block.transactions;
        transactions.len() < 2
            || (transactions.len() <= SMALL && Costs::of(block, hints).total() < PARALLEL_NS)
    }

    /// The most workers that are worth waking, at least two. Each gets more work than waking it costs.
    pub(crate) fn useful_workers(&self) -> usize {
        usize::try_from(self.total_ns / (PARALLEL_NS / 2)).unwrap_or(usize::MAX).max(2)
    }

    /// Whether `width` workers are probably faster than one.
    pub(crate) fn is_worthwhile(&self, width: usize) -> bool {
        let share = |ns: u64| ns / width.max(1) as u64;
        let work = self.longest_ns.max(share(self.total_ns));
        let transactions = self.block.transactions.len() as u64;
        let besides = share(transactions * PARALLEL_TRANSACTION_NS) + PARALLEL_NS;
        let saved = self.total_ns.saturating_sub(work);
        // One transaction with an unused gas limit must not outweigh all others.
        work.min(saved) / 100 * PARALLEL_PERCENT + besides < saved
    }

    /// The transactions that should start early, in block order. If `width` workers took all
    /// transactions in order, these would end last. Each takes at least `1 / parts` of a worker's
    /// share.
    pub(crate) fn long(&self, width: usize, parts: u64) -> Vec<TxIndex> {
        let (transactions, width) = (&self.block.transactions, width.max(1) as u64);
        let share = self.total_ns / width;
        let is_long = |ns: u64| ns.saturating_mul(parts) >= share;
        if !is_long(self.longest_ns) {
            return Vec::new();
        }
        let mut before = 0;
        let mut long = Vec::new();
        for (index, tx) in transactions.iter().enumerate() {
            let ns = self.costs.of_transaction(index, tx.inner());
            let start = before / width;
            before = before.saturating_add(ns);
            if is_long(ns) && start.saturating_add(ns) > share {
                long.push(TxIndex::new(index));
            }
        }
        long
    }

    /// The end of the batch that starts at `from`: greater than `from`, and at most `limit`.
    pub(crate) fn end(&self, from: usize, limit: usize) -> usize {
        let batch_ns = self.batch_ns.min(self.first_batch_ns * (1 + from / SMALL) as u64);
        let mut ns = 0;
        let rest = (from..).zip(&self.block.transactions[from..limit]);
        let takes = rest.take_while(|(at, tx)| {
            let takes = ns == 0 || ns < batch_ns;
            ns += self.costs.of_transaction(*at, tx.inner());
            takes
        });
        from + takes.count()
    }
}
