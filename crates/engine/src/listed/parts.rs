//! Verifies a block in parts, for example one in each process.
//!
//! The access list says what lies before each transaction. So a range of transactions can run
//! without those before it. [`Engine::verify_part`] executes a range and compares it with the list.
//! The first part also has the step before the transactions.
//!
//! [`Engine::join`] does the rest, as the commit of a whole block does: the gas limits, the step
//! after the transactions, the unused entries of the list, and the changes of the block. This step is
//! not in the last part, because its requests depend on the logs of all transactions.
//!
//! Both use the functions of [`listed`](crate::listed), so parts accept the same blocks as a single
//! execution does.

use std::ops::Range;

use alloy_eip7928::{AccountChanges, compute_block_access_list_hash};
use alloy_primitives::{Address, B256, Bytes};
use alloy_rlp::{RlpDecodable, RlpEncodable};
use revm::context::result::ResultGas;
use warpline_primitives::{BlockOutput, RecoveredBlock, StateSource};

use super::{Done, Run, Taken, settled};
use crate::{
    BlockVm, Engine, ExecutionError, InvalidBlock,
    block::{
        access_list::{Claims, ListSink},
        cancel::EarlyEnd,
        job::{Job, OutputResult},
        sinks::Sinks,
    },
    loops::on_source,
    pool::Pool,
};

/// A range of a block's transactions that matches the block's access list.
///
/// Its RLP is for other processes of the same version. A part proves nothing about itself: whoever
/// joins it trusts its author.
#[derive(Clone, Debug, PartialEq, Eq, RlpEncodable, RlpDecodable)]
pub struct Part<R> {
    block: B256,
    access_list: B256,
    /// The index of the first transaction.
    first: u64,
    transactions: Vec<Verified<R>>,
    /// The entries of the list that the transactions accessed.
    accessed: Bytes,
    /// Accounts of the parent state that were deleted.
    deleted: Vec<Address>,
}

/// A transaction that matches the list.
#[derive(Clone, Debug, PartialEq, Eq, RlpEncodable, RlpDecodable)]
struct Verified<R> {
    /// The cumulative gas is that of the part.
    receipt: R,
    total_gas_spent: u64,
    state_gas_spent: u64,
    refunded: u64,
    floor_gas: u64,
}

