//! Predictions of the state that a block's transactions will access.
//!
//! The caller passes hints to the engine together with the block. The engine uses them to read
//! state early and to choose the order in which transactions start. Hints may be wrong or
//! incomplete: they affect only the speed, never the result.

use alloy_primitives::{
    Address, U256,
    map::{Entry, HashMap},
};

/// Hints for the transactions of a block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessHints {
    /// One entry per transaction, in block order. The list may be shorter than the block; entries
    /// beyond the end of the block are ignored.
    pub transactions: Vec<TransactionHints>,
}

/// Hints for one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionHints {
    /// The expected accesses, ordered by the time of the first access to each location.
    pub accesses: Vec<AccessHint>,
    /// The expected execution time in nanoseconds, if known.
    pub time_ns: Option<u64>,
    /// The chance that this transaction reads a value that an earlier transaction of the block
    /// writes.
    pub conflict: Chance,
    /// Index of the last earlier transaction that should be executed before this one starts.
    /// [`AccessHints::link`] sets it.
    pub after: Option<usize>,
    /// Whether the first conflicting access comes late in this transaction. The transaction can
    /// then start before [`after`](Self::after) has finished.
    pub is_late: bool,
}

/// An expected access of a transaction to one location.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccessHint {
    /// The location.
    pub location: Location,
    /// The chance that the transaction reads the location.
    pub read: Chance,
    /// The chance that the transaction changes the value.
    pub write: Chance,
    /// Whether the access can change places with other commuting accesses without changing the
    /// result. Examples: the transaction adds to a balance without reading it, or reads a value
    /// that cannot affect the result.
    pub commutes: bool,
    /// The expected time from the start of the transaction to its first access, in nanoseconds, if
    /// known.
    pub at_ns: Option<u64>,
}

/// An account or a storage slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Location {
    /// An account's balance, nonce and code.
    Account(Address),
    /// A storage slot of an account.
    Slot(Address, U256),
}

impl Location {
    /// The address of the account, or of the account that owns the slot.
    pub const fn address(&self) -> &Address {
        match self {
            Self::Account(address) | Self::Slot(address, _) => address,
        }
    }
}

/// A probability in percent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Chance(u8);

impl Chance {
    /// 0 percent.
    pub const NEVER: Self = Self(0);
    /// 50 percent.
    pub const EVEN: Self = Self(50);
    /// 100 percent.
    pub const CERTAIN: Self = Self(100);

    /// A chance of `percent`. Values above 100 count as 100.
    pub const fn percent(percent: u8) -> Self {
        Self(if percent > 100 { 100 } else { percent })
    }

    /// The chance in percent, from 0 to 100.
    pub const fn as_percent(self) -> u8 {
        self.0
    }
}

impl AccessHint {
    /// A certain read of `location` without a write.
    pub const fn read(location: Location) -> Self {
        let (read, write) = (Chance::CERTAIN, Chance::NEVER);
        Self { location, read, write, commutes: false, at_ns: None }
    }

    /// A certain read of `location`, followed by a write.
    pub const fn write(location: Location) -> Self {
        Self { write: Chance::CERTAIN, ..Self::read(location) }
    }
}

/// The least time before its first conflicting access for which a transaction starts early.
const MIN_HEAD_START_NS: u64 = 100_000;

/// Indices of the last transactions that write a location.
#[derive(Clone, Copy, Debug, Default)]
struct Writers {
    any: Option<usize>,
    /// The last writer whose access does not commute.
    ordered: Option<usize>,
}

impl AccessHints {
    /// Perfect hints: what the transactions of a block did when it was executed.
    pub fn exact(transactions: impl IntoIterator<Item: Into<TransactionHints>>) -> Self {
        let transactions = transactions.into_iter().map(Into::into).collect();
        let mut hints = Self { transactions };
        hints.link(Chance::EVEN);
        for tx in &mut hints.transactions {
            tx.conflict = if tx.after.is_some() { Chance::CERTAIN } else { Chance::NEVER };
        }
        hints
    }

    /// The hints for the transaction at `index`, if there are any.
    pub fn of(&self, index: usize) -> Option<&TransactionHints> {
        self.transactions.get(index)
    }

