//! What the engine remembers from block to block.

use std::hash::Hash;

use alloy_primitives::map::HashMap;

/// The most keys in one experience. They take less than 1 MiB.
const MAX_REMEMBERED: usize = 4_096;

/// A score lasts for this many blocks. So a slot whose repairs have once failed gets a new trial, however few its writes.
const MAX_AGE: u64 = 16;

/// The scores of slots or classes in earlier blocks. A block learns nothing from a block with its own number, so a
/// measurement that repeats a block times first executions.
#[derive(Debug)]
pub(crate) struct Experience<K, S> {
    /// The number of the block that is being executed.
    pub(crate) block: u64,
    lessons: HashMap<K, Lesson<S>>,
    updates: u64,
}

#[derive(Debug)]
struct Lesson<S> {
    score: S,
    block: u64,
    /// The number of the update that has made it.
    update: u64,
}

impl<K, S> Default for Experience<K, S> {
    fn default() -> Self {
        Self { block: 0, lessons: HashMap::default(), updates: 0 }
    }
}

impl<K: Hash + Eq, S: Copy + Default + PartialEq> Experience<K, S> {
    pub(crate) fn is_empty(&self) -> bool {
        self.lessons.is_empty()
    }

    #[inline]
    pub(crate) fn score(&self, key: &K) -> S {
        let is_recent =
            |lesson: &&Lesson<S>| (1..=MAX_AGE).contains(&self.block.abs_diff(lesson.block));
        let lesson = self.lessons.get(key).filter(is_recent);
        lesson.map(|lesson| lesson.score).unwrap_or_default()
    }

    /// Remembers a score at the end of a block. If there is no room, the older half goes.
    pub(crate) fn remember(&mut self, key: K, score: S) {
        if score == S::default() {
            self.lessons.remove(&key);
            return;
        }
        if self.lessons.len() >= MAX_REMEMBERED {
            let oldest = self.updates - MAX_REMEMBERED as u64 / 2;
            self.lessons.retain(|_, lesson| lesson.update > oldest);
        }
        self.updates += 1;
        self.lessons.insert(key, Lesson { score, block: self.block, update: self.updates });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_experience_is_bounded_and_keeps_the_keys_in_use() {
        let mut experience = Experience::default();
        for key in 1..100_000_u32 {
            experience.remember(key, 7);
            if key % 1_000 == 1 {
                experience.remember(0, 7);
            }
            assert!(experience.lessons.len() <= MAX_REMEMBERED);
        }
        experience.block += 1;
        assert_eq!([0, 1, 99_999].map(|key| experience.score(&key)), [7, 0, 7]);
        experience.remember(0, 0);
        assert_eq!(experience.score(&0), 0);
    }

    #[test]
    fn a_score_serves_only_the_next_blocks() {
        let mut experience = Experience::default();
        experience.remember("slot", 7);
        let scores = [0, 1, MAX_AGE, MAX_AGE + 1].map(|block| {
            experience.block = block;
            experience.score(&"slot")
        });
        assert_eq!(scores, [0, 7, 7, 0]);
    }
}
