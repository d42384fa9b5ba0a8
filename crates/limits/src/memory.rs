//! Counts the memory that a server holds for its clients.
//!
//! All orderings are relaxed, because the counts guard no other data.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

/// A message of at most this size is never refused. The limit on connections bounds the sum of such messages.
pub const SMALL_MESSAGE_BYTES: usize = 64 << 10;

/// A number of bytes that all clones share.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    max: usize,
    used: AtomicUsize,
    refusals: AtomicUsize,
    was_full: AtomicBool,
    whole: Option<MemoryBudget>,
}

/// Bytes that count against a [`MemoryBudget`] until this value is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: MemoryBudget,
    bytes: usize,
}

impl MemoryBudget {
    /// A budget of `max` bytes.
    pub fn new(max: usize) -> Self {
        Self::within(None, max)
    }

    /// A budget that refuses nothing.
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// A budget of `max` bytes, whose reservations also count against `self`.
    pub fn part(&self, max: usize) -> Self {
        Self::within(Some(self.clone()), max)
    }

    fn within(whole: Option<Self>, max: usize) -> Self {
        Self(Arc::new(Counts {
            max,
            used: 0.into(),
            refusals: 0.into(),
            was_full: false.into(),
            whole,
        }))
    }

    /// A reservation of no bytes.
    pub fn reserve(&self) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }

    /// How often a reservation could not grow.
    pub fn refusals(&self) -> usize {
        self.0.refusals.load(Relaxed)
    }

    /// Whether this budget's own size has caused a refusal, and not that of the budget of which it is a [part](Self::part).
    pub fn was_full(&self) -> bool {
        self.0.was_full.load(Relaxed)
    }

    /// Whether more than half of the budget is reserved.
    pub fn is_tight(&self) -> bool {
        self.0.used.load(Relaxed) > self.0.max / 2
    }

    /// The size of the largest message that [can be reserved](Reservation::grow_message), in bytes.
    pub fn largest_message(&self) -> usize {
        self.0.max / 2
    }

    fn levels(&self) -> impl Iterator<Item = &Counts> {
        std::iter::successors(Some(&*self.0), |it| it.whole.as_ref().map(|whole| &*whole.0))
    }

    /// Takes `bytes` if `spare` bytes stay free.
    fn take(&self, bytes: usize, spare: usize) -> bool {
        let Counts { max, used, refusals, was_full, whole } = &*self.0;
        let add =
            |used: usize| used.checked_add(bytes).filter(|sum| sum.saturating_add(spare) <= *max);
        if used.try_update(Relaxed, Relaxed, add).is_ok() {
            if whole.as_ref().is_none_or(|whole| whole.take(bytes, 0)) {
                return true;
            }
            used.fetch_sub(bytes, Relaxed);
        } else {
            was_full.store(true, Relaxed);
        }
        refusals.fetch_add(1, Relaxed);
        false
    }
}

impl Reservation {
    /// The reserved bytes.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `bytes`, if the budget has them.
    #[must_use]
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.grow_sparing(bytes, 0)
    }

    /// Adds `bytes` to a request or response, if the message stays [small](SMALL_MESSAGE_BYTES) or leaves as much free
    /// as it takes. This rule keeps room for smaller messages.
    #[must_use]
    pub fn grow_message(&mut self, bytes: usize) -> bool {
        let size = self.bytes.saturating_add(bytes);
        if size > SMALL_MESSAGE_BYTES {
            return self.grow_sparing(bytes, size);
        }
        self.force(bytes);
        true
    }

    fn grow_sparing(&mut self, bytes: usize, spare: usize) -> bool {
        let fits = self.budget.take(bytes, spare);
        if fits {
            self.bytes += bytes;
        }
        fits
    }

    /// Adds `bytes` even beyond the budget, for memory that is already in use.
    pub fn force(&mut self, bytes: usize) {
        self.bytes += bytes;
        for level in self.budget.levels() {
            level.used.fetch_add(bytes, Relaxed);
        }
    }

    /// Gives back `bytes`, or all if it has fewer.
    pub fn release(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        if bytes > 0 {
            self.bytes -= bytes;
            for level in self.budget.levels() {
                level.used.fetch_sub(bytes, Relaxed);
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_share_their_whole() {
        let whole = MemoryBudget::new(10);
        let [mut first, mut second] = [6, 8].map(|max| whole.part(max).reserve());
        assert!(!first.grow(7) && first.grow(6));
        assert!(!second.grow(5) && second.grow(4));
        assert!(first.budget.was_full() && !second.budget.was_full());
        drop(first);
        assert!(second.grow(4) && !second.grow(1) && !second.grow(usize::MAX));
        second.release(usize::MAX);
        assert!(whole.reserve().grow(10));
    }

    #[test]
    fn large_messages_leave_room_for_smaller_ones() {
        let budget = MemoryBudget::new(100 << 20);
        let message = |bytes| {
            let mut memory = budget.reserve();
            memory.grow_message(bytes).then_some(memory)
        };
        let mut large: Vec<_> = std::iter::from_fn(|| message(20 << 20)).collect();
        assert_eq!((large.len(), budget.refusals()), (4, 1));
        assert!(message(10 << 20).is_some());
        large[0].force(1 << 30);
        assert!(
            message(SMALL_MESSAGE_BYTES).is_some() && message(SMALL_MESSAGE_BYTES + 1).is_none()
        );
    }
}