    /// Sets [`after`](TransactionHints::after) and [`is_late`](TransactionHints::is_late) of each
    /// transaction.
    ///
    /// `after` becomes the last earlier transaction that writes a location which this transaction
    /// reads. Reads and writes with a chance below `at_least` are ignored.
    ///
    /// A transaction is late if its first such read comes after at least 100 µs and at least half
    /// of its execution time. The earlier transaction has then probably finished.
    ///
    /// The running time is proportional to the number of accesses. Call this before the block must
    /// be executed.
    pub fn link(&mut self, at_least: Chance) {
        let mut written: HashMap<Location, Writers> = HashMap::default();
        for (index, tx) in self.transactions.iter_mut().enumerate() {
            let (mut after, mut first_ns) = (None, u64::MAX);
            for access in tx.accesses.iter().filter(|access| access.read >= at_least) {
                let writers = written.get(&access.location).copied().unwrap_or_default();
                let writer = if access.commutes { writers.ordered } else { writers.any };
                if writer.is_some() {
                    after = after.max(writer);
                    first_ns = first_ns.min(access.at_ns.unwrap_or_default());
                }
            }
            tx.is_late = after.is_some()
                && first_ns >= MIN_HEAD_START_NS
                && tx.time_ns.is_some_and(|ns| first_ns.saturating_mul(2) >= ns);
            tx.after = after;
            for access in tx.accesses.iter().filter(|access| access.write >= at_least) {
                let writers = match written.entry(access.location) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(unknown) => unknown.insert(Writers::default()),
                };
                writers.any = Some(index);
                if !access.commutes {
                    writers.ordered = Some(index);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(number: u8) -> Location {
        Location::Slot(Address::repeat_byte(1), U256::from(number))
    }

    fn hints(transactions: &[&[AccessHint]]) -> AccessHints {
        let of = |accesses: &&[AccessHint]| TransactionHints {
            accesses: accesses.to_vec(),
            ..TransactionHints::default()
        };
        AccessHints { transactions: transactions.iter().map(of).collect() }
    }

    fn after(transactions: &[&[AccessHint]]) -> Vec<Option<usize>> {
        let mut hints = hints(transactions);
        hints.link(Chance::EVEN);
        hints.transactions.iter().map(|tx| tx.after).collect()
    }

    #[test]
    fn after_is_the_last_writer_of_a_location_that_the_transaction_reads() {
        let (read, write) = (AccessHint::read, AccessHint::write);
        let [a, b] = [1, 2].map(location);
        let found =
            after(&[&[write(a)], &[write(b)], &[read(a)], &[read(b), write(a)], &[read(a)]]);
        assert_eq!(found, [None, None, Some(0), Some(1), Some(3)]);
        assert_eq!(after(&[&[read(a)], &[read(a)]]), [None, None]);
        assert_eq!(after(&[&[write(a), write(a)]]), [None], "not after itself");
    }

    #[test]
    fn commuting_accesses_do_not_wait_for_each_other() {
        let add = AccessHint { commutes: true, ..AccessHint::write(location(1)) };
        let (read, write) = (AccessHint::read(location(1)), AccessHint::write(location(1)));
        let found = after(&[&[add], &[add], &[read], &[write], &[add], &[read]]);
        assert_eq!(found, [None, None, Some(1), Some(1), Some(3), Some(4)]);
    }

    #[test]
    fn unlikely_accesses_are_ignored() {
        let unlikely = Chance::percent(49);
        let write = AccessHint::write(location(1));
        let read = AccessHint::read(location(1));
        let unlikely_write = AccessHint { write: unlikely, ..write };
        assert_eq!(after(&[&[unlikely_write], &[read]]), [None, None]);
        assert_eq!(after(&[&[write], &[AccessHint { read: unlikely, ..read }]]), [None, None]);
        assert_eq!(after(&[&[write], &[unlikely_write], &[read]]), [None, Some(0), Some(0)]);
    }

    #[test]
    fn a_transaction_is_late_if_its_first_conflict_comes_late() {
        let write = AccessHint::write(location(1));
        let is_late = |at_ns, time_ns| {
            let mut hints = hints(&[&[write], &[AccessHint { at_ns, ..write }]]);
            hints.transactions[1].time_ns = time_ns;
            hints.link(Chance::EVEN);
            assert_eq!(hints.transactions[1].after, Some(0));
            hints.transactions[1].is_late
        };
        assert!(is_late(Some(100_000), Some(200_000)));
        assert!(!is_late(Some(100_000), Some(200_001)), "in the first half");
        assert!(!is_late(Some(99_999), Some(100_000)), "after less than 100 µs");
        assert!(!is_late(None, Some(200_000)));
        assert!(!is_late(Some(u64::MAX), None));
        assert!(is_late(Some(u64::MAX), Some(u64::MAX)));
    }

    #[test]
    fn a_chance_is_at_most_100_percent() {
        assert_eq!(Chance::percent(255), Chance::CERTAIN);
        assert_eq!(Chance::percent(37).as_percent(), 37);
    }
}
