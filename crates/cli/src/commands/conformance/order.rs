//! A random order of cases.
//!
//! All cases share one engine, and no state may leak from one case into the next. Different orders
//! reveal such leaks.

use warpline_workloads::Random;

/// Number of items in memory: enough to mix files, directories and networks, and independent of the
/// size of an archive.
const WINDOW: usize = 1024;

/// Shuffles items with a seed. It draws each item from a window over the next items.
///
/// A complete shuffle would keep all items in memory. With a window, an item is at most `WINDOW -
/// 1` places early. It may be any number of places late, but seldom more than a few windows.
pub(super) struct Shuffled<I: Iterator> {
    items: I,
    window: Vec<I::Item>,
    random: Random,
}

impl<I: Iterator> Shuffled<I> {
    pub(super) fn new(items: I, seed: u64) -> Self {
        Self { items, window: Vec::with_capacity(WINDOW), random: Random::new(seed) }
    }
}

impl<I: Iterator> Iterator for Shuffled<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        let room = WINDOW - self.window.len();
        self.window.extend(self.items.by_ref().take(room));
        if self.window.is_empty() {
            return None;
        }
        let index = self.random.index(self.window.len());
        Some(self.window.swap_remove(index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shuffled(count: usize, seed: u64) -> Vec<usize> {
        Shuffled::new(0..count, seed).collect()
    }

    #[test]
    fn each_item_appears_once_and_the_seed_determines_the_order() {
        for count in [0, 1, 10, WINDOW, 3 * WINDOW] {
            let order = shuffled(count, 7);
            assert_eq!(order, shuffled(count, 7));
            let mut sorted = order.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, (0..count).collect::<Vec<_>>());
            if count > 1 {
                assert_ne!(order, sorted, "{count}");
                assert_ne!(order, shuffled(count, 8), "{count}");
            }
        }
    }

    #[test]
    fn no_item_is_drawn_before_it_is_in_the_window() {
        let order = shuffled(3 * WINDOW, 1);
        assert!(order.iter().enumerate().all(|(place, item)| *item < place + WINDOW));
    }
}
