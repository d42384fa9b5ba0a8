//! Calls of one function that keep conflicting wait for each other.

use std::hash::{Hash, Hasher};

use alloy_primitives::Address;

/// All calls of one function at one address. Each sender's contract creations are a class too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Class(Address, [u8; 4]);

/// The hasher takes integers much faster than the bytes of an array.
impl Hash for Class {
    #[inline]
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let (words, _) = self.0.as_chunks();
        words.iter().chain([&self.1]).for_each(|word| hasher.write_u32(u32::from_le_bytes(*word)));
    }
}

impl Class {
    /// The class of a transaction. `to` is `None` for a creation.
    pub fn of(sender: Address, to: Option<Address>, input: &[u8]) -> Self {
        let mut selector = [0; 4];
        let length = input.len().min(selector.len());
        selector[..length].copy_from_slice(&input[..length]);
        Self(to.unwrap_or(sender), selector)
    }
}

/// Whether waiting has paid for a class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassScore(pub(crate) i32);

/// A conflict outweighs this many calls without one.
const CONFLICT: i32 = 4;
/// The bounds of a score, so that a class can change its behaviour.
const MIN: i32 = -2 * CONFLICT;
const MAX: i32 = 8 * CONFLICT;

impl ClassScore {
    /// The score after a call that has conflicted, or has needed the exact result of the previous call. If it
    /// has not `depended` so, the score falls.
    #[must_use]
    pub fn after(self, depended: bool) -> Self {
        let points = if depended { CONFLICT } else { -1 };
        Self((self.0 + points).clamp(MIN, MAX))
    }

    /// Whether each call starts only after the previous one of its class is committed.
    pub const fn waits(self) -> bool {
        self.0 > 0
    }

    /// The score with which the next block starts. Its calls may have other arguments, so a few of them can undo it.
    #[must_use]
    pub(crate) fn in_next_block(self) -> Self {
        Self(self.0.clamp(0, CONFLICT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_waits_while_its_calls_depend_on_each_other_but_not_for_ever() {
        let clean_calls = |score: ClassScore| {
            let scores = std::iter::successors(Some(score), |score| Some(score.after(false)));
            scores.take_while(|score| score.waits()).count()
        };
        let once = ClassScore::default().after(true);
        let always = (0..100).fold(once, |score, _| score.after(true));
        let scores = [ClassScore::default(), once, always, always.in_next_block()];
        assert_eq!(scores.map(clean_calls), [0, 4, 32, 4]);
    }
}