/// Why a part is not verified, or parts do not make a block.
#[derive(Debug, thiserror::Error)]
pub enum PartError<E> {
    /// The execution failed. If it was that of a part, the list may be wrong before the part.
    #[error(transparent)]
    Execution(#[from] ExecutionError<E>),
    /// The block has an effect that no access list can express. This happens only before Cancun.
    #[error("no access list can express an effect of this block: verify the whole block at once")]
    NotExpressible,
    /// A part is missing, or the parts are not in order.
    #[error("expected a part that begins with transaction {expected}, found {}", Found(.found))]
    Gap {
        /// The first transaction without a part.
        expected: usize,
        /// The first transaction of the next part; `None` after the last part.
        found: Option<usize>,
    },
    /// A part belongs to another block or another access list.
    #[error("the part that begins with transaction {first} belongs to another {what}")]
    Foreign {
        /// The first transaction of the part.
        first: usize,
        /// `block` or `access list`.
        what: &'static str,
    },
}

/// Divides a block whose transactions use this `gas` into at most `parts` ranges. The range with the
/// most gas has as little as possible. A block without transactions has one empty range.
pub fn ranges_by_gas(gas: &[u64], parts: usize) -> Vec<Range<usize>> {
    let cut = |limit: u64| {
        let mut ranges = Vec::new();
        let (mut start, mut sum) = (0, 0_u64);
        for (index, gas) in gas.iter().enumerate() {
            if index > start && sum.saturating_add(*gas) > limit {
                ranges.push(start..index);
                (start, sum) = (index, 0);
            }
            sum = sum.saturating_add(*gas);
        }
        if start < gas.len() || ranges.is_empty() {
            ranges.push(start..gas.len());
        }
        ranges
    };
    let (mut low, mut high) = (0, gas.iter().fold(0_u64, |sum, gas| sum.saturating_add(*gas)));
    while low < high {
        let middle = low + (high - low) / 2;
        if cut(middle).len() <= parts {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    cut(high)
}

impl<V: BlockVm> Engine<V> {
    /// Executes the transactions in `range` on the values that `list` claims before them, and
    /// compares their accesses and changes with the list. If `range` begins with the block, this
    /// includes the step before the transactions.
    ///
    /// Reads only those values from `source` that the range needs and that the list does not have.
    /// Does not use the senders of other transactions.
    ///
    /// # Errors
    /// [`ExecutionError::InvalidBlock`] if the range does not match the list. If earlier parts match
    /// it, the block is invalid. Other errors are those of [`execute`](Self::execute), and
    /// [`PartError::NotExpressible`].
    ///
    /// # Panics
    /// If the block does not have all transactions in `range`.
    pub fn verify_part<S: StateSource>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        range: Range<usize>,
        list: &[AccountChanges],
        source: &S,
    ) -> Result<Part<V::Receipt>, PartError<S::Error>> {
        assert!(range.start <= range.end && range.end <= block.transactions.len());
        let part = on_source(&self.with_own_code(block, source), |source| {
            let env = &self.vm().env(block);
            let job = self.job(block, source, env, EarlyEnd::default());
            let claims = claims_of(block, list)?;
            (V::loops().part)(job, self.pool(), &claims, range).transpose()
        })?;
        part.ok_or(PartError::NotExpressible)
    }

    /// Joins the parts of a block, in order. The result is the same as that of
    /// [`execute_with`](Self::execute_with) and [`AccessListMode::Verify`](crate::AccessListMode).
    /// As there, the caller compares it with the header.
    ///
    /// Reads the values from `source` that the block changes, and those of the step after the
    /// transactions. Does not use the senders of the transactions.
    ///
    /// # Errors
    /// As [`verify_part`](Self::verify_part). [`PartError::Gap`] and [`PartError::Foreign`] if the
    /// parts do not belong together.
    pub fn join<S: StateSource>(
        &self,
        block: &RecoveredBlock<V::Transaction>,
        parts: Vec<Part<V::Receipt>>,
        list: &[AccountChanges],
        source: &S,
    ) -> Result<BlockOutput<V::Receipt>, PartError<S::Error>> {
        check_order(&parts, block, compute_block_access_list_hash(list))?;
        let output = on_source(&self.with_own_code(block, source), |source| {
            let env = &self.vm().env(block);
            let job = self.job(block, source, env, EarlyEnd::default());
            let claims = claims_of(block, list)?;
            (V::loops().join)(job, self.pool(), &claims, parts).transpose()
        })?;
        output.ok_or(PartError::NotExpressible)
    }
}

fn claims_of<'l, T>(
    block: &RecoveredBlock<T>,
    list: &'l [AccountChanges],
) -> Result<Claims<'l>, InvalidBlock> {
    Ok(Claims::new(list, block.transactions.len(), block.header.gas_limit)?)
}

/// Checks that `parts` cover the block without a gap.
fn check_order<R, T, E>(
    parts: &[Part<R>],
    block: &RecoveredBlock<T>,
    list: B256,
) -> Result<(), PartError<E>> {
    if parts.is_empty() {
        return Err(PartError::Gap { expected: 0, found: None });
    }
    let mut expected = 0;
    for part in parts {
        let first = usize::try_from(part.first).unwrap_or(usize::MAX);
        let foreign = |what| PartError::Foreign { first, what };
        if part.block != block.hash {
            return Err(foreign("block"));
        }
        if part.access_list != list {
            return Err(foreign("access list"));
        }
        if first != expected {
            return Err(PartError::Gap { expected, found: Some(first) });
        }
        expected += part.transactions.len();
    }
    if expected != block.transactions.len() {
        return Err(PartError::Gap { expected, found: None });
    }
    Ok(())
}

/// The result of [`verify`].
pub(crate) type PartResult<V, S> =
    Result<Part<<V as BlockVm>::Receipt>, ExecutionError<<S as StateSource>::Error>>;

/// Executes the transactions in `range`; see [`Engine::verify_part`]. Returns `None` if the list
/// cannot express an effect.
pub(crate) fn verify<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    pool: &Pool,
    claims: &Claims<'_>,
    range: Range<usize>,
) -> Option<PartResult<V, S>> {
    let first = range.start as u64;
    let run = Run::new(job, (pool, pool.threads()), claims, range, false);
    let verify = || {
        let mut sinks = Sinks { list: ListSink::Verifier(claims, 0), ..Sinks::default() };
        if first == 0 {
            run.begin(&mut sinks)?;
        }
        let Taken { receipts, each_gas, .. } = run.execute_all(sinks)?;
        let mut deleted: Vec<_> = run.deleted.lock().iter().copied().collect();
        deleted.sort_unstable();
        Ok(Part {
            block: job.block.hash,
            access_list: compute_block_access_list_hash(claims.list()),
            first,
            transactions: receipts.into_iter().zip(&each_gas).map(Verified::new).collect(),
            accessed: claims.accesses().into(),
            deleted,
        })
    };
    settled(verify())
}

/// Joins `parts`, which cover the block; see [`Engine::join`]. Returns `None` if the list cannot
/// express an effect.
pub(crate) fn join<V: BlockVm, S: StateSource>(
    job: Job<'_, V, S>,
    pool: &Pool,
    claims: &Claims<'_>,
    parts: Vec<Part<V::Receipt>>,
) -> Option<OutputResult<V, S>> {
    let run = Run::new(job, (pool, pool.threads()), claims, 0..0, false);
    let join = || {
        let sinks = Sinks { list: ListSink::Verifier(claims, 0), ..Sinks::default() };
        let mut taken = Taken::<_, S::Error>::new(sinks, job.block.transactions.len());
        for part in parts {
            claims.add_accesses(&part.accessed);
            run.deleted.lock().extend(part.deleted);
            for transaction in part.transactions {
                let index = taken.receipts.len();
                taken.gas.check(index, job.block.transactions[index].inner(), &job.rules)?;
                run.take_one(index, Ok(transaction.into_done()), &mut taken)?;
            }
        }
        run.finish(taken)
    };
    settled(join())
}

impl<R> Verified<R> {
    fn new((receipt, gas): (R, &ResultGas)) -> Self {
        Self {
            receipt,
            total_gas_spent: gas.total_gas_spent(),
            state_gas_spent: gas.state_gas_spent_final(),
            refunded: gas.inner_refunded(),
            floor_gas: gas.floor_gas(),
        }
    }

    fn into_done(self) -> Done<R> {
        let Self { receipt, total_gas_spent, state_gas_spent, refunded, floor_gas } = self;
        let gas =
            ResultGas::new_with_state_gas(total_gas_spent, refunded, floor_gas, state_gas_spent);
        Done { receipt, gas, changes: None }
    }
}

/// Writes the first transaction of the next part.
struct Found<'f>(&'f Option<usize>);

impl std::fmt::Display for Found<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            Some(first) => write!(f, "one that begins with {first}"),
            None => f.write_str("no more parts"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_range_is_as_short_as_possible() {
        let ends = |gas: &[u64], parts| {
            let ranges = ranges_by_gas(gas, parts);
            assert_eq!(ranges[0].start, 0);
            assert!(ranges.is_sorted_by(|one, next| one.end == next.start), "{ranges:?}");
            ranges.iter().map(|range| range.end).collect::<Vec<_>>()
        };
        assert_eq!(ends(&[], 3), [0]);
        assert_eq!(ends(&[5], 3), [1]);
        assert_eq!(ends(&[1, 1, 1, 1], 2), [2, 4]);
        assert_eq!(ends(&[1, 1, 9, 1, 1], 3), [2, 3, 5]);
        assert_eq!(ends(&[0, 0, 0], 2), [3]);
        assert_eq!(ends(&[u64::MAX, u64::MAX], 2), [1, 2]);
    }
}
